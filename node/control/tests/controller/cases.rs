//! Cases of the controller: one observed state of a cluster, and the steps that `plan` returns.

use std::collections::BTreeMap;

use carillon_control::controller::{
    ClusterObservation, DrainViolation, FollowerObservation, MetaGroupObservation, NodeObservation,
    Plan, SIZE_STEP_BYTES, SPLIT_PAUSE_MS, ShardObservation, Step, drain_violations, plan,
};
use carillon_control::map::{
    Canary, ClusterSettingsChange, ClusterVersion, CreateCluster, DrainPurpose, JoinNode,
    JoinToken, MetaCommand, MetaCommandError, MetaReply, MetaState, MetaStateUpdated, MoveReason,
    NodeInfo, NodeJoined, NodeState, RecordStore, RemoveNode, SetCanary, SetNodeState,
    SetPreferredLeaders, SplitError, SplitReason, StartMove, StartSplit, StoreAddress, StoreKind,
    SupportedVersions, UpdateClusterSettings, initial_map,
};
use carillon_control::placement::Zone;
use carillon_types::{LogPosition, NodeId, ShardId, Slot, TimestampMs};

use crate::baseline::apply_meta;

pub const AT: TimestampMs = TimestampMs(1_000);

pub fn node(id: u64) -> NodeInfo {
    NodeInfo {
        node_id: NodeId(id),
        identity: format!("identity-{id}"),
        client_address: format!("host-{id}:7000"),
        peer_address: format!("host-{id}:8000"),
        zone: Zone::default(),
        weight: 1,
        capacity_bytes: u64::MAX,
    }
}

pub fn cluster(nodes: u64, shards: u32, replication_factor: u32) -> MetaState {
    create((1..=nodes).map(node).collect(), shards, replication_factor)
}

/// Returns the state of the meta group after the creation of a cluster with these nodes.
pub fn create(nodes: Vec<NodeInfo>, shards: u32, replication_factor: u32) -> MetaState {
    let map = initial_map(&nodes, shards, replication_factor).expect("a valid map");
    let mut state = MetaState::default();
    let command = MetaCommand::CreateCluster(CreateCluster {
        cluster_id: "c1".to_owned(),
        cluster_name: String::new(),
        tenancy: Default::default(),
        join_token: JoinToken("secret".to_owned()),
        replication_factor,
        nodes,
        shards: map.shards,
        version: ClusterVersion::MAX,
        restored_from: None,
        at: AT,
    });
    assert!(matches!(
        apply_meta(&mut state, command),
        MetaReply::Created(_)
    ));
    state
}

pub fn set(state: &mut MetaState, id: u64, node_state: NodeState, forced: bool) -> MetaReply {
    let command = MetaCommand::SetNodeState(SetNodeState {
        node_id: NodeId(id),
        node_state,
        forced,
        at: AT,
    });
    apply_meta(state, command)
}

fn join(state: &mut MetaState, node: NodeInfo) -> MetaReply {
    let token = JoinToken("secret".to_owned());
    apply_meta(
        state,
        MetaCommand::JoinNode(JoinNode {
            damage: String::new(),
            node,
            token,
            at: AT,
        }),
    )
}

/// Returns the observation of a healthy cluster. Every node is reachable, every group has the
/// replicas of the map and its preferred leader, and the meta group has all its voters.
pub fn healthy(state: &MetaState) -> ClusterObservation {
    let config = LogPosition::default();
    let well = FollowerObservation {
        lag_entries: 0,
        reachable: true,
    };
    let up = NodeObservation {
        up: true,
        supported: Some(SupportedVersions::default()),
        ..NodeObservation::default()
    };
    let nodes: Vec<NodeId> = state.node_states.keys().copied().collect();
    let voters = match nodes.len() {
        0..=2 => 1,
        3..=4 => 3,
        _ => 5,
    };
    let shards = state.map.shards.iter().map(|shard| {
        let followers = shard
            .replicas
            .iter()
            .map(|replica| (replica.replica_id, well));
        let observed = ShardObservation {
            leader: shard.preferred_leader,
            config,
            voters: shard.replicas.clone(),
            followers: followers.collect(),
            ..ShardObservation::default()
        };
        (shard.shard_id, observed)
    });
    ClusterObservation {
        now: AT,
        nodes: nodes.iter().map(|node| (*node, up)).collect(),
        shards: shards.collect(),
        prepared_replicas: BTreeMap::new(),
        voters: Default::default(),
        next_version_ms: 0,
        archive_blocker: None,
        meta: MetaGroupObservation {
            leader: nodes[0],
            config,
            voters: nodes[..voters].to_vec(),
            learners: nodes[voters..].to_vec(),
            followers: nodes.iter().map(|node| (*node, well)).collect(),
            changing: false,
        },
    }
}

