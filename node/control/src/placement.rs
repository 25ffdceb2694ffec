//! The placement solver: decides where replicas and leaders should be.
//!
//! [`solve`] gets the nodes, the shards and the current placement, and returns the desired one. It
//! owns no state, and reads no clock, file or random number. Equal inputs give equal results on
//! every machine, whatever the order of the lists. All arithmetic uses integers.
//!
//! The goals, in order of priority:
//! 1. Every shard has all its replicas, each on another node. None is on a lost or decommissioning
//!    node while another node has free capacity.
//! 2. A pinned shard is on its nodes ([`Constraints::pinned`]).
//! 3. A shard's other replicas are spread over the zones as evenly as possible.
//! 4. Exclusive nodes hold only the shards that are pinned to them.
//! 5. A shard that is not pinned has a replica in the first of the preferred leader zones.
//! 6. The objective `imbalance + GAIN × bytes moved` is small. The imbalance is the sum over all
//!    nodes of `usage² / weight`. It counts bytes more than load, and load more than the number of
//!    replicas. So moving a replica must gain more than the move costs, which provides the
//!    hysteresis ([`Constraints::gain_percent_min`]).
//! 7. Each leader has the best rank of its shard's active replicas
//!    ([`Constraints::leader_rank`]).
//! 8. Leaders are spread evenly, with as few changes as possible.
//!
//! Invariants of every solution:
//! - `distinct nodes of a shard = its replicas ≤ replication factor`.
//! - A node that gets a new replica is active, and `used ≤ capacity` on it.
//! - `replicas after ≥ min(replicas before on known nodes, replication factor)`.
//! - `solve(solve(x)) = solve(x)`: a second run moves nothing.
//! - While a node is lost, no replica moves for goal 6. Repair may move replicas of other shards to
//!   free capacity when no node has enough.
//!
//! A node's *usage* is the sum of its replicas' shares of the cluster's bytes, load and replicas.
//! `GAIN` is no constant: `objective` derives it from [`Constraints::gain_percent_min`].
//!
//! Code map:
//! - `check`: validates the problem.
//! - `layout`: the working state with its indexes.
//! - `repair`: achieves goals 1 and 3.
//! - `preferences`: achieves goals 2, 4 and 5.
//! - `displace`: frees capacity for `repair` when no node has enough.
//! - `balance` and `swap`: improve goal 6.
//! - `objective`: computes the objective.
//! - `leaders`: achieves goals 7 and 8.
//! - `report`: explains what is not possible.

mod balance;
mod check;
mod displace;
mod layout;
mod leaders;
mod objective;
mod preferences;
mod repair;
mod report;
mod swap;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{NodeId, ShardId};

pub use self::check::PlacementError;
use self::layout::Layout;
pub use self::report::{Shortfall, ShortfallReason};

/// The maximum number of nodes.
pub const NODES_MAX: usize = 1024;
/// The maximum number of shards in a problem.
pub const PROBLEM_SHARDS_MAX: usize = 65_536;
/// The maximum number of replicas of a shard. Every replica takes part in every commit, and seven
/// already survive three losses.
pub const REPLICATION_FACTOR_MAX: u32 = 7;
/// The maximum weight of a node.
pub const WEIGHT_MAX: u32 = 10_000;
/// The maximum of [`Constraints::gain_percent_min`].
pub const GAIN_PERCENT_MAX: u32 = 100;

/// The maximum number of rounds of repair and balance. Another round only follows an improvement,
/// and two or three are typical.
/// The cap only bounds the time: at it, `solve` returns the placement that it has reached.
const TURNS_MAX: u32 = 64;

/// A failure domain: nodes in the same zone may fail together. All nodes without a zone share the
/// empty zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct Zone(pub String);

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The use that the solver may make of a node. It is not the node's state: the controller also
/// passes a node as `Cordoned` while it restarts, is unavailable or has a full disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PlacementEligibility {
    /// The node keeps its replicas, accepts new ones and may lead.
    #[default]
    Active,
    /// The node keeps its replicas and accepts no new ones. A replica leaves it only to improve the
    /// spread over the zones, for a preference, or if it is surplus. The node keeps its
    /// leaderships. It leads further shards only if none of their replicas is on an active node.
    Cordoned,
    /// The node must lose all its replicas, as far as other nodes have capacity. It leads no
    /// shards.
    Decommissioning,
    /// The replicas of the node must be replaced. The node accepts no replicas and leads no shards.
    /// A replica that cannot be replaced stays listed: the node may come back, and without it the
    /// group would have a smaller majority. While a node is lost, nothing is rebalanced, to avoid
    /// further moves during a failure. Omit the node once it has no replicas and will not return.
    Lost,
}

impl PlacementEligibility {
    /// Whether replicas on the node count as healthy.
    pub const fn is_healthy(self) -> bool {
        matches!(
            self,
            PlacementEligibility::Active | PlacementEligibility::Cordoned
        )
    }
}

/// A node that can hold replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node id.
    pub node_id: NodeId,
    /// The failure domain.
    pub zone: Zone,
    /// The capacity for replicas, in bytes. New replicas never exceed it, but existing ones may.
    pub capacity_bytes: u64,
    /// The node's share relative to other nodes, 1 to [`WEIGHT_MAX`].
    pub weight: u32,
    /// The permitted use of the node.
    pub eligibility: PlacementEligibility,
}

/// A shard to place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The shard id.
    pub shard_id: ShardId,
    /// The size of a replica, in bytes.
    pub size_bytes: u64,
    /// The load, in commands per second.
    pub load_per_second: u64,
}

