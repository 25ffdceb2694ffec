// The layout of the store. A key is a letter and its parts, with spaces between them: ids have none.
// A change that another release would misread needs a migration in versions.ts.
//
//     d                           the device
//     c CONVERSATION              the key of its row
//     r PART PINNED TIME ID       a row; the keys have the order of the list
//     t CONVERSATION              its history
//     m CONVERSATION SEQ          a message
//     o CONVERSATION PLACE        an outbox entry
//     f ID.NUMBER                 a file of an outbox entry
//     u USER                      a profile
//     e                           see edit-drafts.ts
//     g CONVERSATION              see ../messenger/permissions-view.ts
//     g CONVERSATION NAME         see ../react/components/group.ts
//     i, j, k                     see ../bot/incoming.ts
//     p                           see ../push/target.ts
//
// A row is one conversation in the user's list. Its key changes when it moves, so `c` finds it by id. A
// history says which ranges of a conversation's messages the store has. The outbox has the writes that the
// cluster has not confirmed. The device record has totals of rows and outbox, so change them only through
// `Records`.
import type { Profile } from "../contract.ts";
import type { DeviceRecord, History, OutboxEntry, StoredMessage, Summary } from "../core/model.ts";
import { parentOf, threadRoot } from "../ids.ts";
import { buffered, type BufferedTransaction } from "./buffered.ts";
import { unreadOf, withBadgeOf, withRepliesOf } from "../core/rows.ts";
import type { KeyRange, Transaction } from "./store.ts";
import { checkVersion } from "./versions.ts";

/** A number beyond every `seq` and time. */
export const END = Number.MAX_SAFE_INTEGER;
/** The `c` keys of all threads. ";" is the character after ":". */
const THREAD_ROWS: KeyRange = ["c thread:", "c thread;"];
/** The limit of a scan whose range has a limit of its own. */
const UNLIMITED = 2 ** 31 - 1;
/** The length of `History.written`. A timeline that has missed more reads its whole window. */
const WRITTEN_RANGES_MAX = 32;

/** Pads a number to the length of `END`, so that keys sort like their numbers. */
export const digits = (number: number) => String(number).padStart(16, "0");
export const only = (key: string): KeyRange => [key, key];
/** The keys that have further parts after `prefix`. "!" is the character after the space. */
export const under = (prefix: string): KeyRange => [`${prefix} `, `${prefix}!`];
const messageKey = (id: string, seq: number) => `m ${id} ${digits(seq)}`;
const outboxKey = (entry: OutboxEntry) => `o ${entry.conversation} ${digits(entry.place)}`;

export type ListPart = "listed" | "archived" | "hidden";

export const partOf = ({ state }: Summary): ListPart =>
  state?.hidden ? "hidden" : state?.archived ? "archived" : "listed";

/** Sorts pinned rows first, and then the most recently active ones. */
export const rowKey = (row: Summary, part = partOf(row)) =>
  `r ${part} ${row.state?.pinned ? 0 : 1} ${digits(END - (row.active_at_ms ?? 0))} ${row.conversation_id}`;

/** The ids of what a transaction has changed. With `all`, anything may have changed. */
export interface Changes {
  rows: Set<string>;
  timelines: Set<string>;
  outboxes: Set<string>;
  profiles: Set<string>;
  all?: boolean;
  /**
   * Set if a timeline has changed: the messages stored since the last pruning. The leading tab prunes by it.
   */
  storedSincePrune?: number;
}

export const noChanges = (): Changes => ({
  rows: new Set(),
  timelines: new Set(),
  outboxes: new Set(),
  profiles: new Set(),
});

/** Typed access to the store in one transaction. */
export class Records {
  readonly changes = noChanges();
  /** Changes of it are stored at the end of a transaction that writes. */
  readonly device: DeviceRecord;
  /** For the keys that other entry points own. */
  untyped: Transaction & Partial<BufferedTransaction>;
  /** The conversations whose last written range is of this transaction, and so may still grow. */
  readonly #writing = new Set<string>();
  /** The new rows of threads, and the other rows whose notification setting this transaction has changed. */
  readonly #newThreads = new Set<string>();
  readonly #changedLevels = new Set<string>();

  private constructor(transaction: Transaction, device: DeviceRecord) {
    this.untyped = transaction;
    this.device = device;
  }

