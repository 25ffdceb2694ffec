//! Trimming of timelines: deletes entries that are too old or too many.
//!
//! Each command trims only a few entries, so other commands do not wait. Its system message
//! notifies devices, and stops counting the trimmed messages as unread.
//!
//! The *head* has a conversation's retention, and `trimmed_through`, its last trimmed entry.
//! *Offloaded* entries are in an object store, and must be *rehydrated* into the state before they
//! are trimmed. A *dedup record* recognises the retry of a send, and is deleted with its message.
//! `countable` is true for a user's message, and false for a system message.
//!
//! Invariants: entries are trimmed in order. An entry is trimmed only after it was delivered and
//! sent to the webhook, and when it is a day old. So all sends are remembered for a day.

use std::ops::ControlFlow;

use super::annotations;
use super::entries::{NewEntry, append, remove_from_feeds};
use super::trim_timers::{self, TRIM_EVERY_MS};
use super::writer::Writer;
use crate::apply::{ApplyContext, DEDUP_WINDOW_MIN_MS};
use crate::error::CommandError;
use crate::files::apply::uses as file_uses;
use crate::groups::apply::large_groups;
use crate::groups::settings::Retention;
use crate::ids::{ConversationId, Seq, TimestampMs};
use crate::keys::{ConversationKeys, EntryClass};
use crate::kinds;
use crate::notifications::apply::jobs;
use crate::records::{ConversationHead, Expires, MessageRecord, SeqBlock};
use crate::threads::apply::replies::{Thread, is_counted};
use crate::threads::apply::triggers as thread_triggers;
use crate::threads::read::inherited as threads;
use crate::tiers::apply as offloading;
use crate::tiers::read::processed_through;
use crate::timeline::annotations::Revision;
use crate::timeline::system_message;
use crate::view::View;

/// The maximum number of entries that one command trims.
const TRIM_ENTRIES_MAX: usize = 256;

