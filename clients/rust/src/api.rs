//! The unary calls of `carillon.v1`, as one user.
//!
//! `seq` is the position of a message in its conversation. A user's inbox numbers everything new
//! for that user, and a cursor is the last entry that a reader has processed. The history
//! generation is a text that changes when the cluster may have lost data, as in a restore.
//! Positions of an earlier generation may then name other entries.

mod conversations;

use std::time::Duration;

use bytes::Bytes;
use carillon_proto::client::ChatRequest;
use carillon_proto::limits::SYNC_WAIT_MS_MAX;
use carillon_proto::{USER_METADATA_KEY, v1};
use futures_util::{Stream, StreamExt};

use crate::caller::Caller;
use crate::connection::is_other_generation;
use crate::diagnosis;
use crate::error::ClientError;
use crate::idempotency::IdempotencyKey;
use crate::ids::{ClientMessageId, ConversationId};
use crate::pending::SentMessage;
use crate::range::Range;

/// The maximum wait time of one `sync` call in the protocol.
const SYNC_WAIT_MAX: Duration = Duration::from_millis(SYNC_WAIT_MS_MAX as u64);

/// Calls without a session, for programs that send or read once. Created by
/// [`crate::ClientBuilder::api`]. Cheap to clone. Connects at the first call.
///
/// [`Api::call`] makes any call. The other methods are shortcuts for frequent calls, or do more than
/// one call.
///
/// After a transient failure, a call is retried on the other endpoints until its deadline.
#[derive(Debug, Clone)]
pub struct Api {
    pub(crate) caller: Caller,
}

impl Api {
    pub(crate) fn new(caller: Caller) -> Self {
        Self { caller }
    }

    /// Returns the API for another user, over the same connections. For application backends: the
    /// credentials must have an API key that may act as that user.
    pub fn as_user(&self, user: &str) -> Result<Self, ClientError> {
        let caller = self.caller.with_identity(USER_METADATA_KEY, user)?;
        Ok(Self { caller })
    }

    /// Finds out why no endpoint responds, with new connections and in at most 2 s. Returns the
    /// cause and what to do, such as a wrong scheme, port, host name or certificate. Returns `None`
    /// if an endpoint may be a node.
    pub async fn diagnose(&self) -> Option<String> {
        diagnosis::diagnose(self.caller.endpoints().configured()).await
    }

    /// Makes any unary call with its request, such as a [`v1::ListPinsRequest`]. The `wait_ms` of
    /// a [`v1::SyncRequest`] extends the time limits of its call.
    pub async fn call<R: ChatRequest>(&self, request: R) -> Result<R::Response, ClientError> {
        self.caller.call(request).await
    }

    /// Like [`Self::call`], for an application that repeats a change after a transient error. All
    /// calls with the same key and request take effect once.
    pub async fn call_with_key<R: ChatRequest>(
        &self,
        request: R,
        key: IdempotencyKey,
    ) -> Result<R::Response, ClientError> {
        self.caller.clone().with_key(key).call(request).await
    }

    /// Like [`Self::call`], for a method that is known only at run time. `path` is an
    /// [`Rpc::PATH`](crate::Rpc::PATH). The request and the response are encoded in protobuf.
    pub async fn call_encoded(
        &self,
        path: &'static str,
        request: Bytes,
    ) -> Result<Bytes, ClientError> {
        self.caller.unary(path, request).await
    }

    /// Sends a message with a new random id. Returns when a majority of the replicas has it on
    /// disk.
    pub async fn send(
        &self,
        conversation: impl Into<ConversationId>,
        content: v1::Content,
    ) -> Result<SentMessage, ClientError> {
        self.send_with_id(conversation, ClientMessageId::random(), content)
            .await
    }

    /// Sends a message with the given id. Repeating the call with the same id stores nothing new
    /// and returns the first result.
    pub async fn send_with_id(
        &self,
        conversation: impl Into<ConversationId>,
        id: impl Into<ClientMessageId>,
        content: v1::Content,
    ) -> Result<SentMessage, ClientError> {
        let (conversation, id) = (conversation.into(), id.into());
        let request = v1::SendMessageRequest {
            conversation_id: conversation.as_str().to_owned(),
            client_message_id: id.as_str().to_owned(),
            content: Some(content),
            expiry: None,
            // 0 means unknown. The cluster needs this time only to reject a retry that is too old
            // to recognise, and all attempts of a call are within seconds.
            first_attempt_ms: 0,
        };
        let answer = self.call(request).await?;
        Ok(SentMessage {
            conversation,
            client_message_id: id,
            seq: answer.seq,
            sent_at_ms: answer.sent_at_ms,
            duplicate: answer.duplicate,
        })
    }

    /// Replaces the content of one of the user's own messages. This is possible for a limited time
    /// after it was sent.
    pub async fn edit_message(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
        content: v1::Content,
    ) -> Result<v1::EditMessageResponse, ClientError> {
        let request = v1::EditMessageRequest {
            conversation_id: conversation.into().into(),
            seq,
            content: Some(content),
        };
        self.call(request).await
    }

