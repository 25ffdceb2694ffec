//! Queries on scheduled messages.

use std::ops::ControlFlow;

use crate::ids::{ClientMessageId, UserId};
use crate::keys::UserKeys;
use crate::records::ScheduledRecord;
use crate::view::ReadView;

/// Reads a page of a user's scheduled messages by id, after `after`. The page has at most `limit`
/// messages and `bytes_max` bytes, but at least one message. Also returns the cursor of the next
/// page; none at the end.
pub fn scheduled(
    view: &impl ReadView,
    user: &UserId,
    after: Option<&ClientMessageId>,
    limit: usize,
    bytes_max: usize,
) -> (
    Vec<(ClientMessageId, ScheduledRecord)>,
    Option<ClientMessageId>,
) {
    let range = UserKeys::new(user).scheduled().after(after);
    let (mut page, mut next) = (Vec::<(ClientMessageId, ScheduledRecord)>::new(), None);
    let mut bytes = 0;
    range.scan(view, |entry| {
        bytes += entry.value.len();
        if (page.len() == limit || bytes > bytes_max)
            && let Some((last, _)) = page.last()
        {
            next = Some(last.clone());
            return ControlFlow::Break(());
        }
        page.push((entry.id(), entry.record()));
        ControlFlow::Continue(())
    });
    (page, next)
}
