//! Queries on the audit log.
//!
//! Each *slot*, one hash value of ids, has its own records in the order of their first calls. A
//! page merges the slots of a shard, newest first. No index by actor exists, so it filters while it
//! reads, and stops after [`AUDIT_SCANNED_MAX`] records.
//!
//! One record may stand for several calls within a *window* of at most [`WINDOW_MS_MAX`]. Its
//! [`AuditId`] is the time of the first call and a random number. That number keeps the ids of
//! different slots apart, so the cursor needs no slot.

use std::collections::BTreeMap;

use crate::ids::{Slot, SlotRange, TimestampMs};
use crate::keys::SlotKeys;
use crate::moderation::audit::{AuditId, AuditTarget, WINDOW_MS_MAX};
use crate::page::Page;
use crate::read::used_slots;
use crate::records::AuditRecord;
use crate::view::ReadView;

/// The maximum number of records that one page compares with its filters.
pub const AUDIT_SCANNED_MAX: usize = 5_000;

/// Selects records of the audit log.
#[derive(Clone, Debug)]
pub struct AuditQuery<'a> {
    /// Only records of this target.
    pub target: Option<AuditTarget>,
    /// Only records of this actor: see [`crate::moderation::audit::AuditedCall::is_by`].
    pub actor: Option<&'a str>,
    /// Only records with a call at this time or later.
    pub since: TimestampMs,
    /// Only records before this one.
    pub before: AuditId,
    /// The maximum number of results; at least 1.
    pub limit: usize,
}

impl AuditQuery<'_> {
    fn matches(&self, record: &AuditRecord) -> bool {
        let (call, target) = (&record.call, self.target.as_ref());
        record.last_at >= self.since
            && target.is_none_or(|target| call.target == *target)
            && self.actor.is_none_or(|actor| call.is_by(actor))
    }
}

/// Reads the newest matching records of a slot range. The page may be short, or empty, although
/// older records match.
pub fn audit_records(
    view: &impl ReadView,
    slots: SlotRange,
    query: &AuditQuery<'_>,
) -> Page<(AuditId, AuditRecord), AuditId> {
    // A record that began before `since` may have later calls, but only within one window.
    let oldest: AuditId = (query.since.later(-WINDOW_MS_MAX), 0);
    let newest_before = |slot: Slot, before: AuditId| {
        let range = SlotKeys(slot).audit_records().range(oldest, before);
        let range = range.reversed(true);
        range.find(view, |entry| Some(((entry.id(), slot), entry.record())))
    };

    // The newest record of each slot that has not been compared.
    let mut heads: BTreeMap<(AuditId, Slot), AuditRecord> = BTreeMap::new();
    for slot in used_slots(view, slots, slots.first) {
        heads.extend(newest_before(slot, query.before));
    }

    // Merge the slots, newest record first.
    let mut page = Page::EMPTY;
    let mut scanned = 0;
    while let Some(((id, slot), record)) = heads.pop_last() {
        heads.extend(newest_before(slot, id));
        scanned += 1;
        if query.matches(&record) {
            page.items.push((id, record));
        }
        if page.items.len() >= query.limit || scanned >= AUDIT_SCANNED_MAX {
            // The cursor is the last record that was compared, even if it did not match. So an
            // empty page advances, too.
            page.next = (!heads.is_empty()).then_some(id);
            break;
        }
    }
    page
}
