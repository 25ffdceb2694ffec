// The promises of @carillon/client/messenger, against a real node.
import { afterAll, afterEach, beforeAll, describe, expect, test, vi } from "vitest";
import { flush } from "../src/bot/index.ts";
import { openFeed } from "../src/feed.ts";
import { randomId } from "../src/ids.ts";
import { openChat, type Chat, type ChatOptions, type View } from "../src/index.ts";
import { memoryStore } from "../src/memory.ts";
import * as messenger from "../src/messenger/index.ts";
import { startCluster, type Cluster } from "./support/cluster.ts";
import { until } from "./support/until.ts";

vi.setConfig({ testTimeout: 120_000, hookTimeout: 120_000 });
const ADMINS = "GROUP_PERMISSION_ADMINS";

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

/** Opens the chat of a new user, or with `options.user` that of an earlier one. */
async function open(name: string, options: Partial<ChatOptions> = {}) {
  const onError = (error: Error) => errors.push(error);
  const user = `${name}-${randomId()}`;
  const chat = await openChat({
    endpoints: [cluster.endpoint],
    user,
    store: memoryStore(),
    onError,
    ...options,
  });
  chats.push(chat);
  if (!options.endpoints) await until(chat.status, ({ state }) => state === "online");
  return chat;
}

/** A group of two new users, which Alice owns. */
async function group(update = {}) {
  const [alice, bob] = await Promise.all([open("alice"), open("bob")]);
  const { id } = await messenger.createConversation(alice, { name: "Team", memberIds: [bob.user], update });
  return { alice, bob, id };
}

async function say(chat: Chat, id: string, text: string) {
  const timeline = chat.timeline(id);
  const itemId = await timeline.send(text);
  const isSent = (item: { id: string; seq?: number }) => item.id === itemId && item.seq;
  return (await until(timeline, ({ items }) => items.some(isSent))).items.find(isSent)!;
}

/** Waits until a list has exactly these values of a field. The view stays open. */
const lists = <Item>(view: View<messenger.PagedSnapshot<Item>>, field: keyof Item, ...expected: unknown[]) =>
  until(view, ({ value }) => value && String(value.items.map(item => item[field])) === String(expected));

