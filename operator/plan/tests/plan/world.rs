//! The simulated world: Kubernetes objects, the Carillon cluster, and the spec. One tick is a
//! second.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use carillon_operator_plan::{
    CanaryClients, DesiredState, HostName, MemberName, ObservedState, Preflight, Replacement,
    Revision, Role, Size, UpdateStrategy, WarmClaim,
};

use crate::cluster::Cluster;
use crate::kubernetes::{Claim, Host, Pod};
use crate::operator;
use crate::rng::Rng;
use crate::views::{self, Views};

/// Maximum age of stale reads, in ticks.
const STALE_TICKS: usize = 6;

/// `spec.updateStrategy.progressDeadline`.
pub const DEADLINE_S: u64 = 25;

/// Size of second volumes, if there are any.
pub const WARM: Size = Size {
    bytes: 100 << 30,
    bytes_max: None,
};

/// A wrong plan, which a false observation simulates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WrongPlan {
    None,
    IgnoresLag,
    SkipsDrains,
    /// The first member that answers speaks for the cluster.
    BelievesFirstMember,
    /// Disruptive steps run without another read.
    UsesStaleReads,
    /// The status keeps no verdict.
    KeepsNoVerdict,
    /// Members restart together although they share a shard.
    IgnoresSharedShards,
}

pub struct World {
    pub rng: Rng,
    pub now_s: u64,
    pub wrong_plan: WrongPlan,
    pub desired: DesiredState,
    /// Whether the Pods of each revision of the spec so far mount a second volume.
    pub mounts_warm: BTreeMap<Revision, bool>,
    /// The revisions that each member has had.
    pub reached: BTreeSet<(Revision, MemberName)>,
    /// The revisions whose Pods need a Secret that was deleted.
    pub lacks_secret: BTreeSet<Revision>,
    /// The members whose Pods no Kubernetes node accepts: it is cordoned, or a new member lacks one.
    pub lacks_machine: BTreeSet<MemberName>,
    /// The storage class that each claim of a second volume was created with.
    pub warm_classes: BTreeMap<MemberName, String>,
    /// The number of requests that the operator has made for fresh reads.
    pub fresh_reads: u64,
    pub hosts: BTreeMap<HostName, Host>,
    pub claims: BTreeMap<MemberName, Claim>,
    pub warm: BTreeMap<MemberName, WarmClaim>,
    pub pods: BTreeMap<MemberName, Pod>,
    pub cluster: Cluster,
    pub views: Views,
    /// ID of the cluster in the status.
    pub status_id: Option<String>,
    /// The ImCluster no longer exists.
    pub is_deleted: bool,
    /// Volumes are bound to one Kubernetes node instead of following their Pod.
    pub local_volumes: bool,
    /// The operator repairs the spread.
    pub repairs: bool,
    /// The node pool of the spec.
    pub pool: u64,
    pub uids: u64,
    /// Number of running processes that the operator has stopped.
    pub disruptions: u64,
    /// Past events, for the message of a failure.
    pub journal: VecDeque<String>,
    history: VecDeque<(DesiredState, ObservedState)>,
}

impl World {
    pub fn new(seed: u64, wrong_plan: WrongPlan) -> World {
        let mut rng = Rng::new(seed);
        let replication_factor = if rng.chance(15) { 1 } else { 3 };
        let nodes = replication_factor + rng.below(3) as u32;
        let hosts = (0..6 + rng.below(3)).map(|index| {
            let host = Host {
                up: true,
                down_since_s: 0,
            };
            (HostName(format!("host-{index}")), host)
        });
        World {
            now_s: 0,
            wrong_plan,
            desired: DesiredState {
                cluster: "chat".to_owned(),
                nodes,
                replication_factor,
                placement: Default::default(),
                revision: Revision("good-0".to_owned()),
                volume: Size {
                    bytes: 10 << 30,
                    bytes_max: None,
                },
                warm: rng.chance(30).then_some(WARM),
                candidates: Default::default(),
                places: Default::default(),
                restores: false,
                update_strategy: UpdateStrategy {
                    paused: false,
                    min_ready_s: 2,
                    progress_deadline_s: DEADLINE_S,
                    unavailable_max: 1 + (seed % 3) as u32,
                    finalize_after_s: 0,
                    soak_s: rng.chance(30).then_some(12),
                    canary_clients: Some(CanaryClients {
                        percent: 10,
                        ..CanaryClients::default()
                    }),
                },
                replacement: Replacement {
                    after_s: 40,
                    at_once: 1,
                },
                paused: false,
                role: Role::Primary,
                was_standby: Some(false),
                hibernated: false,
                unsupported_upgrade: None,
                tolerated: Default::default(),
                rolled_out: Vec::new(),
                revisions: Default::default(),
                preflight: Preflight::Passed,
            },
            mounts_warm: BTreeMap::new(),
            reached: BTreeSet::new(),
            lacks_secret: BTreeSet::new(),
            lacks_machine: BTreeSet::new(),
            warm_classes: BTreeMap::new(),
            fresh_reads: 0,
            hosts: hosts.collect(),
            claims: BTreeMap::new(),
            warm: BTreeMap::new(),
            pods: BTreeMap::new(),
            cluster: Cluster::default(),
            views: Views::default(),
            status_id: None,
            is_deleted: false,
            local_volumes: rng.chance(50),
            repairs: seed.is_multiple_of(2),
            pool: 0,
            uids: 0,
            disruptions: 0,
            journal: VecDeque::new(),
            history: VecDeque::new(),
            rng,
        }
    }

    pub fn tick(&mut self) {
        self.now_s += 1;
        self.tick_kubernetes();
        self.tick_cluster();
        let seen = (self.desired.clone(), self.observe());
        views::check(self, &seen.1);
        self.history.push_front(seen);
        self.history.truncate(STALE_TICKS);
        if self.rng.chance(60) && !self.is_deleted {
            operator::reconcile(self);
        }
    }

    /// Returns a recent state, which may be outdated.
    pub fn stale(&mut self) -> (DesiredState, ObservedState) {
        let age = if self.rng.chance(50) {
            0
        } else {
            self.rng.below(self.history.len() as u64) as usize
        };
        self.history[age].clone()
    }

    /// Returns the current state.
    pub fn observe(&self) -> ObservedState {
        let cluster = self.cluster_believed();
        let marked = self.claims.values().find_map(|claim| claim.cluster.clone());
        let answered = cluster.as_ref().ok().map(|cluster| cluster.id.clone());
        ObservedState {
            now_s: self.now_s,
            existing_cluster_id: self.status_id.clone().or(marked).or(answered),
            awaits_restore: false,
            replacing: None,
            other_cluster: None,
            inactive: Default::default(),
            claims: self.claims_seen(),
            warm: self.warm_seen(),
            pods: self.pods_seen(),
            hosts: self.hosts_seen(),
            cluster,
        }
    }

    pub fn note(&mut self, text: String) {
        let line = format!("{:>5}  {text}", self.now_s);
        if std::env::var("CARILLON_TEST_SEED").is_ok() {
            println!("{line}");
        }
        self.journal.push_back(line);
        if self.journal.len() > 60 {
            self.journal.pop_front();
        }
    }

    pub fn told(&self) -> String {
        let lines: Vec<&str> = self.journal.iter().map(String::as_str).collect();
        lines.join("\n")
    }
}
