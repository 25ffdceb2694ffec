//! The command about scheduled messages.

use carillon_codec::{Decode, Encode};

use crate::ids::{ClientMessageId, UserId};
use crate::schedule::ScheduleChange;

/// Changes a scheduled message of a user. The reply is the message after the change; none once it
/// was sent or cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeSchedule {
    /// The user.
    pub user: UserId,
    /// The id of the message.
    pub id: ClientMessageId,
    /// The change.
    pub change: ScheduleChange,
}
