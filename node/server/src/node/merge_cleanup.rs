//! The local part of merges: makes the prepared shard durable, and ends replicas that were merged
//! into their neighbour. The left shard of a merge survives, and absorbs the right one.
//!
//! The controller first *prepares* the right shard, which stops its writes. Each node then persists
//! that state, and reports it. Last, the left shard commits a log entry with which each replica
//! takes over the right shard's keys on its own disk. The entry carries no data, so each replica
//! must have that state, also after a crash.
//!
//! Has no state. Invariants: a prepared shard is reported as persisted only when it is durable, and
//! when no replica of the absorbing shard can be built from the start of its log; the log of a
//! merged shard is deleted only after the merge is durable.

use anyhow::Context as _;
use carillon_control::map::Merge;
use carillon_core::ids::ShardId;
use carillon_core::merge::MergeId;
use carillon_log::failpoint;
use carillon_process::task;
use carillon_shard::merge::MergeStepError;
use carillon_shard::{Replica, flush};

use crate::node::Node;
use crate::node::local_replicas::LocalReplicaState;

impl Node {
    /// Makes the prepared right shard of a merge durable on this node, and makes sure that the left
    /// shard can absorb it.
    ///
    /// # Errors
    /// [`MergeStepError`]; the call may be repeated.
    pub(super) async fn persist_prepared_merge(&self, merge: &Merge) -> Result<(), MergeStepError> {
        let left = self.replicas().get(merge.shard_id);
        let left = left.ok_or(MergeStepError::NoReplica)?;
        // Merge ids grow, so this is a repeated call after the merge.
        if left.merges().absorbed >= merge.merge_id {
            return Ok(());
        }

        let right = self.replicas().get(merge.absorbed_shard_id);
        let right = right.ok_or(MergeStepError::NoReplica)?;
        right.wait_until_prepared(merge.merge_id).await?;
        // Without the start of the log, a new replica of the left shard gets a snapshot. See
        // `is_ready_for`.
        if !flush::purge_log_starts(&self.flusher, std::slice::from_ref(&left)).await {
            return Err(MergeStepError::NotReady);
        }
        if !is_ready_for(&left, &right) {
            return Err(MergeStepError::NotReady);
        }

        // The flush covers the whole store of this node, and so the right shard's prepared state.
        let flusher = self.flusher.clone();
        let flushed = task::run_blocking(move || flusher.flush_now()).await;
        match flushed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "cannot persist the prepared merge");
                return Err(MergeStepError::Disk);
            }
            // The runtime is stopping.
            Err(_) => return Err(MergeStepError::Disk),
        }
        right.set_persisted_merge(merge.merge_id);
        failpoint::hit("node.merge.persisted");
        Ok(())
    }

    /// The merge for which a replica is prepared, if the prepared state is durable and the left
    /// replica can absorb it.
    pub(super) fn persisted_merge_of(&self, right: &Replica) -> Option<MergeId> {
        let merge_id = right.persisted_merge()?;
        let meta = self.cluster().meta();
        let mut merges = meta.merges.values();
        let merge = merges
            .find(|merge| merge.merge_id == merge_id && merge.absorbed_shard_id == right.shard())?;
        let left = self.replicas().get(merge.shard_id)?;
        is_ready_for(&left, right).then_some(merge_id)
    }

    /// Lets the left shard of a merge absorb the right one. This node must lead the left shard.
    ///
    /// # Errors
    /// [`MergeStepError`]; the call may be repeated.
    pub(super) async fn commit_merge(&self, merge: &Merge) -> Result<(), MergeStepError> {
        let meta = self.cluster().meta();
        let left = self.replicas().get(merge.shard_id);
        let left = left.ok_or(MergeStepError::NoReplica)?;
        if left.merges().absorbed >= merge.merge_id {
            return Ok(());
        }
        let right = meta.map.shard(merge.absorbed_shard_id);
        let slots = right.ok_or(MergeStepError::Superseded)?.slots;
        // A learner is a replica that is being added, and does not vote yet. Its node may not have
        // the state of the right shard.
        if !left.group().status().learners.is_empty() {
            return Err(MergeStepError::NotReady);
        }

        let right = self.replicas().get(merge.absorbed_shard_id);
        // Read the load now: the right replica ends with the merge.
        let load = right.map_or(0, |right| right.load_per_second());
        left.commit_merge(merge.merge_id, merge.absorbed_shard_id, slots)
            .await?;
        // The next merge may follow at once, and must not take this shard for a small one.
        left.absorb_load(load);
        Ok(())
    }

    /// Ends the replicas that were merged into their neighbours.
    /// `delete_shard` calls [`Self::release_to_neighbour`] first, and then deletes only the log.
    pub(super) async fn end_merged_replicas(&self) -> anyhow::Result<()> {
        for replica in self.replicas().all() {
            if !replica.reader().is_merged() {
                continue;
            }
            let shard = replica.shard();
            let local = self.local.all().get(&shard).copied();
            let local = local.with_context(|| {
                format!(
                    "shard {} is missing in the record of local replicas",
                    shard.0
                )
            })?;
            anyhow::ensure!(
                local.state == LocalReplicaState::Live,
                "the merged replica is already being deleted"
            );
            self.delete_shard(shard, local).await?;
        }
        Ok(())
    }

    /// Stops a replica whose state its neighbour has absorbed, and waits until the merge is
    /// durable.
    /// The caller may then delete the replica's log.
    pub(super) async fn release_to_neighbour(&self, shard: ShardId) -> anyhow::Result<()> {
        if let Some(replica) = self.replicas().remove(shard) {
            replica.retire().await;
        }
        let flusher = self.flusher.clone();
        task::run_blocking(move || flusher.flush_now()).await??;
        failpoint::hit("node.merge.durable");
        Ok(())
    }
}

/// Whether the left replica can absorb the right one. Its slots must end where the others begin,
/// and the start of its log must be purged: a replica built from that start would replay the merge
/// without having the right shard's state.
fn is_ready_for(left: &Replica, right: &Replica) -> bool {
    let slots = left.reader().slots().joined(right.reader().slots());
    slots.is_some() && left.group().status().purged.is_some()
}
