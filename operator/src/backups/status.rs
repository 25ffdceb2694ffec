//! Derives the status of a backup, and the backups in the status of a cluster. Pure.
//!
//! The task that runs an `ImBackup` calls one function for each event, and writes the result. The
//! usual phases are Pending → Running → Succeeded. An error leads back to Pending, until there was
//! no progress for an hour. A backup that has succeeded still fails if its store loses files, and
//! succeeds again when they return.
//!
//! `last_progress_time` is the clock of that hour. It is set from the first attempt on.
//! `point_in_time` is set exactly while the backup can be restored.
//!
//! A *stall* is a time without progress. `spec.purge` cancels a backup and deletes its files, so
//! such a backup is never ready. `status.backup` is `CLUSTER_ID/NAME`, its place in the store.

use std::collections::BTreeMap;

use carillon_crds::backup::{BackupPhase, ImBackupStatus};
use carillon_crds::cluster::BackupsStatus;
use carillon_crds::cluster::status::HIBERNATED;
use carillon_crds::{ImBackup, ImCluster, quantity};
use carillon_proto::admin::Backup;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use super::{has_ended, point_in_time, stored_as};
use crate::build::hash;
use crate::cluster::grpc::BackupProgress;
use crate::conditions::{self, condition_state};
use crate::queue::key;

/// A backup fails with the first error after this time without progress.
const STALL_MAX: SignedDuration = SignedDuration::from_hours(1);
/// The reason of `Ready` after an error that may pass.
pub const RETRYING: &str = "Retrying";
/// The reasons of a backup that has failed after its success.
const LOST: &str = "Lost";
const DAMAGED: &str = "Damaged";
const RESTORE_FAILED: &str = "RestoreFailed";
const RUNNING: (&str, &str) = ("Running", "the nodes copy their data");
/// Maximum number of lost segments that a status names.
const LOST_SEGMENTS_MAX: usize = 20;
/// Number of characters of the UID in a name. Backups of the same second differ in them.
const UID_CHARACTERS: usize = 8;
/// Maximum number of characters of the namespace and the resource's name in a name. The other parts
/// have 41, and the nodes accept 200.
const RESOURCE_CHARACTERS_MAX: usize = 159;

/// The name of a backup in its store. It begins with the time, because backups are sorted by name.
/// Then it names the resource, so that people find it without Kubernetes.
pub fn name_in_store(backup: &ImBackup) -> String {
    let uid: String = backup
        .uid()
        .unwrap_or_default()
        .chars()
        .take(UID_CHARACTERS)
        .collect();
    let created = backup
        .creation_timestamp()
        .map(|time| time.0)
        .unwrap_or_default();
    let (namespace, name) = key(backup);
    let resource = format!("{namespace}-{name}").replace('.', "-");
    let (created, suffix) = (created.strftime("%Y-%m-%dT%H-%M-%SZ"), name_suffix(backup));
    format!("{created}-{resource:.RESOURCE_CHARACTERS_MAX$}-{uid}{suffix}")
}

/// The end of that name. It identifies the resource, also after a restore with another UID.
pub fn name_suffix(backup: &ImBackup) -> String {
    let (namespace, name) = key(backup);
    format!("-{}", hash(format!("{namespace}/{name}").as_bytes()))
}

/// Rounds a size up to a unit in which it has two to five digits.
fn size(bytes: u64) -> String {
    let shift = [40, 30, 20, 10]
        .into_iter()
        .find(|shift| bytes >> shift >= 10);
    quantity::text(bytes.next_multiple_of(1 << shift.unwrap_or(0)))
}

/// A time as Kubernetes stores it: in whole seconds.
fn time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

fn in_phase(
    backup: &ImBackup,
    phase: BackupPhase,
    (reason, message): (&str, &str),
    now: Timestamp,
) -> ImBackupStatus {
    let before = backup.status.clone().unwrap_or_default();
    let is_ready = phase == BackupPhase::Succeeded && !backup.spec.purge;
    let states = [
        condition_state("Ready", is_ready, reason, message),
        condition_state("Stalled", phase == BackupPhase::Failed, reason, message),
    ];
    let generation = backup.metadata.generation;
    ImBackupStatus {
        observed_generation: generation,
        phase,
        conditions: conditions::with_times(states, generation, &time(now), &before.conditions),
        ..before
    }
}

/// The status while another backup of the cluster runs. Before the first attempt, that time does not
/// count as a stall. Later it does, or two failing backups would restart each other's clock.
pub fn waiting(backup: &ImBackup, now: Timestamp) -> ImBackupStatus {
    let why = ("Waiting", "another backup of the cluster runs");
    retried(backup).unwrap_or_else(|| in_phase(backup, BackupPhase::Pending, why, now))
}