/// Makes a node and its replicas unreachable. Other replicas become leaders of its shards.
pub fn make_unreachable(
    observed: &mut ClusterObservation,
    state: &MetaState,
    id: u64,
    seconds: u64,
) {
    let node = NodeId(id);
    let unreachable = NodeObservation {
        up: false,
        unreachable_ms: seconds * 1_000,
        is_stopping: false,
        is_clock_skewed: false,
        disk_free_bytes: None,
        sessions: 0,
        supported: Some(SupportedVersions::default()),
    };
    observed.nodes.insert(node, unreachable);
    observed
        .meta
        .followers
        .insert(node, FollowerObservation::default());
    for shard in &state.map.shards {
        let Some(replica) = shard.replica_on(node) else {
            continue;
        };
        let group = observed
            .shards
            .get_mut(&shard.shard_id)
            .expect("the shard is observed");
        group
            .followers
            .insert(replica.replica_id, FollowerObservation::default());
        let mut others = shard.replicas.iter().filter(|other| other.node_id != node);
        if group.leader == node {
            group.leader = others.next().expect("the shard has other replicas").node_id;
        }
    }
}

fn node_states(plan: &Plan) -> Vec<(NodeId, NodeState)> {
    let set = |step: &Step| match step {
        Step::Propose(MetaCommand::SetNodeState(SetNodeState {
            node_id,
            node_state,
            ..
        })) => Some((*node_id, *node_state)),
        _ => None,
    };
    plan.steps.iter().filter_map(set).collect()
}

fn new_moves(plan: &Plan) -> Vec<(MoveReason, Option<NodeId>)> {
    let start = |step: &Step| match step {
        Step::Propose(MetaCommand::StartMove(StartMove { reason, from, .. })) => {
            Some((*reason, *from))
        }
        _ => None,
    };
    plan.steps.iter().filter_map(start).collect()
}

#[test]
fn healthy_cluster_has_an_empty_plan() {
    for (nodes, shards, replication_factor) in [(1, 4, 1), (3, 16, 3), (5, 20, 3), (7, 40, 5)] {
        let state = cluster(nodes, shards, replication_factor);
        assert_eq!(plan(&state, &healthy(&state)), Plan::default());
    }
    assert_eq!(
        plan(&MetaState::default(), &ClusterObservation::default()),
        Plan::default()
    );
}

#[test]
fn unreachable_node_is_marked_lost_after_timeout_while_most_are_reachable() {
    let state = cluster(5, 20, 3);
    let lost = |unreachable: &[(u64, u64)]| {
        let mut observed = healthy(&state);
        for (id, seconds) in unreachable {
            make_unreachable(&mut observed, &state, *id, *seconds);
        }
        node_states(&plan(&state, &observed))
    };
    assert_eq!(lost(&[(5, 600)]), []);
    assert_eq!(lost(&[(5, 601)]), [(NodeId(5), NodeState::Lost)]);
    // Of two unreachable nodes, only the one that is unreachable for longer is marked lost.
    assert_eq!(lost(&[(4, 700), (5, 800)]), [(NodeId(5), NodeState::Lost)]);
    // Three of five nodes are unreachable: the controller itself may be disconnected.
    assert_eq!(lost(&[(3, 800), (4, 800), (5, 800)]), []);
    let pair = cluster(2, 4, 2);
    let mut observed = healthy(&pair);
    make_unreachable(&mut observed, &pair, 2, 5_000);
    assert_eq!(node_states(&plan(&pair, &observed)), []);
}

