//! How messages get into the store, and leave it.
//!
//! Copies of one message arrive in any order, from pages, new entries and reports of changes. The copy
//! with the highest revision wins. A span is a range of positions for which the store has all messages.
//!
//! A revision is the number of a change, such as an edit, in its conversation. A conversation is
//! open while the app shows it. Its check (`is_checked`) reads the changes that the store has
//! missed, and runs again when `revision_head` passes the stored revision. A live message is an
//! early copy of a message that also arrives as an entry of the user's inbox.
//!
//! A window is the part of a conversation that a timeline shows. `touch` marks an open
//! conversation, so that its timelines read the store again.

use std::cmp::Ordering;

use carillon_proto::v1;
use carillon_proto::v1::deletion::Reason;
use carillon_proto::v1::system_message::Change;

use super::{Engine, Purpose};
use crate::error::Result;
use crate::store::{Order, Span, Stored};

/// Written messages after which the engine checks the size of the database.
const PRUNING_INTERVAL_MESSAGES: u32 = 1_000;
/// Conversations that one turn prunes.
const PRUNED_PER_TURN: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Pruning {
    /// The messages to write before the next check. The first check is at the start.
    messages_left: u32,
    /// The last conversation that the running pass has pruned.
    after: Option<String>,
}

/// Where a copy of a message comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// A page of messages, which has only those that the user can see.
    Page,
    /// A new entry of the timeline.
    Entry,
    /// A report of a change, which may be about a hidden message.
    Change,
}

impl Engine {
    /// Applies a new entry of a timeline, and stores it if it is wanted.
    /// It is wanted if the conversation is open, or if a span has the entry or the one before it.
    pub(super) fn apply_entry(&mut self, entry: v1::Message, is_wanted: bool) -> Result<()> {
        let (id, seq) = (entry.conversation_id.clone(), entry.seq);
        self.entry_exists(&id, seq);
        if let Some(open) = self.conversations.get_mut(&id) {
            // A message ends its sender's typing. If its live copy has done that, the sender may
            // have begun to type again since.
            if seq > open.live_seq {
                open.typing.remove(&entry.sender_id);
            }
            // A page in flight may replace the changed message with an older copy. The higher
            // `revision_head` then causes another check, which repairs it.
            if let Some(changed) = entry.changed_message().filter(|_| !open.is_checked) {
                open.revision_head = open.revision_head.max(changed.revision());
            }
        }

        if let Some(Change::Trimmed(trimmed)) = entry.system().and_then(|all| all.change.as_ref()) {
            let first_seq = self.store.timeline(&id)?.first_seq;
            self.set_first_seq(&id, first_seq.max(trimmed.through_seq + 1))?;
        }

        if let Some(changed) = entry.changed_message()
            && (is_wanted || matches!(self.store.message(&id, changed.seq)?, Stored::Message(_)))
        {
            self.merge_message(&id, changed.clone(), Source::Change)?;
        }

        // The user's own message is always stored, because it replaces its unsent item.
        let is_in_outbox = self.position_of(&id, &entry.client_message_id).is_some();
        if (is_wanted || is_in_outbox) && seq >= self.store.timeline(&id)?.first_seq {
            self.merge_message(&id, entry, Source::Entry)?;
            self.store.add_span(&id, Span::new(seq, seq))?;
        }
        Ok(())
    }

    /// Stores a live message if it continues an open conversation. Any other one waits for its
    /// inbox entry: it would show a gap, which causes a fetch, or be older than a page. The row and
    /// the cursor follow only the inbox.
    pub(super) fn apply_live_message(&mut self, message: v1::Message) -> Result<()> {
        let (id, seq) = (message.conversation_id.clone(), message.seq);
        let is_new = self
            .conversations
            .get(&id)
            .is_some_and(|open| seq > open.last_seq);
        if is_new && self.store.span_at(&id, seq - 1)?.is_some() {
            self.apply_entry(message, true)?;
            self.conversations
                .entry(id)
                .and_modify(|open| open.live_seq = seq);
        }
        Ok(())
    }

