//! Checks live messages. Each equals the stored message, and reaches only members. Any may be
//! missing.

use super::{Report, Timelines, Violation, entry_at, is_member};
use crate::history::{Entry, Event, History, UserId};

/// Checks all live messages of a run.
pub(super) fn check(history: &History, timelines: &Timelines<'_>, report: &mut Report) {
    for device in &history.devices {
        for record in &device.records {
            if let Event::Live { entry } = &record.event {
                report.live += 1;
                if let Some(violation) = violation(history, timelines, &device.user, entry) {
                    report.add(violation);
                }
            }
        }
    }
}

fn violation(
    history: &History,
    timelines: &Timelines<'_>,
    user: &UserId,
    entry: &Entry,
) -> Option<Violation> {
    let timeline = timelines.get(&entry.conversation).copied();
    let stored = entry_at(timeline.unwrap_or_default(), entry.seq);
    let is_original = entry.is_countable() && !entry.deleted;
    let (user, conversation, seq) = (user.clone(), entry.conversation.clone(), entry.seq);
    if !is_member(history, &conversation, &user) {
        Some(Violation::LiveForeign {
            user,
            conversation,
            seq,
        })
    } else if is_original && stored.is_some_and(|stored| stored.is_same(entry)) {
        None
    } else {
        Some(Violation::LiveDiffers {
            user,
            conversation,
            seq,
        })
    }
}
