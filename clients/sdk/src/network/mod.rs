//! Executes the engine's effects on the tokio runtime. It decides nothing.
//!
//! The engine has the chat's state, but no network. An effect is an order from it, such as a
//! request. Each request runs as a task, and its result returns to the engine as an input. Dropping
//! the task's handle cancels it. A session is a `carillon_client::Client`, which keeps a stream
//! open and reconnects until it ends. A *frame* is a request on that stream, as opposed to a call.
//! A *turn* is the engine's handling of inputs.

mod cluster;
mod registration;
mod transfer;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use carillon_client::{Client, ClientError, Event, IdempotencyKey, MemoryCursor};
use carillon_proto::v1;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;

pub(crate) use self::cluster::Cluster;
pub(crate) use self::registration::Registration;
pub(crate) use self::transfer::download;
use crate::engine::{CallId, Effect, Input, Request, Response};
use crate::error::{Error, Result};
use crate::files::Files;
use crate::store::Action;

/// Events that wait for the engine. At the limit, the session reads the inbox later.
const EVENTS_WAITING_MAX: usize = 512;
/// Time without a response at the first login after which the chat checks its endpoints.
const DIAGNOSIS_DELAY: Duration = Duration::from_secs(1);

/// Gives an input to the engine, which drops the permit after the turn.
pub(crate) type Deliver = Arc<dyn Fn(Input, Option<OwnedSemaphorePermit>) + Send + Sync>;

/// What the tasks of one session share.
#[derive(Clone)]
struct Context {
    cluster: Arc<Cluster>,
    files: Files,
    uploads: transfer::Uploads,
    deliver: Deliver,
    /// Set once the session has started. Each session has its own cell, so a late task cannot use
    /// the next one.
    client: Arc<OnceLock<Client>>,
}

/// A task that ends when this is dropped.
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(crate) struct Network {
    runtime: Handle,
    context: Context,
    session: Option<Task>,
    requests: HashMap<CallId, Task>,
}

impl Network {
    pub(crate) fn new(
        runtime: Handle,
        cluster: Arc<Cluster>,
        files: Files,
        deliver: Deliver,
    ) -> Self {
        let client = Arc::default();
        Self {
            runtime,
            context: Context {
                cluster,
                files,
                uploads: transfer::Uploads::default(),
                deliver,
                client,
            },
            session: None,
            requests: HashMap::new(),
        }
    }

    pub(crate) fn execute(&mut self, effect: Effect) {
        let context = self.context.clone();
        match effect {
            Effect::Connect {
                session,
                inbox_cursor,
                history_generation,
            } => {
                // `client` can be set only once, so a `Disconnect` must have come since the last
                // session. The cursor is only in memory, because the engine stores it.
                let cursor = MemoryCursor::in_generation(history_generation, inbox_cursor);
                let task = self.runtime.spawn(async move {
                    let error = match context.run_session(session, cursor).await {
                        Ok(()) => ClientError::Closed.into(),
                        Err(error) => error,
                    };
                    (context.deliver)(Input::Ended(session, error), None);
                });
                self.session = Some(Task(task.abort_handle()));
            }
            Effect::Disconnect => {
                // The session ends with the last handle of its client.
                self.session = None;
                self.context.client = Arc::default();
                self.context.cluster.set_api(None);
            }
            Effect::RenewToken => context.cluster.renew_token(),
            Effect::Request(call, request) => {
                self.requests.retain(|_, task| !task.0.is_finished());
                let task = self.runtime.spawn(async move {
                    let result = context.request(call, request).await;
                    (context.deliver)(Input::Response(call, result.map(Box::new)), None);
                });
                self.requests.insert(call, Task(task.abort_handle()));
            }
            Effect::Cancel(call) => drop(self.requests.remove(&call)),
            Effect::Ephemeral { conversation, kind } => {
                self.runtime.spawn(async move {
                    if let Ok(client) = context.client() {
                        client.send_ephemeral_event(conversation, kind).await;
                    }
                });
            }
            Effect::ReleaseFile { name, url } => {
                context.uploads.remove(&context.files.outbox_path(&name));
                context.files.release(&name, url.as_deref());
            }
        }
    }
}

