//! The outbox as the user sees it: the commands that write, and what views show of the entries.
//!
//! An entry is one action that the cluster has not confirmed: a message, an edit, a deletion, a reaction,
//! a read position or a draft. Its position is its number in the outbox, and orders the entries.
//! `sending.rs` sends them.
//!
//! Stored messages and rows, the records of the conversation list, stay as the cluster has them.
//! Views apply the entries on top, so removing a rejected entry undoes its change. A read position
//! or a draft is a state: only its newest value matters. `seq` is a position in a conversation, not
//! in the outbox.

use std::path::PathBuf;

use carillon_client::IdempotencyKey;
use carillon_proto::limits::{CONTENT_BYTES_MAX, DRAFT_BYTES_MAX};
use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use prost::Message as _;
use rand::RngExt;

use super::io::Effect;
use super::time::Retry;
use super::window::{Scroll, check_seq};
use super::{Engine, Purpose, ViewId, change, ids};
use crate::error::{Error, Result};
use crate::files::Copied;
use crate::model::{Delivery, NewMessage};
use crate::store::{Action, OutboxEntry, Outgoing, Preview, Stored, StoredRow};

/// The ids of this device's messages start with this many characters of the device's id.
const ID_PREFIX_LENGTH: usize = 16;
/// The SDK's thumbnails fill a content only up to this size, which leaves room for an edit.
const WITH_THUMBNAILS_BYTES_MAX: usize = CONTENT_BYTES_MAX / 2;
/// The room in a content for the addresses of 30 pictures, the most that a message can have, and of
/// their small versions. The addresses are known only after the uploads.
const ADDRESSES_BYTES_MAX: usize = 4_096;

/// An outbox entry with the state of its attempts, which is not stored.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) entry: OutboxEntry,
    pub(super) retry: Retry,
    /// The same in all attempts.
    pub(super) key: IdempotencyKey,
    pub(super) uploaded_bytes: u64,
    /// How often the cluster has lost the file.
    pub(super) lost_uploads: u32,
    /// The attempts in a row that ended with `UPLOAD_FAILED`.
    pub(super) failed_uploads: u32,
    /// Whether this is a draft that the cluster does not take. It stays until the next one.
    pub(super) is_local: bool,
    /// Whether an attempt may have reached the cluster, also one from before a restart.
    pub(super) may_be_sent: bool,
    /// Set after `RETRY_TOO_OLD`, when the cluster can no longer detect a duplicate. The engine
    /// then searches the conversation for the message, and has not found it through this `seq`.
    pub(super) searched_seq: Option<u64>,
    /// Whether the cluster has reported the user's state during the attempt. That state may be
    /// newer than the response to a draft, which then does not overwrite it.
    pub(super) is_state_replaced: bool,
}

impl Pending {
    pub(super) fn new(entry: OutboxEntry) -> Self {
        let is_local =
            matches!(&entry.action, Action::Draft { text } if text.len() > DRAFT_BYTES_MAX);
        Self {
            entry,
            is_local,
            may_be_sent: false,
            failed_uploads: 0,
            retry: Retry::default(),
            key: IdempotencyKey::default(),
            uploaded_bytes: 0,
            lost_uploads: 0,
            searched_seq: None,
            is_state_replaced: false,
        }
    }

    /// Wraps an entry from the store, whose earlier attempts are not known.
    pub(super) fn stored(entry: OutboxEntry) -> Self {
        Self {
            may_be_sent: true,
            ..Self::new(entry)
        }
    }

    /// Ends the wait after failures. An upload keeps it, because it does not use the connection.
    pub(super) fn connected(&mut self) {
        if self.outgoing().and_then(upload_of).is_none() {
            self.retry = Retry::default();
        }
    }

    pub(super) fn outgoing(&self) -> Option<&Outgoing> {
        match &self.entry.action {
            Action::Send(outgoing) => Some(outgoing),
            _ => None,
        }
    }
}

/// Returns the files that the SDK uploads for a message: the name of each copy, and its description.
/// The files are the first attachments, so they pair up in order. The small versions follow.
pub(super) fn files_of(outgoing: &Outgoing) -> impl Iterator<Item = (&String, &v1::Media)> {
    let attachments = (outgoing.request.content.iter()).flat_map(|content| &content.attachments);
    let media = attachments.filter_map(|attachment| match attachment.kind.as_ref()? {
        Kind::Image(image) => image.media.as_ref(),
        Kind::Video(video) => video.media.as_ref(),
        Kind::Audio(audio) => audio.media.as_ref(),
        Kind::File(file) => file.media.as_ref(),
        _ => None,
    });
    let previews = (outgoing.previews.iter()).map(|preview| (&preview.name, &preview.media));
    outgoing.files.iter().zip(media).chain(previews)
}

