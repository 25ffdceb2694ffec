//! The role of a cluster, and the progress of a standby, in the status. Pure.
//!
//! A *standby* is a cluster that replicates another one, its source, and accepts no writes. Its
//! *lag* is the age of the newest data that it has. The status renews the lag only once a minute,
//! because each write of the status triggers another reconciliation.

use carillon_crds::ImClusterStatus;
use carillon_crds::cluster::{RoleStatus, StandbyStatus};
use carillon_operator_plan::ClusterRole;
use carillon_proto::twin;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::cluster::ClusterReport;

/// Seconds for which the progress of a standby stays in the status. A longer time saves writes
/// of the status, and shows an older lag.
const PROGRESS_AGE_S_MAX: i64 = 60;

/// Returns the role and the progress of a standby. Both stay while the cluster does not answer,
/// except for an old lag.
/// That is removed after [`PROGRESS_AGE_S_MAX`], because the real lag may have grown since.
pub fn for_status(
    report: Option<&ClusterReport>,
    before: &ImClusterStatus,
    now: &Time,
) -> (Option<RoleStatus>, Option<StandbyStatus>) {
    let Some(report) = report else {
        let standby = before.standby.clone().map(|known| StandbyStatus {
            lag_seconds: known.lag_seconds.filter(|_| is_recent(&known, now)),
            ..known
        });
        return (before.role, standby);
    };
    let role = twin!(report.cluster.role, ClusterRole => RoleStatus {
        Primary, Standby, Promoting, Demoting, Demoted, Replaced, Resuming,
    });
    let source = report.source.as_ref();
    let standby = source.map(|(id, through)| progress(id, *through, before.standby.as_ref(), now));
    (Some(role), standby)
}

fn is_recent(known: &StandbyStatus, now: &Time) -> bool {
    now.0.as_second() - known.observed_time.0.as_second() < PROGRESS_AGE_S_MAX
}

/// Returns the progress of `before` while that is recent, and else a new one. `through` is the time
/// through which the standby has replicated; `None` while it loads its base backup.
fn progress(
    source: &str,
    through: Option<Timestamp>,
    before: Option<&StandbyStatus>,
    now: &Time,
) -> StandbyStatus {
    let age_s = |at: Timestamp| now.0.as_second() - at.as_second();
    // The end of the loading shows at once.
    let recent = before.filter(|before| {
        before.replicated_through.is_some() == through.is_some() && is_recent(before, now)
    });
    recent.cloned().unwrap_or_else(|| StandbyStatus {
        source_cluster_id: source.to_owned(),
        replicated_through: through.map(Time),
        lag_seconds: through.map(|through| age_s(through).max(0)),
        observed_time: now.clone(),
    })
}

/// The reason and the message of the conditions of a cluster that accepts no writes.
pub fn read_only(role: &ClusterRole) -> Option<(&'static str, &'static str)> {
    match role {
        ClusterRole::Primary => None,
        ClusterRole::Standby { .. } | ClusterRole::Promoting => Some((
            "Standby",
            "the cluster replicates another one, and accepts no writes until it is promoted",
        )),
        ClusterRole::Demoting | ClusterRole::Demoted | ClusterRole::Resuming => Some((
            "Demoted",
            "the cluster accepts no writes, so that a standby can take over",
        )),
        ClusterRole::Replaced { .. } => Some((
            "Replaced",
            "a standby has taken over, so this cluster accepts no writes again",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_changes_once_a_minute_and_after_loading() {
        let at = |second| Timestamp::from_second(second).expect("a valid time");
        let loading = progress("one", None, None, &Time(at(100)));
        let first = progress("one", Some(at(95)), Some(&loading), &Time(at(101)));
        assert_eq!(first.lag_seconds, Some(6));
        let later = |now| progress("one", Some(at(now - 3)), Some(&first), &Time(at(now)));
        assert_eq!(later(160), first);
        assert_eq!(later(161).lag_seconds, Some(3));
    }

    #[test]
    fn standby_that_does_not_answer_loses_its_lag() {
        let at = |second| Timestamp::from_second(second).expect("a valid time");
        let before = ImClusterStatus {
            standby: Some(progress("one", Some(at(95)), None, &Time(at(100)))),
            ..ImClusterStatus::default()
        };
        let lag_s = |now| for_status(None, &before, &Time(at(now))).1?.lag_seconds;
        assert_eq!([lag_s(159), lag_s(160)], [Some(5), None]);
    }
}
