//! The shard map, and the state machine of the meta group that owns it.
//!
//! A **slot** is one of 4,096 hash values of the ids of users and conversations. A **shard** is a
//! range of slots with its own Raft group. The **meta group** is a further Raft group, whose
//! members are all nodes.
//!
//! The map says which slots a shard has, and which nodes hold its replicas. All other components
//! have copies with an [`Epoch`]. Invariants: the slot ranges of the shards cover every slot once,
//! in order; the replicas of a shard are on different nodes; replica ids are never reused; each
//! change increases the epoch.
//!
//! Code map:
//! - `state`: the state of the meta group, and queries on it.
//! - `command`: its commands.
//! - `reply`: the replies to them.
//! - `apply`: `apply_meta(state, command) -> reply`.
//! - `error`: why a command was rejected.
//! - `registry`: the nodes and their states.
//! - `moves`: moves of replicas.
//! - `recovery`: recovery of shards that lost quorum.
//! - `splits` and `merges`: splits and merges of shards.
//! - `cluster_role`: standbys, promotions and demotions.
//! - `settings`: the cluster settings, and their manager.
//! - `rules`: the placement rules.
//! - `stores`: the stores of the cold tier and of uploaded files.
//! - `ownership`: detects a copy of the cluster that uses the same stores.
//! - `passes`: the progress of background work that reads all data.
//! - `filters`: the copy of the content filters.
//! - `ledger`: the erasures and bans since a backup, which a restore applies again.
//! - `canary`: the node that chosen clients connect to.
//! - `events`: the cluster events.
//! - `versions`: the cluster version.
//! - `upgrades`: what a version includes, and what prevents an upgrade.
//! - `initial`: creates and checks the map of a new cluster.

mod apply;
mod canary;
mod cluster_role;
mod command;
mod error;
mod events;
mod filters;
mod initial;
mod ledger;
mod merges;
mod moves;
mod ownership;
mod passes;
mod recovery;
mod registry;
mod reply;
mod rules;
mod settings;
mod splits;
mod state;
mod stores;
mod upgrades;
mod versions;

use carillon_codec::{Decode, Encode, Record};
use carillon_types::ids::{Epoch, MessageId, NodeId, Replica, ShardId, Slot, SlotRange};

pub use self::apply::apply_meta;
pub use self::canary::{CANARY_APP_VERSIONS_MAX, CANARY_USERS_MAX, Canary, SetCanary};
pub use self::cluster_role::{
    Claims, Demotion, DemotionStep, Promotion, PromotionMode, RoleError, SourceCheckpoint,
    SourceLink, Standby, StandbyStep,
};
pub use self::command::{
    BeginVoterChange, CancelMerge, CancelMove, CommitMerge, CreateCluster, FinalizeUpgrade,
    FinishMerge, FinishMergeCancel, FinishMove, FinishMoveCancel, FinishRecovery, FinishSplit,
    JoinNode, MetaCommand, OperatorCommand, PrepareMerge, Promote, RecordReachability,
    RecordRewind, RecoverShard, RemoveNode, ReplacedCluster, RestartVoterChange, RestoredFrom,
    RotateJoinToken, SetNodeState, SetPreferredLeaders, StartMerge, StartMove, StartSplit,
    TypedMetaCommand, UpdateClusterSettings, UpdateNode, UpdateStandby, WithActor,
};
pub use self::command::{CancelDemotion, Demote, FoundClaim, RecordClaim, UpdateDemotion};
pub use self::error::MetaCommandError;
pub use self::events::{ACTOR_BYTES_MAX, Actor, ClusterEvent, ClusterEventKind, EVENTS_MAX};
pub use self::filters::PublishFilters;
pub use self::initial::{MapError, initial_map};
pub use self::ledger::{FinishLedgerStep, LISTED_ENTRIES_MAX, LedgerStep, SourceLedger};
pub use self::merges::{MERGES_MAX, Merge, MergeError, MergeReason, MergeStep};
pub use self::moves::{Move, MoveId, MoveReason, MoveStep};
pub use self::ownership::{
    Contest, DeletionBlocked, FoundCheckpoint, Marker, Ownership, OwnershipChange,
    ReservedCheckpoint, UpdateOwnership, Verdict,
};
pub use self::passes::{PASS_POSITION_BYTES_MAX, PassKind, PassProgress, RecordPass, RunningPass};
pub use self::recovery::{AdvanceReferenceRebuild, Recovery};
pub use self::registry::{
    DrainPurpose, DrainStart, JOIN_TOKEN_BYTES_MAX, JoinToken, NODE_TEXT_BYTES_MAX, NodeState,
};
pub use self::reply::{ClusterCreated, MetaReply, MetaStateUpdated, MoveStarted, NodeJoined};
pub use self::rules::{
    PlacementRule, PlacementRules, RULE_NAME_BYTES_MAX, RULE_NODES_MAX, RULES_MAX, RuleSubject,
};
pub use self::settings::{
    ClusterSetting, ClusterSettings, ClusterSettingsChange, ClusterSettingsError, Manager,
    PREFERRED_LEADER_ZONES_MAX,
};
pub use self::splits::{SPLITS_MAX, Split, SplitError, SplitReason};
pub use self::state::MetaState;
pub use self::stores::{RecordStore, StoreAddress, StoreKind};
pub use self::upgrades::upgrade_blockers;
pub use self::versions::{ClusterVersion, SupportedVersions};
use crate::placement::{PROBLEM_SHARDS_MAX, Zone};