/// Makes the files the first attachments. Adds the thumbnails and the small versions for which the
/// content has room, so that they never cause a rejection.
fn attach(content: &mut v1::Content, files: &mut [Copied]) -> Vec<Preview> {
    for (index, copied) in files.iter().enumerate() {
        content.attachments.insert(index, copied.attachment.clone());
    }
    let mut previews = Vec::new();
    for (index, copied) in files.iter_mut().enumerate() {
        let content_bytes = content.encoded_len();
        if content_bytes + copied.thumbnail.len() <= WITH_THUMBNAILS_BYTES_MAX
            && let Some(Kind::Image(image)) = &mut content.attachments[index].kind
            && let Some(media) = &mut image.media
            && media.thumbnail.is_empty()
        {
            media.thumbnail = std::mem::take(&mut copied.thumbnail).into();
        }
        if content_bytes + ADDRESSES_BYTES_MAX > CONTENT_BYTES_MAX {
            copied.preview = None;
        }
        if let Some((file, media)) = &copied.preview {
            previews.push(Preview {
                index,
                name: file.name().to_owned(),
                media: media.clone(),
            });
        }
    }
    previews
}

/// Copies the addresses of the small versions into their pictures.
fn name_previews(outgoing: &mut Outgoing) {
    if let Some(content) = &mut outgoing.request.content {
        for Preview { index, media, .. } in &outgoing.previews {
            if let Some(attachment) = content.attachments.get_mut(*index)
                && let Some(Kind::Image(image)) = &mut attachment.kind
            {
                image.preview_url.clone_from(&media.url);
            }
        }
    }
}

/// Returns the first file of a message that is not uploaded.
pub(super) fn upload_of(outgoing: &Outgoing) -> Option<(&String, &v1::Media)> {
    files_of(outgoing).find(|(_, media)| media.url.is_empty())
}

pub(super) fn check_size(what: &str, bytes: usize, bytes_max: usize) -> Result<()> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let message = format!("the {what} has {bytes} bytes, but the limit is {bytes_max}; shorten it");
    Err(Error::new("TOO_LARGE", message))
}

fn check_content(content: &v1::Content) -> Result<()> {
    if content.text.is_empty() && content.attachments.is_empty() {
        return Err(Error::new(
            "INVALID_CONTENT",
            "the message is empty; give a text or an attachment",
        ));
    }
    check_size("message", content.encoded_len(), CONTENT_BYTES_MAX)
}

impl Engine {
    /// Adds a message to the outbox, and moves the timeline to it. Returns the id of its item.
    pub(crate) fn send(
        &mut self,
        view: ViewId,
        mut message: NewMessage,
        mut files: Vec<Copied>,
    ) -> Result<String> {
        let (id, _) = self.timeline(view)?;
        let previews = attach(&mut message.content, &mut files);
        check_content(&message.content)?;

        // The ids sort in the order of writing. The random part keeps them unique if a backup of the
        // store is restored.
        let (position, random) = (self.store.last_position()? + 1, self.random.random::<u64>());
        let item_id = format!("{}-{position:012x}-{random:016x}", self.id_prefix());
        let outgoing = Outgoing {
            request: v1::SendMessageRequest {
                conversation_id: id.clone(),
                client_message_id: item_id.clone(),
                content: Some(message.content),
                expiry: message.expiry,
                first_attempt_ms: 0,
            },
            // If an attempt stores the message, it is after this `seq`. 0 excludes nothing.
            after_seq: 0,
            files: files
                .iter()
                .map(|copied| copied.file.name().to_owned())
                .collect(),
            previews,
            rejection: None,
        };
        self.add_entry(&id, Action::Send(Box::new(outgoing)))?;
        // Only now does an entry refer to the copies. An earlier error drops and so deletes them.
        files.into_iter().for_each(Copied::keep);

        let (_, timeline) = self.timeline(view)?;
        if !timeline.window.is_at_end() {
            timeline.window.scroll(Scroll::Newest);
        }
        // The message ends the typing for the other users.
        self.conversations
            .entry(id)
            .and_modify(|open| open.typing_due_ms = None);
        Ok(item_id)
    }

