//! Checks read positions, unread counts and previews.
//!
//! In the final state, the unread count is exactly the number of countable messages from other
//! users after the read position. During the run, a `MarkRead` may be in flight, so only bounds
//! hold: acknowledged marks ≤ read position ≤ requested marks.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{Report, Timelines, Violation};
use crate::history::{At, ConversationId, Entry, Event, History, Seq, Summary, UserId};

/// For one member of a conversation: the number of countable messages from other users up to each
/// `seq`.
struct Counts(Vec<u64>);

impl Counts {
    /// Counts all messages that were ever countable, including deleted ones.
    fn of_all(timeline: &[Entry], user: &UserId) -> Self {
        Self::of(timeline, |entry| entry.sender != *user)
    }

    /// Counts only messages that are countable in the final state.
    fn of_rest(timeline: &[Entry], user: &UserId) -> Self {
        Self::of(timeline, |entry| entry.sender != *user && !entry.deleted)
    }

    fn of(timeline: &[Entry], counts: impl Fn(&Entry) -> bool) -> Self {
        let mut through = Vec::with_capacity(timeline.len() + 1);
        let mut count = 0;
        through.push(count);
        for entry in timeline {
            count += u64::from(entry.is_countable() && counts(entry));
            through.push(count);
        }
        Self(through)
    }

    fn through(&self, seq: Seq) -> u64 {
        let index = usize::try_from(seq.0).unwrap_or(usize::MAX);
        self.0[index.min(self.0.len() - 1)]
    }

    /// Returns the number of countable messages in (after, to].
    fn between(&self, after: Seq, to: Seq) -> u64 {
        self.through(to).saturating_sub(self.through(after))
    }
}

/// The marks of one user in one conversation, in order of time.
#[derive(Default)]
struct ReadMarks {
    /// (sent at, requested position)
    requested: Vec<(At, Seq)>,
    /// (sent at, answered at, position in the answer, unread count in the answer)
    answered: Vec<(At, At, Seq, u32)>,
    /// (arrived at, `seq`, unread count)
    pushed: Vec<(At, Seq, u32)>,
}

/// Checks read positions and unread counts.
pub(super) fn check(history: &History, timelines: &Timelines<'_>, report: &mut Report) {
    let mut marks = collect(history);
    let mut unread_totals: BTreeMap<&UserId, u64> = BTreeMap::new();
    let mut summarised: HashSet<(&UserId, &ConversationId)> = HashSet::new();
    for summary in &history.last.summaries {
        let key = (&summary.user, &summary.conversation);
        summarised.insert(key);
        let timeline = timelines
            .get(&summary.conversation)
            .copied()
            .unwrap_or_default();
        let all = Counts::of_all(timeline, &summary.user);
        let rest = Counts::of_rest(timeline, &summary.user);
        let mine = marks.remove(&key).unwrap_or_default();
        let last_seq = Seq(timeline.len() as u64);
        check_marks(key, &mine, (&all, &rest), last_seq, report);

        let least = mine.answered.iter().map(|mark| mark.2).max();
        let most = mine.requested.iter().map(|mark| mark.1).max();
        let (least, most) = (least.unwrap_or_default(), most.unwrap_or_default());
        if summary.read_seq < least || summary.read_seq > most {
            report.add(Violation::ReadPositionWrong {
                conversation: summary.conversation.clone(),
                user: summary.user.clone(),
                least,
                most,
                found: summary.read_seq,
            });
        }
        check_preview(summary, timeline, report);
        let expected = rest.between(summary.read_seq, last_seq);
        *unread_totals.entry(&summary.user).or_default() += expected;
        if u64::from(summary.unread) != expected {
            report.add(Violation::UnreadWrong {
                conversation: summary.conversation.clone(),
                user: summary.user.clone(),
                expected,
                actual: summary.unread.into(),
            });
        }
    }
    for (user, actual) in &history.last.unread_totals {
        let expected = unread_totals.get(user).copied().unwrap_or_default();
        if *actual != expected {
            report.add(Violation::UnreadTotalWrong {
                user: user.clone(),
                expected,
                actual: *actual,
            });
        }
    }
    check_summarised(history, timelines, &summarised, report);
}

