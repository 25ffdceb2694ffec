//! Reports: their creation with copies of messages, their resolution, and their end.
//!
//! A user or a content filter reports a *subject*, such as a user or some messages. The report stores
//! copies of the messages, so that an edit or a deletion cannot destroy the evidence. Further reporters
//! of the same subject join its open report, each with a *statement*. A filter is no reporter, and its
//! statement quotes the text that it has found.
//!
//! A report is in the shard of its subject, so the same command can read the messages and copy
//! them. The copies also keep their uploaded files from being deleted. `reporter` is none for a
//! filter.
//!
//! The last argument of `set_reported_message` and `set_reported_avatar` says whether the report
//! holds the files (`true`) or releases them (`false`).
//!
//! Invariants: a report is either open or resolved, and a resolved one has a timer; its first
//! decision stays; each reporter counts once; a copied content stays until the report is deleted or
//! its sender is erased, and so does the quote of a filter; `senders` names the senders of all
//! copies; each copy holds its files.

use crate::apply::{Apply, ApplyContext, SideEffect, count};
use crate::command::{CreateReport, EraseFromReport, ResolveReport};
use crate::error::CommandError;
use crate::files::Holder;
use crate::files::apply::uses as file_uses;
use crate::groups::apply::members::distinct;
use crate::ids::{Seq, TimestampMs, UserId};
use crate::jobs::timers::Timer;
use crate::keys::{ConversationKeys, SlotKeys};
use crate::moderation::reports::{
    FILTER_STATEMENTS_MAX, FREE_COPIES_BYTES_MAX, GroupCopy, OriginalCopy, ProfileCopy,
    REPORT_EDITS_BYTES_MAX, RESOLVED_RETENTION_MS, ReportId, ReportState, ReportSubject, Reporter,
    Resolution, STATEMENTS_MAX, Statement,
};
use crate::read::{self, Reader};
use crate::records::{
    MessageRecord, ReportRecord, ReportedMessageRecord, ReporterRecord, StatementRecord,
};
use crate::tiers::apply as offloading;
use crate::version::ClusterVersion;
use crate::view::View;
use crate::webhooks::apply::positions as webhooks;

/// The maximum number of reporters that one run of a timer deletes. Unlike its statements, a
/// report's reporters have no limit, so they may need several runs.
const REPORTERS_DELETED_MAX: usize = 1_024;

impl Apply for CreateReport {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let (subject, profile) = (*self.subject, self.profile.map(|profile| *profile));
        let (reporter, keys) = (self.reporter.as_deref(), SlotKeys(subject.slot()));
        let newest = newest_report(view, &subject);
        if let (Some((id, _)), Some(reporter)) = (&newest, reporter)
            && let Some(known) = keys.reporters(id.number).get(view, &reporter.user)
            && known.request_id == reporter.request_id
        {
            // The newest report has this request of the reporter, so the command is a retry.
            return Ok(());
        }

        let messages = reported_messages(view, &subject, reporter, cx.at)?;
        let has_group = reporter.is_some() && cx.cluster_version() >= ClusterVersion::V2;
        let group = has_group.then(|| copy_group(view, &subject)).flatten();
        // A quote that does not fit begins a new report, because it may be the only evidence.
        let open = newest.filter(|(id, report)| {
            is_joinable(report, profile.as_ref())
                && (group.is_none() || report.group == group)
                && (reporter.is_some() || takes_quote(&*view, *id, &self.statement))
        });
        let copies = new_copies(view, open.as_ref().map(|(id, _)| *id), &subject, &messages);
        // An original is copied together with its repost.
        let mut originals = self.originals;
        originals.retain(|(seq, _)| copies.iter().any(|(copied, _)| copied == seq));

