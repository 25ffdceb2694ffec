//! Simulated Kubernetes: nodes, claims, Pods, and their delays.

use std::collections::{BTreeMap, BTreeSet};

use carillon_operator_plan::{
    self as plan, HostName, MemberName, NodeId, Places, Revision, Start, Uid,
};

use crate::cluster::NO_DATA;
use crate::world::World;

/// Time after which the Pods of an unreachable Kubernetes node are evicted.
const EVICTED_AFTER_S: u64 = 8;
/// Time after which an unreachable Kubernetes node is reported as not ready.
const NOT_READY_AFTER_S: u64 = 2;

/// A storage class that does not exist. `Revisions::volumes` is the class of second volumes.
pub const MISSPELT_CLASS: &str = "misspelt";
/// The trouble of a Pod whose volume is on a Kubernetes node that is down or gone.
const NO_HOST: &str = "no Kubernetes node has its volume";

pub struct Host {
    pub up: bool,
    pub down_since_s: u64,
}

pub struct Claim {
    pub uid: Uid,
    pub requested_bytes: u64,
    pub capacity_bytes: Option<u64>,
    pub terminating: bool,
    pub released: bool,
    pub mark: Option<NodeId>,
    /// The marked revision, and whether the member has been ready with it.
    pub revision: Option<(Revision, bool)>,
    pub cluster: Option<String>,
    /// The only Kubernetes node that can mount the volume, if there is one.
    pub pinned: Option<HostName>,
    /// The node ID that is on the disk.
    pub data: Option<NodeId>,
    pub pool: u64,
    /// The claim is marked as requiring a second volume.
    pub warm_mark: bool,
    /// The second volume with part of the data.
    pub warm_data: Option<Uid>,
}

pub struct Pod {
    pub uid: Uid,
    pub revision: Revision,
    pub created_s: u64,
    pub start: Start,
    pub is_sealed: bool,
    /// Whether the Pod has a second volume.
    pub warm: bool,
    pub host: Option<HostName>,
    /// The Kubernetes nodes that the Pod must not use.
    pub excluded: Vec<HostName>,
    /// When the deletion of a Pod completes on a working Kubernetes node.
    pub gone_at_s: Option<u64>,
    pub ended: bool,
    /// When the container can start.
    pub starts_at_s: u64,
    pub running: bool,
    pub ready_at_s: u64,
    pub ready_since_s: Option<u64>,
    pub restarts: u32,
    pub trouble: Option<String>,
}

impl World {
    pub fn uid(&mut self) -> Uid {
        self.uids += 1;
        Uid(format!("uid-{}", self.uids))
    }

    pub fn host_up(&self, name: Option<&HostName>) -> bool {
        name.and_then(|name| self.hosts.get(name))
            .is_some_and(|host| host.up)
    }

    pub fn tick_kubernetes(&mut self) {
        let (revision, warm) = (self.desired.revision.clone(), self.desired.warm);
        self.mounts_warm.entry(revision).or_insert(warm.is_some());
        self.end_claims();
        if self.repairs {
            let zones: BTreeSet<_> = self
                .hosts_seen()
                .into_values()
                .map(|host| host.zone)
                .collect();
            let (hosts, zones) = (self.hosts.len(), zones.len());
            self.desired.places = Places { hosts, zones };
        }
        let names: Vec<MemberName> = self.pods.keys().cloned().collect();
        for name in names {
            self.tick_pod(&name);
        }
        let sizes = self.claims.values_mut();
        let sizes = sizes.map(|claim| (claim.requested_bytes, &mut claim.capacity_bytes));
        let warm = self.warm.values_mut();
        let warm = warm.map(|claim| (claim.requested_bytes, &mut claim.capacity_bytes));
        for (requested_bytes, capacity_bytes) in sizes.chain(warm) {
            if capacity_bytes.is_some() && self.rng.chance(50) {
                *capacity_bytes = Some(requested_bytes);
            }
        }
    }

