//! The record of a request to join a group.

use carillon_codec::{Decode, Encode};

use crate::contacts::RequestMessage;
use crate::groups::joining::JOIN_REQUEST_TTL_MS;
use crate::ids::TimestampMs;

/// A user's request to join a group.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct JoinRecord {
    /// When it was made.
    pub at: TimestampMs,
    /// The user's message.
    pub request_message: RequestMessage,
    /// The request was rejected, and the user may ask again at this time.
    pub rejected_until: Option<TimestampMs>,
}

impl JoinRecord {
    /// When the request or the rejection ends. Each record has a timer for this time.
    pub(crate) fn expires_at(&self) -> TimestampMs {
        self.rejected_until
            .unwrap_or(self.at.later(JOIN_REQUEST_TTL_MS))
    }
}
