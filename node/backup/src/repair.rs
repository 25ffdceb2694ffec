//! Repairs the cold tier: restores damaged or missing segments from any backup of the cluster, or
//! from its log archive.
//!
//! A *segment* is a file with old messages. An admin starts the repair, and the caller passes the
//! segments that shards refer to.
//!
//! Has no state. Segments never change, so any undamaged copy is correct.

use std::collections::HashMap;

use carillon_cold::ColdTier;
use carillon_core::tiers::SegmentId;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;

use crate::{BackupStore, SEGMENTS};

/// Maximum number of segments that are read at the same time.
const READS_CONCURRENT_MAX: usize = 4;

/// The result for one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The segment was undamaged.
    Intact,
    /// The segment was restored from a backup.
    Repaired,
    /// The segment is damaged or missing, and no backup has it.
    Lost,
}

/// The paths of the copies of each segment, by its name.
type Copies = HashMap<String, Vec<Path>>;

impl BackupStore {
    /// Lists all files in any directory `segments` of the cluster. It reads no manifest, so it also
    /// finds the copies of unfinished and deleted backups.
    async fn copies(&self, cluster: &str) -> anyhow::Result<Copies> {
        let mut copies = Copies::new();
        for file in self.files(&[cluster]).await? {
            let parts: Vec<_> = file.location.parts().collect();
            if let [.., directory, name] = &parts[..]
                && directory.as_ref() == SEGMENTS
            {
                let of_name = copies.entry(name.as_ref().to_owned()).or_default();
                of_name.push(file.location.clone());
            }
        }
        Ok(copies)
    }
}

/// Verifies these segments, and restores the damaged and missing ones. Reports the result for each.
///
/// # Errors
/// When one of the stores does not answer. Restored segments stay, and the call may be repeated.
pub async fn repair(
    cold: &ColdTier,
    backup_store: &BackupStore,
    cluster: &str,
    segments: Vec<SegmentId>,
    report: &mut (dyn FnMut(SegmentId, Outcome) + Send),
) -> anyhow::Result<()> {
    let copies = &backup_store.copies(cluster).await?;
    let checks: Vec<_> = segments
        .into_iter()
        .map(|segment| async move {
            let outcome = check_segment(cold, backup_store, copies, segment).await?;
            anyhow::Ok((segment, outcome))
        })
        .collect();
    let mut checks = stream::iter(checks).buffer_unordered(READS_CONCURRENT_MAX);
    while let Some((segment, outcome)) = checks.try_next().await? {
        report(segment, outcome);
    }
    Ok(())
}

async fn check_segment(
    cold: &ColdTier,
    backup_store: &BackupStore,
    copies: &Copies,
    segment: SegmentId,
) -> anyhow::Result<Outcome> {
    match cold.read_segment(segment).await {
        Ok(_) => return Ok(Outcome::Intact),
        Err(error) if error.is_loss() => {}
        Err(error) => return Err(error.into()),
    }

    // Take the first intact copy. One may be damaged, or deleted since the listing.
    let copies = copies.get(&segment.to_string());
    for path in copies.into_iter().flatten() {
        let Some(bytes) = backup_store.read(path).await? else {
            continue;
        };
        // The check covers only the file's own structure and blocks. Its name alone says which
        // segment it is.
        let check = bytes.clone();
        let check = move || carillon_cold_format::check(&check).is_ok();
        if tokio::task::spawn_blocking(check).await? {
            cold.put(segment, bytes).await?;
            tracing::info!(%segment, %path, "restored cold tier segment from a backup");
            return Ok(Outcome::Repaired);
        }
    }
    tracing::error!(%segment, "cold tier segment is damaged or missing, and no backup has it");
    Ok(Outcome::Lost)
}
