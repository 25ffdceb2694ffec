// Each view has a URL. Its path and its query are in the fragment: #/messages?conversation=team&seq=42.
import { useSyncExternalStore } from "react";
import { useParams } from "wouter";

type Query = Record<string, string | number | undefined>;

function subscribe(changed: () => void) {
  addEventListener("hashchange", changed);
  return () => removeEventListener("hashchange", changed);
}

const parts = (hash: string) => /^#?\/?([^?]*)\??(.*)/.exec(hash)!.slice(1) as [path: string, query: string];
const useParts = () => parts(useSyncExternalStore(subscribe, () => location.hash));

/** Opens a view, such as `to.user("bob")`. With `replace`, the back button skips the current one. */
export function navigate(href: string, { replace = false } = {}) {
  location[replace ? "replace" : "assign"](href.replace(/^#?/, "#"));
  // The browser's own event may come after the next key, which would then act on the previous view.
  dispatchEvent(new Event("hashchange"));
}

/** For wouter, which decodes the path once before `useId` does. */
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
    return id;
  }
}

/** The `href` of a view. Empty values of the query are left out. */
export function href(page: string, id?: string | number, query: Query = {}) {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value ? [[name, String(value)]] : []));
  const path = id === undefined ? page : `${page}/${encodeURIComponent(id)}`;
  return `#/${path}${pairs.length ? `?${new URLSearchParams(pairs)}` : ""}`;
}

/** Turns two users, as in "bob, alice" or "direct:bob,alice", into the id of their conversation. */
export function conversationId(text: string) {
  const pair = /^direct:([^\s,]+), *([^\s,]+)$/.exec(text.includes(":") ? text : `direct:${text}`);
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
