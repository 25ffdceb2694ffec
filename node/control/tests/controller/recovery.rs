//! Cases of shards that lost their quorum: when recovery is possible, which replicas the map names
//! during recovery, and how the shard gets its other replicas back.

use carillon_control::controller::{ClusterObservation, Step, plan};
use carillon_control::map::{
    Actor, ClusterEventKind, FinishRecovery, MetaCommand, MetaCommandError, MetaReply, MetaState,
    MetaStateUpdated, MoveReason, NodeState, RecoverShard, ShardDescriptor, StartMove, WithActor,
};
use carillon_types::{LogPosition, NodeId, Replica, ReplicaId, ShardId};

use crate::baseline::apply_meta;
use crate::controller::cases::{AT, cluster, healthy, make_unreachable, set};
use crate::controller::invariants::state::check_invariants;

const SHARD: ShardId = ShardId(1);
/// The maximum number of plans until a move starts.
const PLANS_MAX: usize = 5;

fn shard(state: &MetaState) -> &ShardDescriptor {
    state.map.shard(SHARD).expect("the shard exists")
}

fn recover(state: &mut MetaState, survivor: Replica) -> MetaReply {
    let command = MetaCommand::RecoverShard(RecoverShard {
        shard_id: SHARD,
        survivor: survivor.replica_id,
        other_last_slot: None,
        last: LogPosition {
            term: 3,
            leader: survivor.replica_id,
            index: 77,
        },
        at: AT,
    });
    let by = Actor("ann".to_owned());
    let command = Box::new(command);
    apply_meta(
        state,
        MetaCommand::WithActor(WithActor { actor: by, command }),
    )
}

fn finish(state: &mut MetaState, replica_id: ReplicaId) -> MetaReply {
    let command = MetaCommand::FinishRecovery(FinishRecovery {
        shard_id: SHARD,
        replica_id,
        at: AT,
    });
    apply_meta(state, command)
}

fn lose(state: &mut MetaState, replicas: &[Replica]) {
    for replica in replicas {
        set(state, replica.node_id.0, NodeState::Lost, true);
    }
}

/// Returns the observation of a cluster whose nodes with the replicas `lost` are unreachable. The
/// shard has a leader only if its group has a single replica.
fn observed(state: &MetaState, lost: &[Replica]) -> ClusterObservation {
    let mut observed = healthy(state);
    for replica in lost {
        make_unreachable(&mut observed, state, replica.node_id.0, 1_000);
    }
    if shard(state).replicas.len() > 1 {
        observed.shards.remove(&SHARD);
    }
    observed
}

#[test]
fn shard_recovers_from_one_replica_and_is_replicated_again() {
    let mut state = cluster(5, 3, 3);
    let replicas = shard(&state).replicas.clone();
    let (left, lost) = (replicas[0], &replicas[1..]);
    let rejected = |reply: MetaReply| match reply {
        MetaReply::Rejected(error) => error,
        other => panic!("{other:?}"),
    };
    let majority = MetaCommandError::ShardHasMajority { shard_id: SHARD };
    assert_eq!(rejected(recover(&mut state, left)), majority);
    lose(&mut state, &lost[..1]);
    assert_eq!(rejected(recover(&mut state, left)), majority);
    lose(&mut state, lost);
    let gone = rejected(recover(&mut state, lost[0]));
    assert!(
        matches!(gone, MetaCommandError::NotASurvivor { .. }),
        "{gone:?}"
    );

    let to = Replica {
        replica_id: state.next_replica_id,
        ..left
    };
    assert!(matches!(
        recover(&mut state, left),
        MetaReply::Updated(MetaStateUpdated { changed: true, .. })
    ));
    assert_eq!(shard(&state).replicas, [to]);
    assert_eq!(shard(&state).preferred_leader, left.node_id);
    for old in [left, lost[0], lost[1]] {
        assert!(!state.names_replica(SHARD, old.replica_id), "{old:?}");
    }
    let event = state.events.back().expect("an event is recorded");
    assert_eq!(event.actor, Some(Actor("ann".to_owned())));
    assert!(matches!(
        event.kind,
        ClusterEventKind::RecoveryStarted { .. }
    ));
    let once = state.clone();
    recover(&mut state, left);
    assert_eq!(state, once, "a repeated command starts no second recovery");
    check_invariants(&state);

    // No move starts before the new group has a leader.
    let mut looked = observed(&state, lost);
    let group = looked.shards.remove(&SHARD).expect("the shard is observed");
    let waiting = plan(&state, &looked);
    let of_shard = |step: &Step| matches!(step, Step::Propose(MetaCommand::StartMove(StartMove { shard_id, .. })) if *shard_id == SHARD);
    assert!(!waiting.steps.iter().any(of_shard), "{waiting:?}");
    assert!(
        waiting
            .blockers
            .iter()
            .any(|blocker| blocker.text.contains("recovers shard"))
    );
    looked.shards.insert(SHARD, group);
    let ends = Step::Propose(MetaCommand::FinishRecovery(FinishRecovery {
        shard_id: SHARD,
        replica_id: to.replica_id,
        at: looked.now,
    }));
    assert!(plan(&state, &looked).steps.contains(&ends));
    finish(&mut state, to.replica_id);
    finish(&mut state, to.replica_id);
    assert!(state.recoveries.is_empty());
    // The first plans replace the preferred leaders on the lost nodes.
    let grows = (0..PLANS_MAX).find_map(|_| {
        let looked = observed(&state, lost);
        let steps = plan(&state, &looked).steps;
        for step in &steps {
            if let Step::Propose(command) = step {
                apply_meta(&mut state, command.clone());
            }
        }
        steps.into_iter().find(of_shard)
    });
    let Some(Step::Propose(MetaCommand::StartMove(StartMove {
        to: Some(node),
        from: None,
        reason: MoveReason::Repair,
        ..
    }))) = grows
    else {
        panic!("{grows:?}");
    };
    assert!(lost.iter().all(|replica| replica.node_id != node));

    // The lost nodes may have newer data, so only an operator returns them to service.
    let activates = |step: &Step| matches!(step, Step::Propose(MetaCommand::SetNodeState(_)));
    assert!(!plan(&state, &healthy(&state)).steps.iter().any(activates));
    set(&mut state, lost[0].node_id.0, NodeState::Active, false);
    assert_eq!(state.left_out, [lost[1].node_id]);
    assert_eq!(state.segments_referenced_through(AT), None);
}

