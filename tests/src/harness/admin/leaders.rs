//! Leaders of shards, and transfers of leaderships.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::TransferLeaderRequest;

use super::call;
use crate::eventually;
use crate::harness::Cluster;

/// Time limit for a leader transfer, including retries.
const TRANSFER_LIMIT: Duration = Duration::from_secs(15);

impl Cluster {
    /// Waits until every running node sees all running nodes, and a leader of each shard.
    pub async fn wait_all_leaders(&self, limit: Duration) -> Result<()> {
        let up = self.up_ids();
        eventually(limit, async || {
            for id in &up {
                let seen = self.overview(*id).await?;
                let has_leaders = seen.shards > 0
                    && seen.shards_with_leader == seen.shards
                    && seen.meta_leader_node_id != 0;
                let sees_all = seen.nodes_up as usize == up.len();
                ensure!(has_leaders && sees_all, "node {id} sees {seen:?}");
            }
            Ok(())
        })
        .await
    }

    /// Waits until the preferred node of each shard is its leader.
    pub async fn wait_preferred_leaders(&self, limit: Duration) -> Result<()> {
        eventually(limit, async || {
            for shard in self.data_shards().await? {
                let is_preferred = shard.leader_node_id == shard.preferred_leader_node_id;
                ensure!(is_preferred, "the preferred node does not lead {shard:?}");
            }
            Ok(())
        })
        .await
    }

    /// Returns the number of shards that each node leads, including the meta group.
    pub async fn leader_counts(&self) -> Result<BTreeMap<u64, usize>> {
        let mut counts: BTreeMap<u64, usize> =
            self.node_ids().into_iter().map(|id| (id, 0)).collect();
        for shard in self.shards().await? {
            *counts.entry(shard.leader_node_id).or_default() += 1;
        }
        Ok(counts)
    }

    /// Returns the node with the most leaders.
    pub async fn leader_heavy_node(&self) -> Result<u64> {
        let counts = self.leader_counts().await?;
        let most = counts.into_iter().filter(|(id, _)| *id != 0);
        let most = most.max_by_key(|(_, count)| *count);
        Ok(most.context("the cluster has no nodes")?.0)
    }

    /// Transfers a shard's leadership to a node, and retries while the node is not ready for it.
    pub async fn transfer(&self, shard_id: u32, target_node_id: u64) -> Result<()> {
        let request = TransferLeaderRequest {
            shard_id,
            target_node_id,
        };
        let transferred = eventually(TRANSFER_LIMIT, async || {
            let answer = self.admin()?.transfer_leader(call(request)).await?;
            let leader = answer.get_ref().leader_node_id;
            ensure!(leader == target_node_id, "node {leader} leads it");
            Ok(())
        });
        transferred
            .await
            .with_context(|| format!("cannot transfer shard {shard_id} to node {target_node_id}"))
    }

    /// Transfers the leadership of all of a node's shards to other nodes.
    pub async fn transfer_all_leaders(&self, id: u64) -> Result<()> {
        let others: Vec<u64> = self
            .up_ids()
            .into_iter()
            .filter(|other| *other != id)
            .collect();
        for (number, shard) in self.shards().await?.iter().enumerate() {
            if shard.leader_node_id == id {
                self.transfer(shard.shard_id, others[number % others.len()])
                    .await?;
            }
        }
        Ok(())
    }
}
