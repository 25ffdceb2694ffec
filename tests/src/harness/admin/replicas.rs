//! Logs and states of replicas: purges, lags and checksums.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::{
    ChecksumShardRequest, FlushShardRequest, ShardStatus, replica_status::Role,
};

use crate::harness::Cluster;
use crate::{eventually, rpc};

/// Time limit for the purge of a log after a flush.
const PURGE_LIMIT: Duration = Duration::from_secs(5);
/// Time limit for the checksum of one shard.
const CHECKSUM_LIMIT: Duration = Duration::from_secs(20);

impl Cluster {
    /// Flushes a shard's state on a node, and purges its log there.
    pub async fn flush_shard(&self, shard_id: u32, node_id: u64) -> Result<u64> {
        let mut admin = self.admin()?;
        let request = FlushShardRequest { shard_id, node_id };
        let answer = admin
            .flush_shard(rpc::within(request, CHECKSUM_LIMIT))
            .await;
        let answer = answer
            .with_context(|| format!("could not flush shard {shard_id} on node {node_id}"))?;
        Ok(answer.into_inner().flushed_index)
    }

    /// Flushes and purges the shards of all other nodes, so that a node that is down needs
    /// snapshots. Waits until `expected` of its shards need one.
    pub async fn purge_beyond(
        &self,
        down: u64,
        last_before: &BTreeMap<u32, u64>,
        expected: usize,
    ) -> Result<()> {
        let others = |shard: &ShardStatus| {
            let mut replicas = shard.replicas.clone();
            replicas.retain(|replica| replica.node_id != down);
            replicas
        };
        for shard in self.data_shards().await? {
            for replica in others(&shard) {
                self.flush_shard(shard.shard_id, replica.node_id).await?;
            }
        }
        let needs_snapshot = |shard: &&ShardStatus| {
            let is_purged = |last: &u64| {
                others(shard)
                    .iter()
                    .all(|replica| replica.purged_index > *last)
            };
            last_before.get(&shard.shard_id).is_some_and(is_purged)
        };
        eventually(PURGE_LIMIT, async || {
            let lagging = self
                .data_shards()
                .await?
                .iter()
                .filter(needs_snapshot)
                .count();
            ensure!(lagging >= expected, "{lagging} shards need a snapshot");
            Ok(())
        })
        .await
    }

    /// Returns the last log index of each of a node's shards.
    pub async fn last_indexes(&self, id: u64) -> Result<BTreeMap<u32, u64>> {
        let shards = self.shards().await?;
        let of_node = |shard: &ShardStatus| {
            let mut replicas = shard.replicas.iter();
            let replica = replicas.find(|replica| replica.node_id == id)?;
            (replica.role() != Role::Unknown).then_some((shard.shard_id, replica.last_log_index))
        };
        Ok(shards.iter().filter_map(of_node).collect())
    }

    /// Waits until a node has applied all log entries that any replica of its shards had at the
    /// time of the call.
    pub async fn wait_caught_up(&self, id: u64, limit: Duration) -> Result<()> {
        let last = |shard: &ShardStatus| {
            let replicas = shard.replicas.iter();
            replicas.map(|replica| replica.last_log_index).max()
        };
        let shards = self.shards().await?;
        let shards = shards.iter();
        let expected: BTreeMap<u32, u64> = shards
            .filter_map(|shard| Some((shard.shard_id, last(shard)?)))
            .collect();
        eventually(limit, async || {
            for shard in self.shards().await? {
                let replica = shard.replicas.iter().find(|replica| replica.node_id == id);
                let expected = expected.get(&shard.shard_id).copied().unwrap_or(0);
                let is_lagging = replica.is_some_and(|replica| replica.applied_index < expected);
                ensure!(!is_lagging, "node {id} lacks entries of {shard:?}");
            }
            Ok(())
        })
        .await
    }

    /// Compares the checksums of all replicas of all shards, and retries within `limit` while a
    /// replica does not answer.
    ///
    /// # Panics
    /// If replicas have different checksums at the same log index.
    pub async fn check_checksums(&self, limit: Duration) -> Result<()> {
        for shard in self.data_shards().await? {
            eventually(limit, async || self.compare_replicas(shard.shard_id).await).await?;
        }
        Ok(())
    }

    async fn compare_replicas(&self, shard_id: u32) -> Result<()> {
        // A replica may have moved since the last attempt.
        let shards = self.shards().await?;
        let Some(shard) = shards.iter().find(|shard| shard.shard_id == shard_id) else {
            return Ok(());
        };
        let request = rpc::within(ChecksumShardRequest { shard_id }, CHECKSUM_LIMIT);
        let answer = self.admin()?.checksum_shard(request).await?.into_inner();
        let differs = answer.replicas.windows(2).any(|pair| {
            (&pair[0].checksum, pair[0].keys, pair[0].bytes)
                != (&pair[1].checksum, pair[1].keys, pair[1].bytes)
        });
        assert!(
            !differs,
            "the replicas of shard {shard_id} differ: {answer:?}"
        );
        let is_complete = answer.consistent && answer.replicas.len() == shard.replicas.len();
        ensure!(is_complete, "no checksum of {shard:?}: {answer:?}");
        Ok(())
    }
}