/// Constraints besides the replication factor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraints {
    /// The maximum number of replicas on a node that gets new ones.
    pub replicas_per_node_max: u32,
    /// The hysteresis, 0 to [`GAIN_PERCENT_MAX`]. For balance, a replica or a leader moves only if
    /// the usage of the two nodes differs by more than the moved amount plus this percentage of a
    /// node's mean usage.
    pub gain_percent_min: u32,
    /// Whether existing replicas and leaders may move for balance.
    pub rebalance: bool,
    /// The zones that should lead the shards, best first; empty: any zone.
    pub preferred_leader_zones: Vec<Zone>,
    /// The nodes that should have the replicas of a shard, and lead it.
    pub pinned: BTreeMap<ShardId, Vec<NodeId>>,
    /// The nodes that should hold only the shards that are pinned to them.
    pub exclusive: BTreeSet<NodeId>,
    /// The nodes that do not answer now. A shard with too many replicas loses theirs first.
    pub unreachable: BTreeSet<NodeId>,
}

impl Default for Constraints {
    fn default() -> Self {
        Constraints {
            replicas_per_node_max: PROBLEM_SHARDS_MAX as u32,
            gain_percent_min: 5,
            rebalance: true,
            preferred_leader_zones: Vec::new(),
            pinned: BTreeMap::new(),
            exclusive: BTreeSet::new(),
            unreachable: BTreeSet::new(),
        }
    }
}

impl Constraints {
    /// How well a node suits a replica of a shard.
    pub fn fit(&self, shard_id: ShardId, node_id: NodeId) -> Fit {
        let pinned = self.pinned.get(&shard_id);
        let is_pinned = pinned.is_some_and(|nodes| nodes.contains(&node_id));
        Fit::of(is_pinned, self.exclusive.contains(&node_id))
    }

    /// How well a node in a zone suits as the leader of a shard; smaller is better. A node to which
    /// the shard is pinned comes first. Then the order of the preferred leader zones decides.
    pub fn leader_rank(&self, shard_id: ShardId, node_id: NodeId, zone: &Zone) -> (bool, usize) {
        let is_pinned = self.fit(shard_id, node_id) == Fit::Pinned;
        (!is_pinned, self.zone_rank(zone))
    }

    /// The position of a zone among the preferred leader zones. All other zones follow them.
    fn zone_rank(&self, zone: &Zone) -> usize {
        let zones = &self.preferred_leader_zones;
        let position = zones.iter().position(|preferred| preferred == zone);
        position.unwrap_or(usize::MAX)
    }
}

/// How well a node suits a replica of a shard, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    /// The shard is pinned to the node.
    Pinned,
    /// No preference applies.
    Neutral,
    /// The node is exclusive, and the shard is not pinned to it.
    Excluded,
}

impl Fit {
    fn of(is_pinned: bool, is_exclusive: bool) -> Fit {
        match (is_pinned, is_exclusive) {
            (true, _) => Fit::Pinned,
            (false, false) => Fit::Neutral,
            (false, true) => Fit::Excluded,
        }
    }
}

/// The input of the solver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problem {
    /// The nodes, in any order; at most [`NODES_MAX`].
    pub nodes: Vec<Node>,
    /// The shards, in any order; at most [`PROBLEM_SHARDS_MAX`].
    pub shards: Vec<Shard>,
    /// The number of replicas of each shard, 1 to [`REPLICATION_FACTOR_MAX`].
    pub replication_factor: u32,
    /// The other constraints.
    pub constraints: Constraints,
}

/// The placement of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The nodes with replicas. In a solution, the preferred leader comes first, then the others by
    /// id.
    pub replicas: Vec<NodeId>,
    /// The node that should lead the shard while it is healthy; none if no node may.
    pub preferred_leader: Option<NodeId>,
}

/// The placement of all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The placements by shard.
    pub shards: BTreeMap<ShardId, Placement>,
}

impl Assignment {
    /// The number of replicas on nodes that did not have them in `previous`. These replicas must be
    /// copied.
    pub fn replicas_added_since(&self, previous: &Assignment) -> usize {
        let added = |(shard_id, placement): (&ShardId, &Placement)| {
            let before = previous.shards.get(shard_id);
            let before = before.map_or(&[][..], |before| &before.replicas);
            let replicas = placement.replicas.iter();
            replicas.filter(|node| !before.contains(node)).count()
        };
        self.shards.iter().map(added).sum()
    }
}

/// The result for a [`Problem`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Solution {
    /// The desired placement of exactly the shards in the problem.
    pub assignment: Assignment,
    /// The unsatisfied requirements with their reasons, by shard; empty if there are none.
    pub shortfalls: Vec<Shortfall>,
}

/// Computes the desired placement from the current one.
///
/// `previous` may be anything: empty, about other nodes and shards, or with too few, too many or
/// duplicate replicas. The caller decides the order of the changes. It should copy first and then
/// remove, so that each shard always has all its replicas.
///
/// # Errors
/// [`PlacementError`] when the problem is inconsistent or exceeds a limit.
pub fn solve(problem: &Problem, previous: &Assignment) -> Result<Solution, PlacementError> {
    let checked = check::check(problem)?;
    let mut layout = Layout::new(&checked, previous);
    // Surplus replicas go first, which frees capacity. Balancing may free more, so the two
    // alternate. Leaders come last, because they must be among the final replicas.
    repair::remove_surplus(&mut layout);
    for _ in 0..TURNS_MAX {
        let repaired = repair::repair(&mut layout);
        let balanced = balance::balance(&mut layout);
        if !repaired && !balanced {
            break;
        }
    }
    leaders::choose(&mut layout);
    Ok(report::solution(&layout))
}
