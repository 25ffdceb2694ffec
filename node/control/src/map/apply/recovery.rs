//! Applies the commands that recover a shard which has lost its quorum.
//!
//! An operator chooses a **survivor**, one of the remaining replicas. The map then names a single new replica
//! on the survivor's node, which takes over its data. Writes that only the lost replicas had are gone, so the
//! cluster records a **rewind** of its history.

use carillon_types::ids::{NodeId, Replica, ReplicaId, ShardId, Slot, TimestampMs};

use crate::map::ShardDescriptor;
use crate::map::command::{FinishRecovery, RecordRewind, RecoverShard};
use crate::map::error::MetaCommandError;
use crate::map::events::ClusterEventKind;
use crate::map::merges::MergeStep;
use crate::map::recovery::{AdvanceReferenceRebuild, Recovery};
use crate::map::registry::NodeState;
use crate::map::reply::MetaStateUpdated;
use crate::map::state::{MetaState, REVOKED_IDENTITY};

impl MetaState {
    /// The shards that a recovery removes from the map, because the survivor has missed their splits.
    ///
    /// The survivor is on `node`, and its slots end at `last`. So it still has the slots of these shards,
    /// and takes them back. `None` if it does not fit the map: it has missed a merge, or another node may
    /// have newer data of one of these shards.
    pub fn missed_splits(
        &self,
        shard: &ShardDescriptor,
        node: NodeId,
        last: Slot,
    ) -> Option<Vec<ShardId>> {
        let (split, merge) = (
            self.splits.get(&shard.shard_id),
            self.merges.get(&shard.shard_id),
        );
        let committing = merge.filter(|merge| merge.step == MergeStep::Committing);
        let absorbed = committing.and_then(|merge| self.map.shard(merge.absorbed_shard_id));
        // The survivor has applied a running split, or a merge that is being committed. The map
        // follows when that finishes, so no shard is removed now.
        // `split.slot` is the first slot of the new shard.
        if split.is_some_and(|split| split.slot.0 - 1 == last.0)
            || absorbed.is_some_and(|absorbed| absorbed.slots.last == last)
        {
            return Some(Vec::new());
        }

        // `inside[0]` is the shard itself, and the others were split from it. For example, the
        // survivor has slots 0–99, and the map has shards with 0–49 and 50–99. The second one is
        // removed.
        let is_inside =
            |of: &&ShardDescriptor| (shard.slots.first..=last).contains(&of.slots.first);
        let inside = Vec::from_iter(self.map.shards.iter().filter(is_inside));
        let is_at_rest = |of: &&ShardDescriptor| {
            !self.splits.contains_key(&of.shard_id) && self.merge_of(of.shard_id).is_none()
        };
        let has_no_other_copy = |of: &&ShardDescriptor| {
            let mut nodes = self
                .replicas_of(of)
                .into_iter()
                .map(|replica| replica.node_id);
            nodes.all(|other| other == node || self.is_lost(other))
        };
        let fits = inside.last()?.slots.last == last
            && inside.iter().all(is_at_rest)
            && inside[1..].iter().all(has_no_other_copy);
        fits.then(|| inside[1..].iter().map(|of| of.shard_id).collect())
    }

    /// Removes the right neighbour of a shard from the map, and gives the shard its slots.
    /// The shards are sorted by slot. The caller passes the neighbours from left to right, so the
    /// previous shard is always the recovered one.
    fn take_back(&mut self, neighbour: ShardId, survivor: NodeId) {
        let shards = &mut self.map.shards;
        let index = shards.iter().position(|of| of.shard_id == neighbour);
        let index = index.expect("the shard was found before");
        let removed = shards.remove(index);
        shards[index - 1].slots.last = removed.slots.last;
        self.moves.remove(&neighbour);
        self.recoveries.remove(&neighbour);
        self.leave_out(removed.nodes().into_iter().filter(|node| *node != survivor));
    }

    /// Records lost nodes whose disks may have writes that the recovered cluster lacks.
    /// They may have the only copy of acknowledged data. So they delete no replica, and only an
    /// operator returns them to service.
    fn leave_out(&mut self, lost: impl Iterator<Item = NodeId>) {
        let registered = lost.filter(|node| self.node_states.contains_key(node));
        self.left_out.extend(registered);
        self.left_out.sort_unstable();
        self.left_out.dedup();
    }
}

