//! The command that copies the content filters into the meta group, from which the gateway of each node
//! reads them.

use carillon_codec::{Decode, Encode};
use carillon_types::filters::FiltersRecord;

/// Gives all nodes the filters that a shard has stored, unless they have this version or a later one.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PublishFilters {
    /// The filters.
    pub filters: FiltersRecord,
}
