//! Queries on dead letters: webhook events that the application backend has rejected.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use super::used_slots;
use crate::ids::{SlotRange, TimestampMs};
use crate::keys::{dead_letters_of_slot, parse_dead_letter};
use crate::records::{DeadLetterRecord, Record as _};
use crate::view::{ReadView, intact};
use crate::webhooks::{DeadLetter, EventId};

/// Reads at most `limit` dead letters of a slot range after `after`, in the order of their
/// rejection.
pub fn dead_letters(
    view: &impl ReadView,
    slots: SlotRange,
    after: Option<&(TimestampMs, EventId)>,
    limit: usize,
) -> Vec<DeadLetter> {
    let from = after.map_or(TimestampMs(0), |(at, _)| *at);
    let mut first = BTreeSet::new();
    for slot in used_slots(view, slots, slots.first) {
        let range = dead_letters_of_slot(slot, from);
        view.scan(&range.from, &range.to, false, &mut |key, value| {
            let position = intact(key, parse_dead_letter(key));
            if after.is_some_and(|after| position <= *after) {
                return ControlFlow::Continue(());
            }
            let status = intact(key, DeadLetterRecord::decode_slice(value)).status;
            let (at, id) = position;
            first.insert(DeadLetter { at, id, status });
            if first.len() <= limit {
                return ControlFlow::Continue(());
            }
            first.pop_last();
            // The remaining events of the slot are later than this one.
            match first.last() {
                Some(last) if last.at >= at => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            }
        });
    }
    first.into_iter().collect()
}
