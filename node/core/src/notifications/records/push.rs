//! The records of push targets, and of the claims of their tokens.
//!
//! A *push target* says where the notifications of one device go. A *claim* lists the targets that
//! have registered one token. A new target is confirmed only after the earlier ones are deleted, so
//! a shared phone gets the notifications of one user only.

use carillon_codec::{Decode, Encode};

use crate::ids::{DeviceId, MessageId, TimestampMs};
use crate::notifications::push::{Destination, PushResult, TokenOwner};
use crate::users::credential::Credential;

/// The devices of a user that have a [`PushTargetRecord`]. It exists only if there is one, so that a
/// delivery needs no scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct PushDevices {
    /// The devices, by id; at most [`crate::notifications::push::PUSH_TARGETS_MAX`].
    pub devices: Vec<DeviceId>,
}

/// The push target of a device.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PushTargetRecord {
    /// Unique in the cluster. It stays the same while the device sets the same token again.
    pub registration: MessageId,
    /// The target is the token's only owner, so it gets notifications.
    pub is_confirmed: bool,
    /// When the device last set it.
    pub registered_at: TimestampMs,
    /// Where notifications go.
    pub destination: Destination,
    /// The credential that last set it.
    pub credential: Credential,
    /// The result of the last attempt.
    pub last_result: Option<PushResult>,
}

/// The claim of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct TokenOwners {
    /// The targets that may have the token, oldest first; at most
    /// [`crate::notifications::push::TOKEN_OWNERS_MAX`].
    pub owners: Vec<TokenOwner>,
}
