//! What the background jobs need to select, compact and delete segments. Has no state.
//!
//! A *segment* is an immutable file with old messages in the object store. It ends with an index of
//! its conversations, and a trailer that locates the index.
//!
//! A cluster that runs from a copy of these disks uses the same store, and may need other segments.
//! The two detect each other by *markers*, small objects in the store, and then neither deletes. A
//! *foreign* store is not the one that the cluster has recorded, so the node only reads there.

use std::sync::Arc;
use std::time::Duration;

use carillon_cold_format::{Index, SegmentError, Trailer};
use carillon_config::ColdConfig;
use carillon_core::tiers::SegmentId;
use carillon_objects::{Markers, MetaWatch};
use futures_util::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use tokio::sync::MutexGuard;

use crate::compaction_requests::CompactionRequests;
use crate::{ColdError, ColdTier};

impl ColdTier {
    /// The configuration.
    pub fn config(&self) -> &ColdConfig {
        &self.config
    }

    /// Minimum age of offloaded messages.
    pub fn offload_after_min(&self) -> Duration {
        self.offload_after_min
    }

    /// The requests to compact segments.
    pub fn compaction_requests(&self) -> &CompactionRequests {
        &self.compaction_requests
    }

    /// Waits until no other task has a segment in memory. The caller may build one until it drops
    /// the guard.
    pub async fn lock_uploads(&self) -> MutexGuard<'_, ()> {
        self.upload_lock.lock().await
    }

    /// Counts a segment that could not be uploaded or verified.
    pub fn count_upload_failure(&self) {
        self.metrics.upload_failures.inc();
    }

    /// Reads the index of a segment. Unlike a read of messages, it does not call `record_loss`, so
    /// the node does not remember a missing or damaged segment as lost.
    ///
    /// # Errors
    /// When the store does not return it, or it is damaged.
    pub async fn index(&self, segment: SegmentId) -> Result<Index, ColdError> {
        let path = self.path(segment)?;
        let failed = |error: object_store::Error| ColdError::Store {
            segment,
            why: error.to_string(),
        };
        let length = match self.store.head(&path).await {
            Err(object_store::Error::NotFound { .. }) => return Err(self.missing(segment).await),
            file => file.map_err(failed)?.size,
        };
        // Azure does not support reads relative to the end, so the range comes from the length. A
        // file that is too short fails in `Trailer::read`.
        let end_at = length.saturating_sub(Trailer::BYTES as u64);
        let end = self.store.get_range(&path, end_at..length).await;
        let damaged = |at: u64, why: SegmentError| ColdError::Damaged {
            segment,
            at,
            why: why.to_string(),
        };
        let trailer = Trailer::read(&end.map_err(failed)?, length);
        let trailer = trailer.map_err(|why| damaged(end_at, why))?;
        let range = trailer.index_at..end_at;
        let bytes = self.store.get_range(&path, range).await.map_err(failed)?;
        Index::read(&bytes, &trailer).map_err(|why| damaged(trailer.index_at, why))
    }

    /// The segments of this cluster that were uploaded before a time, in milliseconds since 1970.
    /// Files with other names are ignored, so they are never deleted.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn segments_before(&self, before_ms: i64) -> anyhow::Result<Vec<SegmentId>> {
        let all = self.store.list(Some(&self.folder()?));
        let old = all.try_filter_map(async |file| {
            let is_old = file.last_modified.timestamp_millis() < before_ms;
            let id = file.location.filename().and_then(SegmentId::parse);
            Ok(id.filter(|_| is_old))
        });
        Ok(old.try_collect().await?)
    }

    /// The markers in the store, if the node may write them. They must not create the directory of a
    /// disk that is not mounted.
    pub async fn writable_markers(&self) -> Option<Arc<Markers>> {
        let is_writable = !self.is_foreign() && self.missing_directory().await.is_none();
        is_writable.then(|| self.markers.clone())
    }

    /// Deletes a segment. No shard may refer to it.
    ///
    /// # Errors
    /// When a copy of the cluster may need it, or the store does not answer.
    pub async fn delete(&self, segment: SegmentId, meta: MetaWatch) -> anyhow::Result<()> {
        self.markers.check_deletion(meta).await?;
        self.store.delete(&self.writable_path(segment)?).await?;
        self.metrics.deleted.inc();
        Ok(())
    }
}
