//! Converts events and responses of the SDK to those of the model.

use carillon_client::Event;
use carillon_client::proto as v1;
use v1::system_message::Change;

use crate::commands::chat::screen::conversations::Conversation;
use crate::commands::chat::screen::event::{Changes, Page, SessionEvent};
use crate::commands::chat::screen::message::Entry;
use crate::commands::chat::screen::text::safe;
use crate::format;

/// Converts an event. Returns `None` if the chat does not show it.
pub fn session_event(event: Event) -> Option<SessionEvent> {
    Some(match event {
        Event::Message(entry) => new_entry(entry.message.as_ref()?, entry.unread),
        Event::TimelineMessage(message) => new_entry(&message, 0),
        Event::ConversationState(entry) => state(entry.state.as_deref()?),
        Event::Ephemeral(event) => match event.kind? {
            v1::ephemeral_event::Kind::Typing(typing) => SessionEvent::Typing {
                conversation: event.conversation_id,
                user: event.sender_id,
                has_stopped: typing.stopped,
            },
            v1::ephemeral_event::Kind::ReadSeq(seq) => SessionEvent::Read {
                conversation: event.conversation_id,
                user: event.sender_id,
                seq,
            },
            v1::ephemeral_event::Kind::Custom(_) | v1::ephemeral_event::Kind::DeliveredSeq(_) => {
                return None;
            }
        },
        Event::MessagesUpdated(updated) => SessionEvent::Updated {
            changes: changes(&updated),
            conversation: updated.conversation_id,
        },
        Event::Presence(presence) => SessionEvent::Presence {
            user: presence.user_id,
            is_online: presence.online,
        },
        Event::Connected { endpoint, .. } => SessionEvent::Connected { endpoint },
        Event::Disconnected {
            reconnecting: true, ..
        } => SessionEvent::Disconnected,
        Event::InboxExpired { .. } => SessionEvent::Missed {
            conversation: None,
            through_seq: 0,
        },
        Event::HistoryChanged { .. } => SessionEvent::HistoryChanged,
        Event::TimelineHead(head) => SessionEvent::Missed {
            conversation: Some(head.conversation_id),
            through_seq: head.last_seq,
        },
        Event::RoomMessagesSkipped(skipped) => SessionEvent::Skipped {
            conversation: skipped.conversation_id,
            message_count: skipped.skipped_count,
        },
        Event::RoomLeft { error, .. } => SessionEvent::RoomLeft {
            reason: error.to_string(),
        },
        _ => return None,
    })
}

fn new_entry(message: &v1::Message, unread: u32) -> SessionEvent {
    SessionEvent::Entry {
        conversation: message.conversation_id.clone(),
        entry: Entry::from(message),
        unread,
        new_name: new_name(message).map(str::to_owned),
    }
}

/// Returns the new name of a group, if the message changes it.
fn new_name(message: &v1::Message) -> Option<&str> {
    match message.system()?.change.as_ref()? {
        Change::Created(created) => Some(&created.name),
        Change::Updated(changed) => changed.update.as_ref()?.name.as_deref(),
        _ => None,
    }
}

/// Converts the changed messages of a frame, or of a call.
pub fn changes(updated: &v1::MessagesUpdated) -> Changes {
    Changes {
        after_revision: updated.after_revision,
        revision: updated.revision,
        entries: updated.messages.iter().map(Entry::from).collect(),
    }
}

/// Whether the user has chosen fewer notifications than for all messages.
fn is_muted(state: &v1::ConversationState) -> bool {
    let level = format::notification_level(state.notifications.as_ref(), format::now_ms());
    matches!(
        level,
        v1::NotificationLevel::Mentions | v1::NotificationLevel::None
    )
}

fn state(state: &v1::ConversationState) -> SessionEvent {
    SessionEvent::ConversationState {
        conversation: state.conversation_id.clone(),
        unread: state.unread,
        read_seq: state.read_seq,
        is_pinned: state.pinned,
        is_muted: is_muted(state),
        is_listed: !state.archived && !state.hidden,
    }
}

/// Converts a conversation of the user's list.
pub fn conversation(summary: &v1::ConversationSummary, user: &str) -> Conversation {
    let state = summary.state.clone().unwrap_or_default();
    Conversation {
        id: summary.conversation_id.clone(),
        title: safe(&format::summary_title(summary, user)),
        preview: safe(&format::preview_text(summary)),
        unread: state.unread,
        read_seq: state.read_seq,
        is_pinned: state.pinned,
        is_muted: is_muted(&state),
        draft: String::new(),
    }
}

/// Converts a page that was read from the newest to the oldest message.
pub fn page(answer: &v1::ListMessagesResponse) -> Page {
    Page {
        entries: answer.messages.iter().rev().map(Entry::from).collect(),
        is_complete: answer.next_page_token.is_empty(),
        covered: (answer.covered_to > 0).then_some((answer.covered_from, answer.covered_to)),
        revision: answer.revision,
    }
}
