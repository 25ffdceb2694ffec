//! The unary calls of `carillon.v1`, as one user. The calls about messages are here.

mod conversations;
mod users;

use std::any::Any;
use std::time::Duration;

use carillon_proto::limits::SYNC_WAIT_MS_MAX;
use carillon_proto::{USER_METADATA_KEY, v1};
use futures_util::{Stream, StreamExt};

use crate::caller::Caller;
use crate::connection::is_other_generation;
use crate::error::ClientError;
use crate::ids::{ClientMessageId, ConversationId};
use crate::pending::SentMessage;
use crate::range::Range;
use crate::stubs::{ChatRequest, chat};

/// The maximum wait time of one `sync` call in the protocol.
const SYNC_WAIT_MAX: Duration = Duration::from_millis(SYNC_WAIT_MS_MAX as u64);
/// Calls without a session, for programs that send or read once. Created by
/// [`crate::ClientBuilder::api`]. Cheap to clone. Connects at the first call.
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

    /// Makes any unary call with its request, such as a [`v1::ListPinsRequest`]. The `wait_ms` of
    /// a [`v1::SyncRequest`] extends the time limits of its call.
    pub async fn call<R: ChatRequest>(&self, request: R) -> Result<R::Response, ClientError> {
        let sync = (&request as &dyn Any).downcast_ref::<v1::SyncRequest>();
        match sync.map(|sync| Duration::from_millis(sync.wait_ms.into())) {
            Some(wait) => request.send(&self.caller.with_extra_time(wait)).await,
            None => request.send(&self.caller).await,
        }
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
        self.send_request(conversation.into(), id.into(), content, None)
            .await
    }

    /// Like [`Api::send_with_id`], for a message that disappears after some time.
    pub async fn send_expiring(
        &self,
        conversation: impl Into<ConversationId>,
        id: impl Into<ClientMessageId>,
        content: v1::Content,
        expiry: v1::Expiry,
    ) -> Result<SentMessage, ClientError> {
        self.send_request(conversation.into(), id.into(), content, Some(expiry))
            .await
    }

    async fn send_request(
        &self,
        conversation: ConversationId,
        id: ClientMessageId,
        content: v1::Content,
        expiry: Option<v1::Expiry>,
    ) -> Result<SentMessage, ClientError> {
        let request = v1::SendMessageRequest {
            conversation_id: conversation.as_str().to_owned(),
            client_message_id: id.as_str().to_owned(),
            content: Some(content),
            expiry,
            // All attempts of a call are within seconds.
            first_attempt_ms: 0,
        };
        let answer = chat::send_message(&self.caller, request).await?;
        Ok(SentMessage {
            conversation,
            client_message_id: id,
            seq: answer.seq,
            sent_at_ms: answer.sent_at_ms,
            duplicate: answer.duplicate,
        })
    }

    /// Returns the release, the features and the limits of the cluster.
    pub async fn server_info(&self) -> Result<v1::GetServerInfoResponse, ClientError> {
        chat::get_server_info(&self.caller, v1::GetServerInfoRequest {}).await
    }

    /// Schedules a message for a time (milliseconds since the Unix epoch) at most a year from now.
    /// Calling this again with the same id replaces the content and the time.
    pub async fn schedule_message(
        &self,
        conversation: impl Into<ConversationId>,
        id: impl Into<ClientMessageId>,
        content: v1::Content,
        send_at_ms: i64,
    ) -> Result<v1::ScheduleMessageResponse, ClientError> {
        let request = v1::ScheduleMessageRequest {
            conversation_id: conversation.into().into(),
            client_message_id: id.into().as_str().to_owned(),
            content: Some(content),
            expiry: None,
            send_at_ms,
        };
        chat::schedule_message(&self.caller, request).await
    }

    /// Returns a page of the user's scheduled messages, including those that could not be sent.
    /// `page_token` is empty for the first page.
    pub async fn list_scheduled_messages(
        &self,
        page_token: &str,
    ) -> Result<v1::ListScheduledMessagesResponse, ClientError> {
        let request = v1::ListScheduledMessagesRequest {
            page_size: 0,
            page_token: page_token.to_owned(),
        };
        chat::list_scheduled_messages(&self.caller, request).await
    }

    /// Cancels a scheduled message.
    pub async fn cancel_scheduled_message(
        &self,
        id: impl Into<ClientMessageId>,
    ) -> Result<v1::CancelScheduledMessageResponse, ClientError> {
        let request = v1::CancelScheduledMessageRequest {
            client_message_id: id.into().as_str().to_owned(),
        };
        chat::cancel_scheduled_message(&self.caller, request).await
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
        chat::edit_message(&self.caller, request).await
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
        chat::delete_message(&self.caller, request).await
    }

    /// Returns the earlier contents of an edited message, oldest first.
    pub async fn list_edits(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::ListEditsResponse, ClientError> {
        let request = v1::ListEditsRequest {
            conversation_id: conversation.into().into(),
            seq,
        };
        chat::list_edits(&self.caller, request).await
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
        chat::add_reaction(&self.caller, request).await
    }

    /// Deletes a reaction of the user to a message.
    pub async fn delete_reaction(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
        reaction: &str,
    ) -> Result<v1::DeleteReactionResponse, ClientError> {
        let request = v1::DeleteReactionRequest {
            conversation_id: conversation.into().into(),
            seq,
            reaction: reaction.to_owned(),
            user_id: String::new(),
        };
        chat::delete_reaction(&self.caller, request).await
    }

    /// Returns a page of the users with this reaction to a message, sorted by user id. `page_token`
    /// is empty for the first page.
    pub async fn list_reactions(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
        reaction: &str,
        page_token: &str,
    ) -> Result<v1::ListReactionsResponse, ClientError> {
        let request = v1::ListReactionsRequest {
            conversation_id: conversation.into().into(),
            seq,
            reaction: reaction.to_owned(),
            page_size: 0,
            page_token: page_token.to_owned(),
        };
        chat::list_reactions(&self.caller, request).await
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
        chat::pin_message(&self.caller, request).await
    }

    /// Unpins a message for all members of the conversation. In a group, only the owner and admins
    /// can do this.
    pub async fn unpin_message(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::UnpinMessageResponse, ClientError> {
        let request = v1::UnpinMessageRequest {
            conversation_id: conversation.into().into(),
            seq,
        };
        chat::unpin_message(&self.caller, request).await
    }

    /// Returns a page of the pinned messages, newest first. `page_token` is empty for the first
    /// page.
    pub async fn list_pins(
        &self,
        conversation: impl Into<ConversationId>,
        page_token: &str,
    ) -> Result<v1::ListPinsResponse, ClientError> {
        let request = v1::ListPinsRequest {
            conversation_id: conversation.into().into(),
            page_size: 0,
            page_token: page_token.to_owned(),
        };
        chat::list_pins(&self.caller, request).await
    }

    /// Hides up to 100 messages from this user only, on all of their devices.
    pub async fn hide_messages(
        &self,
        conversation: impl Into<ConversationId>,
        seqs: &[u64],
    ) -> Result<v1::ConversationState, ClientError> {
        self.hide(conversation.into(), seqs.to_vec(), 0).await
    }

    /// Hides all messages through `seq` from this user only, on all of their devices.
    pub async fn hide_messages_through(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::ConversationState, ClientError> {
        self.hide(conversation.into(), Vec::new(), seq).await
    }

    async fn hide(
        &self,
        conversation: ConversationId,
        seqs: Vec<u64>,
        through_seq: u64,
    ) -> Result<v1::ConversationState, ClientError> {
        let request = v1::HideMessagesRequest {
            conversation_id: conversation.into(),
            seqs,
            through_seq,
        };
        let answer = chat::hide_messages(&self.caller, request).await?;
        present(answer.state, "hide_messages")
    }

    /// Hides all present messages of a conversation from this user only, and the conversation from
    /// the user's list until a new message arrives.
    pub async fn hide_conversation(
        &self,
        conversation: impl Into<ConversationId>,
    ) -> Result<v1::ConversationState, ClientError> {
        let request = v1::HideConversationRequest {
            conversation_id: conversation.into().into(),
        };
        let answer = chat::hide_conversation(&self.caller, request).await?;
        present(answer.state, "hide_conversation")
    }

    /// Returns a page of the read positions of the other members, sorted by user id, and the number
    /// of them who have read `seq` (0: the last entry). `page_token` is empty for the first page.
    pub async fn list_receipts(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
        page_token: &str,
    ) -> Result<v1::ListReceiptsResponse, ClientError> {
        let request = v1::ListReceiptsRequest {
            conversation_id: conversation.into().into(),
            seq,
            page_size: 0,
            page_token: page_token.to_owned(),
        };
        chat::list_receipts(&self.caller, request).await
    }

    /// Returns a page of a conversation's messages, or of their changes. Pages leave out unlisted
    /// entries and hidden messages, so their seqs have holes. [`Range::next`] gives the next page.
    pub async fn list_messages(
        &self,
        conversation: impl Into<ConversationId>,
        range: Range,
    ) -> Result<v1::ListMessagesResponse, ClientError> {
        chat::list_messages(&self.caller, range.request(conversation.into().into())).await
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
    pub async fn sync_in(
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

    /// Returns the state of the user's large groups, whose messages are in no inbox. `last_seq` of
    /// each is the end of its timeline. A [`crate::Client`] follows these groups automatically.
    pub async fn large_groups(&self) -> Result<Vec<v1::ConversationState>, ClientError> {
        let request = v1::SyncRequest {
            page_size: 1,
            large_groups: true,
            ..Default::default()
        };
        let answer = chat::sync(&self.caller, request).await?;
        Ok(answer.large_groups)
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

pub(crate) fn present<T>(part: Option<T>, what: &str) -> Result<T, ClientError> {
    part.ok_or_else(|| ClientError::Protocol(format!("the response to {what} is incomplete")))
}