/// The status while the cluster hibernates. That time does not count as a stall.
pub fn hibernated(backup: &ImBackup, now: Timestamp) -> ImBackupStatus {
    let why = (HIBERNATED, "the backup continues when its cluster wakes");
    ImBackupStatus {
        last_progress_time: None,
        ..in_phase(backup, BackupPhase::Pending, why, now)
    }
}

/// The status of a backup that has had an attempt.
fn retried(backup: &ImBackup) -> Option<ImBackupStatus> {
    let status = backup.status.clone();
    status.filter(|status| status.last_progress_time.is_some())
}

/// The status before an attempt. The error of the last one stays until there is progress.
pub fn started(backup: &ImBackup, now: Timestamp) -> ImBackupStatus {
    retried(backup).unwrap_or_else(|| ImBackupStatus {
        last_progress_time: Some(time(now)),
        ..in_phase(backup, BackupPhase::Running, RUNNING, now)
    })
}

/// The status during an attempt. Only what no earlier attempt has reached counts as progress.
pub fn running(backup: &ImBackup, progress: BackupProgress, now: Timestamp) -> ImBackupStatus {
    // The attempt has reported nothing yet, so the error of the last one stays visible.
    if let Some(before) = backup
        .status
        .as_ref()
        .filter(|_| progress == BackupProgress::default())
    {
        return before.clone();
    }
    let mut status = in_phase(backup, BackupPhase::Running, RUNNING, now);
    let bytes = status
        .size
        .as_deref()
        .and_then(quantity::bytes)
        .unwrap_or_default();
    // The stored size is rounded up, so a repeated attempt cannot exceed it with the same bytes.
    if progress.percent > status.percent || progress.bytes > bytes {
        status.percent = status.percent.max(progress.percent);
        status.size = Some(size(bytes.max(progress.bytes)));
        status.last_progress_time = Some(time(now));
    }
    status
}

pub fn verifying(backup: &ImBackup, now: Timestamp) -> ImBackupStatus {
    let why = ("Verifying", "a node reads all files of the backup");
    in_phase(backup, BackupPhase::Running, why, now)
}

/// The time of the last verification. The store reports 0 if there was none.
fn verified_time(stored: &Backup) -> Option<Time> {
    let at = Timestamp::from_millisecond(stored.verified_at_ms).ok();
    at.filter(|_| stored.verified_at_ms > 0).map(time)
}

pub fn succeeded(backup: &ImBackup, done: &Backup, now: Timestamp) -> ImBackupStatus {
    let (reason, mut message) = match done.lost_segments.len() {
        0 => ("Succeeded", "the backup is complete".to_owned()),
        lost => (
            "SegmentsLost",
            format!("the backup lacks the messages of {lost} lost segments of the cold tier"),
        ),
    };
    if done.omits_uploads {
        message.push_str("; it does not have the uploaded files");
    }
    let why = (reason, message.as_str());
    let lost_segments = done.lost_segments.iter().take(LOST_SEGMENTS_MAX);
    ImBackupStatus {
        verified_time: verified_time(done),
        lost_segments: lost_segments.cloned().collect(),
        omits_uploads: done.omits_uploads,
        percent: 100,
        last_progress_time: Some(time(now)),
        size: Some(size(done.bytes)),
        new_size: Some(size(done.new_bytes)),
        point_in_time: Timestamp::from_millisecond(done.taken_at_ms).ok().map(time),
        ..in_phase(backup, BackupPhase::Succeeded, why, now)
    }
}

/// Whether a backup has failed only after its success, because of its store.
pub fn was_complete(backup: &ImBackup) -> bool {
    let mut conditions = backup.status.iter().flat_map(|status| &status.conditions);
    let reasons = [LOST, DAMAGED, RESTORE_FAILED];
    !backup.spec.purge && conditions.any(|condition| reasons.contains(&&*condition.reason))
}

/// The status of a backup that has succeeded, and cannot be restored now.
fn unusable(backup: &ImBackup, why: (&str, &str), now: Timestamp) -> ImBackupStatus {
    ImBackupStatus {
        point_in_time: None,
        verified_time: None,
        ..in_phase(backup, BackupPhase::Failed, why, now)
    }
}

