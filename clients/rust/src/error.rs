//! The errors of this library.
//!
//! An error from the server says whether and when to retry, so unknown reasons need no rules here.
//! [`Reason`] has the known ones. If a reason has no variant of its own, the gRPC code determines
//! the variant.
//!
//! A status without details comes from the connection. A status of a node has an `ErrorInfo` with
//! the reason, and also a `RetryInfo` if a retry can succeed. Delays are capped at the longest
//! backoff, so that a server cannot stall a client.

use std::collections::BTreeMap;
use std::time::Duration;

use carillon_proto::backoff::Backoff;
use carillon_proto::errors::Reason;
use carillon_proto::{ERROR_DOMAIN, REQUEST_ID_METADATA_KEY, v1};
use tonic::{Code, Status};
use tonic_types::StatusExt;

/// An error response from the server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The gRPC status code.
    pub code: Code,
    /// The `ErrorInfo` reason, for example `NOT_SENDER`. Empty if there is none.
    pub reason: String,
    /// The human-readable message.
    pub message: String,
    /// Details by name, for example the limit or the id in question.
    pub metadata: BTreeMap<String, String>,
    /// How long to wait before a retry. `None` if a retry fails, too.
    pub retry_delay: Option<Duration>,
    /// The id of the call in the node's log. The error of a frame has none.
    pub request_id: Option<String>,
}

impl ApiError {
    /// Whether a later retry can succeed.
    pub(crate) fn is_transient(&self) -> bool {
        self.retry_delay.is_some()
    }
}

/// Why a call, a send or a session failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The conversation does not exist, or the user may not see it.
    #[error("no such conversation: {0}")]
    ConversationNotFound(Box<ApiError>),
    /// A conversation with this id already exists.
    #[error("the conversation already exists: {0}")]
    ConversationExists(Box<ApiError>),
    /// A limit was exceeded. The request had no effect, unless an earlier attempt succeeded.
    #[error(
        "limit {limit}{} exceeded: {api_error}",
        max.map(|m| format!(" ({m})")).unwrap_or_default()
    )]
    LimitExceeded {
        /// The limit's name, for example `members_max`.
        limit: String,
        /// The value of the limit, if the server sent it.
        max: Option<u64>,
        /// The server's error.
        api_error: Box<ApiError>,
    },
    /// The request is invalid. Repeating it does not help.
    #[error("invalid argument: {0}")]
    InvalidArgument(Box<ApiError>),
    /// The inbox cursor is beyond the end of the inbox, so it belongs to another cluster or user.
    /// Start again with an empty cursor store.
    #[error("the inbox cursor is beyond the end of the inbox: {0}")]
    CursorBeyondHead(Box<ApiError>),
    /// The cluster may have lost data, for example in a restore from a backup. The cursor of
    /// [`crate::Api::follow`], or the position of [`crate::Client::mark_read`], is no longer valid.
    #[error("the history of the cluster has changed; read the inbox again from the cursor 0")]
    HistoryChanged,
    /// A position is beyond the end of the existing data.
    #[error("out of range: {0}")]
    OutOfRange(Box<ApiError>),
    /// The server cannot authenticate the caller.
    #[error("authentication failed: {0}")]
    Unauthenticated(Box<ApiError>),
    /// The user lacks the permission for this call.
    #[error("permission denied: {0}")]
    PermissionDenied(Box<ApiError>),
    /// An object other than a conversation does not exist.
    #[error("not found: {0}")]
    NotFound(Box<ApiError>),
    /// The current state does not allow this call.
    #[error("not possible in the current state: {0}")]
    FailedPrecondition(Box<ApiError>),
    /// The server rejected the request for a reason without a variant of its own.
    #[error("the server returned {code:?}: {0}", code = .0.code)]
    Rejected(Box<ApiError>),
    /// No endpoint completed the call before its deadline, despite retries.
    #[error("{what} failed on {endpoint}: {message}")]
    Unavailable {
        /// The call or step.
        what: &'static str,
        /// The endpoint of the last attempt.
        endpoint: String,
        /// Why the last attempt failed.
        message: String,
    },
    /// The deadline has passed. The request may or may not have been executed. Repeat a send with
    /// the same client message id. Any other repeated change sets its values again.
    #[error("{what} timed out after {after:?}")]
    Timeout {
        /// The call or step.
        what: &'static str,
        /// The time limit.
        after: Duration,
    },
    /// The same user and device connected again elsewhere. This session has ended.
    #[error("replaced by another session of the same user and device")]
    Replaced,
    /// The user deleted this device, or signed in on another device that may not be online at the
    /// same time. This session has ended.
    #[error("the device was removed or replaced by another one")]
    DeviceRemoved,
    /// The server ended the session because this client violated the protocol.
    #[error("protocol error: {0}")]
    Protocol(String),
    /// The connection was lost. Reported in [`crate::Event::Disconnected`]; the session reconnects.
    #[error("the connection to {endpoint} was lost: {message}")]
    ConnectionLost {
        /// The endpoint.
        endpoint: String,
        /// The reason.
        message: String,
    },
    /// The client was closed or dropped before the response arrived.
    #[error("the client was closed")]
    Closed,
    /// The client's configuration is invalid.
    #[error("invalid client configuration: {0}")]
    Config(String),
    /// The application's cursor store failed.
    #[error("the cursor store failed to {what}: {message}")]
    CursorStore {
        /// The operation: `load` or `save`.
        what: &'static str,
        /// The error of the store.
        message: String,
    },
}