    pub(crate) fn edit_text(&mut self, view: ViewId, seq: u64, text: String) -> Result<()> {
        let (id, _) = self.timeline(view)?;
        check_seq(seq)?;
        let mut message = match self.store.message(&id, seq)? {
            Stored::Message(message) => *message,
            Stored::Absent | Stored::Hidden => v1::Message::default(),
        };
        for (_, pending) in self.entries_of(&id) {
            change::apply_to_message(&pending.entry, &self.user, &mut message);
        }
        let Some(old) = message.content() else {
            let message =
                format!("{id} has no stored content at {seq}; edit a message of the window");
            return Err(Error::new("MESSAGE_NOT_FOUND", message));
        };
        // The styles refer to offsets in the old text, so they go.
        let content = v1::Content {
            text,
            styles: Vec::new(),
            markdown: false,
            ..old.clone()
        };
        self.change(view, Action::Edit { seq, content })
    }

    pub(crate) fn mark_read(&mut self, view: ViewId) -> Result<()> {
        let (id, timeline) = self.timeline(view)?;
        let newest = Self::newest_item_seq(timeline);
        let state = self.own_state(&id)?;
        // A mention in a post marks its thread, which may have no reply yet.
        let is_only_marked = ids::is_thread(&id) && state.marked_unread && state.unread == 0;
        let newest = newest.or(is_only_marked.then_some(state.last_seq));
        let is_room = self.conversations[&id].is_room;
        // A room has no read positions. Without a newer message, the entry only clears
        // `marked_unread`.
        match newest.filter(|seq| !is_room && (*seq > state.read_seq || state.marked_unread)) {
            Some(seq) => self.change(
                view,
                Action::MarkRead {
                    seq: seq.max(state.read_seq),
                },
            ),
            None => Ok(()),
        }
    }

    /// Adds any action but a send.
    pub(crate) fn change(&mut self, view: ViewId, action: Action) -> Result<()> {
        let (id, _) = self.timeline(view)?;
        change::target(&action).map_or(Ok(()), check_seq)?;
        if let Action::Edit { content, .. } = &action {
            check_content(content)?;
        }

        // A newer read position or draft replaces those that wait.
        let kind = std::mem::discriminant(&action);
        let unconfirmed = self.unconfirmed_draft(&id);
        let replaced = self.entries_of(&id).filter(|(position, pending)| {
            let is_same_kind = std::mem::discriminant(&pending.entry.action) == kind;
            let waits = !self.is_in_flight(*position) && Some(*position) != unconfirmed;
            change::is_state(&action) && is_same_kind && waits
        });
        let replaced: Vec<_> = replaced.map(|(position, _)| position).collect();
        // Add before removing, so that a failure leaves the older value in the outbox.
        self.add_entry(&id, action)?;
        self.show_error(&id, None);
        (replaced.into_iter()).try_for_each(|position| self.remove_entry(position))
    }

    pub(crate) fn retry(&mut self, view: ViewId, item_id: &str) -> Result<()> {
        self.check_not_closed()?;
        let position = self.unsent_position(view, item_id)?;
        self.outbox.entry(position).and_modify(|pending| {
            (pending.retry, pending.lost_uploads, pending.failed_uploads) = Default::default();
        });
        self.update_outgoing(position, |outgoing| {
            if outgoing
                .rejection
                .take()
                .is_some_and(|error| error.reason == "RETRY_TOO_OLD")
            {
                // The user accepts the risk of a duplicate, so this counts as a first attempt.
                outgoing.request.first_attempt_ms = 0;
            }
        })
    }

    pub(crate) fn discard(&mut self, view: ViewId, item_id: &str) -> Result<()> {
        let position = self.unsent_position(view, item_id)?;
        let is_upload = self.outbox[&position]
            .outgoing()
            .and_then(upload_of)
            .is_some();
        // An upload can be cancelled, but a send in flight may already be stored.
        if self.is_in_flight(position) && !is_upload {
            let message = "the message is being sent; delete it once it is sent";
            return Err(Error::new("ALREADY_SENDING", message));
        }
        self.remove_entry(position)
    }

    /// Returns the outbox position of a timeline's unsent item.
    fn unsent_position(&mut self, view: ViewId, item_id: &str) -> Result<u64> {
        let (id, _) = self.timeline(view)?;
        self.position_of(&id, item_id).ok_or_else(|| {
            let message = format!("{id} has no unsent item {item_id}; it is sent or discarded");
            Error::new(Error::ITEM_NOT_FOUND, message)
        })
    }

