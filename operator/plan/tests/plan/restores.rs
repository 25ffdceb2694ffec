//! A simulation of restores in place: users request, change and withdraw them, backups fail, all
//! volumes are emptied, the status is lost, and the operator reads stale data and stops.
//!
//! Invariants:
//! * The volumes of a cluster that was in the status are deleted only while another one serves.
//! * The ID in the status changes only to that of a restored cluster that has served.
//! * Sealed Pods create no cluster, and each Ready cluster has sealed Pods.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use carillon_operator_plan::volume_sets::{Selection, SetMarks, VolumeSet, select};
use carillon_operator_plan::{
    Claim, DesiredState, InactiveClaim, MemberName, ObservedState, Plan, Pod, Preflight, Start,
    Step, Uid, plan,
};

use crate::cases;
use crate::rng::Rng;

const MEMBERS: u32 = 3;
const TROUBLED_TICKS: u32 = 300;
const SETTLING_TICKS: u32 = 120;
/// Maximum age of stale reads, in ticks.
const STALE_TICKS: usize = 4;
/// The beginnings of the names of sets: the backup fails its preflight, its restore never ends, or
/// it works.
const BACKUPS: [&str; 3] = ["missing", "hangs", "good"];

#[derive(Clone)]
struct Disk {
    claim: Claim,
    marks: SetMarks,
    /// The cluster whose data is on the disk.
    data: Option<String>,
}

#[derive(Clone, Default)]
struct State {
    disks: BTreeMap<(VolumeSet, MemberName), Disk>,
    pods: BTreeMap<MemberName, (VolumeSet, Pod)>,
    status: Option<String>,
    restore: Option<(String, VolumeSet)>,
}

impl State {
    /// The cluster of which most members run on a set.
    fn running(&self, set: &VolumeSet) -> Option<&String> {
        let pods = self.pods.iter();
        let pods = pods.filter(|(_, (own, pod))| own == set && pod.started);
        let disks = pods.filter_map(|(name, _)| self.disks.get(&(set.clone(), name.clone())));
        disks.filter_map(|disk| disk.data.as_ref()).nth(1)
    }

    fn serving(&self, set: &VolumeSet) -> Option<&String> {
        self.running(set).filter(|_| !set.0.starts_with("hangs"))
    }

    fn select(&self) -> Selection {
        let mut sets = BTreeMap::<_, SetMarks>::new();
        for (set, _) in self.pods.values() {
            sets.entry(set.clone()).or_default();
        }
        for ((set, _), disk) in &self.disks {
            let marks = sets.entry(set.clone()).or_default();
            marks.cluster = marks.cluster.take().or(disk.marks.cluster.clone());
            marks.replaces = marks.replaces.take().or(disk.marks.replaces.clone());
            marks.has_claim |= !disk.claim.terminating;
        }
        let restore = self.restore.as_ref().map(|(id, set)| (id.as_str(), set));
        select(&sets, self.status.as_deref(), restore)
    }

    fn plan(&self) -> (ObservedState, Plan) {
        let selection = self.select();
        let answered = self.running(&selection.active);
        let mut seen = cases::observed(MEMBERS);
        (seen.claims, seen.pods) = Default::default();
        seen.existing_cluster_id = selection.existing_cluster_id(answered.map(String::as_str));
        seen.other_cluster = answered.filter(|id| selection.rejects(id)).cloned();
        (seen.awaits_restore, seen.replacing) = (selection.awaits_restore, selection.replacing);
        match (&mut seen.cluster, answered) {
            (Ok(cluster), Some(id)) if seen.other_cluster.is_none() => {
                cluster.id = id.clone();
                cluster.leaderless = u32::from(self.serving(&selection.active).is_none());
            }
            _ => seen.cluster = Err("no member answers".to_owned()),
        }
        for (name, (set, pod)) in &self.pods {
            if *set == selection.active {
                seen.pods.insert(name.clone(), pod.clone())
            } else {
                seen.inactive.pods.insert(name.clone(), pod.clone())
            };
        }
        for ((set, name), disk) in &self.disks {
            if *set == selection.active {
                seen.claims.insert(name.clone(), disk.claim.clone());
            } else if !disk.claim.terminating {
                seen.inactive.claims.push(InactiveClaim {
                    name: format!("{name} {}", set.0),
                    uid: disk.claim.uid.clone(),
                    is_abandoned: selection.abandoned.contains(set),
                });
            }
        }
        let preflight = match &self.restore {
            Some((_, set)) if seen.awaits_restore && set.0.starts_with("missing") => {
                Preflight::Failed("no backup".to_owned())
            }
            _ => Preflight::Passed,
        };
        let desired = DesiredState {
            preflight,
            ..cases::desired(MEMBERS)
        };
        let planned = plan(&desired, &seen);
        (seen, planned)
    }

