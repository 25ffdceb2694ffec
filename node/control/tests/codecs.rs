//! All codecs decode what they encode, and decoders never panic, whatever bytes they get.

use carillon_codec::Record as _;
use carillon_control::map::{
    Actor, BeginVoterChange, CancelMove, ClusterSettings, ClusterSettingsChange, ClusterVersion,
    CreateCluster, FinishMove, FinishMoveCancel, FinishRecovery, JoinNode, JoinToken, MetaCommand,
    MetaCommandError, MetaReply, MetaState, MoveId, MoveReason, NodeInfo, NodeState, PlacementRule,
    Promote, RecoverShard, RemoveNode, RestartVoterChange, RestoredFrom, RotateJoinToken,
    RuleSubject, SetNodeState, SetPreferredLeaders, ShardDescriptor, ShardMap, StartMove,
    UpdateClusterSettings, UpdateNode, WithActor, apply_meta, initial_map,
};
use carillon_control::placement::Zone;
use carillon_types::ids::{Epoch, LogPosition, NodeId, ReplicaId, ShardId, TimestampMs, UserId};
use proptest::prelude::*;

proptest! {
    /// Small bytes are frequent, since many of them are valid tags and lengths.
    #[test]
    fn decoders_do_not_panic_on_arbitrary_bytes(
        bytes in prop::collection::vec(prop_oneof![0u8..12, any::<u8>()], 0..80),
    ) {
        let first_version = [&[1][..], &bytes].concat();
        for versioned in [bytes, first_version] {
            let _ = ShardMap::decode_slice(&versioned);
            let _ = MetaState::decode_slice(&versioned);
            let _ = MetaCommand::decode_slice(&versioned);
            let _ = MetaReply::decode_slice(&versioned);
        }
    }
}

