// What the scenarios of clients/conformance do not cover, against a real node.
import { afterAll, afterEach, beforeAll, describe, expect, test, vi } from "vitest";
import { flush } from "../src/bot/index.ts";
import { randomId } from "../src/ids.ts";
import {
  direct,
  openChat,
  type Chat,
  type ChatOptions,
  type Store,
  type TimelineSnapshot,
} from "../src/index.ts";
import { memoryStore } from "../src/memory.ts";
import { mediaUrl, sendFiles, upload } from "../src/messenger/index.ts";
import { createReport } from "../src/moderation.ts";
import { Records } from "../src/store/records.ts";
import { startCluster, type Cluster } from "./support/cluster.ts";
import { until } from "./support/until.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 120_000 });
const POLL = { timeout: 60_000 };
const DAY_MS = 86_400_000;

let cluster: Cluster;
const chats: Chat[] = [];
const errors: Error[] = [];

beforeAll(async () => void (cluster = await startCluster()));
afterAll(() => cluster?.stop());
afterEach(async () => {
  vi.restoreAllMocks();
  await Promise.all(chats.splice(0).map(chat => chat.close()));
  expect(errors.splice(0)).toEqual([]);
});

async function open(user: string, options: Partial<ChatOptions> = {}) {
  const onError = (error: Error) => errors.push(error);
  chats.push(
    await openChat({ endpoints: [cluster.endpoint], user, store: memoryStore(), onError, ...options }),
  );
  return chats.at(-1)!;
}

/** Two new users, and their conversation. */
function users() {
  const [alice, bob] = [`alice-${randomId()}`, `bob-${randomId()}`];
  const id = direct(alice, bob);
  const say = (text: string, conversation_id = id) =>
    cluster.as(bob)("SendMessage", { conversation_id, client_message_id: randomId(), content: { text } });
  return { alice, bob, id, say };
}

const texts = ({ items }: TimelineSnapshot) => items.map(item => item.text).join();
const isSent =
  (count: number) =>
  ({ items }: TimelineSnapshot) =>
    items.length === count && items.every(item => item.seq);

/** Reads or changes a store directly. */
const tamper = <Result>(store: Store, work: (records: Records) => Promise<Result>) =>
  store.transaction("write", transaction => Records.run(transaction, undefined!, work, true));

/** A store that fails as many reads and writes as `failing` says. */
function failingStore() {
  const store = memoryStore();
  const failing = { read: 0, write: 0, durable: 0 };
  const transaction: Store["transaction"] = (mode, work) =>
    failing[mode]-- > 0 ? Promise.reject(new Error("the disk fails")) : store.transaction(mode, work);
  return { store: { ...store, transaction }, failing };
}

