//! Stores and expires the records of the audit log.
//!
//! A record counts the equal calls that one node got within a window of time. The node sends the
//! whole record again when calls begin or end, and its *version* grows with each. The retention
//! counts from the first store.
//!
//! Invariants: each record has one timer, and only that timer deletes it; the version of a record
//! never falls.

use crate::apply::{Apply, ApplyContext};
use crate::command::StoreAuditRecord;
use crate::error::CommandError;
use crate::ids::{Slot, TimestampMs};
use crate::jobs::timers::Timer;
use crate::keys::SlotKeys;
use crate::moderation::audit::AuditId;
use crate::view::View;

impl Apply for StoreAuditRecord {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let slot = self.record.slot();
        let key = SlotKeys(slot).audit_records().key(self.id);
        match key.get(view) {
            // A command that has timed out may arrive after a later one.
            Some(stored) if stored.version() >= self.record.version() => return Ok(()),
            Some(_) => {}
            None => {
                let at = cx.at.later(i64::from(self.retention_s) * 1_000);
                cx.set_job(view, &Timer::ExpireAuditRecord(slot, self.id).key(at));
            }
        }
        cx.save(view, &key, &*self.record);
        Ok(())
    }
}

/// Deletes a record, if its timer has the time `at`.
pub(crate) fn expire(view: &mut impl View, slot: Slot, id: AuditId, at: TimestampMs) {
    let timer = Timer::ExpireAuditRecord(slot, id).key(at);
    if view.get(&timer).is_some() {
        view.delete(&timer);
        view.delete(&SlotKeys(slot).audit_records().key(id));
    }
}
