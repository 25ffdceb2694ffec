// What the store holds.
//
// The store is a device's local copy of the user's chats, from which the views compute their snapshots.
// Terms:
// - A row (`Summary`) is one conversation in the user's list. The badge is the number on the app's icon.
// - The inbox is the cluster's numbered list of all that is new for the user.
// - The outbox has this device's changes until the cluster confirms them.
// - A `seq` is a position in a conversation. A span is a range of them that the store knows completely.
// - A revision numbers the changes of a conversation's messages: edits, deletions, reactions and pins.
// - The history generation is an id that changes when a restore rewinds the cluster's data.
import type { Rejection, StateUpdate } from "../api.ts";
import type * as contract from "../contract.ts";
import type { Span } from "./spans.ts";

/**
 * By how much the badge changes at each time, so that the end of a mute needs no scan of the rows. With
 * `{ 0: 3, 1700: 2 }` the badge is 3, and from time 1700 on it is 5.
 */
export type BadgeSteps = Readonly<Record<number, number>>;

/** The unread replies by parent. A key is a comma and the id, because "constructor" is a valid id, too. */
export type ReplyCounts = Readonly<Record<string, number>>;

/** The device as a whole. */
export interface DeviceRecord {
  /** The version of all records: see ../store/versions.ts. Unset: 1. */
  version?: number;
  user: string;
  device: string;
  /** The history generation of all that came from the cluster; unset if it is not known. */
  historyGeneration?: string;
  /** The last inbox entry that the store has. */
  cursor?: number;
  /**
   * With this `change_token`, the cluster returns only the rows that have changed since. No stored row is
   * older than it. Unset before the first page.
   */
  changeToken?: string;
  /** Whether the store has all pages of the list. */
  isListComplete?: boolean;
  /** The rows have all changes through this inbox entry; unset before the first page. */
  listHead?: number;
  /** The sum over all rows. */
  unreadTotal: number;
  badgeSteps?: BadgeSteps;
  unreadReplies?: ReplyCounts;
  /**
   * Grows when the device misses inbox entries. Only those tell which messages the user has hidden, so a
   * `History` with an older epoch may have messages that must no longer be shown.
   */
  epoch: number;
  outboxCount: number;
  /** The `place` of the last outbox entry. */
  outboxPlace: number;
  /** The hashes of the last drafts that this device has sent: see ../store/drafts.ts. */
  sentDrafts?: number[];
  /** The messages that were stored since the store was last pruned. */
  storedSincePrune: number;
  /** How far the cluster's clock was ahead of this device's at the last connection. Messages expire by it. */
  clockOffsetMs?: number;
  /**
   * The last tab that has begun to lead. The tabs of a browser share the store, and the one with the lock
   * leads. A paused tab may not know yet that it has lost its lock.
   */
  leader?: string;
}

/** What the store knows of a conversation's timeline. It may have messages outside of the spans, too. */
export interface History {
  id: string;
  spans: readonly Span[];
  /** The messages in the spans have all changes through this revision. */
  revision: number;
  /** The newest revision that is known to exist. */
  lastRevision: number;
  /** The newest entry that is known to exist. */
  lastSeq: number;
  /**
   * The conversation's end when a page was last read. A message that the stream delivers up to here may be a
   * copy from before `revision`, so it extends no span.
   */
  pagedSeq: number;
  /** The first entry that the cluster lets the user see. */
  firstSeq: number;
  /** The user has hidden all entries through this one. */
  hiddenThroughSeq: number;
  /** The newest messages that the user has hidden, so that a late page does not bring them back. */
  hiddenSeqs: number[];
  /** Whether the cluster could not read one of the messages. */
  hasUnavailable?: boolean;
  /** With another epoch than the device's, the messages must be read again. */
  epoch: number;
  /** How many ranges of messages were written or deleted, and the last ones. Timelines read only those again. */
  writes?: number;
  written?: Span[];
  /** The store has no message after this one. Unset: not known. */
  storedSeq?: number;
}

export type Summary = contract.ConversationSummary & {
  conversation_id: string;
  /** In the row of a thread: a copy of the setting in its parent's row, which `Records` keeps current. */
  parentNotifications?: contract.ConversationState["notifications"];
};

export type StoredMessage = contract.Message & {
  seq: number;
  /** Set if it came from this device's outbox. It stays on the screen while earlier messages are missing. */
  outboxPlace?: number;
};

export interface Send {
  kind: "send";
  /** The `client_message_id`. */
  id: string;
  /** It has the addresses of its files in the outbox, also after their upload. */
  content: contract.Content;
  expiry?: contract.Expiry;
  writtenAtMs: number;
  /**
   * Stored before the first attempt, so that the cluster can reject a retry that is too old to be recognized.
   */
  firstAttemptMs?: number;
  files?: OutboxFile[];
}

export interface OutboxFile {
  /** The id of its message, a dot and a number. */
  key: string;
  mime_type: string;
  size_bytes: number;
  /** Its address in the cluster, once it is uploaded. */
  url?: string;
}

export interface DraftChange {
  kind: "draft";
  update: StateUpdate;
  /** The version of the cluster's draft that it replaces; 0: none. Older releases have not stored it. */
  replacesAtMs?: number;
}

export type Change =
  | Send
  | { kind: "edit"; seq: number; content: contract.Content }
  | { kind: "delete" | "read"; seq: number }
  | { kind: "react" | "unreact"; seq: number; reaction: string }
  | { kind: "state"; update: StateUpdate }
  | DraftChange;

export type OutboxEntry = Change & {
  conversation: string;
  /** The position in the outbox. */
  place: number;
  /** Why the change has failed. A retry of a send removes it, together with `firstAttemptMs`. */
  rejection?: Rejection;
};

/** The start of the address of a file in the outbox. Its key follows. */
export const OUTBOX_SCHEME = "outbox:";