#[test]
fn lost_nodes_max_is_respected() {
    let mut state = cluster(5, 20, 3);
    set(&mut state, 5, NodeState::Lost, true);
    let mut observed = healthy(&state);
    make_unreachable(&mut observed, &state, 5, 900);
    make_unreachable(&mut observed, &state, 4, 700);
    let plan = plan(&state, &observed);
    assert_eq!(node_states(&plan), []);
    assert!(
        plan.blockers
            .iter()
            .any(|blocker| blocker.node_id == Some(NodeId(4)))
    );
    let rejected = set(&mut state, 4, NodeState::Lost, false);
    assert!(matches!(
        rejected,
        MetaReply::Rejected(MetaCommandError::TooManyLost { .. })
    ));
}

#[test]
fn lost_node_becomes_active_when_reachable_again() {
    let mut state = cluster(4, 8, 3);
    set(&mut state, 4, NodeState::Lost, true);
    let plan = plan(&state, &healthy(&state));
    assert_eq!(node_states(&plan), [(NodeId(4), NodeState::Active)]);
    // The plan starts no moves, since they would depend on the old node state.
    assert_eq!(new_moves(&plan), []);
}

#[test]
fn node_with_wiped_disk_joins_as_new_node() {
    let mut state = cluster(3, 4, 3);
    let mut empty = node(3);
    empty.identity = "identity-new".to_owned();
    for existed in [false, true] {
        let reply = join(&mut state, empty.clone());
        let epoch = state.map.epoch;
        let node_id = NodeId(4);
        assert_eq!(
            reply,
            MetaReply::Joined(NodeJoined {
                node_id,
                existed,
                epoch
            })
        );
    }
    assert_eq!(state.node_state(NodeId(3)), Some(NodeState::Lost));
    let rejected = set(&mut state, 3, NodeState::Active, true);
    let (node_id, successor) = (NodeId(3), NodeId(4));
    assert_eq!(
        rejected,
        MetaReply::Rejected(MetaCommandError::Superseded { node_id, successor })
    );
}

#[test]
fn repair_precedes_drain_and_rebalancing() {
    let mut state = cluster(6, 12, 3);
    // Two new, empty nodes cause many moves for rebalancing.
    join(&mut state, node(7));
    join(&mut state, node(8));
    let balance = new_moves(&plan(&state, &healthy(&state)));
    assert!(!balance.is_empty());
    assert!(
        balance
            .iter()
            .all(|(reason, _)| *reason == MoveReason::Rebalance)
    );
    set(&mut state, 1, NodeState::Decommissioning, false);
    set(&mut state, 2, NodeState::Lost, true);
    // The first plan replaces the preferred leaders on both nodes. Moves start after that.
    let mut observed = healthy(&state);
    make_unreachable(&mut observed, &state, 2, 900);
    for step in plan(&state, &observed).steps {
        if let Step::Propose(command) = step {
            apply_meta(&mut state, command);
        }
    }
    let started = new_moves(&plan(&state, &observed));
    let reasons: Vec<MoveReason> = started.iter().map(|(reason, _)| *reason).collect();
    assert!(reasons.is_sorted(), "{reasons:?}");
    assert!(started.contains(&(MoveReason::Repair, Some(NodeId(2)))));
    assert!(!reasons.contains(&MoveReason::Rebalance), "{reasons:?}");
}