/// The status of a backup that has succeeded, if one of these clusters reports that it is damaged.
/// The store may not tell: the keys of a restore may only read, or no node runs that could ask it.
pub fn after_restore(
    backup: &ImBackup,
    clusters: &[ImCluster],
    now: Timestamp,
) -> Option<ImBackupStatus> {
    // A backup that has failed already has no point in time. It keeps its reason and its time.
    point_in_time(backup)?;
    // This is the text of the node's verifier. It reaches a condition as the error of a Pod.
    let finding = format!("backup {} cannot be restored", stored_as(backup)?.1);
    let finder = clusters.iter().find(|cluster| {
        let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
        conditions.any(|condition| condition.message.contains(&finding))
    })?;
    let message = format!(
        "the restore of the ImCluster {} has found files of this backup missing or damaged",
        finder.name_any()
    );
    Some(unusable(backup, (RESTORE_FAILED, &message), now))
}

/// Whether a restore has found damage, and no verification has succeeded since.
fn awaits_verification(status: &ImBackupStatus, stored: &Backup) -> bool {
    status.conditions.iter().any(|condition| {
        let found_ms = condition.last_transition_time.0.as_millisecond();
        condition.reason == RESTORE_FAILED && stored.verified_at_ms <= found_ms
    })
}

/// The status of a backup that has succeeded, given the complete backups in its store now.
/// The keys of `in_store` have the form of `status.backup`.
pub fn refreshed(
    backup: &ImBackup,
    in_store: &BTreeMap<String, Backup>,
    now: Timestamp,
) -> ImBackupStatus {
    let before = backup.status.clone().unwrap_or_default();
    let stored = before.backup.as_ref().and_then(|name| in_store.get(name));
    let why = match stored {
        None => (LOST, "the store no longer has this backup"),
        Some(stored) if stored.damaged => (DAMAGED, "files of this backup are missing or damaged"),
        Some(stored) if awaits_verification(&before, stored) => return before,
        // The store has the backup intact again.
        Some(stored) if was_complete(backup) => return succeeded(backup, stored, now),
        Some(stored) => {
            return ImBackupStatus {
                verified_time: verified_time(stored),
                ..before
            };
        }
    };
    unusable(backup, why, now)
}

/// The status after a failed attempt. `is_final` means that another one cannot succeed.
pub fn after_error(
    backup: &ImBackup,
    error: &str,
    is_final: bool,
    now: Timestamp,
) -> ImBackupStatus {
    let progress = backup
        .status
        .as_ref()
        .and_then(|status| status.last_progress_time.as_ref());
    let progress = progress.map_or(now, |time| time.0);
    let (phase, reason) = if backup.spec.purge {
        // A failed purge keeps a final phase. An unfinished backup no longer runs, so it is
        // Pending.
        let phase = has_ended(backup).then(|| super::phase(backup));
        (phase.unwrap_or_default(), "PurgeFailed")
    } else if is_final || now.duration_since(progress) > STALL_MAX {
        (BackupPhase::Failed, "Failed")
    } else {
        (BackupPhase::Pending, RETRYING)
    };
    ImBackupStatus {
        last_progress_time: Some(time(progress)),
        ..in_phase(backup, phase, (reason, error), now)
    }
}

