//! Converts a finished layout into the solution, and explains what it does not satisfy.
//!
//! The **layout** is the working state of the solver, which places the replicas of shards on nodes.
//! Operators see each [`Shortfall`] with its reason. A cordoned node keeps its replicas and accepts
//! no new ones, so its replicas count as healthy, but it is no target.
//!
//! The reasons depend only on the finished layout, not on the steps of the run. So equal layouts
//! have equal reports.

use carillon_types::ids::{NodeId, ShardId};
use thiserror::Error;

use super::layout::{Layout, ShardAt};
use super::{Assignment, Placement, PlacementEligibility, Solution};

/// A shard with fewer healthy replicas than required.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortfall {
    /// The shard.
    pub shard_id: ShardId,
    /// The required number of replicas.
    pub expected: u32,
    /// The number of replicas on active or cordoned nodes.
    pub healthy: u32,
    /// The number of replicas on decommissioning nodes.
    pub decommissioning: u32,
    /// The number of replicas on lost nodes.
    pub lost: u32,
    /// Why the shard has no more healthy replicas.
    pub reason: ShortfallReason,
}

/// Why a replica could not be placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ShortfallReason {
    /// Every active node already has a replica.
    #[error("there are only {active} active nodes; add nodes, or start or uncordon the others")]
    TooFewNodes {
        /// The number of active nodes.
        active: u32,
    },
    /// No other active node has enough capacity.
    #[error(
        "a replica of {size_bytes} bytes fits on no other active node, and the emptiest has {free_bytes_max} bytes free; add nodes or capacity"
    )]
    NoCapacity {
        /// The size of the replica, in bytes.
        size_bytes: u64,
        /// The largest free capacity of an active node without a replica of the shard, in bytes.
        free_bytes_max: u64,
    },
    /// All nodes with free capacity have the maximum number of replicas.
    #[error(
        "every other active node with free capacity has {max} replicas; add nodes or raise the limit"
    )]
    TooManyReplicas {
        /// The limit, [`replicas_per_node_max`](super::Constraints::replicas_per_node_max).
        max: u32,
    },
}

pub(super) fn solution(layout: &Layout) -> Solution {
    let shards = 0..layout.shards.len();
    let placements = shards.clone().map(|shard| {
        let shard_id = layout.shards[shard].shard_id;
        (shard_id, placement(layout, shard))
    });
    Solution {
        assignment: Assignment {
            shards: placements.collect(),
        },
        shortfalls: shards.filter_map(|at| shortfall(layout, at)).collect(),
    }
}

fn placement(layout: &Layout, shard: ShardAt) -> Placement {
    let node_id = |node: usize| layout.nodes[node].node_id;
    let leader = layout.shards[shard].leader.map(node_id);
    let replicas = layout.shards[shard].replicas.iter();
    let mut replicas: Vec<NodeId> = replicas.map(|node| node_id(*node)).collect();
    // `false` sorts first, so the leader precedes the other nodes, which follow by id.
    replicas.sort_by_key(|node| (Some(*node) != leader, *node));
    Placement {
        replicas,
        preferred_leader: leader,
    }
}

fn shortfall(layout: &Layout, shard: ShardAt) -> Option<Shortfall> {
    let count = |expected: fn(PlacementEligibility) -> bool| {
        let replicas = layout.shards[shard].replicas.iter();
        replicas
            .filter(|at| expected(layout.eligibility(**at)))
            .count() as u32
    };
    let expected = layout.replication_factor as u32;
    let healthy = count(PlacementEligibility::is_healthy);
    (healthy < expected).then(|| Shortfall {
        shard_id: layout.shards[shard].shard_id,
        expected,
        healthy,
        decommissioning: count(|eligibility| eligibility == PlacementEligibility::Decommissioning),
        lost: count(|eligibility| eligibility == PlacementEligibility::Lost),
        reason: reason(layout, shard),
    })
}

/// Why no further node takes a replica of the shard, judged by the emptiest one that lacks it.
fn reason(layout: &Layout, shard: ShardAt) -> ShortfallReason {
    let size_bytes = layout.shards[shard].size_bytes;
    let nodes = 0..layout.nodes.len();
    let active = nodes.filter(|node| layout.eligibility(*node) == PlacementEligibility::Active);
    let others = active.clone().filter(|node| !layout.holds(shard, *node));
    let free_bytes = others.map(|node| {
        let node = &layout.nodes[node];
        u128::from(node.capacity_bytes).saturating_sub(node.used_bytes)
    });
    match free_bytes.max() {
        None => ShortfallReason::TooFewNodes {
            active: active.count() as u32,
        },
        Some(free) if free < u128::from(size_bytes) => ShortfallReason::NoCapacity {
            size_bytes,
            free_bytes_max: u64::try_from(free).unwrap_or(u64::MAX),
        },
        // A node has the space, so only the limit of replicas can have kept the solver from using
        // it. Zones and exclusive nodes are no reason: for a missing replica, the solver falls back
        // to any zone and to exclusive nodes.
        Some(_) => ShortfallReason::TooManyReplicas {
            max: layout.constraints.replicas_per_node_max,
        },
    }
}
