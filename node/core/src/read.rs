//! Read-only queries on any [`ReadView`]: pages of timelines, inboxes, conversation lists and
//! members, and the pending work that a new leader must find.
//!
//! All pages are limited in entries. Pages of messages are also limited in bytes. The caller
//! decides whether the view is fresh enough.
//!
//! # Panics
//! All functions panic when a record of the state does not decode, like `apply`.

mod access;
mod activity;
mod annotations;
mod audit;
mod consent;
mod contacts;
mod conversation_rows;
mod dead_letters;
mod devices;
mod entries;
mod erasure;
mod feed;
mod files;
mod filters;
mod followers;
mod invitations;
mod jobs;
mod joining;
mod large;
mod live;
mod moderation;
mod names;
pub(crate) mod notification_sources;
pub(crate) mod notifications;
pub(crate) mod offloading;
mod pages;
pub mod prefetch;
mod readers;
mod reports;
mod sent;
mod slots;
mod support;
mod thread_recipients;
pub(crate) mod threads;
mod user_rows;
mod users;
mod webhooks;

/// Reads of messages for the cluster itself, the application backend and moderators. They check no
/// access, so `scripts/check/layers.py` lists the files that may use them. Users read with a [`Reader`].
pub mod unrestricted {
    pub use super::entries::{edit_records, message, messages_page};
    pub use super::moderation::moderated_page;
    pub use super::pages::changes;
    pub use super::reports::reported_messages;
    pub use super::sent::messages_by_sender;
}

pub use self::access::{Access, ReadCheck, Reader, Visibility, conceals_members};
pub use self::activity::active_conversations;
pub use self::annotations::{annotations, own_reactions, pins, reactions_page};
pub use self::audit::{AUDIT_SCANNED_MAX, AuditQuery, audit_records};
pub use self::consent::{admission, blockers, needs_consent, other_groups, share_of_groups};
pub use self::contacts::{ContactFilter, contact, contacts_page, relation};
pub use self::conversation_rows::{
    BadgeRow, RowCursor, RowFilter, RowsPage, RowsQuery, badge_rows, delivered_through,
    next_mention, page_of, row_ids, row_state, rows_page,
};
pub use self::dead_letters::dead_letters;
pub use self::devices::devices;
pub use self::erasure::record_owners;
pub(crate) use self::erasure::{author, commented_support, removal_of_texts};
pub use self::feed::{FeedPage, FeedQuery, FeedSources, channels, feed, feed_sources};
pub use self::files::{
    file, file_audience, holders, likely_holders, referenced_files, sees_file, stored_uploads,
    upload_count, uploads, used_files,
};
pub use self::filters::filters;
pub use self::followers::{
    changes_posts, feed_delivery, follow_counts, follow_of, follow_state, following_page,
    is_blocked_by, posts_head,
};
pub use self::invitations::{grantors, invitations, invite_code, offer};
pub use self::jobs::{DueJobs, JobPlan, due_jobs, job_plan};
pub use self::joining::join_requests;
pub use self::large::{
    LargeGroupSummaries, LargeGroupSummary, delivery_info, has_large_rows, large_group_summary,
    large_rows, recipients,
};
pub use self::live::LiveAudience;
pub use self::moderation::{
    conversations_with_row, conversations_without_row, reacted_since, sent_since,
};
pub use self::names::{
    NAME_ENTRIES_READ_MAX, NameMatches, NameSearch, Searcher, listed_member, search_public_groups,
    search_users,
};
pub(crate) use self::notification_sources::may_mention_all;
pub use self::notification_sources::{NotificationSource, notification_source};
pub(crate) use self::notifications::Recipient;
pub use self::notifications::{UnreadRows, is_blocked, pending_notification, push_targets};
pub use self::offloading::{
    OffloadCriteria, OffloadTimer, RehydratedRanges, TieredView, conversations, due_offload_timers,
    each_offloaded, is_past_retention, next_offload_timer, next_offloadable, next_offloaded_range,
    offloaded_range_at, offloaded_through, offloaded_to, segment_uses, tombstones, trimmed_through,
};
pub use self::pages::{
    Changes, PageLimit, PageQuery, PageStart, TimelinePage, VisibleTimeline, revision,
};
pub use self::readers::receipt;
pub use self::reports::{has_pending_report_event, report, report_ids, reports_with, statements};
pub use self::sent::MessagesBySenderPage;
pub use self::slots::used_slots;
pub use self::support::{support, support_page};
pub use self::threads::access_epoch;
pub(crate) use self::unrestricted::{message, messages_page, reported_messages};
pub use self::user_rows::UserRows;
pub use self::users::{each_user, ledger_position, user, user_settings};
pub use self::webhooks::{
    MissedMessage, MissedMessagesPage, missed, pending_webhook_entries, pending_webhook_timelines,
};
use crate::ids::{ConversationId, DeviceId, InboxSeq, Seq, SlotRange, UserId};
use crate::inbox::{self, InboxReader};
use crate::keys::{ConversationKeys, UserKeys};
use crate::page::Page;
use crate::records::{ConversationKind, ConversationRow, InboxEntry, MemberRecord, MessageRecord};
use crate::reply::ConversationSummary;
use crate::view::ReadView;

