//! Turns snapshots into lines: remembers what is printed, and returns what is new. Pure.
//!
//! The line-based chat calls `update` after each change of the SDK's state, of which a snapshot is
//! a copy. A printed line cannot change, so an edit or a slow send becomes a further line. A
//! message gets its position, `seq`, when the cluster stores it. Unsent messages have none, and
//! come last in a timeline.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use carillon_sdk::{Delivery, ItemKind, TimelineItem};

use super::view::View;
use crate::commands::chat::snapshot::{Connection, OpenConversation, Snapshot, unread};
use crate::format;

/// Number of messages to print when a conversation is opened.
const FIRST_MESSAGES: usize = 20;
/// Maximum number of messages of a conversation whose changes are reported.
const PRINTED_MAX: usize = 1_000;
/// Time after which an unacknowledged message is reported.
const SLOW_SEND: Duration = Duration::from_secs(2);
/// Minimum time between two notices about the same other conversation.
const ELSEWHERE_INTERVAL: Duration = Duration::from_secs(5);

/// A message that is printed, but not stored yet.
struct Unsent {
    since: Instant,
    /// Whether the chat has warned that it is slow. Only then is its storage announced, too.
    is_reported: bool,
}

/// What the chat has printed.
pub struct Transcript {
    pub view: View,
    /// The previous snapshot, with which `update` compares the next one.
    pub snapshot: Snapshot,
    /// The printed text of messages, by conversation and position.
    printed: HashMap<String, BTreeMap<u64, String>>,
    /// By the ID of the item.
    unsent: HashMap<String, Unsent>,
    /// When another conversation was last reported.
    reported_at: HashMap<String, Instant>,
    /// The open conversation is printed from this position through `last_seq`.
    first_seq: u64,
    last_seq: u64,
    /// Receipts through this position are not reported.
    reported_read_seq: u64,
}

impl Transcript {
    pub fn new(view: View, snapshot: Snapshot) -> Self {
        Self {
            view,
            snapshot,
            printed: HashMap::new(),
            unsent: HashMap::new(),
            reported_at: HashMap::new(),
            first_seq: 0,
            last_seq: 0,
            reported_read_seq: 0,
        }
    }

    /// Returns the position of the oldest printed message of the open conversation.
    pub fn first_seq(&self) -> u64 {
        self.first_seq
    }

    /// Returns the number of printed messages that are not stored yet.
    pub fn unsent_count(&self) -> usize {
        self.unsent.len()
    }

    /// Returns the newest messages of a conversation that was just opened.
    /// It must precede the first `update` with this conversation: the positions and the unsent
    /// messages are those of one conversation.
    pub fn opened(&mut self, open: OpenConversation) -> Vec<String> {
        let stored = &open.items[..open.items.partition_point(|item| item.seq.is_some())];
        let newest = &stored[stored.len().saturating_sub(FIRST_MESSAGES)..];
        self.first_seq = newest.first().and_then(|item| item.seq).unwrap_or(0);
        self.last_seq = open.newest_seq();
        self.reported_read_seq = self.last_seq;
        self.unsent.clear();
        self.remember(&open.id, newest);
        let messages = newest.iter().map(|item| self.view.message(&item.message));
        let mut lines: Vec<String> = messages.collect();
        if lines.is_empty() {
            lines.push(self.view.paint.dim("no messages yet"));
        }
        self.snapshot.open = Some(open);
        lines
    }

    /// Returns messages from before the oldest printed one.
    pub fn earlier(&mut self, id: &str, items: &[Arc<TimelineItem>]) -> String {
        let Some(first_seq) = items.first().and_then(|item| item.seq) else {
            return self.view.paint.dim("there are no older messages");
        };
        self.first_seq = first_seq;
        self.remember(id, items);
        self.view.earlier(items.iter().map(|item| &item.message))
    }

    /// Returns the lines for all that has changed since the last snapshot.
    pub fn update(&mut self, snapshot: Snapshot, now: Instant) -> Vec<String> {
        let mut lines = Vec::from_iter(self.connection(&snapshot.connection));
        if let Some(open) = &snapshot.open {
            lines.extend(self.messages(open, now));
            lines.extend(self.slow_messages(now));
            lines.extend(self.notices(open));
        }
        lines.extend(self.elsewhere(&snapshot, now));
        // This comes last, because the steps above compare with the previous snapshot.
        self.snapshot = snapshot;
        lines
    }

