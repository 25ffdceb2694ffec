//! Finds the backup from which a new cluster starts.
//!
//! The node that creates the cluster calls [`resolve_backup`] with the section `[restore]`, and the
//! result tells all replicas what to fetch. So a missing or unsuitable backup fails before the
//! cluster exists. [`check_restore`] is the dry run for an operator.
//!
//! With `restore.replaces_cluster`, the new cluster later writes a *claim*, a file that stops the
//! replaced cluster. The *ledger* lists the erasures and bans after the backup, which the restore
//! applies again.
//!
//! Has no state.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use carillon_backup_format::Manifest;
use carillon_config::{Config, RestoreConfig};
use carillon_control::map::{ClusterVersion, ReplacedCluster, RestoredFrom};
use carillon_core::ids::TimestampMs;
use carillon_core::tenants::Tenancy;

use crate::point_in_time::{create_backup_at, find_base};
use crate::primary_fence::in_time;
use crate::role_steps::Subject;
use crate::{BackupInfo, BackupStore, ledger, time_of};

/// Two random cluster IDs do not begin or end with this many equal characters.
const SIMILAR_CHARS_MIN: usize = 12;

/// The stores that the configuration gives to the new cluster.
#[derive(Clone, Copy)]
pub struct OwnStores<'a> {
    has_cold_tier: bool,
    archive: Option<&'a str>,
    ledger: Option<&'a str>,
}

impl<'a> From<&'a Config> for OwnStores<'a> {
    fn from(config: &'a Config) -> Self {
        Self {
            has_cold_tier: config.cold.is_some(),
            archive: config.log_archive.as_ref().map(|one| one.store.as_str()),
            ledger: config.ledger_store(),
        }
    }
}

/// Finds the configured backup, and checks that a cluster at this version can use it. If a point in
/// time is configured, first creates a backup of it, in the directory `scratch`.
///
/// # Errors
/// When the configuration is ambiguous, there is no such backup, or the cluster cannot use it. The
/// message is for the operator.
pub async fn resolve_backup(
    config: &RestoreConfig,
    version: ClusterVersion,
    tenancy: Tenancy,
    own: OwnStores<'_>,
    scratch: &Path,
) -> anyhow::Result<RestoredFrom> {
    check_replaced(config, own.archive).await?;
    let backup_store = BackupStore::open(&config.store)?;
    let (cluster, mut name, mut manifest) = find(&backup_store, config).await?;
    if let Some(at_ms) = target_ms(config)? {
        let base = configured_backup(config).map(|(_, name)| name);
        name = create_backup_at(&backup_store, &cluster, base, at_ms, scratch).await?;
        let reached = backup_store.manifest(&cluster, &name).await?;
        manifest = reached.context("the backup for the point in time was deleted")?;
    }

    check(&name, &manifest, version, tenancy, own.has_cold_tier)?;
    // This checks only that the files exist. The dry run also reads them.
    backup_store.check_files(&manifest, &name).await?;

    let replaces = match &config.replaces_cluster {
        None => None,
        Some(id) => Some(Box::new(ReplacedCluster {
            cluster_id: id.clone(),
            store: claim_store(config, own.archive, id).await.to_owned(),
            restored_through: TimestampMs(manifest.at_ms),
        })),
    };

    // This only checks the ledger. The new cluster reads the entries again when it applies them.
    let (ledger, _) = ledger::resolve(config, own.ledger, &manifest).await?;
    if let Some(warning) = ledger.warning() {
        tracing::warn!(event = %warning, "restoring without the whole ledger");
    }
    Ok(RestoredFrom {
        store: config.store.clone(),
        backup: format!("{cluster}/{name}"),
        is_standby: false,
        configured_backup: config.backup.clone(),
        target_time: target_ms(config)?.map(TimestampMs),
        replaces,
        ledger: Some(Box::new(ledger)),
        has_footprint_index: manifest.has_footprint_index,
    })
}

/// The store for the claim, which must be the store of the replaced cluster's log archive. That is
/// taken to be the store of this cluster's archive, also if it does not answer. If it has no files
/// of the replaced cluster, it is the store of the backup.
async fn claim_store<'a>(
    config: &'a RestoreConfig,
    archive_store: Option<&'a str>,
    replaced: &str,
) -> &'a str {
    let files = async |store: &str| BackupStore::open(store)?.directories(&[replaced]).await;
    match archive_store {
        Some(store) if !files(store).await.is_ok_and(|files| files.is_empty()) => store,
        _ => &config.store,
    }
}

