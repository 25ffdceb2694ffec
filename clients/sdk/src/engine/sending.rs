//! Sends the entries of the outbox.
//!
//! Each conversation has two queues: its messages, and its other entries. So an upload delays no
//! reaction. A queue has one attempt in flight, because the cluster may defer one request and accept
//! the next. An entry leaves the outbox in the transaction that stores its result.
//!
//! The outbox has the user's writes that the cluster has not confirmed, ordered by position. A row
//! is a conversation's record in the user's list. A span is a range of `seq` that the store has
//! completely. A revision is the number of a change, such as an edit, in its conversation.
//!
//! A message must be stored once. The cluster detects a repeated one only for a limited time after
//! `first_attempt_ms`, and then answers `RETRY_TOO_OLD`. The engine then searches the conversation,
//! and sends the message again only if it is not there.

use std::collections::HashSet;

use carillon_client::{ConversationId, IdempotencyKey};
use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use carillon_proto::v1::list_messages_request::Start;

use super::io::{Request, Response};
use super::messages::Source;
use super::outbox::{Pending, upload_of};
use super::{Engine, Purpose, change, ids};
use crate::error::{Error, Result};
use crate::model::Unsent;
use crate::store::{Action, OutboxEntry, Outgoing, Span, Stored};

/// Attempts in flight, in all conversations together.
const ATTEMPTS_MAX: usize = 16;
/// Those of them that are uploads.
const UPLOADS_MAX: usize = 3;
/// How often a file is uploaded again after `MEDIA_NOT_FOUND`, which says that the cluster has lost
/// it. After that the message is rejected.
const LOST_UPLOADS_MAX: u32 = 2;
/// The failed uploads in a row that reject a message, so that later ones can go.
const FAILED_UPLOADS_MAX: u32 = 4;
/// The page size of the search for a message after `RETRY_TOO_OLD`.
const SEARCH_PAGE_SIZE: u32 = 500;

impl Engine {
    /// Starts an attempt for the first entry of each idle queue, within the limits.
    pub(super) fn advance_outbox(&mut self) -> Result<()> {
        if !self.is_connected() {
            return Ok(());
        }
        self.drop_watchers_read_positions()?;

        // `remove_entry` cancels the call of its entry, so each call in flight has an entry.
        let is_upload = |position: &u64| {
            self.outbox[position]
                .outgoing()
                .and_then(upload_of)
                .is_some()
        };
        let in_flight = self.calls.values().filter_map(|purpose| match purpose {
            Purpose::Outbox(position) => Some(*position),
            _ => None,
        });
        let in_flight: Vec<_> = in_flight.collect();
        let queue_of = |position: &u64| {
            let pending = &self.outbox[position];
            (
                pending.entry.conversation.as_str(),
                pending.outgoing().is_some(),
            )
        };
        let mut busy: HashSet<_> = in_flight.iter().map(queue_of).collect();
        let mut uploads = in_flight
            .iter()
            .filter(|position| is_upload(position))
            .count();

        let mut due = Vec::new();
        for (position, pending) in &self.outbox {
            if in_flight.len() + due.len() >= ATTEMPTS_MAX {
                break;
            }

            // Entries that cannot be sent do not block their queue. One that waits for a retry does.
            let is_rejected = pending
                .outgoing()
                .is_some_and(|outgoing| outgoing.rejection.is_some());
            let waits_for_row = self.waits_for_row(&pending.entry)?;
            // `is_local` marks a draft that the cluster does not take, such as a too long one.
            // `insert` comes last: it takes the queue for this entry, or finds that an earlier one
            // has it.
            if is_rejected || pending.is_local || waits_for_row || !busy.insert(queue_of(position))
            {
                continue;
            }
            if pending.retry.is_due(&self.clock) && (!is_upload(position) || uploads < UPLOADS_MAX)
            {
                uploads += usize::from(is_upload(position));
                due.push(*position);
            }
        }

        due.into_iter()
            .try_for_each(|position| self.attempt(position))
    }

    /// Removes the read positions of closed threads that the user has only watched. They would wait
    /// for a row that never comes.
    fn drop_watchers_read_positions(&mut self) -> Result<()> {
        let mut dropped = Vec::new();
        for (position, Pending { entry, .. }) in &self.outbox {
            if matches!(entry.action, Action::MarkRead { .. })
                && ids::is_thread(&entry.conversation)
                && !self.conversations.contains_key(&entry.conversation)
                && self.is_list_current()
                && self.waits_for_row(entry)?
            {
                dropped.push(*position);
            }
        }
        (dropped.into_iter()).try_for_each(|position| self.remove_entry(position))
    }