describe("views", () => {
  test("unchanged items and rows keep their identity", async () => {
    const { alice, bob, id, say } = users();
    await cluster.as(bob)("CreateConversation", { member_ids: [alice], request_id: "r" });
    await say("one");
    const chat = await open(alice);
    const [timeline, list] = [chat.timeline(id), chat.conversations()];
    const before = await until(timeline, isSent(1));
    const { rows } = await until(list, ({ rows }) => rows.length === 2);
    await say("two");
    expect((await until(timeline, isSent(2))).items[0]).toBe(before.items[0]);
    expect((await until(list, ({ rows }) => rows[0]!.preview === "two")).rows[1]).toBe(rows[1]);
  });

  test("a view that opens, closes and opens again is live", async () => {
    const { alice, bob, id, say } = users();
    await say("one");
    const timeline = (await open(alice)).timeline(`@${bob}`);
    timeline.subscribe(() => {})();
    await until(timeline, isSent(1));
    timeline.close();
    await say("two");
    await until(timeline, isSent(2));
    await cluster.as(bob)("AddReaction", { conversation_id: id, seq: 1, reaction: "👍" });
    await until(timeline, ({ items }) => items[0]!.reactions.length);
  });

  test("an item has its sender's name, and the replied message from outside of the window", async () => {
    const { alice, bob, id, say } = users();
    await cluster.as(bob)("UpdateProfile", { update: { name: "Bob" } });
    for (const text of ["question", "two", "three"]) await say(text);
    const timeline = (await open(alice, { limits: { windowItemsMax: 2 } })).timeline(id);
    await timeline.send("answer", { replyTo: 1 });
    const { items } = await until(timeline, ({ items }) => items[1]?.seq === 4 && items[1].repliedTo);
    expect(items[1]!.repliedTo).toMatchObject({ text: "question", senderName: "Bob" });
  });

  test("presence, profiles and receipts follow the other user", async () => {
    const { alice, bob, id } = users();
    await cluster.as(bob)("UpdateProfile", { update: { name: "Bob" } });
    const chat = await open(alice);
    const [presence, timeline] = [chat.presence(bob), chat.timeline(id)];
    await until(chat.profile(bob), profile => profile?.name === "Bob");
    await until(presence, state => state && !state.online);
    await timeline.send("one");
    await until(timeline, isSent(1));
    const other = await open(bob);
    await until(presence, state => state?.online);
    const theirs = other.timeline(id);
    await until(theirs, snapshot => isSent(1)(snapshot) && snapshot.row);
    await theirs.markRead();
    // Live receipts have no guarantee, so this timeline opens after the position is stored.
    await expect
      .poll(async () => (await chat.call("ListReceipts", { conversation_id: id })).read_count, POLL)
      .toBe(1);
    await until(chat.timeline(id), ({ receipts }) => receipts[0]?.read_seq === 1);
  });

  test("a pin and an archiving show at once, also without a network", async () => {
    const { alice, bob, id, say } = users();
    await say("one");
    await cluster.as(bob)("CreateConversation", { member_ids: [alice], request_id: "r" });
    const chat = await open(alice);
    const list = chat.conversations();
    const [group] = (await until(list, ({ rows }) => rows[1]?.id === id)).rows;
    await chat.suspend();
    await chat.updateConversationState(id, { pinned: true });
    await until(list, ({ rows }) => rows[0]!.id === id);
    await chat.updateConversationState(group!.id, { archived: true });
    await until(list, ({ rows }) => rows.length === 1);
    chat.resume();
    await until(
      (await open(alice)).conversations({ archived: true }),
      ({ rows }) => rows[0]?.id === group!.id,
    );
  });

  test("a message does not expire early on a device whose clock is ahead", async () => {
    const { alice, bob, id } = users();
    const message = { conversation_id: id, client_message_id: "m", content: { text: "for an hour" } };
    await cluster.as(bob)("SendMessage", { ...message, expiry: { after_seconds: 3_600 } });
    const { now } = Date;
    vi.spyOn(Date, "now").mockImplementation(() => now() + DAY_MS);
    const chat = await open(alice);
    await until(chat.timeline(id), snapshot => texts(snapshot) === "for an hour");
    await until(chat.conversations(), ({ rows }) => rows[0]?.preview === "for an hour");
  });

  test("a position that is no seq shows the newest messages", async () => {
    const { alice, id, say } = users();
    await say("one");
    const chat = await open(alice);
    for (const around of [NaN, -1, 0.5]) await until(chat.timeline(id, { around }), isSent(1));
  });

  test("search finds a message, and the timeline jumps to it", async () => {
    const { alice, id, say } = users();
    for (const text of ["one", "needle", "three", "four", "five"]) await say(text);
    const chat = await open(alice, { limits: { windowItemsMax: 2 } });
    await expect.poll(async () => (await chat.search("needle")).hits?.[0]?.message?.seq, POLL).toBe(2);
    const timeline = chat.timeline(id);
    await until(timeline, snapshot => texts(snapshot) === "four,five");
    await timeline.jumpTo(2);
    expect(texts(timeline.getSnapshot())).toBe("needle,three");
    await timeline.send("six");
    await until(timeline, snapshot => texts(snapshot) === "five,six");
  });
});