    fn add_entry(&mut self, id: &str, action: Action) -> Result<()> {
        self.check_not_closed()?;
        let limit = self.limits.outbox_entries_max;
        // A conversation has at most two read positions and two drafts: one in flight, and one that
        // waits. So these are not counted.
        let counted = self
            .outbox
            .values()
            .filter(|other| !change::is_state(&other.entry.action));
        if !change::is_state(&action) && counted.count() >= limit as usize {
            let message = format!("the outbox has {limit} entries; connect, or discard some");
            return Err(Error::new(Error::OUTBOX_FULL, message));
        }

        let entry = OutboxEntry {
            conversation: id.to_owned(),
            written_at_ms: self.clock.now.unix_ms,
            replaces_draft_at_ms: match action {
                Action::Draft { .. } => self.replaced_draft_ms(id)?,
                _ => None,
            },
            action,
        };
        let position = self.store.save_entry(None, &entry)?;
        self.outbox.insert(position, Pending::new(entry.clone()));
        self.entry_changed(&entry)
    }

    pub(super) fn remove_entry(&mut self, position: u64) -> Result<()> {
        let Some(pending) = self.outbox.remove(&position) else {
            return Ok(());
        };
        self.store.delete_entry(position)?;
        self.cancel(|purpose| matches!(purpose, Purpose::Outbox(other) if *other == position));
        for (name, media) in pending.outgoing().into_iter().flat_map(files_of) {
            let name = name.clone();
            let url = (!media.url.is_empty()).then(|| media.url.clone());
            self.effects.push(Effect::ReleaseFile { name, url });
        }
        self.entry_changed(&pending.entry)
    }

    /// Changes a message in the outbox, and stores it.
    pub(super) fn update_outgoing(
        &mut self,
        position: u64,
        update: impl FnOnce(&mut Outgoing),
    ) -> Result<()> {
        if let Some(Pending { entry, .. }) = self.outbox.get_mut(&position)
            && let Action::Send(outgoing) = &mut entry.action
        {
            update(outgoing);
            name_previews(outgoing);
            self.store.save_entry(Some(position), entry)?;
            let id = entry.conversation.clone();
            self.touch(&id);
        }
        Ok(())
    }

    /// Refreshes the views of an added or removed entry. A read position also changes the unread total.
    fn entry_changed(&mut self, entry: &OutboxEntry) -> Result<()> {
        self.touch(&entry.conversation);
        self.lists
            .values_mut()
            .for_each(|list| list.touch(&entry.conversation));
        // Saving the unchanged row computes its share of the unread total again, with the outbox
        // applied.
        if change::is_state(&entry.action)
            && let Some(row) = self.store.row(&entry.conversation)?
        {
            self.save_row(row)?;
        }
        Ok(())
    }

    /// Runs after a restore of the cluster. Removes the entries that name a message, because its
    /// `seq` may mean another one now.
    /// For the same reason an unsent reply becomes an ordinary message, and one in a thread is
    /// rejected.
    pub(super) fn drop_entries_with_positions(&mut self) -> Result<()> {
        for position in self.outbox.keys().copied().collect::<Vec<_>>() {
            match self.outbox[&position].entry.action {
                Action::Send(_) => {
                    self.outbox
                        .entry(position)
                        .and_modify(|pending| pending.searched_seq = None);
                    self.update_outgoing(position, |outgoing| {
                        outgoing.after_seq = 0;
                        if ids::is_thread(&outgoing.request.conversation_id) {
                            let message = "the cluster was restored, so the thread may have \
                                           another root now; check it, and retry";
                            outgoing.rejection = Some(Error::new("HISTORY_CHANGED", message));
                        }
                        if let Some(content) = &mut outgoing.request.content {
                            content.reply_to_seq = 0;
                        }
                    })?;
                }
                Action::Draft { .. } => {}
                _ => self.remove_entry(position)?,
            }
        }
        Ok(())
    }

    /// Returns the names of the files that the outbox needs.
    pub(crate) fn outbox_files(&self) -> Vec<String> {
        self.outbox
            .values()
            .filter_map(Pending::outgoing)
            .flat_map(files_of)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the copy of an uploaded file whose message is not sent yet.
    pub(crate) fn outbox_copy(&self, url: &str) -> Option<PathBuf> {
        let messages = self.outbox.values().filter_map(Pending::outgoing);
        let (name, _) = messages
            .flat_map(files_of)
            .find(|(_, media)| media.url == url)?;
        Some(self.outbox_directory.join(name))
    }

    pub(super) fn entries_of<'a>(
        &'a self,
        id: &'a str,
    ) -> impl Iterator<Item = (u64, &'a Pending)> {
        let entries = self
            .outbox
            .iter()
            .map(|(position, pending)| (*position, pending));
        entries.filter(move |(_, pending)| pending.entry.conversation == id)
    }

