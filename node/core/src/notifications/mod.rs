//! Notifications: the values of pending notifications, and of the steps that send them.
//!
//! A user with push targets has one [`crate::records::NotificationRecord`] for each conversation
//! that has notified. It is no queue: it names a range of messages, and what each target got last.
//! The shard's leader compares that with the newest unread message, in these steps:
//!
//! 1. [`crate::read::due_jobs`] finds the record, and [`crate::read::pending_notification`] reads it.
//! 2. [`crate::read::notification_source`] finds the message, in the conversation's shard.
//! 3. [`crate::notifications::decision::Pending::decide`] says what each target gets.
//! 4. [`crate::command::BeginNotifications`] checks the rules again, and records the attempts. So a
//!    former leader sends nothing that is read, and a later one knows what a device may show.
//! 5. The leader sends, and [`crate::command::CompleteNotifications`] records the results.
//!
//! A *push target*, or target, is a device with a push token. A *clear* is an invisible push that
//! removes a notification from the device.
//!
//! A `MessageId` in this file names no message. It serves as a value that is unique in the cluster:
//! the *version* of a record, or the *registration* of a target's token. The *badge* is the unread
//! count on the app's icon. A *large* group has its messages in no inbox.
//!
//! Invariant: each record has exactly one [`crate::jobs::Job`] in its slot.
//!
//! For example, Ann sends Bob three messages while he is offline, and before the first is due. He
//! has one record for them, and his phone gets the newest. If he reads them on his laptop first,
//! the phone gets nothing.
//!
//! # Files
//! - `records/`: pending notifications, and push targets.
//! - `commands.rs`: the registration of targets, and the steps above.
//! - `apply/`: `pending` keeps the records up to date, and `attempts` stores steps 4 and 5. `jobs`
//!   tells members of news that reach no inbox. `push` and `push_deletion` change targets.
//! - `read/`: `pending` is step 1, and `sources` step 2. `prefetch` names the keys that both will
//!   read.
//! - [`decision`]: step 3.
//! - [`push`]: push targets, and the claims of their tokens.
//! - `announcements.rs`: the news that reach no inbox.

mod announcements;
pub(crate) mod apply;
pub(crate) mod commands;
pub mod decision;
pub mod push;
pub(crate) mod read;
pub(crate) mod records;

use carillon_codec::{Decode, Encode};

pub use self::announcements::{Announcement, JobStep, NewMessages};
use crate::ids::{ConversationId, DeviceId, MessageId, NotificationId, Seq, TimestampMs, UserId};
use crate::notifications::push::PushResult;
use crate::text::Text;
use crate::users::settings::NotificationLevel;

/// How long a notification is retried, in milliseconds.
pub const EXPIRY_MS: i64 = 24 * 60 * 60 * 1_000;
/// [`EXPIRY_MS`] for an urgent notification.
pub const URGENT_EXPIRY_MS: i64 = 60_000;
/// How long a record waits for the read that clears its notification, in milliseconds.
pub const RETENTION_MS: i64 = 30 * EXPIRY_MS;
/// The time after which an attempt without a result is repeated, in milliseconds. A send must end
/// before.
pub const ATTEMPT_MS: i64 = 20_000;
/// The maximum number of pending custom notifications of a user. A further one replaces the oldest.
pub const CUSTOM_NOTIFICATIONS_MAX: usize = 20;
/// How long the notification of an unread join request also stands for later ones, in milliseconds.
pub const JOIN_REQUEST_PAUSE_MS: i64 = 60 * 60 * 1_000;
/// The maximum length of the title of a custom notification, in bytes.
pub const TITLE_BYTES_MAX: usize = 256;
/// The maximum size of the title, text and data of a custom notification, in bytes.
/// It limits their sum, with the escapes of JSON. The types below only bound each field.
pub const NOTIFICATION_BYTES_MAX: usize = 1_800;

/// What a notification is about. A device shows one notification for each subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub enum Subject {
    /// The messages of a conversation, or a request in it.
    #[codec(tag = Subject::CONVERSATION)]
    Conversation(ConversationId),
    /// A notification from the application backend.
    #[codec(tag = Subject::CUSTOM)]
    Custom(NotificationId),
}

impl Subject {
    pub(crate) const CONVERSATION: u8 = 1;
    pub(crate) const CUSTOM: u8 = 2;
}

