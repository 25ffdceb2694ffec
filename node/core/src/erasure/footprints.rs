//! The footprint index: for each user, the places in which they have left something (decision 0155).
//!
//! Ann sends a message to a group. The same command writes a key with her id, the group, and the
//! block of the timeline. That key is in the slot of the group, so it needs no other shard. Her
//! erasure looks for her id in each slot, and reads only the places that it finds there.
//!
//! Invariant: from cluster version 2 on, a command that stores something which an erasure must
//! remove also stores its footprint. A footprint may outlive what it names, until a pass prunes it.

use carillon_codec::{Decode, Encode};

use crate::contacts::consent::RecordOwner;
use crate::ids::{ConversationId, Seq, Slot, UserId};
use crate::moderation::reports::ReportId;

/// The number of entries of a timeline that one footprint covers. It is on disk and never changes.
pub const BLOCK_ENTRIES: u64 = 256;

/// A place in which a user may have left something that their erasure removes.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Footprint {
    /// Messages, reactions, and texts of system messages, in this block of a timeline.
    #[codec(tag = 1)]
    Entries(ConversationId, u64),
    /// Texts in the info or the rating of a conversation.
    #[codec(tag = 2)]
    Texts(ConversationId),
    /// Consent records that name the user.
    #[codec(tag = 3)]
    Consent(RecordOwner),
    /// Copies and statements in a report.
    #[codec(tag = 4)]
    Report(ReportId),
}

impl Footprint {
    /// The footprint of an entry of a timeline, or of a reaction to it.
    pub(crate) fn of_entry(conversation: ConversationId, seq: Seq) -> Footprint {
        Footprint::Entries(conversation, seq.0 / BLOCK_ENTRIES)
    }

    /// The footprint of a group's records of a user who is no member.
    pub(crate) fn in_group(group: ConversationId, outsider: UserId) -> Footprint {
        Footprint::Consent(RecordOwner::Group { group, outsider })
    }

    /// The footprint of the followers of a user. Each user has it, without a key.
    pub fn of_followers(author: &UserId) -> Footprint {
        Footprint::in_group(ConversationId::posts(author), author.clone())
    }

    /// The slot of the place, and of its key in the index.
    pub fn slot(&self) -> Slot {
        match self {
            Footprint::Entries(conversation, _) | Footprint::Texts(conversation) => {
                conversation.slot()
            }
            Footprint::Consent(owner) => owner.slot(),
            Footprint::Report(report) => report.slot,
        }
    }
}

/// The first and the last entry of a block.
pub(crate) fn block_seqs(block: u64) -> (Seq, Seq) {
    let first = block.saturating_mul(BLOCK_ENTRIES);
    (Seq(first), Seq(first.saturating_add(BLOCK_ENTRIES - 1)))
}