    /// Whether an entry must wait until its conversation has a row. The cluster keeps a state, such as
    /// a draft, only for a conversation in the user's list.
    fn waits_for_row(&self, entry: &OutboxEntry) -> Result<bool> {
        Ok(change::is_state(&entry.action)
            && !ConversationId::from(&entry.conversation).is_broadcast()
            && self.store.row(&entry.conversation)?.is_none())
    }

    pub(super) fn unsent(&self) -> Result<Unsent> {
        let mut unsent = Unsent::default();
        for pending in self.outbox.values() {
            match pending.outgoing() {
                Some(outgoing) if outgoing.rejection.is_some() => unsent.rejected += 1,
                Some(_) => unsent.messages += 1,
                None if pending.is_local || self.waits_for_row(&pending.entry)? => {}
                None => unsent.changes += 1,
            }
        }
        Ok(unsent)
    }

    /// Makes the next request of an entry: an upload, a page of its search, or the entry itself.
    fn attempt(&mut self, position: u64) -> Result<()> {
        let pending = &self.outbox[&position];
        let conversation = pending.entry.conversation.clone();
        let outgoing = pending.outgoing();
        let request = if let Some((name, media)) = outgoing.and_then(upload_of) {
            Request::Upload {
                name: name.clone(),
                media: media.clone(),
            }
        } else if let Some(seq) = pending.searched_seq {
            Request::Messages(v1::ListMessagesRequest {
                conversation_id: conversation.clone(),
                start: Some(Start::AfterSeq(seq)),
                page_size: SEARCH_PAGE_SIZE,
                ..Default::default()
            })
        } else {
            // The message can only be stored after `after_seq`, so a later search starts there.
            if outgoing.is_some_and(|outgoing| outgoing.request.first_attempt_ms == 0) {
                let now_ms = self.clock.now.unix_ms;
                let stored_seq = self
                    .store
                    .newest_span(&conversation)?
                    .map_or(0, |span| span.to);
                let after_seq = self.own_state(&conversation)?.last_seq.max(stored_seq);
                self.update_outgoing(position, |outgoing| {
                    (outgoing.request.first_attempt_ms, outgoing.after_seq) = (now_ms, after_seq);
                })?;
            }
            let Pending { entry, key, .. } = &self.outbox[&position];
            Request::Outbox {
                conversation: conversation.clone(),
                action: entry.action.clone(),
                key: key.clone(),
                replaces_draft_at_ms: (entry.replaces_draft_at_ms)
                    .filter(|_| self.has_draft_versions),
            }
        };

        self.outbox
            .entry(position)
            .and_modify(|pending| (pending.is_state_replaced, pending.may_be_sent) = (false, true));
        self.touch(&conversation);
        self.request(Purpose::Outbox(position), request);
        Ok(())
    }

    /// Returns the entries whose attempts continue when the stream is lost. The session repeats
    /// sends, and uploads do not use the stream.
    pub(super) fn message_positions(&self) -> HashSet<u64> {
        let messages = self
            .outbox
            .iter()
            .filter(|(_, pending)| pending.outgoing().is_some());
        messages.map(|(position, _)| *position).collect()
    }

    /// Records that the cluster has reported the user's state of a conversation.
    pub(super) fn state_replaced(&mut self, id: &str) {
        for pending in self
            .outbox
            .values_mut()
            .filter(|pending| pending.entry.conversation == id)
        {
            pending.is_state_replaced = true;
        }
    }

    pub(super) fn upload_progressed(&mut self, position: u64, uploaded_bytes: u64) {
        if let Some(pending) = self.outbox.get_mut(&position) {
            pending.uploaded_bytes = uploaded_bytes;
            let id = pending.entry.conversation.clone();
            self.touch(&id);
        }
    }

    /// Handles the result of an attempt for the entry at `position`.
    pub(super) fn attempt_ended(&mut self, position: u64, result: Result<Response>) -> Result<()> {
        // The next upload starts at 0 bytes, whether this attempt has succeeded or not.
        self.upload_progressed(position, 0);
        let Some(pending) = self.outbox.get_mut(&position) else {
            return Ok(());
        };
        let entry = pending.entry.clone();
        let id = entry.conversation.as_str();

        let response = match result {
            Ok(response) => response,
            Err(error) => return self.attempt_failed(position, error),
        };
        (pending.retry, pending.failed_uploads) = Default::default();

        match (response, &entry.action) {
            (Response::Uploaded { url }, _) => self.update_outgoing(position, |outgoing| {
                // Files are uploaded in order, so the first empty address is that of this upload.
                if let Some(next) = urls_of(outgoing).find(|known| known.is_empty()) {
                    *next = url;
                }
            }),
            (Response::Messages(page), Action::Send(outgoing)) => {
                self.search_page_fetched(position, outgoing, page)
            }
            (Response::Sent(sent), Action::Send(outgoing)) => {
                self.message_sent(position, id, outgoing, sent)
            }
            (Response::Changed { revision }, _) => self.message_changed(position, &entry, revision),
            (Response::Draft(kept), _) => self.draft_answered(position, kept),
            _ => {
                // A read position only moves forward, so it is safe to apply to a newer row, too.
                match self.store.row(id)? {
                    Some(mut row) => {
                        change::apply_to_row(&entry, &mut row);
                        self.save_row(row)?;
                    }
                    None => self.list_sync.mark_stale(),
                }
                self.remove_entry(position)
            }
        }
    }

