// Decides which copy of a message counts, and what a timeline shows of it.
//
// A message reaches the store by several paths, such as pages, the inbox and live frames, and in any order.
// Its revision, which grows with each edit, deletion, reaction and pin, tells which copy is newer. All
// functions are pure. The store keeps the cluster's copy, and views apply unsent changes to it with
// `withChange`.
//
// An unlisted entry has a position in the timeline, but only reports something, such as an edit. A root is
// the message that a thread replies to.
import type { Delivery, TimelineItem } from "../api.ts";
import type * as contract from "../contract.ts";
import type { OutboxEntry, StoredMessage } from "./model.ts";

/** The form of the ids that the SDKs generate. Other clients may use an id again after some days. */
const RANDOM_ID = /^[0-9a-f-]{32,36}$/;

export const revisionOf = (message: contract.Message) => message.annotations?.revision ?? 0;

/** Whether a message leaves no trace on the screen. */
export const isGone = ({ deletion }: contract.Message) =>
  deletion?.reason === "HIDDEN" || deletion?.reason === "RETENTION";

/** Whether a timeline shows an item for the message. */
export const isListed = (message: contract.Message) =>
  !message.unlisted && !isGone(message) && Boolean(message.content ?? message.system ?? message.deletion);

/** The message that an unlisted entry reports as edited or deleted. */
export const changedBy = ({ system }: contract.Message) =>
  (system?.message_edited ?? system?.message_deleted)?.message;

/**
 * The newer of two copies of a message. Frames for all watchers do not say which reactions are the user's, so
 * a missing `own` comes from the stored copy.
 */
export function merge(stored: StoredMessage | undefined, received: StoredMessage): StoredMessage {
  // `UNAVAILABLE` is no real deletion: the cluster could not read the message, so any later copy wins.
  if (!stored || stored.deletion?.reason === "UNAVAILABLE") return received;
  const isBehind = revisionOf(received) < revisionOf(stored);
  // A deletion wins over a content, whatever their revisions. Of two deleted copies the received one wins,
  // unless it is an older copy of a root, whose summary of replies still changes.
  const isOlder = stored.deletion
    ? !received.deletion || (isBehind && stored.annotations?.thread)
    : isBehind && !received.deletion;
  if (isOlder) return stored;
  const { sender_id, client_message_id, sent_at_ms, outboxPlace } = stored;
  // The received copy may lack these fields. `outboxPlace` exists only on this device.
  const merged = { sender_id, client_message_id, sent_at_ms, outboxPlace, ...received };
  const reactions = received.annotations?.reactions?.map(one => ({
    ...one,
    own: one.own ?? stored.annotations?.reactions?.find(old => old.reaction === one.reaction)?.own,
  }));
  return reactions ? { ...merged, annotations: { ...received.annotations, reactions } } : merged;
}

/** A message as the cluster has it after a deletion: of its annotations, only its thread stays. */
function asDeleted<Message extends contract.Message>(message: Message, deletion: contract.Deletion): Message {
  const thread = message.annotations?.thread;
  return { ...message, content: undefined, annotations: thread && { thread }, deletion };
}

/** No event tells that the original of a repost was deleted or became private, so the store keeps no copy. */
export function withoutOriginal<Message extends contract.Message>(message: Message): Message {
  if (!message.content?.attachments?.some(one => one.repost?.original)) return message;
  const attachments = message.content.attachments.map(one =>
    one.repost ? { ...one, repost: { ...one.repost, original: undefined } } : one,
  );
  return { ...message, content: { ...message.content, attachments } };
}

/** A message as it looks at `nowMs`: it expires also without a network. */
export function atTime<Message extends contract.Message>(message: Message, nowMs: number): Message {
  if (!message.content || !message.expires_at_ms || message.expires_at_ms > nowMs) return message;
  return asDeleted(message, { reason: "EXPIRED" });
}

/** The cluster ignores variation selectors when it compares reactions. */
const plain = (reaction = "") => reaction.replace(/[\ufe0e\ufe0f]/g, "");

/** A message after an unsent change. A change that the message has already does nothing. */
export function withChange(message: StoredMessage, change: OutboxEntry): StoredMessage {
  if (!("seq" in change) || change.seq !== message.seq || !message.content) return message;
  // Only the cluster knows the time of the edit. Any time marks the message as edited.
  if (change.kind === "edit")
    return { ...message, content: change.content, edited_at_ms: message.sent_at_ms };
  if (change.kind === "delete") return asDeleted(message, { reason: "SENDER" });
  if (!("reaction" in change)) return message;
  const own = change.kind === "react";
  const before = message.annotations?.reactions ?? [];
  const found = before.find(one => plain(one.reaction) === plain(change.reaction));
  if (Boolean(found?.own) === own) return message;
  const changed = {
    reaction: found?.reaction ?? change.reaction,
    count: (found?.count ?? 0) + (own ? 1 : -1),
    own,
  };
  const reactions = found ? before.map(one => (one === found ? changed : one)) : [...before, changed];
  return {
    ...message,
    annotations: { ...message.annotations, reactions: reactions.filter(one => one.count) },
  };
}

/**
 * What a timeline shows of a message. An own item has its client's id, which stays when it is sent. Other
 * items use their `seq`, because only a random id is sure to be unique.
 */
export function toItem(
  message: contract.Message,
  user: string,
  profile: contract.Profile | undefined,
  delivery: Delivery,
  repliedTo?: TimelineItem,
): TimelineItem {
  const { seq, sender_id: sender = "", client_message_id: clientId = "", content, system } = message;
  const own = sender === user;
  const thread = message.annotations?.thread;
  return {
    id: own && RANDOM_ID.test(clientId) ? clientId : `#${seq}`,
    conversation: message.conversation_id,
    seq: delivery.state === "sent" ? seq : undefined,
    kind: content ? "content" : system ? "system" : "deleted",
    sender,
    senderName: profile?.name || sender,
    senderPicture: profile?.avatar_url ?? "",
    own,
    sentAtMs: message.sent_at_ms ?? 0,
    text: content?.text ?? "",
    content,
    system,
    deletion: message.deletion,
    expiresAtMs: content && message.expires_at_ms,
    expiresAfterReadSeconds: content && message.expires_after_read_s,
    edited: Boolean(content && message.edited_at_ms),
    pinned: message.annotations?.pinned ?? false,
    reactions: (message.annotations?.reactions ?? []).map(({ reaction = "", count = 0, own = false }) => ({
      reaction,
      count,
      own,
    })),
    thread: thread && {
      replyCount: thread.reply_count ?? 0,
      lastReplyAtMs: thread.last_reply_at_ms ?? 0,
      replierIds: thread.replier_ids ?? [],
    },
    repost: content?.attachments?.find(one => one.repost)?.repost,
    repliedTo,
    delivery,
    partial: undefined,
  };
}
