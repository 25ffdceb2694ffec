// Keeps the stored conversation list current.
//
// The leading tab calls it: the one that has the stream.
// A row is one conversation in the list. Rows change in two ways: an inbox entry is
// applied locally, or `ListConversations` replaces them. Three fields of the device record join the two.
//
// `listHead`: the rows include all inbox entries through this one, so those must not be applied again.
//
// `changeToken`: with it, the cluster returns only the rows that have changed since.
//
// `isListComplete`: all pages were stored once. Until then, each read starts from the beginning.
import type { Context } from "../context.ts";
import type * as contract from "../contract.ts";
import { withoutOriginal } from "../core/messages.ts";
import type { Summary } from "../core/model.ts";
import { afterInboxEntry, afterTimelineMessage, type RowUpdate } from "../core/rows.ts";
import { CarillonError } from "../errors.ts";
import { threadRoot } from "../ids.ts";
import type { Records } from "../store/records.ts";
import { pause } from "../tasks.ts";

/** A small first page fills the screen soon. Each page costs the cluster a scan, so the others are large. */
const FIRST_PAGE_ROWS = 50;
const PAGE_ROWS = 500;
/** In a busy room, only the newest senders are still on the screen when their profiles are read. */
const SENDERS_MAX = 500;
const ALL_ROWS = { filter: "CONVERSATION_FILTER_ALL" } as const;

async function storeRows(records: Records, page: contract.ListConversationsResponse) {
  // The history generation changes when the cluster's data is rewound. Only the stream's handler may reset
  // the store for that, so this error is transient: the read is repeated. The 0 is the retry delay.
  if (!records.acceptsGeneration(page.history_generation))
    throw new CarillonError("unavailable", "the list is of another history generation", "", {}, 0);
  const rows = (page.conversations ?? []).map(row =>
    row.root ? { ...row, root: withoutOriginal(row.root) } : row,
  ) as Summary[];
  const stored = await Promise.all(rows.map(row => records.row(row.conversation_id)));
  rows.forEach((row, index) => records.putRow(row, stored[index]));
  // An empty first page ends the loading of the list, too.
  if (records.device.listHead === undefined) records.changes.all = true;
  records.device.listHead ??= 0;
  // Keep the oldest token: rows that were stored with it may not be in this read.
  records.device.changeToken ??= page.change_token;
}

export type FirstPage = Promise<contract.ListConversationsResponse | undefined>;

/** Fills the screen of a new device while its stream opens. After a failure, `readList` reads the page. */
export async function readFirstPage(context: Context, signal: AbortSignal): FirstPage {
  try {
    const page = await context.call("ListConversations", { ...ALL_ROWS, page_size: FIRST_PAGE_ROWS });
    if (signal.aborted) return;
    await context.write(async records => {
      // Otherwise the store has a newer page.
      if (records.device.listHead === undefined) await storeRows(records, page);
    });
    return page;
  } catch {
    return;
  }
}

/**
 * Reads the rows that have changed, or all rows on a new device. No entry may be applied meanwhile, so that
 * a page is never older than the rows that it replaces. The caller ensures that: this read and its batches of
 * entries take turns. `firstPage` is the result of `readFirstPage`, which is not stored again.
 */
export async function readList(context: Context, signal: AbortSignal, firstPage?: FirstPage): Promise<void> {
  const early = await firstPage;
  const { changeToken, isListComplete } = await context.read(async records => records.device);
  const changed_after = isListComplete && changeToken;
  const which = changed_after ? { changed_after } : ALL_ROWS;
  const list = (page_size: number, page_token?: string) =>
    context.call("ListConversations", { ...which, page_size, page_token });
  const first = early ?? (await list(changed_after ? PAGE_ROWS : FIRST_PAGE_ROWS));

  for (let page: typeof first | undefined = first; page && !signal.aborted;) {
    const current: typeof first = page;
    const stored = context.write(async records => {
      if (current !== early) await storeRows(records, current);
      if (changed_after)
        await records.putProfiles(current.conversations?.flatMap(row => row.last_sender ?? []) ?? []);
      if (current.next_page_token) return;
      Object.assign(records.device, { isListComplete: true, listHead: first.inbox_head ?? 0 });
      // Token and head are those of the first page, because rows may have changed while the others were read.
      if (changed_after) records.device.changeToken = first.change_token;
    });
    // The views read the first rows before a large page takes the store and the processor.
    if (current === first && !changed_after) await stored;
    [page] = await Promise.all([
      current.next_page_token ? list(PAGE_ROWS, current.next_page_token) : undefined,
      stored,
    ]);
  }

  // The pages miss a row that has moved to the front between them. Rows that the store had before may be
  // hidden by now, which only the changes tell. The list is complete now, so the second read asks only for
  // changes, and starts no third.
  const mayMissChanges = !changed_after && (changeToken || first.next_page_token);
  if (mayMissChanges && !signal.aborted) await readList(context, signal);
}

