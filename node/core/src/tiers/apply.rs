//! Moves messages to the cold tier and back.
//!
//! The cold tier is an object store. The leader first copies a range of old messages into a segment
//! there. [`Offload`] then replaces the range in the state with a record of its location. A command
//! that must change such a message fails, until `Rehydrate` has put the range back.
//!
//! The *head* is a conversation's record with its last entry. An *offload timer* has the time of an
//! entry: the leader looks at the conversation once that time is old enough. A *dedup record* lets
//! a conversation recognise the retry of a send.
//!
//! The leader prepares these commands from an earlier state. So an outdated command does nothing
//! and succeeds, and the leader finds the remaining work again.
//!
//! Invariants: a message is either in the state or in an offloaded range, never in both and never
//! in neither; messages that a timer will change, or that could be sent again, are not offloaded;
//! neither are messages that have changed since they were copied. A conversation has one offload
//! timer at most, which its head names.

mod rehydrate;

use std::ops::ControlFlow;

use crate::apply::{Apply, ApplyContext, DEDUP_WINDOW_MS};
use crate::command::{MoveOffloadTimer, Offload};
use crate::error::CommandError;
use crate::ids::{ConversationId, Seq, TimestampMs};
use crate::keys::{ConversationKeys, Key, SlotKeys};
use crate::kinds;
use crate::read::offloaded_range_at;
use crate::records::{ConversationHead, ConversationKind, DedupRecord, OffloadedRangeRecord};
use crate::tiers::read::{message_range, processed_through};
use crate::view::View;

/// The number of entries from which a conversation gets an offload timer. Short ones need none.
const TIMER_ENTRIES_MIN: u64 = 16;

fn timer_key(conversation: &ConversationId, kind: ConversationKind, at: TimestampMs) -> Key<()> {
    let timers = SlotKeys(conversation.slot()).offload_timers();
    timers.key((kind, (at, conversation.clone())))
}

/// Replaces the offload timer of a conversation. The caller saves `head`.
pub(crate) fn set_timer(
    view: &mut impl View,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    to: Option<TimestampMs>,
) {
    let Some(info) = keys.info().get(view) else {
        return;
    };
    let key = |at| timer_key(&keys.conversation(), info.kind, at);
    if let Some(from) = std::mem::replace(&mut head.offload_at, to) {
        view.delete(&key(from));
    }
    if let Some(to) = to {
        view.put(&key(to), b"");
    }
}

/// Ensures that the offloader reads the conversation once a new entry with this time is old. The
/// caller saves `head`.
#[inline]
pub(crate) fn note_entry(
    view: &mut impl View,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    at: TimestampMs,
) {
    let is_earlier = head.offload_at.is_none_or(|timer| at < timer);
    if is_earlier && head.last_seq.0 >= TIMER_ENTRIES_MIN && kinds::is_offloaded(head) {
        set_timer(view, keys, head, Some(at));
    }
}

impl Apply for MoveOffloadTimer {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let keys = ConversationKeys::new(&self.conversation);
        let Some(mut head) = keys
            .head()
            .get(view)
            .filter(|head| head.offload_at.is_some())
        else {
            // No head names the timer, so it is left over.
            view.delete(&timer_key(&self.conversation, self.kind, self.from));
            return Ok(());
        };
        // An entry that came after the leader's read has relied on this timer, so the timer must
        // stay.
        let misses_entries = self.to.is_none() && head.last_seq != self.last_seq;
        if head.offload_at == Some(self.from) && !misses_entries {
            set_timer(view, &keys, &mut head, self.to);
            cx.save(view, &keys.head(), &head);
        }
        Ok(())
    }
}

/// Adds a range to the sums of its slot and segment, or subtracts it.
/// `change` is the addition or the subtraction. The record ends with its last message.
fn update_segment_use(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    range: &OffloadedRangeRecord,
    change: fn(u64, u64) -> u64,
) {
    let uses = SlotKeys(conversation.slot()).segment_uses();
    let key = uses.key(range.location.segment);
    let mut sums = key.get(view).unwrap_or_default();
    sums.messages = change(sums.messages, range.messages.into());
    sums.bytes = change(sums.bytes, range.bytes);
    match sums.messages {
        0 => view.delete(&key),
        _ => cx.save(view, &key, &sums),
    }
}

