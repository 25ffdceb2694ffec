//! Admin calls that create, list, verify and delete backups, and repair segments.
//!
//! A store is a bucket with a directory for each cluster. A segment is a file of old messages in
//! the cold tier, which backups copy. Long calls run in a task, stream their progress, and stop
//! when the client disconnects.
//!
//! Two clusters that run on copies of the same disks would delete each other's files. So a cluster
//! writes markers into the stores that it uses, and deletes nothing once it has found a copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use carillon_api::error::{Failure, Reason};
use carillon_backup::{
    BackupCreation, BackupInfo, BackupRequest, BackupStore, DeletionResult, NodeContext, Outcome,
    Verification, make, repair,
};
use carillon_clock as clock;
use carillon_cold::worker::referred_to;
use carillon_config::address;
use carillon_control::map::{OwnershipChange, UpdateOwnership};
use carillon_core::tiers::SegmentId;
use carillon_objects::{DeletionError, UPLOAD_BYTES_PER_S};
use carillon_peer::NodeControl;
use carillon_process::task;
use carillon_proto::admin::{
    Backup, CreateBackupRequest, CreateBackupResponse, DeleteBackupsRequest, DeleteBackupsResponse,
    ListBackupsRequest, ListBackupsResponse, LogArchive, RepairSegmentsRequest,
    RepairSegmentsResponse, TakeStoresRequest, TakeStoresResponse, VerifyBackupRequest,
    VerifyBackupResponse,
};
use carillon_proto::internal::BackupLocation;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::AdminService;
use crate::cluster_role::check_primary;
use crate::errors::check_cluster_exists;
use crate::tiers::COUNT_TIMEOUT;

/// Maximum length of a backup's name, in bytes.
const NAME_BYTES_MAX: usize = 200;
/// Maximum number of answers queued for a slow client. Further progress reports are dropped.
const ANSWERS_AHEAD: usize = 16;

/// Progress reports of a long call, followed by its result.
pub type Answers<T> = ReceiverStream<Result<T, Status>>;

/// Logs an error of a backup operation, and converts it for the client.
fn interrupted(error: &anyhow::Error) -> Status {
    let text = format!("{error:#}");
    tracing::warn!(error = text, "backup operation interrupted");
    Failure::new(Reason::BackupInterrupted, text).into_status()
}

/// Checks a name that becomes a directory, in the object store and on disks.
fn check_name(name: &str) -> Result<(), Status> {
    let is_good = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_good) {
        return Ok(());
    }
    let text = format!(
        "invalid name {name:?}: use letters, digits and '-', at most {NAME_BYTES_MAX} characters"
    );
    Err(Failure::new(Reason::InvalidName, text).into_status())
}

/// A backup gets its manifest last, so one without it is unfinished, and reports zeros.
pub(super) fn backup_to_proto(info: BackupInfo) -> Backup {
    let BackupInfo {
        cluster,
        name,
        manifest,
        verification,
    } = info;
    let unfinished = manifest.is_none();
    let manifest = manifest.unwrap_or_default();
    Backup {
        cluster_id: cluster,
        cluster_name: manifest.cluster_name,
        name,
        unfinished,
        taken_at_ms: manifest.at_ms,
        bytes: manifest.state_bytes + manifest.segment_bytes,
        new_bytes: manifest.new_bytes,
        segments: manifest.segments,
        lost_segments: manifest.lost_segments.into_iter().collect(),
        omits_uploads: manifest.omits_uploads,
        verified_at_ms: match verification {
            Verification::Intact { at_ms } => at_ms,
            Verification::Unverified | Verification::Damaged => 0,
        },
        damaged: verification == Verification::Damaged,
    }
}

impl AdminService {
    /// Opens the backup store that a request names.
    fn backup_store(&self, store: &str) -> Result<BackupStore, Status> {
        let invalid = |why| Failure::new(Reason::InvalidStore, why).into_status();
        if let Some(problem) = address::problem(store, self.mode) {
            return Err(invalid(format!("store {problem}")));
        }
        BackupStore::open(store).map_err(|error| invalid(format!("{error:#}")))
    }

    /// The directory of the cluster that a request names, or else that of this cluster. A
    /// directory is named by the cluster's id, with a suffix if the cluster has left it to a copy.
    fn cluster_of(&self, cluster_id: String) -> Result<String, Status> {
        if cluster_id.is_empty() {
            return Ok(self.context.cluster.meta().backup_directory());
        }
        check_name(&cluster_id)?;
        Ok(cluster_id)
    }

