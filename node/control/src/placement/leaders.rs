//! Chooses the preferred leaders after the replicas are placed.
//!
//! A leader is **new** if this run has chosen it, so changing it again costs nothing. Changing a
//! previous one costs an election. A node's `scale` is the mean weight divided by its own.
//!
//! A previous leader stays unless its node may no longer lead, or balance requires a change. The
//! imbalance is `Σ leaders² / weight`. It is lowered along chains: a node hands a shard to one of
//! its followers, which hands another shard on, until a node with too few leaders gains one. Only
//! the numbers at the ends of a chain change. New leaders may change along chains of any length.
//! When no chain improves the result, no other choice of new leaders is more even.
//!
//! For example, node 1 leads three shards, node 2 two and node 3 one. If no shard of node 1 has a replica on
//! node 3, node 1 hands one to node 2, which hands another one to node 3.
//!
//! Only the active replicas with the best rank may become a shard's leader: those on its pinned
//! nodes, and in the best of the preferred zones. They are balanced among each other.
//!
//! Invariants: `shards_of_leader` matches the shards' `leader`; every applied chain lowers the sum
//! of squares.

use std::collections::VecDeque;
use std::ops::Range;

use super::PlacementEligibility;
use super::layout::{Layout, NodeAt, Scope, ShardAt};
use super::objective::SCALE_ONE;

/// The fixed-point value of one leader, so that percentages of the mean are precise as integers.
const LEADER: u128 = 1 << 20;
/// The maximum lengths of chains of new leaders, tried in this order, so that the shortest
/// sufficient chain is used.
const NEW_CHAIN_LENGTHS: [usize; 3] = [1, 2, usize::MAX];
/// The same for chains that change previous leaders. Each change is an election, and a difference
/// of one leader is not worth many elections.
const CHAIN_LENGTHS: [usize; 2] = [1, 2];

struct Leaders<'a> {
    layout: &'a mut Layout,
    /// The shards that each node leads.
    shards_of_leader: Vec<Vec<ShardAt>>,
    /// For each shard: whether this run has chosen the leader.
    new: Vec<bool>,
    /// How often one node leads a shard with a replica on another node, with a row for each leader.
    follows: Vec<u32>,
}

/// Chooses a leader for each shard that has an eligible node.
pub(super) fn choose(layout: &mut Layout) {
    let nodes = layout.nodes.len();
    let shards = layout.shards.len();
    let mut leaders = Leaders {
        shards_of_leader: vec![Vec::new(); nodes],
        new: vec![false; shards],
        follows: vec![0; nodes * nodes],
        layout,
    };
    leaders.retain_valid();
    leaders.fill();
    for scope in leaders.layout.scopes() {
        leaders.even_out(*scope);
    }
}