/** Reads the first rows again: a changed name or picture of a user is no change of a row. */
export async function readNames(context: Context, signal: AbortSignal) {
  const { conversations = [] } = await context.call("ListConversations", { page_size: FIRST_PAGE_ROWS });
  if (signal.aborted) return;
  await context.write(async records => {
    for (const { conversation_id, other_user, last_sender, last_message, root } of conversations) {
      const row = await records.row(conversation_id!);
      // A preview of another message belongs to entries that the row has not seen, or has passed.
      const preview = row?.last_message?.seq === last_message?.seq && { last_sender, last_message };
      if (row) records.putRow({ ...row, other_user, ...preview, root: root && withoutOriginal(root) }, row);
    }
  });
}

/**
 * Returns a function that reads the profile of a message's sender again, into the store and the row. Senders
 * share one call in `intervalMs`.
 */
export function senderReader(context: Context, signal: AbortSignal, intervalMs: number) {
  const senders = new Set<string>();
  const ids = new Set<string>();
  let isReading = false;
  return async ({ sender_id, conversation_id, content }: contract.Message = {}) => {
    if (!content || !sender_id) return;
    // A set keeps the order of insertion. Move the sender to the end, and evict the oldest.
    senders.delete(sender_id);
    if (senders.add(sender_id).size > SENDERS_MAX) senders.delete(senders.values().next().value!);
    ids.add(conversation_id!);
    if (isReading) return;
    for (isReading = true; ids.size && !signal.aborted; await pause(intervalMs, signal)) {
      const [read, changed] = [[...senders].map(context.fetchProfile), [...ids]];
      senders.clear();
      ids.clear();
      await Promise.all(read);
      const update = async (records: Records, id: string) => {
        const row = await records.row(id);
        for (const field of ["other_user", "last_sender"] as const) {
          const profile = row?.[field] && (await records.profile(row[field].user_id!));
          if (!profile || !(profile.changed_at_ms! > (row![field]!.changed_at_ms ?? 0))) continue;
          row![field] = profile;
          records.putRow(row!, row);
        }
      };
      // After a failure the next message tries again.
      await context.write(records => Promise.all(changed.map(id => update(records, id)))).catch(() => {});
    }
    isReading = false;
  };
}

/**
 * Stores an updated row with the profile of its preview's sender. Returns whether the list must be read: the
 * event did not tell the whole row (`isStale`), or the store lacks that profile.
 */
async function storeRow(
  records: Records,
  stored: Summary,
  { summary, isStale }: RowUpdate,
  isOutdated = false,
) {
  const sender = summary.last_message?.sender_id;
  if (!isOutdated && sender && sender !== summary.last_sender?.user_id) {
    const profile =
      summary.other_user?.user_id === sender ? summary.other_user : await records.profile(sender);
    summary = { ...summary, last_sender: profile ?? { user_id: sender } };
    isStale ||= !profile;
  }
  if (summary !== stored) records.putRow(summary, stored);
  return isStale;
}

/** Applies an inbox entry to its row. Returns whether the list must be read. */
export async function applyInboxEntry(records: Records, entry: contract.InboxEntry) {
  const id = (entry.message ?? entry.state)?.conversation_id;
  if (!id || entry.inbox_seq! <= (records.device.listHead ?? 0)) return false;
  const row = await records.row(id);
  // Only the cluster can provide the row of a new conversation.
  return !row || storeRow(records, row, afterInboxEntry(row, entry, records.device.user));
}

/** Like `applyInboxEntry`, for a message in no inbox. `isOutdated`: a later one replaces its preview at once. */
export async function applyTimelineMessage(records: Records, message: contract.Message, isOutdated: boolean) {
  // The row of a thread follows only the inbox: the replies that a user merely watches are never unread.
  if (threadRoot(message.conversation_id!)) return false;
  const row = await records.row(message.conversation_id!);
  // Rooms and broadcasts need not have a row.
  return Boolean(
    row &&
    (await storeRow(records, row, afterTimelineMessage(row, message, records.device.user), isOutdated)),
  );
}