    /// Returns the outbox position of the message with this item id.
    pub(super) fn position_of(&self, id: &str, item_id: &str) -> Option<u64> {
        let is_item = |outgoing: &Outgoing| outgoing.request.client_message_id == item_id;
        let found = self
            .entries_of(id)
            .find(|(_, pending)| pending.outgoing().is_some_and(is_item));
        found.map(|(position, _)| position)
    }

    pub(super) fn is_in_flight(&self, position: u64) -> bool {
        self.is_waiting_for(
            |purpose| matches!(purpose, Purpose::Outbox(other) if *other == position),
        )
    }

    /// The store generates the device's id with 32 hexadecimal digits, so it is long enough.
    fn id_prefix(&self) -> &str {
        &self.account.device[..ID_PREFIX_LENGTH]
    }

    /// Returns the item id of a message that this device has written. The ids of other messages may
    /// repeat, so their items are named by position.
    pub(super) fn item_id_of<'a>(&self, message: &'a v1::Message) -> Option<&'a str> {
        let id = message.client_message_id.as_str();
        (message.sender_id == self.user && id.starts_with(self.id_prefix())).then_some(id)
    }

    /// Builds the message of an outbox entry. `seq` is 0 while the cluster has not stored it.
    pub(super) fn message_of(&self, outgoing: &Outgoing, seq: u64, sent_at_ms: i64) -> v1::Message {
        let request = outgoing.request.clone();
        // A message starts to expire only once it is sent.
        let expiry = request
            .expiry
            .filter(|expiry| seq > 0 && !expiry.starts_on_read);
        v1::Message {
            conversation_id: request.conversation_id,
            seq,
            sender_id: self.user.clone(),
            client_message_id: request.client_message_id,
            sent_at_ms,
            expires_at_ms: expiry.map_or(0, |expiry| {
                sent_at_ms + i64::from(expiry.after_seconds) * 1_000
            }),
            body: request.content.map(v1::message::Body::Content),
            ..Default::default()
        }
    }

    pub(super) fn delivery_of(
        &self,
        position: u64,
        pending: &Pending,
        outgoing: &Outgoing,
    ) -> Delivery {
        match (&outgoing.rejection, upload_of(outgoing)) {
            (Some(error), _) => Delivery::Rejected {
                error: error.clone(),
            },
            (None, Some(_)) => {
                let (mut uploaded_bytes, mut total_bytes) = (pending.uploaded_bytes, 0);
                for (_, media) in files_of(outgoing) {
                    total_bytes += media.size_bytes;
                    if !media.url.is_empty() {
                        uploaded_bytes += media.size_bytes;
                    }
                }
                Delivery::Preparing {
                    uploaded_bytes,
                    total_bytes,
                }
            }
            // It stays `Queued` during its retries, so that the item does not flicker.
            (None, None) if pending.retry.has_failed() => Delivery::Queued,
            (None, None) if self.is_connected() && self.is_in_flight(position) => Delivery::Sending,
            (None, None) => Delivery::Queued,
        }
    }

    /// Applies the user's unsent changes to a row.
    pub(super) fn with_outbox(&self, mut row: StoredRow) -> StoredRow {
        let id = row.summary.conversation_id.clone();
        for (_, pending) in self.entries_of(&id) {
            change::apply_to_row(&pending.entry, &mut row);
            if let Some(last) = &mut row.summary.last_message {
                change::apply_to_message(&pending.entry, &self.user, last);
            }
        }
        row
    }

    /// Returns the user's state of a conversation, also if it has no row yet.
    pub(super) fn own_state(&self, id: &str) -> Result<v1::ConversationState> {
        // The 0 says that the empty row has the effects of no inbox entry.
        let row = self.store.row(id)?.unwrap_or_else(|| {
            let conversation_id = id.to_owned();
            StoredRow::new(
                v1::ConversationSummary {
                    conversation_id,
                    ..Default::default()
                },
                0,
            )
        });
        Ok(self.with_outbox(row).state)
    }
}
