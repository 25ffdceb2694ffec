//! Transfers leaderships away from a node that should not lead. The preferred leaders stay the same,
//! so the leaderships return afterwards (`preferred_leaders`).
//!
//! This file has the task for a node that is *unfit*, and the transfer that the tasks for full
//! disks and network partitions share. A clock is *skewed* if it differs too much from that of the
//! other nodes. A replica has *stopped at an entry* if it cannot apply a committed one. A replica
//! that *defers* elections campaigns only if the group stays without a leader.
//!
//! Has no state. Invariants: a leadership goes only to a node that can lead. A shard that no other
//! node can lead stays here.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_clock::{self as clock, grid};
use carillon_control::map::NodeState;
use carillon_core::ids::{NodeId, ShardId};
use carillon_peer::is_clock_skewed;
use carillon_proto::internal::StatusResponse;
use carillon_raft::Role;
use carillon_shard::Replica;

use crate::node::Node;

/// Timeout of one leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks whether this node should lead.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Node {
    /// Defers elections and transfers leaderships away while this node's clock is skewed or its data is
    /// damaged. Does the same for each replica that has stopped at an entry. Runs until the node stops.
    pub(super) async fn transfer_leaders_when_unfit(self: Arc<Self>) {
        while !self.stopping.load(Ordering::Acquire) {
            let damage = self.damage().map(|_| "damaged data");
            let reason = clock::is_skewed().then_some("skewed clock").or(damage);
            let mut unfit = self.replicas().all();
            // This also ends the deferral of replicas that are fit again.
            unfit.retain(|replica| {
                let is_unfit = reason.is_some() || replica.group().failed_entry().is_some();
                replica.group().defer_elections(is_unfit);
                is_unfit
            });

            // Skip targets whose state forbids leading, such as a draining node. The controller
            // would take the leaderships away from them again.
            let meta = self.cluster().meta();
            let may_lead = |status: &StatusResponse| {
                let node = status.node.as_ref().map(|node| NodeId(node.node_id));
                let state = node.and_then(|node| meta.node_state(node));
                state.is_some_and(NodeState::may_lead)
            };
            self.transfer_leaders_of(unfit, reason.unwrap_or("failed entry"), may_lead)
                .await;
            grid::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Transfers each leadership of this node to the node with the fewest among those that can lead
    /// and that `accepts` selects by their status. Leaderships without such a node stay.
    pub(super) async fn transfer_leaders_away(
        &self,
        reason: &str,
        accepts: impl Fn(&StatusResponse) -> bool,
    ) {
        self.transfer_leaders_of(self.replicas().all(), reason, accepts)
            .await;
    }

    /// Like [`Self::transfer_leaders_away`], for those of `replicas` that lead. `reason` is for the
    /// log.
    async fn transfer_leaders_of(
        &self,
        replicas: Vec<Arc<Replica>>,
        reason: &str,
        accepts: impl Fn(&StatusResponse) -> bool,
    ) {
        let me = self.config.node();
        // Each node is asked once. `None`: the node gets no leadership.
        let mut statuses: BTreeMap<NodeId, Option<StatusResponse>> = BTreeMap::new();
        // The leaderships that each node has got here. Its status is from before these.
        let mut transferred: BTreeMap<NodeId, u32> = BTreeMap::new();
        for replica in replicas {
            let (shard, group) = (replica.shard(), replica.group());
            let own = group.status();
            // `is_leader` also demands that the replica has applied all committed entries. A
            // stopped one may not have, although Raft still has it as the leader.
            let has_stopped = own.role == Role::Leader && group.failed_entry().is_some();
            if !replica.is_leader() && !has_stopped {
                continue;
            }

            let others = own.voters.iter().map(|voter| voter.node);
            let mut targets = Vec::new();
            for node in others.filter(|node| *node != me && self.cluster().is_up(*node)) {
                if let Entry::Vacant(new) = statuses.entry(node) {
                    let status = self.status_if_able_to_lead(node).await;
                    new.insert(status.filter(|status| accepts(status)));
                }
                let status = statuses[&node].as_ref();
                if let Some(status) = status.filter(|status| has_working_replica(status, shard)) {
                    let added = transferred.get(&node).copied().unwrap_or(0);
                    targets.push((leader_count(status) + added, node));
                }
            }

            // Try the node with the fewest leaderships first, and the next one after a failure.
            targets.sort_unstable();
            let shard = shard.0;
            for (_, node) in targets {
                match group.transfer_leader(node, TRANSFER_TIMEOUT).await {
                    Ok(()) => {
                        tracing::info!(shard, peer = node.0, reason, "transferred leadership");
                        *transferred.entry(node).or_default() += 1;
                        break;
                    }
                    Err(error) => {
                        tracing::info!(shard, %error, reason, "cannot transfer leadership");
                    }
                }
            }
        }
    }

    /// The status of another node; `None` if it does not answer, is stopping, its disk is nearly
    /// full, its data is damaged, or its clock is skewed: it would transfer leaderships again.
    pub(super) async fn status_if_able_to_lead(&self, node: NodeId) -> Option<StatusResponse> {
        let response = self.calls.status_of(node).await?;
        let status = response.node.as_ref()?;
        let is_unfit = response.damaged || is_clock_skewed(&response);
        (!status.stopping && !status.disk_pressure && !is_unfit).then_some(response)
    }
}

/// Whether a node has a replica of the shard that has not stopped at an entry.
pub(super) fn has_working_replica(status: &StatusResponse, shard: ShardId) -> bool {
    let mut replicas = status.replicas.iter();
    replicas.any(|replica| replica.shard_id == shard.0 && replica.failed_entry.is_none())
}

fn leader_count(status: &StatusResponse) -> u32 {
    status.node.as_ref().map_or(0, |node| node.leaders)
}
