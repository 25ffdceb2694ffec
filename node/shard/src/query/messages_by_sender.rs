//! The query for all messages of a user.

use carillon_core::consent::RecordOwner;
use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, Seq, UserId};
use carillon_proto::internal;

use crate::query::moderation::slot_range;
use crate::query::{Answerable, QueryError};
use carillon_routing::query::slot;

/// Maximum number of owners of consent records in an answer.
const RECORD_OWNERS_MAX: usize = 1_024;
/// Maximum number of reports in an answer.
const REPORTS_MAX: usize = 256;

impl Answerable for internal::MessagesBySenderQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let sender = UserId::copied(&self.user_id)?;
        let slot = slot(self.slot).ok_or(QueryError::Malformed)?;
        let from = match self.from_conversation_id.as_str() {
            "" => None,
            id => Some((ConversationId::copied(id)?, Seq(self.from_seq))),
        };
        let page = read::messages_by_sender(reader, slot, &sender, from.as_ref());
        let owners = match page.next {
            Some(_) => Vec::new(),
            None => read::record_owners(reader, slot, &sender, RECORD_OWNERS_MAX),
        };
        let reports = match page.next {
            Some(_) => Vec::new(),
            None => read::reports_with(reader, slot, &sender, REPORTS_MAX),
        };
        let (next_conversation_id, next_seq) = match page.next {
            Some((conversation, seq)) => (conversation.as_str().to_owned(), seq.0),
            None => (String::new(), 0),
        };
        let messages = page.messages.iter();
        Ok(internal::MessagesBySenderAnswer {
            messages: messages
                .map(|(conversation, seq, _)| internal::MessageRef {
                    conversation_id: conversation.as_str().to_owned(),
                    seq: seq.0,
                })
                .collect(),
            reacted: page
                .reacted
                .iter()
                .map(|(conversation, seq)| internal::MessageRef {
                    conversation_id: conversation.as_str().to_owned(),
                    seq: seq.0,
                })
                .collect(),
            texts: page
                .texts
                .iter()
                .map(|(conversation, seq)| internal::MessageRef {
                    conversation_id: conversation.as_str().to_owned(),
                    seq: seq.map_or(0, Seq::get),
                })
                .collect(),
            record_owners: owners.iter().map(record_owner).collect(),
            entries: page.entries,
            report_ids: reports.iter().map(ToString::to_string).collect(),
            next_conversation_id,
            next_seq,
            ranges_lost: 0,
        })
    }
}

impl Answerable for internal::UsedSlotsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let slots = slot_range(self.first_slot, self.last_slot)?;
        let used = read::used_slots(reader, slots, slots.first);
        Ok(internal::UsedSlotsAnswer {
            slots: used.map(|slot| u32::from(slot.0)).collect(),
        })
    }
}

fn record_owner(owner: &RecordOwner) -> internal::RecordOwner {
    let (group_id, user) = match owner {
        RecordOwner::User(user) => ("", user),
        RecordOwner::Group { group, outsider } => (group.as_str(), outsider),
    };
    internal::RecordOwner {
        group_id: group_id.to_owned(),
        user_id: user.as_str().to_owned(),
    }
}
