// The work of a chat follows what changes. These tests count it; benchmark/room.ts measures the time.
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { Connection } from "../src/connection/connection.ts";
import { openFeed } from "../src/feed.ts";
import { randomId } from "../src/ids.ts";
import { openChat, type ChatOptions, type Store } from "../src/index.ts";
import { deviceOf } from "../src/internals.ts";
import { memoryStore } from "../src/memory.ts";
import { openConversation, openPins } from "../src/messenger/index.ts";
import { startCluster, type Cluster } from "./support/cluster.ts";
import { until } from "./support/until.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 120_000 });
const POLL = { timeout: 60_000 };

let cluster: Cluster;
beforeAll(async () => void (cluster = await startCluster()));
afterAll(() => cluster?.stop());
afterEach(() => void vi.restoreAllMocks());

/** Opens a new user's chat. `work` counts the use of its store, whose transactions wait for `gate`. */
async function open(limits?: ChatOptions["limits"]) {
  const inner = memoryStore();
  const work = { transactions: 0, readBytes: 0, gate: Promise.resolve() };
  const count = <Value>(value: Value) => ((work.readBytes += JSON.stringify(value ?? 0).length), value);
  const store: Store = {
    ...inner,
    async transaction(mode, run) {
      work.transactions++;
      await work.gate;
      return inner.transaction(mode, one =>
        run({
          ...one,
          get: async key => count(await one.get<any>(key)),
          scan: async (...args) => count(await one.scan<any>(...args)),
        }),
      );
    },
  };
  const chat = await openChat({ endpoints: [cluster.endpoint], user: randomId(), store, limits });
  onTestFinished(async () => void (await chat.close()));
  return { chat, work };
}

/** Sends `count` messages, and returns the last `seq`. */
async function say(user: string, id: string, count: number, text = "Goal!") {
  const writer = new Connection({ endpoints: [cluster.endpoint], user });
  const acks = await Promise.all(Array.from({ length: count }, () => writer.send(id, { text })));
  writer.close();
  return Math.max(...acks.map(ack => ack.seq!));
}

async function enterRoom(limits?: ChatOptions["limits"]) {
  const request = { request_id: randomId(), name: "Live", kind: "CONVERSATION_KIND_ROOM" } as const;
  const id = (await cluster.as("host")("CreateConversation", request)).conversation!.conversation_id!;
  const { chat, work } = await open(limits);
  const timeline = chat.timeline(id);
  const shows = (seq: number) => until(timeline, ({ items }) => items.at(-1)?.seq === seq);
  await shows(await say("host", id, 1));
  await shows(await say("host", id, 1));
  return { id, chat, work, timeline, shows };
}

test("the messages of 100 users share transactions when the store is slow", async () => {
  const { id, work, shows } = await enterRoom();
  let release!: () => void;
  work.gate = new Promise(resolve => (release = resolve));
  work.transactions = 0;
  const request = { conversation_id: id, client_message_id: "1", content: { text: "Goal!" } };
  const acks = await Promise.all(
    Array.from({ length: 100 }, (_, index) => cluster.as(`fan-${index}`)("SendMessage", request)),
  );
  release();
  const { items } = await shows(Math.max(...acks.map(ack => ack.seq!)));
  expect(items.filter(item => item.sender.startsWith("fan-"))).toHaveLength(100);
  expect(work.transactions).toBeLessThan(30);
});

test("a device that is far behind shows the newest messages, and loads the others on demand", async () => {
  const { id, work, timeline, shows } = await enterRoom();
  let release!: () => void;
  work.gate = new Promise(resolve => (release = resolve));
  let lastSeq = 0;
  for (let round = 0; round < 4; round++) lastSeq = await say("host", id, 100);
  release();
  expect((await shows(lastSeq)).items.length).toBeLessThan(300);
  while (timeline.getSnapshot().hasOlder) await timeline.loadOlder();
  expect(timeline.getSnapshot().items.filter(item => item.content)).toHaveLength(402);
});