/// An upper bound for the protobuf overhead of a message, in bytes: three numbers, and the tags and
/// lengths of four texts, the content and the message itself.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// The direction of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Oldest first.
    Forward,
    /// Newest first.
    Backward,
}

/// The messages that a page should contain.
#[derive(Clone, Copy, Debug)]
pub struct MessagesQuery {
    /// The first entry to return, inclusive; 0: the start of the timeline, or its end when reading
    /// backward.
    pub from: Seq,
    /// The last entry to return, inclusive; 0: no bound.
    pub to: Seq,
    /// The direction.
    pub direction: Direction,
    /// The maximum number of entries.
    pub limit: usize,
    /// The maximum size of the encoded messages, in bytes. A page has at least one message.
    pub bytes_max: usize,
    /// The first entry that the reader may see.
    pub visible_from: Seq,
}

/// A page of a timeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessagesPage {
    /// The messages, in the requested direction.
    pub messages: Vec<(Seq, MessageRecord)>,
    /// The last entry of the conversation.
    pub last_seq: Seq,
    /// The start of the next page; 0 at the end.
    pub next_seq: Seq,
}

/// A page of an inbox.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboxPage {
    /// The entries in order, without gaps after the given cursor, or after the expired entries.
    pub entries: Vec<(InboxSeq, InboxEntry)>,
    /// The last entry of the inbox. A larger cursor cannot come from this inbox.
    pub head: InboxSeq,
    /// Entries through this one have expired; 0: none.
    pub expired_through: InboxSeq,
}

/// Reads at most `limit` inbox entries after `after`.
pub fn inbox_page(view: &impl ReadView, user: &UserId, after: InboxSeq, limit: usize) -> InboxPage {
    let keys = UserKeys::new(user);
    let (head, mut reader) = (inbox::head(view, &keys), InboxReader::new(&keys));
    let mut page = InboxPage {
        entries: Vec::new(),
        head: head.last,
        expired_through: head.expired_through,
    };
    let before = after.max(head.expired_through).0..head.last.0;
    for at in before.take(limit).map(|before| InboxSeq(before + 1)) {
        match reader.entry(view, at) {
            Some(entry) => page.entries.push((at, entry)),
            // The entry has expired during this query.
            None if page.entries.is_empty() => page.expired_through = at,
            None => break,
        }
    }
    page
}

/// The last entry that a user's inbox has got; 0: none.
pub fn inbox_head(view: &impl ReadView, user: &UserId) -> InboxSeq {
    inbox::head(view, &UserKeys::new(user)).last
}

/// The last expired entry of a user's inbox; 0: none.
pub fn expired_through(view: &impl ReadView, user: &UserId) -> InboxSeq {
    let head = UserKeys::new(user).inbox_head().get(view);
    head.unwrap_or_default().expired_through
}

