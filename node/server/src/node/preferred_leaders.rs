//! Transfers leaderships to the preferred leaders in the shard map, once the preferred node has
//! been reachable for long enough and has caught up. Otherwise the nodes with the longest uptime
//! would lead all shards, and the failure of one would affect most clients.
//!
//! Each leader handles its own shards, and needs only the shard map. If the map is outdated, the
//! leadership first goes to the old preferred leader, and continues from there.
//!
//! The controller spreads the *preferred leaders* over the nodes. The delay keeps a node that comes
//! and goes from getting leaderships. It also counts from the first check that finds the shard
//! misplaced in this Raft term, so a leadership that has just come here does not return at once.
//!
//! Owner of the state: [`LeaderTimers`], which knows since when nodes are reachable and shards are
//! led here.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use carillon_clock::grid;
use carillon_core::ids::{NodeId, ShardId};
use carillon_proto::internal::StatusResponse;
use carillon_raft::TransferError;

use crate::node::Node;
use crate::node::leader_transfers::has_working_replica;

/// Interval between checks, and so the minimum time between two transfers. Each transfer pauses its
/// shard for about a round trip.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of one leadership transfer.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// A shard that this node leads, but whose preferred leader is another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MisplacedLeader {
    shard: ShardId,
    term: u64,
    preferred: NodeId,
}

/// Since when nodes have been reachable, and shards have been led here.
#[derive(Debug, Default)]
struct LeaderTimers {
    up_since: HashMap<NodeId, Instant>,
    /// For each shard: the term in which this node leads it, and since when it is misplaced.
    leader_since: HashMap<ShardId, (u64, Instant)>,
}

impl LeaderTimers {
    /// The shards whose leadership is due for a transfer, by number: the preferred node has been
    /// reachable, and this node has led the shard, for at least `after`.
    fn due(
        &mut self,
        now: Instant,
        after: Duration,
        up: &[NodeId],
        misplaced: &[MisplacedLeader],
    ) -> Vec<MisplacedLeader> {
        self.up_since.retain(|node, _| up.contains(node));
        for node in up {
            self.up_since.entry(*node).or_insert(now);
        }

        let still = |shard: &ShardId, term: u64| {
            let mut misplaced = misplaced.iter();
            misplaced.any(|misplaced| misplaced.shard == *shard && misplaced.term == term)
        };
        self.leader_since
            .retain(|shard, (term, _)| still(shard, *term));
        for misplaced in misplaced {
            self.leader_since
                .entry(misplaced.shard)
                .or_insert((misplaced.term, now));
        }

        let long = |since: Instant| now.duration_since(since) >= after;
        let mut due: Vec<MisplacedLeader> = misplaced
            .iter()
            .filter(|misplaced| {
                self.up_since
                    .get(&misplaced.preferred)
                    .copied()
                    .is_some_and(long)
            })
            .filter(|misplaced| {
                self.leader_since
                    .get(&misplaced.shard)
                    .is_some_and(|misplaced| long(misplaced.1))
            })
            .copied()
            .collect();
        due.sort_unstable_by_key(|misplaced| misplaced.shard);
        due
    }
}

