//! Runs `ImBackup`s and `ImBackupSchedule`s (decision 0059).
//!
//! The nodes copy the data. The operator holds the admin call that drives them, and writes its
//! progress to the status. The name of a backup in the store follows from its resource, so the next
//! operator continues with the files that exist.

pub mod schedule;
mod status;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use carillon_crds::backup::{BackupPhase, ImBackupStatus};
use carillon_crds::{ImBackup, ImBackupSchedule, ImCluster, quantity};
use carillon_operator_plan::Uid;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use serde::Serialize;
use serde_json::json;
use tracing::Instrument;

pub use self::status::summary;
use crate::apply::{self, ApplyError};
use crate::build::FIELD_MANAGER;
use crate::build::kinds::{BACKUP, BACKUP_SCHEDULE, Kind};
use crate::caches::{self, Caches};
use crate::cluster::AdminError;
use crate::cluster::grpc::{BackupProgress, GrpcAdmin};
use crate::lease::Leadership;
use crate::queue::{Key, key};
use crate::work_queue::Reconciliation;
use crate::{observe, secrets};

/// Label with the schedule that has created a backup.
pub const SCHEDULE_LABEL: &str = "carillon.dev/schedule";
/// Interval in which a running backup writes its progress, and checks whether it is still wanted.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Time until a backup that waits for another one asks again.
const TURN_POLL: Duration = Duration::from_secs(10);
/// Maximum time until the next look at a schedule. Watches report changes at once.
const IDLE: Duration = Duration::from_secs(60);
/// Timeout of one reconciliation of a schedule.
const SCHEDULE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("the ImCluster {0} does not exist in this namespace")]
    NoCluster(String),
    #[error("the ImCluster {0} is not created yet, or is a standby")]
    NotCreated(String),
    #[error("{0}")]
    Admin(#[from] AdminError),
    #[error("{0}")]
    Secrets(#[from] secrets::SecretsError),
    #[error("{0}")]
    Apply(#[from] ApplyError),
    #[error("{}", apply::told(.0))]
    Kube(#[from] Box<kube::Error>),
    #[error("an ImCluster that is not Ready restores this backup")]
    InUse,
    #[error("the backup is no longer wanted, or this operator is not the leader")]
    Cancelled,
}

#[derive(Clone)]
pub struct Backups {
    pub client: Client,
    pub caches: Caches,
    pub leadership: Leadership,
    /// The clusters with a running backup. One at a time, so no cluster takes all places.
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

/// Whether a cluster may still need the backup with this name in the store.
fn is_restoring(cluster: &ImCluster, stored: &str) -> bool {
    let mut restore = cluster.spec.restore.iter();
    restore.any(|restore| restore.backup.as_deref() == Some(stored))
        && cluster.true_condition("Ready").is_none()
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
            result.await.ok()?.inspect_err(log).ok()
        };
        Some(Box::pin(task.instrument(span)))
    }

    async fn attempt(&self, cached: &ImBackup) -> Result<(), BackupError> {
        // The cache may not have the result of the last attempt yet.
        let api = Api::<ImBackup>::namespaced(self.client.clone(), &key(cached).0);
        let backup = api.get_opt(&cached.name_any()).await.map_err(Box::new)?;
        let Some(mut backup) = backup.filter(|one| one.spec.purge || !has_ended(one)) else {
            return Ok(());
        };
        let result = match backup.spec.purge {
            true => self.purge(&backup).await,
            false => self.create(&mut backup).await,
        };
        match &result {
            Ok(()) | Err(BackupError::Cancelled) => {}
            Err(error) => {
                let is_final = matches!(error, BackupError::Admin(AdminError::Rejected(_)));
                let status =
                    status::after_error(&backup, &error.to_string(), is_final, Timestamp::now());
                self.update(&mut backup, status).await?;
            }
        }
        result
    }

    /// Connects to the cluster of a backup. Also returns the cluster's ID.
    async fn connect(&self, backup: &ImBackup) -> Result<(GrpcAdmin, String), BackupError> {
        let key = (key(backup).0, backup.spec.cluster.clone());
        let cluster = caches::resource(&self.caches.clusters, &key);
        let cluster = cluster.ok_or_else(|| BackupError::NoCluster(key.1.clone()))?;
        let id = cluster
            .status
            .as_ref()
            .and_then(|one| one.cluster_id.clone());
        let credentials = secrets::credentials(&self.client, &key.0, &key.1).await?;
        let (Some(id), Some(credentials)) = (id, credentials) else {
            return Err(BackupError::NotCreated(key.1));
        };
        let endpoints = observe::parse(&cluster, &self.caches.objects(&key)).endpoints;
        Ok((
            GrpcAdmin::for_long_calls(&endpoints, &credentials).await?,
            id,
        ))
    }

    async fn create(&self, backup: &mut ImBackup) -> Result<(), BackupError> {
        let Some(_turn) = Turn::take(&self.busy, (key(backup).0, backup.spec.cluster.clone()))
        else {
            let status = status::waiting(backup, Timestamp::now());
            return self.update(backup, status).await;
        };
        let (admin, cluster_id) = self.connect(backup).await?;
        let name = status::name_in_store(backup);
        // Record the name first, so that a purge finds the files of any attempt.
        let started = status::started(backup, format!("{cluster_id}/{name}"), Timestamp::now());
        self.update(backup, started).await?;
        let rate = backup
            .spec
            .max_upload_rate
            .as_deref()
            .and_then(quantity::bytes);
        let store = backup.spec.store.clone();
        let (report, progress) = tokio::sync::watch::channel(BackupProgress::default());
        let mut copy =
            std::pin::pin!(admin.create_backup(&store, &cluster_id, &name, rate, &report));
        let done = loop {
            // Dropping the call ends the copy.
            if let Ok(done) = tokio::time::timeout(PROGRESS_INTERVAL, &mut copy).await {
                break done?;
            }
            let current = caches::resource(&self.caches.backups, &key(backup));
            let is_wanted = current.is_some_and(|now| now.uid() == backup.uid() && !now.spec.purge);
            if !is_wanted || !self.leadership.leads() {
                return Err(BackupError::Cancelled);
            }
            let progress = *progress.borrow();
            let status = status::running(backup, progress, Timestamp::now());
            self.update(backup, status).await?;
        };
        tracing::info!(bytes = done.bytes, "backup complete");
        let status = status::succeeded(backup, &done, Timestamp::now());
        self.update(backup, status).await
    }

    async fn purge(&self, backup: &ImBackup) -> Result<(), BackupError> {
        if let Some((cluster_id, name)) = stored_as(backup) {
            let stored = format!("{cluster_id}/{name}");
            let restores_it = |cluster: &ImCluster| is_restoring(cluster, &stored);
            let readers = self
                .caches
                .clusters
                .state_filter(|one| one.0.as_ref().is_ok_and(restores_it));
            if !readers.is_empty() {
                return Err(BackupError::InUse);
            }
            let (admin, _) = self.connect(backup).await?;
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

    async fn run_schedule(&self, resource: &ImBackupSchedule) -> Result<Duration, BackupError> {
        let (namespace, name) = key(resource);
        let is_its = |backup: &ImBackup| backup.labels().get(SCHEDULE_LABEL) == Some(&name);
        let (backups, now) = (self.caches.backups(&namespace, is_its), Timestamp::now());
        let cluster = caches::get(
            &self.caches.clusters,
            &(namespace.clone(), resource.spec.cluster.clone()),
        );
        let plan = schedule::plan(resource, &backups, cluster.is_some(), now);
        if let Some(backup) = &plan.create {
            self.must_lead()?;
            let api = Api::<ImBackup>::namespaced(self.client.clone(), &namespace);
            match api.create(&PostParams::default(), backup).await {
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

    async fn update(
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
        .map(|one| one.phase)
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

/// The cluster ID and the name of a backup in its store, once it has started.
fn stored_as(backup: &ImBackup) -> Option<(&str, &str)> {
    backup.status.as_ref()?.backup.as_ref()?.split_once('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_is_needed_until_its_restore_is_ready() {
        let is_needed = |stored: &str, ready_generation: i64| {
            let ready = json!({
                "type": "Ready", "status": "True", "reason": "AsExpected", "message": "",
                "observedGeneration": ready_generation, "lastTransitionTime": "2027-01-01T00:00:00Z",
            });
            let restore = json!({"store": "s3://backups", "backup": "a/1"});
            let cluster = json!({
                "metadata": {"generation": 2},
                "spec": {"version": "0.3.0", "storage": {"size": "1Gi"}, "restore": restore},
                "status": {"conditions": [ready]},
            });
            is_restoring(&serde_json::from_value(cluster).expect("valid"), stored)
        };
        assert!(is_needed("a/1", 1));
        assert!(!is_needed("a/1", 2) && !is_needed("a/2", 1));
    }
}
