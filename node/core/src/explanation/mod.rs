//! The explanation of a delivery: how far a message has come towards one user.
//!
//! [`explain::explain_in_conversation`] begins it in the conversation's shard, and
//! [`explain::explain_for_user`] continues it in the user's shard. Both ask the functions that
//! decide deliveries and notifications. No step has the content of a message.
//!
//! The numbers of the enums are those of `DeliveryStep` in backend.proto, which explains the values.
//!
//! For example, an administrator asks why Bob's phone stayed silent after Ann's message. The steps
//! show that the message is stored and in his inbox, and that he has muted the conversation.
//!
//! # Files
//! - [`explain`]: finds the steps. `explain/user.rs` has those of the user's shard.

pub mod explain;

use carillon_codec::{Decode, Encode};

use crate::contacts::consent::Who;
use crate::ids::{ClientMessageId, ConversationId, DeviceId, Seq, TimestampMs, UserId};

/// Asks what has become of a message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Question {
    /// The conversation.
    pub conversation: ConversationId,
    /// The recipient.
    pub user: UserId,
    /// The message.
    pub message: MessageKey,
    /// The time at which settings are evaluated.
    pub now: TimestampMs,
}

/// Names a message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum MessageKey {
    /// By its position.
    #[codec(tag = 1)]
    Seq(Seq),
    /// By its send, which may have been rejected.
    #[codec(tag = 2)]
    Send(SendAttempt),
}

/// A send, with what other shards know about its admission.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SendAttempt {
    /// The sender.
    pub sender: UserId,
    /// The id that the sender chose.
    pub id: ClientMessageId,
    /// The sender is banned or deleted.
    pub is_restricted: bool,
    /// Who may send a first message to the other user of a direct conversation, if it is known.
    pub can_message: Option<Who>,
}

/// What a step is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Stage {
    /// The conversation stores the message.
    Stored = 1,
    /// The user is among its recipients.
    Recipient = 2,
    /// It reaches the inbox.
    Inbox = 3,
    /// A device acknowledges it.
    Device = 4,
    /// It notifies.
    Notified = 5,
    /// The user reads it.
    Read = 6,
}

/// Whether a step has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Outcome {
    /// It has.
    Yes = 1,
    /// It has not, and will not.
    No = 2,
    /// It has not yet.
    Pending = 3,
    /// No record says it.
    Unknown = 4,
    /// The message does not take the step.
    Skipped = 5,
}

/// The cause of an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Cause {
    /// A shard does not answer.
    ShardUnavailable = 1,
    /// The conversation has no such message.
    NotStored = 2,
    /// The conversation rejects the sender.
    Rejected = 3,
    /// The records are gone.
    NoRecord = 4,
    /// The message is deleted.
    Deleted = 5,
    /// The user has hidden the message.
    Hidden = 6,
    /// A block is between the user and the sender.
    Blocked = 7,
    /// The user is no member.
    NotAMember = 8,
    /// The user has joined after the message.
    JoinedLater = 9,
    /// The message is in no inbox.
    TimelineOnly = 10,
    /// The delivery is under way.
    InOutbox = 11,
    /// A user is banned or deleted.
    Restricted = 12,
    /// The device is offline.
    Offline = 13,
    /// The cursor of an online device is before the message.
    NotAcknowledged = 14,
    /// The user's notification level excludes the message.
    Muted = 15,
    /// The user has no push target.
    NoPushTarget = 16,
    /// The provider has not accepted the last notification.
    PushFailed = 17,
}

/// One step of the delivery of a message to a user.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Step {
    /// What it is about.
    pub stage: Stage,
    /// Whether it has happened.
    pub outcome: Outcome,
    /// Why; none: nothing is in the way.
    pub cause: Option<Cause>,
    /// A sentence that needs no other step to be understood.
    pub text: String,
    /// It follows from today's settings, and is no stored fact.
    pub from_current_settings: bool,
    /// The device that it is about.
    pub device: Option<DeviceId>,
    /// The time that belongs to the text; 0: none.
    pub at: TimestampMs,
}

