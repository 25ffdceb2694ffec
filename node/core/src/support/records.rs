//! The record of a support conversation.

use carillon_codec::{Decode, Encode};

use crate::ids::{TimestampMs, UserId};
use crate::support::{Rating, SupportState};

/// The state of the conversation `support:<team>,<customer>`. The team's queue lists it by state
/// and time.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SupportRecord {
    /// The state.
    pub state: SupportState,
    /// When the state last changed.
    pub since: TimestampMs,
    /// The agent who handles the customer.
    pub agent: Option<UserId>,
    /// The customer's last rating.
    pub rating: Option<Rating>,
}
