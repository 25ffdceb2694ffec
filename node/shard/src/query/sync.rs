//! A user's inbox, and the positions of the user's devices in it.

use carillon_base::convert::{contact, conversation_state};
use carillon_core::records::InboxEntry;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, DeviceId, InboxSeq, Seq, UserId, read};
use carillon_proto::internal;

use crate::query::{Answerable, QueryError};

impl Answerable for internal::InboxQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let page = read::inbox_page(
            reader,
            &user,
            InboxSeq(self.after_inbox_seq),
            self.limit as usize,
        );
        let reference = |conversation: &ConversationId, seq: Seq| internal::MessageRef {
            conversation_id: conversation.as_str().to_owned(),
            seq: seq.0,
        };
        let entries = page.entries.into_iter().map(|(inbox_seq, entry)| {
            let mut shown = internal::InboxRef {
                inbox_seq: inbox_seq.0,
                ..Default::default()
            };
            match &entry {
                InboxEntry::Message(record) => {
                    shown.message = Some(reference(&record.conversation, record.seq));
                }
                InboxEntry::Hidden(conversation, seq) => {
                    shown.message = Some(reference(conversation, *seq));
                }
                InboxEntry::ConversationState(conversation) => {
                    let state = read::row_state(reader, &user, conversation).unwrap_or_default();
                    shown.state = Some(Box::new(conversation_state(conversation, &state)));
                }
                InboxEntry::Contact(other) => {
                    let record = read::contact(reader, &user, other);
                    shown.contact = Some(Box::new(contact(other, &record)));
                }
            }
            shown
        });
        Ok(internal::InboxAnswer {
            entries: entries.collect(),
            inbox_head: page.head.0,
            expired_through: page.expired_through.0,
        })
    }
}

impl Answerable for internal::CursorQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let device = DeviceId::copied(&self.device_id)?;
        Ok(internal::CursorAnswer {
            inbox_seq: read::cursor(reader, &user, &device).0,
        })
    }
}
