//! Cases of merges: one observed state of a cluster, and the steps that `plan` returns.

use carillon_control::controller::{
    ClusterObservation, MERGE_PAUSE_MS, MERGE_PREPARE_MS_MAX, Step, plan,
};
use carillon_control::map::{
    CancelMerge, ClusterSettingsChange, MergeError, MergeReason, MergeStep, MetaCommand,
    MetaCommandError, MetaReply, MetaState, MetaStateUpdated, MoveReason, NodeState, PrepareMerge,
    StartMerge, StartMove, StartSplit, UpdateClusterSettings,
};
use carillon_types::merge::{MergeId, MergeState};
use carillon_types::{NodeId, Replica, ShardId, Slot, TimestampMs};

use crate::baseline::apply_meta;
use crate::controller::cases::{AT, cluster, healthy, make_unreachable, set};

const LEFT: ShardId = ShardId(1);
const RIGHT: ShardId = ShardId(2);
const MERGE: MergeId = MergeId(1);

fn ask(state: &mut MetaState, shard_id: ShardId) -> MetaReply {
    let right = state.map.right_of(shard_id).map(|shard| shard.shard_id);
    let command = MetaCommand::StartMerge(StartMerge {
        shard_id,
        absorbed_shard_id: right.unwrap_or(shard_id),
        reason: MergeReason::Requested,
        epoch: None,
        at: AT,
    });
    apply_meta(state, command)
}

/// Applies the commands that the plan proposes, and returns all other steps.
fn go_on(state: &mut MetaState, observed: &ClusterObservation) -> Vec<Step> {
    let mut others = Vec::new();
    for step in plan(state, observed).steps {
        match step {
            Step::Propose(command) => {
                let reply = apply_meta(state, command.clone());
                assert!(
                    !matches!(reply, MetaReply::Rejected(_)),
                    "{command:?}: {reply:?}"
                );
            }
            other => others.push(other),
        }
    }
    others
}

fn persist_prepared(observed: &mut ClusterObservation, replicas: &[Replica]) {
    let persisted = replicas.iter().map(|replica| (replica.replica_id, MERGE));
    observed.prepared_replicas.extend(persisted);
}

fn merge_state(observed: &mut ClusterObservation, shard: ShardId) -> &mut MergeState {
    &mut observed
        .shards
        .get_mut(&shard)
        .expect("the shard is observed")
        .merge_state
}

fn step(state: &MetaState) -> Option<MergeStep> {
    state.merge(MERGE).map(|merge| merge.step)
}

#[test]
fn merge_steps_follow_observed_progress() {
    let mut state = cluster(3, 4, 3);
    let mut observed = healthy(&state);
    let shards = state.map.shards.clone();
    assert!(matches!(
        ask(&mut state, LEFT),
        MetaReply::Updated(MetaStateUpdated { changed: true, .. })
    ));
    // All three nodes have replicas of both shards already.
    assert_eq!(go_on(&mut state, &observed), []);
    assert_eq!(step(&state), Some(MergeStep::Preparing));
    let planned = go_on(&mut state, &observed);
    let nodes: Vec<NodeId> = (1..=3).map(NodeId).collect();
    let keeps = Step::PersistPreparedMerge {
        shard_id: RIGHT,
        nodes,
        merge_id: MERGE,
    };
    let prepares = Step::PrepareMerge {
        shard_id: RIGHT,
        leader: shards[1].preferred_leader,
        merge_id: MERGE,
    };
    assert_eq!(planned, [prepares, keeps.clone()]);
    // One node has not persisted the prepared merge yet.
    merge_state(&mut observed, RIGHT).prepared_by = Some(MERGE);
    persist_prepared(&mut observed, &shards[1].replicas[..2]);
    assert_eq!(go_on(&mut state, &observed), [keeps]);
    assert_eq!(step(&state), Some(MergeStep::Preparing));
    persist_prepared(&mut observed, &shards[1].replicas);
    assert_eq!(go_on(&mut state, &observed), []);
    assert_eq!(step(&state), Some(MergeStep::Committing));
    // A committing merge is never rolled back, neither after a timeout nor for an unreachable node.
    observed.now = TimestampMs(AT.0 + 100 * MERGE_PREPARE_MS_MAX);
    make_unreachable(&mut observed, &state, 3, 20);
    let commits = Step::CommitMerge {
        shard_id: LEFT,
        leader: observed.shards[&LEFT].leader,
        merge_id: MERGE,
    };
    assert_eq!(go_on(&mut state, &observed), [commits]);
    let cancel = MetaCommand::CancelMerge(CancelMerge {
        merge_id: MERGE,
        at: AT,
    });
    let rejected = MetaCommandError::Merge(MergeError::AlreadyCommitting { merge_id: MERGE });
    assert_eq!(
        apply_meta(&mut state, cancel),
        MetaReply::Rejected(rejected)
    );
    merge_state(&mut observed, LEFT).absorbed = MERGE;
    assert_eq!(go_on(&mut state, &observed), []);
    assert!(state.merges.is_empty());
    assert_eq!(state.map.shards.len(), 3);
    let merged = state.map.shard(LEFT).expect("the merged shard exists");
    assert_eq!(merged.slots.first, Slot(0));
    assert_eq!(merged.slots.last, shards[1].slots.last);
    // A requested merge lowers `shards_min` to the remaining number of shards.
    assert_eq!(state.settings.shards_min, 3);
    // A repeated request changes nothing. It does not merge the next neighbour.
    let again = MetaCommand::StartMerge(StartMerge {
        shard_id: LEFT,
        absorbed_shard_id: RIGHT,
        reason: MergeReason::Requested,
        epoch: None,
        at: AT,
    });
    let reply = apply_meta(&mut state, again);
    assert!(matches!(
        reply,
        MetaReply::Updated(MetaStateUpdated { changed: false, .. })
    ));
    assert!(state.merges.is_empty());
}

