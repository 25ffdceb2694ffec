//! A user's conversations: pages of their list, and their ids.

use carillon_base::convert::conversation_state;
use carillon_core::read::{self, RowCursor, RowFilter, RowsQuery};
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, InboxSeq, TimestampMs, UserId};
use carillon_proto::{internal, v1};

use crate::conversation_list_cache::ConversationListCache;
use crate::query::{Answerable, QueryError, large};

/// Maximum size of the drafts on a page of a conversation list, in bytes. Messages use the rest of
/// the page.
const DRAFTS_BYTES_MAX: usize = 256 << 10;

/// Maximum number of a user's conversations that are searched.
const ROW_IDS_MAX: usize = 20_000;

pub(super) fn page(
    reader: &impl ReadView,
    lists: &ConversationListCache,
    query: &internal::ConversationListQuery,
) -> Result<internal::ConversationListAnswer, QueryError> {
    let user = UserId::copied(&query.user_id)?;
    let after = match query.after_last_at_ms {
        Some(last_at_ms) => Some(RowCursor {
            pinned: query.after_pinned,
            last_at: TimestampMs(last_at_ms),
            conversation: ConversationId::copied(&query.after_conversation_id)?,
        }),
        None => None,
    };
    let filter = match (query.changed_after, query.filter()) {
        (Some(version), _) => RowFilter::ChangedAfter(InboxSeq(version)),
        (None, v1::ConversationFilter::Unspecified) => RowFilter::Inbox,
        (None, v1::ConversationFilter::Archived) => RowFilter::Archived,
        (None, v1::ConversationFilter::All) => RowFilter::All,
        (None, v1::ConversationFilter::Invitations) => RowFilter::Invitations,
    };
    let summaries = large::from_wire(&query.large_group_summaries)?;
    let rows_query = RowsQuery {
        filter,
        after: after.as_ref(),
        limit: query.page_size as usize,
        bytes_max: DRAFTS_BYTES_MAX,
        now: TimestampMs(query.now_ms),
        large_group_summaries: &summaries,
    };
    let (page, rows_scanned) = lists.with_rows(reader, &user, |rows| {
        (read::page_of(reader, &user, rows, &rows_query), rows.len())
    });
    let rows = page
        .rows
        .iter()
        .map(|(conversation, state)| internal::ConversationRow {
            conversation_id: conversation.as_str().to_owned(),

            last_at_ms: state.row.last_at.0,
            state: Some(conversation_state(conversation, state)),
        });
    Ok(internal::ConversationListAnswer {
        rows: rows.collect(),
        more: page.next.is_some(),
        unread_total: page.unread_total,
        badge: page.badge,
        version: page.version.0,
        large_groups: if summaries.is_empty() {
            large::of_user(reader, &user)
        } else {
            Vec::new()
        },
        rows_scanned: rows_scanned as u64,
    })
}

impl Answerable for internal::ConversationIdsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let ids = read::row_ids(reader, &user, ROW_IDS_MAX).into_iter();
        Ok(internal::ConversationIdsAnswer {
            conversation_ids: ids.map(|id| id.as_str().to_owned()).collect(),
        })
    }
}
