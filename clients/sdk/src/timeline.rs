//! The handle of a timeline.
//!
//! The state is in the engine, on the chat's thread. The handle reads the last published snapshot,
//! and sends all else there as commands. An item is one line of the timeline. The outbox is the
//! stored queue of writes that the cluster has not confirmed. The window is the part of the
//! conversation that is loaded. A partial item is a message that its sender, such as a bot, is
//! still writing.

use std::sync::Arc;

use carillon_proto::limits::ATTACHMENTS_MAX;
use carillon_proto::v1;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::engine::Scroll;
use crate::error::{Error, Result};
use crate::files::FileKind;
use crate::model::{ChatEvent, NewFile, NewMessage, TimelineItem, TimelineState};
use crate::store::Action;
use crate::updates::Updates;
use crate::worker::{View, Worker};

/// A live window of a conversation, oldest item first. Cheap to clone. It closes when the last
/// clone is dropped.
///
/// The 10 most recently opened conversations are watched: only they get reactions and typing live.
///
/// Calls that write return when the outbox has the entry, and the window shows it. They fail with
/// `OUTBOX_FULL` at the limit. Calls that move the window return when it has moved. Without a
/// connection they return at once, and the window moves later.
#[derive(Debug, Clone)]
pub struct Timeline {
    conversation: Arc<str>,
    view: Arc<View<TimelineItem, TimelineState>>,
}

impl Timeline {
    pub(crate) async fn open(worker: &Worker, id: String, around: Option<u64>) -> Result<Self> {
        let conversation = id.as_str().into();
        let view = worker.open(move |engine, view| engine.open_timeline(view, id, around));
        let view = view.await?;
        Ok(Self { conversation, view })
    }

    /// Returns the full id of the conversation.
    pub fn id(&self) -> &str {
        &self.conversation
    }

    /// Returns the present items. Unsent ones follow the sent ones, and partial ones are last.
    pub fn items(&self) -> Vec<Arc<TimelineItem>> {
        self.view.snapshot().values.clone()
    }

    /// Returns the present state besides the items.
    pub fn state(&self) -> TimelineState {
        self.view.snapshot().state.clone()
    }

    /// Returns the present content and its changes.
    pub fn updates(&self) -> Updates<TimelineItem, TimelineState> {
        self.view.updates()
    }

    /// Adds 50 older items.
    pub async fn load_older(&self) -> Result<()> {
        self.scroll(Scroll::Older).await
    }

    /// Adds 50 newer items.
    pub async fn load_newer(&self) -> Result<()> {
        self.scroll(Scroll::Newer).await
    }

    /// Moves the window to the messages around `seq`.
    pub async fn jump_to(&self, seq: u64) -> Result<()> {
        self.scroll(Scroll::Around(seq)).await
    }

    /// Moves the window to the newest messages.
    pub async fn jump_to_newest(&self) -> Result<()> {
        self.scroll(Scroll::Newest).await
    }

    /// Sends a message, and returns the id of its item. A window with `has_newer` moves to the
    /// newest messages.
    ///
    /// # Errors
    /// `INVALID_CONTENT` if the message is empty, `TOO_LARGE` above 65,536 bytes.
    pub async fn send(&self, message: impl Into<NewMessage>) -> Result<String> {
        let message = message.into();
        let send = self
            .view
            .run(|engine, id| engine.send(id, message, Vec::new()));
        send.await
    }

    /// Like [`Timeline::send`], with a picture as the first attachment. The SDK reads its width and
    /// height, removes its metadata except the orientation, and uploads it. The caption may be empty.
    /// The SDK adds a thumbnail, and a small version for [`preview_of`](crate::preview_of).
    ///
    /// # Errors
    /// `FILE_FAILED` if the file cannot be copied, `UNSUPPORTED_PICTURE` unless it is a JPEG, PNG,
    /// WebP, GIF or BMP picture.
    pub async fn send_image(
        &self,
        file: NewFile,
        caption: impl Into<NewMessage>,
    ) -> Result<String> {
        self.upload(vec![file], Some(FileKind::Image), caption.into())
            .await
    }

    /// Like [`Timeline::send_image`], for any file, which stays unchanged.
    pub async fn send_file(&self, file: NewFile, caption: impl Into<NewMessage>) -> Result<String> {
        self.send_files(vec![file], caption, true).await
    }

    /// Like [`Timeline::send_image`], with up to 30 files. Each becomes a picture, a video, a sound or
    /// a plain file, by its type. With `as_files`, all are plain files, and stay unchanged.
    pub async fn send_files(
        &self,
        files: Vec<NewFile>,
        caption: impl Into<NewMessage>,
        as_files: bool,
    ) -> Result<String> {
        let kind = as_files.then_some(FileKind::File);
        self.upload(files, kind, caption.into()).await
    }

    /// Sends an event to the other users who watch the conversation. The cluster does not store it,
    /// and passes at most 5 a second. Returns false without a connection.
    ///
    /// # Errors
    /// `TOO_LARGE` above 64 bytes of `kind`, or about 1,000 bytes with the data.
    pub async fn send_event(&self, kind: &str, data: &serde_json::Value) -> Result<bool> {
        let custom = v1::Custom {
            r#type: kind.to_owned(),
            data: data.to_string().into(),
        };
        self.view
            .run(|engine, id| engine.send_event(id, custom))
            .await
    }

