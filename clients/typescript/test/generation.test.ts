// A chat whose cluster is rewound. The stream and the calls are simulated.
import { afterEach, expect, test, vi } from "vitest";
import type { ClientFrame, Message, ServerFrame } from "../src/contract.ts";
import { memoryStore, openChat, type TimelineSnapshot } from "../src/index.ts";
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

test("a new history generation replaces the messages, and keeps the unsent ones", async () => {
  let cluster = history("old", "lost 1", "lost 2");
  let isUp = true;
  const { id } = cluster.conversation;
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
      setTimeout(() => (isUp ? this.onopen : this.onclose)?.());
    }
    close() {}
    receive(frame: ServerFrame) {
      setTimeout(() => this.onmessage?.({ data: JSON.stringify(frame) }));
    }
    send(json: string) {
      const { request_id, hello, send }: ClientFrame = JSON.parse(json);
      const { history_generation, conversation } = cluster;
      const limits = { sends_in_flight_max: 1 };
      if (hello) this.receive({ welcome: { heartbeat_interval_ms: 60_000, limits, history_generation } });
      if (!send) return;
      const { client_message_id, content } = send;
      sent.push(conversation.append({ sender_id: "alice", client_message_id, content }));
      this.receive({ send_ack: { request_id, seq: sent.at(-1)!.seq } });
    }
  }
  vi.stubGlobal("WebSocket", Stream);
  vi.stubGlobal("fetch", async (url: URL, { body }: { body: string }) => {
    const { history_generation, conversation } = cluster;
    calls.push(url.pathname.split("/").at(-1)!);
    const page = calls.at(-1) === "ListMessages" && conversation.list(JSON.parse(body), 50);
    return Response.json({ ...page, history_generation });
  });

  const chat = await openChat({ endpoints: ["http://node"], user: "alice", store: memoryStore() });
  const timeline = chat.timeline(id);
  const close = timeline.subscribe(() => {});
  await until(timeline, snapshot => texts(snapshot) === "lost 1,lost 2");
  isUp = false;
  streams.at(-1)!.receive({ disconnect: { reason: "HISTORY_CHANGED" } });
  await until(chat.status, ({ state }) => state === "offline");
  await timeline.delete(2);
  await timeline.markRead();
  await timeline.send("unsent", { replyTo: 1 });

  cluster = history("new", "new 1", "new 2", "new 3");
  isUp = true;
  await until(timeline, snapshot => texts(snapshot) === "new 1,new 2,new 3,unsent");
  expect(sent.map(message => message.content)).toEqual([{ text: "unsent" }]);
  expect(calls.filter(name => ["DeleteMessage", "MarkRead"].includes(name))).toEqual([]);
  close();
  await chat.close();
});
