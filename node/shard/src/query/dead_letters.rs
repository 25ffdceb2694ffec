//! Queries for dead letters: webhook events that the application backend rejected.

use carillon_core::read;
use carillon_core::records::InboxEntry;
use carillon_core::view::ReadView;
use carillon_core::webhooks::{DeadLetter, EventId, TimelineId};
use carillon_core::{InboxSeq, Seq, SlotRange, TimestampMs};
use carillon_proto::v1::webhook_event::Event;
use carillon_proto::{internal, v1};
use carillon_routing::query::slot;
use prost::Message as _;

use crate::query::{Answerable, QueryError};
use carillon_base::convert::message;
use carillon_base::reports;

/// Maximum size of the events in an answer, in bytes.
const EVENTS_BYTES_MAX: usize = 1 << 20;

impl Answerable for internal::DeadLettersQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let slots = SlotRange {
            first: slot(self.first_slot).ok_or(QueryError::Malformed)?,
            last: slot(self.last_slot).ok_or(QueryError::Malformed)?,
        };
        let after = match self.after_id.as_str() {
            "" => None,
            id => {
                let id = EventId::parse(id).ok_or(QueryError::Malformed)?;
                Some((TimestampMs(self.after_rejected_at_ms), id))
            }
        };
        let limit = self.limit as usize;
        let letters = read::dead_letters(reader, slots, after.as_ref(), limit + 1);
        let mut answer = internal::DeadLettersAnswer {
            dead_letters: Vec::new(),
            more: letters.len() > limit,
        };
        let mut bytes = 0;
        let is_wanted =
            |letter: &DeadLetter| self.only_id.is_empty() || letter.id.to_string() == self.only_id;
        for letter in letters.into_iter().take(limit).filter(is_wanted) {
            let event = dead_letter(reader, &letter);
            bytes += event.encoded_len();
            if bytes > EVENTS_BYTES_MAX && !answer.dead_letters.is_empty() {
                answer.more = true;
                break;
            }
            answer.dead_letters.push(event);
        }
        Ok(answer)
    }
}

fn dead_letter(reader: &impl ReadView, letter: &DeadLetter) -> v1::DeadLetter {
    let seq = letter.id.seq;
    let event = match &letter.id.timeline {
        TimelineId::Conversation(conversation) => {
            let entry = read::message(reader, conversation, Seq(seq));
            Event::MessageCreated(Box::new(match entry {
                Some(record) => message(conversation, Seq(seq), record),
                None => message_reference(conversation.as_str(), seq),
            }))
        }
        TimelineId::Report(report) => Event::ReportCreated(reports::created(reader, *report)),
        TimelineId::Inbox(user) => {
            let before = InboxSeq(seq.saturating_sub(1));
            let page = read::inbox_page(reader, user, before, 1);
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
