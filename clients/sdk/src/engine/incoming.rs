//! Fills the queue of incoming messages, once the app has asked for it.
//!
//! Each conversation has a cursor. An event that continues it adds its message at once. All other
//! messages are read as pages, until the cursor has reached the end of the conversation's row. So
//! the queue depends on no inbox entry: it also covers large groups, and a skipped or expired inbox.
//! A message and its cursor are stored in one transaction.
//!
//! A bot uses the queue to get each message of other users until it acknowledges it. A row is the
//! conversation's record in the user's list, with its last `seq` and its unread count. A cursor has
//! three states. Without `seq`, its start is not known. With `unread` above 0, it reads backward to
//! find the first unread message. Otherwise it reads forward, and queues what follows `seq`.

use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;

use super::io::{Request, Response};
use super::render::{self, Expiry};
use super::time::Retry;
use super::{Engine, PAGE_SIZE, Purpose, unexpected};
use crate::error::{Error, Result};
use crate::model::{Delivery, TimelineItem};
use crate::store::{IncomingCursor, Store, StoredRow};

/// Unacknowledged messages at which the queue starts no further read. The rest waits in the cluster.
const QUEUED_MAX: usize = 1_000;
/// Pages in flight.
const CALLS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct IncomingQueue {
    is_started: bool,
    /// The number of unacknowledged messages.
    count: usize,
    /// The queue's number of the last message that was added.
    pub(super) last_position: u64,
    /// The conversation of the last call. Those after it go first, so that none waits for long.
    last_read: String,
    retry: Retry,
}

impl IncomingQueue {
    pub(super) fn load(store: &Store) -> Result<Self> {
        let (count, last_position) = store.incoming_extent()?;
        Ok(Self {
            is_started: store.has_incoming()?,
            count,
            last_position,
            ..Self::default()
        })
    }
}

/// The result of a request for the next message.
#[derive(Debug)]
pub(crate) enum NextIncoming {
    Message {
        position: u64,
        item: Box<TimelineItem>,
    },
    /// The next message will come after this position.
    Wait { last_position: u64 },
}

fn is_direct(id: &str) -> bool {
    id.starts_with("direct:")
}

impl Engine {
    /// Returns the first unacknowledged message after a position. The first call starts the queue.
    pub(crate) fn next_incoming(&mut self, after: u64) -> Result<NextIncoming> {
        if !std::mem::replace(&mut self.incoming.is_started, true) {
            for id in self.store.start_incoming()? {
                if let Some(row) = self.store.row(&id)? {
                    self.follow_row(&row, false)?;
                }
            }
        }

        while let Some((position, mut message)) = self.store.incoming_after(after)? {
            Expiry::new(&self.clock).apply(&mut message);
            // The message has expired in the queue, so the app never gets it.
            if message.content().is_none() {
                self.ack_incoming(position)?;
                continue;
            }
            let (sender, _) = self.stored_user(&message.sender_id)?;
            let id = format!("#{}", message.seq);
            let item = Box::new(render::item(
                id,
                message,
                sender,
                &self.user,
                Delivery::Sent,
            ));
            return Ok(NextIncoming::Message { position, item });
        }
        self.check_not_closed()?;
        let last_position = self.incoming.last_position;
        Ok(NextIncoming::Wait { last_position })
    }

    pub(crate) fn ack_incoming(&mut self, position: u64) -> Result<()> {
        if self.store.delete_incoming(position)? {
            self.incoming.count = self.incoming.count.saturating_sub(1);
        }
        Ok(())
    }

