// Decides how entries and unsent changes alter a row of the list.
//
// A row (`Summary`) is one conversation in the user's list, with its preview and its unread counts. These
// pure functions update it locally, so that most messages need no call. Where they cannot be sure, they say
// `isStale`.
//
// The inbox is the cluster's numbered list of all that is new for the user. The messages of a large group are
// in no inbox, so the device counts those. An unlisted entry only reports something, such as an edit. The
// badge is the number on the app's icon.
import type { ConversationRow, StateUpdate } from "../api.ts";
import type * as contract from "../contract.ts";
import { threadRoot } from "../ids.ts";
import { atTime, changedBy, isGone } from "./messages.ts";
import type { BadgeSteps, OutboxEntry, ReplyCounts, Summary } from "./model.ts";
import { previewText } from "./preview.ts";

/** A row after an entry. With `isStale`, the entry does not tell all: ask the cluster for the row. */
export interface RowUpdate {
  summary: Summary;
  isStale: boolean;
}

export const unreadOf = (summary?: Summary) => (summary?.state?.hidden ? 0 : (summary?.state?.unread ?? 0));

export const repliesOf = (counts: ReplyCounts | undefined, parent: string) => counts?.[`,${parent}`] ?? 0;

/** The unread replies after `row` has replaced `stored`. It is `before` itself if nothing changes. */
export function withRepliesOf(before: ReplyCounts | undefined, row: Summary, stored?: Summary) {
  const parent = threadRoot(row.conversation_id)?.conversation;
  const added = unreadOf(row) - unreadOf(stored);
  if (!parent || !added) return before;
  const counts = { ...before };
  if (!(counts[`,${parent}`] = repliesOf(before, parent) + added)) delete counts[`,${parent}`];
  return counts;
}

/** The level that the user has chosen for a conversation, or else for its parent, unless the choice has ended. */
function chosenLevel({ state, parentNotifications }: Summary, nowMs: number) {
  for (const { level, until_ms } of [state?.notifications ?? {}, parentNotifications ?? {}]) {
    if (level && level !== "NOTIFICATION_LEVEL_UNSPECIFIED" && !(until_ms && until_ms <= nowMs)) return level;
  }
}

/** The times at which these choices end, the earlier one first. */
export const levelEndsMs = ({ state, parentNotifications }: Summary) =>
  [state?.notifications, parentNotifications]
    .flatMap(choice => choice?.until_ms || [])
    .sort((one, other) => one - other);

/** What a row adds to the badge, by the rule of `ListConversationsResponse.badge`. */
function badgeOf(summary: Summary, nowMs: number) {
  const { hidden, archived, large, marked_unread, unread = 0, mentions = 0 } = summary.state ?? {};
  const level = chosenLevel(summary, nowMs);
  if (hidden || level === "NOTIFICATION_LEVEL_NONE") return 0;
  // Without a chosen level, a large group counts only mentions, unless it is a channel.
  const countsAll = level
    ? level === "NOTIFICATION_LEVEL_ALL"
    : !large || summary.kind === "CONVERSATION_KIND_CHANNEL";
  return countsAll && !archived ? Math.max(unread, marked_unread ? 1 : 0) : mentions;
}

/**
 * The steps of the badge after `row` has replaced `stored`. A step is the change of the badge at a time, such
 * as the end of a mute. The step at 0 is the start value.
 */
export function withBadgeOf(before: BadgeSteps | undefined, row: Summary, stored?: Summary): BadgeSteps {
  const steps = { ...before };
  function add(summary: Summary, sign: number) {
    let earlier = 0;
    for (const atMs of [0, ...levelEndsMs(summary)]) {
      const badge = badgeOf(summary, atMs);
      steps[atMs] = (steps[atMs] ?? 0) + sign * (badge - earlier);
      if (!steps[atMs]) delete steps[atMs];
      earlier = badge;
    }
  }
  add(row, 1);
  if (stored) add(stored, -1);
  return steps;
}

export const badgeAt = (steps: BadgeSteps, nowMs: number) =>
  Object.entries(steps).reduce((sum, [atMs, step]) => (Number(atMs) <= nowMs ? sum + step : sum), 0);

/** Applies all of a message but its effect on the counts. */
function withMessage(summary: Summary, message: contract.Message): RowUpdate {
  const { seq = 0, sent_at_ms = 0 } = message;
  const state = { ...summary.state, last_seq: Math.max(seq, summary.state?.last_seq ?? 0) };
  const previewSeq = summary.last_message?.seq ?? 0;
  if (message.content) {
    const active_at_ms = Math.max(sent_at_ms, summary.active_at_ms ?? 0);
    const preview = seq > previewSeq && { last_message: message, active_at_ms };
    // Whether the row comes back to the list depends on the user's settings.
    return { summary: { ...summary, ...preview, state }, isStale: Boolean(state.hidden || state.archived) };
  }

  // Any other entry may change the row in a way that only the cluster knows, unless it is known as harmless.
  const changed = changedBy(message);
  // An edit or a deletion of the previewed message replaces it, but nothing undoes a deletion.
  const isPreview = changed?.seq === previewSeq && !isGone(changed) && !summary.last_message?.deletion;
  const { message_edited, members_added, members_removed, join_requested } = message.system ?? {};
  // An edit is harmless if it brings the message. So is an unlisted entry about members, except in a thread.
  // There such entries reach only the users whom they name, and list or hide their rows.
  const isHarmless = message_edited
    ? changed
    : message.unlisted &&
      !threadRoot(summary.conversation_id) &&
      (members_added ?? members_removed ?? join_requested);
  return {
    summary: { ...summary, ...(isPreview && { last_message: changed }), state },
    isStale: !isHarmless,
  };
}

