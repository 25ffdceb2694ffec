//! Keeps the events on which the application backend fails from delaying other events.
//!
//! A *timeline* is a conversation, an inbox or a report. A *strike* is a failed retry of an event, before
//! which the backend has accepted other events of its kind.
//!
//! The timelines of a failed request are set aside, and each is retried in requests of its own. So
//! are the timelines with new events of a suspected sender. An event that keeps failing while the
//! backend accepts others becomes a dead letter. Invariant: a backend that accepts no event of a
//! kind gives no evidence against one.
//!
//! No I/O; the caller passes the time. Owner of the state: the node's [`Suspects`] and each shard's
//! [`SetAside`], under mutexes. A new leader starts without either.
//!
//! A *dead letter* is an event that the cluster stores for an operator, and no longer retries. The
//! *kind* of an event is that of its timeline. For example, the backend fails on one message of
//! Eve. Its conversation is retried alone, and Eve's other events leave the shared requests. After
//! 10 failures with 5 strikes the message is a dead letter. In an outage the balance does not grow,
//! so there are no strikes, and all events wait.
//!
//! A *shared* request has the events of several timelines. The *balance* of a kind counts its
//! successful rounds, minus the failed ones: see [`Suspects::count_round`].

use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use carillon_core::webhooks::TimelineId;
use hashbrown::{HashMap, HashSet};
use tokio::time::Instant;

use crate::worker::round::Origin;

/// How long a sender stays a suspect.
const SUSPECTED_FOR: Duration = Duration::from_secs(5 * 60);
/// Maximum number of suspects of a node.
const SUSPECTS_MAX: usize = 10_000;
/// Maximum number of timelines of a shard that are set aside. Further ones share their requests.
const SET_ASIDE_MAX: usize = 4_096;
/// Maximum number of concurrent retries of a shard. Each sender has at most one of them.
const RETRIES_IN_FLIGHT_MAX: usize = 8;
/// After this number of failed retries in a row, a shard begins only one retry in each
/// [`OUTAGE_INTERVAL`], so that thousands of timelines do not flood a backend that is down.
const OUTAGE_FAILURES: u32 = 32;
const OUTAGE_INTERVAL: Duration = Duration::from_secs(1);
/// An event becomes a dead letter after this number of failures, if it has enough strikes.
/// Higher numbers make a wrong dead letter rarer, and block the event's timeline for longer.
const FAILURES_MIN: u32 = 10;
const STRIKES_MIN: u32 = 5;
/// The number of failures that suffices if its sender has just caused such a dead letter.
/// It needs no strikes. Such a dead letter does not renew [`Suspicion::Proven`], so in an outage
/// this exception to the invariant ends within [`SUSPECTED_FOR`].
const FAILURES_OF_PROVEN_MIN: u32 = 2;

/// How sure it is that the events of a sender make the backend fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suspicion {
    /// They have failed together with events of others. An accepted event clears the sender.
    Possible,
    /// They have failed alone, or their request was slow.
    Likely,
    /// One has kept failing while the backend accepted others.
    Proven,
}

/// What a node has learned from its requests.
#[derive(Default)]
pub struct Suspects {
    /// With the end of each suspicion.
    senders: HashMap<String, (Suspicion, Instant)>,
    /// For each kind of event: the accepted shared requests, minus the failed ones.
    balances: HashMap<Discriminant<TimelineId>, i64>,
}

impl Suspects {
    /// The suspicion against a sender, if there is one.
    pub fn suspicion(&self, sender: &str, now: Instant) -> Option<Suspicion> {
        let (suspicion, until) = self.senders.get(sender)?;
        (*until > now).then_some(*suspicion)
    }

    /// Suspects the senders of some events. A weaker suspicion does not prolong a stronger one.
    pub fn suspect(&mut self, events: &[Origin], suspicion: Suspicion, now: Instant) {
        if self.senders.len() >= SUSPECTS_MAX {
            self.senders.retain(|_, (_, until)| *until > now);
        }
        for Origin { sender, .. } in events {
            // If the table is full, a new sender is not suspected. Their failed timelines are still
            // set aside.
            let may_store = match self.suspicion(sender, now) {
                Some(known) => known <= suspicion,
                None => self.senders.len() < SUSPECTS_MAX,
            };
            // Events without a sender have nothing in common.
            if may_store && !sender.is_empty() {
                self.senders
                    .insert(sender.clone(), (suspicion, now + SUSPECTED_FOR));
            }
        }
    }

    /// Records a failed request.
    pub fn failed(&mut self, events: &[Origin], now: Instant) {
        let has_one_sender = events.windows(2).all(|two| two[0].sender == two[1].sender);
        let suspicion = if has_one_sender {
            Suspicion::Likely
        } else {
            Suspicion::Possible
        };
        self.suspect(events, suspicion, now);
    }

