//! Retention of inboxes: deletes expired inbox entries. The messages stay in their conversations,
//! and the user's conversation rows stay current. A device that was offline for longer than the
//! retention reads those instead.
//!
//! A timer is set once every [`EXPIRED_TOGETHER`] entries, for whole pages. An inbox that grows
//! slowly has one timer, which sets the next one for all entries that remain. So an entry stays for
//! about two TTLs at most, and a quiet inbox is empty about one TTL after its last entry.
//!
//! The *TTL* is the retention of inbox entries. A *row* is the user's summary of one conversation,
//! and the *head* that of the inbox. Unread counts are computed from inbox entries, so an expired
//! one must leave a mark.
//!
//! Invariants: entries expire in order. Unread messages among the expired entries stay marked in
//! [`BlockKind::ExpiredUnread`], so the unread counts stay exact.

use std::collections::BTreeMap;

use super::entries::{EXPIRED_TOGETHER, ensure_timer, rewrite_page};
use super::unread::add;
use crate::apply::ApplyContext;
use crate::ids::{InboxSeq, TimestampMs, UserId};
use crate::inbox::pages::{self, InboxReader, page_of};
use crate::keys::{BlockKind, UserKeys};
use crate::records::InboxRecord;
use crate::view::View;

/// The delay before the next attempt to expire entries whose webhook events are unsent, in
/// milliseconds.
const WEBHOOK_RETRY_MS: i64 = 60 * 60 * 1000;

/// Deletes the entries before `before`, or all entries if the last one is old enough.
/// `at` and `before` form the key of the timer that has fired. `cx.at` is the present time.
pub(crate) fn expire(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    at: TimestampMs,
    before: InboxSeq,
) {
    let keys = UserKeys::new(user);
    view.delete(&keys.expiring(at, before));

    let mut head = pages::head(view, &keys);
    let end = match head.expires_at {
        Some(all_at) if all_at <= cx.at => head.last.0,
        _ => head.last.0.min(before.0.saturating_sub(1)),
    };

    // An entry stays until the webhook has been told whether the user has missed it.
    let unsent = cx.batch.webhooks.missed.then(|| keys.webhook().get(view));
    let sent_end = unsent
        .flatten()
        .map_or(end, |known| end.min(known.sent_through));

    // One command stops at the next multiple of `EXPIRED_TOGETHER`, which bounds its work.
    let first = head.expired_through.next();
    let last = InboxSeq(sent_end.min(first.0.next_multiple_of(EXPIRED_TOGETHER)));
    if first <= last {
        mark_unread(view, cx, &keys, first, last);
        for page in page_of(first)..=page_of(last) {
            // Only the page that also has the first remaining entry is kept, without its start.
            if last < head.last && page == page_of(last.next()) {
                let rest = |at, entry| (at > last).then_some(entry);
                rewrite_page(view, cx, &keys, page, rest);
            } else {
                view.delete(&keys.inbox().key(page));
            }
        }
        head.expired_through = last;
        ensure_timer(view, cx, &keys, &mut head);
        cx.save(view, &keys.inbox_head(), &head);
    }

    // Set this timer again if some of its entries remain. Later entries have their own timer.
    if head.expired_through.next() < before.min(head.last.next()) {
        // Continue at once if only the bound of one command has stopped. Otherwise the webhook has.
        let wait_ms = if last.0 < sent_end {
            0
        } else {
            WEBHOOK_RETRY_MS
        };
        cx.set_job(view, &keys.expiring(cx.at.later(wait_ms), before));
    }
}

/// Marks the unread messages among these entries. Reads each row and writes each bitmap once.
fn mark_unread(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    first: InboxSeq,
    last: InboxSeq,
) {
    let (mut reader, mut counted) = (InboxReader::new(keys), BTreeMap::<_, Vec<_>>::new());
    let messages = (first.0..=last.0).filter_map(|at| reader.message(view, InboxSeq(at)));

    // An entry counts if it was unread when it arrived. The row says what was read since.
    for one in messages.filter(InboxRecord::counts) {
        counted.entry(one.conversation).or_default().push(one.seq);
    }
    for (of, mut seqs) in counted {
        if let Some(row) = keys.rows().get(view, &of) {
            seqs.retain(|seq| *seq > row.read_seq);
            add(view, cx, keys, BlockKind::ExpiredUnread, &of, &seqs);
        }
    }
}