    /// Deletes terminating claims that no Pod uses.
    fn end_claims(&mut self) {
        let gone: Vec<MemberName> = self
            .claims
            .iter()
            .filter(|(name, claim)| claim.terminating && !self.pods.contains_key(*name))
            .map(|(name, _)| name.clone())
            .collect();
        for name in gone {
            self.note(format!("volume of {name} is deleted"));
            self.claims.remove(&name);
        }
        let pods = &self.pods;
        let is_used = |name: &MemberName| {
            pods.get(name)
                .is_some_and(|pod| pod.warm && pod.host.is_some())
        };
        self.warm
            .retain(|name, claim| !claim.terminating || is_used(name));
    }

    fn tick_pod(&mut self, name: &MemberName) {
        let now_s = self.now_s;
        let Some(mut pod) = self.pods.remove(name) else {
            return;
        };
        let host_known = pod
            .host
            .as_ref()
            .is_none_or(|host| self.hosts.contains_key(host));
        let host_up = pod.host.is_none() || self.host_up(pod.host.as_ref());
        if !host_known {
            // The garbage collector deletes Pods of removed Kubernetes nodes after some time.
            if self.rng.chance(15) {
                return;
            }
            pod.running = false;
            pod.ready_since_s = None;
        } else if !host_up {
            pod.running = false;
            let down_s = now_s
                - self.hosts[pod.host.as_ref().expect("Pod has a Kubernetes node")].down_since_s;
            if down_s >= NOT_READY_AFTER_S {
                pod.ready_since_s = None;
            }
            if down_s >= EVICTED_AFTER_S && pod.gone_at_s.is_none() {
                pod.gone_at_s = Some(now_s);
            }
        } else if pod.gone_at_s.is_some_and(|at| at <= now_s) {
            return;
        } else {
            self.run_pod(name, &mut pod);
        }
        self.pods.insert(name.clone(), pod);
    }

    fn run_pod(&mut self, name: &MemberName, pod: &mut Pod) {
        if pod.ended {
            pod.running = false;
            pod.ready_since_s = None;
            return;
        }
        if pod.host.is_none() && pod.gone_at_s.is_none() {
            self.schedule(name, pod);
        }
        // The kubelet reports no trouble while it waits for a Secret.
        let lacks_secret = self.lacks_secret.contains(&pod.revision) && pod.restarts == 0;
        if pod.host.is_none() || (lacks_secret && !pod.running) {
            pod.ready_since_s = None;
            return;
        }
        let now_s = self.now_s;
        if !pod.running && pod.gone_at_s.is_none() && now_s >= pod.starts_at_s {
            match self.start_process(name, pod) {
                Ok(()) => {
                    pod.running = true;
                    pod.trouble = None;
                    pod.ready_at_s = now_s + 1 + self.rng.below(4);
                }
                Err(trouble) => {
                    let crashes = pod.revision.0.starts_with("bad");
                    // A joining process keeps trying. Any other one exits and is restarted.
                    pod.restarts += u32::from(pod.start != Start::Join || crashes);
                    pod.trouble = Some(trouble);
                }
            }
        }
        let serves = pod.running && now_s >= pod.ready_at_s && self.cluster.made;
        if !serves {
            pod.ready_since_s = None;
        } else if pod.ready_since_s.is_none() {
            pod.ready_since_s = Some(now_s);
        }
    }

