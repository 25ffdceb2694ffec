// Keeps a stream to one node open, and turns its frames into ordered events for one reader. The SDK's leading
// tab stores these events, and /carillon.js exports the class directly. Terms:
// - The welcome is a node's answer to the stream's first frame, the hello.
// - The inbox is the cluster's numbered list of all that is new for the user. Its head is its last entry.
// - Large groups and rooms put their messages into no inbox. The node sends those on the stream.
// - A round is one attempt at each endpoint.
// - A node sends a stream away (`DRAINING`) to move it, for example before a restart. The time until the next
//   welcome is a handover.
// - An overloaded node turns a new stream away with a spread: the time over which its clients must return.
//
// Frames are only the fast path. If one is missing, a `ReorderBuffer` has a gap, and a call fills it.
import type * as contract from "../contract.ts";
import { closedError, lostRootError, reconnectMs, retryMs, type CarillonError } from "../errors.ts";
import { randomId, threadRoot } from "../ids.ts";
import { pause, type Timer } from "../tasks.ts";
import type { ConnectionEvent, ConnectionOptions, KeptKey, SendOptions } from "./api.ts";
import { Endpoints } from "./endpoints.ts";
import { HELD_MAX, ReorderBuffer } from "./reorder.ts";
import { Sends } from "./sends.ts";
import { errorOf, noConnection, openStream, type Stream, type StreamEnd } from "./stream.ts";
import { ATTEMPT_MS, urlOfNode, withoutReply, type Reply } from "./wire.ts";

/** The name and version of this client. node/gateway/src/web/mod.rs checks the version. */
const LIBRARY = "carillon-js/0.5.0";
/** If a stream lasted this long, the client reconnects without a delay. */
const STABLE_MS = 5_000;
/** After a node has sent the stream away, the client reports no failure for this time. */
const HANDOVER_MS = 5_000;
/** The longest wait before the next endpoint of a round, and the longest spread that a node can ask for. */
const FAILOVER_MS_MAX = 50;
const SPREAD_MS_MAX = 60_000;
/** After a stream that lasted this long, the client measures again: it may be on another network. */
const MEASURED_MS = 600_000;
/** The shortest interval between two cursor acknowledgements. */
const CURSOR_ACK_MS = 1_000;
const PAGE_ENTRIES = 100;
const ENTRY_KINDS = ["message", "state", "contact"] as const;

/** Whether two history generations differ. An empty one is not known, and differs from none. */
const isOtherGeneration = (first?: string, second?: string) => Boolean(first && second && first !== second);

/**
 * A device of a user, connected to a cluster. It connects at once, and reconnects until `close`.
 *
 * - An acknowledged message is stored exactly once, also after retries. After `deadline_exceeded` it may be
 *   stored; sending it again under the same id creates no duplicate.
 * - Messages of one conversation are stored in the order in which they were sent. If several are in flight,
 *   a busy cluster may delay one, which then comes after the others. Await each send if the order matters.
 * - Every inbox entry after the cursor arrives once and in order, also after reconnects. Memory is bounded:
 *   entries that the application does not read in time are fetched again later.
 * - A restore from a backup can undo all this. The event `history_changed` then says to read again. The
 *   history generation is an id that changes with such a restore. A position has a meaning only within one.
 *
 * The package leaves out the statements with the label `STANDALONE`, because a chat with a store needs none.
 */
