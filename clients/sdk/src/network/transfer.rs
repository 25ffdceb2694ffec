//! Uploads and downloads.
//!
//! An upload asks the cluster for a signed URL, and sends the file straight to the object store. A
//! transfer has no total time limit, because a file may be large and the network slow. It fails
//! only when it makes no progress.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use carillon_client::send_file;
use carillon_proto::v1;
use futures_util::StreamExt as _;
use parking_lot::Mutex;
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncWriteExt as _, ReadBuf};
use tokio::time::{Instant, timeout};

use super::cluster::Cluster;
use crate::error::{Error, Result};
use crate::files::Files;

/// Time between two reports of an upload's progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Time without progress after which a transfer fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Counts the bytes that the HTTP client has read, which stand for the progress of the upload.
struct CountedFile {
    file: File,
    read_bytes: Arc<AtomicU64>,
}

impl AsyncRead for CountedFile {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = Pin::new(&mut self.file).poll_read(context, buffer);
        self.read_bytes
            .fetch_add((buffer.filled().len() - before) as u64, Ordering::Relaxed);
        result
    }
}

fn stalled(what: &str) -> Error {
    Error::new(
        Error::UNAVAILABLE,
        format!("the {what} made no progress for {STALL_TIMEOUT:?}"),
    )
}

/// The signed URLs of unfinished uploads, by file. A retry uses its URL again, because each new one
/// counts against the user's daily budget. The outbox limits their number.
#[derive(Clone, Default)]
pub(super) struct Uploads(Arc<Mutex<HashMap<PathBuf, v1::CreateUploadResponse>>>);

impl Uploads {
    pub(super) fn remove(&self, path: &Path) {
        self.0.lock().remove(path);
    }

    async fn target(
        &self,
        cluster: &Cluster,
        path: &Path,
        media: &v1::Media,
    ) -> Result<v1::CreateUploadResponse> {
        if let Some(known) = self.0.lock().get(path) {
            return Ok(known.clone());
        }
        let request = v1::CreateUploadRequest {
            mime_type: media.mime_type.clone(),
            size_bytes: media.size_bytes,
        };
        let created = cluster.call(request).await?;
        self.0.lock().insert(path.to_owned(), created.clone());
        Ok(created)
    }
}

/// Uploads a file, and returns its address.
pub(super) async fn upload(
    cluster: &Cluster,
    uploads: &Uploads,
    path: &Path,
    media: &v1::Media,
    report: impl Fn(u64),
) -> Result<String> {
    let read_bytes = Arc::new(AtomicU64::new(0));
    let mut uploading = pin!(async {
        let opened = File::open(path).await;
        let file = CountedFile {
            file: opened.map_err(|error| Error::file("read", path, error))?,
            read_bytes: read_bytes.clone(),
        };
        let target = uploads.target(cluster, path, media).await?;
        let sent = send_file(&target, media.size_bytes, file).await;
        // The outer error leaves the URL usable for a retry. With an inner result, the object store
        // has taken the file or rejected the URL, so the URL is spent.
        let outcome = sent.and_then(|outcome| {
            uploads.remove(path);
            outcome
        });
        match outcome {
            Ok(()) => Ok(target.url),
            Err(error) => Err(upload_error(cluster, error.into(), true).await),
        }
    });

    let (mut reported_bytes, mut progressed_at) = (0, Instant::now());
    while progressed_at.elapsed() < STALL_TIMEOUT {
        if let Ok(result) = timeout(PROGRESS_INTERVAL, &mut uploading).await {
            return result;
        }
        let bytes = read_bytes.load(Ordering::Relaxed);
        if bytes != reported_bytes {
            (reported_bytes, progressed_at) = (bytes, Instant::now());
            report(bytes);
        }
    }
    Err(upload_error(cluster, stalled("upload"), false).await)
}

/// Turns a transient `cause` into `UPLOAD_FAILED` if the cluster responds, because then only the
/// object store is unreachable. Otherwise it returns `cause`: an offline device retries without
/// limit.
///
/// The outbox retries `UPLOAD_FAILED` a few times if `is_transient`, and else rejects the message
/// at once. A stall is not transient: each further attempt would hold up later messages for a
/// minute.
async fn upload_error(cluster: &Cluster, cause: Error, is_transient: bool) -> Error {
    if !cause.is_transient || cluster.call(v1::GetServerInfoRequest {}).await.is_err() {
        return cause;
    }
    let message = format!("{cause}; check that this network reaches the object store, and retry");
    Error {
        is_transient,
        ..Error::new(Error::UPLOAD_FAILED, message)
    }
}

/// Returns the path of a file in the cache, after downloading it if necessary.
pub(crate) async fn download(cluster: &Cluster, files: Files, url: String) -> Result<PathBuf> {
    let cached = files.cache_path(&url)?;
    let path = cached.clone();
    if blocking(move || Ok(Files::touch(&path))).await? {
        return Ok(cached);
    }

    let address = url.as_str();
    let start = cluster.with_api(|api| async move { api.download(address).await });
    let mut pieces = timeout(STALL_TIMEOUT, start)
        .await
        .map_err(|_| stalled("download"))??;

    // The cache gets only whole files.
    let partial = files.reserve();
    let failed = |error| Error::file("write", &cached, error);
    let mut file = File::create(partial.path()).await.map_err(failed)?;
    while let Some(piece) = timeout(STALL_TIMEOUT, pieces.next())
        .await
        .map_err(|_| stalled("download"))?
    {
        file.write_all(&piece?).await.map_err(failed)?;
    }
    file.flush().await.map_err(failed)?;
    file.sync_all().await.map_err(failed)?;
    blocking(move || files.add_to_cache(&partial.path(), &url)).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| Error::closed("chat"))?
}
