//! Deletes uploads that no message referred to in time, and files whose retention has ended.
//!
//! An upload stays in `new/` until a message refers to it, and then moves to `kept/`. A *claim* in
//! `claims/` fixes which bytes are moved. It must outlive each upload of its id, or the uploader
//! could replace a sent file.

use std::time::Duration;

use carillon_clock as clock;
use carillon_core::files::MediaId;
use carillon_objects::MetaWatch;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::Error;

use crate::{FileState, Media};

/// The time between two runs of [`Media::collect`].
pub const COLLECT_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The number of listings of all files within `media.retention`. So a file costs the same work,
/// however long it stays.
/// In return, a file can outlive its retention by a hundredth of it, or by one run.
const LISTINGS_PER_RETENTION: u64 = 100;

impl Media {
    /// Deletes expired files. `run` counts the completed runs: it is 0 at first, and then the result of the
    /// previous call. Only some runs list all sent files. The next call retries what has failed.
    pub async fn collect(&self, run: u64, meta: MetaWatch) -> u64 {
        // A copy of this cluster may need the files, the store may be another cluster's, or it does
        // not answer. The next call checks again.
        if self.check_deletion(meta).await.is_err() {
            return run;
        }
        self.delete_older(FileState::New, self.config.orphan_ttl)
            .await;
        // An upload may be repeated until its URL expires, and then stays for `orphan_ttl`. Its
        // claim must outlive it, so claims get both times, and are deleted after the uploads.
        let claim_ttl = self.config.url_ttl + self.config.orphan_ttl;
        self.delete_older(FileState::Claimed, claim_ttl).await;
        if let Some(retention) = self.config.retention {
            // Listing all sent files is costly. With a retention of 1,000 hours, each tenth run
            // does it. After a failure `run` does not advance, so the next call lists them again.
            let runs = retention.as_secs() / COLLECT_INTERVAL.as_secs();
            if run.is_multiple_of((runs / LISTINGS_PER_RETENTION).max(1))
                && !self.delete_older(FileState::Referenced, retention).await
            {
                return run;
            }
        }
        run + 1
    }

    /// Deletes the files of a state that are older than `age`. The store lists and deletes a page
    /// at a time, so memory use does not grow with the number of files. False after a failure.
    async fn delete_older(&self, state: FileState, age: Duration) -> bool {
        let before_ms = clock::ago(age).0;
        let old =
            self.files
                .list(Some(&self.folder(state)))
                .try_filter_map(move |file| async move {
                    let is_old = file.last_modified.timestamp_millis() < before_ms;
                    Ok(is_old.then_some(file.location))
                });
        let mut outcomes = self.files.delete_stream(old.boxed());
        let (mut deleted, mut failures, mut last_failure) = (0_u64, 0_u64, None);
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                Ok(_) => deleted += 1,
                // A message referred to the upload meanwhile, so it was moved.
                Err(Error::NotFound { .. }) => {}
                Err(error) => {
                    failures += 1;
                    last_failure = Some(error);
                }
            }
        }
        // The metric counts files, and a claim is none.
        if !matches!(state, FileState::Claimed) {
            self.metrics.deleted.inc_by(deleted);
        }
        self.metrics.failures.inc_by(failures);
        if let Some(error) = last_failure {
            let error = MediaId::redact(&error.to_string());
            tracing::warn!(?state, deleted, failures, %error, "cannot delete expired uploads; will retry");
        } else if deleted > 0 {
            tracing::info!(?state, deleted, "deleted expired uploads");
        }
        failures == 0
    }
}
