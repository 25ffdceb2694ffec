//! Volumes: expansion, and marks with the node whose data they have.
//!
//! A *member* is a Pod with a data volume, and optionally a second, *warm* one. The planner grows
//! each volume to the size of the spec. With a maximum size, it also grows an almost full volume by
//! a fifth. A volume never shrinks.
//!
//! A *mark* is an annotation of the data claim. It tells later plans that the volume has data, even
//! while no node answers. A claim is *superseded* if the spec asks for another storage class or
//! node pool.

use crate::desired::{DesiredState, Size, Verdict};
use crate::members::{Member, MemberDisposition, Members};
use crate::observed::{ClusterObservation, Disk, MemberName, ObservedState, Pod, Uid, Volume};
use crate::steps::{BlockerKind, OperationKind, Plan, Step};

/// A volume expands automatically by one part in this many, when less than that is free.
const GROWTH_PARTS: u64 = 5;
/// Automatic sizes are multiples of this.
const SIZE_STEP_BYTES: u64 = 1 << 30;

/// Maximum size that a file system reserves besides a share of its volume: the log of XFS, which
/// has at least this size.
const FILE_SYSTEM_BYTES: u64 = 64 << 20;

/// Deletes second volumes whose data volume no longer exists: their data is unusable without it.
pub fn clear_stale(observed: &ObservedState, plan: &mut Plan) {
    for (member, warm) in &observed.warm {
        // A running container may still use the volume.
        let runs = observed.pods.get(member).is_some_and(|pod| pod.started);
        if !observed.claims.contains_key(member) && !runs && !warm.terminating {
            plan.step(Step::DeleteVolume {
                member: member.clone(),
                volume: Volume::Warm,
                uid: warm.uid.clone(),
            });
        }
    }
}

/// Deletes the claims of second volumes that have no volume yet, and will get none: their storage class
/// was corrected, or the spec that wanted them has failed or was taken back.
pub fn clear_unbound_warm(desired: &DesiredState, members: &Members<'_>, plan: &mut Plan) {
    let has_failed = matches!(desired.stored_verdict(), Verdict::Failed(_));
    // A surplus member must start, too: it may have the only replica of a shard.
    let may_start =
        |member: &&Member<'_>| member.stays() || member.disposition == MemberDisposition::Surplus;
    for member in members.all.iter().filter(may_start) {
        let (Some(claim), Some(warm)) = (member.claim, member.warm) else {
            continue;
        };
        // Kubernetes binds the claim before it starts the Pod. So only a Pod without a host may wait for it.
        let waiting = member.pod.filter(|pod| desired.has_warm(&pod.revision));
        let is_needed =
            waiting.is_some() || member.revision().is_some_and(|own| desired.has_warm(own));
        let is_wanted = is_needed || (desired.warm.is_some() && !has_failed);
        let is_unused = warm.capacity_bytes.is_none() && !claim.warm && !warm.terminating;
        if !is_unused || (is_wanted && !warm.is_superseded) {
            continue;
        }

        // The Pod goes first, so that its successor has the whole deadline for the new claim.
        if let Some(pod) = waiting.filter(|pod| !pod.terminating && !plan.deletes(&member.name)) {
            plan.step(Step::DeletePod {
                member: member.name.clone(),
                uid: pod.uid.clone(),
                force: false,
                why: "its second volume gets another storage class".to_owned(),
            });
        }
        plan.step(Step::DeleteVolume {
            member: member.name.clone(),
            volume: Volume::Warm,
            uid: warm.uid.clone(),
        });
    }
}

/// Deletes superseded claims that have no volume yet, so that a corrected storage class lets a new
/// cluster or a new member start.
pub fn clear_unused(members: &Members<'_>, observed: &ObservedState, plan: &mut Plan) {
    for (member, claim) in &observed.claims {
        // In an existing cluster, the module `leaving` deletes the claims of all other members.
        let is_new = |one: &Member<'_>| one.stays() && one.node.is_none() && !one.has_data();
        if observed.existing_cluster_id.is_some() && !members.get(member).is_some_and(is_new) {
            continue;
        }
        let is_placed = observed
            .pods
            .get(member)
            .is_some_and(|pod| pod.host.is_some());
        let is_unused = claim.capacity_bytes.is_none() && !is_placed;
        if claim.is_superseded && is_unused && !claim.terminating {
            plan.step(Step::DeleteVolume {
                member: member.clone(),
                volume: Volume::Data,
                uid: claim.uid.clone(),
            });
        }
        // A plan from a stale read may have created a Pod for the deleted claim. It cannot start.
        let pod = observed.pods.get(member);
        if let Some(pod) = pod.filter(|pod| claim.terminating && is_unused && !pod.terminating)
            && !plan.deletes(member)
        {
            plan.step(Step::DeletePod {
                member: member.clone(),
                uid: pod.uid.clone(),
                force: false,
                why: "its claim is being deleted".to_owned(),
            });
        }
    }
}

