//! Trimming of timelines: deletes entries that are too old or too many.
//!
//! Each command trims only a few entries, so other commands do not wait. Its system message
//! notifies devices, and stops counting the trimmed messages as unread.
//!
//! Invariants: entries are trimmed in order. An entry is trimmed only after it was delivered and
//! sent to the webhook, and when it is a day old. So all sends are remembered for a day.

use std::ops::ControlFlow;

use super::retention::TRIM_EVERY_MS;
use super::threads::{Thread, is_counted};
use super::timeline::{NewEntry, append, remove_from_feeds};
use super::{
    ApplyContext, DEDUP_WINDOW_MIN_MS, annotations, file_uses, jobs, large, offloading, retention,
    thread_triggers,
};
use crate::annotations::Revision;
use crate::error::CommandError;
use crate::ids::{ConversationId, Seq, TimestampMs};
use crate::keys::{ConversationKeys, EntryClass};
use crate::read::offloading::processed_through;
use crate::read::threads;
use crate::records::{ConversationHead, Expires, MessageRecord, SeqBlock};
use crate::system_message;
use crate::view::View;

/// The maximum number of entries that one command trims.
const TRIM_ENTRIES_MAX: usize = 256;

pub(super) fn trim(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    at: TimestampMs,
) -> Result<(), CommandError> {
    let keys = ConversationKeys::new(&conversation);
    let head = threads::head(view, &conversation);
    let Some(mut head) = head.filter(|head| head.trim_at == at) else {
        view.delete(&keys.trimming(at));
        return Ok(());
    };
    offloading::check_not_offloaded(view, &keys, head.trimmed_through.next())?;
    // System messages before an imported one have the import's date, but must not keep it.
    let imported = first_imported(view, &keys, &head)?;
    let ages_from = |seq: Seq, at: TimestampMs| match imported {
        Some((first, sent_at)) if seq < first => at.min(sent_at),
        _ => at,
    };
    view.delete(&keys.trimming(at));
    head.trim_at = TimestampMs(0);
    let retention = head.rules.retention;
    let processed_through = processed_through(view, &keys, &head, cx.batch.webhooks.entries);
    let now = cx.at;
    // System messages about trimming do not count, because they would cause more trimming.
    let end = head.retained_through;
    let is_over = |seq: Seq, at: TimestampMs| {
        let is_too_old = retention
            .ends(ages_from(seq, at))
            .is_some_and(|ends| ends <= now);
        let is_late = now.0 - at.0 >= DEDUP_WINDOW_MIN_MS;
        seq <= processed_through && is_late && (is_too_old || retention.outnumbers(seq, end))
    };
    let mut trimmed: Vec<(Seq, MessageRecord)> = Vec::new();
    let (mut next_retained, mut is_offloaded) = (None, false);
    let first = head.trimmed_through.next();
    let range = keys.messages().between(first, head.last_seq);
    range.scan(view, |entry| {
        let seq = entry.id();
        let before = trimmed.last().map_or(head.trimmed_through, |(seq, _)| *seq);
        if seq != before.next() {
            is_offloaded = true;
            return ControlFlow::Break(());
        }
        let message = entry.record();
        if trimmed.len() == TRIM_ENTRIES_MAX || !is_over(seq, message.at) {
            next_retained = Some((seq, message.at));
            return ControlFlow::Break(());
        }
        trimmed.push((seq, message));
        ControlFlow::Continue(())
    });
    let later = TimestampMs(now.0 + TRIM_EVERY_MS);
    let next = match next_retained {
        // Run again at once. The offloaded entries are then rehydrated first.
        None if is_offloaded => Some(now),
        Some(_) if trimmed.len() == TRIM_ENTRIES_MAX => Some(now),
        // The next entry may be a system message between two imports.
        Some((seq, _)) if imported.is_some() && seq > first && seq < head.imported_through => {
            Some(later)
        }
        Some((seq, _)) if retention.outnumbers(seq, end) => Some(later),
        Some((seq, at)) if retention.days > 0 => retention
            .ends(ages_from(seq, at))
            .map(|ends| ends.max(later)),
        _ => None,
    };
    if let Some(at) = next {
        retention::set(view, cx, &keys, &mut head, at);
    }
    let Some((through, last)) = trimmed.last() else {
        cx.save(view, &keys.head(), &head);
        return Ok(());
    };
    let (through, last_at) = (*through, last.at);
    for (seq, message) in &trimmed {
        delete(view, cx, &keys, &mut head, *seq, message);
    }
    head.trimmed_through = through;
    if let Some(thread) = Thread::of(&conversation).filter(|_| head.member_count > 0) {
        let counted = trimmed.iter().filter(|(_, message)| is_counted(message));
        let senders = Vec::from_iter(counted.map(|(_, message)| &message.sender));
        thread.discount(view, cx, &senders);
        if (first..=through).contains(&head.last_message.seq) {
            thread_triggers::plan_check(view, cx, &conversation, None);
        }
    }
    head.dedup_pruned_seq = head.dedup_pruned_seq.max(through);
    head.dedup_pruned_at = head.dedup_pruned_at.max(last_at);
    // Trimmed system messages need no announcement. After a group's deletion, no member is left to
    // get one.
    let is_announced =
        head.member_count > 0 && trimmed.iter().any(|(_, message)| message.countable);
    if !is_announced {
        cx.save(view, &keys.head(), &head);
        return Ok(());
    }
    let was_in_inboxes = !head.is_large || first < head.resized_seq;
    if !was_in_inboxes && !head.is_open() {
        jobs::announce_removal(view, cx, &conversation, (first, through));
    }
    let system_message = NewEntry {
        reads: was_in_inboxes.then_some(through),
        ..NewEntry::system_message(trimmed.swap_remove(0).1.sender, |_| {
            system_message::trimmed(through)
        })
    };
    let message = append(view, cx, &keys, &mut head, system_message);
    cx.save(view, &keys.head(), &head);
    cx.report_stored(conversation, head.last_seq, message);
    Ok(())
}

