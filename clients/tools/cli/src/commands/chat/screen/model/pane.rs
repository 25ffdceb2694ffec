//! The area of the messages: which part of the timeline is visible. It does no I/O.
//!
//! A message has several rows on the screen. The pane follows the newest message until the user scrolls
//! up. From then on it is anchored at the top row, so that new messages do not move the text. The divider
//! is the line above the first unread message.
//!
//! The SDK holds only a *window* of consecutive messages. The pane asks it to move the window with
//! an `Effect`, and gets the result through `show`. A place on the screen is a pair: the index of a
//! message in the window, and a row of that message.

use carillon_sdk::{ItemKind, TimelineItem};
use ratatui::text::Line;

use super::Effect;
use crate::commands::chat::screen::rows::{Context, MessageRows, message_rows, reply_to_seq};
use crate::commands::chat::screen::text;
use crate::commands::chat::snapshot::OpenConversation;

/// Load older messages when fewer than this number are above the screen.
const MESSAGES_AHEAD: usize = 15;
/// Maximum number of messages to load in search of the first unread one.
/// With more unread ones, the pane starts at the oldest that it has loaded.
const UNREAD_MESSAGES_MAX: usize = 300;
/// Maximum width of the column of names.
const NAME_CELLS_MAX: usize = 16;

/// The size of the message area, and the current time, for "Today".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Viewport {
    pub width: usize,
    pub height: usize,
    pub now_ms: i64,
}

/// The row at the top of the screen.
#[derive(Debug)]
struct Anchor {
    item_id: String,
    /// Selects the next message if the item leaves the timeline.
    seq: Option<u64>,
    /// Rows above the message itself, such as its day, are negative.
    row: isize,
}

/// The open conversation, and which of its messages are visible.
#[derive(Debug)]
pub struct Pane {
    user: String,
    open: OpenConversation,
    /// `None` while the newest message is at the bottom, and the pane follows new ones.
    anchor: Option<Anchor>,
    /// The divider stands before the first message of another user after this position.
    unread_after_seq: Option<u64>,
    /// Whether the pane must still move to the divider.
    seeks_divider: bool,
    /// The newest message that the user has seen.
    seen_seq: u64,
    /// Whether the window was asked to move, and has not moved yet.
    is_moving: bool,
    /// Width of the column of names. It only grows, so that the text does not jump while scrolling.
    name_cells: usize,
}

impl Pane {
    /// Returns an empty pane. With a read position, it starts at the first unread message.
    pub fn new(user: &str, unread_after_seq: Option<u64>) -> Self {
        Self {
            user: user.to_owned(),
            open: OpenConversation::default(),
            anchor: None,
            unread_after_seq,
            seeks_divider: unread_after_seq.is_some(),
            seen_seq: unread_after_seq.unwrap_or(0),
            is_moving: false,
            name_cells: text::width(user).min(NAME_CELLS_MAX),
        }
    }

    pub fn conversation(&self) -> &OpenConversation {
        &self.open
    }

    /// Takes the new content of the conversation.
    pub fn show(&mut self, open: OpenConversation) {
        let start = |open: &OpenConversation| {
            let first = open.items.first().map(|item| item.id.clone());
            (first, open.state.has_older, open.state.has_newer)
        };
        // A requested move is complete once the first item or an end of the window has changed.
        self.is_moving &= start(&open) == start(&self.open);
        for item in open
            .items
            .iter()
            .filter(|item| item.kind != ItemKind::System)
        {
            let cells = text::width(&item.sender.id).min(NAME_CELLS_MAX);
            self.name_cells = self.name_cells.max(cells);
        }
        self.open = open;
        // Messages that arrive while the user reads older ones get a divider, unless there is one.
        if self.newer() > 0 {
            self.unread_after_seq.get_or_insert(self.seen_seq);
        }
    }

    /// Adapts the position to the content and the size. Returns what the timeline must do for it.
    pub fn settle(&mut self, view: Viewport) -> Option<Effect> {
        if self.open.state.is_loading {
            return None;
        }

        if self.seeks_divider {
            // The first unread message may be before the window. Load until the window reaches the
            // read position, or the limit.
            let oldest_seq = self.open.items.first().and_then(|item| item.seq);
            if self.open.state.has_older
                && oldest_seq > self.unread_after_seq
                && self.open.items.len() < UNREAD_MESSAGES_MAX
            {
                return self.move_window(Effect::LoadOlder);
            }
            self.show_divider(view);
        }

        // Without one more row than the screen has, the newest message is visible. The pane then
        // follows new ones again.
        if let Some((index, row)) = self.anchored(view)
            && !self.fills_screen(index, row, view, 1)
        {
            self.show_latest();
        }

        // One effect at a time. The model calls this after each event, so the others follow.
        // Messages count as read only while the newest one is visible.
        if self.is_latest() && self.open.newest_seq() != self.seen_seq {
            self.seen_seq = self.open.newest_seq();
            Some(Effect::MarkRead)
        } else if self.anchor.is_none() && self.open.state.has_newer {
            self.move_window(Effect::JumpToNewest)
        } else if self.open.state.has_older && self.top(view).0 < MESSAGES_AHEAD {
            self.move_window(Effect::LoadOlder)
        } else {
            None
        }
    }

