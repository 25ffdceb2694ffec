//! The pages of lists.

use carillon_codec::{Decode, Encode};

/// Consecutive items of a list that is sorted by keys of the type `K`.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Page<T, K> {
    /// The items, in the order of the list.
    pub items: Vec<T>,
    /// The key after which the next page starts; `None` at the end.
    pub next: Option<K>,
}

impl<T, K> Page<T, K> {
    /// The page of an empty list.
    pub const EMPTY: Self = Page {
        items: Vec::new(),
        next: None,
    };

    /// Converts each item.
    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U, K> {
        Page {
            items: self.items.into_iter().map(convert).collect(),
            next: self.next,
        }
    }
}
