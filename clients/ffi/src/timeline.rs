//! The handle of a timeline. `carillon_sdk::Timeline` documents the calls.
//!
//! A timeline is the live view of one conversation. UniFFI generates the bindings for Kotlin, Swift
//! and Python from this handle. The methods only convert arguments and errors.
//!
//! `seq` is the position of a sent message, and `item_id` also names an unsent one. Sends return
//! that id. `close_view` avoids the name `close`, with which the generated Kotlin frees a handle.
//!
//! The interface has signed integers, so `unsigned` rejects a negative `seq`. Exported methods get
//! only `&self`, so [`EventsHandle`] needs a mutex around its reader.

use carillon_sdk as sdk;
use tokio::sync::Mutex;

use crate::error::{HandleError, Result};
use crate::input::{self, NewFile, NewMessage, unsigned};
use crate::model::TimelineItem;
use crate::updates::TimelineUpdates;

#[derive(uniffi::Object)]
pub struct TimelineHandle(pub(crate) sdk::Timeline);

#[uniffi::export]
impl TimelineHandle {
    pub fn id(&self) -> String {
        self.0.id().to_owned()
    }

    pub fn updates(&self) -> TimelineUpdates {
        TimelineUpdates(self.0.updates().into())
    }

    pub async fn load_older(&self) -> Result<()> {
        Ok(self.0.load_older().await?)
    }

    pub async fn load_newer(&self) -> Result<()> {
        Ok(self.0.load_newer().await?)
    }

    pub async fn jump_to(&self, seq: i64) -> Result<()> {
        Ok(self.0.jump_to(unsigned("seq", seq)?).await?)
    }

    pub async fn jump_to_newest(&self) -> Result<()> {
        Ok(self.0.jump_to_newest().await?)
    }

    pub async fn send(&self, message: NewMessage) -> Result<String> {
        Ok(self.0.send(sdk::NewMessage::try_from(message)?).await?)
    }

    pub async fn send_image(&self, file: NewFile, caption: NewMessage) -> Result<String> {
        let caption = sdk::NewMessage::try_from(caption)?;
        Ok(self.0.send_image(file.into(), caption).await?)
    }

    pub async fn send_file(&self, file: NewFile, caption: NewMessage) -> Result<String> {
        let caption = sdk::NewMessage::try_from(caption)?;
        Ok(self.0.send_file(file.into(), caption).await?)
    }

    pub async fn send_files(
        &self,
        files: Vec<NewFile>,
        caption: NewMessage,
        as_files: bool,
    ) -> Result<String> {
        let files = files.into_iter().map(sdk::NewFile::from).collect();
        let caption = sdk::NewMessage::try_from(caption)?;
        Ok(self.0.send_files(files, caption, as_files).await?)
    }

    pub async fn forward_messages(
        &self,
        items: Vec<TimelineItem>,
        comment: NewMessage,
    ) -> Result<String> {
        let messages = items.iter().map(TimelineItem::to_message).collect();
        let comment = sdk::NewMessage::try_from(comment)?;
        Ok(self.0.forward_messages(messages, comment).await?)
    }

    pub async fn send_event(&self, kind: String, data_json: String) -> Result<bool> {
        let data: serde_json::Value = serde_json::from_str(&data_json)
            .map_err(|error| HandleError::invalid(format!("the data is not JSON: {error}")))?;
        Ok(self.0.send_event(&kind, &data).await?)
    }

    pub async fn events(&self) -> Result<EventsHandle> {
        Ok(EventsHandle(Mutex::new(self.0.events().await?)))
    }

    pub async fn edit(&self, seq: i64, text: String) -> Result<()> {
        Ok(self.0.edit(unsigned("seq", seq)?, &text).await?)
    }

    pub async fn edit_content(&self, seq: i64, content_json: String) -> Result<()> {
        let content = input::content(&content_json)?;
        Ok(self.0.edit_content(unsigned("seq", seq)?, content).await?)
    }

    pub async fn delete(&self, seq: i64) -> Result<()> {
        Ok(self.0.delete(unsigned("seq", seq)?).await?)
    }

    pub async fn react(&self, seq: i64, reaction: String) -> Result<()> {
        Ok(self.0.react(unsigned("seq", seq)?, &reaction).await?)
    }

    pub async fn unreact(&self, seq: i64, reaction: String) -> Result<()> {
        Ok(self.0.unreact(unsigned("seq", seq)?, &reaction).await?)
    }

    pub async fn mark_read(&self) -> Result<()> {
        Ok(self.0.mark_read().await?)
    }

    pub async fn set_draft(&self, text: String) -> Result<()> {
        Ok(self.0.set_draft(&text).await?)
    }

    pub async fn set_typing(&self, is_typing: bool) -> Result<()> {
        Ok(self.0.set_typing(is_typing).await?)
    }

    pub async fn stop(&self, item_id: String) -> Result<()> {
        Ok(self.0.stop(&item_id).await?)
    }

    pub async fn retry(&self, item_id: String) -> Result<()> {
        Ok(self.0.retry(&item_id).await?)
    }

    pub async fn discard(&self, item_id: String) -> Result<()> {
        Ok(self.0.discard(&item_id).await?)
    }

    pub fn close_view(&self) {
        self.0.close();
    }
}

/// An ephemeral event that the application defines.
#[derive(uniffi::Record)]
pub struct ChatEvent {
    /// The id of the user who has sent it.
    pub sender: String,
    pub kind: String,
    /// Any JSON value. The sender chose it, so check it.
    pub data_json: String,
}

#[derive(uniffi::Object)]
pub struct EventsHandle(Mutex<sdk::Events>);

#[uniffi::export]
impl EventsHandle {
    /// Returns nothing once the timeline is closed.
    pub async fn next_event(&self) -> Option<ChatEvent> {
        let event = self.0.lock().await.next().await?;
        Some(ChatEvent {
            sender: event.sender,
            kind: event.kind,
            data_json: event.data.to_string(),
        })
    }
}
