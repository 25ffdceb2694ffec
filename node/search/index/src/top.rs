//! Collects the hits of one page: the first ones in the requested order after the end of the previous page.
//! It keeps only as many as the page needs.
//!
//! Hits are sorted by their [`Rank`], the highest first unless the order is ascending. A page
//! begins after the last rank of the previous one, so new messages do not shift it. [`Top`] is a
//! heap with the worst kept hit on top, which a better one replaces.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use crate::attributes::ordered_bytes;

/// The rank of a hit. The fields are compared in their order. Ranks are unique, because a seq is
/// the position of a message in its conversation.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The score, or the value of the attribute that sorts the hits; 0 if they are sorted by time.
    pub value: i128,
    pub sent_at_ms: i64,
    pub seq: u64,
    pub conversation: String,
}

impl Rank {
    fn numbers(&self) -> (i128, i64, u64) {
        (self.value, self.sent_at_ms, self.seq)
    }

    /// Returns bytes that are higher for an earlier hit. Callers merge the hits of several nodes by
    /// them.
    pub fn key(&self, is_ascending: bool) -> Vec<u8> {
        let mut key = ordered_bytes(self.value).to_vec();
        // Flipping the sign bit makes the bytes sort like the signed number.
        key.extend((self.sent_at_ms ^ i64::MIN).to_be_bytes());
        key.extend(self.seq.to_be_bytes());
        key.extend(self.conversation.as_bytes());
        // Without an end mark, the id `a` would be lower than `ab` also after the inversion below.
        key.push(0);
        if is_ascending {
            key.iter_mut().for_each(|byte| *byte = !*byte);
        }
        key
    }
}

/// Compares two hits: the earlier one is less.
fn compare<T: Ord>(one: &T, other: &T, is_ascending: bool) -> Ordering {
    if is_ascending {
        one.cmp(other)
    } else {
        other.cmp(one)
    }
}

/// A rank in the order of the hits.
#[derive(PartialEq, Eq)]
struct Listed {
    rank: Rank,
    is_ascending: bool,
}

impl Ord for Listed {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(&self.rank, &other.rank, self.is_ascending)
    }
}

impl PartialOrd for Listed {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The first ranks after a given one.
pub(crate) struct Top {
    limit: usize,
    after: Option<Rank>,
    /// Whether the lowest rank comes first, instead of the highest.
    is_ascending: bool,
    /// The last rank is on top.
    ranks: BinaryHeap<Listed>,
}

impl Top {
    pub fn new(limit: usize, after: Option<Rank>, is_ascending: bool) -> Self {
        Self {
            limit,
            after,
            is_ascending,
            ranks: BinaryHeap::with_capacity(limit + 1),
        }
    }

    /// Returns an empty collector for the same page, whose ranks have another kind of value.
    /// `convert` translates the value of `after`, and must keep the order. A search uses this to
    /// rank one segment by the positions of its attribute values, which are cheaper to read.
    pub fn converted<E>(&self, convert: impl FnOnce(i128) -> Result<i128, E>) -> Result<Self, E> {
        let mut after = self.after.clone();
        if let Some(after) = &mut after {
            after.value = convert(after.value)?;
        }
        Ok(Self::new(self.limit, after, self.is_ascending))
    }

    /// Adds a hit if it is one of the first. Reads its conversation only if the other values are
    /// not sufficient to decide. `numbers` are the first three fields of its [`Rank`].
    pub fn push<E>(
        &mut self,
        numbers: (i128, i64, u64),
        conversation: impl FnOnce() -> Result<String, E>,
    ) -> Result<(), E> {
        let is_ascending = self.is_ascending;
        let compared_to = |rank: &Rank| compare(&numbers, &rank.numbers(), is_ascending);
        let last = self.ranks.peek().filter(|_| self.ranks.len() == self.limit);
        let after = self.after.as_ref();
        // Skip a hit of an earlier page, or one after the last hit of a full page. A tie needs the
        // conversation, which is expensive to read.
        if after.is_some_and(|after| compared_to(after).is_lt())
            || last.is_some_and(|last| compared_to(&last.rank).is_gt())
        {
            return Ok(());
        }
        let (value, sent_at_ms, seq) = numbers;
        let rank = Rank {
            value,
            sent_at_ms,
            seq,
            conversation: conversation()?,
        };
        if after.is_none_or(|after| compare(&rank, after, is_ascending).is_gt()) {
            self.ranks.push(Listed { rank, is_ascending });
            if self.ranks.len() > self.limit {
                self.ranks.pop();
            }
        }
        Ok(())
    }

    /// Returns the hits in their order.
    pub fn end(self) -> Vec<Rank> {
        let sorted = self.ranks.into_sorted_vec();
        sorted.into_iter().map(|listed| listed.rank).collect()
    }
}