    /// Records the printed texts, so that a later difference is reported as a change.
    fn remember(&mut self, id: &str, items: &[Arc<TimelineItem>]) {
        let printed = self.printed.entry(id.to_owned()).or_default();
        let texts = items
            .iter()
            .map(|item| (item.message.seq, format::content(&item.message)));
        printed.extend(texts);
    }

    /// Returns a line if the state of the connection has changed. A new reason for the same outage
    /// is no change.
    fn connection(&mut self, connection: &Connection) -> Option<String> {
        let paint = self.view.paint;
        Some(match (&self.snapshot.connection, connection) {
            (old, new) if old == new => return None,
            (Connection::Reconnecting { .. }, Connection::Reconnecting { .. }) => return None,
            (_, Connection::Connected { endpoint }) => {
                paint.good(&format!("✓ connected to {endpoint}"))
            }
            (_, Connection::Reconnecting { reason }) => {
                paint.warn(&format::printable(&format!("✗ {reason}; reconnecting")))
            }
            (_, Connection::Restored) => {
                // Other messages may have the printed positions now.
                self.printed.clear();
                (self.first_seq, self.last_seq, self.reported_read_seq) = (0, 0, 0);
                paint.warn("… the cluster was restored or recovered; messages above may be lost")
            }
            (_, Connection::Ended { reason }) => {
                paint.bad(&format::printable(&format!("✗ session ended: {reason}")))
            }
        })
    }

    /// Returns the new and the changed messages.
    fn messages(&mut self, open: &OpenConversation, now: Instant) -> Vec<String> {
        let paint = self.view.paint;
        let printed = self.printed.entry(open.id.clone()).or_default();
        let mut lines = Vec::new();
        let oldest_seq = open.items.first().and_then(|item| item.seq);
        // The timeline holds a limited number of messages. If its oldest one is beyond the last
        // printed one, a burst has pushed the others out.
        if open.state.has_older && oldest_seq > Some(self.last_seq + 1) {
            lines.push(paint.dim("… some messages are not shown; see them with: carillon history"));
        }

        // A printed line cannot grow, so a partial message, which a bot is still writing, waits
        // until it is finished.
        for item in open.items.iter().filter(|item| item.partial.is_none()) {
            // The caller discards a rejected message after this update, so it is printed once.
            if let Delivery::Rejected { error } = &item.delivery {
                self.unsent.remove(&item.id);
                lines.push(paint.bad(&format::printable(&format!("not sent: {error}"))));
                continue;
            }

            // An unsent message is printed at once, and not again when it is stored.
            let Some(seq) = item.seq else {
                self.unsent.entry(item.id.clone()).or_insert_with(|| {
                    lines.push(self.view.message(&item.message));
                    Unsent {
                        since: now,
                        is_reported: false,
                    }
                });
                continue;
            };

            let text = format::content(&item.message);

            // An item keeps its id when it is stored, so this finds a message that was printed
            // while it was unsent.
            if let Some(unsent) = self.unsent.remove(&item.id) {
                if unsent.is_reported {
                    lines.push(paint.good(&format!("✓ stored as message {seq}")));
                }
            } else if seq > self.last_seq {
                lines.push(self.view.message(&item.message));
            } else if printed.get(&seq).is_some_and(|old| *old != text) {
                lines.push(self.view.changed(&item.message));
            } else {
                continue;
            }
            printed.insert(seq, text);
        }

        self.last_seq = self.last_seq.max(open.newest_seq());
        while printed.len() > PRINTED_MAX {
            printed.pop_first();
        }
        lines
    }

    /// Returns one warning for the messages that have become slow since the last call.
    fn slow_messages(&mut self, now: Instant) -> Option<String> {
        let mut count = 0;
        for unsent in self.unsent.values_mut() {
            if !unsent.is_reported && unsent.since + SLOW_SEND <= now {
                unsent.is_reported = true;
                count += 1;
            }
        }
        let noun = if count == 1 { "message" } else { "messages" };
        let text = format!("… {count} {noun} not stored yet; retrying");
        (count > 0).then(|| self.view.paint.warn(&text))
    }

