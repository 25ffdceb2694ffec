//! Puts a range of messages back from the cold tier.

use super::{set_timer, update_segment_use};
use crate::apply::{Apply, ApplyContext};
use crate::command::Rehydrate;
use crate::error::CommandError;
use crate::files::apply::uses as file_uses;
use crate::ids::TimestampMs;
use crate::keys::ConversationKeys;
use crate::records::{EditRecord, MessageRecord, Record as _};
use crate::threads::apply::replies::Thread;
use crate::threads::read::inherited::check_ordinary;
use crate::tiers::MessageRangeValue;
use crate::view::View;

impl Apply for Rehydrate {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let Rehydrate {
            conversation,
            last,
            values,
            location,
        } = self;
        let keys = ConversationKeys::new(&conversation);
        // Before a late command, the range may have been rehydrated, changed and offloaded again.
        let record = keys.offloaded().get(view, last);
        let Some(record) = record.filter(|record| record.location == location) else {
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
        let messages = values.iter().filter(|value| value.part == 0).count();
        if messages != record.messages as usize || !values.iter().all(is_good) {
            return Ok(());
        }

        for value in &values {
            match value.part.checked_sub(1) {
                None => view.put(&keys.messages().key(value.seq), &value.value),
                Some(edit) => view.put(&keys.edit_records().key((value.seq, edit)), &value.value),
            }
        }

        // A range whose segment is lost comes back as deleted messages. They do not name the files of
        // the lost contents, so those uses are found by their positions.
        let is_tombstone = |value: &MessageRangeValue| {
            let message = MessageRecord::decode(&value.value);
            message
                .is_ok_and(|one| one.client_message_id.is_none() && one.changes().deleted.is_some())
        };
        if values.iter().all(|one| one.part == 0 && is_tombstone(one)) {
            // The values of a range are sorted by `seq`.
            let is_lost = |seq| values.binary_search_by_key(&seq, |one| one.seq).is_ok();
            file_uses::release_lost(view, cx, &conversation, is_lost);
            if let Some(thread) = Thread::of(&conversation) {
                // The bitmaps still tell which of the entries were replies.
                let was_reply =
                    |one: &&MessageRangeValue| check_ordinary(view, &keys, one.seq).is_ok();
                let replies = values.iter().filter(was_reply).count();
                thread.discount(view, cx, replies, &[]);
            }
        }

        view.delete(&keys.offloaded().key(last));
        update_segment_use(view, cx, &conversation, &record, u64::saturating_sub);

        if let Some(mut head) = keys.head().get(view) {
            // The range must be offloaded again, so the timer gets a negative time, which is due at
            // once. It is less than all earlier ones, so that a late `MoveOffloadTimer` does not
            // match it.
            let at = head.offload_at.unwrap_or_default().0.min(-cx.at.0);
            set_timer(
                view,
                &keys,
                &mut head,
                Some(TimestampMs(at.saturating_sub(1))),
            );
            cx.save(view, &keys.head(), &head);
        }
        Ok(())
    }
}
