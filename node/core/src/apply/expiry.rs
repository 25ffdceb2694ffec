//! Retention of inboxes: deletes expired inbox entries. The messages stay in their conversations,
//! and the user's conversation rows stay current. A device that was offline for longer than the
//! retention reads those instead.
//!
//! A timer is set once every [`EXPIRED_TOGETHER`] entries, for all entries before it. Other entries
//! need no extra write.
//!
//! Invariants: entries expire in order, and the last entry never expires, because it marks the end
//! of the inbox. Unread messages among the expired entries stay marked in
//! [`BlockKind::ExpiredUnread`], so the unread counts stay exact.

use super::ApplyContext;
use super::inbox::{EXPIRED_TOGETHER, inbox_head};
use super::unread::add;
use crate::ids::{InboxSeq, TimestampMs, UserId};
use crate::keys::{BlockKind, UserKeys};
use crate::read;
use crate::records::{ExpiredRecord, InboxEntry};
use crate::view::View;

/// The delay before the next attempt to expire entries whose webhook events are unsent, in
/// milliseconds.
const WEBHOOK_RETRY_MS: i64 = 60 * 60 * 1000;

/// Deletes the entries before `before`.
pub(super) fn expire(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    at: TimestampMs,
    before: InboxSeq,
) {
    let keys = UserKeys::new(user);
    view.delete(&keys.expiring(at, before));
    let end = before.min(inbox_head(view, &keys, user));
    let unsent = keys.webhook().get(view);
    let unsent = unsent.filter(|_| cx.batch.webhooks.missed);
    let sent_end = unsent.map_or(end, |known| end.min(InboxSeq(known.sent_through).next()));
    let mut through = read::expired_through(view, user);
    let range = keys.inbox().range(through.next(), sent_end);
    for (inbox_seq, entry) in range.records(view, EXPIRED_TOGETHER as usize) {
        view.delete(&keys.inbox().key(inbox_seq));
        through = inbox_seq;
        let InboxEntry::Message(message) = entry else {
            continue;
        };
        if !message.counts() {
            continue;
        }
        let row = keys.rows().get(view, &message.conversation);
        if let Some(row) = row.filter(|row| message.seq > row.read_seq) {
            let (kind, conversation) = (BlockKind::ExpiredUnread, &message.conversation);
            add(view, cx, &keys, kind, conversation, &row, message.seq);
        }
    }
    if through != InboxSeq(0) {
        cx.save(view, &keys.expired(), &ExpiredRecord { through });
    }
    let next = through.next();
    if next < end {
        let wait_ms = if next < sent_end { 0 } else { WEBHOOK_RETRY_MS };
        let again = TimestampMs(cx.at.0 + wait_ms);
        cx.set_job(view, &keys.expiring(again, before));
    }
}
