//! The handle of a feed. `carillon_sdk::Feed` documents the calls.
//!
//! A feed is a live window of the posts of the user and of followed users. UniFFI generates the
//! bindings for Kotlin, Swift and Python from this handle. The methods only convert arguments and
//! errors. `close_view` avoids the name `close`, with which the generated Kotlin frees a handle.

use carillon_sdk as sdk;

use crate::error::Result;
use crate::input::{NewMessage, unsigned};
use crate::updates::FeedUpdates;

#[derive(uniffi::Object)]
pub struct FeedHandle(pub(crate) sdk::Feed);

#[uniffi::export]
impl FeedHandle {
    pub fn updates(&self) -> FeedUpdates {
        FeedUpdates(self.0.updates().into())
    }

    pub async fn load_older(&self) -> Result<()> {
        Ok(self.0.load_older().await?)
    }

    pub async fn jump_to_newest(&self) -> Result<()> {
        Ok(self.0.jump_to_newest().await?)
    }

    pub async fn reload(&self) -> Result<()> {
        Ok(self.0.reload().await?)
    }

    pub async fn post(&self, message: NewMessage) -> Result<String> {
        Ok(self.0.post(sdk::NewMessage::try_from(message)?).await?)
    }

    pub async fn repost(&self, conversation_id: String, seq: i64, text: String) -> Result<String> {
        let seq = unsigned("seq", seq)?;
        Ok(self.0.repost(&conversation_id, seq, &text).await?)
    }

    pub async fn follow(&self, user: String) -> Result<bool> {
        Ok(self.0.follow(&user).await?)
    }

    pub async fn unfollow(&self, user: String) -> Result<()> {
        Ok(self.0.unfollow(&user).await?)
    }

    pub fn close_view(&self) {
        self.0.close();
    }
}
