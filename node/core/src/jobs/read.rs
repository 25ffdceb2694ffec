//! Finds the jobs that are due, and plans the commands that run them.
//!
//! A *job* is stored work that the shard's leader starts at a given time, such as notifying the members
//! of a large group. Its key is in the state, so a new leader finds it, too.
//!
//! A large group writes its messages to no inbox, so a job tells its members, page by page. The
//! group's *members marker* has the news and the last member who was told. The *fan-out* delivers
//! entries to inboxes, and a *row* is a user's summary of a conversation.

use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use crate::command::{AdvanceJob, NotifyMembers, ReleasePushToken};
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::jobs::{Due, DueJob, Job, Priority, Wakeup};
use crate::keys::{ConversationKeys, SlotKeys};
use crate::notifications::read::sources::is_told_of_join_requests;
use crate::notifications::{Announcement, JobStep, NewMessages};
use crate::read::{message, outbox_marker};
use crate::timeline::delivery::Mentions;
use crate::view::ReadView;

/// The number of members in a plan. Each page scans all members of the group, so pages are large.
const MEMBERS_PAGE: usize = 8_192;

/// The due jobs of one slot and priority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DueJobs {
    /// The jobs, earliest first.
    pub jobs: Vec<DueJob>,
    /// When the next job is due; none: no other one exists.
    pub next: Option<Wakeup>,
    /// The earliest job, also if it is running or not due.
    pub first: Option<Wakeup>,
}

/// Reads at most `limit` due jobs of a slot, from the time of `start` on. Leaves out those for which
/// `is_running` returns true.
pub fn due_jobs(
    view: &impl ReadView,
    start: impl Into<Wakeup>,
    now: TimestampMs,
    limit: usize,
    is_running: impl Fn(&Job) -> bool,
) -> DueJobs {
    let mut found = DueJobs::default();
    let Wakeup { slot, due } = start.into();
    SlotKeys(slot).jobs_since(due).scan(view, |entry| {
        let (at, job) = entry.id();
        let due = Due { at, ..due };
        found.first.get_or_insert(Wakeup { slot, due });
        if at > now || found.jobs.len() >= limit {
            found.next = Some(Wakeup { slot, due });
            return ControlFlow::Break(());
        }
        if !is_running(&job) {
            found.jobs.push(DueJob { slot, due, job });
        }
        ControlFlow::Continue(())
    });
    found
}

/// The commands that run a job, or its next page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobPlan {
    /// The command for the shards of some users. Each shard gets its own users.
    pub notify: Option<NotifyMembers>,
    /// The command for the shard of a token.
    pub release: Option<ReleasePushToken>,
    /// The command that follows when these have succeeded.
    pub advance: AdvanceJob,
}

/// Reads the next step of a job. None for [`Job::Notify`], a timer, an entry of the ledger, an erasure,
/// and a job that has ended.
pub fn job_plan(view: &impl ReadView, job: &DueJob) -> Option<JobPlan> {
    let (mut notify, mut release) = (None, None);
    let step = match &job.job {
        Job::Notify(..) | Job::Timer(_) | Job::Ledger(_) | Job::Erase(_) => return None,
        // A device no longer uses this push token, so the token's shard must drop its claim.
        Job::Release(token, registration) => {
            release = Some(ReleasePushToken {
                token: *token,
                registration: *registration,
            });
            JobStep::Finish
        }
        Job::Mentions(group, seq) if is_undelivered(view, group, *seq) => JobStep::Postpone,
        Job::Mentions(group, seq) => {
            notify = mentions(view, group, *seq);
            JobStep::Finish
        }
        Job::Members(conversation) => {
            let keys = ConversationKeys::new(conversation);
            let marker = keys.members_marker().get(view)?;
            let (announcement, after) = (marker.current, marker.after);
            let last = announcement.messages.map(|messages| messages.last);

            if last.is_some_and(|last| is_undelivered(view, conversation, last)) {
                JobStep::Postpone
            } else {
                let mut next = None;
                if !announcement.is_empty() {
                    // The news of a support conversation go to the members of its team.
                    let team = conversation.support_pair().map(|(team, _)| team);
                    let group = team.as_ref().unwrap_or(conversation);
                    // In a group, news without messages and removals are only a request to join.
                    // Only the members who can answer it are told.
                    let is_join_request =
                        team.is_none() && last.is_none() && announcement.removed.is_none();
                    let users;
                    (users, next) = next_members(view, group, after.as_ref(), is_join_request);
                    notify = Some(NotifyMembers {
                        conversation: conversation.clone(),
                        announcement: announcement.clone(),
                        priority: job.due.priority,
                        users,
                    });
                }
                JobStep::Page {
                    announcement: Box::new(announcement),
                    after,
                    next,
                }
            }
        }
    };

    let job = job.clone();
    Some(JobPlan {
        notify,
        release,
        advance: AdvanceJob { job, step },
    })
}

