//! Pauses the proposals of a shard, so that a backup or an archive checkpoint has all shards at the
//! same point in time.
//!
//! While a [`ProposalPause`] exists, the replica proposes nothing, and new commands wait in order.
//! Once all shards are paused and have applied their entries, each one takes a snapshot or records
//! its last entry. If a replica has led from before that point in time until after it, it has all entries
//! of its shard.
//!
//! Has no state: the queue has the pause.

use std::sync::Arc;

use carillon_core::SlotRange;
use carillon_routing::leader_epoch::LeaderEpoch;
use carillon_store::ShardSnapshot;

use crate::Replica;

/// A replica that proposes nothing until this is dropped.
pub struct ProposalPause {
    replica: Arc<Replica>,
    epoch: LeaderEpoch,
}

impl Replica {
    /// Pauses proposals, and waits until all proposed entries are applied. Returns `None` if this
    /// replica does not lead, or is already paused. The wait has no time limit, so the caller must
    /// set one. Dropping the future ends the pause.
    pub async fn pause(self: &Arc<Self>) -> Option<ProposalPause> {
        let pause = {
            let mut queue = self.queue.lock();
            let epoch = queue.leadership().epoch;
            // A ready replica leads, and has applied everything that earlier leaders have
            // committed.
            let is_paused = queue.is_ready() && queue.pause();
            is_paused.then(|| ProposalPause {
                replica: self.clone(),
                epoch,
            })
        }?;
        loop {
            // Register before the check, so that no notification is missed.
            let mut idle = std::pin::pin!(self.idle.notified());
            idle.as_mut().enable();
            if self.queue.lock().entries_in_flight == 0 {
                return Some(pause);
            }
            idle.await;
        }
    }
}

/// The position of a shard while it was paused.
pub struct ReplicaCheckpoint {
    /// The replica that leads the shard.
    pub replica: Arc<Replica>,
    /// The slots of the shard.
    pub slots: SlotRange,
    /// The index of the last applied log entry.
    pub index: u64,
    /// Whether the shard is prepared for a merge.
    pub is_prepared: bool,
}

impl ProposalPause {
    /// Whether this replica has led without a gap since the pause began. A majority confirms that
    /// it leads now, and any gap would have changed its leader epoch.
    async fn has_led_since(&self) -> bool {
        let replica = &self.replica;
        replica.group.read_index().await.is_ok() && replica.leader_epoch() == Some(self.epoch)
    }

    /// Returns the shard's position, if this replica has led since the pause began. Then ends the
    /// pause.
    pub async fn checkpoint(self) -> Option<ReplicaCheckpoint> {
        let has_led_since = self.has_led_since().await;
        has_led_since.then(|| ReplicaCheckpoint {
            replica: self.replica.clone(),
            slots: self.replica.reader.slots(),
            index: self.replica.group.applied_index(),
            is_prepared: self.replica.merges().prepared_by.is_some(),
        })
    }

    /// Takes a snapshot of the shard, if this replica has led since the pause began. Then ends the
    /// pause.
    pub async fn snapshot(self) -> Option<ShardSnapshot> {
        if !self.has_led_since().await {
            return None;
        }
        let replica = &self.replica;
        let snapshot = replica.reader.snapshot();
        snapshot
            .inspect_err(|error| tracing::error!(shard = replica.shard.0, %error, "cannot take snapshot of shard"))
            .ok()
    }
}

impl Drop for ProposalPause {
    fn drop(&mut self) {
        self.replica.queue.lock().resume();
        // Ask the node's batcher for a log entry, because commands may have waited.
        self.replica.arm();
    }
}
