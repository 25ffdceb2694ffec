//! The difference between two contents of a view.
//!
//! A view is a live list that an app shows, such as a timeline. Its reader compares the last
//! content with the new one, so that the app redraws only what has changed. From `abcde` to
//! `eabcd`, the elements `abcd` stay, and `e` is removed and inserted.

use std::collections::HashMap;
use std::sync::Arc;

/// An element of a view.
pub trait Keyed: Clone + PartialEq {
    /// Returns the id, which is unique in the view.
    fn key(&self) -> &str;
}

/// One change of a view. Each index refers to the list after the earlier diffs of the batch. An
/// element that moves is removed and inserted.
#[derive(Debug, Clone, PartialEq)]
pub enum Diff<T> {
    /// Replaces all elements.
    Reset {
        /// The new elements.
        values: Vec<T>,
    },
    /// Inserts an element.
    Insert {
        /// Its position.
        index: usize,
        /// The element.
        value: T,
    },
    /// Replaces an element with a newer one of the same id.
    Set {
        /// Its position.
        index: usize,
        /// The element.
        value: T,
    },
    /// Removes an element.
    Remove {
        /// Its position.
        index: usize,
    },
}

impl<T> Diff<T> {
    /// Applies the change to the app's copy of the view.
    ///
    /// # Panics
    /// If `list` lacks an earlier diff.
    pub fn apply(self, list: &mut Vec<T>) {
        match self {
            Self::Reset { values } => *list = values,
            Self::Insert { index, value } => list.insert(index, value),
            Self::Set { index, value } => list[index] = value,
            Self::Remove { index } => drop(list.remove(index)),
        }
    }
}

pub(crate) fn reset<T: Clone>(new: &[Arc<T>]) -> Diff<T> {
    let values = new.iter().map(|value| T::clone(value)).collect();
    Diff::Reset { values }
}

pub(crate) fn is_same<T: PartialEq>(old: &Arc<T>, new: &Arc<T>) -> bool {
    Arc::ptr_eq(old, new) || old == new
}

/// Returns the diffs that turn `old` into `new`, with as few moves as possible.
pub(crate) fn between<T: Keyed>(old: &[Arc<T>], new: &[Arc<T>]) -> Vec<Diff<T>> {
    let old_index: HashMap<&str, usize> = (old.iter().map(|value| value.key())).zip(0..).collect();
    // For each new element: its index in `old`.
    let sources: Vec<Option<usize>> = (new.iter())
        .map(|value| old_index.get(value.key()).copied())
        .collect();

    // The longest sequence of elements that keeps its order stays. All others are removed or inserted.
    let staying = longest_increasing(sources.iter().flatten().copied());
    // No element stays, so one reset is shorter than removing and inserting all.
    if staying.is_empty() && !old.is_empty() {
        return vec![reset(new)];
    }

    // Removals go from the end, so that each keeps the indexes of the next ones valid.
    let stays = |index: &usize| staying.binary_search(index).is_ok();
    let leaving = (0..old.len()).rev().filter(|index| !stays(index));
    let mut diffs: Vec<_> = leaving.map(|index| Diff::Remove { index }).collect();

    for (index, (element, source)) in new.iter().zip(sources).enumerate() {
        let source = source.filter(stays);
        if source.is_some_and(|source| is_same(&old[source], element)) {
            continue;
        }
        let value = T::clone(element);
        diffs.push(match source {
            Some(_) => Diff::Set { index, value },
            None => Diff::Insert { index, value },
        });
    }
    diffs
}

/// Returns a longest increasing subsequence of distinct numbers.
fn longest_increasing(numbers: impl Iterator<Item = usize>) -> Vec<usize> {
    // `ends[n]` is the smallest number that ends a subsequence of n + 1 numbers.
    let mut ends: Vec<usize> = Vec::new();
    // For each number, the one before it in its subsequence. The result follows these links back.
    let mut previous = HashMap::new();
    for number in numbers {
        let length = ends.partition_point(|end| *end < number);
        if length > 0 {
            previous.insert(number, ends[length - 1]);
        }
        match ends.get_mut(length) {
            Some(end) => *end = number,
            None => ends.push(number),
        }
    }
    let before = |number: &usize| previous.get(number).copied();
    let mut found: Vec<_> = std::iter::successors(ends.last().copied(), before).collect();
    found.reverse();
    found
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;

    impl Keyed for (String, u8) {
        fn key(&self) -> &str {
            &self.0
        }
    }

    fn list(keys: &str) -> Vec<Arc<(String, u8)>> {
        keys.chars().map(|key| Arc::new((key.into(), 0))).collect()
    }

    #[test]
    fn moved_element_is_one_removal_and_one_insertion() {
        assert_eq!(between(&list("abcde"), &list("eabcd")).len(), 2);
        assert_eq!(between(&list("abcde"), &list("bcdea")).len(), 2);
        assert_eq!(between(&list("abcde"), &list("abcde")), []);
    }

    #[test]
    fn diffs_turn_any_list_into_any_other() {
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let [old, new] = [(); 2].map(|()| {
                let mut keys: Vec<u8> = (0..12).collect();
                keys.shuffle(&mut random);
                keys.truncate(random.random_range(0..12));
                let value = |key: u8| Arc::new((key.to_string(), random.random_range(0..2)));
                keys.into_iter().map(value).collect::<Vec<_>>()
            });
            let mut folded = Vec::new();
            for diff in [reset(&old)].into_iter().chain(between(&old, &new)) {
                diff.apply(&mut folded);
            }
            assert_eq!(Diff::Reset { values: folded }, reset(&new), "seed {seed}");
        }
    }
}
