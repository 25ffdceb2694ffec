//! Adds replicas that a split created on this disk. A split writes the state of the new shard in
//! the same write in which the old shard loses the slots. This module makes a replica of that
//! state, and reroutes operations to it. It also reroutes operations after a merge; `merge_cleanup`
//! removes the merged shard.
//!
//! Slots are the hash values of ids, and each shard has a range of them. A split gives the upper
//! part to a new shard on the same nodes. Each replica applies it on its own, so this disk may be
//! ahead of the local copy of the shard map, or behind it.
//!
//! Has no state: the store has the state that a split leaves, and
//! [`LocalReplicas`](crate::node::local_replicas::LocalReplicas) the record of replicas.
//!
//! Invariants: a split is durable before it is recorded; the new replica, and the reduced slots of the
//! old one, are recorded before either is used after the split; the replica of a shard that the cluster
//! no longer has is deleted like any other.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use carillon_control::map::{META_SHARD, MetaState};
use carillon_core::ids::{Epoch, ShardId, SlotRange};
use carillon_process::task;
use carillon_raft::{AppliedRecord, Group};

use crate::node::Node;
use crate::node::local_replicas::{LocalReplica, LocalReplicaState};

/// Maximum number of elections that the old shard's leader starts in the new shard. The other
/// replicas may apply the split slightly later.
const CAMPAIGNS_MAX: u32 = 20;
/// Timeout of each election, in addition to a round trip to a quorum. By then the quorum has voted,
/// or has not applied the split yet.
const CAMPAIGN_TIMEOUT: Duration = Duration::from_millis(50);

impl Node {
    /// Records the replicas that splits have created since the last call, as far as the meta
    /// group's state on this node knows them.
    pub(super) async fn record_split_replicas(
        self: &Arc<Self>,
        meta: &MetaState,
    ) -> anyhow::Result<()> {
        let store = self.store.clone();
        let shards = task::run_blocking(move || store.shards()).await??;
        let known = self.local.all();

        let mut adopted = Vec::new();
        for (shard, (slots, applied)) in shards {
            if shard == META_SHARD {
                continue;
            }

            // A split or a merge may have changed the slots of a known replica.
            if let Some(local) = known.get(&shard) {
                let here = matches!(
                    local.state,
                    LocalReplicaState::Live | LocalReplicaState::Rebuilding
                );
                if here && local.slots != slots {
                    adopted.push((shard, LocalReplica { slots, ..*local }));
                    if let Some(replica) = self.replicas().get(shard) {
                        replica.on_split();
                        // Tell the node's routing what this replica has applied, before the map
                        // shows it.
                        let merged = replica.merges().absorbed;
                        self.cluster().merge_is_done(shard, merged);
                    }
                    // Only a split lowers the last slot; a merge raises it.
                    if slots.last < local.slots.last {
                        self.cluster().split_is_done(shard);
                    }
                }
                continue;
            }

            // State without a record comes from a split. Its voters tell the id of the new replica.
            let record = AppliedRecord::decode(applied)
                .with_context(|| format!("the applied record of shard {}", shard.0))?;
            let me = self.config.node();
            let mut voters = record.voters().into_iter();
            let Some(replica_id) = voters
                .find(|voter| voter.node == me)
                .map(|voter| voter.replica)
            else {
                // The old replica was a learner that the cluster no longer needs.
                self.delete_orphaned_state(shard, slots).await?;
                continue;
            };

            // The cluster assigns replica ids in order. So an id that it does not name is either
            // newer than this map, or belongs to a replica that was removed.
            let named = meta.names_replica(shard, replica_id);
            if !named && replica_id >= meta.next_replica_id {
                // The replica belongs to a split that the outdated map here does not show yet.
                continue;
            }
            // `since` is the map's version, its epoch, at the replica's start. Only a later map
            // deletes a replica, so one that is no longer named gets epoch 0.
            let since = if named { meta.map.epoch } else { Epoch(0) };
            let replica = LocalReplica {
                replica_id,
                slots,
                since,
                state: LocalReplicaState::Live,
            };
            adopted.push((shard, replica));
        }
        if adopted.is_empty() {
            return Ok(());
        }

        // The record and the new shard's log must not be ahead of the state. After a crash, the old shard
        // might replay its log with the reduced slots, or be deleted before it splits again.
        let flusher = self.flusher.clone();
        task::run_blocking(move || flusher.flush_now()).await??;
        self.record(adopted).await?;
        carillon_log::failpoint::hit("node.split.adopted");
        Ok(())
    }

    /// Deletes the state of a shard that belongs to no replica.
    async fn delete_orphaned_state(&self, shard: ShardId, slots: SlotRange) -> anyhow::Result<()> {
        tracing::info!(shard = shard.0, "deleting orphaned shard state");
        let store = self.store.clone();
        let clear = move || store.shard(shard, slots)?.clear();
        Ok(task::run_blocking(clear).await??)
    }

    /// Starts elections in the new shard on the node that leads the old one, until a quorum has
    /// applied the split.
    pub(super) fn campaign_after_split(&self, group: Group, old: ShardId) {
        let old = self.replicas().get(old);
        let Some(old) = old.filter(|replica| replica.is_leader()) else {
            return;
        };
        let old = old.group().clone();
        task::spawn(async move {
            let mut leadership = group.leadership();
            for _ in 0..CAMPAIGNS_MAX {
                if let Err(error) = group.campaign().await {
                    tracing::info!(shard = group.shard().0, %error, "cannot start election");
                    return;
                }
                let elected = async {
                    let _ = leadership.wait_for(|now| now.leader.is_some()).await;
                };
                // The next election discards the votes in flight, so it waits for a round trip,
                // however long that is. The old shard has its replicas on the same nodes.
                let timed_out = async {
                    let _ = old.read_index().await;
                    tokio::time::sleep(CAMPAIGN_TIMEOUT).await;
                };
                tokio::select! {
                    biased;
                    () = elected => return,
                    () = timed_out => {}
                }
            }
        });
    }

    /// Reroutes operations, deliveries and subscriptions whenever slots move to another shard.
    pub(super) async fn run_rerouting(self: Arc<Self>) {
        loop {
            self.cluster().reroute_due().await;
            // These are the shards that have got slots. Their new operations and subscriptions need
            // a route, as after a change of the leader.
            let gained = self.services.router.reroute();
            if gained.is_empty() {
                continue;
            }
            self.services.fanout.reroute();
            for shard in gained {
                self.services.router.on_leader_changed(shard);
                self.services.sessions.on_leader_changed(shard);
            }
        }
    }
}
