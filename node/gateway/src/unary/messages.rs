//! `SendMessage` and `ListMessages`.

use carillon_core::command::SendMessageRef;
use carillon_core::{ClientMessageId, ConversationId};
use carillon_proto::internal;
use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;
use tokio::time::Instant;

use super::page_token::MessageOrder;
use crate::consent::initial_can_message;
use crate::reviews::MessageUnderReview;
use crate::session::{sent, trace_send};
use crate::unary::{Call, encoded_content};
use crate::{content, now_ms};
use carillon_base::error::{Failure, Reason};
use carillon_base::limits;
use carillon_base::limits::{PAGE_ENTRIES_DEFAULT, PAGE_ENTRIES_MAX};
use carillon_base::pages::page_entries;

impl Call {
    pub(super) async fn send_message(
        self,
        request: v1::SendMessageRequest,
    ) -> Result<v1::SendMessageResponse, Failure> {
        let asked_at = Instant::now();
        let conversation = ConversationId::parse(request.conversation_id)?;
        let client_message_id = ClientMessageId::parse(request.client_message_id)?;
        let content = encoded_content(request.content);
        content::check(&content)?;
        let expiry = limits::expiry(request.expiry)?;
        let first_attempt = limits::first_attempt(request.first_attempt_ms, now_ms());
        self.gateway.admit_message(&self.caller, &conversation)?;
        let submitted = MessageUnderReview {
            conversation_id: conversation.as_bytes(),
            client_message_id: client_message_id.as_bytes(),
            edited_seq: 0,
            content,
        };
        let content = self.reviewed(submitted).await?;
        let message = SendMessageRef {
            conversation: &conversation,
            sender: &self.user,
            client_message_id: &client_message_id,
            content: &content,
            can_message: initial_can_message(&self.caller),
            expiry,
            first_attempt,
        };
        let rules = self.gateway.first_message_rules(&self.caller);
        let result = self
            .gateway
            .router
            .send_message(message, rules, self.deadline);
        let sent = sent(result.await);
        if let Some(tracer) = &self.gateway.tracer {
            trace_send(tracer, asked_at, &sent);
        }
        let sent = sent?;
        self.gateway.metrics.send_acknowledged(sent.duplicate);
        if !sent.duplicate {
            self.gateway.message_stored(&self.caller, &conversation);
        }
        Ok(v1::SendMessageResponse {
            seq: sent.seq.0,
            sent_at_ms: sent.at.0,
            duplicate: sent.duplicate,
        })
    }

    pub(super) async fn list_messages(
        self,
        mut request: v1::ListMessagesRequest,
    ) -> Result<v1::ListMessagesResponse, Failure> {
        let conversation = ConversationId::copied(&request.conversation_id)?;
        let order = prepare(&mut request)?;
        let query = internal::MessagesQuery {
            user_id: self.user_id(),
            request: Some(request),
        };
        let generation = self.gateway.history_generation();
        let answer = self.query(conversation.slot(), query).await?;
        let mut page = answer.page.unwrap_or_default();
        page.history_generation = generation;
        page.next_page_token = order.token().after(answer.next.as_ref());
        let senders = page
            .messages
            .iter()
            .map(|message| message.sender_id.as_str());
        let profiles = self.available_profiles(senders.collect()).await;
        page.profiles = profiles.into_values().collect();
        Ok(page)
    }
}

/// Checks a request, sets its page size, and moves its start to the position of its page token.
fn prepare(request: &mut v1::ListMessagesRequest) -> Result<MessageOrder, Failure> {
    let (order, default_size) = match &mut request.start {
        None | Some(Start::BeforeSeq(_) | Start::AroundSeq(_)) => {
            (MessageOrder::NewestFirst, PAGE_ENTRIES_DEFAULT)
        }
        Some(Start::AfterSeq(_)) => (MessageOrder::OldestFirst, PAGE_ENTRIES_DEFAULT),
        Some(Start::ChangedAfterRevision(_)) => (MessageOrder::Changes, PAGE_ENTRIES_MAX),
        Some(Start::Seqs(v1::Seqs { seqs })) => {
            if seqs.is_empty() {
                return Err(Failure::new(
                    Reason::SeqsRequired,
                    "seqs is empty; name at least one position",
                ));
            }
            if seqs.len() > PAGE_ENTRIES_MAX as usize {
                return Err(Failure::argument_limit(
                    "seqs_max",
                    PAGE_ENTRIES_MAX.into(),
                    seqs.len() as u64,
                ));
            }
            seqs.sort_unstable();
            seqs.dedup();
            (MessageOrder::Seqs, PAGE_ENTRIES_MAX)
        }
    };
    request.page_size = page_entries(request.page_size, default_size);
    if let Some(position) = order
        .token()
        .parse(&std::mem::take(&mut request.page_token))?
    {
        match order {
            MessageOrder::NewestFirst => request.start = Some(Start::BeforeSeq(position)),
            MessageOrder::OldestFirst => request.start = Some(Start::AfterSeq(position)),
            MessageOrder::Changes => request.start = Some(Start::ChangedAfterRevision(position)),
            MessageOrder::Seqs => request.min_seq = position,
        }
    }
    Ok(order)
}
