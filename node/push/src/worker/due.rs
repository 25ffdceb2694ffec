//! Finds the due jobs of a shard, and claims them while they run.
//!
//! Owner of the state: one [`ShardJobs`] for each shard that this node leads. Invariant: the
//! schedule has the slot of each job, unless the job is claimed and still where it was found.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use carillon_base::clock;
use carillon_core::decision::Pending;
use carillon_core::keys::{SlotKeys, UserKeys};
use carillon_core::notifications::{Due, DueJob, Job, JobSchedule, Priority, Subject, Wakeup};
use carillon_core::read::prefetch;
use carillon_core::{ReadView, Slot, SlotRange, TimestampMs, UserId, read};
use carillon_store::ShardReader;
use carillon_worker::MemoizingView;
use hashbrown::HashSet;
use parking_lot::Mutex;

use super::Notifications;

/// Maximum number of slots that are read for one batch. Most slots of a new leader have no job.
const SLOTS_MAX: usize = 512;
/// Time after which a slot is read again for a job that was claimed, in milliseconds.
const RECHECK_MS: i64 = 100;

/// The jobs of a shard that this node leads.
#[derive(Default)]
pub struct ShardJobs {
    /// The state machine locks this, so it is never held during a read.
    state: Mutex<State>,
    /// The claimed jobs. Only [`ShardJobs::claim`] locks this.
    claimed: Mutex<HashSet<Job>>,
}

#[derive(Default)]
struct State {
    schedule: JobSchedule,
    /// The schedule may lack jobs, so all slots must be read.
    is_incomplete: bool,
    /// Jobs whose claims have ended. They count as claimed until the next scan begins, because a
    /// running scan may still see their old keys.
    ended: Vec<Job>,
}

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
    pub pending: Vec<(Claim, Pending)>,
    /// The other jobs.
    pub others: Vec<Claim>,
}

impl ShardJobs {
    /// Makes the worker read all slots of the shard.
    pub fn restart(&self) {
        self.state.lock().is_incomplete = true;
    }

    /// Records jobs that were stored at `now`. Returns whether one is due before all others of its
    /// priority.
    ///
    /// The slot of an overdue job goes behind those that wait. So the jobs of a large post collect in
    /// their slots, and one scan finds several.
    pub fn note_new(&self, wakeups: &[Wakeup], now: TimestampMs) -> bool {
        let schedule = &mut self.state.lock().schedule;
        let mut is_first = false;
        for mut wakeup in wakeups.iter().copied() {
            wakeup.due.at = wakeup.due.at.max(now);
            let next_at = schedule.next_at(wakeup.due.priority);
            is_first |= next_at.is_none_or(|at| wakeup.due.at < at);
            schedule.note(wakeup);
        }
        is_first
    }

    fn note(&self, wakeup: Wakeup) {
        self.state.lock().schedule.note(wakeup);
    }

    /// When the next slot of a priority must be read.
    pub fn next_at(&self, priority: Priority) -> Option<TimestampMs> {
        let state = self.state.lock();
        if state.is_incomplete {
            return Some(TimestampMs(0));
        }
        state.schedule.next_at(priority)
    }

    /// Claims jobs that were due at `now`. Reads the store, so it may block.
    pub fn claim(
        self: &Arc<Self>,
        worker: &Arc<Notifications>,
        reader: &ShardReader,
        priority: Priority,
        now: TimestampMs,
        mut room: Room,
    ) -> Claimed {
        self.complete_schedule(|| reader.slots());
        let mut claimed = self.claimed.lock();
        // Each job counts as at least one send.
        let (mut jobs, limit) = (Vec::new(), room.jobs.min(room.sends));
        for _ in 0..SLOTS_MAX {
            let rest = limit - jobs.len();
            if rest == 0 {
                break;
            }
            let Some(slot) = self.take_slot(priority, reader.slots(), now, &mut claimed) else {
                break;
            };
            let due = self.unclaimed_jobs(reader, (slot, priority), now, rest, &claimed);
            claimed.extend(due.jobs.iter().map(|job| job.job.clone()));
            jobs.extend(due.jobs);
            if let Some(next) = due.next {
                self.note(next);
            }
        }
        let (read_at, view) = (clock::now().max(now), prefetched(reader, &jobs, room.sends));
        let mut found = Claimed::default();
        for job in jobs {
            if room.sends == 0 {
                self.release(&job, Some(job.due.at));
                continue;
            }
            let pending = notification(&job).and_then(|(user, subject)| {
                read::pending_notification(&view, user, subject, read_at)
            });
            let sends = pending.as_ref().map_or(0, Pending::due_targets).max(1);
            room.sends = room.sends.saturating_sub(sends);
            let claim = Claim::new(worker, self, job, sends);
            match pending {
                Some(pending) => found.pending.push((claim, pending)),
                None => found.others.push(claim),
            }
        }
        found
    }