impl Leaders<'_> {
    /// Keeps each previous leader that is healthy, still has its replica, and has the best rank.
    fn retain_valid(&mut self) {
        for shard in 0..self.layout.shards.len() {
            let leader = self.layout.shards[shard].leader.take();
            let may_stay = |node: &NodeAt| {
                self.layout.eligibility(*node).is_healthy() && self.layout.holds(shard, *node)
            };
            let retained = leader.filter(may_stay);
            let retained = retained.filter(|node| self.may_be_leader(shard, *node));
            if let Some(node) = retained {
                self.set(shard, node);
            }
        }
    }

    /// Gives each shard without a leader the candidate that raises the imbalance least.
    fn fill(&mut self) {
        for shard in 0..self.layout.shards.len() {
            if self.layout.shards[shard].leader.is_some() {
                continue;
            }
            // Of equal candidates, take the one that least often leads these followers. If it
            // fails, its shards then go to many different nodes.
            let electable = self.electable(shard).into_iter();
            let best = electable.min_by_key(|node| {
                let others = self.layout.shards[shard].replicas.iter();
                let row = node * self.layout.nodes.len();
                let known = others.map(|other| u64::from(self.follows[row + other]));
                (self.price(*node), known.sum::<u64>(), *node)
            });
            if let Some(node) = best {
                self.new[shard] = true;
                self.set(shard, node);
            }
        }
    }

    /// No active replica of the shard has a better rank than the node. A lower rank is better.
    fn may_be_leader(&self, shard: ShardAt, node: NodeAt) -> bool {
        let layout = &*self.layout;
        let rank = layout.leader_rank(shard, node);
        !layout.shards[shard].replicas.iter().any(|other| {
            layout.eligibility(*other) == PlacementEligibility::Active
                && layout.leader_rank(shard, *other) < rank
        })
    }

    /// The candidates for a new leader: active nodes that already have the data, otherwise active
    /// nodes that will get it, otherwise cordoned nodes. Respects their ranks.
    fn electable(&self, shard: ShardAt) -> Vec<NodeAt> {
        let replicas = &self.layout.shards[shard].replicas;
        let of = |eligibility| {
            let all = replicas.iter().copied();
            all.filter(move |node| {
                self.layout.eligibility(*node) == eligibility && self.may_be_leader(shard, *node)
            })
        };
        let had = |node: &NodeAt| self.layout.was_on(shard, *node);
        let choices = [
            of(PlacementEligibility::Active)
                .filter(had)
                .collect::<Vec<_>>(),
            of(PlacementEligibility::Active).collect(),
            of(PlacementEligibility::Cordoned).collect(),
        ];
        let first = choices.into_iter().find(|choice| !choice.is_empty());
        first.unwrap_or_default()
    }

    /// The increase of the sum when the node leads one more shard.
    fn price(&self, node: NodeAt) -> u128 {
        // (n + 1)² − n² = 2n + 1, and `relief` is n² − (n − 1)² = 2n − 1.
        (2 * self.shards_of_leader[node].len() as u128 + 1) * self.layout.nodes[node].scale * LEADER
    }

    /// The decrease of the sum when the node leads one shard less. The node must lead at least one.
    fn relief(&self, node: NodeAt) -> u128 {
        (2 * self.shards_of_leader[node].len() as u128 - 1) * self.layout.nodes[node].scale * LEADER
    }

    fn set(&mut self, shard: ShardAt, node: NodeAt) {
        self.layout.shards[shard].leader = Some(node);
        self.shards_of_leader[node].push(shard);
        self.count_followers(shard, node, 1);
    }

    fn unset(&mut self, shard: ShardAt, node: NodeAt) {
        self.layout.shards[shard].leader = None;
        self.shards_of_leader[node].retain(|other| *other != shard);
        self.count_followers(shard, node, -1);
    }

    fn count_followers(&mut self, shard: ShardAt, node: NodeAt, by: i32) {
        let row = node * self.layout.nodes.len();
        for other in &self.layout.shards[shard].replicas {
            let count = &mut self.follows[row + other];
            *count = count.saturating_add_signed(by);
        }
    }

    /// Applies chains, shortest first, until none improves the sum.
    /// `Scope::New` changes only new leaders, and `Scope::All` also previous ones. The layout runs
    /// them in this order, and only the first if it merely repairs.
    fn even_out(&mut self, scope: Scope) {
        // `active`, the number of active nodes, is at least 1.
        let mean = LEADER * self.layout.shards.len() as u128 / self.layout.active;
        let percent = u128::from(self.layout.constraints.gain_percent_min);
        // A chain gains about twice the difference between its ends. So this threshold lets
        // previous leaders change only for a difference of `percent` of the mean.
        let (threshold, lengths) = match scope {
            Scope::New => (0, &NEW_CHAIN_LENGTHS[..]),
            Scope::All => (2 * percent * mean * SCALE_ONE / 100, &CHAIN_LENGTHS[..]),
        };
        for length in lengths {
            while self.round(scope, threshold, *length) {}
        }
    }

    /// Lets every node give away one leader, starting with the nodes that have the most.
    fn round(&mut self, scope: Scope, threshold: u128, length: usize) -> bool {
        let mut nodes: Vec<NodeAt> = (0..self.shards_of_leader.len()).collect();
        nodes.retain(|node| self.layout.eligibility(*node) == PlacementEligibility::Active);
        nodes.sort_by_key(|node| {
            let count = self.shards_of_leader[*node].len() as u128;
            (count * self.layout.nodes[*node].scale, *node)
        });
        let mut improved = false;
        for node in nodes.into_iter().rev() {
            improved |= self.give(node, scope, threshold, length);
        }
        improved
    }

    /// Gives away one of the node's leaders along the best chain. False if no chain improves the
    /// sum.
    fn give(&mut self, from: NodeAt, scope: Scope, threshold: u128, length: usize) -> bool {
        if self.shards_of_leader[from].is_empty() {
            return false;
        }
        // The last node of a chain must have a price below `limit`. If even the cheapest node has
        // not, the search is skipped.
        let relief = self.relief(from);
        let limit = relief.saturating_sub(threshold);
        let nodes = 0..self.shards_of_leader.len();
        let active =
            nodes.filter(|node| self.layout.eligibility(*node) == PlacementEligibility::Active);
        let Some(cheapest) = active.map(|node| self.price(node)).min() else {
            return false;
        };
        if cheapest >= limit {
            return false;
        }

        let Some(chain) = self.chain(from, scope, cheapest..limit, length) else {
            return false;
        };
        for (shard, giver, taker) in chain {
            self.unset(shard, giver);
            self.set(shard, taker);
        }
        true
    }

    /// The shortest chain of at most `length` changes from a node to the reachable node with the
    /// lowest price. None if that price is not in the range.
    /// The range begins with the lowest price of all nodes. Each item is a shard, its giver and its
    /// taker.
    fn chain(
        &self,
        from: NodeAt,
        scope: Scope,
        prices: Range<u128>,
        length: usize,
    ) -> Option<Vec<(ShardAt, NodeAt, NodeAt)>> {
        // A breadth-first search. `way` has, for each reached node, the shard that it takes and its giver.
        let mut way: Vec<Option<(ShardAt, NodeAt)>> = vec![None; self.shards_of_leader.len()];
        let mut queue = VecDeque::from([(from, 0)]);
        let mut best: Option<(u128, NodeAt)> = None;
        'search: while let Some((giver, distance)) = queue.pop_front() {
            if distance == length {
                break;
            }
            for shard in &self.shards_of_leader[giver] {
                for taker in self.takers(*shard, scope) {
                    if taker == from || way[taker].is_some() {
                        continue;
                    }
                    way[taker] = Some((*shard, giver));
                    queue.push_back((taker, distance + 1));
                    let price = self.price(taker);
                    if best.is_none_or(|(best, _)| price < best) {
                        best = Some((price, taker));
                    }
                    // No node has a lower price.
                    if price == prices.start {
                        break 'search;
                    }
                }
            }
        }

        let (_, to) = best.filter(|(price, _)| *price < prices.end)?;
        let mut chain = Vec::new();
        let mut taker = to;
        while let Some((shard, giver)) = way[taker] {
            chain.push((shard, giver, taker));
            taker = giver;
        }
        Some(chain)
    }

    /// The nodes that may take over the leadership of a shard.
    fn takers(&self, shard: ShardAt, scope: Scope) -> Vec<NodeAt> {
        match scope {
            Scope::New if !self.new[shard] => Vec::new(),
            Scope::New => {
                let mut electable = self.electable(shard);
                electable
                    .retain(|node| self.layout.eligibility(*node) == PlacementEligibility::Active);
                electable
            }
            Scope::All => {
                let mut replicas = self.layout.shards[shard].replicas.clone();
                replicas.retain(|node| {
                    self.layout.eligibility(*node) == PlacementEligibility::Active
                        && self.may_be_leader(shard, *node)
                });
                replicas
            }
        }
    }
}
