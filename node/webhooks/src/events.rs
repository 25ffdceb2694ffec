//! The posted events of `carillon.v1`, and their JSON encoding.
//!
//! A node may post an event more than once, and the backend drops duplicates by the event's id. So
//! an id is derived from what has happened, such as `message_created/team/7`, and never from the
//! attempt.
//!
//! The *history generation* is a text that changes when the cluster's data is *rewound*, as by a
//! restore. A *stored* event is one that a shard keeps until the backend has answered.

use std::sync::LazyLock;

use bytes::Bytes;
use carillon_api::webhook_entry::with_changed_message;
use carillon_core::moderation::reports::ReportId;
use carillon_core::records::MessageRecord;
use carillon_core::view::ReadView;
use carillon_core::webhooks::{EventId, REPORT_CREATED_SEQ, TimelineId};
use carillon_core::{ConversationId, InboxSeq, Seq, UserId};
use carillon_proto::{json, v1};
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor};

static BATCH: LazyLock<MessageDescriptor> = LazyLock::new(|| json::descriptor("WebhookBatch"));

/// The event for a new entry of a conversation.
pub fn message_created(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
    record: MessageRecord,
) -> v1::WebhookEvent {
    let id = EventId {
        timeline: TimelineId::Conversation(conversation.clone()),
        seq: seq.0,
    };
    v1::WebhookEvent {
        id: id.to_string(),
        event: Some(v1::webhook_event::Event::MessageCreated(Box::new(
            with_changed_message(view, conversation, seq, record),
        ))),
        ..Default::default()
    }
}

/// The event for a message that a user has missed.
pub fn message_missed(
    user: &UserId,
    inbox_seq: InboxSeq,
    missed: v1::MissedMessage,
) -> v1::WebhookEvent {
    let id = EventId {
        timeline: TimelineId::Inbox(user.clone()),
        seq: inbox_seq.0,
    };
    v1::WebhookEvent {
        id: id.to_string(),
        event: Some(v1::webhook_event::Event::MessageMissed(Box::new(missed))),
        ..Default::default()
    }
}

/// The event for a new report.
pub fn report_created(report: ReportId, created: v1::ReportCreated) -> v1::WebhookEvent {
    let id = EventId {
        timeline: TimelineId::Report(report),
        seq: REPORT_CREATED_SEQ,
    };
    v1::WebhookEvent {
        id: id.to_string(),
        event: Some(v1::webhook_event::Event::ReportCreated(created)),
        ..Default::default()
    }
}

/// The event for a notification. `subject` stands for its conversation, or for its custom id.
pub fn notification_created(
    created: v1::NotificationCreated,
    subject: &str,
    created_at_ms: i64,
) -> v1::WebhookEvent {
    let (user, device) = (&created.user_id, &created.device_id);
    v1::WebhookEvent {
        id: format!("notification_created/{user}/{device}/{subject}/{created_at_ms}"),
        event: Some(v1::webhook_event::Event::NotificationCreated(created)),
        ..Default::default()
    }
}

/// A new event of `TestWebhook`.
pub fn test() -> v1::WebhookEvent {
    v1::WebhookEvent {
        id: format!("test/{:016x}", rand::random::<u64>()),
        event: Some(v1::webhook_event::Event::Test(v1::WebhookTest {})),
        ..Default::default()
    }
}

/// Gives an event its history generation, also at the end of its id. After a rewind, new events
/// have the positions of lost ones, and the backend would drop them as duplicates.
pub fn set_generation(event: &mut v1::WebhookEvent, generation: &str) {
    if !generation.is_empty() {
        event.id.push('/');
        event.id.push_str(generation);
        generation.clone_into(&mut event.history_generation);
    }
}

/// Parses the id of a stored event. Returns it with its history generation, which may be empty.
pub fn parse_id(id: &str) -> Option<(EventId, &str)> {
    // An id without a generation parses as a whole. Otherwise its last part is the generation.
    // No part has a `/`, so an id has exactly three parts before the generation. Even a numeric
    // generation cannot be taken for the seq.
    if let Some(event) = EventId::parse(id) {
        return Some((event, ""));
    }
    let (event, generation) = id.rsplit_once('/')?;
    Some((EventId::parse(event)?, generation))
}

/// Encodes the body of a request.
///
/// # Errors
/// If an event has no JSON form.
pub fn to_json(events: &[v1::WebhookEvent]) -> anyhow::Result<Bytes> {
    let batch = v1::WebhookBatch {
        events: events.to_vec(),
    };
    json(&BATCH, &batch)
}

/// Encodes a message of the API as JSON.
pub(super) fn json(kind: &MessageDescriptor, message: &impl Message) -> anyhow::Result<Bytes> {
    let mut batch = DynamicMessage::new(kind.clone());
    batch.transcode_from(message)?;
    Ok(json::write(&batch)?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_at_the_same_position_have_other_ids_in_other_generations() {
        let bob = UserId::copied("bob").expect("an id");
        for (generation, id) in [
            ("a-1", "message_missed/bob/9/a-1"),
            ("2", "message_missed/bob/9/2"),
            ("", "message_missed/bob/9"),
        ] {
            let mut event = message_missed(&bob, InboxSeq(9), v1::MissedMessage::default());
            let stored = EventId::parse(&event.id).expect("an id");
            set_generation(&mut event, generation);
            assert_eq!((&*event.id, &*event.history_generation), (id, generation));
            assert_eq!(parse_id(id), Some((stored, generation)));
        }
    }

    #[test]
    fn events_are_encoded_as_json_with_plain_numbers() {
        let message = v1::Message {
            conversation_id: "team".to_owned(),
            seq: 7,

            sender_id: "ann".to_owned(),
            sent_at_ms: 1_797_750_000_000,
            body: Some(v1::message::Body::Content(v1::Content::plain("hello"))),
            ..Default::default()
        };
        let event = message_missed(
            &UserId::copied("bob").expect("an id"),
            InboxSeq(9),
            v1::MissedMessage {
                user_id: "bob".to_owned(),
                message: Some(message),
                badge: 2,
                ..Default::default()
            },
        );
        let json = to_json(&[event]).expect("JSON");
        let json: serde_json::Value = serde_json::from_slice(&json).expect("JSON");
        let expected = serde_json::json!({"events": [{
            "id": "message_missed/bob/9",
            "message_missed": {
                "user_id": "bob",
                "message": {
                    "conversation_id": "team",
                    "seq": 7,

                    "sender_id": "ann",
                    "sent_at_ms": 1_797_750_000_000_i64,
                    "content": {"text": "hello"},
                },
                "badge": 2,
            },
        }]});
        assert_eq!(json, expected);
    }
}