/// Checks that a row shows the newest message of a user, even if that is deleted.
fn check_preview(summary: &Summary, timeline: &[Entry], report: &mut Report) {
    let newest = timeline.iter().rfind(|entry| entry.is_countable());
    let expected = newest.map(|entry| entry.seq);
    if summary.preview != expected {
        report.add(Violation::PreviewWrong {
            conversation: summary.conversation.clone(),
            user: summary.user.clone(),
            expected,
            found: summary.preview,
        });
    }
}

fn check_summarised(
    history: &History,
    timelines: &Timelines<'_>,
    summarised: &HashSet<(&UserId, &ConversationId)>,
    report: &mut Report,
) {
    for (conversation, members) in &history.conversations {
        if timelines.get(conversation).is_none_or(|t| t.is_empty()) {
            continue;
        }
        for user in members {
            if !summarised.contains(&(user, conversation)) {
                report.add(Violation::SummaryMissing {
                    conversation: conversation.clone(),
                    user: user.clone(),
                });
            }
        }
    }
}

fn collect(history: &History) -> HashMap<(&UserId, &ConversationId), ReadMarks> {
    let mut marks: HashMap<(&UserId, &ConversationId), ReadMarks> = HashMap::new();
    for device in &history.devices {
        for record in &device.records {
            match &record.event {
                Event::MarkReadStarted {
                    conversation,
                    requested,
                } => {
                    let mine = marks.entry((&device.user, conversation)).or_default();
                    mine.requested.push((record.at, *requested));
                }
                Event::MarkedRead {
                    started,
                    conversation,
                    read_seq,
                    unread,
                    ..
                } => {
                    let mine = marks.entry((&device.user, conversation)).or_default();
                    mine.answered
                        .push((*started, record.at, *read_seq, *unread));
                }
                // Changes of the read position are recorded with the answers to `MarkRead`.
                Event::Pushed { entry, unread, .. } if !entry.is_state() => {
                    let mine = marks
                        .entry((&device.user, &entry.conversation))
                        .or_default();
                    mine.pushed.push((record.at, entry.seq, *unread));
                }
                _ => {}
            }
        }
    }
    for mine in marks.values_mut() {
        // Sorts the events of several devices of one user by time.
        mine.requested.sort();
        mine.answered.sort();
        mine.pushed.sort();
    }
    marks
}

fn check_marks(
    (user, conversation): (&UserId, &ConversationId),
    marks: &ReadMarks,
    (all, rest): (&Counts, &Counts),
    last_seq: Seq,
    report: &mut Report,
) {
    // An answer never has an older position than an answer that arrived before its request.
    let mut by_answer: Vec<(At, Seq)> = marks.answered.iter().map(|m| (m.1, m.2)).collect();
    by_answer.sort();
    let mut earlier = by_answer.iter().peekable();
    let mut least = Seq(0);
    for (started, _, read_seq, unread) in &marks.answered {
        while let Some((_, seq)) = earlier.next_if(|(at, _)| at < started) {
            least = least.max(*seq);
        }
        if *read_seq < least || *read_seq > last_seq {
            report.add(Violation::ReadPositionWrong {
                conversation: conversation.clone(),
                user: user.clone(),
                least,
                most: last_seq,
                found: *read_seq,
            });
        }
        let most = all.between(*read_seq, last_seq);
        if u64::from(*unread) > most {
            report.add(Violation::UnreadWrong {
                conversation: conversation.clone(),
                user: user.clone(),
                expected: most,
                actual: (*unread).into(),
            });
        }
    }
    // The unread count of a push is between two bounds: all requested marks applied, and none.
    let mut requested = marks.requested.iter().peekable();
    let mut read_most = Seq(0);
    for (at, seq, unread) in &marks.pushed {
        while let Some((_, mark)) = requested.next_if(|(left, _)| left < at) {
            read_most = read_most.max(*mark);
        }
        let least = rest.between(read_most, *seq);
        let most = all.through(*seq);
        if !(least..=most).contains(&u64::from(*unread)) {
            report.add(Violation::PushedUnreadWrong {
                conversation: conversation.clone(),
                user: user.clone(),
                seq: *seq,
                least,
                most,
                actual: (*unread).into(),
            });
        }
    }
}