/// The last inbox entry that a device has acknowledged; 0: none.
pub fn cursor(view: &impl ReadView, user: &UserId, device: &DeviceId) -> InboxSeq {
    let key = UserKeys::new(user).cursors().key(device);
    key.get(view).map_or(InboxSeq(0), |cursor| cursor.inbox_seq)
}

/// The last inbox entry that any of the user's devices has acknowledged.
pub fn devices_have(view: &impl ReadView, user: &UserId) -> InboxSeq {
    let cursors = UserKeys::new(user).cursors().all();
    let mut last = InboxSeq(0);
    cursors.for_each(view, |entry| last = last.max(entry.record().inbox_seq));
    last
}

/// The summary of a conversation; none if it does not exist.
pub fn conversation(
    view: &impl ReadView,
    conversation: &ConversationId,
) -> Option<ConversationSummary> {
    threads::summary(view, conversation, &threads::head(view, conversation)?)
}

/// The last entry of a conversation; 0 if it does not exist.
pub fn timeline_end(view: &impl ReadView, conversation: &ConversationId) -> Seq {
    let head = ConversationKeys::new(conversation).head().get(view);
    head.map_or(Seq(0), |head| head.last_seq)
}

/// The kind of a conversation; none if it does not exist.
pub fn kind(view: &impl ReadView, conversation: &ConversationId) -> Option<ConversationKind> {
    let info = ConversationKeys::new(conversation).info().get(view);
    info.map(|info| info.kind)
}

/// Reads at most `limit` current members of a conversation, after `after`.
pub fn members_page(
    view: &impl ReadView,
    conversation: &ConversationId,
    after: Option<&UserId>,
    limit: usize,
) -> Page<(UserId, MemberRecord), UserId> {
    let keys = ConversationKeys::new(conversation);
    let head = keys.head().get(view);
    if head.is_none_or(|head| head.member_count == 0) {
        return Page::EMPTY;
    }
    let mut page = keys.members().after(after).page(view, limit, |entry| {
        let member = entry.record();
        member.is_current().then(|| (entry.id(), member))
    });
    if let Some((parent, _)) = conversation.root() {
        for (user, member) in &mut page.items {
            if let Some(there) = ConversationKeys::new(&parent).members().get(view, &*user) {
                (member.role, member.muted_until) = (there.role, there.muted_until);
            }
        }
    }
    page
}

/// All members of a conversation by user id, including some who have left. Not for large groups.
pub fn members_all(
    view: &impl ReadView,
    conversation: &ConversationId,
) -> Vec<(UserId, MemberRecord)> {
    let members = ConversationKeys::new(conversation).members();
    members.all().records(view, usize::MAX)
}

/// The last delivered entry of a conversation; none if all entries are delivered.
pub fn outbox_marker(view: &impl ReadView, conversation: &ConversationId) -> Option<Seq> {
    let key = ConversationKeys::new(conversation).outbox();
    key.get(view).map(|marker| marker.delivered_through)
}

/// The conversations of a slot range with undelivered entries, each with its last delivered entry.
/// Returns at most `limit`, ordered by slot and id, after `after`. New leaders use it.
pub fn outbox_markers(
    view: &impl ReadView,
    slots: SlotRange,
    after: Option<&ConversationId>,
    limit: usize,
) -> Vec<(ConversationId, Seq)> {
    let markers = |slot| ConversationKeys::in_slot(slot, ConversationKeys::outbox);
    let after = after.map(|after| (after.slot(), (after.clone(), ())));
    slots::select(view, slots, markers, after, limit, |entry| {
        (entry.id().0, entry.record().delivered_through)
    })
}

/// A user's row of a conversation; none before the first delivery.
pub fn row(
    view: &impl ReadView,
    user: &UserId,
    conversation: &ConversationId,
) -> Option<ConversationRow> {
    UserKeys::new(user).rows().get(view, conversation)
}