describe("lists", () => {
  test("a user who has left a group can decline and accept invitations", async () => {
    const { alice, bob, id } = await group();
    const [received, sent] = [messenger.openInvitations(bob), messenger.openSentInvitations(alice, id)];
    const [members, permissions] = [messenger.openMembers(alice, id), messenger.openPermissions(bob, id)];
    await lists(received, "name");
    await lists(members, "user_id", alice.user, bob.user);
    await messenger.leaveConversation(bob, id);
    await lists(members, "user_id", alice.user);
    await until(permissions, ({ sendDenied }) => sendDenied === "not_member");

    expect(await messenger.addMembers(alice, id, [bob.user])).toEqual({
      addedIds: [],
      invitedIds: [bob.user],
    });
    await lists(received, "name", "Team");
    await lists(sent, "user_id", bob.user);
    await until(permissions, ({ sendDenied }) => sendDenied === "invited");
    await messenger.acceptInvitation(bob, id);
    await Promise.all([
      lists(received, "name"),
      lists(sent, "user_id"),
      until(permissions, ({ send }) => send),
    ]);

    await messenger.leaveConversation(bob, id);
    await messenger.addMembers(alice, id, [bob.user]);
    await lists(received, "name", "Team");
    await messenger.declineInvitation(bob, id);
    await Promise.all([lists(received, "name"), lists(sent, "user_id")]);
  });

  test("users join by a link or on request", async () => {
    const { alice, id } = await group({ join_rule: "JOIN_RULE_ON_REQUEST" });
    const [carol, dave] = await Promise.all([open("carol"), open("dave")]);
    const [requests, conversation] = [
      messenger.openJoinRequests(alice, id),
      messenger.openConversation(alice, id),
    ];
    await lists(requests, "user_id");
    for (const chat of [carol, dave]) expect(await messenger.joinConversation(chat, id)).toBe(false);
    await lists(requests, "user_id", carol.user, dave.user);
    await messenger.rejectJoinRequests(alice, id, [dave.user]);
    await lists(requests, "user_id", carol.user);
    await messenger.approveJoinRequests(alice, id, [carol.user]);
    await until(conversation, ({ value }) => value?.member_count === 3);

    const code = await messenger.createInviteCode(alice, id);
    await until(conversation, ({ value }) => value?.invite_code === code);
    const link = messenger.parseInviteLink(messenger.inviteLink("https://example.com/#old", id, code))!;
    expect(await messenger.joinConversation(await open("erin"), link.id, link)).toBe(true);
  });

  test("contacts and blocks follow both users", async () => {
    const [alice, bob] = await Promise.all([open("alice"), open("bob")]);
    const [received, contacts] = [messenger.openContacts(bob, "received"), messenger.openContacts(alice)];
    const permissions = messenger.openPermissions(alice, `@${bob.user}`);
    await Promise.all([lists(received, "user_id"), lists(contacts, "user_id")]);
    expect(await until(permissions, ({ known }) => known)).toMatchObject({ send: true, leave: false });
    await messenger.addContact(alice, bob.user);
    await lists(received, "user_id", alice.user);
    await messenger.addContact(bob, alice.user);
    await lists(contacts, "user_id", bob.user);
    await messenger.blockUser(alice, bob.user);
    await until(messenger.openContact(alice, bob.user), ({ value }) => value?.block_mode);
    await until(permissions, ({ sendDenied }) => sendDenied === "blocked");
    await messenger.unblockUser(alice, bob.user);
    await until(permissions, ({ send }) => send);
  });

  test("pins, reactions and readers follow other members", async () => {
    const { alice, bob, id } = await group();
    const seq = (await say(alice, id, "one")).seq!;
    const pins = messenger.openPins(bob, id);
    const [reactors, readers] = [
      messenger.openReactionUsers(alice, id, seq, "👍"),
      messenger.openReaders(alice, id, seq),
    ];
    await Promise.all([lists(pins, "pinned_by_id"), lists(reactors, "user_id"), lists(readers, "user_id")]);
    await messenger.pinMessage(alice, id, seq);
    expect((await lists(pins, "pinned_by_id", alice.user)).value!.items[0]!.item.text).toBe("one");
    await bob.timeline(id).react(seq, "👍");
    await bob.timeline(id).markRead(seq);
    await Promise.all([lists(reactors, "user_id", bob.user), lists(readers, "user_id", bob.user)]);
  });

  test("scheduled messages, settings and devices follow the user's changes", async () => {
    const { alice, id } = await group();
    const [scheduled, settings] = [messenger.openScheduledMessages(alice, id), messenger.openSettings(alice)];
    await Promise.all([lists(scheduled, "client_message_id"), until(settings, ({ value }) => value)]);
    const messageId = await messenger.scheduleMessage(alice, id, "later", Date.now() + 3_600_000);
    await lists(scheduled, "client_message_id", messageId);
    await messenger.scheduleMessage(alice, id, "now", Date.now(), { id: messageId });
    await lists(scheduled, "client_message_id");
    await messenger.updateSettings(alice, { can_add: "WHO_NOBODY" });
    await until(settings, ({ value }) => value?.can_add === "WHO_NOBODY");

    const phone = await open("", { user: alice.user });
    const devices = messenger.openDevices(alice);
    await expect
      .poll(async () => (await devices.reload(), devices.getSnapshot().value?.items.length))
      .toBe(2);
    await until(devices, Boolean);
    await messenger.deleteDevice(alice, phone.device);
    await lists(devices, "device_id", alice.device);
  });

  test("a list reads further pages, and keeps them when it reads again", async () => {
    const { alice, id } = await group();
    await messenger.addMembers(alice, id, Array.from({ length: 119 }, randomId));
    const members = messenger.openMembers(alice, id);
    await until(members, ({ value }) => value?.items.length === 100 && value.hasMore);
    await members.loadMore();
    expect(members.getSnapshot().value?.items).toHaveLength(121);
    await messenger.addMembers(alice, id, [randomId()]);
    await until(members, ({ value }) => value?.items.length === 122);
  });
});

