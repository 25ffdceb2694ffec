//! The handle of a chat.

use std::path::PathBuf;

use carillon_client::{ChatRequest, ConversationId};
use carillon_proto::{json, v1};

use crate::error::{Error, Result};
use crate::list::{ConversationList, PresenceList};
use crate::model::{Status, Unsent};
use crate::options::Options;
use crate::timeline::Timeline;
use crate::updates::{StatusUpdates, Updates};
use crate::worker::Worker;

/// One user's chat on one device. Cheap to clone. It closes when the last clone and the last view
/// are dropped.
#[derive(Debug, Clone)]
pub struct Chat {
    worker: Worker,
}

impl Chat {
    /// Opens the store, and starts to connect in the background. Needs no network. Must be called
    /// within a tokio runtime, which must live as long as the chat.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for invalid options or the directory of another user, `STORE_LOCKED`,
    /// `STORE_FAILED`.
    pub async fn open(options: Options) -> Result<Self> {
        let worker = Worker::start(options).await?;
        Ok(Self { worker })
    }

    /// Returns the user's id.
    pub fn user(&self) -> &str {
        self.worker.user()
    }

    /// Returns the device's id: that of the options, else one that is generated once and stored.
    pub fn device(&self) -> &str {
        self.worker.device()
    }

    /// Returns the endpoint of the present or the last stream, as the options have it. Empty before
    /// the first one.
    pub fn endpoint(&self) -> String {
        self.worker.endpoint()
    }

    /// Returns the present status.
    pub fn status(&self) -> Status {
        self.worker.status().borrow().clone()
    }

    /// Returns the present status and its changes.
    pub fn status_updates(&self) -> StatusUpdates {
        StatusUpdates::new(self.worker.status().clone())
    }

    /// Opens the list of the conversations that are not archived. It has its first rows from the
    /// store when the call returns.
    pub async fn conversations(&self) -> Result<ConversationList> {
        ConversationList::open(&self.worker, false).await
    }

    /// Opens the list of the archived conversations.
    pub async fn archived_conversations(&self) -> Result<ConversationList> {
        ConversationList::open(&self.worker, true).await
    }

    /// Returns the broadcasts to the user that have messages, sorted by id, and their changes. The
    /// list has a broadcast only after the user has read it. They are not stored.
    pub async fn broadcasts(&self) -> Result<Updates<v1::TimelineHead, ()>> {
        self.worker.run(|engine| Ok(engine.broadcasts())).await
    }

    /// Counts what the outbox has in all conversations, for example before the app signs out.
    pub async fn unsent(&self) -> Result<Unsent> {
        self.worker.run(|engine| engine.unsent()).await
    }

    /// Opens a conversation at its newest messages. It has those of the store when the call
    /// returns. `@bob` is the direct conversation with bob.
    ///
    /// # Errors
    /// `INVALID_ID`.
    pub async fn timeline(&self, conversation: &str) -> Result<Timeline> {
        Timeline::open(&self.worker, self.full_id(conversation), None).await
    }

    /// Like [`Chat::timeline`], at the messages around `seq`.
    pub async fn timeline_around(&self, conversation: &str, seq: u64) -> Result<Timeline> {
        Timeline::open(&self.worker, self.full_id(conversation), Some(seq)).await
    }

    /// Opens a view of who is online.
    ///
    /// # Errors
    /// `INVALID_ID`; `TOO_LARGE` if all such views together have over 200 users.
    pub async fn presence(&self, users: Vec<String>) -> Result<PresenceList> {
        PresenceList::open(&self.worker, users).await
    }

    /// Searches the messages of all conversations in the cluster, newest first. `page_token` is
    /// empty for the first page. [`Chat::call`] takes a [`v1::SearchRequest`] with more options.
    pub async fn search(&self, query: &str, page_token: &str) -> Result<v1::SearchResponse> {
        self.call(v1::SearchRequest {
            query: query.to_owned(),
            page_token: page_token.to_owned(),
            ..Default::default()
        })
        .await
    }

    /// Returns the path of a file with an address `media:…`. Downloads it unless the file cache has
    /// it. The cache may delete the file later, so open or copy it at once.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for another address, `MEDIA_NOT_FOUND`, `UNAVAILABLE`, `FILE_FAILED`.
    pub async fn download(&self, url: &str) -> Result<PathBuf> {
        self.worker.download(url).await
    }

    /// Makes any unary call of the contract, such as a [`v1::CreateConversationRequest`]. It does
    /// not use the outbox. Views show its effects when the cluster reports them.
    ///
    /// # Errors
    /// The cluster's reason, or `UNAVAILABLE` after retries for 10 s.
    pub async fn call<R: ChatRequest>(&self, request: R) -> Result<R::Response> {
        self.worker.call(request).await
    }

    /// Like [`Chat::call`], with a method's name such as `CreateConversation`, and the request and
    /// the response in the JSON of the web port.
    pub async fn call_json(&self, method: &str, request: &str) -> Result<String> {
        let invalid =
            |error| Error::invalid(format!("the request of {method} is invalid: {error}"));
        let request = serde_json::from_str(request).map_err(invalid)?;
        macro_rules! dispatch {
            (unary { $($name:ident($request:ty) -> $response:ty;)* } server_streaming {}) => {$(
                if <$request as prost::Name>::NAME.strip_suffix("Request") == Some(method) {
                    let request: $request = json::from_value(request).map_err(invalid)?;
                    let response = Box::pin(self.call(request)).await?;
                    return Ok(json::to_value(&response).to_string());
                }
            )*};
        }
        carillon_proto::chat_methods!(dispatch);
        let message = format!("carillon.v1.Chat has no unary method {method:?}");
        Err(Error::invalid(message))
    }

    /// Disconnects, and releases the database and all locks. Call it when the app goes to the
    /// background. Views keep their content. A call that needs the store opens it for that call.
    pub async fn suspend(&self) -> Result<()> {
        self.worker.run(|engine| engine.suspend()).await
    }

    /// Connects again after [`Chat::suspend`]. While the chat is offline, retries at once.
    ///
    /// # Errors
    /// `STORE_LOCKED` if another chat has opened the directory meanwhile.
    pub async fn resume(&self) -> Result<()> {
        self.worker.run(|engine| engine.resume()).await
    }

    /// Disconnects, closes all views, and releases the directory. Unsent messages stay in the
    /// outbox.
    pub async fn close(&self) {
        self.worker.close().await;
    }

    fn full_id(&self, conversation: &str) -> String {
        ConversationId::named(self.user(), conversation).into()
    }
}
