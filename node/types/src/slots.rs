//! Hash slots: ids hash to a fixed number of slots, and a shard is a contiguous slot range.
//!
//! Every key on disk begins with its slot, so the hash function and the number of slots never
//! change.
//!
//! Related ids share a slot, so that no split separates them and one command can change both.

use std::fmt;

use carillon_codec::{Decode, Encode};
use xxhash_rust::xxh3::xxh3_64;

/// The number of slots. Fixed for the lifetime of a cluster.
pub const SLOTS: u16 = 4096;

/// The prefix of support conversation ids. [`Slot::of`] puts these conversations into the slot of
/// their team.
pub(crate) const SUPPORT_PREFIX: &str = "support:";
/// The prefix of the conversations with posts. [`Slot::of`] puts them into the slot of their author.
pub const POSTS_PREFIX: &str = "posts:";
/// The prefix of thread ids. [`Slot::of`] puts a thread into the slot of its parent.
pub const THREAD_PREFIX: &str = "thread:";
/// Separates the two ids in a conversation id. No other id contains it.
pub(crate) const PAIR_SEPARATOR: u8 = b',';

/// One of the [`SLOTS`] slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
#[codec(check = Slot::check)]
pub struct Slot(pub u16);

impl Slot {
    /// The number itself.
    #[inline]
    pub const fn get(self) -> u16 {
        self.0
    }

    /// The slot of an id. A support conversation, `support:team,a`, is in the slot of its team,
    /// `posts:a` in that of its author, and `thread:1,a` in that of its parent.
    #[inline]
    pub fn of(id: &[u8]) -> Slot {
        // The thread prefix goes first, because the parent may be posts or a support conversation.
        let mut id = split_pair(id, THREAD_PREFIX).map_or(id, |(_, parent)| parent);
        // A user id may itself begin with `posts:`. The user `posts:a` and their posts
        // `posts:posts:a` must share a slot, so all such prefixes are removed.
        while let Some(author) = id.strip_prefix(POSTS_PREFIX.as_bytes()) {
            id = author;
        }
        let id = split_pair(id, SUPPORT_PREFIX).map_or(id, |(team, _)| team);
        Slot((xxh3_64(id) % u64::from(SLOTS)) as u16)
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.0 < SLOTS {
            Ok(())
        } else {
            Err("a slot is out of range")
        }
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A slot range from `first` to `last`, both inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Decode, Encode)]
#[codec(check = SlotRange::check)]
pub struct SlotRange {
    /// The first slot.
    pub first: Slot,
    /// The last slot, `first ≤ last < SLOTS`.
    pub last: Slot,
}

impl SlotRange {
    /// Every slot.
    pub const ALL: SlotRange = SlotRange {
        first: Slot(0),
        last: Slot(SLOTS - 1),
    };

    /// True when the range contains `slot`.
    #[inline]
    pub fn contains(self, slot: Slot) -> bool {
        self.first <= slot && slot <= self.last
    }

    /// The smallest key in the range (inclusive start).
    pub fn key_start(self) -> [u8; 2] {
        self.first.0.to_be_bytes()
    }

    /// The smallest key after the range (exclusive end).
    /// Keys have the slot in big-endian order. [`SLOTS`] fits into a `u16`, so the sum does too.
    pub fn key_end(self) -> [u8; 2] {
        (self.last.0 + 1).to_be_bytes()
    }

    /// Splits the range into the slots before `at` and the slots from `at` on. None when either
    /// part would be empty.
    pub fn split(self, at: Slot) -> Option<(SlotRange, SlotRange)> {
        if at <= self.first || self.last < at {
            return None;
        }
        let before = SlotRange {
            first: self.first,
            last: Slot(at.0 - 1),
        };
        let after = SlotRange {
            first: at,
            last: self.last,
        };
        Some((before, after))
    }

    /// Joins this range with its right neighbour; none when `right` does not directly follow.
    pub fn joined(self, right: SlotRange) -> Option<SlotRange> {
        let is_next = u32::from(self.last.0) + 1 == u32::from(right.first.0);
        (is_next && right.first <= right.last).then_some(SlotRange {
            first: self.first,
            last: right.last,
        })
    }

    /// The slot at which the range splits into halves; none for a single slot.
    pub fn middle(self) -> Option<Slot> {
        (self.first < self.last).then(|| Slot(self.first.0 + (self.last.0 - self.first.0) / 2 + 1))
    }

    /// True when the two ranges share a slot.
    pub fn overlaps(self, other: SlotRange) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Iterates over the slots.
    pub fn slots(self) -> impl Iterator<Item = Slot> {
        (self.first.0..=self.last.0).map(Slot)
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.first <= self.last {
            Ok(())
        } else {
            Err("a slot range is reversed")
        }
    }
}

impl From<Slot> for SlotRange {
    fn from(slot: Slot) -> Self {
        SlotRange {
            first: slot,
            last: slot,
        }
    }
}

impl fmt::Display for SlotRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

/// The ids before and after the first separator that follows the prefix.
pub(crate) fn split_pair<'a>(id: &'a [u8], prefix: &str) -> Option<(&'a [u8], &'a [u8])> {
    let pair = id.strip_prefix(prefix.as_bytes())?;
    let middle = pair.iter().position(|byte| *byte == PAIR_SEPARATOR)?;
    Some((&pair[..middle], &pair[middle + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_ranges_split_into_two_nonempty_ranges() {
        let range = |first, last| SlotRange {
            first: Slot(first),
            last: Slot(last),
        };
        let whole = range(16, 31);
        assert_eq!(whole.middle(), Some(Slot(24)));
        assert_eq!(whole.split(Slot(24)), Some((range(16, 23), range(24, 31))));
        assert_eq!(whole.split(Slot(31)), Some((range(16, 30), range(31, 31))));
        for at in [0, 16, 32] {
            assert_eq!(whole.split(Slot(at)), None, "at {at}");
        }
        assert_eq!(range(16, 23).joined(range(24, 31)), Some(whole));
        for right in [range(25, 31), range(23, 31), range(8, 15), range(16, 23)] {
            assert_eq!(range(16, 23).joined(right), None, "{right}");
        }
        assert_eq!(range(3, 4).middle(), Some(Slot(4)));
        assert_eq!(range(3, 3).middle(), None);
        let overlapping = [(0, 16), (20, 21), (31, 40)].map(|(a, b)| whole.overlaps(range(a, b)));
        assert_eq!(overlapping, [true; 3]);
        assert!(!whole.overlaps(range(0, 15)) && !whole.overlaps(range(32, 40)));
    }

    #[test]
    fn slot_hashes_are_stable() {
        // The first value is the published xxh3 hash of empty input. The others are in the keys on
        // every cluster's disks and must never change.
        assert_eq!(xxh3_64(b""), 0x2d06_8005_38d3_94c2);
        assert_eq!(Slot::of(b"alice"), Slot(1712));
        assert_eq!(Slot::of(b"direct:alice,bob"), Slot(3122));
        assert_eq!(Slot::of(b"support:alice,bob"), Slot(1712));
        assert_eq!(Slot::of(b"posts:alice"), Slot(1712));
        assert_eq!(Slot::of(b"posts:posts:alice"), Slot(1712));
        assert_eq!(SlotRange::ALL.key_end(), [0x10, 0x00]);
        assert!(SlotRange::ALL.contains(Slot(4095)));
    }
}
