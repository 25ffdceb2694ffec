// The public interfaces. Fields in snake case belong to the contract (docs/reference/api.md).
//
// The SDK keeps a user's conversations in a local store, and follows the cluster over a stream. Views compute
// their snapshots from the store, so they work offline. `openChat` returns the `Chat`. Terms:
// - The outbox has this device's changes on disk until the cluster confirms them.
// - The inbox is the cluster's numbered list of all that is new for a user. A device follows it to stay
//   current.
// - A `seq` is a message's position in its conversation. A row is one conversation in the user's list.
// - A window is the consecutive rows or items that a view holds.
// - A partial message is one that a bot is still writing. It arrives in pieces.
// - A large group has too many members for inboxes, so they read its messages from its timeline.
import type * as contract from "./contract.ts";
import type { CarillonError } from "./errors.ts";
import type { Store } from "./store/store.ts";

/**
 * A value that updates itself. It fits `useSyncExternalStore(view.subscribe, view.getSnapshot)`.
 *
 * A view costs nothing until it has a subscriber, so a component may create it while it renders. It is open
 * while it has subscribers, and can open again. All functions of views and of `Chat` work without `this`.
 */
export interface View<Snapshot> {
  /** The present value. It is immutable, and its unchanged parts keep their identity. */
  getSnapshot(): Snapshot;
  /** Calls `listener` after each change, at most once in 16 ms. Returns the function that unsubscribes. */
  subscribe(listener: (snapshot: Snapshot) => void): () => void;
  /** Removes all subscribers. */
  close(): void;
}

export interface Limits {
  /** A device that is more inbox entries behind skips them, and reads the list. Default: 2,000. */
  syncEntriesMax: number;
  /** With this many unsent changes, a further one fails with `OUTBOX_FULL`. Default: 1,000. */
  outboxEntriesMax: number;
  /** The messages of a timeline's window. The far end is dropped. Default: 500. */
  windowItemsMax: number;
  /** With more stored messages, closed conversations keep only their last 200. Default: 200,000. */
  storeMessagesMax: number;
}

export interface ChatOptions {
  /** The URLs of the nodes' web ports, or of a proxy. Default: the page's origin. */
  endpoints?: string[];
  /** Tries the endpoints in their order. Default: in a random order, so that clients spread. */
  preferFirst?: boolean;
  /** The zone whose nodes the chat prefers. Default: the nearest zones. */
  zone?: string;
  /** The user's id. */
  user: string;
  /** Returns a token of the user. Runs again when the token has expired. Development mode needs none. */
  token?: () => string | Promise<string>;
  /** The store of this user. Default: `indexedDbStore("carillon/" + user)`. The chat closes it. */
  store?: Store;
  /** The platform in the user's list of devices. Default: "web". */
  platform?: string;
  /** The application in the user's list of devices, such as "acme-chat/2.1". */
  app?: string;
  limits?: Partial<Limits>;
  /**
   * Gets the errors that no call can return, such as a full disk or a rejected edit or reaction, which the
   * views then undo. Default: `console.error`.
   */
  onError?: (error: Error) => void;
}