impl Node {
    /// Transfers leaderships to preferred leaders until the node stops.
    pub(super) async fn restore_preferred_leaders(self: Arc<Self>) {
        let mut timers = LeaderTimers::default();
        let mut ticks = grid::interval(CHECK_INTERVAL);
        let after = self.config.raft.preferred_leader_delay;
        loop {
            ticks.tick().await;
            if self.stopping.load(Ordering::Acquire) {
                return;
            }
            let (up, misplaced) = self.misplaced_leaders();
            let due = timers.due(Instant::now(), after, &up, &misplaced);

            // Transfer at most one leadership in each check, because a transfer pauses its shard.
            let mut statuses = HashMap::new();
            for misplaced in due {
                let status = match statuses.entry(misplaced.preferred) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => {
                        new.insert(self.status_if_keeping_leaders(misplaced.preferred).await)
                    }
                };
                // The node's replica must not have stopped at a log entry that it cannot apply.
                let accepts =
                    (status.as_ref()).is_some_and(|of| has_working_replica(of, misplaced.shard));
                if accepts && self.return_leader(misplaced).await {
                    break;
                }
            }
        }
    }

    /// The other reachable nodes, and the shards led here that prefer another leader.
    fn misplaced_leaders(&self) -> (Vec<NodeId>, Vec<MisplacedLeader>) {
        let (cluster, me) = (self.cluster(), self.config.node());
        let meta = cluster.meta();
        let nodes = meta.map.nodes.iter().map(|node| node.node_id);
        let up = nodes.filter(|node| *node != me && cluster.is_up(*node));
        let shards = meta.map.shards.iter();
        let misplaced = shards.filter_map(|descriptor| {
            let preferred = descriptor.preferred_leader;
            let replica = self.replicas().get(descriptor.shard_id)?;
            (preferred != me).then_some(MisplacedLeader {
                shard: descriptor.shard_id,
                // The epoch is `None` unless this replica leads.
                term: replica.leader_epoch()?.term(),
                preferred,
            })
        });
        (up.collect(), misplaced.collect())
    }

    /// The status of a node that would keep a leadership, and not transfer it again.
    /// `None` if it does not answer, is stopping, has disk pressure, damaged data or a skewed
    /// clock, or cannot reach a node that this one reaches.
    async fn status_if_keeping_leaders(&self, node: NodeId) -> Option<StatusResponse> {
        let status = self.status_if_able_to_lead(node).await;
        status.filter(|status| self.reaches_as_many(status))
    }

    /// Transfers one leadership. Returns false if the transfer failed without an effect on the
    /// shard.
    async fn return_leader(&self, misplaced: MisplacedLeader) -> bool {
        let Some(replica) = self.replicas().get(misplaced.shard) else {
            return false;
        };
        let group = replica.group();
        match group
            .transfer_leader(misplaced.preferred, HANDOVER_TIMEOUT)
            .await
        {
            Ok(()) => {
                tracing::info!(
                    shard = misplaced.shard.0,
                    peer = misplaced.preferred.0,
                    "transferred leadership to preferred leader"
                );
                true
            }
            Err(error) => {
                tracing::info!(shard = misplaced.shard.0, %error, "cannot transfer leadership to preferred leader");
                // After these errors the transfer had begun and paused the shard, so it counts as
                // this check's transfer.
                matches!(
                    error,
                    TransferError::ElectionLost { .. } | TransferError::Timeout { .. }
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AFTER: Duration = Duration::from_secs(10);

    fn misplaced(shard: u32, term: u64, preferred: u64) -> MisplacedLeader {
        MisplacedLeader {
            shard: ShardId(shard),
            term,
            preferred: NodeId(preferred),
        }
    }

    #[test]
    fn leadership_transfer_waits_for_stable_node_and_term() {
        let mut timers = LeaderTimers::default();
        let began = Instant::now();
        let mut due = |seconds: u64, up: &[u64], all: &[MisplacedLeader]| {
            let up: Vec<NodeId> = up.iter().map(|id| NodeId(*id)).collect();
            timers.due(began + Duration::from_secs(seconds), AFTER, &up, all)
        };
        let (first, second) = (misplaced(7, 3, 2), misplaced(4, 1, 3));
        assert_eq!(due(0, &[2], &[first, second]), []);
        assert_eq!(due(9, &[2, 3], &[first, second]), []);
        assert_eq!(due(10, &[2, 3], &[first, second]), [first]);
        assert_eq!(due(19, &[2, 3], &[first, second]), [second, first]);
        // The node was unreachable for a moment, and the other shard was led elsewhere meanwhile.
        assert_eq!(due(20, &[3], &[first, second]), [second]);
        let again = misplaced(4, 2, 3);
        assert_eq!(due(21, &[2, 3], &[first, again]), []);
        assert_eq!(due(30, &[2, 3], &[first, again]), []);
        assert_eq!(due(31, &[2, 3], &[first, again]), [again, first]);
        assert_eq!(due(32, &[2, 3], &[]), []);
        assert_eq!(due(60, &[2, 3], &[again]), []);
    }
}
