//! A plan: steps, blockers, and the current operation.
//!
//! This is the output of the planner. The operator runs the steps in order, and shows the blockers
//! and the operation in the status. A step names its object by UID, so a late step cannot hit a
//! newer object of the same name.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. A
//! *claim* is the PersistentVolumeClaim of a volume. A *restore in place* replaces all data with a
//! backup, on a second *set* of volumes. The *preflight* checks that Pods of a spec can start. The
//! *canary* is the first member of a rollout.

use crate::observed::{
    CanaryClients, ClusterSettings, MemberName, NodeId, NodeState, Promotion, Revision, Uid, Volume,
};

/// The steps that are safe now, and the blockers of the others.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// Steps in their order of execution.
    pub steps: Vec<Step>,
    /// Reasons why other steps must wait.
    pub blockers: Vec<Blocker>,
    /// The most important current operation.
    pub operation: Option<Operation>,
}

/// A single change.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    CreateVolume {
        member: MemberName,
        volume: Volume,
        bytes: u64,
        /// The revision whose spec has the storage class.
        revision: Revision,
    },
    GrowVolume {
        member: MemberName,
        volume: Volume,
        uid: Uid,
        bytes: u64,
    },
    /// Stores the ID of the node whose data the volume has in an annotation of the claim.
    MarkVolume {
        member: MemberName,
        uid: Uid,
        node: NodeId,
        cluster: String,
        /// Whether the member has a warm volume: a second, cheaper one for rarely read data.
        warm: bool,
    },
    /// Stores the member's revision in an annotation of its claim.
    MarkRevision {
        member: MemberName,
        uid: Uid,
        revision: Revision,
        has_been_ready: bool,
    },
    /// Marks the claim as released before its node is removed from the cluster. Later plans see the
    /// mark, and know that this member must leave.
    ReleaseVolume {
        member: MemberName,
        uid: Uid,
    },
    DeleteVolume {
        member: MemberName,
        volume: Volume,
        uid: Uid,
    },
    /// Creates the first data volume of the set of a restore in place, which makes that set active.
    BeginRestore {
        member: MemberName,
        bytes: u64,
    },
    /// Marks a claim with the restored cluster. After that, the restore cannot be withdrawn.
    CompleteRestore {
        member: MemberName,
        uid: Uid,
        cluster: String,
        /// The ID of the cluster that the restored one replaces.
        replaces: String,
    },
    /// Deletes a claim of another set of volumes than that of the members.
    DeleteInactiveVolume {
        name: String,
        uid: Uid,
    },
    CreatePod {
        member: MemberName,
        start: Start,
        revision: Revision,
        /// The Pod takes the candidate of a rollout to a further member.
        spreads: bool,
    },
    /// Gives the Pod of a bootstrap member the ID of its cluster, for each later start of its node.
    /// Without the ID, a node that restarts with an empty volume could create a second cluster.
    SealPod {
        member: MemberName,
        uid: Uid,
        cluster: String,
    },
    DeletePod {
        member: MemberName,
        uid: Uid,
        /// Whether to delete the Pod without a confirmation from its kubelet.
        force: bool,
        /// The reason, human-readable.
        why: String,
    },
    /// Deletes these Pods together. One after the other, each would move its work to the next.
    StopPods {
        pods: Vec<(MemberName, Uid)>,
    },
    SetNodeState {
        node: NodeId,
        member: Option<MemberName>,
        state: NodeState,
        /// Whether to ignore the consequences for shards.
        force: bool,
    },
    /// Sends these clients to the node, and all others away from it.
    SetCanary {
        node: NodeId,
        member: MemberName,
        clients: CanaryClients,
        duration_s: u32,
    },
    ClearCanary,
    RemoveNode {
        node: NodeId,
    },
    ChangeRole(RoleChange),
    /// Makes the ImCluster the manager of exactly these settings and rules.
    UpdateClusterSettings(Box<ClusterSettings>),
}

/// A request that changes the role of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleChange {
    Promote(Promotion),
    CancelPromotion,
    Demote,
    CancelDemotion,
}

/// How a node with an empty volume starts. A node with data always continues with its identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// The node creates the cluster together with others.
    Bootstrap { node: NodeId },
    /// The node joins the cluster.
    Join,
}

impl Step {
    /// Whether the step can make something unavailable, or cannot be undone. Such a step runs only
    /// if a plan from fresh reads still contains it.
    pub fn disrupts(&self) -> bool {
        match self {
            Step::DeletePod { .. }
            | Step::StopPods { .. }
            // An outdated read could reduce the requested size.
            | Step::GrowVolume { .. }
            | Step::ReleaseVolume { .. }
            | Step::DeleteVolume { .. }
            | Step::ChangeRole(_)
            | Step::BeginRestore { .. }
            | Step::CompleteRestore { .. }
            | Step::DeleteInactiveVolume { .. }
            // An outdated spec could remove replicas.
            | Step::UpdateClusterSettings(_)
            // An outdated read could miss a pause or a failure of the rollout.
            | Step::MarkRevision { .. }
            | Step::RemoveNode { .. } => true,
            Step::CreatePod { spreads, .. } => *spreads,
            Step::SetNodeState { state, .. } => {
                !matches!(state, NodeState::Active | NodeState::Cordoned)
            }
            Step::CreateVolume { .. }
            | Step::MarkVolume { .. }
            | Step::SetCanary { .. }
            | Step::ClearCanary
            | Step::SealPod { .. } => false,
        }
    }
}

/// A change that must wait, and the reason.
#[derive(Debug, Clone, PartialEq)]
pub struct Blocker {
    pub kind: BlockerKind,
    pub member: Option<MemberName>,
    /// The reason, human-readable.
    pub reason: String,
}

