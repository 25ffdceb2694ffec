//! Tells the user what to do when the cluster has lost too many volumes to heal itself. The
//! operator never recovers or restores a cluster on its own: both can lose messages.
//!
//! The plan calls [`report`] while the cluster is unreachable, or its meta group has no leader. A
//! *member* is a Pod with its volumes. A *blocker* is a reason that the status shows to the user. A
//! *recovery* continues from the surviving replicas without a quorum; a *restore* starts from a
//! backup.
//!
//! Invariant: only facts about volumes lead to such advice. Silence proves no loss, because the
//! network may be its cause.

use crate::desired::DesiredState;
use crate::members::{Member, Members};
use crate::observed::ObservedState;
use crate::steps::{BlockerKind, Plan};

const RESTORE: &str = "restore a backup with 'kubectl carillon restore'";

fn recovery_advice(desired: &DesiredState) -> String {
    let name = &desired.cluster;
    format!(
        "recover the cluster from the others with 'kubectl carillon admin {name} recover-cluster'"
    )
}

/// Reports a loss that the marks of the claims or the errors of the nodes show.
/// A Pod has `lacks_data` if its node has exited because its volume is empty.
pub fn report(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    // A claim's mark names the node whose data it has. The claims of a new cluster get their marks shortly
    // after it has its ID, so a bootstrap member counts without one. So does a ready member: it may
    // have joined while the operator could not reach the cluster.
    let may_have_data = |member: &&Member<'_>| {
        (member.has_data() || member.ready() || member.pod.is_some_and(|pod| pod.bootstraps))
            && !member.pod.is_some_and(|pod| pod.lacks_data)
    };
    let survivors = members.all.iter().filter(may_have_data).count();
    // Use the replicas that the cluster last reported: the spec's factor may not be in effect yet.
    let replicas = desired.placement.last_replicas.unwrap_or(1);

    if let Some(other) = &observed.other_cluster {
        let reason = format!(
            "the members have the data of another cluster, {other}. Give them their own volumes \
             back, or {RESTORE}"
        );
        plan.blocker(BlockerKind::DataLost, None, reason);
    } else if survivors == 0 {
        let reason = format!(
            "each volume is empty, or its claim is not marked with the cluster's data. Unless one \
             was restored or has lost its labels, the data is gone: {RESTORE}"
        );
        plan.blocker(BlockerKind::DataLost, None, reason);
    } else if 2 * survivors <= replicas as usize {
        // Even if each survivor has a replica of a shard, they are no majority of its replicas.
        let reason = format!(
            "most members have lost their volumes. If you cannot get them back, {}, or {RESTORE}",
            recovery_advice(desired)
        );
        plan.blocker(BlockerKind::QuorumLost, None, reason);
    }
}
