//! Users: their profiles, accounts, settings, devices and budgets. This file has profiles and
//! accounts.
//!
//! Ann changes her name, and her record stores it. A moderator bans her, which changes her account
//! and ends her streams. The same command stores an entry of the [ledger](crate::ledger), so that a
//! restore from an older backup can apply the ban again.
//!
//! A user needs no registration. Only a user with such data has a [`crate::records::UserRecord`].
//!
//! # Invariants
//! - A user has at most [`devices::DEVICES_MAX`] stored devices.
//! - Within one period, a user contacts at most as many strangers as the budget allows.
//!
//! # Files
//! - `records/`: accounts, devices, budgets, and the position in the ledger.
//! - `commands.rs`: the changes of these records.
//! - `apply/`: `accounts`, `devices` and `budget` change them. `ledger` stores ledger entries, and
//!   `ledger_restore` applies them after a restore.
//! - `read/`: accounts with their settings, and devices.
//! - [`settings`]: privacy, notifications and quiet hours.
//! - [`devices`]: device events, and how many devices may be connected.
//! - [`budget`]: the daily budgets.
//! - [`credential`]: the credential that has set up a record which acts later.

pub(crate) mod apply;
pub mod budget;
pub(crate) mod commands;
pub mod credential;
pub mod devices;
pub(crate) mod read;
pub(crate) mod records;
pub mod settings;

use carillon_codec::{Decode, Encode};
pub use carillon_types::configured::{LOCKED_FIELDS_MAX, ProfileField};
use carillon_types::ledger::LedgerChange;

use crate::groups::settings::{Attributes, AvatarUrl};
use crate::ids::{TimestampMs, UserTag};
use crate::text::Text;

/// The maximum length of a user's name, in bytes.
pub const USER_NAME_BYTES_MAX: usize = 256;
/// The maximum length of a status text, in bytes.
pub const STATUS_BYTES_MAX: usize = 256;
/// The maximum length of the reason for a ban, in bytes.
pub const BAN_REASON_BYTES_MAX: usize = 256;

/// The maximum number of tags per user.
pub const USER_TAGS_MAX: usize = 20;

/// The display name of a user.
pub type UserName = Text<USER_NAME_BYTES_MAX>;
/// The reason for a ban.
pub type BanReason = Text<BAN_REASON_BYTES_MAX>;

/// The status text of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Status {
    /// The text; empty: none.
    pub text: Text<STATUS_BYTES_MAX>,
    /// When the status expires; none: never.
    pub until: Option<TimestampMs>,
}

impl Status {
    /// The text at a point in time; empty once the status has expired.
    pub fn at(&self, now: TimestampMs) -> &str {
        match self.until {
            Some(until) if until <= now => "",
            _ => self.text.as_str(),
        }
    }
}

impl From<&AccountChange> for LedgerChange {
    fn from(change: &AccountChange) -> Self {
        match *change {
            AccountChange::Reactivate => Self::Reactivate,
            AccountChange::Ban { until, reason: _ } => Self::Ban { until },
            AccountChange::Delete => Self::Delete,
            AccountChange::SignOut => Self::SignOut,
            AccountChange::Erase => Self::Erase,
            AccountChange::RevokeTokens { issued_before } => Self::RevokeTokens { issued_before },
        }
    }
}

/// New profile values. Fields that are none stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ProfileChange {
    /// The name.
    pub name: Option<UserName>,
    /// The URL of the avatar.
    pub avatar_url: Option<AvatarUrl>,
    /// The status.
    pub status: Option<Status>,
    /// New values of attributes; an empty value removes the attribute.
    pub attributes: Attributes,

    /// The tags that the application backend gives to the user, to address them with broadcasts.
    pub tags: Option<Vec<UserTag>>,
    /// The fields that the application backend locks for this user.
    pub locked_fields: Option<Vec<ProfileField>>,
    /// If the user makes the change: the fields that the configuration locks for all users. Then
    /// these and the user's own locked fields must stay as they are. None: no lock applies.
    pub locked_for_all: Option<Vec<ProfileField>>,
}

/// The state of a user's account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum Account {
    /// The user can connect.
    #[default]
    #[codec(tag = 1)]
    Active,
    /// The user cannot connect until the ban ends.
    #[codec(tag = 2)]
    Banned {
        /// When the ban ends; none: when the application backend lifts it.
        until: Option<TimestampMs>,
        /// The reason that the user sees.
        reason: BanReason,
    },
    /// The account is deleted. The user's messages stay. The profile is stored but not shown.
    #[codec(tag = 3)]
    Deleted {
        /// When the account was deleted.
        at: TimestampMs,
    },
}

/// A change that the application backend makes to an account.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum AccountChange {
    /// Lifts a ban, or undoes a deletion.
    #[codec(tag = 1)]
    Reactivate,
    /// Bans the user and closes their streams.
    #[codec(tag = 2)]
    Ban {
        /// As in [`Account::Banned`].
        until: Option<TimestampMs>,
        /// As in [`Account::Banned`].
        reason: BanReason,
    },
    /// Deletes the account, as in [`Account::Deleted`], and closes the user's streams.
    #[codec(tag = 3)]
    Delete,
    /// Closes the user's streams. The user can connect again.
    #[codec(tag = 4)]
    SignOut,
    /// Deletes the account with the user's profile and per-user data.
    /// [`crate::command::EraseMessage`] erases the user's messages.
    #[codec(tag = 5)]
    Erase,
    /// Revokes tokens, closes their streams, and deletes the user's push targets.
    #[codec(tag = 6)]
    RevokeTokens {
        /// The tokens that were issued before this time are revoked.
        issued_before: TimestampMs,
    },
}

impl AccountChange {
    /// Whether the change can hide or show the user's posts, so that the followers must be told.
    pub fn changes_posts(&self) -> bool {
        matches!(
            self,
            Self::Ban { .. } | Self::Delete | Self::Erase | Self::Reactivate
        )
    }
}
