//! Finds the due jobs of a shard, and claims them while they run.
//!
//! A *slot* is one of the hash values that a shard owns. A replica is *active* while it leads the
//! shard and may do background work. A *wakeup* is a slot with a priority and a time. A *bad block*
//! is a part of the state that the local disk cannot read.
//!
//! A *job* is a record in the shard's state, such as a pending notification or a timer. Its key has a slot, a
//! priority and the time at which it is due. Scanning all slots would be slow. So the leader keeps a
//! *schedule* in memory of when each slot may next have a due job, and reads only those slots. A
//! [`Claim`] keeps further scans from returning a job that is running.
//!
//! Owner of the state: one [`ShardJobs`] for each replica. Each priority has one worker. Invariant:
//! while the replica is active, the schedule has the slot of each job, unless the job's priority is
//! unread, or the job is claimed and still where it was found.

use std::cell::Cell;
use std::sync::Arc;

use carillon_clock as clock;
use carillon_core::jobs::{Due, DueJob, Job, JobSchedule, Priority, Wakeup};
use carillon_core::keys::SlotKeys;
use carillon_core::{ReadView, Slot, SlotRange, TimestampMs, read};
use carillon_store::unless_bad_block;
use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of slots that are read for one batch. Most slots of a new leader have no job.
const SLOTS_MAX: usize = 512;
/// Time after which a slot is read again for a job that was claimed, in milliseconds.
const RECHECK_MS: i64 = 100;
/// Time after which a slot is read again that has a bad block, in milliseconds.
const BAD_BLOCK_RECHECK_MS: i64 = 30_000;

/// The jobs of a shard, as far as its leader must remember them.
#[derive(Default)]
pub struct ShardJobs {
    /// The state machine locks this, so it is never held during a read.
    state: Mutex<State>,
    /// The claimed jobs. Only [`ShardJobs::claim`] locks this, and always before `state`.
    claimed: Mutex<HashSet<Job>>,
    wake: Arc<Notify>,
}

#[derive(Default)]
struct State {
    schedule: JobSchedule,
    /// The priorities whose jobs the schedule may lack, so that all slots must be read.
    unread: HashSet<Priority>,
    /// Jobs whose claims have ended. They count as claimed until the next scan begins, because a
    /// running scan may still see their old keys.
    ended: Vec<Job>,
    /// For each scanned slot, a time before which it has no job. The next scan starts there, because
    /// the store would step over each finished job until a compaction removes its tombstone.
    starts: HashMap<(Slot, Priority), TimestampMs>,
}

impl State {
    /// Ensures that the next scan of a slot starts at this job, or earlier.
    fn include(&mut self, Wakeup { slot, due }: Wakeup) {
        if let Some(start) = self.starts.get_mut(&(slot, due.priority)) {
            *start = due.at.min(*start);
        }
    }
}

impl ShardJobs {
    /// Creates an empty schedule. It notifies `wake` when a job may be due earlier than before.
    pub fn new(wake: Arc<Notify>) -> Arc<Self> {
        Arc::new(Self {
            wake,
            ..Self::default()
        })
    }

    /// Makes the workers read all slots of the shard.
    /// The shard calls this when the schedule may lack jobs, as after a merge, or on a new leader.
    pub fn restart(&self) {
        let mut state = self.state.lock();
        state.schedule = JobSchedule::default();
        state.starts.clear();
        state.unread.extend(Priority::all());
        self.wake.notify_one();
    }

    /// Records jobs, whose slots are read at `earliest` or later.
    ///
    /// With the present time, the slot of an overdue job goes behind those that wait. So the jobs of
    /// a large post collect in their slots, and one scan finds several.
    pub fn note(&self, wakeups: &[Wakeup], earliest: TimestampMs) {
        let mut state = self.state.lock();
        for mut wakeup in wakeups.iter().copied() {
            // The scan must start at the job's own time, so this precedes the delay to `earliest`.
            state.include(wakeup);
            wakeup.due.at = wakeup.due.at.max(earliest);
            let next_at = state.schedule.next_at(wakeup.due.priority);
            state.schedule.note(wakeup);
            if next_at.is_none_or(|at| wakeup.due.at < at) {
                self.wake.notify_one();
            }
        }
    }

    fn note_slot(&self, slot: Slot, priority: Priority, at: TimestampMs) {
        let due = Due { priority, at };
        self.note(&[Wakeup { slot, due }], at);
    }

