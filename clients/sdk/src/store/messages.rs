//! The stored messages, and their spans.
//!
//! A device has only parts of a conversation. A span is a range of positions that it has completely.
//! After reading the newest page of 120 entries and jumping to 20, it may have the spans 1–45 and 71–120.
//!
//! Invariants:
//! - The spans of a conversation neither overlap nor touch.
//! - The store has each message of a span that the user can see.
//! - A message outside all spans waits for one. No window shows it at its position.
//!
//! A position is a message's `seq` in its conversation. A revision is the number of a change, such
//! as an edit. Only a message that this device has written has an item id, which names its line in
//! a timeline. A NULL body marks a hidden message.

use carillon_proto::v1;
use prost::Message as _;
use rusqlite::{Row, params};

use super::{Store, decode};
use crate::error::Result;

/// A range of `seq`, with both ends. It is empty if `from` is beyond `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl Span {
    /// The largest position of the protocol.
    pub(crate) const SEQ_MAX: u64 = (1 << 53) - 1;

    pub(crate) fn new(from: u64, to: u64) -> Self {
        Self { from, to }
    }

    pub(crate) fn contains(self, seq: u64) -> bool {
        (self.from..=self.to).contains(&seq)
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

/// What the store has at a position.
#[derive(Debug)]
pub(crate) enum Stored {
    Absent,
    /// The user cannot see this message. The mark keeps a late copy from bringing it back.
    Hidden,
    Message(Box<v1::Message>),
}

/// What the store knows about a conversation's messages as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimelineRecord {
    /// The first entry that the user can see.
    pub(crate) first_seq: u64,
    /// The user has hidden all entries through this one.
    pub(crate) hidden_through_seq: u64,
    /// The messages have all changes through this revision.
    pub(crate) revision: u64,
    /// `Account::inbox_skips` when the messages were last replaced. Only the inbox reports hidden
    /// messages, so after a further skip they must be replaced again. `None` forces that.
    /// A skip is a jump of the device over entries of the user's inbox that it never reads.
    pub(crate) inbox_skips: Option<u64>,
}

impl Store {
    pub(crate) fn timeline(&self, id: &str) -> Result<TimelineRecord> {
        let select = "SELECT first_seq, hidden_through_seq, revision, inbox_skips FROM timeline
            WHERE conversation = ?";
        let record = self.first(select, [id], |row| {
            Ok(TimelineRecord {
                first_seq: row.get(0)?,
                hidden_through_seq: row.get(1)?,
                revision: row.get(2)?,
                inbox_skips: row.get(3)?,
            })
        })?;
        Ok(record.unwrap_or(TimelineRecord {
            first_seq: 1,
            hidden_through_seq: 0,
            revision: 0,
            inbox_skips: Some(0),
        }))
    }

    pub(crate) fn save_timeline(&self, id: &str, record: TimelineRecord) -> Result<()> {
        self.execute(
            "REPLACE INTO timeline VALUES (?, ?, ?, ?, ?)",
            params![
                id,
                record.first_seq,
                record.hidden_through_seq,
                record.revision,
                record.inbox_skips
            ],
        )
    }

    /// Returns the last span that starts at or before `seq`.
    fn span_from(&self, id: &str, seq: u64) -> Result<Option<Span>> {
        let select = "SELECT from_seq, to_seq FROM span WHERE conversation = ? AND from_seq <= ?
            ORDER BY from_seq DESC LIMIT 1";
        self.first(select, params![id, seq], |row| {
            Ok(Span::new(row.get(0)?, row.get(1)?))
        })
    }

    pub(crate) fn span_at(&self, id: &str, seq: u64) -> Result<Option<Span>> {
        Ok(self.span_from(id, seq)?.filter(|span| span.contains(seq)))
    }

    pub(crate) fn newest_span(&self, id: &str) -> Result<Option<Span>> {
        self.span_from(id, Span::SEQ_MAX)
    }

    /// Adds a span, and joins it with those that it overlaps or touches.
    pub(crate) fn add_span(&self, id: &str, span: Span) -> Result<()> {
        if span.from > span.to {
            return Ok(());
        }

        // Only the spans at the two neighbouring positions can extend the range. All spans that
        // start within the joined range then also end in it, so one row replaces them.
        let before = self.span_at(id, span.from.saturating_sub(1))?;
        let from = before.map_or(span.from, |before| before.from);
        let to = (self.span_at(id, span.to + 1)?).map_or(span.to, |after| after.to);
        let delete = "DELETE FROM span WHERE conversation = ? AND from_seq BETWEEN ? AND ?";
        self.execute(delete, params![id, from, to])?;
        self.execute("INSERT INTO span VALUES (?, ?, ?)", params![id, from, to])
    }

