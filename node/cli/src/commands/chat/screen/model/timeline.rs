//! The messages of the open conversation, and which of them are visible.
//!
//! Pure. Invariants: messages are ordered by `seq`, and each one exists once. While the user reads
//! older messages (`Position::At`), new ones do not move them.

use std::collections::{BTreeMap, VecDeque};

use ratatui::text::Line;

use crate::commands::chat::screen::message::{Delivery, Kind, Message};
use crate::commands::chat::screen::rows::{Context, MessageRows, message_rows};
use crate::commands::chat::screen::text;

/// Maximum number of messages in memory. Older ones are loaded again when the user scrolls up.
pub const MESSAGES_MAX: usize = 1_000;
/// First number for outgoing messages. They come after all stored ones.
const FIRST_OUTGOING_SEQ: u64 = 1 << 62;
/// Load older messages when fewer than this number are above the screen.
const MESSAGES_AHEAD: usize = 15;
/// Maximum width of the column of names.
const NAME_CELLS_MAX: usize = 16;

/// The size of the message area, and the current time, for "Today".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Viewport {
    pub width: usize,
    pub height: usize,
    pub now_ms: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    /// The newest message is at the bottom, and the view follows new ones.
    Latest,
    /// This row of this message is at the top. Rows above the message itself, such as its day, are
    /// negative.
    At { seq: u64, row: isize },
}

/// The messages of the open conversation, and which of them are visible.
#[derive(Debug)]
pub struct Timeline {
    user: String,
    messages: VecDeque<Message>,
    /// Changed messages that are not loaded, at most `MESSAGES_MAX`. A change can arrive before an
    /// older copy of its message.
    early: BTreeMap<u64, Message>,
    position: Position,
    /// The first message that was unread when the conversation was opened.
    first_unread_seq: Option<u64>,
    /// Number of messages that arrived while the user was reading older ones.
    newer: usize,
    /// The other user has read everything through this number. 0: nothing, or a group.
    peer_read_seq: u64,
    /// The first and the last loaded entry, including hidden ones.
    oldest_seq: u64,
    newest_seq: u64,
    /// Whether there are no older entries.
    is_complete: bool,
    /// Whether the newest messages were dropped to keep the limit.
    lacks_newest: bool,
    next_outgoing_seq: u64,
    name_cells: usize,
}

