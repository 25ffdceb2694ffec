//! The plain data that calls take.
//!
//! UniFFI generates the bindings for Kotlin, Swift and Python from these records, and copies their
//! doc comments. The interface has only signed integers, because Java has no unsigned ones. So the
//! conversions to the SDK's types reject negative numbers.

use carillon_sdk::{self as sdk, json, proto};

use crate::error::{HandleError, Result};

/// How to open a chat. Each SDK documents these options at its function that opens one.
#[derive(uniffi::Record)]
pub struct ChatOptions {
    pub endpoints: Vec<String>,
    pub user: String,
    pub directory: String,
    // Whether the app answers requests for tokens. `ChatHandle::new` then adds the source.
    pub has_token: bool,
    pub ca_pem: Option<String>,
    pub platform: String,
    pub app: String,
    pub zone: String,
    pub limits: Limits,
}

/// The limits of a chat. Each must be at least 1.
#[derive(uniffi::Record)]
pub struct Limits {
    /// A device that is more inbox entries behind skips them, and reads the list. Default: 2,000.
    #[uniffi(default = None)]
    pub sync_entries_max: Option<i32>,
    /// Messages, edits, deletions and reactions in the outbox. Default: 1,000.
    #[uniffi(default = None)]
    pub outbox_entries_max: Option<i32>,
    /// Sent items of a timeline. Beyond it, the far end is dropped. Default: 500.
    #[uniffi(default = None)]
    pub window_items_max: Option<i32>,
    /// Above this size the database drops old messages. Default: 200 MB.
    #[uniffi(default = None)]
    pub database_bytes_max: Option<i64>,
    /// The newest messages of each conversation that it then keeps. Default: 200.
    #[uniffi(default = None)]
    pub kept_messages_min: Option<i32>,
    /// Downloaded files. Beyond it, the least recently used ones are deleted. Default: 500 MB.
    #[uniffi(default = None)]
    pub file_cache_bytes_max: Option<i64>,
}

/// A message to send.
#[derive(uniffi::Record)]
pub struct NewMessage {
    /// The text, or the caption of a file.
    #[uniffi(default = "")]
    pub text: String,
    /// The message that this one replies to.
    #[uniffi(default = None)]
    pub reply_to_seq: Option<i64>,
    /// The users for whom the message counts as a mention; at most 100.
    #[uniffi(default = [])]
    pub mentioned_user_ids: Vec<String>,
    /// A `Content` of the contract in JSON, for styles and attachments. The fields above replace
    /// its fields if they are set.
    #[uniffi(default = None)]
    pub content_json: Option<String>,
    /// When the message disappears. Default: never.
    #[uniffi(default = None)]
    pub expiry: Option<Expiry>,
}

/// When a message disappears.
#[derive(uniffi::Record)]
pub struct Expiry {
    /// The time until it expires: 1 to 31,536,000.
    pub after_seconds: i32,
    /// Whether the time starts when the first other user reads the message.
    #[uniffi(default = false)]
    pub starts_on_read: bool,
}

/// A file to send.
#[derive(uniffi::Record)]
pub struct NewFile {
    /// The file. The SDK copies it, so the app may delete it after the call.
    pub path: String,
    /// The MIME type, such as `image/webp`.
    pub mime_type: String,
    /// The name that recipients see. Default: the last part of the path.
    #[uniffi(default = "")]
    pub name: String,
    /// A small picture to show until the file is loaded: at most 16,384 bytes. Default: the SDK
    /// makes one for a picture.
    #[uniffi(default = None)]
    pub thumbnail: Option<Vec<u8>>,
}

/// Converts a signed argument of the interface to the SDK's unsigned type. The error has `name`.
pub(crate) fn unsigned<T: TryFrom<i64>>(name: &str, value: impl Into<i64>) -> Result<T> {
    let value = value.into();
    T::try_from(value).map_err(|_| HandleError::invalid(format!("{name} is negative: {value}")))
}

/// Parses a `Content` from its JSON.
pub(crate) fn content(json: &str) -> Result<proto::Content> {
    serde_json::from_str(json)
        .and_then(json::from_value)
        .map_err(|error| HandleError::invalid(format!("the content is invalid: {error}")))
}

impl TryFrom<ChatOptions> for sdk::Options {
    type Error = HandleError;

    fn try_from(options: ChatOptions) -> Result<Self> {
        // A limit that is `None` keeps its default. The SDK rejects 0 when the chat opens.
        let mut limits = sdk::Limits::default();
        macro_rules! replace_defaults {
            ($($name:ident),*) => {$(
                if let Some(value) = options.limits.$name {
                    limits.$name = unsigned(stringify!($name), value)?;
                }
            )*};
        }
        replace_defaults!(
            sync_entries_max,
            outbox_entries_max,
            window_items_max,
            database_bytes_max,
            kept_messages_min,
            file_cache_bytes_max
        );
        Ok(Self {
            ca_pem: options.ca_pem,
            platform: options.platform,
            app: options.app,
            zone: options.zone,
            limits,
            ..Self::new(options.endpoints, options.user, options.directory)
        })
    }
}

impl TryFrom<NewMessage> for sdk::NewMessage {
    type Error = HandleError;

    fn try_from(message: NewMessage) -> Result<Self> {
        let mut content = match message.content_json {
            Some(json) => content(&json)?,
            None => proto::Content::default(),
        };

        if !message.text.is_empty() {
            content.text = message.text;
        }
        if let Some(seq) = message.reply_to_seq {
            content.reply_to_seq = unsigned("reply_to_seq", seq)?;
        }
        if !message.mentioned_user_ids.is_empty() {
            content.mentioned_user_ids = message.mentioned_user_ids;
        }

        let expiry = match message.expiry {
            Some(expiry) => Some(proto::Expiry {
                after_seconds: unsigned("after_seconds", expiry.after_seconds)?,
                starts_on_read: expiry.starts_on_read,
            }),
            None => None,
        };
        Ok(Self { content, expiry })
    }
}

impl From<NewFile> for sdk::NewFile {
    fn from(file: NewFile) -> Self {
        Self {
            name: file.name,
            thumbnail: file.thumbnail.unwrap_or_default(),
            ..Self::new(file.path, file.mime_type)
        }
    }
}
