//! The commands that remove an erased user's traces.
//!
//! No index lists what a user has left in conversations and with other users. So the erasure scans
//! all shards, and proposes one of these commands for each find. *Consent records* are invitations,
//! join requests, departures, follows, blocks, and the lists of contacted users.

use carillon_codec::{Decode, Encode};

use crate::contacts::consent::RecordOwner;
use crate::ids::{ConversationId, Seq, UserId};
use crate::records::ErasureRecord;

/// Erases what a user has left in a message, because the user is being erased: the content and
/// former contents if the user sent it, otherwise the user's reactions. Checks no permissions.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct EraseMessage {
    /// The conversation of the message.
    pub conversation: ConversationId,
    /// The sender to erase.
    pub sender: UserId,
    /// The message.
    pub seq: Seq,
}

/// Clears what an erased user has written in a conversation outside of messages. Checks no
/// permissions.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct EraseTexts {
    /// The conversation.
    pub conversation: ConversationId,
    /// The user to erase.
    pub user: UserId,
    /// A system message; none: the conversation's name, profile and rating.
    pub seq: Option<Seq>,
}

/// Removes a user who is being erased from the consent records of one owner, whose shard executes
/// it. Checks no permissions.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct EraseConsentRecords {
    /// The owner of the records.
    pub owner: RecordOwner,
    /// The user to erase.
    pub user: UserId,
}

/// Records that an erasure has ended, so that the backups learn of it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecordErasure {
    /// The new record.
    pub erasure: ErasureRecord,
}
