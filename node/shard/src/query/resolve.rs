//! The messages that references from inboxes and conversation lists point to.
//!
//! An inbox and a list are in the user's shard, and store only a conversation and a seq. The
//! gateway asks the conversation's shard for the messages. The delivery to the inbox has checked
//! the membership, so a former member still gets them. With `previews`, each reference stands for
//! the newest visible message through that seq. Visibility depends on the user, so a query without
//! one ignores `previews`.

use std::collections::{HashMap, HashSet};

use carillon_api::convert;
use carillon_clock::now;
use carillon_core::read::Reader;
use carillon_core::view::ReadView;
use carillon_core::{Seq, read};
use carillon_routing::query::{self, Answer, AnswerKind, MessagesByRefAnswer, Query};

use crate::query::{Answerable, QueryError, messages, shown};

impl Answerable for query::MessagesByRef {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = MessagesByRefAnswer::default();
        if let Some(user) = self.user.as_ref().filter(|_| self.previews) {
            return Ok(messages::previews(view, user, &self.refs));
        }

        let (mut readers, mut added) = (HashMap::new(), HashSet::new());
        for &(ref id, seq) in &self.refs {
            let found = match &self.user {
                // This reference asks only for the conversation.
                _ if seq == Seq(0) => None,
                Some(user) => {
                    let reader = readers
                        .entry(id)
                        .or_insert_with(|| Reader::new(view, id, user, now()));
                    shown::delivered(reader, seq)
                }
                // The application backend reads.
                None => read::unrestricted::message(view, id, seq).map(|entry| {
                    (
                        entry.message_id,
                        convert::annotated_message(view, id, seq, entry),
                    )
                }),
            };

            // A reference beyond the conversation's end shows the gateway that a recovery has lost
            // the entry. So the answer has the last seq for each message that is missing. The empty
            // message keeps `messages` and `message_ids` parallel to `refs`.
            if found.is_none() {
                answer.ends.push(messages::end_of(view, id));
            }
            let (message_id, message) = found.unwrap_or_default();
            answer.message_ids.push(message_id.0);
            answer.messages.push(message);

            // Each conversation is in the answer once.
            if added.insert(id)
                && let Some(shown) = read::conversation(view, id).map(messages::listed)
            {
                let is_outsider = self
                    .user
                    .as_ref()
                    .is_some_and(|user| Reader::new(view, id, user, now()).access().is_err());
                answer.conversations.push(if is_outsider {
                    messages::for_outsider(shown)
                } else {
                    shown
                });
            }
        }
        Ok(answer)
    }
}

/// Whether the answer lacks some of the messages that the query references. The leader first
/// answers without confirming that it is current. If this returns true, it confirms that and reads
/// again.
pub fn lacks_messages(query: &Query, answer: &Answer) -> bool {
    let (Query::MessagesByRef(query), Ok(AnswerKind::MessagesByRef(answer))) =
        (query, &answer.result)
    else {
        return false;
    };
    // A preview may rightly be empty, so the conversation's last seq shows whether the state has
    // the entry.
    if query.previews {
        return query.refs.iter().any(|(id, seq)| {
            let mut found = answer.conversations.iter();
            !found.any(|conversation| {
                conversation.conversation_id == id.as_str() && conversation.last_seq >= seq.0
            })
        });
    }
    // A missing message is empty, so its seq is 0. A reference with seq 0 asks for none.
    let mut found = query.refs.iter().zip(&answer.messages);
    found.any(|((_, seq), message)| seq.0 > 0 && message.seq == 0)
}
