//! The commands about users. The user's shard executes them, except [`ChangeRelation`] and
//! [`EraseConsentRecords`] and [`RecordErasure`].

use carillon_codec::{Decode, Encode};

use crate::budget::Expense;
use crate::consent::RecordOwner;
use crate::contacts::{ContactChange, RelationChange};
use crate::conversation_state::{ConversationStateChange, ReadMarker};
use crate::devices::DeviceEvent;
use crate::ids::{ClientMessageId, ConversationId, DeviceId, InboxSeq, Seq, UserId};
use crate::records::{BlockerRecord, ErasureRecord};
use crate::timers::ScheduleChange;
use crate::user_settings::UserSettingsChange;
use crate::users::{AccountChange, ProfileChange};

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

/// Records that a device of a user connected or disconnected.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateDevice {
    /// The user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
    /// The event that the device's node reports.
    pub device_event: DeviceEvent,
}

/// Deletes the record of a device of a user, and closes its stream.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DeleteDevice {
    /// The user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
}

/// Changes a user's profile.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeProfile {
    /// The user.
    pub user: UserId,
    /// The change.
    pub change: Box<ProfileChange>,
}

/// Bans, deletes, reactivates or erases a user, closes their streams, or revokes their tokens.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeAccount {
    /// The user.
    pub user: UserId,
    /// The change.
    pub change: AccountChange,
}

/// Changes a scheduled message of a user. The reply is the message after the change; none once it
/// was sent or cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeSchedule {
    /// The user.
    pub user: UserId,
    /// The id of the message.
    pub id: ClientMessageId,
    /// The change.
    pub change: ScheduleChange,
}

/// Changes a user's own state of a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct UpdateConversationState {
    /// The user.
    pub user: UserId,
    /// The conversation.
    pub conversation: ConversationId,
    /// The change.
    pub change: ConversationStateChange,
}

/// Notifies a user's devices of messages that the user has hidden. These messages no longer count
/// as unread. The reply is the user's state of the conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NotifyHidden {
    /// The user.
    pub user: UserId,
    /// The conversation of the messages.
    pub conversation: ConversationId,
    /// The hidden messages, at most [`crate::apply::HIDDEN_MAX`].
    pub seqs: Vec<Seq>,
}

/// Removes the entries that a conversation has lost from a user's inbox and row.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RewindInbox {
    /// The user.
    pub user: UserId,
    /// The conversation.
    pub conversation: ConversationId,
    /// The last entry of its timeline.
    pub end: Seq,
    /// The end of the inbox before `end` was read. If the row has changed since, it may have later
    /// entries that are not lost, so the command has no effect.
    pub inbox_head: InboxSeq,
}

/// Stores the position through which a device has its user's inbox.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AckCursor {
    /// The user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
    /// The last inbox entry that the device has.
    pub inbox_seq: InboxSeq,
}

/// Moves a user's own read position in a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct MarkRead {
    /// The user.
    pub user: UserId,
    /// The conversation.
    pub conversation: ConversationId,
    /// The new position.
    pub marker: ReadMarker,
}

/// Changes a user's settings.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeUserSettings {
    /// The user.
    pub user: UserId,
    /// The change.
    pub change: UserSettingsChange,
}

/// Counts an expense against the user's budget of its kind.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SpendBudget {
    /// The user.
    pub user: UserId,
    /// The expense.
    pub expense: Expense,
    /// The budget: a number of strangers, bytes or reports.
    pub per_day: u64,
}

/// Counts a group among those to which a user invites each of some others. Each group counts once,
/// so a retry changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CountInvitations {
    /// The inviter.
    pub user: UserId,
    /// The group.
    pub group: ConversationId,
    /// The users whom the inviter may not add.
    pub invitees: Vec<UserId>,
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

/// Records that an erasure has ended.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RecordErasure {
    /// The new record.
    pub erasure: ErasureRecord,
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

/// Counts a group to which `actor` is about to add the user, before its delivery does. The reply has
/// one item, which is false if the actor may only invite.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReserveMembership {
    /// The user.
    pub user: UserId,
    /// The member who adds the user.
    pub actor: UserId,
    /// The maximum number of groups of a user.
    pub groups_max: u32,
}
