//! Lowers the objective by moving one replica at a time. Each move starts at the node with the
//! highest pressure that has a beneficial one. If no move is beneficial, two replicas are swapped.
//!
//! The **scope** says which replicas may move. Those that this run has placed come first, because
//! they are not copied yet and move for free. Existing ones follow, if rebalancing is allowed.
//!
//! The objective measures the imbalance and the cost of moves, and the pressure of a node is its weighted
//! usage. A move is beneficial if it lowers the objective.
//!
//! This module owns no state beyond the run. Invariants: every move lowers the objective, so the
//! run ends; a move keeps all goals with a higher priority; at the end, no examined move or swap
//! is beneficial. A second run examines the same moves, each at the same or a higher cost, and
//! therefore moves nothing.

use std::collections::BTreeSet;

use super::PlacementEligibility;
use super::layout::{Layout, NodeAt, Scope, Search, ShardAt, Target};
use super::swap::best_swap;

/// The maximum number of a node's shards to compare once a beneficial move is found. More would
/// find better moves, and make each step slower.
const SHARDS_EXAMINED_MAX: usize = 64;
/// The maximum number of moves per replica in one run: a safety limit far above typical values.
const MOVES_PER_REPLICA_MAX: usize = 16;

impl Scope {
    /// The shards whose replica on the node may move.
    pub(super) fn movable(self, layout: &Layout, node: NodeAt) -> impl Iterator<Item = ShardAt> {
        let held = layout.nodes[node].held.iter().copied();
        held.filter(move |shard| self == Scope::All || !layout.was_on(*shard, node))
    }
}

/// A beneficial move of a replica.
struct Move {
    shard: ShardAt,
    target: Target,
    /// The decrease of the objective.
    gain: u128,
    /// The node that loses the replica does not lead the shard.
    follows: bool,
}

impl Move {
    /// The larger gain wins. Then a follower, whose move needs no election. Then the target that
    /// shares the fewest shards with the other replicas' nodes.
    fn is_better_than(&self, other: &Move) -> bool {
        let rank = |candidate: &Move| {
            (
                candidate.gain,
                candidate.follows,
                u64::MAX - candidate.target.together,
            )
        };
        rank(self) > rank(other)
    }
}

/// Moves replicas until no move is beneficial. True if any replica moved.
pub(super) fn balance(layout: &mut Layout) -> bool {
    let replicas = layout.shards.len() * layout.replication_factor;
    let mut moves_left = replicas * MOVES_PER_REPLICA_MAX;
    let mut moved = false;
    for scope in layout.scopes() {
        // A move may enable further moves from nodes that had none before, so repeat until a pass
        // changes nothing.
        while pass(layout, *scope, &mut moves_left) {
            moved = true;
        }
    }
    moved
}

/// Repeatedly moves one replica away from the node with the highest pressure. Nodes without a
/// beneficial move are skipped for the rest of the pass.
fn pass(layout: &mut Layout, scope: Scope, moves_left: &mut usize) -> bool {
    let key = |layout: &Layout, node: NodeAt| (layout.nodes[node].pressure(), node);
    let nodes = 0..layout.nodes.len();
    let active = nodes.filter(|node| layout.eligibility(*node) == PlacementEligibility::Active);
    let mut open: BTreeSet<_> = active.map(|node| key(layout, node)).collect();
    let mut moved = false;
    while let Some((_, from)) = open.pop_last() {
        // Reports no change even after moves, so that the caller's loop ends.
        if *moves_left == 0 {
            return false;
        }
        let Some(Step { away, to, back }) = best_step(layout, scope, from) else {
            continue;
        };

        // The keys in `open` contain the pressure, which the move changes.
        let to_is_open = open.remove(&key(layout, to));
        relocate(layout, away, from, to);
        if let Some(back) = back {
            relocate(layout, back, to, from);
        }
        *moves_left -= 1;
        moved = true;
        open.insert(key(layout, from));
        // A target that this pass has skipped already waits for the next pass.
        if to_is_open {
            open.insert(key(layout, to));
        }
    }
    moved
}

/// A move, or a swap if `back` is set.
struct Step {
    /// The shard that leaves the examined node for `to`.
    away: ShardAt,
    to: NodeAt,
    /// The shard that comes from `to` in exchange.
    back: Option<ShardAt>,
}

fn best_step(layout: &Layout, scope: Scope, from: NodeAt) -> Option<Step> {
    if let Some(found) = best_move(layout, scope, from) {
        return Some(Step {
            away: found.shard,
            to: found.target.node,
            back: None,
        });
    }
    best_swap(layout, scope, from).map(|swap| Step {
        away: swap.away,
        to: swap.with,
        back: Some(swap.back),
    })
}

fn relocate(layout: &mut Layout, shard: ShardAt, from: NodeAt, to: NodeAt) {
    layout.remove_replica(shard, from);
    layout.add_replica(shard, to);
}

/// The best move away from a node. The search passes its limit until it finds one, so that a run
/// does not end while a move is beneficial.
fn best_move(layout: &Layout, scope: Scope, node: NodeAt) -> Option<Move> {
    let mut best: Option<Move> = None;
    for (examined, shard) in scope.movable(layout, node).enumerate() {
        if examined >= SHARDS_EXAMINED_MAX && best.is_some() {
            break;
        }
        let Some(found) = move_of(layout, shard, node) else {
            continue;
        };
        if best.as_ref().is_none_or(|best| found.is_better_than(best)) {
            best = Some(found);
        }
    }
    best
}

/// The move of this replica to its best target; none unless it lowers the objective.
fn move_of(layout: &Layout, shard: ShardAt, node: NodeAt) -> Option<Move> {
    // Balance must not unpin the replica, worsen its spread over zones, or empty the leader's zone.
    // `Narrow` examines only the lightest nodes, because this move is optional.
    let allowed = |zone| layout.may_balance(shard, node, zone);
    let target = layout.best_target(shard, Search::Narrow, allowed)?;
    let gain = layout.gain_of_removing(shard, node);
    let gain = gain.checked_sub(target.cost).filter(|gain| *gain > 0)?;
    Some(Move {
        shard,
        target,
        gain,
        follows: layout.shards[shard].leader != Some(node),
    })
}
