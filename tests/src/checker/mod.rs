//! Checks a [`History`] for violations of the cluster's guarantees.
//!
//! The checker owns only indexes over the history. Each check visits every event a constant number
//! of times, apart from sorting, so it can check runs of any length.
//!
//! The modules check these guarantees:
//! * [`timeline`]: timelines are dense, without duplicates, and in the same order for all readers.
//!   No acknowledged message is lost or changed, a retry gets the first answer, and every message
//!   was sent by a client. Messages of one sender on one stream keep their order.
//! * [`reads`]: pages have exactly the listed entries that they cover. Reads are monotonic,
//!   read-your-writes and never stale.
//! * [`inbox`]: every member gets every entry exactly once and in order, through a dense inbox that
//!   is the same on all devices. The entry of a deletion carries the deleted message.
//! * [`live`]: each live message equals the stored one, and reaches only members.
//! * [`unread`]: read positions only grow, and unread counts and previews are exact.

mod inbox;
mod live;
mod reads;
#[cfg(test)]
mod tests;
mod timeline;
mod unread;
mod violation;

use std::collections::HashMap;

use crate::history::{ConversationId, Entry, Event, History, Seq, UserId};

pub use violation::Violation;

/// Maximum number of violations that a report lists. Further ones are only counted.
const VIOLATIONS_KEPT_MAX: usize = 100;

/// The outcome of a check.
#[derive(Debug, Default)]
pub struct Report {
    violations: Vec<Violation>,
    total: usize,
    /// Number of acknowledged messages.
    pub acknowledged: usize,
    /// Number of entries in all timelines.
    pub entries: usize,
    /// Number of entries in all inboxes.
    pub inbox_entries: usize,
    /// Number of pages of timelines that devices read during the run.
    pub reads: usize,
    /// Number of entries that were pushed on streams.
    pub pushed: usize,
    /// Number of live messages.
    pub live: usize,
}

impl Report {
    pub(crate) fn add(&mut self, violation: Violation) {
        self.total += 1;
        if self.violations.len() < VIOLATIONS_KEPT_MAX {
            self.violations.push(violation);
        }
    }

    /// Whether there is no violation.
    pub fn is_clean(&self) -> bool {
        self.total == 0
    }

    /// Returns the first violations, at most 100.
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} acknowledged, {} timeline entries, {} inbox entries, {} pages read, {} pushed, \
             {} live, {} violations",
            self.acknowledged,
            self.entries,
            self.inbox_entries,
            self.reads,
            self.pushed,
            self.live,
            self.total
        )?;
        for violation in &self.violations {
            write!(f, "\n  {violation}")?;
        }
        if self.total > self.violations.len() {
            write!(f, "\n  … and {} more", self.total - self.violations.len())?;
        }
        Ok(())
    }
}

/// The reference timelines: the first scan of each conversation.
pub(crate) type Timelines<'a> = HashMap<&'a ConversationId, &'a [Entry]>;

/// Returns the entry at a `seq` of a timeline that is dense from 1.
pub(crate) fn entry_at(timeline: &[Entry], seq: Seq) -> Option<&Entry> {
    let index = usize::try_from(seq.0.checked_sub(1)?).ok()?;
    timeline.get(index).filter(|entry| entry.seq == seq)
}

/// Checks a history, and returns a report with all violations.
pub fn check(history: &History) -> Report {
    let mut report = Report::default();
    let timelines = timeline::check_scans(history, &mut report);
    timeline::check_sends(history, &timelines, &mut report);
    reads::check(history, &timelines, &mut report);
    inbox::check(history, &timelines, &mut report);
    live::check(history, &timelines, &mut report);
    unread::check(history, &timelines, &mut report);
    for device in &history.devices {
        for record in &device.records {
            if let Event::Anomaly { what } = &record.event {
                report.add(Violation::Anomaly {
                    user: device.user.clone(),
                    device: device.device.clone(),
                    what: what.clone(),
                });
            }
        }
    }
    report
}

/// Whether the user is a member of the conversation in this history.
pub(crate) fn is_member(history: &History, conversation: &ConversationId, user: &UserId) -> bool {
    history
        .conversations
        .get(conversation)
        .is_some_and(|members| members.contains(user))
}
