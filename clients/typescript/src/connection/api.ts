// The options and events of a connection.
//
// A connection is the layer below the store: it makes calls, and keeps a WebSocket, the stream, open. Terms:
// - The inbox is the cluster's numbered list of all that is new for a user. The cursor is the last processed
//   entry.
// - A `seq` is a message's position in its conversation.
// - The history generation is an id that changes when a restore rewinds the cluster's data. Cursors and
//   `seq`s have a meaning only within one.
// - A large group and a room put their messages into no inbox, so they have events of their own.
// - `watch` names the conversations and users on the screen. Only those cause live events.
import type * as contract from "../contract.ts";
import type { CarillonError } from "../errors.ts";

export interface ConnectionOptions {
  /** The URLs of the nodes' web ports, or of a proxy. Default: the page's origin. */
  endpoints?: string[];
  /** Tries the endpoints in their order. Default: in a random order, so that clients spread. */
  preferFirst?: boolean;
  /** The zone whose nodes the stream prefers. Default: the nearest zones. */
  zone?: string;
  user: string;
  /** An id that the device stores. Two tabs are two devices. Default: a new device. */
  device?: string;
  /** Returns the user's token. Runs for each call and stream, so cache it. Optional in development mode. */
  token?: () => string | Promise<string>;
  /** Runs when the token is invalid or has expired: `token` must return a new one. */
  onTokenRejected?: () => void;
  /** The last processed inbox entry, or "now" for only new ones. Default: the cursor that the cluster stores. */
  cursor?: number | string | null;
  /** The history generation of `cursor`. */
  historyGeneration?: string;
  /** Stores both values together. The connection awaits it after each processed entry and new generation. */
  saveCursor?: (cursor: number, historyGeneration?: string) => unknown;
  /** The platform in the user's list of devices. Default: "web". */
  platform?: string;
  /** The application in the user's list of devices, such as "acme-chat/2.1". */
  app?: string;
  /** The timeout of a call with its retries. Large requests and responses extend it. Default: 10 s. */
  callTimeoutMs?: number;
  /** The timeout of a send with its retries. Default: 30 s. */
  sendTimeoutMs?: number;
  /** If false, the connection opens no stream, so that only calls work. */
  stream?: boolean;
  /** A device that connects more inbox entries behind skips them, and gets `inbox_expired`. */
  catchUpEntriesMax?: number;
  /** Gets each `ephemeral_event` at once, instead of the reader of events, which misses them while it is busy. */
  onEphemeralEvent?: (event: contract.EphemeralEvent) => void;
}

/**
 * To send a stored message again, pass its `client_message_id` and `first_attempt_ms`, by this device's clock.
 * If the cluster may no longer recognise the message, the send fails with `RETRY_TOO_OLD`.
 */
export interface SendOptions extends contract.SendMessageRequest {
  /** Ends the retries: the send fails with `CLOSED`, and the message may or may not be stored. */
  signal?: AbortSignal;
  /** If false, a node's transient error fails the send, too. A broken stream never does. */
  retriesErrors?: boolean;
}

/**
 * Holds the idempotency key of a change, for a caller that repeats it after a transient error. Pass the same
 * object to each attempt, so that the change takes effect only once.
 */
export type KeptKey = { key?: string | undefined };

/** Makes a call. `generation` is the history generation to which a `seq` in the request belongs. */
export type Call = <Method extends keyof contract.Calls>(
  method: Method,
  request: contract.Calls[Method]["request"],
  generation?: string,
  kept?: KeptKey,
) => Promise<contract.Calls[Method]["response"]>;

export interface Connected {
  endpoint: string;
  session_id?: string;
  features: string[];
  inbox_cursor: number;
  /** How far the cluster's clock is ahead of this device's. */
  clock_offset_ms: number;
  history_generation?: string;
}

export type ConnectionEvent =
  // If a node has sent the stream to another one, no `disconnected` comes before it.
  | { type: "connected"; data: Connected }
  // The connection reconnects automatically.
  | { type: "disconnected"; data: CarillonError }
  // The next inbox entry, by its content. An `unknown` one is of a kind that a newer release has added.
  | { type: "message" | "state" | "contact" | "unknown"; data: contract.InboxEntry }
  // The reader has all entries that existed when the stream began.
  | { type: "caught_up"; data: object }
  // Entries expired while the device was offline. ListConversations returns the changed conversations.
  | { type: "inbox_expired"; data: { after: number; through: number } }
  // The cluster may have lost data, and may use its positions again. Drop all that you have read.
  | { type: "history_changed"; data: { history_generation?: string; inbox_cursor: number } }
  // The last entry of a large group, and then each later one that the user may see.
  | { type: "timeline_head"; data: contract.TimelineHead }
  | { type: "timeline_message"; data: contract.Message }
  // Counts the messages of a room that were dropped, for example because the reader was too slow.
  | { type: "room_messages_skipped"; data: contract.RoomMessagesSkipped }
  // An early copy of a `message`, after a `watch` with `live_messages`. It may be missing, or come later.
  | { type: "live_message"; data: contract.Message }
  // Edits, deletions, reactions and pins in a watched conversation.
  | { type: "messages_updated"; data: contract.MessagesUpdated }
  // After a `watch` with `feed`: read the shown part of the feed again, with ListFeed.
  | { type: "feed_changed"; data: contract.FeedChanged }
  | { type: "ephemeral_event"; data: contract.EphemeralEvent }
  | { type: "presence"; data: contract.Presence }
  | { type: "watch_ack"; data: contract.WatchAck }
  // The node has rejected a frame of `watch` or `sendFrame`.
  | { type: "error"; data: contract.RequestError };