/// What the backups of the cluster with this ID, and its log archive, can restore.
pub fn summary(
    cluster_id: &str,
    backups: &[ImBackup],
    archived_since: Option<Timestamp>,
) -> Option<BackupsStatus> {
    // An earlier cluster may have had the same name.
    let is_its = |one: &&ImBackup| stored_as(one).is_some_and(|(id, _)| id == cluster_id);
    let complete = backups.iter().filter(is_its);
    let complete = complete.filter_map(|backup| Some((point_in_time(backup)?, backup.name_any())));
    let times = complete.clone().map(|(at, _)| at);
    let (last_success_time, last_success) = complete.max().unzip();
    Some(BackupsStatus {
        recoverable_since: time(times.chain(archived_since).min()?),
        last_success,
        last_success_time: last_success_time.map(time),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn name_in_store_has_the_name_of_the_resource() {
        let of = |name: &str| {
            let metadata = json!({
                "namespace": "prod", "name": name,
                "uid": "0123abcd-x", "creationTimestamp": "2027-01-05T03:00:00Z",
            });
            let spec = json!({"cluster": "chat", "store": "s3://b"});
            let backup = json!({"metadata": metadata, "spec": spec});
            name_in_store(&serde_json::from_value(backup).expect("valid"))
        };
        assert!(of("before-0.4").starts_with("2027-01-05T03-00-00Z-prod-before-0-4-0123abcd-"));
        assert_eq!(of(&"b".repeat(253)).len(), 200);
    }

    #[test]
    fn backup_fails_after_an_hour_without_progress() {
        let backup = json!({
            "metadata": {"name": "b", "uid": "0123abcd-x", "creationTimestamp": "2027-01-05T03:00:00Z"},
            "spec": {"cluster": "chat", "store": "s3://b"},
        });
        let mut backup: ImBackup = serde_json::from_value(backup).expect("valid");
        let at = |time: &str| format!("2027-01-05T{time}:00Z").parse().expect("a time");
        let phase =
            |backup: &_, is_final, time| after_error(backup, "down", is_final, at(time)).phase;
        assert_eq!(phase(&backup, false, "03:59"), BackupPhase::Pending);
        assert_eq!(phase(&backup, true, "03:01"), BackupPhase::Failed);
        let progress = BackupProgress {
            percent: 40,
            bytes: 1,
        };
        backup.status = Some(running(&backup, progress, at("03:50")));
        // The next attempt gets only as far.
        backup.status = Some(running(&backup, progress, at("04:40")));
        assert_eq!(phase(&backup, false, "04:45"), BackupPhase::Pending);
        backup.status = Some(waiting(&backup, at("04:50")));
        backup.status = Some(started(&backup, at("04:51")));
        assert_eq!(phase(&backup, false, "04:55"), BackupPhase::Failed);
    }

    #[test]
    fn status_shows_what_a_backup_lacks_and_follows_its_store() {
        let backup = json!({
            "metadata": {"name": "b"},
            "spec": {"cluster": "chat", "store": "s3://b"},
            "status": {"backup": "a/1"},
        });
        let mut backup: ImBackup = serde_json::from_value(backup).expect("valid");
        let stored = |verified_at_ms| Backup {
            lost_segments: vec!["segment".to_owned()],
            omits_uploads: true,
            verified_at_ms,
            ..Backup::default()
        };
        let now = Timestamp::UNIX_EPOCH;
        let status = succeeded(&backup, &stored(0), now);
        assert_eq!(status.conditions[0].reason, "SegmentsLost");
        assert!(status.conditions[0].message.contains("uploaded files"));
        assert_eq!(status.lost_segments, ["segment"]);
        backup.status = Some(status.clone());
        let store = |verified_at_ms| BTreeMap::from([("a/1".to_owned(), stored(verified_at_ms))]);
        assert_eq!(refreshed(&backup, &store(0), now), status);
        let lost = refreshed(&backup, &BTreeMap::new(), now);
        assert_eq!(
            (lost.phase, &lost.point_in_time),
            (BackupPhase::Failed, &None)
        );
        backup.status = Some(lost);
        assert_eq!(
            refreshed(&backup, &store(0), now),
            status,
            "it has returned"
        );
        backup.status = Some(refreshed(&backup, &store(1_000), now));
        let mut damaged = store(0);
        damaged
            .values_mut()
            .for_each(|backup| backup.damaged = true);
        assert_eq!(refreshed(&backup, &damaged, now).phase, BackupPhase::Failed);
    }

    #[test]
    fn backup_fails_when_a_restore_finds_damage_that_the_store_does_not_know() {
        let backup = json!({
            "metadata": {"name": "b"},
            "spec": {"cluster": "chat", "store": "s3://b"},
            "status": {"backup": "a/1"},
        });
        let mut backup: ImBackup = serde_json::from_value(backup).expect("valid");
        let at = |second| Timestamp::from_second(second).expect("a time");
        backup.status = Some(succeeded(&backup, &Backup::default(), at(1)));
        let restoring = |name: &str| -> [ImCluster; 1] {
            let ready = json!({
                "type": "Ready", "status": "False", "reason": "PodNotStarting",
                "message": format!("chat-0: backup {name} cannot be restored, because 1 of its files"),
                "lastTransitionTime": "2027-01-01T00:00:00Z",
            });
            let cluster = json!({
                "metadata": {"name": "chat"},
                "spec": {"version": "0.3.0", "storage": {"size": "1Gi"}},
                "status": {"conditions": [ready]},
            });
            [serde_json::from_value(cluster).expect("valid")]
        };
        assert_eq!(after_restore(&backup, &restoring("2"), at(10)), None);
        backup.status = after_restore(&backup, &restoring("1"), at(10));
        let phase = |verified_at_ms| {
            let stored = Backup {
                verified_at_ms,
                ..Backup::default()
            };
            let store = BTreeMap::from([("a/1".to_owned(), stored)]);
            refreshed(&backup, &store, at(30)).phase
        };
        assert_eq!(phase(5_000), BackupPhase::Failed);
        assert_eq!(phase(20_000), BackupPhase::Succeeded);
    }

    #[test]
    fn sizes_are_rounded_up() {
        assert_eq!(
            [900, 1_500_000, 12_300_000_000].map(size),
            ["900", "1465Ki", "12Gi"]
        );
    }
}