/** One device of a user. All tabs with the same store are one device, and share one connection. */
export interface Chat {
  readonly user: string;
  /** The device's id. It is generated once, and stored. */
  readonly device: string;
  readonly status: View<Status>;
  /** A new view of the conversation list, or of a part of it. */
  conversations(options?: ListOptions): ConversationList;
  /**
   * A new view of a conversation, at its end or around a message. `@bob` is the direct one with bob, and
   * `thread:42,@bob` has the replies to its message 42: see `threadId`.
   */
  timeline(id: string, options?: { around?: number }): Timeline;
  /** A user's profile: the stored one at once, then the present one. */
  profile(userId: string): View<contract.Profile | undefined>;
  /** Whether a user is online. Unset while this device is not. The newest 200 open views are live. */
  presence(userId: string): View<contract.Presence | undefined>;
  /** Searches messages in the cluster, with days in this device's time zone. See `Timeline.jumpTo`. */
  search(query: string, options?: Omit<contract.SearchRequest, "query">): Promise<contract.SearchResponse>;
  /** Pins, archives, mutes or marks a conversation as unread, through the outbox. */
  updateConversationState(id: string, update: StateUpdate): Promise<void>;
  /** Makes any call of the contract. Retries transient errors for 10 s, then throws a `CarillonError`. */
  call<Method extends keyof contract.Calls>(
    method: Method,
    request: contract.Calls[Method]["request"],
  ): Promise<contract.Calls[Method]["response"]>;
  /** Disconnects until `resume`. Views and the outbox still work. */
  suspend(): Promise<void>;
  resume(): void;
  /**
   * Whether the user is using the app. An active device gets no notifications, and delays those of the others.
   * A page is active while it is visible and focused, for 60 s after each input. Other platforms are active.
   */
  readonly active: View<boolean>;
  /** Replaces the automatic value of `active`. `undefined` restores it. */
  setActive(active: boolean | undefined): void;
  /**
   * Disconnects permanently, and closes the store. Resolves with the unsent changes, which stay in the store.
   * The list is empty, too, if the store cannot be read. `flush` of @carillon/client/bot sends them.
   */
  close(): Promise<Unsent[]>;
}

/** A change that the cluster has not confirmed. */
export interface Unsent {
  /** The conversation's full id. */
  readonly conversation: string;
  readonly kind: "send" | "edit" | "delete" | "react" | "unreact" | "read" | "draft" | "state";
  /** For `send`: the id of the item. */
  readonly id?: string;
  readonly content?: contract.Content;
  /** Set if the cluster has rejected it. */
  readonly rejection?: Rejection;
}

/** Why the cluster has rejected a message, as in a `CarillonError`. */
export interface Rejection {
  readonly reason: string;
  readonly message: string;
  /** Details by name, such as the `until_ms` of `SLOW_MODE`. */
  readonly metadata?: Record<string, string>;
}

export interface Status {
  /** `offline` retries automatically. `closed` is final. */
  readonly state: "connecting" | "online" | "offline" | "suspended" | "closed";
  /** Why the chat is offline, or why the cluster has closed it, such as the reason `DEVICE_REMOVED`. */
  readonly error?: CarillonError;
  /** The endpoint of the stream, while the chat is online. */
  readonly endpoint?: string;
  /** The id of the stream in the nodes' logs, while the chat is online. */
  readonly sessionId?: string;
  /** The cluster's features at the last connection, such as "media" and "search". */
  readonly features: readonly string[];
}

export type StateUpdate = Omit<contract.UpdateConversationStateRequest, "conversation_id">;

export interface ListOptions {
  /** Lists the archived conversations instead of the others. */
  archived?: boolean;
  /** `threads` and `mentions` (the rows with an unread one) ignore `archived`, and have both kinds of rows. */
  filter?: "threads" | "withoutThreads" | "mentions";
}

export interface ConversationList extends View<ConversationListSnapshot> {
  /** Adds `count` rows to the window, by default 50. Resolves when the snapshot has them. */
  loadMore(count?: number): Promise<void>;
}

export interface ConversationListSnapshot {
  /** Pinned rows first, then the most recently active ones. */
  readonly rows: readonly ConversationRow[];
  /** The unread messages of all conversations, also outside of the window. */
  readonly unreadTotal: number;
  /** The number for a title or an icon. It leaves out muted conversations, and counts a mark as unread. */
  readonly badge: number;
  readonly hasMore: boolean;
  /** True until the store is read, and on a new device until the first rows arrive. */
  readonly loading: boolean;
}

