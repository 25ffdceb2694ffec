//! Divides tables of users by slot, so that the users of one shard are found without a scan of all.

use std::ops::RangeInclusive;

use carillon_core::{SLOTS, Slot, SlotRange};

/// Number of parts of a table.
pub(super) const STRIPES: usize = 256;

/// The part that has the users of a slot.
pub(super) fn stripe_of(slot: Slot) -> usize {
    usize::from(slot.0) * STRIPES / usize::from(SLOTS)
}

/// The parts that have the users of these slots. The first and the last may have others, too.
pub(super) fn stripes_of(slots: SlotRange) -> RangeInclusive<usize> {
    stripe_of(slots.first)..=stripe_of(slots.last)
}
