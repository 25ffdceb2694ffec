//! The progress of a drain, and what the drain would break. For operators, and for tools that stop
//! nodes. Owns no state.
//!
//! A node is drained for one of two purposes. For a restart (`Draining`), its clients and
//! leaderships leave. For a removal (`Decommissioning`), its replicas leave, too. The **meta
//! group** is the Raft group with the shard map; its voters are nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use carillon_types::ids::{NodeId, Replica, ShardId, TimestampMs};
use thiserror::Error;

use super::{ClusterObservation, Planner, plan};
use crate::map::{DrainPurpose, MetaState, NodeState};
use crate::placement::ShortfallReason;

/// The progress of a drain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrainStatus {
    /// The number of replicas that are on the node, or are moving to it or away from it.
    pub replicas_remaining: u32,
    /// The number of Raft groups that the node leads, including the meta group.
    pub leaders_remaining: u32,
    /// The size of its replicas, in bytes.
    pub bytes_remaining: u64,
    /// The number of client streams to the node.
    pub sessions_remaining: u32,
    /// The progress in percent. For a decommission, the share of the initial replicas that have
    /// moved. For a restart, 0 or 100.
    pub percent: u32,
    /// The current step.
    pub step: DrainStep,
    /// When the drain started.
    pub started_at: Option<TimestampMs>,
    /// Whether the node can be stopped. For a restart, it must lead nothing and have no clients.
    /// For a decommission, it must also have no replicas. False if the node is not draining.
    pub done: bool,
    /// What the drain is waiting for.
    pub blockers: Vec<String>,
}

/// The step of a drain. Clients, leaderships and replicas leave at the same time; this is the first
/// of them that is not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DrainStep {
    /// The node is not draining.
    #[default]
    NotDraining,
    /// The node transfers its leaderships.
    TransferringLeaders,
    /// Clients are told to connect to other nodes.
    DisconnectingClients,
    /// Replicas move to other nodes.
    MovingReplicas,
    /// The node can be stopped.
    Done,
}

impl fmt::Display for DrainStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DrainStep::NotDraining => "not draining",
            DrainStep::TransferringLeaders => "transferring leaders",
            DrainStep::DisconnectingClients => "disconnecting clients",
            DrainStep::MovingReplicas => "moving replicas",
            DrainStep::Done => "done",
        })
    }
}

/// Computes the progress of the drain of `node`.
pub fn drain_status(state: &MetaState, observed: &ClusterObservation, node: NodeId) -> DrainStatus {
    let mut status = DrainStatus::default();
    let mut shards = BTreeSet::new();
    for shard in &state.map.shards {
        let shard_id = shard.shard_id;
        let group = observed.shards.get(&shard_id);
        let members = group
            .into_iter()
            .flat_map(|group| group.voters.iter().chain(&group.learners));
        let is_member = members.clone().any(|member| member.node_id == node);
        // The map, the Raft group and a running move change at different times, so each one counts.
        if shard.replica_on(node).is_some()
            || is_member
            || state.replica_for(shard_id, node).is_some()
        {
            status.replicas_remaining += 1;
            status.bytes_remaining += group.map_or(0, |group| group.size_bytes);
            shards.insert(shard_id);
        }
        if group.is_some_and(|group| group.leader == node) {
            status.leaders_remaining += 1;
        }
    }
    if observed.meta.leader == node {
        status.leaders_remaining += 1;
    }

    // An unreachable node has no clients, and the groups that it led have a new leader or wait for
    // one anyway.
    let known = observed.nodes.get(&node);
    let is_up = known.is_some_and(|known| known.up);
    if is_up {
        status.sessions_remaining = known.map_or(0, |known| known.sessions);
    }

    let clients_have_left = status.sessions_remaining == 0;
    status.done = match state.node_state(node) {
        Some(NodeState::Decommissioning) => {
            clients_have_left
                && status.replicas_remaining == 0
                && (status.leaders_remaining == 0 || !is_up)
                && !observed.meta.voters.contains(&node)
        }
        // A lost node is done when its replicas are rebuilt elsewhere, and a removed one always is.
        Some(NodeState::Lost) => status.replicas_remaining == 0,
        // Unlike above, leaderships count here even if the node is unreachable.
        Some(NodeState::Draining) => clients_have_left && status.leaders_remaining == 0,
        None => true,
        Some(_) => false,
    };

    let start = state.drains.get(&node);
    status.started_at = start.map(|start| start.at);
    status.step = match (start, state.node_state(node)) {
        _ if status.done => DrainStep::Done,
        // A lost node has no start of a drain, but its replicas move, too.
        (None, node_state) if node_state != Some(NodeState::Lost) => DrainStep::NotDraining,
        (Some(_), _) if is_up && status.leaders_remaining > 0 => DrainStep::TransferringLeaders,
        (Some(_), _) if !clients_have_left => DrainStep::DisconnectingClients,
        _ => DrainStep::MovingReplicas,
    };
    status.percent = match (state.node_state(node), start) {
        _ if status.done => 100,
        (Some(NodeState::Decommissioning), Some(start)) => {
            let moved = start.replicas.saturating_sub(status.replicas_remaining);
            moved * 100 / start.replicas.max(1)
        }
        _ => 0,
    };

    if !status.done {
        // Show the blockers of this node, of its shards, and of the whole cluster.
        let about = |blocker: &super::Blocker| {
            blocker.node_id == Some(node)
                || blocker
                    .shard_id
                    .is_some_and(|shard| shards.contains(&shard))
                || (blocker.node_id.is_none() && blocker.shard_id.is_none())
        };
        let blockers = plan(state, observed).blockers.into_iter().filter(about);
        status.blockers = blockers.map(|blocker| blocker.text).collect();
    }
    status
}

