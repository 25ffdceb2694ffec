//! Two ImClusters, a primary and its standby, with the store of their archives and with clients.
//! Each set of volumes is a [`World`] of its own.
//!
//! Invariants:
//! * At most one cluster accepts writes, and it has all acknowledged messages.
//! * Each acknowledged message is on the volumes of some cluster.
//! * A message is lost only by a failover or a restore in place that the spec asks for.
//! * No cluster is Ready with a spec that contradicts its data.

use std::collections::{BTreeMap, BTreeSet};

use carillon_operator_plan::volume_sets::{Selection, SetMarks, VolumeSet, select};
use carillon_operator_plan::{
    ClusterObservation, ClusterRole, DesiredState, InactiveClaim, Mismatch, NodeId, ObservedState,
    Plan, Promotion, Revision, Role, RoleChange, Step, Volume, plan, was_standby,
};

use crate::rng::Rng;
use crate::world::{World, WrongPlan};
use crate::{faults, operator};

/// The UIDs of one set of volumes.
const UIDS_PER_SET: u64 = 1_000_000;
/// In a revision: the spec has no such field.
const UNSET: &str = "-";

type Messages = BTreeSet<u64>;

/// `spec.restore`.
pub struct Restore {
    /// The name of a backup, or the ID of the source of a standby.
    pub from: String,
    /// The cluster that it replaces, and the set of the new volumes.
    pub in_place: Option<(String, VolumeSet)>,
}

/// A set of volumes, and the cluster on it.
pub struct Set {
    pub world: World,
    pub id: String,
    /// The mark of a restore in place.
    replaces: Option<String>,
    /// [`Restore::from`] of the Pods that have created the cluster; `None` until then.
    origin: Option<String>,
    pub role: ClusterRole,
    pub messages: Messages,
}

/// An ImCluster.
pub struct Site {
    /// Without its revision, which follows from the next fields.
    pub desired: DesiredState,
    pub release: String,
    pub has_cold: bool,
    pub restore: Option<Restore>,
    pub status_id: Option<String>,
    /// No operator works on it.
    pub is_stopped: bool,
    pub sets: BTreeMap<VolumeSet, Set>,
}

/// The files of a cluster in the store.
#[derive(Default)]
pub struct Archive {
    messages: Messages,
    /// It ends with the final checkpoint of a demotion.
    is_final: bool,
    /// A standby has claimed the role of the primary.
    pub is_claimed: bool,
}

pub struct Sites {
    pub rng: Rng,
    pub now_s: u64,
    pub all: [Site; 2],
    /// By the ID of the cluster.
    pub archives: BTreeMap<String, Archive>,
    pub backups: BTreeMap<String, Messages>,
    /// Without those whose loss a person has confirmed.
    pub acknowledged: Messages,
    /// The end of the faults.
    pub troubled_until_s: u64,
    sets_created: u64,
}

/// The field of the spec at this position of a revision.
fn field(revision: &Revision, position: usize) -> &str {
    let mut fields = revision.0.split(' ');
    fields.nth(position).expect("a revision of a site")
}

fn standby(promotion: Option<Promotion>) -> ClusterRole {
    ClusterRole::Standby {
        promotion,
        loaded_percent: None,
    }
}

impl Set {
    pub fn is_idle_standby(&self) -> bool {
        self.role == standby(None)
    }

    fn has_objects(&self) -> bool {
        !self.world.claims.is_empty() || !self.world.pods.is_empty()
    }

    /// Whether each shard has a replica on a volume.
    fn is_intact(&self) -> bool {
        let claims = self.world.claims.values();
        let nodes: BTreeSet<NodeId> = claims.filter_map(|claim| claim.data).collect();
        let mut shards = self.world.cluster.shards.iter();
        shards.all(|shard| !shard.is_disjoint(&nodes))
    }

    /// What a node with this configuration reports.
    fn mismatch(&self, revision: &Revision) -> Option<Mismatch> {
        let from = field(revision, 2);
        if from != UNSET && Some(from) != self.origin.as_deref() {
            return Some(Mismatch::Origin(from.to_owned()));
        }
        (field(revision, 1) == UNSET).then(|| Mismatch::Store("no cold tier".to_owned()))
    }

    fn completed(&self, cluster: ClusterObservation) -> ClusterObservation {
        let running = self.world.pods.iter().filter(|(_, pod)| pod.running);
        let mismatches = running.filter_map(|(name, pod)| {
            let node = self.world.claims.get(name)?.data?;
            Some((node, self.mismatch(&pod.revision)?))
        });
        ClusterObservation {
            id: self.id.clone(),
            role: self.role.clone(),
            mismatches: mismatches.collect(),
            ..cluster
        }
    }

