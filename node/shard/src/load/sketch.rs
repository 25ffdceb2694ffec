//! Finds the most frequent ids in a stream with constant memory (Misra and Gries, 1982). Pure.
//!
//! A shard uses it to name its busiest conversations and senders. Each command raises the weight of
//! its id. If the id is new and the table is full, all weights fall by one instead. So rare ids
//! lose their places, and frequent ones stay.
//!
//! Invariant: the count of an id is never too high, and too low by at most one in `IDS_MAX + 1` of
//! all counted commands.

use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of ids that a sketch tracks. More ids lower the error, but each command searches
/// them linearly.
const IDS_MAX: usize = 64;

/// A number of commands, and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of commands.
    pub commands: u64,
    /// Their encoded size, in bytes.
    pub bytes: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.commands += other.commands;
        self.bytes += other.bytes;
    }
}

#[derive(Debug, Default)]
struct Entry {
    /// A copy, because the id of a command keeps its whole log entry in memory.
    id: Vec<u8>,
    /// The id loses its place when this reaches 0.
    weight: u64,
    /// The commands since the id got its place.
    counts: Counts,
}

/// The most frequent ids, with their counts.
#[derive(Debug, Default)]
pub(super) struct Sketch {
    /// One hash for each tracked id, in the order of `entries`.
    hashes: Vec<u64>,
    /// The tracked ids, and then free entries. New ids reuse their buffers.
    entries: Vec<Entry>,
}

impl Sketch {
    /// Counts one command of an id.
    pub(super) fn count(&mut self, id: &[u8], command: Counts) {
        let hash = xxh3_64(id);
        let mut tracked = self.hashes.iter().zip(&self.entries);
        let place = match tracked.position(|(known, entry)| *known == hash && entry.id == id) {
            Some(place) => place,
            None if self.hashes.len() == IDS_MAX => return self.decrement_all(),
            None => self.insert(hash, id),
        };
        let entry = &mut self.entries[place];
        entry.weight += 1;
        entry.counts += command;
    }

    /// Gives an id the first free entry, whose weight is 0. Returns its place.
    fn insert(&mut self, hash: u64, id: &[u8]) -> usize {
        let place = self.hashes.len();
        self.hashes.push(hash);
        if place == self.entries.len() {
            self.entries.push(Entry::default());
        }
        let entry = &mut self.entries[place];
        entry.id.clear();
        entry.id.extend_from_slice(id);
        entry.counts = Counts::default();
        place
    }

    /// Lowers all weights, and frees the places that reach 0. Each decrement undoes an earlier
    /// increment, so the loop takes at most one step for each command on average.
    fn decrement_all(&mut self) {
        // Backwards, so that a removal moves only an entry that is already done. Both lists make
        // the same swap, and the freed entry stays behind the tracked ones.
        for place in (0..self.hashes.len()).rev() {
            self.entries[place].weight -= 1;
            if self.entries[place].weight == 0 {
                self.hashes.swap_remove(place);
                self.entries.swap(place, self.hashes.len());
            }
        }
    }

    /// The tracked ids, in no order.
    pub(super) fn ids(&self) -> impl Iterator<Item = (String, Counts)> {
        let tracked = self.entries.iter().take(self.hashes.len());
        tracked.map(|entry| {
            (
                String::from_utf8_lossy(&entry.id).into_owned(),
                entry.counts,
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn counts_stay_within_their_bound_among_many_rare_ids() {
        const COMMANDS: u64 = 20_000;
        let (mut sketch, mut exact) = (Sketch::default(), BTreeMap::new());
        for number in 0..COMMANDS {
            let id = match number {
                _ if number > COMMANDS / 2 && number.is_multiple_of(2) => "late".to_owned(),
                _ if number % 20 == 1 => "steady".to_owned(),
                _ => format!("rare-{}", number % 3_001),
            };
            let (commands, bytes) = (1, 10);
            sketch.count(id.as_bytes(), Counts { commands, bytes });
            *exact.entry(id).or_insert(0_u64) += 1;
        }
        assert!(sketch.entries.len() <= IDS_MAX);
        let found: BTreeMap<String, Counts> = sketch.ids().collect();
        assert!(found.contains_key("late") && found.contains_key("steady"));
        for (id, commands) in exact {
            let counts = found.get(&id).copied().unwrap_or_default();
            let least = commands.saturating_sub(COMMANDS / (IDS_MAX as u64 + 1));
            assert!((least..=commands).contains(&counts.commands), "{id}");
            assert_eq!(counts.bytes, 10 * counts.commands);
        }
    }
}
