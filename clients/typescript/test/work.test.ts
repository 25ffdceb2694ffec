// The work of a chat follows what changes. These tests count it; benchmark/room.ts measures the time.
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { Connection } from "../src/connection/connection.ts";
import { openFeed } from "../src/feed.ts";
import { randomId } from "../src/ids.ts";
import { openChat, type ChatOptions, type Store } from "../src/index.ts";
import { deviceOf } from "../src/internals.ts";
import { memoryStore } from "../src/memory.ts";
import { openContacts, openConversation, openMembers, openPins } from "../src/messenger/index.ts";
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

const numbered = (prefix: string, length: number) =>
  Array.from({ length }, (_, index) => prefix + `${index}`.padStart(3, "0"));

test("the members read only the pages that change, and stay equal to the cluster's list", async () => {
  const { chat } = await open();
  const owner = cluster.as("owner");
  const request = { request_id: randomId(), name: "Club", member_ids: [chat.user, ...numbered("m", 420)] };
  const conversation_id = (await owner("CreateConversation", request)).conversation!.conversation_id!;
  await owner("UpdateMember", { conversation_id, member_id: chat.user, role: "MEMBER_ROLE_ADMIN" });
  // These events would make the view read all pages.
  const lastSeq = await say("owner", conversation_id, 1);
  await until(chat.conversations(), ({ rows }) => rows[0]?.summary.state?.last_seq === lastSeq);
  const members = openMembers(chat, conversation_id);
  await until(members, ({ value }) => value);
  const call = vi.spyOn(chat, "call");
  /** Waits until the view equals the cluster's list. Returns the number of pages that it has read. */
  async function pagesRead() {
    const listed = await owner("ListMembers", { conversation_id, page_size: 500 });
    const shown = () => members.getSnapshot().value?.items.map(item => ({ ...item, profile: undefined }));
    await expect.poll(shown, POLL).toEqual(listed.members);
    return call.mock.calls.splice(0).filter(([method]) => method === "ListMembers").length;
  }
  while (members.getSnapshot().value?.hasMore) await members.loadMore();
  expect(await pagesRead()).toBe(4);

  await owner("UpdateMember", { conversation_id, member_id: "m250", mute_seconds: 600 });
  expect(await pagesRead()).toBe(2);
  // The first two are around the border of a page.
  for (const user of ["m098a", "m099a", "0", "zoe"]) {
    await owner("AddMembers", { conversation_id, member_ids: [user] });
    expect(await pagesRead()).toBeLessThanOrEqual(2);
  }
  // Both the call and its event cause a read.
  await chat.call("RemoveMembers", { conversation_id, member_ids: ["m350"] });
  expect(await pagesRead()).toBeLessThanOrEqual(4);

  await owner("RemoveMembers", { conversation_id, member_ids: numbered("m", 310).slice(90) });
  await pagesRead();
  await owner("AddMembers", { conversation_id, member_ids: numbered("m150-", 230) });
  await pagesRead();
  await owner("UpdateMember", { conversation_id, member_id: "m000", role: "MEMBER_ROLE_OWNER" });
  await pagesRead();
  await cluster.as("m000")("RemoveMembers", { conversation_id, member_ids: [chat.user] });
  await until(members, ({ value, error }) => error && !value);
});

test("the contacts read only the page that changes", async () => {
  const user = randomId();
  const phone = cluster.as(user);
  for (const user_id of numbered("c", 210)) await phone("BlockUser", { user_id });
  const chat = await openChat({ endpoints: [cluster.endpoint], user, store: memoryStore() });
  onTestFinished(async () => void (await chat.close()));
  const blocked = openContacts(chat, "blocked");
  await until(blocked, ({ value }) => value);
  while (blocked.getSnapshot().value?.hasMore) await blocked.loadMore();
  // After this change, no event of the login is left.
  await phone("UnblockUser", { user_id: "c000" });
  await until(blocked, ({ value }) => value?.items.length === 209);
  const call = vi.spyOn(chat, "call");
  await phone("UnblockUser", { user_id: "c205" });
  await until(blocked, ({ value }) => value?.items.length === 208);
  expect(call.mock.calls.filter(([method]) => method === "ListContacts")).toHaveLength(1);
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
