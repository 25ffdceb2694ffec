// The work of the leading tab: it holds the stream, stores its events, and sends the outbox.
//
// All tabs of a user share one store, and one of them leads. Views read only the store, so this file turns
// events into transactions. The inbox is the user's numbered list of all that is new, and the cursor is its
// last stored entry. Both change in one transaction, so a new stream loses and repeats nothing.
//
// Large groups and rooms bypass the inbox: their messages come as `timeline_message`. A row is one
// conversation in the list. If an event does not tell its new row, the leader reads the list from the
// cluster.
//
// The history generation changes when the cluster's data is rewound, as by a restore. Stored data of another
// generation is wrong, so the leader drops it.
import type { ConnectionEvent, ConnectionOptions } from "../connection/api.ts";
import { Connection } from "../connection/connection.ts";
import type { Context, PlainStatus, Signal } from "../context.ts";
import type * as contract from "../contract.ts";
import { CarillonError, retryMs } from "../errors.ts";
import { threadRoot } from "../ids.ts";
import {
  changeHistory,
  historyOf,
  KEPT_MESSAGES,
  prune,
  sizeOf,
  storedCopy,
  storeDelivery,
  storeLiveMessage,
  storeUpdate,
} from "../store/history.ts";
import { dropPositions } from "../store/outbox.ts";
import { noChanges, type Records } from "../store/records.ts";
import { NEWEST_ENTRIES } from "../store/window.ts";
import { isRejection, pacer, pause, serial } from "../tasks.ts";
import {
  applyInboxEntry,
  applyTimelineMessage,
  readFirstPage,
  readList,
  readNames,
  senderReader,
  type FirstPage,
} from "./list.ts";
import { Sender } from "./sender.ts";
import { Watches } from "./watches.ts";

/** The events of one transaction: all that a connection holds of rooms and of the inbox. */
const BATCH_EVENTS_MAX = 2_048;
/** After a burst of batches without a delay, events gather for this time. That leaves time for the user's keys. */
const BATCH_INTERVAL_MS = 100;
const BATCH_BURST = 10;
/** The shortest time between two reads of the list that entries cause. */
const LIST_INTERVAL_MS = 250;
/** The delay of the first rows' names after a start, so that they do not delay what is on the screen. */
const NAMES_DELAY_MS = 500;
/** The shortest time between two reads of senders' profiles. In a large group, all who watch it read them. */
const SENDERS_INTERVAL_MS = 3_000;
const LARGE_SENDERS_INTERVAL_MS = 30_000;
/** The store is pruned each time that this part of its limit was written. */
const PRUNE_FRACTION = 0.1;
const PRUNE_PAGE_HISTORIES = 500;
/** A smaller change of the clock's offset may come from the network's delay. */
const CLOCK_NOISE_MS = 3_000;

/** The store's cursor or token belongs to another cluster, or to one that was restored from a backup. */
const isOtherCluster = (error: unknown) => isRejection(error) && error.reason === "CURSOR_BEYOND_HEAD";

/** What an event changes in the store. It returns whether the list must be read. */
type Work = (records: Records) => Promise<boolean | void>;

/** The inbox entry of an event, if it has one. */
const entryOf = ({ type, data }: ConnectionEvent) =>
  type === "message" || type === "state" || type === "contact" || type === "unknown" ? data : undefined;

const messageOf = (event: ConnectionEvent) =>
  event.type === "timeline_message" || event.type === "live_message" ? event.data : entryOf(event)?.message;

export class Leader {
  readonly #context: Context;
  readonly #options: ConnectionOptions;
  /** Aborts when this tab no longer leads. */
  readonly #signal: AbortSignal;
  /** Calls back when a tab has closed. */
  readonly #onTabClosed: (tab: string, callback: () => void) => void;
  readonly #watches = new Watches();
  /** Runs events and reads of the list one at a time. */
  readonly #inTurn = serial();
  readonly #presences = new Map<string, contract.Presence>();
  readonly #readSender;
  readonly #readLargeSender;
  #connection: Connection | undefined;
  #status: PlainStatus;
  /** Watched conversations that did not exist for the user. */
  #notFound: string[] = [];
  /** The call that a new device makes before its stream is open. The first read of the list takes it. */
  #firstPage: FirstPage | undefined;
  #isListStale = false;
  #isReadingList = false;
  #isPruning = false;
  /** Whether the list is from an earlier connection, so that names and pictures in it may be outdated. */
  #needsNames = false;