#[test]
fn map_values_round_trip() {
    let node = |id: u64| NodeInfo {
        node_id: NodeId(id),
        identity: format!("identity-{id}"),
        client_address: format!("node-{id}:7000"),
        peer_address: format!("node-{id}:8000"),
        zone: Zone(format!("zone-{}", id % 3)),
        weight: 100,
        capacity_bytes: 1 << 40,
    };
    let token = || JoinToken("secret".to_owned());
    let at = TimestampMs(1_700_000_000_000);
    let placed = |shards| {
        let nodes = [node(1), node(2), node(3)];
        initial_map(&nodes, shards, 3).expect("a valid map").shards
    };
    let restored_from = || {
        Some(RestoredFrom {
            store: "s3://backups/chat".to_owned(),
            backup: "c0/2026-12-21T08-00-00Z".to_owned(),
            ..RestoredFrom::default()
        })
    };
    let create = |shards: Vec<ShardDescriptor>, replication_factor, nodes| {
        MetaCommand::CreateCluster(CreateCluster {
            cluster_id: "c1".to_owned(),
            cluster_name: "demo ♪".to_owned(),
            tenancy: Default::default(),
            join_token: token(),
            replication_factor,
            nodes,
            shards,
            version: ClusterVersion::MAX,
            restored_from: restored_from(),
            at,
        })
    };
    let join = |id, token| {
        MetaCommand::JoinNode(JoinNode {
            damage: "torn".to_owned(),
            node: node(id),
            token,
            at,
        })
    };
    let start = |shard_id, from, to, epoch| {
        MetaCommand::StartMove(StartMove {
            shard_id: ShardId(shard_id),
            to,
            from,
            preferred_leader: NodeId(4),
            reason: MoveReason::Requested,
            epoch: Epoch(epoch),
            at,
        })
    };
    let config = LogPosition {
        term: 3,
        leader: ReplicaId(5),
        index: 9,
    };
    let drain = |id, node_state| {
        MetaCommand::SetNodeState(SetNodeState {
            node_id: NodeId(id),
            node_state,
            forced: false,
            at,
        })
    };
    let recover = |shard_id, survivor| {
        MetaCommand::RecoverShard(RecoverShard {
            shard_id: ShardId(shard_id),
            survivor: ReplicaId(survivor),
            other_last_slot: None,
            last: LogPosition {
                term: 3,
                leader: ReplicaId(7),
                index: 1 << 40,
            },
            at,
        })
    };
    let three = || vec![node(1), node(2), node(3)];
    let move_id = MoveId(1);
    let commands = [
        MetaCommand::UpdateNode(UpdateNode { node: node(1) }),
        create(vec![], 3, three()),
        create(placed(1), 3, vec![node(1)]),
        create(placed(1), 1, three()),
        create(placed(1), 3, vec![]),
        create(placed(1), 3, vec![node(1), node(1), node(2)]),
        create(placed(1), 3, (0..2000).map(node).collect()),
        create(placed(16), 3, three()),
        create(placed(16), 3, three()),
        MetaCommand::Promote(Promote { mode: None, at }),
        MetaCommand::UpdateNode(UpdateNode { node: node(9) }),
        MetaCommand::UpdateNode(UpdateNode { node: node(3) }),
        join(7, JoinToken::default()),
        join(7, token()),
        join(7, token()),
        start(1, Some(NodeId(1)), Some(NodeId(4)), 1),
        start(1, Some(NodeId(1)), Some(NodeId(4)), 2),
        start(1, None, Some(NodeId(4)), 3),
        MetaCommand::BeginVoterChange(BeginVoterChange { move_id, config }),
        MetaCommand::CancelMove(CancelMove { move_id }),
        MetaCommand::RestartVoterChange(RestartVoterChange { move_id, config }),
        MetaCommand::CancelMove(CancelMove { move_id }),
        MetaCommand::FinishMoveCancel(FinishMoveCancel { move_id, at }),
        MetaCommand::FinishMove(FinishMove { move_id, at }),
        MetaCommand::FinishMove(FinishMove {
            move_id: MoveId(2),
            at,
        }),
        MetaCommand::SetPreferredLeaders(SetPreferredLeaders {
            leaders: vec![(ShardId(1), NodeId(2)), (ShardId(2), NodeId(3))],
        }),
        MetaCommand::UpdateClusterSettings(UpdateClusterSettings {
            change: ClusterSettingsChange {
                concurrent_moves_max: Some(0),
                ..ClusterSettingsChange::default()
            },
            at,
        }),
        MetaCommand::UpdateClusterSettings(UpdateClusterSettings {
            change: ClusterSettings {
                rebalance: false,
                replication_factor: 3,
                preferred_leader_zones: vec![Zone("zone-1".to_owned())],
                ..ClusterSettings::default()
            }
            .into(),
            at,
        }),
        MetaCommand::UpdateClusterSettings(UpdateClusterSettings {
            change: ClusterSettingsChange {
                rules: vec![PlacementRule {
                    name: "ann".to_owned(),
                    subject: RuleSubject::User(UserId::copied("ann").expect("a valid id")),
                    nodes: vec![NodeId(2)],
                    isolate: true,
                    exclusive: false,
                }],
                manager: Some("ImCluster shop/chat".to_owned()),
                ..ClusterSettingsChange::default()
            },
            at,
        }),
        MetaCommand::RotateJoinToken(RotateJoinToken {
            token: JoinToken("other".to_owned()),
            at,
        }),
        drain(1, NodeState::Decommissioning),
        drain(2, NodeState::Decommissioning),
        drain(2, NodeState::Draining),
        drain(3, NodeState::Lost),
        drain(4, NodeState::Cordoned),
        recover(1, 1),
        recover(9, 1),
        drain(1, NodeState::Lost),
        MetaCommand::SetNodeState(SetNodeState {
            node_id: NodeId(1),
            node_state: NodeState::Lost,
            forced: true,
            at,
        }),
        recover(2, 1),
        MetaCommand::WithActor(WithActor {
            actor: Actor("ann".to_owned()),
            command: Box::new(recover(2, 5)),
        }),
        recover(2, 4),
        start(2, None, Some(NodeId(4)), 9),
        MetaCommand::FinishRecovery(FinishRecovery {
            shard_id: ShardId(2),
            replica_id: ReplicaId(50),
            at,
        }),
        MetaCommand::WithActor(WithActor {
            actor: Actor("a".repeat(200)),
            command: Box::new(recover(3, 8)),
        }),
        MetaCommand::RemoveNode(RemoveNode {
            node_id: NodeId(1),
            at,
        }),
    ];
    let mut state = MetaState::default();
    let mut replies = vec![MetaReply::Rejected(MetaCommandError::ClusterExists {
        cluster_id: "c0".to_owned(),
    })];
    for command in commands {
        assert_eq!(
            MetaCommand::decode(&command.encoded()).as_ref(),
            Ok(&command)
        );
        replies.push(apply_meta(&mut state, command));
        assert_eq!(MetaState::decode(&state.encoded()).as_ref(), Ok(&state));
        assert_eq!(
            ShardMap::decode(&state.map.encoded()).as_ref(),
            Ok(&state.map)
        );
    }
    for reply in replies {
        assert_eq!(MetaReply::decode(&reply.encoded()).as_ref(), Ok(&reply));
    }
}
