//! Compares the replicas of a shard by checksums. Has no state.
//!
//! A shard may have 32 GiB, so a comparison has *steps*. Each step proposes a log entry, at which
//! all replicas pin their state, and hashes the same range of keys there. So no limit of time depends
//! on the size of the shard, and no replica keeps an old state for long.
//!
//! Before cluster version 2 a replica may only know whole shards, so a comparison has one step.

use std::time::Duration;

use carillon_api::error::Reason;
use carillon_control::map::{ClusterVersion, ShardDescriptor};
use carillon_core::command::Checksum;
use carillon_core::ids::{NodeId, ShardId, Slot};
use carillon_proto::admin::{ChecksumShardResponse, ReplicaChecksum};
use carillon_proto::internal::ChecksumRequest;
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::AdminService;
use crate::errors::status_with_reason;

/// Size of a step of [`AdminService::checksum`], in bytes. It is fixed, so that equal states have equal
/// checksums in each call.
const STEP_BYTES: u64 = 4 << 20;
/// Replicas that do not return the checksum of a step within this time are left out.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for committing the checksum command in the shard.
const ORDERED_TIMEOUT: Duration = Duration::from_secs(5);

/// The checksums of one range of a shard's keys.
pub struct ComparedRange {
    /// The checksum of each replica that has answered, ordered by node.
    pub replicas: Vec<ReplicaChecksum>,
    /// The log index of the checksums; `None` if they have different ones, or no replica has answered.
    /// A replica that has just restarted may answer for a repetition of the command.
    pub log_index: Option<u64>,
    /// The first key after the range; `None` at the end of the shard.
    pub next_key: Option<Vec<u8>>,
    /// The last slot of the shard at that time.
    pub last_slot: Slot,
}

/// Whether some of the checksums differ.
pub fn differ(replicas: &[ReplicaChecksum]) -> bool {
    (replicas.windows(2)).any(|pair| pair[0].checksum != pair[1].checksum)
}

/// Adds the checksum of a further range. The ranges have different keys, so an exclusive or of their
/// hashes loses no difference.
fn add_range(total: &mut ReplicaChecksum, range: &ReplicaChecksum) {
    let hash = |of: &ReplicaChecksum| u128::from_str_radix(&of.checksum, 16).unwrap_or_default();
    total.checksum = format!("{:032x}", hash(total) ^ hash(range));
    total.keys += range.keys;
    total.bytes += range.bytes;
}

impl AdminService {
    /// Compares the whole state of all replicas of a shard. A replica that misses a step is left out.
    ///
    /// # Errors
    /// When the shard does not exist, or has no leader.
    pub async fn checksum(&self, shard: ShardId) -> Result<ChecksumShardResponse, Status> {
        let shard = self.descriptor(shard).await?;
        let first = (self.compare_range(&shard, &shard.nodes(), &[], STEP_BYTES)).await?;
        let (mut totals, mut log_index, mut next_key) =
            (first.replicas, first.log_index, first.next_key);

        while let Some(from_key) = next_key {
            let nodes = Vec::from_iter(totals.iter().map(|total| NodeId(total.node_id)));
            let step = (self.compare_range(&shard, &nodes, &from_key, STEP_BYTES)).await?;
            totals.retain_mut(|total| {
                let range = step.replicas.iter().find(|of| of.node_id == total.node_id);
                range.map(|range| add_range(total, range)).is_some()
            });
            (log_index, next_key) = (log_index.and(step.log_index), step.next_key);
        }

        // A replica without an answer proves nothing, so the shard does not count as consistent.
        let is_complete = log_index.is_some() && totals.len() == shard.replicas.len();
        Ok(ChecksumShardResponse {
            log_index: log_index.unwrap_or(0),
            consistent: is_complete && !differ(&totals),
            replicas: totals,
        })
    }

    /// Lets the shard's replicas on `nodes` hash about `bytes_max` bytes from a key on, at the same log index.
    ///
    /// # Errors
    /// When the shard has no leader.
    pub async fn compare_range(
        &self,
        shard: &ShardDescriptor,
        nodes: &[NodeId],
        from_key: &[u8],
        bytes_max: u64,
    ) -> Result<ComparedRange, Status> {
        let mut request = ChecksumRequest {
            shard_id: shard.shard_id.0,
            nonce: rand::random(),
            ..ChecksumRequest::default()
        };
        if self.context.cluster.meta().cluster_version >= ClusterVersion::V2 {
            (request.from_key, request.bytes_max) = (from_key.to_vec().into(), bytes_max);
        }

        // If the leader changes meanwhile, the router sends the command again.
        let command = Checksum {
            nonce: request.nonce,
        };
        let (router, deadline) = (&self.context.router, Instant::now() + ORDERED_TIMEOUT);
        let ordered = router.command_at(shard.slots.first, &command, deadline);
        // Shards do not reject this command.
        let _ = ordered.await.map_err(|error| {
            let metadata = [("shard_id", shard.shard_id.0.to_string())];
            status_with_reason(Reason::NoLeader, error.to_string(), metadata)
        })?;

        let requests = nodes.iter().map(|node| async {
            let client = self.client(*node).ok()?;
            let answer = timeout(STEP_TIMEOUT, client.checksum(request.clone()));
            answer.await.ok()?.ok()
        });
        let answers = Vec::from_iter(join_all(requests).await.into_iter().flatten());

        let log_index = answers.first().map(|answer| answer.log_index);
        let last_slot = answers.iter().filter_map(|answer| answer.last_slot).min();
        // Replicas that differ may end at different keys. The smallest one skips nothing on any.
        let next_keys = answers.iter().map(|answer| answer.next_key.to_vec());
        Ok(ComparedRange {
            log_index: log_index.filter(|index| answers.iter().all(|of| of.log_index == *index)),
            next_key: next_keys.filter(|key| !key.is_empty()).min(),
            last_slot: last_slot.map_or(shard.slots.last, |slot| Slot(slot as u16)),
            replicas: answers.into_iter().filter_map(|of| of.checksum).collect(),
        })
    }
}