describe("outbox", () => {
  test("a rejected edit is undone and reported", async () => {
    const { alice, id, say } = users();
    await say("one");
    const chat = await open(alice);
    const timeline = chat.timeline(id);
    await until(timeline, isSent(1));
    await chat.suspend();
    await timeline.edit(1, "mine now");
    await until(timeline, snapshot => texts(snapshot) === "mine now");
    chat.resume();
    await until(timeline, snapshot => texts(snapshot) === "one");
    await expect.poll(() => errors, POLL).toMatchObject([{ reason: "NOT_SENDER" }]);
    errors.pop();
  });

  test("a change of the wrong type is not queued", async () => {
    const timeline = (await open(users().alice)).timeline("@bob");
    await expect(timeline.react(1, undefined!)).rejects.toMatchObject({ reason: "INVALID_REACTION" });
    for (const content of [{ text: 5 }, { attachments: "a" }, { text: "a", reply_to_seq: 1.5 }]) {
      await expect(timeline.send(content as never)).rejects.toMatchObject({ reason: "INVALID_CONTENT" });
    }
  });

  test("a message that was first tried long ago is stored once", async () => {
    const { alice, id } = users();
    const store = memoryStore();
    const first = await open(alice, { store, endpoints: ["http://127.0.0.1:1"] });
    const client_message_id = await first.timeline(id).send("stored");
    await first.timeline(id).send("lost");
    await first.close();
    await cluster.as(alice)("SendMessage", {
      conversation_id: id,
      client_message_id,
      content: { text: "stored" },
    });
    await tamper(store, async records => {
      for (const entry of await records.outbox(id)) {
        if (entry.kind === "send")
          records.putOutboxEntry({ ...entry, firstAttemptMs: Date.now() - 30 * DAY_MS });
      }
    });
    const chat = await open(alice, { store });
    await expect
      .poll(async () => (await chat.call("ListMessages", { conversation_id: id })).last_seq, POLL)
      .toBe(2);
    expect(texts(await until(chat.timeline(id), isSent(2)))).toBe("stored,lost");
  });

  test("the draft of a conversation without messages stays on the device", async () => {
    const { alice, id } = users();
    const store = memoryStore();
    const timeline = (await open(alice, { store })).timeline(id);
    await timeline.setDraft("hel");
    const rejection = async () =>
      (await tamper(store, async records => (await records.outbox(id))[0]?.rejection))[0];
    await expect.poll(rejection, POLL).toBeDefined();
    await until(timeline, ({ draft }) => draft?.text === "hel");
  });

  /** A phone with an open timeline, and the calls of the same user's laptop. */
  async function withDrafts() {
    const { alice, id, say } = users();
    await say("hello");
    const phone = await open(alice);
    const timeline = phone.timeline(id);
    await until(timeline, ({ row }) => row);
    const laptop = cluster.as(alice);
    return {
      phone,
      timeline,
      writeOnLaptop: (text: string) =>
        laptop("UpdateConversationState", { conversation_id: id, draft: { text } }),
      async expectDrafts(ofCluster: string, ofPhone: string) {
        await flush(phone);
        const { conversations } = await laptop("ListConversations", {});
        expect(conversations![0]!.state!.draft?.text ?? "").toBe(ofCluster);
        await until(timeline, ({ draft }) => (draft?.text ?? "") === ofPhone);
      },
    };
  }

  test("both drafts stay when a device returns with an older one", async () => {
    const { phone, timeline, writeOnLaptop, expectDrafts } = await withDrafts();
    await phone.suspend();
    await timeline.setDraft("Hi");
    await writeOnLaptop("A long draft");
    phone.resume();
    await expectDrafts("A long draft", "Hi");
    await timeline.setDraft("Hi there");
    await expectDrafts("A long draft", "Hi there");

    // The user sends the text. Only then does the phone show the laptop's draft, and may change it.
    await timeline.setDraft("");
    await expectDrafts("A long draft", "A long draft");
    await timeline.setDraft("Shorter");
    await expectDrafts("Shorter", "Shorter");
  });

  test("a draft replaces the device's own one whose response was lost", async () => {
    const { phone, timeline, expectDrafts } = await withDrafts();
    const { fetch } = globalThis;
    const spy = vi.spyOn(globalThis, "fetch").mockImplementation(async (url, request) => {
      if (!String(url).endsWith("/UpdateConversationState")) return fetch(url, request);
      spy.mockRestore();
      // The next key comes before the cluster's report of the first text.
      await timeline.setDraft("One, two");
      await fetch(url, request);
      throw new TypeError("the response is lost");
    });
    await timeline.setDraft("One");
    await flush(phone);
    await expectDrafts("One, two", "One, two");
  });

  test("an upload that breaks is repeated, and costs the user's budget once", async () => {
    const { alice, id } = users();
    const chat = await open(alice);
    const timeline = chat.timeline(id);
    const send = globalThis.fetch;
    let breaks = 1;
    const fetched = vi.spyOn(globalThis, "fetch").mockImplementation(async (url, request) => {
      const response = await send(url, request);
      return request?.method === "PUT" && breaks-- > 0
        ? Promise.reject(new Error("the response is lost"))
        : response;
    });
    await sendFiles(chat, id, [new File([new Uint8Array(300_000)], "zeros")]);
    await until(timeline, isSent(1));
    const urls = fetched.mock.calls.flatMap(([url, request]) => (request?.method === "PUT" ? url : []));
    expect(urls).toEqual([urls[0], urls[0]]);
  });

  test("an item shows the progress of its upload", async () => {
    const { alice, id } = users();
    const chat = await open(alice);
    const timeline = chat.timeline(id);
    const send = globalThis.fetch;
    const isUnderWay = until(timeline, ({ items: [item] }) => {
      const delivery = item?.delivery;
      return delivery?.state === "preparing" && delivery.progress > 0 && delivery.progress < 1;
    });
    // The network takes no further bytes until the view has shown some.
    vi.spyOn(globalThis, "fetch").mockImplementation((url, request) => {
      if (request?.method !== "PUT") return send(url, request);
      const slow = new TransformStream({
        transform: async (chunk, next) => (await isUnderWay, next.enqueue(chunk)),
      });
      return send(url, { ...request, body: (request.body as ReadableStream).pipeThrough(slow) });
    });
    await sendFiles(chat, id, [new File([new Uint8Array(2_000_000)], "zeros")]);
    await isUnderWay;
    await until(timeline, isSent(1));
  });

  test("an upload loses the parameters of its type, except the charset", async () => {
    const chat = await open(users().alice);
    const uploaded = async (type: string) => (await upload(chat, new Blob(["one"], { type }))).mime_type;
    expect(await uploaded("video/webm;codecs=vp8,opus")).toBe("video/webm");
    expect(await uploaded("text/plain;charset=utf-8")).toBe("text/plain;charset=utf-8");
  });

  test("a signed URL is renewed before it expires", async () => {
    const chat = await open(users().alice);
    const { url } = await upload(chat, new Blob(["one"]));
    const send = globalThis.fetch;
    let signed = 0;
    vi.spyOn(globalThis, "fetch").mockImplementation(async (target, request) =>
      String(target).endsWith("GetMediaUrls")
        ? Response.json({ urls: [`url-${++signed}`], expires_at_ms: Date.now() + 3_000 })
        : send(target, request),
    );
    await until(mediaUrl(chat, url!), signedUrl => signedUrl && signedUrl !== "url-1");
  });

  test("files are uploaded, and their URLs are signed in one call and cached", async () => {
    const { alice, id } = users();
    const chat = await open(alice);
    const timeline = chat.timeline(id);
    await sendFiles(chat, id, [new File(["one"], "one.txt", { type: "text/plain" })]);
    await sendFiles(chat, id, [{ bytes: new TextEncoder().encode("two"), type: "text/plain" }]);
    const addresses = (await until(timeline, isSent(2))).items.map(
      item => item.content!.attachments![0]!.file!.media!.url!,
    );
    const fetched = vi.spyOn(globalThis, "fetch");
    const urls = await Promise.all(addresses.map(address => until(mediaUrl(chat, address), Boolean)));
    expect(mediaUrl(chat, addresses[0]!).getSnapshot()).toBe(urls[0]);
    const signed = fetched.mock.calls.filter(([url]) => String(url).endsWith("GetMediaUrls"));
    expect(new Set(signed.map(([, request]) => request!.body)).size).toBe(1);
    expect(await Promise.all(urls.map(async url => (await fetch(url!)).text()))).toEqual(["one", "two"]);
  });
});

