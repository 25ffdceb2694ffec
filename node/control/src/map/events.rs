//! Cluster events: a list of what happened and who requested it, for operators. The list is part of
//! the meta group's state and has a maximum length. Commands append to it, and the oldest events
//! are dropped.
//!
//! The **meta group** is the Raft group with the shard map. Its state stores the events in encoded
//! form, so a tag never changes. The order of the tags and their gaps have no meaning.
//!
//! A *standby* is a read-only cluster that replays the log archive of its *source*. A *promotion*
//! makes it accept writes, and a *demotion* stops the writes of the source for that. The *claim* is
//! the file in the archive's store that names the one cluster that continues.
//!
//! The *ledger* lists erasures, deleted accounts, bans and revocations in an object store, so that
//! a restore applies them again. The *canary* is the first node with a change; only chosen clients
//! connect to it.

use std::collections::VecDeque;
use std::fmt;

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{LogPosition, NodeId, Replica, ReplicaId, ShardId, Slot, TimestampMs};
use carillon_types::ledger::LedgerEntry;

use super::cluster_role::PromotionMode;
use super::merges::MergeReason;
use super::moves::{Move, MoveId, MoveReason};
use super::registry::NodeState;
use super::splits::SplitReason;
use super::versions::ClusterVersion;

/// The maximum number of stored events.
pub const EVENTS_MAX: usize = 512;

/// The maximum length of an actor's name, in bytes.
pub const ACTOR_BYTES_MAX: usize = 128;

/// The name of the operator who requested a change. It is recorded, but not used for permissions.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Actor(pub String);