    pub(super) async fn create_backup(
        &self,
        request: CreateBackupRequest,
    ) -> Result<Answers<CreateBackupResponse>, Status> {
        let backup_store = self.backup_store(&request.store)?;
        let name = if request.name.is_empty() {
            let time = humantime::format_rfc3339_millis(clock::system_time());
            // `check_name` allows neither character.
            time.to_string().replace([':', '.'], "-")
        } else {
            request.name
        };
        check_name(&name)?;
        check_cluster_exists(&self.context.cluster.meta())?;
        // A standby cannot be backed up, because its shards reach a checkpoint one after the other.
        // `check_primary` only supplies the error: a demoted cluster may make a backup.
        if self.context.cluster.meta().is_standby() {
            check_primary(&self.context.cluster.meta())?;
        }

        // This registers the store for markers, and returns the cluster's directory in it.
        let cluster = backup_store.begin_use(&self.context, &request.store).await;
        let cluster = cluster.map_err(|error| interrupted(&error))?;
        let known = backup_store.is_name_used(&cluster, &name).await;
        if known.map_err(|error| interrupted(&error))? {
            let text = format!("backup {name} exists or has existed; choose another name");
            let failure = Failure::new(Reason::BackupExists, text);
            return Err(failure.into_status());
        }

        let request = BackupRequest {
            store: request.store,
            directory: cluster.clone(),
            name,
            bytes_per_s: match request.bytes_per_s_max {
                0 => UPLOAD_BYTES_PER_S,
                given => given,
            },
            is_automatic: false,
        };
        let (answers, receiver) = mpsc::channel(ANSWERS_AHEAD);
        task::spawn(run_backup(
            self.context.clone(),
            self.node.clone(),
            backup_store,
            cluster,
            request,
            answers,
        ));
        Ok(ReceiverStream::new(receiver))
    }

    pub(super) async fn list_backups(
        &self,
        request: ListBackupsRequest,
    ) -> Result<ListBackupsResponse, Status> {
        let backup_store = self.backup_store(&request.store)?;
        let backups = backup_store.list().await;
        let backups = backups.map_err(|error| interrupted(&error))?;
        let clusters: BTreeSet<&str> = backups
            .iter()
            .map(|backup| backup.cluster.as_str())
            .collect();
        let mut log_archives = Vec::new();
        for cluster in clusters {
            let window = backup_store.window(cluster).await;
            let window = window.map_err(|error| interrupted(&error))?;
            log_archives.extend(window.map(|window| LogArchive {
                cluster_id: cluster.to_owned(),
                from_ms: window.from_ms,
                through_ms: window.through_ms,
            }));
        }
        Ok(ListBackupsResponse {
            backups: backups.into_iter().map(backup_to_proto).collect(),
            log_archives,
        })
    }

    pub(super) async fn verify_backup(
        &self,
        request: VerifyBackupRequest,
    ) -> Result<Answers<VerifyBackupResponse>, Status> {
        let backup_store = self.backup_store(&request.store)?;
        let cluster = self.cluster_of(request.cluster_id)?;
        let name = request.name;
        check_name(&name)?;
        let manifest = backup_store.manifest(&cluster, &name).await;
        let manifest = manifest.map_err(|error| interrupted(&error))?;
        let manifest = manifest.ok_or_else(|| {
            let text = format!("there is no backup {name} of cluster {cluster}");
            Failure::new(Reason::BackupNotFound, text).into_status()
        })?;

        let (answers, receiver) = mpsc::channel(ANSWERS_AHEAD);
        task::spawn(async move {
            // A slow client misses progress reports, but no problems: they wait for the next report.
            let mut problems = Vec::new();
            let report = &mut |files, files_total, problem: Option<String>| {
                problems.extend(problem);
                if let Ok(permit) = answers.try_reserve() {
                    permit.send(Ok(VerifyBackupResponse {
                        files,
                        files_total,
                        problems: std::mem::take(&mut problems),
                        archive_problem: String::new(),
                    }));
                }
            };

            // The backup's files come first, then the log archive after it, in which a gap is
            // reported separately. The progress counts on through both.
            let verifying = async {
                let files = backup_store.verify(&manifest, &name, report).await?;
                let report = &mut |done, total| report(files + done, files + total, None);
                let gap = backup_store.verify_archive(&manifest, &name, report);
                anyhow::Ok((files, gap.await?))
            };
            let verified = tokio::select! {
                verified = verifying => verified,
                () = answers.closed() => return,
            };

            let last = match verified {
                Ok((files, gap)) => Ok(VerifyBackupResponse {
                    archive_problem: gap.unwrap_or_default(),
                    files,
                    files_total: files,
                    problems,
                }),
                Err(error) => Err(interrupted(&error)),
            };
            // The client may have disconnected.
            let _ = answers.send(last).await;
        });
        Ok(ReceiverStream::new(receiver))
    }