export interface ConversationRow {
  /** The conversation's full id. */
  readonly id: string;
  /** The name of the group or of the other user, else the id of that group or user. A thread has its parent's. */
  readonly title: string;
  /** The address of the picture, for `mediaUrl`; may be empty. */
  readonly picture: string;
  /** The text of the last message, else its first attachment's fallback. Empty if it is deleted. */
  readonly preview: string;
  readonly unread: number;
  /** The sum of `unread` in the user's rows of its threads. The copy in `summary` may be outdated. */
  readonly unreadReplies: number;
  /** In the thread of a post, a mention in that post counts, too. */
  readonly mentions: number;
  readonly pinned: boolean;
  /** The user has turned its notifications off, or limited them to mentions. */
  readonly muted: boolean;
  readonly markedUnread: boolean;
  readonly draft: string;
  readonly activeAtMs: number;
  /** For a thread: the message to which it replies. `preview` is empty if that message is deleted. */
  readonly root:
    { readonly conversation: string; readonly seq: number; readonly preview: string } | undefined;
  readonly summary: contract.ConversationSummary;
}

/**
 * A conversation. The cluster sends reactions, typing and receipts for the 10 timelines that opened last.
 *
 * Functions that write resolve when the outbox has the change on disk; the views show it at once. They fail
 * with `OUTBOX_FULL`, `CLOSED`, or `INVALID_CONTENT` for an empty message. Functions that load resolve when
 * the snapshot has the result. They never fail, and without a network they show what the store has.
 */
export interface Timeline extends View<TimelineSnapshot> {
  /** The conversation's full id. */
  readonly id: string;
  /** Adds 50 older messages to the window. */
  loadOlder(): Promise<void>;
  /** Adds 50 newer messages to the window. */
  loadNewer(): Promise<void>;
  /** Moves the window to the messages around `seq`, or without it to the newest ones. */
  jumpTo(seq?: number): Promise<void>;
  /**
   * Names the message that the user reads after scrolling up. New messages do not push it out of a full
   * window: `hasNewer` becomes true instead. Call it without `seq` when the user is at the end again.
   */
  keep(seq?: number): void;
  /** Sends a text or any content, and moves the window to the end. Resolves with the item's id. */
  send(content: string | contract.Content, options?: SendOptions): Promise<string>;
  /** Replaces a message's content. A string replaces its text and styles, and keeps the rest. */
  edit(seq: number, content: string | contract.Content): Promise<void>;
  /** Deletes a message for all members. */
  delete(seq: number): Promise<void>;
  react(seq: number, reaction: string): Promise<void>;
  unreact(seq: number, reaction: string): Promise<void>;
  /** Moves the read position forward to `seq`. Default: through the newest item of the window. */
  markRead(seq?: number): Promise<void>;
  /**
   * Stores a draft for all devices; "" deletes it. Sending does not. It stays on this device if it has over
   * 4,096 bytes, or if another device has changed the draft meanwhile. If your field does not follow `draft`,
   * pass as `replacesAtMs` the `updated_at_ms` of the last draft that it has shown, or 0.
   */
  setDraft(text: string, options?: { replyTo?: number; replacesAtMs?: number }): Promise<void>;
  /** Tells the others that the user types, or has stopped. Call it for each key: it limits its rate. */
  setTyping(typing?: boolean): void;
  /** Asks the sender of a partial item to stop writing. Does nothing for other items. */
  stop(id: string): void;
  /** Queues a rejected item again, after the other unsent ones. */
  retry(id: string): Promise<void>;
  /** Removes an unsent item. If the cluster has stored it already, it comes back as sent. */
  discard(id: string): Promise<void>;
}

export interface SendOptions {
  /** The `seq` of the message that this one replies to. */
  replyTo?: number;
  expiry?: contract.Expiry;
}

