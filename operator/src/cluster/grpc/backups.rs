//! The admin calls for backups. They last as long as the object store needs.
//!
//! The operator's backup tasks call them. A node works only while its call is open, and streams its
//! progress. A broken stream is `BackupInterrupted`, which the caller retries: the next attempt
//! keeps the files that exist. A *member* is the Pod of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use carillon_proto::admin as proto;
use carillon_proto::client::{self, StreamingAdminRequest};
use tokio::sync::watch;
use tonic::codegen::Bytes;
use tonic::{Status, Streaming};
use tonic_types::StatusExt as _;

use super::{GrpcAdmin, request, search};
use crate::cluster::{AdminError, Candidates, Credentials};

/// Timeout until the first response of such a call. Keep-alive pings detect a dead member sooner.
const LONG_CALL_TIMEOUT: Duration = Duration::from_secs(1_800);
/// Timeout of each further response. A member whose work hangs may still answer pings.
const SILENCE_MAX: Duration = Duration::from_secs(3_600);
/// The number of slots: the fixed parts into which a cluster divides its data.
/// `CreateBackupResponse` counts the progress in them.
const SLOTS: u32 = 4_096;

/// The progress of one attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BackupProgress {
    pub percent: u32,
    pub bytes: u64,
}

fn has_reason(status: &Status, reason: &str) -> bool {
    status
        .get_details_error_info()
        .is_some_and(|info| info.reason == reason)
}

/// Converts an error. A failure of a node or of the store is told apart from a rejected request.
fn store_error(status: Status) -> AdminError {
    if has_reason(&status, "BACKUP_INTERRUPTED") {
        AdminError::BackupInterrupted(status.message().to_owned())
    } else {
        status.into()
    }
}

fn interrupted(why: &str) -> AdminError {
    AdminError::BackupInterrupted(why.to_owned())
}

/// The next response of a call; `None` at its end.
async fn next_answer<R: StreamingAdminRequest>(
    answers: &mut Streaming<Bytes>,
) -> Result<Option<R::Response>, AdminError> {
    let answer = tokio::time::timeout(SILENCE_MAX, answers.message()).await;
    let answer = answer.map_err(|_| interrupted("the member has reported nothing for an hour"))?;
    answer
        .and_then(|bytes| bytes.map(client::decode::<R>).transpose())
        .map_err(|status| interrupted(status.message()))
}

impl GrpcAdmin {
    /// Connects to a member for the calls of this module.
    pub async fn for_long_calls(
        candidates: &Candidates,
        credentials: &Credentials,
    ) -> Result<GrpcAdmin, AdminError> {
        search::connect(candidates, credentials, LONG_CALL_TIMEOUT).await
    }

    /// Starts a call that reports its progress.
    async fn start<R: StreamingAdminRequest>(
        &self,
        message: R,
    ) -> Result<Streaming<Bytes>, Status> {
        client::server_streaming(self.channel.clone(), R::PATH, request(&message)).await
    }

    /// The ID of the member's cluster.
    pub async fn cluster_id(&self) -> Result<String, AdminError> {
        let asked = proto::GetClusterRequest {};
        let answer = self.call(asked).await;
        Ok(answer?.cluster_id)
    }

    /// Creates or continues a backup. Returns `None` if it was completed before. Dropping the
    /// future interrupts it.
    pub async fn create_backup(
        &self,
        store: &str,
        name: &str,
        bytes_per_s_max: Option<u64>,
        progress: &watch::Sender<BackupProgress>,
    ) -> Result<Option<proto::Backup>, AdminError> {
        let asked = proto::CreateBackupRequest {
            store: store.to_owned(),
            name: name.to_owned(),
            // 0 selects the node's default rate.
            bytes_per_s_max: bytes_per_s_max.unwrap_or_default(),
        };
        let mut answers = match self.start(asked).await {
            Ok(answers) => answers,
            Err(status) if has_reason(&status, "BACKUP_EXISTS") => return Ok(None),
            Err(status) => return Err(store_error(status)),
        };
        loop {
            let answer = next_answer::<proto::CreateBackupRequest>(&mut answers).await?;
            let answer = answer.ok_or_else(|| interrupted("the member has stopped"))?;
            if answer.done.is_some() {
                return Ok(answer.done);
            }
            progress.send_replace(BackupProgress {
                percent: answer.slots * 100 / SLOTS,
                bytes: answer.bytes,
            });
        }
    }

    /// Reads all files of a backup, and returns the problem of one that is missing or damaged.
    pub async fn verify_backup(
        &self,
        store: &str,
        cluster_id: &str,
        name: &str,
    ) -> Result<Option<String>, AdminError> {
        let asked = proto::VerifyBackupRequest {
            store: store.to_owned(),
            cluster_id: cluster_id.to_owned(),
            name: name.to_owned(),
        };
        let answers = self.start(asked).await;
        let mut answers = answers.map_err(store_error)?;
        let (mut problem, mut is_complete) = (None, false);
        // Read on after a problem: the node marks each damaged file, so that it is copied again.
        while let Some(answer) = next_answer::<proto::VerifyBackupRequest>(&mut answers).await? {
            // The node's last response has equal counts. Its `archive_problem` is ignored, because
            // a gap in the log archive does not affect the backup itself.
            is_complete = answer.files == answer.files_total;
            problem = problem.or(answer.problems.into_iter().next());
        }
        // A stream that ends early proves nothing, even if it has shown no problem.
        if is_complete {
            Ok(problem)
        } else {
            Err(interrupted("the member has stopped"))
        }
    }

    /// The complete backups in a store, by `CLUSTER/NAME`.
    pub async fn complete_backups(
        &self,
        store: &str,
    ) -> Result<BTreeMap<String, proto::Backup>, AdminError> {
        let all = self.list_backups(store).await?.backups.into_iter();
        let complete = all.filter(|backup| !backup.unfinished);
        let named =
            complete.map(|backup| (format!("{}/{}", backup.cluster_id, backup.name), backup));
        Ok(named.collect())
    }

    pub(super) async fn list_backups(
        &self,
        store: &str,
    ) -> Result<proto::ListBackupsResponse, AdminError> {
        let asked = proto::ListBackupsRequest {
            store: store.to_owned(),
        };
        let answer = self.call(asked).await;
        answer.map_err(store_error)
    }

    /// Deletes a backup, and the files that no other backup needs.
    /// Fails with `CleanupDeferred` if those files must stay for now, so that the caller retries.
    pub async fn delete_backup(
        &self,
        store: &str,
        cluster_id: &str,
        name: &str,
    ) -> Result<(), AdminError> {
        let asked = proto::DeleteBackupsRequest {
            store: store.to_owned(),
            cluster_id: cluster_id.to_owned(),
            names: vec![name.to_owned()],
        };
        let answer = self.call(asked).await;
        if answer.map_err(store_error)?.cleanup_deferred {
            Err(AdminError::CleanupDeferred)
        } else {
            Ok(())
        }
    }
}
