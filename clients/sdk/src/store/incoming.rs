//! The queue of incoming messages, and how far it has read each conversation.
//!
//! A bot gets the messages of other users from this queue, and each stays until the bot
//! acknowledges it. A position numbers the queue, and is never reused. `seq` numbers the entries of
//! one conversation. `engine/incoming.rs` moves the cursors.

use carillon_proto::v1;
use prost::Message as _;
use rusqlite::params;

use super::{Store, decode};
use crate::error::Result;

/// How far the queue has read a conversation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct IncomingCursor {
    /// The queue has had all messages through this one. `None`: the start is not known yet.
    pub(crate) seq: Option<u64>,
    /// The last entry that is known to exist.
    pub(crate) last_seq: u64,
    /// `seq` must first move back over this number of messages of other users.
    /// A cursor starts like this if only the count of the unread messages is known, and not the
    /// first one.
    pub(crate) unread: u32,
    /// The time of the last message that the queue has had.
    pub(crate) sent_at_ms: i64,
    /// The queue had the messages through this time before the cluster was restored. A restore can
    /// reuse a `seq`, so only the time keeps them from coming twice.
    pub(crate) skipped_through_ms: i64,
}

impl Store {
    /// Whether the app has ever asked for incoming messages.
    pub(crate) fn has_incoming(&self) -> Result<bool> {
        let value = self.first("SELECT has_incoming FROM account", [], |row| row.get(0))?;
        Ok(value.unwrap_or(false))
    }

    /// Records that the app has asked for incoming messages. Returns the ids of all stored
    /// conversations.
    pub(crate) fn start_incoming(&self) -> Result<Vec<String>> {
        self.execute("UPDATE account SET has_incoming = 1", [])?;
        self.all("SELECT id FROM conversation", [], |row| row.get(0))
    }

    /// Returns the number of messages in the queue, and the last position that it ever had.
    pub(crate) fn incoming_extent(&self) -> Result<(usize, u64)> {
        // SQLite keeps the highest `AUTOINCREMENT` value in `sqlite_sequence`, also after
        // deletions.
        let select = "SELECT (SELECT count(*) FROM incoming),
            coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'incoming'), 0)";
        let extent = self.first(select, [], |row| Ok((row.get(0)?, row.get(1)?)))?;
        Ok(extent.unwrap_or_default())
    }

    /// Adds a message at the end of the queue. Returns its position.
    pub(crate) fn add_incoming(&self, message: &v1::Message) -> Result<u64> {
        let insert = "INSERT INTO incoming (body) VALUES (?)";
        self.execute(insert, params![message.encode_to_vec()])?;
        Ok(self.database()?.last_insert_rowid().cast_unsigned())
    }

    pub(crate) fn incoming_after(&self, position: u64) -> Result<Option<(u64, v1::Message)>> {
        let select = "SELECT position, body FROM incoming WHERE position > ?
            ORDER BY position LIMIT 1";
        self.first(select, [position], |row| Ok((row.get(0)?, decode(row, 1)?)))
    }

    /// Deletes a message of the queue. Returns whether it was there.
    pub(crate) fn delete_incoming(&self, position: u64) -> Result<bool> {
        self.execute("DELETE FROM incoming WHERE position = ?", [position])?;
        Ok(self.database()?.changes() > 0)
    }

    pub(crate) fn incoming_cursor(&self, id: &str) -> Result<IncomingCursor> {
        let select = "SELECT seq, last_seq, unread, sent_at_ms, skipped_through_ms
            FROM incoming_cursor WHERE conversation = ?";
        let cursor = self.first(select, [id], |row| {
            Ok(IncomingCursor {
                seq: row.get(0)?,
                last_seq: row.get(1)?,
                unread: row.get(2)?,
                sent_at_ms: row.get(3)?,
                skipped_through_ms: row.get(4)?,
            })
        })?;
        Ok(cursor.unwrap_or_default())
    }

    pub(crate) fn save_incoming_cursor(&self, id: &str, cursor: IncomingCursor) -> Result<()> {
        self.execute(
            // The values must be in the order of the table's columns.
            "REPLACE INTO incoming_cursor VALUES (?, ?, ?, ?, ?, ?)",
            params![
                id,
                cursor.seq,
                cursor.last_seq,
                cursor.unread,
                cursor.sent_at_ms,
                cursor.skipped_through_ms
            ],
        )
    }

    /// Returns the first conversations after `id` of which the queue may lack messages. A cursor
    /// without a `seq` counts only if it has `unread`, because no comparison with NULL is true.
    pub(crate) fn incoming_behind(&self, id: &str, limit: usize) -> Result<Vec<String>> {
        // The condition must match that of the partial index, which has only the cursors that are
        // behind.
        let select = "SELECT conversation FROM incoming_cursor INDEXED BY incoming_behind
            WHERE (seq < last_seq OR unread > 0) AND conversation > ?
            ORDER BY conversation LIMIT ?";
        self.all(select, params![id, limit], |row| row.get(0))
    }
}
