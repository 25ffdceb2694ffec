//! Decides which backup a schedule creates, and which ones it purges. Pure.
//!
//! The operator calls [`plan`] for each `ImBackupSchedule`, and carries out the result. A *purge*
//! deletes a backup's files and its resource. A *cluster ID* identifies the data: a recreated or
//! restored ImCluster has a new one, so the retention counts each ID separately.
//!
//! Invariants:
//! * A schedule never purges its newest complete backup of a cluster ID in a store, nor the newest
//!   verified one, nor one that runs.
//! * A failed backup displaces no complete one.
//! * The name of a backup follows from its scheduled time, so no time gets two.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use carillon_crds::backup::{BackupPhase, ImBackupScheduleStatus, ImBackupSpec};
use carillon_crds::cluster::status::HIBERNATED;
use carillon_crds::schedule::{Schedule, ScheduleError};
use carillon_crds::{ImBackup, ImBackupSchedule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use super::status::{RETRYING, was_complete};
use super::{SCHEDULE_LABEL, has_ended, phase, point_in_time, stored_as};
use crate::conditions::{self, condition_state};

/// Number of the newest failed backups that stay, so that people can read their errors.
const FAILED_KEPT: usize = 3;

/// The state of a schedule's ImCluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    Missing,
    /// Its data does not change, and no node could copy or purge a backup.
    Hibernated,
    Running,
}

/// The changes that a schedule needs now.
pub struct SchedulePlan<'a> {
    pub create: Option<ImBackup>,
    pub purge: Vec<&'a ImBackup>,
    pub status: ImBackupScheduleStatus,
}

/// Plans a schedule. `backups` are those with its label.
pub fn plan<'a>(
    resource: &ImBackupSchedule,
    backups: &'a [ImBackup],
    cluster: ClusterState,
    now: Timestamp,
) -> SchedulePlan<'a> {
    let (spec, before) = (&resource.spec, resource.status.clone().unwrap_or_default());
    // Backups of another cluster or in another store are from an earlier spec, and stay.
    // A backup with `spec.purge` is being deleted already.
    let is_current = |backup: &&ImBackup| {
        !backup.spec.purge
            && (&backup.spec.cluster, &backup.spec.store) == (&spec.cluster, &spec.store)
    };
    let mut backups: Vec<&ImBackup> = backups.iter().filter(is_current).collect();
    backups.sort_by_key(|backup| Reverse((backup.creation_timestamp(), backup.name_any())));

    let schedule = Schedule::parse(&spec.schedule, spec.time_zone.as_deref());
    let is_active = !spec.suspend && cluster != ClusterState::Hibernated;
    let active = schedule.as_ref().ok().filter(|_| is_active);
    // A new schedule makes no backup for times before its creation.
    let handled = before
        .last_schedule_time
        .clone()
        .or(resource.creation_timestamp());
    // Only the latest missed time gets a backup, and only after all earlier backups have ended.
    let due = active
        .and_then(|schedule| schedule.last(now))
        .filter(|due| {
            handled.is_none_or(|handled| handled.0 < *due)
                && backups.iter().all(|backup| has_ended(backup))
        });

    let (is_ready, reason, message) = readiness(resource, &schedule, cluster, &backups);
    // Stalled says that a user must act. A missing cluster may just be applied later.
    let states = [
        condition_state("Ready", is_ready, reason, &message),
        condition_state(
            "Stalled",
            !is_ready && reason != "ClusterNotFound",
            reason,
            &message,
        ),
    ];

    let generation = resource.metadata.generation;
    let last_success = backups
        .iter()
        .filter_map(|backup| point_in_time(backup))
        .max();
    SchedulePlan {
        create: due.map(|due| backup(resource, due)),
        // A suspended, invalid or hibernating schedule purges nothing.
        purge: active
            .map(|_| expired(resource, &backups, now))
            .unwrap_or_default(),
        status: ImBackupScheduleStatus {
            observed_generation: generation,
            last_schedule_time: due.map(Time).or(before.last_schedule_time),
            next_schedule_time: active.and_then(|schedule| schedule.next(now)).map(Time),
            last_success_time: last_success.map(Time),
            conditions: conditions::with_times(states, generation, &Time(now), &before.conditions),
        },
    }
}

