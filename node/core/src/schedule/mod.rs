//! Scheduled messages: messages that a user writes now, and the cluster sends later.
//!
//! Ann schedules a greeting to Bob for midnight. It is stored in her slot, with a
//! [timer](crate::jobs::timers). At midnight the leader sends it as Ann would, and records the
//! result. If the leader fails between these steps, the next one sends again. The conversation
//! accepts the message once, because of its id.
//!
//! Invariant: a scheduled message has exactly one timer, at its time, unless it was rejected.
//!
//! # Files
//! - `records.rs`: the stored message.
//! - `commands.rs`: the command that carries each [`ScheduleChange`].
//! - `apply.rs`: its changes, and its timer.

pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod records;

use bytes::Bytes;
use carillon_codec::{Decode, Encode};

use crate::error::CommandError;
use crate::ids::{ConversationId, TimestampMs};
use crate::jobs::timers::Expiry;
use crate::users::credential::Credential;

/// How far ahead a message can be scheduled, in milliseconds: one year.
pub const SCHEDULE_AHEAD_MS_MAX: i64 = 31_536_000_000;
/// The maximum number of scheduled messages per user.
pub const SCHEDULED_MAX: usize = 100;

/// A scheduled message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ScheduledMessage {
    /// The conversation to send it to.
    pub conversation: ConversationId,
    /// When to send it.
    pub at: TimestampMs,
    /// The encoded protobuf `Content`.
    pub content: Bytes,
    /// The expiry of the sent message.
    pub expiry: Option<Expiry>,
    /// A first message needs the recipient's consent. False for the application backend.
    pub needs_consent: bool,
    /// The credential that scheduled it.
    pub credential: Credential,
}

/// A change of a user's scheduled messages.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum ScheduleChange {
    /// Schedules a message. Replaces a scheduled one with the same id.
    #[codec(tag = 1)]
    Set(Box<ScheduledMessage>),
    /// Cancels the message.
    #[codec(tag = 2)]
    Cancel,
    /// Removes the message, because the conversation has accepted it.
    #[codec(tag = 3)]
    Sent,
    /// Marks the message as failed, because the conversation rejected it for this reason. It stays
    /// in the user's list.
    #[codec(tag = 4)]
    Rejected(CommandError),
}