export interface TimelineSnapshot {
  /** Oldest first, without gaps. Unsent and then partial items are last, while the window is at the end. */
  readonly items: readonly TimelineItem[];
  readonly hasOlder: boolean;
  readonly hasNewer: boolean;
  /** The ids of the users who type. */
  readonly typing: readonly string[];
  /** How far the other members have read. Empty in large groups. */
  readonly receipts: readonly contract.Receipt[];
  /** The user's own read position. */
  readonly readSeq: number;
  readonly draft: contract.Draft | undefined;
  /** The conversation's row, if the user's list has it. */
  readonly row: ConversationRow | undefined;
  /** True until the store is read, and while the first page of an empty window is in flight. */
  readonly loading: boolean;
  /** Why the last page could not be read, such as `CONVERSATION_NOT_FOUND`. Transient errors are retried. */
  readonly error: CarillonError | undefined;
}

export interface TimelineItem {
  /**
   * Unique in the conversation. It never changes, also not when the item is sent, or over a restart. Only a
   * message that this view has shown as partial has another id in other views.
   */
  readonly id: string;
  /** The full id of the conversation, once the item is sent. */
  readonly conversation: string | undefined;
  /** The position in the conversation, once the item is sent. */
  readonly seq: number | undefined;
  readonly kind: "content" | "system" | "deleted";
  /** The sender's id. Empty for a system message that no user has caused, such as a moderator's. */
  readonly sender: string;
  /** The sender's name, else the id. */
  readonly senderName: string;
  /** The address of the sender's picture, for `mediaUrl`; may be empty. */
  readonly senderPicture: string;
  /** Whether this user is the sender. */
  readonly own: boolean;
  /** When the cluster stored it; for an unsent item, when it was written. */
  readonly sentAtMs: number;
  /** Empty for system and deleted items. */
  readonly text: string;
  readonly content: contract.Content | undefined;
  readonly system: contract.SystemMessage | undefined;
  /** Why a deleted item is deleted, for example with the reason `MODERATOR`. */
  readonly deletion: contract.Deletion | undefined;
  /** When the message disappears. Unset if it stays, or if its time starts when another user reads it. */
  readonly expiresAtMs: number | undefined;
  /** In the latter case: how long it stays after that. */
  readonly expiresAfterReadSeconds: number | undefined;
  readonly edited: boolean;
  readonly pinned: boolean;
  readonly reactions: readonly Reaction[];
  /** The replies in its thread; unset before the first one. A deleted item keeps them. */
  readonly thread: ThreadSummary | undefined;
  /** The post to which this one refers. Only a feed has its `original`: see `openOriginal` for a timeline. */
  readonly repost: contract.Repost | undefined;
  /** The message that `content.reply_to_seq` names, once it is known. Its own `repliedTo` is unset. */
  readonly repliedTo: TimelineItem | undefined;
  readonly delivery: Delivery;
  /** Set while the sender is still writing. The finished message replaces the item. */
  readonly partial: PartialProgress | undefined;
}

export interface ThreadSummary {
  /** The replies that are not deleted. */
  readonly replyCount: number;
  /** When the newest of them was sent; 0 without any. */
  readonly lastReplyAtMs: number;
  /** The last users who have replied, newest first; at most 5. */
  readonly replierIds: readonly string[];
}

export interface PartialProgress {
  /** `stopping` follows `Timeline.stop`. `interrupted` follows 30 s without a piece, until the next one. */
  readonly state: "streaming" | "stopping" | "interrupted";
  /** What the sender is doing, such as "Searching"; may be empty. */
  readonly status: string;
}

export interface Reaction {
  readonly reaction: string;
  readonly count: number;
  /** Whether this user is one of those who reacted. */
  readonly own: boolean;
}

/** Only a failed upload rejects an item after a transient error. A rejected one stays until `retry` or `discard`. */
export type Delivery =
  | { readonly state: "preparing"; /** The uploaded part, from 0 to 1. */ readonly progress: number }
  | { readonly state: "queued" | "sending" | "sent" }
  | ({ readonly state: "rejected" } & Rejection);
