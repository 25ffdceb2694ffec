//! Files that clients upload and messages refer to. They are stored in S3 or, for development, in a
//! directory that the nodes serve themselves ([`local`]).
//!
//! [`Media`] has the objects, and [`Files`] the records that say how long they stay. A client
//! uploads to `new/ID`, with a URL that a node signs. Before the first message that refers to the
//! file is accepted, the node moves the file to `kept/ID`, where clients cannot change it
//! ([`claim`]). Files that stay in `new/` for too long are deleted ([`collector`]). Every client
//! that knows an id, 128 random bits, may read the file while something refers to it.

mod claim;
mod collector;
mod failure;
mod files;
mod headers;
mod local;
mod s3;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use carillon_clock as clock;
use carillon_config::MediaConfig;
use carillon_control::map::DeletionBlocked;
use carillon_core::files::{FileInfo, MediaId};
use carillon_metrics::{Counter, Registry, metrics};
use carillon_objects::{self as objects, DeletionError, Markers, MetaWatch};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method};
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer, Url};
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};
use tokio::time::timeout;

pub use crate::collector::COLLECT_INTERVAL;
pub use crate::files::{Files, Purge};
use crate::headers::FileType;
pub use crate::headers::saved_name;
use crate::local::LocalFiles;
use crate::s3::S3Signer;

/// Time limit for deleting the objects of one file.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for moving the files of one message. Moves that have started continue, so the client
/// can send the message again.
const RETAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of files of one message that are moved at the same time.
const RETAIN_CONCURRENT_MAX: usize = 8;
/// Maximum number of objects that show whose files a store has.
const SAMPLE_FILES_MAX: usize = 256;

/// The state of a file, which selects the folder of its object in the store.
#[derive(Debug, Clone, Copy)]
enum FileState {
    /// No message refers to the file.
    New,
    /// A node has begun to move the file. The object in `claims/` names the one copy of the upload
    /// that all nodes move: see [`claim`].
    Claimed,
    /// A message refers to the file, or did.
    Referenced,
    /// No object has this state. URLs of files that clients may not read lead here.
    Missing,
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
    /// The headers that the request must have, except `content-length`. HTTP clients set that
    /// themselves, and browsers do not let a page set it.
    pub headers: Vec<(String, String)>,
    /// The MIME type with which the file will be served.
    pub mime_type: String,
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
    #[error("{0:?} is not one valid MIME type, or files of this type are not allowed")]
    Type(String),
    /// A copy of the cluster may need the file's object.
    #[error("files stay in the object store: {0}")]
    Blocked(DeletionBlocked),
    /// The store failed, or did not answer in time.
    #[error("the media store is unavailable; try again later")]
    Store,
}

metrics! {
    struct Metrics {
        deleted: Counter = ("media_files_deleted", "Uploaded files deleted from the store");
        failures: Counter = ("media_failures", "Failed requests to the store of uploaded files");
    }
}

