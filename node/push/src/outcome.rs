//! What the answer of a provider means.
//!
//! Each transport, such as APNs, maps its answers to two things. The *outcome* decides about the
//! notification: `Unavailable` is retried, `Rejected` is dropped, and `Unregistered` deletes the
//! *target*, the device's stored address. The [`Cause`] decides what else is blamed: the cluster's
//! key, or the *upstream*, the provider's server as a whole, which then gets a back-off.

use std::time::Duration;

use carillon_core::TimestampMs;
use carillon_core::notifications::push::{self, PushResult, RESULT_MESSAGE_BYTES_MAX};
use carillon_core::text::Text;
use carillon_proto::v1::push_result::Outcome;

/// Maximum length of an error code of a provider, in bytes.
const CODE_BYTES_MAX: usize = 64;

/// What a failure says something about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Only this target or notification.
    Target,
    /// Perhaps the upstream as a whole, for example a status 503.
    Upstream,
    /// The cluster's key. No user can cause this answer.
    Key,
    /// The cluster's key, or a target that belongs to another key. It counts against the key only
    /// when several users get it: see [`FailedUsers`].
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
    /// Since when the provider no longer knows the device, if it says so.
    pub unregistered_since: Option<TimestampMs>,
}

/// The HTTP status with which a provider has accepted a notification, or why it has not.
pub type SendResult = Result<u16, SendError>;

impl SendError {
    /// An error without a response.
    pub fn new(outcome: Outcome, cause: Cause, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(RESULT_MESSAGE_BYTES_MAX));
        Self {
            outcome,
            cause,
            status: 0,
            message,
            retry_after: None,
            unregistered_since: None,
        }
    }

    /// An error of a notification that the node cannot send.
    pub fn rejected(message: impl Into<String>) -> Self {
        Self::new(Outcome::Rejected, Cause::Target, message)
    }
}

/// The result of an attempt that began `at` a time.
pub fn result(sent: SendResult, at: TimestampMs) -> PushResult {
    let (outcome, status, message) = match sent {
        Ok(status) => (push::Outcome::Accepted, status, Text::default()),
        Err(error) => {
            let retry_after_ms = error.retry_after.unwrap_or_default().as_millis();
            let outcome = match error.outcome {
                Outcome::Unavailable => push::Outcome::Unavailable {
                    retry_after_ms: u32::try_from(retry_after_ms).unwrap_or(u32::MAX),
                },
                Outcome::Unregistered => push::Outcome::Unregistered {
                    since: error.unregistered_since,
                },
                _ => push::Outcome::Rejected,
            };
            (outcome, error.status, Text::cut(&error.message))
        }
    };
    PushResult {
        outcome,
        status,
        message,
        at,
    }
}

/// The meaning of a status that is no success: the outcome, the cause, and advice.
pub type Meaning = (Outcome, Cause, &'static str);

/// The meaning of a status for which a transport has no rule of its own.
pub fn usual_meaning(status: u16) -> Meaning {
    match status {
        408 | 429 | 500.. => (
            Outcome::Unavailable,
            Cause::Upstream,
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
/// attempts fail, so only the failures of several say something about a key or an upstream.
#[derive(Debug, Default)]
pub struct FailedUsers(Vec<String>);

impl FailedUsers {
    /// The number of users that counts as several. A larger one needs more accounts for a false
    /// alarm, but notices a real failure later.
    pub const SEVERAL: usize = 3;

    /// Records a failure. Returns whether several users have failed.
    pub fn add(&mut self, user_id: &str) -> bool {
        if self.0.len() < Self::SEVERAL && !self.0.iter().any(|known| known == user_id) {
            self.0.push(user_id.to_owned());
        }
        self.0.len() == Self::SEVERAL
    }
}
