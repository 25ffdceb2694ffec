//! The records of webhook positions and dead letters.

use carillon_codec::{Decode, Encode};

/// The webhook position of a timeline. It exists while the timeline may have unsent events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct WebhookRecord {
    /// The seq or inbox seq of the last entry whose event was sent, or needs no event.
    pub sent_through: u64,
}

/// A dead letter. Its key contains the event and the time of the rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct DeadLetterRecord {
    /// The HTTP status of the response.
    pub status: u16,
}
