//! Random commands in any order preserve the invariants of the meta group's state. Commands,
//! replies and states are unchanged after encoding and decoding.

use carillon_codec::Record as _;
use carillon_control::map::{
    Actor, BeginVoterChange, CancelMerge, CancelMove, ClusterSettingsChange, ClusterVersion,
    CommitMerge, FinalizeUpgrade, FinishMerge, FinishMergeCancel, FinishMove, FinishMoveCancel,
    FinishRecovery, FinishSplit, JoinNode, JoinToken, MergeReason, MetaCommand, MetaReply,
    MetaState, MoveId, MoveReason, MoveStarted, NodeInfo, NodeState, PlacementRule, PrepareMerge,
    RecoverShard, RemoveNode, RestartVoterChange, RotateJoinToken, SetNodeState,
    SetPreferredLeaders, SplitReason, StartMerge, StartMove, StartSplit, UpdateClusterSettings,
    UpdateNode, WithActor,
};
use carillon_control::placement::Zone;
use carillon_types::merge::MergeId;
use carillon_types::{Epoch, LogPosition, NodeId, ReplicaId, SLOTS, ShardId, Slot, TimestampMs};
use proptest::prelude::*;

use crate::baseline::apply_meta;
use crate::controller::cases::create;
use crate::controller::invariants::state::{check_change, check_invariants};
use crate::controller::placement_cases::rule;

fn node(id: u64, address: u64) -> NodeInfo {
    NodeInfo {
        node_id: NodeId(id),
        identity: format!("identity-{id}"),
        client_address: format!("host-{address}:7000"),
        peer_address: format!("host-{address}:8000"),
        zone: Zone(format!("zone-{}", address % 2)),
        weight: 1,
        capacity_bytes: u64::MAX,
    }
}

fn any_node_state() -> impl Strategy<Value = NodeState> {
    prop_oneof![
        3 => Just(NodeState::Active),
        1 => Just(NodeState::Cordoned),
        1 => Just(NodeState::Draining),
        2 => Just(NodeState::Decommissioning),
        1 => Just(NodeState::Lost),
    ]
}

fn any_config() -> impl Strategy<Value = LogPosition> {
    (1u64..3, 1u64..3).prop_map(|(term, index)| LogPosition {
        term,
        leader: ReplicaId(term),
        index,
    })
}

prop_compose! {
    fn any_placement_change()(
        replication_factor in prop::option::of(1u32..6),
        shards_min in prop::option::of(1u32..6),
        shards_max in prop::option::of(3u32..8),
        nodes in prop::option::of(prop::collection::vec((1u64..6).prop_map(NodeId), 0..3)),
        isolate in any::<bool>(),
        manager in prop::option::weighted(0.3, "[ab]"),
        forced in any::<bool>(),
    ) -> ClusterSettingsChange {
        let rules = nodes.map(|nodes| PlacementRule { isolate, ..rule("ann", nodes) });
        ClusterSettingsChange {
            replication_factor,
            shards_min,
            shards_max,
            rules: Vec::from_iter(rules),
            manager,
            forced,
            ..ClusterSettingsChange::default()
        }
    }
}

