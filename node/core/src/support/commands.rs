//! The command about support conversations.

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, UserId};
use crate::support::SupportChange;

/// Changes a support conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeSupport {
    /// The support conversation.
    pub conversation: ConversationId,
    /// The user who makes the change.
    pub actor: UserId,
    /// The change.
    pub change: SupportChange,
}
