//! The filters of the cluster.

use crate::keys::SlotKeys;
use crate::records::{FILTERS_SLOT, FiltersRecord};
use crate::view::ReadView;

/// Reads the filters, in the shard that has [`FILTERS_SLOT`].
pub fn filters(view: &impl ReadView) -> FiltersRecord {
    let key = SlotKeys(FILTERS_SLOT).filters();
    key.get(view).unwrap_or_default()
}
