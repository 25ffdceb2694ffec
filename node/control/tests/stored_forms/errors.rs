//! All errors in replies of the meta group.

use carillon_control::map::{
    ClusterSetting, ClusterSettingsError, ClusterVersion, MapError, MergeError, MergeStep,
    MetaCommandError, MoveId, MoveStep, NodeState, RoleError, SplitError,
};
use carillon_types::ids::{Epoch, NodeId, ReplicaId, ShardId, Slot, SlotRange};
use carillon_types::merge::MergeId;

use crate::stored_forms::fixture::Forms;

const NODE: NodeId = NodeId(5);
const SHARD: ShardId = ShardId(6);

pub fn add(forms: &mut Forms) {
    forms.add_variants(&[errors(), settings_errors()].concat());
    forms.add_variants(&map_errors());
    forms.add_variants(&merge_errors());
    forms.add_variants(&[
        SplitError::Running {
            shard_id: SHARD,
            new_shard_id: ShardId(7),
        },
        SplitError::Slot {
            shard_id: SHARD,
            slot: Slot(300),
            slots: SlotRange {
                first: Slot(301),
                last: Slot(302),
            },
        },
        SplitError::TooManyShards { max: 300 },
        SplitError::TooMany { max: 300 },
    ]);
    forms.add_variants(&[
        ClusterSetting::UnavailableAfter,
        ClusterSetting::LostAfter,
        ClusterSetting::Moves,
        ClusterSetting::MovesPerNode,
        ClusterSetting::LostNodes,
        ClusterSetting::SnapshotRate,
        ClusterSetting::ShardSize,
        ClusterSetting::ShardLoad,
        ClusterSetting::ShardsMin,
        ClusterSetting::FinalizeUpgradeAfter,
        ClusterSetting::ReplicationFactor,
        ClusterSetting::ShardsMax,
        ClusterSetting::Rebalance,
        ClusterSetting::PreferredLeaderZones,
    ]);
}

fn errors() -> Vec<MetaCommandError> {
    let (node_id, shard_id) = (NODE, SHARD);
    let (move_id, replica_id) = (MoveId(7), ReplicaId(8));
    let (replicas, replication_factor) = (300, 301);
    let node_state = NodeState::Draining;
    vec![
        MetaCommandError::ClusterExists {
            cluster_id: "c1".to_owned(),
        },
        MetaCommandError::NoCluster,
        MetaCommandError::EmptyClusterId,
        MetaCommandError::UnknownNode { node_id },
        MetaCommandError::IdentityMismatch { node_id },
        MetaCommandError::Map(MapError::NoNodes),
        MetaCommandError::WrongToken,
        MetaCommandError::EmptyIdentity,
        MetaCommandError::IdentityTaken { node_id },
        MetaCommandError::TextTooLong {
            max: 300,
            actual: 301,
        },
        MetaCommandError::WeightOutOfRange {
            max: 300,
            actual: 301,
        },
        MetaCommandError::ClusterSettings(ClusterSettingsError {
            limit: ClusterSetting::LostNodes,
            min: 300,
            max: 301,
            actual: 302,
        }),
        MetaCommandError::TooFewNodes {
            node_id,
            active: 300,
            replication_factor,
        },
        MetaCommandError::TooManyLost {
            node_id,
            lost: 300,
            max: 301,
        },
        MetaCommandError::Superseded {
            node_id,
            successor: NodeId(6),
        },
        MetaCommandError::NodeInUse {
            node_id,
            node_state,
        },
        MetaCommandError::NodeHoldsReplicas { node_id, replicas },
        MetaCommandError::NodeIsMoving { node_id, shard_id },
        MetaCommandError::NodeNotActive {
            node_id,
            node_state,
        },
        MetaCommandError::UnknownShard { shard_id },
        MetaCommandError::NoReplicaThere { shard_id, node_id },
        MetaCommandError::ReplicaThere { shard_id, node_id },
        MetaCommandError::WrongNumberOfReplicas {
            shard_id,
            replicas,
            replication_factor,
        },
        MetaCommandError::OtherEpoch {
            requested: Epoch(300),
            current: Epoch(301),
        },
        MetaCommandError::ShardIsMoving { shard_id, move_id },
        MetaCommandError::TooManyMoves { max: 300 },
        MetaCommandError::TooManyMovesOfNode { node_id, max: 300 },
        MetaCommandError::UnknownMove { move_id },
        MetaCommandError::Split(SplitError::TooMany { max: 300 }),
        MetaCommandError::Merge(MergeError::TooMany { max: 300 }),
        MetaCommandError::ShardHasMajority { shard_id },
        MetaCommandError::NotASurvivor {
            shard_id,
            replica_id,
        },
        MetaCommandError::ShardIsRecovering { shard_id, node_id },
        MetaCommandError::Role(RoleError::NotStandby),
        MetaCommandError::VersionSkipped {
            from: ClusterVersion(1),
            to: ClusterVersion(3),
        },
        MetaCommandError::WrongStep {
            move_id,
            step: MoveStep::CatchingUp,
        },
    ]
}

fn settings_errors() -> Vec<MetaCommandError> {
    vec![
        MetaCommandError::ReplicationFactorTooHigh {
            replication_factor: 300,
            usable: 301,
        },
        MetaCommandError::InvalidSetting {
            why: "empty".to_owned(),
        },
        MetaCommandError::InvalidRule {
            name: "vip".to_owned(),
            why: "empty".to_owned(),
        },
        MetaCommandError::Managed {
            what: "rebalance".to_owned(),
            manager: "operator".to_owned(),
        },
    ]
}

fn map_errors() -> Vec<MapError> {
    let (node_id, shard_id) = (NODE, SHARD);
    vec![
        MapError::NoNodes,
        MapError::TooManyNodes {
            max: 300,
            actual: 301,
        },
        MapError::DuplicateNode { node_id },
        MapError::ShardsOutOfRange {
            max: 300,
            actual: 301,
        },
        MapError::ReplicationOutOfRange {
            nodes: 300,
            actual: 301,
        },
        MapError::ShardOutOfOrder {
            expected: shard_id,
            actual: ShardId(7),
        },
        MapError::SlotsNotCovered { shard_id },
        MapError::WrongReplicas {
            shard_id,
            expected: 300,
            actual: 301,
        },
        MapError::BadReplicaNode { shard_id, node_id },
        MapError::BadReplicaId {
            shard_id,
            replica_id: ReplicaId(8),
        },
        MapError::LeaderWithoutReplica { shard_id, node_id },
    ]
}

fn merge_errors() -> Vec<MergeError> {
    let (shard_id, absorbed_shard_id) = (SHARD, ShardId(7));
    let merge_id = MergeId(8);
    vec![
        MergeError::Running {
            shard_id,
            absorbed_shard_id,
        },
        MergeError::NoNeighbour { shard_id },
        MergeError::NotNeighbours {
            shard_id,
            absorbed_shard_id,
        },
        MergeError::TooMany { max: 300 },
        MergeError::NotColocated { merge_id },
        MergeError::AlreadyCommitting { merge_id },
        MergeError::WrongStep {
            merge_id,
            step: MergeStep::Preparing,
        },
        MergeError::SeparatedByRule {
            shard_id,
            absorbed_shard_id,
        },
        MergeError::ReplicaCountsDiffer {
            shard_id,
            absorbed_shard_id,
        },
    ]
}
