//! Push targets: where the notifications of a device go, and the claims that give a token one owner.
//!
//! A target is in its user's slot, and the claim of its token in the slot of the token's hash. A
//! registration has four steps:
//!
//! 1. [`SetPushTarget`](crate::command::SetPushTarget) stores the target, unconfirmed.
//! 2. [`ClaimPushToken`](crate::command::ClaimPushToken) appends it to the token's owners, and
//!    returns the earlier ones.
//! 3. [`PushTargetChange::Revoke`] deletes the target of each of them.
//! 4. [`PushTargetChange::Confirm`] lets the target get notifications, if it still exists.
//!
//! A token names an app on a device, not a user. If Bob signs in on Ann's phone, Ann's
//! notifications must stop there. The two users and the claim may be in three shards, so no single
//! command can do that.
//!
//! Invariant: a token has at most one confirmed target, wherever a registration stops. A target
//! exists before its claim, so a later owner can always delete it. An owner stays in the claim
//! until its target is deleted, so each later owner learns of it.

use std::fmt;

use bytes::Bytes;
use carillon_codec::{Decode, Encode};
pub use carillon_types::configured::APP_ID_BYTES_MAX;
use xxhash_rust::xxh3::xxh3_128;

use crate::ids::{DeviceId, MessageId, SLOTS, Slot, TimestampMs, UserId};
use crate::tenants::Tenant;
use crate::text::Text;

/// The maximum number of push targets of a user. A further one replaces that of the least recently
/// seen device.
pub const PUSH_TARGETS_MAX: usize = 20;
/// How long a target stays after its credential has ended, in milliseconds: 30 days. An operator can
/// undo the removal of a key in this time.
pub const UNTRUSTED_RETENTION_MS: i64 = 30 * 24 * 60 * 60 * 1000;
/// The maximum number of owners in the claim of a token. All but one are about to be deleted.
/// A full claim takes no new owner until deleted targets have left it.
pub const TOKEN_OWNERS_MAX: usize = 16;
/// The maximum length of a token or URL, in bytes.
pub const TOKEN_BYTES_MAX: usize = 2_048;
/// The maximum length of the text of a [`PushResult`], in bytes.
pub const RESULT_MESSAGE_BYTES_MAX: usize = 512;

/// A provider's token or URL for one app on one device.
pub type Token = Text<TOKEN_BYTES_MAX>;

/// The transport of a push target, with its token.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Address {
    /// Apple Push Notification service.
    #[codec(tag = 1)]
    Apns {
        /// The device token, in hexadecimal digits.
        token: Token,
        /// The token works only with Apple's sandbox.
        is_sandbox: bool,
    },
    /// A Firebase installation id.
    #[codec(tag = 2)]
    FcmFid(Token),
    /// A Firebase registration token.
    #[codec(tag = 3)]
    FcmToken(Token),
    /// The URL of a Web Push or UnifiedPush endpoint.
    #[codec(tag = 4)]
    WebPush(Token),
    /// A token for the application backend.
    #[codec(tag = 5)]
    Webhook(Token),
}

impl Address {
    /// The hash under which the token is claimed. Each tenant has its own claims.
    pub fn token_hash(&self, tenant: Tenant<'_>) -> TokenHash {
        // These numbers are part of the stored hash, and are not the codec's tags. Hexadecimal
        // digits mean the same in both cases, so an APNs token must have one hash for both.
        let (transport, token) = match self {
            Address::Apns { token, .. } => (1, token.as_str().to_ascii_lowercase()),
            Address::FcmFid(token) | Address::FcmToken(token) => (2, token.as_str().to_owned()),
            Address::WebPush(token) => (3, token.as_str().to_owned()),
            Address::Webhook(token) => (4, token.as_str().to_owned()),
        };
        let parts = [
            tenant.prefix().as_bytes(),
            &[transport][..],
            token.as_bytes(),
        ];
        TokenHash(xxh3_128(&parts.concat()))
    }

    /// Whether the transport carries `clear`, an invisible push that removes a shown notification.
    /// Safari revokes a subscription after invisible pushes.
    pub fn can_clear(&self) -> bool {
        !matches!(self, Address::WebPush(_))
    }
}

/// All that a sender must know of a push target.
#[derive(Clone, PartialEq, Eq, Decode, Encode)]
pub struct Destination {
    /// The app in the cluster's configuration; may be empty.
    pub app_id: Text<APP_ID_BYTES_MAX>,
    /// The transport and the token.
    pub address: Address,
    /// None: the provider may read the notifications.
    pub keys: Option<TargetKeys>,
}

/// The keys with which notifications are encrypted for a device.
#[derive(Clone, PartialEq, Eq, Decode, Encode)]
pub struct TargetKeys {
    /// The device's key for RFC 8291.
    pub public_key: Bytes,
    /// The device's secret for RFC 8291.
    pub auth_secret: Bytes,
}

/// Leaves out the token and the keys, so that they reach no log.
impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Destination")
            .field("app_id", &self.app_id)
            .finish_non_exhaustive()
    }
}

/// The hash of a token and its transport. It is in keys on disk, so its function never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct TokenHash(pub u128);

impl TokenHash {
    /// The slot of the token's claim.
    pub fn slot(&self) -> Slot {
        Slot((self.0 % u128::from(SLOTS)) as u16)
    }
}

/// A push target that claims a token.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct TokenOwner {
    /// The user.
    pub user: UserId,
    /// The device.
    pub device: DeviceId,
    /// Unique in the cluster, and the same while the device sets the same token again. So a late
    /// step cannot change a target that the device has replaced since.
    pub registration: MessageId,
}

/// A change of a device's push target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum PushTargetChange {
    /// Deletes the target.
    #[codec(tag = 1)]
    Delete,
    /// Deletes the target if it is this registration, because its token has a later owner.
    #[codec(tag = 2)]
    Revoke(MessageId),
    /// Confirms the target if it is this registration. All earlier owners must be revoked.
    #[codec(tag = 3)]
    Confirm(MessageId),
}

/// What a provider has done with a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Outcome {
    /// It has accepted the notification.
    #[codec(tag = 1)]
    Accepted,
    /// It did not respond, or was overloaded. The notification is retried.
    #[codec(tag = 2)]
    Unavailable {
        /// The delay that the provider asks for, in milliseconds; 0: none.
        retry_after_ms: u32,
    },
    /// It has rejected the cluster's key, or the notification. The target stays.
    #[codec(tag = 3)]
    Rejected,
    /// It no longer knows the device. The target is deleted, unless the device has set it since.
    #[codec(tag = 4)]
    Unregistered {
        /// Since when; none: since the attempt. Only APNs tells it.
        since: Option<TimestampMs>,
    },
    /// The node has sent nothing, because the target's credential has ended. The target keeps the
    /// first such result, and is deleted after [`UNTRUSTED_RETENTION_MS`].
    #[codec(tag = 5)]
    Untrusted,
}

/// The result of one attempt to send a notification.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct PushResult {
    /// What happened.
    pub outcome: Outcome,
    /// The provider's HTTP status; 0: it did not respond, so it may have the notification.
    pub status: u16,
    /// The cause and what to do.
    pub message: Text<RESULT_MESSAGE_BYTES_MAX>,
    /// When the attempt began.
    pub at: TimestampMs,
}