  constructor(
    context: Context,
    options: ConnectionOptions,
    signal: AbortSignal,
    onTabClosed: (tab: string, callback: () => void) => void,
  ) {
    this.#context = context;
    this.#options = options;
    this.#signal = signal;
    this.#onTabClosed = onTabClosed;
    this.#readSender = senderReader(context, signal, SENDERS_INTERVAL_MS);
    this.#readLargeSender = senderReader(context, signal, LARGE_SENDERS_INTERVAL_MS);
    this.#status = { state: "connecting", features: context.status.features };
  }

  /** Leads until the signal aborts, or the cluster forbids reconnecting. */
  async run() {
    const context = this.#context;
    const stopped = new Promise(resolve => this.#signal.addEventListener("abort", resolve));
    const unlisten = context.listen(signal => this.#onSignal(signal));
    context.post({ type: "leading" });
    for (let tried = 0; !this.#signal.aborted; tried++) {
      try {
        // A call on a dead network must not delay the next leader.
        await Promise.race([this.#connect(), stopped]);
      } catch (error) {
        if (isOtherCluster(error)) {
          this.#setStatus("connecting");
          await this.#clearCache().catch(context.report);
        } else if (error instanceof CarillonError && !error.isTransient) {
          // The stream of the next leader may have replaced this one. A write fails in a tab that no longer
          // leads, and aborts the signal. This tab then does not report "closed" to the others.
          await context.write(async () => {}).catch(() => {});
          this.#setStatus("closed", error);
          break;
        } else {
          // The store has failed. The next stream continues at the stored cursor.
          context.report(error);
          this.#setStatus("offline", new CarillonError("internal", String(error), "STORE_FAILED", {}, 0));
        }
        await pause(retryMs(tried), this.#signal);
      }
    }
    unlisten();
  }

  /** Drops all that came from the cluster, and stores a new history generation in the same transaction. */
  #clearCache(generation?: string) {
    return this.#inTurn(async () => {
      // The next leader may have filled the store again.
      if (this.#signal.aborted) return;
      await this.#context.write(async records => {
        records.clearCache();
        await dropPositions(records);
        if (generation) records.device.historyGeneration = generation;
      });
    });
  }

  /** Opens a connection at the stored cursor, and stores its events in batches until it ends. */
  async #connect() {
    const context = this.#context;
    const { cursor, historyGeneration, isListComplete, listHead } = await context.read(
      async records => records.device,
    );
    if (this.#signal.aborted) return;

    this.#needsNames = Boolean(isListComplete);
    // `listHead` is the inbox entry through which the rows are current. It is unset before the first page.
    this.#firstPage = listHead === undefined ? readFirstPage(context, this.#signal) : undefined;
    const connection = (this.#connection = new Connection({
      ...this.#options,
      cursor: cursor ?? "now",
      historyGeneration,
      catchUpEntriesMax: context.limits.syncEntriesMax,
      onEphemeralEvent: event => context.post({ type: "ephemeral", event }),
    }));

    const sender = new Sender(context, connection);
    const stop = () => {
      this.#signal.removeEventListener("abort", stop);
      sender.stop();
      connection.close();
    };
    this.#signal.addEventListener("abort", stop);

