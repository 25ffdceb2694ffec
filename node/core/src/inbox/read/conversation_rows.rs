//! Queries on a user's conversation list: pages, changes and totals.
//!
//! A *row* is the user's summary of one conversation. Rows are stored by id, without an index by
//! time, so each page reads them all and sorts in memory. A *large* group writes its messages to no
//! inbox, so the caller fetches a *summary* with its counts from the group's shard. A *version* is
//! a position in the user's inbox. A row is *listed* unless the user has left or hidden the
//! conversation.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, InboxSeq, Seq, TimestampMs, UserId};
use crate::inbox::conversation_state::ConversationState;
use crate::inbox::pages::InboxReader;
use crate::keys::UserKeys;
use crate::read::{LargeGroupSummaries, UserRows, devices_have, row, user_settings};
use crate::records::{ConversationRow, SeqBlock};
use crate::threads::read::inherited::inherited_setting;
use crate::users::settings::NotificationLevel;
use crate::view::ReadView;

/// A position in a conversation list: the last row of a page.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RowCursor {
    /// Whether the conversation is pinned.
    pub pinned: bool,
    /// When the conversation was last active.
    pub last_at: TimestampMs,
    /// The conversation.
    pub conversation: ConversationId,
}

/// A filter for pages of a conversation list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum RowFilter {
    /// Listed conversations that are not archived.
    #[codec(tag = 1)]
    Inbox,
    /// Archived conversations.
    #[codec(tag = 2)]
    Archived,
    /// All listed conversations, archived or not.
    #[codec(tag = 3)]
    All,
    /// Groups to which the user is invited.
    #[codec(tag = 4)]
    Invitations,
    /// Conversations that changed after this inbox entry, including those that left the list, and
    /// large groups with news. The change of a thread is also one of its parent.
    #[codec(tag = 5)]
    ChangedAfter(InboxSeq),
    /// Listed threads, archived or not. This filter and the next two need cluster version 2.
    #[codec(tag = 6)]
    Threads,
    /// [`Self::Inbox`] without threads.
    #[codec(tag = 7)]
    WithoutThreads,
    /// Listed conversations with an unread mention.
    #[codec(tag = 8)]
    Mentions,
}

impl RowFilter {
    fn includes(self, id: &ConversationId, row: &ConversationRow, has_news: bool) -> bool {
        match self {
            RowFilter::Inbox => row.is_listed() && !row.preferences.archived,
            RowFilter::Archived => row.is_listed() && row.preferences.archived,
            RowFilter::All => row.is_listed(),
            RowFilter::Invitations => row.is_invited,
            RowFilter::ChangedAfter(version) => row.version() > version || has_news,
            RowFilter::Threads => row.is_listed() && id.is_thread(),
            RowFilter::WithoutThreads => {
                !id.is_thread() && RowFilter::Inbox.includes(id, row, false)
            }
            RowFilter::Mentions => row.is_listed() && row.all_mentions() > 0,
        }
    }
}

/// A query for one page of a user's conversation list.
#[derive(Clone, Copy, Debug)]
pub struct RowsQuery<'a> {
    /// The rows to return.
    pub filter: RowFilter,
    /// The end of the previous page.
    pub after: Option<&'a RowCursor>,
    /// The maximum number of rows.
    pub limit: usize,
    /// The maximum size of the drafts, in bytes. A page has at least one row.
    pub bytes_max: usize,
    /// The current time, to decide which choices of notifications apply.
    pub now: TimestampMs,
    /// The summaries of the user's large groups. Without them, only messages in the inbox count.
    pub large_group_summaries: &'a LargeGroupSummaries,
}

/// A page of a user's conversation list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowsPage {
    /// Pinned conversations first, then by last activity. Ties are ordered by id.
    pub rows: Vec<(ConversationId, ConversationState)>,
    /// The number of unread replies in the threads of each conversation that has any.
    pub unread_replies: BTreeMap<ConversationId, u32>,
    /// The cursor of the next page; none at the end.
    pub next: Option<RowCursor>,
    /// The number of unread messages in all conversations, not only on this page.
    pub unread_total: u64,
    /// The number for the application's badge. A conversation at [`NotificationLevel::All`] counts
    /// its unread messages, or 1 if it is only marked unread. One at
    /// [`NotificationLevel::Mentions`], or an archived one, counts those that mention the user.
    pub badge: u64,
    /// The end of the inbox when the page was read. Later changes have larger versions.
    pub version: InboxSeq,
}

/// What a listed row adds to the badge.
pub(crate) fn badge_of(row: &ConversationRow, level: NotificationLevel) -> u32 {
    match level {
        NotificationLevel::None => 0,
        NotificationLevel::All if !row.preferences.archived => {
            row.unread.max(u32::from(row.preferences.marked_unread))
        }
        NotificationLevel::All | NotificationLevel::Mentions => row.all_mentions(),
    }
}

