//! The commands of the meta group. Each one is a struct with its own type of reply.
//!
//! The **meta group** is the Raft group with the shard map, the nodes and the cluster settings. Its
//! log stores these commands, so a tag never changes and is never reused. The order of the tags and
//! their gaps have no meaning.

mod cluster;
mod cluster_role;
mod nodes;
mod shards;

use carillon_codec::{Decode, Encode, Record};

pub use self::cluster::{
    CreateCluster, FinalizeUpgrade, RecordRewind, ReplacedCluster, RestoredFrom, RotateJoinToken,
    UpdateClusterSettings,
};
pub use self::cluster_role::{
    CancelDemotion, Demote, FoundClaim, Promote, RecordClaim, UpdateDemotion, UpdateStandby,
};
pub use self::nodes::{JoinNode, RecordReachability, RemoveNode, SetNodeState, UpdateNode};
pub use self::shards::{
    BeginVoterChange, CancelMerge, CancelMove, CommitMerge, FinishMerge, FinishMergeCancel,
    FinishMove, FinishMoveCancel, FinishRecovery, FinishSplit, PrepareMerge, RecoverShard,
    RestartVoterChange, SetPreferredLeaders, StartMerge, StartMove, StartSplit,
};
use super::canary::SetCanary;
use super::events::Actor;
use super::filters::PublishFilters;
use super::ledger::FinishLedgerStep;
use super::ownership::UpdateOwnership;
use super::passes::RecordPass;
use super::recovery::AdvanceReferenceRebuild;
use super::reply::{ClusterCreated, MetaReply, MetaStateUpdated, MoveStarted, NodeJoined};
use super::stores::RecordStore;
use super::versions::ClusterVersion;

/// A command with its own type of reply.
pub trait TypedMetaCommand: Into<MetaCommand> {
    /// The reply if the command is accepted.
    type Reply: TryFrom<MetaReply, Error = MetaReply>;
}

/// A change of the meta group's state. The router, which sends commands to leaders, wraps each one
/// with a number, so a resent command takes effect once. That wrapper, the core's `Numbered`, has
/// the tag 255, so no command here may use it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
#[codec(check = MetaCommand::check)]
pub enum MetaCommand {
    /// See [`CreateCluster`].
    #[codec(tag = 1)]
    CreateCluster(CreateCluster),
    /// See [`UpdateNode`].
    #[codec(tag = 2)]
    UpdateNode(UpdateNode),
    /// See [`JoinNode`].
    #[codec(tag = 3)]
    JoinNode(JoinNode),
    /// See [`RotateJoinToken`].
    #[codec(tag = 4)]
    RotateJoinToken(RotateJoinToken),
    /// See [`UpdateClusterSettings`].
    #[codec(tag = 5)]
    UpdateClusterSettings(UpdateClusterSettings),
    /// See [`SetCanary`].
    #[codec(tag = 43)]
    SetCanary(SetCanary),
    /// See [`PublishFilters`].
    #[codec(tag = 86)]
    PublishFilters(PublishFilters),
    /// See [`RecordStore`].
    #[codec(tag = 124)]
    RecordStore(RecordStore),
    /// See [`UpdateOwnership`].
    #[codec(tag = 47)]
    UpdateOwnership(UpdateOwnership),
    /// See [`SetNodeState`].
    #[codec(tag = 6)]
    SetNodeState(SetNodeState),
    /// See [`RemoveNode`].
    #[codec(tag = 7)]
    RemoveNode(RemoveNode),
    /// See [`SetPreferredLeaders`].
    #[codec(tag = 8)]
    SetPreferredLeaders(SetPreferredLeaders),
    /// See [`StartMove`].
    #[codec(tag = 9)]
    StartMove(StartMove),
    /// See [`BeginVoterChange`].
    #[codec(tag = 10)]
    BeginVoterChange(BeginVoterChange),
    /// See [`RestartVoterChange`].
    #[codec(tag = 11)]
    RestartVoterChange(RestartVoterChange),
    /// See [`CancelMove`].
    #[codec(tag = 12)]
    CancelMove(CancelMove),
    /// See [`FinishMove`].
    #[codec(tag = 13)]
    FinishMove(FinishMove),
    /// See [`FinishMoveCancel`].
    #[codec(tag = 14)]
    FinishMoveCancel(FinishMoveCancel),
    /// See [`StartSplit`].
    #[codec(tag = 15)]
    StartSplit(StartSplit),
    /// See [`FinishSplit`].
    #[codec(tag = 16)]
    FinishSplit(FinishSplit),
    /// See [`StartMerge`].
    #[codec(tag = 17)]
    StartMerge(StartMerge),
    /// See [`PrepareMerge`].
    #[codec(tag = 18)]
    PrepareMerge(PrepareMerge),
    /// See [`CommitMerge`].
    #[codec(tag = 19)]
    CommitMerge(CommitMerge),
    /// See [`CancelMerge`].
    #[codec(tag = 20)]
    CancelMerge(CancelMerge),
    /// See [`FinishMergeCancel`].
    #[codec(tag = 21)]
    FinishMergeCancel(FinishMergeCancel),
    /// See [`FinishMerge`].
    #[codec(tag = 22)]
    FinishMerge(FinishMerge),
    /// See [`RecoverShard`].
    #[codec(tag = 23)]
    RecoverShard(RecoverShard),
    /// See [`FinishRecovery`].
    #[codec(tag = 24)]
    FinishRecovery(FinishRecovery),
    /// See [`UpdateStandby`].
    #[codec(tag = 25)]
    UpdateStandby(UpdateStandby),
    /// See [`Promote`].
    #[codec(tag = 26)]
    Promote(Promote),
    /// See [`Demote`].
    #[codec(tag = 40)]
    Demote(Demote),
    /// See [`CancelDemotion`].
    #[codec(tag = 41)]
    CancelDemotion(CancelDemotion),
    /// See [`UpdateDemotion`].
    #[codec(tag = 42)]
    UpdateDemotion(UpdateDemotion),
    /// See [`RecordClaim`].
    #[codec(tag = 44)]
    RecordClaim(RecordClaim),
    /// See [`FinishLedgerStep`].
    #[codec(tag = 144)]
    FinishLedgerStep(FinishLedgerStep),
    /// See [`FinalizeUpgrade`].
    #[codec(tag = 27)]
    FinalizeUpgrade(FinalizeUpgrade),
    /// See [`WithActor`].
    #[codec(tag = 28)]
    WithActor(WithActor),
    /// See [`RecordRewind`].
    #[codec(tag = 29)]
    RecordRewind(RecordRewind),
    /// See [`AdvanceReferenceRebuild`].
    #[codec(tag = 121)]
    AdvanceReferenceRebuild(AdvanceReferenceRebuild),
    /// See [`RecordReachability`].
    #[codec(tag = 45)]
    RecordReachability(RecordReachability),
    /// See [`RecordPass`].
    #[codec(tag = 48)]
    RecordPass(RecordPass),
}