#[test]
fn surviving_replicas_are_retained_until_recovery_finishes() {
    let mut state = cluster(5, 1, 5);
    let replicas = shard(&state).replicas.clone();
    let (left, lost) = replicas.split_at(2);
    lose(&mut state, lost);
    recover(&mut state, left[0]);
    assert!(!state.names_replica(SHARD, left[0].replica_id));
    assert!(state.names_replica(SHARD, left[1].replica_id));
    let running = &state.recoveries[&SHARD];
    let to = running.to;
    assert_eq!(running.others, [left[1]]);

    let blockers = recover(&mut state, left[1]);
    assert!(
        matches!(blockers, MetaReply::Rejected(MetaCommandError::ShardIsRecovering { node_id, .. }) if node_id == to.node_id),
        "{blockers:?}"
    );
    // When the node of the first survivor is lost too, recovery continues from the other survivor.
    lose(&mut state, &left[..1]);
    recover(&mut state, left[1]);
    let again = state.recoveries[&SHARD].to;
    assert_eq!(again.node_id, left[1].node_id);
    assert_eq!(shard(&state).replicas, [again]);
    assert!(!state.names_replica(SHARD, to.replica_id));
    // A late command that finishes the first recovery has no effect.
    finish(&mut state, to.replica_id);
    assert!(!state.recoveries.is_empty());
    finish(&mut state, again.replica_id);
    assert!(state.recoveries.is_empty());
    assert!(!state.names_replica(SHARD, left[1].replica_id));
    check_invariants(&state);
}

#[test]
fn recovery_cancels_running_move() {
    let mut state = cluster(4, 1, 3);
    let replicas = shard(&state).replicas.clone();
    let target = (1..=4)
        .map(NodeId)
        .find(|node| shard(&state).replica_on(*node).is_none())
        .expect("one of four nodes has none of the three replicas");
    let command = MetaCommand::StartMove(StartMove {
        shard_id: SHARD,
        to: Some(target),
        from: Some(replicas[2].node_id),
        preferred_leader: replicas[0].node_id,
        reason: MoveReason::Requested,
        epoch: state.map.epoch,
        at: AT,
    });
    apply_meta(&mut state, command);
    let added = state.moves[&SHARD].add.expect("the move adds a replica");
    lose(&mut state, &replicas[1..]);
    recover(&mut state, replicas[0]);
    assert!(state.moves.is_empty());
    assert_eq!(state.recoveries[&SHARD].others, [added]);
    let command = MetaCommand::StartMove(StartMove {
        shard_id: SHARD,
        to: Some(target),
        from: None,
        preferred_leader: replicas[0].node_id,
        reason: MoveReason::Repair,
        epoch: state.map.epoch,
        at: AT,
    });
    let rejected = apply_meta(&mut state, command);
    assert!(
        matches!(
            rejected,
            MetaReply::Rejected(MetaCommandError::ShardIsRecovering { .. })
        ),
        "{rejected:?}"
    );
}