    fn change_role(&mut self, change: RoleChange) {
        use ClusterRole::{Demoted, Demoting, Primary, Resuming, Standby};
        self.role = match (&self.role, change) {
            (Standby { .. }, RoleChange::Promote(mode)) => standby(Some(mode)),
            (Standby { .. }, RoleChange::CancelPromotion) => standby(None),
            (Primary, RoleChange::Demote) => Demoting,
            (Demoting | Demoted, RoleChange::CancelDemotion) => Resuming,
            (role, change) => panic!("{role:?} rejects {change:?}\n{}", self.world.told()),
        };
    }
}

impl Site {
    fn new(seed: u64) -> Site {
        let mut desired = World::new(seed, WrongPlan::None).desired;
        (desired.nodes, desired.replication_factor) = (3, 3);
        // A canary fails for good once a fault has restarted it.
        (desired.warm, desired.update_strategy.soak_s) = (None, None);
        // So does one whose Kubernetes node fails at the wrong time, and this person never tries again.
        desired.update_strategy.progress_deadline_s = 3_600;
        desired.was_standby = None;
        Site {
            desired,
            release: "good".to_owned(),
            has_cold: true,
            restore: None,
            status_id: None,
            is_stopped: false,
            sets: BTreeMap::new(),
        }
    }

    /// Ends all Pods, and the work of the operator.
    pub fn stop(&mut self) {
        self.is_stopped = true;
        for set in self.sets.values_mut() {
            set.world.pods.clear();
        }
    }

    /// Deletes the ImCluster with its status. Its volumes stay.
    pub fn delete(&mut self) {
        self.stop();
        (self.status_id, self.desired.was_standby) = (None, None);
        (self.desired.rolled_out, self.desired.revisions) = Default::default();
    }

    fn spec(&self) -> DesiredState {
        let cold = if self.has_cold { "cold" } else { UNSET };
        let restore = self.restore.as_ref();
        let from = restore.map_or(UNSET, |restore| restore.from.as_str());
        DesiredState {
            revision: Revision(format!("{} {cold} {from}", self.release)),
            restores: restore.is_some(),
            ..self.desired.clone()
        }
    }

    fn in_place(&self) -> Option<&(String, VolumeSet)> {
        self.restore.as_ref()?.in_place.as_ref()
    }

    pub fn select(&self) -> Selection {
        let sets = self.sets.iter().filter(|(_, set)| set.has_objects());
        let sets = sets.map(|(name, set)| {
            let claims = || set.world.claims.values();
            let marks = SetMarks {
                cluster: claims().find_map(|claim| claim.cluster.clone()),
                replaces: set.replaces.clone(),
                has_claim: claims().any(|claim| !claim.terminating),
            };
            (name.clone(), marks)
        });
        let restore = self.in_place().map(|(id, set)| (id.as_str(), set));
        select(&sets.collect(), self.status_id.as_deref(), restore)
    }

    /// The set of the members, if it has a cluster that clients use.
    pub fn serving(&self) -> Option<&Set> {
        let selection = self.select();
        let set = self.sets.get(&selection.active)?;
        (selection.replacing.is_none() && set.origin.is_some()).then_some(set)
    }

    /// The set of the members.
    pub fn active(&mut self) -> Option<&mut Set> {
        let name = self.select().active;
        self.sets.get_mut(&name)
    }

    fn observe(&self) -> ObservedState {
        let selection = self.select();
        let mut seen = match self.sets.get(&selection.active) {
            Some(set) => {
                let mut seen = set.world.observe();
                seen.cluster = seen.cluster.map(|cluster| set.completed(cluster));
                seen
            }
            None => World::new(0, WrongPlan::None).observe(),
        };
        let answered = seen.cluster.as_ref().ok().map(|one| one.id.as_str());
        assert!(!answered.is_some_and(|id| selection.rejects(id)));
        seen.existing_cluster_id = selection.existing_cluster_id(answered);
        seen.awaits_restore = selection.awaits_restore;
        seen.replacing = selection.replacing.clone();
        for (name, set) in &self.sets {
            if *name == selection.active {
                continue;
            }
            seen.inactive.pods.extend(set.world.pods_seen());
            for claim in set.world.claims.values().filter(|claim| !claim.terminating) {
                seen.inactive.claims.push(InactiveClaim {
                    name: claim.uid.0.clone(),
                    uid: claim.uid.clone(),
                    is_abandoned: selection.abandoned.contains(name),
                });
            }
        }
        seen
    }

    pub fn plan(&self) -> Plan {
        plan(&self.spec(), &self.observe())
    }

