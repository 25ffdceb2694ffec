//! Shares the indexer among senders.
//!
//! Searches find a message only when the cycle that read it has been committed. So a cycle indexes a
//! limited amount of text of each sender, and defers the rest to later cycles. One user's burst of
//! long texts then delays the messages of others by one share, and not by the whole burst.
//!
//! A *cycle* is one turn of the indexer: it reads the new messages and commits them. A sender's
//! *share* is the text that one cycle indexes for them. The backlog is only in memory. So the
//! *watermark*, the stored time from which the indexer reads after a restart, must stay before each
//! deferred message.

use std::collections::{HashMap, VecDeque};
use std::time::Instant;

use carillon_core::{ConversationId, Seq, SlotRange, TimestampMs, UserId};

/// Size of the text that a cycle indexes for each sender, in bytes. That takes about 0.15 s, at the
/// speed of the index in docs/internals/measured-operations.md.
const SHARE_BYTES: usize = 512 << 10;
/// Maximum number of deferred messages, which bounds the memory. Further ones are indexed at once.
const DEFERRED_MAX: usize = 100_000;

/// A message that a later cycle indexes. That cycle reads the message again, so it cannot undo an
/// edit or a deletion that was indexed in the meantime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeferredMessage {
    pub conversation: ConversationId,
    pub seq: Seq,
    pub text_bytes: usize,
    /// The time of the entry that stored or changed it. The watermark must not pass this time.
    pub stored_at: TimestampMs,
    pub deferred_at: Instant,
}

/// The deferred messages of each sender, and how much of their share the current cycle has used.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// No queue is empty.
    queues: HashMap<UserId, VecDeque<DeferredMessage>>,
    /// The number of messages in all queues.
    len: usize,
    used_bytes: HashMap<UserId, usize>,
}

impl Backlog {
    /// Renews all shares, and returns the oldest deferred messages that fit into them.
    /// A sender whose queue remains has used the whole share, so their new messages wait, too.
    /// The returned messages no longer count in [`Self::earliest_stored_at`].
    pub fn begin_cycle(&mut self) -> Vec<DeferredMessage> {
        self.used_bytes = HashMap::new();
        let mut due = Vec::new();
        self.queues.retain(|sender, queue| {
            let used_bytes = self.used_bytes.entry(sender.clone()).or_default();
            while *used_bytes < SHARE_BYTES
                && let Some(message) = queue.pop_front()
            {
                *used_bytes += message.text_bytes;
                due.push(message);
            }
            !queue.is_empty()
        });
        self.len -= due.len();
        due
    }

    /// Charges text to its sender's share. Returns false if the message must be deferred.
    pub fn admit(&mut self, sender: &UserId, text_bytes: usize) -> bool {
        let used_bytes = self.used_bytes.entry(sender.clone()).or_default();
        // Test before charging, so that a message larger than the share is indexed, too.
        let has_room = *used_bytes < SHARE_BYTES;
        *used_bytes += text_bytes;
        has_room || self.len >= DEFERRED_MAX
    }

    /// Queues a message that [`Self::admit`] has not admitted.
    pub fn defer(&mut self, sender: &UserId, message: DeferredMessage) {
        let queue = self.queues.entry(sender.clone()).or_default();
        queue.push_back(message);
        self.len += 1;
    }

    /// The earliest `stored_at` of the deferred messages in these slots.
    pub fn earliest_stored_at(&self, slots: SlotRange) -> Option<TimestampMs> {
        let all = self.queues.values().flatten();
        let inside = all.filter(|message| slots.contains(message.conversation.slot()));
        inside.map(|message| message.stored_at).min()
    }

    /// Since when the oldest deferred message waits.
    pub fn waits_since(&self) -> Option<Instant> {
        let oldest = self.queues.values().filter_map(VecDeque::front);
        oldest.map(|message| message.deferred_at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG_BYTES: usize = SHARE_BYTES / 8;

    /// Offers a message as the indexer does. Returns whether the current cycle indexes it.
    fn offer(backlog: &mut Backlog, sender: &str, seq: u64, text_bytes: usize) -> bool {
        let sender: UserId = sender.parse().unwrap();
        let is_admitted = backlog.admit(&sender, text_bytes);
        if !is_admitted {
            let message = DeferredMessage {
                conversation: "team".parse().unwrap(),
                seq: Seq(seq),
                text_bytes,
                stored_at: TimestampMs(seq as i64),
                deferred_at: Instant::now(),
            };
            backlog.defer(&sender, message);
        }
        is_admitted
    }

    #[test]
    fn burst_is_spread_over_cycles_and_defers_nobody_else() {
        let mut backlog = Backlog::default();
        let mut indexed: Vec<u64> = (1..=100)
            .filter(|seq| offer(&mut backlog, "eve", *seq, LONG_BYTES))
            .collect();
        assert_eq!(indexed.len(), 8);
        while backlog.waits_since().is_some() {
            let next = TimestampMs(indexed.len() as i64 + 1);
            assert_eq!(backlog.earliest_stored_at(SlotRange::ALL), Some(next));
            let due = backlog.begin_cycle();
            assert!((1..=8).contains(&due.len()));
            indexed.extend(due.iter().map(|message| message.seq.0));
            assert!(offer(&mut backlog, "bob", 200, LONG_BYTES));
        }
        assert_eq!(indexed, (1..=100).collect::<Vec<_>>());
        assert_eq!(backlog.earliest_stored_at(SlotRange::ALL), None);
    }

    #[test]
    fn full_backlog_defers_nothing() {
        let mut backlog = Backlog::default();
        assert!(offer(&mut backlog, "eve", 0, SHARE_BYTES));
        assert!((0..DEFERRED_MAX).all(|seq| !offer(&mut backlog, "eve", seq as u64, 1)));
        assert!(offer(&mut backlog, "eve", 0, 1));
    }
}
