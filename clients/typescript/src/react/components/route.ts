// Keeps the open conversation in the page's address, so that links, a reload and the back button work.
import { useEffect, useMemo, useSyncExternalStore } from "react";
import { conversationLink, parseConversationLink, parseInviteLink } from "../../messenger/links.ts";

/** What the page's address names. */
export interface Route {
  /** The open conversation, or the open thread, which shows beside its parent. */
  id: string | undefined;
  /** The message to show. */
  seq: number | undefined;
  /** The group and the code of an invite link. */
  invitation: { id: string; inviteCode: string } | undefined;
  open: typeof openRoute;
}

const jumpListeners = new Set<(id: string, seq: number) => void>();

/** Tells the open views which message the user asks for. Asking for the same one again changes no property. */
export function announceJump(id: string | undefined, seq: number | undefined) {
  if (id && seq) for (const listener of jumpListeners) listener(id, seq);
}

/** Calls `scrollTo` when the user asks again for the message that `id` and `around` name already. */
export function useRepeatedJump(id: string, around: number | undefined, scrollTo: (seq: number) => void) {
  useEffect(() => {
    const listener = (wantedId: string, seq: number) => wantedId === id && seq === around && scrollTo(seq);
    jumpListeners.add(listener);
    return () => void jumpListeners.delete(listener);
  }, [id, around, scrollTo]);
}

/**
 * Puts a conversation and a message into the address, or without `id` removes them. It drops an invitation.
 * With `replace`, the back button skips the previous address.
 */
export function openRoute(id?: string, seq?: number, { replace = false } = {}) {
  announceJump(id, seq);
  // A relative address would follow the page's `<base>`.
  const url = id ? conversationLink(location.href, id, seq) : new URL("#", location.href);
  setAddress(url, replace);
}

const addressListeners = new Set<() => void>();

/** Changes the fragment, and renders at once. The next key may come before the event `hashchange`. */
export function setAddress(url: string | URL, replace = false) {
  if (replace) location.replace(url);
  else location.assign(url);
  for (const listener of addressListeners) listener();
}

function subscribe(listener: () => void) {
  addEventListener("hashchange", listener);
  addressListeners.add(listener);
  return () => (removeEventListener("hashchange", listener), void addressListeners.delete(listener));
}

/** Returns the fragment of the page's address. It is empty on a server. */
export const useHash = () =>
  useSyncExternalStore(
    subscribe,
    () => location.hash,
    () => "",
  );

/** Returns what the fragment of the page's address names, and the function that changes it. */
export function useRoute(): Route {
  const hash = useHash();
  return useMemo(() => {
    const { id, seq } = parseConversationLink(hash) ?? {};
    return { id, seq, invitation: parseInviteLink(hash), open: openRoute };
  }, [hash]);
}

/** The address of this page for other users. The query may belong to this user, so it is left out. */
export const sharedPageUrl = () => location.origin + location.pathname;
