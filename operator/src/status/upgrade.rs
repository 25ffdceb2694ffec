//! Whether an upgrade can still be rolled back, and until when. Pure.
//!
//! The *cluster version* selects the formats that all nodes use. An upgrade is *pending* while a
//! node supports a newer one than the cluster has. *Finalizing* raises the cluster version, and the
//! old release cannot start afterwards.

use carillon_crds::ImClusterStatus;
use carillon_crds::cluster::UpgradeStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::cluster::ClusterReport;

/// The cluster derives the time from two clocks, so it varies a little. Within this bound the status
/// keeps its time, because each change is a write.
const JITTER_S: u64 = 5;

/// Returns `status.upgrade` for a cluster that has answered.
pub(super) fn of(report: &ClusterReport, before: &ImClusterStatus) -> UpgradeStatus {
    let version = report.cluster_version;
    let last = before.upgrade.as_ref();
    // After a finalization, the earlier status is about another upgrade.
    let last = last.filter(|_| before.cluster_version == Some(version));
    // `has_newer_node` is `None` while a node is unreachable. That may be the only node of the new
    // release, so the last result stays.
    let was_pending = last.is_some_and(|last| !last.finalized);
    if !report.has_newer_node.unwrap_or(was_pending) {
        return UpgradeStatus {
            finalized: true,
            finalize_time: None,
            message: format!(
                "no upgrade is pending; a rollback to a release without cluster version {version} \
                 is not possible"
            ),
        };
    }

    let finalize_time = report.finalize_time.map(|new| {
        let old = last.and_then(|last| last.finalize_time.clone());
        old.filter(|old| old.0.as_second().abs_diff(new.as_second()) <= JITTER_S)
            .unwrap_or(Time(new))
    });

    let until = match (
        &finalize_time,
        report.cluster.settings.finalize_upgrade_after_s,
    ) {
        (Some(time), _) => format!("until the cluster finalizes the upgrade at {}", time.0),
        // A delay of 0 turns the automatic finalization off.
        (None, 0) => "until you finalize the upgrade".to_owned(),
        (None, _) => "until all nodes have run the new release for \
                      spec.updateStrategy.finalizeAfter"
            .to_owned(),
    };
    UpgradeStatus {
        finalized: false,
        finalize_time,
        message: format!("a rollback is possible {until}"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use carillon_proto::admin as proto;

    use super::*;
    use crate::cluster::MemberAddresses;
    use crate::cluster::report::{Answers, parse};

    const AT_MS: i64 = 1_800_000_000_000;

    /// Updates the status. `nodes` has the newest cluster version of each node; 0 if it is down.
    fn observe(
        status: &mut ImClusterStatus,
        cluster_version: u32,
        nodes: [u32; 2],
        finalize_upgrade_at_ms: i64,
    ) -> UpgradeStatus {
        let node = |cluster_version_max| proto::NodeStatus {
            up: cluster_version_max > 0,
            cluster_version_max,
            ..Default::default()
        };
        let answers = Answers {
            cluster: proto::GetClusterResponse {
                cluster_version,
                finalize_upgrade_at_ms,
                ..Default::default()
            },
            nodes: nodes.map(node).into(),
            shards: Vec::new(),
            settings: proto::ClusterSettings::default(),
            moves: 0,
            drains: BTreeMap::new(),
        };
        let addresses = MemberAddresses {
            cluster: "chat",
            namespace: "prod",
        };
        let upgrade = of(&parse(&addresses, &answers), status);
        status.cluster_version = Some(cluster_version);
        status.upgrade = Some(upgrade.clone());
        upgrade
    }

    #[test]
    fn rollback_is_possible_from_the_first_new_node_until_the_version_rises() {
        let mut status = ImClusterStatus::default();
        for (version, nodes, finalized) in [
            (1, [1, 1], true),
            (1, [0, 1], true),
            (1, [2, 1], false),
            (1, [0, 1], false),
            (1, [1, 1], true),
            (1, [2, 2], false),
            (2, [2, 0], true),
        ] {
            let upgrade = observe(&mut status, version, nodes, 0);
            assert_eq!(upgrade.finalized, finalized, "{version} {nodes:?}");
        }
    }

    #[test]
    fn time_changes_only_when_the_cluster_changes_it() {
        let mut status = ImClusterStatus::default();
        let mut due = |at_ms| observe(&mut status, 1, [2, 2], at_ms);
        let first = due(AT_MS);
        assert!(first.message.ends_with("2027-01-15T08:00:00Z"), "{first:?}");
        assert_eq!(due(AT_MS - 20), first);
        assert!(due(AT_MS + 60_000).finalize_time > first.finalize_time);
        let manual = due(0);
        assert_eq!(manual.finalize_time, None);
        assert!(manual.message.contains("until you finalize"), "{manual:?}");
    }
}