#[test]
fn merge_colocates_replicas_one_at_a_time() {
    let mut state = cluster(6, 2, 3);
    let (left, right) = (state.map.shards[0].nodes(), state.map.shards[1].nodes());
    assert_ne!(left, right, "the shards must be on different nodes");
    ask(&mut state, LEFT);
    let started = plan(&state, &healthy(&state)).steps;
    let [
        Step::Propose(MetaCommand::StartMove(StartMove {
            shard_id,
            to,
            from,
            reason,
            ..
        })),
    ] = &started[..]
    else {
        panic!("{started:?}");
    };
    assert_eq!((*shard_id, *reason), (RIGHT, MoveReason::Merge));
    assert!(left.contains(&to.expect("the move has a target")));
    assert!(right.contains(&from.expect("the move has a source")));
    // Other moves of the two shards are rejected.
    let epoch = state.map.epoch;
    let other = MetaCommand::StartMove(StartMove {
        shard_id: RIGHT,
        to: *to,
        from: *from,
        preferred_leader: to.expect("the move has a target"),
        reason: MoveReason::Requested,
        epoch,
        at: AT,
    });
    let rejected = MetaReply::Rejected(MetaCommandError::Merge(MergeError::Running {
        shard_id: LEFT,
        absorbed_shard_id: RIGHT,
    }));
    assert_eq!(apply_meta(&mut state, other), rejected);
    // The merge is not prepared before the replicas of both shards are on the same nodes.
    let prepare_merge = MetaCommand::PrepareMerge(PrepareMerge {
        merge_id: MERGE,
        at: AT,
    });
    let apart = MetaCommandError::Merge(MergeError::NotColocated { merge_id: MERGE });
    assert_eq!(
        apply_meta(&mut state, prepare_merge),
        MetaReply::Rejected(apart)
    );
    // Decommissioning a node has priority and cancels the merge.
    set(&mut state, left[0].0, NodeState::Decommissioning, true);
    let observed = healthy(&state);
    go_on(&mut state, &observed);
    assert!(state.merges.is_empty());
}

#[test]
fn slow_merge_is_rolled_back() {
    for late in [false, true] {
        let mut state = cluster(3, 4, 3);
        let mut observed = healthy(&state);
        ask(&mut state, LEFT);
        go_on(&mut state, &observed);
        merge_state(&mut observed, RIGHT).prepared_by = Some(MERGE);
        merge_state(&mut observed, RIGHT).seen = MERGE;
        if late {
            observed.now = TimestampMs(AT.0 + MERGE_PREPARE_MS_MAX + 1);
        } else {
            make_unreachable(&mut observed, &state, 3, 1);
        }
        assert_eq!(go_on(&mut state, &observed), []);
        assert_eq!(step(&state), Some(MergeStep::RollingBack));
        let planned = go_on(&mut state, &observed);
        assert!(
            matches!(
                planned[..],
                [Step::RollbackMerge {
                    shard_id: RIGHT,
                    ..
                }]
            ),
            "{planned:?}"
        );
        // The shard has not seen the merge, so a command that prepares it may still be in flight.
        merge_state(&mut observed, RIGHT).prepared_by = None;
        merge_state(&mut observed, RIGHT).seen = MergeId(0);
        assert_eq!(go_on(&mut state, &observed), planned);
        merge_state(&mut observed, RIGHT).seen = MERGE;
        assert_eq!(go_on(&mut state, &observed), []);
        assert!(state.merges.is_empty());
        assert_eq!(state.map.shards.len(), 4);
    }
}

