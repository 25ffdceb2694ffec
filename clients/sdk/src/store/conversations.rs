//! The rows of the conversation list, and the profiles of users.
//!
//! A row is one conversation in the user's list. It is stored as one protobuf value, and the other
//! columns copy what SQL must sort or sum. A hidden row is one that the user has left, or has
//! hidden until the next message. The inbox is the user's numbered list of all that is new.

use std::collections::HashMap;

use carillon_proto::v1;
use prost::Message as _;
use rusqlite::params;

use super::{Store, decode};
use crate::error::Result;
use crate::model::ListFilter;

/// A row as the cluster has it, without the changes in the outbox.
#[derive(Debug, Clone)]
pub(crate) struct StoredRow {
    /// The row without its `state`.
    pub(crate) summary: v1::ConversationSummary,
    pub(crate) state: v1::ConversationState,
    /// The row has the effects of all inbox entries through this one.
    pub(crate) inbox_seq: u64,
}

impl StoredRow {
    pub(crate) fn new(mut summary: v1::ConversationSummary, inbox_seq: u64) -> Self {
        let state = summary.state.take().unwrap_or_default();
        Self {
            summary,
            state,
            inbox_seq,
        }
    }

    pub(crate) fn into_summary(self) -> v1::ConversationSummary {
        v1::ConversationSummary {
            state: Some(self.state),
            ..self.summary
        }
    }
}

impl Store {
    pub(crate) fn row(&self, id: &str) -> Result<Option<StoredRow>> {
        let select = "SELECT summary, inbox_seq FROM conversation WHERE id = ?";
        self.first(select, [id], |row| {
            Ok(StoredRow::new(decode(row, 0)?, row.get(1)?))
        })
    }

    /// Writes a row, of which `unread` messages count in the total.
    /// The caller passes `unread`, because a read position that is not sent yet may lower the row's
    /// count.
    pub(crate) fn save_row(&self, row: StoredRow, unread: u32) -> Result<()> {
        // A hidden row has NULL here, so it is in neither the main list nor the archive.
        let archived = (!row.state.hidden).then_some(row.state.archived);
        let unread = if row.state.hidden { 0 } else { unread };
        let (pinned, inbox_seq) = (row.state.pinned, row.inbox_seq);
        let summary = row.into_summary();
        // The values follow the order of the table's columns. The trigger of the total needs an
        // update here: see `unread_total`.
        self.execute(
            "INSERT INTO conversation VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7) ON CONFLICT DO UPDATE SET
                archived = ?2, pinned = ?3, active_at_ms = ?4, unread = ?5, inbox_seq = ?6,
                summary = ?7",
            params![
                summary.conversation_id,
                archived,
                pinned,
                summary.active_at_ms,
                unread,
                inbox_seq,
                summary.encode_to_vec()
            ],
        )
    }

    /// Returns the ids of the first rows of a list. No column has the mentions, so for that filter it
    /// returns all rows that can have one.
    pub(crate) fn row_ids(&self, filter: ListFilter, limit: usize) -> Result<Vec<String>> {
        let rows = match filter {
            ListFilter::Active => "INDEXED BY list_order WHERE archived = 0",
            ListFilter::Archived => "INDEXED BY list_order WHERE archived = 1",
            ListFilter::WithoutThreads => {
                "INDEXED BY list_order WHERE archived = 0 AND id NOT GLOB 'thread:*'"
            }
            ListFilter::Threads => "WHERE archived NOT NULL AND id GLOB 'thread:*'",
            ListFilter::Mentions => {
                "WHERE archived NOT NULL AND (unread > 0 OR id GLOB 'thread:*')"
            }
        };
        let select = format!(
            "SELECT id FROM conversation {rows} ORDER BY pinned DESC, active_at_ms DESC, id LIMIT ?"
        );
        // -1 is no limit.
        let limit = match filter {
            ListFilter::Mentions => -1,
            _ => i64::try_from(limit).unwrap_or(-1),
        };
        self.all(&select, [limit], |row| row.get(0))
    }

    /// Returns the number of unread replies of each parent that has any.
    pub(crate) fn unread_replies(&self) -> Result<HashMap<String, u32>> {
        // ";" is the character after ":". The parent follows the first comma.
        let select = "SELECT substr(id, instr(id, ',') + 1), sum(unread) FROM conversation
            WHERE id > 'thread:' AND id < 'thread;' AND unread > 0 GROUP BY 1";
        let sums = self.all(select, [], |row| Ok((row.get(0)?, row.get(1)?)))?;
        Ok(sums.into_iter().collect())
    }

    /// Returns the sum of the column `unread`, which triggers keep current. `save_row` must
    /// therefore update a row: `REPLACE` would count it twice.
    pub(crate) fn unread_total(&self) -> Result<u64> {
        let total = self.first("SELECT unread_total FROM account", [], |row| row.get(0))?;
        Ok(total.unwrap_or(0))
    }

    /// Returns a profile, and when it was fetched.
    pub(crate) fn profile(&self, user: &str) -> Result<Option<(v1::Profile, i64)>> {
        let select = "SELECT body, fetched_at_ms FROM profile WHERE user = ?";
        self.first(select, [user], |row| Ok((decode(row, 0)?, row.get(1)?)))
    }

    pub(crate) fn save_profile(&self, profile: &v1::Profile, fetched_at_ms: i64) -> Result<()> {
        self.execute(
            "REPLACE INTO profile VALUES (?, ?, ?)",
            params![profile.user_id, fetched_at_ms, profile.encode_to_vec()],
        )
    }
}