export class Connection {
  readonly #options: ConnectionOptions;
  readonly #endpoints: Endpoints;
  readonly #sends: Sends;
  /** Set only while a stream is open and welcomed. */
  #stream: Stream | undefined;
  /** Closes the current stream, or ends the wait for the next one. */
  #hangUp = () => {};
  /** The last request id. */
  #requests = 0;
  #hadWelcome = false;
  #isActive = true;
  /** The features of the last welcome. */
  #features: string[] = [];
  /** Ends the wait for each unanswered `mark_read` frame, by request id. */
  readonly #readMarks = new Map<number | undefined, (ack?: contract.MarkReadAck) => void>();
  /** Set from when a node sends the stream away until the next welcome: the end of `HANDOVER_MS`. */
  #handoverUntil = 0;
  /** The nodes of the last welcome, and the round trips to their zones. */
  #nodes: contract.NodeAddress[] = [];
  #roundTrips: Promise<contract.RoundTrip[]> | undefined;
  /** The history generation of all positions, and the last one that `saveCursor` got. Unset if not known. */
  #generation: string | undefined;
  #savedGeneration: string | undefined;
  /** The generation of the positions that the application names. It follows once `history_changed` is processed. */
  #seenGeneration: string | undefined;
  /** Whether the application reads events. If not, `#seenGeneration` follows at once. */
  #hasReader = false;
  /** Wakes the reader of events. */
  #wake = () => {};
  /** Events without a number, by subject. A new event replaces an unread one about the same subject. */
  readonly #events = new Map<string, ConnectionEvent>();
  /** Numbers the events that must not replace each other in `#events`. */
  #updates = 0;
  #inbox = new ReorderBuffer<contract.InboxEntry>();
  /** The last processed inbox entry. Unset until the options or a welcome tell it. */
  #cursor: number | undefined;
  /** The last entry given to the application, which may still be processing it. */
  #given: number | undefined;
  /** The last entry that existed when the stream began. Unset once the reader has reached it. */
  #catchUpTo: number | undefined;
  #ackTimer: Timer;
  /** Orders the messages of each large group, which are in no inbox. */
  readonly #groups = new Map<string, ReorderBuffer<contract.Message>>();
  readonly #rooms = new Set<string>();
  /** The lists of the last `watch`, and the last lists that a node has accepted. */
  readonly #watch: { wanted?: contract.Watch; accepted?: contract.Watch; tried: number } = { tried: 0 };
  /** The lists of unanswered `watch` frames, by request id. */
  readonly #watching = new Map<number | undefined, contract.Watch>();

  constructor(options: ConnectionOptions) {
    const { endpoints = [globalThis.location?.origin], cursor, stream = true } = options;
    STANDALONE: if (!globalThis.WebSocket) {
      throw new Error("cannot create a Chat: it needs Node.js 26 or later, or a global WebSocket");
    }
    // localStorage returns a string or null.
    if (cursor != null && cursor !== "now") this.#inbox = new ReorderBuffer((this.#cursor = Number(cursor)));
    STANDALONE: options = { ...options, device: options.device ?? randomId() };
    this.#options = options;
    this.#endpoints = new Endpoints(endpoints, this.#options);
    this.#sends = new Sends((method, request) => this.call(method, request), options.sendTimeoutMs);
    this.#generation = this.#savedGeneration = this.#seenGeneration = options.historyGeneration || undefined;
    if (stream) this.#run();
  }

