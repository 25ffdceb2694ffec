//! Deletes the dedup records that have left the deduplication window.
//!
//! A *dedup record* lets a conversation recognise the retry of a send by its client message id. The
//! *window* is the time for which it promises that.
//!
//! A send sets a timer once every [`DEDUP_PRUNE_ENTRIES_MAX`] entries, or if there is none. The newest
//! timer sets the next one for all records that remain. So a record stays for about two windows at
//! most, and a quiet conversation has none about one window after its last entry.
//!
//! A timer is named by the last entry that it covers. Dedup records are ordered by id, not by age.
//! So a timer finds the old ones through their messages, from `head.dedup_pruned_seq` on.
//!
//! Invariant: while a conversation has dedup records, `head.dedup_timer` names its newest timer.
//! `Seq(0)` means that there is none.

use std::ops::ControlFlow;

use crate::apply::{ApplyContext, DEDUP_PRUNE_ENTRIES_MAX};
use crate::ids::{ConversationId, Seq, TimestampMs};
use crate::keys::ConversationKeys;
use crate::records::ConversationHead;
use crate::view::View;

/// A timer is late by this time, in milliseconds, so that one timer prunes a short exchange.
const PRUNE_DELAY_MS: i64 = 60 * 60 * 1000;

/// Ensures that a timer will prune the records through the last entry. The caller saves `head`.
#[inline]
pub(crate) fn plan(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
) {
    let newest = head.dedup_timer.0;
    if newest == 0 || head.last_seq.0 >= newest + DEDUP_PRUNE_ENTRIES_MAX as u64 {
        let wait_ms = head.rules.effective_retention().dedup_window_ms() + PRUNE_DELAY_MS;
        head.dedup_timer = head.last_seq;
        cx.set_job(
            view,
            &keys.pruning(head.last_at.later(wait_ms), head.last_seq),
        );
    }
}

/// Runs the timer of the entries through `through`. Starts where the last pruning ended, and stops at
/// the first entry within the window or after [`DEDUP_PRUNE_ENTRIES_MAX`] entries.
pub(crate) fn prune(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    through: Seq,
    at: TimestampMs,
) {
    let keys = ConversationKeys::new(conversation);
    // `at` is the time for which the timer was set, and part of its key. `cx.at` is the present.
    view.delete(&keys.pruning(at, through));
    let Some(mut head) = keys.head().get(view) else {
        return;
    };

    let window_ms = head.rules.effective_retention().dedup_window_ms();
    // Imported messages have no dedup record. A newer message may have one with the same id.
    let first = head.dedup_pruned_seq.max(head.imported_through).next();
    // `stale` has one item for each entry, also for a system message, so its length bounds the
    // scan. `next` is the first entry that stays, and whether it is old.
    let (mut stale, mut next) = (Vec::new(), None);
    keys.messages().starting_at(first).scan(view, |entry| {
        let (seq, message) = (entry.id(), entry.record_without_contents());
        let is_old = message.at.later(window_ms) < cx.at;
        if !is_old || stale.len() == DEDUP_PRUNE_ENTRIES_MAX {
            next = Some((seq, is_old));
            return ControlFlow::Break(());
        }
        let id = message.client_message_id.as_ref();
        stale.push(id.map(|id| keys.dedups(&message.sender).key(id)));
        head.dedup_pruned_seq = seq;
        // A send whose first attempt was not after this time counts as too old for a retry. Its
        // record may be gone, even if the window has grown since.
        head.dedup_pruned_at = head.dedup_pruned_at.max(message.at);
        ControlFlow::Continue(())
    });
    stale.iter().flatten().for_each(|key| view.delete(key));

    // Continue at once if the limit has stopped the scan. Otherwise the newest timer sets the next.
    // Old entries after `through` are left to a later timer.
    if next.is_some_and(|(seq, is_old)| is_old && seq <= through) {
        cx.set_job(view, &keys.pruning(cx.at, through));
    } else if head.dedup_timer == through {
        head.dedup_timer = Seq(0);
        if next.is_some() {
            plan(view, cx, &keys, &mut head);
        }
    }
    cx.save(view, &keys.head(), &head);
}
