// Adds changes to the outbox: the user's writes that the cluster has not confirmed. Views show them at once,
// and sync/sender.ts sends them in the order of their `place`.
//
// Many changes have a position, the `seq` of a message. It is valid only in its history generation, a text
// that changes when the cluster's data is rewound. After a restore, "delete 7" could delete another message.
//
// With `true`, `putOutboxEntry` adds an entry at the end, and `deleteOutboxEntry` keeps its stored files.
// Both together move an entry. A rejected entry stays in the outbox with its `rejection`.
import type { Content } from "../contract.ts";
import type { Change, OutboxEntry } from "../core/model.ts";
import { CarillonError, lostRootError } from "../errors.ts";
import { threadRoot } from "../ids.ts";
import { replacedVersion } from "./drafts.ts";
import { clearEditDrafts } from "./edit-drafts.ts";
import type { Records } from "./records.ts";

/** Views show a content before the cluster has checked it, and also after a rejection. */
const isShowable = ({ text, attachments, reply_to_seq }: Content) =>
  typeof (text ?? "") === "string" &&
  Array.isArray(attachments ?? []) &&
  Number.isSafeInteger(reply_to_seq ?? 0);

/** Rejects what the cluster would reject later, when the user may have left. */
function check(change: Change) {
  const invalid = (reason: string, why: string) =>
    new CarillonError("invalid_argument", `cannot queue the change: ${why}`, reason);
  if ("seq" in change && !(Number.isSafeInteger(change.seq) && change.seq > 0))
    throw invalid("MESSAGE_NOT_FOUND", "pass the seq of a sent message");
  if ("content" in change && !change.content?.text && !change.content?.attachments?.length)
    throw invalid("INVALID_CONTENT", "a message needs a text or an attachment");
  if ("content" in change && !isShowable(change.content))
    throw invalid("INVALID_CONTENT", "the content has an invalid type");
  // Without its reaction, a stored entry would look like a deletion.
  if ("reaction" in change && typeof change.reaction !== "string")
    throw invalid("INVALID_REACTION", "a reaction is a string");
}

/** Removes the position from a change of a lost history. Returns whether the change still has a meaning. */
function dropPosition(change: OutboxEntry) {
  if ("seq" in change) return false;
  // The id of a thread has a position, too. Only the user can tell whether a reply still fits its root.
  if (threadRoot(change.conversation)) {
    const { reason, message } = lostRootError();
    change.rejection = { reason, message };
    if (change.kind !== "send") return false;
  }
  delete (change.kind === "send" ? change.content : change.update.draft)?.reply_to_seq;
  return true;
}

/**
 * Adds a change, or fails with `OUTBOX_FULL`. Each conversation may always add one draft and read position.
 * `generation` is the history generation of the change's position; default: the store's.
 */
export async function enqueue(
  records: Records,
  conversation: string,
  change: Change,
  entriesMax: number,
  generation?: string,
) {
  check(change);
  // IndexedDB stores more than JSON. Such an entry could never be sent, and would block the later ones.
  // The copy drops such values. `putOutboxEntry` assigns the place.
  const added: OutboxEntry = { ...JSON.parse(JSON.stringify(change)), conversation, place: 0 };
  // The user has acted on a screen of a lost history. The change is treated as `dropPositions` treats older
  // ones, so it may be dropped without an error.
  if (!records.acceptsGeneration(generation) && !dropPosition(added)) return;
  // Only the last draft and the highest read position count, so a new one replaces the queued one.
  if (change.kind === "read" || change.kind === "draft") {
    const previous = (await records.outbox(conversation)).find(entry => entry.kind === change.kind);
    if (previous?.kind === "read" && change.kind === "read" && previous.seq >= change.seq) return;
    if (previous) records.deleteOutboxEntry(previous);
    if (added.kind === "draft")
      added.replacesAtMs = await replacedVersion(records, added, previous as typeof added | undefined);
  } else if (records.device.outboxCount >= entriesMax) {
    const message = `cannot write to ${conversation}: the outbox has ${entriesMax} unsent changes; wait for a network, or discard some`;
    throw new CarillonError("resource_exhausted", message, "OUTBOX_FULL", { max: String(entriesMax) });
  }
  records.putOutboxEntry(added, true);
}

const findSend = async (records: Records, conversation: string, id: string) =>
  (await records.outbox(conversation)).find(entry => entry.kind === "send" && entry.id === id);

/** Moves a rejected message to the end of the outbox. Does nothing for other messages. */
export async function retry(records: Records, conversation: string, id: string) {
  const entry = await findSend(records, conversation, id);
  if (entry?.kind !== "send" || !entry.rejection) return;
  records.deleteOutboxEntry(entry, true);
  // It keeps its files. Without `firstAttemptMs` the cluster does not take it for an old retry.
  records.putOutboxEntry({ ...entry, rejection: undefined, firstAttemptMs: undefined }, true);
}

/** Deletes an unsent message. Does nothing for other messages. */
export async function discard(records: Records, conversation: string, id: string) {
  const entry = await findSend(records, conversation, id);
  if (entry) records.deleteOutboxEntry(entry);
}

/**
 * Removes all positions from the outbox, because they may name other messages now. Changes of messages and
 * read positions are dropped, replies become ordinary messages, and messages to threads are rejected.
 */
export async function dropPositions(records: Records) {
  clearEditDrafts(records);
  for (const entry of await records.outbox()) {
    records.deleteOutboxEntry(entry, true);
    // In its new place, no late response from the old history finds the entry.
    if (dropPosition(entry)) records.putOutboxEntry(entry, true);
  }
}
