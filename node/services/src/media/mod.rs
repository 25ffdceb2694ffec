//! Files that clients upload and messages refer to. They are stored in S3 or, for development, in a
//! directory that the nodes serve themselves ([`local`]).
//!
//! Owner of no state; Raft has none either. The path of a file is its state. A client uploads to
//! `new/ID`, with a URL that a node signs. Before the first message that refers to the file is
//! accepted, the node moves the file to `kept/ID`, where clients cannot change it ([`claim`]).
//! Files that stay in `new/` for too long are deleted ([`collector`]). Every client that knows an
//! id, 128 random bits, may read the file.

mod claim;
mod collector;
mod failure;
mod local;
mod s3;

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method};
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer, Url};
use object_store::{ObjectStore, ObjectStoreExt as _};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::time::timeout;

use crate::media::local::LocalFiles;
use crate::media::s3::S3Signer;
use carillon_base::uploads::MediaId;
use carillon_base::{clock, objects};
use carillon_config::MediaConfig;

/// Maximum size of a MIME type, in bytes, as in messages.
const MIME_TYPE_BYTES_MAX: usize = 256;
/// Time limit for moving the files of one message. Moves that have started continue, so the client
/// can send the message again.
const RETAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of files of one message that are moved at the same time.
const RETAIN_CONCURRENT_MAX: usize = 8;

/// The state of a file.
#[derive(Debug, Clone, Copy)]
enum FileState {
    /// No message refers to the file.
    New,
    /// A node is moving the file: see [`claim`].
    Claimed,
    /// A message refers to the file, or did.
    Referenced,
}

/// A file to which a message refers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReferencedFile {
    /// The file's id.
    pub id: MediaId,
    /// The size that the message states, in bytes; 0 if it states none.
    pub size_bytes: u64,
}

/// The permission to upload a file.
pub struct Upload {
    /// The id of the new file.
    pub id: MediaId,
    /// The signed URL for the upload.
    pub url: Url,
    /// When the URL expires, in milliseconds since the Unix epoch.
    pub expires_at_ms: i64,
}

/// Why a file is rejected.
#[derive(Debug, thiserror::Error)]
pub enum MediaError {
    /// The file does not exist.
    #[error(
        "{0} does not exist: it was not uploaded, or was deleted because no message used it in time"
    )]
    NotFound(MediaId),
    /// The file is empty or too large.
    #[error("the file has {actual} bytes; allowed are 1 to {max}")]
    Size {
        /// The maximum size, in bytes.
        max: u64,
        /// The actual size, in bytes.
        actual: u64,
    },
    /// The message states a wrong size.
    #[error("{id} has {actual} bytes, but the message states {says}")]
    SizeDiffers {
        /// The file's id.
        id: MediaId,
        /// The actual size, in bytes.
        actual: u64,
        /// The size that the message states, in bytes.
        says: u64,
    },
    /// The configuration does not allow this type.
    #[error("files of type {0:?} are not allowed")]
    Type(String),
    /// The store failed, or did not answer in time.
    #[error("the media store is unavailable; try again later")]
    Store,
}

#[derive(Debug, Default)]
struct Metrics {
    deleted: Counter,
    failures: Counter,
}

/// Uploads, downloads and deletion of the files that messages refer to.
pub struct Media {
    config: MediaConfig,
    files: Arc<dyn ObjectStore>,
    signer: Arc<dyn Signer>,
    /// The prefix of all paths in the store.
    prefix: Path,
    /// The directory that the nodes serve, if there is one.
    local: Option<Arc<LocalFiles>>,
    metrics: Metrics,
}

impl Media {
    /// Opens the configured store. `http` is the address at which this node serves files of a
    /// directory.
    ///
    /// # Errors
    /// If the directory is not usable, or the S3 settings or credentials files are invalid.
    pub fn open(
        config: &MediaConfig,
        http: SocketAddr,
        registry: &mut Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let config = config.clone();
        let metrics = Metrics::default();
        registry.register(
            "media_files_deleted",
            "Uploaded files deleted because no message refers to them or their retention ended",
            metrics.deleted.clone(),
        );
        registry.register(
            "media_failures",
            "Failed requests to the store of uploaded files",
            metrics.failures.clone(),
        );
        if let Some(directory) = config.directory() {
            let local = LocalFiles::open(directory, http)?;
            return Ok(Arc::new(Self {
                files: local.files(),
                signer: local.clone(),
                prefix: Path::ROOT,
                local: Some(local),
                config,
                metrics,
            }));
        }
        let (s3, prefix) = objects::open_s3(&config.store, &[objects::MEDIA_VARIABLES])?;
        let s3 = Arc::new(s3);
        Ok(Arc::new(Self {
            files: s3.clone(),
            signer: Arc::new(S3Signer(s3)),
            prefix,
            local: None,
            config,
            metrics,
        }))
    }

    /// The configuration with which the store was opened.
    pub fn config(&self) -> &MediaConfig {
        &self.config
    }

    /// The HTTP routes for the files of a directory; `None` for S3.
    pub fn routes(&self) -> Option<Router> {
        self.local.clone().map(local::routes)
    }

    /// Creates the id and the signed URL for an upload. The URL accepts only a request with
    /// `mime_type` as its content type, and `size_bytes` as its content length.
    pub async fn create(&self, mime_type: &str, size_bytes: u64) -> Result<Upload, MediaError> {
        self.check_size(size_bytes)?;
        let header = HeaderValue::from_str(mime_type).ok();
        let header = header.filter(|_| self.accepts(mime_type));
        let header = header.ok_or_else(|| MediaError::Type(mime_type.to_owned()))?;
        let id = MediaId(rand::random());
        let options = SignedUrlOptions::default()
            .with_signed_header(CONTENT_TYPE, header)
            .with_signed_header(CONTENT_LENGTH, size_bytes.into());
        let (path, ttl) = (self.path(FileState::New, id), self.config.url_ttl);
        let expires_at_ms = self.expires_at_ms();
        let url = self
            .signer
            .signed_url_opts(Method::PUT, &path, ttl, &options);
        Ok(Upload {
            id,
            url: url.await.map_err(|error| self.failed(&error))?,
            expires_at_ms,
        })
    }

