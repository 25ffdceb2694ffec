//! Reports a spec that contradicts the data on the volumes. The nodes find that, each
//! for its own configuration. So only members that run the spec count.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. An
//! outdated Pod has an earlier configuration, so its mismatch says nothing about the spec.
//!
//! For example, the spec names a store that lacks the cluster's data. The first restarted node
//! reports that, and the planner stops the rollout with the text of [`contradiction`].
//!
//! Invariants:
//! * No further member restarts for such a spec. Repairs continue, and so does a corrected spec.
//! * If the data does not come from the spec's `restore`, the cluster does not get the spec's role.

use crate::desired::DesiredState;
use crate::members::{Member, Members};
use crate::observed::{Mismatch, ObservedState};

/// The most important mismatch of the members that run the spec.
pub fn of_spec<'a>(
    desired: &DesiredState,
    observed: &'a ObservedState,
    members: &Members<'_>,
) -> Option<&'a Mismatch> {
    let cluster = observed.cluster.as_ref().ok()?;
    // While a restore in place has not begun, the spec describes the cluster that will replace this
    // one. So no member counts, whatever its Pod runs.
    let runs_spec = |member: &&Member<'_>| {
        member.pod.is_some() && !member.outdated(desired) && !observed.awaits_restore
    };
    let members = members.all.iter().filter(runs_spec);
    let nodes = members.filter_map(|member| member.node);
    nodes
        .filter_map(|node| cluster.mismatches.get(&node.id))
        .max()
}

/// Returns how the spec contradicts the data, and what to correct.
pub fn contradiction(
    desired: &DesiredState,
    observed: &ObservedState,
    members: &Members<'_>,
) -> Option<String> {
    let id = &observed.cluster.as_ref().ok()?.id;
    match of_spec(desired, observed, members)? {
        // The node does not use its new store yet. That is usual during a rollout.
        Mismatch::Pending(_) => None,
        Mismatch::Store(reason) => Some(format!("the spec does not fit the data: {reason}")),
        Mismatch::Origin(reason) => Some(format!(
            "spec.restore does not fit the data: {reason}. To keep this data, remove or correct \
             spec.restore. To replace it with the backup, set spec.restore.replacesCluster to {id}. \
             For a new standby, delete the ImCluster and its volume claims"
        )),
    }
}
