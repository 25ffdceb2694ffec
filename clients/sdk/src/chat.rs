//! The handle of a chat.
//!
//! [`Chat`] is the entry point of the SDK, and has no logic of its own. `worker.run` executes a
//! command on the thread that owns the store, the local database. `worker.call` goes straight to
//! the cluster. The outbox is the stored queue of the user's writes that the cluster has not
//! confirmed. A *view* is a live list, such as a timeline. The *contract* is the cluster's protobuf
//! API, `v1`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use carillon_client::{ChatRequest, ConversationId};
use carillon_proto::{json, v1};
use tokio::sync::Mutex;

use crate::error::{Error, Result};
use crate::feed::Feed;
use crate::incoming::Incoming;
use crate::list::{ConversationList, PresenceList};
use crate::model::{ListFilter, NewReport, Progress, PushStatus, PushTarget, Status, Unsent};
use crate::options::Options;
use crate::push::PushFiles;
use crate::timeline::Timeline;
use crate::updates::{StatusUpdates, Updates};
use crate::worker::Worker;

/// How long a chat keeps the answer of `GetServerInfo`.
const SERVER_INFO_LIFETIME: Duration = Duration::from_secs(300);

/// One user's chat on one device. Cheap to clone. It closes when the last clone and the last view
/// are dropped.
#[derive(Debug, Clone)]
pub struct Chat {
    worker: Worker,
    server_info: Arc<Mutex<Option<(Instant, v1::GetServerInfoResponse)>>>,
}

impl Chat {
    /// Opens the store, and starts to connect in the background. Needs no network. Must be called
    /// within a tokio runtime, which must live as long as the chat.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for invalid options or the directory of another user, `STORE_LOCKED`,
    /// `STORE_TOO_NEW`, `STORE_FAILED`.
    pub async fn open(options: Options) -> Result<Self> {
        let worker = Worker::start(options).await?;
        Ok(Self {
            worker,
            server_info: Arc::default(),
        })
    }

    /// Returns a recent answer of `GetServerInfo`.
    pub(crate) async fn server_info(&self) -> Result<v1::GetServerInfoResponse> {
        if let Some((at, info)) = &*self.server_info.lock().await
            && at.elapsed() < SERVER_INFO_LIFETIME
        {
            return Ok(info.clone());
        }
        let info = self.call(v1::GetServerInfoRequest {}).await?;
        *self.server_info.lock().await = Some((Instant::now(), info.clone()));
        Ok(info)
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
        self.filtered_conversations(ListFilter::Active).await
    }

    /// Opens the list of the archived conversations.
    pub async fn archived_conversations(&self) -> Result<ConversationList> {
        self.filtered_conversations(ListFilter::Archived).await
    }

    /// Opens a part of the list, such as the threads or the mentions.
    pub async fn filtered_conversations(&self, filter: ListFilter) -> Result<ConversationList> {
        ConversationList::open(&self.worker, filter).await
    }

    /// Returns the broadcasts to the user that have messages, sorted by id, and their changes. The
    /// list has a broadcast only after the user has read it. They are not stored.
    pub async fn broadcasts(&self) -> Result<Updates<v1::TimelineHead, ()>> {
        self.worker.run(|engine| Ok(engine.broadcasts())).await
    }

    /// Counts what the outbox has in all conversations, for example before the app signs out.
    /// After [`Chat::close`] it counts what has stayed there.
    pub async fn unsent(&self) -> Result<Unsent> {
        // A command reads the store again if the chat is suspended.
        match self.worker.run(|_| Ok(())).await {
            Err(error) if error.reason != Error::CLOSED => Err(error),
            _ => Ok(self.worker.progress().borrow().unsent),
        }
    }

