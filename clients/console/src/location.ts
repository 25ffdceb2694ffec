// Each view has a URL. Its path and its query are in the fragment: #/messages?conversation=team&seq=42.
//
// The fragment never reaches the node, which thus serves one page for all views. wouter is the router.
import { useSyncExternalStore } from "react";
import { useParams } from "wouter";

type Query = Record<string, string | number | undefined>;

function subscribe(changed: () => void) {
  addEventListener("hashchange", changed);
  return () => removeEventListener("hashchange", changed);
}

/** Splits "#/users/bob?q=x" into "users/bob" and "q=x". All parts are optional, so any text matches. */
const parts = (hash: string) => /^#?\/?([^?]*)\??(.*)/.exec(hash)!.slice(1) as [path: string, query: string];
const useParts = () => parts(useSyncExternalStore(subscribe, () => location.hash));

/** Opens a view, such as `to.user("bob")`. With `replace`, the back button skips the current one. */
export function navigate(href: string, { replace = false } = {}) {
  location[replace ? "replace" : "assign"](href.replace(/^#?/, "#"));
  // The browser's own event may come after the next key, which would then act on the previous view.
  dispatchEvent(new Event("hashchange"));
}

/**
 * The path for wouter, which decodes it once before `useId` does. So each "%" is encoded again: otherwise an
 * id with a "%" would be decoded twice. The first replacement repairs a stray "%" in a typed URL.
 */
export const usePath = (): [string, typeof navigate] => [
  `/${useParts()[0]
    .replace(/%(?![0-9a-f]{2})/gi, "%25")
    .replaceAll("%", "%25")}`,
  navigate,
];
export const useQueryString = () => useParts()[1];

/** The `:id` of the route, if the URL has one. */
export function useId() {
  const { id } = useParams();
  try {
    return id && decodeURIComponent(id);
  } catch {
    // A typed URL may have an invalid escape. The id then stays as it is.
    return id;
  }
}

/** The `href` of a view. Empty values of the query are left out, and so is the number 0. */
export function href(page: string, id?: string | number, query: Query = {}) {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value ? [[name, String(value)]] : []));
  const path = id === undefined ? page : `${page}/${encodeURIComponent(id)}`;
  return `#/${path}${pairs.length ? `?${new URLSearchParams(pairs)}` : ""}`;
}

/** Turns two users, as in "bob, alice" or "direct:bob,alice", into the id of their conversation. */
export function conversationId(text: string) {
  const pair = /^direct:([^\s,]+), *([^\s,]+)$/.exec(text.includes(":") ? text : `direct:${text}`);
  // The id has its two users in sorted order. Any other text stays unchanged.
  return pair ? `direct:${pair.slice(1).sort().join(",")}` : text;
}

/** The views that other pages link to. */
export const to = {
  node: (id: number) => href("nodes", id),
  shard: (id: number) => href("shards", id),
  user: (id: string) => href("users", id),
  conversation: (id: string) => href("conversations", conversationId(id)),
  message: (conversation: string, seq?: number, user?: string) =>
    href("messages", undefined, { conversation, seq, user }),
};

/** The query of the URL, and a function that changes some of its values. */
export function useUrlQuery() {
  const values: Record<string, string | undefined> = Object.fromEntries(
    new URLSearchParams(useQueryString()),
  );
  const change = (changes: Query) =>
    navigate(href(parts(location.hash)[0], undefined, { ...values, ...changes }), { replace: true });
  return [values, change] as const;
}
