//! Finds the slots that have keys. Each scan costs a seek, and most slots of a small cluster are empty.
//!
//! Each key begins with its slot. So one seek finds the next used slot, and skips all empty ones
//! before it. Queries over all slots of a shard use this instead of a scan in each slot.

use std::ops::ControlFlow;

use crate::ids::{Slot, SlotRange};
use crate::keys::{Entry, ParsePart, Table, slot_of};
use crate::view::ReadView;

/// If a seek finds keys in the very slot where it began, this many slots from there count as used.
/// So a full shard pays little for the checks. Each empty slot among them costs the caller a scan.
const UNCHECKED_SLOTS: u16 = 16;

/// The slots of a range from `first` on that have keys, in order, and possibly some empty ones.
pub fn used_slots(
    view: &impl ReadView,
    slots: SlotRange,
    first: Slot,
) -> impl Iterator<Item = Slot> {
    let mut next = first.max(slots.first).0;
    // Slots before this one are returned without a seek.
    let mut checked_from = next;
    std::iter::from_fn(move || {
        if (checked_from..=slots.last.0).contains(&next) {
            let found = first_used(view, Slot(next), slots.last)?.0;
            // The seek has skipped nothing, so the following ones would probably not either.
            if found == next {
                checked_from = next + UNCHECKED_SLOTS;
            }
            next = found;
        }
        let slot = Slot(next);
        next += 1;
        slots.contains(slot).then_some(slot)
    })
}

/// Converts the first `limit` entries of a table that each slot has, ordered by slot and id. Starts
/// after the id `after` in its slot.
pub(crate) fn select<I: ParsePart, R, T>(
    view: &impl ReadView,
    slots: SlotRange,
    table: impl Fn(Slot) -> Table<I, R>,
    after: Option<(Slot, I)>,
    limit: usize,
    convert: impl Fn(Entry<'_, I, R>) -> T,
) -> Vec<T> {
    let (first, after) = after.unzip();
    let first = first.unwrap_or(slots.first);
    let mut found = Vec::new();
    for slot in used_slots(view, slots, first) {
        let range = table(slot).after(after.as_ref().filter(|_| slot == first));
        found.extend(range.select(view, limit - found.len(), |entry| Some(convert(entry))));
        if found.len() == limit {
            break;
        }
    }
    found
}

fn first_used(view: &impl ReadView, first: Slot, last: Slot) -> Option<Slot> {
    let (rest, mut found) = (SlotRange { first, last }, None);
    // `false` scans forward, and the scan ends at the first key.
    view.scan(&rest.key_start(), &rest.key_end(), false, &mut |key, _| {
        found = slot_of(key);
        ControlFlow::Break(())
    });
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryView;
    use crate::view::View as _;

    #[test]
    fn each_used_slot_is_found_and_most_empty_ones_are_skipped() {
        let used = [0_u16, 7, 100, 101, 102, 116, 117, 118, 900, 4_095];
        let mut view = MemoryView::default();
        for slot in used {
            view.put(&[&slot.to_be_bytes()[..], b"key"].concat(), b"value");
        }
        for (first, last) in [(0, 4_095), (1, 900), (101, 117), (119, 899), (4_095, 4_095)] {
            let slots = SlotRange {
                first: Slot(0),
                last: Slot(last),
            };
            let found = used_slots(&view, slots, Slot(first)).map(|slot| slot.0);
            let found: Vec<u16> = found.collect();
            assert!(found.is_sorted_by(|one, next| one < next) && found.len() < 60);
            assert!(found.iter().all(|slot| (first..=last).contains(slot)));
            for slot in used.iter().filter(|slot| (first..=last).contains(*slot)) {
                assert!(found.contains(slot), "{slot} of {first} to {last}");
            }
        }
    }
}