/// Returns an error when the message is in the cold tier and must be rehydrated first. A message
/// that is in neither tier is no error here.
pub(crate) fn check_not_offloaded(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    seq: Seq,
) -> Result<(), CommandError> {
    if view.get(&keys.messages().key(seq)).is_some() {
        return Ok(());
    }
    match offloaded_range_at(view, &keys.conversation(), seq) {
        None => Ok(()),
        Some(message_range) => Err(CommandError::Offloaded {
            conversation: message_range.conversation,
            last: message_range.last,
        }),
    }
}

impl Apply for Offload {
    /// Does nothing unless the range is unchanged and may leave the state.
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let Offload {
            conversation,
            first,
            last,
            checksum,
            location,
        } = self;
        let keys = ConversationKeys::new(&conversation);
        let Some(mut head) = keys.head().get(view) else {
            return Ok(());
        };

        // Deliveries and webhooks read their entries from the state. The last entry always stays.
        let processed_through = processed_through(view, &keys, &head, cx.batch.webhooks.entries);
        let end = processed_through.min(head.last_seq.previous());
        // Dedup pruning reads the messages in the state, so a range must not leave unpruned
        // messages behind it.
        // Imported messages have no dedup records, so they count as pruned.
        let pruned_through = head.dedup_pruned_seq.max(head.imported_through);
        if first <= head.trimmed_through
            || first > last
            || last > end
            || first > pruned_through.next()
        {
            return Ok(());
        }

        // Neither end may lie in a range that is offloaded already.
        let is_free = |seq| offloaded_range_at(view, &conversation, seq).is_none();
        if !is_free(first) || !is_free(last) {
            return Ok(());
        }

        // The range omits messages that will expire, which stay in the state. Another checksum
        // means that a message has changed since the leader copied it.
        let message_range = message_range(view, &keys, first, last);
        if message_range.values.is_empty() || message_range.checksum() != checksum {
            return Ok(());
        }

        // Pruning cannot read the range afterwards, so its dedup records must go now.
        let unpruned = (first.max(pruned_through.next()), last);
        let Some((dedups, pruned_at)) = expired_dedups(view, &keys, &head, unpruned, cx.at) else {
            return Ok(());
        };
        let Some(last_entry) = keys.messages().get(view, last) else {
            return Ok(());
        };

        // All checks have passed. Part 0 is a message, and the further parts are its former contents.
        dedups.iter().for_each(|key| view.delete(key));
        for value in &message_range.values {
            match value.part.checked_sub(1) {
                None => view.delete(&keys.messages().key(value.seq)),
                Some(edit) => view.delete(&keys.edit_records().key((value.seq, edit))),
            }
        }

        let messages = message_range.values.iter().filter(|value| value.part == 0);
        let record = OffloadedRangeRecord {
            first,
            messages: messages.count() as u32,
            // The range's share of the stored bytes at this location.
            bytes: location
                .bytes()
                .saturating_mul(message_range.bytes() as u64)
                / location.content_bytes().max(1),
            location,
            last_id: last_entry.message_id,
            last_at: last_entry.at,
        };
        update_segment_use(view, cx, &conversation, &record, u64::saturating_add);
        cx.save(view, &keys.offloaded().key(last), &record);

        if last > head.dedup_pruned_seq {
            head.dedup_pruned_seq = last;
            head.dedup_pruned_at = pruned_at;
            cx.save(view, &keys.head(), &head);
        }
        Ok(())
    }
}

/// The dedup records that go with a range, and the new value of `head.dedup_pruned_at`. None if a
/// message is so young that a retry must still be recognised.
///
/// These are the records of all messages from `first` through `last`, including the expiring ones
/// that stay in the state. `first` must follow the imported messages: they have no dedup record, but
/// a newer message may have one with the same id.
fn expired_dedups(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
    (first, last): (Seq, Seq),
    now: TimestampMs,
) -> Option<(Vec<Key<DedupRecord>>, TimestampMs)> {
    let (mut dedups, mut are_expired) = (Vec::new(), true);
    let mut pruned_at = head.dedup_pruned_at;
    let range = keys.messages().between(first, last);
    range.scan(view, |entry| {
        let message = entry.record_without_contents();
        are_expired &= now.0 - message.at.0 > DEDUP_WINDOW_MS;
        pruned_at = pruned_at.max(message.at);
        let id = message.client_message_id.as_ref();
        dedups.extend(id.map(|id| keys.dedups(&message.sender).key(id)));
        if are_expired {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    are_expired.then_some((dedups, pruned_at))
}
