//! Tracks the old messages that the index has not read yet: the *history* of a new replica.
//!
//! A year of messages takes hours to index, and users mostly search for recent ones. So the indexer
//! reads the history in *rounds*: first the last day of all slots, then the last week, and so on.
//! Each commit of the index stores the round of each slot, so a restart continues there.
//!
//! A *slot* is a hash value of conversation ids. The progress is kept by slot, so it stays valid
//! after splits and merges.
//!
//! Invariant: a slot in round `n` lacks only messages that are older than those of round `n - 1`.

use std::collections::BTreeMap;

use carillon_codec::{Decode, Encode};
use carillon_core::{ConversationId, Seq, Slot, TimestampMs};

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
/// For each round but the last: the age of its oldest messages in days, and the percentage of a year's
/// messages that is read when it ends. The last round reads the rest.
const ROUNDS: [(i64, usize); 4] = [(1, 1), (7, 2), (30, 8), (180, 50)];

/// A period of the history, which is read in all slots before the next one. The newest comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub(super) struct Round {
    number: u8,
}

impl Round {
    /// The time of the round's oldest messages; none for the last round.
    pub fn since(self, now: TimestampMs) -> Option<TimestampMs> {
        let (days, _) = ROUNDS.get(usize::from(self.number))?;
        Some(TimestampMs(now.0.saturating_sub(days * DAY_MS)))
    }

    /// The time from which earlier rounds have read the messages; none for the first round. It moves
    /// with `now`, so that rounds overlap a little.
    pub fn until(self, now: TimestampMs) -> Option<TimestampMs> {
        self.previous()?.since(now)
    }

    fn previous(self) -> Option<Self> {
        let number = self.number.checked_sub(1)?;
        Some(Self { number })
    }

    fn next(self) -> Option<Self> {
        let number = self.number.saturating_add(1);
        (usize::from(number) <= ROUNDS.len()).then_some(Self { number })
    }

    /// How much of a slot is read when this round begins.
    fn percent_before(self) -> usize {
        let previous = self.previous().map(|round| usize::from(round.number));
        let previous = previous.and_then(|number| ROUNDS.get(number));
        previous.map_or(0, |(_, percent)| *percent)
    }
}

/// The slots whose history the index still lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub(super) struct History {
    /// The next round of each slot.
    rounds: BTreeMap<Slot, Round>,
    /// The number of slots that were finished since `rounds` was last empty.
    finished: u32,
    /// The next entry to read in a slot whose round is partly done.
    pub position: Option<(ConversationId, Seq)>,
}

impl History {
    /// Records that the index lacks all old messages of a slot.
    pub fn add(&mut self, slot: Slot) {
        self.rounds.insert(slot, Round::default());
        self.position.take_if(|(id, _)| id.slot() == slot);
    }

    /// Records that a slot has finished its round.
    pub fn advance(&mut self, slot: Slot) {
        match self.rounds.get(&slot).and_then(|round| round.next()) {
            Some(next) => {
                self.rounds.insert(slot, next);
                self.position.take_if(|(id, _)| id.slot() == slot);
            }
            None => {
                self.finished += 1;
                self.remove(slot);
            }
        }
    }

    /// Removes a slot that is complete, or has left the index.
    pub fn remove(&mut self, slot: Slot) {
        self.rounds.remove(&slot);
        self.position.take_if(|(id, _)| id.slot() == slot);
        if self.rounds.is_empty() {
            self.finished = 0;
        }
    }

    pub fn lacks(&self, slot: Slot) -> bool {
        self.rounds.contains_key(&slot)
    }

    /// The slots with their next rounds, in the order of work. The slot that is partly done comes
    /// first, or another one would take its position.
    pub fn pending(&self) -> Vec<(Round, Slot)> {
        let begun = self.position.as_ref().map(|(id, _)| id.slot());
        let mut pending = Vec::from_iter(self.rounds.iter().map(|(slot, round)| (*round, *slot)));
        pending.sort_by_key(|(round, slot)| (Some(*slot) != begun, *round, *slot));
        pending
    }

    /// An estimate of how much is read, 0 to 99; none if the index lacks nothing.
    pub fn percent(&self) -> Option<u8> {
        let (pending, finished) = (self.rounds.values(), self.finished as usize);
        let done = pending.map(|round| round.percent_before()).sum::<usize>() + 100 * finished;
        (!self.rounds.is_empty()).then(|| (done / (self.rounds.len() + finished)) as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_cover_all_time_and_newest_come_first() {
        let (mut history, now) = (History::default(), TimestampMs(1_000 * DAY_MS));
        let slots = [Slot(1), Slot(2)];
        slots.into_iter().for_each(|slot| history.add(slot));

        let (mut read_since, mut newest_since, mut percent) = ([None; 2], Some(now), 0);
        while let Some(&(round, slot)) = history.pending().first() {
            let read_since = &mut read_since[usize::from(slot.0) - 1];
            assert_eq!(round.until(now), *read_since);
            assert!(round.since(now) <= newest_since);
            assert!((percent..100).contains(&history.percent().unwrap()));
            (*read_since, newest_since) = (round.since(now), round.since(now));
            percent = history.percent().unwrap();
            history.advance(slot);
        }
        assert_eq!((read_since, percent), ([None; 2], 75));
        assert_eq!(history, History::default());
    }
}
