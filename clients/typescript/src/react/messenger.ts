// Hooks for the views of @carillon/client/messenger. Without an id or a `seq`, a hook reads nothing.
//
// A view is a value that updates itself while it has subscribers. Components that ask for the same data share
// one view, and so one call. A hook cannot be called conditionally, so `NO_VIEW` stands in while a key is
// missing.
import { useEffect, useMemo, useRef } from "react";
import type { Chat } from "../api.ts";
import { onEvent, type ChatEvent } from "../messenger/events.ts";
import * as lists from "../messenger/lists.ts";
import type { PagedView, RemoteSnapshot, RemoteView } from "../messenger/remote.ts";
import { openReservations, type Reservable } from "../messenger/reservations.ts";
import { useMemberSearch, type MemberWithProfile, type Pages } from "./pages.ts";
import { useShared } from "./shared.ts";
import { useView } from "./views.ts";

const NO_ITEMS: never[] = [];
const NOTHING = { value: undefined, loading: false, error: undefined };
const NO_VIEW = {
  getSnapshot: () => NOTHING,
  subscribe: () => () => {},
  close() {},
  async reload() {},
  async loadMore() {},
};

/** A value that needs a network, and updates itself. */
export type Loaded<Value> = RemoteSnapshot<Value> & { reload(): void };

type Id = string | undefined;

function useLoaded<Value>(source: RemoteView<Value> | undefined): Loaded<Value> {
  const view = source ?? NO_VIEW;
  const snapshot = useView<RemoteSnapshot<Value>>(view);
  return useMemo(() => ({ ...snapshot, reload: view.reload }), [view, snapshot]);
}

function usePaged<Item>(source: PagedView<Item> | undefined): Pages<Item> {
  const loaded = useLoaded(source);
  return useMemo(() => {
    const { value, ...rest } = loaded;
    return { items: NO_ITEMS, hasMore: false, ...value, ...rest, loadMore: (source ?? NO_VIEW).loadMore };
  }, [source, loaded]);
}

/** Returns a conversation with its rules, its number of members and its invite code. */
export const useConversation = (chat: Chat, id: Id) =>
  useLoaded(useShared(chat, "conversation", lists.openConversation, [id || undefined]));

/** Lists the members of a conversation with their profiles, 100 a page. `query` searches all of them by name. */
export function useMembers(chat: Chat, id: Id, { query = "" } = {}): Pages<MemberWithProfile> {
  const words = query.trim();
  const all = usePaged(useShared(chat, "members", lists.openMembers, [(!words && id) || undefined]));
  const found = useMemberSearch(chat, id, words);
  return words ? found : all;
}

/** Lists the groups to which the user is invited. */
export const useInvitations = (chat: Chat) =>
  usePaged(useShared(chat, "invitations", lists.openInvitations, []));

/** Lists the pending invitations of a group. */
export const useSentInvitations = (chat: Chat, id: Id) =>
  usePaged(useShared(chat, "sent", lists.openSentInvitations, [id || undefined]));

/** Lists the open join requests of a group. */
export const useJoinRequests = (chat: Chat, id: Id) =>
  usePaged(useShared(chat, "requests", lists.openJoinRequests, [id || undefined]));

/** Lists the user's contacts, contact requests or blocked users. */
export const useContacts = (chat: Chat, part: lists.ContactsPart = "contacts") =>
  usePaged(useShared(chat, "contacts", lists.openContacts, [part]));

/** Returns whether another user is a contact, or blocked. */
export const useContact = (chat: Chat, userId: Id) =>
  useLoaded(useShared(chat, "contact", lists.openContact, [userId || undefined]));

/** Lists the pinned messages of a conversation, newest first. */
export const usePins = (chat: Chat, id: Id) =>
  usePaged(useShared(chat, "pins", lists.openPins, [id || undefined]));

/** Returns the original of a repost. It is unset or deleted if the user cannot read it. */
export const useOriginal = (chat: Chat, id: Id, seq: number | undefined) =>
  useLoaded(useShared(chat, "original", lists.openOriginal, [id, seq]));

/** Lists the earlier contents of a message, oldest first. */
export const useEdits = (chat: Chat, id: Id, seq: number | undefined) =>
  usePaged(useShared(chat, "edits", lists.openEdits, [id, seq]));

/** Lists the users who have one reaction to a message. */
export const useReactionUsers = (chat: Chat, id: Id, seq: number | undefined, reaction: string | undefined) =>
  usePaged(useShared(chat, "reactions", lists.openReactionUsers, [id, seq, reaction]));

/** Lists the other members who have read a message. */
export const useReaders = (chat: Chat, id: Id, seq: number | undefined) =>
  usePaged(useShared(chat, "readers", lists.openReaders, [id, seq]));

/** Lists the user's scheduled messages by time: those of one conversation, or without `id` all. */
export const useScheduledMessages = (chat: Chat, id = "") =>
  usePaged(useShared(chat, "scheduled", lists.openScheduledMessages, [id]));

/** Lists the user's devices. */
export const useDevices = (chat: Chat) => usePaged(useShared(chat, "devices", lists.openDevices, []));

/** Returns the user's settings. */
export const useSettings = (chat: Chat) => useLoaded(useShared(chat, "settings", lists.openSettings, []));

/**
 * Returns a function that says whether users may use all of some calls and kinds. A closed app reserves some
 * of them for its backend. Until the cluster has answered, all are allowed.
 */
export function useAllows(chat: Chat) {
  const { value: reserved } = useLoaded(useShared(chat, "reservations", openReservations, []));
  return (...needs: Reservable[]) => !needs.some(need => reserved?.includes(need));
}

/** Calls `listener` with the events that other users send to a conversation with `sendEvent`. */
export function useEvents(chat: Chat, id: Id, listener: (event: ChatEvent) => void) {
  const latest = useRef(listener);
  useEffect(() => void (latest.current = listener));
  useEffect(() => (id ? onEvent(chat, id, event => latest.current(event)) : undefined), [chat, id]);
}
