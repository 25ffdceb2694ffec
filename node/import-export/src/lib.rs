//! Conversations as files: reads the exports of other chats, and reads and writes Carillon's own
//! format.
//!
//! [`read`] passes on the items of a file one after another, so files may have any size.
//! [`SortedExport`] sorts the items on disk by conversation and time. This library never connects
//! to a cluster.
//!
//! Items that cannot be imported are counted by reason ([`ItemSink::skip`]).

mod content;
mod jsonl;
mod mattermost;
mod slack;
mod sorted_export;
mod table;
mod telegram;

use std::io;
use std::path::Path;

use carillon_core::ids::ID_BYTES_MAX;
use carillon_core::{ConversationId, UserId};
use carillon_proto::v1;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub use self::jsonl::write;
pub use self::sorted_export::{ExportedConversation, SortedExport};
pub use self::table::Table;

/// The program that wrote a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `carillon export`: one item on each line.
    Jsonl,
    /// Telegram Desktop: `result.json`.
    Telegram,
    /// Slack: the zip file of a workspace's export.
    Slack,
    /// Mattermost: `import.jsonl` from the zip file of `mmctl export create`.
    Mattermost,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user's id.
    pub id: String,
    /// The user's name. May be empty.
    pub name: String,
}

/// A kind of conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Between two users, or a user's notes to themselves.
    Direct,
    /// All members can send messages.
    Group,
    /// Only the owner can send messages.
    Channel,
}

/// A conversation without its messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conversation {
    /// The id in Carillon. For direct conversations, see [`direct`].
    pub id: String,
    /// The kind of conversation.
    pub kind: Kind,
    /// The name. Empty for a direct conversation.
    pub name: String,
    /// The ids of the members. The first one is the owner.
    pub members: Vec<String>,
}

/// A message.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// The id of its conversation.
    pub conversation: String,
    /// The message's id in its conversation. It is the same each time the file is read.
    pub id: String,
    /// The id of the sender.
    pub sender: String,
    /// The time at which the message was sent, in milliseconds since 1970.
    pub sent_at_ms: i64,
    /// The id of the message to which this one replies.
    pub reply_to: Option<String>,
    /// The content, without the reference to that message.
    pub content: v1::Content,
}

/// An item of a file.
#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    /// A user.
    User(User),
    /// A conversation.
    Conversation(Conversation),
    /// A membership: the ids of the conversation and the user.
    Member(String, String),
    /// A message.
    Message(Box<Message>),
}

/// Receives the items of a file.
pub trait ItemSink {
    /// Receives the next item. Messages may precede their conversation and may have any order.
    ///
    /// # Errors
    /// The errors of the disk.
    fn push(&mut self, item: Item) -> io::Result<()>;

    /// Counts an item that cannot be imported, by reason.
    fn skip(&mut self, why: &'static str);
}

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The disk failed, or the file is no zip file.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A part of the file does not have the expected format.
    #[error("{location}: {source}")]
    Json {
        /// The part of the file, such as a line.
        location: String,
        /// The error in this part.
        source: serde_json::Error,
    },
}

/// Reads a whole file.
///
/// # Errors
/// [`ReadError`]. `sink` has then already received some items.
pub fn read(file: &Path, format: Format, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    match format {
        Format::Jsonl => jsonl::read(file, sink),
        Format::Telegram => telegram::read(file, sink),
        Format::Slack => slack::read(file, sink),
        Format::Mattermost => mattermost::read(file, sink),
    }
}

/// Returns the id of the direct conversation of two users, or `None` if an id is invalid. If both
/// are the same user, it has the user's notes to themselves.
pub fn direct(first: &str, second: &str) -> Option<String> {
    let ids = (UserId::copied(first).ok()?, UserId::copied(second).ok()?);
    Some(ConversationId::direct(&ids.0, &ids.1).as_str().to_owned())
}

/// Returns a valid user id: `text` itself if it is valid, otherwise a similar, unique id.
fn id_of(text: &str) -> String {
    match UserId::copied(text) {
        Ok(_) => text.to_owned(),
        Err(_) => similar_id(text),
    }
}

/// Returns a valid group id, in the same way.
fn group_id_of(text: &str) -> String {
    match ConversationId::copied(text).is_ok_and(|id| id.is_group()) {
        true => text.to_owned(),
        false => similar_id(text),
    }
}

fn similar_id(text: &str) -> String {
    let known = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let letters = text
        .chars()
        .map(|letter| if known(letter) { letter } else { '_' });
    let like: String = letters.take(ID_BYTES_MAX - 9).collect();
    format!("{like}-{:08x}", xxh3_64(text.as_bytes()) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imported_ids_are_valid_and_unique() {
        assert_eq!(id_of("U012.ab@example"), "U012.ab@example");
        assert_eq!(group_id_of("acme.town"), "acme.town");
        for text in ["a@b", "a/b", "direct:al,bob"] {
            let id = ConversationId::copied(&group_id_of(text));
            assert!(id.is_ok_and(|id| id.is_group()), "{text}");
        }
        let [first, second] = ["Jörg K", "Jürg K"].map(id_of);
        assert!(first.starts_with("J_rg_K-") && first != second, "{first}");
        let long = id_of(&"ü".repeat(500));
        assert!(UserId::copied(&long).is_ok(), "{long}");
        assert_eq!(direct("bob", "al").as_deref(), Some("direct:al,bob"));
        assert_eq!(direct("al", "al").as_deref(), Some("direct:al,al"));
        assert_eq!(direct("al", "b,c"), None);
    }
}