/// Expands volumes to their desired size. This needs neither a drain nor a restart, so it also
/// works when the disk is so full that the node cannot run.
pub fn grow(desired: &DesiredState, members: &Members<'_>, plan: &mut Plan) {
    for member in members.staying() {
        // A node that is down reports no disk. Then the disk in its exit message counts.
        let node = member.node.filter(|node| node.up);
        // The old class may be unable to grow, so ask for no size. The member's successor gets the
        // size of the spec.
        let size = |size: Size| {
            if member.is_superseded() {
                Size { bytes: 0, ..size }
            } else {
                size
            }
        };
        if let Some(claim) = member.claim {
            let one = VolumeGrowth {
                volume: Volume::Data,
                uid: &claim.uid,
                requested_bytes: claim.requested_bytes,
                capacity_bytes: claim.capacity_bytes,
                wanted: size(desired.volume),
                disk: node
                    .map(|node| node.disk)
                    .or(member.pod.and_then(|pod| pod.disk_at_exit)),
            };
            one.plan(&member.name, plan);
        }
        if let (Some(warm), Some(wanted)) = (member.warm, desired.warm) {
            let one = VolumeGrowth {
                volume: Volume::Warm,
                uid: &warm.uid,
                requested_bytes: warm.requested_bytes,
                capacity_bytes: warm.capacity_bytes,
                wanted: size(wanted),
                disk: node
                    .map(|node| node.warm_disk)
                    .or(member.pod.and_then(|pod| pod.warm_disk_at_exit)),
            };
            one.plan(&member.name, plan);
        }
    }
}

/// A volume, its desired size, and the disk as its node reports it.
struct VolumeGrowth<'a> {
    volume: Volume,
    uid: &'a Uid,
    requested_bytes: u64,
    capacity_bytes: Option<u64>,
    wanted: Size,
    disk: Option<Disk>,
}

impl VolumeGrowth<'_> {
    fn plan(&self, member: &MemberName, plan: &mut Plan) {
        // Kubernetes rejects changes of an unbound claim.
        let Some(capacity_bytes) = self.capacity_bytes else {
            return;
        };

        // `wanted.bytes_max` is the spec's limit for automatic expansion; `None` turns that off.
        // The most that this spec can have requested.
        let grown = self
            .wanted
            .bytes_max
            .map(|most| grown_bytes(capacity_bytes).min(most));
        let bytes_max = self.wanted.bytes.max(grown.unwrap_or_default());
        // The size was set back during an expansion, probably because that has failed.
        let is_set_back = capacity_bytes < self.requested_bytes && bytes_max < self.requested_bytes;
        // Kubernetes accepts a lower request only if it is above the capacity.
        if is_set_back && bytes_max <= capacity_bytes {
            return;
        }

        let target_bytes = if is_set_back {
            bytes_max
        } else {
            self.target_bytes(capacity_bytes)
        };
        if target_bytes != self.requested_bytes {
            plan.operation(OperationKind::Resizing, Some(member), "growing", None);
            plan.step(Step::GrowVolume {
                member: member.clone(),
                volume: self.volume,
                uid: self.uid.clone(),
                bytes: target_bytes,
            });
        } else if capacity_bytes < self.requested_bytes {
            plan.operation(OperationKind::Resizing, Some(member), "growing", None);
            plan.blocker(BlockerKind::Resizing, Some(member), "expanding the volume");
        }
    }

    /// The size to request: that of the spec, or one automatic expansion more if the disk is almost full.
    fn target_bytes(&self, capacity_bytes: u64) -> u64 {
        let requested = self.requested_bytes;
        let at_least = self.wanted.bytes.max(requested);
        let (Some(most), Some(disk)) = (self.wanted.bytes_max, self.disk) else {
            return at_least;
        };
        // Expand again only after the disk shows the last expansion. A file system is a little
        // smaller than its volume.
        let shown = disk.bytes.saturating_add(FILE_SYSTEM_BYTES);
        // The tolerance is half an expansion, so a file system of the previous size fails the test.
        let has_grown = capacity_bytes >= requested
            && shown >= capacity_bytes - capacity_bytes / (2 * GROWTH_PARTS);
        let is_almost_full = disk.free_bytes < disk.bytes / GROWTH_PARTS;
        if !has_grown || !is_almost_full {
            return at_least;
        }
        at_least.max(grown_bytes(requested).min(most))
    }
}

/// The size after one automatic expansion.
fn grown_bytes(bytes: u64) -> u64 {
    (bytes + bytes / GROWTH_PARTS).next_multiple_of(SIZE_STEP_BYTES)
}

/// Marks each claim with the node whose data it has, once that node is reachable. The node ID in a
/// mark only increases, so an outdated read cannot undo it.
pub fn mark(
    desired: &DesiredState,
    members: &Members<'_>,
    cluster: &ClusterObservation,
    plan: &mut Plan,
) {
    for member in &members.all {
        let (Some(claim), Some(node)) = (member.claim, member.node) else {
            continue;
        };
        // An older Pod may still run without the second volume that it will get.
        // Once set, `warm` stays: it records that part of the member's data is on that volume.
        let mounts = |pod: &Pod| pod.started && desired.has_warm(&pod.revision);
        let warm = claim.warm || member.warm.is_some() && member.pod.is_some_and(mounts);
        let is_new = claim.node.is_none_or(|marked| marked < node.id) || claim.warm != warm;
        if node.up && !claim.terminating && is_new {
            plan.step(Step::MarkVolume {
                member: member.name.clone(),
                uid: claim.uid.clone(),
                node: node.id.max(claim.node.unwrap_or(node.id)),
                cluster: cluster.id.clone(),
                warm,
            });
        }
    }
}
