/**
 * The Carillon client for browsers and Node.js 22: one device of a user, connected to a cluster. No dependencies.
 *
 *     const chat = new Chat({ endpoints: ["https://chat.example.com"], user: "alice", token: fetchToken });
 *     await chat.send("@bob", text("Hello!"));
 *     for await (const { type, data } of chat) if (type === "message") show(data.message);
 *
 * Guarantees:
 * - An acknowledged message is stored exactly once, also after retries. After `deadline_exceeded` it may be stored;
 *   sending it again under the same id creates no duplicate.
 * - Messages of one conversation are stored in the order in which they were sent. If several are in flight, a busy
 *   cluster may delay one, which then comes after the others. Await each send if the order matters.
 * - Every inbox entry after the cursor arrives once and in order, also after reconnects. Memory is bounded: entries
 *   that the application does not read in time are fetched again later.
 * - A restore from a backup can undo all this. The event `history_changed` then tells the application to read again.
 *
 * Requests and responses are the messages of chat.proto in JSON. docs/web.md has the rules.
 */

const SERVICE = "carillon.v1.Chat/";
/** The URL of a call. It keeps the path of the endpoint, which a proxy may need. */
const urlOf = (endpoint, call) => new URL(SERVICE + call, String(endpoint).replace(/\/?$/, "/"));
/** The name and version of this client. node/gateway/src/web/mod.rs checks the version. */
const LIBRARY = "carillon-js/0.3.0";
/** The shortest and the longest delay before a retry. */
const RETRY_MS = 100, RETRY_MS_MAX = 5_000;
/** The timeout of one node for a response or a welcome, after which the next node is tried. Also that of `token`. */
const ATTEMPT_MS = 3_000;
/** Each part of a response restarts that timeout, for at most this long. */
const TRANSFER_MS_MAX = 300_000;
/** The slowest uplink that a request must pass, 64 kbit/s, and the time that the largest frame needs on it. */
const UPLINK_BYTES_PER_S = 8_000, UPLOAD_MS_MAX = 16_000;
/** If a node is unresponsive: the time until a heartbeat, and then until the client leaves the node. */
const ASKED_AFTER_MS = 1_000, GONE_AFTER_MS = 3_000;
/** If a stream lasted this long, the client reconnects without a delay. */
const STABLE_MS = 5_000;
/** The shortest interval between two cursor acknowledgements. */
const CURSOR_ACK_MS = 1_000;
/** Maximum number of entries held while earlier ones are missing, or the application does not read. */
const HELD_MAX = 1_024;
const PAGE_ENTRIES = 100;
/** Maximum size of a frame. A larger message is sent as a call, whose error names the exceeded limit. */
const FRAME_BYTES_MAX = 128 << 10;

/** The names of the gRPC codes, by number. */
const CODES = ["ok", "canceled", "unknown", "invalid_argument", "deadline_exceeded", "not_found", "already_exists",
  "permission_denied", "resource_exhausted", "failed_precondition", "aborted", "out_of_range", "unimplemented",
  "internal", "unavailable", "data_loss", "unauthenticated"];
/** The reasons of a `disconnect` after which the client does not reconnect. */
const FINAL_DISCONNECTS = new Set(["REPLACED", "DEVICE_REMOVED", "PROTOCOL_ERROR"]);
/** Frames that become events as they are. Other unknown kinds belong to newer versions, and are ignored. */
const EVENT_FRAMES = new Set(["ephemeral_event", "presence", "timeline_head", "watch_ack", "error"]);
/** The calls that change something at a `seq`. */
const CHANGES_AT_SEQ = /^((Edit|Delete|Pin|Unpin)Message|(Add|Delete)Reaction|HideMessages|MarkRead)$/;
/** The characters that a WebSocket protocol, and so a token, may have. */
const TOKEN = /^[\w.~+-]+$/;

const pause = ms => new Promise(resolve => setTimeout(resolve, ms));
/** The delay before a retry, with exponential backoff and jitter. */
export const retryMs = tried => Math.min(RETRY_MS_MAX, RETRY_MS * 2 ** tried) * (0.5 + Math.random() / 2);
/** JSON, in which half of a surrogate pair is replaced by U+FFFD: nodes reject it. */
const toJson = value => JSON.stringify(value, (_, part) => (typeof part === "string" ? part.toWellFormed() : part));
const sizeOf = value => new TextEncoder().encode(toJson(value)).length;
/** The time to add to the timeouts of a request of this size. A page cannot see a request leave the device. */
const uploadMs = bytes => Math.min(UPLOAD_MS_MAX, Math.floor(bytes / UPLINK_BYTES_PER_S) * 1_000);
/** Reads the JSON of a response, and reports each part of it. In React Native a response has no stream. */
async function readJson(response, onProgress) {
  const reader = response.body?.getReader?.();
  if (!reader) return response.json();
  for (let json = "", decoder = new TextDecoder(); ; ) {
    onProgress();
    const { value, done } = await reader.read();
    json += decoder.decode(value, { stream: !done });
    if (done) return JSON.parse(json);
  }
}
/** Whether two history generations differ. An empty one is not known, and differs from none. */
const isOtherGeneration = (one, other) => Boolean(one && other && one !== other);
/** A copy of a request whose content or draft replies to no message. */
function withoutReply(request) {
  const part = request.draft ? "draft" : "content";
  return { ...request, [part]: { ...request[part], reply_to_seq: undefined } };
}
/** 32 random hex digits. */
export const randomId = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, "0")).join("");

/**
 * The id of the direct conversation of two users. If both are the same, it has the user's notes to themselves. Calls
 * also take `@bob` for the own conversation with bob, but messages always have this id.
 */
export const direct = (one, other) => "direct:" + [one, other].sort().join(",");

/** The content of a text message. */
export const text = body => ({ text: body });

