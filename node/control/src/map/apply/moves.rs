//! Applies the commands about moves. A move adds a replica to a shard, removes one, or does both.
//!
//! These commands only record the progress in the meta group; the controller changes the shard's
//! Raft group. `config` identifies the members of that group by a log position. The map's **epoch**
//! rises when a move starts or ends, and `start` rejects a move that was planned in another epoch.
//!
//! A move passes the steps `CatchingUp` and `ChangingVoters`, and the map shows the new replicas
//! only at its end. Only a move that is catching up can be cancelled: later, the group may have the
//! new voters already. Each command is safe to repeat.

use std::collections::BTreeMap;

use carillon_types::ids::{NodeId, Replica, ReplicaId, ShardId};

use crate::map::ShardDescriptor;
use crate::map::command::{
    BeginVoterChange, CancelMove, FinishMove, FinishMoveCancel, RestartVoterChange,
    SetPreferredLeaders, StartMove,
};
use crate::map::error::MetaCommandError;
use crate::map::events::ClusterEventKind;
use crate::map::merges::MergeStep;
use crate::map::moves::{Move, MoveId, MoveReason, MoveStep};
use crate::map::registry::NodeState;
use crate::map::reply::{MetaStateUpdated, MoveStarted};
use crate::map::state::MetaState;

pub(super) fn start(
    state: &mut MetaState,
    command: StartMove,
) -> Result<MoveStarted, MetaCommandError> {
    let shard_id = command.shard_id;
    if let Some(running) = state.moves.get(&shard_id) {
        let node = |replica: Option<Replica>| replica.map(|replica| replica.node_id);
        // A repeated command finds its move running. This precedes the check of the epoch, which
        // the first command has raised.
        if running.is_active()
            && (node(running.add), node(running.remove)) == (command.to, command.from)
        {
            return Ok(MoveStarted {
                move_id: running.move_id,
                existed: true,
                epoch: state.map.epoch,
            });
        }
        return Err(MetaCommandError::ShardIsMoving {
            shard_id,
            move_id: running.move_id,
        });
    }

    state.check_not_splitting(shard_id)?;
    if let Some(merge) = state.merge_of(shard_id) {
        // During a merge, only the moves that bring the two shards together may start.
        let colocates = command.reason == MoveReason::Merge
            && merge.step == MergeStep::Colocating
            && merge.absorbed_shard_id == shard_id;
        if !colocates {
            state.check_not_merging(shard_id)?;
        }
    }
    state.check_not_recovering(shard_id)?;
    state.check_epoch(command.epoch)?;
    let Some(shard) = state.map.shard(shard_id) else {
        return Err(MetaCommandError::UnknownShard { shard_id });
    };
    let remove = check_nodes(state, shard, &command)?;
    check_limits(state, &command)?;

    let add = command.to.map(|node_id| Replica {
        replica_id: state.next_replica_id,
        node_id,
    });
    let started = Move {
        move_id: state.next_move_id,
        shard_id,
        add,
        remove,
        preferred_leader: command.preferred_leader,
        step: MoveStep::CatchingUp,
        reason: command.reason,
        started_at: command.at,
    };
    let mut after = started.replicas_after(shard).into_iter();
    if !after.any(|replica| replica.node_id == command.preferred_leader) {
        return Err(MetaCommandError::NoReplicaThere {
            shard_id,
            node_id: command.preferred_leader,
        });
    }

    // The state changes only now, after the last check.
    if add.is_some() {
        state.next_replica_id = ReplicaId(state.next_replica_id.0 + 1);
    }
    state.next_move_id = MoveId(state.next_move_id.0 + 1);
    state.moves.insert(shard_id, started);
    state.record(command.at, ClusterEventKind::started(&started));
    Ok(MoveStarted {
        move_id: started.move_id,
        existed: false,
        epoch: state.next_epoch(),
    })
}