  /** Runs `work`. `initial` is the device of an empty store. */
  static async run<Result>(
    transaction: Transaction,
    initial: DeviceRecord,
    work: (records: Records) => Promise<Result>,
    isWriting: boolean,
  ): Promise<[Result, Changes]> {
    const records = new Records(transaction, (await transaction.get("d")) ?? { ...initial });
    // Another tab may run a newer SDK, and migrate the store at any time.
    checkVersion(records.device);
    const result = await work(records);
    if (records.#newThreads.size || records.#changedLevels.size) await records.#inheritLevels();
    if (isWriting) transaction.put("d", records.device);
    return [result, records.changes];
  }

  /** Runs many changes with few requests to the store. See `buffered`. */
  async batch<Result>(work: () => Promise<Result>) {
    const direct = this.untyped;
    const buffer = (this.untyped = buffered(direct));
    const result = await work();
    buffer.flush();
    this.untyped = direct;
    return result;
  }

  async row(id: string) {
    const key = await this.untyped.get<string>(`c ${id}`);
    return key ? this.untyped.get<Summary>(key) : undefined;
  }

  /** The rows of a part in their order, from the start or after a `rowKey`. */
  rows(part: ListPart, limit = UNLIMITED, afterKey?: string) {
    const [from, to] = under(`r ${part}`);
    // With a space appended, the range begins just after `afterKey`.
    return this.untyped.scan<Summary>([afterKey ? `${afterKey} ` : from, to], limit);
  }

  /** Stores a row instead of `stored`, its present copy. */
  putRow(row: Summary, stored: Summary | undefined) {
    const id = row.conversation_id;
    const [now, before] = [row.state?.notifications, stored?.state?.notifications];
    // A thread's row has a copy of its parent's notification setting. Note what `#inheritLevels` must copy.
    if (threadRoot(id)) {
      row = { parentNotifications: stored?.parentNotifications, ...row };
      // `#inheritLevels` stores `{}` for a parent without a setting, so its own put does not count as new.
      if (!row.parentNotifications) this.#newThreads.add(id);
    } else if (now?.level !== before?.level || now?.until_ms !== before?.until_ms)
      this.#changedLevels.add(id);
    const key = rowKey(row);
    if (!stored || rowKey(stored) !== key) {
      if (stored) this.untyped.delete(only(rowKey(stored)));
      this.untyped.put(`c ${row.conversation_id}`, key);
      // The key is new. If a batch moves the row again before it writes, it need not delete this key.
      this.untyped.noteAbsent?.(key);
    }
    this.untyped.put(key, row);
    this.device.unreadTotal += unreadOf(row) - unreadOf(stored);
    this.device.badgeSteps = withBadgeOf(this.device.badgeSteps, row, stored);
    const replies = withRepliesOf(this.device.unreadReplies, row, stored);
    if (replies !== this.device.unreadReplies) this.changes.rows.add(parentOf(id));
    this.device.unreadReplies = replies;
    this.changes.rows.add(id);
  }

  /** Copies the settings of parents into the rows of their threads, so that each row alone tells its badge. */
  async #inheritLevels() {
    const keys = this.#changedLevels.size ? await this.untyped.scan<string>(THREAD_ROWS, UNLIMITED) : [];
    // The last part of a row's key is its id.
    const changed = keys
      .map(key => key.split(" ").at(-1)!)
      .filter(id => this.#changedLevels.has(parentOf(id)));
    const inherit = async (id: string) => {
      const [row, parent] = await Promise.all([this.row(id), this.row(parentOf(id))]);
      if (row) this.putRow({ ...row, parentNotifications: parent?.state?.notifications ?? {} }, row);
    };
    await Promise.all([...new Set([...this.#newThreads, ...changed])].map(inherit));
  }

  history(id: string) {
    return this.untyped.get<History>(`t ${id}`);
  }

  histories(limit: number, afterId = "") {
    return this.untyped.scan<History>([`t ${afterId} `, "t!"], limit);
  }

  putHistory(history: History) {
    this.untyped.put(`t ${history.id}`, history);
    this.changes.timelines.add(history.id);
    this.changes.storedSincePrune = this.device.storedSincePrune;
  }

  message(id: string, seq: number) {
    return this.untyped.get<StoredMessage>(messageKey(id, seq));
  }

  /** The first messages from `from` through `to`, or with `newestFirst` the last ones. */
  async messages(id: string, from: number, to: number, limit = UNLIMITED, newestFirst = false) {
    const scan = async (first: number, last: number, count: number, reverse?: boolean) =>
      first > last || !count
        ? []
        : this.untyped.scan<StoredMessage>([messageKey(id, first), messageKey(id, last)], count, reverse);
    if (!newestFirst) return scan(from, to, limit);
    // Backwards, IndexedDB needs a request for each value. Most positions have a message, so few remain for it.
    const last = (await scan(Math.max(from, to - limit + 1), to, limit)).reverse();
    return last.concat(await scan(from, to - limit, limit - last.length, true));
  }

  /** Like `deleteMessages`, it changes the history, which the caller must put. */
  putMessage(history: History, message: StoredMessage) {
    this.untyped.put(messageKey(history.id, message.seq), message);
    this.device.storedSincePrune++;
    // A history without the field has an unknown last message, and `END` keeps it so.
    history.storedSeq = Math.max(history.storedSeq ?? END, message.seq);
    this.#noteWritten(history, message.seq, message.seq);
  }

  deleteMessages(history: History, from: number, to: number) {
    this.untyped.delete([messageKey(history.id, from), messageKey(history.id, to)]);
    this.#noteWritten(history, from, to);
  }

  /**
   * Logs a changed range for the timelines' caches in cache.ts. A range that continues the last one extends
   * it, but only within a transaction: a cache may have seen an older one.
   */
  #noteWritten(history: History, from: number, to: number) {
    const { id, writes = 0, written = [] } = history;
    if (this.#writing.has(id) && written.at(-1)?.[1] === from - 1) from = written.pop()![0];
    else history.writes = writes + 1;
    history.written = [...written, [from, to] as const].slice(-WRITTEN_RANGES_MAX);
    this.#writing.add(id);
  }

  /** The outbox of one conversation in its order, or those of all conversations. */
  async outbox(id?: string, limit = UNLIMITED) {
    if (!this.device.outboxCount) return [];
    return this.untyped.scan<OutboxEntry>(under(id ? `o ${id}` : "o"), limit);
  }

  /** The start of a conversation's outbox. It has the message that is in flight or next, if there is one. */
  async outboxHead(id: string) {
    // Each send reads this, and the outbox may be long. So read little, and more only if that has no message.
    for (let limit = 2; ; limit *= 4) {
      const head = await this.outbox(id, limit);
      if (head.length < limit || head.some(entry => entry.kind === "send" && !entry.rejection)) return head;
    }
  }

  outboxEntry(entry: OutboxEntry) {
    return this.untyped.get<OutboxEntry>(outboxKey(entry));
  }

  /** Stores a changed entry, or with `isNew` adds it at the end. */
  putOutboxEntry(entry: OutboxEntry, isNew = false) {
    if (isNew) {
      entry = { ...entry, place: ++this.device.outboxPlace };
      this.device.outboxCount++;
    }
    this.untyped.put(outboxKey(entry), entry);
    this.changes.outboxes.add(entry.conversation);
  }

  /** Deletes an entry that exists, and its files unless `keepsFile`. */
  deleteOutboxEntry(entry: OutboxEntry, keepsFile = false) {
    this.untyped.delete(only(outboxKey(entry)));
    // "/" is the character after ".", so the range has all files of the message.
    if (entry.kind === "send" && entry.files && !keepsFile)
      this.untyped.delete([`f ${entry.id}.`, `f ${entry.id}/`]);
    this.device.outboxCount--;
    this.changes.outboxes.add(entry.conversation);
  }

  file(id: string) {
    return this.untyped.get<Uint8Array<ArrayBuffer>>(`f ${id}`);
  }

  putFile(id: string, bytes: Uint8Array) {
    this.untyped.put(`f ${id}`, bytes);
  }

  profile(userId: string) {
    return this.untyped.get<Profile>(`u ${userId}`);
  }

  /**
   * Stores the profiles that are newer. Those in pages and rows have no attributes. `isComplete` marks the
   * answer of `GetProfiles`, which has them, and also replaces a profile of the same or a later time.
   */
  async putProfiles(profiles: Profile[], isComplete = false) {
    const stored = await Promise.all(profiles.map(profile => this.profile(profile.user_id!)));
    profiles.forEach((profile, index) => {
      // How much older the received profile is than the stored one. Negative: it is newer, or the first.
      const age = stored[index] ? (stored[index].changed_at_ms ?? 0) - (profile.changed_at_ms ?? 0) : -1;
      if (age >= 0 && !isComplete) return;
      // A complete profile without a time is empty. It must not replace a known one: only the pages of a
      // broadcast have the profile of a sender of another tenant.
      if (age > 0 && !profile.changed_at_ms) return;
      this.untyped.put(`u ${profile.user_id}`, profile);
      this.changes.profiles.add(profile.user_id!);
    });
  }

  /**
   * Whether the store may take data of this history generation, a text that changes when the cluster's data
   * is rewound. The first known one becomes the store's.
   */
  acceptsGeneration(generation: string | undefined) {
    return !generation || (this.device.historyGeneration ??= generation) === generation;
  }

  /** Deletes all that came from the cluster. The outbox and the device's id stay. */
  clearCache() {
    // The letters are those of the layout above.
    for (const letter of "crtmug") this.untyped.delete(under(letter));
    const { device } = this;
    device.cursor = device.changeToken = device.isListComplete = device.listHead = undefined;
    device.unreadTotal = 0;
    device.badgeSteps = device.unreadReplies = undefined;
    // A new epoch tells the timelines that the messages which they hold in memory are outdated.
    device.epoch++;
    this.changes.all = true;
  }
}