    /// Records the end of a conversation, and starts its cursor if it has none. A direct
    /// conversation that `is_new` starts at its beginning, and any other at its unread messages.
    /// Rooms and broadcasts get no cursor, so their messages never enter the queue.
    pub(super) fn follow_row(&self, row: &StoredRow, is_new: bool) -> Result<()> {
        use v1::ConversationKind::{Broadcast, Room};
        if !self.incoming.is_started || matches!(row.summary.kind(), Room | Broadcast) {
            return Ok(());
        }
        let (id, state) = (row.summary.conversation_id.as_str(), &row.state);
        let old = self.store.incoming_cursor(id)?;
        let mut cursor = old;
        // A hidden row is not in the list. The user may have left the group, but cannot leave a
        // direct one.
        if state.hidden && !is_direct(id) {
            // The messages until the user joins again are not for the user.
            (cursor.seq, cursor.last_seq, cursor.unread) = (None, 0, 0);
        } else {
            cursor.last_seq = cursor.last_seq.max(state.last_seq);
            if cursor.seq.is_none() {
                // The cursor starts at the read position only if all later entries are unread.
                // Otherwise it starts at the end, and moves back over the unread messages. For
                // example, the read position of a new member is 0, but the earlier messages are not
                // unread.
                (cursor.seq, cursor.unread) = if is_new && is_direct(id) {
                    (Some(0), 0)
                } else if state.read_seq + u64::from(state.unread) >= state.last_seq {
                    (Some(state.read_seq), 0)
                } else {
                    (Some(state.last_seq), state.unread)
                };
            }
        }

        if cursor == old {
            return Ok(());
        }
        self.store.save_incoming_cursor(id, cursor)
    }

    /// Takes a new entry of a timeline if it continues its cursor.
    pub(super) fn follow_entry(&mut self, entry: &v1::Message) -> Result<()> {
        if !self.incoming.is_started {
            return Ok(());
        }
        let id = entry.conversation_id.as_str();
        let mut cursor = self.store.incoming_cursor(id)?;
        // The first message of a direct conversation can start its cursor. All others wait for the
        // row.
        let Some(seq) = cursor
            .seq
            .or((is_direct(id) && entry.seq == 1).then_some(0))
        else {
            return Ok(());
        };
        (cursor.seq, cursor.last_seq) = (Some(seq), cursor.last_seq.max(entry.seq));
        if entry.seq == seq + 1 && cursor.unread == 0 && self.incoming.count < QUEUED_MAX {
            self.take_entry(&mut cursor, entry)?;
        }
        self.store.save_incoming_cursor(id, cursor)
    }

    /// Moves the cursor over an entry, and queues it if it is another user's message.
    fn take_entry(&mut self, cursor: &mut IncomingCursor, entry: &v1::Message) -> Result<()> {
        cursor.seq = Some(entry.seq);
        // After a restore of the cluster, cursors start again, and a `seq` can be reused.
        // So only the time excludes what the queue has had.
        if self.counts_as_unread(entry) && entry.sent_at_ms > cursor.skipped_through_ms {
            cursor.sent_at_ms = entry.sent_at_ms;
            self.incoming.last_position = self.store.add_incoming(entry)?;
            self.incoming.count += 1;
        }
        Ok(())
    }

    /// Requests a page for the conversations whose cursors are behind their ends.
    pub(super) fn advance_incoming(&mut self) -> Result<()> {
        let queue = &self.incoming;
        if !queue.is_started || queue.count >= QUEUED_MAX || !self.is_connected() {
            return Ok(());
        }
        let is_page = |purpose: &&Purpose| matches!(purpose, Purpose::Incoming(..));
        let mut calls = self.calls.values().filter(is_page).count();
        if calls >= CALLS_MAX || !queue.retry.is_due(&self.clock) {
            return Ok(());
        }

        // The search starts after the last conversation that was read, and wraps around.
        let mut behind = self.store.incoming_behind(&queue.last_read, CALLS_MAX)?;
        behind.extend(self.store.incoming_behind("", CALLS_MAX)?);
        for id in behind {
            let is_read =
                |purpose: &Purpose| matches!(purpose, Purpose::Incoming(other, _) if *other == id);
            if calls >= CALLS_MAX || self.is_waiting_for(is_read) {
                continue;
            }
            let cursor = self.store.incoming_cursor(&id)?;
            let seq = cursor.seq.unwrap_or(0);
            let request = v1::ListMessagesRequest {
                conversation_id: id.clone(),
                start: Some(match cursor.unread {
                    0 => Start::AfterSeq(seq),
                    _ => Start::BeforeSeq(seq + 1),
                }),
                page_size: PAGE_SIZE as u32,
                ..Default::default()
            };
            self.incoming.last_read.clone_from(&id);
            self.request(Purpose::Incoming(id, cursor), Request::Messages(request));
            calls += 1;
        }
        Ok(())
    }

