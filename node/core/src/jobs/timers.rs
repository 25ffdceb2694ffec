//! Timers of a shard: expiring messages, retention of timelines and inboxes, scheduled messages,
//! and threads.
//!
//! A timer is a [job](crate::jobs), so a new leader finds the timers of its predecessor. The leader
//! proposes due timers, and [`crate::apply`] checks again that they are due.
//!
//! A *dedup record* lets a conversation recognize a repeated send. A *step* does the same for a
//! command with an idempotency key. A *row* is a line of a user's conversation list. A thread is a
//! conversation with the replies to one message, its *root*, in another conversation, its *parent*.

use carillon_codec::{Decode, Encode};

use crate::files::FileTimer;
use crate::ids::{ClientMessageId, ConversationId, InboxSeq, Seq, Slot, TimestampMs, UserId};
use crate::moderation::audit::AuditId;
use crate::moderation::reports::ReportId;

/// The maximum lifetime of an expiring message, in seconds: one year.
pub const EXPIRY_SECONDS_MAX: u32 = 31_536_000;
/// The maximum number of messages in a conversation whose expiry starts on read and that are
/// unread.
/// One read starts all of their expiries in one command, so this bounds its work. The conversation
/// rejects a further such message.
pub const AWAITING_READERS_MAX: u32 = 1_000;

/// When a message expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Expiry {
    /// The lifetime, in seconds: 1 to [`EXPIRY_SECONDS_MAX`].
    pub after_s: u32,
    /// The lifetime starts when another user reads the message, not when it is sent.
    pub starts_on_read: bool,
}

impl Expiry {
    /// The expiry time if the lifetime starts now.
    pub(crate) fn ends(self, now: TimestampMs) -> TimestampMs {
        TimestampMs(now.0.saturating_add(i64::from(self.after_s) * 1_000))
    }
}

/// A timer.
/// Its tag and its fields are part of a stored key, so the numbers below never change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Decode, Encode)]
pub enum Timer {
    /// Deletes an expired message.
    #[codec(tag = Timer::EXPIRE)]
    Expire(ConversationId, Seq),
    /// Trims a conversation to its retention.
    #[codec(tag = Timer::TRIM)]
    Trim(ConversationId),
    /// Deletes the records of a group without members.
    #[codec(tag = Timer::PURGE_GROUP)]
    PurgeGroup(ConversationId),
    /// Ends an invitation, a request to join or to follow, or the rejection that keeps a user out.
    #[codec(tag = Timer::EXPIRE_JOIN_RECORD)]
    ExpireJoinRecord(ConversationId, UserId),
    /// Deletes a resolved report.
    #[codec(tag = Timer::DELETE_REPORT)]
    DeleteReport(ReportId),
    /// Deletes a record of the audit log.
    #[codec(tag = Timer::EXPIRE_AUDIT_RECORD)]
    ExpireAuditRecord(Slot, AuditId),
    /// Deletes the steps of expired idempotency keys.
    #[codec(tag = Timer::EXPIRE_STEPS)]
    ExpireSteps(Slot),
    /// Sends a user's scheduled message.
    #[codec(tag = Timer::SEND)]
    Send(UserId, ClientMessageId),
    /// Deletes the entries of a user's inbox before this one.
    #[codec(tag = Timer::EXPIRE_INBOX)]
    ExpireInbox(UserId, InboxSeq),
    /// Deletes the old dedup records of a conversation. Was set for the entries through this one.
    #[codec(tag = Timer::PRUNE_DEDUPS)]
    PruneDedups(ConversationId, Seq),
    /// Deletes the reaction records of a deleted or trimmed message.
    #[codec(tag = Timer::PURGE_REACTIONS)]
    PurgeReactions(ConversationId, Seq),
    /// Removes a user, or with none all users, from the threads that they have lost. It names one
    /// thread, or a parent and the root at which it continues.
    #[codec(tag = Timer::CHECK_THREADS)]
    CheckThreads(ConversationId, Seq, Option<UserId>),
    /// Removes the guests of a thread whose time has ended, or who have lost it. The user is the guest at
    /// which it continues.
    #[codec(tag = Timer::CHECK_GUESTS)]
    CheckGuests(ConversationId, Option<UserId>),
    /// Makes the users whom a post mentions guests of this thread of the post.
    #[codec(tag = Timer::ADD_MENTIONED)]
    AddMentioned(ConversationId),
    /// Hides a user's row of a quiet thread, and later deletes it.
    #[codec(tag = Timer::EXPIRE_ROW)]
    ExpireRow(UserId, ConversationId),
    /// Takes a step in the life of an uploaded file.
    #[codec(tag = Timer::FILE)]
    File(FileTimer),
}

impl Timer {
    pub(crate) const EXPIRE: u8 = 1;
    pub(crate) const TRIM: u8 = 2;
    pub(crate) const PURGE_GROUP: u8 = 11;
    pub(crate) const EXPIRE_JOIN_RECORD: u8 = 13;
    pub(crate) const DELETE_REPORT: u8 = 12;
    pub(crate) const EXPIRE_AUDIT_RECORD: u8 = 16;
    pub(crate) const EXPIRE_STEPS: u8 = 20;
    pub(crate) const SEND: u8 = 3;
    pub(crate) const EXPIRE_INBOX: u8 = 4;
    pub(crate) const PRUNE_DEDUPS: u8 = 8;
    pub(crate) const PURGE_REACTIONS: u8 = 5;
    pub(crate) const CHECK_THREADS: u8 = 17;
    pub(crate) const CHECK_GUESTS: u8 = 21;
    pub(crate) const ADD_MENTIONED: u8 = 18;
    pub(crate) const EXPIRE_ROW: u8 = 19;
    pub(crate) const FILE: u8 = 64;

    /// The slot of the timer's conversation, user, file or report.
    pub fn slot(&self) -> Slot {
        match self {
            Timer::ExpireAuditRecord(slot, _) | Timer::ExpireSteps(slot) => *slot,
            Timer::Expire(conversation, _)
            | Timer::PruneDedups(conversation, _)
            | Timer::PurgeGroup(conversation)
            | Timer::ExpireJoinRecord(conversation, _)
            | Timer::Trim(conversation)
            | Timer::CheckThreads(conversation, ..)
            | Timer::CheckGuests(conversation, _)
            | Timer::AddMentioned(conversation)
            | Timer::PurgeReactions(conversation, _) => conversation.slot(),
            Timer::DeleteReport(report) => report.slot,
            Timer::Send(user, _) | Timer::ExpireInbox(user, _) | Timer::ExpireRow(user, _) => {
                user.slot()
            }
            Timer::File(timer) => timer.slot(),
        }
    }
}
