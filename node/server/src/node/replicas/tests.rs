//! Tests of which replicas a node starts and deletes.

use carillon_control::map::{
    Move, MoveId, MoveReason, MoveStep, NodeInfo, Recovery, ShardMap, initial_map,
};
use carillon_control::placement::Zone;
use carillon_core::ids::{Epoch, Replica as Placed, TimestampMs};
use carillon_core::merge::MergeId;

use super::*;

const ME: NodeId = NodeId(2);
const SHARD: ShardId = ShardId(1);

/// Three nodes and one shard, at this epoch.
fn meta(epoch: u64) -> MetaState {
    let node = |id| NodeInfo {
        node_id: NodeId(id),
        identity: format!("{id}"),
        client_address: String::new(),
        peer_address: String::new(),
        zone: Zone::default(),
        weight: 1,
        capacity_bytes: u64::MAX,
    };
    let map = initial_map(&[node(1), node(2), node(3)], 1, 3).expect("a map");
    MetaState {
        last_bootstrap_replica_id: ReplicaId(3),
        map: ShardMap {
            epoch: Epoch(epoch),
            ..map
        },
        ..MetaState::default()
    }
}

fn mine(meta: &MetaState) -> ReplicaId {
    let shard = meta.map.shard(SHARD).expect("it exists");
    shard.replica_on(ME).expect("it is placed here").replica_id
}

/// Gives the shard's replica on this node another id; 0 removes the replica.
fn with_replica(epoch: u64, id: u64) -> MetaState {
    let mut meta = meta(epoch);
    let replicas = &mut meta.map.shards[0].replicas;
    replicas.retain(|replica| replica.node_id != ME);
    if id > 0 {
        replicas.push(Placed {
            replica_id: ReplicaId(id),
            node_id: ME,
        });
    }
    meta
}

fn local(id: u64, since: u64, state: LocalReplicaState) -> BTreeMap<ShardId, LocalReplica> {
    let replica = LocalReplica {
        replica_id: ReplicaId(id),
        slots: SlotRange::ALL,
        since: Epoch(since),
        state,
    };
    [(SHARD, replica)].into()
}

fn duty(meta: &MetaState, local: &BTreeMap<ShardId, LocalReplica>) -> Option<(char, u64)> {
    duty_holding(meta, local, &BTreeSet::new())
}

fn duty_holding(
    meta: &MetaState,
    local: &BTreeMap<ShardId, LocalReplica>,
    retained: &BTreeSet<ShardId>,
) -> Option<(char, u64)> {
    let duty = duties(meta, ME, local, retained).remove(&SHARD)?;
    Some(match duty {
        Duty::Retain(_) => ('h', 0),
        Duty::Run(replica) => ('r', replica.replica_id.0),
        Duty::Rebuild(replica) => ('b', replica.replica_id.0),
        Duty::Delete(replica) => ('d', replica.replica_id.0),
    })
}

#[test]
fn runs_placed_replicas_and_deletes_others() {
    let first = meta(1);
    let id = mine(&first).0;
    assert_eq!(duty(&first, &BTreeMap::new()), Some(('r', id)));
    assert_eq!(
        duty(&first, &local(id, 1, LocalReplicaState::Live)),
        Some(('r', id))
    );
    let away = with_replica(9, 0);
    assert_eq!(duty(&away, &BTreeMap::new()), None);
    assert_eq!(
        duty(&away, &local(id, 1, LocalReplicaState::Live)),
        Some(('d', id))
    );
    assert_eq!(
        duty(&away, &local(id, 1, LocalReplicaState::Leaving)),
        Some(('d', id))
    );
    assert_eq!(duty(&away, &local(id, 1, LocalReplicaState::Gone)), None);
    // The shard returned meanwhile: first the old replica is deleted, then the new one starts.
    let back = with_replica(9, 40);
    assert_eq!(
        duty(&back, &local(id, 1, LocalReplicaState::Live)),
        Some(('d', id))
    );
    assert_eq!(
        duty(&back, &local(id, 1, LocalReplicaState::Gone)),
        Some(('r', 40))
    );
}

#[test]
fn outdated_map_neither_deletes_nor_starts_replicas() {
    // The replica was added at epoch 9. After a crash the map on this node is at epoch 8,
    // without the replica.
    let before = with_replica(8, 0);
    assert_eq!(
        duty(&before, &local(40, 9, LocalReplicaState::Live)),
        Some(('r', 40))
    );
    assert_eq!(
        duty(&with_replica(10, 0), &local(40, 9, LocalReplicaState::Live)),
        Some(('d', 40))
    );
    // The replica was deleted. After a crash the old map still has it, or an earlier replica.
    for id in [2, 40] {
        let wants = with_replica(8, id);
        assert_eq!(duty(&wants, &local(40, 7, LocalReplicaState::Gone)), None);
        assert_eq!(
            duty(&wants, &local(40, 7, LocalReplicaState::Leaving)),
            Some(('d', 40))
        );
    }
}

