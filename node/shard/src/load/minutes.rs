//! The commands of each slot and minute, for one hour. Pure.
//!
//! The node adds the counts of the shards that it leads, and operators see them as a map of the
//! load over time. A slot is one of the 4,096 hash values of ids. A *cell* adds up consecutive
//! slots for a coarser map, and is named by its first slot.

use std::collections::BTreeMap;

use carillon_proto::admin::LoadMinute;

use super::sketch::Counts;

const MINUTE_MS: i64 = 60_000;
/// Maximum number of minutes, including the current one.
const MINUTES_MAX: i64 = 60;

/// The counts of the slots with load, by the start of their minute.
#[derive(Debug, Default)]
pub struct LoadMinutes(BTreeMap<i64, BTreeMap<u32, Counts>>);

impl LoadMinutes {
    /// Adds commands of a slot to the minute of `at_ms`.
    pub fn add(&mut self, at_ms: i64, slot: u32, counts: Counts) {
        let minute = self.0.entry(start_of(at_ms)).or_default();
        *minute.entry(slot).or_default() += counts;
    }

    /// Removes the minutes outside of the hour before `now_ms`. After a jump of the clock, some
    /// are in the future.
    pub fn trim(&mut self, now_ms: i64) {
        let current = start_of(now_ms);
        let kept = current - (MINUTES_MAX - 1) * MINUTE_MS..=current;
        self.0.retain(|minute, _| kept.contains(minute));
    }

    /// The minutes that begin at or after `since_ms`. `slots_per_cell` must not be 0.
    pub fn since(&self, since_ms: i64, slots_per_cell: u32) -> Vec<LoadMinute> {
        let mut minutes = Vec::new();
        for (at_ms, slots) in self.0.range(since_ms..) {
            let mut cells: BTreeMap<u32, Counts> = BTreeMap::new();
            for (slot, counts) in slots {
                *cells.entry(slot - slot % slots_per_cell).or_default() += *counts;
            }
            let commands = |counts: &Counts| u32::try_from(counts.commands).unwrap_or(u32::MAX);
            minutes.push(LoadMinute {
                at_ms: *at_ms,
                slots: cells.keys().copied().collect(),
                commands: cells.values().map(commands).collect(),
                bytes: cells.values().map(|counts| counts.bytes).collect(),
            });
        }
        minutes
    }
}

fn start_of(at_ms: i64) -> i64 {
    at_ms - at_ms.rem_euclid(MINUTE_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minutes_add_up_in_cells_and_end_after_an_hour() {
        let mut minutes = LoadMinutes::default();
        let (commands, bytes) = (1, 10);
        for minute in 0..100 {
            for slot in [3, 15, 16] {
                minutes.add(minute * MINUTE_MS + 7, slot, Counts { commands, bytes });
            }
        }
        minutes.trim(90 * MINUTE_MS + 7);
        assert_eq!(minutes.since(0, 1).len(), 60);
        let last = LoadMinute {
            at_ms: 90 * MINUTE_MS,
            slots: vec![0, 16],
            commands: vec![2, 1],
            bytes: vec![20, 10],
        };
        assert_eq!(minutes.since(last.at_ms, 16), [last]);
    }
}
