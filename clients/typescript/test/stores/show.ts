// What an app finds in a store without a network. Runs in Node.js and in browsers.
import { incoming } from "../../src/bot/index.ts";
import { openChat, type Chat, type Store } from "../../src/index.ts";
import { deviceOf } from "../../src/internals.ts";
import { mediaUrl, openPermissions } from "../../src/messenger/index.ts";
import { decryptNotification, type KeyStorage } from "../../src/push/index.ts";
import { TargetSync } from "../../src/push/target.ts";
import { editDrafts } from "../../src/store/edit-drafts.ts";
import { under } from "../../src/store/records.ts";
import { until } from "../support/until.ts";

/** The text of the last incoming message. */
export const LAST_TEXT = "See you";

/** What the app keeps beside the store, and the payload of a notification for it in Base64. */
export interface Push {
  keys: Record<string, string>;
  payload: string;
}

export const keyStorage = (keys: Push["keys"]): KeyStorage => ({
  get: async name => keys[name],
  set: async (name, text) => (keys[name] = text),
  delete: async name => delete keys[name],
});

/** No node listens on the default port. Without a store, the SDK uses its database in IndexedDB. */
export const open = (store?: Store, endpoint = "http://127.0.0.1:1") =>
  openChat({ endpoints: [endpoint], user: "ann", store, onError() {} });

/** The unacknowledged messages through the last one. */
export async function unacknowledged(chat: Chat) {
  const found = [];
  for await (const next of incoming(chat, { signal: AbortSignal.timeout(30_000) })) {
    found.push(next);
    if (next.message.content.text === LAST_TEXT) break;
  }
  return found;
}

/** The order of an object's fields is no promise. */
const inOrder = (_: string, value: unknown) =>
  value?.constructor === Object
    ? Object.fromEntries(Object.entries(value).sort(([one], [other]) => (one < other ? -1 : 1)))
    : value;

export async function show(store: Store | undefined, push: Push) {
  const lines: string[] = [];
  const add = (name: string, ...values: unknown[]) =>
    lines.push(`${name} ${JSON.stringify(values, inOrder)}`);
  const chat = await open(store);
  await chat.suspend();
  add("device", chat.device);
  for (const archived of [false, true]) {
    const list = await until(chat.conversations({ archived }), list => !list.loading);
    add("list", { archived, unread: list.unreadTotal, badge: list.badge });
    for (const row of list.rows) add("  row", row.title, row.summary);
  }
  for (const id of ["@ben", "crew", "@cat"]) {
    const { items, readSeq, draft } = await until(chat.timeline(id), timeline => !timeline.loading);
    add("timeline", id, { readSeq, draft });
    for (const { id, seq, senderName, sentAtMs, kind, content, reactions, delivery } of items) {
      add("  item", id, seq, senderName, sentAtMs, kind, content, reactions, delivery);
      for (const { image, video, audio, file } of content?.attachments ?? []) {
        const url = await until(mediaUrl(chat, (image ?? video ?? audio ?? file)!.media!.url!), Boolean);
        add("  bytes", new Uint8Array(await (await fetch(url!)).arrayBuffer()).join(" "));
      }
    }
  }
  add("profile", await until(chat.profile("ben"), Boolean));
  add("role", (await until(openPermissions(chat, "crew"), permissions => permissions.role)).role);
  for (const { message } of await unacknowledged(chat)) add("incoming", message);
  add("notification", await decryptNotification(push.payload, keyStorage({ ...push.keys })));

  // No view shows these. The composer of the components restores an edit's draft.
  const device = deviceOf(chat);
  add("push target", await new TargetSync(device).wanted());
  await device.read(async records => {
    const { cursor, changeToken, historyGeneration } = records.device;
    add("cursors", cursor, changeToken, historyGeneration);
    add("bot's cursors", await records.untyped.get("i"), await records.untyped.scan(under("k"), 10));
    add("drafts of edits", await editDrafts(records));
  });
  for (const unsent of await chat.close()) add("unsent", unsent.conversation, unsent.kind, unsent.id);
  return lines.join("\n") + "\n";
}
