// Fills a store with each kind of record, as an app does. Needs the node of clients/with-cluster.py.
//
//     node write.ts DIRECTORY
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { flush } from "../../src/bot/index.ts";
import { openChat } from "../../src/index.ts";
import { memoryStore } from "../../src/memory.ts";
import { openPermissions, sendFiles } from "../../src/messenger/index.ts";
import { sqliteStore } from "../../src/node.ts";
import { decryptNotification, nativePush } from "../../src/push/index.ts";
import { under } from "../../src/store/records.ts";
import { until } from "../support/until.ts";
import { copyOf } from "./copy.ts";
import { keyStorage, LAST_TEXT, open, show, unacknowledged, type Push } from "./show.ts";

/** A GIF picture of one pixel. */
const PICTURE = Buffer.from("R0lGODlhAQABAIAAAAAAAP///ywAAAAAAQABAAACAUwAOw==", "base64");

const endpoint = process.env.CARILLON_WEB_ENDPOINT ?? assert.fail("run within clients/with-cluster.py");
const directory = process.argv[2]!;
const path = join(directory, "chat.sqlite");
const push: Push = { keys: {}, payload: "" };
const ben = await openChat({ endpoints: [endpoint], user: "ben", store: memoryStore() });
const written = ben.timeline("@ann");

async function fillCache() {
  const ann = await open(sqliteStore(path), endpoint);
  await ben.call("UpdateProfile", { update: { name: "Ben" } });
  const group = { conversation_id: "crew", name: "Crew", member_ids: ["ann"], update: { slow_mode_s: 3600 } };
  await ben.call("CreateConversation", { ...group, request_id: "1" });
  for (const text of ["Hello", "Hidden", LAST_TEXT]) await written.send(text);
  await flush(ben);
  await (await unacknowledged(ann))[0]!.ack();

  const [direct, crew] = [ann.timeline("@ben"), ann.timeline("crew")];
  await until(direct, ({ items }) => items.length === 3 && items[0]!.senderName === "Ben");
  await until(openPermissions(ann, "crew"), permissions => permissions.role);
  // Slow mode rejects the second message to the group.
  for (const text of ["One", "Two"]) await Promise.all([direct.send(text), crew.send(text)]);
  await direct.react(1, "👍");
  await direct.edit(1, "A rejected edit");
  await crew.setDraft("A synchronized draft");
  await ann.updateConversationState("crew", { archived: true });
  assert.equal((await flush(ann)).length, 1);
  await ann.call("HideMessages", { conversation_id: direct.id, seqs: [2] });
  await written.send("Unread");
  await until(direct, ({ items, row }) => items.map(item => item.seq).join() === "1,3,4,5,6" && row?.unread);
  await until(crew, ({ items }) => items.some(item => item.own && item.seq));

  const provider = createServer().listen(0, "127.0.0.1");
  await once(provider, "listening");
  const web_push_url = `http://127.0.0.1:${(provider.address() as AddressInfo).port}/push`;
  const notified = once(provider, "request");
  ann.setActive(false);
  await nativePush(ann, keyStorage(push.keys)).setPushTarget({ web_push_url });
  await ann.close();
  await written.send("Are you there?");
  const [request, response] = await notified;
  push.payload = (await buffer(request)).toString("base64");
  response.end();
  provider.close();
  assert(await decryptNotification(push.payload, keyStorage(push.keys)));
}

async function fillOutbox() {
  const ann = await open(sqliteStore(path));
  const direct = ann.timeline("@ben");
  await direct.send("An unsent reply", { replyTo: 1, expiry: { after_seconds: 3600, starts_on_read: true } });
  const files = [
    new File([PICTURE], "dot.gif", { type: "image/gif" }),
    new File(["A video"], "clip.webm", { type: "video/webm" }),
    new File(["A sound"], "voice.ogg", { type: "audio/ogg" }),
    new File(["A plan"], "plan.txt", { type: "text/plain" }),
  ];
  await sendFiles(ann, "@ben", files, { text: "Unsent files" });
  await direct.edit(4, "An unsent edit");
  await direct.delete(5);
  await direct.unreact(1, "👍");
  await direct.react(3, "🎉");
  await direct.markRead(6);
  await direct.setDraft("An unsent draft", { replyTo: 3 });
  await ann.updateConversationState("@ben", { pinned: true });
  await ann.timeline("@cat").send("An unsent first message");
  await ann.timeline("@cat").setDraft("A draft without a row");
  await nativePush(ann, keyStorage(push.keys)).setPushTarget({
    web_push_url: "https://push.example.com/ann",
  });
  await ann.close();
}

/** The comment at the top of records.ts lists the letters of all keys. */
async function checkFilled() {
  const layout = readFileSync(new URL("../../src/store/records.ts", import.meta.url), "utf8");
  const letters = [...layout.matchAll(/^\/\/ {5}(\w(?:, \w)*) /gm)].flatMap(line => line[1]!.split(", "));
  assert(letters.includes("o"), "the comment has another form");
  const store = sqliteStore(path);
  for (const letter of letters) {
    const found = await store.transaction("read", records => records.scan([letter, under(letter)[1]], 1));
    assert(found.length, `write a record with the key ${letter}, too`);
  }
  await store.close();
}

rmSync(directory, { recursive: true, force: true });
mkdirSync(directory, { recursive: true });
await fillCache();
await ben.close();
await fillOutbox();
await checkFilled();
writeFileSync(join(directory, "push.json"), JSON.stringify(push, null, 2) + "\n");
writeFileSync(`${directory}.txt`, await show(sqliteStore(copyOf(directory)), push));