/// A command that an operator requested. Its events record the operator's name.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct WithActor {
    /// The operator.
    pub actor: Actor,
    /// The command. Not another [`WithActor`].
    pub command: Box<MetaCommand>,
}

/// A command that an operator requested, with the command's type of reply. It is sent as a
/// [`WithActor`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorCommand<C> {
    /// The operator.
    pub actor: Actor,
    /// The command.
    pub command: C,
}

impl<C: TypedMetaCommand> From<OperatorCommand<C>> for MetaCommand {
    fn from(OperatorCommand { actor, command }: OperatorCommand<C>) -> MetaCommand {
        let command = Box::new(command.into());
        MetaCommand::WithActor(WithActor { actor, command })
    }
}

impl<C: TypedMetaCommand> TypedMetaCommand for OperatorCommand<C> {
    type Reply = C::Reply;
}

/// A command whose kind is known only at run time. Its caller learns whether it was accepted.
impl TypedMetaCommand for MetaCommand {
    type Reply = ();
}

/// Gives each command its type of reply.
macro_rules! replies {
    ($($command:ident -> $reply:ty;)+) => {$(
        impl TypedMetaCommand for $command {
            type Reply = $reply;
        }

        impl From<$command> for MetaCommand {
            fn from(command: $command) -> MetaCommand {
                MetaCommand::$command(command)
            }
        }
    )+};
}

replies! {
    CreateCluster -> ClusterCreated;
    UpdateNode -> MetaStateUpdated;
    JoinNode -> NodeJoined;
    RotateJoinToken -> MetaStateUpdated;
    UpdateClusterSettings -> MetaStateUpdated;
    SetCanary -> MetaStateUpdated;
    PublishFilters -> MetaStateUpdated;
    RecordStore -> MetaStateUpdated;
    UpdateOwnership -> MetaStateUpdated;
    SetNodeState -> MetaStateUpdated;
    RemoveNode -> MetaStateUpdated;
    SetPreferredLeaders -> MetaStateUpdated;
    StartMove -> MoveStarted;
    BeginVoterChange -> MetaStateUpdated;
    RestartVoterChange -> MetaStateUpdated;
    CancelMove -> MetaStateUpdated;
    FinishMove -> MetaStateUpdated;
    FinishMoveCancel -> MetaStateUpdated;
    StartSplit -> MetaStateUpdated;
    FinishSplit -> MetaStateUpdated;
    StartMerge -> MetaStateUpdated;
    PrepareMerge -> MetaStateUpdated;
    CommitMerge -> MetaStateUpdated;
    CancelMerge -> MetaStateUpdated;
    FinishMergeCancel -> MetaStateUpdated;
    FinishMerge -> MetaStateUpdated;
    RecoverShard -> MetaStateUpdated;
    FinishRecovery -> MetaStateUpdated;
    UpdateStandby -> MetaStateUpdated;
    Promote -> MetaStateUpdated;
    Demote -> MetaStateUpdated;
    CancelDemotion -> MetaStateUpdated;
    UpdateDemotion -> MetaStateUpdated;
    RecordClaim -> MetaStateUpdated;
    FinishLedgerStep -> MetaStateUpdated;
    FinalizeUpgrade -> MetaStateUpdated;
    RecordReachability -> MetaStateUpdated;
    RecordPass -> MetaStateUpdated;
    RecordRewind -> MetaStateUpdated;
    AdvanceReferenceRebuild -> MetaStateUpdated;
}

impl Record for MetaCommand {
    const NAME: &'static str = "meta command";
}

impl MetaCommand {
    /// The oldest cluster version that includes the command.
    /// In an older cluster, some nodes may be unable to decode it.
    pub fn required_version(&self) -> ClusterVersion {
        match self {
            MetaCommand::WithActor(with_actor) => with_actor.command.required_version(),
            MetaCommand::UpdateOwnership(_)
            | MetaCommand::FinishLedgerStep(_)
            | MetaCommand::RecordPass(_) => ClusterVersion::V2,
            _ => ClusterVersion::MIN,
        }
    }

    /// Runs when a command is decoded.
    fn check(&self) -> Result<(), &'static str> {
        match self {
            MetaCommand::WithActor(with_actor)
                if matches!(*with_actor.command, MetaCommand::WithActor(_)) =>
            {
                Err("a command has two actors")
            }
            _ => Ok(()),
        }
    }
}
