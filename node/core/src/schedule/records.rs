//! The record of a scheduled message.

use carillon_codec::{Decode, Encode};

use crate::error::CommandError;
use crate::schedule::ScheduledMessage;

/// A user's scheduled message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ScheduledRecord {
    /// The message and its time.
    pub scheduled: ScheduledMessage,
    /// The message is being sent, so the user can no longer change it.
    pub is_being_sent: bool,
    /// Why the conversation rejected the message. It then stays in the list until the user changes
    /// or cancels it.
    pub rejected: Option<CommandError>,
}
