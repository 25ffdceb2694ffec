// What only a browser has: IndexedDB, tabs, and pictures. In Chromium, against a real node.
import type { Browser, BrowserContext, Page } from "playwright-core";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { Connection } from "../src/connection/connection.ts";
import type { Chat, Timeline } from "../src/index.ts";
import { launch, servePage, showRoom } from "./support/browser.ts";
import { startCluster, type Cluster } from "./support/cluster.ts";
import { EXERCISED, exerciseStore } from "./support/store-promises.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 120_000 });
const POLL = { timeout: 60_000 };

// The globals of a tab.
declare const chat: Chat, timeline: Timeline;

let cluster: Cluster, browser: Browser, site: Awaited<ReturnType<typeof servePage>>;

beforeAll(() =>
  Promise.all([
    startCluster("[push]").then(one => (cluster = one)),
    launch().then(one => (browser = one)),
    servePage().then(one => (site = one)),
  ]),
);
afterAll(() => Promise.all([browser?.close(), cluster?.stop(), site?.stop()]));

/** Opens a tab with the user's chat and the timeline with bob. `streams` counts its open WebSockets. */
async function openTab(context: BrowserContext, user: string) {
  const tab = Object.assign(await site.openTab(context), { streams: 0 });
  tab.on("websocket", socket => {
    tab.streams++;
    socket.on("close", () => tab.streams--);
  });
  await tab.evaluate(
    async options => {
      const chat = await sdk.openChat(options);
      const timeline = chat.timeline("@bob");
      Object.assign(globalThis, { chat, timeline });
      await sdk.until(timeline, ({ loading }) => !loading);
      await sdk.until(chat.status, ({ state }) => state === "online");
    },
    { endpoints: [cluster.endpoint], user },
  );
  return tab;
}

const shows = (tab: Page, expected: string) =>
  tab.evaluate(async expected => {
    await sdk.until(
      timeline,
      ({ items }) => items.map(item => (item.seq ? item.text : "unsent")).join() === expected,
    );
  }, expected);

test("IndexedDB sorts keys, isolates transactions and rolls back", async () => {
  const tab = await site.openTab(await browser.newContext());
  expect(await tab.evaluate(`(${exerciseStore})(sdk.indexedDbStore("test"))`)).toEqual(EXERCISED);
});

test("tabs are one device with one stream, which another tab takes when the first one closes", async () => {
  const context = await browser.newContext();
  const bob = cluster.as("bob");
  const conversation_id = "@alice";
  const first = await openTab(context, "alice");
  const second = await openTab(context, "alice");
  expect(await second.evaluate(() => chat.device)).toBe(await first.evaluate(() => chat.device));

  await second.evaluate(() => timeline.send("one"));
  await shows(first, "one");
  await bob("SendMessage", { conversation_id, client_message_id: "2", content: { text: "two" } });
  await shows(second, "one,two");
  expect([first.streams, second.streams]).toEqual([1, 0]);

  // The stream watches what only the other tab shows.
  await first.evaluate(() => timeline.close());
  await bob("AddReaction", { conversation_id, seq: 1, reaction: "👍" });
  await second.evaluate(() => sdk.until(timeline, ({ items }) => items[0]!.reactions.length));
  await second.evaluate(() => sdk.until(chat.presence("bob"), Boolean));

  await Promise.all([second.evaluate(() => timeline.send("three")), first.close()]);
  await shows(second, "one,two,three");
  await bob("AddReaction", { conversation_id, seq: 2, reaction: "👍" });
  await second.evaluate(() => sdk.until(timeline, ({ items }) => items[1]!.reactions.length));
  await expect.poll(() => second.streams, POLL).toBe(1);

  // A suspended tab hands the stream over, too, and still shows what the other one stores.
  const third = await openTab(context, "alice");
  await second.evaluate(() => chat.suspend());
  await bob("SendMessage", { conversation_id, client_message_id: "4", content: { text: "four" } });
  for (const tab of [second, third]) await shows(tab, "one,two,three,four");
  await expect.poll(() => [second.streams, third.streams], POLL).toEqual([0, 1]);
  await expect.poll(async () => (await cluster.as("alice")("ListDevices", {})).devices?.length, POLL).toBe(1);
  await context.close();
});