        // Large copies cost a part of the reporter's budget. The node spends it, and sends this again.
        let sizes = copies.iter().map(|(_, copy)| content_bytes(copy));
        let size_bytes: usize = sizes
            .chain(originals.iter().map(|(_, one)| one.content.len()))
            .sum();
        if size_bytes > FREE_COPIES_BYTES_MAX && reporter.is_some_and(|one| !one.has_paid) {
            let size_bytes = count(size_bytes);
            return Err(CommandError::CopiesUnpaid { size_bytes });
        }

        let (id, mut report) = match open {
            Some(open) => open,
            None => {
                let report = ReportRecord {
                    subject,
                    reason: self.statement.reason,
                    created_at: cx.at,
                    reporter_count: 0,
                    senders: group
                        .iter()
                        .flat_map(|group| group.authors.clone())
                        .collect(),
                    profile,
                    resolution: None,
                    group,
                };
                let id = begin(view, cx, &report.subject, self.has_webhook);
                file_uses::set_reported_avatar(view, cx, (id, &report), true);
                file_uses::set_reported_group(view, cx, (id, &report), true);
                (id, report)
            }
        };

        let senders = messages.iter().map(|(_, message)| &message.sender);
        for sender in senders.chain(originals.iter().map(|(_, original)| &original.sender)) {
            if !report.senders.contains(sender) {
                report.senders.push(sender.clone());
            }
        }
        save_copies(view, cx, (id, &report.subject), copies, originals);

        if let Some(reporter) = reporter {
            let key = keys.reporters(id.number).key(&reporter.user);
            let is_new = view.get(&key).is_none();
            report.reporter_count = report.reporter_count.saturating_add(is_new.into());
            let request_id = reporter.request_id.clone();
            cx.save(view, &key, &ReporterRecord { request_id });
        }
        let statement = StatementRecord {
            reporter: reporter.map(|reporter| reporter.user.clone()),
            at: cx.at,
            statement: *self.statement,
        };
        add_statement(view, cx, id, &statement);
        save(view, cx, id, &report);
        Ok(())
    }
}

/// Copies the name and the profile of a group, if they are the only evidence of a report.
fn copy_group(view: &impl View, subject: &ReportSubject) -> Option<Box<GroupCopy>> {
    let group = subject
        .conversation()
        .filter(|id| id.is_group() && subject.seqs().is_empty())?;
    let keys = ConversationKeys::new(group);
    let info = keys.info().get(view)?;
    let authors = keys.authors().all();
    // A text without a record is the creator's.
    let mut authors = authors.select(view, usize::MAX, |entry| Some(entry.record().user));
    authors.extend(info.creator);
    Some(Box::new(GroupCopy {
        name: info.name,
        profile: info.profile,
        authors: distinct(authors),
    }))
}

/// Deletes the copies of those originals for which `is_meant` returns true.
fn delete_originals(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (id, holder): (ReportId, &Holder),
    is_meant: impl Fn(&OriginalCopy) -> bool,
) {
    for (seq, original) in read::reported_originals(view, id) {
        if is_meant(&original) {
            file_uses::set_reported_original(view, cx, (id, holder), (seq, &original), false);
            view.delete(&SlotKeys(id.slot).reported_originals(id.number).key(seq));
        }
    }
}

/// The subject's newest report, open or resolved. The index has only hashes of subjects. After a
/// collision this returns none, which at worst costs a second report.
fn newest_report(view: &impl View, subject: &ReportSubject) -> Option<(ReportId, ReportRecord)> {
    let slot = subject.slot();
    let reports = SlotKeys(slot).reports_about(subject.fingerprint());
    let number = reports.all().reversed(true).ids(view, 1).pop()?;
    let id = ReportId { number, slot };
    let report = read::report(view, id)?;
    (report.subject == *subject).then_some((id, report))
}

/// Whether another reporter joins this report. Without messages the profile is the evidence, so a
/// changed one needs its own report.
fn is_joinable(report: &ReportRecord, profile: Option<&ProfileCopy>) -> bool {
    let changed_at = |profile: &ProfileCopy| profile.changed_at;
    let is_same = report.profile.as_ref().map(changed_at) == profile.map(changed_at);
    report.resolution.is_none() && (is_same || !report.subject.seqs().is_empty())
}

