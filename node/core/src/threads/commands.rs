//! The command about threads. A reply is an ordinary [`SendMessage`](crate::command::SendMessage).

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, UserId};

/// Names the sender of an offloaded root, after the first reply to it was rejected with
/// [`crate::CommandError::NeedsLookup`]. The root stays in the cold tier.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct BeginThread {
    /// The thread.
    pub conversation: ConversationId,
    /// The sender of its root.
    pub root_sender: UserId,
}