#[test]
fn recovered_replica_runs_only_under_its_new_id() {
    let mut meta = with_replica(9, 40);
    let from = Placed {
        replica_id: ReplicaId(2),
        node_id: ME,
    };
    let to = Placed {
        replica_id: ReplicaId(40),
        ..from
    };
    let recovery = Recovery {
        shard_id: SHARD,
        from,
        to,
        others: Vec::new(),
        started_at: TimestampMs(1),
    };
    meta.recoveries.insert(SHARD, recovery);
    assert_eq!(
        duty(&meta, &local(2, 1, LocalReplicaState::Live)),
        Some(('b', 40))
    );
    // The recovery had begun before a crash. The map on this node is as old as before the
    // recovery, or newer.
    let begun = local(40, 9, LocalReplicaState::Rebuilding);
    for epoch in [8, 9] {
        let found = with_replica(epoch, 2);
        assert_eq!(duty(&found, &begun), Some(('b', 40)), "epoch {epoch}");
    }
    assert_eq!(duty(&meta, &begun), Some(('b', 40)));
    assert_eq!(
        duty(&meta, &local(40, 9, LocalReplicaState::Live)),
        Some(('r', 40))
    );
    // A recovered replica is never created without state, or from a deleted replica.
    assert_eq!(duty(&meta, &BTreeMap::new()), None);
    assert_eq!(duty(&meta, &local(2, 1, LocalReplicaState::Gone)), None);
    assert_eq!(
        duty(&meta, &local(2, 1, LocalReplicaState::Leaving)),
        Some(('d', 2))
    );
    // The node was marked as lost during the recovery.
    let away = with_replica(10, 0);
    assert_eq!(duty(&away, &begun), Some(('d', 40)));
}

#[test]
fn prepared_shard_is_retained_until_neighbour_absorbs_it() {
    let (before, after) = SlotRange::ALL.split(Slot(100)).expect("two parts");
    let (left, right) = (SHARD, ShardId(2));
    // The map has one shard, which absorbed the other one.
    let meta = meta(9);
    let id = mine(&meta);
    let here = |replica_id, slots, state| LocalReplica {
        replica_id,
        slots,
        since: Epoch(1),
        state,
    };
    let local: BTreeMap<ShardId, LocalReplica> = [
        (left, here(id, before, LocalReplicaState::Live)),
        (right, here(ReplicaId(70), after, LocalReplicaState::Live)),
    ]
    .into();
    let merge_state = |prepared_by: u64, absorbed| MergeState {
        prepared_by: (prepared_by > 0).then_some(MergeId(prepared_by)),
        seen: MergeId(prepared_by),
        absorbed: MergeId(absorbed),
    };
    let found = |of_left: MergeState, of_right: MergeState| -> BTreeMap<_, _> {
        [(left, (before, of_left)), (right, (after, of_right))].into()
    };
    let retained = |meta: &MetaState, local: &BTreeMap<_, _>, found: &BTreeMap<_, _>| {
        !awaiting_merge(meta, ME, local, found).is_empty()
    };
    let prepared = found(merge_state(0, 4), merge_state(5, 0));
    assert!(retained(&meta, &local, &prepared));
    let holding = duties(&meta, ME, &local, &[right].into());
    assert_eq!(holding[&right], AWAIT_MERGE);
    assert!(matches!(holding[&left], Duty::Run(_)));
    // The merge was rolled back; the neighbour has committed it; the shard is no neighbour.
    assert!(!retained(
        &meta,
        &local,
        &found(merge_state(0, 4), merge_state(0, 0))
    ));
    assert!(!retained(
        &meta,
        &local,
        &found(merge_state(0, 5), merge_state(5, 0))
    ));
    let apart = [
        (left, (before, merge_state(0, 0))),
        (
            right,
            (
                SlotRange {
                    first: Slot(101),
                    ..after
                },
                merge_state(5, 0),
            ),
        ),
    ];
    assert!(!retained(&meta, &local, &apart.into()));
    // The neighbour on this node is not the replica in the map, or is being deleted.
    let mut other = local.clone();
    other.insert(
        left,
        here(ReplicaId(id.0 + 90), before, LocalReplicaState::Live),
    );
    assert!(!retained(&meta, &other, &prepared));
    other.insert(left, here(id, before, LocalReplicaState::Leaving));
    assert!(!retained(&meta, &other, &prepared));
    // The shard is in the map, so the usual rules apply.
    let mut both = meta.clone();
    let shard = ShardDescriptor {
        shard_id: right,
        ..both.map.shards[0].clone()
    };
    both.map.shards.push(shard);
    assert!(!retained(&both, &local, &prepared));
    assert_eq!(
        duty_holding(&with_replica(9, 0), &local, &BTreeSet::new()),
        Some(('d', id.0))
    );
}

#[test]
fn only_bootstrap_groups_are_initialized() {
    let mut meta = meta(1);
    let voters = bootstrap_voters(&meta, &meta.map.shards[0]).expect("a first group");
    assert_eq!(voters.len(), 3);
    let new = Placed {
        replica_id: ReplicaId(4),
        node_id: NodeId(4),
    };
    let running = Move {
        move_id: MoveId(1),
        shard_id: SHARD,
        add: Some(new),
        remove: None,
        preferred_leader: NodeId(1),
        step: MoveStep::CatchingUp,
        reason: MoveReason::Rebalance,
        started_at: TimestampMs(1),
    };
    meta.moves.insert(SHARD, running);
    assert_eq!(
        bootstrap_voters(&meta, &meta.map.shards[0]),
        None,
        "a move runs"
    );
    meta.moves.clear();
    meta.map.shards[0].replicas[1] = new;
    assert_eq!(
        bootstrap_voters(&meta, &meta.map.shards[0]),
        None,
        "a replica was added later"
    );
}
