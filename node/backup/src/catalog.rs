//! Lists and deletes backups.
//!
//! A backup uses files in the directories of earlier backups. So a deletion first removes the manifests,
//! and then deletes only those files of the cluster that no remaining backup refers to.
//!
//! A backup is complete when it has its *manifest*, which lists its *parts*; these list the files.
//! A running backup has a *marker* file instead, which it refreshes regularly. A *base* backup is
//! one after which a restore can replay the log archive.

use std::collections::HashSet;

use anyhow::Context as _;
use bytes::Bytes;
use carillon_backup_format::Manifest;
use carillon_clock::now;
use carillon_objects::MARKERS;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt as _};

use crate::chain::{CHECKPOINT, CheckpointId};
use crate::verifier::files_of;
use crate::{
    ARCHIVE_GAP, BackupStore, CLAIMS, DELETED, HEARTBEAT_TIMEOUT, IN_PROGRESS, LOG, MANIFEST,
    VERIFIED, Verification,
};

/// A backup, which may be unfinished.
#[derive(Debug, Clone)]
pub struct BackupInfo {
    /// The id of its cluster.
    pub cluster: String,
    /// The name of the backup.
    pub name: String,
    /// The manifest; `None` while the backup is unfinished.
    pub manifest: Option<Manifest>,
    /// What is known about its files.
    pub verification: Verification,
}

/// The result of a deletion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeletionResult {
    /// Number of deleted files.
    pub files: u64,
    /// Whether unneeded files remain because a backup is running.
    pub cleanup_deferred: bool,
}

/// The state of a backup that has the marker file of a backup in progress.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unfinished {
    Running,
    /// The marker is older than [`HEARTBEAT_TIMEOUT`].
    Abandoned,
}

impl BackupStore {
    /// All backups, ordered by cluster and name.
    ///
    /// # Errors
    /// When the store does not answer, or a file in it is damaged.
    pub async fn list(&self) -> anyhow::Result<Vec<BackupInfo>> {
        let mut backups = Vec::new();
        let clusters = self.directories(&[]).await?;

        // `MARKERS` is no cluster: in that directory a cluster and a copy of its disks find each
        // other.
        for cluster in clusters.into_iter().filter(|name| name != MARKERS) {
            for name in self.directories(&[&cluster]).await? {
                let manifest = self.manifest(&cluster, &name).await?;
                // A backup with a damaged manifest is listed as unfinished and damaged. A directory
                // with neither manifest nor marker is no backup: it is the log archive, for
                // example, or has shared files of a deleted backup.
                let unfinished = || self.unfinished(&cluster, &name);
                let verification = if manifest.is_some() || unfinished().await?.is_some() {
                    Some(self.verification(&cluster, &name).await?)
                } else {
                    let is_damaged = self.has_manifest(&cluster, &name).await?;
                    is_damaged.then_some(Verification::Damaged)
                };
                if let Some(verification) = verification {
                    backups.push(BackupInfo {
                        verification,
                        cluster: cluster.clone(),
                        name,
                        manifest,
                    });
                }
            }
        }
        Ok(backups)
    }

    /// The newest completed backup of a cluster that is not known to be damaged.
    ///
    /// # Errors
    /// When the store does not answer, or a file in it is damaged.
    pub async fn newest_undamaged(&self, cluster: &str) -> anyhow::Result<Option<BackupInfo>> {
        let Some((name, manifest)) = self.undamaged(cluster).await?.pop() else {
            return Ok(None);
        };
        Ok(Some(BackupInfo {
            verification: self.verification(cluster, &name).await?,
            cluster: cluster.to_owned(),
            name,
            manifest: Some(manifest),
        }))
    }