    /// Applies the changes of a watched conversation.
    pub(super) fn apply_update(&mut self, update: v1::MessagesUpdated) -> Result<()> {
        let id = update.conversation_id;
        let Some(open) = self.conversations.get_mut(&id) else {
            return Ok(());
        };
        open.revision_head = open.revision_head.max(update.revision);
        for message in update.messages {
            self.merge_message(&id, message, Source::Change)?;
        }
        let mut record = self.store.timeline(&id)?;

        // The stored revision advances only if the update leaves no gap after it.
        if (update.after_revision..update.revision).contains(&record.revision) {
            record.revision = update.revision;
            self.store.save_timeline(&id, record)?;
        }
        Ok(())
    }

    /// Stores a copy of a message, unless the stored one is newer.
    ///
    /// A change of a message outside all spans is stored, too. The entry or page that brings the
    /// message may be in flight with an older copy, and no later revision would repair that.
    pub(super) fn merge_message(
        &mut self,
        id: &str,
        mut message: v1::Message,
        source: Source,
    ) -> Result<()> {
        id.clone_into(&mut message.conversation_id);
        drop_original(&mut message);

        // The cluster has the user's own message, so its outbox entry is done.
        let item_id = self.item_id_of(&message).map(str::to_owned);
        if let Some(position) = item_id.as_ref().and_then(|item| self.position_of(id, item)) {
            self.remove_entry(position)?;
        }
        // The message may be the root of a thread, which has its own copy of it.
        if source == Source::Change || message.thread().is_some() {
            self.update_root(&message)?;
        }
        self.touch(id);

        let reason = message.deletion().map(v1::Deletion::reason);
        if matches!(reason, Some(Reason::Hidden | Reason::Retention)) {
            self.cancel_page(id);
            return self.store.hide_message(id, message.seq);
        }

        if reason == Some(Reason::Unavailable) {
            // The cluster cannot read the message. A stored copy stays, unless this is a change: that
            // may have been a deletion.
            if source != Source::Change
                && let Stored::Message(stored) = self.store.message(id, message.seq)?
                && stored.deletion().map(v1::Deletion::reason) != reason
            {
                return Ok(());
            }
            // No revision reports a repair, so the next check replaces the messages.
            let mut record = self.store.timeline(id)?;
            // `inbox_skips` records the last replacement, and `None` forces another one.
            record.inbox_skips = None;
            self.store.save_timeline(id, record)?;
        }

        // No timeline shows an unlisted entry, such as the report of an edit, or a body of a newer
        // kind.
        if message.unlisted || message.body.is_none() {
            return Ok(());
        }

        match self.store.message(id, message.seq)? {
            Stored::Message(mut stored) => {
                // After the swap, `message` is the newer copy, and `stored` the older one.
                if stored.revision() > message.revision() {
                    std::mem::swap(&mut *stored, &mut message);
                }
                keep_own_reactions(&mut message, &stored);
            }
            // Only a page proves that the user can see the message again.
            Stored::Hidden if source != Source::Page => return Ok(()),
            // A span has all visible messages, so the user cannot see this one.
            Stored::Absent
                if source == Source::Change && self.store.span_at(id, message.seq)?.is_some() =>
            {
                return Ok(());
            }
            Stored::Hidden | Stored::Absent => {}
        }

        self.pruning.messages_left = self.pruning.messages_left.saturating_sub(1);
        self.save_message(&message, item_id.as_deref())
    }

    /// Cancels a page in flight, which may still have a message that is hidden now.
    fn cancel_page(&mut self, id: &str) {
        if self.cancel(|purpose| matches!(purpose, Purpose::Page(other, _) if other == id))
            && let Some(open) = self.conversations.get_mut(id)
        {
            open.check_again();
        }
    }

