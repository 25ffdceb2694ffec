//! The commands about profiles, accounts, devices, budgets and the [ledger](crate::ledger).
//!
//! The user's shard executes them. The ledger lists changes of accounts outside the cluster, so
//! that a restore can apply them again. A user's *position* in it is the time of their last entry.
//! A *job* is a key that makes the leader upload an entry.

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, DeviceId, UserId};
use crate::ledger::LedgerEntry;
use crate::users::budget::Expense;
use crate::users::devices::DeviceEvent;
use crate::users::settings::UserSettingsChange;
use crate::users::{AccountChange, ProfileChange};

/// Makes the change of an entry in a restored cluster, unless the user's position is at or after it.
/// An erasure leaves the user's messages: erase them first.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ApplyLedgerEntry {
    /// The entry.
    pub entry: Box<LedgerEntry>,
}

/// Ends the job of an entry that was uploaded.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct FinishLedgerEntry {
    /// The entry.
    pub entry: Box<LedgerEntry>,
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
    /// The limit for one day: a number of strangers, bytes or reports. A stranger is a user whom
    /// this one contacts for the first time.
    pub per_day: u64,
}

/// Counts a group among those to which a user invites each of some others. Each group counts once,
/// so a retry changes nothing.
/// The count enforces [`crate::contacts::consent::RECENT_GROUPS_MAX`].
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CountInvitations {
    /// The inviter.
    pub user: UserId,
    /// The group.
    pub group: ConversationId,
    /// The users who get an invitation, because the inviter may not add them directly.
    pub invitees: Vec<UserId>,
}

/// Counts the mentions of one post or comment against their sender's limits. The reply says for each
/// mentioned user whether the limits allow it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CountMentions {
    /// The sender.
    pub user: UserId,
    /// The mentioned users, each once.
    pub mentioned: Vec<UserId>,
    /// The sender's budget of new contacts.
    pub new_contacts_per_day: u32,
}
