//! Checks that each acknowledged message reaches each member once and in order, and measures when.
//!
//! The ledger remembers a message only until it is acknowledged and all members have it. Latencies
//! and throughput belong to their times as in [`crate::load::meter`].

use std::collections::HashMap;

use crate::devices::plan::Stamp;
use crate::load::fleet::Reasons;
use crate::load::meter::{Latencies, Nanos};

/// Maximum number of messages in flight. Further ones are not sent.
const PENDING_MAX: usize = 1_000_000;

/// What a device has of one conversation.
#[derive(Debug, Default)]
pub struct Membership {
    pub conversation: usize,
    pub is_open: bool,
    /// The last message that has arrived in the inbox, and the last one that is marked as read.
    pub delivered_seq: u64,
    pub read_seq: u64,
    /// The pending messages that have arrived live, but not yet in the inbox.
    live_seqs: Vec<u64>,
}

impl Membership {
    pub fn new(conversation: usize, is_open: bool) -> Self {
        Self {
            conversation,
            is_open,
            ..Self::default()
        }
    }

    /// Returns the last message that the device shows.
    pub fn shown_seq(&self) -> u64 {
        self.live_seqs
            .iter()
            .copied()
            .fold(self.delivered_seq, u64::max)
    }
}

/// A message in flight.
#[derive(Debug)]
struct Pending {
    conversation: usize,
    is_acked: bool,
    /// The number of members that do not have it yet.
    awaited: u64,
    /// Its position in the conversation, from the first arrival.
    seq: Option<u64>,
}

/// A part of a measurement.
#[derive(Debug)]
pub struct Window {
    /// The acknowledgements that arrived in the window.
    pub acks_within: u64,
    /// The latencies of the sends that were scheduled in the window.
    pub ack: Latencies,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            acks_within: 0,
            ack: Latencies::with_digits(2),
        }
    }
}

/// The measurements between two times. Errors and missing messages also count outside of them.
#[derive(Debug, Default)]
pub struct Measurement {
    from: Nanos,
    to: Nanos,
    window_ns: Nanos,
    pub windows: Vec<Window>,
    pub ack: Latencies,
    /// The first arrival at members who have the conversation open.
    pub open: Latencies,
    /// The inbox entry at members who wait for it. A node may buffer it for those with a live message.
    pub inbox: Latencies,
    /// The time by which the load generator is behind its schedule.
    pub generator_lag: Latencies,
    /// The time from the loss of a connection until the device has caught up.
    pub connect: Latencies,
    pub rejected: Reasons,
    /// Failed attempts to connect.
    pub not_connected: Reasons,
    pub errors: Reasons,
    /// The number of arrivals of acknowledged messages that did not happen.
    pub missing: u64,
}

impl Measurement {
    fn has(&self, at: Nanos) -> bool {
        self.from <= at && at < self.to
    }

    fn window(&mut self, at: Nanos) -> Option<&mut Window> {
        if !self.has(at) {
            return None;
        }
        let index = ((at - self.from) / self.window_ns) as usize;
        if index >= self.windows.len() {
            self.windows.resize_with(index + 1, Window::default);
        }
        self.windows.get_mut(index)
    }
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// The messages in flight. The key is the scheduled time, `due`, which identifies a message.
    pending: HashMap<Nanos, Pending>,
    /// For each conversation, how many arrivals may still come of messages that are not pending. A
    /// send that has failed can be stored all the same.
    uncertain: HashMap<usize, u64>,
    /// The number of answers and arrivals so far.
    progress: u64,
    pub measurement: Measurement,
}

impl Ledger {
    /// Starts a measurement.
    pub fn begin(&mut self, from: Nanos, to: Nanos, window_ns: Nanos) {
        let measurement = &mut self.measurement;
        (measurement.from, measurement.to, measurement.window_ns) = (from, to, window_ns);
    }

    /// Ends the measurement. What is still in flight counts as missing, or as an error.
    pub fn finish(&mut self) -> Measurement {
        let mut measurement = std::mem::take(&mut self.measurement);
        for (_, pending) in self.pending.drain() {
            *self.uncertain.entry(pending.conversation).or_default() += pending.awaited;
            if pending.is_acked {
                measurement.missing += pending.awaited;
            } else {
                measurement.errors.add("send without a response", 1);
            }
        }
        measurement
    }

    /// Returns a number that grows with each answer and arrival, or `None` if none is awaited.
    pub fn progress(&self) -> Option<u64> {
        (!self.pending.is_empty()).then_some(self.progress)
    }

    pub fn error(&mut self, reason: &str) {
        self.measurement.errors.add(reason, 1);
    }

    /// Records how late the load generator starts the send that was scheduled for `due`.
    pub fn reached(&mut self, due: Nanos, now: Nanos) {
        if self.measurement.has(due) {
            self.measurement.generator_lag.record(due, now);
        }
    }

    /// Notes a message for `members` members. Returns whether it may be sent.
    pub fn offer(&mut self, stamp: Stamp, members: usize) -> bool {
        if self.pending.len() >= PENDING_MAX {
            self.rejected(stamp.due, "not sent: too many messages in flight");
            return false;
        }
        let pending = Pending {
            conversation: stamp.conversation,
            is_acked: false,
            awaited: members as u64,
            seq: None,
        };
        self.pending.insert(stamp.due, pending);
        true
    }

    pub fn acked(&mut self, due: Nanos, now: Nanos) {
        let Some(pending) = self.pending.get_mut(&due) else {
            return;
        };
        self.progress += 1;
        pending.is_acked = true;
        if pending.awaited == 0 {
            self.pending.remove(&due);
        }

        if let Some(window) = self.measurement.window(now) {
            window.acks_within += 1;
        }
        if let Some(window) = self.measurement.window(due) {
            window.ack.record(due, now);
            self.measurement.ack.record(due, now);
        }
    }

