//! The members, their nodes, and which of them must be removed.
//!
//! A member is a name with a volume claim or a Pod. Its node is the newest one at its address: a node with
//! damaged data joins again under a new ID, on the same volume.
//!
//! Once a node is reachable, the operator *marks* the claim with its ID. For a claim without a mark, the node
//! is only a guess. That guess prevents the deletion of data that may belong to the member, but never marks
//! a node as lost. If the cluster has marked that node as lost and the Pod cannot start, the member is
//! replaced like any lost one.
//!
//! A *host* is a Kubernetes node, and the *warm* volume is a member's optional second one. A member
//! *moves* by replacement: it becomes surplus, and the plan adds a *successor*. A *repair of the
//! spread* is a move of a member that shares its zone or host while another one is free.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::desired::{DesiredState, Preflight, Verdict};
use crate::observed::{
    Claim, ClusterObservation, HostName, MemberName, NodeId, NodeObservation, NodeState,
    ObservedState, Pod, Revision, WarmClaim,
};

/// Why a member stays or is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberDisposition {
    Stays,
    /// There are more members than desired, or a new member takes its place.
    Surplus,
    /// The cluster has marked its node as lost.
    Lost,
    /// One of its volumes was deleted.
    VolumeLost,
    /// The operator has released its volume, so it cannot return.
    Released,
}

/// Why a member must move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveReason {
    /// Its volumes are of another storage class or node pool than those of the spec.
    Superseded,
    /// It shares its zone, although a shard's replicas could be in more zones.
    SharedZone,
    /// The same for its Kubernetes node.
    SharedHost,
}

/// A member with its Kubernetes objects and its node.
#[derive(Debug, Clone)]
pub struct Member<'a> {
    pub name: MemberName,
    pub claim: Option<&'a Claim>,
    pub warm: Option<&'a WarmClaim>,
    pub pod: Option<&'a Pod>,
    pub node: Option<&'a NodeObservation>,
    pub disposition: MemberDisposition,
    /// Why a new member must take its place, now or later.
    pub move_reason: Option<MoveReason>,
}

impl<'a> Member<'a> {
    pub(crate) fn stays(&self) -> bool {
        self.disposition == MemberDisposition::Stays
    }

    pub(crate) fn ready(&self) -> bool {
        self.pod
            .is_some_and(|pod| !pod.terminating && pod.ready_since_s.is_some())
    }

    pub(crate) fn up(&self) -> bool {
        self.node.is_some_and(|node| node.up)
    }

    /// The member is ready, and its node has caught up.
    pub fn is_serving(&self) -> bool {
        let caught_up = self.node.is_some_and(|node| node.up && node.caught_up);
        self.ready() && caught_up
    }

    /// For how long the member has been ready; `None` if it is not.
    pub(crate) fn ready_s(&self, observed: &ObservedState) -> Option<u64> {
        let since_s = self.pod.filter(|pod| !pod.terminating)?.ready_since_s?;
        Some(observed.now_s.saturating_sub(since_s))
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.node_state() == Some(NodeState::Draining)
    }

    /// The member does not serve, or is about to restart.
    pub(crate) fn is_unavailable(&self) -> bool {
        !self.is_serving() || self.is_draining()
    }

    /// The member's claim is marked with a node.
    pub fn has_data(&self) -> bool {
        self.claim.is_some_and(|claim| claim.node.is_some())
    }

    /// The member must move to volumes of another storage class or node pool.
    pub fn is_superseded(&self) -> bool {
        self.claim.is_some_and(|claim| claim.is_superseded)
    }

    /// Returns the state of the member's node, if it has one.
    pub fn node_state(&self) -> Option<NodeState> {
        self.node.map(|node| node.state)
    }

