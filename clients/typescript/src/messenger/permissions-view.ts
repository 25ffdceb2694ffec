// Reads the facts from which `permissionsOf` decides, and keeps a copy for starts without a network.
//
// Components use the result to show only the controls that work. The cluster still checks each call, so a
// fact that is missing here can only offer or hide a control wrongly. The facts are the conversation's rules,
// the user's membership, the admins' roles, a block, and what a closed app reserves for its backend.
import type { Chat, View } from "../api.ts";
import type * as contract from "../contract.ts";
import { parentOf } from "../ids.ts";
import { deviceOf } from "../internals.ts";
import { END } from "../store/records.ts";
import { isRejection } from "../tasks.ts";
import { findContact } from "./lists.ts";
import { permissionsOf, type PermissionFacts, type Permissions } from "./permissions.ts";
import { remote, type News } from "./remote.ts";
import { readReservations } from "./reservations.ts";

/** The largest page that the cluster returns. */
const PAGE_MEMBERS = 500;
/** The pages of members that an admin reads. An admin on a later page counts as an ordinary member. */
const ROLE_PAGES_MAX = 10;
/** The stored messages in which to look for the user's mute, if the user may not list the members. */
const SEARCHED_MESSAGES = 200;
/** The cluster rejects a longer query, but a user id may have 128 characters. */
const QUERY_CHARACTERS_MAX = 100;
const ORDINARY = "MEMBER_ROLE_MEMBER";

type Facts = Omit<PermissionFacts, "user" | "nowMs"> & { clockOffsetMs?: number };

/** Turns a rejection with this code into `undefined`. */
const unlessRejected = <Response>(call: Promise<Response>, code: string) =>
  call.catch(error => (isRejection(error) && error.code === code ? undefined : Promise.reject(error)));

/** Reads as many members as the permissions need: the user, and for an admin the roles of the others. */
async function readMembers(chat: Chat, { conversation_id, member_count = 0 }: contract.Conversation) {
  const list = async (request: contract.ListMembersRequest) =>
    (await unlessRejected(chat.call("ListMembers", { conversation_id, ...request }), "permission_denied")) ??
    {};
  const members: contract.Member[] = [];
  // In a large list, a search finds the user with one call: an exact id comes first.
  if (member_count > PAGE_MEMBERS && chat.user.length <= QUERY_CHARACTERS_MAX) {
    const own = (await list({ query: chat.user, page_size: 1 })).members?.[0];
    if (own?.user_id !== chat.user) return [];
    // Only an admin needs the roles of others. An owner outranks all members, and an ordinary member none.
    if (own.role !== "MEMBER_ROLE_ADMIN") return [own];
    members.push(own);
  }
  for (let pages = 0, page_token: string | undefined; pages < ROLE_PAGES_MAX; pages++) {
    const page = await list({ page_size: PAGE_MEMBERS, page_token });
    members.push(...(page.members ?? []));
    if (!(page_token = page.next_page_token)) break;
  }
  return members;
}

async function readFacts(chat: Chat, id: string): Promise<Facts> {
  const { user } = chat;
  // A group's id has no prefix. The others look like `direct:ann,bob` or `posts:ann`.
  const [, prefix, names = ""] = /^(\w+):(.*)/.exec(id) ?? [];
  const other = prefix === "direct" && names.split(",").find(name => name !== user);
  const [response, contact] = await Promise.all([
    unlessRejected(chat.call("GetConversation", { conversation_id: id }), "not_found"),
    other ? findContact(chat, other, "blocked") : undefined,
  ]);
  const changeWindowMs = (response as { message_change_window_ms?: number } | undefined)
    ?.message_change_window_ms;

  if (prefix) {
    // These conversations have no roles, and begin with their first message.
    const kind = `CONVERSATION_KIND_${prefix.toUpperCase()}` as contract.ConversationKind;
    const role = id === `posts:${user}` ? "MEMBER_ROLE_OWNER" : ORDINARY;
    // Without a response the conversation may not exist yet. Then its id tells who belongs to it.
    const isMember = response || prefix === "broadcast" || names.split(",").includes(user);
    const conversation = { conversation_id: id, kind, ...response?.conversation };
    const member = isMember ? ({ user_id: user, role } as const) : undefined;
    const isNew = !response && Boolean(other || prefix === "posts");
    return { conversation, member, isNew, isBlocked: Boolean(contact?.block_mode), changeWindowMs };
  }

  const { conversation = { conversation_id: id } } = response ?? {};
  // The cluster hides a group from strangers, and shows it to invited users. Neither is a member.
  if (!response) return { conversation, preview: await readPreview(chat, id) };
  if (conversation.inviter_id) return { conversation };
  const members = await readMembers(chat, conversation);
  // The group may hide its members. The user can read it, and so counts as an ordinary member.
  const member = members.find(one => one.user_id === user) ?? {
    user_id: user,
    role: ORDINARY,
    muted_until_ms: await findMuteEndMs(chat, conversation),
  };
  const roles = members.flatMap(({ user_id, role }) => (role === ORDINARY ? [] : [[user_id, role]]));
  return { conversation, member, roles: Object.fromEntries(roles), changeWindowMs };
}

