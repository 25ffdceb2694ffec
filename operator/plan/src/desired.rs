//! The desired state, with all defaults and the operator's own settings filled in.
//!
//! The operator derives it from an ImCluster, and the plan compares it with the observed state. The
//! plan has no memory, so some fields bring back earlier results that the status has stored.
//!
//! A *member* is a Pod with its volumes. A *revision* is the hash of the settings whose change
//! needs a restart. The first member with a new revision is the *canary*. It *soaks*: it must run
//! without a failure for a while before the next one changes.

use std::collections::{BTreeMap, BTreeSet};

use crate::observed::{
    CanaryClients, MemberName, ObservedState, Revision, Rule, ShardSettings, endangered,
};

/// The desired state of a Carillon cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct DesiredState {
    /// Name of the ImCluster; the names of members derive from it.
    pub cluster: String,
    /// Number of members.
    pub nodes: u32,
    /// Number of replicas of each shard. As many members create the cluster.
    pub replication_factor: u32,
    pub placement: Placement,
    /// Revision of new Pods. Pods of other revisions are outdated.
    pub revision: Revision,
    /// Other revisions that match the spec, too: an earlier operator has built them. Their Pods
    /// are not outdated while they run.
    pub tolerated: BTreeSet<Revision>,
    /// The last revisions that all members have run: the stored result of
    /// [`rolled_out`](crate::rolled_out). A return to one of them is a rollback.
    pub rolled_out: Vec<Revision>,
    pub revisions: Revisions,
    /// Size of the data volume of each member.
    pub volume: Size,
    /// Size of the second volume of each member, if there is one.
    pub warm: Option<Size>,
    /// Members to remove first when there are too many.
    pub candidates: BTreeSet<MemberName>,
    /// The places over which the members must be spread. Zero turns the repair off.
    pub places: Places,
    pub update_strategy: UpdateStrategy,
    pub replacement: Replacement,
    /// The operator changes no member.
    pub paused: bool,
    /// No Pod runs. The volumes stay.
    pub hibernated: bool,
    /// The first members start from a backup.
    pub restores: bool,
    pub role: Role,
    /// Whether the cluster was a standby, so that [`Role::Standby`] asks for no demotion. It is the
    /// stored result of [`was_standby`](crate::was_standby); `None` until the cluster has answered
    /// the operator for this ImCluster.
    pub was_standby: Option<bool>,
    /// Why the requested version is not rolled out. `revision` then belongs to the running version.
    pub unsupported_upgrade: Option<String>,
    pub preflight: Preflight,
}

/// What the operator knows about the revisions of a rollout.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Revisions {
    /// The stored result of [`candidate`](crate::candidate). It may be about an earlier spec.
    pub candidate: Option<Candidate>,
    /// Hash of the storage classes of the spec. They are no part of a revision, but can make it fail.
    pub volumes: String,
    /// The other revisions whose spec is known, so that the operator can create their Pods.
    pub earlier: BTreeMap<Revision, EarlierRevision>,
    /// Those of them whose Pods the API server rejects, such as for a deleted PriorityClass.
    pub rejected: BTreeSet<Revision>,
    /// Why no member can go from a later revision back to the stable one, human-readable.
    pub stable_obstacle: Option<String>,
}

/// A revision that not all members have run yet.
#[derive(Debug, Clone, PartialEq)]
pub struct Candidate {
    pub revision: Revision,
    /// [`Revisions::volumes`] of its spec.
    pub volumes: String,
    pub verdict: Verdict,
}

/// How a candidate has done on the members that have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Only the canary may get it.
    Pending,
    /// The canary has soaked, so all members may get it.
    Passed,
    /// No further member gets it. With the reason.
    Failed(String),
}

/// What the plan needs from the spec of an earlier revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EarlierRevision {
    /// Its Pods mount a second volume.
    pub has_warm: bool,
}

/// The role that the spec asks for.
/// A *standby* is a read-only copy of another cluster, its source. It *switches over* after the
/// source is demoted (has stopped all writes), or *fails over* at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A standby switches over.
    Primary,
    /// A new cluster replicates its source, and a primary is demoted.
    Standby,
    /// A standby fails over.
    PrimaryByFailover,
}

/// The placement of the shards, and what the status has stored about it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Placement {
    pub shards: ShardSettings,
    /// Raises `shards.shards_min` with the members, and keeps it from falling.
    pub shards_per_node: Option<u32>,
    /// The rules by name, with the names of their members.
    pub rules: BTreeMap<String, Rule<String>>,
    /// For each name in the rules, the member that has its place now, as after a replacement. It is
    /// the stored result of [`Capacity::rule_members`](crate::Capacity::rule_members).
    pub rule_members: BTreeMap<String, MemberName>,
    /// The number of replicas that every shard had when the cluster last answered.
    pub last_replicas: Option<u32>,
}