/** The error of a call, a send or a stream. */
export class CarillonError extends Error {
  /**
   * @param {string} code the gRPC code, such as `not_found`
   * @param {string} message human-readable text
   * @param {string} reason stable reason for programs, such as `CONVERSATION_NOT_FOUND`; may be empty
   * @param {Object<string, string>} metadata details by name, such as the exceeded limit or the invalid id
   * @param {number} [retryDelayMs] how long to wait before a retry, in milliseconds; unset if a retry fails, too
   */
  constructor(code, message, reason = "", metadata = {}, retryDelayMs) {
    super(message || reason || code);
    this.name = "CarillonError";
    if (retryDelayMs !== undefined) retryDelayMs = Math.min(retryDelayMs, RETRY_MS_MAX);
    Object.assign(this, { code, reason, metadata, retryDelayMs });
  }

  /** Whether a retry can succeed. */
  get isTransient() {
    // After TOKEN_EXPIRED a retry has a new token.
    return this.retryDelayMs !== undefined || this.reason === "TOKEN_EXPIRED";
  }
}

/**
 * Puts numbered items in order: they arrive with duplicates and gaps, and leave once and without gaps. There is one for
 * the inbox, and one for each large group. Invariants: `position` only grows; all items in `held` are after it.
 */
class Line {
  held = new Map();
  /** The last number that existed when the stream began; unset once the reader has reached it. */
  catchUpTo;

  constructor(position) {
    this.position = position;
    this.target = position;
  }

  /** Records that an item with this number exists. */
  exists(number) {
    this.target = Math.max(this.target, number);
  }

  onEntry(number, thing) {
    this.exists(number);
    if (number > this.position && this.held.size < HELD_MAX) this.held.set(number, thing);
  }

  /**
   * Adds a page that was read after `from` through `through`, as pairs of number and item. A number without an item is
   * skipped. So are the expired numbers before the first pair: returns their range.
   */
  read(from, things, through) {
    const first = (things[0]?.[0] ?? through + 1) - 1;
    let passed;
    if (from <= this.position && first > this.position) {
      passed = { after: this.position, through: first };
      this.position = first;
      for (const number of this.held.keys()) if (number <= first) this.held.delete(number);
    }
    for (const [number, thing] of things) if (number > this.position) this.held.set(number, thing);
    this.exists(this.position);
    return passed;
  }

  get hasNext() {
    return this.held.has(this.position + 1);
  }

  /** Whether the next item exists, but has not arrived. */
  get lacksNext() {
    return this.position < this.target && !this.hasNext;
  }

  next() {
    while (this.hasNext) {
      const thing = this.held.get(++this.position);
      this.held.delete(this.position);
      if (thing) return thing;
    }
  }
}

/** A device of a user. Connects at once, and reconnects automatically until `close`. */
export class Chat {
  #options;
  /** The endpoint in use. */
  #at = 0;
  /** Whether a call has timed out. The next ones then give one node all their time, which a slow network needs. */
  #isSlow = false;
  /** Sends a frame; set only while a stream is open and welcomed. */
  #sendFrame;
  /** How far the cluster's clock is ahead of this device's, in milliseconds. */
  #clockOffsetMs = 0;
  #sendsMax = 1;
  /** Unacknowledged sends by request id, in their order. */
  #sends = new Map();
  #requests = 0;
  /** The history generation of all positions, and the last one that `saveCursor` got. Unset if not known. */
  #generation;
  #savedGeneration;
  /** The generation of the positions that the application names. It follows once `history_changed` is processed. */
  #seenGeneration;
  /** Whether the application reads events. If not, `#seenGeneration` follows at once. */
  #hasReader = false;
  #inbox;
  #groups = new Map();
  #rooms = new Set();
  /** The lists of the last `watch`, and the last lists that a node has accepted. */
  #watch = { wanted: undefined, accepted: undefined, tried: 0 };
  /** The lists of unanswered `watch` frames, by request id. */
  #watching = new Map();
  #updates = 0;
  /** Events without a number, by subject. A new event replaces an unread one about the same subject. */
  #events = new Map();
  /** Lines whose missing items are being fetched. */
  #reading = new Set();
  /** The last entry given to the application, which may still be processing it. */
  #given;
  #ackTimer;
  /** Wakes the reader of events. */
  #wake = () => {};
  /** Closes the current stream. */
  #hangUp = () => {};
  /** Tells the current stream that the node owes a response. */
  #owed = () => {};
  /** Set after the final end. Has the error, unless `close` was called. */
  #over;