    /// When the next slot of a priority must be read; 0 while a new leader does not know the times.
    pub fn next_at(&self, priority: Priority) -> Option<TimestampMs> {
        let state = self.state.lock();
        if state.unread.contains(&priority) {
            return Some(TimestampMs(0));
        }
        state.schedule.next_at(priority)
    }

    /// Like [`Self::claim`], for jobs that are due as soon as they exist. A wrong clock may have dated
    /// them in the future.
    pub fn claim_any(
        self: &Arc<Self>,
        view: &impl ReadView,
        slots: impl Fn() -> SlotRange,
        priority: Priority,
        limit: usize,
    ) -> Vec<Claim> {
        const CENTURY_MS: i64 = 100 * 365 * 24 * 60 * 60 * 1_000;
        self.claim(
            view,
            slots,
            priority,
            carillon_clock::now().later(CENTURY_MS),
            limit,
        )
    }

    /// Claims at most `limit` jobs that were due at `now`. Reads the store, so it may block. `slots`
    /// returns the shard's present slots, which a split or a merge may change meanwhile.
    pub fn claim(
        self: &Arc<Self>,
        view: &impl ReadView,
        slots: impl Fn() -> SlotRange,
        priority: Priority,
        now: TimestampMs,
        limit: usize,
    ) -> Vec<Claim> {
        // A new leader has no schedule, so it must scan each slot that has data.
        if self.state.lock().unread.remove(&priority) {
            let used =
                unless_bad_block(|| Vec::from_iter(read::used_slots(view, slots(), Slot(0))));
            // If a bad block hides which slots have data, all are scanned.
            let used = used.unwrap_or_else(|| slots().slots().collect());
            self.state.lock().schedule.note_slots(priority, used);
        }

        let mut claims = Vec::new();
        for _ in 0..SLOTS_MAX {
            let rest = limit - claims.len();
            if rest == 0 {
                break;
            }
            // Keep the lock during the read. All priorities share the set, because a claimed job may
            // change its priority. Their workers must not remove an ended claim while this scan can
            // still see its key.
            let mut claimed = self.claimed.lock();
            let Some(start @ Wakeup { slot, .. }) =
                self.take_slot(priority, slots(), now, &mut claimed)
            else {
                break;
            };

            let has_skipped = Cell::new(false);
            let skips = |job: &Job| {
                let is_claimed = claimed.contains(job);
                has_skipped.set(has_skipped.get() || is_claimed);
                is_claimed
            };
            let Some(found) = unless_bad_block(|| read::due_jobs(view, start, now, rest, skips))
            else {
                // This also restores the start of the scan, which `take_slot` has removed.
                self.note(&[start], now.later(BAD_BLOCK_RECHECK_MS));
                continue;
            };

            // Record where and when the next scan of this slot begins.
            if let Some(first) = found.first {
                self.state.lock().include(first);
            }
            // A skipped job may have got a new time while it was claimed. Its claim checks only the old key,
            // so scan the slot again soon.
            if has_skipped.get() {
                self.note_slot(slot, priority, clock::now().max(now).later(RECHECK_MS));
            }
            // A timer that keeps failing keeps its time, so its slot would always be the earliest.
            // With `now`, the slot goes behind the others that wait. Other jobs keep the order of
            // their times.
            let takes_turns = Priority::TIMERS.contains(&priority);
            let earliest = if takes_turns { now } else { TimestampMs(0) };
            self.note(found.next.as_slice(), earliest);

            for job in found.jobs {
                claimed.insert(job.job.clone());
                claims.push(Claim {
                    job,
                    needs_recheck: true,
                    shard: self.clone(),
                });
            }
        }
        claims
    }

    /// Takes the next slot with the start of its scan, and removes the ended claims from `claimed`.
    fn take_slot(
        &self,
        priority: Priority,
        slots: SlotRange,
        now: TimestampMs,
        claimed: &mut HashSet<Job>,
    ) -> Option<Wakeup> {
        let mut state = self.state.lock();
        for job in state.ended.drain(..) {
            claimed.remove(&job);
        }
        let slot = state.schedule.take(priority, slots, now)?;
        // `include` only lowers a start, so it is reset to the maximum here. The first job that the
        // scan finds, and the jobs that are set meanwhile, then give the next start.
        let start = state.starts.insert((slot, priority), TimestampMs(i64::MAX));
        let at = start.unwrap_or(TimestampMs(0));
        let due = Due { priority, at };
        Some(Wakeup { slot, due })
    }
}

