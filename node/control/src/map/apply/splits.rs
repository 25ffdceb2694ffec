//! Applies the commands about splits.
//!
//! A shard has a range of **slots**, the hash values of ids. Between the two commands, the
//! controller makes the shard's Raft group split. A started split is never cancelled.
//!
//! `start` assigns the ids of the new shard and of its replicas, which are on the nodes of the old shard.
//! `finish` adds the new shard to the map, with the slots from the split's slot on.

use carillon_types::ids::{Replica, ReplicaId, ShardId};

use super::cluster_role::{Boundary, check_boundary_change};
use super::recovery;
use crate::map::SHARDS_MAX;
use crate::map::command::{FinishSplit, RecoverShard, StartSplit};
use crate::map::error::MetaCommandError;
use crate::map::events::ClusterEventKind;
use crate::map::reply::MetaStateUpdated;
use crate::map::splits::{SPLITS_MAX, Split, SplitError, SplitReason};
use crate::map::state::MetaState;

pub(super) fn start(
    state: &mut MetaState,
    command: StartSplit,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let shard_id = command.shard_id;
    // A repeated command finds its split running.
    let running = state.splits.get(&shard_id);
    if running.is_some_and(|running| running.slot == command.slot) {
        return Ok(state.updated(false));
    }

    state.check_not_splitting(shard_id)?;
    state.check_not_merging(shard_id)?;
    state.check_not_moving(shard_id)?;
    state.check_not_recovering(shard_id)?;
    // The controller names the version of the map for which it has planned. An operator does not.
    if let Some(epoch) = command.epoch {
        state.check_epoch(epoch)?;
    }

    let Some(shard) = state.map.shard(shard_id) else {
        return Err(MetaCommandError::UnknownShard { shard_id });
    };
    if shard.slots.split(command.slot).is_none() {
        return Err(SplitError::Slot {
            shard_id,
            slot: command.slot,
            slots: shard.slots,
        }
        .into());
    }
    // A read-only cluster may split only where its source, which it replicates, has split.
    check_boundary_change(state, command.slot, Boundary::Added)?;
    if state.splits.len() >= SPLITS_MAX {
        return Err(SplitError::TooMany { max: SPLITS_MAX }.into());
    }
    let new_shard_id = state.next_shard_id;
    // Message ids have 12 bits for the shard. So this limits the id, not the number of shards:
    // the ids of merged shards count, too.
    if new_shard_id.0 > SHARDS_MAX {
        return Err(SplitError::TooManyShards { max: SHARDS_MAX }.into());
    }

    let mut next_replica_id = state.next_replica_id;
    let replicas = shard.replicas.iter().map(|replica| {
        let replica_id = next_replica_id;
        next_replica_id = ReplicaId(replica_id.0 + 1);
        Replica {
            replica_id,
            node_id: replica.node_id,
        }
    });
    let split = Split {
        shard_id,
        new_shard_id,
        slot: command.slot,
        replicas: replicas.collect(),
        reason: command.reason,
        started_at: command.at,
    };

    state.next_replica_id = next_replica_id;
    state.next_shard_id = ShardId(new_shard_id.0 + 1);
    state.splits.insert(shard_id, split);
    state.record(
        command.at,
        ClusterEventKind::SplitStarted {
            shard_id,
            new_shard_id,
            slot: command.slot,
            reason: command.reason,
        },
    );
    state.next_epoch();
    Ok(state.updated(true))
}

pub(super) fn finish(
    state: &mut MetaState,
    FinishSplit { new_shard_id, at }: FinishSplit,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(split) = state.split_into(new_shard_id).cloned() else {
        // If the map has the new shard, this is a repeated command.
        return match state.map.shard(new_shard_id) {
            Some(_) => Ok(state.updated(false)),
            None => Err(MetaCommandError::UnknownShard {
                shard_id: new_shard_id,
            }),
        };
    };

    // There is a survivor only if the old shard has lost its quorum and was recovered from one
    // replica.
    let (shard_id, survivor) = (split.shard_id, state.survivor_of(&split));
    let shards = &mut state.map.shards;
    let index = shards.iter().position(|shard| shard.shard_id == shard_id);
    let index = index.expect("a split has a shard");
    let new = split.new_shard(&shards[index]);
    let (before, _) = shards[index]
        .slots
        .split(split.slot)
        .expect("a split was checked when it was started");
    shards[index].slots = before;
    shards.insert(index + 1, new.expect("as above"));

    // A *standby* is a read-only cluster that replicates another one, its *source*.
    match split.reason {
        // A standby treats a split of its source like a requested one, unless a manager, such as
        // the Kubernetes operator, owns the number of shards.
        SplitReason::Source if !state.adopts_source_shards() => {}
        // Raise the minimum, so that the requested shard is not merged again for being small.
        // The count includes the new shard, but not the shards that placement rules add.
        SplitReason::Requested | SplitReason::Source
            if state.settings.shards_min < state.shards_counted() =>
        {
            let settings = &mut state.settings;
            settings.shards_min += 1;
            settings.shards_max = settings.shards_max.max(settings.shards_min);
        }
        // Automatic merges pause for a while after this time.
        SplitReason::Size | SplitReason::Load => state.overfull_split_at = at,
        SplitReason::Requested
        | SplitReason::ShardsMin
        | SplitReason::Rule
        | SplitReason::Source => {}
    }

    state.splits.remove(&shard_id);
    state.last_split_at = at;
    state.record(
        at,
        ClusterEventKind::SplitFinished {
            shard_id,
            new_shard_id,
        },
    );

    // If the old shard was recovered during the split, the new one is recovered on the same node.
    if let Some(from) = survivor {
        let command = RecoverShard {
            shard_id: new_shard_id,
            survivor: from.replica_id,
            // The end of the survivor's log is unknown here. Only the event shows it.
            last: Default::default(),
            other_last_slot: None,
            at,
        };
        let others = split
            .replicas
            .into_iter()
            .filter(|replica| *replica != from);
        let (lost, living): (Vec<_>, _) =
            others.partition(|replica| state.is_lost(replica.node_id));
        recovery::begin(state, &command, from, living, &lost);
    }
    state.next_epoch();
    Ok(state.updated(true))
}
