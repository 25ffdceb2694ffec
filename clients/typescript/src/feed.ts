// The live view of the user's feed. docs/sdks/feeds.md is the guide.
//
// This entry point has the public types, and views/feed.ts the logic. The window is the consecutive items
// that the view holds.
import type { Chat, TimelineItem, View } from "./api.ts";
import type * as contract from "./contract.ts";
import type { CarillonError } from "./errors.ts";
import { deviceOf } from "./internals.ts";
import { FeedView } from "./views/feed.ts";

/**
 * The user's posts, those of followed users, and the messages of the user's channels. It is not stored.
 *
 * Functions that write need a network, and fail like `Chat.call`. Functions that load never fail. While the
 * view is open and the chat is online, each function resolves when the snapshot has its result.
 */
export interface Feed extends View<FeedSnapshot> {
  /** Adds 50 older items. At `windowItemsMax` the window drops its newest ones. */
  loadOlder(): Promise<void>;
  /** Moves the window to the newest 50 items. */
  jumpToNewest(): Promise<void>;
  /** Reads the window again, for the changes that the cluster does not report, such as reactions. */
  reload(): Promise<void>;
  /** Posts a text or any content. A window with `hasNewer` moves to it. Resolves with the item's id. */
  post(content: string | contract.Content, options?: { expiry?: contract.Expiry }): Promise<string>;
  /** Posts a reference to another post, with an optional text. A repost without a text stands for its original. */
  repost(post: Pick<TimelineItem, "conversation" | "seq" | "content">, text?: string): Promise<string>;
  /** Follows a user. Resolves with false if the user must approve the request first. */
  follow(userId: string): Promise<boolean>;
  /** Stops following a user, or withdraws the request. */
  unfollow(userId: string): Promise<void>;
}

export interface FeedSnapshot {
  /** Newest first, without gaps. */
  readonly items: readonly FeedItem[];
  readonly hasOlder: boolean;
  /** Whether the window has dropped its newest items. It then gets no new posts. */
  readonly hasNewer: boolean;
  /** True while the window waits for its first items, or for a move. */
  readonly loading: boolean;
  /** Why the last read has failed. Transient errors are retried. */
  readonly error: CarillonError | undefined;
}

/** A sent message with a content. Its `id` is unique in the feed, and its `repliedTo` is unset. */
export interface FeedItem extends TimelineItem {
  /** The full id of its conversation, such as `posts:bob`. */
  readonly conversation: string;
  readonly seq: number;
}

/** A new view of the user's feed. The cluster needs the feature `feeds`. */
export function openFeed(chat: Chat): Feed {
  return new FeedView(deviceOf(chat));
}
