//! Stores the content filters of the cluster, which are one record in a fixed slot.
//!
//! A *filter* is a word or a domain with an action, such as rejecting a message. The proposer reads
//! all filters, changes them, and sends the result with the version that it has read. If another
//! change came first, the reply is false and nothing is stored.
//!
//! Invariant: their version only grows, and no change overwrites one that its proposer has not read.

use crate::apply::{Apply, ApplyContext};
use crate::command::SaveFilters;
use crate::error::CommandError;
use crate::keys::SlotKeys;
use crate::records::FILTERS_SLOT;
use crate::reply::ItemsAccepted;
use crate::view::View;

impl Apply for SaveFilters {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<ItemsAccepted, CommandError> {
        let SaveFilters { replaces, filters } = self;
        let key = SlotKeys(FILTERS_SLOT).filters();
        let stored = key.get(view).unwrap_or_default();
        let is_next = stored.version == replaces && filters.version > replaces;
        if is_next {
            cx.save(view, &key, &filters);
        }
        // The retry of a change that was stored succeeds, too.
        let accepted = vec![is_next || stored == filters];
        Ok(ItemsAccepted { accepted })
    }
}
