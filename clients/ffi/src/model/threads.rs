//! Threads and reposts.
//!
//! A thread is the conversation with the replies to one message, its root. A repost is a post that
//! refers to another one, its original. `seq` is the position of a message in its conversation.
//! UniFFI generates the bindings for Kotlin, Swift and Python from this file.

use carillon_sdk::{ConversationId, json, proto};

use super::{int, long};

/// The replies in the thread of a message.
#[derive(uniffi::Record)]
pub struct ThreadSummary {
    /// The number of replies that are not deleted.
    pub reply_count: i32,
    /// When the newest of them was sent, in milliseconds since the Unix epoch; 0: there is none.
    pub last_reply_at_ms: i64,
    /// The last users who have replied, newest first; at most 5.
    pub replier_ids: Vec<String>,
}

/// Where the root of a thread is.
#[derive(uniffi::Record)]
pub struct ThreadRoot {
    /// The parent of the thread.
    pub conversation_id: String,
    pub seq: i64,
}

/// A message of another conversation: the root of a row, or the original of a repost.
#[derive(uniffi::Record)]
pub struct MessagePreview {
    pub conversation_id: String,
    pub seq: i64,
    pub sender_id: String,
    /// When it was sent, in milliseconds since the Unix epoch.
    pub sent_at_ms: i64,
    /// The text. Empty if it is deleted.
    pub text: String,
    /// Whether it is deleted, or the user may not read it.
    pub is_deleted: bool,
    /// The `Message` of the contract.
    pub message_json: String,
}

/// Returns the id of the thread of the message `seq`, such as `thread:42,team`.
#[uniffi::export]
pub fn thread_id(conversation_id: String, seq: i64) -> String {
    // No message has the position 0, so a timeline rejects the id of a negative one.
    ConversationId::thread(&conversation_id, u64::try_from(seq).unwrap_or(0)).into()
}

/// Returns where the root is, if the id is that of a thread.
#[uniffi::export]
pub fn thread_root(id: String) -> Option<ThreadRoot> {
    let id = ConversationId::from(id);
    let (parent, seq) = id.thread_root()?;
    Some(ThreadRoot {
        conversation_id: parent.to_owned(),
        seq: long(seq),
    })
}

impl From<&proto::ThreadSummary> for ThreadSummary {
    fn from(thread: &proto::ThreadSummary) -> Self {
        Self {
            reply_count: int(thread.reply_count),
            last_reply_at_ms: thread.last_reply_at_ms,
            replier_ids: thread.replier_ids.clone(),
        }
    }
}

impl From<&proto::Message> for MessagePreview {
    fn from(message: &proto::Message) -> Self {
        let text = message.content().map(|content| content.text.clone());
        Self {
            conversation_id: message.conversation_id.clone(),
            seq: long(message.seq),
            sender_id: message.sender_id.clone(),
            sent_at_ms: message.sent_at_ms,
            // A message that is deleted or unreadable has no content.
            is_deleted: text.is_none(),
            text: text.unwrap_or_default(),
            message_json: json::to_value(message).to_string(),
        }
    }
}
