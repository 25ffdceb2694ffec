//! The commands that move messages to the cold tier and back.
//!
//! The *cold tier* is an object store with old messages. The leader does the slow transfer first,
//! and then proposes one of these commands, which checks that nothing has changed meanwhile. An
//! *offload timer* has the time of an entry: the leader looks at the conversation once that time is
//! old enough.

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, Seq, TimestampMs};
use crate::records::ConversationKind;
use crate::tiers::{MessageRangeValue, SegmentLocation};

/// Deletes a range of messages that was copied to the cold tier, and stores its location. Does
/// nothing when the range has changed since it was copied.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Offload {
    /// The conversation.
    pub conversation: ConversationId,
    /// The first message.
    pub first: Seq,
    /// The last message.
    pub last: Seq,
    /// The [`crate::tiers::MessageRange::checksum`] of the copy.
    pub checksum: u64,
    /// The location of the copy.
    pub location: SegmentLocation,
}

/// Moves or deletes a due offload timer. Does nothing if the conversation may have got messages to
/// offload since the leader read it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MoveOffloadTimer {
    /// The conversation.
    pub conversation: ConversationId,
    /// Its kind.
    pub kind: ConversationKind,
    /// The time of the timer that the leader read.
    pub from: TimestampMs,
    /// The last entry that the leader read.
    pub last_seq: Seq,
    /// The new time; none: the next entry sets the timer again.
    pub to: Option<TimestampMs>,
}

/// Restores a range from the cold tier. Does nothing if that was done before.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Rehydrate {
    /// The conversation.
    pub conversation: ConversationId,
    /// The last message of the range.
    pub last: Seq,
    /// All values of the range.
    pub values: Vec<MessageRangeValue>,
    /// Where the values were read. The command does nothing if the range is elsewhere now.
    pub location: SegmentLocation,
}
