// The hook for feeds. It has an entry point of its own, so that other pages do not load the view.
import { useMemo } from "react";
import type { Chat, View } from "../api.ts";
import { openFeed, type Feed, type FeedSnapshot } from "../feed.ts";
import { useView } from "./views.ts";

/** A feed's snapshot together with its functions. The functions keep their identity. */
export type LiveFeed = FeedSnapshot & Omit<Feed, keyof View<FeedSnapshot>>;

/** Returns the user's feed. It is open while the component is mounted. */
export function useFeed(chat: Chat): LiveFeed {
  const feed = useMemo(() => openFeed(chat), [chat]);
  const snapshot = useView(feed);
  return useMemo(() => ({ ...feed, ...snapshot }), [feed, snapshot]);
}
