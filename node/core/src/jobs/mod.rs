//! The jobs of a shard's leader, and when they are due: timers, the work for notifications, the
//! uploads to the ledger, and erasures.
//!
//! A job is a key of the state. The keys of a slot are ordered by priority and time, so a leader
//! holds only the due jobs that it runs, and a [`JobSchedule`] of its slots.
//!
//! For example, Ann sends a message that expires after an hour. The same command stores a timer. If
//! the leader fails meanwhile, the next one finds that key and proposes the timer when it is due.
//!
//! A *slot* is one hash value of ids, and a shard owns a range of them. The *ledger* lists
//! erasures, bans and revocations in an object store, so that a restore can repeat them.
//!
//! # Files
//! - [`timers`]: all kinds of timers.
//! - `commands.rs`, `apply.rs`: run a due timer, by passing it to the subject that has set it.
//! - `read.rs`: finds the due jobs, and plans their commands.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub mod timers;

use std::collections::{BTreeMap, BTreeSet};

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, MessageId, Seq, Slot, SlotRange, TimestampMs, UserId};
use crate::jobs::timers::Timer;
use crate::ledger::LedgerEntry;
use crate::notifications::Subject;
use crate::notifications::push::TokenHash;

/// The queue of a job. Each has its own limits, so a backlog in one does not block the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub enum Priority {
    /// Direct messages, mentions by name, requests and waiting customers.
    Direct = 1,
    /// Messages of small groups, and custom notifications.
    Group = 2,
    /// Messages for all members of a large group, and targets that keep failing.
    #[default]
    Bulk = 3,
    /// Timers, except those of files.
    Timer = 4,
    /// The timers of files, which may wait for an object store.
    File = 5,
    /// Uploads to the ledger, which wait for its object store.
    Ledger = 6,
    /// Erasures of users.
    Erasure = 7,
}

impl Priority {
    /// The priorities of notifications, in the order in which they run.
    pub const NOTIFICATIONS: [Priority; 3] = [Priority::Direct, Priority::Group, Priority::Bulk];
    /// The priorities of timers.
    pub const TIMERS: [Priority; 2] = [Priority::Timer, Priority::File];

    /// All priorities.
    pub fn all() -> impl Iterator<Item = Priority> {
        let others = Self::TIMERS
            .into_iter()
            .chain([Priority::Ledger, Priority::Erasure]);
        Self::NOTIFICATIONS.into_iter().chain(others)
    }
}

/// When a job runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Due {
    /// Its priority.
    pub priority: Priority,
    /// The earliest time.
    pub at: TimestampMs,
}

/// Work of a shard's leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub enum Job {
    /// Decide on a pending notification of a user.
    #[codec(tag = Job::NOTIFY)]
    Notify(UserId, Subject),
    /// Tell the next page of members of a large group or support team of its news.
    #[codec(tag = Job::MEMBERS)]
    Members(ConversationId),
    /// Tell the members whom a message of a large group mentions by name.
    #[codec(tag = Job::MENTIONS)]
    Mentions(ConversationId, Seq),
    /// Remove a deleted push target from the *claim* of its token: the record that names all
    /// targets with this token. That is in another slot, so the deletion cannot change it. The
    /// `MessageId` identifies the target's registration.
    #[codec(tag = Job::RELEASE)]
    Release(TokenHash, MessageId),
    /// Run a timer.
    #[codec(tag = Job::TIMER)]
    Timer(Timer),
    /// Upload an entry to the ledger.
    #[codec(tag = Job::LEDGER)]
    Ledger(Box<LedgerEntry>),
    /// Remove the data of a user from all answers.
    #[codec(tag = Job::ERASE)]
    Erase(UserId),
}

impl Job {
    pub(crate) const NOTIFY: u8 = 1;
    pub(crate) const MEMBERS: u8 = 2;
    pub(crate) const MENTIONS: u8 = 3;
    pub(crate) const RELEASE: u8 = 4;
    pub(crate) const TIMER: u8 = 5;
    pub(crate) const LEDGER: u8 = 6;
    pub(crate) const ERASE: u8 = 7;
}

/// A job with its place in the state.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DueJob {
    /// Its slot.
    pub slot: Slot,
    /// Its priority and time.
    pub due: Due,
    /// The job.
    pub job: Job,
}

impl DueJob {
    /// Its slot.
    pub fn slot(&self) -> Slot {
        self.slot
    }
}

/// Says that a slot may have a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wakeup {
    /// The slot.
    pub slot: Slot,
    /// The job's priority and time.
    pub due: Due,
}

impl From<(Slot, Priority)> for Wakeup {
    /// The slot may have a job of any time.
    fn from((slot, priority): (Slot, Priority)) -> Self {
        let at = TimestampMs(0);
        let due = Due { priority, at };
        Wakeup { slot, due }
    }
}

/// When each slot of a shard must be read for due jobs. Its size does not depend on their number.
#[derive(Debug, Default)]
pub struct JobSchedule {
    /// When each slot must be read next, for each priority.
    times: BTreeMap<(Priority, Slot), TimestampMs>,
    /// The entries of `times` in the order of their times, with one set for each priority. The
    /// priorities are numbered from 1, so the index is one less. A new priority must raise the
    /// length, and appear in [`Priority::all`].
    queues: [BTreeSet<(TimestampMs, Slot)>; 7],
}

impl JobSchedule {
    /// Ensures that slots are read at once. A new leader does not know the times of its jobs.
    pub fn note_slots(&mut self, priority: Priority, slots: impl IntoIterator<Item = Slot>) {
        for slot in slots {
            self.note((slot, priority).into());
        }
    }

    /// Ensures that a slot is read at a time, or earlier.
    pub fn note(&mut self, Wakeup { slot, due }: Wakeup) {
        let queue = &mut self.queues[due.priority as usize - 1];
        match self.times.get(&(due.priority, slot)) {
            Some(at) if *at <= due.at => return,
            Some(at) => _ = queue.remove(&(*at, slot)),
            None => {}
        }
        self.times.insert((due.priority, slot), due.at);
        queue.insert((due.at, slot));
    }

    /// When the next slot of a priority must be read.
    pub fn next_at(&self, priority: Priority) -> Option<TimestampMs> {
        let first = self.queues[priority as usize - 1].first();
        first.map(|(at, _)| *at)
    }

    /// Removes the slot that has been due for the longest time. Drops those that are no longer
    /// among the shard's `slots`.
    /// A slot leaves the shard in a split. The caller must note the returned slot again if it has
    /// further jobs.
    pub fn take(&mut self, priority: Priority, slots: SlotRange, now: TimestampMs) -> Option<Slot> {
        while self.next_at(priority)? <= now {
            let (_, slot) = self.queues[priority as usize - 1].pop_first()?;
            self.times.remove(&(priority, slot));
            if slots.contains(slot) {
                return Some(slot);
            }
        }
        None
    }
}
