// The connection against a simulated cluster that misbehaves. tests/compatibility uses a real cluster.
import assert from "node:assert/strict";
import { afterEach, beforeEach, test, vi } from "vitest";
import type { ConnectionOptions } from "../src/connection/api.ts";
import type { ClientFrame, RequestError, ServerFrame } from "../src/contract.ts";
import { Chat, direct, text, type CarillonError } from "../src/standalone.ts";

vi.setConfig({ testTimeout: 30_000 });

/** Responds to a call with a status and a body. */
type Answer = (name: string, request: any, headers: Record<string, string>) => [number, object?];

/** The streams of the current test, in the order of their creation. */
let streams: Stream[];
let answer: Answer;

class Stream {
  static OPEN = 1;
  readyState = 1;
  createdAt = Date.now();
  said: ClientFrame[] = [];
  url: URL;
  protocols: string[];
  onopen?: () => void;
  onmessage?: (event: { data: string }) => void;
  onclose?: (event: { code: number; reason?: string }) => void;

  constructor(url: URL, protocols: string[]) {
    this.url = url;
    this.protocols = protocols;
    streams.push(this);
    queueMicrotask(() => this.onopen?.());
  }

  send(json: string) {
    this.said.push(JSON.parse(json));
  }

  close() {
    this.readyState = 3;
  }

  receive(frame: ServerFrame) {
    this.onmessage?.({ data: JSON.stringify(frame) });
  }

  welcome(inbox_cursor: number, inbox_head: number, sends_in_flight_max = 256, history_generation?: string) {
    const limits = { sends_in_flight_max },
      position = { inbox_cursor, inbox_head, history_generation };
    this.receive({ welcome: { session_id: "s", heartbeat_interval_ms: 60_000, limits, ...position } });
  }

  deliver(...seqs: number[]) {
    for (const seq of seqs) this.receive({ inbox_entry: entry(seq) });
  }

  drop() {
    this.onclose?.({ code: 1006, reason: "" });
  }

  /** The sends that the stream has received, with their request ids. */
  get sends() {
    return this.said.filter(frame => frame.send).map(({ request_id, send }) => ({ request_id, ...send }));
  }

  /** Ends the stream with an error, as a node does. */
  fail(code: number, error: RequestError) {
    this.receive({ error: { code, ...error } });
    this.onclose?.({ code: 4_000 + code, reason: error.reason });
  }

  /** Rejects the hello as an overloaded node does. A node of release 0.4 names no spread. */
  turnAway(spread_ms?: string) {
    this.fail(14, { reason: "OVERLOADED", retry_delay_ms: 2_000, metadata: spread_ms ? { spread_ms } : {} });
  }
}

const entry = (seq: number) => ({ inbox_seq: seq, message: { seq } });

const respond = (body?: object, status = 200) => ({
  ok: status === 200,
  status,
  headers: new Headers({ "x-request-id": "1-abc" }),
  json: async () => body,
});
const useFakeTimers = () => vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "Date"], now: 0 });
const nextTurn = () => new Promise(setImmediate);

beforeEach(() => {
  streams = [];
  answer = name => assert.fail(`unexpected call: ${name}`);
  vi.stubGlobal("WebSocket", Stream);
  vi.stubGlobal("fetch", async (url: URL, { body, headers }: { body: string | Blob; headers: {} }) => {
    const request = body instanceof Blob ? body : JSON.parse(body);
    const [status, response] = answer(String(url).split("/").at(-1)!, request, headers);
    return respond(response, status);
  });
});
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

const until = <Value>(find: () => Value) => vi.waitUntil(find, { timeout: 10_000, interval: 5 });

/** Waits until the stream with this index has sent its hello. */
const opened = (index: number) => until(() => streams[index]?.said.length && streams[index]);

const create = (options?: Partial<ConnectionOptions>) =>
  new Chat({ endpoints: ["http://a", "http://b"], preferFirst: true, user: "alice", ...options });

/** Starts a client. Returns it with its first stream. */
const begin = async (options?: Partial<ConnectionOptions>) => [create(options), await opened(0)] as const;

/** The numbers of the next `count` inbox entries. */
async function entries(chat: Chat, count: number) {
  const found = [];
  for await (const { type, data } of chat) {
    if (type === "message") found.push(data.inbox_seq);
    if (found.length === count) break;
  }
  return found;
}

/** Responds to Sync from an inbox whose entries through `expired_through` have expired. */
const inbox =
  (head: number, expired_through = 0): Answer =>
  (name, { inbox_cursor, page_size }) => {
    assert.equal(name, "Sync");
    const first = Math.max(inbox_cursor, expired_through) + 1;
    const last = Math.min(head, first + page_size - 1);
    const found = Array.from({ length: last - first + 1 }, (_, at) => entry(first + at));
    return [200, { entries: found, inbox_cursor: last, inbox_head: head }];
  };

test("inbox entries arrive once and in order despite gaps and duplicates", async () => {
  const [chat, stream] = await begin({ cursor: 2 });
  assert.equal(stream.said[0]!.hello!.inbox_cursor, 2);
  answer = inbox(7);
  stream.welcome(2, 4);
  stream.deliver(5, 5, 7, 4);
  assert.deepEqual(await entries(chat, 5), [3, 4, 5, 6, 7]);
  stream.receive({ resync: { after_inbox_seq: 7, to_inbox_seq: 250 } });
  answer = inbox(250);
  assert.equal((await entries(chat, 243)).at(-1), 250);
  chat.close();
});

