// Keeps one device from overwriting the draft of another.
//
// The version of a draft is its `updated_at_ms`. A draft in the outbox names the version that the user has
// replaced. If the cluster has another one, two devices have written at the same time. Each of them then keeps
// its own text: the cluster's draft stays, and the other one stays in its outbox.
//
// A response may be lost, so a device does not know the versions of all its own drafts. It remembers the
// hashes of their texts instead, and may always replace those.
import type { Draft } from "../contract.ts";
import type { DraftChange, OutboxEntry } from "../core/model.ts";
import { hashOf } from "../hash.ts";
import type { Records } from "./records.ts";

const SENT_DRAFTS_MAX = 32;
const CONFLICT = {
  reason: "DRAFT_CHANGED",
  message: "another device has written a draft; this one stays here",
};

type DraftEntry = OutboxEntry & DraftChange;

const hashIn = (conversation: string, draft?: Draft) => hashOf(`${conversation} ${draft?.text ?? ""}`);
const isOwn = ({ device }: Records, conversation: string, draft: Draft) =>
  device.sentDrafts?.includes(hashIn(conversation, draft));

/** Call it before each attempt. */
export function noteSentDraft({ device }: Records, { conversation, update }: DraftEntry) {
  const hash = hashIn(conversation, update.draft);
  const others = device.sentDrafts?.filter(other => other !== hash) ?? [];
  device.sentDrafts = [...others, hash].slice(-SENT_DRAFTS_MAX);
}

/** The version that a new draft replaces. `previous` is the unsent draft whose place it takes. */
export async function replacedVersion(records: Records, added: DraftEntry, previous?: DraftEntry) {
  const stored = (await records.row(added.conversation))?.state?.draft;
  const storedMs = stored?.updated_at_ms ?? 0;
  if (stored && isOwn(records, added.conversation, stored)) return storedMs;
  // An unsent draft hides the stored one, so the user has not seen a version that has come since.
  const seen = [added.replacesAtMs, previous?.replacesAtMs].filter(ms => ms !== undefined);
  return seen.length ? Math.max(...seen) : storedMs;
}

/** Puts an answered draft back into the outbox if the cluster has not taken it. `kept` is the cluster's draft. */
export function restoreRefusedDraft(records: Records, entry: DraftEntry, kept: Draft | undefined) {
  const { text = "", reply_to_seq } = entry.update.draft ?? {};
  if (!kept || ((kept.text ?? "") === text && kept.reply_to_seq === reply_to_seq)) return;
  if (isOwn(records, entry.conversation, kept) && kept.updated_at_ms !== entry.replacesAtMs)
    records.putOutboxEntry({ ...entry, replacesAtMs: kept.updated_at_ms }, true);
  // A text with which the cluster's draft begins is not lost. That includes the empty text.
  else if (!(kept.text ?? "").startsWith(text))
    records.putOutboxEntry({ ...entry, rejection: CONFLICT }, true);
}
