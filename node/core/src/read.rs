//! The index of all queries. They read any [`ReadView`](crate::ReadView), and change nothing.
//!
//! All pages are limited in entries. Pages of messages are also limited in bytes. The caller
//! decides whether the view is fresh enough.
//!
//! # Panics
//! All functions panic when a record of the state does not decode, like `apply`.

/// Reads of messages for the cluster itself, the application backend and moderators. They check no
/// access, so `scripts/check/layers.py` lists the files that may use them. Users read with a [`Reader`].
pub mod unrestricted {
    pub use crate::erasure::read::footprint_index::{left_at, stale_footprints};
    pub use crate::erasure::read::sent::messages_by_sender;
    pub use crate::moderation::read::messages::moderated_page;
    pub use crate::moderation::read::reports::{reported_messages, reported_originals};
    pub use crate::timeline::read::entries::{edit_records, message, messages_page};
    pub use crate::timeline::read::pages::changes;
}

pub(crate) use self::unrestricted::{
    message, messages_page, reported_messages, reported_originals,
};
pub use crate::contacts::read::consent::{
    admission, blockers, needs_consent, other_groups, share_of_groups,
};
pub use crate::contacts::read::relations::{ContactFilter, contact, contacts_page, relation};
pub use crate::erasure::read::footprint_index::{FootprintCursor, StaleFootprints, footprints};
pub use crate::erasure::read::outside_timelines::record_owners;
pub(crate) use crate::erasure::read::outside_timelines::{
    author, commented_support, removal_of_texts,
};
pub use crate::erasure::read::progress::{UnfinishedErasures, erasure, unfinished_erasures};
pub use crate::erasure::read::sent::MessagesBySenderPage;
pub use crate::feeds::read::feed::{
    FeedPage, FeedQuery, FeedSources, channels, feed, feed_sources,
};
pub use crate::feeds::read::followers::{
    changes_posts, feed_delivery, follow_counts, follow_of, follow_state, following_page,
    is_blocked_by, posts_head,
};
pub use crate::files::read::{
    file, file_audience, holders, likely_holders, referenced_files, sees_file, stored_uploads,
    upload_count, uploads, used_files,
};
pub use crate::groups::read::invitations::{grantors, invitations, invite_code, offer};
pub use crate::groups::read::joining::join_requests;
pub use crate::groups::read::large_groups::{
    LargeGroupSummaries, LargeGroupSummary, delivery_info, has_large_rows, large_group_summary,
    large_rows, recipients,
};
pub use crate::inbox::read::conversation_rows::{
    BadgeRow, RowCursor, RowFilter, RowsPage, RowsQuery, badge_rows, delivered_through,
    next_mention, page_of, row_ids, row_state, rows_page,
};
pub use crate::inbox::read::entries::{
    InboxPage, cursor, devices_have, expired_through, inbox_head, inbox_page, row,
};
pub use crate::inbox::read::user_rows::UserRows;
pub use crate::jobs::read::{DueJobs, JobPlan, due_jobs, job_plan};
pub use crate::moderation::read::audit::{AUDIT_SCANNED_MAX, AuditQuery, audit_records};
pub use crate::moderation::read::filters::filters;
pub use crate::moderation::read::messages::{
    conversations_with_row, conversations_without_row, reacted_since, sent_since,
};
pub use crate::moderation::read::reports::{
    has_pending_report_event, report, report_ids, reports_with, statements,
};
pub use crate::names::read::{
    NAME_ENTRIES_READ_MAX, NameMatches, NameSearch, Searcher, listed_member, search_public_groups,
    search_users,
};
pub(crate) use crate::notifications::read::pending::Recipient;
pub use crate::notifications::read::pending::{
    UnreadRows, is_blocked, pending_notification, push_targets,
};
pub use crate::notifications::read::prefetch;
pub(crate) use crate::notifications::read::sources::may_mention_all;
pub use crate::notifications::read::sources::{NotificationSource, notification_source};
pub use crate::shards::read::used_slots;
pub use crate::support::read::{support, support_page};
pub use crate::tenancy::read::{TenantItem, due_tenants, tenant, tenant_items, tenants};
pub use crate::threads::read::inherited::access_epoch;
pub use crate::tiers::read::{
    OffloadCriteria, OffloadTimer, RehydratedRanges, TieredView, conversations, due_offload_timers,
    each_offloaded, is_past_retention, next_offload_timer, next_offloadable, next_offloaded_range,
    offloaded_range_at, offloaded_through, offloaded_to, segment_uses, tombstones, trimmed_through,
};
pub use crate::timeline::read::access::{Access, ReadCheck, Reader, Visibility, conceals_members};
pub use crate::timeline::read::activity::active_conversations;
pub use crate::timeline::read::annotations::{annotations, own_reactions, pins, reactions_page};
pub use crate::timeline::read::conversations::{
    conversation, kind, members_all, members_page, outbox_marker, outbox_markers, timeline_end,
};
pub use crate::timeline::read::entries::{Direction, MessagesPage, MessagesQuery};
pub use crate::timeline::read::live::LiveAudience;
pub use crate::timeline::read::pages::{
    Changes, PageLimit, PageQuery, PageStart, TimelinePage, VisibleTimeline, revision,
};
pub use crate::timeline::read::readers::receipt;
pub use crate::users::read::accounts::{each_user, ledger_position, user, user_settings};
pub use crate::users::read::devices::devices;
pub use crate::webhooks::read::dead_letters::dead_letters;
pub use crate::webhooks::read::events::{
    MissedMessage, MissedMessagesPage, missed, pending_webhook_entries, pending_webhook_timelines,
};