    /// Returns the events that other users send from now on.
    pub async fn events(&self) -> Result<Events> {
        self.view
            .run(|engine, id| engine.events(id))
            .await
            .map(Events)
    }

    /// Replaces the text of a message. Its attachments and mentions stay, its styles do not.
    ///
    /// # Errors
    /// `MESSAGE_NOT_FOUND` if the store has no content at `seq`.
    pub async fn edit(&self, seq: u64, text: &str) -> Result<()> {
        let text = text.to_owned();
        let edit = (self.view).run(move |engine, id| engine.edit_text(id, seq, text));
        edit.await
    }

    /// Replaces the whole content of a message.
    pub async fn edit_content(&self, seq: u64, content: v1::Content) -> Result<()> {
        self.change(Action::Edit { seq, content }).await
    }

    /// Deletes a message for all members.
    pub async fn delete(&self, seq: u64) -> Result<()> {
        self.change(Action::Delete { seq }).await
    }

    /// Adds a reaction of the user to a message.
    pub async fn react(&self, seq: u64, reaction: &str) -> Result<()> {
        let reaction = reaction.to_owned();
        self.change(Action::React { seq, reaction }).await
    }

    /// Deletes a reaction of the user.
    pub async fn unreact(&self, seq: u64, reaction: &str) -> Result<()> {
        let reaction = reaction.to_owned();
        self.change(Action::Unreact { seq, reaction }).await
    }

    /// Marks the conversation as read through the newest item of the window.
    pub async fn mark_read(&self) -> Result<()> {
        self.view.run(|engine, id| engine.mark_read(id)).await
    }

    /// Stores the draft for all devices. An empty text deletes it. A draft above 4,096 bytes, or one
    /// that the cluster rejects, stays on this device.
    ///
    /// It never replaces a draft of another device that this one has not shown. Each device then keeps
    /// its own text.
    pub async fn set_draft(&self, text: &str) -> Result<()> {
        let text = text.to_owned();
        self.change(Action::Draft { text }).await
    }

    /// Tells the other watchers that the user types, or has stopped. Call it for each key: the SDK
    /// sends at most one event each 3 s, and none without a connection.
    pub async fn set_typing(&self, is_typing: bool) -> Result<()> {
        let set = (self.view).run(move |engine, id| engine.set_typing(id, is_typing));
        set.await
    }

    /// Asks the sender of a partial item to stop writing. Does nothing for other items.
    pub async fn stop(&self, item_id: &str) -> Result<()> {
        let item = item_id.to_owned();
        let stop = (self.view).run(move |engine, id| engine.stop_partial(id, &item));
        stop.await
    }

    /// Sends a rejected item again.
    ///
    /// # Errors
    /// `ITEM_NOT_FOUND` if the item is not in the outbox.
    pub async fn retry(&self, item_id: &str) -> Result<()> {
        let item = item_id.to_owned();
        (self.view.run(move |engine, id| engine.retry(id, &item))).await
    }

    /// Removes an unsent item. If an earlier attempt has reached the cluster, it appears again.
    ///
    /// # Errors
    /// `ITEM_NOT_FOUND` if the item is not in the outbox, `ALREADY_SENDING` during an attempt.
    pub async fn discard(&self, item_id: &str) -> Result<()> {
        let item = item_id.to_owned();
        (self.view.run(move |engine, id| engine.discard(id, &item))).await
    }

    /// Closes the timeline for all clones, which ends its updates. The outbox continues.
    pub fn close(&self) {
        self.view.close();
    }

    async fn change(&self, action: Action) -> Result<()> {
        self.view.run(|engine, id| engine.change(id, action)).await
    }

    async fn scroll(&self, scroll: Scroll) -> Result<()> {
        let moved = self.view.run(move |engine, id| engine.scroll(id, scroll));
        // The engine answers with a receiver, which completes when the window has moved. Its sender
        // is dropped if the timeline closes meanwhile.
        moved.await?.await.unwrap_or(Ok(()))
    }

    /// Without `kind`, the type of each file selects it.
    async fn upload(
        &self,
        files: Vec<NewFile>,
        kind: Option<FileKind>,
        message: NewMessage,
    ) -> Result<String> {
        let count = files.len() + message.content.attachments.len();
        if count > ATTACHMENTS_MAX as usize {
            let message =
                format!("the message has {count} attachments; send at most {ATTACHMENTS_MAX}");
            return Err(Error::new("TOO_LARGE", message));
        }
        // The files are copied outside the engine's thread. After an error, dropping a copy deletes
        // it.
        let mut copies = Vec::new();
        for file in files {
            let kind = kind.unwrap_or_else(|| FileKind::of(&file.mime_type));
            copies.push(self.view.worker().copy_file(file, kind).await?);
        }
        let send = (self.view).run(|engine, id| engine.send(id, message, copies));
        send.await
    }
}

/// The events of a timeline. A reader that is 256 events behind loses the oldest.
#[derive(Debug)]
pub struct Events(broadcast::Receiver<ChatEvent>);

impl Events {
    /// Waits for the next event. Returns `None` once the timeline is closed.
    pub async fn next(&mut self) -> Option<ChatEvent> {
        loop {
            match self.0.recv().await {
                Err(RecvError::Lagged(_)) => {}
                result => return result.ok(),
            }
        }
    }
}
