// The rules of threads and reposts that need no cluster. clients/conformance has the scenarios with one.
import { expect, test } from "vitest";
import type { ListOptions } from "../src/api.ts";
import type { ConversationState, Message } from "../src/contract.ts";
import { atTime, merge, withChange } from "../src/core/messages.ts";
import type { Summary } from "../src/core/model.ts";
import { afterInboxEntry, afterTimelineMessage, badgeAt, toRow, withRead } from "../src/core/rows.ts";
import { openChat, threadId, threadRoot } from "../src/index.ts";
import { deviceOf } from "../src/internals.ts";
import { memoryStore } from "../src/memory.ts";
import { permissionsOf, type PermissionFacts } from "../src/messenger/index.ts";
import { describeNotification } from "../src/push/texts.ts";
import { storeDelivery, storePage } from "../src/store/history.ts";
import { dropPositions, enqueue } from "../src/store/outbox.ts";
import { migrate } from "../src/store/versions.ts";
import { applyInboxEntry, applyTimelineMessage } from "../src/sync/list.ts";
import { newStore } from "./support/records.ts";
import { until } from "./support/until.ts";

const THREAD = "thread:42,team";
const MUTED = { level: "NOTIFICATION_LEVEL_NONE" } as const;
const root = { conversation_id: "team", seq: 42, sender_id: "bob", content: { text: "Lunch?" } };

/** A store, and the functions that put a row as a page of the list does, and read the badge. */
function rows() {
  const run = newStore();
  const put = (id: string, state: ConversationState, more: Partial<Summary> = {}) =>
    run(async records => records.putRow({ conversation_id: id, state, ...more }, await records.row(id)));
  const badge = (nowMs = 0) => run(async ({ device }) => badgeAt(device.badgeSteps ?? {}, nowMs));
  return { run, put, badge };
}

test("a thread's id is checked and completed, and a reply waits in the outbox without a network", async () => {
  const chat = await openChat({ endpoints: ["http://127.0.0.1:1"], user: "cat", store: memoryStore() });
  const thread = chat.timeline(threadId("@bob", 42));
  expect(threadRoot(thread.id)).toEqual({ conversation: "direct:bob,cat", seq: 42 });
  const parents = ["", THREAD, "support:help,cat", "broadcast:all", "direct:cat,bob", "a b"];
  for (const id of ["thread:0,team", "thread:042,team", "thread:team", ...parents.map(id => threadId(id, 1))])
    expect(() => chat.timeline(id), id).toThrow(/invalid id/);
  await thread.send("At noon");
  await until(thread, ({ items }) => items[0]?.delivery.state === "queued");
  expect(await chat.close()).toMatchObject([{ conversation: "thread:42,direct:bob,cat", kind: "send" }]);
});

test.for(["parent", "thread"])(
  "the badge follows the parent's level when the %s comes first",
  async first => {
    const { put, badge } = rows();
    const steps = [
      () => put("team", { notifications: MUTED }),
      () => put(THREAD, { unread: 3, mentions: 1 }),
    ];
    for (const step of first === "parent" ? steps : steps.reverse()) await step();
    await put("thread:42,team2", { unread: 10 });
    expect(await badge()).toBe(10);
    await put("team", { notifications: { level: "NOTIFICATION_LEVEL_MENTIONS", until_ms: 200 } });
    expect([await badge(199), await badge(200)]).toEqual([11, 13]);
    await put(THREAD, { unread: 4, mentions: 1, notifications: { ...MUTED, until_ms: 100 } });
    expect([await badge(99), await badge(100), await badge(200)]).toEqual([10, 11, 14]);
    await put("team", {});
    expect([await badge(99), await badge(100)]).toEqual([10, 14]);
  },
);

test("a watched reply changes no row, and a join reads the row again", async () => {
  const { run, put, badge } = rows();
  const reply = { conversation_id: THREAD, seq: 2, sender_id: "bob", content: { text: "At noon" } };
  await put(THREAD, { last_seq: 1, hidden: true });
  const before = await run(records => records.row(THREAD));
  expect(await run(records => applyTimelineMessage(records, reply, false))).toBe(false);
  expect([await run(records => records.row(THREAD)), await badge()]).toEqual([before, 0]);
  const system = { members_added: { member_ids: ["alice"] } };
  const message = { conversation_id: THREAD, seq: 3, unlisted: true, system };
  expect(await run(records => applyInboxEntry(records, { inbox_seq: 1, message }))).toBe(true);
});

