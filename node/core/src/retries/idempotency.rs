//! Idempotency keys, with which a call takes effect once although its client repeats it.
//!
//! Each command of such a call is a **step**. A slot stores each step with its effect, and answers a
//! later attempt of that step without applying it. So a retry completes a call that has stopped
//! halfway, and a late attempt changes nothing.
//!
//! Invariant: a slot deletes the steps of a key only when it rejects that key as expired.

use carillon_codec::{Decode, Encode};

use crate::ids::TimestampMs;

/// How far the time of a key may be from the cluster time, in either direction, in milliseconds.
pub const KEY_LIFETIME_MS: i64 = 10 * 60 * 1000;

/// Identifies a call in all its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct IdempotencyKey {
    /// The time of the first attempt, as the client states it.
    pub at: TimestampMs,
    /// A hash of the client's key, the caller, the method and the request.
    pub hash: u128,
}

impl IdempotencyKey {
    /// Whether the key's time is near enough to the cluster time.
    pub fn is_valid_at(self, now: TimestampMs) -> bool {
        (now.later(-KEY_LIFETIME_MS)..=now.later(KEY_LIFETIME_MS)).contains(&self.at)
    }
}

/// One command of a call with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Step {
    /// The call.
    pub key: IdempotencyKey,
    /// Tells the command from the call's other ones in its slot.
    pub id: u64,
}

impl Step {
    /// The id under which a slot stores that a key is closed. No command has it.
    pub(crate) const CLOSED: u64 = 0;
}
