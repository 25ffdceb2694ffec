//! The end of a user's inbox: new entries, their expiry timers, and the cursors of devices.
//!
//! An inbox is the list of all that a user's devices must learn, stored in pages of [`PAGE_ENTRIES`]
//! entries. A device's *cursor* is the last entry that it has acknowledged.
//!
//! The *head* is the inbox's summary record. Entries expire after the *TTL*, by timers: one for
//! each [`EXPIRED_TOGETHER`] entries, and one for the rest if no other timer is pending.
//! `cx.scratch` is a buffer that all commands reuse.
//!
//! A head from cluster version 1 may lag within its page. Always read a head with [`pages::head`],
//! which then takes the end from that page.
//!
//! Invariant: `inbox_seq` has no gaps.

use crate::apply::{Apply, ApplyContext};
use crate::command::AckCursor;
use crate::error::CommandError;
use crate::ids::InboxSeq;
use crate::inbox::pages::{self, InboxReader, PAGE_ENTRIES, page_of};
use crate::keys::UserKeys;
use crate::records::{CursorRecord, InboxEntry, InboxHead, Record};
use crate::version::ClusterVersion;
use crate::view::View;

/// The maximum number of entries that one command expires.
pub const EXPIRED_TOGETHER: u64 = 4 * PAGE_ENTRIES;
/// [`InboxHead::expires_at`] is late by up to one part in this many of the TTL, so it rarely changes.
const TTL_PARTS: i64 = 32;
/// The minimum of that part, in milliseconds. A short TTL would otherwise cost a timer for each entry.
const TTL_PART_MIN_MS: i64 = 60 * 60 * 1000;

/// Appends an inbox entry about a change of the user's own state.
pub(crate) fn append_state_entry(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    entry: &InboxEntry,
) -> InboxSeq {
    let head = pages::head(view, keys);
    append_entry(view, cx, keys, head, entry);
    head.last.next()
}

/// Appends an entry after `head.last`, and ensures that it will [expire](super::expiry).
#[inline]
pub(crate) fn append_entry(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    mut head: InboxHead,
    entry: &impl Record,
) {
    let last = head.last.next();
    cx.scratch.clear();
    pages::encode(&mut cx.scratch, last, entry);
    append_encoded(view, cx, keys, &mut head, last);
}

/// [`append_entry`] for the entries through `last`, which are in `cx.scratch` and share a page.
#[inline]
pub(crate) fn append_encoded(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    head: &mut InboxHead,
    last: InboxSeq,
) {
    // The last page is full, or all entries have expired and it is deleted.
    let opens_page = head.last.0.is_multiple_of(PAGE_ENTRIES) || head.last == head.expired_through;
    head.last = last;
    let (key, before) = (keys.inbox().key(page_of(last)), *head);
    if opens_page {
        // A read of the page stops at a put, and searches no older files.
        view.put(&key, &cx.scratch);
    } else {
        view.append(&key, &cx.scratch);
    }

    // `expires_at` is when even the newest entry may go. It keeps its value while that is late
    // enough, and otherwise jumps ahead, so that many entries share a timer.
    let due = cx.batch.expires(cx.at);
    head.expires_at = due.map(|due| {
        let latest = due.later(TTL_PART_MIN_MS.max((due.0 - cx.at.0) / TTL_PARTS));
        let known = head.expires_at.filter(|at| (due..=latest).contains(at));
        known.unwrap_or(latest)
    });

    // `due` is `None` without a TTL. A timer's key names the first entry that it must keep, and
    // `timed_through` is the last entry that has a timer.
    if let Some(due) = due.filter(|_| head.last.0.is_multiple_of(EXPIRED_TOGETHER)) {
        head.timed_through = head.last;
        cx.set_job(view, &keys.expiring(due, head.last.next()));
    }
    ensure_timer(view, cx, keys, head);

    // In version 1, readers find the end in the page itself, so most entries do not write the head.
    head.is_last_exact = cx.cluster_version() >= ClusterVersion::V2;
    if head.is_last_exact || opens_page || *head != before {
        cx.save(view, &keys.inbox_head(), head);
    }
}

/// Sets a timer for all entries of an inbox that has no timer. The caller saves `head`.
#[inline]
pub(crate) fn ensure_timer(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    head: &mut InboxHead,
) {
    // All entries with a timer have expired (`timed_through <= expired_through`), and others
    // remain.
    if (head.timed_through..head.last).contains(&head.expired_through)
        && let Some(at) = head.expires_at
    {
        head.timed_through = head.last;
        cx.set_job(view, &keys.expiring(at, head.last.next()));
    }
}

/// Writes a page again with the entries that `change` returns. It may drop only the first ones.
pub(crate) fn rewrite_page(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    page: u64,
    change: impl Fn(InboxSeq, InboxEntry) -> Option<InboxEntry>,
) {
    let mut reader = InboxReader::new(keys);
    cx.scratch.clear();
    for at in (1..=PAGE_ENTRIES).map(|place| InboxSeq(page * PAGE_ENTRIES + place)) {
        if let Some(entry) = reader.entry(view, at).and_then(|entry| change(at, entry)) {
            pages::encode(&mut cx.scratch, at, &entry);
        }
    }
    view.put(&keys.inbox().key(page), &cx.scratch);
}

/// Keeps [`InboxHead::has_push_targets`] current. Each delivery reads the head anyway, so users
/// without push targets cost it no further read.
pub(crate) fn set_has_push_targets(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    has_push_targets: bool,
) {
    let mut head = pages::head(view, keys);
    head.has_push_targets = has_push_targets;
    cx.save(view, &keys.inbox_head(), &head);
}

impl Apply for AckCursor {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = UserKeys::new(&self.user);
        // A cursor beyond the end would acknowledge future entries, so it is cut. It only moves
        // forward, so a late or repeated command is harmless.
        let moved = CursorRecord {
            inbox_seq: self.inbox_seq.min(pages::head(view, &keys).last),
        };
        let key = keys.cursors().key(&self.device);
        let stored = key.get(view);
        if stored.is_none_or(|stored| stored.inbox_seq < moved.inbox_seq) {
            cx.save(view, &key, &moved);
        }
        Ok(())
    }
}
