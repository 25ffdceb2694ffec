//! The steps of a merge on a replica: prepare, commit and roll back.
//!
//! A merge joins two shards with adjacent slots, whose replicas are on the same nodes. The
//! cluster's controller requests each step, and repeats it after a failure. Merge ids grow, so `>=`
//! means that the shard has passed this merge. `seen` is the last merge that was prepared or rolled
//! back, and `absorbed` the last one that was committed.
//!
//! The right shard is *prepared* first: it stops changing. Its state is *persisted* once that is durable
//! on this node. Then the left shard commits the merge, and so *absorbs* the right one.
//!
//! Has no state: the state machine has the merge state, and the replica the queue. Invariants: a
//! leader of a prepared shard proposes only commands that are allowed during a merge; operations
//! that were rejected meanwhile come back in a new leader epoch, so no later operation overtakes
//! them; queries do not read a persisted state, because the neighbour may already have absorbed it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_core::apply::Effects;
use carillon_core::command::{CommitMerge, PrepareMerge, RollbackMerge, TypedCommand};
use carillon_core::ids::{ShardId, SlotRange};
use carillon_core::merge::{MergeId, MergeState};
use carillon_core::reply::Reply;
use carillon_log::failpoint;
use carillon_routing::leader_epoch::LeaderEpoch;
use tokio::sync::watch;

use crate::Replica;
use crate::queue::{Origin, Proposal};

/// Timeout for applying a proposed step on this replica.
/// It cancels nothing, and only returns control to the controller, which repeats the step.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a merge step failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MergeStepError {
    /// Another replica leads, or this leader cannot accept the command now.
    #[error("this node does not lead the shard")]
    NotLeader,
    /// The step was not applied in time. It may still be applied later.
    #[error("the step was not applied in time")]
    TimedOut,
    /// The merge was rolled back, or the shard is prepared for a later one.
    #[error("the shard is no longer part of this merge")]
    Superseded,
    /// The node has no replica of one of the two shards.
    #[error("one of the shards has no replica on this node")]
    NoReplica,
    /// The absorbing replica has not reached the start of the other shard's slots yet.
    #[error("the absorbing shard is not ready on this node")]
    NotReady,
    /// A disk write failed.
    #[error("cannot persist the prepared shard: disk error")]
    Disk,
}

impl Replica {
    /// The merge state of the shard, as applied by this replica.
    pub fn merges(&self) -> MergeState {
        *self.shared.merges.borrow()
    }

    /// The merge for which the shard is prepared, if the prepared state is durable.
    pub fn persisted_merge(&self) -> Option<MergeId> {
        let persisted = MergeId(self.shared.persisted_merge.load(Ordering::Acquire));
        self.merges()
            .prepared_by
            .filter(|prepared_by| *prepared_by == persisted)
    }

    /// Records that the state prepared for this merge is durable. From now on queries do not read
    /// it.
    pub fn set_persisted_merge(&self, merge_id: MergeId) {
        self.shared.set_persisted_merge(merge_id);
    }

    /// Prepares the shard for a merge, and waits until that is applied here.
    ///
    /// # Errors
    /// [`MergeStepError`].
    pub async fn prepare_merge(&self, merge_id: MergeId) -> Result<(), MergeStepError> {
        let command = PrepareMerge { merge_id };
        let reached = |state: &MergeState| state.seen >= merge_id;
        let state = self.step(command, "shard.prepare", reached).await?;
        prepared_by(state, merge_id)
    }

    /// Waits until the shard is prepared here.
    ///
    /// # Errors
    /// [`MergeStepError`].
    pub async fn wait_until_prepared(&self, merge_id: MergeId) -> Result<(), MergeStepError> {
        let reached = |state: &MergeState| state.seen >= merge_id;
        prepared_by(self.wait_for_state(reached).await?, merge_id)
    }

    /// Rolls back the merge of the shard, and waits until that is applied here.
    ///
    /// # Errors
    /// [`MergeStepError`].
    pub async fn rollback_merge(&self, merge_id: MergeId) -> Result<(), MergeStepError> {
        let command = RollbackMerge { merge_id };
        let rolled_back =
            |state: &MergeState| state.seen >= merge_id && state.prepared_by != Some(merge_id);
        self.step(command, "shard.rollback", rolled_back)
            .await
            .map(drop)
    }