/// Whether a report can keep the statement of a filter, or has it already.
fn takes_quote(view: &impl View, id: ReportId, quote: &Statement) -> bool {
    let stored = read::statements(view, id);
    let mut quotes = stored.iter().filter(|(_, old)| old.reporter.is_none());
    (stored.len() < STATEMENTS_MAX && quotes.clone().count() < FILTER_STATEMENTS_MAX)
        || quotes.any(|(_, old)| old.statement == *quote)
}

/// Reads the messages of a subject, if the reporter may report it.
fn reported_messages(
    view: &impl View,
    subject: &ReportSubject,
    reporter: Option<&Reporter>,
    now: TimestampMs,
) -> Result<Vec<(Seq, MessageRecord)>, CommandError> {
    let Some(conversation) = subject.conversation() else {
        return Ok(Vec::new());
    };
    let received = reporter.and_then(|reporter| reporter.received.as_deref());
    let reader = reporter
        .map(|reporter| Reader::new(view, conversation, &reporter.user, now).with_preview(true));
    // The first position that the reporter may read. A filter reads all. A former member has none,
    // and may report only the messages in `received`, which their own inbox proves.
    let visible_from = match reader.as_ref().map(Reader::access_despite_blocks) {
        None => Some(Seq(1)),
        Some(Err(CommandError::NotAMember)) if received.is_some() => None,
        Some(access) => Some(access?.first_seq()),
    };
    // Former members get the same error as outsiders, as in all other calls.
    let rejection = match visible_from {
        Some(_) => CommandError::NotReportable,
        None => CommandError::NotAMember,
    };

    let keys = ConversationKeys::new(conversation);
    let mut messages = Vec::new();
    for &seq in subject.seqs() {
        let may_read = visible_from.is_some_and(|first| seq >= first);
        if !may_read && !received.is_some_and(|received| received.contains(&seq)) {
            return Err(rejection);
        }
        offloading::check_not_offloaded(view, &keys, seq)?;
        // An unlisted entry is a system message that pages leave out, such as that about an edit.
        let message = keys.messages().get(view, seq).filter(|message| {
            // A copy names its sender, so the reporter must be able to see that sender on a page.
            !message.is_unlisted
                && reader
                    .as_ref()
                    .is_none_or(|reader| reader.sees_sender(message))
        });
        let Some(message) = message else {
            return Err(rejection);
        };
        messages.push((seq, message));
    }

    // One of the messages must be from the reported user.
    let mut senders = messages.iter().map(|(_, message)| Some(&message.sender));
    if !messages.is_empty() && !senders.any(|sender| sender == subject.user()) {
        return Err(rejection);
    }
    Ok(messages)
}

/// Gives a new report its id, its place in the index of subjects, and its webhook event.
fn begin(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    subject: &ReportSubject,
    has_webhook: bool,
) -> ReportId {
    // The version is a message id from the shard's clock. It is unique in the cluster and grows
    // with time, so the subject's highest number is its newest report.
    let (number, slot) = (cx.version(), subject.slot());
    let (report, keys) = (ReportId { number, slot }, SlotKeys(slot));
    view.put(&keys.reports_about(subject.fingerprint()).key(number), b"");
    if has_webhook {
        // 0 is the position through which the report's events are sent: none yet.
        webhooks::mark_pending(view, cx, &keys.report_webhooks().key(number), 0);
        cx.side_effect = Some(SideEffect::Reported { report });
    }
    report
}

