//! `GetBackupStatus`: reads the object stores that the cluster knows.
//!
//! Owner of the state: the last result. It is reused, so that callers who poll cause few requests to stores.
//!
//! The cluster keeps no list of its backups: only the stores have them. It knows at most two
//! stores. One has the log archive, the copied Raft logs for point-in-time recovery. The other is
//! that of the last requested backup, which only the node that ran it has recorded.

use std::time::Duration;

use anyhow::Context as _;
use carillon_backup::{BackupInfo, BackupStore, RecoveryWindow};
use carillon_clock::now;
use carillon_proto::admin::{GetBackupStatusRequest, GetBackupStatusResponse, LogArchive};
use carillon_proto::internal::BackupLocation;
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::AdminService;
use crate::backups::backup_to_proto;

/// How long a result is reused, unless there is a newer backup.
const REUSED_FOR: Duration = Duration::from_secs(30);
/// Timeout for reading one store.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);

/// The last result.
pub(super) struct CheckedBackups {
    at: Instant,
    last_created: Option<BackupLocation>,
    status: GetBackupStatusResponse,
}

impl AdminService {
    pub(super) async fn get_backup_status(
        &self,
        _: GetBackupStatusRequest,
    ) -> Result<GetBackupStatusResponse, Status> {
        let (meta, statuses) = self.observed().await;
        // A superseded node is lost and never contacted again, so it would be a permanent error.
        let unreachable = statuses
            .iter()
            .filter(|(node, status)| status.is_none() && !meta.is_superseded(**node));
        let gaps: Vec<String> = unreachable
            .map(|(node, _)| {
                format!(
                    "node {} does not answer, and may know a newer backup",
                    node.0
                )
            })
            .collect();

        let last_created = statuses
            .into_values()
            .filter_map(|status| status?.last_backup)
            .max_by_key(|location| location.taken_at_ms);
        let mut status = self
            .read_stores(&meta.backup_directory(), last_created)
            .await;
        // These errors are not part of the reused result, so they always describe this call.
        status.errors.extend(gaps);
        Ok(status)
    }

    /// Reads the stores of the log archive and of the last requested backup, unless a recent result
    /// exists. `cluster` is the name of this cluster's directory in them.
    async fn read_stores(
        &self,
        cluster: &str,
        last_created: Option<BackupLocation>,
    ) -> GetBackupStatusResponse {
        // The lock is held during the reads, so that concurrent callers share their result.
        let mut checked = self.checked_backups.lock().await;
        if let Some(checked) = &*checked
            && checked.at.elapsed() < REUSED_FOR
            && checked.last_created == last_created
        {
            return checked.status.clone();
        }

        let archive = self.context.archive.store();
        let mut status = GetBackupStatusResponse {
            log_archive_configured: archive.is_some(),
            checked_at_ms: now().0,
            ..GetBackupStatusResponse::default()
        };
        let created = last_created.as_ref().map(|last| last.store.as_str());
        let other = created.filter(|store| Some(*store) != archive);
        for (what, store) in [("log archive", archive), ("last backup", other)] {
            let Some(store) = store else {
                continue;
            };
            match read_store(store, cluster).await {
                Ok((backup, window)) => add_to_status(&mut status, cluster, backup, window),
                Err(error) => {
                    // The error may have the URL, which viewers must not get.
                    let error = format!("{error:#}");
                    tracing::warn!(error, "cannot read the store of backups");
                    status.errors.push(format!(
                        "cannot read the store of the {what}; the log of node {} has the cause",
                        self.context.cluster.me().0
                    ));
                }
            }
        }

        // A result with errors is reused, too. So not every call waits for a store that hangs.
        *checked = Some(CheckedBackups {
            at: Instant::now(),
            last_created,
            status: status.clone(),
        });
        status
    }
}

async fn read_store(
    store: &str,
    cluster: &str,
) -> anyhow::Result<(Option<BackupInfo>, Option<RecoveryWindow>)> {
    let store = BackupStore::open(store)?;
    let both = async { tokio::try_join!(store.newest_undamaged(cluster), store.window(cluster)) };
    let both = timeout(STORE_TIMEOUT, both).await;
    both.context("the store does not answer")?
}

/// Adds what one store has. The newest backup counts, and the first window: the times that a log
/// archive can restore. The caller reads the configured archive first.
fn add_to_status(
    status: &mut GetBackupStatusResponse,
    cluster: &str,
    backup: Option<BackupInfo>,
    window: Option<RecoveryWindow>,
) {
    let backups = [status.last_backup.take(), backup.map(backup_to_proto)];
    let backups = backups.into_iter().flatten();
    status.last_backup = backups.max_by_key(|backup| backup.taken_at_ms);
    if status.log_archive.is_none() {
        status.log_archive = window.map(|window| LogArchive {
            cluster_id: cluster.to_owned(),
            from_ms: window.from_ms,
            through_ms: window.through_ms,
        });
    }
}