    /// Replaces the outbox entry of an acknowledged message with the message.
    fn message_sent(
        &mut self,
        position: u64,
        id: &str,
        outgoing: &Outgoing,
        sent: v1::SendMessageResponse,
    ) -> Result<()> {
        self.remove_entry(position)?;
        self.entry_exists(id, sent.seq);

        // The store already has the cluster's copy, or the user cannot see the message.
        if self.store.span_at(id, sent.seq)?.is_some()
            || sent.seq < self.store.timeline(id)?.first_seq
        {
            return Ok(());
        }
        self.merge_message(
            id,
            self.message_of(outgoing, sent.seq, sent.sent_at_ms),
            Source::Entry,
        )?;

        // The stored message may differ, after a filter, a review or an earlier attempt. Unless
        // the inbox brings it, it stays outside the spans until a frame or a page does.
        let is_room = self.conversations.get(id).is_some_and(|open| open.is_room);
        if sent.duplicate || is_room || self.own_state(id)?.large {
            Ok(())
        } else {
            self.store.add_span(id, Span::new(sent.seq, sent.seq))
        }
    }

    /// Applies an acknowledged edit, deletion or reaction to the stored message and to the preview.
    fn message_changed(&mut self, position: u64, entry: &OutboxEntry, revision: u64) -> Result<()> {
        let (id, action) = (entry.conversation.as_str(), &entry.action);
        // No frame tells a feed of a reaction.
        self.feed_source_changed(id);

        // The copy keeps its revision, so that the cluster's copy replaces it.
        if let Stored::Message(mut message) = self
            .store
            .message(id, change::target(action).unwrap_or(0))?
        {
            // An older copy lacks the change. An equal one has it, but may lack the mark of the
            // user's own reaction. A newer one stays as it is.
            if message.revision() < revision {
                change::apply_to_message(entry, &self.user, &mut message);
            } else if message.revision() == revision {
                change::set_own(action, &mut message);
            }
            self.save_message(&message, None)?;
        }

        if let Some(mut row) = self.store.row(id)?
            && let Some(last) = &mut row.summary.last_message
            && last.edited_at_ms == 0
        {
            // An edited preview may be newer than this entry.
            change::apply_to_message(entry, &self.user, last);
            last.annotations = None;
            self.save_row(row)?;
        }

        // Without a watch no frame brings the new revision, so the engine must read the changes.
        if !self.is_watched(id) {
            self.conversations
                .entry(id.to_owned())
                .and_modify(|open| open.is_checked = false);
        }
        self.remove_entry(position)
    }