    /// Deletes the messages through `seq`, and cuts the spans to start after it.
    pub(crate) fn delete_through(&self, id: &str, seq: u64) -> Result<()> {
        // The deletion below may remove this span as a whole, so its remainder is added again.
        let rest = self.span_at(id, seq + 1)?;
        let delete = "DELETE FROM message WHERE conversation = ? AND seq <= ?";
        self.execute(delete, params![id, seq])?;
        let delete = "DELETE FROM span WHERE conversation = ? AND from_seq <= ?";
        self.execute(delete, params![id, seq])?;
        rest.map_or(Ok(()), |rest| {
            self.add_span(id, Span::new(seq + 1, rest.to))
        })
    }

    pub(crate) fn message(&self, id: &str, seq: u64) -> Result<Stored> {
        let select = "SELECT body, body IS NULL FROM message WHERE conversation = ? AND seq = ?";
        let stored = self.first(select, params![id, seq], |row| {
            if row.get(1)? {
                Ok(Stored::Hidden)
            } else {
                Ok(Stored::Message(Box::new(decode(row, 0)?)))
            }
        })?;
        Ok(stored.unwrap_or(Stored::Absent))
    }

    /// Writes a message. An item id that is already stored stays.
    pub(crate) fn save_message(&self, message: &v1::Message, item_id: Option<&str>) -> Result<()> {
        self.execute(
            "INSERT INTO message VALUES (?1, ?2, ?3, ?4)
                ON CONFLICT DO UPDATE SET item_id = coalesce(item_id, ?3), body = ?4",
            params![
                message.conversation_id,
                message.seq,
                item_id,
                message.encode_to_vec()
            ],
        )
    }

    pub(crate) fn hide_message(&self, id: &str, seq: u64) -> Result<()> {
        let replace = "REPLACE INTO message VALUES (?, ?, NULL, NULL)";
        self.execute(replace, params![id, seq])
    }

    /// Returns the positions of the first messages in a range.
    pub(crate) fn seqs(
        &self,
        id: &str,
        range: Span,
        order: Order,
        limit: usize,
    ) -> Result<Vec<u64>> {
        let select = match order {
            Order::OldestFirst => {
                "SELECT seq FROM message WHERE conversation = ? AND seq BETWEEN ? AND ?
                    AND body NOT NULL ORDER BY seq LIMIT ?"
            }
            Order::NewestFirst => {
                "SELECT seq FROM message WHERE conversation = ? AND seq BETWEEN ? AND ?
                    AND body NOT NULL ORDER BY seq DESC LIMIT ?"
            }
        };
        let values = params![id, range.from, range.to, limit];
        self.all(select, values, |row| row.get(0))
    }

    pub(crate) fn message_with_item_id(
        &self,
        id: &str,
        seq: u64,
    ) -> Result<Option<(Option<String>, v1::Message)>> {
        let select = "SELECT item_id, body FROM message WHERE conversation = ? AND seq = ?
            AND body NOT NULL";
        self.first(select, params![id, seq], with_item_id)
    }

    /// Returns the positions of the first messages after `seq` that this device has written.
    pub(crate) fn own_seqs_after(&self, id: &str, seq: u64, limit: usize) -> Result<Vec<u64>> {
        let select = "SELECT seq FROM message WHERE conversation = ? AND seq > ?
            AND item_id NOT NULL ORDER BY seq LIMIT ?";
        self.all(select, params![id, seq, limit], |row| row.get(0))
    }

    /// Returns the next conversation that has messages, in the order of ids.
    pub(crate) fn conversation_after(&self, id: &str) -> Result<Option<String>> {
        let select = "SELECT conversation FROM message WHERE conversation > ?
            ORDER BY conversation LIMIT 1";
        self.first(select, [id], |row| row.get(0))
    }
}

fn with_item_id(row: &Row<'_>) -> rusqlite::Result<(Option<String>, v1::Message)> {
    Ok((row.get(0)?, decode(row, 1)?))
}
