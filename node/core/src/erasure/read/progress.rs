//! Reads how far erasures are. All their records are in [`ERASURE_SLOT`].

use carillon_codec::{Decode, Encode};

use crate::ids::{MessageId, TimestampMs, UserId};
use crate::jobs::Priority;
use crate::keys::SlotKeys;
use crate::records::{ERASURE_SLOT, ErasureProgress};
use crate::view::ReadView;

/// The latest erasure of a user.
pub fn erasure(view: &impl ReadView, user: &UserId) -> Option<ErasureProgress> {
    SlotKeys(ERASURE_SLOT).erasures().get(view, user)
}

/// The erasures that are not finished. A *number* orders the hidden ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct UnfinishedErasures {
    /// When the oldest erasure was requested that is not hidden yet.
    pub oldest_running_at: Option<TimestampMs>,
    /// When the oldest hidden erasure was requested. It need not be the first.
    pub oldest_hidden_at: Option<TimestampMs>,
    /// The number of the first hidden erasure.
    pub first_hidden: Option<MessageId>,
    /// The number of the last hidden erasure.
    pub last_hidden: Option<MessageId>,
    /// Each node must rewrite its files for the erasures through this number.
    pub rewrite_through: MessageId,
}

/// Summarizes the erasures of about one deadline. It reads one short key for each.
pub fn unfinished_erasures(view: &impl ReadView) -> UnfinishedErasures {
    let keys = SlotKeys(ERASURE_SLOT);
    let running = keys.jobs(Priority::Erasure).all().ids(view, 1);
    let mut all = UnfinishedErasures {
        oldest_running_at: running.first().map(|(at, _)| *at),
        rewrite_through: keys.file_rewrite().get(view).unwrap_or_default().through,
        ..UnfinishedErasures::default()
    };
    keys.hidden_erasures().all().for_each(view, |entry| {
        let (number, (requested_at, _)) = entry.id();
        all.first_hidden.get_or_insert(number);
        all.last_hidden = Some(number);
        let oldest_at = all.oldest_hidden_at.get_or_insert(requested_at);
        *oldest_at = requested_at.min(*oldest_at);
    });
    all
}
