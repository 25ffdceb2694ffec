//! Removes quiet threads from a user's conversation list.
//!
//! A user has a row for each thread that they have joined. [`ROW_KEPT_MS`] after the last reply, a timer
//! hides the row. After the same time again, the next timer deletes it.
//!
//! A *row* is the user's record of one conversation, and is *listed* while the list shows it. A row
//! is hidden before it is deleted, because a device that asks for changed rows would never learn of
//! a deletion.
//!
//! Invariant: `row.expires_at` is the time of the row's only timer. A row that is unread, or that
//! the user keeps, has none until it changes.

use crate::apply::{ApplyContext, DAY_MS, SideEffect};
use crate::ids::{ConversationId, TimestampMs, UserId};
use crate::inbox::apply::entries::append_state_entry;
use crate::inbox::apply::unread;
use crate::inbox::conversation_state::ConversationState;
use crate::jobs::timers::Timer;
use crate::keys::UserKeys;
use crate::records::{ConversationRow, InboxEntry};
use crate::threads::{LEVEL_KEPT_MS, ROW_KEPT_MS};
use crate::view::View;

/// Ensures that a changed row of a thread has a timer. The caller saves `row`.
#[inline]
pub(crate) fn plan_row(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    conversation: &ConversationId,
    row: &mut ConversationRow,
) {
    if !conversation.is_thread() {
        return;
    }
    if !row.is_listed() {
        // Devices that are offline must find the change, so the row stays for the whole time.
        let timer = Timer::ExpireRow(user.clone(), conversation.clone());
        view.delete(&timer.key(row.expires_at));
        set_row_timer(view, cx, user, conversation, row, cx.at.later(ROW_KEPT_MS));
    } else if row.expires_at == TimestampMs(0) {
        // The row has no timer. An old row gets at least a day, so that it does not vanish while
        // its user reads it.
        let at = row_end(row).max(cx.at.later(DAY_MS));
        set_row_timer(view, cx, user, conversation, row, at);
    }
}

fn set_row_timer(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    thread: &ConversationId,
    row: &mut ConversationRow,
    at: TimestampMs,
) {
    row.expires_at = at;
    let timer = Timer::ExpireRow(user.clone(), thread.clone());
    cx.set_job(view, &timer.key(at));
}

/// When a listed row leaves the list, or another one is deleted.
/// `last_at` is the activity by which the list sorts. `newest_at` is the latest date of all
/// delivered entries.
fn row_end(row: &ConversationRow) -> TimestampMs {
    let since = if row.is_listed() {
        row.last_at
    } else {
        row.newest_at
    };
    since.later(ROW_KEPT_MS)
}

/// Runs [`Timer::ExpireRow`]. The user stays a member, so the next reply brings the row back.
pub(crate) fn expire_row(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (user, thread): (UserId, ConversationId),
    at: TimestampMs,
) {
    view.delete(&Timer::ExpireRow(user.clone(), thread.clone()).key(at));
    let keys = UserKeys::new(&user);
    let key = keys.rows().key(&thread);
    // A timer that the row does not name was replaced.
    let Some(mut row) = key.get(view).filter(|row| row.expires_at == at) else {
        return;
    };

    row.expires_at = TimestampMs(0);
    let (end, chosen) = (row_end(&row), &row.preferences);
    let is_kept = row.unread > 0 || chosen.marked_unread || chosen.pinned || chosen.has_draft;
    // The thread may have ended, so a level lasts only for a while after the user has left.
    let level_end = row.left.then(|| row.newest_at.later(LEVEL_KEPT_MS));
    let has_level = chosen.level(cx.at).is_some() && level_end.is_none_or(|end| cx.at < end);
    let level_until = chosen.notifications.and_then(|setting| setting.until);
    if end > cx.at {
        // The thread was active after the timer was set.
        set_row_timer(view, cx, &user, &thread, &mut row, end);
    } else if !row.is_listed() && !chosen.has_draft && !has_level {
        // The second step: delete the row, unless it stores a draft or a choice of notifications.
        // `leave` deletes the row's unread records, which have keys of their own.
        unread::leave(view, &keys, &thread, &mut row);
        view.delete(&key);
        return;
    } else if row.is_listed() && !is_kept {
        // The first step: hide the row, and tell the user's devices through the inbox.
        row.preferences.hidden = true;
        let entry = InboxEntry::ConversationState(thread.clone());
        row.changed = append_state_entry(view, cx, &keys, &entry);
        set_row_timer(view, cx, &user, &thread, &mut row, cx.at.later(ROW_KEPT_MS));
        let state = Box::new(ConversationState {
            row: row.clone(),
            ..ConversationState::default()
        });
        // The side effect pushes the change to connected devices. Others find the inbox entry.
        cx.side_effect = cx
            .with_deliveries
            .then(|| SideEffect::ConversationStateChanged {
                user: user.clone(),
                conversation: thread.clone(),
                inbox_seq: row.changed,
                state,
            });
    } else if let Some(until) = level_until.into_iter().chain(level_end).min()
        && until > cx.at
    {
        // The row keeps the user's choice of notifications. Check again when that ends.
        set_row_timer(view, cx, &user, &thread, &mut row, until);
    }
    cx.save(view, &key, &row);
}