#[test]
fn small_neighbours_are_merged_down_to_shards_min() {
    let mut state = cluster(3, 4, 3);
    let started = |state: &MetaState, observed: &ClusterObservation| {
        plan(state, observed)
            .steps
            .into_iter()
            .find_map(|step| match step {
                Step::Propose(MetaCommand::StartMerge(StartMerge { shard_id, .. })) => {
                    Some(shard_id)
                }
                _ => None,
            })
    };
    let mut observed = healthy(&state);
    // By default, a cluster is never merged below its initial number of shards.
    assert_eq!(started(&state, &observed), None);
    let change = ClusterSettingsChange {
        shards_min: Some(2),
        ..ClusterSettingsChange::default()
    };
    apply_meta(
        &mut state,
        MetaCommand::UpdateClusterSettings(UpdateClusterSettings { change, at: AT }),
    );
    let set = |observed: &mut ClusterObservation, id: u32, gib: u64, load: u64| {
        let shard = observed
            .shards
            .get_mut(&ShardId(id))
            .expect("the shard is observed");
        (shard.size_bytes, shard.load_per_second) = (gib << 30, load);
    };
    // Shards are merged if their sum is below a quarter of the split limits: 8 GiB and 12,500/s.
    for (id, gib, load) in [(1, 2, 0), (2, 6, 0), (3, 3, 0), (4, 2, 12_500)] {
        set(&mut observed, id, gib, load);
    }
    assert_eq!(started(&state, &observed), None);
    set(&mut observed, 4, 2, 12_000);
    assert_eq!(started(&state, &observed), Some(ShardId(3)));
    set(&mut observed, 2, 1, 0);
    assert_eq!(started(&state, &observed), Some(ShardId(1)));
    // No merge starts soon after a split for size or load, nor while a node is unreachable.
    state.overfull_split_at = AT;
    observed.now = TimestampMs(AT.0 + MERGE_PAUSE_MS - 1);
    assert_eq!(started(&state, &observed), None);
    observed.now = TimestampMs(AT.0 + MERGE_PAUSE_MS);
    assert_eq!(started(&state, &observed), Some(ShardId(1)));
    make_unreachable(&mut observed, &state, 2, 1);
    assert_eq!(started(&state, &observed), None);
}

#[test]
fn rejects_impossible_merges() {
    let mut state = cluster(3, 4, 3);
    let rejected = |reply: MetaReply| match reply {
        MetaReply::Rejected(error) => error,
        other => panic!("{other:?}"),
    };
    let last = ShardId(4);
    let no_neighbour = MergeError::NoNeighbour { shard_id: last };
    assert_eq!(rejected(ask(&mut state, last)), no_neighbour.into());
    let unknown = ShardId(9);
    assert_eq!(
        rejected(ask(&mut state, unknown)),
        MetaCommandError::UnknownShard { shard_id: unknown }
    );
    ask(&mut state, LEFT);
    let running = MetaCommandError::from(MergeError::Running {
        shard_id: LEFT,
        absorbed_shard_id: RIGHT,
    });
    assert_eq!(rejected(ask(&mut state, RIGHT)), running);
    assert_eq!(
        rejected(ask(&mut state, ShardId(3))),
        MergeError::TooMany { max: 1 }.into()
    );
    let split = MetaCommand::StartSplit(StartSplit {
        shard_id: RIGHT,
        slot: state.map.shards[1]
            .slots
            .middle()
            .expect("the shard has several slots"),
        reason: carillon_control::map::SplitReason::Requested,
        epoch: None,
        at: AT,
    });
    assert_eq!(rejected(apply_meta(&mut state, split)), running);
}

#[test]
fn merge_that_waits_for_the_archive_delays_no_repair() {
    let mut state = cluster(3, 4, 3);
    state.settings.shards_min = 3;
    let failing = |state: &MetaState| ClusterObservation {
        archive_blocker: Some("the log archive fails".to_owned()),
        ..healthy(state)
    };
    let observed = failing(&state);
    go_on(&mut state, &observed);
    assert!(state.merges.is_empty(), "no automatic merge starts");

    ask(&mut state, LEFT);
    let weak = &mut state.map.shards[3];
    let leader = weak.preferred_leader;
    weak.replicas.sort_by_key(|one| one.node_id != leader);
    weak.replicas.pop();
    let observed = failing(&state);
    go_on(&mut state, &observed);
    assert_eq!(step(&state), Some(MergeStep::Colocating));
    assert!(state.moves.contains_key(&ShardId(4)), "{:?}", state.moves);
}
