//! Errors of the meta group's commands, with human-readable texts.
//!
//! The **meta group** is the Raft group with the shard map and the nodes. An error is encoded in
//! the reply to the node that proposed the command, so a tag never changes. Operators read the
//! texts, which therefore say what to do.
//!
//! A new error needs an unused tag; the tags need not be in order. Nodes of the previous release
//! cannot decode it, so only a newer cluster version may cause it.

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{Epoch, NodeId, ReplicaId, ShardId};
use thiserror::Error;

use super::cluster_role::RoleError;
use super::initial::MapError;
use super::merges::MergeError;
use super::moves::{MoveId, MoveStep};
use super::registry::NodeState;
use super::settings::{ClusterSettingsError, Manager};
use super::splits::SplitError;
use super::versions::ClusterVersion;

/// Why a [`MetaCommand`](super::MetaCommand) was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error, Decode, Encode)]
pub enum MetaCommandError {
    /// The nodes belong to another cluster already.
    #[error("the cluster {cluster_id} exists already; a cluster cannot be created twice")]
    #[codec(tag = 1)]
    ClusterExists {
        /// The id of the existing cluster.
        cluster_id: String,
    },
    /// The cluster is not created yet.
    #[error("the cluster does not exist yet; create it first")]
    #[codec(tag = 2)]
    NoCluster,
    /// The new cluster has no id.
    #[error("the cluster id is empty; choose one")]
    #[codec(tag = 3)]
    EmptyClusterId,
    /// No node has this id.
    #[error("node {node_id} is not in the cluster; list the nodes with `carillon admin nodes`")]
    #[codec(tag = 4)]
    UnknownNode {
        /// The node id.
        node_id: NodeId,
    },
    /// The identity of the node differs from the registered one.
    #[error(
        "node {node_id} has a new identity because its disk was lost or replaced; remove the node, then let it join again"
    )]
    #[codec(tag = 5)]
    IdentityMismatch {
        /// The node.
        node_id: NodeId,
    },
    /// No valid shard map exists for these parameters.
    #[error("cannot create the shard map: {0}")]
    #[codec(tag = 6)]
    Map(#[from] MapError),
    /// The join token is wrong, or the cluster has none.
    #[error("the join token is wrong; get the current one with `carillon admin join-token`")]
    #[codec(tag = 7)]
    WrongToken,
    /// The node has sent no identity.
    #[error("the node has no identity; nodes create one when they start with an empty disk")]
    #[codec(tag = 8)]
    EmptyIdentity,
    /// Two nodes have the same identity.
    #[error(
        "node {node_id} has the identity of another node because a disk was copied; empty one of the disks"
    )]
    #[codec(tag = 9)]
    IdentityTaken {
        /// The second of these nodes.
        node_id: NodeId,
    },
    /// A name, address, zone or token is too long.
    #[error("a text has {actual} bytes; at most {max} are allowed")]
    #[codec(tag = 10)]
    TextTooLong {
        /// The limit, in bytes.
        max: usize,
        /// The length of the text, in bytes.
        actual: usize,
    },
    /// The weight of a node is out of range.
    #[error("the weight {actual} is out of range; use 1 to {max}")]
    #[codec(tag = 11)]
    WeightOutOfRange {
        /// The maximum weight.
        max: u32,
        /// The given weight.
        actual: u32,
    },
    /// A cluster setting is out of range.
    #[error("invalid cluster settings: {0}")]
    #[codec(tag = 12)]
    ClusterSettings(#[from] ClusterSettingsError),
    /// Without the node, too few active nodes remain for the replicas.
    #[error(
        "without node {node_id}, {active} active nodes remain for {replication_factor} replicas; add nodes or lower the replication factor first, or force it"
    )]
    #[codec(tag = 13)]
    TooFewNodes {
        /// The node.
        node_id: NodeId,
        /// The number of active nodes that remain.
        active: u32,
        /// The replication factor.
        replication_factor: u32,
    },
    /// Too many nodes are marked lost already.
    #[error(
        "node {node_id} cannot be marked lost: {lost} lost nodes are not replaced yet, and the cluster settings allow {max}; wait until they are replaced, or start the node"
    )]
    #[codec(tag = 14)]
    TooManyLost {
        /// The node.
        node_id: NodeId,
        /// The number of lost nodes with replicas.
        lost: u32,
        /// The maximum number of such nodes.
        max: u32,
    },
    /// A new node has replaced the lost node at its address.
    #[error(
        "node {node_id} stays lost: node {successor} has replaced it at the same address; remove the lost node"
    )]
    #[codec(tag = 15)]
    Superseded {
        /// The node.
        node_id: NodeId,
        /// The new node.
        successor: NodeId,
    },
    /// The node is still in use.
    #[error("node {node_id} is {node_state}; decommission it first")]
    #[codec(tag = 16)]
    NodeInUse {
        /// The node.
        node_id: NodeId,
        /// The state of the node.
        node_state: NodeState,
    },
    /// The node still has replicas.
    #[error("node {node_id} still has {replicas} replicas; wait until they are moved")]
    #[codec(tag = 17)]
    NodeHoldsReplicas {
        /// The node.
        node_id: NodeId,
        /// The number of replicas.
        replicas: u32,
    },
    /// The node takes part in a move.
    #[error("node {node_id} takes part in a move of shard {shard_id}; wait until the move ends")]
    #[codec(tag = 18)]
    NodeIsMoving {
        /// The node.
        node_id: NodeId,
        /// The shard.
        shard_id: ShardId,
    },
    /// The node accepts no new replicas.
    #[error("node {node_id} is {node_state} and accepts no replicas; activate it first")]
    #[codec(tag = 19)]
    NodeNotActive {
        /// The node.
        node_id: NodeId,
        /// The state of the node.
        node_state: NodeState,
    },
    /// No shard has this id.
    #[error("shard {shard_id} does not exist; list the shards with `carillon admin shards`")]
    #[codec(tag = 20)]
    UnknownShard {
        /// The shard id.
        shard_id: ShardId,
    },
    /// The shard has no replica on the node.
    #[error("shard {shard_id} has no replica on node {node_id}")]
    #[codec(tag = 21)]
    NoReplicaThere {
        /// The shard.
        shard_id: ShardId,
        /// The node.
        node_id: NodeId,
    },
    /// The shard already has a replica on the node.
    #[error("shard {shard_id} already has a replica on node {node_id}")]
    #[codec(tag = 22)]
    ReplicaThere {
        /// The shard.
        shard_id: ShardId,
        /// The node.
        node_id: NodeId,
    },
    /// The shard would have too few or too many replicas, or the move has no effect.
    #[error(
        "shard {shard_id} has {replicas} of {replication_factor} replicas, so this move is not possible; name both a source and a target node"
    )]
    #[codec(tag = 23)]
    WrongNumberOfReplicas {
        /// The shard.
        shard_id: ShardId,
        /// The number of replicas.
        replicas: u32,
        /// The replication factor.
        replication_factor: u32,
    },
    /// The command was planned for another version of the shard map.
    #[error("the shard map has epoch {current}, not {requested}; read it again and retry")]
    #[codec(tag = 24)]
    OtherEpoch {
        /// The epoch for which the command was planned.
        requested: Epoch,
        /// The current epoch.
        current: Epoch,
    },
    /// The shard is already moving.
    #[error("shard {shard_id} is already moving; wait for move {move_id} or cancel it")]
    #[codec(tag = 25)]
    ShardIsMoving {
        /// The shard.
        shard_id: ShardId,
        /// The running move.
        move_id: MoveId,
    },
    /// Too many moves are running.
    #[error("{max} moves are running, the maximum in the cluster settings; wait until one ends")]
    #[codec(tag = 26)]
    TooManyMoves {
        /// The limit.
        max: u32,
    },
    /// The node takes part in too many moves.
    #[error(
        "node {node_id} takes part in {max} moves, the maximum in the cluster settings; wait until one ends"
    )]
    #[codec(tag = 27)]
    TooManyMovesOfNode {
        /// The node.
        node_id: NodeId,
        /// The limit.
        max: u32,
    },
    /// No move with this id was ever started.
    #[error("move {move_id} does not exist; list the moves with `carillon admin moves`")]
    #[codec(tag = 28)]
    UnknownMove {
        /// The move id.
        move_id: MoveId,
    },
    /// The shard cannot be split, or is being split.
    #[error(transparent)]
    #[codec(tag = 29)]
    Split(#[from] SplitError),
    /// The shard cannot be merged, or is being merged.
    #[error(transparent)]
    #[codec(tag = 30)]
    Merge(#[from] MergeError),
    /// The role of the cluster does not allow the command.
    #[error(transparent)]
    #[codec(tag = 50)]
    Role(#[from] RoleError),
    /// The shard does not need a recovery.
    #[error(
        "shard {shard_id} still has a majority on nodes that are not lost; restart those nodes, or mark them lost"
    )]
    #[codec(tag = 31)]
    ShardHasMajority {
        /// The shard.
        shard_id: ShardId,
    },
    /// The replica is lost or unknown, so the shard cannot be recovered from it.
    #[error(
        "replica {replica_id} of shard {shard_id} is not on a remaining node; check the replicas of the shard"
    )]
    #[codec(tag = 32)]
    NotASurvivor {
        /// The shard.
        shard_id: ShardId,
        /// The replica.
        replica_id: ReplicaId,
    },
    /// The shard is being recovered.
    #[error("shard {shard_id} is being recovered on node {node_id}; wait until that is done")]
    #[codec(tag = 33)]
    ShardIsRecovering {
        /// The shard.
        shard_id: ShardId,
        /// The node of the surviving replica.
        node_id: NodeId,
    },
    /// The version would skip a cluster version.
    #[error(
        "the cluster is at version {from} and cannot skip to version {to}; finalize one version after the other"
    )]
    #[codec(tag = 34)]
    VersionSkipped {
        /// The current version.
        from: ClusterVersion,
        /// The requested version.
        to: ClusterVersion,
    },
    /// The move is at a step that does not allow the command.
    #[error("move {move_id} is {step}, which does not allow this")]
    #[codec(tag = 35)]
    WrongStep {
        /// The move.
        move_id: MoveId,
        /// The current step.
        step: MoveStep,
    },
    /// Too few nodes can hold the replicas of a shard.
    #[error(
        "a replication factor of {replication_factor} needs as many usable nodes, but the cluster has {usable}; add or uncordon nodes first"
    )]
    #[codec(tag = 36)]
    ReplicationFactorTooHigh {
        /// The requested replication factor.
        replication_factor: u32,
        /// The number of nodes that are not cordoned, decommissioning or lost.
        usable: u32,
    },
    /// A cluster setting that is not a number is invalid.
    #[error("invalid cluster settings: {why}")]
    #[codec(tag = 37)]
    InvalidSetting {
        /// What is wrong, and what to do.
        why: String,
    },
    /// A placement rule is invalid, or contradicts another one.
    #[error("rule {name:?} is not possible: {why}")]
    #[codec(tag = 38)]
    InvalidRule {
        /// The name of the rule.
        name: String,
        /// What is wrong, and what to do.
        why: String,
    },
    /// Another caller, such as the Kubernetes operator, manages what the command would change, and
    /// would set it back.
    #[error(
        "{manager} manages {what}; make the change there, or force it if that manager no longer runs"
    )]
    #[codec(tag = 39)]
    Managed {
        /// The setting or the rule.
        what: String,
        /// The name of the manager.
        manager: String,
    },
}

impl Manager {
    /// The error for a change of `what`, a setting or a rule that this manager owns.
    pub(super) fn rejection(&self, what: String) -> MetaCommandError {
        let manager = self.name.clone();
        MetaCommandError::Managed { what, manager }
    }
}
