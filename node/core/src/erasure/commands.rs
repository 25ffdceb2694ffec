//! The commands that remove what an erased user has left, and that record the progress.
//!
//! The erasure asks all shards what a user has left in conversations and with other users, and
//! proposes one of these commands for each find. *Consent records* are invitations,
//! join requests, departures, follows, blocks, and the lists of contacted users.

use carillon_codec::{Decode, Encode};

use crate::contacts::consent::RecordOwner;
use crate::erasure::footprints::Footprint;
use crate::ids::{ConversationId, MessageId, Seq, Slot, UserId};
use crate::records::{ERASURE_SLOT, ErasureRecord};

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

/// Records the next step of erasures.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeErasure {
    /// The step.
    pub change: ErasureChange,
}

/// A step of erasures. Each hidden erasure has a *number*, which only grows.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum ErasureChange {
    /// Begins the erasure of a user, unless one runs.
    #[codec(tag = 1)]
    Request(UserId),
    /// The user's data has left all answers.
    #[codec(tag = 2)]
    Hide(UserId),
    /// No segment in use has data of the erasures through this number. The nodes' files come next, and
    /// the next backup does not build on earlier ones.
    #[codec(tag = 3)]
    RewriteFiles(MessageId),
    /// No file has data of the erasures through this number. One command finishes a limited number.
    #[codec(tag = 4)]
    Finish(MessageId),
}

impl ErasureChange {
    /// The slot of all erasures.
    pub fn slot(&self) -> Slot {
        ERASURE_SLOT
    }
}

/// Adds footprints to the index if it needs them, and otherwise deletes them.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateFootprints {
    /// The footprints.
    pub footprints: SlotFootprints,
}

/// Footprints of one slot.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SlotFootprints {
    /// The slot.
    pub slot: Slot,
    /// Each footprint with its user.
    pub items: Vec<(UserId, Footprint)>,
}

impl SlotFootprints {
    /// The slot.
    pub fn slot(&self) -> Slot {
        self.slot
    }
}
