//! Queries on support conversations.

use crate::ids::{ConversationId, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::records::SupportRecord;
use crate::support::SupportState;
use crate::view::ReadView;

/// The support record of a conversation; none if it is not a support conversation.
pub fn support(view: &impl ReadView, conversation: &ConversationId) -> Option<SupportRecord> {
    ConversationKeys::new(conversation).support().get(view)
}

/// A page of a team's customers in one state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SupportPage {
    /// The customers, longest in the state first.
    pub customers: Vec<(UserId, SupportRecord)>,
    /// The cursor of the next page; none at the end.
    pub next: Option<(TimestampMs, UserId)>,
}

/// Reads at most `limit` customers of a team in one state, after `after`.
pub fn support_page(
    view: &impl ReadView,
    team: &ConversationId,
    state: SupportState,
    after: Option<&(TimestampMs, UserId)>,
    limit: usize,
) -> SupportPage {
    let queue = ConversationKeys::new(team).queue(state).after(after);
    let (found, more) = queue.page(view, limit, |entry| Some(entry.id()));
    let next = found.last().filter(|_| more).cloned();
    let customers = found.into_iter().filter_map(|(_, customer)| {
        // The record may have changed since the scan.
        let record = support(view, &ConversationId::support(team, &customer)?)?;
        Some((customer, record))
    });
    SupportPage {
        customers: customers.collect(),
        next,
    }
}
