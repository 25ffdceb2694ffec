//! Backups: the state of all shards at one point in time, and the segments that it refers to, as
//! files in an object store. `carillon_backup_format` defines the files.
//!
//! One node makes a backup ([`maker`]), and each node takes part with the shards that it leads
//! ([`participant`], [`copier`]). Any node can list and delete backups ([`catalog`]), and verify
//! them ([`verifier`]). A new
//! cluster can start from a backup ([`restore_source`], [`restorer`]), and the cold tier can get damaged
//! segments back from one ([`repair`](mod@repair)).
//!
//! The log archive continuously gets all changes: one node runs it ([`log_archiver`]), and each
//! node copies the log entries of its shards ([`archive`]). Its checkpoints form a [`chain`]. With a
//! base backup they give a backup of any point in time ([`target_time`], [`point_in_time`],
//! [`replay`]).
//!
//! The [`ledger`] has the erasures and bans that a restore must not undo. Each node writes those of
//! its shards ([`ledger_uploader`]).
//!
//! A standby replays the archive of another cluster until it is promoted ([`standby`],
//! [`source_files`]). For a switchover that cluster is demoted first ([`demotion`]). The leader of
//! the meta group runs both ([`cluster_role`]) through commands to the shards ([`role_steps`]). Each
//! promotion stops the former primary by a file in the archive's store ([`primary_fence`]).
//!
//! A running copy of the cluster's disks writes its backups and its archive to a directory of its own
//! ([`ownership`]).
//!
//! This file has what all modules share: the names of files, [`NodeContext`], and [`BackupStore`].
//! A backup is complete when it has its *manifest*. That lists one *part* for each shard, and a
//! part lists the files with the shard's data. These may belong to an earlier backup.
//!
//! Invariants: a backup gets a manifest only when all files that it refers to exist;
//! files that a manifest refers to are not deleted, nor is any file during a backup; the name of a
//! completed backup is never used again.

mod archive;
mod base_backup;
mod catalog;
mod chain;
mod cluster_role;
mod copier;
mod demotion;
mod ledger;
mod ledger_uploader;
mod log_archiver;
mod maker;
mod origin;
mod ownership;
mod participant;
mod point_in_time;
mod primary_fence;
mod repair;
mod replay;
mod restore_source;
mod restorer;
mod role_steps;
mod self_hash;
mod source_files;
mod standby;
mod target_time;
mod verifier;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use carillon_backup_format::{FORMAT, Manifest, Part, hash_of};
use carillon_cold::ColdTier;
use carillon_objects as objects;
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::identity::Identity;
use carillon_routing::router::Router;
use carillon_shard::replicas::Replicas;
use futures_util::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use crate::archive::Archive;
pub use crate::catalog::{BackupInfo, DeletionResult};
pub use crate::chain::RecoveryWindow;
pub use crate::cluster_role::{activate_recovered, run_roles, wait_for_source};
pub use crate::ledger::{LedgerContent, read_ledger};
pub use crate::ledger_uploader::run_ledger_uploader;
pub use crate::log_archiver::run_log_archiver;
pub use crate::maker::{BackupCreation, BackupRequest, make};
pub use crate::origin::other_origin;
pub use crate::ownership::update_ownership;
pub use crate::participant::take_part;
pub use crate::primary_fence::{confirm_role, delete_claims};
pub use crate::repair::{Outcome, repair};
pub use crate::restore_source::{OwnStores, check_restore, resolve_backup};
pub use crate::restorer::{RestoredState, fetch};
pub use crate::source_files::copy_source_file;

const MANIFEST: &str = "manifest.json";
/// The marker file of a running backup.
const IN_PROGRESS: &str = "making.json";
/// The [`Verification`] of a backup.
const VERIFIED: &str = "verification.json";
/// An empty file of a backup: a verification has found a gap in the log archive after it.
const ARCHIVE_GAP: &str = "archive-gap";
/// The directory of a backup with an empty file for each of its files that was found damaged.
const DAMAGED: &str = "damaged";
/// The directory with an empty file for each deleted backup, which keeps its name from being used
/// again. No backup can have this name.
const DELETED: &str = "_deleted";
/// The directory with the claims that decide which cluster continues. No backup can have this name.
const CLAIMS: &str = "_claims";
/// The directory of a backup with its parts.
const SLOTS: &str = "slots";
/// The directory of a backup with its chunks of keys and values, and their deltas.
const STATE: &str = "state";
/// The directory with copies of cold tier segments, the files with old messages.
const SEGMENTS: &str = "segments";
/// The directory of the log archive. No backup can have this name.
const LOG: &str = "_log";
/// Interval at which a running backup refreshes its marker file.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// A backup counts as abandoned if its marker file is older than this. A deletion may then remove
/// its files, so this allows for many missed refreshes. The age also compares the store's clock
/// with the cluster's.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The parts of a node that backups, the log archive, standbys and the admin API work with.
#[derive(Clone)]
pub struct NodeContext {
    /// The cluster as this node knows it.
    pub cluster: Arc<Cluster>,
    /// The router for operations of this node.
    pub router: Arc<Router>,
    /// The replicas of this node.
    pub replicas: Arc<Replicas>,
    /// The clients for calls to other nodes.
    pub calls: Arc<PeerCalls>,
    /// The identity of this node.
    pub identity: Arc<Identity>,
    /// The cold tier, if one is configured.
    pub cold: Option<Arc<ColdTier>>,
    /// Whether clients can upload files.
    pub has_uploads: bool,
    /// The longest time after which the node deletes an unreferenced file in one of its stores.
    pub orphan_ttl: Duration,
    /// The URL of the store of the ledger, if the cluster keeps one.
    pub ledger_store: Option<Arc<str>>,
    /// The log archive's progress for the shards of this node.
    pub archive: Arc<Archive>,
    /// The progress of passes, such as a base backup.
    pub passes: Arc<carillon_worker::Passes>,
}