/// Returns whether a schedule is Ready, with the reason and the message. `backups` begins with the newest.
fn readiness(
    resource: &ImBackupSchedule,
    schedule: &Result<Schedule, ScheduleError>,
    cluster: ClusterState,
    backups: &[&ImBackup],
) -> (bool, &'static str, String) {
    let spec = &resource.spec;
    // A backup that is being retried counts, too: it fails only after an hour.
    let mut results = backups
        .iter()
        .filter_map(|backup| Some((*backup, ready(backup)?)));
    let last = results.find(|(one, ready)| has_ended(one) || ready.reason == RETRYING);
    let failed = last.filter(|(one, _)| phase(one) != BackupPhase::Succeeded);

    match (schedule, failed) {
        (Err(error), _) => (false, "InvalidSpec", format!("spec.{error}")),
        (Ok(_), _) if spec.suspend => (true, "Suspended", "spec.suspend is true".to_owned()),
        (Ok(_), _) if cluster == ClusterState::Hibernated => {
            let message = "the schedule continues when its cluster wakes";
            (true, HIBERNATED, message.to_owned())
        }
        (Ok(_), _) if cluster == ClusterState::Missing => {
            let message = format!(
                "the ImCluster {} does not exist in this namespace",
                spec.cluster
            );
            (false, "ClusterNotFound", message)
        }
        (Ok(_), Some((backup, ready))) => {
            let message = format!("ImBackup {}: {}", backup.name_any(), ready.message);
            (false, "BackupFailed", message)
        }
        (Ok(_), None) => (true, "Scheduled", "the next backup is scheduled".to_owned()),
    }
}

fn ready(backup: &ImBackup) -> Option<&Condition> {
    let mut conditions = backup.status.as_ref()?.conditions.iter();
    conditions.find(|condition| condition.type_ == "Ready")
}

/// Returns the backups that the retention does not keep. `backups` begins with the newest.
fn expired<'a>(
    resource: &ImBackupSchedule,
    backups: &[&'a ImBackup],
    now: Timestamp,
) -> Vec<&'a ImBackup> {
    let retention = &resource.spec.retention;
    let in_phase = |wanted| {
        backups
            .iter()
            .copied()
            .filter(move |backup| phase(backup) == wanted)
    };
    let is_recent = |backup: &ImBackup| {
        let age = point_in_time(backup).map(|at| now.duration_since(at).unsigned_abs());
        age.zip(retention.keep_within)
            .is_some_and(|(age, within)| age < std::time::Duration::from(within))
    };

    // Restored resources have new creation times, in any order.
    let mut complete: Vec<&ImBackup> = in_phase(BackupPhase::Succeeded).collect();
    complete.sort_by_key(|backup| Reverse(point_in_time(backup)));
    // A cluster that was recreated empty must not displace the backups of the lost one.
    let mut counts = BTreeMap::<_, u32>::new();
    let mut verified = BTreeSet::new();
    let complete = complete.into_iter().filter(|one| {
        let cluster_id = stored_as(one).map(|(id, _)| id);
        let count = counts.entry(cluster_id).or_default();
        *count += 1;
        let is_verified = one
            .status
            .iter()
            .any(|status| status.verified_time.is_some());
        // The newest comes first, so `insert` is true only for the newest verified one of an ID.
        let is_last_verified = is_verified && verified.insert(cluster_id);
        *count > retention.keep_last.max(1) && !is_last_verified
    });

    // A backup whose store has lost files may get them back. It stays until newer ones have replaced it.
    // `newer` counts the successful backups that were created after the current one.
    let mut newer = 0;
    let failed = backups.iter().copied().filter(move |backup| {
        newer += u32::from(phase(backup) == BackupPhase::Succeeded);
        let is_replaced = newer >= retention.keep_last.max(1);
        phase(backup) == BackupPhase::Failed && (is_replaced || !was_complete(backup))
    });
    let failed = failed.skip(FAILED_KEPT);
    complete
        .filter(|backup| !is_recent(backup))
        .chain(failed)
        .collect()
}

