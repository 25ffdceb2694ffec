//! Queries for dead letters: webhook events that the application backend rejected.
//!
//! A letter stores only the event's id: a timeline, a report or an inbox, and a position in it. So
//! the event is built again from the current state. `only` selects one letter among the first
//! `limit`; its caller sets the limit to `DEAD_LETTERS_MAX`, the most that one slot can have.

use carillon_api::reports;
use carillon_api::webhook_entry::with_changed_message;
use carillon_core::records::InboxEntry;
use carillon_core::view::ReadView;
use carillon_core::webhooks::{DeadLetter, TimelineId};
use carillon_core::{InboxSeq, Page, Seq, read};
use carillon_proto::v1;
use carillon_proto::v1::webhook_event::Event;
use carillon_routing::query;
use prost::Message as _;

use crate::query::{Answerable, QueryError};

/// Maximum size of the events in an answer, in bytes.
const EVENTS_BYTES_MAX: usize = 1 << 20;

impl Answerable for query::DeadLetters {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        // The additional letter only tells whether another page follows.
        let letters = read::dead_letters(view, self.slots, self.after.as_ref(), self.limit + 1);
        let mut more = letters.len() > self.limit;
        let mut page = Page::EMPTY;
        let mut bytes = 0;

        let is_wanted = |letter: &DeadLetter| self.only.as_ref().is_none_or(|id| letter.id == *id);
        for letter in letters.into_iter().take(self.limit).filter(is_wanted) {
            let event = dead_letter(view, &letter);
            bytes += event.encoded_len();
            // A view is exhausted when its reads have cost enough for one page. Each page has at
            // least one letter, so that the caller makes progress.
            if (bytes > EVENTS_BYTES_MAX || view.is_exhausted()) && !page.items.is_empty() {
                more = true;
                break;
            }
            page.items.push(event);
            page.next = Some((letter.at, letter.id));
        }

        page.next = page.next.filter(|_| more);
        Ok(page)
    }
}

fn dead_letter(view: &impl ReadView, letter: &DeadLetter) -> v1::DeadLetter {
    let seq = letter.id.seq;
    let event = match &letter.id.timeline {
        TimelineId::Conversation(conversation) => {
            let entry = read::unrestricted::message(view, conversation, Seq(seq));
            Event::MessageCreated(Box::new(match entry {
                Some(record) => with_changed_message(view, conversation, Seq(seq), record),
                None => message_reference(conversation.as_str(), seq),
            }))
        }
        TimelineId::Report(report) => Event::ReportCreated(reports::created(view, *report)),
        TimelineId::Inbox(user) => {
            // A page begins after a position. If the entry has expired, the page has a later one,
            // and the event gets no message. The gateway reads the message from its shard.
            let before = InboxSeq(seq.saturating_sub(1));
            let page = read::inbox_page(view, user, before, 1);
            let entry = page.entries.into_iter().next();
            let message = match entry.filter(|(inbox_seq, _)| inbox_seq.0 == seq) {
                Some((_, InboxEntry::Message(entry))) => {
                    Some(message_reference(entry.conversation.as_str(), entry.seq.0))
                }
                _ => None,
            };
            Event::MessageMissed(Box::new(v1::MissedMessage {
                user_id: user.as_str().to_owned(),
                message,
                ..Default::default()
            }))
        }
    };
    v1::DeadLetter {
        event: Some(v1::WebhookEvent {
            id: letter.id.to_string(),
            event: Some(event),
            // The gateway sets it.
            history_generation: String::new(),
        }),
        status: letter.status.into(),
        rejected_at_ms: letter.at.0,
    }
}

/// A message with only its position, for one that may have been deleted.
fn message_reference(conversation: &str, seq: u64) -> v1::Message {
    v1::Message {
        conversation_id: conversation.to_owned(),
        seq,
        ..Default::default()
    }
}
