//! Applies the commands about merges. The left shard survives, and absorbs its right neighbour.
//!
//! These commands only record the step in the meta group. The controller does the work: it moves
//! the right shard to the nodes of the left one, stops its writes, and joins their slots. Each
//! change raises the map's **epoch**, which invalidates commands that were planned before.
//!
//! A merge passes the steps `Colocating`, `Preparing` and `Committing`. Until the last one it can be
//! cancelled; a prepared shard then passes `RollingBack`.

use carillon_types::ids::{ShardId, SlotRange, TimestampMs};
use carillon_types::merge::MergeId;

use super::cluster_role::{Boundary, check_boundary_change};
use crate::map::ShardDescriptor;
use crate::map::command::{
    CancelMerge, CommitMerge, FinishMerge, FinishMergeCancel, PrepareMerge, StartMerge,
};
use crate::map::error::MetaCommandError;
use crate::map::events::ClusterEventKind;
use crate::map::merges::{MERGES_MAX, Merge, MergeError, MergeReason, MergeStep};
use crate::map::reply::MetaStateUpdated;
use crate::map::state::MetaState;

pub(super) fn start(
    state: &mut MetaState,
    command: StartMerge,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let (shard_id, absorbed_shard_id) = (command.shard_id, command.absorbed_shard_id);
    // A repeated command finds its merge running.
    if let Some(running) = state.merges.get(&shard_id)
        && running.absorbed_shard_id == absorbed_shard_id
        && running.step != MergeStep::RollingBack
    {
        return Ok(state.updated(false));
    }

    // An operator's request has no epoch, because it does not depend on a plan.
    if let Some(epoch) = command.epoch {
        state.check_epoch(epoch)?;
    }
    let Some(left) = state.map.shard(shard_id) else {
        return Err(MetaCommandError::UnknownShard { shard_id });
    };
    if state.map.shard(absorbed_shard_id).is_none() && absorbed_shard_id < state.next_shard_id {
        // The id was assigned once and has left the map. So the merge has finished, and this is a
        // repeated command.
        return Ok(state.updated(false));
    }

    let right = state.map.right_of(shard_id);
    let right = right.ok_or(MergeError::NoNeighbour { shard_id })?;
    if right.shard_id != absorbed_shard_id {
        return Err(MergeError::NotNeighbours {
            shard_id,
            absorbed_shard_id,
        }
        .into());
    }

    // A read-only cluster may merge only where its source, which it replicates, has merged.
    if let Some(absorbed) = state.map.shard(absorbed_shard_id) {
        check_boundary_change(state, absorbed.slots.first, Boundary::Removed)?;
    }
    for shard_id in [shard_id, absorbed_shard_id] {
        check_is_at_rest(state, shard_id)?;
    }
    check_alike(state, command.reason, left, right)?;
    if state.merges.len() >= MERGES_MAX {
        return Err(MergeError::TooMany { max: MERGES_MAX }.into());
    }

    let merge_id = state.next_merge_id;
    state.next_merge_id = MergeId(merge_id.0 + 1);
    let merge = Merge {
        merge_id,
        shard_id,
        absorbed_shard_id,
        step: MergeStep::Colocating,
        reason: command.reason,
        started_at: command.at,
        step_since: command.at,
    };
    state.merges.insert(shard_id, merge);
    state.record(
        command.at,
        ClusterEventKind::MergeStarted {
            shard_id,
            absorbed_shard_id,
            reason: command.reason,
        },
    );
    state.next_epoch();
    Ok(state.updated(true))
}

/// Returns an error if the two shards cannot have the same nodes, or must not become one.
fn check_alike(
    state: &MetaState,
    reason: MergeReason,
    left: &ShardDescriptor,
    right: &ShardDescriptor,
) -> Result<(), MergeError> {
    let (shard_id, absorbed_shard_id) = (left.shard_id, right.shard_id);
    // A placement rule may isolate slots in a shard of their own. The reason `Source` overrides
    // that: a standby replays the log of its source cluster, and must repeat each of its merges.
    if reason != MergeReason::Source && state.rules.separate(left.slots, right.slots) {
        return Err(MergeError::SeparatedByRule {
            shard_id,
            absorbed_shard_id,
        });
    }
    if left.replicas.len() != right.replicas.len() {
        return Err(MergeError::ReplicaCountsDiffer {
            shard_id,
            absorbed_shard_id,
        });
    }
    Ok(())
}

/// Returns an error if the shard is being merged, moved, split or recovered.
fn check_is_at_rest(state: &MetaState, shard_id: ShardId) -> Result<(), MetaCommandError> {
    state.check_not_merging(shard_id)?;
    state.check_not_moving(shard_id)?;
    state.check_not_splitting(shard_id)?;
    state.check_not_recovering(shard_id)
}

/// Returns an error unless both shards are on the same nodes and do not move.
fn check_together(state: &MetaState, merge: &Merge) -> Result<(), MetaCommandError> {
    let moves =
        |shard_id| state.moves.contains_key(shard_id) || state.recoveries.contains_key(shard_id);
    let together = state
        .merging(merge)
        .is_some_and(|(surviving, absorbed)| surviving.nodes() == absorbed.nodes());
    if !together || moves(&merge.shard_id) || moves(&merge.absorbed_shard_id) {
        let merge_id = merge.merge_id;
        return Err(MergeError::NotColocated { merge_id }.into());
    }
    Ok(())
}

