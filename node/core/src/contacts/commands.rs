//! The commands about contacts and blocks.
//!
//! One call needs up to three of them, because its records are in different shards.
//! [`ChangeRelation`] decides. The gateway then copies the result to the actor with
//! [`UpdateContact`], and a block to the other user with [`UpdateBlocker`]. The copies have the
//! relation's version, so a late one cannot replace a newer one.

use carillon_codec::{Decode, Encode};

use crate::contacts::{ContactChange, RelationChange};
use crate::ids::{ConversationId, UserId};
use crate::records::BlockerRecord;

/// Changes the relation between two users. The shard of their direct conversation executes it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeRelation {
    /// Their direct conversation.
    pub conversation: ConversationId,
    /// The user who makes the change.
    pub actor: UserId,
    /// The change.
    pub change: RelationChange,
}

/// Changes a user's contact record of another user.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateContact {
    /// The owner of the contact list.
    pub user: UserId,
    /// The other user.
    pub contact: UserId,
    /// The change.
    pub change: ContactChange,
}

/// Records in the slot of a user whether another user blocks them.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateBlocker {
    /// The blocked user.
    pub user: UserId,
    /// The user who has blocked or unblocked them.
    pub blocker: UserId,
    /// The new record. It changes nothing if a newer version is stored.
    pub record: BlockerRecord,
}