/// A row with the summary of its large group, its default level, and whether the group has news.
#[inline]
pub(crate) fn completed<'a>(
    conversation: &ConversationId,
    row: &'a ConversationRow,
    summaries: &LargeGroupSummaries,
) -> (Cow<'a, ConversationRow>, NotificationLevel, bool) {
    let mut row = Cow::Borrowed(row);
    let (mut notifies_all, mut has_news) = (false, false);
    // The group is large, or the user has not read all messages from the time when it was.
    if row.timeline_only_through != Seq(0)
        && let Some(summary) = summaries.get(conversation)
    {
        summary.complete(row.to_mut());
        (notifies_all, has_news) = (summary.notifies_all, summary.has_news);
    }
    let default_level = row.default_level(notifies_all);
    (row, default_level, has_news)
}

/// What one conversation adds to [`RowsPage::badge`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadgeRow {
    /// The conversation.
    pub conversation: ConversationId,
    /// The user's row, with the counts of a large group.
    pub row: ConversationRow,
    /// The level that applies.
    pub level: NotificationLevel,
    /// The number that it adds.
    pub badge: u32,
}

/// The listed rows that are unread or marked as unread. Those that add most to the badge come first.
pub fn badge_rows(
    view: &impl ReadView,
    user: &UserId,
    summaries: &LargeGroupSummaries,
    now: TimestampMs,
) -> Vec<BadgeRow> {
    let (rows, settings) = (UserRows::read(view, user), user_settings(view, user));
    let mut unread = Vec::new();
    for (conversation, row) in rows.iter() {
        let (row, default_level, _) = completed(conversation, row, summaries);
        if row.is_listed() && (row.unread > 0 || row.preferences.marked_unread) {
            let parent = inherited_setting(view, user, conversation);
            let level = row.notification_level(parent, &settings, default_level, now);
            unread.push(BadgeRow {
                conversation: conversation.clone(),
                badge: badge_of(&row, level),
                row: row.into_owned(),
                level,
            });
        }
    }
    unread.sort_by_key(|one| Reverse((one.badge, one.row.unread)));
    unread
}

/// The sort key of a row. The smallest comes first.
type SortKey<'a> = (Reverse<bool>, Reverse<TimestampMs>, &'a ConversationId);

/// Reads a page of a user's conversations. Reads all rows of the user.
pub fn rows_page(view: &impl ReadView, user: &UserId, query: &RowsQuery<'_>) -> RowsPage {
    page_of(view, user, &UserRows::read(view, user), query)
}

/// At most `limit` conversations that the user is or was in. If there are more, those that the user
/// is in and has read come first, because strangers can create the others.
pub fn row_ids(view: &impl ReadView, user: &UserId, limit: usize) -> Vec<ConversationId> {
    let rows = UserKeys::new(user).rows().all();
    let ids = rows.ids(view, limit.saturating_add(1));
    if ids.len() <= limit {
        return ids;
    }
    // The heap drops its largest rank: rows that the user has left, then never read ones, then old
    // ones.
    let mut first = BinaryHeap::new();
    rows.for_each(view, |entry| {
        let row = entry.record();
        let rank = (row.left, row.read_seq == Seq(0), Reverse(row.last_at));
        first.push((rank, entry.id()));
        if first.len() > limit {
            first.pop();
        }
    });
    first.into_iter().map(|(_, id)| id).collect()
}

/// Like [`rows_page`], but with rows that were already read.
pub fn page_of(
    view: &impl ReadView,
    user: &UserId,
    rows: &UserRows,
    query: &RowsQuery<'_>,
) -> RowsPage {
    let mut page = RowsPage {
        version: rows.version(),
        ..RowsPage::default()
    };
    let after = query.after.map(|cursor| {
        let id = &cursor.conversation;
        (Reverse(cursor.pinned), Reverse(cursor.last_at), id)
    });

    let changed_parents = sum_up_threads(rows, query.filter, &mut page.unread_replies);

    // First pass: sum up the totals of all rows, and keep the first `limit + 1` after the cursor.
    // The extra one shows that another page follows.
    let limit = query.limit;
    // The top of the heap is the row that comes last on the page.
    let mut first: BinaryHeap<SortKey<'_>> = BinaryHeap::new();
    let settings = user_settings(view, user);
    for (conversation, row) in rows.iter() {
        let (row, default_level, has_news) =
            completed(conversation, row, query.large_group_summaries);
        if row.is_listed() && (row.unread > 0 || row.preferences.marked_unread) {
            let parent = inherited_setting(view, user, conversation);
            let level = row.notification_level(parent, &settings, default_level, query.now);
            page.unread_total += u64::from(row.unread);
            page.badge += u64::from(badge_of(&row, level));
        }

        let has_news = has_news || (row.is_listed() && changed_parents.contains(conversation));
        if !query.filter.includes(conversation, &row, has_news) {
            continue;
        }
        let sort_key = (
            Reverse(row.preferences.pinned),
            Reverse(row.last_at),
            conversation,
        );
        let too_early = after.as_ref().is_some_and(|after| sort_key <= *after);
        let too_late = first.len() > limit && first.peek().is_some_and(|last| sort_key >= *last);
        if !too_early && !too_late {
            if first.len() > limit {
                first.pop();
            }
            first.push(sort_key);
        }
    }

    // Second pass: read the draft and the next mention of each chosen row.
    let mut sort_keys = first.into_sorted_vec();
    let mut more = sort_keys.len() > limit;
    sort_keys.truncate(limit);
    let mut bytes = 0;
    for (Reverse(pinned), Reverse(last_at), conversation) in sort_keys {
        // A row is missing only while the replica is being deleted, and its replies are then
        // dropped.
        let Some(mut state) = row_state(view, user, conversation) else {
            continue;
        };
        if let Some(large_group_summary) = query.large_group_summaries.get(conversation) {
            large_group_summary.complete(&mut state.row);
            state.next_mention = large_group_summary.first_mention(state.next_mention);
        }
        let draft = state.draft.as_ref();
        bytes += draft.map_or(0, |draft| draft.draft.text.as_str().len());
        if bytes > query.bytes_max && !page.rows.is_empty() {
            more = true;
            break;
        }
        page.next = Some(RowCursor {
            pinned,
            last_at,
            conversation: conversation.clone(),
        });
        page.rows.push((conversation.clone(), state));
    }

    page.next.take_if(|_| !more);
    page
}

