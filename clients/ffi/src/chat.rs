//! The handle of a chat. `carillon_sdk::Chat` documents the calls.
//!
//! UniFFI generates the bindings for Kotlin, Swift and Python from this handle, and each SDK wraps
//! them in its own `Chat`. A chat is one user on one device, with its store and its connection. The
//! methods only convert arguments, results and errors.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use carillon_sdk as sdk;

use crate::error::{HandleError, Result};
use crate::feed::FeedHandle;
use crate::incoming::IncomingHandle;
use crate::input::{ChatOptions, unsigned};
use crate::list::ListHandle;
use crate::messenger::Messenger;
use crate::model::{SearchPage, Unsent};
use crate::push::PushStatus;
use crate::report::NewReport;
use crate::runtime::RUNTIME;
use crate::timeline::TimelineHandle;
use crate::token::{self, TokenRequests};
use crate::updates::{PresenceHandle, StatusUpdates};

#[derive(uniffi::Object)]
pub struct ChatHandle {
    chat: sdk::Chat,
    token_requests: Arc<TokenRequests>,
}

#[uniffi::export]
impl ChatHandle {
    /// Opens the store, and blocks for that time. Needs no network.
    #[uniffi::constructor]
    pub fn new(options: ChatOptions) -> Result<Self> {
        let runtime = RUNTIME.as_ref().map_err(|error| {
            let message = format!("cannot start the thread for the network: {error}");
            HandleError::new(sdk::Error::UNAVAILABLE, message)
        })?;
        // The library never calls into the app. The SDK awaits `token_requests` and answers each.
        // Without a token, as in development mode, the source is dropped.
        let (source, requests) = token::source();
        let options = sdk::Options {
            token: options.has_token.then_some(source),
            ..options.try_into()?
        };
        Ok(Self {
            // The chat starts its network tasks on this runtime. So the other methods work on the
            // executor of any language.
            chat: runtime.block_on(sdk::Chat::open(options))?,
            token_requests: Arc::new(requests),
        })
    }

    pub fn token_requests(&self) -> Arc<TokenRequests> {
        self.token_requests.clone()
    }

    pub fn user(&self) -> String {
        self.chat.user().to_owned()
    }

    pub fn device(&self) -> String {
        self.chat.device().to_owned()
    }

    pub fn status_updates(&self) -> StatusUpdates {
        StatusUpdates(self.chat.status_updates().into())
    }

    pub async fn conversations(&self, archived: bool) -> Result<ListHandle> {
        Ok(ListHandle(if archived {
            self.chat.archived_conversations().await?
        } else {
            self.chat.conversations().await?
        }))
    }

    pub async fn timeline(&self, id: String, around: Option<i64>) -> Result<TimelineHandle> {
        Ok(TimelineHandle(match around {
            Some(seq) => {
                let seq = unsigned("around", seq)?;
                self.chat.timeline_around(&id, seq).await?
            }
            None => self.chat.timeline(&id).await?,
        }))
    }

    pub async fn feed(&self) -> Result<FeedHandle> {
        Ok(FeedHandle(self.chat.feed().await?))
    }

    pub async fn presence(&self, users: Vec<String>) -> Result<PresenceHandle> {
        Ok(self.chat.presence(users).await?.into())
    }

    pub async fn search(&self, query: String, page_token: String) -> Result<SearchPage> {
        Ok(self.chat.search(&query, &page_token).await?.into())
    }

    pub async fn search_posts(&self, query: String, page_token: String) -> Result<SearchPage> {
        Ok(self.chat.search_posts(&query, &page_token).await?.into())
    }

    pub async fn download(&self, url: String) -> Result<String> {
        Ok(self.chat.download(&url).await?.display().to_string())
    }

    pub async fn save_file(&self, url: String, name: String, directory: String) -> Result<String> {
        let saved = self
            .chat
            .save_file(&url, &name, Path::new(&directory))
            .await?;
        Ok(saved.display().to_string())
    }

    pub async fn report(&self, report: NewReport) -> Result<()> {
        let report = sdk::NewReport::try_from(report)?;
        Ok(self.chat.report(report).await?)
    }

    pub async fn call(&self, method: String, request_json: String) -> Result<String> {
        Ok(self.chat.call_json(&method, &request_json).await?)
    }

    pub fn messenger(&self) -> Messenger {
        Messenger(self.chat.clone())
    }

    pub fn incoming(&self) -> IncomingHandle {
        self.chat.incoming().into()
    }

    pub async fn unsent(&self) -> Result<Unsent> {
        Ok(self.chat.unsent().await?.into())
    }

    /// A time that is too long for a timer, such as infinity, is no limit.
    pub async fn flush(&self, timeout_s: f64) -> Result<Unsent> {
        let timeout = Duration::try_from_secs_f64(timeout_s.max(0.0)).unwrap_or(Duration::MAX);
        Ok(self.chat.flush(timeout).await?.into())
    }

    pub async fn set_push_target(&self, target: sdk::PushTarget) -> Result<()> {
        Ok(self.chat.set_push_target(target).await?)
    }

    pub async fn delete_push_target(&self) -> Result<()> {
        Ok(self.chat.delete_push_target().await?)
    }

    pub fn push_status(&self) -> PushStatus {
        self.chat.push_status().into()
    }

    pub fn set_active(&self, is_active: bool) {
        self.chat.set_active(is_active);
    }

    pub async fn sign_out(&self) -> Result<bool> {
        Ok(self.chat.sign_out().await?)
    }

    pub async fn suspend_chat(&self) -> Result<()> {
        Ok(self.chat.suspend().await?)
    }

    pub async fn resume_chat(&self) -> Result<()> {
        Ok(self.chat.resume().await?)
    }

    /// Not `close`: the generated Kotlin has a method of that name, which frees the handle.
    pub async fn close_chat(&self) -> Unsent {
        self.chat.close().await.into()
    }
}