    /// Records a request that the backend has accepted in time.
    pub fn accepted(&mut self, events: &[Origin]) {
        for Origin { sender, .. } in events {
            if matches!(self.senders.get(sender), Some((Suspicion::Possible, _))) {
                self.senders.remove(sender);
            }
        }
    }

    /// Counts a round of events that were posted for the first time. Retries do not count, because
    /// even a backend that fails most requests accepts each event in the end.
    /// A *round* is one read of a shard's new events; `is_done` means that none must be retried.
    pub fn count_round(&mut self, events: &[Origin], is_done: bool) {
        let kinds = events.iter().map(|event| discriminant(&event.id.timeline));
        for kind in kinds.collect::<HashSet<_>>() {
            *self.balances.entry(kind).or_default() += if is_done { 1 } else { -1 };
        }
    }

    /// A number that grows while the backend accepts most events of this timeline's kind.
    pub fn balance(&self, timeline: &TimelineId) -> i64 {
        self.balances
            .get(&discriminant(timeline))
            .copied()
            .unwrap_or(0)
    }
}

/// The event that a timeline cannot get past.
#[derive(Debug, Clone, Copy)]
pub struct Stuck {
    seq: u64,
    /// The number of its failed retries.
    pub failures: u32,
    /// The number of these before which the backend had accepted other events.
    strikes: u32,
    /// [`Suspects::balance`] at the start of the last one.
    balance: i64,
}

impl Stuck {
    /// Records a failed retry of the event at `seq`, which began at this [`Suspects::balance`].
    pub fn failed(before: Option<Self>, seq: u64, balance: i64) -> Self {
        // The counts belong to one event, and start again if the timeline has moved on.
        let (failures, strikes) = match before.filter(|before| before.seq == seq) {
            Some(before) => (
                before.failures,
                before.strikes + u32::from(balance > before.balance),
            ),
            None => (0, 0),
        };
        Self {
            seq,
            failures: failures.saturating_add(1),
            strikes,
            balance,
        }
    }

    /// Whether the event is proven to be the cause of its failures.
    pub fn is_proven(&self) -> bool {
        self.failures >= FAILURES_MIN && self.strikes >= STRIKES_MIN
    }

    /// Whether the event becomes a dead letter, given the suspicion against its sender.
    pub fn is_dead_letter(&self, suspicion: Option<Suspicion>) -> bool {
        self.is_proven()
            || (suspicion == Some(Suspicion::Proven) && self.failures >= FAILURES_OF_PROVEN_MIN)
    }
}

/// The timelines of a shard whose events are posted in requests of their own.
#[derive(Default)]
pub struct SetAside {
    timelines: HashMap<TimelineId, Waiting>,
    /// The failed retries since the last one that succeeded.
    failures: u32,
    last_begun_at: Option<Instant>,
}

struct Waiting {
    /// The event that the timeline was set aside for, or is stuck at.
    event: Origin,
    /// None while a retry runs.
    due_at: Option<Instant>,
    stuck: Option<Stuck>,
}

/// What the task for the retries does next.
#[derive(Debug)]
pub enum Next {
    /// It begins a retry. [`SetAside::postpone`] or [`SetAside::remove`] must follow.
    Retry(TimelineId, Option<Stuck>),
    /// It waits for a change, or until this time.
    Wait(Option<Instant>),
}

impl SetAside {
    /// Whether a timeline is set aside.
    pub fn contains(&self, timeline: &TimelineId) -> bool {
        self.timelines.contains_key(timeline)
    }

    /// Sets the timeline of an event aside. Returns false if too many are.
    pub fn add(&mut self, event: &Origin, now: Instant) -> bool {
        let timeline = &event.id.timeline;
        if !self.contains(timeline) && self.timelines.len() < SET_ASIDE_MAX {
            let waiting = Waiting {
                event: event.clone(),
                due_at: Some(now),
                stuck: None,
            };
            self.timelines.insert(timeline.clone(), waiting);
        }
        self.contains(timeline)
    }

    /// Chooses among the due timelines one that has failed least often.
    pub fn next(&mut self, now: Instant) -> Next {
        let running = self.timelines.values().filter(|one| one.due_at.is_none());
        let busy: Vec<&str> = running.map(|one| one.event.sender.as_str()).collect();
        if busy.len() >= RETRIES_IN_FLIGHT_MAX {
            return Next::Wait(None);
        }
        let paced = self
            .last_begun_at
            .filter(|_| self.failures >= OUTAGE_FAILURES);
        let earliest = paced.map_or(now, |at| now.max(at + OUTAGE_INTERVAL));
        // The smallest tuple wins. All due timelines have the same first field, `earliest`, so the
        // fewest failures decide, and then the longest wait. Running ones have no `due_at`.
        let first = self
            .timelines
            .iter()
            .filter(|(_, one)| !busy.contains(&one.event.sender.as_str()))
            .filter_map(|(timeline, one)| {
                let (due_at, failures) = (one.due_at?, one.stuck.map_or(0, |stuck| stuck.failures));
                Some((due_at.max(earliest), failures, due_at, timeline))
            })
            .min();
        let timeline = match first {
            Some((at, _, _, timeline)) if at <= now => timeline.clone(),
            first => return Next::Wait(first.map(|(at, ..)| at)),
        };
        self.last_begun_at = Some(now);
        let stuck = self.timelines.get_mut(&timeline).and_then(|waiting| {
            waiting.due_at = None;
            waiting.stuck
        });
        Next::Retry(timeline, stuck)
    }