    pub fn rejected(&mut self, due: Nanos, reason: &str) {
        self.progress += 1;
        if let Some(pending) = self.pending.remove(&due) {
            *self.uncertain.entry(pending.conversation).or_default() += pending.awaited;
        }
        if self.measurement.has(due) {
            self.measurement.rejected.add(reason, 1);
        }
    }

    /// Notes a live message. These may be missing, or come after the inbox entry.
    pub fn shown(&mut self, member: &mut Membership, due: Nanos, seq: u64, now: Nanos) {
        let is_new = seq > member.delivered_seq && !member.live_seqs.contains(&seq);
        if is_new && self.pending.contains_key(&due) {
            member.live_seqs.push(seq);
            if self.measurement.has(due) {
                self.measurement.open.record(due, now);
            }
        }
    }

    /// Notes a message in a member's inbox.
    pub fn delivered(&mut self, member: &mut Membership, due: Nanos, seq: u64, now: Nanos) {
        self.progress += 1;
        if seq <= member.delivered_seq {
            return self.error("message arrived twice or out of order");
        }
        member.delivered_seq = seq;
        let was_shown = member.live_seqs.contains(&seq);
        member.live_seqs.retain(|live| *live > seq);

        // A message that is not pending is a duplicate, unless an uncertain send explains it.
        let Some(pending) = self.pending.get_mut(&due) else {
            match self.uncertain.get_mut(&member.conversation) {
                Some(uncertain) if *uncertain > 0 => *uncertain -= 1,
                _ => self.error("message was stored twice"),
            }
            return;
        };
        if *pending.seq.get_or_insert(seq) != seq {
            return self.error("message was stored twice");
        }
        pending.awaited = pending.awaited.saturating_sub(1);
        if pending.awaited == 0 && pending.is_acked {
            self.pending.remove(&due);
        }

        if self.measurement.has(due) && !was_shown {
            self.measurement.inbox.record(due, now);
            if member.is_open {
                self.measurement.open.record(due, now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Nanos = 1_000_000;

    /// Returns a ledger with acknowledged messages that were due at 1 ms, 2 ms and so on, and the two
    /// members of their conversation. The first member has it open.
    fn with_messages(messages: u64) -> (Ledger, Membership, Membership) {
        let mut ledger = Ledger::default();
        ledger.begin(0, 100 * MS, 10 * MS);
        for due in (1..=messages).map(|number| number * MS) {
            assert!(ledger.offer(
                Stamp {
                    conversation: 0,
                    due
                },
                2
            ));
            ledger.acked(due, 15 * MS);
        }
        (ledger, Membership::new(0, true), Membership::new(0, false))
    }

    #[test]
    fn open_latency_is_the_first_arrival_of_each_message() {
        let (mut ledger, mut open, mut other) = with_messages(2);
        // The live copy of the first message is missing.
        ledger.shown(&mut open, 2 * MS, 2, 4 * MS);
        for member in [&mut open, &mut other] {
            ledger.delivered(member, MS, 1, 51 * MS);
            ledger.delivered(member, 2 * MS, 2, 52 * MS);
        }
        assert_eq!(ledger.progress(), None);
        let measurement = ledger.finish();
        let open = measurement.open.quantiles();
        assert_eq!(
            (open.count, open.p50_ms.round(), open.max_ms.round()),
            (2, 2.0, 50.0)
        );
        assert_eq!(measurement.inbox.quantiles().count, 3);
        assert_eq!((measurement.missing, measurement.errors.total()), (0, 0));
        let [first, second] = &measurement.windows[..] else {
            panic!("not two windows")
        };
        assert_eq!(
            (
                first.ack.quantiles().count,
                first.acks_within,
                second.acks_within
            ),
            (2, 0, 2)
        );
    }

    #[test]
    fn each_wrong_arrival_is_reported() {
        // The arrivals at one member as (message, seq), and the missing ones and errors.
        type Arrivals = &'static [(u64, u64)];
        let cases: [(Arrivals, u64, u64); 5] = [
            (&[(1, 1), (2, 2)], 0, 0),
            (&[(2, 2)], 1, 0),
            (&[(1, 1), (1, 1)], 1, 1),
            (&[(2, 2), (1, 1)], 1, 1),
            (&[(1, 1), (2, 2), (2, 3)], 0, 1),
        ];
        for (arrivals, missing, errors) in cases {
            let (mut ledger, mut one, mut other) = with_messages(2);
            ledger.delivered(&mut other, MS, 1, 20 * MS);
            ledger.delivered(&mut other, 2 * MS, 2, 20 * MS);
            for (message, seq) in arrivals {
                ledger.delivered(&mut one, message * MS, *seq, 20 * MS);
            }
            let measurement = ledger.finish();
            let found = (measurement.missing, measurement.errors.total());
            assert_eq!(found, (missing, errors), "{arrivals:?}");
        }
    }

    #[test]
    fn rejected_message_may_arrive_but_has_no_latency() {
        let (mut ledger, mut open, _) = with_messages(0);
        ledger.offer(
            Stamp {
                conversation: 0,
                due: MS,
            },
            2,
        );
        ledger.rejected(MS, "TIMEOUT");
        ledger.delivered(&mut open, MS, 1, 20 * MS);
        let measurement = ledger.finish();
        assert_eq!(
            (measurement.rejected.total(), measurement.errors.total()),
            (1, 0)
        );
        assert_eq!(
            (measurement.missing, measurement.inbox.quantiles().count),
            (0, 0)
        );
    }
}