impl Timeline {
    pub fn new(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            messages: VecDeque::new(),
            early: BTreeMap::new(),
            position: Position::Latest,
            first_unread_seq: None,
            newer: 0,
            peer_read_seq: 0,
            oldest_seq: 0,
            newest_seq: 0,
            is_complete: false,
            lacks_newest: false,
            next_outgoing_seq: FIRST_OUTGOING_SEQ,
            name_cells: text::width(user).min(NAME_CELLS_MAX),
        }
    }

    /// Adds a stored message, or replaces an older version. Returns true if it is new.
    pub fn insert(&mut self, message: Message) -> bool {
        let seq = message.seq;
        let early = self.early.remove(&seq);
        let message = early
            .filter(|it| it.revision > message.revision)
            .unwrap_or(message);
        if self.lacks_newest && seq > self.newest_seq {
            self.count_newer(&message);
            return true;
        }
        self.take_outgoing(&message.client_message_id);
        self.extend_to(seq);
        let index = self.messages.partition_point(|it| it.seq < seq);
        if let Some(present) = self.messages.get_mut(index)
            && present.seq == seq
        {
            if present.revision == 0 || present.revision < message.revision {
                *present = message;
            }
            return false;
        }
        let is_newest = self.stored().next_back().is_none_or(|last| last.seq < seq);
        if is_newest {
            self.count_newer(&message);
        }
        self.widen_names(&message);
        self.messages.insert(index, message);
        self.trim();
        true
    }

    fn count_newer(&mut self, message: &Message) {
        if self.position != Position::Latest && message.sender != self.user {
            self.newer += 1;
            self.first_unread_seq.get_or_insert(message.seq);
        }
    }

    /// Records that all entries through this one are known, although some are not shown.
    pub fn extend_to(&mut self, seq: u64) {
        self.newest_seq = self.newest_seq.max(seq);
        if self.oldest_seq == 0 || seq < self.oldest_seq {
            self.oldest_seq = seq;
        }
    }

    /// Replaces a message, unless the known copy is newer. Does not show a message that is not
    /// loaded.
    pub fn replace(&mut self, message: Message) {
        let index = self.messages.partition_point(|it| it.seq < message.seq);
        let loaded = self
            .messages
            .get_mut(index)
            .filter(|it| it.seq == message.seq);
        match loaded.or(self.early.get_mut(&message.seq)) {
            Some(known) if known.revision > message.revision => {}
            Some(known) => *known = message,
            None => {
                self.early.insert(message.seq, message);
                if self.early.len() > MESSAGES_MAX {
                    self.early.pop_first();
                }
            }
        }
    }

    pub fn remove(&mut self, seq: u64) {
        self.messages.retain(|message| message.seq != seq);
    }

    pub fn get(&self, seq: u64) -> Option<&Message> {
        let index = self.messages.partition_point(|it| it.seq < seq);
        self.messages.get(index).filter(|it| it.seq == seq)
    }

    pub fn has_all(&self) -> bool {
        self.is_complete || self.oldest_seq == 1
    }

    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    fn stored(&self) -> impl DoubleEndedIterator<Item = &Message> {
        let stored = self.messages.iter();
        stored.filter(|message| message.seq < FIRST_OUTGOING_SEQ)
    }

    /// Returns the newest message that can be changed: of this user only, or of any user.
    pub fn last_message(&self, is_own: bool) -> Option<&Message> {
        self.stored()
            .rev()
            .find(|message| message.kind == Kind::User && (!is_own || message.sender == self.user))
    }

    pub fn send(&mut self, client_message_id: &str, body: &str, now_ms: i64) {
        self.messages.push_back(Message {
            seq: self.next_outgoing_seq,
            client_message_id: client_message_id.to_owned(),
            sender: self.user.clone(),
            sent_at_ms: now_ms,
            text: text::safe(body),
            kind: Kind::User,
            revision: 0,
            is_edited: false,
            is_pinned: false,
            reactions: Vec::new(),
            reply_to: 0,
            delivery: Delivery::Sending,
        });
        self.next_outgoing_seq += 1;
        self.first_unread_seq = None;
        self.trim();
    }

    /// Gives an outgoing message its number. Its own copy may have arrived earlier.
    pub fn acknowledge(&mut self, client_message_id: &str, seq: u64, sent_at_ms: i64) {
        if let Some(message) = self.take_outgoing(client_message_id) {
            self.insert(Message {
                seq,
                sent_at_ms,
                delivery: Delivery::Stored,
                ..message
            });
        }
    }

    pub fn fail(&mut self, client_message_id: &str, reason: &str) {
        let outgoing = self.messages.iter_mut().rev();
        let mut outgoing = outgoing.take_while(|message| message.seq >= FIRST_OUTGOING_SEQ);
        if let Some(message) = outgoing.find(|it| it.client_message_id == client_message_id) {
            message.delivery = Delivery::Failed(text::safe(reason));
        }
    }

    fn take_outgoing(&mut self, client_message_id: &str) -> Option<Message> {
        let first = self
            .messages
            .partition_point(|it| it.seq < FIRST_OUTGOING_SEQ);
        let mut outgoing = self.messages.range(first..);
        let index = outgoing.position(|it| it.client_message_id == client_message_id)?;
        self.messages.remove(first + index)
    }

    pub fn peer_has_read(&mut self, seq: u64) {
        self.peer_read_seq = self.peer_read_seq.max(seq);
    }

    /// Marks the first unread message, after the user's read position.
    pub fn mark_unread_after(&mut self, read_seq: u64) {
        let unread = self.messages.iter().find(|message| {
            message.seq > read_seq && message.kind == Kind::User && message.sender != self.user
        });
        self.first_unread_seq = unread.map(|message| message.seq);
    }

    fn widen_names(&mut self, message: &Message) {
        if message.kind != Kind::System {
            let cells = text::width(&message.sender).min(NAME_CELLS_MAX);
            self.name_cells = self.name_cells.max(cells);
        }
    }

    /// Keeps the limit: drops the messages that are farthest from the visible ones.
    fn trim(&mut self) {
        while self.messages.len() > MESSAGES_MAX {
            if self.position == Position::Latest {
                self.messages.pop_front();
                self.oldest_seq = self.messages.front().map_or(0, |message| message.seq);
                self.is_complete = false;
            } else {
                let last_stored = self
                    .messages
                    .partition_point(|it| it.seq < FIRST_OUTGOING_SEQ);
                self.messages.remove(last_stored.saturating_sub(1));
                let newest_seq = self.stored().next_back().map(|it| it.seq);
                self.newest_seq = newest_seq.unwrap_or(0);
                self.lacks_newest = true;
            }
        }
    }

    /// Returns the last entry that the user has seen; `None` while the user reads older ones.
    pub fn seen_seq(&self) -> Option<u64> {
        (self.is_latest() && self.newest_seq > 0).then_some(self.newest_seq)
    }

    pub fn oldest_seq(&self) -> u64 {
        self.oldest_seq
    }

    pub fn newest_seq(&self) -> u64 {
        self.newest_seq
    }

    pub fn is_latest(&self) -> bool {
        self.position == Position::Latest && !self.lacks_newest
    }

    /// Returns the number of new messages below the visible ones.
    pub fn newer(&self) -> usize {
        self.newer
    }

    /// Whether to load older messages before the user scrolls to them.
    pub fn wants_older(&self, view: Viewport) -> bool {
        !self.is_complete && self.oldest_seq > 1 && self.top(view).0 < MESSAGES_AHEAD
    }

    /// Records that the oldest loaded message is the first of the conversation.
    pub fn complete(&mut self) {
        self.is_complete = true;
    }

    /// Whether the newest messages should be visible, but must be loaded first.
    pub fn wants_newest(&self) -> bool {
        self.position == Position::Latest && self.lacks_newest
    }

    /// Drops all stored messages before the newest ones are loaded again.
    pub fn clear_stored(&mut self) {
        self.messages
            .retain(|message| message.seq >= FIRST_OUTGOING_SEQ);
        self.early.clear();
        (self.oldest_seq, self.newest_seq) = (0, 0);
        (self.is_complete, self.lacks_newest) = (false, false);
        self.show_latest();
    }

    /// Shows the newest messages, and follows new ones.
    pub fn show_latest(&mut self) {
        self.position = Position::Latest;
        self.newer = 0;
    }

    /// Shows the first unread message, if the unread messages do not fit on the screen.
    pub fn show_first_unread(&mut self, view: Viewport) {
        let Some(seq) = self.first_unread_seq else {
            return;
        };
        let index = self.messages.partition_point(|it| it.seq < seq);
        if index < self.top(view).0 {
            let row = -self.rows(index, view).above_count();
            self.position = Position::At { seq, row };
            let below = self.messages.range(index..);
            self.newer = below.filter(|message| message.sender != self.user).count();
        }
    }

    /// Scrolls by this number of rows; up if negative.
    pub fn scroll(&mut self, rows: isize, view: Viewport) {
        let (mut index, mut row) = self.top(view);
        let mut left = rows.unsigned_abs();
        if rows < 0 {
            while left > row && index > 0 {
                left -= row;
                index -= 1;
                row = self.rows(index, view).len();
            }
            row = row.saturating_sub(left);
        } else {
            while index < self.messages.len() {
                let rest = self.rows(index, view).len() - row;
                if left < rest {
                    row += left;
                    break;
                }
                left -= rest;
                (index, row) = (index + 1, 0);
            }
        }
        let Some(message) = self.messages.get(index) else {
            self.show_latest();
            return;
        };
        let above = self.rows(index, view).above_count();
        self.position = Position::At {
            seq: message.seq,
            row: isize::try_from(row).unwrap_or(0) - above,
        };
        self.settle(view);
    }

    /// Follows new messages again after the user has scrolled to the newest one.
    pub fn settle(&mut self, view: Viewport) {
        if let Some((index, row)) = self.anchor(view)
            && !self.fills_screen(index, row, view, 1)
        {
            self.show_latest();
        }
    }

    /// Returns the visible rows, at most `height`.
    pub fn visible(&self, view: Viewport) -> Vec<Line<'static>> {
        let (first, skipped) = self.top(view);
        let mut rows = Vec::with_capacity(view.height);
        for index in first..self.messages.len() {
            rows.extend(self.rows(index, view).into_lines());
            if rows.len() >= skipped + view.height {
                break;
            }
        }
        rows.drain(..skipped.min(rows.len()));
        rows.truncate(view.height);
        rows
    }

    /// Returns the first visible message, and how many of its rows are above the screen.
    fn top(&self, view: Viewport) -> (usize, usize) {
        match self.anchor(view) {
            Some((index, row)) if self.fills_screen(index, row, view, 0) => (index, row),
            _ => self.latest_top(view),
        }
    }

    fn latest_top(&self, view: Viewport) -> (usize, usize) {
        let mut left = view.height;
        for index in (0..self.messages.len()).rev() {
            let rows = self.rows(index, view).len();
            if rows >= left {
                return (index, rows - left);
            }
            left -= rows;
        }
        (0, 0)
    }

    fn anchor(&self, view: Viewport) -> Option<(usize, usize)> {
        let Position::At { seq, row } = self.position else {
            return None;
        };
        let index = self.messages.partition_point(|it| it.seq < seq);
        self.messages.get(index)?;
        let rows = self.rows(index, view);
        // The day above the message may have disappeared after older messages were loaded.
        let row = usize::try_from(row + rows.above_count()).unwrap_or(0);
        Some((index, row.min(rows.len().saturating_sub(1))))
    }

    /// Whether there are at least `height + more` rows from this one.
    fn fills_screen(&self, index: usize, row: usize, view: Viewport, more: usize) -> bool {
        let mut needed = row + view.height + more;
        for index in index..self.messages.len() {
            let rows = self.rows(index, view).len();
            if rows >= needed {
                return true;
            }
            needed -= rows;
        }
        needed == 0
    }

    fn rows(&self, index: usize, view: Viewport) -> MessageRows {
        let message = &self.messages[index];
        let context = Context {
            user: &self.user,
            previous: index.checked_sub(1).and_then(|it| self.messages.get(it)),
            answered: self.get(message.reply_to),
            is_first_unread: self.first_unread_seq == Some(message.seq),
            is_read: message.seq <= self.peer_read_seq,
            name_cells: self.name_cells,
            width: view.width,
            now_ms: view.now_ms,
        };
        message_rows(message, &context)
    }
}

#[cfg(test)]
mod tests;
