//! Derives the cluster time from the clocks of this node and the answers of others. Pure.
//!
//! The cluster time is the monotonic clock plus an offset. So a wall clock has no effect until
//! [`Agreement`] changes the offset. An answer only says that another clock lies in a span, which
//! is as wide as the round trip. So a slow link proves less, but never that a right clock is wrong.
//!
//! All offsets here are relative to this node's monotonic clock. A *jump* is a sudden move of the
//! wall clock against it. A *gap* is a long time without an update, as after a pause of the
//! process. After either, the time is not trusted until the next comparison.
//!
//! For example, a request leaves at monotonic time 100, and the answer "5,000" arrives at 130. The offset
//! of the other clock then lies in the span from 4,870 to 4,900. The **reference nodes** are the nodes
//! whose clocks count: the voters of the meta group, and its learners if only one node votes.
//!
//! The caller must update far more often than `GAP_MS_MIN` and `ANSWER_AGE_MS_MAX`. The peer crate
//! compares the clocks each 250 ms, and each 25 ms while the time is not trusted.
//!
//! Invariant: while a majority of the reference nodes answers, a majority of their wall clocks may
//! be at or after the cluster time, and a majority at or before it. The only exception is a jump
//! beyond `clock.jump_max`, until `clock.jump_delay` has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use carillon_config::ClockConfig;
use carillon_types::NodeId;

/// An answer counts for this long after it has arrived.
const ANSWER_AGE_MS_MAX: i64 = 2_000;
/// The wall clock has jumped if it moves by more than this against the monotonic clock.
const JUMP_MS_MIN: i64 = 1_000;
/// After this time without an update, the process was paused or its monotonic clock has jumped.
const GAP_MS_MIN: i64 = 2_000;
/// Maximum time that a node waits for other clocks after a jump or a gap.
const INTERRUPTION_MS_MAX: i64 = 2_000;
/// Maximum time that a starting node waits for more clocks when a majority answers but disagrees.
const DISPUTE_MS_MAX: i64 = 5_000;
/// Maximum time that a starting majority waits for the other nodes. One of them may be running,
/// and know that the clocks of the majority have jumped. It connects again within a second.
const SILENCE_MS_MAX: i64 = 2_000;
/// A node is skewed when its offset has been too large for this long. When all clocks jump, a
/// comparison takes less.
const SKEWED_AFTER_MS: i64 = 1_000;
/// A wall clock that is this close to the cluster time is used as it is.
const SAME_MS_MAX: i64 = 50;
/// The error of two readings that are rounded to milliseconds.
const ROUNDING_MS: i64 = 2;
/// Bound of all times and durations, so that no sum overflows.
const TIME_MS_MAX: i64 = 1 << 60;

/// The clocks of this machine at one instant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// The monotonic clock. It stands still while the machine sleeps.
    pub monotonic_ms: i64,
    /// The wall clock, since 1970.
    pub wall_ms: i64,
    /// The total time that the machine has slept, as far as its kernel knows.
    pub slept_ms: i64,
}

impl Reading {
    fn wall_offset_ms(self) -> i64 {
        self.wall_ms - self.monotonic_ms
    }
}

/// The clocks of another node, in answer to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockAnswer {
    /// The monotonic clock of the asking node when it sent the request.
    pub asked_ms: i64,
    /// The wall clock of the answering node.
    pub wall_ms: i64,
    /// Its cluster time, if a majority has confirmed it since the node's start.
    pub cluster_ms: Option<i64>,
}

/// How the wall clock of a node compares with the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockState {
    /// The node has started, and has not compared its clock yet.
    Unknown,
    /// The wall clock is within `clock.offset_warning` of the cluster time.
    Synchronized,
    /// The wall clock differs from the cluster time by more than `clock.offset_warning`.
    Drifting,
    /// The clocks that answer disagree, and none has a majority.
    Disputed,
    /// The wall clock differs from the cluster time by more than `clock.offset_max`.
    Skewed,
}

/// The result of an update. It gives the cluster time until the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Estimate {
    /// The state of the wall clock.
    pub state: ClockState,
    /// Whether the time may be stored and acted on. False after a start, a jump or a gap, until the
    /// next comparison.
    pub is_trusted: bool,
    /// The cluster time less the monotonic clock.
    offset_ms: i64,
    /// The clocks at the update.
    at: Reading,
}

impl Estimate {
    /// How far the wall clock is ahead of the cluster time; negative if it is behind.
    pub fn wall_ahead_ms(&self) -> i64 {
        self.at.wall_offset_ms() - self.offset_ms
    }