/** Applies an inbox entry, which has a new state or a message, to the row of its conversation. */
export function afterInboxEntry(summary: Summary, entry: contract.InboxEntry, user: string): RowUpdate {
  const before = summary.state ?? {};
  if (entry.state) {
    const { unread, mentions, next_mention_seq, last_seq } = before;
    // The pushed state of a large group lacks the messages that are in no inbox.
    const state = entry.state.large
      ? { ...entry.state, unread, mentions, next_mention_seq, last_seq }
      : entry.state;
    // Hiding a conversation or its history may change the preview, which the entry does not carry.
    const hasHidden =
      state.hidden !== before.hidden || state.hidden_through_seq !== before.hidden_through_seq;
    return { summary: { ...summary, state }, isStale: Boolean(state.large || hasHidden) };
  }

  const message = entry.message!;
  const update = withMessage(summary, message);
  // The user can read a live copy of a message before its entry arrives. The entry's counts are outdated
  // then.
  if (message.content && !before.large && message.seq! <= (before.read_seq ?? 0)) return update;
  // Entries from Sync have no counts, and look like pushed ones with the count 0. So 0 is trusted only if
  // nothing can be unread.
  const mayBeUnread = before.unread || (message.content && message.sender_id !== user);
  if (before.large || (!entry.unread && mayBeUnread)) return { ...update, isStale: true };
  // An entry has only the number of mentions. A mention in the root of a thread counts, but has no position.
  const isMention = entry.mentions! > (before.mentions ?? 0);
  const next_mention_seq =
    entry.mentions && (before.next_mention_seq ?? (isMention ? message.seq : undefined));
  Object.assign(update.summary.state!, { unread: entry.unread, mentions: entry.mentions, next_mention_seq });
  return update;
}

/** Applies a message of a large group, and counts it. */
export function afterTimelineMessage(summary: Summary, message: contract.Message, user: string): RowUpdate {
  const { seq = 0, content } = message;
  const { last_seq = 0, read_seq = 0, unread = 0, mentions = 0 } = summary.state ?? {};
  // Counting needs each message once and in order. A duplicate changes nothing, and a gap needs the cluster.
  if (seq !== last_seq + 1) return { summary, isStale: seq > last_seq };
  const update = withMessage(summary, message);
  const state = update.summary.state!;
  // A room has no read positions, so nothing in it counts as unread.
  if (content && message.sender_id !== user && seq > read_seq && summary.kind !== "CONVERSATION_KIND_ROOM") {
    state.unread = unread + 1;
    if (content.mentions_all || content.mentioned_user_ids?.includes(user)) {
      // In a channel a mention needs the user's consent, which only the cluster knows.
      if (!content.mentions_all && summary.kind === "CONVERSATION_KIND_CHANNEL")
        return { ...update, isStale: true };
      state.mentions = mentions + 1;
      state.next_mention_seq ??= seq;
    }
  }
  return update;
}

export function withUpdate(summary: Summary, update: StateUpdate): Summary {
  const state = { ...summary.state, ...update };
  if (!state.draft?.text && !state.draft?.reply_to_seq) delete state.draft;
  return { ...summary, state };
}

/** `unread` is the cluster's count after `seq`. Without it, the counts change only if all is read. */
export function withRead(summary: Summary, seq: number, unread?: number): Summary {
  const state = { ...summary.state, marked_unread: undefined };
  if (seq > (state.read_seq ?? 0)) {
    state.read_seq = seq;
    state.unread = seq >= (summary.last_message?.seq ?? 0) ? 0 : (unread ?? state.unread);
  }
  // Each read ends a mention in the root of a thread.
  if (!state.unread) state.mentions = state.next_mention_seq = undefined;
  return { ...summary, state };
}

/** A row after the unsent changes of its conversation, and with a draft that the cluster could not store. */
export function withOutbox(summary: Summary, outbox: readonly OutboxEntry[]): Summary {
  for (const entry of outbox) {
    if (entry.conversation !== summary.conversation_id) continue;
    const last = summary.last_message;
    if (entry.kind === "read") summary = withRead(summary, entry.seq);
    else if ("update" in entry) summary = withUpdate(summary, entry.update);
    else if (entry.kind === "edit" && last?.content && last.seq === entry.seq) {
      summary = { ...summary, last_message: { ...last, content: entry.content } };
    } else if (entry.kind === "delete" && last?.seq === entry.seq) {
      summary = { ...summary, last_message: { ...last, content: undefined, deletion: { reason: "SENDER" } } };
    }
  }
  return summary;
}

export function toRow(summary: Summary, nowMs: number, unreadReplies = 0): ConversationRow {
  const { conversation_id: id, other_user: other, state = {} } = summary;
  const root = threadRoot(id);
  function previewOf(message: contract.Message | undefined) {
    const content = message && atTime(message, nowMs).content;
    return previewText(content) || content?.attachments?.[0]?.fallback || "";
  }
  return {
    id,
    title: summary.name || other?.name || other?.user_id || (root?.conversation ?? id),
    picture: summary.avatar_url || other?.avatar_url || "",
    preview: previewOf(summary.last_message),
    unread: state.unread ?? 0,
    unreadReplies,
    mentions: state.mentions ?? 0,
    pinned: state.pinned ?? false,
    muted: (chosenLevel(summary, nowMs) ?? "NOTIFICATION_LEVEL_ALL") !== "NOTIFICATION_LEVEL_ALL",
    markedUnread: state.marked_unread ?? false,
    draft: state.draft?.text ?? "",
    activeAtMs: summary.active_at_ms ?? 0,
    root: root && { ...root, preview: previewOf(summary.root) },
    summary,
  };
}
