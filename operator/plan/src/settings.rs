//! The cluster settings and placement rules that the spec declares. The plan only hands them to the
//! cluster, whose controller moves, splits and merges the shards.
//!
//! A *member* is a Pod with its volumes, and its *node* is the Carillon process in that Pod. A
//! *rule* pins a shard to members by name, but the cluster knows only node IDs. A replaced member
//! has a *successor* with another name, and the rule passes to it. For example, a rule for `chat-1`
//! means `chat-3` after that has replaced it.
//!
//! Invariants:
//! * The replication factor rises only when enough members serve.
//! * While the spec names a member or a zone that the cluster does not have, only the settings of
//!   the replacement of lost nodes and of upgrades change.
//! * With shards per node, the minimum of shards falls only to meet a lower maximum of the spec.
//! * A standby gets no setting that splits or merges shards.
//! * The plan is not empty until the shards meet the settings.

use std::collections::{BTreeMap, BTreeSet};

use crate::desired::DesiredState;
use crate::members::Members;
use crate::observed::{
    ClusterObservation, ClusterRole, ClusterSettings, MemberName, NodeId, NodeState, ObservedState,
    PlacementState, Rule,
};
use crate::steps::{BlockerKind, OperationKind, Plan, Step};

/// What the members that stay offer to the settings.
#[derive(Debug, Clone, Default)]
pub struct Capacity {
    /// The members that have joined, with their nodes.
    pub nodes: BTreeMap<MemberName, NodeId>,
    /// The number of these nodes that can take replicas.
    pub usable: u32,
    pub zones: BTreeSet<String>,
    /// No further member or zone is expected.
    pub is_complete: bool,
}

/// Why the settings of the spec cannot be sent yet, or at all.
pub type Obstacle = (BlockerKind, String);

impl Capacity {
    pub fn of(desired: &DesiredState, observed: &ObservedState, members: &Members<'_>) -> Capacity {
        let mut capacity = Capacity::default();
        // The members that have joined, and whose Kubernetes node is known.
        let mut placed = 0;
        for member in members.staying() {
            let Some(node) = member.node else { continue };
            match node.state {
                NodeState::Lost | NodeState::Decommissioning => continue,
                // A draining node only restarts, and takes replicas again afterwards.
                NodeState::Active | NodeState::Draining => capacity.usable += u32::from(node.up),
                // It keeps its replicas and its rules, but takes no new replicas.
                NodeState::Cordoned => {}
            }
            capacity.nodes.insert(member.name.clone(), node.id);
            if let Some(zone) = member.zone(observed) {
                capacity.zones.insert(zone.to_owned());
                placed += 1;
            }
        }
        capacity.is_complete = placed >= desired.nodes;
        capacity
    }

    /// For each name in the rules that has been a member: that member, or its successor.
    pub fn rule_members(&self, desired: &DesiredState) -> BTreeMap<String, MemberName> {
        let placement = &desired.placement;
        let mut found = BTreeMap::new();
        for name in placement.named() {
            let itself = self.nodes.keys().find(|member| member.as_str() == name);
            if let Some(member) = itself.or_else(|| placement.rule_members.get(name)) {
                found.insert(name.clone(), member.clone());
            }
        }
        // Until all members have joined, the newest one is not the successor.
        if self.is_complete {
            // Node IDs increase. So `pop` gives the newest member that no rule has yet.
            let mut free: Vec<_> = self.nodes.iter().collect();
            free.retain(|(member, _)| found.values().all(|taken| taken != *member));
            free.sort_by_key(|(_, node)| **node);
            for member in found.values_mut() {
                if !self.nodes.contains_key(&*member)
                    && let Some((successor, _)) = free.pop()
                {
                    *member = successor.clone();
                }
            }
        }
        found
    }