/// Checks that the ID of the replaced cluster is not mistyped, and that no other cluster has taken
/// over from it. A store that does not answer passes: the promotion reads the claim again.
async fn check_replaced(config: &RestoreConfig, archive_store: Option<&str>) -> anyhow::Result<()> {
    let Some(id) = &config.replaces_cluster else {
        return Ok(());
    };
    for url in archive_store.into_iter().chain([config.store.as_str()]) {
        let store = BackupStore::open(url)?;
        let clusters = in_time(store.directories(&[])).await.unwrap_or_default();
        if clusters.contains(id) {
            if let Ok(Some(next)) = in_time(store.claimant(id, Subject::Primary)).await {
                bail!(
                    "cannot replace cluster {id}: cluster {next} has taken over from it. For another \
                     restore, replace that one. Only if it is lost for good, delete {} in {url}",
                    store.claim_path(id, Subject::Primary)
                );
            }
        } else if let Some(meant) = clusters.iter().find(|other| is_similar(id, other)) {
            // An unknown ID alone is no error: a cluster need not have a backup or an archive.
            bail!("cannot replace cluster {id}: {url} has no such cluster; did you mean {meant}?");
        }
    }
    Ok(())
}

/// Whether `typed` is the start of the ID `other`, or begins or ends like it.
/// The configuration has checked that `typed` has the form of an ID; an empty text would match all.
fn is_similar(typed: &str, other: &str) -> bool {
    let (typed, other) = (typed.to_ascii_lowercase(), other.as_bytes());
    let (typed, length) = (typed.as_bytes(), typed.len().min(SIMILAR_CHARS_MIN));
    other.starts_with(&typed[..length]) || other.ends_with(&typed[typed.len() - length..])
}

/// Checks that [`resolve_backup`] would find the backup, and that the log archive reaches the
/// configured point in time. With `disk_bytes`, also checks that one such disk is as large as the
/// backup's state. Then reads and verifies all files that the restore needs. Returns lines for the
/// operator: the backup, and what the restore does with the ledger.
///
/// # Errors
/// As [`resolve_backup`].
pub async fn check_restore(
    config: &RestoreConfig,
    version: ClusterVersion,
    tenancy: Tenancy,
    own: OwnStores<'_>,
    disk_bytes: Option<u64>,
) -> anyhow::Result<Vec<String>> {
    check_replaced(config, own.archive).await?;
    let backup_store = BackupStore::open(&config.store)?;
    let (cluster, mut name, mut manifest) = find(&backup_store, config).await?;
    let mut checkpoints = Vec::new();
    if let Some(at_ms) = target_ms(config)? {
        let base = configured_backup(config).map(|(_, name)| name);
        (name, manifest, checkpoints) = find_base(&backup_store, &cluster, base, at_ms).await?;
    }
    if let Some(disk_bytes) = disk_bytes {
        ensure!(
            manifest.state_bytes <= disk_bytes,
            "backup {name} has {} MiB, and a node's disk only {} MiB: use larger disks",
            manifest.state_bytes.div_ceil(1 << 20),
            disk_bytes >> 20
        );
    }
    check(&name, &manifest, version, tenancy, own.has_cold_tier)?;
    backup_store.ensure_intact(&manifest, &name).await?;
    backup_store
        .ensure_replayable(&manifest, &name, &checkpoints)
        .await?;

    let (ledger, entries) = ledger::resolve(config, own.ledger, &manifest).await?;
    let at_ms = checkpoints.last().map_or(manifest.at_ms, |last| last.at_ms);
    let mut lines = vec![
        format!("backup {cluster}/{name} is intact"),
        format!("the restore gives the state of {}", time_of(at_ms)),
    ];
    if config.target_time.is_none() {
        lines.extend(unused_archive(&backup_store, &manifest).await);
    }
    lines.extend(ledger::describe(&ledger, &entries, at_ms));
    Ok(lines)
}