/// Adds the unread replies of each thread to its parent. Returns the parents of the threads that have
/// changed, if the filter asks for changes.
fn sum_up_threads(
    rows: &UserRows,
    filter: RowFilter,
    unread_replies: &mut BTreeMap<ConversationId, u32>,
) -> BTreeSet<ConversationId> {
    let mut changed = BTreeSet::new();
    for (thread, row) in rows.iter().filter(|(id, _)| id.is_thread()) {
        if row.is_listed() && row.unread > 0 {
            let sum = unread_replies.entry(thread.parent_or_self()).or_default();
            *sum = sum.saturating_add(row.unread);
        }
        if matches!(filter, RowFilter::ChangedAfter(version) if row.version() > version) {
            changed.insert(thread.parent_or_self());
        }
    }
    changed
}

/// A user's complete state of a conversation; none before the first delivery.
pub fn row_state(
    view: &impl ReadView,
    user: &UserId,
    conversation: &ConversationId,
) -> Option<ConversationState> {
    let row = row(view, user, conversation)?;
    let draft_key = UserKeys::new(user).drafts().key(conversation);
    let draft = row.preferences.has_draft.then(|| draft_key.get(view));
    Some(ConversationState {
        next_mention: next_mention(view, user, conversation, &row),
        row,
        draft: draft.flatten(),
    })
}

/// The first unread message that mentions the user; 0: none.
pub fn next_mention(
    view: &impl ReadView,
    user: &UserId,
    conversation: &ConversationId,
    row: &ConversationRow,
) -> Seq {
    if row.mentions == 0 {
        return Seq(0);
    }
    let first = row.read_seq.next();
    let blocks = UserKeys::new(user).mentioned(conversation);
    let blocks = blocks.starting_at(SeqBlock::of(first));
    let next = blocks.find(view, |entry| entry.record().first_from(entry.id(), first));
    next.unwrap_or_default()
}

/// The last entry of a conversation that a device of the user has acknowledged in the inbox.
/// The inbox entries of one conversation link backward: each to the previous one, and some far back
/// (`skips`). The *cursor* is the furthest inbox position that any device has acknowledged.
pub fn delivered_through(
    view: &impl ReadView,
    user: &UserId,
    conversation: &ConversationId,
) -> Seq {
    let (keys, cursor) = (UserKeys::new(user), devices_have(view, user));
    let row = row(view, user, conversation).unwrap_or_default();
    let mut inbox = InboxReader::new(&keys);
    let mut entry = |at| inbox.message(view, at);
    // Find the oldest entry after the cursor: along the skip links, then entry by entry.
    let (mut at, mut skips) = (row.last_inbox_seq, row.skips);
    // A higher level has longer links, so it goes first. 0, for no link, is never after the cursor.
    for level in (0..skips.len()).rev() {
        while skips[level] > cursor
            && let Some(earlier) = entry(skips[level])
        {
            (at, skips) = (skips[level], earlier.skips);
        }
    }
    let mut through = row.last_delivered;
    while at > cursor {
        // Whether a device got the entries before an expired one is not known.
        let Some(unacknowledged) = entry(at) else {
            return Seq(0);
        };
        (at, through) = (unacknowledged.previous, unacknowledged.seq.previous());
    }
    // `at` is now the newest acknowledged entry. Its position may be below `through`, because the
    // entries in between were not for this user. `through` serves only if it has expired.
    match at {
        InboxSeq(0) => Seq(0),
        at => entry(at).map_or(through, |acknowledged| acknowledged.seq),
    }
}