test("the original of a repost in a timeline is read, and a feed keeps it over a reaction", async () => {
  const [ann, bob] = await Promise.all([open("ann"), open("bob")]);
  const post = await say(ann, `posts:${ann.user}`, "First light");
  const feed = openFeed(bob);
  feed.subscribe(() => {});
  await feed.repost(post);
  const posts = bob.timeline(`posts:${bob.user}`);
  posts.subscribe(() => {});
  const { items } = await until(posts, ({ items }) => items.at(-1)?.repost);
  const { seq, repost } = items.at(-1)!;
  const original = messenger.openOriginal(bob, repost!.conversation_id!, repost!.seq!);
  await until(original, ({ value }) => value?.content?.text === "First light");
  await posts.react(seq!, "👍");
  const reacted = await until(feed, ({ items }) => items[0]?.reactions.length);
  expect(reacted.items[0]!.repost?.original?.content?.text).toBe("First light");
});

describe("permissions", () => {
  const RULES = ["send", "add_members", "mention_all", "list_members"];

  test.for(["none", ...RULES, "muted"])(
    "they agree with the cluster, with the restriction %s",
    async rule => {
      const { alice, bob, id } = await group();
      const carol = await open("carol");
      await messenger.addMembers(alice, id, [carol.user]);
      await messenger.setRole(alice, id, carol.user, "MEMBER_ROLE_ADMIN");
      const items = await Promise.all([alice, bob, carol].map(chat => say(chat, id, "hello")));
      if (RULES.includes(rule))
        await messenger.updateConversation(alice, id, { [`${rule}_permission`]: ADMINS });
      if (rule === "muted")
        for (const { user } of [bob, carol]) await messenger.muteMember(alice, id, user, 3_600);

      // The member goes first, because a deletion ends a message.
      for (const chat of [bob, carol, alice]) {
        const may = await until(messenger.openPermissions(chat, id), ({ known }) => known);
        const agrees = async (name: string, isAllowed: boolean, call: Promise<unknown>) => {
          const isDenied = (error: { code: string }) =>
            error.code === "permission_denied" || Promise.reject(error);
          expect([chat.user, name, isAllowed]).toEqual([
            chat.user,
            name,
            !(await call.then(() => false, isDenied)),
          ]);
        };
        const of = { conversation_id: id };
        const send = (content: object) =>
          chat.call("SendMessage", { ...of, client_message_id: randomId(), content });
        await agrees("send", may.send, send({ text: "a" }));
        await agrees("mentionAll", may.mentionAll, send({ text: "a", mentions_all: true }));
        await agrees("listMembers", may.listMembers, chat.call("ListMembers", of));
        await agrees("addMembers", may.addMembers, messenger.addMembers(chat, id, [randomId()]));
        await agrees("changeSettings", may.changeSettings, messenger.createInviteCode(chat, id));
        for (const item of [...items]) {
          const [message, target] = [may.message(item), { ...of, seq: item.seq }];
          await agrees("react", message.react, chat.call("AddReaction", { ...target, reaction: "👍" }));
          await agrees("pin", message.pin, chat.call("PinMessage", target));
          await agrees(
            "edit",
            message.edit,
            chat.call("EditMessage", { ...target, content: { text: randomId() } }),
          );
          await agrees("listReaders", message.listReaders, chat.call("ListReceipts", target));
          if (chat === bob && item.sender === bob.user) continue;
          await agrees("delete", message.delete, chat.call("DeleteMessage", target));
          if (message.delete) items.splice(items.indexOf(item), 1);
        }
        const role = "MEMBER_ROLE_ADMIN";
        if (chat !== carol) {
          const member = may.member({ user_id: carol.user, role });
          await agrees("mute", member.mute, messenger.muteMember(chat, id, carol.user, 0));
          await agrees(
            "changeRole",
            member.changeRole,
            messenger.setRole(chat, id, carol.user, "MEMBER_ROLE_MEMBER"),
          );
        }
      }
    },
  );

  test("they follow a role and the end of a mute, and are known without a network", async () => {
    const { alice, bob, id } = await group({ send_permission: ADMINS });
    const store = { ...memoryStore(), close: async () => {} };
    const first = await open("", { user: bob.user, store });
    await until(messenger.openPermissions(first, id), ({ sendDenied }) => sendDenied === "read_only");
    await first.close();
    const offline = await open("", { user: bob.user, store, endpoints: ["http://127.0.0.1:1"] });
    await until(messenger.openPermissions(offline, id), ({ sendDenied }) => sendDenied === "read_only");

    const permissions = messenger.openPermissions(bob, id);
    await until(permissions, ({ known }) => known);
    await messenger.setRole(alice, id, bob.user, "MEMBER_ROLE_ADMIN");
    await until(permissions, ({ send }) => send);
    await messenger.muteMember(alice, id, bob.user, 3_600);
    await until(permissions, ({ sendDenied }) => sendDenied === "muted");
    await messenger.muteMember(alice, id, bob.user, 1);
    await until(permissions, ({ send }) => send);
  });

  test("a participant of a room may write, and has nothing to leave", async () => {
    const [alice, bob] = await Promise.all([open("alice"), open("bob")]);
    const { id } = await messenger.createConversation(alice, { kind: "CONVERSATION_KIND_ROOM" });
    const may = await until(messenger.openPermissions(bob, id), ({ known }) => known);
    expect(may).toMatchObject({ send: true, leave: false, addMembers: false });
  });

  test("a participant of a room may write if their mute was lifted while they were away", async () => {
    const store = memoryStore();
    const [alice, bob] = await Promise.all([open("alice"), open("bob", { store })]);
    const { id } = await messenger.createConversation(alice, { kind: "CONVERSATION_KIND_ROOM" });
    await messenger.muteMember(alice, id, bob.user, 3_600);
    await until(bob.timeline(id), ({ items }) => items.some(({ system }) => system?.muted));
    await until(messenger.openPermissions(bob, id), ({ sendDenied }) => sendDenied === "muted");
    await bob.close();
    await messenger.muteMember(alice, id, bob.user, 0);
    const returned = await open("bob", { user: bob.user, store });
    await until(messenger.openPermissions(returned, id), ({ known, send }) => known && send);
  });

  test("a closed app permits nothing that it reserves", () => {
    const facts = {
      user: "bob",
      nowMs: 0,
      conversation: { kind: "CONVERSATION_KIND_GROUP" },
      member: { user_id: "bob", role: "MEMBER_ROLE_OWNER" },
      reserved: ["AddMembers", "RemoveMembers", "EditMessage", "CONVERSATION_KIND_DIRECT"],
    } as const;
    const may = messenger.permissionsOf(facts);
    expect(may).toMatchObject({ send: true, addMembers: false, leave: false, changeSettings: true });
    const item = { seq: 1, kind: "content", sender: "bob", sentAtMs: 0 } as const;
    expect(may.message(item)).toMatchObject({ edit: false, delete: true });
    expect(may.member({ user_id: "ann" })).toMatchObject({ remove: false, mute: true });
    const direct = { ...facts, conversation: { kind: "CONVERSATION_KIND_DIRECT" } } as const;
    expect(messenger.permissionsOf(direct).send).toBe(true);
    expect(messenger.permissionsOf({ ...direct, isNew: true }).sendDenied).toBe("reserved");
  });

  test("a message with a reserved attribute can be deleted, but not edited", () => {
    const may = messenger.permissionsOf({ user: "bob", nowMs: 0, reserved: ["attribute:status"] });
    const item = { seq: 1, kind: "content", sender: "bob", sentAtMs: 0 } as const;
    const having = (name: string) => may.message({ ...item, content: { attributes: { [name]: "x" } } });
    expect(having("Status")).toMatchObject({ edit: false, delete: true });
    expect(having("colour").edit).toBe(true);
  });

  test("a sender may change a message only for a limited time", () => {
    const item = { seq: 1, kind: "content", sender: "bob", sentAtMs: 0 } as const;
    const at = (nowMs: number) =>
      messenger.permissionsOf({ user: "bob", changeWindowMs: 10, nowMs }).message(item);
    expect([at(10), at(11)]).toMatchObject([
      { edit: true, delete: true },
      { edit: false, delete: false },
    ]);
  });
});