impl ClientError {
    /// Returns the server's error, if the server rejected the request.
    pub fn api_error(&self) -> Option<&ApiError> {
        match self {
            Self::ConversationNotFound(api_error)
            | Self::ConversationExists(api_error)
            | Self::LimitExceeded { api_error, .. }
            | Self::InvalidArgument(api_error)
            | Self::CursorBeyondHead(api_error)
            | Self::OutOfRange(api_error)
            | Self::Unauthenticated(api_error)
            | Self::PermissionDenied(api_error)
            | Self::NotFound(api_error)
            | Self::FailedPrecondition(api_error)
            | Self::Rejected(api_error) => Some(api_error),
            _ => None,
        }
    }

    /// Returns the `ErrorInfo` reason, for example `NOT_SENDER`.
    pub fn reason(&self) -> Option<&str> {
        self.api_error()
            .map(|api_error| api_error.reason.as_str())
            .filter(|reason| !reason.is_empty())
    }

    /// Whether a later retry can succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable { .. } | Self::Timeout { .. } | Self::ConnectionLost { .. } => true,
            _ => self.api_error().is_some_and(ApiError::is_transient),
        }
    }

    /// Converts an error from the server.
    pub(crate) fn from_api_error(api_error: ApiError) -> Self {
        let api_error = Box::new(api_error);
        match Reason::parse(api_error.code, &api_error.reason) {
            Some(Reason::ConversationNotFound) => return Self::ConversationNotFound(api_error),
            Some(Reason::ConversationExists) => return Self::ConversationExists(api_error),
            Some(Reason::CursorBeyondHead) => return Self::CursorBeyondHead(api_error),
            Some(Reason::TooLarge | Reason::QuotaReached | Reason::RateLimited) => {
                let limit = api_error.metadata.get("limit").cloned().unwrap_or_default();
                let max = api_error.metadata.get("max").and_then(|m| m.parse().ok());
                return Self::LimitExceeded {
                    limit,
                    max,
                    api_error,
                };
            }
            _ => {}
        }
        match api_error.code {
            Code::InvalidArgument => Self::InvalidArgument(api_error),
            Code::OutOfRange => Self::OutOfRange(api_error),
            Code::Unauthenticated => Self::Unauthenticated(api_error),
            Code::PermissionDenied => Self::PermissionDenied(api_error),
            Code::NotFound => Self::NotFound(api_error),
            Code::FailedPrecondition => Self::FailedPrecondition(api_error),
            _ => Self::Rejected(api_error),
        }
    }

    /// Returns the error for a conversation that a `WatchAck` lists as not found.
    pub(crate) fn not_found(conversation: &str) -> Self {
        Self::from_api_error(ApiError {
            code: Code::NotFound,
            reason: Reason::ConversationNotFound.name().to_owned(),
            message: format!("{conversation} does not exist, or the user may not see it"),
            metadata: BTreeMap::new(),
            retry_delay: None,
            request_id: None,
        })
    }

    /// Converts a status that is not worth a retry.
    pub(crate) fn from_status(status: &Status) -> Self {
        Self::from_api_error(api_error_of(status))
    }
}

