//! Adds missing keys to the [footprint index](crate::erasure::footprints), and deletes needless ones.

use crate::apply::{Apply, ApplyContext};
use crate::command::UpdateFootprints;
use crate::erasure::read::footprint_index::is_needed;
use crate::error::CommandError;
use crate::keys::SlotKeys;
use crate::view::View;

impl Apply for UpdateFootprints {
    /// The state may have changed since the proposer has read it, so the command decides again.
    fn apply(self, view: &mut impl View, _: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let slot = self.footprints.slot;
        for (user, footprint) in self
            .footprints
            .items
            .iter()
            .filter(|(_, of)| of.slot() == slot)
        {
            let key = SlotKeys(slot).footprints(user).key(footprint);
            if is_needed(view, user, footprint) {
                view.put(&key, b"");
            } else {
                view.delete(&key);
            }
        }
        Ok(())
    }
}