    /// Absorbs the right neighbour, and waits until that is applied here.
    ///
    /// # Errors
    /// [`MergeStepError`].
    pub async fn commit_merge(
        &self,
        merge_id: MergeId,
        shard: ShardId,
        slots: SlotRange,
    ) -> Result<(), MergeStepError> {
        let command = CommitMerge {
            merge_id,
            shard,
            slots,
        };
        let absorbed = |state: &MergeState| state.absorbed >= merge_id;
        self.step(command, "shard.commit_merge", absorbed)
            .await
            .map(drop)
    }

    /// Proposes a step unless it is already `done`, and waits until it is. `point` names a failpoint.
    async fn step(
        &self,
        command: impl TypedCommand,
        point: &'static str,
        done: impl Fn(&MergeState) -> bool,
    ) -> Result<MergeState, MergeStepError> {
        let state = self.merges();
        if done(&state) {
            return Ok(state);
        }
        if !self.is_leader() {
            return Err(MergeStepError::NotLeader);
        }
        failpoint::hit(point);
        // A step needs no order among other commands, so any epoch will do. It needs no reply
        // either, because the merge state shows its result.
        let proposal = Proposal {
            command: command.encoded(),
            origin: Origin::Nobody,
            epoch: LeaderEpoch::ANY,
        };
        if self.offer(proposal).is_err() {
            return Err(MergeStepError::NotLeader);
        }
        self.wait_for_state(done).await
    }

    async fn wait_for_state(
        &self,
        done: impl Fn(&MergeState) -> bool,
    ) -> Result<MergeState, MergeStepError> {
        let mut merges = self.shared.merges.subscribe();
        let state = merges.wait_for(done);
        match tokio::time::timeout(STEP_TIMEOUT, state).await {
            Ok(Ok(state)) => Ok(*state),
            Ok(Err(_)) | Err(_) => Err(MergeStepError::TimedOut),
        }
    }

    /// Restricts the queue while the shard is prepared for a merge. Returns whether it is.
    pub(super) fn update_merge_state(&self, merges: &mut watch::Receiver<MergeState>) -> bool {
        // Read the state while holding the lock, so that the newest state is stored last.
        let mut queue = self.queue.lock();
        let is_prepared = merges.borrow_and_update().prepared_by.is_some();
        queue.set_merge_prepared(is_prepared);
        is_prepared
    }

    /// Restarts the fan-out after a rollback: its updates of the outbox were dropped while the
    /// shard was prepared.
    pub(super) fn on_merge_rolled_back(&self) {
        if self.is_active() {
            // `true` means that this node leads. Repeating it makes the fan-out read the outbox
            // again.
            self.services.fanout.on_leadership_change(self.shard, true);
        }
    }

    /// Rejects the commands of an entry that a prepared shard did not execute, and all waiting
    /// ones. They come back in order for a new leader epoch. Returns the remaining commands with
    /// their effects. A leader epoch is a period without a rejected entry. Ending it also rejects
    /// the commands that are still in flight to this leader.
    pub(super) fn reject_prepared(
        &self,
        epoch: LeaderEpoch,
        origins: Vec<Origin>,
        effects: Vec<Effects>,
    ) -> (Vec<Origin>, Vec<Effects>) {
        let stale = {
            let mut queue = self.queue.lock();
            // Restrict the queue under the same lock that ends the epoch. Otherwise the returning
            // commands could be proposed and rejected again.
            queue.set_merge_prepared(self.merges().prepared_by.is_some());
            queue.end_epoch(epoch)
        };
        // `false`: these commands have left the queue without being proposed.
        self.services.batcher.dequeued(stale.len(), false);
        let all = origins.into_iter().zip(effects);
        let (pending, done): (Vec<_>, Vec<_>) =
            all.partition(|(_, effect)| effect.reply == Reply::MergePending);
        let pending = pending.into_iter().map(|(origin, _)| origin);
        let stale = stale.into_iter().map(|proposal| proposal.origin);
        self.reject(pending.chain(stale), self.leader());
        done.into_iter().unzip()
    }
}

/// Succeeds only if the shard is prepared for exactly this merge.
fn prepared_by(state: MergeState, merge_id: MergeId) -> Result<(), MergeStepError> {
    match state.prepared_by {
        Some(prepared_by) if prepared_by == merge_id => Ok(()),
        _ => Err(MergeStepError::Superseded),
    }
}