    fn disk(&mut self, uid: &Uid) -> Option<&mut Disk> {
        self.disks.values_mut().find(|disk| disk.claim.uid == *uid)
    }

    fn pod(&mut self, uid: &Uid) -> Option<&mut Pod> {
        let mut pods = self.pods.values_mut().map(|(_, pod)| pod);
        pods.find(|pod| pod.uid == *uid)
    }
}

struct World {
    rng: Rng,
    now: State,
    history: VecDeque<State>,
    numbers: u64,
    /// The clusters that were in the status.
    accepted: BTreeSet<String>,
    /// The clusters that were restored from a backup, and have served.
    restored: BTreeSet<String>,
}

impl World {
    fn name(&mut self, prefix: &str) -> String {
        self.numbers += 1;
        format!("{prefix}-{}", self.numbers)
    }

    fn tick(&mut self) {
        let (now, rng) = (&mut self.now, &mut self.rng);
        now.pods
            .retain(|_, (_, pod)| !pod.terminating || rng.chance(50));
        now.disks.retain(|(set, name), disk| {
            !disk.claim.terminating || now.pods.get(name).is_some_and(|(own, _)| own == set)
        });
        for (name, (set, pod)) in &mut now.pods {
            let has_disk = now.disks.contains_key(&(set.clone(), name.clone()));
            pod.started = has_disk && !pod.terminating && (pod.started || rng.chance(50));
        }
        let sets: BTreeSet<_> = now.pods.values().map(|(set, _)| set.clone()).collect();
        for set in sets {
            self.run_nodes(&set);
        }
        self.history.push_front(self.now.clone());
        self.history.truncate(STALE_TICKS);
        self.reconcile();
    }

    fn run_nodes(&mut self, set: &VolumeSet) {
        let creates = |(name, (own, pod)): (&MemberName, &(VolumeSet, Pod))| {
            let disk = self.now.disks.get(&(set.clone(), name.clone()));
            let may_create = own == set && pod.started && pod.bootstraps && !pod.is_sealed;
            may_create && disk.is_some_and(|disk| disk.data.is_none())
        };
        let creators = self.now.pods.iter().filter(|pod| creates(*pod)).count();
        let cluster = if creators == MEMBERS as usize {
            Some(self.name("cluster"))
        } else {
            self.now.running(set).cloned()
        };
        let serves = cluster.is_some() && !set.0.starts_with("hangs");
        if serves && !set.0.is_empty() {
            self.restored.extend(cluster.clone());
        }
        for (name, (_, pod)) in self.now.pods.iter_mut().filter(|(_, one)| one.0 == *set) {
            pod.ready_since_s = (serves && pod.started).then_some(0);
            let disk = self.now.disks.get_mut(&(set.clone(), name.clone()));
            if let Some(disk) = disk.filter(|disk| pod.started && disk.data.is_none()) {
                disk.data = cluster.clone();
            }
        }
    }

    fn reconcile(&mut self) {
        let age = self.rng.below(self.history.len() as u64) as usize;
        let cached = self.history[age].clone();
        let (seen, planned) = cached.plan();
        if planned.is_empty() {
            let may_create = |pod: &Pod| pod.bootstraps && !pod.is_sealed;
            assert!(!seen.pods.values().any(may_create));
            assert_eq!(
                cached.serving(&cached.select().active),
                seen.existing_cluster_id.as_ref()
            );
        }
        for step in planned.steps {
            if self.rng.chance(5) {
                return;
            }
            if !step.disrupts() || self.now.plan().1.steps.contains(&step) {
                self.execute(&cached, step);
            }
        }
        let id = seen.existing_cluster_id.or(seen.replacing);
        if let Some(id) = id.filter(|id| Some(id) != cached.status.as_ref()) {
            let is_known = self.accepted.is_empty() || self.accepted.contains(&id);
            assert!(is_known || self.restored.contains(&id), "accepted {id}");
            self.accepted.insert(id.clone());
            self.now.status = Some(id);
        }
    }

    fn create_disk(&mut self, set: VolumeSet, member: MemberName, replaces: Option<String>) {
        let claim = Claim {
            uid: Uid(self.name("claim")),
            node: None,
            ..cases::claim(member.index())
        };
        let marks = SetMarks {
            replaces,
            ..SetMarks::default()
        };
        let data = None;
        let disk = Disk { claim, marks, data };
        self.now.disks.entry((set, member)).or_insert(disk);
    }

