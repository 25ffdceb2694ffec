//! The command about [idempotency keys](crate::retries::idempotency).

use carillon_codec::{Decode, Encode};

use crate::ids::Slot;
use crate::retries::idempotency::IdempotencyKey;

/// Rejects all further steps of a call in a slot, because a node has rejected the call without a
/// command. It fails if another attempt has taken effect in the slot.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CloseIdempotencyKey {
    /// The slot.
    pub slot: Slot,
    /// The call.
    pub key: IdempotencyKey,
}