/// Stores the copies of messages, and of the originals of reposts. Each one holds its files.
fn save_copies(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (id, subject): (ReportId, &ReportSubject),
    copies: Vec<(Seq, ReportedMessageRecord)>,
    originals: Vec<(Seq, OriginalCopy)>,
) {
    let (keys, holder) = (SlotKeys(subject.slot()), subject.holder());
    for (seq, original) in originals {
        // The first copy stays, because the author may have changed the original since.
        let key = keys.reported_originals(id.number).key(seq);
        if view.get(&key).is_none() {
            file_uses::set_reported_original(view, cx, (id, &holder), (seq, &original), true);
            cx.save(view, &key, &original);
        }
    }
    for (seq, copy) in copies {
        file_uses::set_reported_message(view, cx, (id, &holder), (seq, &copy), true);
        cx.save(view, &keys.reported_messages(id.number).key(seq), &copy);
    }
}

/// The copies to store, with their former contents. A copy of the open report changes only to get
/// later edits.
fn new_copies(
    view: &impl View,
    open: Option<ReportId>,
    subject: &ReportSubject,
    messages: &[(Seq, MessageRecord)],
) -> Vec<(Seq, ReportedMessageRecord)> {
    let mut new = Vec::new();
    let Some(keys) = subject.conversation().map(ConversationKeys::new) else {
        return new;
    };
    let copies = open.map_or_else(Vec::new, |id| read::reported_messages(view, id));
    let copied = copies.iter().flat_map(|(_, copy)| &copy.edits);
    let used_bytes: usize = copied.map(|edit| edit.content.len()).sum();
    let mut free_bytes = REPORT_EDITS_BYTES_MAX.saturating_sub(used_bytes);
    for (seq, message) in messages.iter().cloned() {
        let known = copies.iter().find(|(other, _)| *other == seq);
        let known = known.map(|(_, copy)| copy);
        let mut edits = known.map(|copy| copy.edits.clone()).unwrap_or_default();
        // Copy the former contents that the report lacks, while they fit. A deleted message has
        // none.
        for number in count(edits.len())..message.changes().edits {
            let edit = keys.edit_records().get(view, (seq, number));
            let Some(edit) = edit.filter(|edit| edit.content.len() <= free_bytes) else {
                break;
            };
            free_bytes -= edit.content.len();
            edits.push(edit);
        }
        // Replace a known copy only if its content is among the former contents of the new one.
        // Otherwise the evidence would be lost.
        if known.is_none_or(|copy| count(edits.len()) > copy.message.changes().edits) {
            new.push((seq, ReportedMessageRecord { message, edits }));
        }
    }
    new
}

fn content_bytes(copy: &ReportedMessageRecord) -> usize {
    let former: usize = copy.edits.iter().map(|edit| edit.content.len()).sum();
    copy.message.content.len() + former
}

/// Replaces the statement of the same reporter, or adds it if there is room. The quote of a filter
/// may be the only evidence, so only an equal one replaces it.
fn add_statement(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    id: ReportId,
    new: &StatementRecord,
) {
    let stored = read::statements(view, id);
    let own = stored.iter().find(|(_, old)| {
        old.reporter == new.reporter && (new.reporter.is_some() || old.statement == new.statement)
    });
    let number = match own {
        Some((number, _)) => *number,
        None if stored.len() >= STATEMENTS_MAX => return,
        None => stored.last().map_or(0, |(last, _)| last + 1),
    };
    cx.save(
        view,
        &SlotKeys(id.slot).statements(id.number).key(number),
        new,
    );
}

fn save(view: &mut impl View, cx: &mut ApplyContext<'_>, id: ReportId, report: &ReportRecord) {
    let state = match report.resolution {
        None => ReportState::Open,
        Some(_) => ReportState::Resolved,
    };
    cx.save(
        view,
        &SlotKeys(id.slot).reports(state).key(id.number),
        report,
    );
}