/// What is known about the files of a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verification {
    /// No verification has read the files, and no damage is known.
    #[default]
    Unverified,
    /// All files were read and found intact.
    Intact {
        /// When, in milliseconds since 1970.
        at_ms: i64,
    },
    /// Files are missing or damaged.
    Damaged,
}

/// The directory of the parts of one attempt. An earlier attempt may have left others.
/// `at_ms` is the attempt's time, which the manifest records.
fn part_directory<'a>(cluster: &'a str, name: &'a str, at_ms: &'a str) -> [&'a str; 4] {
    [cluster, name, SLOTS, at_ms]
}

/// A time in milliseconds since 1970, as `restore.target_time` takes it.
fn time_of(at_ms: i64) -> String {
    let at = std::time::UNIX_EPOCH + Duration::from_millis(at_ms.max(0) as u64);
    humantime::format_rfc3339_millis(at)
        .to_string()
        .replace(".000Z", "Z")
}

/// An object store with backups.
#[derive(Clone)]
pub struct BackupStore {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
}

impl BackupStore {
    /// Opens the store at a URL.
    ///
    /// # Errors
    /// When the directory cannot be used, or an environment variable is invalid.
    pub fn open(store: &str) -> anyhow::Result<Self> {
        // These are prefixes of the environment variables with credentials. The later one wins, so
        // a backup store uses the settings of the cold tier unless it has its own.
        let purposes = [objects::COLD_VARIABLES, objects::BACKUP_VARIABLES];
        let opened = objects::open(store, &purposes);
        let (store, prefix) = opened.with_context(|| format!("cannot open {store}"))?;
        Ok(Self { store, prefix })
    }

    fn path(&self, parts: &[&str]) -> Path {
        let own = parts.iter().map(|part| (*part).into());
        self.prefix.parts().chain(own).collect()
    }

