//! Marks nodes lost that are unreachable for too long, and activates those that return. Owns no
//! state.
//!
//! The cluster rebuilds the replicas of a **lost** node on other nodes. That copies much data, so
//! the controller is careful to mark a node lost.
//!
//! Invariants: a node is marked lost only while most other nodes are reachable, and while fewer
//! lost nodes wait for their replacement than the cluster settings allow; a plan marks at most one
//! node lost.

use carillon_types::ids::NodeId;

use super::{ClusterObservation, Planner, Step};
use crate::map::{MetaCommand, MetaState, NodeState, RecordReachability, SetNodeState};

/// Time without an answer after which the cluster records that a node is unreachable. It is longer than
/// the interval of the checks, so one missed check causes no event.
const UNREACHABLE_EVENT_MS_MIN: u64 = 1_500;

/// The step that adds the next event about a node that has gone or returned. It is no part of a
/// plan, because no work depends on it.
pub fn reachability_step(state: &MetaState, observed: &ClusterObservation) -> Option<Step> {
    let (&node_id, _) = state.node_states.iter().find(|&(&node, &node_state)| {
        if state.was_reachable(node) {
            node_state != NodeState::Lost
                && observed.unreachable_ms(node) >= UNREACHABLE_EVENT_MS_MIN
        } else {
            observed.is_up(node)
        }
    })?;
    let command = RecordReachability {
        node_id,
        is_reachable: observed.is_up(node_id),
        at: observed.now,
    };
    Some(Step::Propose(command.into()))
}

impl Planner<'_> {
    pub(super) fn plan_node_states(&mut self) {
        self.plan_returned_nodes();
        self.plan_lost_nodes();
    }

    fn plan_returned_nodes(&mut self) {
        for node in &self.state.map.nodes {
            let node_id = node.node_id;
            if self.node_state(node_id) != Some(NodeState::Lost) || !self.observed.is_up(node_id) {
                continue;
            }
            // Two kinds of lost nodes stay lost. One has a successor: a new node at its address.
            // The other was left out of a recovery, so it may have the only copy of acknowledged
            // writes.
            match self.state.successor_of(node) {
                Some(successor) => self.add_node_blocker(
                    node_id,
                    format!(
                        "node {node_id} is reachable, but node {successor} has replaced it; stop \
                         it and remove it from the cluster"
                    ),
                ),
                None if self.state.left_out.contains(&node_id) => self.add_node_blocker(
                    node_id,
                    format!(
                        "node {node_id} is reachable, but keeps replicas that a recovery has left \
                         out; see `carillon admin status`"
                    ),
                ),
                None => self.set_node_state(node_id, NodeState::Active),
            }
        }
    }

    fn plan_lost_nodes(&mut self) {
        let state = self.state;
        let expected = state.node_states.iter();
        let expected = expected.filter(|(_, node_state)| **node_state != NodeState::Lost);
        let expected: Vec<NodeId> = expected.map(|(node, _)| *node).collect();
        let after_ms = state.settings.lost_after_ms();
        let due = |node: &NodeId| self.observed.unreachable_ms(*node) > after_ms;
        let mut due: Vec<NodeId> = expected.iter().copied().filter(due).collect();
        // The node that has been unreachable longest comes first.
        due.sort_by_key(|node| (u64::MAX - self.observed.unreachable_ms(*node), *node));

        // If half of the nodes are unreachable, the network is the more likely cause.
        let unreachable = expected.iter().filter(|node| !self.observed.is_up(**node));
        let unreachable = unreachable.count();
        if 2 * unreachable >= expected.len() {
            for node in due {
                let of = expected.len();
                self.add_node_blocker(
                    node,
                    format!(
                        "node {node} is not marked lost: {unreachable} of {of} nodes are unreachable, \
                         so the network may be the cause; restart the nodes, or mark it lost"
                    ),
                );
            }
            return;
        }

        let lost = state.lost_nodes_with_replicas();
        let max = state.settings.lost_nodes_max as usize;
        // `lost` counts the state before this plan. So the plan marks one node, and the next plan
        // checks the limit again.
        let mut marked_lost = false;
        for node in due {
            // A node without replicas causes no rebuild, so the limit does not apply to it.
            let holds_nothing = state.replicas_on(node) == 0;
            if marked_lost {
                self.add_node_blocker(
                    node,
                    format!(
                        "node {node} will be marked lost after \
                    another one"
                    ),
                );
            } else if holds_nothing || lost < max {
                self.set_node_state(node, NodeState::Lost);
                marked_lost = true;
            } else {
                self.add_node_blocker(
                    node,
                    format!(
                        "node {node} is not marked lost: {lost} lost nodes are not replaced yet, \
                         and the cluster settings allow {max}; restart the node, or mark it lost"
                    ),
                );
            }
        }
    }

    fn set_node_state(&mut self, node_id: NodeId, node_state: NodeState) {
        self.propose_change(MetaCommand::SetNodeState(SetNodeState {
            node_id,
            node_state,
            // So the meta group still checks for too few remaining nodes and too many lost ones.
            forced: false,
            at: self.observed.now,
        }));
    }
}