describe("messages", () => {
  const file = (name: string, type: string) => new File([name], name, { type });

  test("several files are one message, which keeps its place and can be forwarded", async () => {
    const { alice, bob, id } = await group();
    const files = [file("a.txt", "text/plain"), file("b.mp4", "video/mp4"), file("c.ogg", "audio/ogg")];
    await Promise.all([
      messenger.sendFiles(alice, id, files, { text: "files" }),
      alice.timeline(id).send("next"),
    ]);
    const { items } = await until(bob.timeline(id), ({ items }) => items.at(-1)?.text === "next");
    const { attachments = [] } = items.at(-2)!.content!;
    const media = [attachments[0]!.file, attachments[1]!.video, attachments[2]!.audio].map(
      one => one!.media!,
    );
    const read = async ({ url }: { url?: string }) =>
      (await fetch((await until(messenger.mediaUrl(bob, url!), Boolean))!)).text();
    expect(await Promise.all(media.map(read))).toEqual(["a.txt", "b.mp4", "c.ogg"]);

    await messenger.forwardMessages(bob, `@${alice.user}`, items.slice(-2));
    const direct = await until(alice.timeline(`@${bob.user}`), ({ items }) => items.length);
    expect(direct.items[0]!.content!.attachments).toMatchObject([
      {
        fallback: "files",
        forwarded: {
          messages: [
            { sender_id: alice.user, verified: true },
            { content: { text: "next" }, verified: true },
          ],
        },
      },
    ]);
  });

  test("a blocked media store rejects the file, and lets later texts go", async () => {
    const { alice, id } = await group();
    const send = globalThis.fetch;
    const blocked = vi
      .spyOn(globalThis, "fetch")
      .mockImplementation((url, request) =>
        request?.method === "PUT" ? Promise.reject(new Error("blocked")) : send(url, request),
      );
    const timeline = alice.timeline(id);
    const fileId = await messenger.sendFiles(alice, id, [file("a.txt", "text/plain")]);
    await say(alice, id, "next");
    const { items } = await until(timeline, ({ items }) => items.length);
    expect(items.at(-1)).toMatchObject({
      id: fileId,
      delivery: { state: "rejected", reason: "UPLOAD_FAILED" },
    });
    blocked.mockRestore();
    await timeline.retry(fileId);
    await until(timeline, ({ items }) => items.at(-1)?.id === fileId && items.at(-1)!.seq);
  });

  test("a file has its local address until it is sent, because the cluster serves it only then", async () => {
    const { alice, id } = await group();
    const timeline = alice.timeline(id);
    const send = WebSocket.prototype.send;
    vi.spyOn(WebSocket.prototype, "send").mockImplementation(function (this: WebSocket, frame) {
      if (!JSON.parse(String(frame)).send) send.call(this, frame);
    });
    await messenger.sendFiles(alice, id, [file("a.txt", "text/plain")]);
    const { items } = await until(timeline, ({ items }) => items.at(-1)?.delivery.state === "sending");
    const url = await until(
      messenger.mediaUrl(alice, items.at(-1)!.content!.attachments![0]!.file!.media!.url!),
      Boolean,
    );
    expect(await (await fetch(url!)).text()).toBe("a.txt");
  });

  test("a draft that is too long for the cluster stays on the device, until the next one", async () => {
    const { alice, id } = await group();
    await until(alice.conversations(), ({ rows }) => rows.length);
    const long = "字".repeat(1_400);
    await alice.timeline(id).setDraft(long);
    expect(await flush(alice)).toMatchObject([{ kind: "draft", rejection: { reason: "TOO_LARGE" } }]);
    await until(alice.timeline(id), ({ draft }) => draft?.text === long);
    await until(alice.conversations(), ({ rows }) => rows[0]?.draft === long);
    await alice.timeline(id).setDraft("");
    expect(await flush(alice)).toEqual([]);
  });

  test("a sender's new name shows with their next message", async () => {
    const { alice, bob, id } = await group();
    const timeline = alice.timeline(id);
    for (const name of ["Bob", "Robert"]) {
      await messenger.updateProfile(bob, { name });
      await Promise.all([say(bob, id, "hi"), say(bob, `@${alice.user}`, "hi")]);
      await until(timeline, ({ items }) => items.at(-1)?.senderName === name);
      await until(alice.conversations(), ({ rows }) => rows.some(row => row.title === name));
      await until(alice.conversations(), ({ rows }) =>
        rows.every(row => row.summary.last_sender?.name === name),
      );
    }
  });

  test("an event of the largest size reaches the other members", async () => {
    const { alice, bob, id } = await group();
    const events: messenger.ChatEvent[] = [];
    for (const chat of [alice, bob]) messenger.onEvent(chat, id, event => events.push(event));
    const data = "é".repeat(508);
    expect(() => messenger.sendEvent(alice, id, "x", `${data}!`)).toThrow("cannot send the event");
    // Events before the cluster has both watches are lost.
    const sendAndLook = () => (messenger.sendEvent(alice, id, "x", data), events[0]);
    await expect
      .poll(sendAndLook, { timeout: 60_000, interval: 250 })
      .toEqual({ sender: alice.user, type: "x", data });
  });
});