impl Apply for ResolveReport {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Box<Resolution>, CommandError> {
        let (id, keys) = (self.report, SlotKeys(self.report.slot));
        let mut report = read::report(view, id).ok_or(CommandError::ReportNotFound)?;
        if let Some(first) = report.resolution {
            return Ok(Box::new(first));
        }
        let resolution = Resolution {
            decision: *self.decision,
            at: cx.at,
        };
        report.resolution = Some(resolution.clone());
        view.delete(&keys.reports(ReportState::Open).key(id.number));
        save(view, cx, id, &report);
        let end = cx.at.later(RESOLVED_RETENTION_MS);
        cx.set_job(view, &Timer::DeleteReport(id).key(end));
        Ok(Box::new(resolution))
    }
}

/// Runs the timer of the time `at` that deletes a resolved report.
pub(crate) fn delete(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    id: ReportId,
    at: TimestampMs,
) {
    let (keys, number) = (SlotKeys(id.slot), id.number);
    let timer = Timer::DeleteReport(id).key(at);
    if view.get(&timer).is_none() {
        return;
    }

    let reporters = keys
        .reporters(number)
        .all()
        .ids(view, REPORTERS_DELETED_MAX);
    for reporter in &reporters {
        view.delete(&keys.reporters(number).key(reporter));
    }
    if reporters.len() == REPORTERS_DELETED_MAX {
        // The timer stays due, so it runs again.
        return;
    }

    for statement in keys.statements(number).all().ids(view, STATEMENTS_MAX) {
        view.delete(&keys.statements(number).key(statement));
    }
    let key = keys.reports(ReportState::Resolved).key(number);
    if let Some(report) = key.get(view) {
        let holder = report.subject.holder();
        for (seq, copy) in read::reported_messages(view, id) {
            file_uses::set_reported_message(view, cx, (id, &holder), (seq, &copy), false);
            view.delete(&keys.reported_messages(number).key(seq));
        }
        delete_originals(view, cx, (id, &holder), |_| true);
        file_uses::set_reported_avatar(view, cx, (id, &report), false);
        file_uses::set_reported_group(view, cx, (id, &report), false);
        view.delete(&keys.reports_about(report.subject.fingerprint()).key(number));
    }

    view.delete(&key);
    view.delete(&keys.report_webhooks().key(number));
    view.delete(&timer);
}

impl Apply for EraseFromReport {
    /// Afterwards [`read::reports_with`] no longer finds the report, so that the erasure ends.
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let EraseFromReport { report: id, user } = self;
        let Some(mut report) = read::report(view, id) else {
            return Ok(());
        };

        let keys = SlotKeys(id.slot);
        let (holder, mut erased) = (report.subject.holder(), Vec::new());
        for (seq, copy) in read::reported_messages(view, id) {
            if copy.message.sender == user {
                file_uses::set_reported_message(view, cx, (id, &holder), (seq, &copy), false);
                view.delete(&keys.reported_messages(id.number).key(seq));
                erased.push(seq);
            }
        }

        for (number, mut stored) in read::statements(view, id) {
            let key = keys.statements(id.number).key(number);
            // A filter quotes the reported user.
            let author: Option<&UserId> = stored.reporter.as_ref().or(report.subject.user());
            if author == Some(&user) {
                view.delete(&key);
            } else {
                // Other reporters may have attached the texts of the erased messages from their
                // devices.
                let texts = &mut stored.statement.unverified_texts;
                texts.retain(|(seq, _)| !erased.contains(seq));
                cx.save(view, &key, &stored);
            }
        }

        delete_originals(view, cx, (id, &holder), |original| original.sender == user);
        if report
            .group
            .as_ref()
            .is_some_and(|group| group.authors.contains(&user))
        {
            file_uses::set_reported_group(view, cx, (id, &report), false);
            report.group = None;
        }

        view.delete(&keys.reporters(id.number).key(&user));
        report.senders.retain(|sender| *sender != user);
        if report.subject.user() == Some(&user) {
            file_uses::set_reported_avatar(view, cx, (id, &report), false);
            report.profile = None;
        }
        save(view, cx, id, &report);
        Ok(())
    }
}