/// Checks whether the shard can gain and lose the requested replicas. Returns the replica to
/// remove.
fn check_nodes(
    state: &MetaState,
    shard: &ShardDescriptor,
    command: &StartMove,
) -> Result<Option<Replica>, MetaCommandError> {
    let shard_id = shard.shard_id;
    if let Some(node_id) = command.to {
        match state.node_state(node_id) {
            None => return Err(MetaCommandError::UnknownNode { node_id }),
            Some(NodeState::Active) => {}
            Some(node_state) => {
                return Err(MetaCommandError::NodeNotActive {
                    node_id,
                    node_state,
                });
            }
        }
        if shard.replica_on(node_id).is_some() {
            return Err(MetaCommandError::ReplicaThere { shard_id, node_id });
        }
    }

    let remove = match command.from {
        None => None,
        Some(node_id) => match shard.replica_on(node_id) {
            None => return Err(MetaCommandError::NoReplicaThere { shard_id, node_id }),
            found => found,
        },
    };

    let replicas = shard.replicas.len() as u32;
    let expected = state.settings.replication_factor;
    // A move may change the number of replicas only towards the replication factor. The exception
    // is a standby, which may drop an unreachable replica for a merge that it needs to replay
    // further. A standby is a read-only cluster that replays the log of another one. The shard
    // keeps a majority of the replication factor.
    let possible = match (command.to, command.from) {
        (Some(_), Some(_)) => true,
        (Some(_), None) => replicas < expected,
        (None, Some(_)) => {
            replicas > expected
                || (command.reason == MoveReason::Merge && state.may_shrink_for_merge(shard))
        }
        (None, None) => false,
    };
    if !possible {
        return Err(MetaCommandError::WrongNumberOfReplicas {
            shard_id,
            replicas,
            replication_factor: expected,
        });
    }
    Ok(remove)
}

fn check_limits(state: &MetaState, command: &StartMove) -> Result<(), MetaCommandError> {
    let max = state.settings.concurrent_moves_max;
    if state.moves.len() as u32 >= max {
        return Err(MetaCommandError::TooManyMoves { max });
    }
    let max = state.settings.concurrent_moves_per_node_max;
    for node_id in command.to.into_iter().chain(command.from) {
        // A lost source does no work, so its limit must not slow the repair down.
        let works = state.node_state(node_id) != Some(NodeState::Lost);
        if works && state.moves_of(node_id) >= max {
            return Err(MetaCommandError::TooManyMovesOfNode { node_id, max });
        }
    }
    Ok(())
}

/// The running move; none if it has ended.
fn find(state: &MetaState, move_id: MoveId) -> Result<Option<Move>, MetaCommandError> {
    match state.running(move_id) {
        Some(running) => Ok(Some(*running)),
        // Ids count from 1 and are never reused, so this one belongs to a move that has ended.
        None if move_id < state.next_move_id && move_id.0 > 0 => Ok(None),
        None => Err(MetaCommandError::UnknownMove { move_id }),
    }
}

fn wrong_step(running: &Move) -> MetaCommandError {
    MetaCommandError::WrongStep {
        move_id: running.move_id,
        step: running.step,
    }
}

/// Changes the step of a move. It keeps the epoch, because the map has the same replicas.
fn put_step(state: &mut MetaState, running: &Move, step: MoveStep) -> MetaStateUpdated {
    state
        .moves
        .insert(running.shard_id, Move { step, ..*running });
    state.updated(true)
}

pub(super) fn begin_voter_change(
    state: &mut MetaState,
    BeginVoterChange { move_id, config }: BeginVoterChange,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(running) = find(state, move_id)? else {
        return Ok(state.updated(false));
    };
    let step = MoveStep::ChangingVoters { config };
    match running.step {
        MoveStep::CatchingUp => Ok(put_step(state, &running, step)),
        now if now == step => Ok(state.updated(false)),
        _ => Err(wrong_step(&running)),
    }
}