    /// The state of an unfinished backup; `None` if the backup has no marker file.
    async fn unfinished(&self, cluster: &str, name: &str) -> anyhow::Result<Option<Unfinished>> {
        let path = self.path(&[cluster, name, IN_PROGRESS]);
        match self.store.head(&path).await {
            Ok(file) => {
                let age_ms = now()
                    .0
                    .saturating_sub(file.last_modified.timestamp_millis());
                let is_recent = i128::from(age_ms) < HEARTBEAT_TIMEOUT.as_millis() as i128;
                Ok(Some(if is_recent {
                    Unfinished::Running
                } else {
                    Unfinished::Abandoned
                }))
            }
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => {
                Err(error).with_context(|| format!("cannot read the attributes of {path}"))
            }
        }
    }

    /// Marks an unfinished backup as abandoned.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn abandon(&self, cluster: &str, name: &str) -> anyhow::Result<()> {
        self.remove(&self.path(&[cluster, name, IN_PROGRESS])).await
    }

    /// Whether a backup has a manifest, which may be damaged.
    async fn has_manifest(&self, cluster: &str, name: &str) -> anyhow::Result<bool> {
        Ok(self
            .read(&self.path(&[cluster, name, MANIFEST]))
            .await?
            .is_some())
    }

    /// The name of a backup whose manifest is damaged, if the cluster has one.
    pub(super) async fn with_damaged_manifest(
        &self,
        cluster: &str,
    ) -> anyhow::Result<Option<String>> {
        for name in self.directories(&[cluster]).await? {
            // Damaged means that the file exists, but is no JSON or fails its hash. The first check
            // excludes a backup that is completed meanwhile, and the last one a backup that is
            // deleted meanwhile.
            if self.has_manifest(cluster, &name).await?
                && self.manifest(cluster, &name).await?.is_none()
                && self.has_manifest(cluster, &name).await?
            {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Whether a backup with this name was completed, even if it was deleted since.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn is_name_used(&self, cluster: &str, name: &str) -> anyhow::Result<bool> {
        // Read in this order, because a deletion writes its record before it removes the manifest.
        Ok(self.has_manifest(cluster, name).await?
            || self
                .read(&self.path(&[cluster, DELETED, name]))
                .await?
                .is_some())
    }

    /// Deletes backups of a cluster, and the files that no remaining backup refers to. Call
    /// [`Self::check_deletion`] first: a copy of the cluster may still need the files.
    ///
    /// # Errors
    /// When the store does not answer. Some files may already be deleted. The call may be repeated.
    pub async fn delete(&self, cluster: &str, names: &[String]) -> anyhow::Result<DeletionResult> {
        for name in names {
            // The record keeps the name from being used again.
            if self.has_manifest(cluster, name).await? {
                self.write(&self.path(&[cluster, DELETED, name]), Bytes::new())
                    .await?;
            }
            // Delete the manifest first: without it the backup no longer exists.
            self.remove(&self.path(&[cluster, name, MANIFEST])).await?;
            self.abandon(cluster, name).await?;
        }

        // List the files before looking for running backups. A backup that starts after this listing uses,
        // of these files, only those that a manifest refers to.
        let files = self.files(&[cluster]).await?;
        let mut needed: HashSet<Path> = HashSet::new();
        let mut bases = Vec::new();
        // A backup lists the segments that the cold tier had lost. A deleted backup may have the
        // last copy of such a segment, so these copies stay for a repair.
        let mut lost_segments = HashSet::new();
        // These directories stay whole: the records of deleted names, the claims that say which
        // cluster is primary, and each backup whose files are unknown because of damage.
        let mut whole = Vec::from([DELETED, CLAIMS].map(|name| self.path(&[cluster, name])));
        for name in self.directories(&[cluster]).await? {
            // No manifest lists the files of a running backup yet, so any file may be needed.
            // The named backups are deleted all the same. A later call removes their files.
            if self.unfinished(cluster, &name).await? == Some(Unfinished::Running) {
                return Ok(DeletionResult {
                    files: 0,
                    cleanup_deferred: true,
                });
            }

            needed.insert(self.path(&[cluster, &name, MANIFEST]));
            let Some(manifest) = self.manifest(cluster, &name).await? else {
                if self.has_manifest(cluster, &name).await? {
                    whole.push(self.path(&[cluster, &name]));
                }
                continue;
            };
            lost_segments.extend(manifest.lost_segments.iter().cloned());
            if manifest.is_archive_base {
                bases.push((CheckpointId::before(&manifest), manifest.at_ms));
            }
            needed.extend([VERIFIED, ARCHIVE_GAP].map(|file| self.path(&[cluster, &name, file])));
            for &slots in &manifest.parts {
                let path = self.part_path(cluster, &name, manifest.at_ms, slots);
                // A damaged part is no error here. Otherwise it would block all further deletions.
                let part = self.intact_part(&manifest, &name, slots).await?;
                whole.extend(part.is_none().then(|| self.path(&[cluster, &name])));
                needed.insert(path);
                for file in files_of(part.as_slice()) {
                    needed.extend([
                        self.file_path(cluster, &file),
                        self.damage_path(cluster, &file),
                    ]);
                }
            }
        }

        let is_needed_by_archive = needed_by_archive(self.path(&[cluster, LOG]), &files, &bases);
        let unneeded: Vec<_> = files
            .into_iter()
            .filter(|file| !needed.contains(&file.location) && !is_needed_by_archive(file))
            .filter(|file| !whole.iter().any(|kept| file.location.prefix_matches(kept)))
            .filter(|file| !lost_segments.contains(file.location.filename().unwrap_or_default()))
            .map(|file| Ok(file.location))
            .collect();

        let deleted = self.store.delete_stream(stream::iter(unneeded).boxed());
        let deleted: Vec<Path> = deleted.try_collect().await?;
        Ok(DeletionResult {
            files: deleted.len() as u64,
            cleanup_deferred: false,
        })
    }
}

/// Returns a test whether the log archive in the directory `log` needs a file. `bases` has the last
/// checkpoint before each base backup, and the backup's time. The archive begins at the oldest of them.
fn needed_by_archive(
    log: Path,
    files: &[ObjectMeta],
    bases: &[(CheckpointId, i64)],
) -> impl Fn(&ObjectMeta) -> bool + use<> {
    let oldest = bases.iter().map(|(id, _)| *id).min();
    // Also keep the checkpoint before it, which says since when the archive has no gap.
    let checkpoints = files
        .iter()
        .filter(|file| file.location.filename() == Some(CHECKPOINT))
        .filter_map(|file| {
            let id = CheckpointId::of_file(&log, &file.location)?;
            Some((id, file.last_modified.timestamp_millis()))
        });
    let before = checkpoints.filter(|(id, _)| Some(*id) <= oldest).max();
    let first = before.map(|(id, _)| id).or(oldest);
    // Segments count by their upload time. The clock of the cluster may have been ahead of the store's.
    let times = bases.iter().chain(&before).map(|(_, at_ms)| *at_ms);
    let since_ms = times.min().unwrap_or(i64::MAX);

    // Without a base backup nothing can be replayed, so no file of the archive is needed. A file of
    // the archive without a checkpoint is a segment.
    move |file| match CheckpointId::of_file(&log, &file.location) {
        Some(id) => first.is_some_and(|first| id >= first),
        None => {
            file.location.prefix_matches(&log) && file.last_modified.timestamp_millis() >= since_ms
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn backup_with_damaged_manifest_keeps_its_files_until_deleted() -> anyhow::Result<()> {
        let store = BackupStore {
            store: std::sync::Arc::new(object_store::memory::InMemory::new()),
            prefix: Path::default(),
        };
        let [manifest, data, orphan] = [("one", MANIFEST), ("one", "data"), ("two", "data")]
            .map(|(name, file)| store.path(&["cluster", name, file]));
        for path in [&manifest, &data, &orphan] {
            store.write(path, Bytes::new()).await?;
        }

        store.delete("cluster", &[]).await?;
        assert!(store.read(&data).await?.is_some());
        assert!(store.read(&orphan).await?.is_none());

        store.delete("cluster", &["one".to_owned()]).await?;
        assert!(store.read(&data).await?.is_none());
        Ok(())
    }
}