test("a message is sent also if its tab closes before it can tell the leading one", async () => {
  const context = await browser.newContext();
  const first = await openTab(context, "dave");
  const second = await openTab(context, "dave");
  await second.evaluate(async () => {
    const sent = timeline.send("last words");
    // The transaction has begun after this time, and is not committed.
    for (let step = 0; step < 100; step++) await 0;
    await Promise.all([chat.close(), sent]);
  });
  await shows(first, "last words");
  await context.close();
});

test("a device is active while any tab is in use, and an idle tab is not", async () => {
  const context = await browser.newContext();
  await context.clock.install();
  const said: boolean[] = [];
  context.on("page", tab =>
    tab.on("websocket", socket =>
      socket.on("framesent", ({ payload }) =>
        said.push(...[JSON.parse(String(payload)).activity?.active ?? []].flat()),
      ),
    ),
  );
  const [first, second] = [await openTab(context, "frank"), await openTab(context, "frank")];
  const becomes = (active: boolean) => expect.poll(() => said.at(-1), POLL).toBe(active);
  await context.clock.fastForward(61_000);
  await becomes(false);
  await second.keyboard.press("a");
  await becomes(true);
  await second.evaluate(() => chat.setActive(false));
  await becomes(false);
  await second.evaluate(() => chat.setActive(undefined));
  await becomes(true);
  await second.close();
  await becomes(false);
  expect(await first.evaluate(() => chat.active.getSnapshot())).toBe(false);
  await context.close();
});

test("a tab takes over from a frozen one, which follows when it wakes", async () => {
  const context = await browser.newContext();
  const [first, second] = [await openTab(context, "heidi"), await openTab(context, "heidi")];
  // A paused page gets no event about it, and keeps its lock.
  const session = await context.newCDPSession(first);
  await session.send("Debugger.enable");
  const paused = new Promise(resolve => session.once("Debugger.paused", resolve));
  const woken = first.evaluate(async () => {
    // A page that is paused within a transaction holds the store, until the browser aborts it after a minute.
    let open = 0;
    const begin = IDBDatabase.prototype.transaction;
    IDBDatabase.prototype.transaction = function (...options) {
      const transaction = begin.apply(this, options);
      open++;
      for (const end of ["complete", "abort"]) transaction.addEventListener(end, () => open--);
      return transaction;
    };
    await sdk.indexedDbStore("carillon/heidi").transaction("write", async () => {});
    do await new Promise(resolve => setTimeout(resolve));
    while (open);
    debugger;
  });
  await paused;
  await second.evaluate(() => timeline.send("one"));
  await shows(second, "one");
  await session.send("Debugger.resume");
  await woken;
  await first.evaluate(() => timeline.send("two"));
  for (const tab of [first, second]) await shows(tab, "one,two");
  await expect.poll(() => [first.streams, second.streams], POLL).toEqual([0, 1]);
  for (const tab of [first, second])
    await tab.evaluate(() => sdk.until(chat.status, ({ state }) => state === "online"));
  await context.close();
});

test("signing out closes and empties all tabs, and deletes the store", async () => {
  const context = await browser.newContext();
  const [first, second] = [await openTab(context, "grace"), await openTab(context, "grace")];
  await second.evaluate(() => timeline.send("secret"));
  await shows(first, "secret");
  await first.evaluate(() => chat.suspend());
  expect(await second.evaluate(() => sdk.signOut(chat))).toBe(true);
  await first.evaluate(() => sdk.until(chat.status, ({ error }) => error?.reason === "SIGNED_OUT"));
  for (const tab of [first, second]) await shows(tab, "");
  const list = await first.evaluate(() => sdk.until(chat.conversations(), ({ loading }) => !loading));
  expect(list.rows).toEqual([]);
  const call = () => chat.call("ListMessages", { conversation_id: "@bob" }).catch(error => error.reason);
  expect(await first.evaluate(call)).toBe("CLOSED");
  expect(await first.evaluate(() => indexedDB.databases())).toEqual([]);
  await context.close();
});