    // A new connection has no watches. `true` sends the lists although they have not changed.
    this.#watches.send(connection, true);
    const pace = pacer(BATCH_INTERVAL_MS, BATCH_BURST, this.#signal);
    try {
      for await (const first of connection) {
        const events = [first, ...connection.takeWaiting(BATCH_EVENTS_MAX - 1)];
        for (const event of events) {
          if (this.#signal.aborted) return;
          // If the stream was opened with a generation, the connection compares it, and reports a change.
          if (event.type === "history_changed" || (event.type === "connected" && !historyGeneration)) {
            // The first page of the list may have given the store a generation that the stream does not know.
            const generation = event.data.history_generation;
            const isKept =
              event.type === "connected" &&
              (await context.write(async records => records.acceptsGeneration(generation)));
            if (!isKept) {
              stop();
              this.#setStatus("connecting");
              // The next stream starts like that of a new device.
              return await this.#clearCache(generation);
            }
          }
          this.#beforeStoring(event);
        }

        const hasStored = await this.#store(events);
        if (this.#signal.aborted) return;
        for (const event of events) this.#afterStoring(event);
        if (hasStored) await pace();
      }
    } finally {
      stop();
    }
  }

  #setStatus(state: PlainStatus["state"], error?: CarillonError, connected?: Partial<PlainStatus>) {
    if (this.#signal.aborted) return;
    this.#presences.clear();
    this.#status = {
      state,
      features: this.#status.features,
      error: error && [error.code, error.message, error.reason, error.metadata, error.retryDelayMs],
      ...connected,
    };
    this.#context.post({ type: "status", status: this.#status });
  }

  /** Handles a message between the tabs. Despite its name, it has nothing to do with `#signal`. */
  #onSignal(signal: Signal) {
    if (signal.type === "frame") this.#connection?.sendFrame(signal.frame);
    else if (signal.type === "ping") this.#context.post({ type: "status", status: this.#status });
    else if (signal.type === "changed" && signal.changes.storedSincePrune)
      this.#prune(signal.changes.storedSincePrune);
    else if (signal.type === "watch" && !this.#signal.aborted) {
      const send = () => this.#connection && this.#watches.send(this.#connection);
      if (this.#watches.set(signal)) {
        this.#onTabClosed(signal.tab, () => {
          this.#watches.delete(signal.tab);
          send();
          // The tab may have ended between a transaction and its signal.
          this.#context.post({ type: "changed", changes: { ...noChanges(), all: true } });
        });
      }
      send();
      this.#context.post({ type: "status", status: this.#status });
      // The node tells a user's presence only when the stream begins to watch the user.
      for (const presence of signal.users.flatMap(id => this.#presences.get(id) ?? [])) {
        this.#context.post({ type: "presence", presence });
      }
    }
  }

  /** Handles the part of an event that needs no store: the status, presences and errors. */
  #beforeStoring({ type, data }: ConnectionEvent) {
    if (type === "connected") {
      // With the session's id each stream changes the status, so the views check what they have missed.
      const { endpoint, features, session_id: sessionId } = data;
      this.#setStatus("online", undefined, { endpoint, features, sessionId });
    } else if (type === "disconnected") {
      // The early call for the first page may hang on the broken network, so the next read makes its own.
      this.#firstPage = undefined;
      this.#setStatus("offline", data);
    } else if (type === "watch_ack") {
      this.#notFound = data.not_found_ids ?? [];
      for (const id of this.#presences.keys()) if (!this.#watches.hasUser(id)) this.#presences.delete(id);
    } else if (type === "presence") {
      this.#presences.set(data.user_id!, data);
      this.#context.post({ type: "presence", presence: data });
    } else if (type === "error") {
      this.#context.report(new Error(`the cluster rejects a frame of the stream: ${data.message}`));
    }
  }

  /** Stores events in one transaction. Returns whether they needed one. */
  async #store(events: ConnectionEvent[]) {
    const messages = events.flatMap(event => messageOf(event) ?? []);
    // Events are in order, so the last message of each conversation wins.
    const newestSeqs = new Map(
      messages.filter(one => one.content).map(one => [one.conversation_id, one.seq!]),
    );
    const works = events.flatMap(event => this.#workOf(event, newestSeqs) ?? []);
    if (!works.length) return false;

    let isListStale = false;
    const storeAll = (records: Records) =>
      records.batch(async () => {
        // The store answers these reads together. Otherwise each message would wait for its own.
        const readCopy = async (one: contract.Message) =>
          storedCopy(records, await historyOf(records, one.conversation_id!), one);
        const readRow = ({ conversation_id = "", sender_id = "" }: contract.Message) =>
          Promise.all([records.row(conversation_id), records.profile(sender_id)]);
        const inInbox = events.flatMap(event => entryOf(event)?.message ?? []);
        await Promise.all([...messages.map(readCopy), ...inInbox.map(readRow)]);
        for (const work of works) if (await work(records)) isListStale = true;
      });

    await this.#inTurn(async () => this.#signal.aborted || this.#context.write(storeAll));
    if (isListStale) this.#readList();
    return true;
  }

  /** `newestSeqs` has the batch's last message with a content, for each conversation. */
  #workOf(event: ConnectionEvent, newestSeqs: Map<string | undefined, number>): Work | undefined {
    const { type, data } = event;
    const entry = entryOf(event);
    if (entry) return records => this.#storeInboxEntry(records, entry);

    switch (type) {
      case "connected":
        // `true` reads the list now: it is current after one call, however long the catch-up takes.
        return async ({ device, changes }) => {
          // A new device has connected at "now", and learns here which entry that was.
          device.cursor ??= data.inbox_cursor;
          // Messages expire by the cluster's clock, so all views must refresh after a change.
          if (Math.abs(data.clock_offset_ms - (device.clockOffsetMs ?? 0)) > CLOCK_NOISE_MS) {
            device.clockOffsetMs = data.clock_offset_ms;
            changes.all = true;
          }
          return true;
        };

      case "live_message":
        return records => storeLiveMessage(records, data);

      // The cluster has skipped entries, which may have hidden messages. A new epoch makes timelines read
      // theirs again.
      case "inbox_expired":
        return async ({ device, changes }) => {
          device.cursor = data.through;
          device.epoch++;
          changes.all = true;
          return data.through > (device.listHead ?? 0);
        };

      case "timeline_message":
        return async records => {
          const { conversation_id: id = "", seq = 0, content, sender_id } = data;
          // `later` is how far this batch goes beyond the message. If it is positive, a newer one replaces
          // the preview in the row.
          const later = (newestSeqs.get(id) ?? 0) - seq;
          // With that many newer ones, the message would leave the screen at once. A page brings it if
          // the user scrolls up.
          const isSkipped = later >= NEWEST_ENTRIES && content && sender_id !== this.#context.user;
          if (!isSkipped && (await this.#keepsMessages(records, id))) await storeDelivery(records, data);
          return applyTimelineMessage(records, data, later > 0);
        };

      // It tells only a conversation's end. An open timeline then sees a gap, and reads the messages.
      case "timeline_head":
        return async records => {
          const { conversation_id: id = "", last_seq = 0 } = data;
          if (await this.#keepsMessages(records, id))
            await changeHistory(
              records,
              id,
              history => (history.lastSeq = Math.max(history.lastSeq, last_seq)),
            );

          const row = threadRoot(id) ? undefined : await records.row(id);
          return row && last_seq > (row.state?.last_seq ?? 0);
        };

      case "messages_updated":
        return records => storeUpdate(records, data);
    }
  }

  /** Tells all tabs of a stored event, and reads the profile of its sender again. */
  #afterStoring(event: ConnectionEvent) {
    const message = messageOf(event);
    const { conversation_id: id = "", sender_id, system } = message ?? {};
    if (entryOf(event)) {
      if (sender_id !== this.#context.user) this.#readSender(message);
      // The node ignores the watch of a conversation that the user is not in, so repeat it after a join.
      const mayHaveJoined = this.#notFound.includes(id) || (system?.members_added && this.#watches.has(id));
      if (mayHaveJoined) this.#watches.send(this.#connection!, true);
    } else if (event.type === "timeline_message" && this.#watches.has(id)) this.#readLargeSender(message);
    this.#context.post({ type: "event", event });
  }

  /** Of a large group that the user has never opened, the store keeps only the row. */
  async #keepsMessages(records: Records, id: string) {
    return this.#watches.has(id) || Boolean(await records.history(id));
  }

  /** Stores an entry with the cursor. Returns whether the list must be read. */
  async #storeInboxEntry(records: Records, entry: contract.InboxEntry) {
    const { conversation_id: id = "", hidden_through_seq: seq = 0 } = entry.state ?? {};
    if (id && seq !== (await historyOf(records, id)).hiddenThroughSeq) {
      await changeHistory(records, id, history => {
        // It moves back if the cluster has lost the end of the conversation. `firstSeq` may then be too high
        // as well, and the next page tells the right one.
        if (seq < history.hiddenThroughSeq) history.firstSeq = 1;
        history.hiddenThroughSeq = seq;
      });
    }
    if (entry.message) await storeDelivery(records, entry.message);
    records.device.cursor = entry.inbox_seq;
    return applyInboxEntry(records, entry);
  }

  /** Reads the changed rows soon. After a disconnect, the next connection does. */
  async #readList() {
    const context = this.#context;
    this.#isListStale = true;
    if (this.#isReadingList) return;
    this.#isReadingList = true;
    for (let failed = 0; this.#isListStale && this.#status.state === "online" && !this.#signal.aborted;) {
      try {
        await this.#inTurn(() => {
          this.#isListStale = false;
          const firstPage = this.#firstPage;
          this.#firstPage = undefined;
          return readList(context, this.#signal, firstPage);
        });
        failed = 0;
        if (this.#needsNames) this.#readNames();
      } catch (error) {
        this.#isListStale = true;
        failed++;
        if (isOtherCluster(error) || (isRejection(error) && error.reason === "INVALID_PAGE_TOKEN")) {
          await this.#clearCache().catch(context.report);
        } else if (!(error instanceof CarillonError) || isRejection(error)) context.report(error);
      }
      await pause(failed ? retryMs(failed) : LIST_INTERVAL_MS, this.#signal);
    }
    this.#isReadingList = false;
  }

  /** Refreshes the names in the first rows. After a failure, the next read of the list tries again. */
  async #readNames() {
    this.#needsNames = false;
    await pause(NAMES_DELAY_MS, this.#signal);
    if (!this.#signal.aborted)
      await this.#inTurn(() => readNames(this.#context, this.#signal)).catch(() => (this.#needsNames = true));
  }

  /**
   * If the store has too many messages, prunes the largest conversations. `written` counts since the last
   * run. The threshold exists because each run reads the sizes of all conversations.
   */
  async #prune(written: number) {
    const { read, write, limits, report } = this.#context;
    if (this.#isPruning || written < limits.storeMessagesMax * PRUNE_FRACTION) return;
    this.#isPruning = true;
    try {
      await write(async records => void (records.device.storedSincePrune = 0));
      const sizes: [id: string, size: number][] = [];
      for (
        let page;
        (page = await read(records => records.histories(PRUNE_PAGE_HISTORIES, sizes.at(-1)?.[0]))).length;
      ) {
        for (const history of page) sizes.push([history.id, sizeOf(history)]);
      }

      let excess = sizes.reduce((sum, [, size]) => sum + size, 0) - limits.storeMessagesMax;
      for (const [id, size] of sizes.sort((one, other) => other[1] - one[1])) {
        if (excess <= 0 || size <= KEPT_MESSAGES || this.#signal.aborted) break;
        // An open one stays, unless it fills the store alone, as a busy room does.
        if (this.#watches.has(id) && size <= limits.storeMessagesMax + limits.windowItemsMax) continue;
        await write(records => prune(records, id));
        excess -= size - KEPT_MESSAGES;
      }
    } catch (error) {
      report(error);
    } finally {
      this.#isPruning = false;
    }
  }
}