describe("store", () => {
  test("a store of another cluster is read again, and keeps its outbox", async () => {
    const { alice, id, say } = users();
    const store = memoryStore();
    const first = await open(alice, { store, endpoints: ["http://127.0.0.1:1"] });
    await first.timeline(id).send("mine");
    await first.close();
    await say("one");
    await tamper(store, async records => {
      records.device.cursor = 1_000;
      records.putRow({ conversation_id: "elsewhere", state: { unread: 7 } }, undefined);
    });
    const chat = await open(alice, { store });
    expect(texts(await until(chat.timeline(id), isSent(2)))).toBe("one,mine");
    await until(
      chat.conversations(),
      ({ rows, unreadTotal }) => rows.length === 1 && rows[0]!.id === id && unreadTotal === 1,
    );
  });

  test("a conversation that was hidden after an interrupted first login leaves the list", async () => {
    const { alice, id, say } = users();
    const store = memoryStore();
    await say("one");
    const listed = async () => (await cluster.as(alice)("ListConversations", {})).conversations;
    await expect.poll(listed, POLL).toHaveLength(1);
    // The stream never opens, so the device has the first rows only.
    const silent = vi.spyOn(WebSocket.prototype, "send").mockImplementation(() => {});
    const first = await open(alice, { store });
    await until(first.conversations(), ({ rows }) => rows.length === 1);
    await first.close();
    silent.mockRestore();
    await cluster.as(alice)("HideConversation", { conversation_id: id });
    const chat = await open(alice, { store });
    await until(chat.conversations(), ({ rows, loading }) => !loading && rows.length === 0);
  });

  test("a message that was hidden in a skipped part of the inbox disappears", async () => {
    const { alice, id, say } = users();
    const store = memoryStore();
    for (const text of ["one", "two"]) await say(text);
    const first = await open(alice, { store });
    await until(first.timeline(id), snapshot => isSent(2)(snapshot) && snapshot.row?.unread === 2);
    await first.close();
    for (const seq of [1, 2]) await cluster.as(alice)("HideMessages", { conversation_id: id, seqs: [seq] });
    await say("three");
    const chat = await open(alice, { store, limits: { syncEntriesMax: 1 } });
    await until(chat.timeline(id), snapshot => texts(snapshot) === "three");
  });

  test("a full store keeps the last 200 messages of a closed conversation, and reads older ones again", async () => {
    const { alice, id, say } = users();
    const store = memoryStore();
    const chat = await open(alice, { store, limits: { storeMessagesMax: 10 } });
    await until(chat.status, ({ state }) => state === "online");
    for (let batch = 0; batch < 13; batch++) await Promise.all(Array.from({ length: 20 }, () => say("old")));
    await until(chat.conversations(), ({ unreadTotal }) => unreadTotal === 260);
    const stored = async () => (await tamper(store, records => records.messages(id, 0, 60)))[0];
    // A message that arrives while the store is pruned causes no further pruning, but the next one does.
    await expect.poll(() => say("new").then(stored), POLL).toEqual([]);
    const timeline = chat.timeline(id, { around: 1 });
    await until(timeline, ({ items }) => items[0]?.seq === 1);
  });

  test("views and the outbox continue after failed reads", async () => {
    const { alice, id, say } = users();
    const { store, failing } = failingStore();
    await say("one");
    const chat = await open(alice, { store, onError() {} });
    const timeline = chat.timeline(id);
    await until(timeline, isSent(1));
    timeline.close();
    await chat.suspend();
    await timeline.send("two");
    failing.read = 1;
    await until(timeline, snapshot => texts(snapshot) === "one,two");
    timeline.close();

    // The reads after the stream has opened fail.
    const { send } = WebSocket.prototype;
    vi.spyOn(WebSocket.prototype, "send").mockImplementationOnce(function (this: WebSocket, frame) {
      failing.read = 3;
      send.call(this, frame);
    });
    chat.resume();
    await expect
      .poll(async () => (await chat.call("ListMessages", { conversation_id: id })).last_seq, POLL)
      .toBe(2);
  });

  test("the chat continues after a failed write, also if `onError` throws", async () => {
    const { alice, id, say } = users();
    const { store, failing } = failingStore();
    vi.spyOn(console, "error").mockImplementation(() => {});
    failing.write = 1;
    const onError = (error: Error) => expect.fail(error.message);
    const list = (await open(alice, { store, onError })).conversations();
    await say("one");
    await until(list, ({ rows }) => rows[0]?.id === id);
  });

  test("a store of another user, an invalid id, an empty message and a closed chat are rejected", async () => {
    const store = memoryStore();
    const chat = await open("carol", { store });
    for (const id of ["two words", "direct:dave,carol"])
      expect(() => chat.timeline(id)).toThrow("invalid id");
    await expect(chat.timeline("@dave").send("")).rejects.toMatchObject({ reason: "INVALID_CONTENT" });
    await chat.close();
    await expect(chat.timeline("@dave").send("late")).rejects.toMatchObject({ reason: "CLOSED" });
    await expect(open("dave", { store })).rejects.toMatchObject({ reason: "STORE_OF_OTHER_USER" });
  });
});

test("a report has the device's text only of a message that the cluster cannot copy", async () => {
  const { alice, bob, id, say } = users();
  await say("kept");
  await say("€".repeat(6_000));
  const chat = await open(alice);
  const timeline = chat.timeline(id);
  const { items } = await until(timeline, snapshot => snapshot.items.length === 2);
  await cluster.as(bob)("DeleteMessage", { conversation_id: id, seq: 2 });
  await until(timeline, snapshot => snapshot.items[1]?.deletion?.reason === "SENDER");
  const called = vi.spyOn(chat, "call");
  const subject = { userId: bob, conversationId: `@${bob}`, messages: items };
  await createReport(chat, { ...subject, reason: "REPORT_REASON_HARASSMENT" });
  const unverified_texts = [{ seq: 2, text: "€".repeat(5_461) }];
  expect(called.mock.lastCall).toMatchObject(["CreateReport", { seqs: [1, 2], unverified_texts }]);
});
