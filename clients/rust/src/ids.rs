//! Ids of conversations and messages, and functions that create message contents.
//!
//! The server defines which characters are valid (`docs/chat/ids.md`). The client does not check
//! them, so that newer servers can allow more.
//!
//! Only a group has a free id, such as `team`. Other conversations have a prefix and derive their
//! id from their users or their parent, so a client needs no lookup. A thread has the replies to
//! one message, its root, whose position in the parent is `seq`.

use std::fmt;

use carillon_proto::v1;
use rand::Rng;

/// The id of a conversation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConversationId(String);

impl ConversationId {
    /// Returns the id of the direct conversation of two users. The order of the users does not
    /// matter. If both are the same user, it has the user's notes to themselves.
    pub fn direct(one: &str, other: &str) -> Self {
        let (first, second) = if one.as_bytes() <= other.as_bytes() {
            (one, other)
        } else {
            (other, one)
        };
        Self(format!("direct:{first},{second}"))
    }

    /// Returns the id of the conversation with the posts of a user.
    pub fn posts(author: &str) -> Self {
        Self(format!("posts:{author}"))
    }

    /// Returns the id of the thread of the message `seq` in `parent`, such as `thread:42,team`.
    pub fn thread(parent: &str, seq: u64) -> Self {
        Self(format!("thread:{seq},{parent}"))
    }

    /// Returns the parent and the position of the root, if this is a thread.
    pub fn thread_root(&self) -> Option<(&str, u64)> {
        let (digits, parent) = self.0.strip_prefix("thread:")?.split_once(',')?;
        // `parse` also takes a sign and leading zeros, which would give a thread several ids.
        let is_canonical = !digits.starts_with(['0', '+']);
        let seq = digits.parse().ok().filter(|_| is_canonical)?;
        Some((parent, seq))
    }

    /// Returns the conversation that `user` means by an id. `@bob` is the direct conversation with
    /// bob, and `thread:42,@bob` is a thread in it. Calls take such ids, too, but answers and
    /// events never contain them.
    pub fn named(user: &str, id: &str) -> Self {
        let full = |id: &str| match id.strip_prefix('@') {
            Some(other) => Self::direct(user, other),
            None => id.into(),
        };
        match Self::from(id).thread_root() {
            Some((parent, seq)) => Self::thread(full(parent).as_str(), seq),
            None => full(id),
        }
    }

    /// Returns the id as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this is a broadcast: `broadcast:everyone` or `broadcast:TAG`.
    pub fn is_broadcast(&self) -> bool {
        self.0.starts_with("broadcast:")
    }

    /// Returns the other user, if this is a direct conversation of `user`. Returns `user` for notes
    /// to oneself.
    pub fn direct_peer(&self, user: &str) -> Option<&str> {
        let (first, second) = self.0.strip_prefix("direct:")?.split_once(',')?;
        if first == user {
            Some(second)
        } else if second == user {
            Some(first)
        } else {
            None
        }
    }
}

impl From<&str> for ConversationId {
    fn from(id: &str) -> Self {
        Self(id.to_owned())
    }
}

impl From<&String> for ConversationId {
    fn from(id: &String) -> Self {
        Self(id.clone())
    }
}

impl From<String> for ConversationId {
    fn from(id: String) -> Self {
        Self(id)
    }
}

impl From<&ConversationId> for ConversationId {
    fn from(id: &ConversationId) -> Self {
        id.clone()
    }
}

impl From<ConversationId> for String {
    fn from(id: ConversationId) -> Self {
        id.0
    }
}

impl fmt::Display for ConversationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The sender's own id of a message. If a user sends several messages with the same id to a
/// conversation, only the first one is stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientMessageId(String);

impl ClientMessageId {
    /// Returns a new id with 128 random bits.
    pub fn random() -> Self {
        Self(random_hex())
    }

    /// Returns the id as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for ClientMessageId {
    fn from(id: &str) -> Self {
        Self(id.to_owned())
    }
}

impl From<String> for ClientMessageId {
    fn from(id: String) -> Self {
        Self(id)
    }
}

impl From<ClientMessageId> for String {
    fn from(id: ClientMessageId) -> Self {
        id.0
    }
}

impl fmt::Display for ClientMessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns 128 random bits as 32 lower-case hexadecimal digits.
pub(crate) fn random_hex() -> String {
    let mut bits = [0u8; 16];
    rand::rng().fill_bytes(&mut bits);
    format!("{:032x}", u128::from_be_bytes(bits))
}

/// Creates the content of a text message.
pub fn text(body: impl Into<String>) -> v1::Content {
    v1::Content::plain(body)
}

/// Marks the content as a reply to the message `seq` of the same conversation.
pub fn reply(mut content: v1::Content, seq: u64) -> v1::Content {
    content.reply_to_seq = seq;
    content
}

/// Mentions these users in the content.
pub fn mentioning(mut content: v1::Content, users: &[&str]) -> v1::Content {
    let users = users.iter().map(|user| (*user).to_owned());
    content.mentioned_user_ids.extend(users);
    content
}

/// Adds an attachment to the content, whose text becomes the caption. Applications that do not know
/// the kind show `fallback`, which may be empty for pictures, files, audio and video.
pub fn attaching(
    mut content: v1::Content,
    kind: v1::attachment::Kind,
    fallback: impl Into<String>,
) -> v1::Content {
    content.attachments.push(v1::Attachment {
        fallback: fallback.into(),
        kind: Some(kind),
    });
    content
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_conversation_id_is_independent_of_user_order() {
        let id = ConversationId::direct("bob", "alice");
        assert_eq!(id, ConversationId::direct("alice", "bob"));
        assert_eq!(id.as_str(), "direct:alice,bob");
        assert_eq!(id.direct_peer("alice"), Some("bob"));
        assert_eq!(id.direct_peer("bob"), Some("alice"));
        assert_eq!(id.direct_peer("carol"), None);
        assert_eq!(ConversationId::from("team").direct_peer("bob"), None);
        let notes = ConversationId::direct("f:1:bob", "f:1:bob");
        assert_eq!(notes.direct_peer("f:1:bob"), Some("f:1:bob"));
        let named = |id| ConversationId::named("bob", id).to_string();
        assert_eq!(named("@alice"), "direct:alice,bob");
        assert_eq!(named("team"), "team");
    }

    #[test]
    fn thread_id_names_its_parent_and_root() {
        let id = ConversationId::named("bob", "thread:42,@alice");
        assert_eq!(id, ConversationId::thread("direct:alice,bob", 42));
        assert_eq!(id.thread_root(), Some(("direct:alice,bob", 42)));
        for other in [
            "team",
            "thread:0,a",
            "thread:07,a",
            "thread:+7,a",
            "thread:7",
        ] {
            assert_eq!(ConversationId::from(other).thread_root(), None, "{other}");
        }
    }

    #[test]
    fn random_message_ids_are_unique() {
        let (one, other) = (ClientMessageId::random(), ClientMessageId::random());
        assert_ne!(one, other);
        assert_eq!(one.as_str().len(), 32);
    }
}