impl From<v1::RequestError> for ApiError {
    fn from(error: v1::RequestError) -> Self {
        Self {
            code: Code::from_i32(error.code),
            reason: error.reason,
            message: error.message,
            metadata: error.metadata.into_iter().collect(),
            request_id: None,
            retry_delay: error
                .retry_delay_ms
                .map(|ms| Duration::from_millis(ms.into()).min(Backoff::CLIENT.max())),
        }
    }
}

/// Returns how long to wait before a retry, at most [`Backoff::max`], or `None` if a retry fails,
/// too. An error without details comes from the connection, whatever its code is.
pub(crate) fn retry_delay(status: &Status) -> Option<Duration> {
    if status.details().is_empty() {
        return Some(Duration::ZERO);
    }
    let delay = status.get_details_retry_info()?.retry_delay;
    Some(delay.unwrap_or_default().min(Backoff::CLIENT.max()))
}

pub(crate) fn api_error_of(status: &Status) -> ApiError {
    // Only Carillon's own reasons count, and not those of a proxy with another domain.
    let info = status
        .get_details_error_info()
        .filter(|info| info.domain == ERROR_DOMAIN);
    let (reason, metadata) = info
        .map(|info| (info.reason, info.metadata.into_iter().collect()))
        .unwrap_or_default();
    let request_id = status.metadata().get(REQUEST_ID_METADATA_KEY);
    ApiError {
        request_id: request_id.and_then(|id| Some(id.to_str().ok()?.to_owned())),
        code: status.code(),
        reason,
        message: status.message().to_owned(),
        metadata,
        retry_delay: retry_delay(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;
    use tonic_types::ErrorDetails;

    fn status(code: Code, reason: &str, metadata: &[(&str, &str)]) -> Status {
        let metadata: HashMap<String, String> = metadata
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect();
        Status::with_error_details(
            code,
            "the text",
            ErrorDetails::with_error_info(reason, ERROR_DOMAIN, metadata),
        )
    }

    #[test]
    fn error_reasons_become_variants() {
        let error =
            ClientError::from_status(&status(Code::NotFound, "CONVERSATION_NOT_FOUND", &[]));
        assert!(
            matches!(error, ClientError::ConversationNotFound(_)),
            "{error:?}"
        );
        assert_eq!(error.reason(), Some("CONVERSATION_NOT_FOUND"));

        let error = ClientError::from_status(&status(
            Code::ResourceExhausted,
            "QUOTA_REACHED",
            &[("limit", "members_max"), ("max", "500")],
        ));
        match &error {
            ClientError::LimitExceeded { limit, max, .. } => {
                assert_eq!((limit.as_str(), *max), ("members_max", Some(500)));
            }
            other => panic!("{other:?}"),
        }
        assert_eq!(
            error.to_string(),
            "limit members_max (500) exceeded: the text"
        );
    }

    #[test]
    fn unknown_error_reason_falls_back_to_code() {
        let error = ClientError::from_status(&status(Code::InvalidArgument, "INVALID_ID", &[]));
        assert!(
            matches!(error, ClientError::InvalidArgument(_)),
            "{error:?}"
        );
        assert_eq!(error.reason(), Some("INVALID_ID"));
        let error = ClientError::from_status(&Status::data_loss("x"));
        assert!(matches!(error, ClientError::Rejected(_)), "{error:?}");
        assert_eq!(error.reason(), None);
    }

    #[test]
    fn error_says_whether_and_when_to_retry() {
        let retried = |delay| {
            let mut details = ErrorDetails::with_error_info("NEW", ERROR_DOMAIN, HashMap::new());
            details.set_retry_info(Some(delay));
            retry_delay(&Status::with_error_details(Code::Internal, "", details))
        };
        let short = Duration::from_millis(1_500);
        assert_eq!(retried(short), Some(short));
        assert_eq!(
            retried(Duration::from_secs(3_600)),
            Some(Backoff::CLIENT.max())
        );
        // The code makes no difference.
        assert_eq!(retry_delay(&status(Code::Unavailable, "NEW", &[])), None);
        let broken = std::io::Error::new(std::io::ErrorKind::BrokenPipe, "pipe");
        for lost in [Status::from_error(Box::new(broken)), Status::not_found("")] {
            assert_eq!(retry_delay(&lost), Some(Duration::ZERO));
        }
        let frame = v1::RequestError {
            code: Code::Unavailable as i32,
            retry_delay_ms: Some(1_500),
            ..Default::default()
        };
        assert_eq!(ApiError::from(frame).retry_delay, Some(short));
    }
}