#[test]
fn draining_for_restart_transfers_leaders_and_moves_no_replicas() {
    let mut state = cluster(3, 6, 3);
    set(&mut state, 1, NodeState::Draining, false);
    let observed = healthy(&state);
    let first = plan(&state, &observed);
    assert_eq!(new_moves(&first), []);
    for step in first.steps {
        if let Step::Propose(command) = step {
            apply_meta(&mut state, command);
        }
    }
    let mut shards = state.map.shards.iter();
    assert!(shards.all(|shard| shard.preferred_leader != NodeId(1)));
    // The Raft groups, also the meta group, still have the old leaders: all transfer leadership.
    let second = plan(&state, &observed).steps;
    let hands_over = |step: &Step| {
        matches!(
            step,
            Step::TransferLeader {
                from: NodeId(1),
                ..
            }
        )
    };
    assert_eq!(second.iter().filter(|step| hands_over(step)).count(), 3);
    assert!(second.iter().all(hands_over), "{second:?}");
}

#[test]
fn drain_transfers_no_leader_to_node_with_skewed_clock() {
    let mut state = cluster(3, 6, 3);
    set(&mut state, 1, NodeState::Draining, false);
    let mut observed = healthy(&state);
    let skewed = observed.nodes.get_mut(&NodeId(2)).expect("a node");
    skewed.is_clock_skewed = true;
    for step in plan(&state, &observed).steps {
        if let Step::Propose(command) = step {
            apply_meta(&mut state, command);
        }
    }
    let steps = plan(&state, &observed).steps;
    let goes_to_3 = |step: &Step| matches!(step, Step::TransferLeader { to: NodeId(3), .. });
    assert_eq!(steps.iter().filter(|step| goes_to_3(step)).count(), 3);
}

#[test]
fn small_size_changes_move_no_replicas() {
    let state = cluster(4, 8, 3);
    let mut observed = healthy(&state);
    for (shard_id, group) in &mut observed.shards {
        group.size_bytes = 3 * SIZE_STEP_BYTES + u64::from(shard_id.0) * (SIZE_STEP_BYTES / 9);
        group.load_per_second = u64::from(shard_id.0) * 100;
    }
    assert_eq!(plan(&state, &observed), Plan::default());
}

#[test]
fn drain_violations_are_reported() {
    let state = cluster(3, 2, 3);
    let observed = healthy(&state);
    let violations = |observed: &ClusterObservation, purpose| {
        drain_violations(&state, observed, NodeId(1), purpose)
    };
    assert_eq!(violations(&observed, DrainPurpose::Restart), []);
    let removal = violations(&observed, DrainPurpose::Decommission);
    assert!(
        matches!(removal[0], DrainViolation::TooFewNodes { active: 2, .. }),
        "{removal:?}"
    );
    // While another node is down, the meta group and both shards need node 1 for their majority.
    let mut worse = observed;
    make_unreachable(&mut worse, &state, 2, 5);
    let restart = violations(&worse, DrainPurpose::Restart);
    let no_majority =
        |violations: &DrainViolation| matches!(violations, DrainViolation::NoMajority { .. });
    assert_eq!(restart.len(), 3);
    assert!(restart.iter().all(no_majority), "{restart:?}");
}

#[test]
fn last_preferred_leader_wins_when_shard_is_listed_twice() {
    let mut state = cluster(3, 3, 3);
    let leaders = vec![(ShardId(1), NodeId(3)), (ShardId(1), NodeId(2))];
    let command = MetaCommand::SetPreferredLeaders(SetPreferredLeaders { leaders });
    apply_meta(&mut state, command.clone());
    let once = state.clone();
    apply_meta(&mut state, command);
    assert_eq!(state, once);
    let shard = state.map.shard(ShardId(1)).expect("the shard exists");
    assert_eq!(shard.preferred_leader, NodeId(2));
}

