//! The record of the cluster's filters.

use bytes::Bytes;
use carillon_codec::{Decode, Encode, Record};

use crate::ids::Slot;

/// The slot that has the filters. So backups, the log archive and standbys have them, too.
pub const FILTERS_SLOT: Slot = Slot(0);

/// The filters of the cluster. The meta group has a copy, from which the gateways read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct FiltersRecord {
    /// Grows with each change; 0 if the cluster never had filters.
    pub version: u64,
    /// The encoded filters. Only gateways decode them, and clones share the bytes.
    pub list: Bytes,
}

impl FiltersRecord {
    /// The slot of the record.
    pub fn slot(&self) -> Slot {
        FILTERS_SLOT
    }
}

impl Record for FiltersRecord {
    const NAME: &'static str = "filters";
}
