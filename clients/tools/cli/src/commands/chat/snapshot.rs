//! What the views of the SDK show now. Both modes draw it.
//!
//! The SDK keeps the list of conversations and the open timeline current. A snapshot copies them as
//! plain data, so the full-screen mode and the line-based mode can be tested without an SDK.

use std::sync::Arc;

use carillon_client::ConversationId;
use carillon_sdk::{TimelineItem, TimelineState, proto as v1};

use crate::format;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Connection {
    Connected {
        endpoint: String,
    },
    Reconnecting {
        reason: String,
    },
    /// The cluster was restored or recovered, and the SDK reads everything again.
    Restored,
    Ended {
        reason: String,
    },
}

#[derive(Debug, Clone)]
pub struct Snapshot {
    pub user: String,
    pub connection: Connection,
    /// Pinned conversations come first, then the most recently active ones.
    pub conversations: Vec<v1::ConversationSummary>,
    pub open: Option<OpenConversation>,
}

#[derive(Debug, Clone, Default)]
pub struct OpenConversation {
    pub id: String,
    /// The loaded messages, oldest first. Unsent ones come last, and have no position (`seq`).
    pub items: Vec<Arc<TimelineItem>>,
    pub state: TimelineState,
    /// The other user of a direct conversation.
    pub peer: Option<String>,
    /// `None` in a group, and until the presence is known.
    pub is_peer_online: Option<bool>,
}

impl OpenConversation {
    /// Returns the position of the newest stored message; 0 if there is none.
    pub fn newest_seq(&self) -> u64 {
        let newest = self.items.iter().rev().find_map(|item| item.seq);
        newest.unwrap_or(0)
    }

    /// Returns how far the other user of a direct conversation has read; 0 in a group.
    pub fn peer_read_seq(&self) -> u64 {
        let mut receipts = self.state.receipts.iter();
        let receipt = receipts.find(|receipt| Some(&receipt.user_id) == self.peer.as_ref());
        receipt.map_or(0, |receipt| receipt.read_seq)
    }
}

impl Snapshot {
    pub fn open_id(&self) -> Option<&str> {
        self.open.as_ref().map(|open| open.id.as_str())
    }

    /// Returns the index of a conversation in the list.
    pub fn position(&self, id: &str) -> Option<usize> {
        let mut list = self.conversations.iter();
        list.position(|summary| summary.conversation_id == id)
    }

    pub fn get(&self, id: &str) -> Option<&v1::ConversationSummary> {
        self.conversations.get(self.position(id)?)
    }

    /// Returns the title of a conversation. `name` is for one that is not in the list.
    pub fn title(&self, id: &str, name: &str) -> String {
        match self.get(id) {
            Some(summary) => format::summary_title(summary, &self.user),
            None => format::title(id, name, &self.user),
        }
    }

    /// Finds a conversation by its number in the list, its ID, its title or its other user. Takes
    /// other words for the ID of a conversation that is not in the list.
    pub fn find(&self, words: &str) -> String {
        let list = &self.conversations;
        let number = words.parse::<usize>().ok();
        let numbered = number.and_then(|number| list.get(number.checked_sub(1)?));
        let mut titled = list.iter().filter(|summary| {
            format::summary_title(summary, &self.user).eq_ignore_ascii_case(words)
        });
        // A title of two conversations selects neither.
        let titled = titled.next().filter(|_| titled.next().is_none());
        let direct = self.get(ConversationId::direct(&self.user, words).as_str());
        match numbered.or(self.get(words)).or(titled).or(direct) {
            Some(summary) => summary.conversation_id.clone(),
            // This also resolves `@bob` to the direct conversation with bob.
            None => ConversationId::named(&self.user, words).into(),
        }
    }
}

pub fn unread(summary: &v1::ConversationSummary) -> u32 {
    summary.state.as_ref().map_or(0, |state| state.unread)
}

#[cfg(test)]
pub mod tests {
    use carillon_sdk::{Delivery, ItemKind, User};

    use super::*;

    pub const NOW_MS: i64 = 1_790_000_000_000;
    pub const BOB: &str = "direct:alice,bob";

    /// A stored message in a chat of alice.
    pub fn item(seq: u64, sender: &str, text: &str) -> TimelineItem {
        TimelineItem {
            id: format!("#{seq}"),
            seq: Some(seq),
            sender: User {
                id: sender.into(),
                ..Default::default()
            },
            is_own: sender == "alice",
            sent_at_ms: NOW_MS,
            kind: ItemKind::Content,
            text: text.into(),
            edited: false,
            reactions: Vec::new(),
            delivery: Delivery::Sent,
            local_paths: Vec::new(),
            partial: None,
            message: v1::Message {
                seq,
                sender_id: sender.into(),
                sent_at_ms: NOW_MS,
                body: Some(v1::message::Body::Content(v1::Content::plain(text))),
                ..Default::default()
            },
        }
    }

    pub fn summary(id: &str, name: &str, unread: u32) -> v1::ConversationSummary {
        v1::ConversationSummary {
            conversation_id: id.into(),
            name: name.into(),
            state: Some(v1::ConversationState {
                unread,
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    /// Alice's chat with Bob: connected, with two messages.
    pub fn snapshot() -> Snapshot {
        let items = [item(1, "bob", "Hi Alice"), item(2, "alice", "Hi Bob")];
        Snapshot {
            user: "alice".into(),
            connection: Connection::Connected {
                endpoint: "127.0.0.1:7401".into(),
            },
            conversations: vec![summary(BOB, "", 0), summary("team", "Choir", 3)],
            open: Some(OpenConversation {
                id: BOB.into(),
                items: items.map(Arc::new).into(),
                peer: Some("bob".into()),
                ..Default::default()
            }),
        }
    }

    #[test]
    fn conversations_are_found_by_number_id_title_or_user() {
        let snapshot = Snapshot {
            conversations: vec![
                summary("g1", "Team", 0),
                summary(BOB, "Bob B.", 0),
                summary("g2", "Twin", 0),
                summary("g3", "twin", 0),
            ],
            ..snapshot()
        };
        for (words, id) in [
            ("2", BOB),
            ("team", "g1"),
            ("bob", BOB),
            ("g3", "g3"),
            ("twin", "twin"),
            ("9", "9"),
            ("@carol", "direct:alice,carol"),
        ] {
            assert_eq!(snapshot.find(words), id, "{words}");
        }
    }
}
