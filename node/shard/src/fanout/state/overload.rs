//! Tells an overload of the inbox shards from a burst or an outage, and names the conversations to
//! throttle.
//!
//! Only a destination that applies batches, but too few, is overloaded. While it has no leader,
//! rejecting sends would not help it, and the outbox can hold them.

use std::time::Duration;

use carillon_core::ids::ConversationId;
use carillon_routing::throttles::{THROTTLE_INTERVAL, THROTTLED_TOGETHER_MAX};

use super::{Destination, FanoutState};

/// A destination is stalled when its batch is in flight for this many ticks: longer than an election.
pub(super) const STALLED_TICKS: u64 = 30;
/// Number of busy ticks from which a queue is an overload.
pub(super) const OVERLOAD_TICKS: u32 = 10;
/// Number of ticks without a queue for which a long overload continues. Throttling empties the queue
/// again and again.
const CALM_TICKS: u32 = 20;

/// The recent history of the queue, in ticks of [`THROTTLE_INTERVAL`].
#[derive(Default)]
pub(super) struct Overload {
    /// The number of ticks so far.
    pub now: u64,
    /// In this tick a destination has applied a batch, while more waited than the next one can take.
    pub is_busy: bool,
    /// The number of such ticks, less that of later ticks without a queue.
    busy_ticks: u32,
}

impl Destination {
    pub(super) fn is_stalled(&self, now: u64) -> bool {
        self.under_way.is_some() && now >= self.sent_at_tick + STALLED_TICKS
    }
}

impl FanoutState {
    /// Whether [`Self::tick`] must be called, once in each [`THROTTLE_INTERVAL`].
    pub fn needs_ticks(&self) -> bool {
        self.window.has_queue() || !self.blocked.is_empty() || self.overload.busy_ticks > 0
    }

    /// Advances the time. In an overload, returns the conversations that have lagged for longer than
    /// `lag_max`. With zero, it returns none.
    pub fn tick(&mut self, lag_max: Duration) -> Vec<ConversationId> {
        self.overload.now += 1;
        let has_queue =
            self.window.is_limiting(self.heavy_deliveries()) || self.has_slow_destination();
        let overload = &mut self.overload;
        if std::mem::take(&mut overload.is_busy) {
            overload.busy_ticks = (overload.busy_ticks + 1).min(OVERLOAD_TICKS + CALM_TICKS);
        } else if !has_queue {
            overload.busy_ticks = overload.busy_ticks.saturating_sub(1);
        }
        if self.overload.busy_ticks < OVERLOAD_TICKS || lag_max.is_zero() {
            return Vec::new();
        }
        let ticks_max = lag_max.div_duration_f64(THROTTLE_INTERVAL) as u64;
        let lagging = self.lagging_since.iter().take(THROTTLED_TOGETHER_MAX);
        lagging
            .filter(|(id, since)| self.overload.now - *since > ticks_max && !self.has_outage(id))
            .map(|(id, _)| id.clone())
            .collect()
    }

    fn has_slow_destination(&self) -> bool {
        let mut destinations = self.destinations.values();
        destinations.any(|to| to.writer.is_full() && !to.is_stalled(self.overload.now))
    }

    /// Whether a conversation waits for a stalled destination.
    fn has_outage(&self, id: &ConversationId) -> bool {
        let known = self.conversations.get(id);
        let waits_for = known.and_then(|known| self.destinations.get(&known.full_destination?));
        waits_for.is_some_and(|to| to.is_stalled(self.overload.now))
    }
}