test("a content that is no JSON does not block the outbox", async () => {
  const tab = await openTab(await browser.newContext(), "erin");
  await tab.evaluate(async () => {
    const media = { url: "https://example.com/a", size_bytes: 1n as never };
    await timeline.send({ attachments: [{ file: { media } }] }).catch(() => {});
    await timeline.send("next");
  });
  await shows(tab, "next");
});

test("a full store fails with an error that says so", async () => {
  const context = await browser.newContext();
  const tab = await site.openTab(context);
  const session = await context.newCDPSession(tab);
  await session.send("Storage.overrideQuotaForOrigin", {
    origin: new URL(tab.url()).origin,
    quotaSize: 100_000,
  });
  const message = await tab.evaluate(() =>
    sdk
      .indexedDbStore("full")
      .transaction("write", async ({ put }) => {
        for (let key = 0; key < 10; key++) put(String(key), crypto.getRandomValues(new Uint8Array(60_000)));
      })
      .catch(error => error.message),
  );
  expect(message).toContain("QuotaExceededError");
});

test("a picture shows before its upload, and is sent with its size and a thumbnail", async () => {
  const tab = await openTab(await browser.newContext(), "carol");
  const result = await tab.evaluate(async () => {
    const canvas = new OffscreenCanvas(800, 600);
    canvas.getContext("2d")!.fillRect(0, 0, 400, 300);
    const picture = await canvas.convertToBlob();
    const imageOf = async (state: string) =>
      (await sdk.until(timeline, ({ items }) => items[0]?.delivery.state === state)).items[0]!.content!
        .attachments![0]!.image!;
    const widthAt = async (url?: string) => (await createImageBitmap(await (await fetch(url!)).blob())).width;
    const widthOf = async (address?: string) =>
      widthAt(await sdk.until(sdk.mediaUrl(chat, address!), Boolean));
    await chat.suspend();
    await sdk.sendFiles(chat, "@bob", [picture]);
    const unsent = await widthOf((await imageOf("preparing")).media!.url);
    chat.resume();
    const { media, width, height } = await imageOf("sent");
    return {
      unsent,
      sent: await widthOf(media!.url),
      width,
      height,
      thumbnail: await widthAt(`data:image/jpeg;base64,${media!.thumbnail}`),
    };
  });
  expect(result).toEqual({ unsent: 800, sent: 800, width: 800, height: 600, thumbnail: 96 });
});

test("a photo loses its metadata but not its orientation, and gets a small version", async () => {
  const tab = await openTab(await browser.newContext(), "ivan");
  const results = await tab.evaluate(async () => {
    const canvas = new OffscreenCanvas(2_000, 1_000);
    canvas.getContext("2d")!.fillRect(0, 0, 400, 300);
    const encode = async (type: string) =>
      new Uint8Array(await (await canvas.convertToBlob({ type })).arrayBuffer());
    const text = (characters: string) => Uint8Array.from(characters, character => character.charCodeAt(0));
    const [jpeg, png, webp] = await Promise.all(["image/jpeg", "image/png", "image/webp"].map(encode));
    // The picture is turned by 90 degrees. A comment and a trailer have the secret, too.
    const exif =
      "\xff\xe1\0\x28Exif\0\0II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0SECRET";
    new DataView(webp!.buffer).setUint32(4, webp!.length + 6, true);
    const gif = atob("R0lGODlhAQABAIAAAAAAAP///yH5BAEAAAAALAAAAAABAAEAAAIBRAA7");
    const parts = {
      jpeg: [jpeg!.slice(0, 2), text(`${exif}\xff\xfe\0\x08SECRET`), jpeg!.slice(2), text("SECRET")],
      png: [png!.slice(0, 33), text("\0\0\0\x06tEXtSECRET\0\0\0\0"), png!.slice(33)],
      webp: [webp!, text("XMP \x06\0\0\0SECRET")],
      gif: [text(`${gif.slice(0, -1)}!\xfe\x06SECRET\0;`)],
    };
    const files = Object.entries(parts).map(([type, bytes]) => new Blob(bytes, { type: `image/${type}` }));
    await sdk.sendFiles(chat, "@bob", files);
    await sdk.sendFiles(chat, "@bob", [files[0]!], { asFiles: true });
    const { items } = await sdk.until(timeline, ({ items }) => items[1]?.seq);
    async function look(address?: string) {
      const blob = await (await fetch((await sdk.until(sdk.mediaUrl(chat, address!), Boolean))!)).blob();
      const { width, height } = await createImageBitmap(blob);
      return `${width}x${height}${(await blob.text()).includes("SECRET") ? " with the secret" : ""}`;
    }
    const [pictures, unchanged] = items.map(item => item.content!);
    const unknown = new Blob(["SECRET"], { type: "image/heic" });
    return {
      full: await Promise.all(pictures!.attachments!.map(({ image }) => look(image!.media!.url))),
      small: await look(sdk.previewOf(pictures!, 0)),
      file: await look(unchanged!.attachments![0]!.file!.media!.url),
      unknown: await sdk.sendFiles(chat, "@bob", [unknown]).catch(error => error.reason),
    };
  });
  expect(results).toEqual({
    full: ["1000x2000", "2000x1000", "2000x1000", "1x1"],
    small: "400x800",
    file: "1000x2000 with the secret",
    unknown: "UNSUPPORTED_PICTURE",
  });
});

