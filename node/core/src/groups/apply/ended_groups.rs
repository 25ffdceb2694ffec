//! Deletes the records of a group or thread that has lost its last member. No user can join it again.
//!
//! Inboxes hold only references to messages, so the records must outlive the inbox entries. The
//! *head* is the group's summary record, and a thread's *root* is the message that it replies to. A
//! *kind* is one table of a conversation's keys.
//!
//! Invariant: the records stay while an inbox may refer to a message of the group. The info and the
//! head stay permanently, so the id stays taken. Those of a thread go, too: its root is gone.

use crate::apply::{ApplyContext, DAY_MS};
use crate::ids::{ConversationId, TimestampMs};
use crate::jobs::timers::Timer;
use crate::keys::{self, ConversationKeys, SlotKeys};
use crate::tiers::apply as offloading;
use crate::timeline::apply::trim_timers::{self, TRIM_EVERY_MS};
use crate::view::View;

/// The minimum time for which moderators can still read the messages, in milliseconds.
const KEPT_MS_MIN: i64 = 30 * DAY_MS;
/// The maximum number of records that one timer deletes.
const PURGED_MAX: usize = 1_024;
/// The kinds that describe the group (the first four), and the markers and queues of pending work,
/// which the commands of that work delete.
const KEPT_KINDS: [u8; 8] = [
    keys::CONVERSATION_INFO,
    keys::CONVERSATION_HEAD,
    keys::AUTHOR,
    keys::OWNER,
    keys::OUTBOX,
    keys::WEBHOOK,
    keys::MEMBERS_MARKER,
    keys::QUEUED,
];

/// Sets the timer of a group that has just lost its last member, unless inboxes never expire.
pub(crate) fn plan(view: &mut impl View, cx: &mut ApplyContext<'_>, group: &ConversationId) {
    if let Some(expires) = cx.batch.expires(cx.at) {
        // `expires` is the expiry of an inbox entry that is created now. The timer waits for it,
        // so that the last entries about the group still find their messages.
        let at = expires.max(cx.at.later(KEPT_MS_MIN));
        cx.set_job(view, &Timer::PurgeGroup(group.clone()).key(at));
    }
}

/// Lets the retention trim the whole timeline, and then deletes the other records. `at` is the time
/// of the timer that is due. Each run that leaves work sets the next timer.
pub(crate) fn purge(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    group: &ConversationId,
    at: TimestampMs,
) {
    let keys = ConversationKeys::new(group);
    let timer = |at| Timer::PurgeGroup(group.clone()).key(at);
    // Without the timer's key, this is a repeated command.
    let head = view.get(&timer(at)).and_then(|_| keys.head().get(view));
    view.delete(&timer(at));
    let Some(mut head) = head.filter(|head| head.member_count == 0) else {
        return;
    };

    if head.trimmed_through < head.last_seq {
        // The shortest retention makes the usual trimming delete all entries. Unlike a deletion
        // here, it waits for deliveries and webhooks, and also reaches the cold tier.
        head.rules.retention.days = 1;
        trim_timers::changed(view, cx, &keys, &mut head);
        cx.save(view, &keys.head(), &head);
        cx.set_job(view, &timer(cx.at.later(TRIM_EVERY_MS)));
        return;
    }

    // The timeline is empty now. All other kinds share one limit, which keeps this command short.
    let kinds = ConversationKeys::KINDS.iter().map(|kind| kind.number);
    let mut left = PURGED_MAX;
    for kind in kinds.filter(|kind| !KEPT_KINDS.contains(kind)) {
        left -= keys.all_of(kind).delete(view, left);
    }
    // The limit is used up, so records may remain. The next timer continues at once.
    if left == 0 {
        cx.set_job(view, &timer(cx.at.later(1)));
    } else if group.is_thread() {
        // The head locates the timers and the key in the index of activity, so these go before it.
        offloading::set_timer(view, &keys, &mut head, None);
        view.delete(&keys.trimming(head.trim_at));
        let active = SlotKeys(group.slot()).active();
        view.delete(&active.key((head.active_week, group.clone())));
        for kind in KEPT_KINDS {
            keys.all_of(kind).delete(view, PURGED_MAX);
        }
    }
}
