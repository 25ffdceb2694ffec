//! The objective function: the cost of a placement, and how changes affect it.
//!
//! The solver places the replicas of shards on nodes so that the **objective** is small: the
//! imbalance plus the cost of the copies. A sum of squares is smallest when the usages are even.
//! The cost of a copy keeps small gains from moving replicas back and forth.
//!
//! This module owns no state.
//!
//! A shard's demand is its share of the cluster's total in [`SHARE_ALL`]ths, separately for bytes,
//! load and number of replicas. A node's usage is the sum of its replicas' demands, so `usage ≤
//! SHARE_ALL`. The imbalance is `Σ over nodes: scale × Σ over dimensions: IMPORTANCE × usage²`,
//! with `scale = mean weight / weight`. The largest term is `2^30 × 2^8 × 2^72`, which fits into a
//! `u128`. Its factors are the scale, `IMPORTANCE` and `usage²`. A [`ValidProblem`] has weights
//! from 1 to 10,000, so no weight divides by 0, and a scale is below `2^14 × SCALE_ONE`.
//!
//! Invariant: the gain of a change is exactly the decrease of the objective. So a change that was
//! made has no further gain.

use super::check::ValidProblem;
use super::{Node, PlacementEligibility, Shard};

/// Amounts of bytes, load and replicas.
pub(super) type Amounts = [u128; 3];

/// The cluster's total of bytes, load or replicas.
const SHARE_ALL: u128 = 1 << 36;
/// The weights of an imbalance in bytes, load and number of replicas. Imbalances count squared: 1 %
/// in bytes counts as much as 4 % in load or 16 % in replicas.
const IMPORTANCE: Amounts = [256, 16, 1];
/// The scale of a node with the mean weight: 1 as a fixed-point number.
pub(super) const SCALE_ONE: u128 = 1 << 16;

/// A shard's contribution to the objective.
pub(super) struct Price {
    /// The demand in bytes, load and replicas.
    pub(super) demand: Amounts,
    /// `IMPORTANCE × demand`.
    pub(super) weighted: Amounts,
    /// The cost of a replica on a node that did not have it before.
    pub(super) move_cost: u128,
}

/// Returns a function for a node's scale: the mean weight of the active nodes divided by the node's
/// weight.
pub(super) fn scale(checked: &ValidProblem<'_>) -> impl Fn(&Node) -> u128 {
    let active = checked.nodes.iter();
    let active = active.filter(|node| node.eligibility == PlacementEligibility::Active);
    let weights: Vec<u128> = active.map(|node| u128::from(node.weight)).collect();
    let (sum, count) = match weights.len() {
        // Without an active node, any mean will do that avoids a division by 0.
        0 => (1, 1),
        count => (weights.iter().sum(), count as u128),
    };
    move |node| (SCALE_ONE * sum / (count * u128::from(node.weight))).max(1)
}

/// Returns a function for a shard's price, given the number of active nodes. `active` is a divisor,
/// so the caller passes at least 1.
pub(super) fn price(checked: &ValidProblem<'_>, active: u128) -> impl Fn(&Shard) -> Price {
    let amounts = |shard: &Shard| {
        [
            u128::from(shard.size_bytes),
            u128::from(shard.load_per_second),
            1,
        ]
    };
    let mut totals = [0; 3];
    for shard in &checked.shards {
        for (total, amount) in totals.iter_mut().zip(amounts(shard)) {
            *total += amount * checked.replication_factor as u128;
        }
    }
    // Moving a demand between two nodes lowers the imbalance by twice the product of the demand and
    // the gap in usage. So this cost requires a gap of `gain_percent_min` percent of the mean.
    let mean = SCALE_ONE * SHARE_ALL / active;
    let gain = 2 * u128::from(checked.constraints.gain_percent_min) * mean / 100;
    move |shard| {
        let amounts = amounts(shard);
        let demand = [0, 1, 2].map(|at| SHARE_ALL * amounts[at] / totals[at].max(1));
        let weighted = [0, 1, 2].map(|at| IMPORTANCE[at] * demand[at]);
        let move_cost = gain * weighted.iter().sum::<u128>();
        Price {
            demand,
            weighted,
            move_cost,
        }
    }
}

impl Price {
    /// The increase of the objective when a node with this scale and usage gets a replica of the
    /// shard.
    pub(super) fn cost_of_adding(&self, scale: u128, usage: &Amounts) -> u128 {
        // (usage + demand)² − usage² = demand × (2 × usage + demand).
        let growth = |at: usize| self.weighted[at] * (2 * usage[at] + self.demand[at]);
        scale * (growth(0) + growth(1) + growth(2))
    }

    /// The decrease of the objective when a node with this scale and usage loses its replica of the
    /// shard.
    pub(super) fn gain_of_removing(&self, scale: u128, usage: &Amounts) -> u128 {
        // usage² − (usage − demand)². The usage includes this replica, so nothing underflows.
        let fall = |at: usize| self.weighted[at] * (2 * usage[at] - self.demand[at]);
        scale * (fall(0) + fall(1) + fall(2))
    }

    /// The increase of the objective when a node with this scale and usage gets a replica of the
    /// shard in exchange for a replica of the shard `goes`.
    pub(super) fn cost_of_exchange(&self, goes: &Price, scale: u128, usage: &Amounts) -> i128 {
        let terms = (0..IMPORTANCE.len()).map(|at| {
            let change = signed(self.demand[at]) - signed(goes.demand[at]);
            signed(IMPORTANCE[at]) * change * (2 * signed(usage[at]) + change)
        });
        signed(scale) * terms.sum::<i128>()
    }
}

/// The amount with a sign. Too large amounts become the largest one.
pub(super) fn signed(amount: u128) -> i128 {
    i128::try_from(amount).unwrap_or(i128::MAX)
}

/// The weighted usage of a node, by which nodes are ordered.
pub(super) fn pressure(scale: u128, usage: &Amounts) -> u128 {
    let weighted = usage.iter().zip(IMPORTANCE);
    scale * weighted.map(|(usage, by)| usage * by).sum::<u128>()
}
