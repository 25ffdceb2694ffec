// The live view of one part of the conversation list, such as the archive. A row is one conversation, and the
// window is the first rows. Each snapshot has the stored rows, with the outbox's unsent changes applied.
//
// The list may be long and changes often. So the view keeps its window in memory, and reads only changed rows
// again. The store sorts rows by `rowKey`, and so does the view. The store has no index for a filter, so a
// view with one reads all rows once, and keeps all that match.
import type { ConversationList, ConversationListSnapshot, ConversationRow, ListOptions } from "../api.ts";
import type { Context, Signal } from "../context.ts";
import type { Summary } from "../core/model.ts";
import {
  badgeAt,
  levelEndsMs,
  repliesOf,
  toRow,
  unreadOf,
  withBadgeOf,
  withOutbox,
  withRepliesOf,
} from "../core/rows.ts";
import { threadRoot } from "../ids.ts";
import { partOf, rowKey, type ListPart, type Records } from "../store/records.ts";
import { LiveView, reuse, reuseFields } from "./view.ts";

const PAGE_ROWS = 50;

/** A stored row with its key, and the row that shows it while it has no unsent changes. */
interface Entry {
  key: string;
  summary: Summary;
  row?: ConversationRow;
}

const byKey = (one: Entry, other: Entry) => (one.key < other.key ? -1 : 1);

export class ListView extends LiveView<ConversationListSnapshot> implements ConversationList {
  readonly #part: ListPart;
  readonly #filter: ListOptions["filter"];
  #size = PAGE_ROWS;
  /** The first stored rows of the part. There is one more than the window shows, if the store has it. */
  #entries: Entry[] = [];
  /** The rows that have changed since they were read. Unset: all. */
  #changed: Set<string> | undefined;

  constructor(context: Context, part: ListPart, filter: ListOptions["filter"]) {
    super(context, { rows: [], unreadTotal: 0, badge: 0, hasMore: false, loading: true });
    this.#part = part;
    this.#filter = filter;
  }

  #toEntry = (summary: Summary): Entry => ({ key: rowKey(summary, this.#part), summary });

  #includes(summary: Summary) {
    const [part, filter, isThread] = [partOf(summary), this.#filter, threadRoot(summary.conversation_id)];
    if (filter === "threads") return part !== "hidden" && isThread;
    if (filter === "mentions") return part !== "hidden" && summary.state?.mentions;
    return part === this.#part && !(filter && isThread);
  }

  loadMore = (count?: number) => {
    // As an event handler, this function gets an event instead of a count.
    this.#size =
      Math.max(PAGE_ROWS, this.getSnapshot().rows.length) + (typeof count === "number" ? count : PAGE_ROWS);
    return this.refresh();
  };

  protected override onOpen() {
    this.#changed = undefined;
  }

