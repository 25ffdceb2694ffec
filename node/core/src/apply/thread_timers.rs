//! The timers that let threads follow their parents, and that end the rows of quiet threads.
//!
//! A command appends entries to one conversation only, and a parent may have any number of threads.
//! So a change of the parent sets one timer, which sets one for each thread that it affects. Access
//! never waits for them: it is read from the parent.
//!
//! Invariant: `row.expires_at` is the time of the row's only timer. A row that is unread, or that
//! the user keeps, has none until it changes.

use super::inbox::append_state_entry;
use super::open_group::Author;
use super::threads::Thread;
use super::timeline::NewEntry;
use super::{ApplyContext, DAY_MS, SideEffect, ended_groups, file_uses, retention, unread};
use crate::conversation_state::ConversationState;
use crate::delivery::Mentions;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::records::{ConversationHead, ConversationRow, InboxEntry};
use crate::settings::Retention;
use crate::system_message;
use crate::threads::ROW_KEPT_MS;
use crate::timers::Timer;
use crate::version::ClusterVersion;
use crate::view::View;

/// The maximum number of threads that one timer of a parent reads.
const THREADS_MAX: usize = 128;

/// Handles a change after which a user, or with none any user, may have lost messages of a
/// conversation. The caller saves `head`.
pub(super) fn access_changed(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    head: &mut ConversationHead,
    user: Option<&UserId>,
) {
    if cx.cluster_version() >= ClusterVersion::V2 && !head.is_open() {
        head.access_epoch = head.access_epoch.wrapping_add(1);
        if head.has_threads {
            plan_check(view, cx, conversation, user);
        }
    }
}

/// Handles a block between an author and another user.
pub(super) fn blocked(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    author: &UserId,
    other: &UserId,
) {
    let posts = ConversationId::posts(author);
    let key = ConversationKeys::new(&posts).head();
    if cx.cluster_version() >= ClusterVersion::V2
        && let Some(mut head) = key.get(view)
    {
        access_changed(view, cx, &posts, &mut head, Some(other));
        cx.save(view, &key, &head);
    }
}

/// Sets the timer that checks a thread, or all threads of a parent.
pub(super) fn plan_check(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    user: Option<&UserId>,
) {
    let timer = Timer::CheckThreads(conversation.clone(), Seq(0), user.cloned());
    cx.set_job(view, &timer.key(cx.at));
}

/// Deletes a timer; false if it has run before.
fn take(view: &mut impl View, timer: Timer, at: TimestampMs) -> bool {
    let key = timer.key(at);
    let exists = view.get(&key).is_some();
    view.delete(&key);
    exists
}

/// Runs [`Timer::CheckThreads`].
pub(super) fn check(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (conversation, first, user): (ConversationId, Seq, Option<UserId>),
    at: TimestampMs,
) {
    let timer = |first| Timer::CheckThreads(conversation.clone(), first, user.clone());
    if !take(view, timer(first), at) {
        return;
    }
    if let Some(thread) = Thread::of(&conversation) {
        return check_thread(view, cx, &thread, user.as_ref());
    }
    let (keys, limit) = (ConversationKeys::new(&conversation), THREADS_MAX + 1);
    let mut roots = match &user {
        Some(user) => keys
            .joined_threads(user)
            .starting_at(first)
            .ids(view, limit),
        None => keys.threads().starting_at(first).ids(view, limit),
    };
    if roots.len() == limit
        && let Some(next) = roots.pop()
    {
        cx.set_job(view, &timer(next).key(cx.at));
    }
    for root in roots {
        let id = ConversationId::thread(&conversation, root);
        let Some(thread) = id.as_ref().and_then(Thread::of) else {
            continue;
        };
        let stays = |user: &UserId| is_member(view, &thread, user, cx.at);
        if !user.as_ref().is_some_and(stays) {
            plan_check(view, cx, &thread.id, user.as_ref());
        }
    }
}

fn is_member(view: &impl View, thread: &Thread, user: &UserId, now: TimestampMs) -> bool {
    let access = thread.access(view, user, now);
    access.is_ok_and(|access| !access.member.is_visitor())
}