pub(super) fn recover(
    state: &mut MetaState,
    command: RecoverShard,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let (shard_id, survivor) = (command.shard_id, command.survivor);
    if let Some(running) = state.recoveries.get(&shard_id) {
        // The same survivor means a repeated command. Another one may take over only if the node of
        // the running recovery is lost, too.
        if running.from.replica_id == survivor {
            return Ok(state.updated(false));
        }
        if !state.is_lost(running.to.node_id) {
            return Err(MetaCommandError::ShardIsRecovering {
                shard_id,
                node_id: running.to.node_id,
            });
        }
    }

    let Some(shard) = state.map.shard(shard_id) else {
        return Err(MetaCommandError::UnknownShard { shard_id });
    };
    if let Some(merge) = state.merge_of(shard_id) {
        // A merge in `Preparing` must first be rolled back or committed. In `Committing`, the
        // absorbed shard is about to disappear, so only the surviving one can be recovered.
        let must_wait = match merge.step {
            MergeStep::Preparing => true,
            MergeStep::Committing => merge.absorbed_shard_id == shard_id,
            MergeStep::Colocating | MergeStep::RollingBack => false,
        };
        if must_wait {
            // This returns the error that names the merge.
            state.check_not_merging(shard_id)?;
        }
    }
    if state.may_have_majority(shard) {
        return Err(MetaCommandError::ShardHasMajority { shard_id });
    }

    let (lost, living): (Vec<Replica>, Vec<Replica>) = state
        .replicas_of(shard)
        .into_iter()
        .partition(|replica| state.is_lost(replica.node_id));
    let mut found = living.iter();
    let from = found.find(|replica| replica.replica_id == survivor);
    // `other_last_slot` is set if the survivor's slots end elsewhere than the map says.
    let missed = from.and_then(|from| match command.other_last_slot {
        Some(last) => state.missed_splits(shard, from.node_id, last),
        None => Some(Vec::new()),
    });
    let Some((from, missed)) = from.zip(missed) else {
        return Err(MetaCommandError::NotASurvivor {
            shard_id,
            replica_id: survivor,
        });
    };

    for neighbour in missed {
        state.take_back(neighbour, from.node_id);
    }
    let others = living.iter().filter(|replica| *replica != from);
    begin(state, &command, *from, others.copied().collect(), &lost);
    state.next_epoch();
    Ok(state.updated(true))
}

/// Replaces the replicas of a shard in the map by a new one, which gets the data of `from`.
/// The new id keeps returning replicas of the old group from reaching it. The `others` are kept
/// until the end, in case the recovery must be repeated from one of them.
pub(super) fn begin(
    state: &mut MetaState,
    command: &RecoverShard,
    from: Replica,
    others: Vec<Replica>,
    lost: &[Replica],
) {
    let shard_id = command.shard_id;
    let recovery = Recovery {
        shard_id,
        from,
        to: Replica {
            replica_id: state.next_replica_id,
            node_id: from.node_id,
        },
        others,
        started_at: command.at,
    };
    let to = recovery.to;
    state.next_replica_id = ReplicaId(state.next_replica_id.0 + 1);

    let mut shards = state.map.shards.iter_mut();
    let shard = shards.find(|shard| shard.shard_id == shard_id);
    let shard = shard.expect("the shard was found before");
    shard.replicas = vec![to];
    shard.preferred_leader = to.node_id;
    state.moves.remove(&shard_id);
    state.recoveries.insert(shard_id, recovery);
    state.leave_out(lost.iter().map(|replica| replica.node_id));

    // The time identifies the rewind, so it must differ from the last one.
    state.rewound_at = command
        .at
        .max(TimestampMs(state.rewound_at.0.saturating_add(1)));
    // The lost writes may include references to uploaded files. No file is deleted for lack of one
    // until a pass over all slots has restored them.
    state.reference_rebuild = Some(Slot(0));
    state.record(
        command.at,
        ClusterEventKind::RecoveryStarted {
            shard_id,
            from,
            to: to.replica_id,
            last: command.last,
            lost: lost.iter().map(|replica| replica.node_id).collect(),
        },
    );
}

pub(super) fn finish(
    state: &mut MetaState,
    command: FinishRecovery,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let (shard_id, replica_id) = (command.shard_id, command.replica_id);
    let running = state.recoveries.get(&shard_id);
    if running.is_none_or(|running| running.to.replica_id != replica_id) {
        return Ok(state.updated(false));
    }
    state.recoveries.remove(&shard_id);
    state.record(
        command.at,
        ClusterEventKind::RecoveryFinished {
            shard_id,
            replica_id,
        },
    );
    state.next_epoch();
    Ok(state.updated(true))
}

/// Records a rewind that a node has made itself: it has recovered the meta group without the `lost`
/// nodes, or has accepted the loss of data. Its time identifies it, so a repetition changes
/// nothing.
pub(super) fn record_rewind(
    state: &mut MetaState,
    RecordRewind { node_id, lost, at }: RecordRewind,
) -> Result<MetaStateUpdated, MetaCommandError> {
    if state.rewound_at == at {
        return Ok(state.updated(false));
    }
    state.rewound_at = at;
    state.reference_rebuild = Some(Slot(0));

    // These nodes may be a majority of the old meta group, so no node may talk to them again.
    for node in &mut state.map.nodes {
        if lost.contains(&node.node_id) {
            REVOKED_IDENTITY.clone_into(&mut node.identity);
        }
    }
    for node in &lost {
        if !state.is_lost(*node) {
            // `true` marks the change as forced in its event.
            state.put_node_state(*node, NodeState::Lost, true, at);
        }
    }
    // This must come last, because `put_node_state` removes a node from `left_out`.
    state.leave_out(lost.iter().copied());
    state.record(at, ClusterEventKind::HistoryRewound { node_id, lost });
    state.next_epoch();
    Ok(state.updated(true))
}

/// Stores the progress of the pass that restores the references to files; `next` is none at its
/// end. A command for an earlier rewind or slot changes nothing. Keeps the epoch, because no plan
/// depends on the rebuild.
pub(super) fn advance_reference_rebuild(
    state: &mut MetaState,
    AdvanceReferenceRebuild { rewound_at, next }: AdvanceReferenceRebuild,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let is_later = |reached: Slot| next.is_none_or(|next| next > reached);
    let changed = rewound_at == state.rewound_at && state.reference_rebuild.is_some_and(is_later);
    if changed {
        state.reference_rebuild = next;
    }
    Ok(state.updated(changed))
}
