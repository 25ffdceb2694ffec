//! Tells an overload of the inbox shards from a burst or an outage, and names the conversations to
//! throttle.
//!
//! All nodes reject the sends of a *throttled* conversation. The *backlog* is the number of
//! deliveries, each of one entry to one user, that are in no batch yet. A *destination* is a shard
//! with inboxes. The *window* limits the deliveries of large or busy conversations that are in
//! batches. A tick is 100 ms.
//!
//! An overload is a backlog that grows although its destinations apply batches. Rejecting sends would
//! not help a destination without a leader, and a backlog that shrinks needs no help.
//!
//! Time passes in ticks. A tick is *busy* if a destination has applied a batch while more deliveries
//! waited than the next one can take. The backlog after 10 busy ticks is compared with that after 5.
//!
//! *Heavy* deliveries are those that the window limits. `blocked` has the conversations that wait
//! for the next round, mostly because a batch is full. A conversation *lags* for as long as it
//! waits in a queue or for a read of its entries.

use std::cmp::Reverse;
use std::time::Duration;

use carillon_core::ids::{ConversationId, ShardId};
use carillon_routing::throttles::{THROTTLE_INTERVAL, THROTTLED_TOGETHER_MAX};

use super::{Conversation, FanoutState};

/// A destination with a leader is unavailable, too, when its batch is in flight for this many ticks.
pub(super) const UNANSWERED_TICKS_MAX: u64 = 30;
/// Number of busy ticks in which a burst may add to the backlog.
const BURST_TICKS: u32 = 5;
/// Number of busy ticks from which a backlog that has grown since is an overload.
pub(super) const OVERLOAD_TICKS: u32 = 10;
/// Number of ticks without a queue for which a long overload continues. Throttling empties the queue
/// again and again.
const CALM_TICKS: u32 = 20;

/// The recent history of the backlog, in ticks of [`THROTTLE_INTERVAL`].
#[derive(Default)]
pub(super) struct Overload {
    /// The number of ticks so far.
    pub now: u64,
    /// In this tick a destination has applied a batch, while more waited than the next one can take.
    pub is_busy: bool,
    /// The number of such ticks, less that of later ticks without a queue.
    busy_ticks: u32,
    /// The first of the busy ticks.
    began_at: u64,
    /// The backlog after [`BURST_TICKS`], in deliveries.
    burst_backlog: u64,
}

impl Overload {
    /// Whether more than a burst waits. The window must then follow the latency of commits. So
    /// batches no longer allow a destination to buffer them, which would hide that latency.
    pub fn is_lasting(&self) -> bool {
        self.busy_ticks >= BURST_TICKS
    }
}

impl FanoutState {
    /// Whether [`Self::tick`] must be called, once in each [`THROTTLE_INTERVAL`].
    pub fn needs_ticks(&self) -> bool {
        self.window.has_queue() || !self.blocked.is_empty() || self.overload.busy_ticks > 0
    }

    /// Advances the time.
    pub fn tick(&mut self, has_leader: impl Fn(ShardId) -> bool) {
        self.overload.now += 1;
        let mut has_full_batch = false;
        for (shard, to) in &mut self.destinations {
            if let Some(batch) = &mut to.in_flight {
                batch.is_stuck |= self.overload.now >= to.sent_at_tick + UNANSWERED_TICKS_MAX
                    || !has_leader(*shard);
            }
            has_full_batch |= to.writer.is_full() && to.is_available();
        }
        // A tick without an answer while work still queues counts neither way.
        if std::mem::take(&mut self.overload.is_busy) {
            self.count_busy_tick();
        } else if !has_full_batch && !self.window.is_limiting(self.heavy_deliveries()) {
            self.overload.busy_ticks = self.overload.busy_ticks.saturating_sub(1);
        }
    }

    /// Advances `busy_ticks`, and compares the backlog when it reaches the two thresholds.
    fn count_busy_tick(&mut self) {
        let backlog = || self.queued().map(|(_, one, _)| one.backlog()).sum();
        match self.overload.busy_ticks + 1 {
            1 => self.overload.began_at = self.overload.now,
            // A batch from before the first busy tick is still unanswered. The cause may be an
            // outage that this node does not know of yet, so the count waits.
            BURST_TICKS if self.awaits_batch_before(self.overload.began_at) => return,
            BURST_TICKS => self.overload.burst_backlog = backlog(),
            OVERLOAD_TICKS if backlog() <= self.overload.burst_backlog => {
                // The backlog has not grown. The increment below restores `BURST_TICKS`, so the
                // next comparison follows after as many ticks, with the same `burst_backlog`.
                self.overload.busy_ticks = BURST_TICKS - 1;
            }
            _ => {}
        }
        // Each calm tick subtracts one. So the cap ends an overload after about `CALM_TICKS`,
        // however long it has lasted.
        self.overload.busy_ticks = (self.overload.busy_ticks + 1).min(OVERLOAD_TICKS + CALM_TICKS);
    }

    /// Whether an available destination has not answered a batch that was sent before `tick`.
    fn awaits_batch_before(&self, tick: u64) -> bool {
        let mut destinations = self.destinations.values();
        destinations.any(|to| to.in_flight.is_some() && to.is_available() && to.sent_at_tick < tick)
    }

    /// In an overload, the conversations that have lagged for longer than `lag_max`. With zero, none.
    pub fn throttled(&self, lag_max: Duration) -> Vec<ConversationId> {
        if self.overload.busy_ticks < OVERLOAD_TICKS || lag_max.is_zero() {
            return Vec::new();
        }
        let ticks_max = lag_max.div_duration_f64(THROTTLE_INTERVAL) as u64;
        let mut late = Vec::from_iter(self.queued().filter(|(.., ticks)| *ticks > ticks_max));
        // An announcement has a limited size, so it names those with the largest backlogs.
        if late.len() > THROTTLED_TOGETHER_MAX {
            late.select_nth_unstable_by_key(THROTTLED_TOGETHER_MAX, |(_, one, _)| {
                Reverse(one.backlog())
            });
            late.truncate(THROTTLED_TOGETHER_MAX);
        }
        late.into_iter().map(|(id, ..)| id.clone()).collect()
    }

    /// The lagging conversations that wait for no unavailable destination, with their lag in ticks.
    fn queued(&self) -> impl Iterator<Item = (&ConversationId, &Conversation, u64)> {
        self.lagging_since.iter().filter_map(|(id, since)| {
            let conversation = self.conversations.get(id)?;
            let full = conversation
                .full_destination
                .and_then(|to| self.destinations.get(&to));
            full.is_none_or(|to| to.is_available()).then_some((
                id,
                conversation,
                self.overload.now - since,
            ))
        })
    }
}
