//! Queries on requests to join a group.

use crate::ids::{ConversationId, UserId};
use crate::keys::ConversationKeys;
use crate::page::Page;
use crate::records::JoinRecord;
use crate::view::ReadView;

/// Reads at most `limit` pending join requests of a group by user id, after `after`.
pub fn join_requests(
    view: &impl ReadView,
    conversation: &ConversationId,
    after: Option<&UserId>,
    limit: usize,
) -> Page<(UserId, JoinRecord), UserId> {
    let requests = ConversationKeys::new(conversation).join_requests();
    requests.after(after).page(view, limit, |entry| {
        let record = entry.record();
        let is_pending = record.rejected_until.is_none();
        is_pending.then(|| (entry.id(), record))
    })
}
