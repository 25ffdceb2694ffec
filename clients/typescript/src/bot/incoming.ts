// An iterator over every incoming message, for bots. It follows the inbox with a cursor of its own, so that it
// misses nothing that the views skip. One transaction queues messages and moves the positions. Its keys are:
//
//     i                the cursor
//     j NUMBER         a message that is not acknowledged yet
//     k CONVERSATION   the `seq` through which the conversation's messages were queued
//
// The inbox is the cluster's numbered list of all that is new for the user. Its head is its last entry, and
// the cursor is the last entry that was queued. A conversation's position is its key `k`. A message at or
// before it is dropped, so the same message may safely come from several sources:
// - the inbox;
// - the timeline of a large group, whose messages are in no inbox;
// - the timelines of all rows (the conversations in the user's list), if there is no usable cursor.
import type { Chat } from "../api.ts";
import type * as contract from "../contract.ts";
import type { Device } from "../device.ts";
import { CarillonError, retryMs } from "../errors.ts";
import { deviceOf } from "../internals.ts";
import { digits, only, rowKey, under, type Records } from "../store/records.ts";
import { isRejection, pause } from "../tasks.ts";

const PAGE_ENTRIES = 200;
/** With this many messages that are not acknowledged, the iterator fails instead of reading further ones. */
const UNACKNOWLEDGED_MAX = 10_000;
/** Without a signal, the iterator compares its positions with the store's after this time. */
const IDLE_MS = 60_000;
/** The kinds of conversations that the iterator leaves out. */
const WITHOUT_MEMBERS = ["CONVERSATION_KIND_ROOM", "CONVERSATION_KIND_BROADCAST"];

export interface Incoming {
  /** A message of another user, as it was when the iterator first read it. */
  readonly message: contract.Message & { conversation_id: string; seq: number; content: contract.Content };
  /** Records on disk that the message is handled. Without it, the next iterator has the message again. */
  ack(): Promise<void>;
}

interface Progress {
  /** The last inbox entry that was queued. Unset: the iterator must catch up by the conversation list. */
  cursor?: number;
  /** The history generation of `cursor`: an id that changes when a restore rewinds the cluster's data. */
  generation?: string;
  /** The number of the last queued message. */
  last: number;
  unacknowledged: number;
}

type Queued = { number: number; message: Incoming["message"] };

/** The devices that have a running iterator. */
const reading = new WeakSet<Device>();

const progressOf = async ({ untyped }: Records) =>
  (await untyped.get<Progress>("i")) ?? { last: 0, unacknowledged: 0 };

const positionOf = ({ untyped }: Records, id: string) => untyped.get<number>(`k ${id}`);

async function changeProgress(records: Records, change: (progress: Progress) => unknown) {
  const progress = await progressOf(records);
  await change(progress);
  records.untyped.put("i", progress);
}

/** Queues the messages that are beyond their conversation's position, and moves it. */
const queue = (records: Records, messages: contract.Message[]) =>
  changeProgress(records, async progress => {
    for (const message of messages) {
      const { conversation_id: id = "", seq = 0, content, sender_id } = message;
      if (seq <= ((await positionOf(records, id)) ?? 0)) continue;
      records.untyped.put(`k ${id}`, seq);

      // Entries without content and the user's own messages only move the position.
      if (!content || sender_id === records.device.user) continue;
      progress.unacknowledged++;
      records.untyped.put(`j ${digits(++progress.last)}`, { number: progress.last, message });
    }
  });

/** Each generator of this class yields after a transaction, so that the application takes a page at a time. */
class Reader {
  readonly #device: Device;
  /** The rows that may be ahead of their positions. Unset: all. */
  #changed: Set<string> | undefined;
  /**
   * Whether a `Sync` has succeeded. Until then, the device's cursor may be too old to prove that nothing is
   * new.
   */
  #hasSynced = false;

  constructor(device: Device) {
    this.#device = device;
  }

  onChanged(ids: Iterable<string>, all?: boolean) {
    if (all) this.#changed = undefined;
    for (const id of ids) this.#changed?.add(id);
  }

  /** Queues all messages that this device knows to exist. */
  async *fill() {
    const changed = this.#changed;
    this.#changed = new Set();
    try {
      // The rows are read first: the inbox then has the entry with which the user has joined each group.
      const large = await this.#largeGroups(changed);
      yield* this.#followInbox();
      for (const state of large) yield* this.#readRow(state);
    } catch (error) {
      // This attempt has taken the changed rows, so the next one must look at all.
      this.#changed = undefined;
      throw error;
    }
  }