/// The id of the meta group, which works like a shard without slots.
pub const META_SHARD: ShardId = ShardId(0);

/// The maximum number of shards. Message ids have 12 bits for the shard, and 0 is the meta group.
pub const SHARDS_MAX: u32 = MessageId::SHARD_MAX;

// A "problem" is the input of the solver in `placement`, which must be able to take all shards.
const _: () = assert!(SHARDS_MAX as usize <= PROBLEM_SHARDS_MAX);

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct NodeInfo {
    /// The node id.
    pub node_id: NodeId,
    /// A random identity that the node creates when its disk is empty. So a node with a new disk
    /// has a new identity.
    pub identity: String,
    /// The address for clients, `host:port`.
    pub client_address: String,
    /// The address for other nodes, `host:port`.
    pub peer_address: String,
    /// The failure domain; empty if none is configured.
    pub zone: Zone,
    /// The node's share of replicas relative to other nodes, 1 to
    /// [`WEIGHT_MAX`](crate::placement::WEIGHT_MAX).
    pub weight: u32,
    /// The disk space for replicas, in bytes; [`u64::MAX`] for no limit.
    pub capacity_bytes: u64,
}

/// A shard: its slots and its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ShardDescriptor {
    /// The shard id.
    pub shard_id: ShardId,
    /// Its slots.
    pub slots: SlotRange,
    /// The replicas, each on another node. The preferred leader's comes first.
    pub replicas: Vec<Replica>,
    /// The node that should lead the shard while it is healthy.
    pub preferred_leader: NodeId,
}

impl ShardDescriptor {
    /// The replica on `node`.
    pub fn replica_on(&self, node: NodeId) -> Option<Replica> {
        let mut replicas = self.replicas.iter();
        replicas.find(|replica| replica.node_id == node).copied()
    }

    /// The nodes of the shard, sorted.
    pub fn nodes(&self) -> Vec<NodeId> {
        let nodes = self.replicas.iter().map(|replica| replica.node_id);
        let mut nodes: Vec<NodeId> = nodes.collect();
        nodes.sort();
        nodes
    }
}

/// The shard map: which shard owns a slot, and which nodes hold its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct ShardMap {
    /// The version of the map. Each change increases it; 0 before the cluster is created.
    pub epoch: Epoch,
    /// The shards, ordered by slots. They cover all slots; empty before the cluster is created.
    pub shards: Vec<ShardDescriptor>,
    /// The nodes, ordered by id.
    pub nodes: Vec<NodeInfo>,
}

impl Record for ShardMap {
    const NAME: &'static str = "shard map";
}

impl ShardMap {
    /// The shard that owns `slot`; none before the cluster is created.
    #[inline]
    pub fn shard_of(&self, slot: Slot) -> Option<&ShardDescriptor> {
        let at = self.shards.partition_point(|shard| shard.slots.last < slot);
        let shard = self.shards.get(at)?;
        shard.slots.contains(slot).then_some(shard)
    }

    /// The shard with this id.
    pub fn shard(&self, shard_id: ShardId) -> Option<&ShardDescriptor> {
        self.shards.iter().find(|shard| shard.shard_id == shard_id)
    }

    /// The right neighbour of a shard: the one with the following slots. None for the last shard
    /// and for unknown ones.
    pub fn right_of(&self, shard_id: ShardId) -> Option<&ShardDescriptor> {
        let mut shards = self.shards.iter();
        shards.find(|shard| shard.shard_id == shard_id)?;
        shards.next()
    }

    /// The node with this id.
    pub fn node(&self, node_id: NodeId) -> Option<&NodeInfo> {
        let at = self
            .nodes
            .binary_search_by_key(&node_id, |node| node.node_id);
        at.ok().map(|at| &self.nodes[at])
    }
}
