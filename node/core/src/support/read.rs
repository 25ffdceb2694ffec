//! Queries on support conversations.
//!
//! Each customer has one conversation with a support team. The team has one queue of customers for
//! each state, ordered by the time at which they got that state.

use crate::ids::{ConversationId, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::page::Page;
use crate::records::SupportRecord;
use crate::support::SupportState;
use crate::view::ReadView;

/// The support record of a conversation; none if it is not a support conversation.
pub fn support(view: &impl ReadView, conversation: &ConversationId) -> Option<SupportRecord> {
    ConversationKeys::new(conversation).support().get(view)
}

/// Reads at most `limit` customers of a team in one state, after `after`.
pub fn support_page(
    view: &impl ReadView,
    team: &ConversationId,
    state: SupportState,
    after: Option<&(TimestampMs, UserId)>,
    limit: usize,
) -> Page<(UserId, SupportRecord), (TimestampMs, UserId)> {
    let queue = ConversationKeys::new(team).queue(state).after(after);
    let Page { items, next } = queue.page(view, limit, |entry| Some(entry.id()));
    let customers = items.into_iter().filter_map(|(_, customer)| {
        // The record may have changed since the scan.
        let record = support(view, &ConversationId::support(team, &customer)?)?;
        Some((customer, record))
    });
    Page {
        items: customers.collect(),
        next,
    }
}