test("the path of an endpoint is kept", async () => {
  for (const endpoint of ["https://example.com/chat", "https://example.com/chat/"]) {
    streams = [];
    const [chat, stream] = await begin({ endpoints: [endpoint] });
    assert.equal(String(stream.url), "wss://example.com/chat/carillon.v1.Chat/Connect");
    chat.close();
  }
});

test("cursor advances after an entry is processed, and the next stream starts there", async () => {
  const saved: unknown[] = [];
  const [chat, stream] = await begin({ cursor: "0", saveCursor: async cursor => saved.push(cursor) });
  stream.welcome(0, 0);
  stream.deliver(1, 2);
  await entries(chat, 2);
  assert.deepEqual(saved, [1]);
  stream.drop();
  const second = await opened(1);
  assert.equal(second.url.host, "b");
  assert.equal(second.said[0]!.hello!.inbox_cursor, 1);
  // Entry 2 was given to the application, so it does not come again.
  answer = inbox(3);
  second.welcome(1, 3);
  assert.deepEqual(await entries(chat, 1), [3]);
  chat.close();
});

test("a new history generation is reported, and saved with its cursor once it is processed", async () => {
  const saved: unknown[] = [];
  const [chat, stream] = await begin({ cursor: 5, saveCursor: (...position) => saved.push(position) });
  stream.welcome(5, 5, 256, "old");
  stream.deliver(6, 7);
  assert.deepEqual(await entries(chat, 1), [6]);
  stream.receive({ disconnect: { reason: "HISTORY_CHANGED" } });
  const second = await opened(1);
  assert.equal(second.said[0]!.hello!.history_generation, "old");
  answer = inbox(4);
  second.welcome(2, 4, 256, "new");
  const { value } = await chat[Symbol.asyncIterator]().next();
  assert.deepEqual(value, { type: "history_changed", data: { history_generation: "new", inbox_cursor: 2 } });
  assert.deepEqual(saved, [[5, "old"]]);
  assert.deepEqual(await entries(chat, 2), [3, 4]);
  assert.deepEqual(saved, [
    [5, "old"],
    [2, "new"],
    [3, "new"],
  ]);
  chat.close();
});

/** Fails each first attempt of a change, and records the keys of all calls but `GetServerInfo`. */
function recordKeys(features: string[]) {
  const keys: (string | undefined)[] = [];
  answer = (name, _, headers) => {
    if (name === "GetServerInfo") return [200, { features, server_time_ms: 1_000_000_000_000 }];
    return [keys.push(headers["idempotency-key"]) % 2 ? 503 : 200, {}];
  };
  return keys;
}

test("attempts of a change share a key with the cluster's time", async () => {
  const keys = recordKeys(["idempotency_keys"]);
  const chat = create({ stream: false });
  for (const method of ["UpdateMember", "UpdateMember", "ListMembers", "MarkRead"] as const)
    await chat.call(method, {});
  const [first, retry, second, , ...others] = keys;
  assert.match(first!, /^10000000\d{5}-[0-9a-f]{32}$/);
  assert.ok(first === retry && first !== second);
  assert.deepEqual(others, Array(4).fill(undefined));
  chat.close();
});

test("change has no key until the cluster announces keys", async () => {
  vi.useFakeTimers({ toFake: ["Date"] });
  const keys = recordKeys([]);
  const chat = create({ stream: false });
  await chat.call("UpdateMember", {});
  assert.deepEqual(keys, [undefined, undefined]);
  const announced = recordKeys(["idempotency_keys"]);
  vi.setSystemTime(Date.now() + 60_000);
  await chat.call("UpdateMember", {});
  assert.ok(announced[0]);
  chat.close();
});

/** Responds as a cluster of the generation "new", with the request. */
const restored: Answer = (_, request, headers) =>
  (headers["carillon-history-generation"] ?? "new") === "new"
    ? [200, request]
    : [400, { details: [{ type: "google.rpc.ErrorInfo", debug: { reason: "HISTORY_CHANGED" } }] }];

test("positions belong to the old history until its change is processed", async () => {
  const [chat, stream] = await begin();
  const events = chat[Symbol.asyncIterator](),
    content = { text: "reply", reply_to_seq: 1 };
  const send = () => chat.send("team", content).catch(() => {});
  stream.welcome(0, 0, 256, "old");
  await events.next();
  send();
  answer = () => [503, {}];
  const retried = assert.rejects(chat.call("DeleteMessage", { seq: 1 }), { reason: "HISTORY_CHANGED" });
  stream.drop();
  const second = await opened(1);
  second.welcome(0, 0, 256, "new");
  assert.equal((await events.next()).value!.type, "history_changed");
  answer = restored;
  await assert.rejects(chat.call("MarkRead", { read_seq: 1 }), { reason: "HISTORY_CHANGED" });
  await chat.call("ListEdits", { seq: 1 });
  assert.deepEqual(await chat.call("SendMessage", { content }), { content: { text: "reply" } });
  assert.deepEqual(await chat.call("UpdateConversationState", { draft: content }), {
    draft: { text: "reply" },
  });
  send();
  await events.next();
  await retried;
  await chat.call("MarkRead", { read_seq: 1 });
  send();
  assert.deepEqual(
    second.sends.map(send => send.content!.reply_to_seq),
    [undefined, undefined, 1],
  );
  assert.equal(second.sends[0]!.client_message_id, stream.sends[0]!.client_message_id);
  chat.close();
});