    /// Records a retry that has failed at `event`.
    pub fn postpone(&mut self, event: Origin, stuck: Stuck, due_at: Instant) {
        self.failures = self.failures.saturating_add(1);
        let timeline = event.id.timeline.clone();
        let waiting = Waiting {
            event,
            due_at: Some(due_at),
            stuck: Some(stuck),
        };
        self.timelines.insert(timeline, waiting);
    }

    /// Records a retry after which the timeline is no longer stuck.
    pub fn remove(&mut self, timeline: &TimelineId) {
        self.failures = 0;
        self.timelines.remove(timeline);
    }

    /// When the oldest of the waiting events occurred, in milliseconds.
    pub fn oldest_ms(&self) -> Option<i64> {
        self.timelines.values().map(|one| one.event.at_ms).min()
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::webhooks::EventId;

    use super::*;

    fn event(id: &str, sender: &str) -> Origin {
        Origin {
            id: EventId::parse(id).expect(id),
            sender: sender.to_owned(),
            at_ms: 1,
        }
    }

    /// Whether an event becomes a dead letter if these rounds come between any two of its retries.
    fn is_dead_letter_among(rounds: &[(&str, bool)]) -> bool {
        let (mut suspects, mut stuck) = (Suspects::default(), None);
        let timeline = event("message_missed/bob/1", "eve").id.timeline;
        (0..100).any(|_| {
            for (id, is_done) in rounds {
                suspects.count_round(&[event(id, "ann")], *is_done);
            }
            let failed = Stuck::failed(stuck, 1, suspects.balance(&timeline));
            stuck = Some(failed);
            failed.is_dead_letter(Some(Suspicion::Likely))
        })
    }

    #[test]
    fn event_becomes_dead_letter_only_while_most_of_its_kind_are_accepted() {
        let (missed, created) = ("message_missed/cy/1", "message_created/team/1");
        assert!(is_dead_letter_among(&[(missed, true)]));
        assert!(!is_dead_letter_among(&[]));
        assert!(!is_dead_letter_among(&[(missed, false)]));
        assert!(!is_dead_letter_among(&[(missed, true), (missed, false)]));
        assert!(!is_dead_letter_among(&[(created, true)]));
    }

    #[test]
    fn accepted_event_clears_only_a_sender_who_has_not_failed_alone() {
        let (mut suspects, now) = (Suspects::default(), Instant::now());
        let both = [
            event("message_created/a/1", "ann"),
            event("message_created/b/1", "eve"),
        ];
        suspects.failed(&both, now);
        suspects.failed(&both[1..], now);
        suspects.accepted(&both);
        assert_eq!(suspects.suspicion("ann", now), None);
        assert_eq!(suspects.suspicion("eve", now), Some(Suspicion::Likely));
        assert_eq!(suspects.suspicion("eve", now + SUSPECTED_FOR), None);
    }

    #[test]
    fn one_sender_has_one_retry_in_flight() {
        let (mut aside, now) = (SetAside::default(), Instant::now());
        for number in 0..100 {
            aside.add(&event(&format!("message_created/g{number}/1"), "eve"), now);
        }
        assert!(matches!(aside.next(now), Next::Retry(..)));
        assert!(matches!(aside.next(now), Next::Wait(None)));
        let of_ann = event("message_created/team/1", "ann");
        aside.add(&of_ann, now);
        assert!(
            matches!(aside.next(now), Next::Retry(timeline, None) if timeline == of_ann.id.timeline)
        );
    }

    #[test]
    fn retries_are_paced_during_an_outage() {
        let (mut aside, now) = (SetAside::default(), Instant::now());
        let of_ann = event("message_created/team/1", "ann");
        aside.add(&of_ann, now);
        for _ in 0..OUTAGE_FAILURES {
            assert!(matches!(aside.next(now), Next::Retry(..)));
            aside.postpone(of_ann.clone(), Stuck::failed(None, 1, 0), now);
        }
        assert!(matches!(aside.next(now), Next::Wait(Some(at)) if at == now + OUTAGE_INTERVAL));
    }
}