    /// The revision that the member's next Pod gets, if the member has one yet.
    pub fn revision(&self) -> Option<&'a Revision> {
        let marked = self.claim.and_then(|claim| claim.revision.as_ref());
        marked.or(self.pod.map(|pod| &pod.revision))
    }

    /// A Pod of the member has been ready since it got its revision.
    pub(crate) fn has_been_ready(&self) -> bool {
        self.claim.is_some_and(|claim| claim.has_been_ready)
    }

    /// Whether a Pod of this revision mounts all volumes that may have the member's data.
    pub(crate) fn fits(&self, desired: &DesiredState, revision: &Revision) -> bool {
        // The claim gets its mark only after the node has started, so a mounted volume counts, too.
        let is_mounted = self.warm.is_some_and(|warm| warm.capacity_bytes.is_some())
            && self.revision().is_some_and(|own| desired.has_warm(own));
        let uses_warm = is_mounted || self.claim.is_some_and(|claim| claim.warm);
        !uses_warm || desired.has_warm(revision)
    }

    /// Whether the member has another revision than the stable one, and could run that again.
    pub(crate) fn can_return(&self, desired: &DesiredState) -> bool {
        let is_possible = |stable: &Revision| {
            self.revision() != Some(stable)
                && desired.can_build(stable)
                && self.fits(desired, stable)
        };
        desired.revisions.stable_obstacle.is_none() && desired.stable().is_some_and(is_possible)
    }

    /// Whether the member's Pod has had its time to get ready, and its revision may be at fault.
    pub(crate) fn misses_deadline(&self, desired: &DesiredState, observed: &ObservedState) -> bool {
        let is_late = |pod: &&Pod| {
            let deadline_s = pod.created_s + desired.update_strategy.progress_deadline_s;
            !pod.terminating && pod.ready_since_s.is_none() && observed.now_s >= deadline_s
        };
        let Some(pod) = self.pod.filter(is_late) else {
            return false;
        };
        // These have other causes. A new member may only lack a machine, and no data waits for it.
        if (!self.has_data() && pod.all_restarts() == 0)
            || pod.lacks_data
            || self.lacks_host(observed)
            || self.warm.is_some_and(|warm| warm.is_superseded)
        {
            return false;
        }

        if self.has_been_ready() {
            return pod.keeps_crashing();
        }
        // A node that runs is not ready either while the others have no quorum.
        !pod.started
            || pod.all_restarts() > 0
            || observed.has_quorum()
            || observed.claims.len() == 1
    }

    /// Whether the member may only be down because of its revision. Its volume must stay then.
    fn awaits_start(&self, desired: &DesiredState, observed: &ObservedState) -> bool {
        let deadline_s = desired.update_strategy.progress_deadline_s;
        let has_time = |pod: &Pod| {
            Some(&pod.revision) != self.revision() || observed.now_s < pod.created_s + deadline_s
        };
        let is_marked = self.claim.is_some_and(|claim| claim.revision.is_some());
        let is_trying = is_marked && !self.has_been_ready() && self.pod.is_none_or(has_time);
        let will_return = self.misses_deadline(desired, observed) && self.can_return(desired);
        self.has_data() && !self.lacks_host(observed) && (is_trying || will_return)
    }

    /// The member's Kubernetes node is dead or gone, or does not let its Pod come back. No revision
    /// changes that.
    pub(crate) fn lacks_host(&self, observed: &ObservedState) -> bool {
        let host = self.host().and_then(|name| observed.hosts.get(name));
        if self.pod.is_some_and(|pod| pod.host.is_some()) {
            return host.is_none_or(|host| !host.ready);
        }
        // This is the host that the volume was created for. A network volume may have outlived it,
        // so only the scheduler tells whether the Pod needs a host that is gone.
        match host {
            Some(host) => !host.ready || host.cordoned,
            None => self.host().is_some() && self.pod.is_some_and(|pod| pod.is_barred_by_volume),
        }
    }

    /// The second volume with part of the member's data no longer exists. If the claim was
    /// recreated externally, for example from a backup, the volume may exist again.
    pub(crate) fn lacks_warm(&self) -> bool {
        self.claim.is_some_and(|claim| claim.warm) && self.warm.is_none()
    }

    /// The second volume with part of the member's data no longer exists, or is being deleted.
    fn loses_warm(&self) -> bool {
        let needed = self.claim.is_some_and(|claim| claim.warm);
        needed && self.warm.is_none_or(|warm| warm.terminating)
    }

    /// The member's Pod does not match the spec.
    pub fn outdated(&self, desired: &DesiredState) -> bool {
        self.pod.is_some_and(|pod| {
            // A *tolerated* revision comes from an earlier operator, and matches the spec, too. Its
            // Pod stays while its container runs.
            let is_tolerated = pod.started && desired.tolerated.contains(&pod.revision);
            pod.revision != desired.revision && !is_tolerated
        })
    }

    /// The Kubernetes node of the member's Pod, or of its volume while the Pod has none.
    pub fn host(&self) -> Option<&HostName> {
        let of_pod = self.pod.and_then(|pod| pod.host.as_ref());
        of_pod.or_else(|| self.claim?.host.as_ref())
    }

    /// The zone of that Kubernetes node; empty if it has none.
    pub fn zone<'o>(&self, observed: &'o ObservedState) -> Option<&'o str> {
        Some(&observed.hosts.get(self.host()?)?.zone)
    }

    /// Returns the Kubernetes node of the member's Pod if it is not ready.
    pub(crate) fn unready_host(&self, observed: &ObservedState) -> Option<&HostName> {
        let name = self.pod?.host.as_ref()?;
        (!observed.hosts.get(name)?.ready).then_some(name)
    }

    fn is_decommissioning(&self) -> bool {
        self.node_state() == Some(NodeState::Decommissioning)
    }
}