/// The content of a notification from the application backend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct CustomContent {
    /// The title.
    pub title: Text<TITLE_BYTES_MAX>,
    /// The text.
    pub text: Text<NOTIFICATION_BYTES_MAX>,
    /// Any text for the app.
    pub data: Text<NOTIFICATION_BYTES_MAX>,
    /// It has no delay, also goes to active devices, and ends after [`URGENT_EXPIRY_MS`].
    pub is_urgent: bool,
}

/// The range of a conversation that has the messages of a pending notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MessageSpan {
    /// The first entry.
    pub first: Seq,
    /// The last entry.
    pub last: Seq,
    /// The level of notifications that this kind of conversation has unless the user chooses one.
    pub default_level: NotificationLevel,
}

/// What a user is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum RequestKind {
    /// To accept a contact request.
    Contact = 1,
    /// To accept an invitation.
    Invitation = 2,
    /// To handle a waiting customer.
    Support = 3,
    /// To approve a join request.
    Join = 4,
    /// To look at a post that mentions the user. The entry is in the post's thread.
    Mention = 5,
}

/// A request that notifies while it is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Request {
    /// What it asks for.
    pub kind: RequestKind,
    /// The entry that began it.
    pub seq: Seq,
}

/// Why a [`Candidate`] notifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum NotificationKind {
    /// It is a message.
    Message = 1,
    /// It is a message that mentions the user.
    Mention = 2,
    /// It is a contact request or an invitation.
    Request = 3,
    /// A customer waits.
    Support = 4,
    /// The application backend has sent it.
    Custom = 5,
    /// A user asks to join a group.
    JoinRequest = 6,
}

/// What the targets of a user should show for a subject.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Candidate {
    /// Why it notifies.
    pub kind: NotificationKind,
    /// The entry; for a custom notification, the number of its content.
    pub seq: Seq,
    /// The sender, inviter or customer; none for a custom notification.
    pub sender: Option<UserId>,
}

/// Asks a conversation's shard for the [`Candidate`] of one user.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SourceQuery {
    /// The user.
    pub user: UserId,
    /// The conversation.
    pub conversation: ConversationId,
    /// The first and the last unread entry that may notify.
    pub unread: Option<(Seq, Seq)>,
    /// Only messages that mention the user notify.
    pub only_mentions: bool,
    /// The newest of these entries that are in the user's inbox and mention the user.
    pub mentioned: Vec<Seq>,
    /// The request that is open, as far as the user's shard knows.
    pub request: Option<Request>,
    /// The users whom the user blocks.
    pub blocked: Vec<UserId>,
}

/// Asks a large group's shard for its part of a member's badge.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SummaryQuery {
    /// The member.
    pub user: UserId,
    /// The group.
    pub conversation: ConversationId,
    /// The member's read position.
    pub read_seq: Seq,
}

/// What the leader has decided for one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum TargetStep {
    /// Decide again at this time.
    #[codec(tag = 1)]
    Wait(TimestampMs),
    /// The target needs nothing for this entry; none: nothing at all.
    #[codec(tag = 2)]
    Settle(Option<Seq>),
    /// Begin an attempt, if the target still is this registration.
    #[codec(tag = 3)]
    Attempt(MessageId),
}

/// What the leader has decided for one pending notification.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NotificationStep {
    /// The user.
    pub user: UserId,
    /// The subject.
    pub subject: Subject,
    /// The version of the record that the leader has read.
    pub version: MessageId,
    /// When the leader decided.
    pub at: TimestampMs,
    /// What attempts send; none: `clear`.
    pub candidate: Option<Candidate>,
    /// The targets that were due.
    pub targets: Vec<(DeviceId, TargetStep)>,
}

impl NotificationStep {
    /// The id of the step's attempts.
    pub fn attempt_id(&self) -> AttemptId {
        AttemptId {
            at: self.at,
            seq: self.candidate.as_ref().map(|candidate| candidate.seq),
        }
    }

    /// The number of attempts that the step begins.
    pub fn attempts(&self) -> usize {
        let steps = self.targets.iter();
        steps
            .filter(|(_, step)| matches!(step, TargetStep::Attempt(_)))
            .count()
    }
}

/// Tells the attempts for one subject and target apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AttemptId {
    /// When the leader decided on it.
    pub at: TimestampMs,
    /// What it sends; none: `clear`.
    pub seq: Option<Seq>,
}

/// The result of a send to a target.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PushReport {
    /// The user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
    /// The registration to which it went.
    pub registration: MessageId,
    /// The attempt; none for a test.
    pub attempt: Option<(Subject, AttemptId)>,
    /// The result.
    pub result: PushResult,
}