/// The simulation found this bug: an empty, decommissioned node that was not removed yet blocked
/// all rebalancing.
#[test]
fn empty_decommissioning_node_does_not_block_rebalancing() {
    let mut state = cluster(3, 8, 3);
    join(&mut state, node(4));
    join(&mut state, node(5));
    set(&mut state, 5, NodeState::Decommissioning, false);
    let mut observed = healthy(&state);
    // The operator may have stopped the node already.
    make_unreachable(&mut observed, &state, 5, 60);
    let started = new_moves(&plan(&state, &observed));
    let balances = |(reason, _): &(MoveReason, _)| *reason == MoveReason::Rebalance;
    assert!(
        !started.is_empty() && started.iter().all(balances),
        "{started:?}"
    );
    // A decommissioning node that still has replicas does block rebalancing.
    set(&mut state, 5, NodeState::Active, false);
    set(&mut state, 3, NodeState::Decommissioning, false);
    let started = new_moves(&plan(&state, &observed));
    assert!(!started.iter().any(balances), "{started:?}");
}

/// Returns the split that the plan proposes. Panics if there are several.
fn started(plan: &Plan) -> Option<(ShardId, SplitReason)> {
    let mut new_moves = plan.steps.iter().filter_map(|step| match step {
        Step::Propose(MetaCommand::StartSplit(StartSplit {
            shard_id, reason, ..
        })) => Some((*shard_id, *reason)),
        _ => None,
    });
    let first = new_moves.next();
    assert!(new_moves.next().is_none(), "{plan:#?}");
    first
}

#[test]
fn splits_oversized_shards_one_at_a_time() {
    let mut state = cluster(3, 4, 3);
    let mut observed = healthy(&state);
    assert_eq!(started(&plan(&state, &observed)), None);
    let shard = |observed: &mut ClusterObservation, id: u32, gib: u64, load: u64| {
        let shard = observed
            .shards
            .get_mut(&ShardId(id))
            .expect("the shard is observed");
        (shard.size_bytes, shard.load_per_second) = (gib << 30, load);
    };
    shard(&mut observed, 2, 33, 0);
    shard(&mut observed, 3, 1, 70_000);
    let first = plan(&state, &observed);
    assert_eq!(started(&first), Some((ShardId(3), SplitReason::Load)));
    for step in first.steps {
        if let Step::Propose(command) = step {
            apply_meta(&mut state, command);
        }
    }
    let new = ShardId(5);
    assert_eq!(state.splits[&ShardId(3)].new_shard_id, new);
    // Each plan repeats the step for this shard's group, and starts no other split.
    for _ in 0..2 {
        let planned = plan(&state, &observed);
        assert!(
            planned.steps.iter().any(|step| matches!(
                step,
                Step::Split {
                    shard_id: ShardId(3),
                    ..
                }
            )),
            "{planned:#?}"
        );
        assert_eq!(started(&planned), None);
    }
    let split = state.splits[&ShardId(3)].clone();
    let made = ShardObservation {
        leader: split.replicas[0].node_id,
        voters: split.replicas.clone(),
        ..ShardObservation::default()
    };
    observed.shards.insert(new, made);
    let finished = plan(&state, &observed);
    for step in finished.steps {
        if let Step::Propose(command) = step {
            apply_meta(&mut state, command);
        }
    }
    assert!(state.splits.is_empty());
    let (old, new) = (
        state.map.shard(ShardId(3)).expect("the split shard exists"),
        state.map.shard(new).expect("the new shard exists"),
    );
    assert_eq!(old.slots.last.0 + 1, new.slots.first.0);
    assert_eq!(new.replicas, split.replicas);

    // Loads are averages that include the time before the split, so the next split has to wait.
    assert_eq!(started(&plan(&state, &observed)), None);
    observed.now = TimestampMs(AT.0 + SPLIT_PAUSE_MS);
    shard(&mut observed, 3, 1, 30_000);
    let next = plan(&state, &observed);
    assert_eq!(started(&next), Some((ShardId(2), SplitReason::Size)));
    // A setting of 0 disables splits.
    let never = ClusterSettingsChange {
        split_size_gib: Some(0),
        split_load_commands_per_s: Some(0),
        ..ClusterSettingsChange::default()
    };
    apply_meta(
        &mut state,
        MetaCommand::UpdateClusterSettings(UpdateClusterSettings {
            change: never,
            at: AT,
        }),
    );
    assert_eq!(started(&plan(&state, &observed)), None);
}

