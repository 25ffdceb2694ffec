//! Transfers leaderships away while this node cannot reach a node that others reach, for example
//! because the network between two zones failed. Raft needs only a majority and elects no other
//! leader, but clients of the unreachable node could not use these shards.
//!
//! Invariant: a leadership goes only to a node that reaches all nodes that this one reaches, and
//! more. So it does not come back while the failure lasts. The preferred leaders stay the same, and
//! get their shards back afterwards (`preferred_leaders`).
//!
//! For example, the link between nodes 1 and 2 fails, and node 3 reaches both. Nodes 1 and 2 then
//! pass their leaderships to node 3. If node 2 is down instead, no node reaches more than the
//! others, and nothing moves.
//!
//! Owner of the state: [`WiderReach`], which knows since when others have reached more nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use carillon_clock::grid;
use carillon_core::ids::NodeId;
use carillon_proto::internal::StatusResponse;
use futures_util::future::join_all;

use crate::node::Node;

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long another node must have reached more nodes. When a node stops, restarts or loses its
/// network, the others notice it within this time of each other.
const WIDER_REACH_MIN: Duration = Duration::from_secs(4);

/// Since when other nodes have reached all nodes that this one reaches, and more. Each node counts
/// itself as reached, so the sets of two nodes are comparable.
#[derive(Debug, Default)]
struct WiderReach(BTreeMap<NodeId, Instant>);

impl WiderReach {
    /// Records which nodes the others reach now. Returns those that have reached more than this
    /// node for long enough.
    fn update(
        &mut self,
        now: Instant,
        reachable: &BTreeSet<NodeId>,
        others: &BTreeMap<NodeId, BTreeSet<NodeId>>,
    ) -> BTreeSet<NodeId> {
        let reaches_more = |node: &NodeId| {
            let theirs = others.get(node);
            theirs.is_some_and(|theirs| theirs.is_superset(reachable) && theirs != reachable)
        };
        // An interruption starts the node's time again.
        self.0.retain(|node, _| reaches_more(node));
        for node in others.keys().filter(|node| reaches_more(node)) {
            self.0.entry(*node).or_insert(now);
        }
        let long = |since: &Instant| now.duration_since(*since) >= WIDER_REACH_MIN;
        let nodes = self.0.iter().filter(|(_, since)| long(since));
        nodes.map(|(node, _)| *node).collect()
    }
}

impl Node {
    /// Transfers this node's leaderships away whenever others reach more nodes, until the node
    /// stops.
    pub(super) async fn transfer_leaders_on_partial_partition(self: Arc<Self>) {
        let mut wider_reach = WiderReach::default();
        let mut ticks = grid::interval(CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            if self.stopping.load(Ordering::Acquire) {
                return;
            }
            let others = self.reachable_from_others().await;
            let reachable = self.cluster().reachable_nodes();
            let targets = wider_reach.update(Instant::now(), &reachable, &others);
            if !targets.is_empty() {
                let is_target = |status: &StatusResponse| {
                    let node = status.node.as_ref().map(|node| NodeId(node.node_id));
                    node.is_some_and(|node| targets.contains(&node))
                };
                self.transfer_leaders_away("it reaches more nodes", is_target)
                    .await;
            }
        }
    }

    /// Which nodes the other replicas of the shards led here reach. Empty while this node reaches
    /// all nodes.
    async fn reachable_from_others(&self) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
        let cluster = self.cluster();
        let meta = cluster.meta();
        let mut nodes = meta.map.nodes.iter().map(|node| node.node_id);
        if nodes.all(|node| cluster.is_up(node)) {
            return BTreeMap::new();
        }

        // Only voters can take a leadership, so only they are asked. One that does not answer is
        // left out.
        let mut others = BTreeSet::new();
        for replica in self.replicas().all() {
            if replica.is_leader() {
                let voters = replica.group().status().voters;
                others.extend(voters.iter().map(|voter| voter.node));
            }
        }
        others.retain(|node| *node != self.config.node() && cluster.is_up(*node));

        let statuses = others.iter().map(|node| self.calls.status_of(*node));
        let statuses = join_all(statuses).await.into_iter().flatten();
        let reached = statuses.filter_map(|status| {
            let node = NodeId(status.node.as_ref()?.node_id);
            Some((node, reachable_from(&status)))
        });
        reached.collect()
    }

    /// Whether another node reaches all nodes that this one reaches. Otherwise it would transfer
    /// leaderships again.
    pub(super) fn reaches_as_many(&self, status: &StatusResponse) -> bool {
        reachable_from(status).is_superset(&self.cluster().reachable_nodes())
    }
}

fn reachable_from(status: &StatusResponse) -> BTreeSet<NodeId> {
    let nodes = status.reachable_node_ids.iter();
    nodes.map(|node| NodeId(*node)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().map(|id| NodeId(*id)).collect()
    }

    #[test]
    fn only_lasting_wider_reach_counts() {
        let (mut wider_reach, began) = (WiderReach::default(), Instant::now());
        let mut targets = |seconds: u64, mine: &[u64], theirs: &[u64]| {
            let others = BTreeMap::from([(NodeId(3), nodes(theirs))]);
            let now = began + Duration::from_secs(seconds);
            wider_reach.update(now, &nodes(mine), &others)
        };
        // Node 2 restarts, and reaches node 3 first.
        assert_eq!(targets(0, &[1, 3], &[1, 3]), nodes(&[]));
        assert_eq!(targets(9, &[1, 3], &[1, 2, 3]), nodes(&[]));
        assert_eq!(targets(10, &[1, 2, 3], &[1, 2, 3]), nodes(&[]));
        // The connection between nodes 1 and 2 fails.
        assert_eq!(targets(20, &[1, 3], &[1, 2, 3]), nodes(&[]));
        assert_eq!(targets(23, &[1, 3], &[1, 2, 3]), nodes(&[]));
        assert_eq!(targets(24, &[1, 3], &[1, 2, 3]), nodes(&[3]));
        // Each of nodes 1 and 3 reaches a node that the other does not.
        assert_eq!(targets(40, &[1, 3, 4], &[1, 2, 3]), nodes(&[]));
    }
}
