//! Transfers all leaderships of this node to other nodes, for `disk_pressure`,
//! `partial_partitions` and `clock_skew`.
//!
//! Has no state. Invariant: a leadership goes only to a node that can lead.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use carillon_core::ids::NodeId;
use carillon_peer::is_clock_skewed;
use carillon_proto::internal::StatusResponse;

use crate::node::Node;

/// Timeout of one leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Transfers each leadership of this node to the node with the fewest among those that can lead
    /// and that `accepts` selects by their status. Leaderships without such a node stay.
    pub(super) async fn transfer_leaders_away(
        &self,
        reason: &str,
        accepts: impl Fn(&StatusResponse) -> bool,
    ) {
        let me = self.config.node();
        // Number of leaderships of each node, including those transferred here. `None`: gets none.
        let mut leader_counts: BTreeMap<NodeId, Option<u32>> = BTreeMap::new();
        for replica in self.replicas().all() {
            let group = replica.group();
            if !replica.is_leader() {
                continue;
            }
            let voters = group.status().voters;
            let others = voters.iter().map(|voter| voter.node);
            let mut targets = Vec::new();
            for node in others.filter(|node| *node != me && self.cluster().is_up(*node)) {
                let known = match leader_counts.entry(node) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(new) => {
                        let status = self.status_if_able_to_lead(node).await;
                        let status = status.filter(|status| accepts(status));
                        *new.insert(status.map(|status| leader_count(&status)))
                    }
                };
                targets.extend(known.map(|count| (count, node)));
            }
            targets.sort_unstable();
            let shard = replica.shard().0;
            for (count, node) in targets {
                match group.transfer_leader(node, TRANSFER_TIMEOUT).await {
                    Ok(()) => {
                        tracing::info!(shard, peer = node.0, reason, "transferred leadership");
                        leader_counts.insert(node, Some(count + 1));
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
    /// full, or its clock is skewed: it would transfer leaderships again.
    pub(super) async fn status_if_able_to_lead(&self, node: NodeId) -> Option<StatusResponse> {
        let response = self.calls.status_of(node).await?;
        let status = response.node.as_ref()?;
        let is_able = !status.stopping && !status.disk_pressure && !is_clock_skewed(&response);
        is_able.then_some(response)
    }
}

fn leader_count(status: &StatusResponse) -> u32 {
    status.node.as_ref().map_or(0, |node| node.leaders)
}
