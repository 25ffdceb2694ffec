//! Tracks the reindexing after a change of the index's definition.
//!
//! A *part* of the definition is one declared attribute, or the word forms of one language. If an operator
//! declares the attribute `price`, all indexed slots *lack* that part until their messages were read again.
//!
//! Invariant: in a slot that does not lack a part, all indexed messages have the part. New messages
//! always get all parts.
//!
//! A *slot* is a hash value of conversation ids, and the unit in which the indexer reads old
//! messages again. Searches ask [`Coverage::lacks`], so that they do not return partial results as
//! complete.

use std::collections::{BTreeMap, BTreeSet};

use carillon_codec::{Decode, Encode};
use carillon_core::{ConversationId, Seq, Slot, SlotRange};
use carillon_search_index::Part;

/// The progress of the reindexing. Each commit of the index stores it, so both change together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub(super) struct Coverage {
    /// The name of each part, with the slots that lack it, in order.
    /// A complete part stays with an empty list, because the keys are also the stored definition.
    /// The name of an attribute's part includes its type, so a changed type is a new part.
    lacking: BTreeMap<String, Vec<SlotRange>>,
    /// The next entry to read in a slot that is partly done.
    pub position: Option<(ConversationId, Seq)>,
}

/// Joins ascending slots into ranges.
fn ranges_of(slots: impl IntoIterator<Item = Slot>) -> Vec<SlotRange> {
    let mut ranges: Vec<SlotRange> = Vec::new();
    for slot in slots {
        match ranges.last_mut() {
            Some(range) if range.last.0 + 1 == slot.0 => range.last = slot,
            _ => ranges.push(SlotRange {
                first: slot,
                last: slot,
            }),
        }
    }
    ranges
}

impl Coverage {
    /// Changes to another definition: the `indexed` slots lack its new parts. Returns whether it
    /// differs.
    pub fn define(&mut self, parts: &[Part], indexed: &BTreeSet<Slot>) -> bool {
        let names: BTreeSet<String> = parts.iter().map(Part::to_string).collect();
        let is_changed = !self.lacking.keys().eq(&names);
        // New messages do not get a removed part, so it is new if it returns.
        self.lacking.retain(|name, _| names.contains(name));
        for name in names {
            let all = || ranges_of(indexed.iter().copied());
            self.lacking.entry(name).or_insert_with(all);
        }
        // The entries before the position were read without the new parts, so their slot begins
        // again.
        if is_changed {
            self.position = None;
        }
        is_changed
    }

    /// Whether a slot for which `is_searched` holds lacks the part. All slots lack an unknown part.
    pub fn lacks(&self, part: &Part, is_searched: impl Fn(Slot) -> bool) -> bool {
        self.lacking.get(&part.to_string()).is_none_or(|ranges| {
            let mut slots = ranges.iter().flat_map(|range| range.slots());
            slots.any(is_searched)
        })
    }

    /// The names of the parts that at least one slot lacks.
    pub fn lacking_parts(&self) -> Vec<String> {
        let lacking = self.lacking.iter().filter(|(_, slots)| !slots.is_empty());
        lacking.map(|(name, _)| name.clone()).collect()
    }

    /// The slots that lack a part.
    pub fn lacking_slots(&self) -> BTreeSet<Slot> {
        let ranges = self.lacking.values().flatten();
        ranges.flat_map(|range| range.slots()).collect()
    }

    /// Records that these slots lack nothing: they were read again, or have left the index.
    pub fn finish(&mut self, is_done: impl Fn(Slot) -> bool) {
        for ranges in self.lacking.values_mut() {
            let slots = ranges.iter().flat_map(|range| range.slots());
            *ranges = ranges_of(slots.filter(|slot| !is_done(*slot)));
        }
        self.position.take_if(|(id, _)| is_done(id.slot()));
    }
}

#[cfg(test)]
mod tests {
    use carillon_search_index::{Attribute, AttributeType};

    use super::*;

    fn price(kind: AttributeType) -> Part {
        let name = "price".to_owned();
        Part::Attribute(Attribute { name, kind })
    }

    #[test]
    fn new_changed_and_returning_parts_are_lacking() {
        let parts = [price(AttributeType::Number), price(AttributeType::Keyword)];
        let (number, keyword) = (&parts[0], &parts[1]);
        let indexed = BTreeSet::from([1, 2, 3, 7].map(Slot));
        let mut coverage = Coverage::default();
        assert!(coverage.define(&parts[..1], &indexed));
        assert_eq!(coverage.lacking_slots(), indexed);
        coverage.finish(|slot| slot == Slot(2));
        assert!(!coverage.lacks(number, |slot| slot == Slot(2)));
        assert!(coverage.lacks(number, |slot| slot == Slot(3)));
        assert!(coverage.lacks(keyword, |slot| slot == Slot(2)));

        // A restart continues.
        coverage.position = Some(("team".parse().unwrap(), Seq(9)));
        let before = coverage.clone();
        assert!(!coverage.define(&parts[..1], &indexed));
        assert_eq!(coverage, before);

        for changed in [&parts[1..], &parts[..1]] {
            assert!(coverage.define(changed, &indexed));
            assert_eq!(coverage.lacking_slots(), indexed);
            assert_eq!(coverage.position, None);
            coverage.finish(|_| true);
            assert!(coverage.lacking_parts().is_empty());
        }
        assert!(coverage.define(&[], &indexed));
        assert!(coverage.lacking_slots().is_empty());
    }
}