    fn execute(&mut self, cached: &State, step: Step) {
        let selection = cached.select();
        match step {
            Step::BeginRestore { member, .. } => {
                let (old, set) = self.now.restore.clone().expect("the spec has a restore");
                assert!(!set.0.starts_with("missing"), "the backup is not verified");
                self.create_disk(set, member, Some(old));
            }
            Step::CreateVolume { member, .. } => {
                self.create_disk(selection.active, member, selection.replacing);
            }
            Step::CreatePod { member, start, .. } => {
                let pod = Pod {
                    uid: Uid(self.name("pod")),
                    bootstraps: start != Start::Join,
                    started: false,
                    ready_since_s: None,
                    ..cases::pod(member.index())
                };
                self.now
                    .pods
                    .entry(member)
                    .or_insert((selection.active, pod));
            }
            Step::SealPod { uid, .. } => {
                if let Some(pod) = self.now.pod(&uid) {
                    pod.is_sealed = true;
                }
            }
            Step::DeletePod { uid, .. } => {
                self.now.pod(&uid).expect("it was read again").terminating = true;
            }
            Step::MarkVolume {
                uid, node, cluster, ..
            } => {
                if let Some(disk) = self.now.disk(&uid) {
                    (disk.claim.node, disk.marks.cluster) = (Some(node), Some(cluster));
                }
            }
            Step::MarkRevision {
                uid,
                revision,
                has_been_ready,
                ..
            } => {
                let claim = &mut self.now.disk(&uid).expect("it was read again").claim;
                (claim.revision, claim.has_been_ready) = (Some(revision), has_been_ready);
            }
            Step::CompleteRestore {
                uid,
                cluster,
                replaces,
                ..
            } => {
                let marks = &mut self.now.disk(&uid).expect("it was read again").marks;
                (marks.cluster, marks.replaces) = (Some(cluster), Some(replaces));
            }
            Step::DeleteInactiveVolume { uid, .. } => {
                let serving = self.now.serving(&self.now.select().active).cloned();
                let disk = self.now.disk(&uid).expect("it was read again");
                if let Some(old) = disk.data.as_ref().filter(|id| self.accepted.contains(*id)) {
                    let is_replaced = |new: String| new != *old && self.restored.contains(&new);
                    assert!(serving.is_some_and(is_replaced), "deleted {old}");
                }
                disk.claim.terminating = true;
            }
            other => panic!("unexpected step {other:?}"),
        }
    }

    fn request_restore(&mut self, backup: &str) {
        let set = VolumeSet(self.name(backup));
        if let Some(id) = self.now.status.clone() {
            self.now.restore = Some((id, set));
        }
    }

    fn inject_fault(&mut self) {
        let mut disks = self.now.disks.values();
        let is_marked = disks.any(|disk| disk.marks.cluster == self.now.status);
        match self.rng.below(100) {
            0..=3 => {
                let backup = self.rng.pick(&BACKUPS).expect("there are backups");
                self.request_restore(backup);
            }
            4..=6 => self.now.restore = None,
            7..=9 => {
                let name = MemberName::new("chat", self.rng.below(MEMBERS.into()) as u32);
                if let Some((_, pod)) = self.now.pods.get_mut(&name) {
                    pod.terminating = true;
                }
            }
            // The ImCluster is recreated.
            10 if is_marked => self.now.status = None,
            11 if self.now.status.is_some() => {
                let active = self.now.select().active;
                for (_, disk) in self.now.disks.iter_mut().filter(|(key, _)| key.0 == active) {
                    disk.data = None;
                }
            }
            _ => {}
        }
    }

    fn settle(&mut self) {
        (0..SETTLING_TICKS).for_each(|_| self.tick());
    }

    fn assert_ready(&self) {
        let (seen, planned) = self.now.plan();
        assert!(planned.is_empty(), "{planned:#?}\n{seen:#?}");
        assert_eq!(seen.existing_cluster_id, self.now.status);
        assert_eq!(self.now.disks.len(), MEMBERS as usize);
    }
}

#[test]
fn restores_keep_the_old_cluster_until_the_new_one_serves() {
    for seed in crate::seeds() {
        println!("seed {seed}");
        let mut world = World {
            rng: Rng::new(seed),
            now: State::default(),
            history: VecDeque::new(),
            numbers: 0,
            accepted: BTreeSet::new(),
            restored: BTreeSet::new(),
        };
        for _ in 0..TROUBLED_TICKS {
            world.inject_fault();
            world.tick();
        }
        // A restore repairs any state, also one without data.
        world.now.restore = None;
        world.settle();
        world.request_restore("good");
        world.settle();
        world.assert_ready();
        // The way back from a restore that never ends.
        let before = world.now.status.clone();
        world.request_restore("hangs");
        world.settle();
        assert_eq!(world.now.plan().0.replacing, before);
        world.now.restore = None;
        world.settle();
        world.assert_ready();
        assert_eq!(world.now.status, before);
    }
}