impl Actor {
    /// The actor of a caller who gave no name.
    pub fn unknown() -> Self {
        Actor("unknown".to_owned())
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A cluster event.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ClusterEvent {
    /// When it happened, by the proposer's clock.
    pub at: TimestampMs,
    /// Who requested it; none if the cluster did it automatically.
    pub actor: Option<Actor>,
    /// What happened.
    pub kind: ClusterEventKind,
}

/// The kind of a cluster event, with its data.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum ClusterEventKind {
    /// The cluster was created.
    #[codec(tag = 1)]
    ClusterCreated,
    /// A node joined.
    #[codec(tag = 2)]
    NodeJoined {
        /// The id of the new node.
        node_id: NodeId,
    },
    /// The state of a node changed, for example to draining or lost.
    #[codec(tag = 3)]
    NodeStateChanged {
        /// The node.
        node_id: NodeId,
        /// The old state.
        from: NodeState,
        /// The new state.
        to: NodeState,
        /// The operator forced the change.
        forced: bool,
    },
    /// A node was removed permanently.
    #[codec(tag = 4)]
    NodeRemoved {
        /// The id of the removed node.
        node_id: NodeId,
    },
    /// A move of a replica started.
    #[codec(tag = 5)]
    MoveStarted {
        /// The move.
        move_id: MoveId,
        /// The shard.
        shard_id: ShardId,
        /// The node that gets a replica.
        to: Option<NodeId>,
        /// The node that loses a replica.
        from: Option<NodeId>,
        /// The reason for the move.
        reason: MoveReason,
    },
    /// A move of a replica finished.
    #[codec(tag = 6)]
    MoveFinished {
        /// The move.
        move_id: MoveId,
        /// The shard.
        shard_id: ShardId,
        /// The reason for the move.
        reason: MoveReason,
    },
    /// A move was cancelled, and the replicas are unchanged.
    #[codec(tag = 7)]
    MoveCancelled {
        /// The move.
        move_id: MoveId,
        /// The shard.
        shard_id: ShardId,
        /// The reason for the move.
        reason: MoveReason,
    },
    /// A split of a shard started.
    #[codec(tag = 8)]
    SplitStarted {
        /// The shard.
        shard_id: ShardId,
        /// The new shard.
        new_shard_id: ShardId,
        /// The first slot of the new shard.
        slot: Slot,
        /// The reason for the split.
        reason: SplitReason,
    },
    /// A split finished.
    #[codec(tag = 9)]
    SplitFinished {
        /// The shard.
        shard_id: ShardId,
        /// The new shard.
        new_shard_id: ShardId,
    },
    /// A merge of the shard's right neighbour into the shard started.
    #[codec(tag = 10)]
    MergeStarted {
        /// The shard.
        shard_id: ShardId,
        /// The right neighbour.
        absorbed_shard_id: ShardId,
        /// The reason for the merge.
        reason: MergeReason,
    },
    /// A merge finished.
    #[codec(tag = 11)]
    MergeFinished {
        /// The remaining shard.
        shard_id: ShardId,
        /// The shard that was merged into it.
        absorbed_shard_id: ShardId,
    },
    /// A merge was cancelled, and both shards are unchanged.
    #[codec(tag = 12)]
    MergeCancelled {
        /// The shard.
        shard_id: ShardId,
        /// The right neighbour.
        absorbed_shard_id: ShardId,
    },
    /// The cluster was upgraded to a new version, which all its nodes support.
    #[codec(tag = 13)]
    UpgradeFinalized {
        /// The new version.
        to: ClusterVersion,
    },
    /// The promotion of the standby was requested, or the request was cancelled.
    #[codec(tag = 30)]
    PromotionRequested {
        /// The mode; none if the request was cancelled.
        mode: Option<PromotionMode>,
    },
    /// The standby was promoted.
    #[codec(tag = 31)]
    Promoted {
        /// It has everything that its source has acknowledged.
        is_lossless: bool,
    },
    /// A demotion started.
    #[codec(tag = 32)]
    DemotionStarted,
    /// The cancellation of the demotion was requested.
    #[codec(tag = 33)]
    DemotionCancelled {
        /// The operator forced it.
        forced: bool,
    },
    /// The cluster has read the claim of a promoted standby, and stops.
    #[codec(tag = 34)]
    Replaced {
        /// The id of that cluster.
        cluster_id: String,
    },
    /// The restore has found an entry of the ledger that the backup lacks.
    #[codec(tag = 60)]
    LedgerEntryListed {
        /// The entry.
        entry: LedgerEntry,
    },
    /// The restore has found all such entries.
    #[codec(tag = 61)]
    LedgerListed {
        /// Their number.
        count: u64,
    },
    /// The restore has applied them.
    #[codec(tag = 62)]
    LedgerApplied,
    /// The disks of the restored cluster have no erased data.
    #[codec(tag = 63)]
    LedgerFilesRewritten,
    /// The ledger from the time of the backup on is missing or incomplete.
    #[codec(tag = 64)]
    LedgerMissing,
    /// The configuration of the restore has omitted the ledger.
    #[codec(tag = 65)]
    LedgerOmitted,
    /// The cluster settings changed.
    #[codec(tag = 14)]
    ClusterSettingsChanged,
    /// The join token was changed. The old one is invalid.
    #[codec(tag = 15)]
    JoinTokenRotated,
    /// The cluster found that a copy of it uses one of its stores.
    #[codec(tag = 47)]
    StoreContested,
    /// An operator chose this cluster over its copy.
    #[codec(tag = 48)]
    StoresTaken,
    /// The canary was set or cleared.
    #[codec(tag = 40)]
    CanaryChanged {
        /// The new canary; none if it was cleared.
        node_id: Option<NodeId>,
    },
    /// The recovery of a shard that lost quorum started.
    #[codec(tag = 16)]
    RecoveryStarted {
        /// The shard.
        shard_id: ShardId,
        /// The surviving replica from which the shard is recovered.
        from: Replica,
        /// The new id of that replica.
        to: ReplicaId,
        /// The end of its log.
        last: LogPosition,
        /// The nodes of the lost replicas.
        lost: Vec<NodeId>,
    },
    /// A recovered shard has a leader again.
    #[codec(tag = 17)]
    RecoveryFinished {
        /// The shard.
        shard_id: ShardId,
        /// The new id of the surviving replica.
        replica_id: ReplicaId,
    },
    /// A node found its data damaged, and joins under a new id.
    #[codec(tag = 18)]
    NodeDamaged {
        /// Its old id.
        node_id: NodeId,
        /// What was wrong.
        damage: String,
    },
    /// A node recovered the meta group, or accepted the loss of data.
    #[codec(tag = 19)]
    HistoryRewound {
        /// The node.
        node_id: NodeId,
        /// The nodes without which it recovered the meta group; else empty.
        lost: Vec<NodeId>,
    },
    /// A node stopped answering the controller.
    #[codec(tag = 20)]
    NodeUnreachable {
        /// The node.
        node_id: NodeId,
    },
    /// An unreachable node answers again.
    #[codec(tag = 21)]
    NodeReachable {
        /// The node.
        node_id: NodeId,
    },
}

impl ClusterEventKind {
    pub(super) fn started(started: &Move) -> Self {
        ClusterEventKind::MoveStarted {
            move_id: started.move_id,
            shard_id: started.shard_id,
            to: started.add.map(|replica| replica.node_id),
            from: started.remove.map(|replica| replica.node_id),
            reason: started.reason,
        }
    }
}

impl fmt::Display for ClusterEventKind {
    #[expect(clippy::too_many_lines, reason = "one text for each kind of event")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClusterEventKind::ClusterCreated => f.write_str("the cluster was created"),
            ClusterEventKind::NodeJoined { node_id } => write!(f, "node {node_id} joined"),
            ClusterEventKind::NodeStateChanged {
                node_id,
                from,
                to,
                forced,
            } => {
                let forced = if *forced { ", forced" } else { "" };
                write!(f, "node {node_id} is {to}, was {from}{forced}")
            }
            ClusterEventKind::NodeUnreachable { node_id } => {
                write!(f, "node {node_id} became unreachable")
            }
            ClusterEventKind::NodeReachable { node_id } => {
                write!(f, "node {node_id} is reachable again")
            }
            ClusterEventKind::NodeRemoved { node_id } => write!(f, "node {node_id} was removed"),
            ClusterEventKind::MoveStarted {
                move_id,
                shard_id,
                to,
                from,
                reason,
            } => {
                write!(f, "move {move_id} of shard {shard_id} started")?;
                if let Some(node) = from {
                    write!(f, ", from node {node}")?;
                }
                if let Some(node) = to {
                    write!(f, ", to node {node}")?;
                }
                write!(f, " ({reason})")
            }
            ClusterEventKind::MoveFinished {
                move_id,
                shard_id,
                reason,
            } => write!(f, "move {move_id} of shard {shard_id} finished ({reason})"),
            ClusterEventKind::MoveCancelled {
                move_id,
                shard_id,
                reason,
            } => write!(
                f,
                "move {move_id} of shard {shard_id} was cancelled ({reason})"
            ),
            ClusterEventKind::SplitStarted {
                shard_id,
                new_shard_id,
                slot,
                reason,
            } => write!(
                f,
                "split of shard {shard_id} at slot {slot} into new shard {new_shard_id} started \
                 ({reason})"
            ),
            ClusterEventKind::SplitFinished {
                shard_id,
                new_shard_id,
            } => write!(
                f,
                "split of shard {shard_id} into new shard {new_shard_id} finished"
            ),
            ClusterEventKind::MergeStarted {
                shard_id,
                absorbed_shard_id,
                reason,
            } => write!(
                f,
                "merge of shard {absorbed_shard_id} into shard {shard_id} started ({reason})"
            ),
            ClusterEventKind::MergeFinished {
                shard_id,
                absorbed_shard_id,
            } => write!(
                f,
                "merge of shard {absorbed_shard_id} into shard {shard_id} finished"
            ),
            ClusterEventKind::MergeCancelled {
                shard_id,
                absorbed_shard_id,
            } => write!(
                f,
                "merge of shard {absorbed_shard_id} into shard {shard_id} was cancelled"
            ),
            ClusterEventKind::UpgradeFinalized { to } => {
                write!(f, "the cluster was upgraded to version {to}")
            }
            ClusterEventKind::PromotionRequested { mode: Some(mode) } => {
                write!(f, "a {mode} was requested")
            }
            ClusterEventKind::PromotionRequested { mode: None } => {
                f.write_str("the promotion was cancelled")
            }
            ClusterEventKind::Promoted { is_lossless: true } => {
                f.write_str("the standby was promoted, and has lost nothing")
            }
            ClusterEventKind::Promoted { is_lossless: false } => {
                f.write_str("the standby was promoted without a final checkpoint")
            }
            ClusterEventKind::DemotionStarted => f.write_str("the demotion started"),
            ClusterEventKind::DemotionCancelled { forced } => {
                let forced = if *forced { ", forced" } else { "" };
                write!(f, "the cancellation of the demotion was requested{forced}")
            }
            ClusterEventKind::Replaced { cluster_id } => {
                write!(f, "cluster {cluster_id} has taken over")
            }
            ClusterEventKind::LedgerEntryListed { entry } => {
                write!(f, "the restore applies the {entry}")
            }
            ClusterEventKind::LedgerListed { count } => {
                write!(f, "entries of the ledger that the restore applies: {count}")
            }
            ClusterEventKind::LedgerApplied => f.write_str("the restore has applied the ledger"),
            ClusterEventKind::LedgerFilesRewritten => {
                f.write_str("the disks of the restored cluster have no erased data")
            }
            ClusterEventKind::LedgerMissing => f.write_str(
                "warning: the ledger of the backup is missing or incomplete, so the restore may \
                 undo later erasures, deletions, bans and revocations; repeat them",
            ),
            ClusterEventKind::LedgerOmitted => f.write_str(
                "warning: the restore omits the ledger, so it undoes all later erasures, deletions, \
                 bans and revocations; repeat those that were right",
            ),
            ClusterEventKind::ClusterSettingsChanged => f.write_str("the cluster settings changed"),
            ClusterEventKind::JoinTokenRotated => f.write_str("the join token was changed"),
            ClusterEventKind::StoreContested => {
                f.write_str("a copy of this cluster uses one of its object stores")
            }
            ClusterEventKind::StoresTaken => f.write_str("this cluster took the object stores"),
            ClusterEventKind::CanaryChanged { node_id } => match node_id {
                Some(node_id) => write!(f, "node {node_id} is the canary"),
                None => f.write_str("the canary was cleared"),
            },
            ClusterEventKind::RecoveryStarted {
                shard_id,
                from,
                to,
                last,
                lost,
            } => {
                write!(
                    f,
                    "recovery of shard {shard_id} started from replica {} on node {}, now \
                     replica {to}; its log ended at entry {} of term {}; lost replicas on nodes",
                    from.replica_id, from.node_id, last.index, last.term
                )?;
                lost.iter().try_for_each(|node| write!(f, " {node}"))
            }
            ClusterEventKind::RecoveryFinished {
                shard_id,
                replica_id,
            } => write!(
                f,
                "shard {shard_id} was recovered and has a leader again, replica \
                {replica_id}"
            ),
            ClusterEventKind::NodeDamaged { node_id, damage } => {
                write!(
                    f,
                    "node {node_id} has damaged data and is rebuilt: {damage}"
                )
            }
            ClusterEventKind::HistoryRewound { node_id, lost } if lost.is_empty() => {
                write!(f, "node {node_id} started with --accept-data-loss")
            }
            ClusterEventKind::HistoryRewound { node_id, lost } => {
                write!(
                    f,
                    "the meta group was recovered from node {node_id}; lost nodes"
                )?;
                lost.iter().try_for_each(|node| write!(f, " {node}"))
            }
        }
    }
}

/// Appends an event, and drops the oldest one if the list is full.
pub(super) fn push(events: &mut VecDeque<ClusterEvent>, event: ClusterEvent) {
    if events.len() >= EVENTS_MAX {
        events.pop_front();
    }
    events.push_back(event);
}
