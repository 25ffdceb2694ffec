// Finds the groups and channels to which the composer links with `#name`.
import { useMemo } from "react";
import type { Chat } from "../../api.ts";
import { SEARCH_DELAY_MS, usePages } from "../pages.ts";
import { useStatus } from "../views.ts";
import { useChat, useEnvironment } from "./context.tsx";
import type { Suggestion } from "./input.ts";

/** The largest page that the cluster returns. */
const PAGE_SIZE = 100;

/** Whether the app can follow links to groups, and the cluster accepts them. */
export function useHasGroupLinks() {
  const { chat, onNavigate } = useEnvironment();
  return useStatus(chat).features.includes("group_links") && Boolean(onNavigate);
}

/** Searches groups by name. The user's own come first, so that a public one cannot capture their names. */
export async function findGroups(chat: Chat, query: string): Promise<Suggestion[]> {
  const request = { query, page_size: PAGE_SIZE };
  // A closed app may reserve one of the calls for its backend.
  const [own, open] = await Promise.all([
    chat.call("SearchConversations", request).catch(() => undefined),
    chat.call("SearchPublicGroups", request).catch(() => undefined),
  ]);
  const found = [
    ...(own?.conversations ?? []).flatMap(match => match.conversation ?? []),
    ...(open?.groups ?? []),
  ];
  // The id of a group has no prefix.
  return found.flatMap(({ conversation_id: id = "", name, avatar_url: picture }) =>
    name && !id.includes(":") ? [{ id, name, picture, isGroup: true }] : [],
  );
}

/** Returns the result of `findGroups`. Without a query, it reads nothing. */
export function useGroupSearch(query: string | undefined) {
  const chat = useChat();
  const read = useMemo(() => {
    if (query !== undefined) return async () => ({ items: await findGroups(chat, query), next: undefined });
  }, [chat, query]);
  return usePages(read, query ? SEARCH_DELAY_MS : 0).items;
}