test("the timeline stays at its end while the user types a text of several lines", async () => {
  const writer = new Connection({ endpoints: [cluster.endpoint], user: "poet" });
  await Promise.all(Array.from({ length: 40 }, () => writer.send("@muse", { text: "[1]" })));
  const tab = await site.openTab(await browser.newContext());
  await showRoom(tab, cluster.endpoint, "poet", "@muse");
  const distance = () =>
    tab.locator(".carillon-scroller").evaluate(one => one.scrollHeight - one.scrollTop - one.clientHeight);
  await expect.poll(distance, POLL).toBeLessThan(2);
  await tab.locator(".carillon-input").fill("one\ntwo\nthree\nfour\nfive");
  await expect.poll(distance, POLL).toBeLessThan(2);
  await tab.keyboard.type(" and six");
  expect(await distance()).toBeLessThan(2);
  await writer.send("@muse", { text: "[2]" });
  writer.close();
  await expect.poll(() => tab.evaluate(() => room.lowest()), POLL).toBe(2);
  await tab.close();
});

test("the components follow a busy room, and keep the place of a reader who has scrolled up", async () => {
  const request = { request_id: "1", name: "Live", kind: "CONVERSATION_KIND_ROOM" } as const;
  const id = (await cluster.as("host")("CreateConversation", request)).conversation!.conversation_id!;
  const writer = new Connection({ endpoints: [cluster.endpoint], user: "host" });
  let count = 0;
  const say = (length: number) =>
    Promise.all(Array.from({ length }, () => writer.send(id, { text: `[${++count}]` })));
  const tab = await site.openTab(await browser.newContext());
  const lowest = () => tab.evaluate(() => room.lowest());
  await say(60);
  await showRoom(tab, cluster.endpoint, "fan", id);
  for (const length of [200, 50]) {
    await say(length);
    await expect.poll(lowest, POLL).toBe(count);
  }
  await tab.locator(".carillon-scroller").hover();
  const toNewest = tab.locator(".carillon-jumps button");
  await expect.poll(() => tab.mouse.wheel(0, -200).then(() => toNewest.count()), POLL).toBe(1);
  const place = await lowest();
  for (let round = 0; round < 6; round++) await say(100);
  writer.close();
  // Another timeline of this tab tells when the store has all messages.
  await tab.evaluate(
    async ({ id, text, ...options }) => {
      await sdk.until((await sdk.openChat(options)).timeline(id), ({ items }) => items.at(-1)?.text === text);
    },
    { endpoints: [cluster.endpoint], user: "fan", id, text: `[${count}]` },
  );
  expect(await lowest()).toBeLessThanOrEqual(place);
  await toNewest.click();
  await expect.poll(lowest, POLL).toBe(count);
  await tab.close();
});
