//! The keys that belong to a whole slot, or to the shard that begins with it. They have no owner's
//! id.

use bytes::Bytes;

use super::{Key, KeyRange, ParsePart, Part, RawKey, SharedErasure, Table};
use crate::audit::AuditId;
use crate::ids::{SLOTS, Slot, TimestampMs};
use crate::notifications::{Due, Job, Priority};
use crate::push::TokenHash;
use crate::records::{AuditRecord, DeadLetterRecord, RoleRecord, SourceShard, TokenOwners};
use crate::timers::Timer;
use crate::webhooks::{EventId, OF_CONVERSATION, OF_INBOX, TimelineId};

/// The keys of one slot.
pub struct SlotKeys(pub Slot);

crate::kinds! {
    SlotKeys, erase: SharedErasure;

    /// The timers, earliest first. Those of scheduled messages are erased with their messages.
    TIMER = 32: timers() -> Table<(TimestampMs, Timer), ()>, erase: Keep;
    /// The dead letters, in the order of their rejection.
    DEAD_LETTER = 37: dead_letters() -> Table<(TimestampMs, EventId), DeadLetterRecord>,
        erase: Keep;
    /// The audit log, oldest first. It has no content, and must still show who has read or erased
    /// the data of an erased user.
    AUDIT = 90: audit_records() -> Table<AuditId, AuditRecord>, erase: Keep;
    /// The jobs for notifications, earliest first. Those of a user's notifications are erased with
    /// them.
    JOB = 55: jobs(priority: Priority) -> Table<(TimestampMs, Job), ()>, erase: Keep;
    /// The claims of push tokens.
    TOKEN_OWNERS = 56: token_owners() -> Table<TokenHash, TokenOwners>, erase: WithPushTargets;
    /// The role of the shard.
    ROLE = 60: role() -> Key<RoleRecord>, cached: true, erase: Keep;
    /// On a standby: the role that the shard of the source has there.
    SOURCE_ROLE = 61: source_role() -> Key<RoleRecord>, erase: Keep;
    /// On a standby: the shard of the source.
    SOURCE_SHARD = 62: source_shard() -> Key<SourceShard>, erase: Keep;
    /// On a standby: the log entries of a shard of the source that wait to be replayed, by index.
    STAGED = 63: staged(shard: u32) -> Table<u64, Bytes>, erase: Keep;
}

impl SlotKeys {
    fn prefix(&self, kind: u8) -> RawKey {
        RawKey::new(self.0, kind)
    }

    /// The first key and the end of the keys that only a standby has.
    pub fn of_standby(&self) -> (RawKey, RawKey) {
        (self.prefix(SOURCE_ROLE), self.prefix(STAGED + 1))
    }

    /// The key of a job. It equals the key in [`Self::jobs`], but needs no copy of the job.
    pub fn job(&self, due: Due, job: &Job) -> Key<()> {
        self.prefix(JOB).with(&(due.priority, (due.at, job))).into()
    }

    /// The dead letters that were rejected at this time or later.
    pub fn dead_letters_since(
        &self,
        at: TimestampMs,
    ) -> KeyRange<(TimestampMs, EventId), DeadLetterRecord> {
        let mut range = self.dead_letters().all();
        range.from = range.from.with(&at);
        range
    }
}

impl Part for Timer {
    fn write(&self, key: &mut RawKey) {
        match self {
            Timer::Expire(of, seq) => (Timer::EXPIRE, (of, seq)).write(key),
            Timer::Trim(of) => (Timer::TRIM, (of, ())).write(key),
            Timer::ExpireAuditRecord(slot, id) => {
                (Timer::EXPIRE_AUDIT_RECORD, (u32::from(slot.0), id)).write(key)
            }
            Timer::Send(user, id) => (Timer::SEND, (user, id)).write(key),
            Timer::ExpireInbox(user, before) => (Timer::EXPIRE_INBOX, (user, before)).write(key),
            Timer::PurgeReactions(of, seq) => (Timer::PURGE_REACTIONS, (of, seq)).write(key),
        }
    }
}

impl ParsePart for Timer {
    fn parse(bytes: &[u8]) -> Option<Timer> {
        let (tag, rest) = bytes.split_first()?;
        match *tag {
            Timer::EXPIRE => ParsePart::parse(rest).map(|(of, seq)| Timer::Expire(of, seq)),
            Timer::TRIM => ParsePart::parse(rest).map(|(of, ())| Timer::Trim(of)),
            Timer::EXPIRE_AUDIT_RECORD => {
                let (slot, id) = <(u32, AuditId)>::parse(rest)?;
                let slot = u16::try_from(slot).ok().filter(|slot| *slot < SLOTS)?;
                Some(Timer::ExpireAuditRecord(Slot(slot), id))
            }
            Timer::SEND => ParsePart::parse(rest).map(|(user, id)| Timer::Send(user, id)),
            Timer::EXPIRE_INBOX => {
                ParsePart::parse(rest).map(|(user, before)| Timer::ExpireInbox(user, before))
            }
            Timer::PURGE_REACTIONS => {
                ParsePart::parse(rest).map(|(of, seq)| Timer::PurgeReactions(of, seq))
            }
            _ => None,
        }
    }
}

impl Part for Priority {
    const BYTES: Option<usize> = Some(1);

    fn write(&self, key: &mut RawKey) {
        key.push(&[*self as u8]);
    }
}

impl Part for Job {
    fn write(&self, key: &mut RawKey) {
        match self {
            Job::Notify(user, subject) => (Job::NOTIFY, (user, subject)).write(key),
            Job::Members(of) => (Job::MEMBERS, of).write(key),
            Job::Mentions(of, seq) => (Job::MENTIONS, (of, seq)).write(key),
            Job::Release(token, id) => (Job::RELEASE, (token, id)).write(key),
        }
    }
}

impl ParsePart for Job {
    fn parse(bytes: &[u8]) -> Option<Job> {
        let (tag, rest) = bytes.split_first()?;
        match *tag {
            Job::NOTIFY => ParsePart::parse(rest).map(|(user, subject)| Job::Notify(user, subject)),
            Job::MEMBERS => ParsePart::parse(rest).map(Job::Members),
            Job::MENTIONS => ParsePart::parse(rest).map(|(of, seq)| Job::Mentions(of, seq)),
            Job::RELEASE => ParsePart::parse(rest).map(|(token, id)| Job::Release(token, id)),
            _ => None,
        }
    }
}

impl Part for EventId {
    fn write(&self, key: &mut RawKey) {
        match &self.timeline {
            TimelineId::Conversation(id) => (OF_CONVERSATION, (id, self.seq)).write(key),
            TimelineId::Inbox(id) => (OF_INBOX, (id, self.seq)).write(key),
        }
    }
}

impl ParsePart for EventId {
    fn parse(bytes: &[u8]) -> Option<EventId> {
        let (tag, rest) = bytes.split_first()?;
        let (timeline, seq) = match *tag {
            OF_CONVERSATION => {
                ParsePart::parse(rest).map(|(id, seq)| (TimelineId::Conversation(id), seq))?
            }
            OF_INBOX => ParsePart::parse(rest).map(|(id, seq)| (TimelineId::Inbox(id), seq))?,
            _ => return None,
        };
        Some(EventId { timeline, seq })
    }
}