    /// Reads at most `limit` due jobs of a slot that are not claimed.
    fn unclaimed_jobs(
        &self,
        view: &impl ReadView,
        (slot, priority): (Slot, Priority),
        now: TimestampMs,
        limit: usize,
        claimed: &HashSet<Job>,
    ) -> read::DueJobs {
        let has_skipped = Cell::new(false);
        let is_claimed = |job: &Job| {
            let is_claimed = claimed.contains(job);
            has_skipped.set(has_skipped.get() || is_claimed);
            is_claimed
        };
        let jobs = read::due_jobs(view, (slot, priority), now, limit, is_claimed);
        // The job may have moved here while it was claimed. Its claim looks only at its old place.
        if has_skipped.get() {
            let at = clock::now().max(now).later(RECHECK_MS);
            let due = Due { priority, at };
            self.note(Wakeup { slot, due });
        }
        jobs
    }

    /// Schedules all slots, if the schedule may lack jobs.
    fn complete_schedule(&self, slots: impl FnOnce() -> SlotRange) {
        let is_incomplete = std::mem::take(&mut self.state.lock().is_incomplete);
        if is_incomplete {
            // The slots are read after the flag, so that those of a merge are not missed.
            let schedule = JobSchedule::new(slots().slots());
            self.state.lock().schedule = schedule;
        }
    }

    /// Takes the next slot to scan, and removes the ended claims from `claimed`.
    fn take_slot(
        &self,
        priority: Priority,
        slots: SlotRange,
        now: TimestampMs,
        claimed: &mut HashSet<Job>,
    ) -> Option<Slot> {
        let mut state = self.state.lock();
        for job in state.ended.drain(..) {
            claimed.remove(&job);
        }
        state.schedule.take(priority, slots, now)
    }

    /// Ends a claim. If the job may be where it was found, that place is read at `recheck_at`.
    fn release(&self, job: &DueJob, recheck_at: Option<TimestampMs>) {
        let mut state = self.state.lock();
        state.ended.push(job.job.clone());
        if let Some(at) = recheck_at {
            let (slot, due) = (job.slot, Due { at, ..job.due });
            state.schedule.note(Wakeup { slot, due });
        }
    }
}

/// The user and the subject, if the job is a pending notification.
fn notification(job: &DueJob) -> Option<(&UserId, &Subject)> {
    match &job.job {
        Job::Notify(user, subject) => Some((user, subject)),
        _ => None,
    }
}

/// A view with the state of the first pending notifications, as far as they have this number of
/// targets. It reads their records first, so that each later change also changes their versions.
fn prefetched<'a, V: ReadView>(
    reader: &'a V,
    jobs: &[DueJob],
    sends: usize,
) -> MemoizingView<'a, V> {
    let (view, all) = (
        MemoizingView::new(reader),
        jobs.iter().filter_map(notification),
    );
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

/// A running job, with its part of the node's limits. Dropping it returns what it has not used.
pub struct Claim {
    /// The job.
    pub job: DueJob,
    /// The number of notifications that it has sent.
    pub sends: usize,
    reserved_sends: usize,
    /// The job is no longer where it was found.
    has_moved: bool,
    shard: Arc<ShardJobs>,
    worker: Arc<Notifications>,
}

impl Claim {
    fn new(
        worker: &Arc<Notifications>,
        shard: &Arc<ShardJobs>,
        job: DueJob,
        reserved_sends: usize,
    ) -> Self {
        worker
            .running(job.due.priority)
            .fetch_add(1, Ordering::Relaxed);
        worker.budget.lock().reserve(reserved_sends);
        Self {
            job,
            sends: 0,
            reserved_sends,
            has_moved: false,
            shard: shard.clone(),
            worker: worker.clone(),
        }
    }

