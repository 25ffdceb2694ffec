//! Reads the messages that references point to. Inboxes and conversation lists hold only
//! references; the messages are in the shards of their conversations.
//!
//! A reference is a conversation and a *seq*, the position in its timeline. The result is one page
//! for a client, so it may end before the references do. The caller continues after the last
//! returned message. The references are read in chunks, so a full page causes few needless reads.

use std::collections::HashMap;

use carillon_api::error::Failure;
use carillon_api::limits::{PAGE_BYTES_MAX, RESOLVE_CHUNK};
use carillon_core::{ConversationId, Seq, Slot, UserId};
use carillon_proto::v1;
use prost::Message;
use tokio::time::Instant;

use crate::query::{self, MessageRef, MessagesByRefAnswer, QueryWork};
use crate::router::Router;

/// The messages and conversations that references point to.
#[derive(Default)]
pub struct ResolvedMessages {
    /// The messages in the order of the references, up to the bytes of a page but at least one.
    /// `None` if a message does not exist.
    pub messages: Vec<Option<v1::Message>>,
    /// The message id of each of them; 0 if it does not exist.
    pub message_ids: Vec<u64>,
    /// The conversations of the messages.
    /// It may also have those of references after the end of the page.
    pub conversations: HashMap<String, v1::Conversation>,
    /// The last entry of the conversation of each preview, and of each message that does not exist.
    /// A reference beyond it names an entry that the conversation has lost, as in a restore. The
    /// end for a preview may be outdated, because a replaced leader may answer that query.
    pub ends: HashMap<ConversationId, Seq>,
}

/// Reads messages for a user, until a deadline.
pub struct Resolver<'a> {
    /// Sends queries to the shards.
    pub router: &'a Router,
    /// Gets the work of each query, so that the user can pay for it.
    pub count: fn(QueryWork),
    /// The reader; messages that this user has hidden are left out.
    pub user: &'a UserId,
    /// The time limit of the queries.
    pub deadline: Instant,
}

/// The slot of the conversation that a reference names.
pub fn slot_of((conversation, _): &MessageRef) -> Slot {
    conversation.slot()
}

impl Resolver<'_> {
    /// Reads the referenced messages from several shards at a time.
    pub async fn resolve(&self, refs: &[MessageRef]) -> Result<ResolvedMessages, Failure> {
        self.read(refs, false).await
    }

    /// Reads the *previews* that a conversation list shows. For each reference, that is the newest
    /// message up to its seq that the reader can see, without system messages.
    pub async fn previews(&self, refs: &[MessageRef]) -> Result<ResolvedMessages, Failure> {
        self.read(refs, true).await
    }

    async fn read(&self, refs: &[MessageRef], previews: bool) -> Result<ResolvedMessages, Failure> {
        let mut resolved = ResolvedMessages::default();
        let mut bytes = 0;
        for chunk in refs.chunks(RESOLVE_CHUNK) {
            let answers = self.answers(chunk, previews).await?;

            // Put the answers of the shards back into the order of the references.
            let mut messages = vec![(None, 0); chunk.len()];
            for (positions, answer) in answers {
                let found = answer.messages.into_iter().zip(answer.message_ids);
                for (position, (message, id)) in positions.into_iter().zip(found) {
                    // The shard returns an empty message, with the seq 0, for one that does not
                    // exist.
                    messages[position] = ((message.seq > 0).then_some(message), id);
                }
                resolved.ends.extend(answer.ends);
                for conversation in answer.conversations {
                    resolved
                        .conversations
                        .insert(conversation.conversation_id.clone(), conversation);
                }
            }

            // Take messages until the page is full.
            for ((message, id), (conversation, _)) in messages.into_iter().zip(chunk) {
                // The page also carries the conversations. Only attributes and the root message of
                // a thread take much space, so others are not counted. Counting one again for each
                // of its messages only makes the page shorter.
                let about = resolved.conversations.get(conversation.as_str());
                let about =
                    about.filter(|about| !about.attributes.is_empty() || about.root.is_some());
                bytes += about.map_or(0, Message::encoded_len);
                bytes += message.as_ref().map_or(0, Message::encoded_len);
                if bytes > PAGE_BYTES_MAX as usize && !resolved.messages.is_empty() {
                    return Ok(resolved);
                }
                resolved.messages.push(message);
                resolved.message_ids.push(id);
            }
        }
        Ok(resolved)
    }

    /// Queries the shards for a chunk of references. Returns each answer with the positions of its
    /// messages.
    async fn answers(
        &self,
        chunk: &[MessageRef],
        previews: bool,
    ) -> Result<Vec<(Vec<usize>, MessagesByRefAnswer)>, Failure> {
        let ask = |refs: Vec<MessageRef>| async move {
            let count = refs.len();
            let query = query::MessagesByRef {
                refs,
                user: Some(self.user.clone()),
                previews,
            };
            let answer = self
                .router
                .counted_query(query, self.deadline, self.count)
                .await??;
            if answer.messages.len() != count {
                return Err(Failure::internal(
                    "the answer to a query lacks some messages",
                ));
            }
            Ok(answer)
        };
        self.router
            .ask_shards(chunk, slot_of, self.deadline, ask)
            .await
    }
}