impl Step {
    /// A stored fact.
    pub fn new(stage: Stage, outcome: Outcome, cause: Option<Cause>, text: String) -> Step {
        Step {
            stage,
            outcome,
            cause,
            text,
            from_current_settings: false,
            device: None,
            at: TimestampMs(0),
        }
    }

    /// A step that has happened.
    pub(crate) fn yes(stage: Stage, text: String) -> Step {
        Step::new(stage, Outcome::Yes, None, text)
    }

    /// A step that will not happen.
    pub(crate) fn no(stage: Stage, cause: Cause, text: String) -> Step {
        Step::new(stage, Outcome::No, Some(cause), text)
    }

    /// A step about which nothing is known.
    pub fn unknown(stage: Stage, cause: Cause, text: String) -> Step {
        Step::new(stage, Outcome::Unknown, Some(cause), text)
    }

    /// Marks the step as a result of today's settings.
    pub(crate) fn today(mut self) -> Step {
        self.from_current_settings = true;
        self
    }

    pub(crate) fn with_time(mut self, at: TimestampMs) -> Step {
        self.at = at;
        self
    }

    pub(crate) fn on(mut self, device: &DeviceId) -> Step {
        self.device = Some(device.clone());
        self
    }

    /// How well the step answers "why did the user not get it?"; 0 is best.
    /// A present rejection of the sender comes first, then a stop before the devices, then a read.
    /// Obstacles to connecting or notifying follow, then an acknowledgement, an inbox that says
    /// nothing, and a device that waits. Other steps explain least. The first matching arm counts.
    fn rank(&self) -> u8 {
        match (self.stage, self.outcome, self.cause) {
            (Stage::Stored, ..) if self.from_current_settings => 0,
            (Stage::Read, Outcome::Yes, _) => 2,
            (Stage::Device, Outcome::Yes, _) => 5,
            (Stage::Stored, Outcome::Yes, _) => 10,
            (_, Outcome::Yes, _) => 9,
            (Stage::Inbox, _, Some(Cause::NoRecord | Cause::TimelineOnly)) => 6,
            (Stage::Stored | Stage::Recipient | Stage::Inbox, ..) => 1,
            (_, _, Some(Cause::Restricted)) => 3,
            (_, _, Some(Cause::Blocked | Cause::Muted | Cause::PushFailed)) => 4,
            (Stage::Device, ..) => 7,
            (Stage::Notified | Stage::Read, ..) => 9,
        }
    }
}

/// How a message reaches a user, by today's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub(crate) enum Way {
    /// Through the inbox.
    Inbox = 1,
    /// The member reads the timeline.
    Timeline = 2,
    /// The user reads the timeline without notifications: in a room, or as no member.
    Visit = 3,
    /// Not at all. The inbox may show that the user was a member then.
    Outside = 4,
}

/// What the user's shard must know about a stored message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub(crate) struct StoredMessage {
    pub sender: UserId,
    pub at: TimestampMs,
    pub way: Way,
    /// False for a system message.
    pub countable: bool,
    pub is_mention: bool,
    pub is_channel: bool,
    /// Its delivery to the inboxes is not complete yet.
    pub is_in_outbox: bool,
    /// The group has become large or small since, so `way` may be wrong. Only the messages of a
    /// small group go to inboxes.
    pub was_resized: bool,
}

/// The steps that are known so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Explanation {
    /// The position of the message; 0: it was not found.
    pub seq: Seq,
    /// The steps, in the order of the message's way.
    pub steps: Vec<Step>,
    /// The facts for the user's shard; none if that shard has nothing to add.
    pub(crate) message: Option<StoredMessage>,
}

impl Explanation {
    /// Whether the user's shard has further steps.
    pub fn continues(&self) -> bool {
        self.message.is_some()
    }

    /// The step that sums up all others.
    /// Of steps with the same rank, the earliest one counts.
    pub fn summary(&self) -> Option<&Step> {
        self.steps.iter().min_by_key(|step| step.rank())
    }
}
