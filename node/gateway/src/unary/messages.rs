//! `SendMessage` and `ListMessages`.
//!
//! A send passes the *intake*, which validates, filters and reviews its content, and then goes to
//! the conversation's shard. A page of messages comes from that shard. This node adds the
//! *originals*, the posts to which reposts refer, and the profiles of the senders.

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{PAGE_ENTRIES_DEFAULT, PAGE_ENTRIES_MAX};
use carillon_api::pages::page_entries;
use carillon_core::ConversationId;
use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;
use carillon_routing::query;
use carillon_routing::router::SendPriority;
use tokio::time::Instant;

use super::page_token::MessageOrder;
use super::reposts::original_of;
use crate::intake::Draft;
use crate::session::{flatten_send_result, trace_send};
use crate::unary::Call;

impl Call {
    pub(super) async fn send_message(
        self,
        request: v1::SendMessageRequest,
    ) -> Result<v1::SendMessageResponse, Failure> {
        let asked_at = Instant::now();
        let draft = Draft::send(self.actor(), request)?;
        let (conversation, _) = draft.ids();
        // An overloaded shard rejects the send here, before the intake spends work on it.
        let router = &self.gateway.router;
        router
            .admit_send(conversation, self.actor().user, SendPriority::Normal)
            .await?;
        let accepted = self.accept(draft).await?;

        let message = accepted.command();
        let conversation = message.conversation;
        let rules = self.gateway.intake.first_message_rules(&self.caller);
        let result = router.send_message(message, rules, self.deadline);
        let sent = flatten_send_result(result.await);
        if let Some(tracer) = &self.gateway.tracer {
            trace_send(tracer, asked_at, &sent);
        }
        let sent = sent?;

        self.gateway.metrics.send_acknowledged(sent.duplicate);
        // A duplicate is a retry of a stored message, which the conversation's limit has counted.
        if !sent.duplicate {
            let rate_limiter = &self.gateway.admission.rate_limiter;
            rate_limiter.charge_conversation(&self.caller, conversation);
        }
        // A filter wants the message reported to the moderators. The report needs its `seq`.
        if let Some(flagged) = accepted.flagged() {
            flagged.report(Some(sent.seq));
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
        let conversation = ConversationId::parse(std::mem::take(&mut request.conversation_id))?;
        let order = prepare(&mut request)?;
        let mut query = query::Messages {
            user: self.user.clone(),
            conversation,
            request,
        };
        // The generation changes when a recovery may have lost messages. Read it before the page,
        // so that old messages never get the new generation.
        let generation = self.gateway.history_generation();

        // With its originals a page may be too large. It is then read again with at most half of its
        // messages, because only the shard knows which range a shorter page covers.
        let (mut page, next) = loop {
            let (mut page, next) = self.query(query.clone()).await?;
            let messages = Vec::from_iter(&mut page.messages);
            let fitting = self.fill_originals(messages).await?;
            if fitting == page.messages.len() || query.request.page_size == 1 {
                break (page, next);
            }
            // `fitting` is at least 1, so the size falls to 1 at worst, which ends the loop.
            query.request.page_size = (query.request.page_size / 2).min(fitting as u32);
        };
        page.history_generation = generation;
        page.next_page_token = order.token().after(next.as_ref());

        let mut senders = Vec::with_capacity(page.messages.len());
        for message in &page.messages {
            senders.push(message.sender_id.as_str());
            senders.extend(original_of(message).map(|original| original.sender_id.as_str()));
        }
        let profiles = self.available_profiles(senders).await;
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
            // The request keeps its list of positions, and skips those of earlier pages.
            MessageOrder::Seqs => request.min_seq = position,
        }
    }
    Ok(order)
}
