//! The timers that update threads after a change of their parent, the conversation with their root.
//!
//! Example: Bob leaves a group. The group's timer finds the threads that he has joined, and sets a timer
//! for each of them, which removes him there. [`super::triggers`] sets the first timer.
//!
//! A command appends entries to one conversation only, so each thread needs its own timer. The
//! *root* is the message under which a thread is. Entries are *trimmed* when the retention deletes
//! them. A conversation whose head has 0 members has ended.

use super::replies::{Arrival, Thread};
use super::triggers::plan_check;
use crate::apply::ApplyContext;
use crate::files::apply::uses as file_uses;
use crate::groups::apply::ended_groups;
use crate::groups::settings::Retention;
use crate::ids::{ConversationId, Seq, TimestampMs, UserId};
use crate::jobs::timers::Timer;
use crate::keys::ConversationKeys;
use crate::threads::read::inherited::check_ordinary;
use crate::timeline::apply::trim_timers;
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::view::View;

/// The maximum number of threads that one timer of a parent reads.
const THREADS_MAX: usize = 128;
/// The maximum number of guests that one timer of a thread reads.
const GUESTS_MAX: usize = 128;

/// Deletes a timer; false if it has run before.
fn take(view: &mut impl View, timer: Timer, at: TimestampMs) -> bool {
    let key = timer.key(at);
    let exists = view.get(&key).is_some();
    view.delete(&key);
    exists
}

/// Runs [`Timer::CheckThreads`]. For a parent, it sets the timers of the threads from the root `first` on.
/// For a thread, it checks that thread, and `first` only completes the timer's key. With a `user`,
/// only that user's memberships are checked. `at` is the time in the key, and `cx.at` is now.
pub(crate) fn check(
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
    // The one root beyond the maximum is where the next timer continues.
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
        let stays = |user: &UserId| may_stay(view, &thread, user, cx.at);
        // Without a user, each thread gets a timer. With one, only the threads that the user has
        // lost.
        if !user.as_ref().is_some_and(stays) {
            plan_check(view, cx, &thread.id, user.as_ref());
        }
    }
}

/// Whether the user can still read the root, and is a guest or has a valid membership of the thread.
/// A *visitor* may read the thread, but has not joined it.
fn may_stay(view: &impl View, thread: &Thread, user: &UserId, now: TimestampMs) -> bool {
    let is_guest = || {
        let guest = thread.keys().guests().get(view, user);
        guest.is_some_and(|guest| now < guest.ends_at)
    };
    let access = thread.access(view, user, now);
    access.is_ok_and(|access| !access.member.is_visitor() || is_guest())
}

/// Runs [`Timer::CheckGuests`] for one page of guests, and sets the timer for the next.
pub(crate) fn check_guests(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (id, from): (ConversationId, Option<UserId>),
    at: TimestampMs,
) {
    let is_due = take(view, Timer::CheckGuests(id.clone(), from.clone()), at);
    let Some(thread) = Thread::of(&id).filter(|_| is_due) else {
        return;
    };
    let keys = thread.keys();
    let rest = match from {
        Some(from) => keys.guests().starting_at(from),
        None => keys.guests().all(),
    };
    let mut lost = rest.ids(view, GUESTS_MAX + 1);
    if lost.len() > GUESTS_MAX {
        cx.set_job(view, &Timer::CheckGuests(id, lost.pop()).key(cx.at));
    }
    lost.retain(|user| !may_stay(view, &thread, user, cx.at));
    // A thread with guests has a head, and has not ended.
    let mut head = keys.head().get(view).unwrap_or_default();
    thread.remove(view, cx, &mut head, None, &lost);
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

    // A thread ends with its parent, or when neither its root nor a reply is left.
    let is_empty = head.last_message.seq <= head.trimmed_through;
    // Either the root and all replies are trimmed, or the root was deleted before the first reply.
    let has_nothing = (is_empty && thread.root <= of_parent.trimmed_through)
        || (head.last_message.seq == Seq(0)
            && check_ordinary(view, &parent_keys, thread.root).is_err());
    let ends = user.is_none() && (of_parent.member_count == 0 || has_nothing);
    // Guests have no limit, so they leave in pages: before the end of the thread, or by their own timer.
    let guests = keys
        .guests()
        .all()
        .ids(view, GUESTS_MAX * usize::from(user.is_none()));
    if ends && guests.len() == GUESTS_MAX {
        thread.remove(view, cx, &mut head, None, &guests);
        return plan_check(view, cx, &thread.id, None);
    } else if !ends && !guests.is_empty() {
        cx.set_job(
            view,
            &Timer::CheckGuests(thread.id.clone(), None).key(cx.at),
        );
    }

    if ends {
        view.delete(&parent_keys.threads().key(thread.root));
    }
    // The thread has ended before, or has never had an entry.
    if head.member_count == 0 {
        return;
    }

    head.rules = of_parent.rules.of_threads();
    let mut lost = match user {
        Some(user) => Vec::from_iter(thread.has(view, user).then(|| user.clone())),
        // A thread has about `THREAD_MEMBERS_MAX` members at most, so one command can read all.
        None => keys.members().all().ids(view, usize::MAX),
    };
    lost.retain(|user| ends || !may_stay(view, thread, user, cx.at));
    lost.extend(guests.into_iter().filter(|_| ends));
    // `None` is the actor: the cluster removes them, and no user.
    thread.remove(view, cx, &mut head, None, &lost);

    if ends {
        head.member_count = 0;
        // The search index and the application backend learn of the end from this entry.
        if let Some(last) = keys.messages().get(view, head.last_seq) {
            // Each entry needs a sender, so this one borrows the last. Clients do not see it.
            let entry = Writer::cluster(&last.sender).entry(system_message::deleted);
            thread.announce(view, cx, &mut head, entry);
        }
        ended_groups::plan(view, cx, &thread.id);
        file_uses::release_all(view, cx, &thread.id);
    } else if user.is_none() && head.rules.effective_retention() != Retention::default() {
        // A limit on the number of entries counts back from `retained_through`. The field is only
        // valid under a retention limit, and the thread may just have inherited its first.
        head.retained_through = head.retained_through.max(head.last_message.seq);
        trim_timers::changed(view, cx, &keys, &mut head);
    }
    cx.save(view, &keys.head(), &head);
}

/// Runs [`Timer::AddMentioned`]: makes the users whom a post's mentions reach guests of its thread. An
/// entry there gives them a row, and notifies them.
pub(crate) fn add_mentioned(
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
    if post.changes().deleted.is_some() {
        return;
    }

    let writer = Writer::harmless(&post.sender).about(&post);
    let guests = writer
        .reached()
        .iter()
        .map(|user| (user.clone(), Arrival::Guest));
    let admitted = thread.admit(view, cx, &mut head, guests.collect());
    // A mentioned user may have joined already, and is told anyway.
    if !admitted.is_empty() || head.last_seq > Seq(0) {
        let entry = writer.entry(system_message::users_mentioned);
        thread.announce(view, cx, &mut head, entry);
    }
}