test("a new message and a reaction do not read the window again", async () => {
  const { id, work, timeline, shows } = await enterRoom();
  for (const count of [100, 100]) await shows(await say("host", id, count, "x".repeat(2_000)));
  const { items } = await shows(await say("host", id, 1));
  work.readBytes = 0;
  await shows(await say("host", id, 1));
  await cluster.as("host")("AddReaction", { conversation_id: id, seq: items[10]!.seq, reaction: "👍" });
  await until(timeline, ({ items }) => items[10]!.reactions.length);
  expect(work.readBytes).toBeLessThan(50_000);
});

test("new messages do not push a kept message out of the window", async () => {
  const { id, timeline, shows } = await enterRoom({ windowItemsMax: 20 });
  const { seq } = timeline.getSnapshot().items.at(-1)!;
  timeline.keep(seq);
  const lastSeq = await say("host", id, 60);
  const { items } = await until(timeline, ({ hasNewer }) => hasNewer);
  expect(items.map(item => item.seq)).toContain(seq);
  await timeline.jumpTo();
  await shows(lastSeq);
});

test("an open room does not grow the store without end", async () => {
  const { id, chat, shows } = await enterRoom({ storeMessagesMax: 10, windowItemsMax: 20 });
  for (let round = 0; round < 3; round++) await shows(await say("host", id, 80));
  const oldest = () => deviceOf(chat).read(records => records.messages(id, 0, 20));
  await expect.poll(() => say("host", id, 1).then(oldest), POLL).toEqual([]);
  expect((await shows(await say("host", id, 1))).items).toHaveLength(20);
});

test("a room's view follows the number of participants", async () => {
  const { id, chat } = await enterRoom();
  const room = openConversation(chat, id);
  await until(room, ({ value }) => value?.participant_count === 1);
  await until((await open()).chat.timeline(id), ({ loading }) => !loading);
  await until(room, ({ value }) => value?.participant_count === 2);
});

test("the pins follow a message that another user pins and unpins", async () => {
  const { id, chat } = await enterRoom();
  const pins = openPins(chat, id);
  const target = { conversation_id: id, seq: await say("host", id, 1) };
  await until(pins, ({ value }) => value);
  await cluster.as("host")("PinMessage", target);
  await until(pins, ({ value }) => value?.items.length === 1);
  await cluster.as("host")("UnpinMessage", target);
  await until(pins, ({ value }) => value?.items.length === 0);
});

test("a long outbox is sent once and in order, without reading it for each message", async () => {
  const { chat, work } = await open();
  const texts = Array.from({ length: 100 }, (_, index) => `${index}`.padEnd(1_000, "x"));
  await chat.suspend();
  for (const text of texts) await chat.timeline("@bob").send(text);
  work.readBytes = work.transactions = 0;
  chat.resume();
  const stored = async () => {
    const { messages = [] } = await cluster.as(chat.user)("ListMessages", {
      conversation_id: "@bob",
      after_seq: 0,
      page_size: 500,
    });
    return messages.map(message => message.content?.text);
  };
  await expect.poll(stored, { ...POLL, interval: 500 }).toEqual(texts);
  expect(work.readBytes / texts.length).toBeLessThan(50_000);
  expect(work.transactions / texts.length).toBeLessThan(7);
});

test("an open feed transfers only the posts that have changed", async () => {
  const { chat } = await open();
  const conversation_id = `posts:${chat.user}`;
  for (const count of [1, 99]) await say(chat.user, conversation_id, count, "x".repeat(1_000));
  const feed = openFeed(chat);
  await until(feed, ({ items }) => items.length === 50);
  await feed.loadOlder();
  const { fetch } = globalThis;
  const sizes: number[] = [];
  vi.spyOn(globalThis, "fetch").mockImplementation(async (url, request) => {
    const response = await fetch(url, request);
    sizes.push(String(request?.body).length + (await response.clone().text()).length);
    return response;
  });
  await chat.call("EditMessage", { conversation_id, seq: 40, content: { text: "edited" } });
  await chat.call("DeleteMessage", { conversation_id, seq: 70 });
  await feed.post("new");
  expect(Math.max(...sizes)).toBeLessThan(5_000);
  const { messages = [] } = await chat.call("ListFeed", { page_size: 100 });
  const shown = feed.getSnapshot().items.map(item => [item.seq, item.text]);
  expect(shown).toEqual(messages.map(message => [message.seq, message.content!.text]));
});
