//! The commands about webhook positions and dead letters.

use carillon_codec::{Decode, Encode};

use crate::webhooks::{DeadLetterChange, EventId, WebhookPosition};

/// Records that webhook events of one shard were sent.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct AdvanceWebhooks {
    /// The new positions of the timelines.
    pub positions: Vec<WebhookPosition>,
}

/// Changes the dead-letter list.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ChangeDeadLetter {
    /// The event.
    pub event: EventId,
    /// The change.
    pub change: DeadLetterChange,
}