/// Generates commands, most of which name existing objects. The test sets the epoch of most moves
/// to the current one before it applies them. Other moves keep a wrong epoch.
fn any_command() -> impl Strategy<Value = MetaCommand> {
    let at = TimestampMs(7);
    let node_id = || (1u64..8).prop_map(NodeId);
    let shard_id = || (1u32..7).prop_map(ShardId);
    let move_id = || (1u64..7).prop_map(MoveId);
    let reason = prop_oneof![
        Just(MoveReason::Repair),
        Just(MoveReason::Drain),
        Just(MoveReason::Rebalance),
        Just(MoveReason::Requested),
        Just(MoveReason::Merge),
    ];
    prop_oneof![
        2 => (4u64..9, 1u64..8, any::<bool>()).prop_map(move |(id, address, knows)| {
            let token = if knows { "secret" } else { "" };
            MetaCommand::JoinNode(JoinNode { damage: String::new(), node: node(id, address), token: JoinToken(token.to_owned()), at })
        }),
        1 => (1u64..8, 1u64..8).prop_map(|(id, address)| MetaCommand::UpdateNode(UpdateNode { node: node(id, address) })),
        4 => (node_id(), any_node_state(), any::<bool>()).prop_map(move |(node_id, node_state, forced)| {
            MetaCommand::SetNodeState(SetNodeState { node_id, node_state, forced, at })
        }),
        3 => node_id().prop_map(move |node_id| MetaCommand::RemoveNode(RemoveNode { node_id, at })),
        2 => prop::collection::vec((shard_id(), node_id()), 0..3)
            .prop_map(|leaders| MetaCommand::SetPreferredLeaders(SetPreferredLeaders { leaders })),
        1 => (0u32..3, 0u32..3).prop_map(move |(concurrent_moves_max, concurrent_moves_per_node_max)| MetaCommand::UpdateClusterSettings(UpdateClusterSettings {
            change: ClusterSettingsChange {
                concurrent_moves_max: Some(concurrent_moves_max),
                concurrent_moves_per_node_max: Some(concurrent_moves_per_node_max),
                ..ClusterSettingsChange::default()
            },
            at,
        })),
        3 => any_placement_change().prop_map(move |change| MetaCommand::UpdateClusterSettings(UpdateClusterSettings { change, at })),
        9 => (
            shard_id(), prop::option::weighted(0.9, node_id()), prop::option::weighted(0.9, node_id()),
            node_id(), reason, prop::bool::weighted(0.9),
        ).prop_map(move |(shard_id, to, from, leader, reason, right)| MetaCommand::StartMove(StartMove {
            shard_id, to, from, preferred_leader: leader, reason, epoch: Epoch(u64::from(right)), at,
        })),
        4 => (move_id(), any_config()).prop_map(|(move_id, config)| MetaCommand::BeginVoterChange(BeginVoterChange { move_id, config })),
        1 => (move_id(), any_config()).prop_map(|(move_id, config)| MetaCommand::RestartVoterChange(RestartVoterChange { move_id, config })),
        1 => move_id().prop_map(|move_id| MetaCommand::CancelMove(CancelMove { move_id })),
        3 => move_id().prop_map(move |move_id| MetaCommand::FinishMove(FinishMove { move_id, at })),
        2 => move_id().prop_map(move |move_id| MetaCommand::FinishMoveCancel(FinishMoveCancel { move_id, at })),
        3 => (shard_id(), 0..SLOTS, prop::bool::weighted(0.9)).prop_map(move |(shard_id, slot, right)| {
            let (slot, epoch) = (Slot(slot), (!right).then_some(Epoch(0)));
            MetaCommand::StartSplit(StartSplit { shard_id, slot, reason: SplitReason::Requested, epoch, at })
        }),
        2 => (4u32..9).prop_map(move |shard| MetaCommand::FinishSplit(FinishSplit { new_shard_id: ShardId(shard), at })),
        3 => (shard_id(), shard_id(), prop::bool::weighted(0.9)).prop_map(move |(shard_id, absorbed_shard_id, right)| {
            let epoch = (!right).then_some(Epoch(0));
            MetaCommand::StartMerge(StartMerge { shard_id, absorbed_shard_id, reason: MergeReason::Requested, epoch, at })
        }),
        6 => (1u64..4, 0u8..5).prop_map(move |(merge, which)| {
            let merge_id = MergeId(merge);
            match which {
                0 => MetaCommand::PrepareMerge(PrepareMerge { merge_id, at }),
                1 => MetaCommand::CommitMerge(CommitMerge { merge_id, at }),
                2 => MetaCommand::CancelMerge(CancelMerge { merge_id, at }),
                3 => MetaCommand::FinishMergeCancel(FinishMergeCancel { merge_id, at }),
                _ => MetaCommand::FinishMerge(FinishMerge { merge_id, at }),
            }
        }),
        1 => (1u32..4).prop_map(move |to| MetaCommand::FinalizeUpgrade(FinalizeUpgrade { to: ClusterVersion(to), at })),
        1 => "[a-z]{0,3}".prop_map(move |token| MetaCommand::RotateJoinToken(RotateJoinToken { token: JoinToken(token), at })),
        4 => (shard_id(), (1u64..30).prop_map(ReplicaId)).prop_map(move |(shard_id, survivor)| {
            MetaCommand::RecoverShard(RecoverShard { shard_id, survivor, last: LogPosition::default(), other_last_slot: None, at })
        }),
        2 => (shard_id(), (9u64..30).prop_map(ReplicaId)).prop_map(move |(shard_id, replica_id)| {
            MetaCommand::FinishRecovery(FinishRecovery { shard_id, replica_id, at })
        }),
    ]
}

fn created(replication_factor: u32) -> MetaState {
    let nodes = (1..=4).map(|id| node(id, id)).collect();
    create(nodes, 3, replication_factor)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, ..ProptestConfig::default() })]

    #[test]
    fn commands_in_any_order_preserve_invariants(
        replication_factor in 1u32..4,
        commands in prop::collection::vec((any_command(), prop::bool::weighted(0.2)), 1..80),
    ) {
        let mut state = created(replication_factor);
        check_invariants(&state);
        for (mut command, with_actor) in commands {
            if let MetaCommand::StartMove(StartMove { epoch, .. }) = &mut command
                && *epoch == Epoch(1)
            {
                *epoch = state.map.epoch;
            }
            if with_actor {
                let by = Actor("ann".to_owned());
                command = MetaCommand::WithActor(WithActor { actor: by, command: Box::new(command) });
            }
            let bytes = command.encoded();
            prop_assert_eq!(&MetaCommand::decode(&bytes).expect("a valid encoding"), &command);
            let before = state.clone();
            let reply = apply_meta(&mut state, command.clone());
            prop_assert_eq!(&MetaReply::decode(&reply.encoded()).expect("a valid encoding"), &reply);
            if let MetaCommand::StartMove(StartMove { epoch, .. }) = &command
                && *epoch != before.map.epoch
            {
                let started = matches!(reply, MetaReply::MoveStarted(MoveStarted { existed: false, .. }));
                prop_assert!(!started, "a move with an old epoch started");
            }
            if matches!(reply, MetaReply::Rejected(_)) {
                prop_assert_eq!(&state, &before);
            }
            check_change(&before, &state);
            check_invariants(&state);
            prop_assert_eq!(&MetaState::decode(&state.encoded()).expect("a valid encoding"), &state);
            // A repeated command changes nothing.
            let once = state.clone();
            apply_meta(&mut state, command);
            prop_assert_eq!(&state, &once);
        }
    }
}