impl Context {
    /// Delivers the events of a session until it ends.
    async fn run_session(&self, session: CallId, cursor: MemoryCursor) -> Result<()> {
        self.cluster.ensure_token().await?;
        let client = self.cluster.builder().cursor_store(cursor).start()?;
        let mut events = client.events().ok_or(ClientError::Closed)?;
        self.cluster.set_api(Some(client.api().clone()));
        self.client.get_or_init(|| client);

        let permits = Arc::new(Semaphore::new(EVENTS_WAITING_MAX));
        let mut activity = self.cluster.is_active.subscribe();
        // A new session must get the present value, too.
        activity.mark_changed();
        let mut is_first = true;
        loop {
            let event = tokio::select! {
                event = events.next() => event,
                Ok(()) = activity.changed() => {
                    let is_active = *activity.borrow_and_update();
                    self.client()?.set_active(is_active).await;
                    continue;
                }
            };
            let Some(mut event) = event else {
                return Ok(());
            };
            if let Event::Disconnected {
                error,
                reconnecting: false,
            } = event
            {
                return Err(error.into());
            }

            // If the first connection fails, a check of the endpoints may name the cause.
            if std::mem::take(&mut is_first)
                && let Event::Disconnected { error, .. } = &mut event
                && let ClientError::Unavailable { message, .. } = error
                && let Some(cause) = self.cluster.diagnose().await
            {
                *message = cause;
            }
            if let Event::Connected { endpoint, .. } = &event {
                self.cluster.endpoint.lock().clone_from(endpoint);
            }

            // The cluster's data was rewound, as by a restore, so old positions may name other
            // messages.
            let is_last = matches!(event, Event::HistoryChanged { .. });
            // The permit limits the events that wait for the engine.
            let permit = permits.clone().acquire_owned().await.ok();
            (self.deliver)(Input::Event(session, Box::new(event)), permit);
            if is_last {
                // The engine ends this session. Until then its requests name old positions, and the
                // client treats them as old only until the next `events.next()` confirms this
                // event.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Completes only if the chat has no session, and no endpoint can work. The call of the login
    /// would retry for much longer, and not name the cause.
    async fn login_failure(&self) -> Error {
        if self.client.get().is_none() {
            tokio::time::sleep(DIAGNOSIS_DELAY).await;
            if let Some(cause) = self.cluster.diagnose().await {
                return Error::new(Error::UNAVAILABLE, cause);
            }
        }
        std::future::pending().await
    }

    fn client(&self) -> Result<&Client> {
        Ok(self.client.get().ok_or(ClientError::Closed)?)
    }

    /// Converts the error of a frame. The end of the session is no rejection of the frame.
    /// It becomes a transient error, so that the outbox keeps the entry for the next session.
    fn frame_error(&self, error: ClientError) -> Error {
        if self.client.get().is_some_and(Client::has_ended) {
            ClientError::Closed.into()
        } else {
            error.into()
        }
    }

    async fn request(&self, call: CallId, request: Request) -> Result<Response> {
        let cluster = &self.cluster;
        Ok(match request {
            Request::Conversations(request) => tokio::select! {
                page = cluster.call(request) => Response::Conversations(page?),
                error = self.login_failure() => return Err(error),
            },
            Request::Messages(request) => Response::Messages(cluster.call(request).await?),
            Request::Feed(request) => Response::Feed(cluster.call(request).await?),
            Request::Profiles(request) => Response::Profiles(cluster.call(request).await?.profiles),
            Request::Receipts(request) => Response::Receipts(cluster.call(request).await?.receipts),
            Request::Watch(watch) => {
                let client = self.client()?;
                let users: Vec<_> = watch.user_ids.iter().map(String::as_str).collect();
                let ids: Vec<_> = watch.conversation_ids.iter().map(String::as_str).collect();
                // Only `watch` has a result. The users are watched even if it fails, so `?` comes
                // last.
                client.watch_feed(watch.feed).await;
                let ack = client
                    .watch(&ids)
                    .await
                    .map_err(|error| self.frame_error(error));
                client.watch_presence(&users).await;
                Response::Watch(ack?)
            }
            Request::Upload { name, media } => {
                let report = |uploaded_bytes| {
                    (self.deliver)(
                        Input::Progress {
                            call,
                            uploaded_bytes,
                        },
                        None,
                    )
                };
                let path = self.files.outbox_path(&name);
                let url = transfer::upload(cluster, &self.uploads, &path, &media, report).await?;
                Response::Uploaded { url }
            }
            Request::Outbox {
                conversation,
                action,
                key,
                replaces_draft_at_ms,
            } => {
                self.send_action(conversation, action, key, replaces_draft_at_ms)
                    .await?
            }
        })
    }

    /// Sends the action of an outbox entry to the cluster.
    async fn send_action(
        &self,
        conversation_id: String,
        action: Action,
        key: IdempotencyKey,
        replaces_draft_at_ms: Option<i64>,
    ) -> Result<Response> {
        let cluster = &self.cluster;

        // A send, a read position and a draft return early. The other actions change a message.
        let revision = match action {
            Action::Send(outgoing) => {
                let sent = self.client()?.send_request(outgoing.request).await;
                let sent = sent.map_err(|error| self.frame_error(error))?;
                return Ok(Response::Sent(v1::SendMessageResponse {
                    seq: sent.seq,
                    sent_at_ms: sent.sent_at_ms,
                    duplicate: sent.duplicate,
                }));
            }
            Action::MarkRead { seq } => {
                let request = v1::MarkReadRequest {
                    conversation_id,
                    read_seq: seq,
                    private: cluster.options.private_reads,
                };
                let client = self.client()?;
                // If the frame fails, the client makes the call, which may need a new token.
                cluster
                    .with_api(|_| client.mark_read(request.clone()))
                    .await?;
                return Ok(Response::Stored);
            }
            Action::Draft { text } => {
                let draft = Some(v1::Draft {
                    text,
                    ..Default::default()
                });
                let request = v1::UpdateConversationStateRequest {
                    conversation_id,
                    draft,
                    replaces_draft_at_ms,
                    ..Default::default()
                };
                let state = cluster.call_with_key(request, key).await?.state;
                return Ok(Response::Draft(state.and_then(|state| state.draft)));
            }
            Action::Edit { seq, content } => {
                let request = v1::EditMessageRequest {
                    conversation_id,
                    seq,
                    content: Some(content),
                };
                cluster.call_with_key(request, key).await?.revision
            }
            Action::Delete { seq } => {
                let request = v1::DeleteMessageRequest {
                    conversation_id,
                    seq,
                };
                cluster.call_with_key(request, key).await?.revision
            }
            Action::React { seq, reaction } => {
                let request = v1::AddReactionRequest {
                    conversation_id,
                    seq,
                    reaction,
                };
                cluster.call_with_key(request, key).await?.revision
            }
            Action::Unreact { seq, reaction } => {
                let request = v1::DeleteReactionRequest {
                    conversation_id,
                    seq,
                    reaction,
                    // Empty means the user's own reaction.
                    user_id: String::new(),
                };
                cluster.call_with_key(request, key).await?.revision
            }
        };
        Ok(Response::Changed { revision })
    }
}
