//! The messages that references from inboxes and conversation lists point to.

use std::collections::{HashMap, HashSet};

use carillon_api::convert;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, Seq, UserId, read};
use carillon_routing::query::{self, Answer, AnswerKind, MessagesByRefAnswer, Query};

use crate::query::viewer::Viewer;
use crate::query::{Answerable, QueryError, member, messages};

impl Answerable for query::MessagesByRef {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = MessagesByRefAnswer::default();
        if let Some(user) = self.user.as_ref().filter(|_| self.previews) {
            return Ok(messages::previews(reader, user, &self.refs));
        }
        let (mut viewers, mut added) = (HashMap::new(), HashSet::new());
        for &(ref id, seq) in &self.refs {
            let found = (seq > Seq(0)).then(|| read::message(reader, id, seq));
            let found = found.flatten();
            if found.is_none() {
                answer.ends.push(messages::end_of(reader, id));
            }
            let message_id = found.as_ref().map(|record| record.message_id.0);
            answer.message_ids.push(message_id.unwrap_or_default());
            let message = found.map(|record| match &self.user {
                Some(user) => {
                    let viewer = viewers.entry(id);
                    let viewer = viewer.or_insert_with(|| Viewer::new(reader, id, user));
                    let may_see = |seq| can_see(reader, id, user, seq);
                    viewer.delivered_message(seq, record, may_see)
                }
                // The reader is the application backend, not a user.
                None => convert::annotated_message(reader, id, seq, record),
            });
            answer.messages.push(message.unwrap_or_default());
            if added.insert(id)
                && let Some(shown) = read::conversation(reader, id).map(messages::listed)
            {
                let is_outsider = self
                    .user
                    .as_ref()
                    .is_some_and(|user| member(reader, id, user).is_err());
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

/// Whether a user is now a member who may see the entry.
fn can_see(reader: &impl ReadView, conversation: &ConversationId, user: &UserId, seq: Seq) -> bool {
    member(reader, conversation, user)
        .is_ok_and(|member| seq >= read::visible_from(reader, conversation, &member))
}

/// Whether the answer lacks some of the messages that the query references.
pub fn lacks_messages(query: &Query, answer: &Answer) -> bool {
    let (Query::MessagesByRef(query), Ok(AnswerKind::MessagesByRef(answer))) =
        (query, &answer.result)
    else {
        return false;
    };
    if query.previews {
        return query.refs.iter().any(|(id, seq)| {
            let mut found = answer.conversations.iter();
            !found.any(|conversation| {
                conversation.conversation_id == id.as_str() && conversation.last_seq >= seq.0
            })
        });
    }
    let mut found = query.refs.iter().zip(&answer.messages);
    found.any(|((_, seq), message)| seq.0 > 0 && message.seq == 0)
}