test("lists follow their filters, and a parent counts the unread replies of its threads", async () => {
  const chat = await openChat({ endpoints: ["http://127.0.0.1:1"], user: "cat", store: memoryStore() });
  const put = (id: string, state: ConversationState) =>
    deviceOf(chat).write(async records =>
      records.putRow({ conversation_id: id, state, last_message: { seq: 9 } }, await records.row(id)),
    );
  const open = (filter?: ListOptions["filter"]) => {
    const list = chat.conversations({ filter });
    list.subscribe(() => {});
    return (expected: string) =>
      until(list, ({ rows }) => rows.map(row => `${row.id}=${row.unreadReplies}`).join(" ") === expected);
  };
  await put(THREAD, { unread: 2 });
  await put("thread:7,team", { unread: 1, mentions: 1, archived: true });
  await put("thread:8,team", { unread: 5, mentions: 1, hidden: true });
  for (const id of ["team", "constructor"]) await put(id, {});
  const [all, threads, parents, mentions] = [
    open(),
    open("threads"),
    open("withoutThreads"),
    open("mentions"),
  ];
  await all(`constructor=0 team=3 ${THREAD}=0`);
  await threads(`${THREAD}=0 thread:7,team=0`);
  await mentions("thread:7,team=0");

  // An unsent read position counts at once.
  await chat.timeline("thread:7,team").markRead(9);
  await parents("constructor=0 team=2");
  await mentions("");
  await put("team", { unread: 1, mentions: 1 });
  await put(THREAD, { unread: 2, hidden: true });
  await mentions("team=0");
  await threads("thread:7,team=0");
  await chat.close();
});

test("a store of version 2 gets its unread replies", async () => {
  const { run, put } = rows();
  await put(THREAD, { unread: 2 });
  const { unreadReplies } = await run(({ untyped, device }) =>
    migrate(untyped, { ...device, version: 2, unreadReplies: undefined }),
  );
  expect(unreadReplies).toEqual({ ",team": 2 });
});

test("a mention in a post has no position, and ends with any read", () => {
  const row = { conversation_id: THREAD, state: { marked_unread: true, mentions: 1, read_seq: 1 } };
  const told = { seq: 2, unlisted: true, system: { users_mentioned: { actor_id: "bob" } } };
  expect(afterInboxEntry(row, { message: told, mentions: 1 }, "cat").isStale).toBe(true);
  const after = (mentions: number) =>
    afterInboxEntry(row, { message: { ...root, seq: 3 }, unread: 1, mentions }, "cat").summary.state;
  expect([after(1)?.next_mention_seq, after(2)?.next_mention_seq]).toEqual([undefined, 3]);
  expect(toRow(withRead(row, 1), 0)).toMatchObject({ mentions: 0, markedUnread: false });
});

test.for(["GROUP", "CHANNEL"] as const)("only the cluster counts a mention in a large channel: %s", kind => {
  const row = { conversation_id: "team", kind: `CONVERSATION_KIND_${kind}`, state: { large: true } } as const;
  const message = { ...root, seq: 1, content: { mentioned_user_ids: ["cat"] } };
  const { summary, isStale } = afterTimelineMessage(row, message, "cat");
  expect([summary.state?.mentions, isStale]).toEqual(kind === "GROUP" ? [1, false] : [undefined, true]);
});

test("a row loses the text of its root when the root is deleted", async () => {
  const { run, put } = rows();
  const shown = async () => toRow((await run(records => records.row(THREAD)))!, 0).root;
  await put(THREAD, {}, { root });
  expect(await shown()).toEqual({ conversation: "team", seq: 42, preview: "Lunch?" });
  const deleted: Message = { seq: 42, deletion: { reason: "SENDER" } };
  const system = { message_deleted: { message: deleted } };
  await run(records => storeDelivery(records, { conversation_id: "team", seq: 43, unlisted: true, system }));
  expect((await shown())?.preview).toBe("");
});

test("a deleted or expired root keeps its newest count", () => {
  const counted = (count: number) => ({ revision: count, thread: { reply_count: count } });
  const message = { ...root, expires_at_ms: 5, annotations: counted(2) };
  const deleted = (count: number) => ({ seq: 42, deletion: {}, annotations: counted(count) });
  const copies = [
    atTime(message, 5),
    withChange(message, { kind: "delete", seq: 42, conversation: "team", place: 1 }),
    merge(deleted(2), deleted(1)),
    merge(deleted(1), deleted(2)),
  ];
  for (const copy of copies)
    expect([copy.content, copy.annotations?.thread?.reply_count]).toEqual([undefined, 2]);
});