    /// Returns the settings that the cluster gets now, and why they differ from the spec, if they
    /// do.
    pub fn settings(
        &self,
        desired: &DesiredState,
        cluster: &ClusterObservation,
    ) -> (ClusterSettings, Option<Obstacle>) {
        let current = &cluster.settings;
        // These three name no member or zone, so a mistake in the placement need not hold them
        // back.
        let mut next = ClusterSettings {
            lost_after_s: desired.replacement.after_s,
            lost_nodes_max: desired.replacement.at_once,
            finalize_upgrade_after_s: desired.update_strategy.finalize_after_s,
            ..current.clone()
        };

        // With an unknown member or zone, only the three settings above change.
        let rule_members = self.rule_members(desired);
        if let Some(reason) = self.missing(desired, current, &rule_members) {
            let obstacle = if self.is_complete {
                (BlockerKind::InvalidPlacement, reason)
            } else {
                let reason = format!("{reason}. The settings wait until all members have joined");
                (BlockerKind::Placing, reason)
            };
            return (next, Some(obstacle));
        }

        // Translate the members of each rule into nodes. A rule keeps its current form until all have one.
        let mut waits_for = None;
        next.shards = desired.placement.shards.clone();
        next.shards.shards_min = self.shards_min(desired, &cluster.placement);
        next.rules.clear();
        for (name, rule) in &desired.placement.rules {
            let node = |member: &String| self.nodes.get(rule_members.get(member)?).copied();
            let nodes: Option<BTreeSet<NodeId>> = rule.places.iter().map(node).collect();
            if nodes.is_none() {
                waits_for = Some(format!("rule {name} waits for the successor of a member"));
            }
            let resolved = nodes.map(|places| Rule {
                subject: rule.subject.clone(),
                places,
                isolate: rule.isolate,
                exclusive: rule.exclusive,
            });
            if let Some(rule) = resolved.or_else(|| current.rules.get(name).cloned()) {
                next.rules.insert(name.clone(), rule);
            }
        }

        if matches!(
            cluster.role,
            ClusterRole::Standby { .. } | ClusterRole::Promoting
        ) {
            // A standby must not split or merge shards, and these settings would.
            next.rules.clear();
            let shards = &mut next.shards;
            (shards.shards_min, shards.shards_max) = (None, None);
            (shards.split_size_gib, shards.split_load_commands_per_s) = (None, None);
        }

        // The factor rises only when enough members can take the new replicas.
        let factor = desired.replication_factor;
        // The current factor or a lower one needs no further member.
        if factor <= self.usable.max(current.replication_factor) {
            next.replication_factor = factor;
        } else {
            waits_for = Some(format!(
                "{factor} replicas need as many members that run and are not cordoned, and there \
                 are {}",
                self.usable
            ));
        }
        (next, waits_for.map(|reason| (BlockerKind::Placing, reason)))
    }

    /// The minimum number of shards. The cluster's own minimum is the high-water mark, so that
    /// survives the loss of the status and of the ImCluster.
    fn shards_min(&self, desired: &DesiredState, current: &PlacementState) -> Option<u32> {
        let spec = &desired.placement.shards;
        let Some(per_node) = desired.placement.shards_per_node else {
            return spec.shards_min;
        };
        // Only members that have joined count, so a mistyped number of nodes splits little.
        let nodes = desired.nodes.min(self.nodes.len() as u32);
        // The cluster would reject a minimum beyond its limits, and all other settings with it.
        let grown = (per_node * nodes).min(current.shards_possible);
        let max = spec.shards_max.unwrap_or(current.shards_max);
        let kept = grown.max(current.shards_min).min(max);
        Some(kept.max(spec.shards_min.unwrap_or(1)))
    }

    /// Describes the first member or zone of the spec that the cluster does not have.
    fn missing(
        &self,
        desired: &DesiredState,
        current: &ClusterSettings,
        rule_members: &BTreeMap<String, MemberName>,
    ) -> Option<String> {
        // A name that has never been a member is a mistake. A former member is one only when all
        // members have joined, and it still has no successor.
        let is_missing = |name: &&String| match rule_members.get(*name) {
            Some(member) => self.is_complete && !self.nodes.contains_key(member),
            None => true,
        };
        if let Some(name) = desired.placement.named().find(is_missing) {
            let members: Vec<&str> = self.nodes.keys().map(MemberName::as_str).collect();
            return Some(format!(
                "spec.placement.rules names {name}, which is not a member that stays; choose from \
                 [{}]",
                members.join(", ")
            ));
        }
        // A zone that loses its members later is no mistake: the next zone leads then.
        let accepted = &current.shards.preferred_leader_zones;
        let mut zones = desired.placement.shards.preferred_leader_zones.iter();
        let zone = zones.find(|zone| !self.zones.contains(*zone) && !accepted.contains(*zone))?;
        let zones: Vec<&str> = self.zones.iter().map(String::as_str).collect();
        Some(format!(
            "spec.placement.preferredLeaderZones names {zone}, which has no member; choose from \
             [{}]",
            zones.join(", ")
        ))
    }
}

/// Sends the settings if they have changed. Otherwise reports the work that the cluster still has with them.
pub fn plan(
    desired: &DesiredState,
    observed: &ObservedState,
    cluster: &ClusterObservation,
    members: &Members<'_>,
    plan: &mut Plan,
) {
    let capacity = Capacity::of(desired, observed, members);
    let (next, obstacle) = capacity.settings(desired, cluster);
    // Each `None` below says that no single member is concerned. The last one of `operation` says
    // that there is no percentage.
    if let Some((kind, reason)) = obstacle {
        plan.blocker(kind, None, reason);
    }

    let placement = &cluster.placement;
    // Equal settings are sent once, too: the request makes this ImCluster their manager.
    if next != cluster.settings || !placement.is_managed {
        return plan.step(Step::UpdateClusterSettings(Box::new(next)));
    }

    let (factor, replicas) = (next.replication_factor, placement.replicas_min);
    let lacks_replicas = (replicas != factor)
        .then(|| format!("the replicas of a shard change from {replicas} to {factor}"));
    if let Some(work) = placement.required_work.clone().or(lacks_replicas) {
        plan.operation(OperationKind::Placing, None, work.clone(), None);
        plan.blocker(BlockerKind::Placing, None, work);
    }
    if let Some(reason) = &placement.unmet {
        plan.blocker(BlockerKind::PlacementUnmet, None, reason);
    }
}