    /// Checks each segment that a shard refers to, and restores bad ones from this cluster's
    /// backups.
    pub(super) async fn repair_segments(
        &self,
        request: RepairSegmentsRequest,
    ) -> Result<Answers<RepairSegmentsResponse>, Status> {
        let backup_store = self.backup_store(&request.store)?;
        let cluster = self.cluster_of(String::new())?;
        let cold = self.cold_tier()?.clone();
        let deadline = Instant::now() + COUNT_TIMEOUT;
        let needed = referred_to(&self.context.router, deadline).await?;

        let (answers, receiver) = mpsc::channel(ANSWERS_AHEAD);
        task::spawn(async move {
            let mut now = RepairSegmentsResponse {
                segments_total: needed.len() as u64,
                ..RepairSegmentsResponse::default()
            };
            let report = &mut |segment: SegmentId, outcome| {
                now.segments += 1;
                match outcome {
                    Outcome::Intact => {}
                    Outcome::Repaired => now.repaired.push(segment.to_string()),
                    Outcome::Lost => now.lost.push(segment.to_string()),
                }
                if let Ok(permit) = answers.try_reserve() {
                    permit.send(Ok(now.clone()));
                    // Each segment is reported once. While the client is slow, the lists keep
                    // growing.
                    (now.repaired, now.lost) = Default::default();
                }
            };

            let needed = needed.into_iter().collect();
            let repaired = tokio::select! {
                repaired = repair(&cold, &backup_store, &cluster, needed, report) => repaired,
                () = answers.closed() => return,
            };
            let last = repaired.map(|()| now).map_err(|error| interrupted(&error));
            // The client may have disconnected.
            let _ = answers.send(last).await;
        });
        Ok(ReceiverStream::new(receiver))
    }

    /// Declares this cluster the owner of the stores that a copy uses, too. Deletions resume only
    /// after `orphan_ttl`.
    pub(super) async fn take_stores(
        &self,
        _: TakeStoresRequest,
    ) -> Result<TakeStoresResponse, Status> {
        let deletes_from = clock::after(self.context.orphan_ttl);
        let command = UpdateOwnership {
            change: OwnershipChange::TakeStores { deletes_from },
            // Only a change that creates a marker or a new directory needs random bits.
            token: 0,
            at: clock::now(),
        };
        Ok(TakeStoresResponse {
            changed: self.meta_as_caller(command).await?,
            deletes_from_ms: self.current().await.ownership.deletes_from.0,
        })
    }

    pub(super) async fn delete_backups(
        &self,
        request: DeleteBackupsRequest,
    ) -> Result<DeleteBackupsResponse, Status> {
        let backup_store = self.backup_store(&request.store)?;
        let cluster = self.cluster_of(request.cluster_id)?;
        request.names.iter().try_for_each(|name| check_name(name))?;
        // A copy of the cluster fails both calls. The second error has the precise reason, so it is
        // returned first.
        let used = backup_store.begin_use(&self.context, &request.store).await;
        let checked = backup_store.check_deletion(&self.context).await;
        checked.map_err(|error| match error {
            DeletionError::Blocked(why) => {
                Failure::new(Reason::StoreContested, why.to_string()).into_status()
            }
            DeletionError::Store(_) => interrupted(&error.into()),
        })?;
        used.map_err(|error| interrupted(&error))?;

        let deleted = backup_store.delete(&cluster, &request.names).await;
        let DeletionResult {
            files,
            cleanup_deferred,
        } = deleted.map_err(|error| interrupted(&error))?;
        Ok(DeleteBackupsResponse {
            files,
            cleanup_deferred,
        })
    }
}

/// Creates a backup, and cancels it if the client disconnects.
async fn run_backup(
    context: NodeContext,
    node: Arc<dyn NodeControl>,
    backup_store: BackupStore,
    cluster: String,
    request: BackupRequest,
    answers: mpsc::Sender<Result<CreateBackupResponse, Status>>,
) {
    let name = request.name.clone();
    let (report, mut reports) = mpsc::channel(ANSWERS_AHEAD);
    let answer = |progress: BackupCreation| CreateBackupResponse {
        name: name.clone(),
        slots: progress.slots,
        bytes: progress.bytes,
        new_bytes: progress.new_bytes,
        done: None,
    };

    let mut last = BackupCreation::default();
    let mut making = Box::pin(make(&context, &request, &report));
    // `None`: the client has disconnected.
    let result = loop {
        tokio::select! {
            result = &mut making => break Some(result),
            Some(now) = reports.recv() => {
                last = now;
                // If the client is slow, drop this progress report.
                let _ = answers.try_send(Ok(answer(now)));
            }
            () = answers.closed() => break None,
        }
    };
    // Cancel the backup before `abandon` deletes its files.
    drop(making);

    if let Some(Ok(manifest)) = &result {
        let location = BackupLocation {
            store: request.store.clone(),
            taken_at_ms: manifest.at_ms,
        };
        if let Err(error) = node.record_backup(location).await {
            tracing::warn!(name, %error, "cannot record the backup; the backup status may lack it");
        }
    }

    let end = match result {
        Some(Ok(manifest)) => Ok(CreateBackupResponse {
            done: Some(backup_to_proto(BackupInfo {
                cluster,
                name: name.clone(),
                manifest: Some(manifest),
                verification: Verification::Unverified,
            })),
            ..answer(last)
        }),
        failed => {
            if let Err(error) = backup_store.abandon(&cluster, &name).await {
                tracing::warn!(name, %error, "cannot delete unfinished backup; it counts as running for an hour");
            }
            match failed {
                Some(Err(error)) => Err(interrupted(&error)),
                _ => return tracing::info!(name, "backup cancelled by client"),
            }
        }
    };
    let _ = answers.send(end).await;
}
