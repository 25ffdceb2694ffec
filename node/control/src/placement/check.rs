//! Validates a placement problem and sorts its lists, so that the result does not depend on their
//! order.
//!
//! The solver, which places replicas of shards on nodes, calls [`check`] first. It relies on the
//! result: it finds nodes by binary search, and divides by their weights. The limits bound its
//! running time, and keep its integer arithmetic from overflowing.
//!
//! A node's *weight* is its share of the replicas, relative to the other nodes. The *minimum gain*
//! is the imbalance, in percent of a node's mean usage, that is tolerated before a replica or a
//! leader moves.

use carillon_types::ids::{NodeId, ShardId};
use thiserror::Error;

use super::{
    Constraints, GAIN_PERCENT_MAX, Node, PROBLEM_SHARDS_MAX, Problem, REPLICATION_FACTOR_MAX,
    Shard, WEIGHT_MAX,
};
use crate::placement::NODES_MAX;

/// Why a placement problem is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PlacementError {
    /// There are too many nodes.
    #[error("there are {actual} nodes; at most {max} are allowed")]
    TooManyNodes {
        /// The limit.
        max: usize,
        /// The number of nodes.
        actual: usize,
    },
    /// There are too many shards.
    #[error("there are {actual} shards; at most {max} are allowed")]
    TooManyShards {
        /// The limit.
        max: usize,
        /// The number of shards.
        actual: usize,
    },
    /// Two nodes have the same id.
    #[error("node {node_id} is listed twice; list every node once")]
    DuplicateNode {
        /// The node id.
        node_id: NodeId,
    },
    /// Two shards have the same id.
    #[error("shard {shard_id} is listed twice; list every shard once")]
    DuplicateShard {
        /// The shard id.
        shard_id: ShardId,
    },
    /// The replication factor is out of range.
    #[error("{actual} replicas of a shard are not possible; use 1 to {max}")]
    ReplicationOutOfRange {
        /// The limit.
        max: u32,
        /// The requested replication factor.
        actual: u32,
    },
    /// The weight of a node is out of range.
    #[error("node {node_id} has weight {actual}; use 1 to {max}, or drain the node")]
    WeightOutOfRange {
        /// The node.
        node_id: NodeId,
        /// The limit.
        max: u32,
        /// Its weight.
        actual: u32,
    },
    /// The minimum gain is out of range.
    #[error("a minimum gain of {actual} percent is not possible; use 0 to {max}")]
    GainOutOfRange {
        /// The limit.
        max: u32,
        /// The requested minimum gain, in percent.
        actual: u32,
    },
}

/// A valid problem with sorted lists.
pub(super) struct ValidProblem<'a> {
    /// The nodes, by id.
    pub(super) nodes: Vec<&'a Node>,
    /// The shards, by id.
    pub(super) shards: Vec<Shard>,
    pub(super) replication_factor: usize,
    pub(super) constraints: Constraints,
}

pub(super) fn check(problem: &Problem) -> Result<ValidProblem<'_>, PlacementError> {
    check_limits(problem)?;

    let mut nodes: Vec<&Node> = problem.nodes.iter().collect();
    nodes.sort_by_key(|node| node.node_id);
    let mut pairs = nodes.windows(2);
    if let Some(pair) = pairs.find(|pair| pair[0].node_id == pair[1].node_id) {
        let node_id = pair[0].node_id;
        return Err(PlacementError::DuplicateNode { node_id });
    }
    let in_range = |node: &&Node| (1..=WEIGHT_MAX).contains(&node.weight);
    if let Some(node) = nodes.iter().copied().find(|node| !in_range(node)) {
        return Err(PlacementError::WeightOutOfRange {
            node_id: node.node_id,
            max: WEIGHT_MAX,
            actual: node.weight,
        });
    }

    let mut shards = problem.shards.clone();
    shards.sort_by_key(|shard| shard.shard_id);
    let mut pairs = shards.windows(2);
    if let Some(pair) = pairs.find(|pair| pair[0].shard_id == pair[1].shard_id) {
        let shard_id = pair[0].shard_id;
        return Err(PlacementError::DuplicateShard { shard_id });
    }
    Ok(ValidProblem {
        nodes,
        shards,
        replication_factor: problem.replication_factor as usize,
        constraints: problem.constraints.clone(),
    })
}

fn check_limits(problem: &Problem) -> Result<(), PlacementError> {
    if problem.nodes.len() > NODES_MAX {
        return Err(PlacementError::TooManyNodes {
            max: NODES_MAX,
            actual: problem.nodes.len(),
        });
    }
    if problem.shards.len() > PROBLEM_SHARDS_MAX {
        return Err(PlacementError::TooManyShards {
            max: PROBLEM_SHARDS_MAX,
            actual: problem.shards.len(),
        });
    }
    if !(1..=REPLICATION_FACTOR_MAX).contains(&problem.replication_factor) {
        return Err(PlacementError::ReplicationOutOfRange {
            max: REPLICATION_FACTOR_MAX,
            actual: problem.replication_factor,
        });
    }
    if problem.constraints.gain_percent_min > GAIN_PERCENT_MAX {
        return Err(PlacementError::GainOutOfRange {
            max: GAIN_PERCENT_MAX,
            actual: problem.constraints.gain_percent_min,
        });
    }
    Ok(())
}
