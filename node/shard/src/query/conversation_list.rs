//! A user's conversations: pages of their list, and their ids.
//!
//! The user's shard has one *row* for each conversation, with its unread count. Messages of *large*
//! groups do not update the rows, so their counts need a *summary* from each group's shard. An
//! answer to a query without summaries names these groups. The gateway then fetches the summaries,
//! and asks again with them.

use carillon_api::convert::conversation_state;
use carillon_api::limits::SEARCHED_CONVERSATIONS_MAX;
use carillon_core::read::{self, RowsQuery};
use carillon_core::view::ReadView;
use carillon_proto::v1;
use carillon_routing::query::{self, ConversationListAnswer, ListedRow};

use crate::conversation_list_cache::ConversationListCache;
use crate::query::{Answerable, QueryError, large};

/// Maximum size of the drafts on a page of a conversation list, in bytes. Messages use the rest of
/// the page.
const DRAFTS_BYTES_MAX: usize = 256 << 10;

/// Reads one page from the cached rows. The totals and the badge are those of the whole list.
pub(super) fn page(
    view: &impl ReadView,
    lists: &ConversationListCache,
    query: &query::ConversationList,
) -> Result<ConversationListAnswer, QueryError> {
    let user = &query.user;
    let rows_query = RowsQuery {
        filter: query.filter,
        after: query.after.as_ref(),
        limit: query.limit as usize,
        bytes_max: DRAFTS_BYTES_MAX,
        now: query.now,
        large_group_summaries: &query.summaries,
    };
    let (page, rows_scanned) = lists.with_rows(view, user, |rows| {
        (read::page_of(view, user, rows, &rows_query), rows.len())
    });
    let rows = page
        .rows
        .into_iter()
        .map(|(conversation, state)| ListedRow {
            last_at: state.row.last_at,
            active_seq: conversation.is_thread().then_some(state.row.active_seq),
            state: v1::ConversationState {
                unread_replies: page.unread_replies.get(&conversation).copied().unwrap_or(0),
                ..conversation_state(&conversation, &state)
            },
            conversation,
        });
    Ok(ConversationListAnswer {
        rows: rows.collect(),
        more: page.next.is_some(),
        unread_total: page.unread_total,
        badge: page.badge,
        version: page.version.0,
        large_groups: if query.summaries.is_empty() {
            large::of_user(view, user)?
        } else {
            Vec::new()
        },
        // The gateway charges the user for these. Even a short page passes all rows, for the
        // totals.
        rows_scanned,
    })
}

/// The current and former conversations that a search of the user's messages covers. Those beyond
/// the limit are left out.
impl Answerable for query::ConversationIds {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::row_ids(view, &self.user, SEARCHED_CONVERSATIONS_MAX))
    }
}