/// A page of members, and its last one if more follow.
///
/// The members of a slot are together, because their records are neighbours in the store. The slots
/// are in the order of their reversed bits, so that all shards have work from the start.
fn next_members(
    view: &impl ReadView,
    group: &ConversationId,
    after: Option<&UserId>,
    is_join_request: bool,
) -> (Vec<UserId>, Option<UserId>) {
    let keys = ConversationKeys::new(group);
    if let Some(author) = group.author() {
        // The only news of posts are requests to follow.
        return (vec![author], None);
    }
    let Some(head) = keys.head().get(view).filter(|head| head.member_count > 0) else {
        return (Vec::new(), None);
    };

    let ranked = |user: UserId| (user.slot().0.reverse_bits(), user);
    // The members are stored by id, not in this order. So the heap keeps the smallest after
    // `after`.
    let (after, mut page, mut has_more) = (after.cloned().map(ranked), BinaryHeap::new(), false);
    keys.members().all().for_each(view, |entry| {
        let member = ranked(entry.id());
        if Some(&member) <= after.as_ref() || !entry.record().is_current() {
            return;
        }
        if is_join_request && !is_told_of_join_requests(entry.record().role, &head) {
            return;
        }
        if page.len() < MEMBERS_PAGE {
            return page.push(member);
        }
        has_more = true;
        if let Some(mut last) = page.peek_mut().filter(|last| member < **last) {
            *last = member;
        }
    });
    let users = Vec::from_iter(page.into_sorted_vec().into_iter().map(|(_, user)| user));
    let next = users.last().filter(|_| has_more).cloned();
    (users, next)
}

/// Whether the fan-out has not reached an entry. The rows of members may then lack their joining,
/// and their shards would drop the news. So the job waits.
fn is_undelivered(view: &impl ReadView, group: &ConversationId, seq: Seq) -> bool {
    outbox_marker(view, group).is_some_and(|delivered| delivered < seq)
}

/// The command for the members whom a message mentions by name; none if it is deleted.
fn mentions(view: &impl ReadView, group: &ConversationId, seq: Seq) -> Option<NotifyMembers> {
    let keys = ConversationKeys::new(group);
    let (head, mut message) = (keys.head().get(view)?, message(view, group, seq)?);
    // An edit notifies no user, so the first content counts. An edited message has that content in
    // its edit record 0.
    let first = keys.edit_records().get(view, (seq, 0));
    message.content = first.map_or(message.content, |first| first.content);
    let Mentions::Users(mut users) = Mentions::of_message(&message) else {
        return None;
    };
    let is_member = |user: &UserId| head.find_member(keys.members().get(view, user)).is_some();
    users.retain(|user| *user != message.sender && is_member(user));
    let messages = NewMessages {
        first: seq,
        last: seq,
        at: message.at,
        has_mention: true,
        is_channel: head.is_channel,
    };
    Some(NotifyMembers {
        conversation: group.clone(),
        announcement: Announcement {
            messages: Some(messages),
            ..Announcement::default()
        },
        priority: Priority::Direct,
        users,
    })
}
