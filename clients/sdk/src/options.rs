//! The options of a chat.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use carillon_client::Credentials;
use futures_util::future::BoxFuture;

use crate::error::{Error, Result};

/// How to open a [`Chat`](crate::Chat).
#[derive(Debug, Clone)]
pub struct Options {
    /// The gRPC ports of some nodes. `host:port` and `https://host` use TLS. `http://host:port` is
    /// for development mode, and takes a token only if the host is a loopback address.
    pub endpoints: Vec<String>,
    /// The user's id.
    pub user: String,
    /// The directory for the database and the files, which is created. It belongs to one user, and
    /// to one open chat at a time.
    pub directory: PathBuf,
    /// Whether the app never opens the directory again. Then a send does not wait for the disk, and
    /// a power failure may lose the outbox. Default: false.
    pub is_temporary: bool,
    /// The source of the user's token. Default: none, for development mode.
    pub token: Option<TokenSource>,
    /// The CAs of the cluster's certificate, in PEM. Default: those of the operating system.
    pub ca_pem: Option<String>,
    /// Replaces `token` and `ca_pem`, for an app that also has a `carillon-client`. Default: none.
    pub credentials: Option<Credentials>,
    /// The device's id, for an app that does not keep its directory. Default: an id that is
    /// generated once and stored.
    pub device: Option<String>,
    /// Whether the other members get no receipts for this chat's reads. Default: false.
    pub private_reads: bool,
    /// The platform in the user's list of devices, such as `android`. Default: `rust`.
    pub platform: String,
    /// The application and its version in that list, such as `acme-chat/2.1`. Default: empty.
    pub app: String,
    /// The zone whose nodes the chat prefers. Default: empty, for the nearest zones.
    pub zone: String,
    /// The limits of memory and disk.
    pub limits: Limits,
}

impl Options {
    /// Returns the default options for a user.
    pub fn new(
        endpoints: impl IntoIterator<Item = impl Into<String>>,
        user: impl Into<String>,
        directory: impl Into<PathBuf>,
    ) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            user: user.into(),
            directory: directory.into(),
            is_temporary: false,
            token: None,
            ca_pem: None,
            credentials: None,
            device: None,
            private_reads: false,
            platform: "rust".to_owned(),
            app: String::new(),
            zone: String::new(),
            limits: Limits::default(),
        }
    }
}

/// The limits of a chat. Each must be at least 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// A device that is more inbox entries behind skips them, and reads the conversation list
    /// instead. The inbox is the cluster's log of all that is new for the user. Default: 2,000.
    pub sync_entries_max: u32,
    /// Messages, edits, deletions and reactions in the outbox, where they wait until the cluster
    /// has them. Default: 1,000.
    pub outbox_entries_max: u32,
    /// Sent items of a timeline. Beyond it, the far end is dropped. Default: 500.
    pub window_items_max: u32,
    /// Above this size the database drops old messages. Default: 200 MB.
    pub database_bytes_max: u64,
    /// The newest messages of each conversation that it then keeps. Default: 200.
    pub kept_messages_min: u32,
    /// Downloaded files. Beyond it, the least recently used ones are deleted. Default: 500 MB.
    pub file_cache_bytes_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            sync_entries_max: 2_000,
            outbox_entries_max: 1_000,
            window_items_max: 500,
            database_bytes_max: 200_000_000,
            kept_messages_min: 200,
            file_cache_bytes_max: 500_000_000,
        }
    }
}

impl Limits {
    pub(crate) fn check(&self) -> Result<()> {
        let limits = [
            ("sync_entries_max", self.sync_entries_max.into()),
            ("outbox_entries_max", self.outbox_entries_max.into()),
            ("window_items_max", self.window_items_max.into()),
            ("database_bytes_max", self.database_bytes_max),
            ("kept_messages_min", self.kept_messages_min.into()),
            ("file_cache_bytes_max", self.file_cache_bytes_max),
        ];
        match limits.iter().find(|(_, value)| *value == 0) {
            Some((name, _)) => Err(Error::invalid(format!("{name} is 0; give at least 1"))),
            None => Ok(()),
        }
    }
}

/// A callback that returns the user's token, usually from the application backend.
///
/// The chat calls it before it connects, and again when the cluster rejects the token. After a
/// failure, or 30 s without a result, the chat is offline and tries again.
#[derive(Clone)]
pub struct TokenSource(Arc<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>);

impl TokenSource {
    /// Wraps a callback. Its error is a human-readable text.
    pub fn new<F>(callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, String>> + Send + 'static,
    {
        Self(Arc::new(move || Box::pin(callback())))
    }

    pub(crate) fn fetch(&self) -> BoxFuture<'static, Result<String, String>> {
        (self.0)()
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSource")
    }
}
