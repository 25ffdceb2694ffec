//! The error of all calls.

use std::fmt::Display;
use std::path::Path;

use carillon_client::ClientError;

/// Why a call failed, a message was rejected, or the chat is not connected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The stable reason, for programs: one of the cluster (`docs/reference/errors.md`), such as
    /// `MUTED`, that of a disconnect, such as `DEVICE_REMOVED`, or a constant of this type.
    pub reason: String,
    /// The human-readable text.
    pub message: String,
    /// Whether the same call can succeed later.
    pub is_transient: bool,
    /// When the cause ends, such as the wait of `SLOW_MODE`, in milliseconds since the Unix epoch.
    /// For a rejected item it is by the device's clock, else by the cluster's.
    pub until_ms: Option<i64>,
    /// The id of the call in the node's log. Only an error in a node's response to a call has one.
    pub request_id: Option<String>,
}

impl Error {
    /// An option or an argument is invalid.
    pub const INVALID_ARGUMENT: &str = "INVALID_ARGUMENT";
    /// The outbox has `outbox_entries_max` entries.
    pub const OUTBOX_FULL: &str = "OUTBOX_FULL";
    /// The outbox has no item with this id.
    pub const ITEM_NOT_FOUND: &str = "ITEM_NOT_FOUND";
    /// No node responded.
    pub const UNAVAILABLE: &str = "UNAVAILABLE";
    /// The token callback failed.
    pub const TOKEN_UNAVAILABLE: &str = "TOKEN_UNAVAILABLE";
    /// [`Chat::flush`](crate::Chat::flush) has ended with entries in the outbox.
    pub const UNSENT: &str = "UNSENT";
    /// The chat or the view is closed.
    pub const CLOSED: &str = "CLOSED";
    /// Another chat has the directory open.
    pub const STORE_LOCKED: &str = "STORE_LOCKED";
    /// The database cannot be read or written.
    pub const STORE_FAILED: &str = "STORE_FAILED";
    /// A newer SDK has written the store. It is unchanged, and that SDK can open it again.
    pub const STORE_TOO_NEW: &str = "STORE_TOO_NEW";
    /// A file cannot be read or written.
    pub const FILE_FAILED: &str = "FILE_FAILED";
    /// The cluster responds, but the object store does not take a file.
    pub const UPLOAD_FAILED: &str = "UPLOAD_FAILED";
    /// The SDK cannot remove the metadata of a picture.
    pub const UNSUPPORTED_PICTURE: &str = "UNSUPPORTED_PICTURE";

    pub(crate) fn new(reason: &str, message: impl Into<String>) -> Self {
        // `UPLOAD_FAILED` can be transient, too. The upload decides that for each error.
        let transient = [
            Self::OUTBOX_FULL,
            Self::UNAVAILABLE,
            Self::TOKEN_UNAVAILABLE,
            Self::UNSENT,
            Self::STORE_LOCKED,
        ];
        Self {
            reason: reason.to_owned(),
            message: message.into(),
            is_transient: transient.contains(&reason),
            until_ms: None,
            request_id: None,
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Self::INVALID_ARGUMENT, message)
    }

    pub(crate) fn closed(what: &str) -> Self {
        Self::new(Self::CLOSED, format!("the {what} is closed; open it again"))
    }

    pub(crate) fn store(cause: impl Display) -> Self {
        let message = format!("the database failed: {cause}; check the disk, and open it again");
        Self::new(Self::STORE_FAILED, message)
    }

    pub(crate) fn file(action: &str, path: &Path, cause: impl Display) -> Self {
        let message = format!("cannot {action} {}: {cause}", path.display());
        Self::new(Self::FILE_FAILED, message)
    }

    /// Whether a new token can help.
    pub(crate) fn needs_token(&self) -> bool {
        ["TOKEN_EXPIRED", "CREDENTIAL_INVALID"].contains(&self.reason.as_str())
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        if let Some(rejection) = error.api_error() {
            return Self {
                reason: rejection.reason.clone(),
                message: rejection.message.clone(),
                is_transient: error.is_transient(),
                until_ms: (rejection.metadata.get("until_ms")).and_then(|ms| ms.parse().ok()),
                request_id: rejection.request_id.clone(),
            };
        }
        let reason = match error {
            ClientError::Replaced => "REPLACED",
            ClientError::DeviceRemoved => "DEVICE_REMOVED",
            ClientError::Protocol(_) => "PROTOCOL_ERROR",
            ClientError::Config(_) => Self::INVALID_ARGUMENT,
            _ => Self::UNAVAILABLE,
        };
        Self::new(reason, error.to_string())
    }
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        Self::store(error)
    }
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;