    /// Waits until the cluster has stored or rejected each entry of the outbox. The result counts
    /// the rejected messages.
    ///
    /// # Errors
    /// `UNSENT` after `timeout`, or at once if the chat is suspended or closed. The message has the
    /// cause. The entries stay in the outbox.
    pub async fn flush(&self, timeout: Duration) -> Result<Unsent> {
        // This brings the progress up to date, and reports a failure of the store.
        self.unsent().await?;
        let mut progress = self.worker.progress().clone();
        // The timer needs tokio, so the wait runs on the chat's runtime. The caller may have none.
        let waiting = self.worker.spawn(async move {
            let has_ended = |now: &Progress| {
                now.unsent.waiting() == 0
                    || matches!(now.status, Status::Suspended | Status::Closed { .. })
            };
            let ended = async { progress.wait_for(has_ended).await.is_ok() };
            Ok(tokio::time::timeout(timeout, ended).await)
        });
        // The progress tells the result, also if the chat has closed.
        let _ = waiting.await;

        let Progress { status, unsent, .. } = self.worker.progress().borrow().clone();
        let cause = match status {
            _ if unsent.waiting() == 0 => return Ok(unsent),
            Status::Connecting => format!("no node has responded within {timeout:?}"),
            Status::Online => format!("the cluster has not confirmed them within {timeout:?}"),
            Status::Offline { error } | Status::Closed { error: Some(error) } => error.message,
            Status::Suspended => "the chat is suspended; resume it".to_owned(),
            Status::Closed { error: None } => Error::closed("chat").message,
        };
        let message = format!(
            "the outbox has unsent entries (messages: {}, changes: {}): {cause}",
            unsent.messages, unsent.changes
        );
        Err(Error::new(Error::UNSENT, message))
    }

    /// Returns the messages of other users in all conversations, also those that arrive while the
    /// program is down. Each conversation's come in order. Each new iterator starts with the
    /// messages that are not acknowledged, so use one at a time.
    ///
    /// The first iterator of a store starts at the unread messages. Large groups are included;
    /// rooms, broadcasts, system messages and edits are not. With 1,000 unacknowledged messages,
    /// further ones wait in the cluster.
    pub fn incoming(&self) -> Incoming {
        Incoming::new(self.worker.clone())
    }

    /// Sets where this device's notifications go. The chat stores the target with a key for
    /// [`decrypt_notification`](crate::decrypt_notification), and registers it until the cluster
    /// has it, also after a restart. Unless the chat is offline, the call waits for the first attempt.
    ///
    /// # Errors
    /// `INVALID_PUSH_TARGET`, `PUSH_NOT_CONFIGURED`, `FILE_FAILED`.
    pub async fn set_push_target(&self, target: PushTarget) -> Result<()> {
        let changed = self
            .worker
            .change_push_target(move |files| files.set(target));
        check_accepted(changed.await?)
    }

    /// Deletes the push target and its key, also offline. The cluster learns it as in
    /// [`Chat::set_push_target`].
    pub async fn delete_push_target(&self) -> Result<()> {
        check_accepted(self.worker.change_push_target(PushFiles::delete).await?)
    }

    /// Returns whether the cluster has the push target.
    pub fn push_status(&self) -> PushStatus {
        self.worker.push_status()
    }

    /// Says whether the user is using the app. An active device gets no notifications, and delays
    /// those of the user's other devices. A chat starts as active.
    pub fn set_active(&self, is_active: bool) {
        self.worker.set_active(is_active);
    }

    /// Closes the chat, and deletes its push target, its key and its store with the outbox. It works
    /// offline, and waits at most 5 s for the cluster.
    ///
    /// Returns false if the cluster may still have the target. No payload for it can be decrypted,
    /// and the cluster deletes it when another user registers its address.
    ///
    /// # Errors
    /// `CLOSED` after [`Chat::close`], `STORE_LOCKED`, `FILE_FAILED`.
    pub async fn sign_out(&self) -> Result<bool> {
        self.worker.sign_out().await
    }

    /// Opens a conversation at its newest messages. It has those of the store when the call
    /// returns. `@bob` is the direct conversation with bob. [`ConversationId::thread`] returns the
    /// id of a thread.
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

    /// Opens the user's feed. It is not stored, so it is empty until the cluster has answered.
    pub async fn feed(&self) -> Result<Feed> {
        Feed::open(&self.worker).await
    }