impl Placement {
    /// The names of members in the rules.
    pub(crate) fn named(&self) -> impl Iterator<Item = &String> {
        self.rules.values().flat_map(|rule| &rule.places)
    }

    /// Whether a rule names this member, or one that it has succeeded.
    pub(crate) fn needs(&self, member: &MemberName) -> bool {
        self.named()
            .any(|name| name == member.as_str() || self.rule_members.get(name) == Some(member))
    }
}

/// The numbers of Kubernetes nodes and of zones that may run members. Both count only up to the
/// replication factor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Places {
    pub hosts: usize,
    pub zones: usize,
}

/// Whether Pods of the desired revision can start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Preflight {
    Passed,
    /// The result is not known yet. No Pod is replaced.
    Running,
    /// With the reason. No Pod is replaced.
    Failed(String),
}

impl DesiredState {
    /// The number of replicas that need a member. After the spec has lowered the factor, the
    /// cluster's own factor counts until the cluster has the new one.
    pub(crate) fn replicas_needed(&self, observed: &ObservedState) -> u32 {
        let cluster = observed.cluster.as_ref();
        let current = cluster.map_or(0, |cluster| cluster.settings.replication_factor);
        self.replication_factor.max(current)
    }

    /// Whether Pods of this revision have the spec.
    pub fn matches(&self, revision: &Revision) -> bool {
        *revision == self.revision || self.tolerated.contains(revision)
    }

    /// Whether a member of this revision has got the change. A tolerated stable revision is none.
    pub(crate) fn is_change(&self, revision: &Revision) -> bool {
        *revision == self.revision || (self.matches(revision) && Some(revision) != self.stable())
    }

    /// The last revision that all members have run, as the status has it.
    pub fn stable(&self) -> Option<&Revision> {
        self.rolled_out.last()
    }

    /// The verdict that the status has for this spec.
    pub(crate) fn stored_verdict(&self) -> &Verdict {
        let is_ours = |stored: &&Candidate| {
            self.is_change(&stored.revision) && stored.volumes == self.revisions.volumes
        };
        let stored = self.revisions.candidate.as_ref().filter(is_ours);
        stored.map_or(&Verdict::Pending, |stored| &stored.verdict)
    }

    /// Whether the operator can create a Pod of this revision.
    pub(crate) fn can_build(&self, revision: &Revision) -> bool {
        *revision == self.revision || self.revisions.earlier.contains_key(revision)
    }

    /// Whether Pods of this revision are known to mount a second volume.
    pub(crate) fn has_warm(&self, revision: &Revision) -> bool {
        if self.matches(revision) {
            return self.warm.is_some();
        }
        let earlier = self.revisions.earlier.get(revision);
        earlier.is_some_and(|earlier| earlier.has_warm)
    }

    /// How long the first changed member soaks. A rollback has no canary.
    pub(crate) fn soak_s(&self) -> Option<u64> {
        let is_rollback = self.rolled_out.iter().any(|known| self.matches(known));
        self.update_strategy.soak_s.filter(|_| !is_rollback)
    }

    /// Whether the plan only stops the Pods, or has stopped them, for a hibernation.
    /// An *endangered* member delays that: its claim was deleted, so Kubernetes would delete the
    /// volume with the Pod, before its data has moved.
    pub fn stops(&self, observed: &ObservedState) -> bool {
        self.hibernated && !self.paused && endangered(observed).is_none()
    }
}

/// Size of volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    pub bytes: u64,
    /// Maximum size of automatic expansion.
    pub bytes_max: Option<u64>,
}

/// Settings of rolling restarts.
#[derive(Debug, Clone, PartialEq)]
pub struct UpdateStrategy {
    /// No further member restarts for a change.
    pub paused: bool,
    /// How long a restarted member must be ready before the next one restarts.
    pub min_ready_s: u64,
    /// How long a new Pod may take to get ready before its revision counts as failed.
    pub progress_deadline_s: u64,
    /// Maximum number of members that are unavailable together.
    pub unavailable_max: u32,
    /// How long the first changed member must be ready before the second one is changed.
    pub soak_s: Option<u64>,
    /// The clients that connect to that member meanwhile. `None`: any clients.
    pub canary_clients: Option<CanaryClients>,
    /// Seconds until the cluster finalizes an upgrade that all nodes support; 0: never.
    pub finalize_after_s: u32,
}

/// Settings of the replacement of lost members.
#[derive(Debug, Clone, PartialEq)]
pub struct Replacement {
    /// Seconds until the cluster marks an unreachable node as lost; at least 1.
    pub after_s: u32,
    /// Maximum number of lost nodes that are not yet replaced; 0 disables automatic replacement.
    pub at_once: u32,
}
