//! A user's inbox, and the positions of the user's devices in it.
//!
//! The *inbox* is an ordered list of everything new for a user, which devices read with `Sync`. A
//! device's *cursor* is the last entry that it has acknowledged. Entries only refer to data. This
//! shard has the user's contacts and conversation states, and returns their current values. The
//! gateway fetches the messages from their conversations' shards.

use carillon_api::convert::{contact, conversation_state};
use carillon_core::read;
use carillon_core::records::InboxEntry;
use carillon_core::view::ReadView;
use carillon_routing::query::{self, InboxAnswer, InboxRef};

use crate::query::{Answerable, QueryError};

impl Answerable for query::Inbox {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let page = read::inbox_page(view, &self.user, self.after, self.limit as usize);
        let entries = page.entries.into_iter().map(|(inbox_seq, entry)| {
            let mut shown = InboxRef {
                inbox_seq: inbox_seq.0,
                ..Default::default()
            };
            match entry {
                InboxEntry::Message(record) => {
                    shown.message = Some((record.conversation, record.seq));
                }
                // The user has deleted the message for themselves, so it resolves to a placeholder.
                InboxEntry::Hidden(conversation, seq) => {
                    shown.message = Some((conversation, seq));
                }
                InboxEntry::ConversationState(conversation) => {
                    let state =
                        read::row_state(view, &self.user, &conversation).unwrap_or_default();
                    shown.state = Some(Box::new(conversation_state(&conversation, &state)));
                }
                InboxEntry::Contact(other) => {
                    let record = read::contact(view, &self.user, &other);
                    shown.contact = Some(Box::new(contact(&other, &record)));
                }
            }
            shown
        });
        Ok(InboxAnswer {
            entries: entries.collect(),
            inbox_head: page.head.0,
            expired_through: page.expired_through.0,
        })
    }
}

impl Answerable for query::Cursor {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::cursor(view, &self.user, &self.device))
    }
}