/// A running job, which no scan returns. After a drop, the job is found again if it still exists.
pub struct Claim {
    /// The job.
    pub job: DueJob,
    /// The job may still exist, so the drop must schedule another scan of its slot.
    needs_recheck: bool,
    shard: Arc<ShardJobs>,
}

impl Claim {
    /// Ends the claim of a job that has not started. The job keeps its turn.
    pub fn put_back(self) {
        let DueJob { slot, due, .. } = self.job;
        self.shard.note_slot(slot, due.priority, due.at);
    }

    /// Ends the claim after the job's command. If the job's key is gone, its slot needs no further
    /// scan. That lookup costs a tenth of the scan. Reads the store, so it may block.
    pub fn finish(mut self, view: &impl ReadView) {
        let DueJob { slot, due, job } = &self.job;
        let exists = || view.get(&SlotKeys(*slot).job(*due, job)).is_some();
        self.needs_recheck = unless_bad_block(exists).unwrap_or(true);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let DueJob { slot, due, job } = &self.job;
        self.shard.state.lock().ended.push(job.clone());
        if self.needs_recheck {
            let at = clock::now().later(RECHECK_MS);
            self.shard.note_slot(*slot, due.priority, at);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use carillon_core::memory::MemoryView;
    use carillon_core::notifications::push::TokenHash;
    use carillon_core::view::ScanCallback;
    use carillon_core::{MessageId, View as _};
    use futures_util::FutureExt as _;

    use super::*;

    /// A time after all rechecks.
    const LATER_MS: i64 = i64::MAX / 2;

    /// A leader that counts its scans.
    #[derive(Default)]
    struct Leader {
        state: MemoryView,
        jobs: Arc<ShardJobs>,
        scans: Cell<usize>,
        /// The keys of the completed jobs.
        tombstones: Vec<Vec<u8>>,
        scanned_tombstones: Cell<usize>,
    }

    impl ReadView for Leader {
        fn get(&self, key: &[u8]) -> Option<Bytes> {
            self.state.get(key)
        }

        fn scan(&self, from: &[u8], to: &[u8], reverse: bool, f: ScanCallback<'_>) {
            self.scans.set(self.scans.get() + 1);
            let passed = self
                .tombstones
                .iter()
                .filter(|key| (from..to).contains(&key.as_slice()));
            self.scanned_tombstones
                .set(self.scanned_tombstones.get() + passed.count());
            self.state.scan(from, to, reverse, f);
        }
    }

    impl Leader {
        /// Stores a job, which its slot and its time identify.
        fn set(&mut self, slot: u16, priority: Priority, at_ms: i64) -> Wakeup {
            let job = Job::Release(TokenHash(slot.into()), MessageId(at_ms.cast_unsigned()));
            let slot = Slot(slot);
            let at = TimestampMs(at_ms);
            let due = Due { priority, at };
            self.state.put(&SlotKeys(slot).job(due, &job), b"");
            Wakeup { slot, due }
        }

        fn complete(&mut self, claims: Vec<Claim>) {
            for claim in claims {
                let DueJob { slot, due, job } = &claim.job;
                let key = SlotKeys(*slot).job(*due, job);
                self.state.delete(&key);
                self.tombstones.push(key.to_vec());
                claim.finish(&self.state);
            }
        }

        fn claim(&self, priority: Priority, now_ms: i64, limit: usize) -> Vec<Claim> {
            self.jobs.claim(
                self,
                || SlotRange::ALL,
                priority,
                TimestampMs(now_ms),
                limit,
            )
        }
    }

    fn slots(claims: &[Claim]) -> Vec<u16> {
        claims.iter().map(|claim| claim.job.slot.0).collect()
    }

    #[test]
    fn new_leader_finds_the_jobs_of_each_priority_and_then_rests() {
        let mut leader = Leader::default();
        for priority in Priority::all() {
            leader.set(4, priority, 1);
            leader.set(900, priority, 1);
        }
        leader.jobs.restart();
        for priority in Priority::all() {
            assert_eq!(leader.jobs.next_at(priority), Some(TimestampMs(0)));
            let claims = leader.claim(priority, 1, 9);
            assert_eq!(slots(&claims), [4, 900]);
            leader.complete(claims);
            assert_eq!(leader.jobs.next_at(priority), None);
        }
    }

    #[test]
    fn due_timer_costs_one_scan_when_other_slots_have_later_ones() {
        let mut leader = Leader::default();
        for slot in 0..200 {
            leader.set(slot, Priority::Timer, 10 + i64::from(slot));
        }
        leader.jobs.restart();
        assert!(leader.claim(Priority::Timer, 9, 9).is_empty());
        leader.scans.set(0);
        assert_eq!(slots(&leader.claim(Priority::Timer, 10, 9)), [0]);
        assert_eq!(leader.scans.get(), 1);
    }

    #[test]
    fn scans_pass_each_finished_timer_once_and_find_an_earlier_new_one() {
        let mut leader = Leader::default();
        for at_ms in 10..110 {
            let wakeup = leader.set(4, Priority::Timer, at_ms);
            leader.jobs.note(&[wakeup], TimestampMs(0));
            let claims = leader.claim(Priority::Timer, at_ms, 9);
            assert_eq!(slots(&claims), [4]);
            leader.complete(claims);
        }
        assert_eq!(leader.scans.get(), 100);
        assert!(leader.scanned_tombstones.get() <= 100);

        let overdue = leader.set(4, Priority::Timer, 5);
        leader.jobs.note(&[overdue], TimestampMs(200));
        let claims = leader.claim(Priority::Timer, 200, 9);
        assert_eq!(slots(&claims), [4]);
        leader.complete(claims);
        // Another leader has set this one.
        leader.set(4, Priority::Timer, 1);
        leader.jobs.restart();
        assert_eq!(slots(&leader.claim(Priority::Timer, 200, 9)), [4]);
    }

    #[test]
    fn only_an_earlier_job_wakes_the_worker() {
        let mut leader = Leader::default();
        let wakes = |at_ms| {
            let wakeup = leader.set(4, Priority::Direct, at_ms);
            leader.jobs.note(&[wakeup], TimestampMs(1));
            leader.jobs.wake.notified().now_or_never().is_some()
        };
        assert_eq!([9, 10, 8].map(wakes), [true, false, true]);
    }

    #[test]
    fn slot_with_a_new_overdue_job_goes_behind_those_that_wait() {
        let mut leader = Leader::default();
        let [low, high] = [4, 5].map(|slot| leader.set(slot, Priority::Bulk, 1));
        leader.jobs.note(&[high], TimestampMs(2));
        leader.jobs.note(&[low, high], TimestampMs(3));
        assert_eq!(slots(&leader.claim(Priority::Bulk, 3, 9)), [5, 4]);
    }

    #[test]
    fn failing_timers_do_not_block_other_slots() {
        let mut leader = Leader::default();
        for (slot, at_ms) in [(4, 1), (4, 2), (5, 3)] {
            let wakeup = leader.set(slot, Priority::Timer, at_ms);
            leader.jobs.note(&[wakeup], TimestampMs(0));
        }
        assert_eq!(slots(&leader.claim(Priority::Timer, 9, 1)), [4]);
        assert_eq!(slots(&leader.claim(Priority::Timer, 9, 1)), [5]);
    }

    #[test]
    fn job_that_changed_its_priority_while_claimed_is_found_again() {
        let mut leader = Leader::default();
        leader.set(4, Priority::Bulk, 1);
        leader.jobs.restart();
        let claims = leader.claim(Priority::Bulk, 1, 9);
        leader.set(4, Priority::Direct, 1);
        assert!(leader.claim(Priority::Direct, 1, 9).is_empty());
        leader.complete(claims);
        assert_eq!(slots(&leader.claim(Priority::Direct, LATER_MS, 9)), [4]);
    }

    #[test]
    fn job_is_found_again_after_its_claim() {
        let mut leader = Leader::default();
        leader.set(4, Priority::Bulk, 1);
        leader.jobs.restart();
        leader.claim(Priority::Bulk, 1, 9).remove(0).put_back();
        assert_eq!(slots(&leader.claim(Priority::Bulk, 1, 9)), [4]);
        assert!(leader.claim(Priority::Bulk, 1, 9).is_empty());
        assert_eq!(slots(&leader.claim(Priority::Bulk, LATER_MS, 9)), [4]);
    }
}
