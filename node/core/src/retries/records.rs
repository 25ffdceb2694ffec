//! The record that tells which [idempotency keys](crate::retries::idempotency) a slot must reject as expired.
//!
//! A slot stores the reply to each command (*step*) of a call with a key. Once it has deleted these
//! replies, it can no longer recognise a retry of that call.

use carillon_codec::{Decode, Encode};

use crate::ids::TimestampMs;

/// How far a slot has deleted its steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ExpiredSteps {
    /// The time of the last deleted step's key.
    pub through: TimestampMs,
}
