//! Counts the deliveries of a conversation that have passed a step: acceptance, or delivery.
//!
//! An entry has one delivery for each destination shard. These answer in any order, so an entry has
//! passed a step only when all its deliveries and all earlier entries have.

use std::collections::VecDeque;

use carillon_core::ids::Seq;

/// How far the dispatched entries of a conversation are accepted, or delivered.
pub(super) struct Progress {
    /// All entries through this one have passed the step.
    pub(super) through: Seq,
    /// For each later entry: the number of its deliveries that have not passed it.
    pub(super) outstanding: VecDeque<usize>,
}

impl Progress {
    pub(super) fn new(through: Seq) -> Self {
        Self {
            through,
            outstanding: VecDeque::new(),
        }
    }

    /// Counts one delivery of an entry as passed.
    pub(super) fn count_item(&mut self, seq: Seq) {
        let index = seq.0.checked_sub(self.through.0 + 1);
        if let Some(remaining) = index.and_then(|index| self.outstanding.get_mut(index as usize)) {
            *remaining = remaining.saturating_sub(1);
        }
    }

    /// Returns whether `through` has grown.
    pub(super) fn advance(&mut self) -> bool {
        let before = self.through;
        while self.outstanding.front() == Some(&0) {
            self.outstanding.pop_front();
            self.through.0 += 1;
        }
        self.through > before
    }
}