/** Reads a group that the user has not joined. Unset if it is private, or does not exist. */
async function readPreview(chat: Chat, conversation_id: string) {
  if (!deviceOf(chat).status.features.includes("directory")) return;
  const call = chat.call("GetConversation", { conversation_id, preview: true });
  return (await unlessRejected(call, "not_found"))?.conversation;
}

/** Finds the end of the user's mute in the system messages, for a user who may not list the members. */
async function findMuteEndMs(chat: Chat, { conversation_id, kind }: contract.Conversation) {
  const muteIn = (messages: readonly contract.Message[] = []) =>
    messages.find(({ system }) => system?.muted?.member_id === chat.user)?.system!.muted;
  // `true` reads the newest first, so the latest mute or its lifting decides.
  const stored = muteIn(
    await deviceOf(chat).read(records => records.messages(conversation_id!, 0, END, SEARCHED_MESSAGES, true)),
  );
  if (!stored?.until_ms || kind !== "CONVERSATION_KIND_ROOM") return stored?.until_ms;
  // No inbox entry reports that a room's mute was lifted while the user was away.
  const { messages } = await chat.call("ListMessages", { conversation_id, page_size: SEARCHED_MESSAGES });
  return (muteIn(messages) ?? stored).until_ms;
}

/** Whether a system message can change what the user may do. */
function concerns(user: string, system: contract.SystemMessage) {
  const { members_added, members_removed, members_invited, invitations_ended } = system;
  const userIds =
    (members_added ?? members_removed)?.member_ids ?? (members_invited ?? invitations_ended)?.user_ids;
  const isForAll = system.created ?? system.updated ?? system.deleted ?? system.role_changed ?? system.size;
  return (
    isForAll || members_removed?.new_owner_id || userIds?.includes(user) || system.muted?.member_id === user
  );
}

/** What this user may do in a conversation. Without a network it has the last answer of the cluster. */
export function openPermissions(chat: Chat, id: string): View<Permissions> {
  const device = deviceOf(chat);
  const { user } = chat;
  const ownId = chat.timeline(id).id;
  // A thread has the rules and the roles of its parent.
  const fullId = parentOf(ownId);
  const isThread = fullId !== ownId;
  // The key of the stored copy.
  const key = `g ${fullId}`;

  const facts = remote<Facts>(chat, {
    // This device's calls that can change the facts. `lockUser` matches `BlockUser` and `UnblockUser`.
    calls: /Conversation$|Members?$|lockUser$/,
    // A contact's change may be a block. The first message creates the conversation, which ends `isNew`.
    isChangedBy: ({ message, contact }: News) =>
      contact
        ? fullId.startsWith("direct:")
        : message?.conversation_id === fullId &&
          (message.system ? concerns(user, message.system) : message.seq === 1),
    readStored: () => device.read(records => records.untyped.get<Facts>(key)),
    async read() {
      const [read, reserved] = await Promise.all([readFacts(chat, fullId), readReservations(chat)]);
      return device.write(async records => {
        // How far the cluster's clock is ahead of this device's.
        const offset = records.device.clockOffsetMs ?? 0;
        // The end of a mute causes no event, but must change the snapshot.
        if ((read.member?.muted_until_ms ?? Infinity) <= Date.now() + offset)
          delete read.member!.muted_until_ms;
        const hasThreads = device.status.features.includes("threads");
        const stored = { ...read, reserved, hasThreads, clockOffsetMs: offset };
        records.untyped.put(key, stored);
        return stored;
      });
    },
    changesAtMs: ({ member, clockOffsetMs = 0 }) =>
      member?.muted_until_ms && member.muted_until_ms - clockOffsetMs,
  });

  // The snapshot keeps its identity while the facts do.
  let last: [Facts | undefined, Permissions] | undefined;
  function getSnapshot() {
    const { value } = facts.getSnapshot();
    if (!last || last[0] !== value) {
      const now = () =>
        permissionsOf({ ...value, user, isThread, nowMs: Date.now() + (value?.clockOffsetMs ?? 0) });
      // The time to change a message ends without an event, too.
      last = [value, { ...now(), message: item => now().message(item) }];
    }
    return last[1];
  }
  return {
    getSnapshot,
    subscribe: listener => facts.subscribe(() => listener(getSnapshot())),
    close: facts.close,
  };
}