    /// Whether the clocks have run evenly since the update. Otherwise another update is needed.
    pub fn holds_at(&self, now: Reading) -> bool {
        (now.wall_offset_ms() - self.at.wall_offset_ms()).abs() <= JUMP_MS_MIN
            && !self.has_gap_until(now)
    }

    fn has_gap_until(&self, now: Reading) -> bool {
        (now.monotonic_ms - self.at.monotonic_ms).abs() > GAP_MS_MIN
    }

    /// The cluster time, since 1970.
    pub fn time_ms(&self, now: Reading) -> i64 {
        // So the cluster time of a healthy node is exactly its wall clock.
        if (now.wall_offset_ms() - self.offset_ms).abs() <= SAME_MS_MAX {
            now.wall_ms
        } else {
            now.monotonic_ms + self.offset_ms
        }
    }
}

/// The possible offsets of a clock from the monotonic clock of this node.
#[derive(Debug, Clone, Copy)]
struct Span {
    low_ms: i64,
    high_ms: i64,
}

impl Span {
    fn nearest(self, offset_ms: i64) -> i64 {
        offset_ms.max(self.low_ms).min(self.high_ms)
    }

    fn distance_ms(self, offset_ms: i64) -> i64 {
        (self.nearest(offset_ms) - offset_ms).abs()
    }
}

/// The last answer of a node.
#[derive(Debug, Clone, Copy)]
struct Sample {
    received_ms: i64,
    wall: Span,
    cluster: Option<Span>,
}

/// What the wall clocks of a majority say.
#[derive(Debug, Clone, Copy)]
struct Majority {
    /// A majority is not before the start of this span, and a majority is not after its end.
    possible: Span,
    /// A majority may be within `clock.offset_max` of this node's wall clock.
    supports_wall: bool,
    /// A majority supports this node's wall clock, or another time.
    agrees: bool,
    /// All reference nodes have answered.
    is_complete: bool,
}

/// What the offset rests on. All times are of the monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Basis {
    /// Only the node's own wall clock.
    Unknown { waiting_since_ms: Option<i64> },
    /// The earliest clock of a majority that disagrees. With it, no timer runs early.
    Assumed,
    /// A majority has agreed, now or earlier.
    Confirmed,
    /// The offset was confirmed before a jump or a gap.
    Interrupted { since_ms: i64 },
}

/// The comparison of clocks on one node.
#[derive(Debug)]
pub struct Agreement {
    me: NodeId,
    config: ClockConfig,
    references: BTreeSet<NodeId>,
    samples: BTreeMap<NodeId, Sample>,
    /// Answers to earlier requests do not count: a jump or a gap lies in between.
    asked_from_ms: i64,
    basis: Basis,
    estimate: Estimate,
    /// [`Reading::slept_ms`] as far as the offset includes it.
    slept_ms: i64,
    /// Since when the majority has asked for a jump beyond `clock.jump_max`.
    large_jump_since_ms: Option<i64>,
    /// Since when the wall clock has differed from the cluster time by more than `clock.offset_max`.
    large_offset_since_ms: Option<i64>,
}

impl Agreement {
    /// Creates the state of a node that has just started.
    pub fn new(me: NodeId, config: ClockConfig, now: Reading) -> Self {
        Self {
            me,
            config,
            references: BTreeSet::new(),
            samples: BTreeMap::new(),
            asked_from_ms: now.monotonic_ms,
            basis: Basis::Unknown {
                waiting_since_ms: None,
            },
            estimate: Estimate {
                state: ClockState::Unknown,
                is_trusted: false,
                offset_ms: now.wall_offset_ms(),
                at: now,
            },
            slept_ms: now.slept_ms,
            large_jump_since_ms: None,
            large_offset_since_ms: None,
        }
    }

    /// The result of the last update.
    pub fn estimate(&self) -> Estimate {
        self.estimate
    }

    /// Sets the nodes whose clocks count. They may include this node.
    pub fn set_references(&mut self, references: BTreeSet<NodeId>) {
        self.samples.retain(|node, _| references.contains(node));
        self.references = references;
    }

    /// Answers a request of another node. Call [`Agreement::update`] first.
    pub fn answer(&self, asked_ms: i64) -> ClockAnswer {
        let now = self.estimate.at;
        let is_confirmed = self.basis == Basis::Confirmed;
        ClockAnswer {
            asked_ms,
            wall_ms: now.wall_ms,
            cluster_ms: is_confirmed.then(|| now.monotonic_ms + self.estimate.offset_ms),
        }
    }

