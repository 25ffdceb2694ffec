// A chat whose cluster is rewound. The stream and the calls are simulated.
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import type { ClientFrame, Message, ServerFrame } from "../src/contract.ts";
import { openChat, type TimelineSnapshot } from "../src/index.ts";
import { memoryStore } from "../src/memory.ts";
import { SimulatedConversation } from "./support/conversation.ts";
import { until } from "./support/until.ts";

afterEach(() => void vi.unstubAllGlobals());

function history(history_generation: string, ...texts: string[]) {
  const conversation = new SimulatedConversation();
  for (const text of texts) conversation.append({ content: { text } });
  return { history_generation, conversation };
}

const texts = ({ items }: TimelineSnapshot) =>
  items.map(item => (item.seq ? item.text : `(${item.text})`)).join();

/** Opens a timeline with two messages. `calls` has the calls that took effect. */
async function begin() {
  const node = { cluster: history("old", "lost 1", "lost 2"), isUp: true, unanswered: "" };
  const { id } = node.cluster.conversation;
  const errors: Error[] = [];
  const calls: string[] = [];
  const sent: Message[] = [];
  const streams: Stream[] = [];
  class Stream {
    static OPEN = 1;
    readyState = 1;
    onopen?: () => void;
    onclose?: () => void;
    onmessage?: (event: { data: string }) => void;
    constructor() {
      streams.push(this);
      setTimeout(() => (node.isUp ? this.onopen : this.onclose)?.());
    }
    close() {}
    receive(frame: ServerFrame) {
      setTimeout(() => this.onmessage?.({ data: JSON.stringify(frame) }));
    }
    send(json: string) {
      const { request_id, hello, send }: ClientFrame = JSON.parse(json);
      const { history_generation, conversation } = node.cluster;
      const limits = { sends_in_flight_max: 1 };
      if (hello) this.receive({ welcome: { heartbeat_interval_ms: 60_000, limits, history_generation } });
      if (!send || !node.isUp) return;
      const { client_message_id, content } = send;
      sent.push(conversation.append({ sender_id: "alice", client_message_id, content }));
      this.receive({ send_ack: { request_id, seq: sent.at(-1)!.seq } });
    }
  }
  vi.stubGlobal("WebSocket", Stream);
  vi.stubGlobal(
    "fetch",
    async (url: URL, { body, headers }: { body: string; headers: Record<string, string> }) => {
      const { history_generation, conversation } = node.cluster;
      if (!node.isUp) throw new Error("no network");
      if ((headers["carillon-history-generation"] ?? history_generation) !== history_generation) {
        const details = [{ type: "google.rpc.ErrorInfo", debug: { reason: "HISTORY_CHANGED" } }];
        return Response.json({ details }, { status: 400 });
      }
      calls.push(url.pathname.split("/").at(-1)!);
      if (calls.at(-1) === node.unanswered) await new Promise(() => {});
      const page = calls.at(-1) === "ListMessages" && conversation.list(JSON.parse(body), 50);
      return Response.json({ ...page, history_generation });
    },
  );

  const onError = (error: Error) => errors.push(error);
  const chat = await openChat({ endpoints: ["http://node"], user: "alice", store: memoryStore(), onError });
  const timeline = chat.timeline(id);
  onTestFinished(timeline.subscribe(() => {}));
  onTestFinished(async () => void (await chat.close()));
  await until(timeline, snapshot => texts(snapshot) === "lost 1,lost 2");
  const receive = (frame: ServerFrame) => streams.at(-1)!.receive(frame);
  return { node, chat, timeline, calls, sent, errors, receive };
}

test("a new history generation replaces the messages, and keeps the unsent ones", async () => {
  const { node, chat, timeline, calls, sent, receive } = await begin();
  node.isUp = false;
  receive({ disconnect: { reason: "HISTORY_CHANGED" } });
  await until(chat.status, ({ state }) => state === "offline");
  await timeline.delete(2);
  await timeline.markRead();
  await timeline.send("unsent", { replyTo: 1 });

  node.cluster = history("new", "new 1", "new 2", "new 3");
  node.isUp = true;
  await until(timeline, snapshot => texts(snapshot) === "new 1,new 2,new 3,unsent");
  expect(sent.map(message => message.content)).toEqual([{ text: "unsent" }]);
  expect(calls.filter(name => ["DeleteMessage", "MarkRead"].includes(name))).toEqual([]);
});

test("a message does not wait for an unanswered read mark", async () => {
  const { node, timeline, calls, sent } = await begin();
  node.unanswered = "MarkRead";
  await timeline.markRead();
  await vi.waitFor(() => expect(calls).toContain("MarkRead"));
  await timeline.setDraft("");
  await timeline.send("reply");
  await vi.waitFor(() => expect(sent).toHaveLength(1));
});

