//! Claims due jobs within the node's limits, and reads their pending notifications.
//!
//! A *job* is a record in a shard that is due at some time. It is either a pending notification, or work that
//! creates them, such as going through the members of a large group. A claimed job is not found again while
//! it runs.
//!
//! A *target* is a device that gets a notification, and costs one *send*. A job reserves its sends
//! from the node's budget when it is claimed, and its [`Share`] settles them when it ends.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use carillon_clock as clock;
use carillon_core::jobs::{Job, Priority};
use carillon_core::keys::UserKeys;
use carillon_core::notifications::Subject;
use carillon_core::notifications::decision::Pending;
use carillon_core::read::prefetch;
use carillon_core::{ReadView, TimestampMs, UserId, read};
use carillon_store::{MemoizingView, unless_bad_block};
use carillon_worker::{Claim, LocalReplica};

use super::Notifications;

/// How much a batch may take.
#[derive(Clone, Copy)]
pub struct Room {
    /// The number of jobs.
    pub jobs: usize,
    /// The number of sends. The targets of the last job may exceed it.
    pub sends: usize,
}

impl Room {
    /// Whether no further job fits.
    pub fn is_empty(self) -> bool {
        self.jobs == 0 || self.sends == 0
    }
}

/// The jobs that one read has claimed.
#[derive(Default)]
pub struct Claimed {
    /// The pending notifications.
    pub pending: Vec<(Running, Pending)>,
    /// The other jobs.
    pub others: Vec<Running>,
}

impl Notifications {
    /// Claims jobs of a shard that were due at `now`. Reads the store, so it may block.
    pub(super) fn claim(
        self: &Arc<Self>,
        replica: &dyn LocalReplica,
        priority: Priority,
        now: TimestampMs,
        mut room: Room,
    ) -> Claimed {
        let reader = replica.reader();
        // Each job counts as at least one send.
        let limit = room.jobs.min(room.sends);
        let claims = replica
            .jobs()
            .claim(reader, || reader.slots(), priority, now, limit);

        // Never before `now`, so that a job that was claimed as due is also read as due.
        let read_at = clock::now().max(now);

        // A bad block is a corrupt part of the store. If the prefetch meets one, each job reads
        // alone, so that only the affected jobs fail.
        let view = unless_bad_block(|| prefetched(reader, &claims, room.sends));
        let view = view.unwrap_or_else(|| MemoizingView::new(reader));
        let mut found = Claimed::default();
        for claim in claims {
            if room.sends == 0 {
                // Earlier jobs had several targets and used up the sends. This one keeps its turn.
                claim.put_back();
                continue;
            }
            let read = |(user, subject)| read::pending_notification(&view, user, subject, read_at);

            // At a bad block the claim is dropped, and the job is found again later.
            let Some(pending) = unless_bad_block(|| notification(&claim).and_then(read)) else {
                continue;
            };
            let sends = pending.as_ref().map_or(0, Pending::due_targets).max(1);
            room.sends = room.sends.saturating_sub(sends);
            self.running(priority).fetch_add(1, Ordering::Relaxed);
            self.budget.lock().reserve(sends);
            let share = Share {
                sends: 0,
                reserved_sends: sends,
                priority,
                worker: self.clone(),
            };
            match pending {
                Some(pending) => found.pending.push(((claim, share), pending)),
                None => found.others.push((claim, share)),
            }
        }
        found
    }
}

/// The user and the subject, if the job is a pending notification.
fn notification(claim: &Claim) -> Option<(&UserId, &Subject)> {
    match &claim.job.job {
        Job::Notify(user, subject) => Some((user, subject)),
        _ => None,
    }
}

/// A view with the state of the first pending notifications, as far as they have this number of
/// targets. It reads their records before the rest of their state. So the version in a record is
/// never newer than that state, and the shard can detect a decision that is outdated.
fn prefetched<'a, V: ReadView>(
    reader: &'a V,
    claims: &[Claim],
    sends: usize,
) -> MemoizingView<'a, V> {
    let view = MemoizingView::new(reader);
    let all = claims.iter().filter_map(notification);
    let key = |user: &UserId, subject: &Subject| UserKeys::new(user).notifications().key(subject);
    view.prefetch(
        all.clone()
            .map(|(user, subject)| key(user, subject).to_vec()),
    );
    let (mut keys, mut ranges, mut targets) = (Vec::new(), Vec::new(), 0);
    for (user, subject) in all {
        if targets < sends
            && let Some(record) = key(user, subject).get(&view)
        {
            targets += record.targets.len();
            keys.extend(prefetch::pending(user, subject, &record));
            ranges.push(prefetch::devices(user));
        }
    }
    view.prefetch(keys);
    view.prefetch_ranges(ranges);
    view
}

/// A running job.
pub type Running = (Claim, Share);

/// A job's part of the node's limits. Dropping it returns what the job has not used.
pub struct Share {
    /// The number of notifications that the job has sent.
    pub sends: usize,
    reserved_sends: usize,
    priority: Priority,
    worker: Arc<Notifications>,
}

impl Drop for Share {
    fn drop(&mut self) {
        let worker = &self.worker;
        worker
            .running(self.priority)
            .fetch_sub(1, Ordering::Relaxed);
        worker.budget.lock().settle(self.reserved_sends, self.sends);
    }
}