    /// Records the answer of another node. It takes effect with the next update.
    pub fn record(&mut self, node: NodeId, answer: ClockAnswer, now: Reading) {
        // The request must be from after the last jump or gap. One from the future belongs to an
        // earlier process of this node.
        let is_current = (self.asked_from_ms..=now.monotonic_ms).contains(&answer.asked_ms);
        if !is_current || !self.references.contains(&node) {
            return;
        }
        let span = |time_ms: i64| {
            let time_ms = time_ms.clamp(0, TIME_MS_MAX);
            Span {
                low_ms: time_ms - now.monotonic_ms - ROUNDING_MS,
                high_ms: time_ms - answer.asked_ms + ROUNDING_MS,
            }
        };
        let sample = Sample {
            received_ms: now.monotonic_ms,
            wall: span(answer.wall_ms),
            cluster: answer.cluster_ms.map(span),
        };
        self.samples.insert(node, sample);
    }

    /// Decides the cluster time and the state of the wall clock.
    pub fn update(&mut self, now: Reading) {
        if !self.estimate.holds_at(now) {
            self.interrupt(now);
        }
        self.estimate.at = now;
        self.samples
            .retain(|_, sample| now.monotonic_ms - sample.received_ms <= ANSWER_AGE_MS_MAX);

        // Without a confirmed time, use that of a node which has one, or at first the own wall clock.
        if matches!(self.basis, Basis::Unknown { .. }) {
            self.estimate.offset_ms = now.wall_offset_ms();
        }
        let confirmed = self.samples.values().find_map(|sample| sample.cluster);
        if let Some(cluster) = confirmed.filter(|_| self.basis != Basis::Confirmed) {
            self.estimate.offset_ms = cluster.nearest(self.estimate.offset_ms);
            self.basis = Basis::Confirmed;
        }

        let majority = self.majority(now);
        if let Some(majority) = majority {
            self.follow(majority, now);
        }

        // The wait after a jump or a gap has a limit, so that a node without answers continues.
        if let Basis::Interrupted { since_ms } = self.basis
            && now.monotonic_ms - since_ms >= INTERRUPTION_MS_MAX
        {
            if majority.is_none() {
                // No other clock helps, so rely on the kernel's count of the sleep.
                self.estimate.offset_ms += now.slept_ms - self.slept_ms;
            }
            self.basis = Basis::Confirmed;
        }
        if self.basis == Basis::Confirmed {
            self.slept_ms = now.slept_ms;
        }

        self.estimate.is_trusted = matches!(self.basis, Basis::Confirmed | Basis::Assumed);
        self.estimate.state = self.state(majority, now);
    }

    /// Drops what was measured before a jump or a gap.
    fn interrupt(&mut self, now: Reading) {
        self.samples.clear();
        self.asked_from_ms = now.monotonic_ms;
        // A gap may be a jump of the monotonic clock, so it does not count as waiting.
        let waits_again =
            matches!(self.basis, Basis::Interrupted { .. }) && self.estimate.has_gap_until(now);
        if self.basis == Basis::Confirmed || waits_again {
            let since_ms = now.monotonic_ms;
            self.basis = Basis::Interrupted { since_ms };
        }
    }

    /// `None` unless a majority of the reference nodes has answered.
    fn majority(&self, now: Reading) -> Option<Majority> {
        let wall_ms = now.wall_offset_ms();
        let own = self.references.contains(&self.me).then_some(Span {
            low_ms: wall_ms,
            high_ms: wall_ms,
        });
        let others = self.samples.values().map(|sample| sample.wall);
        let clocks: Vec<Span> = others.chain(own).collect();
        let quorum = self.references.len() / 2 + 1;
        let spare = clocks.len().checked_sub(quorum)?;

        // A quorum of the clocks is surely at or after `lows[spare]`, and at or before
        // `highs[quorum - 1]`. If all of three nodes answer, that is the median. If two do, it is
        // the whole range between their clocks.
        let mut lows: Vec<i64> = clocks.iter().map(|span| span.low_ms).collect();
        let mut highs: Vec<i64> = clocks.iter().map(|span| span.high_ms).collect();
        lows.sort_unstable();
        highs.sort_unstable();
        let possible = Span {
            low_ms: lows[spare],
            high_ms: highs[quorum - 1],
        };

        let max_ms = millis(self.config.offset_max);
        let is_near = |span: &&Span| span.distance_ms(wall_ms) <= max_ms;
        let supports_wall = clocks.iter().filter(is_near).count() >= quorum;
        Some(Majority {
            possible,
            supports_wall,
            agrees: supports_wall || possible.high_ms - possible.low_ms <= max_ms,
            is_complete: clocks.len() == self.references.len(),
        })
    }

