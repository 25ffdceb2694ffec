//! The delivery window: bounds the deliveries of heavy conversations that are dispatched and not
//! applied. Their other entries wait in the outbox, where they delay no command, and not in the
//! queues of shards (`docs/internals/decisions/0117-delivery-window.md`).
//!
//! A conversation is *heavy* if it has many recipients or many pending deliveries. An entry is
//! *dispatched* once it is in the batches for its recipients' shards. *Room* is the unused part of
//! the window. The *outbox* is the shard's stored queue of entries to deliver. A *turn* lets one
//! conversation read its next entry from there, and dispatch it.
//!
//! A delivery is one entry for one user. Its cost varies a hundredfold with the size of the store,
//! so the size of the window follows the latency of the batches.
//!
//! Conversations take turns by fair queueing (Demers, Keshav and Shenker, 1989). So each gets the
//! same number of deliveries, and an entry for few users passes those for many.

use std::collections::BTreeMap;

use carillon_core::ids::ConversationId;

/// A conversation with more recipients is heavy. Light conversations bypass the window.
pub(super) const LIGHT_RECIPIENTS_MAX: usize = 32;
/// A conversation with more pending deliveries is heavy, too. The number is high, because an overload of
/// sends gives small groups several pending entries. The router's limit of sends handles that case, and
/// the window would starve them.
pub(super) const LIGHT_DELIVERIES_MAX: u64 = 256;
/// Sizes of the window, in deliveries. Below the minimum, log entries would cost more than their
/// commands.
pub(super) const SIZE_MIN: usize = 512;
pub(super) const SIZE_INITIAL: usize = 2_048;
const SIZE_MAX: usize = 65_536;
/// The virtual time of one delivery. It is a fixed-point scale, so that the division among the
/// waiting conversations keeps its precision.
const TIME_UNITS: u64 = 1 << 16;

/// Whether a destination has applied a batch within the latency target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchLatency {
    /// It has.
    Low,
    /// The batch has found a queue, or has caused one.
    High,
}

/// The room that is reserved for the next entry of a conversation while it is read.
pub(super) struct Turn {
    deliveries: usize,
}

/// The size of the window, and the conversations that wait for it. In all methods, `used` is the
/// number of deliveries of heavy conversations in batches.
pub(super) struct Window {
    size: usize,
    /// The sum of all started turns.
    reserved: usize,
    /// By virtual finish time and order of arrival.
    waiting: BTreeMap<(u64, u64), (ConversationId, Turn)>,
    /// The deliveries that a conversation would have got if it had always waited, in [`TIME_UNITS`].
    virtual_time: u64,
    arrivals: u64,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: SIZE_INITIAL,
            reserved: 0,
            waiting: BTreeMap::new(),
            virtual_time: 0,
            arrivals: 0,
        }
    }
}

impl Window {
    /// Any room admits a whole entry, so the window can be exceeded by one.
    fn room(&self, used: usize) -> usize {
        self.size.saturating_sub(used + self.reserved)
    }

    /// Whether an entry needs no turn.
    pub fn is_open(&self, used: usize) -> bool {
        self.waiting.is_empty() && self.room(used) > 0
    }

    /// Whether a conversation waits for its turn, or has it.
    pub fn has_queue(&self) -> bool {
        !self.waiting.is_empty() || self.reserved > 0
    }

    /// Whether conversations wait because of the size, and not only for their reads. Batches are
    /// answered one by one, so `used` is often below the size even then. Half of it counts as full.
    pub fn is_limiting(&self, used: usize) -> bool {
        self.has_queue() && used >= self.size / 2
    }

    /// Adds a conversation whose next entry has about this many recipients. `deliveries` must not
    /// be 0, because `ready_turns` divides by it. A heavy conversation always has recipients.
    pub fn enqueue(&mut self, id: ConversationId, deliveries: usize) {
        self.arrivals += 1;
        let key = (
            self.virtual_time + deliveries as u64 * TIME_UNITS,
            self.arrivals,
        );
        self.waiting.insert(key, (id, Turn { deliveries }));
    }

    /// The approximate number of turns that can start now.
    pub fn ready_turns(&self, used: usize) -> usize {
        self.waiting.values().next().map_or(0, |(_, first)| {
            // It rounds up, because any room admits a whole entry.
            let fitting = self.room(used).div_ceil(first.deliveries);
            fitting.min(self.waiting.len())
        })
    }

    /// Starts the next turn if there is room. It must end with [`Self::end_turn`].
    pub fn start_turn(&mut self, used: usize) -> Option<(ConversationId, Turn)> {
        if self.room(used) == 0 {
            return None;
        }
        let conversations = self.waiting.len() as u64;
        let (_, (id, turn)) = self.waiting.pop_first()?;
        // With equal shares, each waiting conversation would have got this part of the turn.
        self.virtual_time += (turn.deliveries as u64 * TIME_UNITS).div_ceil(conversations);
        self.reserved += turn.deliveries;
        Some((id, turn))
    }

    /// Frees the room of a turn. `None` stands for the read of a light conversation, which has
    /// none.
    pub fn end_turn(&mut self, turn: Option<Turn>) {
        self.reserved -= turn.map_or(0, |turn| turn.deliveries);
    }

    /// Adapts the size to an applied batch, whose `deliveries` are still part of `used`. A whole
    /// window of batches adds a quarter, or takes away a half.
    pub fn adapt(&mut self, deliveries: usize, latency: BatchLatency, used: usize) {
        let size = match latency {
            BatchLatency::High => self.size.saturating_sub(deliveries / 2),
            BatchLatency::Low if self.is_limiting(used) => self.size + deliveries / 4,
            // A window that limits nothing must not grow: no batch has tested the larger size.
            BatchLatency::Low => self.size,
        };
        self.size = size.clamp(SIZE_MIN, SIZE_MAX);
    }
}