test("an application that reads no events follows the history generation at once", async () => {
  const [chat, stream] = await begin({ historyGeneration: "old" });
  stream.welcome(0, 0, 256, "new");
  answer = restored;
  await chat.call("DeleteMessage", { seq: 1 });
  chat.close();
});

test("expired inbox entries are reported", async () => {
  const [chat, stream] = await begin({ cursor: 3 });
  answer = inbox(12, 10);
  stream.welcome(3, 12);
  const seen = [];
  for await (const { type, data } of chat) {
    seen.push(type === "message" ? data.inbox_seq : type);
    if (type === "inbox_expired") assert.deepEqual(data, { after: 3, through: 10 });
    if (type === "caught_up") break;
  }
  assert.deepEqual(seen, ["connected", "inbox_expired", 11, 12, "caught_up"]);
  chat.close();
});

test("a device that is too far behind skips its inbox", async () => {
  const [chat, stream] = await begin({ cursor: 3, catchUpEntriesMax: 8 });
  stream.welcome(3, 12);
  stream.deliver(13);
  const { value } = await chat[Symbol.asyncIterator]().next();
  assert.deepEqual(value, { type: "inbox_expired", data: { after: 3, through: 12 } });
  assert.deepEqual(await entries(chat, 1), [13]);
  chat.close();
});

test("the error of a call has its request id", async () => {
  answer = () => [404, { code: "not_found", details: [{ type: "google.rpc.ErrorInfo" }] }];
  const failed = create({ stream: false }).call("GetSettings");
  assert.equal(await failed.catch(error => error.requestId), "1-abc");
});

test("without a stream, calls stay with the node that responds", async () => {
  const hosts: string[] = [];
  vi.stubGlobal("fetch", async ({ host }: URL) => {
    hosts.push(host);
    if (host === "a") throw new Error("connection refused");
    return respond({});
  });
  const chat = create({ stream: false });
  await chat.call("GetSettings");
  await chat.call("GetSettings");
  assert.deepEqual([hosts, streams], [["a", "b", "b"], []]);
});

test.each([
  ["stalls", Infinity, 3_000],
  ["never ends", 1_000, 300_000],
])("a response that %s times out", async (_, intervalMs, endMs) => {
  useFakeTimers();
  let parts!: ReadableStreamDefaultController, error: CarillonError | undefined;
  vi.stubGlobal("fetch", async (_: URL, { signal }: Request) => {
    signal.onabort = () => parts.error(signal.reason);
    return { ok: true, body: new ReadableStream({ start: controller => void (parts = controller) }) };
  });
  const chat = create({ endpoints: ["http://a"], stream: false, callTimeoutMs: 3_000 });
  chat.call("GetSettings").catch(cause => (error = cause));
  for (await nextTurn(); !error && Date.now() <= endMs; await nextTurn()) {
    if (Date.now() % intervalMs === 0) parts.enqueue(Uint8Array.of(32));
    await nextTurn();
    vi.advanceTimersByTime(1_000);
  }
  assert.deepEqual([error?.code, Date.now()], ["deadline_exceeded", endMs]);
});

test.each([
  [4_000, 7_000],
  [9_000, 40_000],
  [20_000, 130_000],
])("a stream waits %i ms for the acknowledgement of %i bytes", async (endMs, bytes) => {
  const [chat, stream] = await begin();
  useFakeTimers();
  stream.welcome(0, 0);
  chat.send("team", text("a".repeat(bytes))).catch(() => {});
  while (stream.readyState === Stream.OPEN) vi.advanceTimersByTime(1_000);
  chat.close();
  assert.equal(Date.now(), endMs);
});

test("a large call gets the time to leave on a slow uplink, also after unresponsive nodes", async () => {
  useFakeTimers();
  vi.stubGlobal(
    "fetch",
    (url: URL, { signal }: Request) =>
      new Promise((resolve, reject) => {
        signal.onabort = () => reject(signal.reason);
        if (url.pathname.endsWith("/GetServerInfo")) resolve(respond({}));
        if (url.host === "c") setTimeout(resolve, 7_500, respond({}));
      }),
  );
  const chat = create({ endpoints: ["http://a", "http://b", "http://c"], stream: false });
  let result: unknown;
  chat
    .call("EditMessage", { content: text("a".repeat(60_000)) })
    .catch(error => error)
    .then(end => (result = end));
  for (await nextTurn(); !result; await nextTurn()) vi.advanceTimersByTime(500);
  assert.deepEqual(result, {});
});

test("an aborted send is not repeated after a reconnect", async () => {
  const [chat, stream] = await begin();
  stream.welcome(0, 0);
  const controller = new AbortController();
  const sent = chat.send("team", text("one"), { signal: controller.signal });
  stream.drop();
  controller.abort();
  await assert.rejects(sent, { reason: "CLOSED" });
  const second = await opened(1);
  second.welcome(0, 0);
  assert.deepEqual(second.sends, []);
  chat.close();
});