/// All members of a cluster.
#[derive(Debug, Clone)]
pub struct Members<'a> {
    /// Ordered by index.
    pub all: Vec<Member<'a>>,
}

impl<'a> Members<'a> {
    /// Determines the members, their nodes, and which of them must be removed.
    pub fn of(desired: &DesiredState, observed: &'a ObservedState) -> Members<'a> {
        let names: BTreeSet<&MemberName> =
            observed.claims.keys().chain(observed.pods.keys()).collect();
        let cluster = observed.cluster.as_ref().ok();
        let mut all: Vec<Member<'a>> = names
            .into_iter()
            .map(|name| {
                let claim = observed.claims.get(name);
                let node = cluster.and_then(|cluster| node_of(cluster, name));
                let mut member = Member {
                    name: name.clone(),
                    claim,
                    warm: observed.warm.get(name),
                    pod: observed.pods.get(name),
                    node,
                    disposition: MemberDisposition::Stays,
                    move_reason: None,
                };
                member.disposition = disposition(desired, &member, observed);
                member
            })
            .collect();
        all.sort_by_key(|member| member.name.index());
        find_moves(desired, observed, &mut all);
        choose_surplus(desired, observed, &mut all);
        Members { all }
    }

    /// Returns the members that are not being removed.
    pub fn staying(&self) -> impl Iterator<Item = &Member<'a>> {
        self.all.iter().filter(|member| member.stays())
    }

    /// Returns the members that are being removed.
    pub fn leaving(&self) -> impl Iterator<Item = &Member<'a>> {
        self.all.iter().filter(|member| !member.stays())
    }

    /// The reason of the repair of the spread that is in progress, if there is one.
    pub fn repair(&self) -> Option<MoveReason> {
        let mut reasons = self.leaving().filter_map(|member| member.move_reason);
        reasons.find(|reason| *reason != MoveReason::Superseded)
    }

    /// The number of members that may be added. A member whose volume was deleted runs until its
    /// data has moved. Without this limit, a tool that deletes each new claim would add members
    /// without end.
    pub(crate) fn room(&self, desired: &DesiredState, observed: &ObservedState) -> usize {
        // Lost members have their own limit.
        let counts = |member: &&Member<'a>| member.disposition != MemberDisposition::Lost;
        // Each name that is taken counts. So plans from stale reads choose among the same names.
        let leftovers = observed.warm.keys().filter(|name| self.get(name).is_none());
        let taken = self.all.iter().filter(counts).count() + leftovers.count();
        (2 * desired.nodes as usize).saturating_sub(taken)
    }

    pub(crate) fn get(&self, name: &MemberName) -> Option<&Member<'a>> {
        self.all.iter().find(|member| &member.name == name)
    }

    /// Whether the node belongs to a member.
    pub(crate) fn has_node(&self, id: NodeId) -> bool {
        let mut nodes = self.all.iter().filter_map(|member| member.node);
        nodes.any(|node| node.id == id)
    }
}