pub(super) fn prepare(
    state: &mut MetaState,
    PrepareMerge { merge_id, at }: PrepareMerge,
) -> Result<MetaStateUpdated, MetaCommandError> {
    advance(state, merge_id, MergeStep::Preparing, at)
}

pub(super) fn commit(
    state: &mut MetaState,
    CommitMerge { merge_id, at }: CommitMerge,
) -> Result<MetaStateUpdated, MetaCommandError> {
    advance(state, merge_id, MergeStep::Committing, at)
}

/// Advances a merge to its next step. Does nothing if the merge has ended.
fn advance(
    state: &mut MetaState,
    merge_id: MergeId,
    to: MergeStep,
    at: TimestampMs,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(merge) = state.merge(merge_id).cloned() else {
        return Ok(state.updated(false));
    };
    match (merge.step, to) {
        (MergeStep::Colocating, MergeStep::Preparing)
        | (MergeStep::Preparing, MergeStep::Committing) => check_together(state, &merge)?,
        (MergeStep::Preparing, MergeStep::RollingBack) => {}
        (step, to) if step == to => return Ok(state.updated(false)),
        (step, _) => return Err(MergeError::WrongStep { merge_id, step }.into()),
    }

    let merge = state
        .merge_mut(merge_id)
        .expect("the merge was found before");
    merge.step = to;
    merge.step_since = at;
    state.next_epoch();
    Ok(state.updated(true))
}

pub(super) fn cancel(
    state: &mut MetaState,
    CancelMerge { merge_id, at }: CancelMerge,
) -> Result<MetaStateUpdated, MetaCommandError> {
    match state.merge(merge_id).map(|merge| merge.step) {
        Some(MergeStep::Colocating) => finish_cancel(state, FinishMergeCancel { merge_id, at }),
        Some(MergeStep::Preparing) => advance(state, merge_id, MergeStep::RollingBack, at),
        // The left shard may already have absorbed the right one in its own log.
        Some(MergeStep::Committing) => Err(MergeError::AlreadyCommitting { merge_id }.into()),
        Some(MergeStep::RollingBack) | None => Ok(state.updated(false)),
    }
}

/// Removes a cancelled merge, once the right shard is released or if it was never prepared.
pub(super) fn finish_cancel(
    state: &mut MetaState,
    FinishMergeCancel { merge_id, at }: FinishMergeCancel,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(merge) = state.merge(merge_id).cloned() else {
        return Ok(state.updated(false));
    };
    match merge.step {
        MergeStep::Colocating | MergeStep::RollingBack => {}
        step => return Err(MergeError::WrongStep { merge_id, step }.into()),
    }
    state.merges.remove(&merge.shard_id);
    // The controller pauses from this time on, before it starts another merge.
    state.merge_cancelled_at = at;
    state.record(
        at,
        ClusterEventKind::MergeCancelled {
            shard_id: merge.shard_id,
            absorbed_shard_id: merge.absorbed_shard_id,
        },
    );
    state.next_epoch();
    Ok(state.updated(true))
}

/// Updates the map after the right shard was merged into the left one.
pub(super) fn finish(
    state: &mut MetaState,
    FinishMerge { merge_id, at }: FinishMerge,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(merge) = state.merge(merge_id).cloned() else {
        return Ok(state.updated(false));
    };
    if merge.step != MergeStep::Committing {
        let step = merge.step;
        return Err(MergeError::WrongStep { merge_id, step }.into());
    }

    let shards = &mut state.map.shards;
    let index = shards
        .iter()
        .position(|shard| shard.shard_id == merge.absorbed_shard_id);
    let removed = shards.remove(index.expect("a merge has two shards"));
    let surviving = shards
        .iter_mut()
        .find(|shard| shard.shard_id == merge.shard_id);
    let surviving = surviving.expect("a merge has two shards");
    surviving.slots = SlotRange {
        first: surviving.slots.first,
        last: removed.slots.last,
    };

    // A standby treats a merge of its source like a requested one, so that it lasts after a
    // promotion. It does not if a manager, such as the Kubernetes operator, owns the number of
    // shards.
    let is_adopted = merge.reason == MergeReason::Source && state.adopts_source_shards();
    if merge.reason == MergeReason::Requested || is_adopted {
        // Lower the minimum, so that the cluster does not split a shard to reach it again. The
        // count leaves out the shards that exist only because a rule isolates slots.
        let remaining = state.shards_counted().max(1);
        state.settings.shards_min = state.settings.shards_min.min(remaining);
    }

    state.merges.remove(&merge.shard_id);
    // A merge also makes the observed loads outdated, so the next split for size or load waits.
    state.last_split_at = at;
    state.record(
        at,
        ClusterEventKind::MergeFinished {
            shard_id: merge.shard_id,
            absorbed_shard_id: merge.absorbed_shard_id,
        },
    );
    state.next_epoch();
    Ok(state.updated(true))
}