    pub fn is_ready(&self) -> bool {
        !self.is_stopped && !self.desired.hibernated && self.plan().is_empty()
    }

    pub fn told(&self) -> String {
        let sets = self.sets.values();
        let sets = sets.map(|set| format!("{}, {:?}:\n{}", set.id, set.role, set.world.told()));
        format!("{:#?}\n{}", self.plan(), Vec::from_iter(sets).join("\n"))
    }
}

impl Sites {
    /// The first site creates an empty cluster, and the second one is stopped.
    pub fn new(seed: u64) -> Sites {
        let mut all = [Site::new(seed), Site::new(seed)];
        all[1].stop();
        Sites {
            rng: Rng::new(seed),
            now_s: 0,
            all,
            archives: BTreeMap::new(),
            backups: BTreeMap::new(),
            acknowledged: Messages::new(),
            troubled_until_s: 0,
            sets_created: 0,
        }
    }

    pub fn tick(&mut self) {
        self.now_s += 1;
        for index in 0..self.all.len() {
            self.tick_worlds(index);
            self.advance_role(index);
            if !self.all[index].is_stopped && self.rng.chance(60) {
                self.reconcile(index);
            }
        }
        self.write();
        let sets = self.all.iter().flat_map(|site| site.sets.values());
        let intact: Vec<&Set> = sets.filter(|set| set.is_intact()).collect();
        for message in &self.acknowledged {
            let is_stored = intact.iter().any(|set| set.messages.contains(message));
            assert!(is_stored, "message {message} is lost\n{}", self.told());
        }
    }

    pub fn told(&self) -> String {
        self.all.each_ref().map(Site::told).join("\n\n")
    }

    fn tick_worlds(&mut self, index: usize) {
        let site = &mut self.all[index];
        site.sets.retain(|_, set| set.has_objects());
        let desired = site.spec();
        for set in site.sets.values_mut() {
            let world = &mut set.world;
            (world.now_s, world.desired) = (self.now_s, desired.clone());
            if self.now_s < self.troubled_until_s {
                faults::interrupt(world);
            }
            if world.rng.chance(10) {
                faults::host_comes_back(world);
            }
            world.tick_kubernetes();
            world.tick_cluster();
            if !world.answers() {
                // A new leader of the meta group counts the silence of a node from its own start.
                for node in world.cluster.nodes.values_mut() {
                    node.silent_since_s = self.now_s;
                }
            }
            if world.cluster.made && set.origin.is_none() {
                let pod = world.pods.values().next().expect("a Pod has created it");
                let from = field(&pod.revision, 2);
                set.messages = self.backups.get(from).cloned().unwrap_or_default();
                set.origin = Some(from.to_owned());
                if desired.role == Role::Standby || set.replaces.is_some() {
                    set.role = standby(None);
                }
            }
        }
    }

    /// Lets a cluster archive, replicate, and take the next step of a change of its role.
    fn advance_role(&mut self, index: usize) {
        let asked = self.all[index].desired.role;
        let Some(set) = self.all[index].active() else {
            return;
        };
        if !set.world.answers() || self.rng.chance(70) {
            return;
        }
        if let ClusterRole::Standby { promotion, .. } = set.role {
            if let Some(old) = &set.replaces {
                if promotion.is_some() {
                    self.archives.entry(old.clone()).or_default().is_claimed = true;
                    set.role = ClusterRole::Promoting;
                }
                return;
            }
            let source = set.origin.clone().expect("a standby has a source");
            let archive = self.archives.entry(source).or_default();
            if archive.is_claimed {
                return;
            }
            set.messages = archive.messages.clone();
            if promotion == Some(Promotion::Failover) {
                assert_eq!(asked, Role::PrimaryByFailover);
                self.acknowledged.retain(|one| set.messages.contains(one));
            }
            if promotion.is_some_and(|mode| mode == Promotion::Failover || archive.is_final) {
                (archive.is_claimed, set.role) = (true, ClusterRole::Promoting);
            }
            return;
        }
        let archive = self.archives.entry(set.id.clone()).or_default();
        archive.messages = set.messages.clone();
        set.role = match &set.role {
            ClusterRole::Demoting => ClusterRole::Demoted,
            ClusterRole::Promoting | ClusterRole::Resuming => ClusterRole::Primary,
            role => role.clone(),
        };
        archive.is_final = set.role == ClusterRole::Demoted;
    }

