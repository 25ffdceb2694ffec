//! The progress of the search index: for each slot, the time of the last indexed message.
//!
//! The timestamps of a shard's messages never decrease, so later messages have the same or a later
//! time. A slot has a gap if the index lacks older messages, because their segment was lost.
//!
//! A *slot* is a hash value of conversation ids, and a shard has a range of them. The progress is
//! kept by slot, so it stays valid after splits and merges. Each commit of the index stores it, and
//! after a restart the indexer reads from these times on. A *segment* is a file with old messages
//! in an object store.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use carillon_codec::{Decode, Encode, Record};
use carillon_core::slots::SLOTS;
use carillon_core::tiers::SegmentId;
use carillon_core::{Slot, SlotRange, TimestampMs};

use crate::coverage::Coverage;
use crate::history::History;

/// Maximum number of segments that a gap names. Reading its slot again finds the others.
const GAP_SEGMENTS_MAX: usize = 8;

/// The progress of each slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct IndexWatermark {
    /// The time of each slot; `None` for a slot that was never indexed.
    times: Vec<Option<TimestampMs>>,
    /// The slots with a gap, each with its lost segments.
    pub gaps: BTreeMap<Slot, Vec<SegmentId>>,
    /// The progress of reading old messages again after a change of the index's definition.
    pub coverage: Coverage,
    /// The slots whose old messages were never read.
    pub history: History,
}

/// Successive slots with the same time.
#[derive(Clone, Copy, Debug, Decode, Encode)]
struct SlotRun {
    /// The number of slots.
    slots: u16,
    through: Option<TimestampMs>,
}

/// An [`IndexWatermark`] as the index stores it.
#[derive(Clone, Debug, Decode, Encode)]
struct WatermarkRecord {
    runs: Vec<SlotRun>,
    gaps: BTreeMap<Slot, Vec<SegmentId>>,
    coverage: Coverage,
    /// Release 0.4 cannot decode a record with this field. So after a rollback it reads all shards
    /// again, and does not take a partial index as complete.
    #[codec(default)]
    history: History,
}

impl Record for WatermarkRecord {
    const NAME: &'static str = "search watermark";
}

impl Default for IndexWatermark {
    fn default() -> Self {
        Self {
            times: vec![None; SLOTS.into()],
            gaps: BTreeMap::new(),
            coverage: Coverage::default(),
            history: History::default(),
        }
    }
}

impl IndexWatermark {
    /// The time from which messages of these slots may be missing. `None` if any of the slots was
    /// never indexed, because `None` is less than each time.
    pub fn of(&self, slots: SlotRange) -> Option<TimestampMs> {
        let all = slots.slots().map(|slot| self.times[usize::from(slot.0)]);
        all.min().flatten()
    }

    /// Sets the time of these slots. With `None` they leave the index, with their gaps and history.
    pub fn set(&mut self, slots: SlotRange, through: Option<TimestampMs>) {
        for slot in slots.slots() {
            self.times[usize::from(slot.0)] = through;
        }
        if through.is_none() {
            self.gaps.retain(|slot, _| !slots.contains(*slot));
            slots.slots().for_each(|slot| self.history.remove(slot));
        }
    }

    /// Records that the index lacks the messages of a slot in a lost segment.
    pub fn add_gap(&mut self, slot: Slot, segment: SegmentId) {
        let segments = self.gaps.entry(slot).or_default();
        if segments.len() < GAP_SEGMENTS_MAX && !segments.contains(&segment) {
            segments.push(segment);
        }
    }

    /// The slots whose gap has a segment that is no longer among the `lost` ones, which are sorted.
    pub fn repaired_slots(&self, lost: &[SegmentId]) -> Vec<Slot> {
        let is_repaired = |segment: &SegmentId| lost.binary_search(segment).is_err();
        let gaps = self.gaps.iter();
        let repaired = gaps.filter(|(_, segments)| segments.iter().any(is_repaired));
        repaired.map(|(slot, _)| *slot).collect()
    }

    /// The slots that have been indexed.
    pub fn slots(&self) -> BTreeSet<Slot> {
        let indexed = self
            .times
            .iter()
            .enumerate()
            .filter(|(_, through)| through.is_some());
        indexed.map(|(slot, _)| Slot(slot as u16)).collect()
    }

    /// Encodes the times as runs, which is short: the slots of a shard have the same time.
    pub fn encode(&self) -> Bytes {
        let runs = self.times.chunk_by(|one, next| one == next);
        let runs = runs.map(|run| SlotRun {
            slots: run.len() as u16,
            through: run[0],
        });
        WatermarkRecord {
            runs: runs.collect(),
            gaps: self.gaps.clone(),
            coverage: self.coverage.clone(),
            history: self.history.clone(),
        }
        .encoded()
    }

    /// Returns `None` for damaged data.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let WatermarkRecord {
            runs,
            gaps,
            coverage,
            history,
        } = WatermarkRecord::decode_slice(bytes).ok()?;
        let mut all = Vec::new();
        for SlotRun { slots, through } in runs {
            all.extend(std::iter::repeat_n(through, slots.into()));
        }
        (all.len() == usize::from(SLOTS)).then_some(Self {
            times: all,
            gaps,
            coverage,
            history,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_watermark_is_minimum_of_its_slots() {
        let range = |first, last| SlotRange {
            first: Slot(first),
            last: Slot(last),
        };
        let mut through = IndexWatermark::default();
        assert_eq!(through.of(SlotRange::ALL), None);
        through.set(range(0, 99), Some(TimestampMs(7)));
        through.set(range(100, 199), Some(TimestampMs(5)));
        assert_eq!(through.of(range(50, 150)), Some(TimestampMs(5)));
        assert_eq!(
            through.of(range(150, 200)),
            None,
            "one slot was never indexed"
        );
        assert_eq!(through.slots().len(), 200);
        assert_eq!(
            IndexWatermark::decode(&through.encode()),
            Some(through.clone())
        );
        assert!(through.encode().len() < 40);
        let lost = [SegmentId(1), SegmentId(2)];
        for segment in lost {
            through.add_gap(Slot(3), segment);
        }
        assert_eq!(
            IndexWatermark::decode(&through.encode()),
            Some(through.clone())
        );
        assert!(through.repaired_slots(&lost).is_empty());
        assert_eq!(through.repaired_slots(&lost[..1]), [Slot(3)]);
        through.set(range(0, 9), None);
        assert!(through.gaps.is_empty());
        assert_eq!(through.slots().first(), Some(&Slot(10)));
        assert_eq!(IndexWatermark::decode(&through.encode()[1..]), None);
        assert_eq!(IndexWatermark::decode(&[]), None);
    }
}
