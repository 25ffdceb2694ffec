// Hooks for searches. They need a network, and do not update themselves.
//
// Each hook memoizes a function that reads one page, and `usePages` calls it. A new query makes a new
// function, which restarts the search. Without a function, nothing is read.
import { useEffect, useMemo, useState } from "react";
import type { Chat } from "../api.ts";
import type {
  Conversation,
  ConversationMatch,
  Member,
  Profile,
  SearchFilter,
  SearchHit,
  SearchOrder,
} from "../contract.ts";

/** A search starts when the query has not changed for this time. */
export const SEARCH_DELAY_MS = 200;
const MEMBERS_PAGE_SIZE = 100;

/** The pages of a call that are loaded so far. */
export interface Pages<Item> {
  readonly items: readonly Item[];
  readonly loading: boolean;
  /** Why the last page could not be read. `loadMore` or `reload` tries again. */
  readonly error: Error | undefined;
  readonly hasMore: boolean;
  loadMore(): void;
  /** Starts again with the first page. */
  reload(): void;
}

export type MemberWithProfile = Member & { user_id: string; profile: Profile | undefined };

export interface SearchOptions {
  conversationId?: string;
  /** Searches all posts that the user may read, instead of the user's conversations. */
  posts?: boolean;
  /** A condition besides the query, which may then be empty. An equal one starts no new search. */
  filter?: SearchFilter;
  order?: SearchOrder;
  /** The declared attribute by which `order` sorts. The query may then be empty. */
  orderAttribute?: string;
}

type ReadPage<Item> = (token: string) => Promise<{ items: Item[]; next: string | undefined }>;

interface Progress<Item> {
  read: ReadPage<Item> | undefined;
  items: Item[];
  /** The token of the page to read next: "" for the first page, and unset after the last one. */
  token: string | undefined;
  loading: boolean;
  error?: Error;
}

function start<Item>(read: ReadPage<Item> | undefined): Progress<Item> {
  return { read, items: [], token: read && "", loading: read !== undefined };
}

/** Reads pages with `read`, and starts again when `read` changes. Drops answers that come too late. */
export function usePages<Item>(read: ReadPage<Item> | undefined, firstDelayMs: number): Pages<Item> {
  const [progress, setProgress] = useState(() => start(read));
  // React repeats this render at once, so the old query's items never show for the new one.
  if (progress.read !== read) setProgress(start(read));

  useEffect(() => {
    const { read, token, items, loading } = progress;
    if (!read || !loading || token === undefined) return;
    // Each change makes a new `progress`, so an answer counts only if the state is still the one that asked.
    const finish = (change: Partial<Progress<Item>>) =>
      setProgress(now => (now === progress ? { ...now, loading: false, ...change } : now));
    const load = () =>
      read(token).then(
        page => finish({ items: [...items, ...page.items], token: page.next || undefined }),
        error => finish({ error }),
      );
    // Only the first page waits, so that the next key can cancel its request.
    const timer = setTimeout(load, token ? 0 : firstDelayMs);
    return () => clearTimeout(timer);
  }, [progress, firstDelayMs]);

  return useMemo(
    () => ({
      items: progress.items,
      loading: progress.loading,
      error: progress.error,
      hasMore: Boolean(progress.token),
      loadMore: () =>
        setProgress(now =>
          now.loading || now.token === undefined ? now : { ...now, loading: true, error: undefined },
        ),
      reload: () => setProgress(now => start(now.read)),
    }),
    [progress],
  );
}

/** Searches messages while the user types. Open a hit with `useTimeline(chat, id, { around: seq })`. */
export function useSearch(
  chat: Chat,
  query: string,
  { conversationId, posts, filter, order, orderAttribute }: SearchOptions = {},
): Pages<SearchHit> {
  const words = query.trim();
  // As a string, equal options are an equal dependency, also if the caller passes new objects.
  const options = JSON.stringify({
    conversation_id: conversationId,
    // A node without the feature `threads` rejects the field, also if it is false.
    posts: posts || undefined,
    filter,
    order,
    order_attribute: orderAttribute,
  });
  const isEmpty = !words && !filter && !orderAttribute;
  const read = useMemo((): ReadPage<SearchHit> | undefined => {
    if (isEmpty) return;
    return async page_token => {
      const page = await chat.search(words, { ...JSON.parse(options), page_token });
      return { items: page.hits ?? [], next: page.next_page_token };
    };
  }, [chat, words, options, isEmpty]);
  return usePages(read, SEARCH_DELAY_MS);
}

/** Searches the user's conversations by the beginnings of the words in their names, while the user types. */
export function useConversationSearch(chat: Chat, query: string): Pages<ConversationMatch> {
  const words = query.trim();
  const read = useMemo((): ReadPage<ConversationMatch> | undefined => {
    if (!words) return;
    return async page_token => {
      const page = await chat.call("SearchConversations", { query: words, page_token });
      return { items: page.conversations ?? [], next: page.next_page_token };
    };
  }, [chat, words]);
  return usePages(read, SEARCH_DELAY_MS);
}

/**
 * Searches the users who are `searchable` by their names or ids, while the user types. With `all`, an empty
 * query lists them in no order, which needs the feature `directory`.
 */
export function useProfileSearch(chat: Chat, query: string, { all = false } = {}): Pages<Profile> {
  const words = query.trim();
  const read = useMemo((): ReadPage<Profile> | undefined => {
    if (!words && !all) return;
    return async page_token => {
      const page = await chat.call("SearchProfiles", { ...(words ? { query: words } : { all }), page_token });
      return { items: page.profiles ?? [], next: page.next_page_token };
    };
  }, [chat, words, all]);
  return usePages(read, words ? SEARCH_DELAY_MS : 0);
}

/** Searches the public groups and channels by their names, while the user types. An empty query lists all. */
export function usePublicGroupSearch(chat: Chat, query: string): Pages<Conversation> {
  const words = query.trim();
  const read = useMemo((): ReadPage<Conversation> => {
    return async page_token => {
      const page = await chat.call("SearchPublicGroups", { query: words, page_token });
      return { items: page.groups ?? [], next: page.next_page_token };
    };
  }, [chat, words]);
  return usePages(read, words ? SEARCH_DELAY_MS : 0);
}

/** Searches the members of a conversation by their names, while the user types. */
export function useMemberSearch(chat: Chat, id: string | undefined, query: string): Pages<MemberWithProfile> {
  const read = useMemo((): ReadPage<MemberWithProfile> | undefined => {
    if (!id || !query) return;
    return async page_token => {
      const request = { conversation_id: id, page_size: MEMBERS_PAGE_SIZE, page_token, query };
      const { members = [], profiles = [], next_page_token } = await chat.call("ListMembers", request);
      // With a query, the cluster returns one profile for each member, in the same order.
      const items = members.map((one, index) => ({
        ...one,
        user_id: one.user_id!,
        profile: profiles[index],
      }));
      return { items, next: next_page_token };
    };
  }, [chat, id, query]);
  return usePages(read, SEARCH_DELAY_MS);
}