    /// Returns the notices about receipts, typing users and rejected changes.
    fn notices(&mut self, open: &OpenConversation) -> Vec<String> {
        let paint = self.view.paint;
        let mut lines = Vec::new();
        let newly_read = self.reported_read_seq + 1..=open.peer_read_seq();
        let is_newly_read = |item: &Arc<TimelineItem>| {
            let is_own_content = item.is_own && item.kind == ItemKind::Content;
            is_own_content && item.seq.is_some_and(|seq| newly_read.contains(&seq))
        };
        if let Some(peer) = &open.peer
            && open.items.iter().any(is_newly_read)
        {
            self.reported_read_seq = open.peer_read_seq();
            lines.push(paint.dim(&format!("✓✓ read by {}", format::printable(peer))));
        }

        let Some(old) = &self.snapshot.open else {
            return lines;
        };
        for user in &open.state.typing {
            if !old.state.typing.iter().any(|known| known.id == user.id) {
                lines.push(paint.dim(&format!("{} is typing …", format::printable(&user.id))));
            }
        }
        if let Some(error) = &open.state.error
            && open.state.error != old.state.error
        {
            lines.push(paint.bad(&format::printable(&error.message)));
        }
        lines
    }

    /// Returns the notices about new messages in other conversations.
    fn elsewhere(&mut self, snapshot: &Snapshot, now: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        for summary in &snapshot.conversations {
            let id = &summary.conversation_id;
            let has_more_unread = unread(summary) > self.snapshot.get(id).map_or(0, unread);
            let reported_at = self.reported_at.get(id);
            let is_due = reported_at.is_none_or(|at| *at + ELSEWHERE_INTERVAL <= now);
            if has_more_unread && is_due && snapshot.open_id() != Some(id) {
                self.reported_at.insert(id.clone(), now);
                lines.push(self.view.elsewhere(summary));
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::chat::snapshot::tests::{item, snapshot, summary};
    use crate::output::Paint;

    fn transcript() -> Transcript {
        let mut transcript = Transcript::new(View::new("alice", Paint::off()), snapshot());
        transcript.opened(snapshot().open.expect("open"));
        transcript
    }

    /// Returns the lines for a snapshot in which this item follows the first two.
    fn show(transcript: &mut Transcript, item: &TimelineItem, now: Instant) -> String {
        let mut snapshot = snapshot();
        let open = snapshot.open.as_mut().expect("open");
        open.items.push(Arc::new(item.clone()));
        transcript.update(snapshot, now).join("\n")
    }

    #[test]
    fn message_and_its_change_are_printed_once() {
        let (mut transcript, now) = (transcript(), Instant::now());
        let (first, edited) = (item(3, "bob", "first"), item(3, "bob", "second"));
        assert!(show(&mut transcript, &first, now).ends_with("bob  first"));
        assert_eq!(show(&mut transcript, &first, now), "");
        let change = show(&mut transcript, &edited, now);
        assert!(change.starts_with("↻ message 3 has changed"), "{change}");
        assert_eq!(show(&mut transcript, &edited, now), "");
    }

    #[test]
    fn slow_message_is_printed_once_and_reported_until_it_is_stored() {
        let (mut transcript, now) = (transcript(), Instant::now());
        let stored = item(3, "alice", "hello");
        let unsent = TimelineItem {
            seq: None,
            delivery: Delivery::Sending,
            ..stored.clone()
        };
        assert!(show(&mut transcript, &unsent, now).ends_with("alice  hello"));
        let later = now + SLOW_SEND;
        let warning = show(&mut transcript, &unsent, later);
        assert_eq!(warning, "… 1 message not stored yet; retrying");
        let confirmation = show(&mut transcript, &stored, later);
        assert_eq!(confirmation, "✓ stored as message 3");
    }

    #[test]
    fn messages_elsewhere_are_reported_with_a_limited_rate() {
        let (mut transcript, now) = (transcript(), Instant::now());
        let mut report = |unread, now| {
            let mut snapshot = snapshot();
            snapshot.conversations[1] = summary("team", "Choir", unread);
            transcript.update(snapshot, now).join("\n")
        };
        assert_eq!(report(3, now), "");
        assert!(report(4, now).starts_with("● 4 unread in Choir"));
        assert_eq!(report(5, now), "");
        assert!(report(6, now + ELSEWHERE_INTERVAL).starts_with("● 6 unread"));
    }
}
