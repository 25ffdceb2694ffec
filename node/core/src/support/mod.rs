//! Support conversations: each customer has one conversation with a support team. It waits in the
//! team's queue until an agent accepts it.
//!
//! A team is a group of the kind [`crate::records::ConversationKind::SupportTeam`]; its members are
//! the agents. The conversation `support:<team>,<customer>` is in the team's slot, so the queue and
//! the access check are local to it. All customers of a team are therefore in one shard, and a
//! large application needs several teams.
//!
//! For example, Carol writes to the team `help`, and `support:help,carol` enters its queue. The
//! agent Ann accepts the conversation, answers and closes it. Carol's next message opens it again.
//!
//! # Invariants
//! - The customer is always a member, and the agent is one while they handle the conversation.
//! - The queue has each conversation once, under its state and the time since when it has that
//!   state.
//!
//! # Files
//! - `records.rs`: the state of a support conversation.
//! - `access.rs`: who may write in it.
//! - `commands.rs`, `apply.rs`: its changes, by a [`SupportChange`] or by a message.
//! - `read.rs`: one conversation, and the pages of a queue.

pub(crate) mod access;
pub(crate) mod apply;
pub(crate) mod commands;
pub(crate) mod read;
pub(crate) mod records;

use carillon_codec::{Decode, Encode};

use crate::ids::UserId;
use crate::text::Text;

/// The maximum of [`Rating::stars`].
pub const STARS_MAX: u8 = 5;
/// The maximum length of the comment in a rating, in bytes.
pub const COMMENT_BYTES_MAX: usize = 1_024;

/// The state of a support conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub enum SupportState {
    /// The customer waits for an agent.
    Waiting = 1,
    /// An agent handles the conversation.
    Open = 2,
    /// The conversation is closed. A new message from the customer puts it back into the queue.
    Closed = 3,
}

/// A customer's rating of a support conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Rating {
    /// 1 to [`STARS_MAX`].
    pub stars: u8,
    /// The customer's comment.
    pub comment: Text<COMMENT_BYTES_MAX>,
}

/// A change of a support conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum SupportChange {
    /// Assigns the conversation to an agent; with none, returns it to the queue.
    #[codec(tag = 1)]
    Assign(Option<UserId>),
    /// Closes the conversation.
    #[codec(tag = 2)]
    Close,
    /// Stores the customer's rating.
    #[codec(tag = 3)]
    Rate(Rating),
}