    /// Drops the messages that the user has hidden, which are those through `seq`.
    pub(super) fn hide_through(&mut self, id: &str, seq: u64) -> Result<()> {
        let mut record = self.store.timeline(id)?;
        let first_seq = match seq.cmp(&record.hidden_through_seq) {
            Ordering::Equal => return Ok(()),
            Ordering::Greater => record.first_seq,
            // The cluster has lost the end of the conversation, and uses its positions again.
            Ordering::Less => seq + 1,
        };
        record.hidden_through_seq = seq;
        self.store.save_timeline(id, record)?;
        self.set_first_seq(id, first_seq)
    }

    /// Records the first entry that the user can see, and drops the older ones.
    pub(super) fn set_first_seq(&mut self, id: &str, first_seq: u64) -> Result<()> {
        let mut record = self.store.timeline(id)?;
        let first_seq = first_seq.max(record.hidden_through_seq + 1);
        // If `first_seq` moves back, the deletion still reaches to the old value. It removes the
        // span that the last call added below that value, whose entry was never read.
        self.store
            .delete_through(id, first_seq.max(record.first_seq) - 1)?;
        record.first_seq = first_seq;
        self.store.save_timeline(id, record)?;
        self.touch(id);
        // This span gives a window a place in a conversation without messages.
        self.store
            .add_span(id, Span::new(first_seq - 1, first_seq - 1))
    }

    /// Drops old messages while the database is too large, a few conversations in each turn.
    pub(super) fn advance_pruning(&mut self) -> Result<()> {
        if self.pruning.messages_left == 0 && self.pruning.after.is_none() {
            self.pruning.messages_left = PRUNING_INTERVAL_MESSAGES;
            // The empty id precedes all others, so the pass begins with the first conversation.
            self.pruning.after = Some(String::new());
        }
        for _ in 0..PRUNED_PER_TURN {
            let Some(after) = self.pruning.after.take() else {
                return Ok(());
            };
            if self.store.used_bytes()? > self.limits.database_bytes_max
                && let Some(id) = self.store.conversation_after(&after)?
            {
                self.prune(&id)?;
                self.pruning.after = Some(id);
            }
        }
        // The pass may not have ended, so it continues in a turn of its own.
        self.clock.wake_at(self.clock.after(1));
        Ok(())
    }

    /// Drops the old messages of a conversation, except for those that a timeline shows.
    fn prune(&mut self, id: &str) -> Result<()> {
        let (all, kept) = (
            Span::new(0, Span::SEQ_MAX),
            self.limits.kept_messages_min as usize,
        );
        let newest = self.store.seqs(id, all, Order::NewestFirst, kept + 1)?;
        let Some(&through) = newest.get(kept) else {
            return Ok(());
        };
        let shown_from = self
            .conversations
            .get(id)
            .and_then(|open| open.oldest_needed_seq());
        // `shown_from` is 0 while a window moves. Then nothing is dropped.
        match shown_from.map_or(Some(through), |from| from.checked_sub(1)) {
            Some(limit) => {
                self.touch(id);
                self.store.delete_through(id, through.min(limit))
            }
            None => Ok(()),
        }
    }
}

/// Removes the original of a repost. No revision reports its end, so a stored copy would outlive it.
fn drop_original(message: &mut v1::Message) {
    if let Some(v1::message::Body::Content(content)) = &mut message.body {
        for attachment in &mut content.attachments {
            if let Some(v1::attachment::Kind::Repost(repost)) = &mut attachment.kind {
                repost.original = None;
            }
        }
    }
}

/// Keeps the marks of the user's own reactions where the newer copy, from a frame, has none.
fn keep_own_reactions(newer: &mut v1::Message, older: &v1::Message) {
    let reactions = newer
        .annotations
        .iter_mut()
        .flat_map(|all| &mut all.reactions);
    for reaction in reactions.filter(|reaction| reaction.own.is_none()) {
        let known = older
            .reactions()
            .iter()
            .find(|known| known.reaction == reaction.reaction);
        reaction.own = known.and_then(|known| known.own);
    }
}