/// The backup has no owner: it describes files that outlive the schedule.
fn backup(resource: &ImBackupSchedule, due: Timestamp) -> ImBackup {
    let spec = ImBackupSpec {
        cluster: resource.spec.cluster.clone(),
        store: resource.spec.store.clone(),
        max_upload_rate: resource.spec.max_upload_rate.clone(),
        verify: resource.spec.verify,
        purge: false,
    };
    // A schedule has at most one time in a minute, so the name needs no seconds.
    let name = format!("{}-{}", resource.name_any(), due.strftime("%Y%m%d-%H%M"));
    let mut backup = ImBackup::new(&name, spec);
    backup
        .labels_mut()
        .insert(SCHEDULE_LABEL.to_owned(), resource.name_any());
    backup
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn night(day: u32) -> String {
        format!("2027-01-{day:02}T03:00:00Z")
    }

    fn nightly(change: Value) -> ImBackupSchedule {
        let mut spec = json!({"cluster": "chat", "store": "s3://b", "schedule": "0 3 * * *"});
        spec.as_object_mut()
            .expect("an object")
            .extend(change.as_object().cloned().expect("an object"));
        let metadata = json!({"name": "nightly", "creationTimestamp": "2027-01-01T12:00:00Z"});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("valid")
    }

    /// One backup for each night from January 2 on.
    fn backups(phases: &[&str]) -> Vec<ImBackup> {
        let backup = |(day, phase): (u32, &&str)| {
            let point_in_time = (*phase == "Succeeded").then(|| night(day));
            let ready = json!({"type": "Ready", "status": "", "reason": phase, "message": "", "lastTransitionTime": night(day)});
            json!({
                "metadata": {"name": day.to_string(), "creationTimestamp": night(day)},
                "spec": {"cluster": "chat", "store": "s3://b"},
                "status": {"phase": phase, "pointInTime": point_in_time, "conditions": [ready]},
            })
        };
        serde_json::from_value((2..).zip(phases).map(backup).collect()).expect("valid")
    }

    fn created(resource: &mut ImBackupSchedule, phases: &[&str], day: u32) -> Option<String> {
        let backups = backups(phases);
        let plan = plan(
            resource,
            &backups,
            ClusterState::Running,
            night(day).parse().expect("a time"),
        );
        resource.status = Some(plan.status);
        plan.create.map(|backup| backup.name_any())
    }

    fn purged(change: Value, phases: &[&str]) -> Vec<String> {
        let backups = backups(phases);
        let plan = plan(
            &nightly(change),
            &backups,
            ClusterState::Running,
            night(10).parse().expect("a time"),
        );
        plan.purge.iter().map(|backup| backup.name_any()).collect()
    }

    #[test]
    fn each_time_gets_one_backup_after_the_previous_one_has_ended() {
        let resource = &mut nightly(json!({}));
        assert_eq!(created(resource, &[], 1), None, "before its creation");
        assert_eq!(
            created(resource, &[], 2).as_deref(),
            Some("nightly-20270102-0300")
        );
        assert_eq!(created(resource, &[], 2), None);
        assert_eq!(created(resource, &["Running"], 3), None);
        assert_eq!(
            created(resource, &["Failed"], 5).as_deref(),
            Some("nightly-20270105-0300")
        );
        let ready = &resource.status.as_ref().expect("a status").conditions[0];
        assert_eq!((&*ready.status, &*ready.reason), ("False", "BackupFailed"));
        assert_eq!(
            created(&mut nightly(json!({"suspend": true})), &[], 2),
            None
        );
    }

    #[test]
    fn schedule_rests_while_its_cluster_hibernates() {
        let resource = &mut nightly(json!({"retention": {"keepLast": 1}}));
        let backups = backups(&["Succeeded"; 2]);
        let now = night(10).parse().expect("a time");
        let plan = plan(resource, &backups, ClusterState::Hibernated, now);
        assert!(plan.create.is_none() && plan.purge.is_empty());
        let ready = &plan.status.conditions[0];
        assert_eq!((&*ready.status, &*ready.reason), ("True", HIBERNATED));
        resource.status = Some(plan.status);
        assert!(created(resource, &[], 10).is_some());
    }

    #[test]
    fn recreated_cluster_displaces_no_backup_of_the_lost_one() {
        let mut backups = backups(&["Succeeded"; 4]);
        for (backup, id) in backups.iter_mut().zip(["lost", "lost", "new", "new"]) {
            backup.status.get_or_insert_default().backup = Some(format!("{id}/name"));
        }
        let resource = nightly(json!({"retention": {"keepLast": 1}}));
        let plan = plan(
            &resource,
            &backups,
            ClusterState::Running,
            night(10).parse().expect("a time"),
        );
        assert_eq!(plan.purge, [&backups[2], &backups[0]]);
    }

    #[test]
    fn retention_keeps_the_newest_verified_backup() {
        let mut backups = backups(&["Succeeded"; 4]);
        for backup in &mut backups[..2] {
            backup.status.get_or_insert_default().verified_time = Some(Time(Timestamp::UNIX_EPOCH));
        }
        let resource = nightly(json!({"retention": {"keepLast": 1}, "verify": true}));
        let now = night(10).parse().expect("a time");
        let plan = plan(&resource, &backups, ClusterState::Running, now);
        assert_eq!(plan.purge, [&backups[2], &backups[0]]);
        assert!(plan.create.is_some_and(|backup| backup.spec.verify));
    }

    #[test]
    fn retention_keeps_the_newest_data_when_resources_were_restored() {
        let mut backups = backups(&["Succeeded"; 2]);
        let now: Timestamp = night(10).parse().expect("a time");
        backups[0].metadata.creation_timestamp = Some(Time(now));
        let resource = nightly(json!({"retention": {"keepLast": 1}}));
        assert_eq!(
            plan(&resource, &backups, ClusterState::Running, now).purge,
            [&backups[0]]
        );
    }

    #[test]
    fn damaged_backups_stay_until_newer_ones_have_succeeded() {
        let resource = nightly(json!({"retention": {"keepLast": 1}}));
        for (newest, purged) in [("Failed", 0), ("Succeeded", 2)] {
            let mut backups = backups(&[&["Failed"; 5][..], &[newest]].concat());
            for backup in &mut backups[..5] {
                backup.status.get_or_insert_default().conditions[0].reason = "Damaged".to_owned();
            }
            let now = night(10).parse().expect("a time");
            assert_eq!(
                plan(&resource, &backups, ClusterState::Running, now)
                    .purge
                    .len(),
                purged
            );
        }
    }

    #[test]
    fn retention_counts_only_complete_backups() {
        let phases = [
            "Succeeded",
            "Succeeded",
            "Succeeded",
            "Failed",
            "Failed",
            "Failed",
            "Failed",
            "Running",
        ];
        assert_eq!(
            purged(json!({"retention": {"keepLast": 1}}), &phases),
            ["3", "2", "5"]
        );
        let week = json!({"retention": {"keepLast": 1, "keepWithin": "170h"}});
        assert_eq!(purged(week, &phases), ["2", "5"]);
        let moved = json!({"retention": {"keepLast": 1}, "store": "s3://other"});
        assert_eq!(purged(moved, &phases), [""; 0]);
    }
}
