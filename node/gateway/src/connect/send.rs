//! The frame `Send`: passes a message through the intake, and submits it to the router.
//!
//! The intake checks a content, and may *review* it: it then waits for filters, files or a webhook.
//! The router passes the command to the conversation's shard. The reader does not wait for that
//! shard: a sink gets the reply and answers the frame. So a stream can have many sends in flight.

use std::sync::Arc;

use carillon_api::error::Failure;
use carillon_api::limits::SENDS_IN_FLIGHT_MAX;
use carillon_core::command::TypedCommand as _;
use carillon_core::timeline::delivery::Mentions;
use carillon_core::{ConversationId, Reply};
use carillon_proto::v1::recent_error::Kind;
use carillon_proto::v1::server_frame::Frame;
use carillon_routing::operation::{CommandSink, OperationError, RequestContext};
use carillon_routing::router::SendPriority;

use crate::admission::bound_keys::check_agent;
use crate::admission::rate_limiter::RateLimiter;
use crate::connect::{Identity, Reader};
use crate::intake::content;
use crate::intake::direct_sends::{DirectSends, PendingSend};
use crate::intake::{Actor, Checked, Draft, NewMessage};
use crate::rejections::RequestIds;
use crate::session::{Session, frames};

impl Reader {
    /// Submits a message, or answers with the error. During a review, later frames of this stream
    /// wait, so that messages stay in order.
    /// `heard_at` is the arrival of this frame, so the time of a review counts against the
    /// deadline.
    pub(super) async fn send(&mut self, identity: &Identity, request_id: u64, send: frames::Send) {
        let (streams, caller) = (&self.streams, self.session.caller());
        let actor = Actor {
            caller,
            user: &identity.user,
        };
        let ids = RequestIds {
            conversation: send.conversation_id.clone(),
            client_message: send.client_message_id.clone(),
        };
        let size_bytes = send.content.len();

        let draft = self.draft(actor, identity, send);
        let checked = async {
            let draft = draft?;
            let (conversation, id) = draft.ids();

            // A support agent in the web console may use only the conversations of their teams.
            check_agent(caller, conversation.as_bytes())?;

            // Under overload, the router prefers a stream that waits for no other send.
            let priority = if self.session.has_sends_in_flight() {
                SendPriority::Low
            } else {
                SendPriority::Normal
            };
            let router = &streams.shards.router;
            let admit = router.admit_send(conversation, actor.user, priority);

            // After an overload has rejected a send, `retry_order` rejects later ones to the same
            // conversation. Otherwise they would overtake its retry.
            self.retry_order
                .admit(conversation, id, self.heard_at, admit)
                .await?;

            let checked = streams.intake.check(draft)?;
            let paid = streams.intake.pay_message(actor, size_bytes, self.heard_at);
            paid.await.map(|()| checked)
        };
        let checked = checked.await;

        let accepted = match checked {
            Ok(Checked::Accepted(accepted)) => Ok(accepted),
            // Boxed: otherwise each idle stream would hold the memory of a review.
            Ok(checked) => Box::pin(streams.intake.review(checked)).await,
            Err(failure) => Err(failure),
        };
        let accepted = match accepted {
            Ok(accepted) => accepted,
            Err(failure) => return self.reject_send(request_id, failure, &ids),
        };

        // From here on the send counts as in flight, until its sink answers it.
        if !self.session.begin_send() {
            let max = u64::from(SENDS_IN_FLIGHT_MAX);
            let failure = Failure::rate_limited("sends_in_flight_max", max, max + 1);
            return self.reject_send(request_id, failure, &ids);
        }
        let message = accepted.command();
        let mut sink = self.sink(message.conversation, ids);

        // A flagged text is reported to moderators, or reviewed late, but only once it is stored.
        if let Some(flagged) = accepted.flagged() {
            sink = flagged.wrap_sink(sink);
        }
        // `can_message` is already set for callers who need no consent.
        let (conversation, needs_consent) = (message.conversation, message.can_message.is_none());
        let send = PendingSend {
            has_mentions: needs_consent
                && !conversation.is_direct()
                && !content::is_plain(message.content)
                && !Mentions::named(message.content).is_empty(),
            slot: message.conversation.slot(),
            command: message.encoded(),
            deadline: self.heard_at + streams.limits.op_timeout,
            sink,
            context: RequestContext {
                request: request_id,
                at: self.heard_at,
            },
        };

        // The shard may reject a first message, or one with mentions, until this node has looked up
        // a consent or a thread's root. `DirectSends` then makes the second attempt, and keeps the
        // later sends behind it.
        let router = &streams.shards.router;
        let may_be_first = (needs_consent && conversation.is_direct()) || conversation.is_thread();
        if !may_be_first && !send.has_mentions && self.direct_sends.is_none() {
            return send.submit(router);
        }
        let direct_sends = self.direct_sends.get_or_insert_with(|| {
            DirectSends::new(router.clone(), streams.intake.first_message_rules(caller))
        });
        direct_sends.submit(conversation, may_be_first, send);
    }

    /// Charges a message to the rate limits of the user and the device, and parses it.
    fn draft<'a>(
        &self,
        actor: Actor<'a>,
        identity: &Identity,
        send: frames::Send,
    ) -> Result<Draft<'a, NewMessage>, Failure> {
        // `share_key` names the device's share of its user's rate limits.
        let (user, device) = (actor.user.as_bytes(), Some(&*identity.share_key));
        let rate_limiter = &self.streams.admission.rate_limiter;
        rate_limiter.acquire_send(actor.caller, user, device, self.heard_at)?;
        // The configuration may reserve sending for the application backend.
        self.streams
            .admission
            .check_not_reserved(actor.caller, "SendMessage")?;
        let tenants = &self.streams.accounts.tenants;
        tenants.acquire_send(actor.caller, actor.user)?;
        Draft::from_frame(actor, send)
    }

    fn reject_send(&self, request_id: u64, failure: Failure, ids: &RequestIds) {
        self.session.record_error(Kind::Send, "Send", &failure, ids);
        let error = failure.into_request_error(request_id);
        self.streams.metrics.send_error(&error, None);
        self.session.answer(Frame::Error(error));
    }

    /// Returns the sink for the reply to a send. It also charges the conversation's limit, if there
    /// is one.
    fn sink(&self, conversation: &ConversationId, ids: RequestIds) -> Arc<dyn CommandSink> {
        let rate_limiter = &self.streams.admission.rate_limiter;
        let is_limited = rate_limiter.limits_conversation(self.session.caller(), conversation);
        Arc::new(SendSink {
            session: self.session.clone(),
            ids,
            limit: is_limited.then(|| (rate_limiter.clone(), conversation.clone())),
        })
    }
}

/// Passes the reply to a send to its stream.
struct SendSink {
    session: Arc<Session>,
    ids: RequestIds,
    /// The conversation's limit, to which the send is charged once it is stored.
    limit: Option<(Arc<RateLimiter>, ConversationId)>,
}

impl CommandSink for SendSink {
    fn complete(&self, context: RequestContext, result: Result<Reply, OperationError>) {
        // A retry of a stored message is a duplicate, and must not be charged again.
        let is_new = |reply: &Reply| matches!(reply, Reply::Sent(sent) if !sent.duplicate);
        if let Some((rate_limiter, conversation)) = &self.limit
            && result.as_ref().is_ok_and(is_new)
        {
            rate_limiter.charge_conversation(self.session.caller(), conversation);
        }
        self.session.complete(context, result, &self.ids);
    }
}