/// Returns a move to `CatchingUp`. The controller has seen a newer configuration with the old
/// voters, so no change from `config` can succeed now.
pub(super) fn restart_voter_change(
    state: &mut MetaState,
    RestartVoterChange { move_id, config }: RestartVoterChange,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(running) = find(state, move_id)? else {
        return Ok(state.updated(false));
    };
    match running.step {
        MoveStep::ChangingVoters { config: now } if now == config => {
            Ok(put_step(state, &running, MoveStep::CatchingUp))
        }
        MoveStep::CatchingUp => Ok(state.updated(false)),
        _ => Err(wrong_step(&running)),
    }
}

pub(super) fn cancel(
    state: &mut MetaState,
    CancelMove { move_id }: CancelMove,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(running) = find(state, move_id)? else {
        return Ok(state.updated(false));
    };
    match running.step {
        MoveStep::CatchingUp => Ok(put_step(state, &running, MoveStep::Cancelling)),
        MoveStep::Cancelling => Ok(state.updated(false)),
        MoveStep::ChangingVoters { .. } => Err(wrong_step(&running)),
    }
}

pub(super) fn finish(
    state: &mut MetaState,
    FinishMove { move_id, at }: FinishMove,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(running) = find(state, move_id)? else {
        return Ok(state.updated(false));
    };
    if !matches!(running.step, MoveStep::ChangingVoters { .. }) {
        return Err(wrong_step(&running));
    }

    let shard_id = running.shard_id;
    let mut shards = state.map.shards.iter_mut();
    let shard = shards.find(|shard| shard.shard_id == shard_id);
    let shard = shard.expect("a move has a shard");
    shard.replicas = running.replicas_after(shard);
    set_preferred_leader(shard, running.preferred_leader);
    state.moves.remove(&shard_id);
    state.update_replicas_reached();
    state.record(
        at,
        ClusterEventKind::MoveFinished {
            move_id,
            shard_id,
            reason: running.reason,
        },
    );
    state.next_epoch();
    Ok(state.updated(true))
}

pub(super) fn finish_cancel(
    state: &mut MetaState,
    FinishMoveCancel { move_id, at }: FinishMoveCancel,
) -> Result<MetaStateUpdated, MetaCommandError> {
    let Some(running) = find(state, move_id)? else {
        return Ok(state.updated(false));
    };
    if running.step != MoveStep::Cancelling {
        return Err(wrong_step(&running));
    }
    let shard_id = running.shard_id;
    state.moves.remove(&shard_id);
    state.update_replicas_reached();
    state.record(
        at,
        ClusterEventKind::MoveCancelled {
            move_id,
            shard_id,
            reason: running.reason,
        },
    );
    state.next_epoch();
    Ok(state.updated(true))
}

/// Sets all the leaders, or none: it checks the whole list first.
pub(super) fn set_preferred_leaders(
    state: &mut MetaState,
    SetPreferredLeaders { leaders }: SetPreferredLeaders,
) -> Result<MetaStateUpdated, MetaCommandError> {
    for (shard_id, node_id) in leaders.iter().copied() {
        let Some(shard) = state.map.shard(shard_id) else {
            return Err(MetaCommandError::UnknownShard { shard_id });
        };
        if shard.replica_on(node_id).is_none() {
            return Err(MetaCommandError::NoReplicaThere { shard_id, node_id });
        }
    }

    // If a shard is listed twice, the last entry counts.
    let leaders: BTreeMap<ShardId, NodeId> = leaders.into_iter().collect();
    let mut changed = false;
    for shard in &mut state.map.shards {
        let expected = leaders.get(&shard.shard_id).copied();
        if let Some(node_id) = expected.filter(|node| *node != shard.preferred_leader) {
            set_preferred_leader(shard, node_id);
            changed = true;
        }
    }
    if changed {
        state.next_epoch();
    }
    Ok(state.updated(changed))
}

/// Sets the preferred leader, and puts its replica first, as `ShardDescriptor` requires.
fn set_preferred_leader(shard: &mut ShardDescriptor, node_id: NodeId) {
    shard.preferred_leader = node_id;
    shard
        .replicas
        .sort_by_key(|replica| (replica.node_id != node_id, replica.node_id));
}
