//! Lets a scan of one owner's records skip the table files that have none of them.
//!
//! The *owner* of a record is a conversation or a user. The *owner prefix* of a key is its slot,
//! its kind, the owner's id and the zero that ends the id. The bloom filter of each file has these
//! prefixes beside the whole keys. So a scan of a group's members reads the files with members,
//! and not one block of each level and of each file in level 0.
//!
//! A scan that used the filter across owners would silently miss keys. Therefore all iterators of
//! the database have total order, and only an [`OwnerRange`] turns the filter on.

use rocksdb::{Options, ReadOptions, SliceTransform};

/// The length of the slot and the kind, with which each key begins.
pub(crate) const SLOT_AND_KIND_BYTES: usize = 3;
/// Each file stores this name, and RocksDB ignores the prefixes of a file with another one. So
/// another definition of the prefix needs another name.
const NAME: &str = "carillon.owner";
/// The option of the database that gives all other iterators total order. The Rust API has no
/// setter for it.
pub(crate) const TOTAL_ORDER_BY_DEFAULT: &str = "prefix_seek_opt_in_only=true";

/// The key through the first zero after its slot and kind. A key without an owner may have such a
/// zero, too. That does no harm, because the keys with the same prefix are still one range.
fn owner_prefix(key: &[u8]) -> Option<&[u8]> {
    let id = key.get(SLOT_AND_KIND_BYTES..)?;
    let zero = id.iter().position(|byte| *byte == 0)?;
    Some(&key[..=SLOT_AND_KIND_BYTES + zero])
}

/// Adds the owner prefixes to the filters of new files and memtables.
pub(crate) fn add_to(options: &mut Options) {
    options.set_prefix_extractor(SliceTransform::create(
        NAME,
        |key| owner_prefix(key).unwrap_or(key),
        Some(|key| owner_prefix(key).is_some()),
    ));
}

/// The keys in `[from, to)`, which all have the same owner prefix.
pub(crate) struct OwnerRange<'a> {
    from: &'a [u8],
    to: &'a [u8],
}

impl<'a> OwnerRange<'a> {
    /// Returns `None` if the range may have keys of several owners.
    pub(crate) fn new(from: &'a [u8], to: &'a [u8]) -> Option<Self> {
        let (_zero, before_zero) = owner_prefix(from)?.split_last()?;
        // The first key after all those with the prefix has a one in place of its zero.
        let ends_within = matches!(to.strip_prefix(before_zero)?, [0, ..] | [1]);
        ends_within.then_some(OwnerRange { from, to })
    }

    /// Limits an iterator to this range, and lets it skip the files without the owner.
    pub(crate) fn limit(self, options: &mut ReadOptions) {
        options.set_iterate_lower_bound(self.from);
        options.set_iterate_upper_bound(self.to);
        options.set_prefix_same_as_start(true);
    }
}