    fn schedule(&mut self, name: &MemberName, pod: &mut Pod) {
        let pinned = match self.claims.get(name) {
            None => {
                pod.trouble = Some("its claim does not exist".to_owned());
                return;
            }
            Some(claim) if claim.terminating => {
                pod.trouble = Some("its claim is being deleted".to_owned());
                return;
            }
            Some(claim) => claim.pinned.clone(),
        };
        let warm = self.warm.get(name);
        if pod.warm && warm.is_none_or(|warm| warm.terminating) {
            pod.trouble = Some("its second claim does not exist".to_owned());
            return;
        }
        let is_unbound = pod.warm && warm.is_some_and(|warm| warm.capacity_bytes.is_none());
        if is_unbound && self.warm_classes[name] == MISSPELT_CLASS {
            pod.trouble = Some("its storage class does not exist".to_owned());
            return;
        }
        if pod.revision.0.starts_with("huge") {
            pod.trouble = Some("no Kubernetes node has so much memory".to_owned());
            return;
        }
        if self.lacks_machine.contains(name) {
            pod.trouble = Some("no Kubernetes node accepts it".to_owned());
            return;
        }
        let up: Vec<HostName> = self
            .hosts
            .iter()
            .filter(|(_, host)| host.up)
            .map(|(name, _)| name.clone())
            .filter(|name| pinned.as_ref().is_none_or(|pinned| pinned == name))
            .filter(|name| !pod.excluded.contains(name))
            .collect();
        if up.is_empty() {
            pod.trouble = Some(NO_HOST.to_owned());
            return;
        }
        let host = up[self.rng.below(up.len() as u64) as usize].clone();
        pod.starts_at_s = self.now_s + 1 + self.rng.below(3);
        pod.trouble = None;
        let local = self.local_volumes;
        if let Some(claim) = self.claims.get_mut(name) {
            claim.capacity_bytes.get_or_insert(claim.requested_bytes);
            if local {
                claim.pinned.get_or_insert(host.clone());
            }
        }
        if let Some(warm) = self.warm.get_mut(name).filter(|_| pod.warm) {
            warm.capacity_bytes.get_or_insert(warm.requested_bytes);
        }
        pod.host = Some(host);
    }

    pub fn hosts_seen(&self) -> BTreeMap<HostName, plan::Host> {
        let seen = self.hosts.iter().map(|(name, host)| {
            let silent_s = self.now_s - host.down_since_s;
            let host_of = |member| self.claims.get(member)?.pinned.as_ref();
            let mut waited_for = self.lacks_machine.iter().filter_map(host_of);
            let seen = plan::Host {
                // Three zones, by the last digit of the name.
                zone: (name.0.bytes().last().unwrap_or(0) % 3).to_string(),
                ready: host.up || silent_s < NOT_READY_AFTER_S,
                cordoned: waited_for.any(|host| host == name),
                out_of_service: false,
            };
            (name.clone(), seen)
        });
        seen.collect()
    }

    pub fn claims_seen(&self) -> BTreeMap<MemberName, plan::Claim> {
        let seen = self.claims.iter().map(|(name, claim)| {
            let seen = plan::Claim {
                uid: claim.uid.clone(),
                requested_bytes: claim.requested_bytes,
                capacity_bytes: claim.capacity_bytes,
                terminating: claim.terminating,
                released: claim.released,
                node: claim.mark,
                warm: claim.warm_mark,
                revision: claim.revision.clone().map(|(revision, _)| revision),
                has_been_ready: claim.revision.as_ref().is_some_and(|(_, ready)| *ready),
                is_superseded: claim.pool != self.pool,
                host: claim.pinned.clone(),
            };
            (name.clone(), seen)
        });
        seen.collect()
    }

    pub fn warm_seen(&self) -> BTreeMap<MemberName, plan::WarmClaim> {
        let mut seen = self.warm.clone();
        for (name, warm) in &mut seen {
            warm.is_superseded = warm.capacity_bytes.is_none()
                && self.desired.warm.is_some()
                && self.warm_classes[name] != self.desired.revisions.volumes;
        }
        seen
    }

    pub fn pods_seen(&self) -> BTreeMap<MemberName, plan::Pod> {
        let seen = self.pods.iter().map(|(name, pod)| {
            let seen = plan::Pod {
                uid: pod.uid.clone(),
                revision: pod.revision.clone(),
                created_s: pod.created_s,
                host: pod.host.clone(),
                terminating: pod.gone_at_s.is_some(),
                bootstraps: matches!(pod.start, Start::Bootstrap { .. }),
                is_sealed: pod.is_sealed,
                lacks_data: pod.trouble.as_deref() == Some(NO_DATA),
                is_barred_by_volume: pod.trouble.as_deref() == Some(NO_HOST),
                needs_new_place: !pod.excluded.is_empty(),
                ended: pod.ended,
                started: pod.running,
                ready_since_s: pod.ready_since_s,
                restarts: pod.restarts,
                other_restarts: 0,
                trouble: pod.trouble.clone(),
                disk_at_exit: None,
                warm_disk_at_exit: None,
            };
            (name.clone(), seen)
        });
        seen.collect()
    }
}