    /// Ends the claim after the job's command. Reads the store, so it may block. That one key costs
    /// a tenth of the scan that it saves.
    pub fn finish(mut self, reader: &ShardReader) {
        let DueJob { slot, due, job } = &self.job;
        self.has_moved = reader.get(&SlotKeys(*slot).job(*due, job)).is_none();
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let worker = &self.worker;
        worker
            .running(self.job.due.priority)
            .fetch_sub(1, Ordering::Relaxed);
        worker.budget.lock().settle(self.reserved_sends, self.sends);
        let recheck_at = (!self.has_moved).then(|| clock::now().later(RECHECK_MS));
        self.shard.release(&self.job, recheck_at);
        if recheck_at.is_some() {
            worker.wake.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::memory::MemoryView;
    use carillon_core::push::TokenHash;
    use carillon_core::{MessageId, View as _};

    use super::*;

    const SLOTS: SlotRange = SlotRange {
        first: Slot(4),
        last: Slot(5),
    };

    fn wakeup(priority: Priority, at_ms: i64) -> Wakeup {
        let at = TimestampMs(at_ms);
        Wakeup {
            slot: Slot(4),
            due: Due { priority, at },
        }
    }

    #[test]
    fn new_leader_reads_each_slot_once_and_then_rests() {
        let (jobs, mut claimed) = (ShardJobs::default(), HashSet::new());
        jobs.restart();
        assert_eq!(jobs.next_at(Priority::Bulk), Some(TimestampMs(0)));
        jobs.complete_schedule(|| SLOTS);
        for priority in Priority::ALL {
            for slot in [Some(Slot(4)), Some(Slot(5)), None] {
                let taken = jobs.take_slot(priority, SLOTS, TimestampMs(1), &mut claimed);
                assert_eq!(taken, slot);
            }
            assert_eq!(jobs.next_at(priority), None);
        }
        let is_first = |at_ms| jobs.note_new(&[wakeup(Priority::Direct, at_ms)], TimestampMs(1));
        assert_eq!([9, 10, 8].map(is_first), [true, false, true]);
    }

    #[test]
    fn slot_with_a_new_overdue_job_goes_behind_those_that_wait() {
        let (jobs, mut claimed) = (ShardJobs::default(), HashSet::new());
        let low = wakeup(Priority::Bulk, 1);
        let high = Wakeup {
            slot: Slot(5),
            ..low
        };
        jobs.note_new(&[high], TimestampMs(2));
        jobs.note_new(&[low, high], TimestampMs(3));
        let mut take = || jobs.take_slot(Priority::Bulk, SLOTS, TimestampMs(3), &mut claimed);
        assert_eq!([take(), take()], [Some(high.slot), Some(low.slot)]);
    }

    #[tokio::test]
    async fn job_that_changed_its_priority_while_claimed_is_found_again() {
        let (found, moved) = (wakeup(Priority::Bulk, 1), wakeup(Priority::Direct, 2));
        let (slot, job) = (found.slot, Job::Release(TokenHash(4), MessageId(1)));
        let (jobs, mut claimed) = (ShardJobs::default(), HashSet::from([job.clone()]));
        let mut view = MemoryView::new();
        view.put(&SlotKeys(slot).job(moved.due, &job), b"");
        jobs.note(moved);
        let mut scan = |now| {
            let slot = jobs.take_slot(Priority::Direct, SLOTS, now, &mut claimed)?;
            let due = jobs.unclaimed_jobs(&view, (slot, Priority::Direct), now, 1, &claimed);
            Some(due.jobs.len())
        };
        assert_eq!(scan(TimestampMs(2)), Some(0));
        let due = found.due;
        jobs.release(&DueJob { slot, due, job }, None);
        assert_eq!(scan(TimestampMs(i64::MAX)), Some(1));
    }

    #[test]
    fn job_is_found_again_after_its_claim() {
        let Wakeup { slot, due } = wakeup(Priority::Bulk, 1);
        let job = Job::Release(TokenHash(4), MessageId(1));
        let (jobs, mut claimed) = (ShardJobs::default(), HashSet::new());
        claimed.insert(job.clone());
        jobs.release(&DueJob { slot, due, job }, Some(TimestampMs(2)));
        let taken = jobs.take_slot(Priority::Bulk, SLOTS, TimestampMs(2), &mut claimed);
        assert_eq!((taken, claimed.len()), (Some(slot), 0));
    }
}
