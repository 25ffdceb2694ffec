//! The jobs of a shard's leader for notifications, and when they are due.
//!
//! A job is a key of the state. The keys of a slot are ordered by priority and time, so a leader
//! holds only the due jobs that it runs, and a [`JobSchedule`] of its slots.

use std::collections::{BTreeMap, BTreeSet};

use carillon_codec::{Decode, Encode};

use super::Subject;
use crate::ids::{ConversationId, MessageId, Seq, Slot, SlotRange, TimestampMs, UserId};
use crate::push::TokenHash;

/// The order in which due jobs run. The smallest comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub enum Priority {
    /// Direct messages, mentions by name, requests and waiting customers.
    Direct = 1,
    /// Messages of small groups, and custom notifications.
    Group = 2,
    /// Messages for all members of a large group, and targets that keep failing.
    #[default]
    Bulk = 3,
}

impl Priority {
    /// All priorities, in the order in which they run.
    pub const ALL: [Priority; 3] = [Priority::Direct, Priority::Group, Priority::Bulk];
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
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub enum Job {
    /// Decide on a pending notification of a user.
    #[codec(tag = Job::NOTIFY)]
    Notify(UserId, Subject),
    /// Tell the next page of members of a large group or support team of an [`Announcement`].
    #[codec(tag = Job::MEMBERS)]
    Members(ConversationId),
    /// Tell the members whom a message of a large group mentions by name.
    #[codec(tag = Job::MENTIONS)]
    Mentions(ConversationId, Seq),
    /// Remove a deleted registration from the claim of its token.
    #[codec(tag = Job::RELEASE)]
    Release(TokenHash, MessageId),
}

impl Job {
    pub(crate) const NOTIFY: u8 = 1;
    pub(crate) const MEMBERS: u8 = 2;
    pub(crate) const MENTIONS: u8 = 3;
    pub(crate) const RELEASE: u8 = 4;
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

/// How a job other than [`Job::Notify`] has advanced.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum JobStep {
    /// It must wait for the fan-out.
    #[codec(tag = 1)]
    Postpone,
    /// It is complete.
    #[codec(tag = 2)]
    Finish,
    /// A page of members was told.
    #[codec(tag = 3)]
    Page {
        /// What they were told.
        announcement: Box<Announcement>,
        /// The member before the page.
        after: Option<UserId>,
        /// The last member of the page; none at the end.
        next: Option<UserId>,
    },
}

/// Messages of a large group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NewMessages {
    /// The first one.
    pub first: Seq,
    /// The last one.
    pub last: Seq,
    /// When the last one was sent.
    pub at: TimestampMs,
    /// One of them mentions the users who are told.
    pub has_mention: bool,
    /// The group is a channel.
    pub is_channel: bool,
}

/// News of a conversation that reaches no inbox.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Announcement {
    /// New messages.
    pub messages: Option<NewMessages>,
    /// Entries within this range no longer notify.
    pub removed: Option<(Seq, Seq)>,
    /// The entry with which the customer began to wait, and its time.
    pub waiting: Option<(Seq, TimestampMs)>,
}

impl Announcement {
    /// Whether it has no news.
    pub fn is_empty(&self) -> bool {
        *self == Announcement::default()
    }

    /// Adds later news.
    pub(crate) fn merge(&mut self, later: Announcement) {
        let messages = self.messages.into_iter().chain(later.messages);
        self.messages = messages.reduce(|earlier, later| NewMessages {
            first: earlier.first,
            has_mention: earlier.has_mention || later.has_mention,
            ..later
        });
        let removed = self.removed.into_iter().chain(later.removed);
        self.removed = removed.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
        self.waiting = later.waiting.or(self.waiting);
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

/// When each slot of a shard must be read for due jobs. Its size does not depend on their number.
#[derive(Debug, Default)]
pub struct JobSchedule {
    times: BTreeMap<(Priority, Slot), TimestampMs>,
    /// The same by time, for each of [`Priority::ALL`].
    queues: [BTreeSet<(TimestampMs, Slot)>; 3],
}

impl JobSchedule {
    /// The schedule of a new leader: each slot may have due jobs.
    pub fn new(slots: impl IntoIterator<Item = Slot>) -> JobSchedule {
        let mut schedule = JobSchedule::default();
        for slot in slots {
            for priority in Priority::ALL {
                let at = TimestampMs(0);
                let due = Due { priority, at };
                schedule.note(Wakeup { slot, due });
            }
        }
        schedule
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
