//! What a new spec would do to the members, for `kubectl carillon plan`. Pure. It uses the code that
//! builds and plans, so it has no list of fields of its own.
//!
//! The command calls [`Preview::of`] with the new spec and the current objects, and writes nothing.
//! A *member* is a Pod with its volumes. It restarts if its *revision*, a hash of the Pod's
//! settings, changes. It is *replaced* by a *successor* with another name if its volumes cannot
//! stay.

use std::collections::BTreeMap;

use carillon_crds::ImCluster;
use carillon_operator_plan::{
    BlockerKind, Capacity, ClusterObservation, ClusterSettings, DesiredState, Host, Member,
    MemberName, Members, NodeId, ObservedState, Revision, RoleChange, Step, plan,
};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::build::{Context, config, pod};
use crate::cluster::ClusterReport;
use crate::observe::{self, Kubernetes, Objects};
use crate::resolve::{self, NodeImages};
use crate::{releases, scaling};

/// The changes of the members.
#[derive(Debug)]
pub struct Preview {
    /// A restore replaces all members and their data. Nothing else is predicted then.
    pub restores: bool,
    /// The image has not reported its release, so the operator may still block the change.
    pub is_image_unknown: bool,
    pub added: Vec<MemberName>,
    pub removed: Vec<MemberName>,
    /// The members that move to another storage class or node pool.
    pub replaced: Vec<MemberName>,
    /// The members that restart, each with the fields of the spec that cause it.
    pub restarted: BTreeMap<MemberName, Vec<String>>,
    /// The members whose volumes grow.
    pub grown: Vec<MemberName>,
    /// The members that join: first the added ones, then the successors.
    pub joining: Vec<MemberName>,
    /// The nodes of the removed and the replaced members.
    pub leaving_nodes: Vec<NodeId>,
    /// New preferred leader zones in which a joining member would have to start.
    pub new_zones: Vec<String>,
    /// Why the removed members would not leave at once, human-readable.
    pub scale_in_wait: Option<String>,
    pub role_change: Option<RoleChange>,
    desired: DesiredState,
    capacity: Capacity,
}

/// The revision of a spec. The operator's image repository is the same before and after.
fn revision(cluster: &ImCluster, spec: &Value) -> Option<Revision> {
    let cluster = ImCluster {
        spec: serde_json::from_value(spec.clone()).ok()?,
        ..cluster.clone()
    };
    let image = NodeImages::default().of(&cluster.spec);
    let known = cluster.status.as_ref().map(|status| &status.images[..]);
    let version = releases::version(known.unwrap_or_default(), &image, &cluster.spec.version);
    let context = Context {
        cluster: &cluster,
        name: cluster.metadata.name.as_deref()?,
        namespace: cluster.metadata.namespace.as_deref()?,
        version: version.to_owned(),
        image,
    };
    Some(pod::revision(&context, &config::files(&context).ok()?))
}

/// The fields for which a Pod that was built from `old` restarts; `None` if it does not.
/// A top-level field counts if exchanging only its value between the two specs changes a revision.
pub fn restart_causes(cluster: &ImCluster, old: &Value) -> Option<Vec<String>> {
    let new = json!(cluster.spec);
    let (before, after) = (revision(cluster, old), revision(cluster, &new));
    if before == after {
        return None;
    }
    let mut fields = old.as_object()?.clone();
    fields.extend(new.as_object()?.clone());
    // A field may matter only together with another one, so each is tried in both directions.
    let matters = |field: &&String| {
        let mixed = |base: &Value, other: &Value| {
            let mut spec = base.as_object()?.clone();
            spec.remove(*field);
            spec.extend(
                other
                    .get(*field)
                    .map(|value| ((*field).clone(), value.clone())),
            );
            revision(cluster, &Value::Object(spec))
        };
        old.get(*field) != new.get(*field)
            && (mixed(old, &new) != before || mixed(&new, old) != after)
    };
    let causes = fields.keys().filter(matters);
    Some(causes.map(|field| format!("spec.{field}")).collect())
}

/// Users may not read Kubernetes nodes. So these are derived from the nodes of the cluster.
fn observed(kubernetes: &Kubernetes, report: &ClusterReport, now_s: u64) -> ObservedState {
    let hosts = report.cluster.nodes.iter().filter_map(|node| {
        let pod = kubernetes.pods.get(node.member.as_ref()?)?;
        let host = Host {
            // The pair has the node's release and its zone.
            zone: report.nodes.get(&node.id)?.1.clone(),
            ready: node.up,
            cordoned: false,
            out_of_service: false,
        };
        Some((pod.host.clone()?, host))
    });
    ObservedState {
        hosts: hosts.collect(),
        ..kubernetes.observed(now_s, Ok(report.cluster.clone()))
    }
}

/// The change of the role that the operator would request, also after a pause. The error says why
/// the cluster cannot get the role.
fn role_change(
    desired: &DesiredState,
    observed: &ObservedState,
) -> Result<Option<RoleChange>, String> {
    let resumed = DesiredState {
        paused: false,
        ..desired.clone()
    };
    let planned = plan(&resumed, observed);
    let mut blockers = planned.blockers.into_iter();
    if let Some(blocker) = blockers.find(|blocker| blocker.kind == BlockerKind::WrongRole) {
        return Err(blocker.reason);
    }
    Ok(planned.steps.into_iter().find_map(|step| match step {
        Step::ChangeRole(change) => Some(change),
        _ => None,
    }))
}