test("unacknowledged sends are repeated in order under the same id after a reconnect", async () => {
  const [chat, stream] = await begin();
  const sent = ["1", "2", "3"].map(body => chat.send("group", text(body)));
  stream.welcome(0, 0);
  const ids = stream.sends.map(send => send.client_message_id);
  assert.equal(new Set(ids).size, 3);
  stream.receive({ send_ack: { request_id: 2, seq: 5 } });
  assert.equal((await sent[1]!).seq, 5);
  stream.drop();
  const second = await opened(1);
  second.welcome(0, 0);
  assert.deepEqual(
    second.sends.map(send => send.client_message_id),
    [ids[0], ids[2]],
  );
  chat.close();
  await assert.rejects(sent[0]!, { reason: "CLOSED" });
  await assert.rejects(sent[2]!, { reason: "CLOSED" });
  await assert.rejects(chat.send("group", text("4")), { reason: "CLOSED" });
});

test("rate-limited send delays only later sends of its conversation", async () => {
  const [chat, stream] = await begin();
  stream.welcome(0, 0, 1);
  const sent = ["a", "a", "b"].map(id => chat.send(id, text("hello")));
  const order = () => stream.sends.map(send => send.request_id);
  assert.deepEqual(order(), [1]);
  const busy = { code: 8, reason: "RATE_LIMITED", metadata: { limit: "sends_per_s" }, retry_delay_ms: 50 };
  stream.receive({ error: { request_id: 1, ...busy } });
  await until(() => order().length === 2);
  assert.deepEqual(order(), [1, 3]);
  stream.receive({ send_ack: { request_id: 3 } });
  await until(() => order().length === 3);
  stream.receive({ send_ack: { request_id: 1 } });
  stream.receive({ error: { request_id: 2, code: 7, reason: "MUTED", message: "no" } });
  assert.deepEqual(order(), [1, 3, 1, 2]);
  await assert.rejects(sent[1]!, { code: "permission_denied", reason: "MUTED", isTransient: false });
  chat.close();
});

test("later send waits for the answer to a repeated one", async () => {
  const [chat, stream] = await begin();
  stream.welcome(0, 0);
  const first = chat.send("a", text("first"));
  const order = () => stream.sends.map(send => send.request_id);
  stream.receive({ error: { request_id: 1, code: 8, reason: "RATE_LIMITED", retry_delay_ms: 10 } });
  await until(() => order().length === 2);
  const second = chat.send("a", text("second"));
  assert.deepEqual(order(), [1, 1]);
  stream.receive({ send_ack: { request_id: 1 } });
  assert.deepEqual(order(), [1, 1, 2]);
  stream.receive({ send_ack: { request_id: 2 } });
  await Promise.all([first, second]);
  chat.close();
});

test("invalid message does not affect other sends", async () => {
  const [chat, stream] = await begin();
  stream.welcome(0, 0);
  const sent = ["Hello" as never, text("Hello"), text("cut \uD83D")].map(content =>
    chat.send("group", content),
  );
  assert.equal(stream.sends[2]!.content!.text, "cut \uFFFD");
  stream.receive({ error: { request_id: 1, code: 3, reason: "INVALID_REQUEST" } });
  stream.receive({ send_ack: { request_id: 2, seq: 1 } });
  await assert.rejects(sent[0]!, { code: "invalid_argument" });
  assert.equal((await sent[1]!).seq, 1);
  await assert.rejects(chat.send("group", { number: 1n } as never), TypeError);
  chat.close();
  await assert.rejects(sent[2]!, { reason: "CLOSED" });
});

test("client reconnects after errors that allow a retry and stops after any other", async () => {
  const [chat] = await begin();
  const ends: ((stream: Stream) => void)[] = [
    stream => stream.fail(14, { reason: "NEW_REASON", retry_delay_ms: 10 }),
    stream => stream.fail(16, { reason: "TOKEN_EXPIRED" }),
    // The key of the token was replaced while the device slept.
    stream => stream.fail(16, { reason: "CREDENTIAL_INVALID" }),
    stream => stream.drop(),
    stream => stream.fail(14, { reason: "NEW_REASON" }),
  ];
  for (const [index, end] of ends.entries()) end(await opened(index));
  await assert.rejects(entries(chat, 1), { code: "unavailable", reason: "NEW_REASON" });
  assert.equal(streams.length, ends.length);
});