    /// Opens a view of who is online.
    ///
    /// # Errors
    /// `INVALID_ID`; `TOO_LARGE` if all such views together have over 200 users.
    pub async fn presence(&self, users: Vec<String>) -> Result<PresenceList> {
        PresenceList::open(&self.worker, users).await
    }

    /// Searches the messages of all conversations in the cluster, newest first. `page_token` is
    /// empty for the first page. [`Chat::call`] takes a [`v1::SearchRequest`] with a filter and an
    /// order.
    pub async fn search(&self, query: &str, page_token: &str) -> Result<v1::SearchResponse> {
        self.call(v1::SearchRequest {
            query: query.to_owned(),
            page_token: page_token.to_owned(),
            ..Default::default()
        })
        .await
    }

    /// Like [`Chat::search`], in the posts that the user may read, for example for `#tag`.
    pub async fn search_posts(&self, query: &str, page_token: &str) -> Result<v1::SearchResponse> {
        self.call(v1::SearchRequest {
            query: query.to_owned(),
            page_token: page_token.to_owned(),
            posts: true,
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

    /// Like [`Chat::download`], and copies the file into `directory` under the `name` of its
    /// [`v1::Media`]. The sender chose that name, so unsafe characters become `_`. If the name is
    /// taken, it gets a number. Returns the path of the copy.
    pub async fn save_file(&self, url: &str, name: &str, directory: &Path) -> Result<PathBuf> {
        let cached = self.download(url).await?;
        let (name, directory) = (name.to_owned(), directory.to_owned());
        self.worker.save_file(cached, name, directory).await
    }

    /// Reports messages, a user or a conversation to the moderators. It does not use the outbox. A
    /// text that the cluster may not have, as that of an encrypted or deleted message, is sent as
    /// unverified.
    ///
    /// # Errors
    /// Those of [`Chat::call`], such as `QUOTA_REACHED` after 20 reports in a day.
    pub async fn report(&self, report: NewReport) -> Result<()> {
        let conversation_id = match report.conversation_id.as_str() {
            "" => String::new(),
            named => self.full_id(named),
        };
        // The cluster copies the reported messages. The request has only the texts that it may
        // lack.
        let (id, messages) = (conversation_id.clone(), report.messages);
        let seqs = messages.keys().copied().collect();
        let texts = (self.worker).run(move |engine| engine.unverified_texts(&id, messages));
        let unverified_texts = texts.await?;
        let request = v1::CreateReportRequest {
            // The retries within `call` share this id, so the cluster recognises them.
            request_id: format!("{:032x}", rand::random::<u128>()),
            conversation_id,
            seqs,
            user_id: report.user_id,
            reason: report.reason.into(),
            comment: report.comment,
            unverified_texts,
        };
        self.call(request).await.map(drop)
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
        // `chat_methods!` passes the table of all methods to `dispatch`, which makes one `if` for
        // each.
        macro_rules! dispatch {
            (unary { $($method:literal $name:ident($request:ty) -> $response:ty;)* } $($rest:tt)*) => {$(
                if method == $method {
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

    /// Connects again after [`Chat::suspend`]. While the chat is offline, retries at once, unless an
    /// overloaded node has asked it to wait.
    ///
    /// # Errors
    /// `STORE_LOCKED` if another chat has opened the directory meanwhile.
    pub async fn resume(&self) -> Result<()> {
        self.worker.run(|engine| engine.resume()).await
    }

    /// Disconnects, closes all views, and releases the directory. Unsent messages stay in the
    /// outbox, and the result counts them. [`Chat::flush`] waits for them.
    pub async fn close(&self) -> Unsent {
        self.worker.close().await;
        self.worker.progress().borrow().unsent
    }

    pub(crate) fn full_id(&self, conversation: &str) -> String {
        ConversationId::named(self.user(), conversation).into()
    }
}

/// Fails only for a rejection. `Pending` is a success, because the chat keeps retrying.
fn check_accepted(status: PushStatus) -> Result<()> {
    match status {
        PushStatus::Rejected { error } => Err(error),
        PushStatus::Absent | PushStatus::Pending | PushStatus::Registered => Ok(()),
    }
}