impl Preview {
    /// `cluster` has the new spec and the current status.
    ///
    /// # Errors
    /// Why the operator would not apply the spec.
    pub fn of(
        cluster: &ImCluster,
        objects: &Objects,
        report: &ClusterReport,
        now_s: u64,
    ) -> Result<Preview, String> {
        let kubernetes = observe::parse(cluster, objects);
        let (images, version) = (NodeImages::default(), Some(report.cluster_version));
        let known = releases::learn(cluster.status.as_ref(), &kubernetes, Some(report));
        let target = resolve::target(cluster, &images, &known, &kubernetes.running, version);
        let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
        let context = Context {
            cluster,
            name: &name,
            namespace: &namespace,
            version: target.version.clone(),
            image: target.image.clone(),
        };
        let files = config::files(&context).map_err(|error| format!("spec.config: {error}"))?;
        let mut desired = resolve::desired(&context, &files, &target);
        if let Some(reason) = desired.unsupported_upgrade.take() {
            return Err(reason);
        }

        // During a pause no move begins. So a member that must move counts as replaced, and not as removed.
        desired.update_strategy.paused = true;
        let observed = observed(&kubernetes, report, now_s);
        let members = Members::of(&desired, &observed);
        let names = |all: &[&Member<'_>]| -> Vec<MemberName> {
            all.iter().map(|member| member.name.clone()).collect()
        };

        // Sort the members by what happens to them.
        let removed: Vec<_> = members.leaving().collect();
        let (replaced, kept): (Vec<_>, Vec<_>) =
            members.staying().partition(|member| member.is_superseded());
        // Each Pod records the spec that it was built from. Without a readable one, its member is
        // not listed.
        let restarted = kept.iter().filter_map(|member| {
            let (spec, _) = kubernetes.specs.get(&member.pod?.revision)?;
            let causes = restart_causes(cluster, &serde_json::from_str(spec).ok()?)?;
            Some((member.name.clone(), causes))
        });
        let grown = kept.iter().filter(|member| {
            let data = member.claim.map(|claim| claim.requested_bytes);
            let warm = member.warm.map(|claim| claim.requested_bytes);
            let mut sizes = data
                .zip(Some(desired.volume))
                .into_iter()
                .chain(warm.zip(desired.warm));
            sizes.any(|(bytes, size)| bytes < size.bytes)
        });

        // New members get the lowest unused numbers.
        let free = (0..).map(|index| MemberName::new(&name, index));
        let free = free.filter(|name| members.all.iter().all(|member| member.name != *name));
        let missing = (desired.nodes as usize).saturating_sub(kept.len());
        let joining: Vec<MemberName> = free.take(missing).collect();

        // Find what the placement settings can use once the replaced members have left.
        let mut capacity = Capacity::of(&desired, &observed, &members);
        // The operator stores the members of the rules before the first member leaves.
        let rule_members = capacity.rule_members(&desired);
        for member in &replaced {
            capacity.nodes.remove(&member.name);
        }
        let mut new_zones = desired.placement.shards.preferred_leader_zones.clone();
        let accepted = &report.cluster.settings.shards.preferred_leader_zones;
        new_zones.retain(|zone| !capacity.zones.contains(zone) && !accepted.contains(zone));
        // Each joining member can bring at most one new zone.
        new_zones.truncate(joining.len());

        let leaving = removed.iter().chain(&replaced);
        desired.placement.rule_members = rule_members;
        Ok(Preview {
            restores: observed.awaits_restore,
            is_image_unknown: target.is_unknown,
            // The remaining joining members are the successors of the replaced ones.
            added: joining[..missing.saturating_sub(replaced.len())].to_vec(),
            removed: names(&removed),
            replaced: names(&replaced),
            restarted: restarted.collect(),
            grown: grown.map(|member| member.name.clone()).collect(),
            leaving_nodes: leaving.filter_map(|member| Some(member.node?.id)).collect(),
            joining,
            new_zones,
            // `damp` raises the number of nodes while a scale-in waits. It gets a copy, because the
            // preview shows the final state.
            scale_in_wait: scaling::damp(cluster, &observed, &mut desired.clone()).wait,
            role_change: role_change(&desired, &observed)?,
            desired,
            capacity,
        })
    }

    /// The settings that the cluster gets once the joining members have these nodes.
    ///
    /// # Errors
    /// Why the operator would not send them.
    pub fn settings(
        &self,
        cluster: &ClusterObservation,
        joining_nodes: impl IntoIterator<Item = NodeId>,
    ) -> Result<ClusterSettings, String> {
        let mut capacity = self.capacity.clone();
        let joined = self.joining.iter().cloned().zip(joining_nodes);
        capacity.nodes.extend(joined);
        capacity.zones.extend(self.new_zones.iter().cloned());
        // The cluster's dry run knows which nodes are usable.
        (capacity.usable, capacity.is_complete) = (self.desired.nodes, true);
        // Any other obstacle only delays the settings.
        match capacity.settings(&self.desired, cluster) {
            (_, Some((BlockerKind::InvalidPlacement, reason))) => Err(reason),
            (settings, _) => Ok(settings),
        }
    }
}