    /// Signs URLs for reading files. Returns them with their expiry time.
    pub async fn urls(&self, ids: &[MediaId]) -> Result<(Vec<Url>, i64), MediaError> {
        let paths: Vec<Path> = ids
            .iter()
            .map(|id| self.path(FileState::Referenced, *id))
            .collect();
        let expires_at_ms = self.expires_at_ms();
        let urls = self
            .signer
            .signed_urls(Method::GET, &paths, self.config.url_ttl);
        let urls = urls.await.map_err(|error| self.failed(&error))?;
        Ok((urls, expires_at_ms))
    }

    /// Moves all files of a message out of `new/`.
    ///
    /// # Errors
    /// If a file is missing or invalid. Other files may have been moved by then.
    pub async fn retain(self: &Arc<Self>, named: Vec<ReferencedFile>) -> Result<(), MediaError> {
        let retained = named.into_iter().map(|file| self.retain_one(file));
        let retained = stream::iter(retained).buffer_unordered(RETAIN_CONCURRENT_MAX);
        match timeout(RETAIN_TIMEOUT, retained.try_collect::<()>()).await {
            Ok(retained) => retained,
            Err(_) => Err(self.failed(&format_args!("no answer within {RETAIN_TIMEOUT:?}"))),
        }
    }

    /// Deletes files. Returns the number of files that existed.
    ///
    /// # Errors
    /// If the store does not answer. Some files may have been deleted by then.
    pub async fn delete(&self, ids: &BTreeSet<MediaId>) -> Result<u64, MediaError> {
        let deleted: Vec<_> = ids.iter().map(|id| self.delete_one(*id)).collect();
        let deleted = stream::iter(deleted).buffer_unordered(RETAIN_CONCURRENT_MAX);
        let deleted: Vec<bool> = deleted.try_collect().await?;
        Ok(deleted.into_iter().map(u64::from).sum())
    }

    /// Deletes a file. Returns whether it existed.
    async fn delete_one(&self, id: MediaId) -> Result<bool, MediaError> {
        if self.size(FileState::Referenced, id).await?.is_none() {
            return Ok(false);
        }
        match self
            .files
            .delete(&self.path(FileState::Referenced, id))
            .await
        {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(true),
            Err(error) => Err(self.failed(&error)),
        }
    }

    async fn retain_one(
        self: &Arc<Self>,
        ReferencedFile { id, size_bytes }: ReferencedFile,
    ) -> Result<(), MediaError> {
        let actual = match self.size(FileState::Referenced, id).await? {
            Some(actual) => actual,
            None => {
                // A task outlives the call. Otherwise each retry would begin a slow copy again, and
                // leave it behind.
                let media = self.clone();
                let moved = tokio::spawn(async move { media.move_new(id).await });
                moved.await.map_err(|error| self.failed(&error))??
            }
        };
        if size_bytes != 0 && size_bytes != actual {
            return Err(MediaError::SizeDiffers {
                id,
                actual,
                says: size_bytes,
            });
        }
        Ok(())
    }

    /// The size of a file in bytes; `None` if it does not exist.
    async fn size(&self, state: FileState, id: MediaId) -> Result<Option<u64>, MediaError> {
        let file = self.found(self.files.head(&self.path(state, id)).await)?;
        Ok(file.map(|file| file.size))
    }

    /// The result of a request; `None` if its file does not exist.
    fn found<T>(&self, result: object_store::Result<T>) -> Result<Option<T>, MediaError> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn check_size(&self, actual: u64) -> Result<(), MediaError> {
        let max = self.config.upload_bytes_max;
        if (1..=max).contains(&actual) {
            Ok(())
        } else {
            Err(MediaError::Size { max, actual })
        }
    }

    /// Whether the configuration allows this type.
    fn accepts(&self, mime_type: &str) -> bool {
        let essence = mime_type.split(';').next().unwrap_or_default().trim();
        let Some((kind, _)) = essence.split_once('/') else {
            return false;
        };
        let fits = |pattern: &String| match pattern.strip_suffix("/*") {
            Some(all_of) => all_of.eq_ignore_ascii_case(kind),
            None => pattern.eq_ignore_ascii_case(essence),
        };
        let types = &self.config.types;
        mime_type.len() <= MIME_TYPE_BYTES_MAX && (types.is_empty() || types.iter().any(fits))
    }

    /// The folder of all files with this state.
    fn folder(&self, state: FileState) -> Path {
        self.prefix.clone().join(match state {
            FileState::New => "new",
            FileState::Claimed => "claims",
            FileState::Referenced => "kept",
        })
    }

    fn path(&self, state: FileState, id: MediaId) -> Path {
        self.folder(state).join(format!("{:032x}", id.0))
    }

    /// The expiry time of a URL that is signed now.
    fn expires_at_ms(&self) -> i64 {
        clock::after(self.config.url_ttl).0
    }

    /// Logs a store error. Clients only learn that the store failed.
    fn failed(&self, error: &dyn fmt::Display) -> MediaError {
        self.metrics.failures.inc();
        tracing::warn!(%error, "request to the media store failed");
        MediaError::Store
    }
}

#[cfg(test)]
mod tests;
