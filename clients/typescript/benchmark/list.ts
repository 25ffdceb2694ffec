// The conversation list of a user with 10,000 conversations: first login, start from disk, and catch-up.
import type { Page } from "playwright-core";
import { benchmark, median } from "./site.ts";

const CONVERSATIONS = 10_000;
const SENDS_IN_FLIGHT = 32;
const STARTS = 7;
/** A browser is busy with its own start for a moment. */
const BROWSER_START_MS = 3_000;

/** Returns the time that the browser needs to open its storage, without the SDK. */
async function openEmptyDatabase() {
  const began = performance.now();
  await new Promise(resolve => (indexedDB.open("empty").onsuccess = resolve));
  return Math.round(performance.now() - began);
}

await benchmark(async (cluster, inBrowser) => {
  const say = (sender: number, text: string) =>
    cluster.as(`user-${sender}`)("SendMessage", {
      conversation_id: "@alice",
      client_message_id: text,
      content: { text },
    });
  const delivered = async (count: number) => {
    while ((await cluster.as("alice")("ListConversations", { page_size: 1 })).unread_total !== count);
  };
  let next = 0;
  await Promise.all(
    Array.from({ length: SENDS_IN_FLIGHT }, async () => {
      while (next < CONVERSATIONS) await say(next++, "Hello");
    }),
  );
  await delivered(CONVERSATIONS);

  /** Opens the chat in a page, and returns the times until the first rows, and until `unreadTotal`. */
  async function start({ endpoint, unreadTotal }: { endpoint: string; unreadTotal: number }) {
    const began = performance.now();
    const chat = await sdk.openChat({ endpoints: [endpoint], user: "alice" });
    const list = chat.conversations();
    await sdk.until(list, ({ rows }) => rows.length === 50);
    const firstMs = Math.round(performance.now() - began);
    await sdk.until(list, snapshot => snapshot.unreadTotal === unreadTotal);
    const currentMs = Math.round(performance.now() - began);
    const calls = performance
      .getEntriesByType("resource")
      .filter(({ name }) => name.endsWith("ListConversations")).length;
    await chat.close();
    return { firstMs, currentMs, calls };
  }
  const { endpoint } = cluster;

  const logins = [];
  for (let round = 0; round < STARTS; round++) {
    const logIn = async (tab: Page) => {
      await tab.waitForTimeout(BROWSER_START_MS);
      return tab.evaluate(start, { endpoint, unreadTotal: CONVERSATIONS });
    };
    logins.push(await inBrowser(logIn, true));
  }
  const range = (times: number[]) => `${median(times)} ms (${Math.min(...times)} to ${Math.max(...times)})`;
  const [first, all] = [range(logins.map(one => one.firstMs)), range(logins.map(one => one.currentMs))];
  console.log(`first login, median of ${STARTS} new browsers: first rows ${first}, all rows ${all}`);
  const fromDisk = async (tab: Page) =>
    (await tab.evaluate(start, { endpoint: "http://127.0.0.1:1", unreadTotal: CONVERSATIONS })).firstMs;
  const inNewBrowser = <Result>(work: (tab: Page) => Promise<Result>) =>
    inBrowser(tab => tab.waitForTimeout(BROWSER_START_MS).then(() => work(tab)));
  await inNewBrowser(tab => tab.evaluate(openEmptyDatabase));
  const [lists, empty]: [number[], number[]] = [[], []];
  for (let round = 0; round < STARTS; round++) {
    lists.push(await inNewBrowser(fromDisk));
    empty.push(await inNewBrowser(tab => tab.evaluate(openEmptyDatabase)));
  }
  console.log(`in a new browser: list from disk ${range(lists)}, an empty IndexedDB ${range(empty)}`);
  await inNewBrowser(async tab => {
    const reloads = [];
    for (let round = 0; round < STARTS; round++) {
      reloads.push(await fromDisk(tab));
      await tab.reload();
    }
    console.log(`list from disk after a reload: ${range(reloads.slice(1))}`);
    for (let sender = 0; sender < 20; sender++) await say(sender, "News");
    await delivered(CONVERSATIONS + 20);
    const { currentMs, calls } = await tab.evaluate(start, { endpoint, unreadTotal: CONVERSATIONS + 20 });
    console.log(`list current after 20 missed messages: ${currentMs} ms, ${calls} call`);
  });
});
