//! Splits and merges of shards.

use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_proto::admin::{CancelMergeRequest, MergeShardsRequest, SplitShardRequest};

use super::{MergeEnd, call};
use crate::eventually;
use crate::harness::Cluster;

impl Cluster {
    /// Starts to split a shard in the middle. Returns the id of the new shard.
    pub async fn split(&self, shard_id: u32) -> Result<u32> {
        let mut admin = self.admin()?;
        let request = SplitShardRequest {
            shard_id,
            slot: None,
            force: false,
        };
        let answer = admin.split_shard(call(request));
        Ok(answer.await?.into_inner().new_shard_id)
    }

    /// Waits until the cluster is idle with this number of shards.
    pub async fn wait_split(&self, shards: usize, limit: Duration) -> Result<()> {
        eventually(limit, async || {
            let known = self.wait_idle(Duration::ZERO).await?;
            ensure!(known.len() == shards, "not {shards} shards: {known:?}");
            Ok(())
        })
        .await
    }

    /// Starts to merge a shard with its right neighbour. Returns the id of the neighbour.
    pub async fn merge(&self, shard_id: u32) -> Result<u32> {
        let mut admin = self.admin()?;
        let request = MergeShardsRequest {
            shard_id,
            force: false,
        };
        let answer = admin.merge_shards(call(request));
        Ok(answer.await?.into_inner().absorbed_shard_id)
    }

    /// Cancels a merge. Returns whether that was still possible.
    pub async fn cancel_merge(&self, shard_id: u32) -> Result<bool> {
        let mut admin = self.admin()?;
        let request = CancelMergeRequest { shard_id };
        let answer = admin.cancel_merge(call(request));
        Ok(answer.await?.into_inner().changed)
    }

    /// Waits until the cluster is idle after a merge, and returns its outcome.
    pub async fn wait_merge(
        &self,
        shard_id: u32,
        absorbed_shard_id: u32,
        limit: Duration,
    ) -> Result<MergeEnd> {
        let shards = self.wait_idle(limit).await?;
        let is_there = |id: u32| shards.iter().any(|shard| shard.shard_id == id);
        ensure!(
            is_there(shard_id),
            "shard {shard_id} is missing: {shards:?}"
        );
        Ok(if is_there(absorbed_shard_id) {
            MergeEnd::Cancelled
        } else {
            MergeEnd::Merged
        })
    }
}
