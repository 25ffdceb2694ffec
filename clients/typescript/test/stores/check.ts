// An app keeps its users' data when it updates the SDK, and when it rolls the update back.
// tests/compatibility/test_sdk_stores.py runs this file for each baseline store. It needs no npm package.
//
//     node check.ts DIRECTORY ENDPOINT
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { flush } from "../../src/bot/index.ts";
import type { Store } from "../../src/index.ts";
import { sqliteStore } from "../../src/node.ts";
import { MIGRATIONS } from "../../src/store/versions.ts";
import { copyOf } from "./copy.ts";
import { open, show } from "./show.ts";

const [directory, endpoint] = process.argv.slice(2) as [string, string];
const push = JSON.parse(readFileSync(`${directory}/push.json`, "utf8"));
const expected = readFileSync(`${directory}.txt`, "utf8").split("\n");

const assertComplete = async (path: string) =>
  assert.deepEqual((await show(sqliteStore(path), push)).split("\n"), expected);

async function assertRejected(path: string, error: object) {
  const before = readFileSync(path);
  await assert.rejects(async () => (await open(sqliteStore(path))).close(), error);
  assert(before.equals(readFileSync(path)), "the store has changed");
}

const makeNewer = (store: Store) =>
  store.transaction("write", async records => {
    records.put("d", { ...(await records.get<object>("d")), version: 1_000 });
  });

test("the store shows what its release showed", () => assertComplete(copyOf(directory)));

test("the unsent messages reach a cluster", async context => {
  const chat = await open(sqliteStore(copyOf(directory)), endpoint);
  context.after(chat.close);
  await flush(chat);
  const sent = async (conversation_id: string, text: string) => {
    const { messages = [] } = await chat.call("ListMessages", { conversation_id });
    return messages.find(message => message.content?.text === text);
  };
  assert.equal((await sent("@ben", "An unsent reply"))?.expires_after_read_s, 3600);
  assert(await sent("@cat", "An unsent first message"));
});

test("a newer or damaged store is rejected, and stays unchanged", async () => {
  const path = copyOf(directory);
  const store = sqliteStore(path);
  await makeNewer(store);
  await store.close();
  await assertRejected(path, { reason: "STORE_TOO_NEW" });
  writeFileSync(path, Buffer.alloc(4_096, 7));
  await assertRejected(path, { message: /not a database/ });
});

test("a chat closes when another tab has migrated its store", async context => {
  const store = sqliteStore(copyOf(directory));
  const chat = await open(store);
  context.after(chat.close);
  await makeNewer(store);
  await assert.rejects(chat.timeline("@ben").send("late"), { reason: "STORE_TOO_NEW" });
  const { state, error } = chat.status.getSnapshot();
  assert.deepEqual([state, error?.reason], ["closed", "STORE_TOO_NEW"]);
});

test("migrations run once, and all or none", async context => {
  const [path, known] = [copyOf(directory), MIGRATIONS.length];
  context.after(() => (MIGRATIONS.length = known));
  MIGRATIONS.push(async records => records.put("runs", ((await records.get<number>("runs")) ?? 0) + 1));
  MIGRATIONS.push(() => Promise.reject(new Error("the disk is full")));
  await assertRejected(path, { message: "the disk is full" });
  MIGRATIONS.pop();
  await assertComplete(path);
  await assertComplete(path);
  const store = sqliteStore(path);
  assert.equal(await store.transaction("read", records => records.get("runs")), 1);
  await store.close();
  MIGRATIONS.pop();
  await assertRejected(path, { reason: "STORE_TOO_NEW" });
});
