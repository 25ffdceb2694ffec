//! What moderators read: pages of any timeline, and what a user has written since some time.
//!
//! The footprint index has no times, and lacks older data after an upgrade, so it is not used here. A
//! user can have written only in conversations of which they have a row, in their own posts and those
//! that they have followed, in rooms and broadcasts, in threads and public posts that name them as a
//! writer, in groups that have their join request, and in conversations with undelivered entries.
//!
//! Read the rows last: a conversation whose entries were delivered meanwhile has its row by then.
//!
//! Moderators use these queries to delete all that a user, such as a spammer, has recently written.
//! A *row* is the user's summary of a conversation, which the first delivery creates. The *head* is
//! the conversation's own summary. An entry that is not `countable` is a system message.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::ids::{ConversationId, Seq, SlotRange, TimestampMs, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::kinds;
use crate::page::Page;
use crate::read::{
    PageQuery, TimelinePage, VisibleTimeline, active_conversations, message, outbox_marker,
    own_reactions,
};
use crate::records::MessageRecord;
use crate::timeline::annotations::{Reaction, Revision};
use crate::timeline::system_message::without_request_text;
use crate::view::ReadView;

/// The maximum number of conversations that one page reads.
const CONVERSATIONS_MAX: usize = 2_048;
/// The maximum number of timeline entries that one page reads, so that others do not wait long.
const ENTRIES_MAX: usize = 1_024;
/// The maximum size of these entries, in bytes, which limits the reads from the cold tier.
const BYTES_MAX: usize = 512 << 10;
/// The maximum number of the user's messages on a page. Each needs a command.
const FOUND_MAX: usize = 128;
/// The maximum number of annotated messages that one page reads.
const ANNOTATED_MAX: usize = 256;

/// A page of a timeline with all that its members see; none if the conversation does not exist.
pub fn moderated_page(
    view: &impl ReadView,
    conversation: &ConversationId,
    query: &PageQuery,
) -> Option<TimelinePage> {
    let head = ConversationKeys::new(conversation).head().get(view)?;
    // No user can have this id, so this reader has hidden nothing.
    let reader = UserId::from_stored(Bytes::from_static(b","))?;
    // `Seq(1)` is the first visible entry: a moderator sees the timeline from its start.
    Some(VisibleTimeline::new(view, conversation, head, &reader, Seq(1)).page(query))
}

/// The conversations of a slot range in which a user may have written or reacted since a time,
/// without having a row.
pub fn conversations_without_row(
    view: &impl ReadView,
    range: SlotRange,
    (user, since): (&UserId, TimestampMs),
    after: Option<&ConversationId>,
) -> Page<ConversationId, ConversationId> {
    let Page { items, next } = active_conversations(view, range, since, after, CONVERSATIONS_MAX);
    let mut conversations = Vec::new();
    for (conversation, head) in items {
        let pair = conversation.direct_pair();
        let is_group = conversation.is_group();
        // Only its two users can write in a direct conversation.
        let may_write = pair.is_none_or(|(one, other)| one == *user || other == *user);
        // Reactions do not move `last_at`, so a conversation with any revision may have a recent
        // one.
        let is_active = head.last_at >= since || head.revision > Revision(0);
        // A rejected request leaves only a *departure*, the group's record of a user who is no
        // member. A user who has left has a row, so `conversations_with_row` finds that group.
        let may_have_asked = || {
            let keys = ConversationKeys::new(&conversation);
            is_group
                && (keys.join_requests().get(view, user).is_some()
                    || keys
                        .departures()
                        .get(view, user)
                        .is_some_and(|it| !it.has_left))
        };
        // The cases of the module's list, in which writing leaves no row. The outbox marker exists
        // while entries are undelivered.
        if may_write
            && is_active
            && (!kinds::has_member_list(&head)
                || conversation.author().as_ref() == Some(user)
                || ((conversation.is_thread() || conversation.is_posts())
                    && head.may_have_writer(user))
                || outbox_marker(view, &conversation).is_some()
                || may_have_asked())
        {
            conversations.push(conversation);
        }
    }
    Page {
        items: conversations,
        next,
    }
}

