//! Contacts and blocks between two users, and the notes that users keep about their contacts.
//!
//! One [`crate::records::Relation`] per pair, stored beside their direct conversation, is
//! authoritative: it decides which messages pass. Each user also has a contact list with a
//! [`crate::records::ContactRecord`] of the other user. That record shows only what its owner may
//! know: it never reveals that the other user declined, removed or shadow-blocked them.
//!
//! For example, Ann asks Bob to be her contact, and Bob declines. The relation stores his answer,
//! but Ann's record still shows her request.
//!
//! # Files
//! - `records/`: `relations` has the relation and the contact record, and `blocks` what a user's
//!   slot knows of blocks.
//! - `commands.rs`, `apply.rs`: the changes of these records, and their effect on direct messages.
//! - `read/`: `relations` reads contact lists, and `consent` decides between adding and inviting a
//!   user.
//! - [`consent`]: who may write to a user first, or add them to a group.

pub(crate) mod apply;
pub(crate) mod commands;
pub mod consent;
pub(crate) mod read;
pub(crate) mod records;

use carillon_codec::{Decode, Encode};

use crate::ids::MessageId;
use crate::text::Text;

/// The maximum length of the message in a contact or join request, in bytes.
pub const REQUEST_MESSAGE_BYTES_MAX: usize = 256;
/// The maximum length of a nickname, in bytes.
pub const NICKNAME_BYTES_MAX: usize = 256;
/// The maximum length of a tag, in bytes.
pub const TAG_BYTES_MAX: usize = 64;
/// The maximum number of tags of one contact.
pub const TAGS_MAX: usize = 20;

/// The message in a contact or join request.
pub type RequestMessage = Text<REQUEST_MESSAGE_BYTES_MAX>;
/// The name that a user gives to a contact; empty: none.
pub type Nickname = Text<NICKNAME_BYTES_MAX>;
/// A tag by which a user groups contacts.
pub type Tag = Text<TAG_BYTES_MAX>;

/// The contact state of another user, as a user sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum ContactState {
    /// Neither user has sent a request.
    #[default]
    Stranger = 0,
    /// The user has sent a contact request.
    RequestSent = 1,
    /// The user has received a contact request.
    RequestReceived = 2,
    /// A request was accepted.
    Contact = 3,
}

/// What happens to the messages of a blocked user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum BlockMode {
    /// They are rejected, and the sender gets an error.
    Reject = 1,
    /// They are accepted, but only the sender sees them.
    Shadow = 2,
}

/// A change that one user makes to the relation between two users.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum RelationChange {
    /// Sends a contact request, or accepts the other user's request.
    #[codec(tag = 1)]
    Request(RequestMessage),
    /// Deletes the contact, and any request of either user.
    #[codec(tag = 2)]
    Delete,
    /// Blocks the other user; with none, unblocks them.
    #[codec(tag = 3)]
    Block(Option<BlockMode>),
}

/// A user's contact state and block of another user, as of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ContactStatus {
    /// The version. It increases with each change between the same two users. It has this type
    /// because the relation's shard takes it from the clock of its message ids. It need not name a
    /// message.
    pub version: MessageId,
    /// The contact state.
    pub state: ContactState,
    /// How the user blocks the other one; none: not blocked.
    pub block_mode: Option<BlockMode>,
}

/// A change of a contact record.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum ContactChange {
    /// A new status, as decided beside the direct conversation.
    #[codec(tag = 1)]
    Status(ContactStatus),
    /// New notes about the contact. Fields that are none stay unchanged.
    #[codec(tag = 2)]
    Notes {
        /// The new nickname.
        nickname: Option<Nickname>,
        /// The new tags, at most [`TAGS_MAX`]. They replace the old ones.
        tags: Option<Vec<Tag>>,
    },
}
