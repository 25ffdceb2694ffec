// What only a browser has: IndexedDB, tabs, and pictures. In Chromium, against a real node.
import type { Browser, BrowserContext, Page } from "playwright-core";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import type { Chat, Timeline } from "../src/index.ts";
import { launch, servePage } from "./support/browser.ts";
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

test("signing out closes all tabs and deletes the store", async () => {
  const context = await browser.newContext();
  const [first, second] = [await openTab(context, "grace"), await openTab(context, "grace")];
  await first.evaluate(() => chat.suspend());
  expect(await second.evaluate(() => sdk.signOut(chat))).toBe(true);
  await first.evaluate(() => sdk.until(chat.status, ({ error }) => error?.reason === "SIGNED_OUT"));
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
    const widthOf = async (address?: string) => widthAt(await sdk.until(chat.mediaUrl(address!), Boolean));
    await chat.suspend();
    await timeline.sendImage(picture);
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