  /**
   * @param {Object} options
   * @param {string[]} options.endpoints URLs of the nodes' web ports, or of a proxy; default: the page's own origin
   * @param {string} options.user the user's id
   * @param {string} [options.device] an id that the device stores; two tabs are two devices. Default: a new device
   * @param {() => string | Promise<string>} [options.token] returns a token of the user. Runs for each call and stream,
   *   so cache the token until it expires. Needed except in development mode
   * @param {number | string} [options.cursor] the last processed inbox entry, from `saveCursor`; "now": only new
   *   entries. Default: the cursor that the cluster stores for this device
   * @param {string} [options.historyGeneration] the history generation of `cursor`, from `saveCursor`
   * @param {(cursor: number, historyGeneration?: string) => unknown} [options.saveCursor] stores both values together.
   *   Runs, and is awaited, after each processed entry and new generation, when the application asks for the next event
   * @param {string} [options.platform] the platform to show, such as "web"
   * @param {string} [options.app] the name and version of the application to show, such as "acme-chat/2.1"
   * @param {number} [options.callTimeoutMs] timeout of a call with its retries; a large request or an arriving response
   *   extends it
   * @param {number} [options.sendTimeoutMs] timeout of a send, including its retries
   * @param {boolean} [options.stream] false: opens no stream, so that only `call` and `upload` work
   * @param {number} [options.catchUpEntriesMax] a device that connects more inbox entries behind skips them, and gets
   *   `inbox_expired`
   * @param {() => void} [options.onTokenRejected] runs when the token is invalid or has expired: `token` must return a new one
   * @param {(event: Object) => void} [options.onEphemeralEvent] gets each `ephemeral_event` at once, instead of the
   *   reader of events, for which they are dropped while it is busy
   */
  constructor({ endpoints = [globalThis.location?.origin], user, device = randomId(), token, cursor, saveCursor,
    platform = "web", app = "", callTimeoutMs = 10_000, sendTimeoutMs = 30_000, stream = true,
    catchUpEntriesMax = Infinity, onTokenRejected, onEphemeralEvent, historyGeneration }) {
    if (!globalThis.WebSocket) throw new Error("cannot create a Chat: it needs Node.js 22 or later, or a global WebSocket");
    if (!user || !endpoints.length) throw new TypeError("cannot create a Chat: set `user` and at least one endpoint");
    // localStorage returns a string or null.
    if (cursor !== "now") cursor = cursor == null ? undefined : Number(cursor);
    const isNumber = Number.isSafeInteger(cursor) && cursor >= 0;
    if (typeof cursor === "number" && !isNumber) throw new TypeError("invalid `cursor`: pass a number or \"now\"");
    this.#options = { endpoints, user, device, token, cursor, saveCursor, platform, app, callTimeoutMs, sendTimeoutMs,
      stream, catchUpEntriesMax, onTokenRejected, onEphemeralEvent };
    this.#generation = this.#savedGeneration = this.#seenGeneration = historyGeneration || undefined;
    if (Number.isInteger(cursor)) this.#inbox = new Line(cursor);
    if (stream) this.#run();
  }

  /**
   * Sends a message. Resolves once it is stored, with `{ seq, sent_at_ms }`.
   *
   * @param {string} conversation the conversation's id; for two users see `direct`
   * @param {Object} content the content, such as `text("Hello!")`
   * @param {Object} [more] further fields: `expiry`; and for a message that the application has stored and sends again,
   *   the same `client_message_id` and `first_attempt_ms`, this device's time when it was first sent. If the cluster may
   *   no longer recognise it, this fails with `RETRY_TOO_OLD`, so a message is never stored twice. `signal`, an
   *   AbortSignal, ends the retries: the send fails with `CLOSED`, and the message may or may not be stored. Without
   *   `retriesErrors`, a node's transient error fails the send, too; a broken stream never does
   */
  send(conversation, content, { signal, retriesErrors = true, ...more } = {}) {
    if (this.#over) return Promise.reject(this.#over.error ?? closed());
    const request_id = ++this.#requests;
    const own = { client_message_id: randomId(), first_attempt_ms: Date.now() };
    let message = { conversation_id: conversation, ...own, content, ...more };
    if (isOtherGeneration(this.#seenGeneration, this.#generation)) message = withoutReply(message);
    return new Promise((resolve, reject) => {
      const bytes = sizeOf(message);
      const end = settle => answer => {
        clearTimeout(timer);
        this.#sends.delete(request_id);
        settle(answer);
        this.#sendMore();
      };
      const one = { request_id, message, bytes, retriesErrors, isOut: false, tried: 0, stored: end(resolve),
        failed: end(reject) };
      const late = () => one.failed(passing("deadline_exceeded", "the message was not acknowledged in time"));
      const timer = setTimeout(late, this.#options.sendTimeoutMs);
      signal?.addEventListener("abort", () => one.failed(closed()));
      this.#sends.set(request_id, one);
      this.#sendMore();
    });
  }

  /**
   * Calls a method of carillon.v1.Chat: `call("ListMessages", { conversation_id })`. Retries transient errors.
   *
   * @param {string} [generation] the history generation of the request's `seq`; default: that of the processed events.
   *   If the cluster has another one, a change fails with `HISTORY_CHANGED`, and a message or draft loses `reply_to_seq`
   */
  async call(name, request = {}, generation = this.#seenGeneration) {
    const isChange = CHANGES_AT_SEQ.test(name), isReply = (request.draft ?? request.content)?.reply_to_seq;
    const headers = generation && (isChange || isReply) && { "carillon-history-generation": generation };
    const { endpoints, callTimeoutMs, stream } = this.#options;
    let deadline = Date.now() + callTimeoutMs;
    const first = this.#at, attemptMs = this.#isSlow ? callTimeoutMs : ATTEMPT_MS, extraMs = uploadMs(sizeOf(request));
    for (let tried = 1; ; tried++) {
      if (tried > 1 && this.#over) throw this.#over.error ?? closed();
      const at = first + tried - 1, began = Date.now();
      // A late timer may have passed the deadline, and nodes reject a negative timeout.
      const timeoutMs = Math.max(1, Math.min(attemptMs, deadline - began));
      try {
        const response = await this.#ask(endpoints[at % endpoints.length], name, request, timeoutMs + extraMs, headers);
        if (Date.now() - began < ATTEMPT_MS) this.#isSlow = false;
        return response;
      } catch (error) {
        if (headers && !isChange && error.reason === "HISTORY_CHANGED") return this.call(name, withoutReply(request));
        // The upload does not use up the time of later attempts.
        deadline += Math.min(extraMs, Math.max(0, Date.now() - began - timeoutMs));
        // Without a stream, only calls find a node that responds.
        if (!stream && error.isTransient) this.#at = at + 1;
        // The other nodes are tried at once, a second round after a delay.
        const isRoundOver = tried % endpoints.length === 0;
        const waitMs = isRoundOver ? Math.max(retryMs(tried / endpoints.length - 1), error.retryDelayMs ?? 0) : 0;
        if (!error.isTransient) throw error;
        if (Date.now() + waitMs >= deadline) {
          this.#isSlow = error.code === "deadline_exceeded";
          throw error;
        }
        await pause(waitMs);
      }
    }
  }

  /**
   * Uploads a file. Resolves with the `media` of an attachment: `{ text, attachments: [{ image: { media } }] }`.
   *
   * @param {Blob} file the file, for example of an `<input type="file">`
   */
  async upload(file) {
    const about = { mime_type: file.type || "application/octet-stream", size_bytes: file.size };
    const { url, upload_url, method, headers } = await this.call("CreateUpload", about);
    const answer = await fetch(upload_url, { method, headers, body: file }).catch(error => {
      throw passing("unavailable", `cannot upload the file: ${error.message}`);
    });
    if (answer.ok) return { url, name: file.name, ...about };
    const why = `cannot upload the file: the store responds with status ${answer.status}`;
    throw answer.status >= 500 ? passing("unavailable", why) : new CarillonError("failed_precondition", why);
  }

  /**
   * Names the conversations and users that are on the screen, instead of the previous ones. The client renews this
   * after reconnects. The response is the event `watch_ack`, or `error`, after which the previous lists still apply.
   */
  watch({ conversation_ids = [], user_ids = [] } = {}) {
    this.#watch.wanted = { conversation_ids: [...conversation_ids], user_ids: [...user_ids] };
    this.#sendWatch();
  }

  /** Sends another frame on the stream, such as `{ ephemeral_event }`. Returns false if there is no stream. */
  sendFrame(frame) {
    this.#sendFrame?.({ request_id: ++this.#requests, ...frame });
    return this.#sendFrame !== undefined;
  }

  /** Disconnects permanently. Unacknowledged sends fail with `CLOSED`. */
  close() {
    this.#end();
  }

  /** True after `close`, and after the cluster has rejected the device permanently. */
  get isClosed() {
    return Boolean(this.#over);
  }

  /**
   * Iterates over events, `{ type, data }`, for one reader. Asking for the next event marks the last one as processed.
   *
   * - `message`, `state`, `contact`: the next inbox entry, by its content;
   * - `timeline_head`, `timeline_message`: the last entry of a large group, and each later one that the user may see;
   * - `messages_updated`: edits, deletions, reactions and pins in a watched conversation. `Timeline` applies them;
   * - `connected` (`{ endpoint, session_id, features, inbox_cursor, clock_offset_ms, history_generation }`),
   *   `disconnected` (an error): the client reconnects automatically. `clock_offset_ms` is how far the cluster's clock
   *   is ahead of this device's;
   * - `history_changed` (`{ history_generation, inbox_cursor }`): the cluster may have lost data, and may use its
   *   positions again. Drop all that you have read, and read again. Entries continue after `inbox_cursor`;
   * - `caught_up`: all entries that existed when the client connected have been read;
   * - `inbox_expired` (`{ after, through }`): entries expired while the device was offline. ListConversations returns
   *   the changed conversations;
   * - `ephemeral_event`, `presence`, `watch_ack`, or `error` if `watch` or `sendFrame` fails. While the application
   *   does not read, ephemeral events and room messages are dropped; `room_messages_skipped` counts the latter.
   *
   * Ends after `close`. Throws if the cluster rejects the device permanently, for example `REPLACED`, `DEVICE_REMOVED`.
   */
  [Symbol.asyncIterator]() {
    return { next: () => this.#next() };
  }

  async #next() {
    this.#hasReader = true;
    await this.#commitCursor();
    for (;;) {
      const value = this.#nextEvent();
      if (value) return { value, done: false };
      if (this.#over?.error) throw this.#over.error;
      if (this.#over) return { value: undefined, done: true };
      await new Promise(resolve => (this.#wake = resolve));
    }
  }

  async #commitCursor() {
    const cursor = this.#given, inbox = this.#inbox, generation = this.#generation;
    if (cursor === undefined) return;
    this.#given = undefined;
    this.#seenGeneration = generation;
    await this.#options.saveCursor?.(cursor, generation);
    this.#savedGeneration = generation;
    // The history has changed meanwhile.
    if (inbox !== this.#inbox) return;
    this.#options.cursor = cursor;
    this.#ackTimer ??= setTimeout(() => this.#ackCursor(), CURSOR_ACK_MS);
  }

  #ackCursor() {
    clearTimeout(this.#ackTimer);
    this.#ackTimer = undefined;
    if (Number.isInteger(this.#options.cursor)) this.#sendFrame?.({ cursor_ack: { inbox_seq: this.#options.cursor } });
  }

  #nextEvent() {
    const inbox = this.#inbox;
    if (inbox && inbox.catchUpTo <= inbox.position) {
      inbox.catchUpTo = undefined;
      this.#queueEvent("caught_up", {});
    }
    for (const [about, event] of this.#events) {
      this.#events.delete(about);
      if (this.#generation !== this.#savedGeneration) this.#given = this.#options.cursor;
      return event;
    }
    const entry = inbox?.next();
    if (entry) {
      this.#given = inbox.position;
      this.#readOn();
      return { type: entry.state ? "state" : entry.contact ? "contact" : "message", data: entry };
    }
    for (const group of this.#groups.values()) {
      const data = group.next();
      if (data) return { type: "timeline_message", data };
    }
    this.#readOn();
  }

  #queueEvent(type, data, about = type) {
    this.#events.delete(about);
    this.#events.set(about, { type, data });
    this.#wake();
  }

  #end(error) {
    if (this.#over) return;
    this.#ackCursor();
    this.#over = { error };
    this.#hangUp();
    for (const one of [...this.#sends.values()]) one.failed(error ?? closed());
    this.#wake();
  }

  /** Fetches missing entries, if there are any. */
  #readOn() {
    if (!this.#sendFrame) return;
    if (this.#inbox.lacksNext) this.#read(this.#inbox, after => this.#readInbox(after));
    for (const [id, group] of this.#groups) {
      if (group.lacksNext) this.#read(group, after => this.#readGroup(id, group, after));
    }
  }

  async #read(line, page) {
    if (this.#reading.has(line)) return;
    this.#reading.add(line);
    // A change of the history replaces the inbox, and ends all lines.
    const inbox = this.#inbox;
    for (let tried = 0; line.lacksNext && !this.#over && inbox === this.#inbox; tried++) {
      if (tried) await pause(retryMs(tried));
      try {
        await page(line.position);
      } catch (error) {
        if (error.isTransient) continue;
        if (line === this.#inbox) return this.#end(error);
        // The user has left the group.
        line.target = line.position;
      }
    }
    this.#reading.delete(line);
    this.#wake();
  }

  async #readInbox(after) {
    const inbox = this.#inbox, history_generation = this.#generation;
    const page = await this.call("Sync", { inbox_cursor: after, page_size: PAGE_ENTRIES, history_generation });
    // If the page has another generation, the node will end the stream, and the next welcome decides.
    if (inbox !== this.#inbox || isOtherGeneration(page.history_generation, this.#generation)) return;
    const entries = (page.entries ?? []).map(entry => [entry.inbox_seq, entry]);
    this.#expired(this.#inbox.read(after, entries, page.inbox_cursor ?? 0));
  }

  /** Reports the range of inbox entries that the device will never get, if there is one. */
  #expired(expired) {
    const before = this.#events.get("inbox_expired")?.data;
    if (expired) this.#queueEvent("inbox_expired", { ...expired, ...(before && { after: before.after }) });
  }

  /** Asks for positions, because pages leave out the entries that report edits and deletions. */
  async #readGroup(id, group, after) {
    const seqs = Array.from({ length: Math.min(PAGE_ENTRIES, group.target - after) }, (_, at) => after + 1 + at);
    const page = await this.call("ListMessages", { conversation_id: id, seqs: { seqs } });
    const { messages = [], first_seq = 1, last_seq = 0 } = page;
    const through = page.next_page_token ? messages.at(-1)?.seq ?? after : Math.min(seqs.at(-1), last_seq);
    const found = new Map(messages.map(message => [message.seq, message]));
    const covered = seqs.filter(seq => first_seq <= seq && seq <= through);
    const entries = covered.map(seq => [seq, found.get(seq) ?? group.held.get(seq)]);
    group.read(after, entries, Math.max(through, first_seq - 1));
  }

  /** Makes one attempt of a call. */
  async #ask(endpoint, name, request, timeoutMs, headers) {
    const token = await this.#token();
    // After another user has signed in, `token` may return theirs. With the name, the node rejects it.
    const whom = { "carillon-user": this.#options.user, ...(token && { authorization: `Bearer ${token}` }) };
    const said = toJson(request);
    const attempt = new AbortController(), endMax = Date.now() + TRANSFER_MS_MAX;
    let answer, body, timer;
    const abortAfter = ms => {
      clearTimeout(timer);
      timer = setTimeout(() => attempt.abort(), Math.min(ms, endMax - Date.now()));
    };
    try {
      abortAfter(timeoutMs);
      answer = await fetch(urlOf(endpoint, name), {
        method: "POST",
        headers: { "content-type": "application/json", "connect-timeout-ms": String(Math.ceil(timeoutMs)), ...whom,
          ...headers },
        body: said,
        signal: attempt.signal,
      });
      body = await readJson(answer, () => abortAfter(Math.max(timeoutMs, ATTEMPT_MS)));
    } catch (error) {
      // No response, or one of a proxy.
      const code = attempt.signal.aborted ? "deadline_exceeded" : "unavailable";
      const why = attempt.signal.aborted ? "timed out" : answer?.status ?? error.message;
      throw passing(code, `${name} at ${endpoint}: ${why}`);
    } finally {
      clearTimeout(timer);
    }
    if (answer.ok) return body;
    const code = body.code ?? "unknown";
    // An error without details comes from a proxy.
    if (!body.details?.length) throw passing(code, body.message);
    const detail = type => body.details.find(one => one.type === `google.rpc.${type}`)?.debug;
    const { reason, metadata } = detail("ErrorInfo") ?? {};
    if (code === "unauthenticated") this.#options.onTokenRejected?.();
    // In seconds, such as "1.5s".
    const delay = detail("RetryInfo")?.retry_delay;
    throw new CarillonError(code, body.message, reason, metadata, delay && parseFloat(delay) * 1_000);
  }

  async #token() {
    if (!this.#options.token) return;
    let timer, why;
    const late = new Promise(resolve => (timer = setTimeout(resolve, ATTEMPT_MS)));
    // Called in a promise, so that synchronous exceptions are caught, too.
    const asked = Promise.resolve().then(this.#options.token).catch(error => void (why = error?.message));
    const token = String((await Promise.race([asked, late])) ?? "").trim();
    clearTimeout(timer);
    if (TOKEN.test(token)) return token;
    if (token) this.#options.onTokenRejected?.();
    const cause = why ?? (token ? "it returned an invalid token" : "it returned nothing in time");
    throw passing("unavailable", `cannot get a token from \`token()\`: ${cause}`);
  }

  /** Keeps a stream open until the final end. */
  async #run() {
    const { endpoints } = this.#options;
    for (let failed = 0; !this.#over; ) {
      const began = Date.now();
      const endpoint = endpoints[this.#at % endpoints.length];
      const lost = error => ({ error, waitMs: 0 });
      const { error, waitMs } = await this.#stream(endpoint).catch(lost);
      if (this.#over) return;
      if (error.code === "unauthenticated" || error.reason === "CREDENTIAL_INVALID") this.#options.onTokenRejected?.();
      if (!error.isTransient) return this.#end(error);
      this.#queueEvent("disconnected", error);
      this.#at++;
      failed = Date.now() - began > STABLE_MS ? 0 : failed + 1;
      // Try each endpoint once before a delay.
      const round = Math.floor(failed / endpoints.length);
      const isRoundOver = round > 0 && failed % endpoints.length === 0;
      const delayMs = isRoundOver ? Math.max(retryMs(round), error.retryDelayMs ?? 0) : Math.random() * 50;
      await new Promise(resolve => {
        const timer = setTimeout(resolve, Math.max(waitMs, delayMs));
        this.#hangUp = () => resolve(clearTimeout(timer));
      });
    }
  }

  /** Runs one stream until it ends. Returns the error, and the delay before a stream to any node. */
  async #stream(endpoint) {
    const { user, device, platform, app } = this.#options;
    const client = `${app} ${LIBRARY}`.trim();
    const token = await this.#token();
    if (this.#over) throw closed();
    const url = urlOf(endpoint, "Connect");
    url.protocol = url.protocol.replace("http", "ws");
    // A page cannot set headers for a WebSocket, so the token is a protocol.
    const socket = new WebSocket(url, ["carillon.v1.json", ...(token ? [`bearer.${token}`] : [])]);
    let saidAt = Date.now();
    const say = frame => {
      if (socket.readyState !== WebSocket.OPEN) return;
      saidAt = Date.now();
      socket.send(toJson(frame));
    };
    return new Promise(resolve => {
      // One timer for the next heartbeat, or for the end of an unresponsive stream. Received frames restart it. A chain of
      // timers would not work: browsers throttle those in background tabs.
      let timer, isOwed = false, isOver = false, beatMs, status;
      const then = (ms, what) => {
        clearTimeout(timer);
        timer = setTimeout(what, ms);
      };
      const end = (error, waitMs = 0) => {
        if (isOver) return;
        isOver = true;
        clearTimeout(timer);
        socket.close();
        this.#sendFrame = undefined;
        for (const one of this.#sends.values()) Object.assign(one, { isOut: false, waits: false });
        resolve({ error, waitMs });
      };
      const gone = () => end(passing("unavailable", `${endpoint} does not respond`));
      // The last frame before a close code from 4000 on is an `error` with the reason.
      const onClose = ({ code = 1006, reason } = {}) =>
        end((code >= 4_000 && status) || passing("unavailable", reason || `no connection to ${endpoint}`));
      const ask = () => {
        say({ heartbeat: {} });
        isOwed = true;
        // The heartbeat waits behind the messages.
        const sizes = [...this.#sends.values()].filter(one => one.isOut).map(one => one.bytes);
        then(GONE_AFTER_MS + uploadMs(Math.max(0, ...sizes)), gone);
      };
      this.#hangUp = () => end(closed());
      this.#owed = () => {
        if (!isOwed) then(ASKED_AFTER_MS, ask);
        isOwed = true;
      };
      then(ATTEMPT_MS, gone);
      socket.onopen = () => {
        const cursor = Number.isInteger(this.#options.cursor) ? { inbox_cursor: this.#options.cursor } : {};
        say({ hello: { user_id: user, device_id: device, platform, client, ...cursor,
          history_generation: this.#generation } });
      };
      socket.onclose = onClose;
      // Node.js 22 emits only this if no server answers. Elsewhere a close event follows, which may have a reason.
      socket.onerror = () => setTimeout(onClose, 10);
      socket.onmessage = ({ data }) => {
        if (isOver) return;
        const [kind, frame] = Object.entries(JSON.parse(data))[0] ?? ["", {}];
        if (kind === "disconnect") {
          const { reason, message, reconnect_after_ms } = frame;
          const retryDelayMs = FINAL_DISCONNECTS.has(reason) ? undefined : 0;
          return end(new CarillonError("unavailable", message, reason, {}, retryDelayMs), reconnect_after_ms);
        }
        if (kind === "error" && !frame.request_id) return void (status = rejection(frame));
        if (kind === "welcome") {
          beatMs = frame.heartbeat_interval_ms;
          this.#sendFrame = say;
          this.#welcomed(endpoint, frame);
        } else if (beatMs === undefined) {
          return;
        } else {
          this.#frame(kind, frame);
        }
        isOwed = [...this.#sends.values()].some(one => one.isOut);
        // The node expects frames, too, however many it sends.
        if (Date.now() - saidAt >= beatMs) ask();
        else then(isOwed ? ASKED_AFTER_MS : beatMs, ask);
        this.#readOn();
        this.#wake();
      };
    });
  }

  #welcomed(endpoint, welcome) {
    const { inbox_head: head = 0, history_generation } = welcome;
    if (isOtherGeneration(history_generation, this.#generation)) this.#startOver(welcome);
    this.#generation = history_generation || this.#generation;
    if (!this.#hasReader || !this.#seenGeneration) this.#seenGeneration = this.#generation;
    this.#inbox ??= new Line(this.#options.cursor === "now" ? head : welcome.inbox_cursor ?? 0);
    if (!Number.isInteger(this.#options.cursor)) this.#options.cursor = this.#inbox.position;
    if (head - this.#inbox.position > this.#options.catchUpEntriesMax) {
      this.#expired(this.#inbox.read(this.#inbox.position, [], head));
      this.#options.cursor = head;
    }
    this.#inbox.exists(head);
    this.#inbox.catchUpTo = head;
    this.#sendsMax = welcome.limits.sends_in_flight_max;
    this.#clockOffsetMs = welcome.server_time_ms ? welcome.server_time_ms - Date.now() : 0;
    this.#rooms.clear();
    this.#watching.clear();
    this.#sendWatch();
    const { session_id, features = [] } = welcome;
    const inbox_cursor = this.#options.cursor, clock_offset_ms = this.#clockOffsetMs;
    this.#queueEvent("connected", { endpoint, session_id, features, inbox_cursor, clock_offset_ms, history_generation });
    this.#sendMore();
  }

  /** Drops the positions and the unread events of the old history. Watches stay, and sends without their replies. */
  #startOver({ history_generation, inbox_cursor = 0 }) {
    for (const one of this.#sends.values()) one.message = withoutReply(one.message);
    this.#inbox = new Line(inbox_cursor);
    this.#options.cursor = inbox_cursor;
    this.#given = undefined;
    this.#groups.clear();
    this.#events.clear();
    this.#queueEvent("history_changed", { history_generation, inbox_cursor });
  }

  #frame(kind, frame) {
    const id = frame.conversation_id;
    const one = this.#sends.get(frame.request_id);
    if (this.#watching.has(frame.request_id) && !this.#watchAnswered(kind, frame)) return;
    if (kind === "inbox_entry") this.#inbox.onEntry(frame.inbox_seq, frame);
    else if (kind === "send_ack") one?.stored(frame);
    else if (kind === "error" && one) this.#rejected(one, frame);
    else if (kind === "resync") this.#inbox.exists(frame.to_inbox_seq);
    else if (kind === "heartbeat_ack") this.#inbox.exists(frame.inbox_head ?? 0);
    else if (kind === "timeline_message" && this.#groups.has(id)) this.#groups.get(id).onEntry(frame.seq, frame);
    else if (kind === "timeline_head" && this.#groups.has(id)) {
      this.#groups.get(id).exists(frame.last_seq ?? 0);
    } else if (kind === "timeline_message" || kind === "room_messages_skipped") this.#queueRoomMessage(kind, frame);
    else if (kind === "messages_updated") this.#queueUpdate(frame);
    else if (kind === "ephemeral_event" && this.#options.onEphemeralEvent) this.#options.onEphemeralEvent(frame);
    else if (kind === "ephemeral_event" && this.#events.size) return;
    else if (EVENT_FRAMES.has(kind)) {
      if (kind === "timeline_head" && !this.#rooms.has(id)) this.#groups.set(id, new Line(frame.last_seq ?? 0));
      this.#queueEvent(kind, frame, [kind, frame.user_id, id, kind === "error" && frame.request_id].join());
    }
  }

  #sendWatch() {
    const { wanted } = this.#watch;
    if (wanted && this.sendFrame({ watch: wanted })) this.#watching.set(this.#requests, wanted);
  }

  /** Handles the response to a `watch`. Returns whether it is final. */
  #watchAnswered(kind, frame) {
    const watch = this.#watch, lists = this.#watching.get(frame.request_id);
    this.#watching.delete(frame.request_id);
    if (kind === "watch_ack") {
      Object.assign(watch, { accepted: lists, tried: 0 });
      const rooms = frame.conversations?.filter(one => one.kind === "CONVERSATION_KIND_ROOM") ?? [];
      for (const room of rooms) this.#rooms.add(room.conversation_id);
      return true;
    }
    const { isTransient, retryDelayMs = 0 } = rejection(frame);
    if (lists === watch.wanted && isTransient) {
      const again = () => lists === watch.wanted && this.#sendWatch();
      setTimeout(again, Math.max(retryMs(watch.tried++), retryDelayMs));
    } else if (lists === watch.wanted) watch.wanted = watch.accepted;
    return !isTransient;
  }

  /** Emits changes as they arrive. If too many are unread, it only tells that some were missed, as a node does. */
  #queueUpdate(frame) {
    const { conversation_id, revision } = frame, type = "messages_updated";
    if (this.#events.size < HELD_MAX) this.#queueEvent(type, frame, [type, conversation_id, this.#updates++].join());
    else this.#queueEvent(type, { conversation_id, after_revision: revision, revision }, `${type},${conversation_id}`);
  }

  /** Emits room messages as they arrive. If too many are unread, it only counts them. */
  #queueRoomMessage(kind, frame) {
    const id = frame.conversation_id;
    if (kind === "timeline_message" && this.#events.size < HELD_MAX) {
      return this.#queueEvent(kind, frame, [kind, id, frame.seq].join());
    }
    const about = `room_messages_skipped,${id}`;
    const before = this.#events.get(about)?.data.skipped_count ?? 0;
    const skipped_count = before + (frame.skipped_count ?? 1);
    this.#queueEvent("room_messages_skipped", { conversation_id: id, skipped_count }, about);
  }

  /** Sends a message as a separate call, which gets its own error. */
  async #sendAlone(one) {
    one.isOut = true;
    try {
      one.stored(await this.call("SendMessage", this.#request(one)));
    } catch (error) {
      if (!error.isTransient) return one.failed(error);
      one.isOut = false;
      this.#sendMore();
    }
  }

  /** The request for a message, with the time of the first attempt by the cluster's clock. */
  #request({ message }) {
    return { ...message, first_attempt_ms: message.first_attempt_ms + this.#clockOffsetMs };
  }

  /** Handles a rejected send: fails it, or retries it after a delay. */
  #rejected(one, frame) {
    const error = rejection(frame);
    if (!error.isTransient || !one.retriesErrors) return one.failed(error);
    const waitMs = Math.max(retryMs(one.tried++), error.retryDelayMs ?? 0);
    Object.assign(one, { isOut: false, waits: true });
    setTimeout(() => {
      one.waits = false;
      this.#sendMore();
    }, waitMs);
    this.#sendMore();
  }

  /** Sends as many messages as the node's limit allows, in order. */
  #sendMore() {
    if (!this.#sendFrame) return;
    const sends = [...this.#sends.values()];
    let room = this.#sendsMax - sends.filter(one => one.isOut).length;
    // A delayed message delays the later ones of its conversation.
    const waiting = new Set();
    for (const one of sends) {
      const id = one.message.conversation_id;
      if (one.isOut) continue;
      if (room <= 0) return;
      if (one.waits || waiting.has(id)) {
        waiting.add(id);
        continue;
      }
      room--;
      if (one.bytes > FRAME_BYTES_MAX) {
        this.#sendAlone(one);
        continue;
      }
      one.isOut = true;
      this.#sendFrame({ request_id: one.request_id, send: this.#request(one) });
      this.#owed();
    }
  }
}

/**
 * The messages of one conversation as the user sees them, kept up to date. Watch the conversation, call `load`, and
 * give each event of the client to `apply`. After a failed call, the next event that shows the gap repairs it.
 */
export class Timeline {
  /** The senders' profiles by user id, as far as pages had them. */
  profiles = new Map();
  /** Whether `load` can read more. */
  hasOlder = true;
  #chat;
  /** By seq. Hidden messages stay, so that no change brings them back. */
  #messages = new Map();
  /** Pages have covered the positions from `#from` through `#to`. Later messages come as events. */
  #from;
  #to;
  /** The messages have all changes through this revision; unset before the first page. */
  #revision;
  /** The last step. Steps run one at a time, so that no event overtakes a page. */
  #busy = Promise.resolve();

  /** @param {string} id the full id of the conversation; for two users see `direct` */
  constructor(chat, id) {
    // Events have full ids, so such a timeline would never change.
    if (id.startsWith("@")) throw new TypeError(`a Timeline needs the full id: use direct(…) instead of "${id}"`);
    this.#chat = chat;
    this.id = id;
  }

  /** The messages to show, oldest first. */
  get messages() {
    return [...this.#messages.values()].filter(one => !isGone(one)).sort((one, other) => one.seq - other.seq);
  }

  /** Reads the newest messages, and with each further call older ones. */
  load() {
    return this.#step(() => this.#load());
  }

  /** Applies an event, and reads what it shows to be missing. Resolves with whether it concerns this conversation. */
  async apply({ type, data }) {
    if (type === "history_changed") return this.#step(() => this.#reload()).then(() => true);
    const about = type === "message" ? data.message : type === "state" ? data.state : data;
    if (type !== "inbox_expired" && (about?.conversation_id !== this.id || type === "ephemeral_event")) return false;
    await this.#step(async () => {
      if (this.#revision === undefined) await this.#load();
      if (type === "messages_updated") await this.#update(about);
      else if (type === "message" || type === "timeline_message") this.#add(about);
      else if (type === "state") this.#dropThrough(about.hidden_through_seq);
      else if (type === "inbox_expired" || about.last_seq > this.#to) await this.#loadNewer();
    });
    return true;
  }

  #step(work) {
    const done = this.#busy.then(work);
    this.#busy = done.catch(() => {});
    return done;
  }

  async #list(request) {
    const page = await this.#chat.call("ListMessages", { conversation_id: this.id, ...request });
    for (const profile of page.profiles ?? []) this.profiles.set(profile.user_id, profile);
    this.#dropThrough(page.first_seq - 1);
    return { messages: [], revision: 0, last_seq: 0, ...page };
  }

  async #load() {
    const isFirst = this.#revision === undefined;
    if (!isFirst && !this.hasOlder) return;
    const page = await this.#list(isFirst ? {} : { before_seq: this.#from });
    if (isFirst) [this.#revision, this.#to] = [page.revision, page.last_seq];
    this.hasOlder = Boolean(page.next_page_token);
    this.#from = page.covered_from ?? this.#from ?? 1;
    for (const message of page.messages) this.#put(message);
  }

  #reload() {
    this.#messages.clear();
    this.#revision = this.#from = undefined;
    return this.#load();
  }

  async #loadNewer() {
    for (let page; !page || page.next_page_token; ) {
      page = await this.#list({ after_seq: this.#to });
      for (const message of page.messages) this.#put(message);
      this.#to = Math.max(this.#to, page.covered_to ?? 0);
    }
  }

  async #update({ after_revision = 0, revision = 0, messages = [] }) {
    // A change can overtake the event with its message.
    const change = message => (this.#messages.has(message.seq) || message.seq > this.#to) && this.#put(message);
    for (let isMissing = after_revision > this.#revision; isMissing; ) {
      const page = await this.#list({ changed_after_revision: this.#revision, min_seq: this.#from });
      if (page.reset) return this.#reload();
      page.messages.forEach(change);
      this.#revision = page.revision;
      isMissing = Boolean(page.next_page_token);
    }
    messages.forEach(change);
    this.#revision = Math.max(this.#revision, revision);
  }

  #add(message) {
    this.#dropThrough(message.system?.trimmed?.through_seq);
    const isNew = message.seq > this.#to && !message.unlisted && !this.#messages.has(message.seq);
    if (isNew || isGone(message)) this.#put(message);
  }

  /** Stores a message, unless the present copy is newer. */
  #put(message) {
    const had = this.#messages.get(message.seq), revision = one => one.annotations?.revision ?? 0;
    if (had && !isGone(message) && (isGone(had) || revision(had) > revision(message))) return;
    for (const one of message.annotations?.reactions ?? []) {
      one.own ??= had?.annotations?.reactions?.find(old => old.reaction === one.reaction)?.own ?? false;
    }
    this.#messages.set(message.seq, message);
  }

  #dropThrough(last) {
    if (!last) return;
    for (const seq of this.#messages.keys()) if (seq <= last) this.#messages.delete(seq);
    this.#to = Math.max(this.#to ?? 0, last);
  }
}

/** Whether a message leaves no trace on the screen. */
const isGone = message => ["HIDDEN", "RETENTION"].includes(message.deletion?.reason);

const closed = () => new CarillonError("canceled", "the client was closed", "CLOSED");

/** The error of a connection. Each request can be repeated after it. */
const passing = (code, message) => new CarillonError(code, message, "", {}, 0);

/** The error in an `error` frame. */
const rejection = ({ code, reason, message, metadata, retry_delay_ms }) =>
  new CarillonError(CODES[code], message, reason, metadata, retry_delay_ms);
