// Live views of members, invitations, contacts and the like. They need a network, and are not stored.
//
// Each function gives `remote` or `paged` a read, and the triggers that repeat it:
// - `calls` matches the names of this device's own calls, so `lockUser$` means `BlockUser` and `UnblockUser`.
// - `isChangedBy` tests an event of the cluster. `usersOf` limits the new read to the pages of some users.
// - `watched` asks the cluster for a conversation's reactions, pins and receipts.
// - `changesAtMs` is the time of a change that has no event.
//
// `chat.timeline(id).id` only expands a short id such as `@bob`. An unlisted system message is one that
// timelines do not show, such as a join of a large group.
import type { Chat, TimelineItem } from "../api.ts";
import type * as contract from "../contract.ts";
import { toItem } from "../core/messages.ts";
import { paged, remote, type News } from "./remote.ts";

/** `GetProfiles` takes this many users. */
const PAGE_ENTRIES = 100;
const CONTACTS_PAGE_ENTRIES = 500;
/** A scheduled message that fails causes no event, so the view looks this long after its time. */
const SCHEDULED_DELAY_MS = 3_000;
/** No event reports a room's participants. Each of them asks, so the interval grows with their number. */
const PARTICIPANTS_INTERVAL_MS_MIN = 3_000;
const INTERVAL_MS_PER_PARTICIPANT = 10;
const MEMBERSHIP_CALLS = /Conversation$|Members?$|JoinRequests$|InviteCode$/;
const CONTACT_CALLS = /Contact$|lockUser$/;

const CONTACT_FILTERS = {
  contacts: undefined,
  received: "CONTACT_FILTER_REQUESTS_RECEIVED",
  sent: "CONTACT_FILTER_REQUESTS_SENT",
  blocked: "CONTACT_FILTER_BLOCKED",
  all: "CONTACT_FILTER_ALL",
} as const;

/** The user's contacts, received or sent requests, blocked users, or all of them. */
export type ContactsPart = keyof typeof CONTACT_FILTERS;
export type WithProfile<Entry> = Entry & { user_id: string; profile: contract.Profile | undefined };
export type PinWithItem = contract.Pin & { item: TimelineItem };

// `GetProfiles` answers in the order of the request, so the profiles match the entries by index.
async function withProfiles<Entry extends { user_id?: string }>(chat: Chat, entries: Entry[] = []) {
  const user_ids = entries.map(entry => entry.user_id ?? "");
  const { profiles = [] } = entries.length ? await chat.call("GetProfiles", { user_ids }) : {};
  return entries.map((entry, index): WithProfile<Entry> => ({
    ...entry,
    user_id: user_ids[index]!,
    profile: profiles[index],
  }));
}

const pageOf = (id: string, page_token?: string) => ({
  conversation_id: id,
  page_size: PAGE_ENTRIES,
  page_token,
});

/** A group changes with its system messages. The unlisted ones of a large group are too many to follow. */
function groupTriggers(chat: Chat, id: string) {
  const fullId = chat.timeline(id).id;
  return {
    calls: MEMBERSHIP_CALLS,
    isChangedBy: ({ message }: News) =>
      message?.conversation_id === fullId &&
      message.system &&
      (!message.unlisted || message.system.join_requested),
  };
}

/** The reactions, the pin and the edits of the messages that concern a list. Its items may be unknown. */
function messageTriggers<Item>(
  chat: Chat,
  id: string,
  concerns: (message: contract.Message, items?: readonly Item[]) => unknown,
) {
  const watched = chat.timeline(id).id;
  return {
    watched,
    calls: /pinMessage$|^Hide/i,
    // A frame without messages says that changes may have been missed.
    isChangedBy: ({ updated }: News, value?: { items: readonly Item[] }) =>
      updated?.conversation_id === watched &&
      (updated.messages?.some(one => concerns(one, value?.items)) ?? true),
  };
}

/** A conversation with its rules, its number of members and its invite code. */
export const openConversation = (chat: Chat, id: string) =>
  remote(chat, {
    ...groupTriggers(chat, id),
    read: async () => (await chat.call("GetConversation", { conversation_id: id })).conversation ?? {},
    changesAtMs: ({ kind, participant_count = 0 }: contract.Conversation) =>
      kind === "CONVERSATION_KIND_ROOM"
        ? Date.now() + Math.max(PARTICIPANTS_INTERVAL_MS_MIN, participant_count * INTERVAL_MS_PER_PARTICIPANT)
        : undefined,
  });