/// A reason why a drain or a stop of a node would cause harm.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DrainViolation {
    /// Without the node, the shard has no majority.
    #[error(
        "without node {node_id}, shard {shard_id} has {reachable} of {voters} replicas; restart the unreachable nodes first"
    )]
    NoMajority {
        /// The shard, or [`META_SHARD`](crate::map::META_SHARD) for the meta group.
        shard_id: ShardId,
        /// The node.
        node_id: NodeId,
        /// The number of reachable voters without the node.
        reachable: u32,
        /// The number of all voters.
        voters: u32,
    },
    /// The shard has a replica on the node and no known leader.
    #[error("shard {shard_id} has a replica on node {node_id} but no leader; wait for a leader")]
    NoLeader {
        /// The shard.
        shard_id: ShardId,
        /// The node.
        node_id: NodeId,
    },
    /// Too few active nodes would remain for the replicas.
    #[error(
        "without node {node_id}, {active} active nodes remain for {replication_factor} replicas; add nodes or lower the replication factor first"
    )]
    TooFewNodes {
        /// The node.
        node_id: NodeId,
        /// The number of active nodes that would remain.
        active: u32,
        /// The replication factor.
        replication_factor: u32,
    },
    /// No other node can take the shard's replica.
    #[error("the replica of shard {shard_id} cannot move to another node: {reason}")]
    NowhereToGo {
        /// The shard.
        shard_id: ShardId,
        /// The reason.
        reason: ShortfallReason,
    },
}

/// What would break if `node` were drained for this purpose. For a restart: groups without a
/// majority while the node is down. For a decommission: replicas that fit on no other node. Empty
/// if the drain is safe.
pub fn drain_violations(
    state: &MetaState,
    observed: &ClusterObservation,
    node: NodeId,
    purpose: DrainPurpose,
) -> Vec<DrainViolation> {
    match purpose {
        DrainPurpose::Restart => restart_violations(state, observed, node),
        DrainPurpose::Decommission => decommission_violations(state, observed, node),
    }
}

fn restart_violations(
    state: &MetaState,
    observed: &ClusterObservation,
    node_id: NodeId,
) -> Vec<DrainViolation> {
    let mut violations = Vec::new();
    let meta = &observed.meta;
    if meta.voters.contains(&node_id) {
        let others = meta.voters.iter().filter(|voter| **voter != node_id);
        // Several nodes may stop at once, so a voter that still answers may be about to go.
        let stays = |voter: &&NodeId| meta.is_reachable(**voter) && observed.stays_up(**voter);
        let reachable = others.filter(stays).count();
        check_majority(
            &mut violations,
            crate::map::META_SHARD,
            node_id,
            reachable,
            meta.voters.len(),
        );
    }

    for shard in &state.map.shards {
        let shard_id = shard.shard_id;
        // Only a leader reports its group. Without a report, the majority cannot be checked.
        let Some(group) = observed.shards.get(&shard_id) else {
            if shard.replica_on(node_id).is_some() {
                violations.push(DrainViolation::NoLeader { shard_id, node_id });
            }
            continue;
        };
        if !group.voters.iter().any(|voter| voter.node_id == node_id) {
            continue;
        }
        let others = group.voters.iter().filter(|voter| voter.node_id != node_id);
        // A voter that answers now does not count if its own node is about to stop.
        let reachable =
            |voter: &&Replica| group.is_reachable(**voter) && observed.stays_up(voter.node_id);
        let reachable = others.filter(reachable).count();
        check_majority(
            &mut violations,
            shard_id,
            node_id,
            reachable,
            group.voters.len(),
        );
    }
    violations
}

/// Adds a violation unless the reachable voters are a majority.
fn check_majority(
    violations: &mut Vec<DrainViolation>,
    shard_id: ShardId,
    node_id: NodeId,
    reachable: usize,
    voters: usize,
) {
    if 2 * reachable <= voters {
        violations.push(DrainViolation::NoMajority {
            shard_id,
            node_id,
            reachable: reachable as u32,
            voters: voters as u32,
        });
    }
}

fn decommission_violations(
    state: &MetaState,
    observed: &ClusterObservation,
    node_id: NodeId,
) -> Vec<DrainViolation> {
    let mut violations = Vec::new();
    let others = state.node_states.iter();
    let others =
        others.filter(|(id, node_state)| **id != node_id && **node_state == NodeState::Active);
    let active = others.count() as u32;
    if active < state.settings.replication_factor {
        violations.push(DrainViolation::TooFewNodes {
            node_id,
            active,
            replication_factor: state.settings.replication_factor,
        });
    }

    // A shortfall is a shard that the solver cannot place as required.
    // Solves the placement as if the node left. The solver keeps a replica on it only if no other
    // node can take that replica. Shortfalls of other shards are not this drain's fault.
    let planner = Planner::new(state, observed);
    let draining = BTreeMap::from([(node_id, NodeState::Decommissioning)]);
    // The solver fails only on an invalid problem. That gives no shortfalls, and so no violation.
    let solution = planner.solution(&draining).unwrap_or_default();
    for shortfall in solution.shortfalls {
        let shard_id = shortfall.shard_id;
        let placement = &solution.assignment.shards[&shard_id];
        if placement.replicas.contains(&node_id) {
            violations.push(DrainViolation::NowhereToGo {
                shard_id,
                reason: shortfall.reason,
            });
        }
    }
    violations
}
