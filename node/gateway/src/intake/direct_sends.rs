//! The sends of one stream that may need a lookup: to direct conversations and threads, or with mentions.
//!
//! The shard rejects a first message until the node has checked it
//! ([`carillon_routing::first_message`]). Later sends must not overtake it meanwhile. So a stream
//! has one send in flight to a conversation until it knows that the conversation has a message.
//! That send is submitted at once, like all others. Later sends also wait for one that mentions users.
//!
//! The shard needs the consent of the recipient or of the mentioned users, or the thread's root,
//! which the node must read elsewhere. The one send in flight is the *leading* send. Its sink,
//! which gets the shard's reply, makes the second attempt and then releases the waiting sends.
//!
//! Owner of the state: the mutex of [`DirectSends`], which is never held during a submission.
//! Invariants: the sends to one conversation reach its shard in their order; each is answered once;
//! waiting sends count as in flight, so `sends_in_flight_max` limits them.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use carillon_core::command::SendMessageRef;
use carillon_core::{Command, CommandError, ConversationId, Reply, Slot};
use carillon_routing::first_message::{FirstMessageRules, needs_lookup};
use carillon_routing::operation::{CommandSink, OperationError, RequestContext};
use carillon_routing::router::Router;
use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of conversations with a message that a stream remembers.
const BEGUN_MAX: usize = 256;

/// A send that is ready for the router.
pub(crate) struct PendingSend {
    pub slot: Slot,
    /// The encoded `SendMessage`.
    pub command: Bytes,
    pub deadline: Instant,
    pub sink: Arc<dyn CommandSink>,
    pub context: RequestContext,
    /// It mentions users whose consent its shard may need.
    pub has_mentions: bool,
}

impl PendingSend {
    pub fn submit(self, router: &Router) {
        router.submit(
            self.slot,
            self.command,
            self.deadline,
            self.sink,
            self.context,
        );
    }
}

/// The hash of a conversation's id. The id itself would keep its receive buffer in memory.
/// After a collision, a first message may skip the node's check. The shard then rejects it.
type Fingerprint = u64;

#[derive(Default)]
struct State {
    /// Conversations that have a message.
    begun: HashSet<Fingerprint>,
    /// The conversations with a leading send in flight, and the sends that wait for it.
    waiting: HashMap<Fingerprint, VecDeque<PendingSend>>,
}

/// Keeps the sends of one stream in order during lookups.
pub(crate) struct DirectSends {
    router: Arc<Router>,
    rules: FirstMessageRules,
    /// Sinks may be called outside the runtime.
    runtime: Handle,
    state: Mutex<State>,
}

impl DirectSends {
    pub fn new(router: Arc<Router>, rules: FirstMessageRules) -> Arc<Self> {
        Arc::new(Self {
            router,
            rules,
            runtime: Handle::current(),
            state: Mutex::default(),
        })
    }

    /// Submits a send, or lets it wait for an earlier one that may need a lookup. `may_be_first` says
    /// that the first message of its conversation needs one.
    pub fn submit(
        self: &Arc<Self>,
        conversation: &ConversationId,
        may_be_first: bool,
        send: PendingSend,
    ) {
        let conversation = xxh3_64(conversation.as_bytes());
        let mut state = self.state.lock();
        let may_lead = send.has_mentions || (may_be_first && !state.begun.contains(&conversation));
        if !may_lead && !state.waiting.contains_key(&conversation) {
            drop(state);
            return send.submit(&self.router);
        }
        match state.waiting.entry(conversation) {
            Entry::Occupied(waiting) => return waiting.into_mut().push_back(send),
            Entry::Vacant(vacant) => vacant.insert(VecDeque::new()),
        };
        drop(state);
        self.submit_leading(conversation, send);
    }

    /// Submits the send for which all later ones to its conversation wait.
    fn submit_leading(self: &Arc<Self>, conversation: Fingerprint, send: PendingSend) {
        let sink = Arc::new(LeadingSend {
            sends: self.clone(),
            conversation,
            command: send.command.clone(),
            deadline: send.deadline,
            sink: send.sink,
        });
        PendingSend { sink, ..send }.submit(&self.router);
    }

    /// Removes the next waiting send. If there is none, later sends no longer wait. `has_begun`
    /// says that the conversation now has a message.
    fn next(&self, conversation: Fingerprint, has_begun: bool) -> Option<PendingSend> {
        let mut state = self.state.lock();
        let next = state.waiting.get_mut(&conversation)?.pop_front();
        if next.is_none() {
            state.waiting.remove(&conversation);
            if has_begun {
                // The set is only a cache. Without its entry, a conversation gets one more leading
                // send.
                if state.begun.len() >= BEGUN_MAX {
                    state.begun.clear();
                }
                state.begun.insert(conversation);
            }
        }
        next
    }
}

/// The sink of a send that may need a lookup.
#[derive(Clone)]
struct LeadingSend {
    sends: Arc<DirectSends>,
    conversation: Fingerprint,
    command: Bytes,
    deadline: Instant,
    sink: Arc<dyn CommandSink>,
}

impl LeadingSend {
    /// Reads what the shard lacks, and sends the message again.
    async fn send_again(&self, rejection: CommandError) -> Result<Reply, OperationError> {
        let Ok(Command::SendMessage(message)) = Command::decode(&self.command) else {
            return Err(OperationError::Internal("cannot decode a send".to_owned()));
        };
        let message = SendMessageRef {
            conversation: &message.conversation,
            sender: &message.sender,
            client_message_id: &message.client_message_id,
            content: &message.content,
            can_message: message.can_message,
            expiry: message.expiry,
            first_attempt: message.first_attempt,
            consenting: None,
        };
        let DirectSends { router, rules, .. } = &*self.sends;
        let sent = router
            .send_after_lookup(message, rejection, *rules, self.deadline)
            .await?;
        Ok(sent.map_or_else(Reply::Rejected, Reply::Sent))
    }

    /// Answers the send, and continues with the sends that wait for it.
    fn finish(&self, context: RequestContext, result: Result<Reply, OperationError>) {
        let has_begun = matches!(result, Ok(Reply::Sent(_)));
        let error = result.as_ref().err().cloned();
        self.sink.complete(context, result);
        let conversation = self.conversation;
        let Some(mut send) = self.sends.next(conversation, has_begun) else {
            return;
        };
        let sends = self.sends.clone();
        // A sink must not call the router.
        self.sends.runtime.spawn(async move {
            loop {
                match &error {
                    // The client repeats the failed send, so later ones must not be stored first.
                    Some(error) => send.sink.complete(send.context, Err(error.clone())),
                    // The conversation has a message, so the waiting sends go, in their order.
                    None if has_begun && !send.has_mentions => send.submit(&sends.router),
                    // This send has mentions, or may be the first message after a rejected one.
                    None => return sends.submit_leading(conversation, send),
                }
                match sends.next(conversation, has_begun) {
                    Some(next) => send = next,
                    None => return,
                }
            }
        });
    }
}

impl CommandSink for LeadingSend {
    fn complete(&self, context: RequestContext, result: Result<Reply, OperationError>) {
        let rejection = match result {
            Ok(Reply::Rejected(rejection)) if needs_lookup(&rejection) => rejection,
            result => return self.finish(context, result),
        };
        let send = self.clone();
        self.sends.runtime.spawn(async move {
            let result = send.send_again(rejection).await;
            send.finish(context, result);
        });
    }
}