/** The members whom a system message changes. Unset if it may change others, or what this user may list. */
function changedMembers(chat: Chat, system: contract.SystemMessage = {}) {
  const { members_added, members_removed, role_changed, muted } = system;
  // Requests and invitations change no member. With an empty list, no page is read again.
  if (system.join_requested ?? system.members_invited ?? system.invitations_ended) return [];
  const hasNewOwner = members_removed?.new_owner_id || role_changed?.role === "MEMBER_ROLE_OWNER";
  const user = (role_changed ?? muted)?.member_id;
  const users = user ? [user] : (members_added ?? members_removed)?.member_ids;
  return hasNewOwner || users?.includes(chat.user) ? undefined : users;
}

/** The members of a conversation, by user id. */
export const openMembers = (chat: Chat, id: string) =>
  paged(
    chat,
    async token => {
      const page = await chat.call("ListMembers", pageOf(id, token));
      return [await withProfiles(chat, page.members), page.next_page_token];
    },
    { ...groupTriggers(chat, id), usersOf: ({ message }) => changedMembers(chat, message?.system) },
  );

/** The groups to which this user is invited, each with its `inviter`. */
export const openInvitations = (chat: Chat) =>
  paged(
    chat,
    async page_token => {
      const request = { filter: "CONVERSATION_FILTER_INVITATIONS", page_token } as const;
      const page = await chat.call("ListConversations", request);
      return [page.conversations ?? [], page.next_page_token];
    },
    {
      calls: /^(JoinConversation|RemoveMembers|BlockUser)$/,
      isChangedBy({ message, state, contact }) {
        const { members_invited, invitations_ended, members_added } = message?.system ?? {};
        const userIds = (members_invited ?? invitations_ended)?.user_ids ?? members_added?.member_ids;
        // Leaving a group hides its row, and a block declines invitations, so both cause a read.
        return userIds?.includes(chat.user) || state?.hidden || contact?.block_mode;
      },
    },
  );

/** The pending invitations of a group. */
export const openSentInvitations = (chat: Chat, id: string) =>
  paged(
    chat,
    async token => {
      const page = await chat.call("ListInvitations", pageOf(id, token));
      return [await withProfiles(chat, page.invitations), page.next_page_token];
    },
    groupTriggers(chat, id),
  );

/** The open join requests of a group. */
export function openJoinRequests(chat: Chat, id: string) {
  return paged(
    chat,
    async token => {
      const page = await chat.call("ListJoinRequests", pageOf(id, token));
      return [await withProfiles(chat, page.requests), page.next_page_token];
    },
    groupTriggers(chat, id),
  );
}

/** A request and its acceptance come as system messages of the two users' direct conversation. */
function changedContacts({ contact, message }: News) {
  if (contact) return [contact.user_id ?? ""];
  if (message?.system?.contact_requested ?? message?.system?.contact_accepted)
    return message?.conversation_id?.replace("direct:", "").split(",");
}

/** A part of this user's contact list, by user id. */
export const openContacts = (chat: Chat, part: ContactsPart = "contacts") =>
  paged(
    chat,
    async page_token => {
      const request = { filter: CONTACT_FILTERS[part], page_size: PAGE_ENTRIES, page_token };
      const page = await chat.call("ListContacts", request);
      return [await withProfiles(chat, page.contacts), page.next_page_token];
    },
    { calls: CONTACT_CALLS, isChangedBy: changedContacts, usersOf: changedContacts },
  );

/** Looks for a user in a part of the contact list. The result has only the id if that part lacks the user. */
export async function findContact(chat: Chat, userId: string, part: ContactsPart = "all") {
  for (let page_token: string | undefined; ;) {
    const request = { filter: CONTACT_FILTERS[part], page_size: CONTACTS_PAGE_ENTRIES, page_token };
    const page: contract.ListContactsResponse = await chat.call("ListContacts", request);
    // The list is sorted by user id, so the search ends at the first id that is not smaller.
    const next = page.contacts?.find(contact => contact.user_id! >= userId);
    page_token = page.next_page_token;
    if (next || !page_token)
      return next?.user_id === userId ? next : ({ user_id: userId } as contract.Contact);
  }
}

/** This user's record of another user: whether they are a contact, or blocked. */
export const openContact = (chat: Chat, userId: string) =>
  remote(chat, {
    calls: CONTACT_CALLS,
    isChangedBy: news => changedContacts(news)?.includes(userId),
    read: () => findContact(chat, userId),
  });