test("a change that reaches a new history before the stream does is dropped without an error", async () => {
  const { node, chat, timeline, calls, errors } = await begin();
  node.isUp = false;
  await timeline.edit(2, "edited");
  await until(timeline, snapshot => texts(snapshot) === "lost 1,edited");
  node.cluster = history("new", "new 1", "new 2");
  node.isUp = true;
  await until(timeline, snapshot => texts(snapshot) === "lost 1,lost 2");
  await expect(chat.call("PinMessage", { seq: 1 })).rejects.toMatchObject({ reason: "HISTORY_CHANGED" });
  const reply = { conversation_id: "thread:1,team", content: { text: "reply" } };
  await expect(chat.call("SendMessage", reply)).rejects.toMatchObject({ reason: "HISTORY_CHANGED" });
  expect(calls).not.toContain("EditMessage");
  expect(errors).toEqual([]);
});

test("a reply in flight becomes an ordinary message in a new history", async () => {
  const { node, timeline, sent, receive } = await begin();
  node.isUp = false;
  await timeline.send("reply", { replyTo: 1 });
  await until(timeline, ({ items }) => items.at(-1)!.delivery.state === "sending");
  node.cluster = history("new", "new 1");
  node.isUp = true;
  receive({ disconnect: { reason: "HISTORY_CHANGED" } });
  await until(timeline, snapshot => texts(snapshot).startsWith("new 1,reply"));
  for (const { content } of sent) expect(content).toEqual({ text: "reply" });
});

test("a message shows at a position that was hidden before the cluster lost it", async () => {
  const { node, timeline, receive } = await begin();
  const { conversation } = node.cluster;
  const conversation_id = conversation.id;
  receive({ inbox_entry: { inbox_seq: 1, state: { conversation_id, hidden_through_seq: 5, last_seq: 5 } } });
  await until(timeline, snapshot => texts(snapshot) === "");
  conversation.entries.length = 0;
  receive({ inbox_entry: { inbox_seq: 2, state: { conversation_id } } });
  receive({ inbox_entry: { inbox_seq: 3, message: conversation.append({ content: { text: "new 1" } }) } });
  await until(timeline, snapshot => texts(snapshot) === "new 1");
});

test("the outbox repeats a change with its key until the key expires", async () => {
  const { timeline, errors } = await begin();
  vi.useFakeTimers({ toFake: ["Date"] });
  onTestFinished(() => void vi.useRealTimers());
  const keys: string[] = [];
  const fetchFromNode = fetch;
  vi.stubGlobal("fetch", async (url: URL, init: { headers: Record<string, string> }) => {
    if (url.pathname.endsWith("/GetServerInfo"))
      return Response.json({ features: ["idempotency_keys"], server_time_ms: Date.now() });
    const attempt = url.pathname.endsWith("/AddReaction") && keys.push(init.headers["idempotency-key"]!);
    if (attempt === 1) {
      // This ends the call, so the next attempt is the outbox's.
      vi.setSystemTime(Date.now() + 20_000);
      throw new Error("no network");
    }
    const details = [{ type: "google.rpc.ErrorInfo", debug: { reason: "IDEMPOTENCY_KEY_EXPIRED" } }];
    return attempt === 2 ? Response.json({ details }, { status: 400 }) : fetchFromNode(url, init);
  });
  await timeline.react(1, "+1");
  await vi.waitFor(() => expect(keys).toHaveLength(3), { timeout: 4_000 });
  expect(keys.map(key => key === keys[0])).toEqual([true, true, false]);
  expect(errors).toEqual([]);
});

test("a change that an earlier attempt has applied ends without an error", async () => {
  const { timeline, errors } = await begin();
  const reactions: string[] = [];
  const fetchFromNode = fetch;
  vi.stubGlobal("fetch", async (url: URL, init: RequestInit) => {
    const attempt = url.pathname.endsWith("/AddReaction") && reactions.push(url.pathname);
    const response = await fetchFromNode(url, init);
    const details = [{ type: "google.rpc.ErrorInfo", debug: { reason: "ALREADY_APPLIED" } }];
    return attempt === 1 ? Response.json({ code: "already_exists", details }, { status: 409 }) : response;
  });
  await timeline.react(1, "+1");
  await timeline.react(1, "-1");
  await vi.waitFor(() => expect(reactions).toHaveLength(2), { timeout: 4_000 });
  expect(errors).toEqual([]);
});