  /** The rows of large groups, whose messages are in no inbox: the `changed` ones, or without them all. */
  async #largeGroups(changed: Set<string> | undefined) {
    const { read } = this.#device;
    const large = (rows: (contract.ConversationSummary | undefined)[]) =>
      rows.flatMap(row => (row?.state?.large && !WITHOUT_MEMBERS.includes(row.kind!) ? [row] : []));
    if (changed) return large(await read(records => Promise.all([...changed].map(id => records.row(id)))));
    const found = [];
    for (const part of ["listed", "archived", "hidden"] as const) {
      for (let after: string | undefined; ;) {
        const rows = await read(records => records.rows(part, PAGE_ENTRIES, after));
        if (!rows.length) break;
        found.push(...large(rows));
        after = rowKey(rows.at(-1)!);
      }
    }
    return found;
  }

  /** Queues the messages of the inbox from the iterator's cursor to its head. */
  async *#followInbox() {
    const { call, read, write, user } = this.#device;

    // `head` is the inbox's end according to the last `Sync` of this call. The device's cursor may lag it.
    for (let head = 0; ;) {
      const [{ cursor, generation }, device] = await read(
        async records => [await progressOf(records), records.device] as const,
      );
      if (cursor === undefined) {
        yield* this.#catchUp();
        continue;
      }

      const isSameHistory = (device.historyGeneration ?? generation) === generation;
      // The device's own stream has seen no later entry, so a call would find nothing.
      if (this.#hasSynced && isSameHistory && cursor >= Math.max(head, device.cursor ?? 0)) return;
      const request = { inbox_cursor: cursor, page_size: PAGE_ENTRIES, history_generation: generation };
      const page = await call("Sync", request).catch(error => {
        if (error.reason !== "CURSOR_BEYOND_HEAD") throw error;
      });

      // If the cursor is of another history, or entries after it have expired, the list must replace them.
      const isLost = !page || page.history_generation !== generation;
      if (isLost || (page.expired_through ?? 0) > cursor) {
        await write(records => {
          // The positions of another history may name other messages.
          if (isLost) records.untyped.delete(under("k"));
          return changeProgress(records, progress => (progress.cursor = undefined));
        });
        head = 0;
        continue;
      }

      const messages = (page.entries ?? []).flatMap(entry => entry.message ?? []);
      // A system message may end a time in which its group was large. The inbox lacks the messages of that
      // time, so they are read from the timeline first.
      let batch: contract.Message[] = [];
      for (const message of messages) {
        // The exception is the user's own join: the messages before it are not for this user.
        if (message.system && !message.system.members_added?.member_ids?.includes(user)) {
          await write(records => queue(records, batch));
          batch = [];
          yield* this.#readThrough(message.conversation_id!, message.seq! - 1);
        }
        batch.push(message);
      }
      await write(async records => {
        await queue(records, batch);
        await changeProgress(records, progress => (progress.cursor = page.inbox_cursor ?? cursor));
      });
      yield;

      this.#hasSynced = true;
      head = page.inbox_head ?? 0;
      if ((page.inbox_cursor ?? 0) >= head) return;
    }
  }

  /** Reads each conversation after its position, or else its unread messages. The inbox continues from there. */
  async *#catchUp() {
    const { call, write } = this.#device;
    let first: contract.ListConversationsResponse | undefined;
    // The second round has the rows that moved to the front between the pages of the first one.
    for (const isFirstRound of [true, false]) {
      const which = isFirstRound
        ? { filter: "CONVERSATION_FILTER_ALL" as const }
        : { changed_after: first!.change_token };
      let page_token: string | undefined;
      do {
        const page = await call("ListConversations", { ...which, page_size: PAGE_ENTRIES, page_token });
        first ??= page;
        const rows = (page.conversations ?? []).filter(row => !WITHOUT_MEMBERS.includes(row.kind!));
        // The bot's answer may move the read position, from which a new position starts. So all positions of
        // the page are stored before the first message is queued.
        await write(async records => {
          for (const row of rows) await startAtUnread(records, row);
        });
        for (const row of rows) yield* this.#readThrough(row.conversation_id!, row.state?.last_seq ?? 0);
        page_token = page.next_page_token;
      } while (page_token);
    }
    // The head of the first page precedes all that was read, so the inbox repeats messages but misses none.
    const position = { cursor: first!.inbox_head ?? 0, generation: first!.history_generation };
    await write(records => changeProgress(records, progress => Object.assign(progress, position)));
  }

  async *#readRow(row: contract.ConversationSummary) {
    await this.#device.write(records => startAtUnread(records, row));
    yield* this.#readThrough(row.conversation_id!, row.state?.last_seq ?? 0);
  }

  /** Reads a timeline from its position, if it has one. */
  async *#readThrough(conversation_id: string, through: number) {
    const { call, read, write } = this.#device;
    for (;;) {
      const after_seq = await read(records => positionOf(records, conversation_id));
      if (after_seq === undefined || after_seq >= through) return;
      const request = { conversation_id, after_seq, page_size: PAGE_ENTRIES };
      const page = await call("ListMessages", request).catch(error => {
        // The user has left the group.
        if (error.code !== "not_found") throw error;
      });
      const { messages = [], next_page_token, covered_to = through } = page ?? {};
      // An entry without content moves the position over those that pages leave out.
      const end = { conversation_id, seq: next_page_token ? Math.min(covered_to, through) : through };
      await write(records => queue(records, [...messages.filter(({ seq }) => seq! <= through), end]));
      yield;
    }
  }
}