    /// Moves the cluster time into the span that the majority considers possible.
    fn follow(&mut self, majority: Majority, now: Reading) {
        let (offset_ms, wall_ms) = (self.estimate.offset_ms, now.wall_offset_ms());
        let possible = majority.possible;
        // Use this node's wall clock if a majority supports it, and it is near the cluster time or
        // the cluster time has become impossible. Support alone is not enough: the wide span of a
        // slow link may support a wrong wall clock.
        let prefers_wall = majority.supports_wall
            && ((wall_ms - offset_ms).abs() <= millis(self.config.offset_max)
                || possible.distance_ms(offset_ms) > 0);
        let target_ms = possible.nearest(if prefers_wall { wall_ms } else { offset_ms });

        match &mut self.basis {
            // A start with clocks that disagree: wait for more answers, then take the earliest.
            Basis::Unknown { waiting_since_ms } if !majority.agrees => {
                // `Assumed` is trusted, so the node can work. But its answers offer no cluster time
                // to other nodes.
                if lasted_ms(waiting_since_ms, true, now) >= Some(DISPUTE_MS_MAX) {
                    self.estimate.offset_ms = possible.low_ms;
                    self.basis = Basis::Assumed;
                }
            }
            // A start with some nodes missing: wait for them. The `return` keeps the time
            // unconfirmed meanwhile.
            Basis::Unknown { waiting_since_ms } if !majority.is_complete => {
                if lasted_ms(waiting_since_ms, true, now) < Some(SILENCE_MS_MAX) {
                    return;
                }
                self.estimate.offset_ms = target_ms;
            }
            Basis::Unknown { .. } | Basis::Assumed => self.estimate.offset_ms = target_ms,
            // A running node follows the majority, but follows a large jump only after a delay.
            Basis::Confirmed | Basis::Interrupted { .. } => {
                if !self.delays_jump(target_ms, now) {
                    self.estimate.offset_ms = target_ms;
                }
            }
        }

        if majority.agrees {
            self.basis = Basis::Confirmed;
        }
    }

    /// Whether a jump must last longer before the cluster time follows. A sleep explains a jump,
    /// and so does another node whose cluster time is already there.
    fn delays_jump(&mut self, target_ms: i64, now: Reading) -> bool {
        let slept_ms = now.slept_ms - self.slept_ms;
        let unexplained_ms = (target_ms - self.estimate.offset_ms - slept_ms).abs();
        let mut others = self.samples.values().filter_map(|sample| sample.cluster);
        let max_ms = millis(self.config.offset_max);
        let is_large = unexplained_ms > millis(self.config.jump_max)
            && !others.any(|cluster| cluster.distance_ms(target_ms) <= max_ms);
        let lasted = lasted_ms(&mut self.large_jump_since_ms, is_large, now);
        let delays = lasted.is_some_and(|lasted_ms| lasted_ms < millis(self.config.jump_delay));
        if !delays {
            self.large_jump_since_ms = None;
        }
        delays
    }

    fn state(&mut self, majority: Option<Majority>, now: Reading) -> ClockState {
        let offset_ms = self.estimate.wall_ahead_ms().abs();
        let is_large = offset_ms > millis(self.config.offset_max);
        if lasted_ms(&mut self.large_offset_since_ms, is_large, now) >= Some(SKEWED_AFTER_MS) {
            ClockState::Skewed
        } else if majority.is_some_and(|majority| !majority.agrees) {
            ClockState::Disputed
        } else if matches!(self.basis, Basis::Unknown { .. }) {
            ClockState::Unknown
        } else if offset_ms > millis(self.config.offset_warning) {
            ClockState::Drifting
        } else {
            ClockState::Synchronized
        }
    }
}

/// Records whether a condition holds, and returns for how long it has; `None` if it does not.
fn lasted_ms(since_ms: &mut Option<i64>, holds: bool, now: Reading) -> Option<i64> {
    *since_ms = holds.then(|| since_ms.unwrap_or(now.monotonic_ms));
    since_ms.map(|since_ms| now.monotonic_ms - since_ms)
}

/// A duration in milliseconds, at most [`TIME_MS_MAX`].
pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).map_or(TIME_MS_MAX, |ms| ms.min(TIME_MS_MAX))
}
