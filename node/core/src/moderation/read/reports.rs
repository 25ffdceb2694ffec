//! Queries on reports.
//!
//! A report has copies of the reported messages, and a *statement* from each reporter or content
//! filter. Its key includes its state, so a resolution moves it. Its *number* grows with time, and
//! its *slot*, the hash of its subject, selects the shard.

use crate::ids::{MessageId, Seq, Slot, SlotRange, UserId};
use crate::keys::SlotKeys;
use crate::moderation::reports::{
    OriginalCopy, REPORT_MESSAGES_MAX, ReportId, ReportState, STATEMENTS_MAX,
};
use crate::read::used_slots;
use crate::records::{ReportRecord, ReportedMessageRecord, StatementRecord};
use crate::view::ReadView;

/// Commands may be applied between two reads. In this order, they still find a report that is
/// resolved meanwhile.
const STATES: [ReportState; 2] = [ReportState::Open, ReportState::Resolved];

/// A report, open or resolved.
pub fn report(view: &impl ReadView, id: ReportId) -> Option<ReportRecord> {
    let in_state = |state| SlotKeys(id.slot).reports(state).get(view, id.number);
    STATES.into_iter().find_map(in_state)
}

/// The copies of a report's messages, oldest first.
pub fn reported_messages(view: &impl ReadView, id: ReportId) -> Vec<(Seq, ReportedMessageRecord)> {
    let copies = SlotKeys(id.slot).reported_messages(id.number);
    copies.all().records(view, REPORT_MESSAGES_MAX)
}

/// The statements of a report with their numbers, in the order of their reporters.
pub fn statements(view: &impl ReadView, id: ReportId) -> Vec<(u32, StatementRecord)> {
    let statements = SlotKeys(id.slot).statements(id.number);
    statements.all().records(view, STATEMENTS_MAX)
}

/// Whether the webhook event of a report is unsent.
pub fn has_pending_report_event(view: &impl ReadView, id: ReportId) -> bool {
    let markers = SlotKeys(id.slot).report_webhooks();
    markers.get(view, id.number).is_some()
}

/// The oldest `limit` reports of a slot range that are in a state, and have a number after `after`.
/// Numbers are unique in the cluster, so one number marks the end of a page for all slots.
/// A number has the type of a message id, but names no message.
pub fn report_ids(
    view: &impl ReadView,
    slots: SlotRange,
    state: ReportState,
    after: MessageId,
    limit: usize,
) -> Vec<ReportId> {
    let mut oldest = Vec::new();
    // Any one slot may have all of the oldest reports, so each contributes up to `limit`.
    for slot in used_slots(view, slots, slots.first) {
        let range = SlotKeys(slot).reports(state).after(Some(&after));
        let numbers = range.ids(view, limit).into_iter();
        oldest.extend(numbers.map(|number| ReportId { number, slot }));
        oldest.sort();
        oldest.truncate(limit);
    }
    oldest
}

/// At most `limit` reports of a slot that have something that `user` has written. It reads all
/// reports of the slot.
/// The erasure of the user clears each find, and asks again until none remains.
pub fn reports_with(
    view: &impl ReadView,
    slot: Slot,
    user: &UserId,
    limit: usize,
) -> Vec<ReportId> {
    let mut found = Vec::new();
    for state in STATES {
        let reports = SlotKeys(slot).reports(state).all();
        found.extend(reports.select(view, limit - found.len(), |entry| {
            let number = entry.id();
            Some(ReportId { number, slot })
                .filter(|id| has_data_of(view, *id, &entry.record(), user))
        }));
    }
    found
}

/// Whether a report has something that `user` has written.
pub(crate) fn has_data_of(
    view: &impl ReadView,
    id: ReportId,
    report: &ReportRecord,
    user: &UserId,
) -> bool {
    // The statement of a filter quotes the reported user. Only a filter's has no reporter.
    let is_quoted = || (statements(view, id).iter()).any(|(_, stored)| stored.reporter.is_none());
    // `profile` is a copy of the profile of the reported user.
    let is_shown = report.subject.user() == Some(user) && (report.profile.is_some() || is_quoted());
    let reporters = SlotKeys(id.slot).reporters(id.number);
    is_shown || report.senders.contains(user) || reporters.get(view, user).is_some()
}

/// The copies of the originals of a report's reposts, by the position of the repost.
pub fn reported_originals(view: &impl ReadView, id: ReportId) -> Vec<(Seq, OriginalCopy)> {
    let originals = SlotKeys(id.slot).reported_originals(id.number);
    originals.all().records(view, REPORT_MESSAGES_MAX)
}