    /// Reads a file; `None` if it does not exist.
    async fn read(&self, path: &Path) -> anyhow::Result<Option<Bytes>> {
        let reading = async { self.store.get(path).await?.bytes().await };
        match reading.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
        }
    }

    /// Reads a file whose damage must be an error, such as a claim. `None` only if it does not
    /// exist.
    async fn read_json<T: DeserializeOwned>(&self, path: &Path) -> anyhow::Result<Option<T>> {
        let Some(bytes) = self.read(path).await? else {
            return Ok(None);
        };
        let value = serde_json::from_slice(&bytes);
        value
            .map(Some)
            .with_context(|| format!("{path} is damaged"))
    }

    /// Reads a file of a backup. A damaged one counts as missing, because one damaged backup must
    /// not stop the work on all others. Damaged means that it is no JSON, or that its field `hash`,
    /// if it has one, does not match.
    ///
    /// Valid JSON of another shape is an error instead. A later release may have written it, and a
    /// deletion must not take the files of that backup for unused.
    async fn read_intact_json<T: DeserializeOwned>(
        &self,
        path: &Path,
    ) -> anyhow::Result<Option<T>> {
        self.read_listed_json(path, None).await
    }

    /// Like [`Self::read_intact_json`]. The file is also damaged if its bytes do not have `hash`,
    /// which another file lists for it.
    async fn read_listed_json<T: DeserializeOwned>(
        &self,
        path: &Path,
        hash: Option<&String>,
    ) -> anyhow::Result<Option<T>> {
        let Some(bytes) = self.read(path).await? else {
            return Ok(None);
        };
        let value = if hash.is_some_and(|hash| *hash != hash_of(&bytes)) {
            None
        } else {
            self_hash::parse_checked(&bytes).with_context(|| format!("{path} is damaged"))?
        };
        if value.is_none() {
            tracing::warn!(%path, "a file of a backup is damaged; delete that backup");
        }
        Ok(value)
    }

    async fn write(&self, path: &Path, bytes: Bytes) -> anyhow::Result<()> {
        let written = self.store.put(path, bytes.into()).await;
        written.with_context(|| format!("cannot write {path}"))?;
        Ok(())
    }

    /// Deletes a file, if it exists.
    async fn remove(&self, path: &Path) -> anyhow::Result<()> {
        match self.store.delete(path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot delete {path}")),
        }
    }

    /// Writes or replaces a file. Adds no hash: only manifests and checkpoints have one, and they
    /// have their own writers.
    async fn write_json(&self, path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
        self.write(path, serde_json::to_vec_pretty(value)?.into())
            .await
    }

    /// The manifest of a backup; `None` if the backup does not exist or is unfinished, or if the
    /// manifest is damaged.
    ///
    /// # Errors
    /// When the store does not answer, or a later release wrote the manifest.
    pub async fn manifest(&self, cluster: &str, name: &str) -> anyhow::Result<Option<Manifest>> {
        let path = self.path(&[cluster, name, MANIFEST]);
        let manifest: Option<Manifest> = self.read_intact_json(&path).await?;
        if let Some(manifest) = &manifest {
            anyhow::ensure!(
                manifest.format == FORMAT,
                "{path} has format {}, but this release reads format {FORMAT}; use the release that wrote it",
                manifest.format
            );
        }
        Ok(manifest)
    }

    /// The file of a part. `slots` are its first and its last slot, the hash values of the ids in
    /// it.
    fn part_path(&self, cluster: &str, name: &str, at_ms: i64, slots: (u16, u16)) -> Path {
        let (at, file) = (at_ms.to_string(), format!("{}-{}.json", slots.0, slots.1));
        let [cluster, name, parts, attempt] = part_directory(cluster, name, &at);
        self.path(&[cluster, name, parts, attempt, &file])
    }

    /// One part of a completed backup; `None` if it is missing or damaged.
    async fn intact_part(
        &self,
        manifest: &Manifest,
        name: &str,
        slots: (u16, u16),
    ) -> anyhow::Result<Option<Part>> {
        let path = self.part_path(&manifest.cluster_id, name, manifest.at_ms, slots);

        // Manifests of release 0.4 list no hashes. Their parts are checked only by their slots.
        // `parts` is sorted by slot, and `part_hashes` has the same order.
        let index = manifest.parts.binary_search(&slots).ok();
        let hash = index.and_then(|index| manifest.part_hashes.get(index));
        let part: Option<Part> = self.read_listed_json(&path, hash).await?;
        Ok(part.filter(|part| (part.first_slot, part.last_slot) == slots))
    }

    /// Like [`Self::intact_part`], but fails without the part.
    async fn part(
        &self,
        manifest: &Manifest,
        name: &str,
        slots: (u16, u16),
    ) -> anyhow::Result<Part> {
        let path = self.part_path(&manifest.cluster_id, name, manifest.at_ms, slots);
        let part = self.intact_part(manifest, name, slots).await?;
        part.with_context(|| format!("{path} is missing or damaged"))
    }

    /// The completed backups of a cluster, oldest first.
    async fn completed_backups(&self, cluster: &str) -> anyhow::Result<Vec<(String, Manifest)>> {
        let mut done = Vec::new();
        for name in self.directories(&[cluster]).await? {
            let manifest = self.manifest(cluster, &name).await?;
            done.extend(manifest.map(|manifest| (name, manifest)));
        }
        // This orders by the backups' numbers, and only then by their times.
        done.sort_by_key(|(_, manifest)| manifest.order());
        Ok(done)
    }

    /// What is known about the files of a backup. A damaged record counts as `Unverified`. That
    /// hides no damage: `check_files` looks at the files and their marks of damage before a backup
    /// is used.
    async fn verification(&self, cluster: &str, name: &str) -> anyhow::Result<Verification> {
        let path = self.path(&[cluster, name, VERIFIED]);
        Ok(self.read_intact_json(&path).await?.unwrap_or_default())
    }

    /// Like [`Self::completed_backups`], without the backups that are known to be damaged.
    async fn undamaged(&self, cluster: &str) -> anyhow::Result<Vec<(String, Manifest)>> {
        let mut undamaged = Vec::new();
        for (name, manifest) in self.completed_backups(cluster).await? {
            if self.verification(cluster, &name).await? != Verification::Damaged {
                undamaged.push((name, manifest));
            }
        }
        Ok(undamaged)
    }

    /// The newest undamaged backup from which the log archive can continue.
    async fn newest_base(&self, cluster: &str) -> anyhow::Result<Option<(String, Manifest)>> {
        let mut backups = self.undamaged(cluster).await?;
        backups.retain(|(_, backup)| backup.is_archive_base);
        Ok(backups.pop())
    }

    /// All files below a directory.
    async fn files(&self, parts: &[&str]) -> anyhow::Result<Vec<ObjectMeta>> {
        let directory = self.path(parts);
        let files = self.store.list(Some(&directory)).try_collect().await;
        files.with_context(|| format!("cannot list {directory}"))
    }

    /// The sorted names of the directories in a directory.
    async fn directories(&self, parts: &[&str]) -> anyhow::Result<Vec<String>> {
        let directory = self.path(parts);
        let found = self.store.list_with_delimiter(Some(&directory)).await;
        let found = found.with_context(|| format!("cannot list {directory}"))?;
        let names = found.common_prefixes.iter().filter_map(Path::filename);
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        names.sort_unstable();
        Ok(names)
    }
}
