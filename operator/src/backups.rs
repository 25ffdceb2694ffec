//! Runs `ImBackup`s and `ImBackupSchedule`s (decision 0059).
//!
//! The controller calls the three `begin_` methods from its work queues. Their tasks yield the time
//! until the next run, or `None` after a failure, which backs off. A name in the store has the form
//! `CLUSTER/NAME`, with the cluster's ID. A *purge* deletes the files of a backup, and then its
//! resource.
//!
//! The nodes copy the data. The operator holds the admin call that drives them, and writes its
//! progress to the status. The name of a backup in the store follows from its resource, so the next
//! operator continues with the files that exist.
//!
//! Invariant: a resource has one name in the store. Once the copy is complete, the operator only
//! looks that name up, so a lost status or lost files never lead to a second copy. The name ends with
//! a hash of the resource's name, so no annotation gives a resource the backup of another one.

pub mod schedule;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use carillon_crds::backup::{BackupPhase, ImBackupStatus};
use carillon_crds::cluster::Restore;
use carillon_crds::{ImBackup, ImBackupSchedule, ImCluster, quantity};
use carillon_operator_plan::Uid;
use carillon_proto::admin::Backup;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use serde::Serialize;
use serde_json::json;
use tokio::sync::watch;
use tracing::Instrument;

use self::schedule::ClusterState;
pub use self::status::summary;
use crate::apply::{self, ApplyError};
use crate::build::FIELD_MANAGER;
use crate::build::kinds::{BACKUP, BACKUP_SCHEDULE, Kind};
use crate::caches::{self, Caches};
use crate::cluster::AdminError;
use crate::cluster::grpc::{BackupProgress, GrpcAdmin};
use crate::lease::Leadership;
use crate::queue::{Key, key};
use crate::specs::StoredCluster;
use crate::work_queue::Reconciliation;
use crate::{observe, secrets};