    fn attempt_failed(&mut self, position: u64, error: Error) -> Result<()> {
        let (is_connected, is_last_draft) = (self.is_connected(), self.is_last_draft(position));
        let Some(pending) = self.outbox.get_mut(&position) else {
            return Ok(());
        };
        pending.failed_uploads = if error.reason == Error::UPLOAD_FAILED {
            pending.failed_uploads + 1
        } else {
            0
        };

        // The attempts with an expired key can no longer take effect, so the entry gets a new one.
        let needs_key = error.reason == "IDEMPOTENCY_KEY_EXPIRED";
        if (error.is_transient || error.needs_token() || needs_key)
            && pending.failed_uploads < FAILED_UPLOADS_MAX
        {
            tracing::debug!(%error, "outbox entry failed; will retry");
            let is_upload = pending.outgoing().and_then(upload_of).is_some();
            if is_upload && is_connected {
                pending.retry.fail_upload(&self.clock, &mut self.random)
            } else {
                pending.retry.fail(&self.clock, &mut self.random)
            }
            return Ok(());
        }

        // An earlier attempt has succeeded, and the inbox brings its effect.
        if error.reason == "ALREADY_APPLIED" {
            // Only a response tells whether the cluster has taken a draft, so that goes again.
            if self.has_draft_versions && pending.entry.replaces_draft_at_ms.is_some() {
                pending.key = IdempotencyKey::default();
                pending.retry.fail(&self.clock, &mut self.random);
                return Ok(());
            }
            return self.remove_entry(position);
        }

        // A rejected draft stays on this device, so that the user does not lose the text.
        if is_last_draft {
            pending.is_local = true;
            return Ok(());
        }

        let Some(outgoing) = pending.outgoing() else {
            // The unsent changes of a lost history end without an error.
            if error.reason != "HISTORY_CHANGED" {
                let id = pending.entry.conversation.clone();
                self.show_error(&id, Some(error));
            }
            return self.remove_entry(position);
        };

        let (after_seq, has_file) = (outgoing.after_seq, !outgoing.files.is_empty());
        match error.reason.as_str() {
            "RETRY_TOO_OLD" => {
                // The cluster can no longer detect a duplicate, so the engine searches for the message.
                pending.searched_seq = Some(after_seq);
                Ok(())
            }
            "MEDIA_NOT_FOUND" if has_file && pending.lost_uploads < LOST_UPLOADS_MAX => {
                // Without their addresses, the files are uploaded again.
                pending.lost_uploads += 1;
                self.update_outgoing(position, |outgoing| {
                    urls_of(outgoing).for_each(String::clear)
                })
            }
            _ => self.reject(position, error),
        }
    }

    /// Whether an entry is the newest draft of its conversation, and has a text.
    pub(super) fn is_last_draft(&self, position: u64) -> bool {
        let Some(Pending { entry, .. }) = self.outbox.get(&position) else {
            return false;
        };
        let is_newer = |(at, other): (u64, &Pending)| {
            at > position && matches!(other.entry.action, Action::Draft { .. })
        };
        matches!(&entry.action, Action::Draft { text } if !text.is_empty())
            && !self.entries_of(&entry.conversation).any(is_newer)
    }

    /// Marks a message as rejected. It stays until the user retries or discards it. `until_ms`
    /// changes from the cluster's clock to the device's.
    fn reject(&mut self, position: u64, mut error: Error) -> Result<()> {
        error.until_ms = (error.until_ms).map(|ms| ms.saturating_sub(self.clock.offset_ms));
        self.outbox
            .entry(position)
            .and_modify(|pending| pending.searched_seq = None);
        self.update_outgoing(position, |outgoing| outgoing.rejection = Some(error))
    }

    /// Looks in a page for a message that the cluster may no longer recognise. Sends it again only
    /// if the conversation cannot have it.
    fn search_page_fetched(
        &mut self,
        position: u64,
        outgoing: &Outgoing,
        page: v1::ListMessagesResponse,
    ) -> Result<()> {
        let (id, item_id) = (
            &outgoing.request.conversation_id,
            &outgoing.request.client_message_id,
        );
        let mut messages = page.messages.into_iter();
        if let Some(found) = messages.find(|message| self.item_id_of(message) == Some(item_id)) {
            self.entry_exists(id, found.seq);
            // `merge_message` recognises the user's own message, and removes its outbox entry.
            return self.merge_message(id, found, Source::Entry);
        }

        let next = (!page.next_page_token.is_empty()).then_some(page.covered_to);
        self.outbox
            .entry(position)
            .and_modify(|pending| pending.searched_seq = next);
        if next.is_some() {
            Ok(())
        } else if page.first_seq > outgoing.after_seq + 1 {
            // The entries directly after `after_seq` are gone, and the message may have been among
            // them.
            let message = "the conversation no longer shows whether the message was sent; retry or discard it";
            self.reject(position, Error::new("RETRY_TOO_OLD", message))
        } else {
            // The message was never stored, so the next attempt counts as the first.
            self.update_outgoing(position, |outgoing| outgoing.request.first_attempt_ms = 0)
        }
    }
}

/// Returns the addresses of the files that the SDK uploads for a message, in the order of `files_of`.
fn urls_of(outgoing: &mut Outgoing) -> impl Iterator<Item = &mut String> {
    let count = outgoing.files.len();
    let attachments = (outgoing.request.content.iter_mut()).flat_map(|all| &mut all.attachments);
    let media = attachments.filter_map(|attachment| match attachment.kind.as_mut()? {
        Kind::Image(image) => image.media.as_mut(),
        Kind::Video(video) => video.media.as_mut(),
        Kind::Audio(audio) => audio.media.as_mut(),
        Kind::File(file) => file.media.as_mut(),
        _ => None,
    });
    let previews = (outgoing.previews.iter_mut()).map(|preview| &mut preview.media);
    media
        .take(count)
        .chain(previews)
        .map(|media| &mut media.url)
}
