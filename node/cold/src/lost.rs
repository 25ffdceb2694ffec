//! Tracks the segments that are *lost*: missing or damaged in the object store. It tells a loss from a
//! failure of the store, which a retry can overcome. `ListProblems` shows both.
//!
//! A *segment* is a file with old messages. The difference matters: backups and readers continue
//! without a lost segment, but fail during an outage. So a missing file is a loss only if the node
//! surely looks in the right place. It does not if its store is *foreign*, that is, not the one
//! that the cluster has recorded.
//!
//! Owner of the state: the lost segments that this node has noticed. The node saves them with the
//! findings of its scrub, the background check of its data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use bytes::Bytes;
use carillon_config::address;
use carillon_core::tiers::SegmentId;
use carillon_telemetry::failure_streak::FailureStreak;
use futures_util::StreamExt as _;
use object_store::{ObjectMeta, ObjectStoreExt as _};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{ColdError, ColdTier, FOREIGN, READ_LIMIT, SEGMENTS};

/// Maximum number of lost segments that a node remembers. Further ones still cause errors, but are
/// neither listed nor logged.
const LOST_MAX: usize = 10_000;

/// The lost segments. Each has the attributes of its damaged file, if known, so that a review reads the file
/// again only after it has changed.
#[derive(Default)]
pub(super) struct LostSegments(Mutex<BTreeMap<SegmentId, Option<ObjectMeta>>>);

impl LostSegments {
    pub(super) fn remove(&self, segment: SegmentId) {
        self.0.lock().remove(&segment);
    }
}

impl ColdTier {
    /// The segments that this node has found missing or damaged, in ascending order.
    pub fn lost_segments(&self) -> Vec<SegmentId> {
        self.lost.0.lock().keys().copied().collect()
    }

    /// Adds the lost segments that this node had found before its start.
    pub fn remember_lost(&self, segments: Vec<SegmentId>) {
        let segments = segments.into_iter().map(|segment| (segment, None));
        self.lost.0.lock().extend(segments);
    }

    /// The last error, if reads or uploads keep failing.
    pub fn store_error(&self) -> Option<String> {
        self.reads.error().or_else(|| self.uploads.error())
    }

    /// The state of the offloader, which it keeps up to date.
    pub fn uploads(&self) -> &FailureStreak {
        &self.uploads
    }

    /// Remembers the segment of an error that is a loss. Returns the error.
    pub fn record_loss(&self, error: ColdError) -> ColdError {
        if let ColdError::Damaged { segment, .. } = error {
            let mut lost = self.lost.0.lock();
            if lost.len() < LOST_MAX && !lost.contains_key(&segment) {
                lost.insert(segment, None);
                tracing::error!(%error, "cold tier segment is lost; restore it from a backup");
            }
        }
        error
    }

    /// Reads a whole segment and checks it. Returns `None` if the store does not have it. Records
    /// no loss, because the caller may name a segment that is no longer needed.
    ///
    /// # Errors
    /// When it is damaged, or the store does not answer.
    pub async fn inspect(&self, segment: SegmentId) -> Result<Option<Bytes>, ColdError> {
        let path = self.path(segment)?;
        let failed = |why: String| ColdError::Store { segment, why };
        let bytes = match async { self.store.get(&path).await?.bytes().await }.await {
            Ok(bytes) => bytes,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(error) => {
                self.reads.failed(&error);
                return Err(failed(error.to_string()));
            }
        };
        let check = move || carillon_cold_format::check(&bytes).map(|_| Some(bytes));
        let checked = tokio::task::spawn_blocking(check).await;
        let checked = checked.map_err(|error| failed(error.to_string()))?;
        checked.map_err(|why| damaged(segment, &why.to_string()))
    }

    /// Reads a whole segment that a shard refers to, and checks it.
    ///
    /// # Errors
    /// When it is lost, or the store does not answer.
    pub async fn read_segment(&self, segment: SegmentId) -> Result<Bytes, ColdError> {
        let error = match self.inspect(segment).await {
            Ok(Some(bytes)) => return Ok(bytes),
            Ok(None) => self.missing(segment).await,
            Err(error) => error,
        };
        Err(self.record_loss(error))
    }

    /// The error for a segment that the store does not have. It is a loss unless the store is
    /// foreign, or the whole directory is missing, as it is on a disk that is not mounted.
    pub(super) async fn missing(&self, segment: SegmentId) -> ColdError {
        if self.is_foreign() {
            let why = FOREIGN.to_owned();
            return ColdError::Store { segment, why };
        }
        let Some(directory) = self.missing_directory().await else {
            return damaged(segment, "the file is missing");
        };
        let why = format!(
            "{} does not exist; mount its disk, or create the directory if its files are lost",
            directory.display()
        );
        self.reads.failed(&why);
        ColdError::Store { segment, why }
    }

    /// The directory for the segments of a `file://` store, if it does not exist.
    pub(super) async fn missing_directory(&self) -> Option<PathBuf> {
        let directory = address::directory(&self.config.store)?.join(SEGMENTS);
        let exists = tokio::fs::try_exists(&directory).await.unwrap_or(false);
        (!exists).then_some(directory)
    }

    /// Removes the lost segments that are not `needed`, and those that are intact again.
    /// `needed` must have all segments that are still in use, or their loss is no longer reported.
    pub async fn review_lost(&self, needed: &BTreeSet<SegmentId>) {
        self.lost.0.lock().retain(|id, _| needed.contains(id));
        let lost = self.lost.0.lock().clone();
        for (segment, known) in lost {
            // This fails only before the node has joined a cluster, and then for all segments.
            let Ok(path) = self.path(segment) else { return };

            // Still missing, unreachable, or the same damaged file as at the last review.
            let file = self.store.head(&path).await.ok();
            if file.is_none() || file == known {
                continue;
            }
            match self.inspect(segment).await {
                Ok(Some(_)) => self.lost.remove(segment),
                // Remember this damaged file. After any other result the next review tries again.
                Err(error) if error.is_loss() => _ = self.lost.0.lock().insert(segment, file),
                _ => {}
            }
        }
    }

    /// Whether the last read has failed.
    pub fn has_read_failed(&self) -> bool {
        self.reads.has_begun()
    }

    /// Tries the store, and records the result.
    pub async fn probe(&self) {
        let Ok(folder) = self.folder() else { return };
        // A listing of a missing directory succeeds, and would hide an unmounted disk. But the
        // directory is also missing before the first upload, so it is no failure either.
        if self.missing_directory().await.is_some() {
            return;
        }
        match timeout(READ_LIMIT, self.store.list(Some(&folder)).next()).await {
            Ok(first) => self.reads.record(&first.transpose()),
            Err(_) => self
                .reads
                .failed(format!("no answer within {READ_LIMIT:?}")),
        }
    }
}

fn damaged(segment: SegmentId, why: &str) -> ColdError {
    ColdError::Damaged {
        segment,
        // The offset of the damage. These checks are about the whole file.
        at: 0,
        why: why.to_owned(),
    }
}
