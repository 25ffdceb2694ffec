//! The jobs for notifications, and the markers of news that reach no inbox: messages of large
//! groups, and waiting customers. Join requests use them, too, because only some members are told.
//!
//! A *pass* tells all members of such news, one page of members after the other. The conversation's
//! [`MembersMarker`] has the news of the running pass, its position, and the news for the next pass.
//!
//! A *job* is a key that tells the shard's leader when to do some work. The leader reports each
//! step with [`AdvanceJob`]. The *fan-out* delivers entries to inboxes; a job waits for it, so that
//! the members' shards know of their membership.
//!
//! Invariant: a [`MembersMarker`] has exactly one job. A pass over the members of a large group
//! begins at least a minute after the previous one.

use crate::apply::{Apply, ApplyContext};
use crate::command::AdvanceJob;
use crate::error::CommandError;
use crate::ids::{ConversationId, Seq, Slot};
use crate::jobs::{Due, DueJob, Job, Priority};
use crate::keys::{ConversationKeys, SlotKeys};
use crate::kinds;
use crate::notifications::read::sources::may_mention_all;
use crate::notifications::{Announcement, JobStep, NewMessages};
use crate::records::{ConversationHead, MembersMarker, MessageRecord};
use crate::timeline::delivery::Mentions;
use crate::view::View;

/// The pause between two passes over the members of a large group, in milliseconds.
const PASS_INTERVAL_MS: i64 = 60_000;
/// The interval of checks while a job waits for the fan-out, in milliseconds.
const POSTPONE_MS: i64 = 500;

impl ApplyContext<'_> {
    /// Creates, moves or deletes the key of a job.
    pub(crate) fn move_job(
        &mut self,
        view: &mut impl View,
        slot: Slot,
        job: Job,
        from: Option<Due>,
        to: Option<Due>,
    ) {
        if from == to {
            return;
        }
        if let Some(due) = from {
            view.delete(&SlotKeys(slot).job(due, &job));
        }
        if let Some(due) = to {
            self.set_job(view, &SlotKeys(slot).job(due, &job));
        }
    }
}

/// Plans the notifications for the new last message of a large group.
pub(crate) fn announce_message(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    (message, mentions): (&MessageRecord, &Mentions),
) {
    // Only an import sets `reads`, with which its messages count as read.
    let is_imported = message.reads.is_some();
    // Without a delay, the cluster sends no notifications.
    if cx.batch.push_delay_ms.is_none() || !kinds::has_member_list(head) || is_imported {
        return;
    }
    let (conversation, seq) = (keys.conversation(), head.last_seq);
    // Users who are mentioned by name get their own job, and do not wait for a pass.
    if matches!(mentions, Mentions::Users(_)) {
        let due = Due {
            priority: Priority::Direct,
            at: cx.batch.push_due(cx.at),
        };
        let job = Job::Mentions(conversation.clone(), seq);
        cx.move_job(view, conversation.slot(), job, None, Some(due));
    }

    let messages = NewMessages {
        first: seq,
        last: seq,
        at: cx.at,
        has_mention: *mentions == Mentions::Everyone
            && may_mention_all(view, keys, &message.sender),
        is_channel: head.is_channel,
    };
    let news = Announcement {
        messages: Some(messages),
        ..Announcement::default()
    };
    announce(view, cx, &conversation, news);
}

/// Plans the end of the notifications for entries that are in no inbox.
/// `removed` has the first and the last of them.
pub(crate) fn announce_removal(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    removed: (Seq, Seq),
) {
    let news = Announcement {
        removed: Some(removed),
        ..Announcement::default()
    };
    announce(view, cx, conversation, news);
}

/// Plans the notifications for an entry with which a customer begins to wait, or a user asks to
/// join a group.
pub(crate) fn announce_waiting(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    seq: Seq,
) {
    let news = Announcement {
        waiting: Some((seq, cx.at)),
        ..Announcement::default()
    };
    announce(view, cx, conversation, news);
}

/// Plans the end of the notifications for a join request that no longer waits.
pub(crate) fn announce_answer(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    group: &ConversationId,
) {
    // No message has this position, so only members with a request decide again.
    announce_removal(view, cx, group, (Seq(0), Seq(0)));
}

/// Adds news to the conversation's marker. The first news create the marker and its job.
fn announce(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    news: Announcement,
) {
    if cx.batch.push_delay_ms.is_none() {
        return;
    }
    let key = ConversationKeys::new(conversation).members_marker();
    let mut marker = key.get(view).unwrap_or_else(|| {
        let due = Due {
            priority: if conversation.is_support() {
                Priority::Direct
            } else {
                Priority::Bulk
            },
            at: cx.batch.push_due(cx.at),
        };
        let job = Job::Members(conversation.clone());
        cx.move_job(view, conversation.slot(), job, None, Some(due));
        MembersMarker {
            due,
            current: Announcement::default(),
            has_begun: false,
            after: None,
            next: Announcement::default(),
        }
    });

    // A pass whose news kept changing would never get beyond its first page. Once its job is due,
    // the leader may have read them, so further news wait for the next pass.
    if marker.current.is_empty() || (!marker.has_begun && cx.at < marker.due.at) {
        marker.current.merge(news);
    } else {
        marker.next.merge(news);
    }
    cx.save(view, &key, &marker);
}

impl Apply for AdvanceJob {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let DueJob { slot, due, job } = self.job;
        // The job has moved or ended, so the command is late or repeated.
        if view.get(&SlotKeys(slot).job(due, &job)).is_none() {
            return Ok(());
        }
        let postponed = Due {
            at: cx.at.later(POSTPONE_MS),
            ..due
        };
        let next = match (&job, self.step) {
            (Job::Members(conversation), step) => {
                advance_marker(view, cx, conversation, step, postponed)
            }
            // Other commands end these two kinds, and only `Members` has pages.
            (Job::Notify(..) | Job::Timer(_), _) | (_, JobStep::Page { .. }) => return Ok(()),
            (_, JobStep::Postpone) => Some(postponed),
            (_, JobStep::Finish) => None,
        };
        cx.move_job(view, slot, job, Some(due), next);
        Ok(())
    }
}

/// Stores the progress of a pass. Returns when its job is due; none if the marker is deleted.
fn advance_marker(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    step: JobStep,
    postponed: Due,
) -> Option<Due> {
    let key = ConversationKeys::new(conversation).members_marker();
    let mut marker = key.get(view)?;
    match step {
        // `has_begun` keeps further news out of this pass, although the job is no longer due.
        JobStep::Postpone => (marker.due, marker.has_begun) = (postponed, true),
        JobStep::Page {
            announcement,
            after,
            next,
        } if *announcement == marker.current && after == marker.after => {
            // `after` is where this page began, and `next` is where the following one does. The
            // last page has no `next`.
            (marker.has_begun, marker.after) = (next.is_some(), next);
            if !marker.has_begun {
                // The pass is complete. The marker stays during the pause, so that news wait for its end.
                // If none come, the next pass is empty, needs no pause, and deletes the marker.
                let needs_pause = !conversation.is_support() && !announcement.is_empty();
                marker.current = std::mem::take(&mut marker.next);
                if marker.current.is_empty() && !needs_pause {
                    view.delete(&key);
                    return None;
                }
                marker.due.at = cx.at.later(if needs_pause { PASS_INTERVAL_MS } else { 0 });
            }
        }
        // The step does not match the marker, so it is late or repeated.
        JobStep::Page { .. } | JobStep::Finish => return Some(marker.due),
    }
    cx.save(view, &key, &marker);
    Some(marker.due)
}