    /// Applies a page that was requested with the cursor `before`.
    pub(super) fn incoming_fetched(
        &mut self,
        id: &str,
        before: IncomingCursor,
        result: Result<Response>,
    ) -> Result<()> {
        let mut cursor = self.store.incoming_cursor(id)?;
        // The cursor was reset during the call, so the page no longer continues it.
        if cursor.seq < before.seq || cursor.unread != before.unread {
            return Ok(());
        }
        match result {
            Ok(Response::Messages(page)) => {
                self.incoming.retry = Retry::default();
                if cursor.unread > 0 {
                    self.move_back(&mut cursor, &page);
                } else {
                    self.take_page(&mut cursor, before, page)?;
                }
            }
            other => self.page_failed(id, &mut cursor, &other.err().unwrap_or_else(unexpected)),
        }
        self.store.save_incoming_cursor(id, cursor)
    }

    /// Moves a cursor toward the first unread message, with a page that has the newest one first.
    fn move_back(&self, cursor: &mut IncomingCursor, page: &v1::ListMessagesResponse) {
        for message in &page.messages {
            cursor.seq = Some(message.seq.saturating_sub(1));
            cursor.unread -= u32::from(self.counts_as_unread(message));
            if cursor.unread == 0 {
                return;
            }
        }
        // The conversation may begin before the count is used up. The cursor then reads forward
        // from here.
        if page.next_page_token.is_empty() {
            cursor.unread = 0;
        } else {
            cursor.seq = Some(page.covered_from.saturating_sub(1));
        }
    }

    /// Queues the messages of a page, oldest first, and moves the cursor over it.
    fn take_page(
        &mut self,
        cursor: &mut IncomingCursor,
        before: IncomingCursor,
        page: v1::ListMessagesResponse,
    ) -> Result<()> {
        for profile in page.profiles {
            self.save_profile(profile)?;
        }
        for message in &page.messages {
            // Events may have moved the cursor during the call, and queued these messages.
            if Some(message.seq) > cursor.seq {
                self.take_entry(cursor, message)?;
            }
        }
        // A page covers positions that it has no message for, so the cursor moves to its end.
        if !page.next_page_token.is_empty() {
            cursor.seq = cursor.seq.max(Some(page.covered_to));
            return Ok(());
        }
        cursor.seq = cursor.seq.max(Some(page.last_seq));
        // The response replaces the end that was known before the call, but not one learned since.
        if cursor.last_seq == before.last_seq {
            cursor.last_seq = page.last_seq;
        }
        Ok(())
    }

    fn page_failed(&mut self, id: &str, cursor: &mut IncomingCursor, error: &Error) {
        // Other errors, such as a ban, say nothing about the messages.
        let is_gone = ["CONVERSATION_NOT_FOUND", "SEGMENT_LOST"].contains(&error.reason.as_str());
        if error.is_transient || !is_gone {
            tracing::debug!(%error, conversation = id, "cannot read incoming messages; will retry");
            self.incoming.retry.fail(&self.clock, &mut self.random);
            return;
        }
        // The user has left the conversation, or the cluster has lost these messages.
        tracing::warn!(%error, conversation = id, "skipped incoming messages");
        (cursor.seq, cursor.unread) = (cursor.seq.max(Some(cursor.last_seq)), 0);
    }
}
