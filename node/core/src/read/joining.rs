//! Queries on requests to join a group.

use crate::ids::{ConversationId, UserId};
use crate::keys::ConversationKeys;
use crate::records::JoinRecord;
use crate::view::ReadView;

/// Reads at most `limit` pending join requests of a group by user id, after `after`. Also returns
/// the cursor of the next page; none at the end.
pub fn join_requests(
    view: &impl ReadView,
    conversation: &ConversationId,
    after: Option<&UserId>,
    limit: usize,
) -> (Vec<(UserId, JoinRecord)>, Option<UserId>) {
    let requests = ConversationKeys::new(conversation).join_requests();
    let (page, more) = requests.after(after).page(view, limit, |entry| {
        let record = entry.record();
        let is_pending = record.rejected_until.is_none();
        is_pending.then(|| (entry.id(), record))
    });
    let next = page.last().filter(|_| more).map(|(user, _)| user.clone());
    (page, next)
}
