//! Moves messages to the cold tier and back.
//!
//! Invariants: a message is either in the state or in an offloaded range, never in both and never
//! in neither; messages that a timer will change, or that could be sent again, are not offloaded;
//! neither are messages that have changed since they were copied.

use std::ops::ControlFlow;

use super::{Apply, ApplyContext, DEDUP_WINDOW_MS};
use crate::command::{Offload, Rehydrate};
use crate::error::CommandError;
use crate::ids::Seq;
use crate::keys::ConversationKeys;
use crate::offloading::MessageRangeValue;
use crate::read::offloaded_range_at;
use crate::read::offloading::{message_range, processed_through};
use crate::records::{EditRecord, MessageRecord, OffloadedRangeRecord, Record as _};
use crate::view::View;

/// Returns an error when the message is in the cold tier and must be rehydrated first.
pub(super) fn check_not_offloaded(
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
        let processed_through = processed_through(view, &keys, &head, cx.batch.webhooks.entries);
        let end = processed_through.min(head.last_seq.previous());
        // Dedup pruning reads the messages in the state, so a range must not leave unpruned
        // messages behind it.
        let pruned_through = head.dedup_pruned_seq.max(head.imported_through);
        if first <= head.trimmed_through
            || first > last
            || last > end
            || first > pruned_through.next()
        {
            return Ok(());
        }
        let is_free = |seq| offloaded_range_at(view, &conversation, seq).is_none();
        if !is_free(first) || !is_free(last) {
            return Ok(());
        }
        let message_range = message_range(view, &keys, first, last);
        if message_range.values.is_empty() || message_range.checksum() != checksum {
            return Ok(());
        }
        // Delete the dedup records of all messages in the range, including the expiring ones that
        // stay. Imported messages have no dedup record, but a newer message may have one with the
        // same id.
        let (mut dedups, mut is_late) = (Vec::new(), true);
        let mut pruned_at = head.dedup_pruned_at;
        let unpruned = first.max(pruned_through.next());
        let range = keys.messages().between(unpruned, last);
        range.scan(view, |entry| {
            let message = entry.record_without_contents();
            is_late &= cx.at.0 - message.at.0 > DEDUP_WINDOW_MS;
            pruned_at = pruned_at.max(message.at);
            let id = message.client_message_id.as_ref();
            dedups.extend(id.map(|id| keys.dedups(&message.sender).key(id)));
            if is_late {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        if !is_late {
            return Ok(());
        }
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
            location,
        };
        cx.save(view, &keys.offloaded().key(last), &record);
        if last > head.dedup_pruned_seq {
            head.dedup_pruned_seq = last;
            head.dedup_pruned_at = pruned_at;
            cx.save(view, &keys.head(), &head);
        }
        Ok(())
    }
}

impl Apply for Rehydrate {
    fn apply(self, view: &mut impl View, _cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let Rehydrate {
            conversation,
            last,
            values,
        } = self;
        let keys = ConversationKeys::new(&conversation);
        let Some(record) = keys.offloaded().get(view, last) else {
            return Ok(());
        };
        // The proposer has checked the values. Check them again, because a record that does not
        // decode would crash every replica.
        let is_good = |value: &MessageRangeValue| {
            (record.first..=last).contains(&value.seq)
                && match value.part {
                    0 => MessageRecord::decode(&value.value).is_ok(),
                    _ => EditRecord::decode(&value.value).is_ok(),
                }
        };
        if !values.iter().all(is_good) {
            return Ok(());
        }
        for value in &values {
            match value.part.checked_sub(1) {
                None => view.put(&keys.messages().key(value.seq), &value.value),
                Some(edit) => view.put(&keys.edit_records().key((value.seq, edit)), &value.value),
            }
        }
        view.delete(&keys.offloaded().key(last));
        Ok(())
    }
}