test("after a restore, an unsent reply waits for the user, and a change of its row is dropped", async () => {
  const outbox = await newStore()(async records => {
    const send = { kind: "send", id: "a", content: { text: "At noon" }, writtenAtMs: 0 } as const;
    for (const id of ["team", THREAD]) await enqueue(records, id, send, 10);
    await enqueue(records, THREAD, { kind: "state", update: { pinned: true } }, 10);
    await dropPositions(records);
    return records.outbox();
  });
  expect(outbox.map(entry => entry.rejection?.reason)).toEqual([undefined, "HISTORY_CHANGED"]);
});

test("the store keeps no copy of a repost's original", async () => {
  const repost = { conversation_id: "posts:ann", seq: 1 };
  const message = { seq: 1, content: { attachments: [{ repost: { ...repost, original: root } }] } };
  const stored = await newStore()(async records => {
    await storePage(records, { conversation_id: "posts:bob" }, { messages: [message], last_seq: 1 }, 0);
    return records.message("posts:bob", 1);
  });
  expect(stored?.content?.attachments).toEqual([{ repost }]);
});

test("readers comment if the rule and the cluster allow it", () => {
  const item = { seq: 1, kind: "content", sender: "bob", sentAtMs: 0 } as const;
  const as = (
    kind: "CHANNEL" | "POSTS" | "ROOM",
    rule: "EVERYONE" | "ADMINS" | "NOBODY",
    more?: Partial<PermissionFacts>,
  ) =>
    permissionsOf({
      ...{ user: "bob", nowMs: 1e12, hasThreads: true, member: { user_id: "bob" }, ...more },
      conversation: {
        kind: `CONVERSATION_KIND_${kind}`,
        send_permission: "GROUP_PERMISSION_ADMINS",
        reply_permission: `GROUP_PERMISSION_${rule}`,
      },
    });
  for (const kind of ["CHANNEL", "POSTS"] as const) {
    expect(as(kind, "EVERYONE")).toMatchObject({ send: false, follow: false, hasComments: true });
    expect(as(kind, "EVERYONE").message(item)).toMatchObject({
      replyInThread: true,
      repost: kind === "POSTS",
    });
    expect(as(kind, "ADMINS").message(item).replyInThread).toBe(false);
    expect(as(kind, "EVERYONE", { hasThreads: false }).message(item).replyInThread).toBe(false);
    expect(as(kind, "ADMINS", { isThread: true })).toMatchObject({ sendDenied: "read_only", follow: true });
    const thread = as(kind, "EVERYONE", { isThread: true });
    expect(thread).toMatchObject({ send: true, leave: true, addMembers: false });
    expect(thread.message(item)).toMatchObject({ replyInThread: false, delete: kind === "POSTS" });
  }
  const owner = { member: { user_id: "bob", role: "MEMBER_ROLE_OWNER" } } as const;
  const reserved = ["CONVERSATION_KIND_THREAD"] as const;
  for (const off of [as("CHANNEL", "NOBODY", owner), as("CHANNEL", "EVERYONE", { ...owner, reserved })])
    expect([off.send, off.message(item).replyInThread]).toEqual([true, false]);
  expect(as("CHANNEL", "NOBODY", { ...owner, isThread: true }).sendDenied).toBe("read_only");
  const mutedOwner = as("CHANNEL", "EVERYONE", { member: { ...owner.member, muted_until_ms: 2e12 } });
  expect(mutedOwner).toMatchObject({ changeSettings: false, addMembers: false, deleteConversation: true });
  expect(mutedOwner.member({ user_id: "ann" })).toEqual({ remove: true, mute: false, changeRole: false });
  expect(as("ROOM", "EVERYONE").message(item).replyInThread).toBe(false);
  const muted = as("CHANNEL", "EVERYONE", { member: { user_id: "bob", muted_until_ms: 2e12 } });
  expect(muted.message(item)).toMatchObject({ replyInThread: false, react: false, unreact: true });
});

test("notifications tell a reply, a mention in a post, and a request to follow", () => {
  const inThread = { conversation_kind: "CONVERSATION_KIND_THREAD", sender_name: "Ann", text: "Hi" } as const;
  const shown = [
    { ...inThread, kind: "MESSAGE" } as const,
    { ...inThread, kind: "MENTION" } as const,
    { kind: "JOIN_REQUEST", conversation_kind: "CONVERSATION_KIND_POSTS" } as const,
  ].map(notification => describeNotification(notification)?.body);
  expect(shown).toEqual(["Ann replied: Hi", "Ann mentioned you: Hi", "Wants to follow you"]);
});
