//! Retention of timelines: the timers that check for entries to trim.
//!
//! While a conversation has entries that could be trimmed, a timer checks it every few hours.
//! Invariant: `head.trim_at` is the time of the conversation's only trim timer.
//!
//! To *trim* is to delete the oldest entries. A retention limits their age (`days`), their number
//! (`entries`), or both; 0 means no limit. `head.trim_at` is 0 while there is no timer.
//! The functions change `head` only in memory, so the caller must save it.

use crate::apply::{ApplyContext, DAY_MS, DEDUP_WINDOW_MIN_MS, DEDUP_WINDOW_MS};
use crate::groups::settings::Retention;
use crate::ids::{Seq, TimestampMs};
use crate::keys::ConversationKeys;
use crate::records::{ConversationHead, MessageRecord};
use crate::timeline::system_message;
use crate::view::View;

/// The interval between checks, in milliseconds. Entries exceed their maximum age by at most this
/// time.
pub(crate) const TRIM_EVERY_MS: i64 = 6 * 60 * 60 * 1000;

impl Retention {
    /// When an entry of this time becomes too old; none: never.
    pub(crate) fn ends(self, at: TimestampMs) -> Option<TimestampMs> {
        let days = i64::from(self.days);
        (days > 0).then(|| TimestampMs(at.0.saturating_add(days * DAY_MS)))
    }

    /// How long the conversation remembers client message ids, in milliseconds: as long as it keeps
    /// its entries for certain, and no longer than [`DEDUP_WINDOW_MS`].
    pub(crate) fn dedup_window_ms(self) -> i64 {
        match self {
            // A limit on the number may trim an entry as soon as it has the minimum age.
            Retention { entries: 1.., .. } => DEDUP_WINDOW_MIN_MS,
            Retention { days: 0, .. } => DEDUP_WINDOW_MS,
            Retention { days, .. } => DEDUP_WINDOW_MS.min(i64::from(days) * DAY_MS),
        }
    }

    /// Whether an entry must be trimmed, because enough newer ones follow it.
    pub(crate) fn outnumbers(self, seq: Seq, last_seq: Seq) -> bool {
        self.entries > 0 && seq.0.saturating_add(self.entries.into()) <= last_seq.0
    }
}

/// Ensures that a timer will check for entries to trim, now that there is a new last entry.
pub(crate) fn plan(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    message: &MessageRecord,
) {
    // The limit on the number counts back from here. A system message about trimming must not move
    // it, or each trimming would cause the next one.
    // `countable` is false for system messages.
    if message.countable || !system_message::is_trimming(&message.content) {
        head.retained_through = head.last_seq;
    }
    let soon = TimestampMs(cx.at.0 + TRIM_EVERY_MS);
    // The timer may be far ahead, at the time when the oldest entry becomes too old. That is too
    // late if the number of entries is limited, or if this is an imported message that ends
    // earlier.
    let ends = head.rules.effective_retention().ends(message.at);
    let is_older = message.countable && ends.is_some_and(|ends| ends < head.trim_at);
    let is_late = (head.rules.retention.entries > 0 || is_older) && head.trim_at > soon;
    if head.trim_at == TimestampMs(0) || is_late {
        set(view, cx, keys, head, soon);
    }
}

/// Runs a check at once, because the retention settings have changed.
pub(crate) fn changed(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
) {
    set(view, cx, keys, head, cx.at);
}

/// Sets the conversation's trim timer, and replaces the old one.
pub(crate) fn set(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    at: TimestampMs,
) {
    if head.trim_at != TimestampMs(0) {
        view.delete(&keys.trimming(head.trim_at));
    }
    head.trim_at = at;
    cx.set_job(view, &keys.trimming(at));
}