/// Removes the members who have lost the root. Without a user, also follows the parent's retention
/// and its end.
fn check_thread(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    thread: &Thread,
    user: Option<&UserId>,
) {
    let (keys, parent_keys) = (thread.keys(), thread.parent_keys());
    let of_parent = parent_keys.head().get(view).unwrap_or_default();
    let mut head = keys.head().get(view).unwrap_or_default();
    let is_empty = head.last_message.seq <= head.trimmed_through;
    let ends = user.is_none()
        && (of_parent.member_count == 0 || (is_empty && thread.root <= of_parent.trimmed_through));
    if ends {
        view.delete(&parent_keys.threads().key(thread.root));
    }
    if head.member_count == 0 {
        return;
    }
    head.rules = of_parent.rules.of_threads();
    let mut lost = match user {
        Some(user) => Vec::from_iter(keys.members().get(view, user).map(|_| user.clone())),
        None => keys.members().all().ids(view, usize::MAX),
    };
    lost.retain(|user| ends || !is_member(view, thread, user, cx.at));
    thread.remove(view, cx, &mut head, None, &lost);
    if ends {
        head.member_count = 0;
        // The search index and the application backend learn of the end from this entry.
        if let Some(last) = keys.messages().get(view, head.last_seq) {
            let entry = Author::Cluster(&last.sender).entry(system_message::deleted);
            thread.announce(view, cx, &mut head, entry);
        }
        ended_groups::plan(view, cx, &thread.id);
        file_uses::release_all(view, cx, &thread.id);
    } else if user.is_none() && head.rules.retention != Retention::default() {
        head.retained_through = head.retained_through.max(head.last_message.seq);
        retention::changed(view, cx, &keys, &mut head);
    }
    cx.save(view, &keys.head(), &head);
}

/// Sets the timer that adds the users whom a new post mentions to its thread.
pub(super) fn plan_mentions(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    posts: &ConversationId,
    (seq, content): (Seq, &[u8]),
) {
    if cx.cluster_version() >= ClusterVersion::V2
        && matches!(Mentions::of(content), Mentions::Users(_))
        && let Some(thread) = ConversationId::thread(posts, seq)
    {
        cx.set_job(view, &Timer::AddMentioned(thread).key(cx.at));
    }
}

/// Runs [`Timer::AddMentioned`].
pub(super) fn add_mentioned(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    id: &ConversationId,
    at: TimestampMs,
) {
    let is_due = take(view, Timer::AddMentioned(id.clone()), at);
    let Some(thread) = Thread::of(id).filter(|_| is_due) else {
        return;
    };
    let keys = thread.parent_keys();
    let (Some(post), Ok(mut head)) = (keys.messages().get(view, thread.root), thread.head(view))
    else {
        return;
    };
    // An edit notifies no user, so the first content counts. A deleted post has none.
    let first = keys.edit_records().get(view, (thread.root, 0));
    let content = first.map_or(post.content, |first| first.content);
    let Mentions::Users(mut users) = Mentions::of(&content) else {
        return;
    };
    users.retain(|user| *user != post.sender);
    let admitted = thread.admit(view, cx, &mut head, users);
    if !admitted.is_empty() {
        let entry = NewEntry::system_message(post.sender, |author| {
            system_message::members_added(author, &admitted)
        });
        thread.announce(view, cx, &mut head, entry);
    }
}

/// Ensures that a changed row of a thread has a timer. The caller saves `row`.
#[inline]
pub(super) fn plan_row(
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
        // An old row does not vanish while its user reads it.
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
fn row_end(row: &ConversationRow) -> TimestampMs {
    let since = if row.is_listed() {
        row.last_at
    } else {
        row.newest_at
    };
    since.later(ROW_KEPT_MS)
}

/// Runs [`Timer::ExpireRow`]. The user stays a member, so the next reply brings the row back.
pub(super) fn expire_row(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (user, thread): (UserId, ConversationId),
    at: TimestampMs,
) {
    take(view, Timer::ExpireRow(user.clone(), thread.clone()), at);
    let keys = UserKeys::new(&user);
    let key = keys.rows().key(&thread);
    let Some(mut row) = key.get(view).filter(|row| row.expires_at == at) else {
        return;
    };
    row.expires_at = TimestampMs(0);
    let (end, chosen) = (row_end(&row), &row.preferences);
    let is_kept = row.unread > 0 || chosen.marked_unread || chosen.pinned || chosen.has_draft;
    if end > cx.at {
        set_row_timer(view, cx, &user, &thread, &mut row, end);
    } else if !row.is_listed() && !chosen.has_draft && chosen.level(cx.at).is_none() {
        unread::leave(view, &keys, &thread, &mut row);
        view.delete(&key);
        return;
    } else if row.is_listed() && !is_kept {
        row.preferences.hidden = true;
        let entry = InboxEntry::ConversationState(thread.clone());
        row.changed = append_state_entry(view, cx, &keys, &entry);
        set_row_timer(view, cx, &user, &thread, &mut row, cx.at.later(ROW_KEPT_MS));
        let state = Box::new(ConversationState {
            row: row.clone(),
            ..ConversationState::default()
        });
        cx.side_effect = cx
            .with_deliveries
            .then(|| SideEffect::ConversationStateChanged {
                user: user.clone(),
                conversation: thread.clone(),
                inbox_seq: row.changed,
                state,
            });
    } else if let Some(until) = chosen.notifications.and_then(|setting| setting.until)
        && until > cx.at
    {
        set_row_timer(view, cx, &user, &thread, &mut row, until);
    }
    cx.save(view, &key, &row);
}