/// Label with the schedule that has created a backup.
pub const SCHEDULE_LABEL: &str = "carillon.dev/schedule";
/// Annotation of a backup whose copy is complete: `RESOURCE/CLUSTER/NAME`. Tools that restore
/// resources keep annotations, but neither the status nor the UID. Users can edit it.
const COPIED_ANNOTATION: &str = "carillon.dev/copied-as";
/// Interval in which a running backup writes its progress, and checks whether it is still wanted.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Time until a backup that waits for another one asks again.
const TURN_POLL: Duration = Duration::from_secs(10);
/// Maximum time until the next look at a schedule. Watches report changes at once.
const IDLE: Duration = Duration::from_secs(60);
/// Minimum interval in which the complete backups of a cluster are compared with their stores.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The same for each backup, because a check reads all manifests.
const CHECK_INTERVAL_PER_BACKUP: Duration = Duration::from_secs(2);
/// Timeout of one reconciliation of a schedule.
const SCHEDULE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("the ImCluster {0} does not exist in this namespace")]
    NoCluster(String),
    #[error("the ImCluster {0} is not created yet")]
    NotCreated(String),
    #[error("the members do not belong to cluster {0}; see the status of the ImCluster")]
    OtherCluster(String),
    #[error("the store has no complete backup {0}; create another ImBackup")]
    Missing(String),
    #[error(
        "the annotation carillon.dev/copied-as names the backup of another ImBackup, or of another \
         namespace; delete this ImBackup"
    )]
    Foreign,
    #[error("the backup is damaged; the next one copies the damaged files again: {0}")]
    Damaged(String),
    #[error("{0}")]
    Admin(#[from] AdminError),
    #[error("{0}")]
    Secrets(#[from] secrets::SecretsError),
    #[error("{0}")]
    Apply(#[from] ApplyError),
    #[error("{}", apply::api_message(.0))]
    Kube(#[from] Box<kube::Error>),
    #[error("the purge waits until the ImCluster {0} has restored this backup, or is deleted")]
    InUse(String),
    #[error("the backup is no longer wanted, or this operator is not the leader")]
    Cancelled,
}

#[derive(Clone)]
pub struct Backups {
    pub client: Client,
    pub caches: Caches,
    pub leadership: Leadership,
    /// The clusters with a running backup. Each cluster runs one at a time, so that it cannot take
    /// all slots of the work queue.
    pub busy: Arc<Mutex<BTreeSet<Key>>>,
}

/// Marks a cluster as busy until it is dropped.
struct Turn<'a>(&'a Mutex<BTreeSet<Key>>, Key);

impl<'a> Turn<'a> {
    fn take(busy: &'a Mutex<BTreeSet<Key>>, cluster: Key) -> Option<Turn<'a>> {
        let mut all = busy.lock().unwrap_or_else(|held| held.into_inner());
        all.insert(cluster.clone()).then(|| Turn(busy, cluster))
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut all = self.0.lock().unwrap_or_else(|held| held.into_inner());
        all.remove(&self.1);
    }
}

/// Whether a cluster may still need the backup with this name in this store. A restore that names
/// no backup may use any.
fn is_restoring(cluster: &ImCluster, store: &str, stored: &str) -> bool {
    let needs_it = |restore: &Restore| match &restore.backup {
        Some(backup) => backup == stored,
        None => restore.store.trim_end_matches('/') == store.trim_end_matches('/'),
    };
    // A hibernated cluster, whose Pods are all stopped, is Ready, even if its restore must
    // continue when it wakes.
    let is_done = |restore: &Restore| {
        let status = cluster.status.as_ref();
        let id = status.and_then(|status| status.cluster_id.as_ref());
        // The status has the ID of the replaced cluster, or none, until the restored one has
        // served.
        let is_restored = id.is_some() && id != restore.replaces_cluster.as_ref();
        cluster.true_condition("Ready").is_some() && (is_restored || !cluster.spec.hibernated)
    };
    let restore = cluster.spec.restore.as_ref();
    restore.is_some_and(|restore| needs_it(restore) && !is_done(restore))
}

impl Backups {
    /// Returns the next attempt of a backup or of its purge; `None` if it needs none.
    pub fn begin_backup(&self, key: &Key) -> Option<Reconciliation> {
        let backup = caches::resource(&self.caches.backups, key)?;
        if has_ended(&backup) && !backup.spec.purge {
            return None;
        }
        let span = tracing::info_span!("backup", namespace = key.0, backup = key.1);
        let this = self.clone();
        let task = async move {
            let log = |error: &_| tracing::warn!(%error, "backup attempt failed");
            let result = this.attempt(&backup).await;
            // `Ok` also means that the backup waits. For one that has ended, the next run stops at
            // the check above.
            result.inspect_err(log).ok().map(|()| TURN_POLL)
        };
        Some(Box::pin(task.instrument(span)))
    }

    /// Returns the reconciliation of a schedule; `None` if it does not exist.
    pub fn begin_schedule(&self, key: &Key) -> Option<Reconciliation> {
        let schedule = caches::resource(&self.caches.schedules, key)?;
        let span = tracing::info_span!("schedule", namespace = key.0, schedule = key.1);
        let this = self.clone();
        let task = async move {
            let log = |error: &_| tracing::warn!(%error, "cannot run backup schedule");
            let result = tokio::time::timeout(SCHEDULE_TIMEOUT, this.run_schedule(&schedule));
            let Ok(result) = result.await else {
                tracing::warn!("backup schedule timed out; will retry");
                return None;
            };
            result.inspect_err(log).ok()
        };
        Some(Box::pin(task.instrument(span)))
    }

    /// Returns the next check of the complete backups of a cluster; `None` if it has none.
    pub fn begin_check(&self, cluster: &Key) -> Option<Reconciliation> {
        let backups = self.complete_backups(cluster);
        if backups.is_empty() {
            return None;
        }
        // A failed check keeps this interval, and does not back off.
        let interval = CHECK_INTERVAL.max(CHECK_INTERVAL_PER_BACKUP * backups.len() as u32);
        let span = tracing::info_span!("check", namespace = cluster.0, cluster = cluster.1);
        let (this, cluster) = (self.clone(), cluster.clone());
        let task = async move {
            if let Err(error) = this.check(&cluster, backups).await {
                tracing::warn!(%error, "cannot compare backups with their store");
            }
            Some(interval)
        };
        Some(Box::pin(task.instrument(span)))
    }

    /// Creates or purges a backup once, and writes an error to its status.
    async fn attempt(&self, cached: &ImBackup) -> Result<(), BackupError> {
        // The cache may not have the result of the last attempt yet.
        let api = Api::<ImBackup>::namespaced(self.client.clone(), &key(cached).0);
        let backup = api.get_opt(&cached.name_any()).await.map_err(Box::new)?;
        let Some(mut backup) = backup.filter(|backup| backup.spec.purge || !has_ended(backup))
        else {
            return Ok(());
        };
        let result = if backup.spec.purge {
            self.purge(&backup).await
        } else {
            self.create(&mut backup).await
        };

        match &result {
            // After a cancellation, the status belongs to the purge or to the next leader.
            Ok(()) | Err(BackupError::Cancelled) => {}
            // No node runs during a hibernation. The backup waits, and does not fail.
            Err(BackupError::Admin(_)) if !backup.spec.purge && self.is_hibernating(&backup) => {
                let status = status::hibernated(&backup, Timestamp::now());
                return self.update_status(&mut backup, status).await;
            }
            Err(error) => {
                // No retry can solve these. Other errors fail the backup only after `STALL_MAX`
                // without progress.
                let is_final = matches!(
                    error,
                    BackupError::Admin(AdminError::Rejected(_))
                        | BackupError::Missing(_)
                        | BackupError::Foreign
                        | BackupError::Damaged(_)
                );
                let status =
                    status::after_error(&backup, &error.to_string(), is_final, Timestamp::now());
                self.update_status(&mut backup, status).await?;
            }
        }
        result
    }

    fn is_hibernating(&self, backup: &ImBackup) -> bool {
        let found = self.cluster_of(backup);
        found.is_ok_and(|(cluster, _)| cluster.is_hibernating())
    }

    /// The cluster of a backup, and its ID.
    fn cluster_of(&self, backup: &ImBackup) -> Result<(ImCluster, String), BackupError> {
        let key = (key(backup).0, backup.spec.cluster.clone());
        let cluster =
            caches::resource(&self.caches.clusters, &key).and_then(|stored| stored.readable());
        let cluster = cluster.ok_or_else(|| BackupError::NoCluster(key.1.clone()))?;
        let status = cluster.status.as_ref();
        let id = status.and_then(|status| status.cluster_id.clone());
        Ok((cluster, id.ok_or(BackupError::NotCreated(key.1))?))
    }

    async fn connect(&self, cluster: &ImCluster) -> Result<GrpcAdmin, BackupError> {
        let key = key(cluster);
        let credentials = secrets::credentials(&self.client, &key.0, &key.1).await?;
        let credentials = credentials.ok_or_else(|| BackupError::NotCreated(key.1.clone()))?;
        let candidates = observe::parse(cluster, &self.caches.objects(&key)).candidates(None);
        Ok(GrpcAdmin::for_long_calls(&candidates, &credentials).await?)
    }

    /// Copies the data, verifies it if necessary, and records the success.
    async fn create(&self, backup: &mut ImBackup) -> Result<(), BackupError> {
        let (cluster, cluster_id) = self.cluster_of(backup)?;
        let (stored, may_copy) = destination(backup, &cluster_id).ok_or(BackupError::Foreign)?;
        // Record the name first. So a purge finds the files of any attempt, and a backup that waits
        // never copies a cluster that has replaced its own.
        self.record_name(backup, &stored).await?;
        let Some(_turn) = Turn::take(&self.busy, key(&cluster)) else {
            let status = status::waiting(backup, Timestamp::now());
            return self.update_status(backup, status).await;
        };

        let admin = self.connect(&cluster).await?;
        if admin.cluster_id().await? != cluster_id {
            return Err(BackupError::OtherCluster(cluster_id));
        }
        let started = status::started(backup, Timestamp::now());
        self.update_status(backup, started).await?;

        let mut done = self.copy(backup, &admin, &stored, may_copy).await?;
        let mut problem = None;
        // A backup that the store lists as damaged is verified in any case, to learn the problem. A
        // time of 0 means that no earlier attempt has verified it.
        if done.damaged || backup.spec.verify && done.verified_at_ms == 0 {
            let status = status::verifying(backup, Timestamp::now());
            self.update_status(backup, status).await?;
            let store = backup.spec.store.clone();
            let call = admin.verify_backup(&store, &done.cluster_id, &done.name);
            // `None`: a verification reports no progress.
            problem = self.while_wanted(backup, call, None).await?;
            // It reaches the status only if there is no problem.
            done.verified_at_ms = Timestamp::now().as_millisecond();
        }

        // Check the earlier backups before this one succeeds: its success makes the schedule purge old ones.
        let mut earlier = self.complete_backups(&key(&cluster));
        earlier.retain(|other| other.spec.store == backup.spec.store);
        if let Err(error) = self.refresh(earlier, &admin).await {
            tracing::warn!(%error, "cannot compare earlier backups with the store");
        }

        if let Some(problem) = problem {
            return Err(BackupError::Damaged(problem));
        }
        tracing::info!(bytes = done.bytes, "backup complete");
        let status = status::succeeded(backup, &done, Timestamp::now());
        self.update_status(backup, status).await
    }

    async fn record_name(&self, backup: &mut ImBackup, stored: &str) -> Result<(), BackupError> {
        let named = ImBackupStatus {
            backup: Some(stored.to_owned()),
            ..backup.status.clone().unwrap_or_default()
        };
        self.update_status(backup, named).await
    }

    /// Copies the data, or finds the earlier copy, and records that it is complete.
    async fn copy(
        &self,
        backup: &mut ImBackup,
        admin: &GrpcAdmin,
        stored: &str,
        may_copy: bool,
    ) -> Result<Backup, BackupError> {
        let (cluster_id, name) = stored.split_once('/').unwrap_or_default();
        let store = backup.spec.store.clone();
        let mut done = None;
        if may_copy {
            let rate = backup.spec.max_upload_rate.as_deref();
            let rate = rate.and_then(quantity::bytes);
            let (report, progress) = watch::channel(BackupProgress::default());
            let call = admin.create_backup(&store, name, rate, &report);
            done = self.while_wanted(backup, call, Some(&progress)).await?;
        }

        // A cluster that has found a copy of itself in the store may append a suffix to its
        // directory, so only the prefix must match. Without such a result, look up the copy of an
        // earlier attempt.
        let done = match done.filter(|done| done.cluster_id.starts_with(cluster_id)) {
            Some(done) => Some(done),
            None => admin.complete_backups(&store).await?.remove(stored),
        };
        let done = done.ok_or_else(|| BackupError::Missing(stored.to_owned()))?;

        // Record that the copy is complete, so that no later attempt copies again.
        self.must_lead()?;
        let stored = format!("{}/{}", done.cluster_id, done.name);
        self.record_name(backup, &stored).await?;
        let ((namespace, name), uid) = (key(backup), Uid(backup.uid().unwrap_or_default()));
        let copied = format!("{name}/{stored}");
        let change = json!({"metadata": {"annotations": {COPIED_ANNOTATION: copied}}});
        apply::merge(&self.client, &namespace, BACKUP, &name, &uid, change).await?;
        Ok(done)
    }

    /// Waits for a long call and writes its progress. Dropping the call ends its work.
    async fn while_wanted<T>(
        &self,
        backup: &mut ImBackup,
        call: impl Future<Output = Result<T, AdminError>>,
        progress: Option<&watch::Receiver<BackupProgress>>,
    ) -> Result<T, BackupError> {
        let mut call = std::pin::pin!(call);
        loop {
            if let Ok(done) = tokio::time::timeout(PROGRESS_INTERVAL, &mut call).await {
                return Ok(done?);
            }
            let current = caches::resource(&self.caches.backups, &key(backup));
            let is_wanted = current.is_some_and(|now| now.uid() == backup.uid() && !now.spec.purge);
            if !is_wanted || !self.leadership.leads() {
                return Err(BackupError::Cancelled);
            }
            if let Some(progress) = progress {
                let progress = *progress.borrow();
                let status = status::running(backup, progress, Timestamp::now());
                self.update_status(backup, status).await?;
            }
        }
    }

    /// The backups of a cluster that are complete, or were so until their store lost files.
    fn complete_backups(&self, (namespace, cluster): &Key) -> Vec<ImBackup> {
        self.caches.backups(namespace, |backup| {
            backup.spec.cluster == *cluster
                && (point_in_time(backup).is_some() || status::was_complete(backup))
        })
    }

    /// Updates the complete backups of one cluster from what restores have found, and from their
    /// stores if the cluster runs.
    async fn check(&self, cluster: &Key, mut backups: Vec<ImBackup>) -> Result<(), BackupError> {
        let clusters = self.caches.clusters_in(&cluster.0);
        for backup in &mut backups {
            if let Some(status) = status::after_restore(backup, &clusters, Timestamp::now()) {
                self.update_status(backup, status).await?;
            }
        }
        let own = clusters.iter().find(|one| one.name_any() == cluster.1);
        let Some(own) = own.filter(|own| !own.is_hibernating()) else {
            return Ok(());
        };
        let admin = self.connect(own).await?;
        self.refresh(backups, &admin).await
    }

    /// Updates complete backups from their stores. A store may have lost them or got them back, and
    /// it has the results of all verifications. One that fails does not hold up the others.
    async fn refresh(&self, backups: Vec<ImBackup>, admin: &GrpcAdmin) -> Result<(), BackupError> {
        let mut by_store = BTreeMap::<String, Vec<ImBackup>>::new();
        for backup in backups {
            let store = backup.spec.store.clone();
            by_store.entry(store).or_default().push(backup);
        }
        let mut result = Ok(());
        for (store, backups) in by_store {
            let in_store = match admin.complete_backups(&store).await {
                Ok(in_store) => in_store,
                Err(error) => {
                    result = Err(BackupError::Admin(error));
                    continue;
                }
            };
            for mut backup in backups {
                let status = status::refreshed(&backup, &in_store, Timestamp::now());
                self.update_status(&mut backup, status).await?;
            }
        }
        result
    }

    /// Deletes the files of a backup from its store, and then the resource.
    async fn purge(&self, backup: &ImBackup) -> Result<(), BackupError> {
        // Without a name in the status, no attempt has begun, so there are no files to delete.
        if let Some((cluster_id, name)) = stored_as(backup) {
            let stored = format!("{cluster_id}/{name}");
            // Only this namespace: any tenant can name any backup, also without access to it.
            let clusters = self.caches.clusters_in(&key(backup).0);
            let restores_it = |other: &ImCluster| is_restoring(other, &backup.spec.store, &stored);
            if let Some(reader) = clusters.into_iter().find(restores_it) {
                return Err(BackupError::InUse(reader.name_any()));
            }
            let admin = self.connect(&self.cluster_of(backup)?.0).await?;
            self.must_lead()?;
            admin
                .delete_backup(&backup.spec.store, cluster_id, name)
                .await?;
        }
        let ((namespace, name), uid) = (key(backup), Uid(backup.uid().unwrap_or_default()));
        apply::delete(&self.client, &namespace, BACKUP, &name, &uid, None).await?;
        tracing::info!("backup purged");
        Ok(())
    }

    /// Creates the backup that is due, and marks expired ones for a purge. Returns the time until the
    /// next run.
    async fn run_schedule(&self, resource: &ImBackupSchedule) -> Result<Duration, BackupError> {
        let (namespace, name) = key(resource);
        let is_its = |backup: &ImBackup| backup.labels().get(SCHEDULE_LABEL) == Some(&name);
        let (backups, now) = (self.caches.backups(&namespace, is_its), Timestamp::now());
        let cluster = caches::get(
            &self.caches.clusters,
            &(namespace.clone(), resource.spec.cluster.clone()),
        );
        let state = cluster.map_or(ClusterState::Missing, |found| {
            let readable = found.0.as_ref().ok().and_then(StoredCluster::readable);
            if readable.is_some_and(|cluster| cluster.is_hibernating()) {
                ClusterState::Hibernated
            } else {
                ClusterState::Running
            }
        });

        let plan = schedule::plan(resource, &backups, state, now);
        if let Some(backup) = &plan.create {
            self.must_lead()?;
            let api = Api::<ImBackup>::namespaced(self.client.clone(), &namespace);
            match api.create(&PostParams::default(), backup).await {
                // An earlier attempt has created it: the name follows from the scheduled time.
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                result => drop(result.map_err(Box::new)?),
            }
        }

        for backup in plan.purge {
            self.must_lead()?;
            let (uid, change) = (
                Uid(backup.uid().unwrap_or_default()),
                json!({"spec": {"purge": true}}),
            );
            apply::merge(
                &self.client,
                &namespace,
                BACKUP,
                &backup.name_any(),
                &uid,
                change,
            )
            .await?;
        }

        if resource.status.as_ref() != Some(&plan.status) {
            self.write_status(BACKUP_SCHEDULE, resource, &plan.status)
                .await?;
        }
        let next = plan
            .status
            .next_schedule_time
            .map(|next| next.0.duration_since(now));
        Ok(next.map_or(IDLE, |next| next.unsigned_abs().min(IDLE)))
    }

    async fn update_status(
        &self,
        backup: &mut ImBackup,
        status: ImBackupStatus,
    ) -> Result<(), BackupError> {
        if backup.status.as_ref() != Some(&status) {
            self.write_status(BACKUP, backup, &status).await?;
            backup.status = Some(status);
        }
        Ok(())
    }

    async fn write_status(
        &self,
        kind: Kind,
        resource: &impl ResourceExt,
        status: &impl Serialize,
    ) -> Result<(), BackupError> {
        self.must_lead()?;
        let ((namespace, name), api) = (key(resource), apply::resource(kind));
        let body = json!({
            "apiVersion": api.api_version,
            "kind": kind.kind,
            "metadata": {"name": name, "uid": resource.uid()},
            "status": status,
        });
        let params = PatchParams::apply(FIELD_MANAGER).force();
        let api = apply::api(&self.client, &namespace, kind);
        let written = api.patch_status(&name, &params, &Patch::Apply(&body)).await;
        written.map(drop).map_err(|error| Box::new(error).into())
    }

    fn must_lead(&self) -> Result<(), BackupError> {
        self.leadership
            .leads()
            .then_some(())
            .ok_or(BackupError::Cancelled)
    }
}

fn phase(backup: &ImBackup) -> BackupPhase {
    backup
        .status
        .as_ref()
        .map(|status| status.phase)
        .unwrap_or_default()
}

fn has_ended(backup: &ImBackup) -> bool {
    matches!(phase(backup), BackupPhase::Succeeded | BackupPhase::Failed)
}

/// The point in time of a backup that can be restored.
fn point_in_time(backup: &ImBackup) -> Option<Timestamp> {
    let status = backup.status.as_ref().filter(|_| !backup.spec.purge)?;
    Some(status.point_in_time.as_ref()?.0)
}

/// `CLUSTER/NAME` of a backup whose copy was complete. A copy of the resource under another name is
/// a new backup.
fn copied_as(backup: &ImBackup) -> Option<&str> {
    let (resource, stored) = backup
        .annotations()
        .get(COPIED_ANNOTATION)?
        .split_once('/')?;
    (resource == backup.name_any()).then_some(stored)
}

/// `CLUSTER/NAME` of a backup, and whether the cluster with this ID may copy its data there.
/// `None` if only the annotation has a name, and that belongs to another resource.
fn destination(backup: &ImBackup, cluster_id: &str) -> Option<(String, bool)> {
    match (stored_as(backup), copied_as(backup)) {
        // The status has the name. Only the same cluster may continue, and only an incomplete copy.
        (Some((id, name)), copied) => {
            Some((format!("{id}/{name}"), copied.is_none() && id == cluster_id))
        }
        // The status was lost after the copy was complete: look it up, but do not copy again.
        (None, Some(stored)) => stored
            .ends_with(status::name_suffix(backup).as_str())
            .then(|| (stored.to_owned(), false)),
        (None, None) => Some((
            format!("{cluster_id}/{}", status::name_in_store(backup)),
            true,
        )),
    }
}

/// The cluster ID and the name of a backup in its store, once it has started.
fn stored_as(backup: &ImBackup) -> Option<(&str, &str)> {
    backup.status.as_ref()?.backup.as_ref()?.split_once('/')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::hash;

    /// The destination of the ImBackup `b` in a namespace, if its cluster has the ID `new`.
    fn of(namespace: &str, annotation: &str, started_as: Option<&str>) -> Option<(String, bool)> {
        let metadata = json!({
            "namespace": namespace, "name": "b",
            "uid": "0123abcd-x", "creationTimestamp": "2027-01-05T03:00:00Z",
            "annotations": {COPIED_ANNOTATION: annotation},
        });
        let spec = json!({"cluster": "chat", "store": "s3://b"});
        let status = json!({"backup": started_as});
        let backup = json!({"metadata": metadata, "spec": spec, "status": status});
        destination(&serde_json::from_value(backup).expect("valid"), "new")
    }

    #[test]
    fn backup_is_copied_only_once_and_only_by_its_cluster() {
        let to = |stored: &str, may_copy: bool| Some((stored.to_owned(), may_copy));
        let fresh = format!(
            "new/2027-01-05T03-00-00Z-prod-b-0123abcd-{}",
            hash(b"prod/b")
        );
        assert_eq!(of("prod", "", None), to(&fresh, true));
        assert_eq!(of("prod", "original/new/1", None), to(&fresh, true));
        assert_eq!(of("prod", &format!("b/{fresh}"), None), to(&fresh, false));
        assert_eq!(of("prod", "", Some("new/1")), to("new/1", true));
        assert_eq!(of("prod", "", Some("old/1")), to("old/1", false));
    }

    #[test]
    fn annotation_cannot_claim_the_backup_of_another_resource() {
        // A restored resource has another UID and creation time.
        let own = format!("old/2026-12-01T03-00-00Z-ffffffff-{}", hash(b"prod/b"));
        let other = format!("old/2026-12-01T03-00-00Z-ffffffff-{}", hash(b"prod/a"));
        let (names_own, names_other) = (format!("b/{own}"), format!("b/{other}"));
        assert_eq!(of("prod", &names_own, None), Some((own, false)));
        assert_eq!(of("prod", &names_other, None), None);
        assert_eq!(of("staging", &names_own, None), None);
        let started = Some(("new/1".to_owned(), false));
        assert_eq!(of("prod", &names_own, Some("new/1")), started);
    }

    #[test]
    fn backup_is_needed_until_its_restore_is_ready() {
        let is_needed = |named: Option<&str>, store: &str, ready_generation: i64| {
            let ready = json!({
                "type": "Ready", "status": "True", "reason": "AsExpected", "message": "",
                "observedGeneration": ready_generation, "lastTransitionTime": "2027-01-01T00:00:00Z",
            });
            let restore = json!({"store": "s3://backups", "backup": named});
            let cluster = json!({
                "metadata": {"generation": 2},
                "spec": {"version": "0.3.0", "storage": {"size": "1Gi"}, "restore": restore},
                "status": {"conditions": [ready]},
            });
            is_restoring(
                &serde_json::from_value(cluster).expect("valid"),
                store,
                "a/1",
            )
        };
        let store = "s3://backups";
        assert!(is_needed(Some("a/1"), store, 1) && is_needed(None, store, 1));
        assert!(!is_needed(Some("a/1"), store, 2) && !is_needed(Some("a/2"), store, 1));
        assert!(!is_needed(None, "s3://other", 1));
    }
}