#[test]
fn rejects_impossible_splits() {
    let mut state = cluster(4, 2, 3);
    let start = |state: &MetaState, shard: u32, slot: u16| {
        MetaCommand::StartSplit(StartSplit {
            shard_id: ShardId(shard),
            slot: Slot(slot),
            reason: SplitReason::Requested,
            epoch: Some(state.map.epoch),
            at: AT,
        })
    };
    for (shard, slot) in [(1, 0), (1, 2_048), (2, 2_048), (2, 9_999), (3, 5)] {
        let command = start(&state, shard, slot);
        let reply = apply_meta(&mut state, command);
        assert!(matches!(reply, MetaReply::Rejected(_)), "{shard} {slot}");
    }
    let first = start(&state, 1, 5);
    assert!(matches!(
        apply_meta(&mut state, first),
        MetaReply::Updated(MetaStateUpdated { changed: true, .. })
    ));
    // The same split again changes nothing. Another split or a move of the shard is rejected.
    let same = start(&state, 1, 5);
    assert!(matches!(
        apply_meta(&mut state, same),
        MetaReply::Updated(MetaStateUpdated { changed: false, .. })
    ));
    let other = start(&state, 1, 6);
    let rejected = apply_meta(&mut state, other);
    assert!(
        matches!(
            &rejected,
            MetaReply::Rejected(MetaCommandError::Split(SplitError::Running { .. }))
        ),
        "{rejected:?}"
    );
    let from = state
        .map
        .shard(ShardId(1))
        .expect("the shard exists")
        .replicas[0]
        .node_id;
    let mut to = (1..=4).map(NodeId);
    let to = to.find(|node| state.map.shards[0].replica_on(*node).is_none());
    let command = MetaCommand::StartMove(StartMove {
        shard_id: ShardId(1),
        to,
        from: Some(from),
        preferred_leader: to.expect("one node has no replica of the shard"),
        reason: MoveReason::Requested,
        epoch: state.map.epoch,
        at: AT,
    });
    let rejected = apply_meta(&mut state, command);
    assert!(
        matches!(&rejected, MetaReply::Rejected(MetaCommandError::Split(_))),
        "{rejected:?}"
    );
}

#[test]
fn store_is_recorded_only_in_place_of_the_present_one() {
    let mut state = cluster(3, 2, 3);
    let address = |url: &str| StoreAddress {
        url: url.to_owned(),
        endpoint: String::new(),
    };
    for (url, replaces, expected) in [
        ("s3://a", None, "s3://a"),
        ("s3://b", None, "s3://a"),
        ("s3://c", Some("s3://a"), "s3://c"),
    ] {
        let command = RecordStore {
            kind: StoreKind::Cold,
            address: address(url),
            replaces: replaces.map(address),
        };
        apply_meta(&mut state, command.into());
        assert_eq!(state.stores[&StoreKind::Cold], address(expected));
    }
}

#[test]
fn canary_needs_a_known_node() {
    let mut state = cluster(3, 2, 3);
    for (node, expected) in [(9, None), (2, Some(NodeId(2)))] {
        let canary = Some(Canary {
            node_id: NodeId(node),
            users: Vec::new(),
            app_versions: Vec::new(),
            percent: 10,
            is_managed: false,
            expires_at: AT.later(1),
        });
        apply_meta(&mut state, SetCanary { canary, at: AT }.into());
        assert_eq!(state.canary_at(AT).map(|one| one.node_id), expected);
    }
}

#[test]
fn node_is_removed_once_it_leaves() {
    let mut state = cluster(3, 2, 3);
    join(&mut state, node(4));
    let node_id = NodeId(4);
    for (node_state, is_removed) in [(NodeState::Active, false), (NodeState::Lost, true)] {
        set(&mut state, 4, node_state, true);
        apply_meta(&mut state, RemoveNode { node_id, at: AT }.into());
        assert_eq!(state.node_state(node_id).is_none(), is_removed);
    }
}
