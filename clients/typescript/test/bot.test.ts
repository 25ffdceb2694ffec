// What bots and scripts need, against a real node.
import { execSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createServer as createSecureServer } from "node:https";
import type { AddressInfo } from "node:net";
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import { flush, incoming, type Incoming } from "../src/bot/index.ts";
import { randomId } from "../src/ids.ts";
import { openChat, type Chat, type ChatOptions } from "../src/index.ts";
import { memoryStore } from "../src/memory.ts";
import { startCluster, type Cluster } from "./support/cluster.ts";
import { until } from "./support/until.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 120_000 });

let cluster: Cluster;
const chats: Chat[] = [];

beforeAll(async () => void (cluster = await startCluster()));
afterAll(() => cluster?.stop());
afterEach(async () => {
  vi.restoreAllMocks();
  await Promise.all(chats.splice(0).map(chat => chat.close()));
});

async function open(user: string, options: Partial<ChatOptions> = {}) {
  chats.push(await openChat({ endpoints: [cluster.endpoint], user, store: memoryStore(), ...options }));
  return chats.at(-1)!;
}

const say = (user: string, conversation_id: string, text: string) =>
  cluster.as(user)("SendMessage", { conversation_id, client_message_id: randomId(), content: { text } });

/** Takes the next messages, and returns their texts. It acknowledges all but those in `unhandled`. */
async function take(messages: AsyncIterator<Incoming>, count: number, unhandled: string[] = []) {
  const texts: string[] = [];
  while (texts.length < count) {
    const { message, ack }: Incoming = (await messages.next()).value;
    texts.push(message.content.text!);
    if (!unhandled.includes(message.content.text!)) await ack();
  }
  return texts;
}

test("a bot gets its unread messages, then all that it has missed or not acknowledged", async () => {
  const [bot, store] = [`bot-${randomId()}`, memoryStore()];
  await say("ann", `@${bot}`, "unread");
  const first = await open(bot, { store });
  const before = incoming(first);
  expect(await take(before, 1)).toEqual(["unread"]);
  await first.timeline("@ann").send("own");
  await flush(first);
  for (const text of ["unhandled", "handled"]) await say("ann", `@${bot}`, text);
  expect(await take(before, 2, ["unhandled"])).toEqual(["unhandled", "handled"]);
  const end = before.next();
  await first.close();
  expect((await end).done).toBe(true);

  const users = Array.from({ length: 70 }, (_, index) => `user-${index}`);
  await Promise.all(users.map(user => say(user, `@${bot}`, user)));
  // The views skip these entries.
  const after = incoming(await open(bot, { store, limits: { syncEntriesMax: 5 } }));
  expect((await take(after, 71)).sort()).toEqual(["unhandled", ...users].sort());
  await say("ann", `@${bot}`, "last");
  expect(await take(after, 1)).toEqual(["last"]);
});

test("a bot gets each message of a group that becomes large and small again", async () => {
  const [bot, store, ann] = [`bot-${randomId()}`, memoryStore(), cluster.as("ann")];
  const { conversation } = await ann("CreateConversation", { member_ids: [bot], request_id: randomId() });
  const id = conversation!.conversation_id!;
  const setThreshold = (large_group_threshold: number) =>
    ann("UpdateConversation", { conversation_id: id, update: { large_group_threshold } });
  const session = async (expected: string[], live?: string) => {
    const chat = await open(bot, { store });
    const messages = incoming(chat);
    expect(await take(messages, expected.length)).toEqual(expected);
    if (live) expect((await Promise.all([take(messages, 1), say("ann", id, live)]))[0]).toEqual([live]);
    await chat.close();
  };
  await say("ann", id, "small");
  await session(["small"]);
  await setThreshold(1);
  await say("ann", id, "large");
  await session(["large"], "live");
  await say("ann", id, "missed");
  await session(["missed"]);
  await say("ann", id, "still large");
  await setThreshold(500);
  await say("ann", id, "small again");
  await session(["still large", "small again"]);
});

test("a bot reads the conversations if its inbox has expired", async () => {
  const [bot, store] = [`bot-${randomId()}`, memoryStore()];
  await say("ann", `@${bot}`, "one");
  const first = await open(bot, { store });
  const before = incoming(first);
  await take(before, 1);
  await say("ann", `@${bot}`, "two");
  await take(before, 1);
  await first.close();
  await say("ann", `@${bot}`, "three");
  await say("bob", `@${bot}`, "four");
  const real = fetch;
  vi.spyOn(globalThis, "fetch").mockImplementation(async (url, request) => {
    const response = await real(url, request);
    if (!String(url).endsWith("/Sync") || !response.ok) return response;
    const page = await response.json();
    const { inbox_head } = page;
    return Response.json({ ...page, entries: [], inbox_cursor: inbox_head, expired_through: inbox_head });
  });
  expect((await take(incoming(await open(bot, { store })), 2)).sort()).toEqual(["four", "three"]);
});

test("flush delivers the outbox and returns the rejected messages, and close returns the unsent ones", async () => {
  const chat = await open(`script-${randomId()}`);
  for (let count = 0; count < 10; count++) await chat.timeline("@bob").send(String(count));
  await chat.timeline("no-such-group").send("rejected");
  const rejected = { content: { text: "rejected" }, rejection: { reason: "CONVERSATION_NOT_FOUND" } };
  expect(await flush(chat)).toMatchObject([rejected]);
  expect((await chat.call("ListMessages", { conversation_id: "@bob" })).messages).toHaveLength(10);
  await chat.suspend();
  const id = await chat.timeline("@bob").send("late");
  await expect(flush(chat, 10)).rejects.toThrow("1 unsent changes: the chat is suspended");
  expect(await chat.close()).toMatchObject([{ kind: "send", id }, rejected]);
});

test("the error of a wrong endpoint names its cause", async ({ onTestFinished }) => {
  const other = createServer((_, response) => response.writeHead(404).end("not here"));
  await once(other.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => other.close().closeAllConnections());
  const request = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=localhost -keyout -";
  const pem = execSync(`openssl req -x509 ${request}`, { stdio: "pipe" });
  const untrusted = createSecureServer({ key: pem, cert: pem });
  await once(untrusted.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => untrusted.close().closeAllConnections());
  const causes = {
    // No name has so long a label, so the lookup needs no server.
    [`http://${"x".repeat(64)}.invalid:7801`]: "getaddrinfo ENOTFOUND",
    [`https://127.0.0.1:${(untrusted.address() as AddressInfo).port}`]: "self-signed certificate",
    "http://127.0.0.1:2": "ECONNREFUSED",
    [cluster.endpoint.replace("http", "https")]: "wrong version number; check the scheme",
    [cluster.grpcEndpoint]: "does not match the HTTP/1.1 protocol",
    [`http://127.0.0.1:${(other.address() as AddressInfo).port}`]: "status 404 is not from a web port",
  };
  for (const [endpoint, cause] of Object.entries(causes)) {
    const chat = await open("ann", { endpoints: [endpoint] });
    await chat.timeline("@bob").send("one");
    await until(chat.status, ({ state }) => state === "offline");
    await expect(flush(chat, 0)).rejects.toThrow(cause);
  }
  await expect(open("ann", { endpoints: ["localhost:7801"] })).rejects.toThrow("http:// or https://");
});