/// The first remaining imported message and its time, if the conversation limits the age of entries.
fn first_imported(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
) -> Result<Option<(Seq, TimestampMs)>, CommandError> {
    let seqs = (head.trimmed_through.next().0..=head.imported_through.0).map(Seq);
    for seq in seqs.take_while(|_| head.rules.retention.days > 0) {
        offloading::check_not_offloaded(view, keys, seq)?;
        if let Some(message) = keys.messages().get(view, seq).filter(|one| one.countable) {
            return Ok(Some((seq, message.at)));
        }
    }
    Ok(None)
}

/// Deletes an entry with all records that belong to it.
fn delete(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    seq: Seq,
    message: &MessageRecord,
) {
    view.delete(&keys.messages().key(seq));
    // Older dedup records are already pruned, and imported messages have none. A newer message may
    // have one with the same id.
    let has_dedup = seq > head.dedup_pruned_seq.max(head.imported_through);
    if let Some(id) = message.client_message_id.as_ref().filter(|_| has_dedup) {
        view.delete(&keys.dedups(&message.sender).key(id));
    }
    if message.countable {
        file_uses::release_message(view, cx, keys, seq, message);
    }
    for edit in 0..message.changes().edits {
        view.delete(&keys.edit_records().key((seq, edit)));
    }
    if head.revision > Revision(0) {
        // A deleted message has its revision only in its record.
        let revision = annotations::clear(view, cx, keys, seq).max(message.changes().revision);
        if revision > head.evicted_revision {
            view.delete(&keys.revisions().key(revision));
            head.changed_messages = head.changed_messages.saturating_sub(1);
        }
    }
    if SeqBlock::of(seq.next()) > SeqBlock::of(seq) {
        for class in EntryClass::ALL {
            view.delete(&keys.entry_class(class).key(SeqBlock::of(seq)));
        }
    }
    if matches!(message.expires, Some(Expires::AfterRead(_))) {
        view.delete(&keys.awaiting_readers().key(seq));
        head.awaiting_readers -= 1;
    }
    if head.has_threads
        && keys.threads().get(view, seq).is_some()
        && let Some(thread) = ConversationId::thread(&keys.conversation(), seq)
    {
        thread_triggers::plan_check(view, cx, &thread, None);
    }
    if message.countable {
        large::trim(view, cx, keys, seq, message);
        remove_from_feeds(view, keys, head, (seq, message));
    }
}