    /// Asks only once for each move. Without a connection, the SDK remembers the request and moves
    /// the window later.
    fn move_window(&mut self, effect: Effect) -> Option<Effect> {
        let was_moving = std::mem::replace(&mut self.is_moving, true);
        (!was_moving).then_some(effect)
    }

    /// Whether the pane shows the newest message of the conversation, and not only of the window.
    pub fn is_latest(&self) -> bool {
        self.anchor.is_none() && !self.open.state.has_newer
    }

    /// Returns the number of messages that have arrived while the user reads older ones.
    pub fn newer(&self) -> usize {
        if self.anchor.is_none() {
            return 0;
        }
        let items = self.open.items.iter();
        items.filter(|item| is_unread(item, self.seen_seq)).count()
    }

    /// Shows the newest messages, and follows new ones.
    pub fn show_latest(&mut self) {
        (self.anchor, self.seeks_divider) = (None, false);
    }

    pub fn remove_divider(&mut self) {
        self.unread_after_seq = None;
    }

    fn divider_index(&self) -> Option<usize> {
        let read_seq = self.unread_after_seq?;
        let mut items = self.open.items.iter();
        items.position(|item| is_unread(item, read_seq))
    }

    /// Shows the first unread message, if the unread messages do not fit on the screen.
    fn show_divider(&mut self, view: Viewport) {
        self.seeks_divider = false;
        if let Some(index) = self.divider_index()
            && index < self.top(view).0
        {
            self.anchor_at(index, 0, view);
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
            while index < self.open.items.len() {
                let rest = self.rows(index, view).len() - row;
                if left < rest {
                    row += left;
                    break;
                }
                left -= rest;
                (index, row) = (index + 1, 0);
            }
        }

        self.show_latest();
        // A scroll beyond the last message sets no anchor, so the pane follows new ones.
        if index < self.open.items.len() {
            self.anchor_at(index, row, view);
        }
    }

    /// Anchors the pane. `row` counts from the first row of the item, including its day and
    /// divider.
    fn anchor_at(&mut self, index: usize, row: usize, view: Viewport) {
        let item = &self.open.items[index];
        self.anchor = Some(Anchor {
            item_id: item.id.clone(),
            seq: item.seq,
            row: isize::try_from(row).unwrap_or(0) - self.rows(index, view).above_count(),
        });
    }

    /// Returns the visible rows, at most `height`.
    pub fn visible(&self, view: Viewport) -> Vec<Line<'static>> {
        let (first, skipped) = self.top(view);
        let mut rows = Vec::with_capacity(view.height);
        for index in first..self.open.items.len() {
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
        match self.anchored(view) {
            Some((index, row)) if self.fills_screen(index, row, view, 0) => (index, row),
            _ => self.latest_top(view),
        }
    }

    /// Like [`Self::top`], with the newest message at the bottom.
    fn latest_top(&self, view: Viewport) -> (usize, usize) {
        let mut left = view.height;
        for index in (0..self.open.items.len()).rev() {
            let rows = self.rows(index, view).len();
            if rows >= left {
                return (index, rows - left);
            }
            left -= rows;
        }
        (0, 0)
    }

    /// Returns the message and the row of the anchor.
    fn anchored(&self, view: Viewport) -> Option<(usize, usize)> {
        let anchor = self.anchor.as_ref()?;
        let items = &self.open.items;
        let index = items.iter().position(|item| item.id == anchor.item_id);
        // An unsent message has no `seq`, and `None` is less than any position. So for a vanished
        // unsent anchor this finds the first stored message.
        let index = index.or_else(|| items.iter().position(|item| item.seq > anchor.seq))?;
        let rows = self.rows(index, view);
        // The day above the message may have disappeared after older messages were loaded.
        let row = usize::try_from(anchor.row + rows.above_count()).unwrap_or(0);
        Some((index, row.min(rows.len().saturating_sub(1))))
    }

    /// Whether there are at least `height + more` rows from this one.
    fn fills_screen(&self, index: usize, row: usize, view: Viewport, more: usize) -> bool {
        let mut needed = row + view.height + more;
        for index in index..self.open.items.len() {
            let rows = self.rows(index, view).len();
            if rows >= needed {
                return true;
            }
            needed -= rows;
        }
        needed == 0
    }

    fn rows(&self, index: usize, view: Viewport) -> MessageRows {
        let items = &self.open.items;
        let item = &items[index];
        let at = |seq| items.iter().find(|item| item.seq == Some(seq));
        let context = Context {
            user: &self.user,
            previous: items[..index].last().map(AsRef::as_ref),
            answered: reply_to_seq(item).and_then(at).map(AsRef::as_ref),
            is_first_unread: self.divider_index() == Some(index),
            is_read: item.message.seq <= self.open.peer_read_seq(),
            name_cells: self.name_cells,
            width: view.width,
            now_ms: view.now_ms,
        };
        message_rows(item, &context)
    }
}

fn is_unread(item: &TimelineItem, read_seq: u64) -> bool {
    item.kind == ItemKind::Content && !item.is_own && item.seq > Some(read_seq)
}

#[cfg(test)]
mod tests;
