//! The commands of the nodes themselves: deliveries, timers, webhooks, the cold tier, splits and
//! merges.

use carillon_codec::{Decode, Encode};

use crate::delivery::DeliveryInfo;
use crate::ids::{ConversationId, Replica, Seq, ShardId, Slot, SlotRange, TimestampMs, UserId};
use crate::merge::MergeId;
use crate::offloading::{MessageRangeValue, SegmentLocation};
use crate::records::ConversationKind;
use crate::timers::Timer;
use crate::webhooks::{DeadLetterChange, EventId, WebhookPosition};

/// Delivers an entry to the inboxes of users of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Deliver {
    /// The entry's conversation.
    pub conversation: ConversationId,
    /// The entry.
    pub seq: Seq,
    /// When it was accepted.
    pub at: TimestampMs,
    /// The sender.
    pub sender: UserId,
    /// Whether the entry counts as unread.
    pub countable: bool,
    /// The special properties of the entry.
    pub delivery_info: DeliveryInfo,
    /// The recipients in this shard.
    pub users: Vec<UserId>,
    /// The recipients whom this system message removes from the conversation.
    pub leaving: Vec<UserId>,
}

impl Deliver {
    /// Whether the entry may be part of a [`DeliverRun`]: a message that does nothing but count.
    pub fn is_ordinary(&self) -> bool {
        self.countable
            && self.delivery_info == *DeliveryInfo::NONE
            && self.leaving.is_empty()
            && !self.conversation.is_posts()
    }
}

/// Delivers consecutive [ordinary](Deliver::is_ordinary) messages, like a [`Deliver`] for each. It
/// writes a user's row and inbox page once.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DeliverRun {
    /// The conversation.
    pub conversation: ConversationId,
    /// The first message.
    pub first: Seq,
    /// For each message: when it was accepted, and its sender.
    pub messages: Vec<(TimestampMs, UserId)>,
    /// The recipients in this shard.
    pub users: Vec<UserId>,
}

impl DeliverRun {
    /// The position after the last message.
    pub fn end(&self) -> Seq {
        Seq(self.first.0 + self.messages.len() as u64)
    }
}

/// Records that entries were delivered to the inboxes.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AdvanceOutbox {
    /// Conversations of one shard, each with its last delivered entry.
    pub items: Vec<(ConversationId, Seq)>,
}

/// Runs a due timer. The reply to [`Timer::Send`] is the message to send, unless that was done
/// before.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RunTimer {
    /// The time for which the timer was set.
    pub at: TimestampMs,
    /// The timer.
    pub timer: Timer,
}

/// Records that webhook events of one shard were sent.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AdvanceWebhooks {
    /// The new positions of the timelines.
    pub positions: Vec<WebhookPosition>,
}

/// Changes the dead-letter list.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeDeadLetter {
    /// The event.
    pub event: EventId,
    /// The change.
    pub change: DeadLetterChange,
}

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
    /// The [`crate::offloading::MessageRange::checksum`] of the copy.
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

/// Makes every replica compute the checksum of its state at this point. Changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Checksum {
    /// Identifies the result.
    pub nonce: u64,
}

/// Moves the shard's last slots with all their data to a new shard. Does nothing if that was done
/// before.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Split {
    /// The new shard.
    pub new_shard: ShardId,
    /// The first slot of the new shard.
    pub at: Slot,
    /// The replicas of the new shard, on the same nodes as the shard's own replicas.
    pub replicas: Vec<Replica>,
}

/// Prepares the shard for a merge into its left neighbour. The shard then accepts no changes until
/// the merge is rolled back or committed. Does nothing unless the merge is newer than the last one
/// that was prepared or rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PrepareMerge {
    /// The merge.
    pub merge_id: MergeId,
}

/// Rolls back a prepared merge, and prevents that this merge is prepared later. Does nothing when a
/// newer merge was prepared.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RollbackMerge {
    /// The merge.
    pub merge_id: MergeId,
}

/// Merges the right neighbour with all its data into the shard. The neighbour must be prepared for
/// this merge. Does nothing if that was done before.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CommitMerge {
    /// The merge.
    pub merge_id: MergeId,
    /// The right neighbour.
    pub shard: ShardId,
    /// The slots of the neighbour.
    pub slots: SlotRange,
}

/// Changes nothing. Requires the cluster version after the newest one of this release. Upgrade
/// tests propose it on nodes that support that version.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NextVersion;
