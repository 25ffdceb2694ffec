//! What the answer of a provider means.

use std::time::Duration;

use carillon_proto::v1::{self, push_result::Outcome};

/// Maximum length of `PushResult.message`, in bytes.
const MESSAGE_BYTES_MAX: usize = 512;
/// Maximum length of an error code of a provider, in bytes.
const CODE_BYTES_MAX: usize = 64;

/// The result of one attempt to send a notification.
#[derive(Debug, Clone)]
pub struct Attempt {
    /// The outcome, and its cause. Retry after `UNAVAILABLE`. Delete the target after
    /// `UNREGISTERED`, unless the device has set it again meanwhile.
    pub result: v1::PushResult,
    /// With `UNAVAILABLE`: the minimum time until the retry, if the provider has named one.
    pub retry_after: Option<Duration>,
}

/// What a failure says something about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Only this target or notification.
    Target,
    /// Perhaps the destination as a whole.
    Destination,
    /// The cluster's key. No user can cause this answer.
    Key,
    /// The cluster's key, or a target that belongs to another key.
    KeyOrTarget,
}

/// Why a provider has not accepted a notification.
#[derive(Debug, Clone)]
pub struct SendError {
    pub outcome: Outcome,
    pub cause: Cause,
    /// The HTTP status; 0: there was no response.
    pub status: u16,
    /// The cause, and what to do.
    pub message: String,
    pub retry_after: Option<Duration>,
}

/// The HTTP status with which a provider has accepted a notification, or why it has not.
pub type SendResult = Result<u16, SendError>;

impl SendError {
    /// An error without a response.
    pub fn new(outcome: Outcome, cause: Cause, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self {
            outcome,
            cause,
            status: 0,
            message,
            retry_after: None,
        }
    }

    /// An error of a notification that the node cannot send.
    pub fn rejected(message: impl Into<String>) -> Self {
        Self::new(Outcome::Rejected, Cause::Target, message)
    }
}

impl Attempt {
    pub(crate) fn new(sent: SendResult, attempted_at_ms: i64) -> Self {
        let (outcome, status, message, retry_after) = match sent {
            Ok(status) => (Outcome::Accepted, status, String::new(), None),
            Err(error) => (
                error.outcome,
                error.status,
                error.message,
                error.retry_after,
            ),
        };
        Self {
            result: v1::PushResult {
                outcome: outcome.into(),
                status: status.into(),
                message,
                attempted_at_ms,
            },
            retry_after: retry_after.filter(|_| outcome == Outcome::Unavailable),
        }
    }
}

/// The meaning of a status that is no success: the outcome, the cause, and advice.
pub type Meaning = (Outcome, Cause, &'static str);

/// The meaning of a status for which a transport has no rule of its own.
pub fn usual_meaning(status: u16) -> Meaning {
    match status {
        408 | 429 | 500.. => (
            Outcome::Unavailable,
            Cause::Destination,
            "the provider is overloaded or has failed; the node retries for 24 hours",
        ),
        300..400 => (
            Outcome::Rejected,
            Cause::Target,
            "the node follows no redirect; use the final URL",
        ),
        _ => (
            Outcome::Rejected,
            Cause::Target,
            "the provider has rejected the request; look up this answer in its documentation",
        ),
    }
}

/// The response of a provider.
#[derive(Debug, Default)]
pub struct Response {
    pub status: u16,
    pub retry_after: Option<Duration>,
    /// Null if the body is no JSON, too large or too late.
    pub body: serde_json::Value,
}

impl Response {
    /// Whether the status is 200 to 299.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The error for this response. Users read its message, so it has nothing of the body but a
    /// `code` that is one word.
    pub fn error(&self, provider: &str, code: &str, meaning: Meaning) -> SendError {
        let (outcome, cause, advice) = meaning;
        let status = self.status;
        let is_word = (1..=CODE_BYTES_MAX).contains(&code.len())
            && code.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
        let message = if is_word {
            format!("{provider} returned {status} {code}: {advice}")
        } else {
            format!("{provider} returned {status}: {advice}")
        };
        SendError {
            status,
            retry_after: self.retry_after,
            ..SendError::new(outcome, cause, message)
        }
    }
}

/// Counts the users whose attempts have failed since the last success. One user can make their own
/// attempts fail, so only the failures of several say something about a key or a destination.
#[derive(Debug, Default)]
pub struct FailedUsers(Vec<String>);

impl FailedUsers {
    /// The number of users that counts as several.
    pub const SEVERAL: usize = 3;

    /// Records a failure. Returns whether several users have failed.
    pub fn add(&mut self, user_id: &str) -> bool {
        if self.0.len() < Self::SEVERAL && !self.0.iter().any(|known| known == user_id) {
            self.0.push(user_id.to_owned());
        }
        self.0.len() == Self::SEVERAL
    }
}