/// Uploads, downloads and deletion of the files that messages refer to.
pub struct Media {
    config: MediaConfig,
    files: Arc<dyn ObjectStore>,
    signer: Arc<dyn Signer>,
    /// The prefix of all paths in the store.
    prefix: Path,
    /// The headers with which uploads ask for server-side encryption.
    encryption: HeaderMap,
    /// The directory that the nodes serve, if there is one.
    local: Option<Arc<LocalFiles>>,
    /// The cluster has not recorded this store as its own, so the node must not write or delete
    /// there.
    is_foreign: AtomicBool,
    /// Objects by which the cluster notices that a running copy of it uses the same store.
    markers: Arc<Markers>,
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
        let metrics = Metrics::register(registry);
        if let Some(directory) = config.directory() {
            let local = LocalFiles::open(directory, http)?;
            return Ok(Arc::new(Self {
                files: local.files(),
                markers: Markers::new(local.files(), &Path::ROOT),
                signer: local.clone(),
                prefix: Path::ROOT,
                encryption: HeaderMap::new(),
                local: Some(local),
                is_foreign: AtomicBool::new(false),
                config,
                metrics,
            }));
        }
        let (s3, prefix) = objects::open_s3(&config.store, &[objects::MEDIA_VARIABLES])?;
        let s3 = Arc::new(s3);
        Ok(Arc::new(Self {
            files: s3.clone(),
            markers: Markers::new(s3.clone(), &prefix),
            signer: Arc::new(S3Signer(s3)),
            prefix,
            encryption: objects::encryption_headers(&[objects::MEDIA_VARIABLES])?,
            local: None,
            is_foreign: AtomicBool::new(false),
            config,
            metrics,
        }))
    }

    /// The configuration with which the store was opened.
    pub fn config(&self) -> &MediaConfig {
        &self.config
    }

    /// Says whether the store may be another one than the cluster's. The node then only reads there.
    pub fn set_foreign(&self, is_foreign: bool) {
        self.is_foreign.store(is_foreign, Ordering::Relaxed);
    }

    fn check_writable(&self) -> Result<(), MediaError> {
        if self.is_foreign.load(Ordering::Relaxed) {
            return Err(self.failed(&"the cluster does not keep its files in this media.store"));
        }
        Ok(())
    }

    /// The markers in the store, if the node may write them.
    pub fn writable_markers(&self) -> Option<Arc<Markers>> {
        let is_foreign = self.is_foreign.load(Ordering::Relaxed);
        (!is_foreign).then(|| self.markers.clone())
    }

    /// Checks that the store is this cluster's, and that no copy of the cluster needs its files.
    async fn check_deletion(&self, meta: MetaWatch) -> Result<(), MediaError> {
        self.check_writable()?;
        let checked = self.markers.check_deletion(meta).await;
        checked.map_err(|error| match error {
            DeletionError::Blocked(blocked) => MediaError::Blocked(blocked),
            DeletionError::Store(error) => self.failed(&error),
        })
    }

    /// Some of the sent files in the store. A record of any of them shows that it is the cluster's.
    async fn sample(&self) -> anyhow::Result<Vec<MediaId>> {
        let all = self.files.list(Some(&self.folder(FileState::Referenced)));
        let some: Vec<ObjectMeta> = all.take(SAMPLE_FILES_MAX).try_collect().await?;
        let names = some.iter().filter_map(|file| file.location.filename());
        let ids = names.filter_map(|name| u128::from_str_radix(name, 16).ok());
        Ok(ids.map(MediaId).collect())
    }

    /// The HTTP routes for the files of a directory; `None` for S3.
    pub fn routes(&self) -> Option<Router> {
        self.local.clone().map(local::routes)
    }

    /// Creates the id and the signed URL for an upload. The URL accepts only a request with
    /// `mime_type` as its content type, and `size_bytes` as its content length.
    pub async fn create(&self, mime_type: &str, size_bytes: u64) -> Result<Upload, MediaError> {
        self.check_writable()?;
        self.check_size(size_bytes)?;
        let not_allowed = || MediaError::Type(mime_type.to_owned());
        let parsed = FileType::parse(mime_type).filter(|kind| kind.is_among(&self.config.types));
        let parsed = parsed.ok_or_else(not_allowed)?;
        let header = HeaderValue::from_str(mime_type).map_err(|_| not_allowed())?;

        let id = MediaId(rand::random());
        let mut options = SignedUrlOptions::default().with_signed_header(CONTENT_TYPE, header);
        options.signed_headers.extend(self.encryption.clone());
        let mut headers = Vec::new();
        for (name, value) in &options.signed_headers {
            let value = String::from_utf8_lossy(value.as_bytes());
            headers.push((name.to_string(), value.into_owned()));
        }

        // The length is signed, but not among the returned headers: HTTP clients set it themselves.
        let options = options.with_signed_header(CONTENT_LENGTH, size_bytes.into());
        let (path, ttl) = (self.path(FileState::New, id), self.config.url_ttl);
        let expires_at_ms = self.expires_at_ms();
        let url = self
            .signer
            .signed_url_opts(Method::PUT, &path, ttl, &options);
        Ok(Upload {
            id,
            url: url.await.map_err(|error| self.failed(&error))?,
            headers,
            mime_type: parsed.served(),
            expires_at_ms,
        })
    }

    /// Signs a URL for reading a file. It fixes the type and the name of the response, whatever the
    /// object says. Without `info` the URL returns 404.
    pub async fn download_url(
        &self,
        id: MediaId,
        info: Option<&FileInfo>,
    ) -> Result<Url, MediaError> {
        let (state, query) = match info {
            Some(info) => (FileState::Referenced, headers::overrides(info)),
            None => (FileState::Missing, Vec::new()),
        };
        let options = SignedUrlOptions::default().with_query(query);
        let (path, ttl) = (self.path(state, id), self.config.url_ttl);
        let url = self
            .signer
            .signed_url_opts(Method::GET, &path, ttl, &options);
        url.await.map_err(|error| self.failed(&error))
    }

    /// The bytes of a sent file; `None` if it does not exist.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read(&self, id: MediaId) -> Result<Option<axum::body::Body>, MediaError> {
        let path = self.path(FileState::Referenced, id);
        let file = self.found(self.files.get(&path).await)?;
        Ok(file.map(|file| axum::body::Body::from_stream(file.into_stream())))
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

    /// Deletes the objects of a file, sent or not.
    async fn delete(&self, id: MediaId, meta: MetaWatch) -> Result<(), MediaError> {
        let deleted = async {
            self.check_deletion(meta).await?;
            // The claim stays. Otherwise an upload URL that is still valid could replace the file.
            for state in [FileState::New, FileState::Referenced] {
                if self.size(state, id).await?.is_some() {
                    self.found(self.files.delete(&self.path(state, id)).await)?;
                    self.metrics.deleted.inc();
                }
            }
            Ok::<(), MediaError>(())
        };
        match timeout(DELETE_TIMEOUT, deleted).await {
            Ok(deleted) => deleted,
            Err(_) => Err(self.failed(&format_args!("no answer within {DELETE_TIMEOUT:?}"))),
        }
    }

    /// Moves one file to `kept/` unless it is there, and compares its size with the stated one.
    async fn retain_one(
        self: &Arc<Self>,
        ReferencedFile { id, size_bytes }: ReferencedFile,
    ) -> Result<(), MediaError> {
        let actual = match self.size(FileState::Referenced, id).await? {
            Some(actual) => actual,
            None => {
                self.check_writable()?;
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

    /// The folder of all files with this state.
    fn folder(&self, state: FileState) -> Path {
        self.prefix.clone().join(match state {
            FileState::New => "new",
            FileState::Claimed => "claims",
            FileState::Referenced => "kept",
            FileState::Missing => "missing",
        })
    }

    fn path(&self, state: FileState, id: MediaId) -> Path {
        self.folder(state).join(format!("{:032x}", id.0))
    }

    /// The expiry time of a URL that is signed now.
    pub fn expires_at_ms(&self) -> i64 {
        clock::after(self.config.url_ttl).0
    }

    /// Logs a store error. Clients only learn that the store failed. The log gets no file ids,
    /// because an id permits a download.
    fn failed(&self, error: &dyn fmt::Display) -> MediaError {
        self.metrics.failures.inc();
        let error = MediaId::redact(&error.to_string());
        tracing::warn!(%error, "request to the media store failed");
        MediaError::Store
    }
}

#[cfg(test)]
mod tests;