/// Kind of a reason to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockerKind {
    /// `spec.paused` is true.
    Paused,
    /// `spec.updateStrategy.paused` is true, and there is a change to roll out.
    RolloutPaused,
    /// The nodes cannot change to the requested release.
    UnsupportedUpgrade,
    /// Pods of the spec could not start, so no member restarts for it.
    PreflightFailed,
    /// No member restarts until the preflight has a result.
    PreflightRunning,
    /// No volume is known to have the cluster's data.
    DataLost,
    /// Too few volumes have the cluster's data for a quorum.
    QuorumLost,
    /// The volume of a member that a recovery has left out waits for a user's decision.
    VolumeLeftOut,
    /// The cluster of a restore in place does not serve yet, or a standby loads a base backup.
    Restoring,
    /// A promotion or a demotion is in progress.
    ChangingRole,
    /// The cluster cannot get the role that the spec asks for.
    WrongRole,
    /// The spec contradicts the origin or the stores of the data on the volumes.
    DataMismatch,
    /// The Kubernetes node of a member is not ready.
    KubernetesNodeNotReady,
    /// The cluster is unreachable.
    ClusterUnreachable,
    /// Kubernetes cannot start a Pod, for example because of its placement, image or volume.
    PodNotStarting,
    /// A member is not ready yet.
    Starting,
    /// A drain is in progress.
    Draining,
    /// The change would make data or shards unavailable.
    DisruptionNotAllowed,
    /// A restarted member is under observation.
    Soaking,
    /// A changed member has failed. The rollout stops until the spec changes.
    CanaryFailed,
    /// More members are lost than may be replaced at once.
    ReplacementLimitReached,
    /// A Pod or volume is being deleted.
    Terminating,
    /// A Pod stops for a hibernation.
    Hibernating,
    /// A scale-in waits until the number of nodes has held.
    Stabilizing,
    /// A volume is being expanded.
    Resizing,
    /// The spec names a member or a zone that the cluster does not have.
    InvalidPlacement,
    /// The shards do not meet the spec yet.
    Placing,
    /// The cluster cannot meet a setting or a rule with its members.
    PlacementUnmet,
    /// A CA rotation is in progress.
    RotatingCA,
}

/// The current operation, for the status.
#[derive(Debug, Clone, PartialEq)]
pub struct Operation {
    pub kind: OperationKind,
    pub member: Option<MemberName>,
    /// Current step, human-readable.
    pub step: String,
    /// Progress of the step in percent, if known.
    pub percent: Option<u32>,
}

/// Kind of operation. Ordered by importance: the status shows the first one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperationKind {
    Hibernating,
    Creating,
    Restoring,
    ChangingRole,
    Moving,
    Replacing,
    ScalingIn,
    ScalingOut,
    RollingUpdate,
    Recovering,
    Placing,
    Resizing,
    RotatingCA,
}

impl Plan {
    /// Whether there are no steps and no blockers.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.blockers.is_empty()
    }

    /// Adds a CA rotation to the plan. It runs in parallel to the other steps.
    pub fn add_ca_rotation(&mut self, reason: &str) {
        self.operation(OperationKind::RotatingCA, None, "replacing the CA", None);
        self.blocker(BlockerKind::RotatingCA, None, reason);
    }

    /// Adds a scale-in that waits to the plan. All other changes continue.
    /// The wait is the operation only if there is no other, although `ScalingIn` ranks high.
    pub fn add_scale_in_wait(&mut self, reason: &str) {
        if self.operation.is_none() {
            let step = "waiting for spec.nodes to stabilize";
            self.operation(OperationKind::ScalingIn, None, step, None);
        }
        self.blocker(BlockerKind::Stabilizing, None, reason);
    }

    /// Returns the members whose Pod the plan creates.
    pub fn created_pods(&self) -> Vec<MemberName> {
        let created = self.steps.iter().filter_map(|step| match step {
            Step::CreatePod { member, .. } => Some(member.clone()),
            _ => None,
        });
        created.collect()
    }

    /// Removes the steps that create the Pod and the volumes of a member.
    pub fn skip_creation(&mut self, name: &MemberName) {
        self.steps.retain(|step| match step {
            Step::CreatePod { member, .. } | Step::CreateVolume { member, .. } => member != name,
            _ => true,
        });
    }

    /// Whether the plan already deletes the member's Pod.
    pub(crate) fn deletes(&self, name: &MemberName) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|step| matches!(step, Step::DeletePod { member, .. } if member == name))
    }

    /// Whether the plan already deletes the member's Pod, or gives the member another revision.
    pub(crate) fn replaces(&self, name: &MemberName) -> bool {
        let marks =
            |step: &Step| matches!(step, Step::MarkRevision { member, .. } if member == name);
        self.deletes(name) || self.steps.iter().any(marks)
    }

    pub(crate) fn step(&mut self, step: Step) {
        self.steps.push(step);
    }

    pub(crate) fn blocker(
        &mut self,
        kind: BlockerKind,
        member: Option<&MemberName>,
        reason: impl Into<String>,
    ) {
        self.blockers.push(Blocker {
            kind,
            member: member.cloned(),
            reason: reason.into(),
        });
    }

    /// Sets the current operation, unless a more important one is set.
    pub(crate) fn operation(
        &mut self,
        kind: OperationKind,
        member: Option<&MemberName>,
        step: impl Into<String>,
        percent: Option<u32>,
    ) {
        if self
            .operation
            .as_ref()
            .is_none_or(|known| kind < known.kind)
        {
            self.operation = Some(Operation {
                kind,
                member: member.cloned(),
                step: step.into(),
                percent,
            });
        }
    }
}