/// Says how to get the changes after a backup, if the log archive has some. It is only a hint, so
/// an error of the store omits it.
async fn unused_archive(backup_store: &BackupStore, manifest: &Manifest) -> Option<String> {
    let last = backup_store.last_checkpoint(&manifest.cluster_id).await;
    let last = last.ok()?.filter(|last| last.at_ms > manifest.at_ms)?;
    Some(format!(
        "the log archive continues through {}; to get these changes, too, set restore.target_time",
        time_of(last.at_ms)
    ))
}

/// The cluster, the name and the manifest of the configured backup, or of the newest one.
async fn find(
    backup_store: &BackupStore,
    config: &RestoreConfig,
) -> anyhow::Result<(String, String, Manifest)> {
    let store = &config.store;
    let Some((cluster, name)) = configured_backup(config) else {
        let newest = backup_store.newest_of_all(store).await?;
        // A damaged manifest has no date, so restoring the newest intact backup might silently lose
        // data. With a target time that does not matter: the archive leads there from any base.
        if config.target_time.is_none()
            && let Some(damaged) = backup_store.with_damaged_manifest(&newest.0).await?
        {
            let (cluster, name, _) = newest;
            bail!(
                "backup {damaged} has a damaged manifest, and may be the newest one; to restore the newest intact one, set restore.backup = \"{cluster}/{name}\""
            );
        }
        return Ok(newest);
    };
    let manifest = backup_store.manifest(cluster, name).await?;
    let manifest = manifest.with_context(|| format!("{store} has no backup {cluster}/{name}"))?;
    Ok((cluster.to_owned(), name.to_owned(), manifest))
}

pub(super) fn target_ms(config: &RestoreConfig) -> anyhow::Result<Option<i64>> {
    let since_epoch = config
        .target_time
        .map(|at| at.duration_since(std::time::UNIX_EPOCH));
    Ok(since_epoch.transpose()?.map(|time| time.as_millis() as i64))
}

/// The cluster and the name of the configured backup.
/// The configuration accepts only `CLUSTER/NAME`, so `None` means that no backup is named.
pub(super) fn configured_backup(config: &RestoreConfig) -> Option<(&str, &str)> {
    config.backup.as_deref()?.split_once('/')
}

/// Checks that a cluster at this version can use a backup.
pub(super) fn check(
    name: &str,
    manifest: &Manifest,
    version: ClusterVersion,
    tenancy: Tenancy,
    has_cold_tier: bool,
) -> anyhow::Result<()> {
    let version_then = ClusterVersion(manifest.cluster_version);
    ensure!(
        version_then <= version,
        "backup {name} needs cluster version {version_then}, but the new cluster would have version {version}: install a later release on all nodes"
    );
    ensure!(
        has_cold_tier || manifest.segments == 0,
        "backup {name} has messages of the cold tier: configure [cold] on all nodes"
    );
    check_tenancy(name, manifest, tenancy)
}

/// Checks that a backup is of a cluster with this tenancy. The tenancy is the character that
/// separates the tenant in ids. The stored ids and indexes depend on it.
pub(super) fn check_tenancy(
    name: &str,
    manifest: &Manifest,
    tenancy: Tenancy,
) -> anyhow::Result<()> {
    let then = manifest.tenant_separator.and_then(Tenancy::with_separator);
    let then = then.unwrap_or_default();
    ensure!(
        then == tenancy,
        "backup {name} has {then}, but the new cluster would have {tenancy}: give all nodes the setting of the backup"
    );
    Ok(())
}

impl BackupStore {
    /// The newest backup, if all backups belong to one cluster: the cluster, the name, and the
    /// manifest.
    pub(super) async fn newest_of_all(
        &self,
        store: &str,
    ) -> anyhow::Result<(String, String, Manifest)> {
        let all = self.list().await?.into_iter();
        let done = all.filter_map(
            |BackupInfo {
                 cluster,
                 name,
                 manifest,
                 ..
             }| { Some((cluster, name, manifest?)) },
        );
        let mut done: Vec<_> = done.collect();
        done.sort_by_key(|(_, _, manifest)| manifest.order());
        let newest = done.pop();
        let newest = newest.with_context(|| format!("{store} has no backup"))?;
        let one = done.iter().all(|(cluster, ..)| *cluster == newest.0);
        ensure!(
            one,
            "{store} has backups of several clusters: select one with restore.backup = \"CLUSTER/NAME\"; `carillon admin backup list` shows them"
        );
        Ok(newest)
    }
}
