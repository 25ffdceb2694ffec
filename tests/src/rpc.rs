//! The raw protocol: generated clients over plaintext channels, and the details of errors.

use std::time::Duration;

use anyhow::Result;
use carillon_proto::admin::admin_client::AdminClient;
use carillon_proto::v1::list_messages_request::Start;
use carillon_proto::{ERROR_DOMAIN, USER_METADATA_KEY, v1};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

use crate::access::Access;
pub use crate::access::{CONNECT_LIMIT, Chat, endpoint};

/// The generated admin client.
pub type Admin = AdminClient<Channel>;

/// Default time limit for a call.
pub const CALL_LIMIT: Duration = Duration::from_secs(10);

/// Returns a chat client for a cluster in development mode. It connects when it is first used.
pub fn chat(address: &str) -> Result<Chat> {
    Ok(Access::default().target(address)?.chat())
}

/// Returns an admin client that connects when it is first used.
pub fn admin(address: &str) -> Result<Admin> {
    Ok(Admin::new(endpoint(address)?.connect_lazy()))
}

/// Returns a request with a deadline.
pub fn within<T>(message: T, limit: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(limit);
    request
}

/// Returns a request of a user with the default deadline.
///
/// # Panics
/// If the user id is not valid in a header.
pub fn as_user<T>(user: &str, message: T) -> Request<T> {
    let mut request = within(message, CALL_LIMIT);
    let value = MetadataValue::try_from(user).expect("user ids of tests are plain ASCII");
    request.metadata_mut().insert(USER_METADATA_KEY, value);
    request
}

/// Returns a text content.
pub fn text(body: impl Into<String>) -> v1::Content {
    v1::Content::plain(body)
}

/// Returns a request that sends a message.
pub fn send_request(conversation: &str, id: &str, content: v1::Content) -> v1::SendMessageRequest {
    v1::SendMessageRequest {
        conversation_id: conversation.to_owned(),
        client_message_id: id.to_owned(),
        content: Some(content),
        ..Default::default()
    }
}

/// Returns a request that marks all messages through `read_seq` as read.
pub fn mark_read_request(conversation: &str, read_seq: u64) -> v1::MarkReadRequest {
    v1::MarkReadRequest {
        conversation_id: conversation.to_owned(),
        read_seq,
        private: false,
    }
}

/// Returns a request for a page of messages; without a start, for the newest ones.
pub fn list_request(conversation: &str, start: Option<Start>) -> v1::ListMessagesRequest {
    v1::ListMessagesRequest {
        conversation_id: conversation.to_owned(),
        start,
        ..Default::default()
    }
}

/// Returns a request for exactly these entries, also unlisted and hidden ones.
pub fn seqs_request(
    conversation: &str,
    seqs: impl IntoIterator<Item = u64>,
) -> v1::ListMessagesRequest {
    let seqs = seqs.into_iter().collect();
    list_request(conversation, Some(Start::Seqs(v1::Seqs { seqs })))
}

/// Returns the id of the direct conversation of two users.
pub fn direct_id(a: &str, b: &str) -> String {
    let (first, second) = if a < b { (a, b) } else { (b, a) };
    format!("direct:{first},{second}")
}

/// Returns the id of the thread of a message.
pub fn thread_id(parent: &str, root: u64) -> String {
    format!("thread:{root},{parent}")
}

/// Returns the number of replies that a root shows; `None` if it never had one.
pub fn reply_count(root: &v1::Message) -> Option<u32> {
    Some(root.annotations.as_ref()?.thread.as_ref()?.reply_count)
}

/// Returns the update that lets all readers of a conversation reply.
pub fn open_replies() -> v1::ConversationUpdate {
    v1::ConversationUpdate {
        reply_permission: v1::GroupPermission::Everyone.into(),
        ..Default::default()
    }
}

/// The code and the reason of an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorSummary {
    /// The gRPC code.
    pub code: Code,
    /// The reason of the `ErrorInfo`, or an empty text.
    pub reason: String,
}

/// Returns the code and the reason of an error. Checks that it has a message and Carillon's domain.
///
/// # Panics
/// If the error has no message, or details of another domain.
pub fn error_summary(status: &Status) -> ErrorSummary {
    assert!(
        !status.message().is_empty(),
        "an error without a message: {status:?}"
    );
    let info = status.get_details_error_info();
    if let Some(info) = &info {
        assert_eq!(info.domain, ERROR_DOMAIN, "{status:?}");
    }
    ErrorSummary {
        code: status.code(),
        reason: info.map(|info| info.reason).unwrap_or_default(),
    }
}

/// Asserts that a call was rejected with a code and a reason.
///
/// # Panics
/// If it was not.
#[track_caller]
pub fn assert_rejected<T: std::fmt::Debug>(
    outcome: std::result::Result<T, Status>,
    code: Code,
    reason: &str,
) -> Status {
    let status = outcome.expect_err("the call must be rejected");
    let expected = ErrorSummary {
        code,
        reason: reason.to_owned(),
    };
    assert_eq!(error_summary(&status), expected, "{status:?}");
    status
}

/// Returns the value of a key in the `ErrorInfo` metadata, or an empty text.
pub fn error_metadata(status: &Status, key: &str) -> String {
    let info = status.get_details_error_info();
    info.and_then(|mut info| info.metadata.remove(key))
        .unwrap_or_default()
}