/// Runs the trimming timer that was set for `at`.
pub(crate) fn trim(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    at: TimestampMs,
) -> Result<(), CommandError> {
    let keys = ConversationKeys::new(&conversation);
    let head = threads::head(view, &conversation);
    // The head names the only valid timer.
    let Some(mut head) = head.filter(|head| head.trim_at == at) else {
        view.delete(&keys.trimming(at));
        return Ok(());
    };

    // These two steps fail for offloaded entries. They come before all writes, so the timer stays,
    // and runs again after the rehydration.
    let first = head.trimmed_through.next();
    offloading::check_not_offloaded(view, &keys, first)?;
    let imported = first_imported(view, &keys, &head)?;
    view.delete(&keys.trimming(at));
    // 0 means that no timer is set.
    head.trim_at = TimestampMs(0);

    let limits = Limits {
        retention: head.rules.effective_retention(),
        retained_through: head.retained_through,
        processed_through: processed_through(view, &keys, &head, cx.batch.webhooks.entries),
        imported,
        now: cx.at,
    };
    let (trimmed, rest) = limits.select(view, &keys, &head);
    if let Some(at) = limits.next_run(&head, rest) {
        trim_timers::set(view, cx, &keys, &mut head, at);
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
        thread.discount(view, cx, senders.len(), &senders);
        // The last reply is gone, so the thread ends if its root is gone, too. `None` checks the
        // thread for all its users.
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

    // The messages of a large group are in no inbox, except those from the time when it was small.
    // That time ended at `resized_seq`.
    let was_in_inboxes = !head.is_large || first < head.resized_seq;
    // No delivery ends the notifications of such messages, so a job does.
    if !was_in_inboxes && kinds::has_member_list(&head) {
        jobs::announce_removal(view, cx, &conversation, (first, through));
    }
    // Each entry needs a sender, so the first trimmed entry lends its own. The content names no
    // user.
    let system_message = NewEntry {
        // Recipients count all entries through this one as read.
        reads: was_in_inboxes.then_some(through),
        ..Writer::cluster(&trimmed[0].1.sender).entry(|_| system_message::trimmed(through))
    };
    let message = append(view, cx, &keys, &mut head, system_message);
    cx.save(view, &keys.head(), &head);
    cx.report_stored(conversation, head.last_seq, message);
    Ok(())
}

/// Decides which entries of a conversation are trimmed now.
struct Limits {
    retention: Retention,
    /// The limit on the number of entries counts back from here. System messages about trimming do
    /// not move it, because they would cause more trimming.
    retained_through: Seq,
    /// Later entries still wait for their delivery or their webhook.
    processed_through: Seq,
    /// The result of [`first_imported`].
    imported: Option<(Seq, TimestampMs)>,
    now: TimestampMs,
}

/// What follows the entries that one command trims.
#[derive(Clone, Copy)]
enum Rest {
    /// The state has no further entry.
    Empty,
    /// The next entry is in the cold tier.
    Offloaded,
    /// The command has reached [`TRIM_ENTRIES_MAX`].
    BeyondBatch,
    /// The next entry, with this position and time, stays for now.
    Retained(Seq, TimestampMs),
}

impl Limits {
    /// When an entry becomes too old; none without an age limit.
    fn too_old_at(&self, seq: Seq, at: TimestampMs) -> Option<TimestampMs> {
        // System messages before an imported message have the import's date. They count as being as
        // old as that message, or they would delay its trimming.
        let ages_from = match self.imported {
            Some((first, sent_at)) if seq < first => at.min(sent_at),
            _ => at,
        };
        self.retention.ends(ages_from)
    }

    fn is_outnumbered(&self, seq: Seq) -> bool {
        self.retention.outnumbers(seq, self.retained_through)
    }

    fn is_due(&self, seq: Seq, at: TimestampMs) -> bool {
        let is_too_old = self.too_old_at(seq, at).is_some_and(|end| end <= self.now);
        let is_past_dedup = self.now.0 - at.0 >= DEDUP_WINDOW_MIN_MS;
        seq <= self.processed_through && is_past_dedup && (is_too_old || self.is_outnumbered(seq))
    }

    /// The entries to trim, oldest first, and what follows them.
    fn select(
        &self,
        view: &impl View,
        keys: &ConversationKeys<'_>,
        head: &ConversationHead,
    ) -> (Vec<(Seq, MessageRecord)>, Rest) {
        let mut trimmed: Vec<(Seq, MessageRecord)> = Vec::new();
        let mut rest = Rest::Empty;
        let first = head.trimmed_through.next();
        let range = keys.messages().between(first, head.last_seq);
        range.scan(view, |entry| {
            let seq = entry.id();
            let before = trimmed.last().map_or(head.trimmed_through, |(seq, _)| *seq);
            if seq != before.next() {
                rest = Rest::Offloaded;
                return ControlFlow::Break(());
            }

            let message = entry.record();
            if trimmed.len() == TRIM_ENTRIES_MAX {
                rest = Rest::BeyondBatch;
                return ControlFlow::Break(());
            }
            if !self.is_due(seq, message.at) {
                rest = Rest::Retained(seq, message.at);
                return ControlFlow::Break(());
            }
            trimmed.push((seq, message));
            ControlFlow::Continue(())
        });
        (trimmed, rest)
    }

    /// The time of the next timer; none if only a new entry or a new limit can make an entry due.
    /// `head` is that from before the trimming.
    fn next_run(&self, head: &ConversationHead, rest: Rest) -> Option<TimestampMs> {
        let (seq, at) = match rest {
            Rest::Empty => return None,
            // Run again at once. Offloaded entries are then rehydrated first.
            Rest::Offloaded | Rest::BeyondBatch => return Some(self.now),
            Rest::Retained(seq, at) => (seq, at),
        };

        // The entry may be a system message between two imports, whose age the next run finds.
        let is_among_imports = self.imported.is_some()
            && seq > head.trimmed_through.next()
            && seq < head.imported_through;
        // Runs are `TRIM_EVERY_MS` apart, so an entry may outlive its limit by that time.
        let later = TimestampMs(self.now.0 + TRIM_EVERY_MS);
        if is_among_imports || self.is_outnumbered(seq) {
            Some(later)
        } else if self.retention.days > 0 {
            self.too_old_at(seq, at).map(|end| end.max(later))
        } else {
            None
        }
    }
}

/// The first remaining imported message and its time, if the conversation limits the age of entries.
fn first_imported(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    head: &ConversationHead,
) -> Result<Option<(Seq, TimestampMs)>, CommandError> {
    let seqs = (head.trimmed_through.next().0..=head.imported_through.0).map(Seq);
    for seq in seqs.take_while(|_| head.rules.effective_retention().days > 0) {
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

    // A revision is the number of a change. Without any, there is no annotation or index record.
    if head.revision > Revision(0) {
        // A deleted message has its revision only in its record.
        let revision = annotations::clear(view, cx, keys, seq).max(message.changes().revision);
        // The index of changes has only the revisions after `evicted_revision`.
        if revision > head.evicted_revision {
            view.delete(&keys.revisions().key(revision));
            head.changed_messages = head.changed_messages.saturating_sub(1);
        }
    }

    // A bitmap of entry classes goes with the last entry that it covers.
    if SeqBlock::of(seq.next()) > SeqBlock::of(seq) {
        for class in EntryClass::ALL {
            view.delete(&keys.entry_class(class).key(SeqBlock::of(seq)));
        }
    }

    if matches!(message.expires, Some(Expires::AfterRead(_))) {
        view.delete(&keys.awaiting_readers().key(seq));
        head.awaiting_readers -= 1;
    }

    // The entry is the root of a thread, which may end with it.
    if head.has_threads
        && keys.threads().get(view, seq).is_some()
        && let Some(thread) = ConversationId::thread(&keys.conversation(), seq)
    {
        thread_triggers::plan_check(view, cx, &thread, None);
    }
    if message.countable {
        large_groups::trim(view, cx, keys, seq, message);
        remove_from_feeds(view, keys, head, (seq, message));
    }
}