/// The node at a member's address: a reachable one, or else the newest.
fn node_of<'a>(cluster: &'a ClusterObservation, name: &MemberName) -> Option<&'a NodeObservation> {
    let nodes = cluster.nodes.iter();
    let here = nodes.filter(|node| node.member.as_ref() == Some(name));
    here.max_by_key(|node| (node.up, node.id))
}

/// Decides whether a member can stay, from its volumes and its node. [`choose_surplus`] may still remove it.
fn disposition(
    desired: &DesiredState,
    member: &Member<'_>,
    observed: &ObservedState,
) -> MemberDisposition {
    let Some(claim) = member.claim else {
        // A running Pod without its claim loses its data at the next start.
        let runs = member.pod.is_some_and(|pod| pod.started);
        return if runs {
            MemberDisposition::VolumeLost
        } else {
            MemberDisposition::Stays
        };
    };

    let is_lost = member.node.is_some_and(|node| {
        // A claim without a mark may be a new one, whose node is about to join. The lost node is
        // then an older one at this address, so the member is lost only if its Pod cannot start.
        let is_stuck = || cannot_start(member, claim, observed);
        node.state == NodeState::Lost
            && !node.up
            // A higher mark is that of a newer node, so the lost one is only its predecessor.
            && claim.node.map_or_else(is_stuck, |id| id <= node.id)
    });

    if claim.released {
        MemberDisposition::Released
    } else if claim.terminating || member.loses_warm() || out_of_reach(member, claim, observed) {
        MemberDisposition::VolumeLost
    } else if is_lost && !member.awaits_start(desired, observed) {
        MemberDisposition::Lost
    } else {
        MemberDisposition::Stays
    }
}

/// The member has a volume, and its Pod fails or is out of reach. Restarts count, because a Pod
/// that keeps crashing has no trouble during each attempt.
fn cannot_start(member: &Member<'_>, claim: &Claim, observed: &ObservedState) -> bool {
    let fails = |pod: &Pod| pod.trouble.is_some() || pod.restarts > 0;
    let is_stuck = member.pod.is_some_and(fails) || member.unready_host(observed).is_some();
    claim.capacity_bytes.is_some() && !member.ready() && is_stuck
}

/// A volume that has never had data, and that no Pod can reach, because its Kubernetes node no
/// longer exists. A volume with data stays until the cluster marks its node as lost.
fn out_of_reach(member: &Member<'_>, claim: &Claim, observed: &ObservedState) -> bool {
    // The volume may have the data of a lost node. Delete nothing until that node has no replicas.
    let nothing = member
        .node
        .is_none_or(|node| node.state == NodeState::Lost && !node.up);
    let empty = observed.cluster.is_ok() && claim.node.is_none() && nothing;
    let unplaced = member.pod.is_none_or(|pod| pod.host.is_none());
    let host = claim.host.as_ref();
    empty && unplaced && host.is_some_and(|host| !observed.hosts.contains_key(host))
}

