//! The error of all calls.
//!
//! UniFFI generates the bindings for Kotlin, Swift and Python from these types. The SDKs throw
//! `HandleError`, whereas `ErrorInfo` is also plain data in the state of a view. Errors that this
//! crate creates are never transient.

use carillon_sdk as sdk;

/// Why a call failed, a message was rejected, or the chat is not connected.
#[derive(Debug, uniffi::Record)]
pub struct ErrorInfo {
    /// The stable reason, for programs, such as `MUTED` or `OUTBOX_FULL`.
    pub reason: String,
    /// The human-readable text.
    pub message: String,
    /// Whether the same call can succeed later.
    pub is_transient: bool,
    /// When the cause ends, such as the wait of `SLOW_MODE`, in milliseconds since the Unix epoch.
    /// For a rejected item it is by the device's clock.
    #[uniffi(default = None)]
    pub until_ms: Option<i64>,
    /// The id of the call in the node's log. Only an error in a node's response to a call has one.
    #[uniffi(default = None)]
    pub request_id: Option<String>,
}

/// Carries an error across the interface. Each SDK converts it to its own exception.
#[derive(Debug, thiserror::Error, uniffi::Error)]
pub enum HandleError {
    #[error("{}", info.message)]
    Failed { info: ErrorInfo },
}

pub type Result<T, E = HandleError> = std::result::Result<T, E>;

impl HandleError {
    pub(crate) fn new(reason: &str, message: String) -> Self {
        let info = ErrorInfo {
            reason: reason.to_owned(),
            message,
            is_transient: false,
            until_ms: None,
            request_id: None,
        };
        Self::Failed { info }
    }

    pub(crate) fn invalid(message: String) -> Self {
        Self::new(sdk::Error::INVALID_ARGUMENT, message)
    }
}

impl From<sdk::Error> for ErrorInfo {
    fn from(error: sdk::Error) -> Self {
        Self {
            reason: error.reason,
            message: error.message,
            is_transient: error.is_transient,
            until_ms: error.until_ms,
            request_id: error.request_id,
        }
    }
}

impl From<sdk::Error> for HandleError {
    fn from(error: sdk::Error) -> Self {
        Self::Failed { info: error.into() }
    }
}