    /// Deletes a message for all members. Users can delete their own messages for a limited time.
    /// The owner and admins of a group can delete the messages of its members at any time.
    pub async fn delete_message(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::DeleteMessageResponse, ClientError> {
        let request = v1::DeleteMessageRequest {
            conversation_id: conversation.into().into(),
            seq,
        };
        self.call(request).await
    }

    /// Adds a reaction of the user to a message. A user may have several.
    pub async fn add_reaction(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
        reaction: &str,
    ) -> Result<v1::AddReactionResponse, ClientError> {
        let request = v1::AddReactionRequest {
            conversation_id: conversation.into().into(),
            seq,
            reaction: reaction.to_owned(),
        };
        self.call(request).await
    }

    /// Pins a message for all members of the conversation. In a group, only the owner and admins
    /// can do this.
    pub async fn pin_message(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::PinMessageResponse, ClientError> {
        let request = v1::PinMessageRequest {
            conversation_id: conversation.into().into(),
            seq,
        };
        self.call(request).await
    }

    /// Returns the profiles of up to 100 users, in the given order.
    pub async fn get_profiles(&self, users: &[&str]) -> Result<Vec<v1::Profile>, ClientError> {
        let request = v1::GetProfilesRequest {
            user_ids: owned(users),
        };
        let answer = self.call(request).await?;
        Ok(answer.profiles)
    }

    /// Returns a page of a conversation's messages, or of their changes. Pages leave out unlisted
    /// entries and hidden messages, so their seqs have holes. [`Range::next`] gives the next page.
    /// An unlisted entry is a system message such as that about an edit.
    pub async fn list_messages(
        &self,
        conversation: impl Into<ConversationId>,
        range: Range,
    ) -> Result<v1::ListMessagesResponse, ClientError> {
        self.call(range.request(conversation.into().into())).await
    }

    /// Returns up to `page_size` inbox entries after `cursor` (0: the server's default of 100). If
    /// there are none, waits up to `wait` (at most 30 s) for new ones.
    pub async fn sync(
        &self,
        cursor: u64,
        page_size: u32,
        wait: Duration,
    ) -> Result<v1::SyncResponse, ClientError> {
        self.sync_in(String::new(), cursor, page_size, wait).await
    }

    /// Like [`Api::sync`], for a cursor of this history generation. If the response has another
    /// generation, it starts at the beginning of the inbox.
    pub(crate) async fn sync_in(
        &self,
        history_generation: String,
        cursor: u64,
        page_size: u32,
        wait: Duration,
    ) -> Result<v1::SyncResponse, ClientError> {
        let wait = wait.min(SYNC_WAIT_MAX);
        let request = v1::SyncRequest {
            inbox_cursor: cursor,
            page_size,
            wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
            large_groups: false,
            history_generation,
        };
        self.call(request).await
    }

    /// Follows the inbox from `cursor` until the stream is dropped: catches up, then waits for new
    /// entries with long polls. Continues on another node if one fails. Ends after the first error
    /// for which a retry does not help, such as [`ClientError::HistoryChanged`]. Use this for a
    /// reader without a device, and a [`crate::Client`] for a device.
    pub fn follow(
        &self,
        cursor: u64,
    ) -> impl Stream<Item = Result<v1::InboxEntry, ClientError>> + Send + 'static {
        let api = self.clone();
        // The state is the generation and the cursor, and `None` ends the stream. The generation is
        // empty until a page names it.
        let start = Some((String::new(), cursor));
        let pages = futures_util::stream::unfold(start, move |position| {
            let api = api.clone();
            async move {
                let (mut generation, cursor) = position?;
                let page = api
                    .sync_in(generation.clone(), cursor, 0, SYNC_WAIT_MAX)
                    .await;
                match page {
                    Ok(page) if is_other_generation(&page.history_generation, &generation) => {
                        Some((Err(ClientError::HistoryChanged), None))
                    }
                    Ok(page) => {
                        if generation.is_empty() {
                            generation = page.history_generation;
                        }
                        Some((Ok(page.entries), Some((generation, page.inbox_cursor))))
                    }
                    // The call has already retried with backoff until its deadline, so the next one
                    // needs no pause.
                    Err(error) if error.is_transient() => {
                        Some((Ok(Vec::new()), Some((generation, cursor))))
                    }
                    Err(error) => Some((Err(error), None)),
                }
            }
        });
        pages.flat_map(|page| {
            let items: Vec<_> = match page {
                Ok(entries) => entries.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            };
            futures_util::stream::iter(items)
        })
    }
}

pub(crate) fn owned(ids: &[&str]) -> Vec<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

/// Returns a part that the response to the call `what` must have.
pub(crate) fn present<T>(part: Option<T>, what: &str) -> Result<T, ClientError> {
    part.ok_or_else(|| ClientError::Protocol(format!("the response to {what} is incomplete")))
}