    /// Each cluster reads its claim, and then a client sends a message to each primary.
    fn write(&mut self) {
        let mut writers = 0;
        for index in 0..self.all.len() {
            // Clients also reach a restored cluster before the operator has seen it.
            let Some(set) = self.all[index].active().filter(|set| set.world.answers()) else {
                continue;
            };
            if self.archives.get(&set.id).is_some_and(|own| own.is_claimed) {
                let by = "the standby".to_owned();
                set.role = ClusterRole::Replaced { by };
            }
            if set.role != ClusterRole::Primary {
                continue;
            }
            writers += 1;
            let has_all = self.acknowledged.is_subset(&set.messages);
            if self.rng.chance(20) {
                set.messages.insert(self.now_s);
                self.acknowledged.insert(self.now_s);
            }
            assert!(has_all && writers == 1, "two histories\n{}", self.told());
        }
    }

    /// Like [`operator::reconcile`], but without stale reads.
    fn reconcile(&mut self, index: usize) {
        let site = &self.all[index];
        let (desired, seen) = (site.spec(), site.observe());
        let planned = plan(&desired, &seen);
        if planned.is_empty() && !desired.hibernated {
            let set = site.serving().expect("a Ready site has a cluster");
            assert_eq!(set.mismatch(&desired.revision), None, "{}", site.told());
        }
        for step in planned.steps {
            if self.rng.chance(operator::STOPS_PERCENT) {
                return;
            }
            if !step.disrupts() || self.all[index].plan().steps.contains(&step) {
                self.execute(index, (&desired, &seen), step);
            }
        }
        let site = &mut self.all[index];
        if seen.cluster.is_ok() || desired.was_standby.is_some() {
            site.desired.was_standby = Some(was_standby(&desired, &seen));
        }
        operator::store_rollout(&mut site.desired, &BTreeMap::new(), (&desired, &seen));
        site.status_id = seen.replacing.or(seen.existing_cluster_id);
    }

    /// Adds a set of volumes, unless the site has it.
    fn add_set(&mut self, index: usize, name: &VolumeSet, replaces: Option<String>) {
        let site = &mut self.all[index];
        if site.sets.contains_key(name) {
            return;
        }
        self.sets_created += 1;
        let mut world = World::new(self.rng.below(u64::MAX), WrongPlan::None);
        (world.now_s, world.desired) = (self.now_s, site.spec());
        (world.uids, world.repairs) = (self.sets_created * UIDS_PER_SET, false);
        let set = Set {
            world,
            id: format!("cluster-{}", self.sets_created),
            replaces,
            origin: None,
            role: ClusterRole::Primary,
            messages: Messages::new(),
        };
        site.sets.insert(name.clone(), set);
    }

    fn execute(&mut self, index: usize, states: (&DesiredState, &ObservedState), step: Step) {
        let site = &mut self.all[index];
        let Selection {
            active, replacing, ..
        } = site.select();
        match step {
            Step::BeginRestore { member, bytes } => {
                let (old, name) = site.in_place().expect("the spec has a restore").clone();
                self.add_set(index, &name, Some(old));
                let set = self.all[index].sets.get_mut(&name).expect("it was added");
                let create = Step::CreateVolume {
                    member,
                    volume: Volume::Data,
                    bytes,
                    revision: states.0.revision.clone(),
                };
                operator::execute(&mut set.world, states, create);
            }
            Step::CompleteRestore {
                member,
                cluster,
                replaces,
                ..
            } => {
                assert_eq!(site.in_place().map(|(old, _)| old), Some(&replaces));
                let set = site.active().expect("it serves");
                set.world.claims.get_mut(&member).expect("a claim").cluster = Some(cluster);
                self.acknowledged.retain(|one| set.messages.contains(one));
            }
            Step::DeleteInactiveVolume { uid, .. } => {
                let sets = site.sets.values_mut();
                let claims = sets.flat_map(|set| set.world.claims.values_mut());
                for claim in claims.filter(|claim| claim.uid == uid) {
                    claim.terminating = true;
                }
            }
            Step::ChangeRole(change) => site.active().expect("it answers").change_role(change),
            Step::DeletePod { .. } | Step::StopPods { .. } => {
                for (name, set) in &mut site.sets {
                    // Only a cluster that clients use needs its quorum.
                    if let Step::DeletePod { member, uid, .. } = &step
                        && (*name != active || replacing.is_some())
                        && let Some(pod) = set.world.pods.get_mut(member)
                        && pod.uid == *uid
                    {
                        pod.running = false;
                    }
                    operator::execute(&mut set.world, states, step.clone());
                }
            }
            step => {
                self.add_set(index, &active, replacing);
                let set = self.all[index].sets.get_mut(&active).expect("it was added");
                operator::execute(&mut set.world, states, step);
            }
        }
    }
}