  /** Sends a message. Resolves once it is stored. */
  send(conversation_id: string, content: contract.Content, options?: SendOptions) {
    if (this.isClosed) return Promise.reject(this.#endpoints.endError);
    STANDALONE: options = { client_message_id: randomId(), first_attempt_ms: Date.now(), ...options };
    let send = { conversation_id, content, ...options };
    // The application has not seen the restore yet, so a `seq` that it names may now be another message. A
    // thread's id contains the `seq` of its root, so such a send fails. A reply only loses its reference.
    if (isOtherGeneration(this.#seenGeneration, this.#generation)) {
      if (threadRoot(conversation_id)) return Promise.reject(lostRootError());
      send = withoutReply(send);
    }
    return this.#sends.add(++this.#requests, send);
  }

  /**
   * Calls a method of carillon.v1.Chat, and retries transient errors. `generation` is the history generation
   * of the request's `seq`, by default that of the processed events. If the cluster has another one, a change
   * fails with `HISTORY_CHANGED`, and a message or draft loses `reply_to_seq`.
   */
  call<Method extends keyof contract.Calls>(
    method: Method,
    request: contract.Calls[Method]["request"] = {},
    generation = this.#seenGeneration,
    kept?: KeptKey,
  ): Promise<contract.Calls[Method]["response"]> {
    return this.#endpoints.call(method, request as Reply, generation, kept);
  }

  /**
   * Names the conversations and users that are on the screen, instead of the previous ones, also for later
   * streams. The response is the event `watch_ack`, or `error`, after which the previous lists still apply.
   */
  watch(lists: contract.Watch = {}) {
    STANDALONE: {
      const { conversation_ids = [], user_ids = [] } = lists;
      lists = { ...lists, conversation_ids: [...conversation_ids], user_ids: [...user_ids] };
    }
    this.#watch.wanted = lists;
    this.#sendWatch();
  }

  /** Like the call `MarkRead`, which it makes only if a frame on the stream is not possible, or fails. */
  async markRead(mark_read: contract.MarkReadRequest, generation = this.#seenGeneration) {
    // A frame names no generation, so only the call can reject a position of an earlier one.
    const mayUseFrame =
      this.#features.includes("mark_read_frame") && !isOtherGeneration(generation, this.#generation);
    let response: contract.MarkReadResponse | undefined, timer: Timer;
    if (mayUseFrame && this.sendFrame({ mark_read })) {
      // `sendFrame` has just given the frame this request id.
      const id = this.#requests;
      response = await new Promise<typeof response>(resolve => {
        this.#readMarks.set(id, resolve);
        timer = setTimeout(() => resolve(undefined), ATTEMPT_MS);
      });
      clearTimeout(timer);
      this.#readMarks.delete(id);
    }
    return response ?? this.call("MarkRead", mark_read, generation);
  }

  /** Sends another frame on the stream, such as `{ ephemeral_event }`. Returns false if there is no stream. */
  sendFrame(frame: contract.ClientFrame) {
    this.#stream?.send({ request_id: ++this.#requests, ...frame });
    return this.#stream !== undefined;
  }

  /** Says whether the user is using the app, also on later streams. An active device gets no notifications. */
  setActive(active: boolean) {
    if (active === this.#isActive) return;
    this.#isActive = active;
    this.#sendActivity();
  }

  #sendActivity() {
    if (this.#features.includes("push")) this.#stream?.send({ activity: { active: this.#isActive } });
  }

  /** Makes the next calls at this endpoint first. */
  prefer(endpoint: string) {
    this.#endpoints.prefer(endpoint);
  }

  /** Disconnects permanently. Unacknowledged sends fail with `CLOSED`. */
  close() {
    this.#end(closedError());
  }

  /** True after `close`, and after the cluster has rejected the device permanently. */
  get isClosed() {
    return Boolean(this.#endpoints.endError);
  }

  /**
   * Iterates over the events, for one reader. Asking for the next event marks the last one as processed.
   * Ends after `close`. Throws if the cluster rejects the device permanently, for example with `REPLACED`.
   */
  [Symbol.asyncIterator](): AsyncIterator<ConnectionEvent, undefined> {
    return { next: () => this.#next() };
  }

  /** Returns the events that wait, for the reader. They count as processed together with its last one. */
  takeWaiting(countMax: number) {
    const events: ConnectionEvent[] = [];
    for (let event; events.length < countMax && (event = this.#nextEvent());) events.push(event);
    return events;
  }

  async #next(): Promise<IteratorResult<ConnectionEvent, undefined>> {
    STANDALONE: this.#hasReader = true;
    await this.#commitCursor();
    for (;;) {
      const value = this.#nextEvent();
      if (value) return { value, done: false };
      const { endError } = this.#endpoints;
      if (endError?.reason === "CLOSED") return { value: undefined, done: true };
      if (endError) throw endError;
      await new Promise<void>(resolve => (this.#wake = resolve));
    }
  }

  /** Records that the reader has processed the last entry that it got. */
  async #commitCursor() {
    const cursor = this.#given;
    if (cursor === undefined) return;
    const inbox = this.#inbox;
    const generation = (this.#seenGeneration = this.#generation);
    this.#given = undefined;
    STANDALONE: await this.#options.saveCursor?.(cursor, generation);
    this.#savedGeneration = generation;
    // The history has changed meanwhile.
    if (inbox !== this.#inbox) return;
    this.#cursor = cursor;
    this.#ackTimer ??= setTimeout(() => this.#ackCursor(), CURSOR_ACK_MS);
  }

  #ackCursor() {
    clearTimeout(this.#ackTimer);
    this.#ackTimer = undefined;
    this.#stream?.send({ cursor_ack: { inbox_seq: this.#cursor } });
  }

  /** Takes the next event: first those without a number, then the inbox, then large groups. */
  #nextEvent(): ConnectionEvent | undefined {
    STANDALONE: if (this.#catchUpTo !== undefined && this.#catchUpTo <= this.#inbox.position) {
      this.#catchUpTo = undefined;
      this.#queue({ type: "caught_up", data: {} });
    }
    for (const [key, event] of this.#events) {
      this.#events.delete(key);
      // Giving the cursor again makes `#commitCursor` save the new generation, also without a new entry.
      if (this.#generation !== this.#savedGeneration) this.#given = this.#cursor;
      return event;
    }

    const entry = this.#inbox.next();
    if (entry) {
      this.#given = this.#inbox.position;
      this.#fillGaps();
      return { type: ENTRY_KINDS.find(kind => entry[kind]) ?? "unknown", data: entry };
    }

    for (const group of this.#groups.values()) {
      const data = group.next();
      if (data) return { type: "timeline_message", data };
    }
    this.#fillGaps();
  }

  /** Queues an event. It replaces an unread one of the same type and subject, and returns that one's data. */
  #queue<Event extends ConnectionEvent>(event: Event, ...subject: unknown[]) {
    const key = [event.type, ...subject].join();
    const unread = this.#events.get(key);
    this.#events.delete(key);
    this.#events.set(key, event);
    this.#wake();
    return unread?.data as Event["data"] | undefined;
  }

  #end(error: CarillonError) {
    if (this.isClosed) return;
    // Acknowledge before the stream closes, or the cluster would miss the cursor that waits for its timer.
    this.#ackCursor();
    this.#endpoints.endError = error;
    this.#hangUp();
    for (const send of this.#sends.pending.values()) send.reject(error);
    this.#wake();
  }

  /** Reads missing entries, if there are any. */
  #fillGaps() {
    if (!this.#stream) return;
    const inbox = this.#inbox;
    if (inbox.lacksNext) this.#fill(inbox, () => this.#readInbox(inbox));
    for (const [id, group] of this.#groups) {
      if (group.lacksNext) this.#fill(group, () => this.#readGroup(id, group));
    }
  }

  /** Reads pages until the buffer has its next item. One read runs for each buffer. */
  async #fill(buffer: ReorderBuffer<unknown>, readPage: () => Promise<void>) {
    if (buffer.isReading) return;
    buffer.isReading = true;
    // A change of the history replaces the inbox, and ends all reads.
    const inbox = this.#inbox;
    // Without a stream the cluster may be overloaded, so the next welcome continues.
    for (let tried = 0; buffer.lacksNext && this.#stream && inbox === this.#inbox; tried++) {
      if (tried) await pause(retryMs(tried));
      try {
        await readPage();
      } catch (error) {
        if ((error as CarillonError).isTransient) continue;
        // Without its inbox the device cannot continue.
        if (buffer === this.#inbox) return this.#end(error as CarillonError);
        // The user has left the group, so its missing messages no longer count.
        buffer.target = buffer.position;
      }
    }
    buffer.isReading = false;
    this.#wake();
  }

  async #readInbox(inbox: ReorderBuffer<contract.InboxEntry>) {
    const after = inbox.position;
    const request = { inbox_cursor: after, page_size: PAGE_ENTRIES, history_generation: this.#generation };
    const { entries = [], inbox_cursor = 0, history_generation } = await this.call("Sync", request);
    // If the page has another generation, the node will end the stream, and the next welcome decides.
    if (inbox !== this.#inbox || isOtherGeneration(history_generation, this.#generation)) return;
    this.#addInboxPage(after, entries, inbox_cursor);
  }

  /** Adds entries to the inbox, and reports the range before them that the device will never get. */
  #addInboxPage(after: number, entries: contract.InboxEntry[], through: number) {
    const items = entries.map((entry): [number, contract.InboxEntry] => [entry.inbox_seq!, entry]);
    const expired = this.#inbox.addPage(after, items, through);
    // If this event replaces an unread one, it takes over the start of that range.
    if (expired) expired.after = (this.#queue({ type: "inbox_expired", data: expired }) ?? expired).after;
  }

  /** Asks for positions, because pages leave out the entries that report edits and deletions. */
  async #readGroup(conversation_id: string, group: ReorderBuffer<contract.Message>) {
    const after = group.position;
    const length = Math.min(PAGE_ENTRIES, group.target - after);
    const seqs = Array.from({ length }, (_, index) => after + 1 + index);
    const page = await this.call("ListMessages", { conversation_id, seqs: { seqs } });
    const { messages = [], first_seq = 1, last_seq = 0 } = page;
    // `through` is the last position that the response answers. A position up to there without a message is
    // skipped, and so are those before `first_seq`, which the user cannot read.
    const through = page.next_page_token ? (messages.at(-1)?.seq ?? after) : Math.min(seqs.at(-1)!, last_seq);
    const found = new Map(messages.map(message => [message.seq, message]));
    group.addPage(
      after,
      seqs
        .filter(seq => first_seq <= seq && seq <= through)
        // A frame may have brought a message that the response leaves out.
        .map(seq => [seq, found.get(seq) ?? group.held.get(seq)]),
      Math.max(through, first_seq - 1),
    );
  }

  /** Keeps a stream open until the final end. */
  async #run() {
    const endpoints = this.#endpoints;
    // `failed` counts the attempts that have failed in a row. `delayMs` is the longest retry delay that a
    // node has named in this round. `stays` says that the next attempt goes to the same endpoint.
    for (let failed = 0, delayMs = 0, stays = false; !this.isClosed;) {
      const { urls } = endpoints;
      const endpoint = urls[endpoints.index % urls.length]!;
      const end = await this.#runStream(endpoint).catch((error): StreamEnd => ({ error }));
      const { error, disconnect, welcomedAt } = end;
      // A WebSocket does not tell why it cannot open, but a call does. A wrong endpoint never has a welcome.
      if (!this.#hadWelcome && error.message === noConnection(endpoint))
        error.message = await endpoints.diagnose(endpoint);
      if (this.isClosed) return;
      if (error.code === "unauthenticated" || error.reason === "CREDENTIAL_INVALID")
        this.#options.onTokenRejected?.();
      if (!error.isTransient) return this.#end(error);

      // Without a welcome, this is negative infinity.
      const lastedMs = Date.now() - (welcomedAt ?? Infinity);
      if (lastedMs > MEASURED_MS) this.#roundTrips = undefined;
      const isSentAway = welcomedAt !== undefined && disconnect?.reason === "DRAINING";
      if (isSentAway) this.#handoverUntil = Date.now() + HANDOVER_MS;
      // A node that turns the client away is healthy, and its spread replaces the backoff. Without a spread
      // this is NaN, so each `spreadMs > 0` is false.
      const spreadMs = Math.min(Number(error.metadata.spread_ms), SPREAD_MS_MAX);
      failed = isSentAway || spreadMs > 0 || lastedMs > STABLE_MS ? 0 : failed + 1;
      delayMs = failed && Math.max(delayMs, error.retryDelayMs ?? 0);

      // Try each endpoint once before a delay, and then one of the learned nodes.
      const isRoundOver = failed > 0 && failed % urls.length === 0;
      const learned = this.#nodes[Math.floor(Math.random() * this.#nodes.length)];
      const next = urlOfNode(isRoundOver ? learned : disconnect?.next_node, endpoint);
      // Ask a node that has named a spread once more: it is alive, and the next endpoint may not be.
      stays = spreadMs > 0 && !stays;
      if (next) endpoints.prefer(next);
      else if (!stays) endpoints.index++;

      let waitMs = isSentAway ? 0 : Math.random() * (spreadMs > 0 ? spreadMs : FAILOVER_MS_MAX);
      if (isRoundOver) [waitMs, delayMs] = [reconnectMs(failed / urls.length, delayMs), 0];
      // The application sees no `disconnected` while the next attempt still falls within a handover.
      if (Date.now() + waitMs >= this.#handoverUntil) this.#queue({ type: "disconnected", data: error });
      const waiting = new AbortController();
      this.#hangUp = () => waiting.abort();
      await pause(Math.max(disconnect?.reconnect_after_ms ?? 0, waitMs), waiting.signal);
    }
  }

  /** Runs one stream until it ends. */
  async #runStream(endpoint: string) {
    const { user, device, platform = "web", app = "", zone } = this.#options;
    const token = await this.#endpoints.token();
    if (this.isClosed) throw closedError();
    return new Promise<StreamEnd>(resolve => {
      const stream = openStream(endpoint, token, {
        hello: () => ({
          user_id: user,
          device_id: device,
          platform,
          client: `${app} ${LIBRARY}`.trim(),
          inbox_cursor: this.#cursor,
          history_generation: this.#generation,
          zone,
          // If the device still counts as online, the application backend then gets no event about it.
          handover: this.#handoverUntil > 0,
        }),
        unacknowledgedBytes: () => Math.max(0, ...this.#sends.inFlight.map(send => send.bytes)),
        onFrame: frame => {
          // Any frame may reveal a gap, or give the reader something to take.
          if (frame.welcome) this.#onWelcome(frame.welcome, stream, endpoint);
          else this.#onFrame(frame);
          this.#fillGaps();
          this.#wake();
        },
        onEnd: end => {
          this.#stream = undefined;
          this.#sends.stop();
          for (const resolve of this.#readMarks.values()) resolve();
          resolve(end);
        },
      });
      this.#hangUp = stream.close;
    });
  }

  #onWelcome(welcome: contract.Welcome, stream: Stream, endpoint: string) {
    const { inbox_head: head = 0, history_generation, session_id, features = [], server_time_ms } = welcome;
    this.#stream = stream;
    this.#hadWelcome = true;
    this.#features = features;
    this.#handoverUntil = 0;
    this.#endpoints.prefer(endpoint);

    const measured = (this.#nodes = welcome.nodes ?? []).filter(node => node.measure);
    // The client only measures: its node decides which zones are near.
    if (measured.length) {
      this.#roundTrips ??= this.#endpoints.measure(measured, endpoint);
      this.#roundTrips.then(zones => stream.send({ round_trips: { zones } }));
    }

    // Decide where the inbox continues. A device that is too far behind skips to the head.
    if (isOtherGeneration(history_generation, this.#generation)) this.#startOver(welcome);
    this.#generation = history_generation || this.#generation;
    STANDALONE: if (!this.#hasReader) this.#seenGeneration = this.#generation;
    // Without a known generation there is no `history_changed` to wait for.
    this.#seenGeneration ||= this.#generation;
    if (this.#cursor === undefined) {
      this.#cursor = head;
      STANDALONE: if (this.#options.cursor !== "now") this.#cursor = welcome.inbox_cursor ?? 0;
      this.#inbox = new ReorderBuffer(this.#cursor);
    }
    if (head - this.#inbox.position > (this.#options.catchUpEntriesMax ?? Infinity)) {
      // An empty page through the head skips the entries, and reports them as `inbox_expired`.
      this.#addInboxPage(this.#inbox.position, [], head);
      this.#cursor = head;
    }
    this.#inbox.exists(head);
    STANDALONE: this.#catchUpTo = head;

    // The new stream knows nothing of the old one, so it gets the activity and the lists again.
    this.#rooms.clear();
    this.#watching.clear();
    if (!this.#isActive) this.#sendActivity();
    this.#sendWatch();

    const clockOffsetMs = server_time_ms ? server_time_ms - Date.now() : 0;
    const position = { inbox_cursor: this.#cursor, history_generation };
    const data = { endpoint, session_id, features, clock_offset_ms: clockOffsetMs, ...position };
    this.#queue({ type: "connected", data });
    this.#sends.start({ stream, inFlightMax: welcome.limits!.sends_in_flight_max!, clockOffsetMs });
  }

  /** Drops the positions and the unread events of the old history. Watches stay, and sends without replies. */
  #startOver({ history_generation, inbox_cursor = 0 }: contract.Welcome) {
    for (const send of this.#sends.pending.values()) {
      if (threadRoot(send.message.conversation_id!)) send.reject(lostRootError());
      else send.message = withoutReply(send.message);
    }
    this.#inbox = new ReorderBuffer(inbox_cursor);
    this.#cursor = inbox_cursor;
    this.#given = undefined;
    this.#groups.clear();
    this.#events.clear();
    this.#queue({ type: "history_changed", data: { history_generation, inbox_cursor } });
  }

  /** Handles a frame after the welcome. Unknown kinds belong to newer versions, and are ignored. */
  #onFrame(frame: contract.ServerFrame) {
    const { inbox_entry, send_ack, presence, live_message, mark_read_ack } = frame;
    if (inbox_entry) this.#inbox.add(inbox_entry.inbox_seq!, inbox_entry);
    else if (send_ack) this.#sends.pending.get(send_ack.request_id!)?.resolve(send_ack);
    else if (live_message) this.#onLiveMessage(live_message);
    else if (mark_read_ack) this.#readMarks.get(mark_read_ack.request_id)?.(mark_read_ack);
    else if (presence) this.#queue({ type: "presence", data: presence }, presence.user_id);
    else if (frame.resync) this.#inbox.exists(frame.resync.to_inbox_seq);
    else if (frame.heartbeat_ack) this.#inbox.exists(frame.heartbeat_ack.inbox_head);
    else if (frame.error) this.#onError(frame.error);
    else if (frame.watch_ack) this.#onWatchAck(frame.watch_ack);
    else if (frame.timeline_head) this.#onTimelineHead(frame.timeline_head);
    else if (frame.timeline_message) this.#onTimelineMessage(frame.timeline_message);
    else if (frame.messages_updated) this.#onUpdate(frame.messages_updated);
    else if (frame.feed_changed) this.#queue({ type: "feed_changed", data: {} });
    else if (frame.ephemeral_event) this.#onEphemeralEvent(frame.ephemeral_event);
    STANDALONE: if (frame.room_messages_skipped) this.#onSkipped(frame.room_messages_skipped);
  }

  /** Gives an `error` frame to the send, the read mark or the `watch` that has its request id. */
  #onError(data: contract.RequestError) {
    const error = errorOf(data);
    const send = this.#sends.pending.get(data.request_id!);
    if (send) return this.#sends.onRejected(send, error);
    const endReadMark = this.#readMarks.get(data.request_id);
    if (endReadMark) return endReadMark();

    // A `watch` is repeated after a transient error. After a rejection, the accepted lists apply again.
    const watch = this.#watch;
    const lists = this.#watching.get(data.request_id);
    this.#watching.delete(data.request_id);
    if (lists && error.isTransient) {
      const retry = () => lists === watch.wanted && this.#sendWatch();
      if (lists === watch.wanted) setTimeout(retry, retryMs(watch.tried++, error));
      return;
    }
    if (lists && lists === watch.wanted) watch.wanted = watch.accepted;
    this.#queue({ type: "error", data }, data.request_id);
  }

  #sendWatch() {
    const { wanted } = this.#watch;
    // The field goes only to a node that has announced the feature.
    const watch = this.#features.includes("live_messages") ? wanted : { ...wanted, live_messages: undefined };
    if (wanted && this.sendFrame({ watch })) this.#watching.set(this.#requests, wanted);
  }

  #onWatchAck(data: contract.WatchAck) {
    const accepted = this.#watching.get(data.request_id);
    this.#watching.delete(data.request_id);
    if (accepted) {
      Object.assign(this.#watch, { accepted, tried: 0 });
      for (const { kind, conversation_id } of data.conversations ?? []) {
        if (kind === "CONVERSATION_KIND_ROOM") this.#rooms.add(conversation_id!);
      }
    }
    this.#queue({ type: "watch_ack", data });
  }

  #onTimelineHead(data: contract.TimelineHead) {
    const { conversation_id: id = "", last_seq } = data;
    const group = this.#groups.get(id);
    // The first head of a large group starts its buffer, and only that one becomes an event. A later head
    // reveals missing messages, which `#fillGaps` then reads.
    if (group) return group.exists(last_seq);
    // The frames of a thread end when the user joins it, so they have no order to keep.
    if (!this.#rooms.has(id) && !threadRoot(id)) this.#groups.set(id, new ReorderBuffer(last_seq));
    this.#queue({ type: "timeline_head", data }, id);
  }

  /** Orders the messages of a large group. Emits those of a room as they arrive, and skips the oldest unread. */
  #onTimelineMessage(data: contract.Message) {
    const { conversation_id = "", seq = 0 } = data;
    const group = this.#groups.get(conversation_id);
    if (group) return group.add(seq, data);
    this.#queue({ type: "timeline_message", data }, conversation_id, seq);
    if (this.#events.size > HELD_MAX) this.#skipOldest(conversation_id, seq);
  }

  #skipOldest(conversation_id: string, newestSeq: number) {
    for (const [key, { type, data }] of this.#events) {
      if (type !== "timeline_message" || data.conversation_id !== conversation_id) continue;
      if (data.seq === newestSeq) return;
      this.#events.delete(key);
      return this.#onSkipped({ conversation_id });
    }
  }

  /** Drops the message if too many events are unread: the inbox has it, too. */
  #onLiveMessage(data: contract.Message) {
    if (this.#events.size < HELD_MAX) this.#queue({ type: "live_message", data }, this.#updates++);
  }

  #onSkipped(skipped: contract.RoomMessagesSkipped) {
    STANDALONE: {
      const { conversation_id, skipped_count = 1 } = skipped;
      const data = { conversation_id, skipped_count };
      const unread = this.#queue({ type: "room_messages_skipped", data }, conversation_id);
      data.skipped_count += unread?.skipped_count ?? 0;
    }
  }

  /** Emits changes as they arrive. If too many are unread, it only tells that some were missed, as a node does. */
  #onUpdate(data: contract.MessagesUpdated) {
    const type = "messages_updated";
    const { conversation_id, revision } = data;
    if (this.#events.size < HELD_MAX) this.#queue({ type, data }, conversation_id, this.#updates++);
    else
      this.#queue({ type, data: { conversation_id, after_revision: revision, revision } }, conversation_id);
  }

  #onEphemeralEvent(data: contract.EphemeralEvent) {
    // An event such as typing is soon outdated, so a reader that is behind does not get it.
    if (this.#options.onEphemeralEvent) this.#options.onEphemeralEvent(data);
    else STANDALONE: if (!this.#events.size) this.#queue({ type: "ephemeral_event", data });
  }
}
