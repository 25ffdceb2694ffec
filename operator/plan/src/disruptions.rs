//! Decides which members may be unavailable together (decision 0148). Restarts and evictions use the
//! same rule. A member may join others that are unavailable if:
//!
//! * they are at most `spec.updateStrategy.maxUnavailable` with it,
//! * all are in one zone, so that the cluster is no worse off than after the loss of that zone,
//! * no shard has a replica on two of them, and
//! * the remaining members can hold all client streams.
//!
//! A *member* is a Pod with its volumes. It is *unavailable* while it is not ready, catches up, or is
//! being drained for a restart.

use std::collections::BTreeSet;

use crate::desired::DesiredState;
use crate::members::{Member, Members};
use crate::observed::{ClusterObservation, MemberName, ObservedState};

/// The remaining members may be this full, in percent. The rest is for the devices that are between two
/// nodes, and so are in no count.
const STREAMS_PERCENT_MAX: u64 = 90;

/// The rule for one observation.
pub struct Disruptions<'a> {
    observed: &'a ObservedState,
    cluster: &'a ClusterObservation,
    members: &'a Members<'a>,
    /// Maximum number of unavailable members; at least 1.
    pub limit: usize,
}

impl<'a> Disruptions<'a> {
    pub fn of(
        desired: &DesiredState,
        observed: &'a ObservedState,
        cluster: &'a ClusterObservation,
        members: &'a Members<'a>,
    ) -> Disruptions<'a> {
        // With one replica per shard, each further member is a further outage.
        let limit = match desired.replicas_needed(observed) {
            1 => 1,
            _ => desired.update_strategy.unavailable_max.max(1) as usize,
        };
        Disruptions {
            observed,
            cluster,
            members,
            limit,
        }
    }

    /// Returns why no member may stop now.
    pub fn outage(&self) -> Option<String> {
        if self.cluster.leaderless > 0 {
            return Some(format!("{} shards have no leader", self.cluster.leaderless));
        }
        // Nodes without a member count, too. Their shards may have lost one replica already.
        let mut nodes = self.cluster.nodes.iter();
        let stray = nodes.find(|node| {
            node.replicas > 0 && !(node.up && node.caught_up) && !self.members.has_node(node.id)
        })?;
        Some(format!(
            "the replicas of node {} are unavailable",
            stray.id.0
        ))
    }

    /// Returns why the member must not be unavailable together with `group`, which may include it.
    pub fn conflict(&self, member: &Member<'_>, group: &[&Member<'_>]) -> Option<String> {
        let others = || group.iter().filter(|other| other.name != member.name);
        let first = others().next()?;
        if others().count() >= self.limit {
            return Some(unavailability(first));
        }

        let zone = member.zone(self.observed);
        for other in others() {
            if zone.is_none() || other.zone(self.observed) != zone {
                return Some(format!("{}, in another zone", unavailability(other)));
            }
            let nodes = member.node.zip(other.node);
            if nodes.is_some_and(|(one, two)| !one.shards.is_disjoint(&two.shards)) {
                return Some(format!("{}, and shares a shard", unavailability(other)));
            }
        }

        let (mut streams, mut streams_max) = (0, 0);
        for one in &self.members.all {
            let Some(node) = one.node else { continue };
            streams += u64::from(node.sessions);
            if one.name != member.name && others().all(|other| other.name != one.name) {
                streams_max += u64::from(node.sessions_max);
            }
        }
        (streams * 100 > streams_max * STREAMS_PERCENT_MAX)
            .then(|| "the other members cannot hold the clients of one more member".to_owned())
    }
}

/// Says why a member counts as unavailable.
fn unavailability(member: &Member<'_>) -> String {
    let name = &member.name;
    match member.pod.and_then(|pod| pod.trouble.as_ref()) {
        Some(trouble) => format!("{name}: its Pod cannot start: {trouble}"),
        None if !member.is_serving() => format!("{name} is not ready"),
        None if member.is_draining() => format!("{name} is being drained for a restart"),
        None => format!("{name} must be ready for spec.updateStrategy.minReadyDuration"),
    }
}

/// Returns the members that may all be evicted at once: the unavailable ones, and those that may join
/// them. `None` means any single member: none is unavailable, or the cluster does not tell.
pub fn evictable(desired: &DesiredState, observed: &ObservedState) -> Option<BTreeSet<MemberName>> {
    let cluster = observed.cluster.as_ref().ok()?;
    let members = Members::of(desired, observed);
    let rule = Disruptions::of(desired, observed, cluster, &members);
    // A restart waits for a move, so that it need not begin again. But moves can take hours, and the
    // drain of a machine must not.
    let only_receives = |one: &Member<'_>| {
        one.ready() && !one.is_draining() && one.node.is_some_and(|node| node.is_receiving)
    };
    let (mut group, available): (Vec<_>, Vec<_>) = members
        .all
        .iter()
        .partition(|one| one.is_unavailable() && !only_receives(one));

    // An unavailable member may still have the last good replica of a shard.
    let breaks_rule = |member: &&Member<'_>| rule.conflict(member, &group).is_some();
    if rule.outage().is_some() || group.iter().any(breaks_rule) {
        return Some(BTreeSet::new());
    }
    // Members on the same Kubernetes node come first, because its drain evicts them next.
    let host = group.first()?.host();
    let (near, far): (Vec<_>, Vec<_>) = available.into_iter().partition(|one| one.host() == host);
    for member in near.into_iter().chain(far) {
        if rule.conflict(member, &group).is_none() {
            group.push(member);
        }
    }
    Some(group.iter().map(|member| member.name.clone()).collect())
}