/** The pinned messages of a conversation, newest first. */
export const openPins = (chat: Chat, id: string) =>
  paged<PinWithItem>(
    chat,
    async token => {
      const { pins = [], next_page_token } = await chat.call("ListPins", pageOf(id, token));
      const senders = await withProfiles(
        chat,
        // The profiles must match the pins by index, so this user fills in for a missing sender.
        pins.map(pin => ({ user_id: pin.message?.sender_id || chat.user })),
      );
      const itemOf = (pin: contract.Pin, index: number) =>
        toItem(pin.message ?? {}, chat.user, senders[index]!.profile, { state: "sent" });
      return [pins.map((pin, index) => ({ ...pin, item: itemOf(pin, index) })), next_page_token];
    },
    messageTriggers<PinWithItem>(
      chat,
      id,
      ({ seq, annotations }, pins) =>
        annotations?.pinned || !pins || pins.some(pin => pin.message?.seq === seq),
    ),
  );

/** The original of a repost, for a timeline's item, which lacks it. It is unset or deleted if the user cannot read it. */
export const openOriginal = (chat: Chat, id: string, seq: number) =>
  remote<contract.Message | undefined>(chat, {
    calls: /^(Follow|Unfollow)$|lockUser$/,
    read: async () =>
      (await chat.call("ListMessages", { conversation_id: id, seqs: { seqs: [seq] } })).messages?.[0],
  });

/** The earlier contents of a message, oldest first. */
export const openEdits = (chat: Chat, id: string, seq: number) =>
  paged(
    chat,
    async () => [(await chat.call("ListEdits", { conversation_id: id, seq })).edits ?? [], undefined],
    messageTriggers<unknown>(chat, id, message => message.seq === seq),
  );

/** The users who have one reaction to a message. */
export const openReactionUsers = (chat: Chat, id: string, seq: number, reaction: string) =>
  paged(
    chat,
    async token => {
      const page = await chat.call("ListReactions", { ...pageOf(id, token), seq, reaction });
      return [await withProfiles(chat, page.users), page.next_page_token];
    },
    messageTriggers<unknown>(chat, id, message => message.seq === seq),
  );

/** The other members who have read a message. */
export function openReaders(chat: Chat, id: string, seq: number) {
  const watched = chat.timeline(id).id;
  const hasRead = (receipt: { read_seq?: number }) => (receipt.read_seq ?? 0) >= seq;
  return paged(
    chat,
    async token => {
      const page = await chat.call("ListReceipts", { ...pageOf(id, token), seq });
      const readers = await withProfiles(chat, page.receipts?.filter(hasRead));
      // `read_count` covers all pages. If it is 0, no later page has a reader.
      return [readers, page.read_count ? page.next_page_token : undefined];
    },
    {
      watched,
      isChangedBy: ({ ephemeral }, readers) =>
        ephemeral?.conversation_id === watched &&
        hasRead(ephemeral) &&
        !readers?.items.some(reader => reader.user_id === ephemeral.sender_id),
    },
  );
}

/** This user's scheduled messages, and those that could not be sent, by time. With `id`, of one conversation. */
export function openScheduledMessages(chat: Chat, id?: string) {
  const fullId = id && chat.timeline(id).id;
  return paged<contract.ScheduledMessage>(
    chat,
    async () => {
      // A user has at most 100, and the cluster sorts them by id.
      const all: contract.ScheduledMessage[] = [];
      let page_token: string | undefined;
      do {
        const request = { page_size: PAGE_ENTRIES, page_token };
        const page: contract.ListScheduledMessagesResponse = await chat.call(
          "ListScheduledMessages",
          request,
        );
        all.push(...(page.messages ?? []));
        page_token = page.next_page_token;
      } while (page_token);
      const messages = all.filter(message => !fullId || message.conversation_id === fullId);
      return [messages.sort((one, other) => (one.send_at_ms ?? 0) - (other.send_at_ms ?? 0)), undefined];
    },
    {
      calls: /^(Schedule|CancelScheduled)Message$/,
      changesAtMs({ items }) {
        const next = items.find(message => !message.failure_reason);
        return next && Math.max(Date.now(), next.send_at_ms ?? 0) + SCHEDULED_DELAY_MS;
      },
    },
  );
}

/** This user's devices. `Chat.device` is the id of this one. */
export const openDevices = (chat: Chat) =>
  paged(chat, async () => [(await chat.call("ListDevices", {})).devices ?? [], undefined], {
    calls: /^(DeleteDevice|SetPushTarget)$/,
  });

/** This user's settings. */
export const openSettings = (chat: Chat) =>
  remote(chat, {
    calls: /^UpdateSettings$/,
    read: async () => (await chat.call("GetSettings", {})).settings ?? {},
  });
