//! Messages as the chat shows them.

use carillon_client::proto as v1;
use v1::message::Body;
use v1::system_message::Change;

use crate::commands::chat::screen::text::safe;
use crate::format;

/// The displayed parts of a message. All text is safe for a terminal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Number of the message in the conversation. Outgoing messages have numbers after all stored
    /// ones.
    pub seq: u64,
    /// Identifies an outgoing message after it is stored.
    pub client_message_id: String,
    pub sender: String,
    pub sent_at_ms: i64,
    pub text: String,
    pub kind: Kind,
    /// Of two copies of a message, the one with the larger revision is newer.
    pub revision: u64,
    pub is_edited: bool,
    pub is_pinned: bool,
    /// Reactions with their counts.
    pub reactions: Vec<String>,
    /// Number of the message that this one replies to; 0 if it is no reply.
    pub reply_to: u64,
    pub delivery: Delivery,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Written by a user.
    User,
    /// Written by the server, for example when a user joins or the name changes.
    System,
    /// Deleted, expired or hidden; `text` says which.
    Removed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivery {
    Sending,
    Stored,
    /// Not stored, with the reason.
    Failed(String),
}

/// The effect of an entry on the displayed messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// A new message.
    New(Message),
    /// An earlier message was edited or deleted. The entry may have its new form.
    Change { seq: u64, message: Option<Message> },
    /// The user has hidden this message.
    Hidden { seq: u64 },
    /// An entry that is not shown, for example that a user joined a large group.
    Unlisted { seq: u64 },
}

impl From<&v1::Message> for Entry {
    fn from(message: &v1::Message) -> Self {
        let seq = message.seq;
        if format::is_hidden(message) {
            return Self::Hidden { seq };
        }
        match message.system().and_then(|system| system.change.as_ref()) {
            Some(Change::MessageEdited(_) | Change::MessageDeleted(_)) => {
                let changed = message.changed_message().filter(|it| format::is_shown(it));
                Self::Change {
                    seq,
                    message: changed.map(Message::from),
                }
            }
            _ if format::is_shown(message) => Self::New(Message::from(message)),
            _ => Self::Unlisted { seq },
        }
    }
}

impl From<&v1::Message> for Message {
    fn from(message: &v1::Message) -> Self {
        let (kind, text) = match &message.body {
            // The original message is shown above the reply, not within it.
            Some(Body::Content(content)) => (Kind::User, format::words(content)),
            Some(Body::System(_)) => {
                let text = format::content(message);
                (Kind::System, text.trim_start_matches("* ").to_owned())
            }
            Some(Body::Deletion(_)) | None => (Kind::Removed, format::content(message)),
        };
        let has_content = kind == Kind::User;
        Self {
            seq: message.seq,
            client_message_id: message.client_message_id.clone(),
            sender: safe(&message.sender_id),
            sent_at_ms: message.sent_at_ms,
            text: safe(&text),
            kind,
            revision: message.revision(),
            is_edited: has_content && message.edited_at_ms > 0,
            is_pinned: has_content && format::is_pinned(message),
            reactions: match has_content {
                true => message.reactions().iter().map(reaction).collect(),
                false => Vec::new(),
            },
            reply_to: message.content().map_or(0, |it| it.reply_to_seq),
            delivery: Delivery::Stored,
        }
    }
}

/// A reaction and its count, joined by a non-breaking space.
fn reaction(reaction: &v1::Reaction) -> String {
    let symbol = safe(&reaction.reaction);
    match reaction.count {
        0 | 1 => symbol,
        count => format!("{symbol}\u{a0}{count}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_messages_are_not_shown_as_messages() {
        let system_message = |change| v1::Message {
            seq: 9,
            body: Some(Body::System(Box::new(v1::SystemMessage {
                change: Some(change),
                ..Default::default()
            }))),
            ..Default::default()
        };
        let changed = v1::Message {
            seq: 4,
            body: Some(Body::Content(v1::Content::plain("new"))),
            ..Default::default()
        };
        let change = Entry::Change {
            seq: 9,
            message: Some(Message::from(&changed)),
        };
        let edited = system_message(Change::MessageEdited(Box::new(v1::MessageEdited {
            actor_id: "bob".into(),
            seq: 4,
            message: Some(Box::new(changed)),
        })));
        assert_eq!(Entry::from(&edited), change);
        let joined = v1::Message {
            unlisted: true,
            ..system_message(Change::MembersAdded(v1::MembersAdded::default()))
        };
        assert_eq!(Entry::from(&joined), Entry::Unlisted { seq: 9 });
        let deleted = system_message(Change::Deleted(v1::ConversationDeleted {
            actor_id: "bob".into(),
        }));
        let Entry::New(message) = Entry::from(&deleted) else {
            panic!("expected a displayed system message");
        };
        assert_eq!(message.kind, Kind::System);
        assert_eq!(message.text, "bob deleted the group");
    }

    #[test]
    fn edits_pins_and_reactions_are_shown_in_the_message() {
        let message = v1::Message {
            seq: 3,
            sender_id: "bob".into(),
            body: Some(Body::Content(v1::Content::plain("hi\x1b[2J"))),
            edited_at_ms: 1,
            annotations: Some(Box::new(v1::Annotations {
                revision: 4,
                pinned: true,
                reactions: vec![v1::Reaction {
                    reaction: "👍".into(),
                    count: 2,
                    own: None,
                }],
            })),
            ..Default::default()
        };
        let shown = Message::from(&message);
        assert_eq!(shown.text, "hi\u{fffd}[2J");
        assert!(shown.is_edited && shown.is_pinned);
        assert_eq!(shown.reactions, ["👍\u{a0}2"]);
    }
}
