//! The commands about filters.

use carillon_codec::{Decode, Encode};

use crate::records::FiltersRecord;

/// Replaces the filters, unless they have changed since the proposer has read them. The reply has
/// one item: whether the shard has these filters now.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SaveFilters {
    /// The version that the proposer has read.
    pub replaces: u64,
    /// The new filters, with a later version. Or the present ones, if nothing changes.
    pub filters: FiltersRecord,
}