test("frames of unknown kinds are ignored", async () => {
  const [chat, stream] = await begin({ cursor: 0, app: "acme/2" });
  assert.match(stream.said[0]!.hello!.client!, /^acme\/2 carillon-js\//);
  for (const frame of [{}, { invented_later: { conversation_id: "group" } } as ServerFrame])
    stream.receive(frame);
  stream.welcome(0, 0);
  for (const frame of [{}, { invented_later: { conversation_id: "group" } } as ServerFrame])
    stream.receive(frame);
  stream.deliver(1);
  const seen = [];
  for await (const { type } of chat) if (seen.push(type) && type === "message") break;
  assert.deepEqual(seen, ["connected", "caught_up", "message"]);
  chat.close();
});

test("an inbox entry of an unknown kind is no message", async () => {
  const [chat, stream] = await begin({ cursor: 0 });
  stream.welcome(0, 0);
  stream.receive({ inbox_entry: { inbox_seq: 1, invented_later: {} } } as ServerFrame);
  stream.deliver(2);
  assert.deepEqual(await entries(chat, 1), [2]);
  chat.close();
});

test("each stream with the feature push learns that the user is inactive", async () => {
  const [chat] = await begin();
  chat.setActive(false);
  for (const [index, features] of [["push"], [], ["push"]].entries()) {
    const stream = await opened(index);
    stream.receive({ welcome: { heartbeat_interval_ms: 60_000, limits: {}, features } });
    assert.deepEqual(
      stream.said.flatMap(frame => frame.activity ?? []),
      features.map(() => ({ active: false })),
    );
    stream.drop();
  }
  chat.close();
});

test("retries have the time of the first attempt by the cluster's clock", async () => {
  const [chat, stream] = await begin();
  const hourMs = 3_600_000,
    began = Date.now();
  const sent = chat.send("group", text("hello"), {
    client_message_id: "m1",
    first_attempt_ms: began - hourMs,
  });
  const limits = { sends_in_flight_max: 9 };
  stream.receive({
    welcome: { heartbeat_interval_ms: 60_000, limits, server_time_ms: Date.now() + 5 * hourMs },
  });
  const ahead = stream.sends[0]!.first_attempt_ms! - (began - hourMs);
  assert.ok(Math.abs(ahead - 5 * hourMs) < 60_000, `${ahead} ms`);
  stream.receive({ error: { request_id: 1, code: 9, reason: "RETRY_TOO_OLD" } });
  await assert.rejects(sent, { reason: "RETRY_TOO_OLD", isTransient: false });
  chat.close();
});

test("client leaves an unresponsive node while a send is pending", async () => {
  const [chat, stream] = await begin();
  stream.welcome(0, 0);
  const sent = chat.send("group", text("hello"));
  const second = await opened(1);
  assert.ok(
    stream.said.some(frame => frame.heartbeat),
    "the client sent no heartbeat",
  );
  second.welcome(0, 0);
  second.receive({ send_ack: { request_id: 1, seq: 9 } });
  assert.equal((await sent).seq, 9);
  chat.close();
});

test("client retries until it gets a valid token", async () => {
  const tokens = [() => "Internal Server Error", async () => assert.fail("away"), () => "good.token\n"];
  const [chat, stream] = await begin({ token: () => tokens.shift()!() });
  assert.equal(stream.protocols[1], "bearer.good.token");
  chat.close();
});

test("call names its user beside the token, so that a node rejects the token of another user", async () => {
  let headers: Record<string, string> = {};
  answer = (_name, _request, sent) => ((headers = sent), [200, {}]);
  await create({ token: () => "of.bob", stream: false }).call("GetSettings");
  assert.deepEqual([headers.authorization, headers["carillon-user"]], ["Bearer of.bob", "alice"]);
});

test("late reader gets the latest presence of each user and the number of skipped room messages", async () => {
  const [chat, stream] = await begin();
  stream.welcome(0, 0);
  chat.watch({ conversation_ids: ["room"] });
  const sent = chat.send("group", text("hello"));
  const conversations = [{ conversation_id: "room", kind: "CONVERSATION_KIND_ROOM" as const }];
  stream.receive({ watch_ack: { request_id: 1, conversations } });
  stream.receive({ timeline_head: { conversation_id: "room" } });
  stream.receive({ send_ack: { request_id: 2, seq: 1 } });
  await sent;
  for (let user = 0; user < 200; user++)
    stream.receive({ presence: { user_id: `user-${user}`, online: true } });
  stream.receive({ presence: { user_id: "user-7" } });
  for (let seq = 1; seq <= 2_000; seq++) {
    stream.receive({ timeline_message: { conversation_id: "room", seq } });
  }
  const seen: { type: string; data: any }[] = [];
  for await (const event of chat) if (seen.push(event) && event.type === "room_messages_skipped") break;
  const of = (type: string) => seen.filter(event => event.type === type).map(event => event.data);
  assert.equal(of("connected").length, 1);
  assert.deepEqual(of("watch_ack")[0].conversations, conversations);
  assert.equal(of("presence").length, 200);
  assert.ok(!of("presence").at(-1).online);
  assert.equal(of("timeline_message").length + of("room_messages_skipped")[0].skipped_count, 2_000);
  assert.equal(of("timeline_message").at(-1).seq, 2_000);
  chat.close();
});

test("call tries other nodes after errors that allow a retry, but not after any other", async () => {
  const [chat] = await begin();
  const asked = [];
  const info = { type: "google.rpc.ErrorInfo", debug: { reason: "NO_LEADER", metadata: {} } };
  const retry = { type: "google.rpc.RetryInfo", debug: { retry_delay: "0.01s" } };
  const failures: ReturnType<Answer>[] = [
    [502, { code: "unknown" }],
    [503, { code: "unavailable", details: [info, retry] }],
  ];
  answer = name => failures[asked.push(name) - 1] ?? [200, { unread_total: 1 }];
  assert.deepEqual(await chat.call("ListConversations"), { unread_total: 1 });
  answer = name => (asked.push(name), [503, { code: "unavailable", details: [info] }]);
  await assert.rejects(chat.call("ListMessages"), { code: "unavailable", reason: "NO_LEADER" });
  assert.equal(asked.length, 4);
  chat.close();
});

test("entries of a large group arrive in order, without those that the user may not see", async () => {
  const [chat, stream] = await begin();
  stream.welcome(0, 0);
  stream.receive({ timeline_head: { conversation_id: "large", last_seq: 4 } });
  // Pages have at most two entries.
  const visible = [250, 251, 253, 256];
  answer = (_, request) => {
    const found = visible.filter(seq => request.seqs.seqs.includes(seq)).map(seq => ({ seq }));
    const more = found.length > 2 && { next_page_token: "more" };
    return [200, { messages: found.slice(0, 2), first_seq: 120, last_seq: 259, ...more }];
  };
  for (const seq of [5, 259]) stream.receive({ timeline_message: { conversation_id: "large", seq } });
  const seen = [];
  for await (const { type, data } of chat) {
    if (type === "timeline_message" && seen.push(data.seq) && data.seq === 259) break;
  }
  assert.deepEqual(seen, [5, ...visible, 259]);
  chat.close();
});

const welcomeWith = (stream: Stream, features: string[]) =>
  stream.receive({
    welcome: {
      heartbeat_interval_ms: 60_000,
      limits: { sends_in_flight_max: 1 },
      history_generation: "new",
      features,
    },
  });

test("live messages are requested only from a node that has them, and move no cursor", async () => {
  const [chat, old] = await begin();
  chat.watch({ conversation_ids: ["team"], live_messages: true });
  welcomeWith(old, []);
  assert.deepEqual(old.said.at(-1)!.watch, { conversation_ids: ["team"], user_ids: [] });
  old.drop();
  const stream = await opened(1);
  welcomeWith(stream, ["live_messages"]);
  assert.equal(stream.said.at(-1)!.watch!.live_messages, true);
  stream.receive({ live_message: { seq: 1 } });
  stream.deliver(1);
  const types = [];
  for await (const { type } of chat) {
    if (type.endsWith("message")) types.push(type);
    if (type === "message") break;
  }
  assert.deepEqual(types, ["live_message", "message"]);
  chat.close();
});

test("a read mark is a frame if the stream can take it, and else a call", async () => {
  const [chat, stream] = await begin();
  const called: number[] = [];
  answer = (_, { read_seq }) => (called.push(read_seq), [200, { read_seq }]);
  const mark = (read_seq: number, generation?: string) => chat.markRead({ read_seq }, generation);
  await mark(1);
  welcomeWith(stream, ["mark_read_frame"]);
  const [stored, rejected, lost] = [mark(2), mark(3), mark(4)];
  const ids = stream.said.filter(frame => frame.mark_read).map(frame => frame.request_id);
  stream.receive({ mark_read_ack: { request_id: ids[0], read_seq: 2, unread: 7 } });
  assert.equal((await stored).unread, 7);
  stream.receive({ error: { request_id: ids[1], code: 14 } });
  await rejected;
  await mark(5, "old");
  stream.drop();
  await lost;
  const old = await opened(1);
  welcomeWith(old, []);
  await mark(6);
  assert.deepEqual(called, [1, 3, 5, 4, 6]);
  assert.equal([...stream.said, ...old.said].filter(frame => frame.mark_read).length, 3);
  chat.close();
});

test("watch is retried, and renewed after a reconnect with the last accepted lists", async () => {
  const [chat, stream] = await begin();
  const watched = ({ said }: Stream) =>
    said.filter(frame => frame.watch).map(frame => frame.watch!.conversation_ids);
  chat.watch({ conversation_ids: ["team"] });
  stream.welcome(0, 0);
  stream.receive({ error: { request_id: 1, code: 8, reason: "RATE_LIMITED", retry_delay_ms: 10 } });
  await until(() => watched(stream).length === 2);
  stream.receive({ watch_ack: { request_id: 2 } });
  chat.watch({ conversation_ids: ["a b"] });
  stream.receive({ error: { request_id: 3, code: 3, reason: "INVALID_ID" } });
  assert.deepEqual(watched(stream), [["team"], ["team"], ["a b"]]);
  for await (const { type, data } of chat) {
    if (type !== "error") continue;
    assert.equal(data.reason, "INVALID_ID");
    break;
  }
  stream.drop();
  const second = await opened(1);
  second.welcome(0, 0);
  assert.deepEqual(watched(second), [["team"]]);
  chat.close();
});

test("late reader gets changes in order, and then the revision that it has missed", async () => {
  const [chat, stream] = await begin();
  stream.welcome(0, 0);
  for (let revision = 1; revision <= 2_000; revision++) {
    const frame = { conversation_id: "team", after_revision: revision - 1, revision, messages: [{ seq: 1 }] };
    stream.receive({ messages_updated: frame });
  }
  const seen = [];
  for await (const { type, data } of chat) {
    if (type === "messages_updated" && seen.push(data) && data.revision === 2_000) break;
  }
  assert.deepEqual(seen.pop(), { conversation_id: "team", after_revision: 2_000, revision: 2_000 });
  assert.ok(seen.length < 1_024 && seen.every((frame, at) => frame.revision === at + 1));
  chat.close();
});

test("upload returns the media of an attachment, or tells whether to retry", async () => {
  const [chat] = await begin();
  const file = new File(["12345"], "a.png", { type: "image/png" });
  const statuses = [200, 503, 403];
  answer = (name, request) => {
    if (name === "GetServerInfo") return [200, {}];
    if (name === "CreateUpload")
      return [200, { url: "media:1", upload_url: "http://store/put", method: "PUT" }];
    assert.equal(request, file);
    return [statuses.shift()!];
  };
  assert.deepEqual(await chat.upload(file), {
    url: "media:1",
    name: "a.png",
    mime_type: "image/png",
    size_bytes: 5,
  });
  await assert.rejects(chat.upload(file), { isTransient: true });
  await assert.rejects(chat.upload(file), { isTransient: false });
  chat.close();
});

const limits = { sends_in_flight_max: 256 };

test("clients try the endpoints in any order, so those of a lost node go to all others", async () => {
  const endpoints = ["http://a", "http://b", "http://c"];
  const orders = new Set();
  useFakeTimers();
  for (let client = 0; client < 200; client++) {
    const chat = create({ endpoints, preferFirst: false });
    await vi.advanceTimersByTimeAsync(0);
    await waitAfter(stream => (stream.welcome(0, 0), stream.drop()));
    orders.add(streams.splice(0).reduce((order, stream) => order + stream.url.host, ""));
    chat.close();
  }
  assert.deepEqual([...orders].sort(), ["ab", "ac", "ba", "bc", "ca", "cb"]);
});

/** Starts a client with fake timers, whose random numbers are all `random`. Its first stream has a welcome. */
async function beginWithRandom(random: number) {
  useFakeTimers();
  vi.spyOn(Math, "random").mockReturnValue(random);
  const chat = create();
  await vi.advanceTimersByTimeAsync(0);
  streams[0]!.welcome(0, 0);
  await vi.advanceTimersByTimeAsync(10_000);
  return chat;
}

/** Ends the newest stream. Returns the milliseconds until the client opens the next one. */
async function waitAfter(end: (stream: Stream) => unknown) {
  const [count, began] = [streams.length, Date.now()];
  await end(streams.at(-1)!);
  await vi.advanceTimersByTimeAsync(0);
  while (streams.length === count) await vi.advanceTimersToNextTimerAsync();
  assert.equal(streams[count - 1]!.readyState, 3, "the previous attempt is still open");
  return streams[count]!.createdAt - began;
}

const drop = (stream: Stream) => stream.drop();
const sendAway = (stream: Stream) => stream.receive({ disconnect: { reason: "DRAINING" } });

test.each([
  [0, "40000", 0],
  [0.25, "40000", 10_000],
  [0.5, "3600000", 30_000],
  [0.5, "soon", 25],
  [0.5, "-1", 25],
])(
  "with the random number %d, a spread of %s ms delays the next attempt by %d ms",
  async (random, spread, ms) => {
    const chat = await beginWithRandom(random);
    await waitAfter(drop);
    assert.equal(await waitAfter(stream => stream.turnAway(spread)), ms);
    chat.close();
  },
);

test("a client asks a node that has turned it away once more, and then the next one", async () => {
  const chat = await beginWithRandom(0.5);
  await waitAfter(drop);
  for (let attempt = 0; attempt < 3; attempt++) await waitAfter(stream => stream.turnAway("1000"));
  await waitAfter(drop);
  const urls = streams.slice(1).map(stream => String(stream.url));
  const stayed = urls.slice(1).map((url, index) => url === urls[index]);
  assert.deepEqual(stayed, [true, false, true, false]);
  chat.close();
});

test("a send, a watch or activity does not shorten the wait of a client that is turned away", async () => {
  const chat = await beginWithRandom(0.5);
  await waitAfter(drop);
  const waitMs = await waitAfter(async stream => {
    stream.turnAway("20000");
    await nextTurn();
    chat.send("team", text("one")).catch(() => {});
    chat.watch({ user_ids: ["bob"] });
    chat.setActive(false);
  });
  assert.equal(waitMs, 10_000);
  chat.close();
});

test("the backoff between rounds has full jitter, and starts over when a node turns the client away", async () => {
  const chat = await beginWithRandom(0.2);
  await waitAfter(drop);
  const waits = [];
  for (let attempt = 0; attempt < 16; attempt++) waits.push(await waitAfter(drop));
  assert.deepEqual(
    waits,
    [20, 40, 80, 160, 320, 640, 1_000, 1_000].flatMap(afterRound => [10, afterRound]),
  );
  await waitAfter(stream => stream.turnAway("1000"));
  assert.deepEqual([await waitAfter(drop), await waitAfter(drop)], [10, 20]);
  chat.close();
});

test("a retry delay without a spread applies once all endpoints have failed, with jitter", async () => {
  const chat = await beginWithRandom(0.5);
  await waitAfter(drop);
  assert.deepEqual([await waitAfter(stream => stream.turnAway()), await waitAfter(drop)], [25, 3_000]);
  assert.deepEqual([await waitAfter(drop), await waitAfter(drop)], [25, 100]);
  chat.close();
});

test("an attempt without a welcome is closed before the next one", async () => {
  const chat = await beginWithRandom(0);
  await waitAfter(drop);
  assert.equal(await waitAfter(() => {}), 3_000);
  chat.close();
});

test("a handover begins at once, outlasts rejections, and is a disconnect only if it takes long", async () => {
  const chat = await beginWithRandom(0.5);
  const seen: string[] = [];
  (async () => {
    for await (const { type, data } of chat) if (type === "disconnected") seen.push(data.reason);
  })();
  assert.equal(await waitAfter(sendAway), 0);
  await waitAfter(stream => stream.turnAway("2000"));
  assert.deepEqual(seen, []);
  await waitAfter(stream => stream.turnAway("40000"));
  assert.deepEqual(seen, ["OVERLOADED"]);
  await waitAfter(stream => (stream.welcome(0, 0), stream.drop()));
  assert.deepEqual(
    streams.map(stream => stream.said[0]!.hello!.handover),
    [false, true, true, true, false],
  );
  chat.close();
});

test("DRAINING before a welcome counts as a failed attempt", async () => {
  const chat = await beginWithRandom(0.2);
  assert.deepEqual(
    [await waitAfter(sendAway), await waitAfter(sendAway), await waitAfter(sendAway)],
    [0, 10, 20],
  );
  chat.close();
});

test("one Sync runs at a time, and none is repeated without a stream", async () => {
  const chat = await beginWithRandom(0.5);
  let [calls, running, runningMax] = [0, 0, 0];
  vi.stubGlobal("fetch", async () => {
    calls++;
    runningMax = Math.max(runningMax, ++running);
    await new Promise(resolve => setTimeout(resolve, 1_000));
    running--;
    throw new Error("no connection");
  });
  for (let stream = 0; stream < 3; stream++) {
    await waitAfter(drop);
    streams.at(-1)!.welcome(0, 5);
  }
  await waitAfter(drop);
  streams.at(-1)!.turnAway("60000");
  // The running call ends within its 10 s.
  await vi.advanceTimersByTimeAsync(12_000);
  const callsBefore = calls;
  await vi.advanceTimersByTimeAsync(15_000);
  assert.deepEqual([calls, runningMax], [callsBefore, 1]);
  await waitAfter(() => {});
  streams.at(-1)!.welcome(0, 5);
  await vi.advanceTimersByTimeAsync(0);
  assert.equal(calls, callsBefore + 1);
  chat.close();
});

test("a redirect keeps TLS, the sends and the configured endpoints, and is no disconnect", async () => {
  const [chat, stream] = await begin({ endpoints: ["https://a/chat"], zone: "west" });
  stream.welcome(0, 0);
  const sent = chat.send("team", text("one"));
  stream.receive({ disconnect: { reason: "DRAINING", next_node: { web_address: "c:7800" } } });
  const second = await opened(1);
  assert.equal(String(second.url), "wss://c:7800/carillon.v1.Chat/Connect");
  second.drop();
  const third = await opened(2);
  const { zone, handover } = third.said[0]!.hello!;
  assert.deepEqual([third.url.host, zone, handover], ["a", "west", true]);
  third.welcome(0, 0);
  third.receive({ send_ack: { request_id: third.sends[0]!.request_id, seq: 1 } });
  assert.equal((await sent).seq, 1);
  const seen = [];
  for await (const { type } of chat) {
    seen.push(type);
    if (type === "caught_up") break;
  }
  assert.deepEqual(seen, ["connected", "caught_up"]);
  chat.close();
});

test("client measures once, and tries a learned node when its endpoints fail", async () => {
  const [chat, stream] = await begin({ endpoints: ["http://a"] });
  let calls = 0;
  answer = () => (calls++, [200, {}]);
  const nodes = [{ web_address: "c:7800", zone: "west", measure: true }];
  const reportedZone = async (open: Stream) => {
    open.receive({ welcome: { heartbeat_interval_ms: 60_000, limits, nodes } });
    const frame = await until(() => open.said.find(frame => frame.round_trips));
    return frame.round_trips!.zones![0]!.zone;
  };
  assert.equal(await reportedZone(stream), "west");
  stream.drop();
  const second = await opened(1);
  assert.equal(second.url.host, "c:7800");
  assert.deepEqual([await reportedZone(second), calls], ["west", 2]);
  chat.close();
});

test("replaced device does not reconnect", async () => {
  const [chat, stream] = await begin({ token: () => "secret" });
  assert.deepEqual(stream.protocols, ["carillon.v1.json", "bearer.secret"]);
  stream.welcome(0, 0);
  stream.receive({ disconnect: { reason: "REPLACED", message: "the same device came" } });
  await assert.rejects(entries(chat, 1), { reason: "REPLACED" });
  assert.equal(streams.length, 1);
});

test("client without a WebSocket is not created", () => {
  vi.stubGlobal("WebSocket", undefined);
  assert.throws(create, /needs Node\.js 26/);
});

test("direct conversation id has both users in byte order", () => {
  assert.equal(direct("bob", "alice"), "direct:alice,bob");
  assert.equal(direct("auth0|5f7", "Zoe:1"), "direct:Zoe:1,auth0|5f7");
  assert.equal(direct("alice", "alice"), "direct:alice,alice");
});