/// Sets [`Member::move_reason`]. A repair of the spread waits for all other changes.
fn find_moves(desired: &DesiredState, observed: &ObservedState, all: &mut [Member<'_>]) {
    let (mut is_changing, mut hosts, mut zones) = (false, Vec::new(), Vec::new());
    for member in all.iter_mut().filter(|member| member.stays()) {
        let is_superseded = member.is_superseded() && observed.existing_cluster_id.is_some();
        member.move_reason = is_superseded.then_some(MoveReason::Superseded);
        // A member without a Pod counts, too. Otherwise the deletion of a surplus Pod would start a
        // repair in which its member stays, and the next Pod would end that repair again.
        let will_be_outdated = member.revision().is_some_and(|own| !desired.matches(own));
        is_changing |= is_superseded || member.outdated(desired) || will_be_outdated;
        // A new member counts once it has data, so that the reason lasts until then.
        if member.has_data() {
            hosts.extend(member.host().cloned());
            zones.extend(member.zone(observed));
        }
    }
    if is_changing {
        return;
    }

    let factor = desired.replication_factor as usize;
    // Each shard has `factor` replicas, so more places than that bring no gain. Zones are repaired
    // before hosts.
    let lacks_zones = distinct(&zones) < desired.places.zones.min(factor);
    let lacks_hosts = distinct(&hosts) < desired.places.hosts.min(factor);
    for member in all
        .iter_mut()
        .filter(|member| member.stays() && member.has_data())
    {
        member.move_reason = if lacks_zones {
            is_shared(&zones, member.zone(observed).as_ref()).then_some(MoveReason::SharedZone)
        } else {
            (lacks_hosts && is_shared(&hosts, member.host())).then_some(MoveReason::SharedHost)
        };
    }
}

fn distinct<T: Ord>(places: &[T]) -> usize {
    places.iter().collect::<BTreeSet<_>>().len()
}

fn is_shared<T: Eq>(places: &[T], place: Option<&T>) -> bool {
    places.iter().filter(|other| Some(*other) == place).count() > 1
}

/// Whether the next move starts now. Moves run one at a time, and only in a healthy cluster: no
/// member is being added or removed, and all of them serve.
/// The *preflight* must also have shown that a Pod of the spec can start.
fn starts_move(desired: &DesiredState, all: &[Member<'_>]) -> bool {
    let is_in_service = |member: &Member<'_>| {
        let state = member.node_state();
        let is_active = matches!(state, Some(NodeState::Active | NodeState::Cordoned));
        member.stays() && member.is_serving() && is_active
    };
    all.iter().any(|member| member.move_reason.is_some())
        && all.len() == desired.nodes as usize
        && all.iter().all(is_in_service)
        && desired.preflight == Preflight::Passed
        && !desired.update_strategy.paused
        && !matches!(desired.stored_verdict(), Verdict::Failed(_))
}

/// Marks surplus members for removal, first those that must move. A removal in progress continues,
/// unless the *candidates* have changed: the members that the spec wants removed first. Otherwise
/// the rest stays spread over zones and Kubernetes nodes: a member that only restarts must not
/// leave its zone empty.
fn choose_surplus(desired: &DesiredState, observed: &ObservedState, all: &mut [Member<'_>]) {
    let staying = all.iter().filter(|member| member.stays()).count();
    let has_moves = all.iter().any(|member| member.move_reason.is_some());

    // A move starts with one more surplus member. The plan then adds its successor.
    for _ in desired.nodes as usize..staying + usize::from(starts_move(desired, all)) {
        let staying = || all.iter().filter(|member| member.stays());
        // The smallest key leaves first, and `false` is less than `true`. Earlier fields count more.
        let order = |member: &Member<'_>| {
            let (zone, host) = (member.zone(observed), member.host());
            let on_host = staying().filter(|other| other.host() == host).count();
            (
                // During moves, a removal in progress comes first. The reason of its move may end
                // with the Pod, and the removal must still continue.
                has_moves && !member.is_decommissioning(),
                // Then members that must move, the spec's candidates, and other removals in
                // progress.
                member.move_reason.is_none(),
                !desired.candidates.contains(&member.name),
                !member.is_decommissioning(),
                // Then members that have not joined, and those on a host that is not ready.
                member.node.is_some(),
                member.unready_host(observed).is_none(),
                // Then those that share a host, and those of the fullest zone.
                on_host == 1,
                Reverse(
                    staying()
                        .filter(|other| other.zone(observed) == zone)
                        .count(),
                ),
                // Members that a placement rule names leave last. This counts less than the spread, whose
                // repair would otherwise remove its own new members.
                (desired.placement.needs(&member.name), Reverse(on_host)),
                // Then members that do not serve, and at last the highest number.
                member.is_serving(),
                Reverse(member.name.index()),
            )
        };
        let staying = all.iter().enumerate().filter(|(_, member)| member.stays());
        if let Some((first, _)) = staying.min_by_key(|(_, member)| order(member)) {
            all[first].disposition = MemberDisposition::Surplus;
        }
    }
}