  protected onSignal(signal: Signal) {
    // The result says whether to compute a new snapshot. `loading` depends on the status.
    if (signal.type !== "changed") return signal.type === "statusChanged";
    const { all, rows, outboxes } = signal.changes;
    for (const id of rows) this.#changed?.add(id);
    // With more changed rows than the window has, one scan of the window is cheaper.
    if (all || (this.#changed?.size ?? 0) > this.#size) this.#changed = undefined;
    return all || rows.size + outboxes.size > 0;
  }

  /** Reads the changed rows, and those that the window lacks at its end. */
  async #readEntries(records: Records, changed: Set<string> | undefined, count: number) {
    const toEntry = this.#toEntry;
    // With a filter no row is unknown. "~" is after each key.
    const lastKey = changed && (this.#filter ? "~" : this.#entries.at(-1)?.key);
    if (!lastKey) {
      if (!this.#filter) return (await records.rows(this.#part, count)).map(toEntry);
      const all = (await records.rows("listed")).concat(await records.rows("archived"));
      return all.filter(summary => this.#includes(summary)).map(toEntry);
    }
    const kept = this.#entries.filter(entry => !changed.has(entry.summary.conversation_id));
    // A changed row after `lastKey` is left to the scan below, because unknown rows may come before it.
    for (const summary of await Promise.all([...changed].map(id => records.row(id)))) {
      if (summary && this.#includes(summary) && rowKey(summary) <= lastKey) kept.push(toEntry(summary));
    }
    if (this.#filter) return kept;
    const added = await records.rows(this.#part, count - kept.length, lastKey);
    // A row may have moved to the end in a transaction whose signal has not arrived yet. Drop its old copy.
    const addedIds = new Set(added.map(summary => summary.conversation_id));
    const entries = kept.filter(entry => !addedIds.has(entry.summary.conversation_id)).sort(byKey);
    return [...entries, ...added.map(toEntry)].slice(0, count);
  }

  protected async compute(previous: ConversationListSnapshot) {
    // A view without subscribers gets no signals, so it reads all rows.
    const changed = this.isOpen ? this.#changed : undefined;
    const size = this.#size;
    // Signals during the read collect in the new set, for the next snapshot. `LiveView` runs one `compute` at
    // a time, so no other one changes `#entries`.
    this.#changed = new Set();
    const reading = this.context.read(async records => {
      // An unsent message does not change its row. Unsent read positions, drafts, settings and edits do.
      const outbox = (await records.outbox()).filter(entry => entry.kind !== "send");
      const ids = [...new Set(outbox.map(entry => entry.conversation))];
      const pending = (await Promise.all(ids.map(id => records.row(id)))).filter(row => row !== undefined);
      // One more row tells `hasMore`, and each pending row may leave the window.
      this.#entries = await this.#readEntries(records, changed, size + 1 + pending.length);
      return { device: records.device, outbox, pending };
    });
    // After a failure, the entries lack the changes.
    reading.catch(() => (this.#changed = undefined));
    const { device, outbox, pending } = await reading;

    // Unsent changes can move a row into the window, or out of it.
    const pendingIds = new Set(pending.map(summary => summary.conversation_id));
    const entries = this.#entries.filter(entry => !pendingIds.has(entry.summary.conversation_id));
    let { unreadTotal, badgeSteps = {}, unreadReplies } = device;
    for (const stored of pending) {
      const summary = withOutbox(stored, outbox);
      unreadTotal += unreadOf(summary) - unreadOf(stored);
      badgeSteps = withBadgeOf(badgeSteps, summary, stored);
      unreadReplies = withRepliesOf(unreadReplies, summary, stored);
      if (this.#includes(summary)) entries.push(this.#toEntry(summary));
    }
    const shown = entries.sort(byKey).slice(0, size);

    // Previews expire and mutes end by the cluster's clock. The keys of `badgeSteps` are such times, too: at
    // each, the badge changes by its value.
    const { clockOffsetMs = 0 } = device;
    const nowMs = Date.now() + clockOffsetMs;
    /** The times at which each row changes without an event. */
    const endsMs = shown.map(({ summary }) => [
      ...[summary.last_message, summary.root].flatMap(message => message?.expires_at_ms || []),
      ...levelEndsMs(summary),
    ]);
    // `refreshAt` takes times by this device's clock.
    this.refreshAt(
      [...endsMs.flat(), ...Object.keys(badgeSteps).map(Number)].map(ms => ms && ms - clockOffsetMs),
      nowMs - clockOffsetMs,
    );

    // A row that has no such times stays the same object until its summary or its replies change.
    const next = shown.map(({ summary, row }, index) => {
      const replies = repliesOf(unreadReplies, summary.conversation_id);
      return !endsMs[index]!.length && row?.unreadReplies === replies ? row : toRow(summary, nowMs, replies);
    });
    // The app may open each listed id, also one of a kind that this SDK does not know.
    for (const row of next) this.context.listedIds.add(row.id);
    const rows = reuse(previous.rows, next);
    shown.forEach((entry, index) => (entry.row = rows[index]));

    // `listHead` is unset until the first page of the list is stored.
    const loading =
      device.listHead === undefined && !["offline", "suspended"].includes(this.context.status.state);
    const badge = Math.max(0, badgeAt(badgeSteps, nowMs));
    return reuseFields(previous, { rows, unreadTotal, badge, hasMore: entries.length > size, loading });
  }
}