/// The conversations of which a user has a row, or whose author the user has followed. Both records
/// stay when the user leaves.
pub fn conversations_with_row(
    view: &impl ReadView,
    user: &UserId,
    after: Option<&ConversationId>,
) -> Page<ConversationId, ConversationId> {
    let keys = UserKeys::new(user);
    let mut conversations = keys.rows().after(after).ids(view, CONVERSATIONS_MAX + 1);
    // Followers have no row of an author's posts, but may have reacted to them.
    let follows = keys.follows().all();
    conversations.extend(follows.select(view, CONVERSATIONS_MAX + 1, |entry| {
        let posts = ConversationId::posts(&entry.id());
        after.is_none_or(|after| posts > *after).then_some(posts)
    }));
    conversations.sort_unstable();
    let more = conversations.len() > CONVERSATIONS_MAX;
    conversations.truncate(CONVERSATIONS_MAX);
    Page {
        next: conversations.last().filter(|_| more).cloned(),
        items: conversations,
    }
}

/// Scans a timeline backward from before `before`, for the messages that a user has sent or edited
/// since a time and that have content, and for their requests with a text. Also returns the start of
/// the next page; 0 at the end.
pub fn sent_since(
    view: &impl ReadView,
    conversation: &ConversationId,
    (user, since): (&UserId, TimestampMs),
    before: Seq,
) -> (BTreeSet<Seq>, Seq) {
    let keys = ConversationKeys::new(conversation);
    let head = keys.head().get(view).unwrap_or_default();
    let first = head.trimmed_through.next();
    let last = head.last_seq.min(Seq(before.0.saturating_sub(1)));
    let (mut found, mut next) = (BTreeSet::new(), Seq(0));
    if first > last || head.last_at < since {
        return (found, next);
    }

    let is_theirs = |record: &MessageRecord| {
        record.sender == *user && record.countable && record.changes().deleted.is_none()
    };
    let has_request_text = |record: MessageRecord| {
        without_request_text(&record.content).is_some_and(|cleared| cleared != record.content)
    };

    let (mut changed, mut entries, mut bytes) = (Vec::new(), 0, 0);
    keys.messages()
        .between(first, last)
        .reversed(true)
        .scan(view, |entry| {
            // The scan runs backward in time, so the first entry before `since` ends it.
            let (seq, record) = (entry.id(), entry.record_without_contents());
            if record.at < since {
                return ControlFlow::Break(());
            }
            // An exhausted view has read enough from the cold tier. One entry ensures progress.
            if entries >= ENTRIES_MAX
                || bytes >= BYTES_MAX
                || (entries > 0 && view.is_exhausted())
                || found.len() + changed.len() >= FOUND_MAX
            {
                // `before` is exclusive, and the next page must begin with this entry.
                next = seq.next();
                return ControlFlow::Break(());
            }
            entries += 1;
            bytes += entry.value.len();
            let is_their_system_message = record.sender == *user && !record.countable;
            if is_theirs(&record) || (is_their_system_message && has_request_text(entry.record())) {
                found.insert(seq);
            } else if record.sender == *user {
                changed.extend(record.changed.map(|change| change.seq));
            }
            ControlFlow::Continue(())
        });

    // An edited message may be older than `since`. The system message of its edit leads to it.
    for seq in changed {
        if message(view, conversation, seq).is_some_and(|record| is_theirs(&record)) {
            found.insert(seq);
        }
    }
    (found, next)
}

/// Scans the annotated messages backward from before `before`, for those to which a user has reacted
/// since a time. Also returns the start of the next page; 0 at the end.
/// A message is *annotated* if it has a reaction or a pin. An old one may have a new reaction, so
/// this scan cannot stop at `since`.
pub fn reacted_since(
    view: &impl ReadView,
    conversation: &ConversationId,
    (user, since): (&UserId, TimestampMs),
    before: Seq,
) -> (Vec<Seq>, Seq) {
    if before <= Seq(1) {
        return (Vec::new(), Seq(0));
    }
    let keys = ConversationKeys::new(conversation);
    let annotated = keys.annotations().range(Seq(1), before).reversed(true);
    let Page {
        items: mut seqs,
        next,
    } = annotated.page(view, ANNOTATED_MAX, |entry| Some(entry.id()));
    seqs.retain(|seq| {
        let is_recent = |reaction: &Reaction| {
            let record = keys.reactions(*seq, reaction).get(view, user);
            record.is_some_and(|record| record.at >= since)
        };
        own_reactions(view, conversation, *seq, user)
            .iter()
            .any(is_recent)
    });
    (seqs, next.unwrap_or_default())
}
