//! A record of [idempotency keys](crate::idempotency).

use carillon_codec::{Decode, Encode};

use crate::ids::TimestampMs;

/// How far a slot has deleted its steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ExpiredSteps {
    /// The time of the last deleted step's key.
    pub through: TimestampMs,
}