/** Gives a conversation without a position the user's read position. */
async function startAtUnread(records: Records, { conversation_id, state }: contract.ConversationSummary) {
  if ((await positionOf(records, conversation_id!)) === undefined)
    records.untyped.put(`k ${conversation_id}`, state?.read_seq ?? 0);
}

/** Yields the queued messages after a number, and returns the number of the last one. */
async function* readQueue({ read, write }: Device, after: number, hasEnded: () => boolean) {
  while (!hasEnded()) {
    // "!" follows the space in ASCII, so "j!" is after all keys of the queue.
    const [queued] = await read(({ untyped }) => untyped.scan<Queued>([`j ${digits(after + 1)}`, "j!"], 1));
    if (!queued) break;
    const key = `j ${digits((after = queued.number))}`;
    const ack = () =>
      write(async records => {
        if (!(await records.untyped.get(key))) return;
        records.untyped.delete(only(key));
        await changeProgress(records, progress => progress.unacknowledged--);
      });
    yield { message: queued.message, ack };
  }

  // The limit is checked only after the queue is yielded, so the application can still acknowledge it all.
  if (hasEnded() || (await read(progressOf)).unacknowledged < UNACKNOWLEDGED_MAX) return after;
  const message = `cannot read further messages: ${UNACKNOWLEDGED_MAX} are not acknowledged; call \`ack\` for each`;
  throw new CarillonError("resource_exhausted", message, "TOO_MANY_UNACKNOWLEDGED");
}

/**
 * Iterates over the messages of other users, at least once each, and in their order within a conversation.
 * The first iterator of a store begins with the unread messages. Later ones begin with the messages that are
 * not acknowledged, and continue with all that has arrived since. Large groups are included; rooms and
 * broadcasts are not. A chat has one iterator at a time.
 *
 * It waits while the chat is offline or suspended, and ends after `close` or when `signal` aborts. It throws if
 * the cluster closes the chat, or the store fails.
 */
export async function* incoming(
  chat: Chat,
  { signal }: { signal?: AbortSignal } = {},
): AsyncGenerator<Incoming, void> {
  const device = deviceOf(chat);
  if (reading.has(device)) throw new TypeError("cannot iterate twice at a time: end the other loop first");
  reading.add(device);

  const reader = new Reader(device);
  let changed = new AbortController();
  const wake = () => changed.abort();
  const unlisten = device.listen(news => {
    if (news.type === "changed") reader.onChanged(news.changes.rows, news.changes.all);
    if (news.type === "changed" || news.type === "statusChanged") wake();
  });
  signal?.addEventListener("abort", wake);
  const hasEnded = () => signal?.aborted || device.ended.signal.aborted;

  try {
    // `given` is the number of the last yielded message. Each round yields the queue, fetches one more page,
    // and repeats until nothing is new. Offline it yields only what the store has.
    for (let given = 0, failed = 0; !hasEnded();) {
      changed = new AbortController();
      const steps = device.status.state === "online" ? reader.fill() : undefined;
      try {
        do given = yield* readQueue(device, given, hasEnded);
        while (steps && !hasEnded() && !(await steps.next()).done);
        failed = 0;
      } catch (error) {
        if (hasEnded()) break;
        if (!(error instanceof CarillonError) || isRejection(error)) throw error;
        await pause(retryMs(failed++, error as CarillonError), signal);
        continue;
      }
      await pause(IDLE_MS, changed.signal);
    }
    if (device.status.state === "closed" && device.status.error) throw device.status.error;
  } finally {
    reading.delete(device);
    unlisten();
    signal?.removeEventListener("abort", wake);
  }
}
