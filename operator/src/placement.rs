//! Supports the repair of the *spread*: the members should run in different zones and on different
//! Kubernetes nodes. A *place* is such a zone or Kubernetes node.
//!
//! A *member* is a Pod with its volumes. A volume cannot move, so the planner repairs the spread by
//! adding a member elsewhere and removing one that shares its place.
//!
//! The module counts the places that may run members, and keeps a new member out of the taken ones. It
//! postpones the repair if the scheduler finds no place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use carillon_crds::ImClusterSpec;
use carillon_operator_plan::{Member, Members, MoveReason, ObservedState, Places};
use k8s_openapi::api::core::v1::{
    Affinity, Node, NodeSelectorRequirement, NodeSelectorTerm, Taint, Toleration,
};
use kube::ResourceExt as _;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::build::NEW_PLACE_ANNOTATION;
use crate::observe::is_ready;

/// Time for the scheduler, or for an autoscaler, to find a better place for a member.
const REPAIR_WAIT_MAX: Duration = Duration::from_secs(300);
/// Time until the next attempt if no place was found. Each attempt creates a member in vain.
const REPAIR_AGAIN_AFTER: Duration = Duration::from_secs(6 * 3_600);

/// Counts the Kubernetes nodes and zones that may run members, up to the replication factor. Only
/// the scheduler knows whether they have the capacity. A shard has no more replicas than that
/// factor, so it cannot use further places.
pub fn places(spec: &ImClusterSpec, hosts: &[Arc<Node>]) -> Places {
    let template = &spec.pod_template;
    let affinity = template.affinity.as_ref().map(Affinity::deserialize);
    let terms = affinity.and_then(|affinity| {
        let nodes = affinity.ok()?.node_affinity?;
        let required = nodes.required_during_scheduling_ignored_during_execution?;
        Some(required.node_selector_terms)
    });

    let is_eligible = |host: &&Arc<Node>| {
        let mut selector = template.node_selector.iter();
        let mut taints = host.spec.iter().flat_map(|spec| &spec.taints).flatten();
        let matches_one = |terms: &Vec<_>| terms.iter().any(|term| matches(term, host));
        is_ready(host)
            && selector.all(|(key, value)| host.labels().get(key) == Some(value))
            && taints.all(|taint| is_tolerated(taint, &template.tolerations))
            && terms.as_ref().is_none_or(matches_one)
    };

    let (most, mut count) = (spec.replication_factor as usize, 0);
    let mut zones = BTreeSet::new();
    for host in hosts.iter().filter(is_eligible) {
        count += 1;
        zones.extend(host.labels().get(&spec.topology.zone_key));
        // Each zone has a Kubernetes node, so both counts have reached their maximum.
        if zones.len() == most {
            break;
        }
    }
    Places {
        hosts: count.min(most),
        zones: zones.len(),
    }
}

/// Whether a Pod with these tolerations may be scheduled despite the taint, as Kubernetes decides
/// it.
fn is_tolerated(taint: &Taint, tolerations: &[Toleration]) -> bool {
    let is_any_or = |given: &Option<String>, actual: &str| {
        given
            .as_deref()
            .is_none_or(|text| text.is_empty() || text == actual)
    };
    let tolerates = |toleration: &Toleration| {
        let value = |value: &Option<String>| value.clone().unwrap_or_default();
        is_any_or(&toleration.key, &taint.key)
            && is_any_or(&toleration.effect, &taint.effect)
            && (toleration.operator.as_deref() == Some("Exists")
                || value(&toleration.value) == value(&taint.value))
    };
    taint.effect == "PreferNoSchedule" || tolerations.iter().any(tolerates)
}

/// Whether a term of a node affinity matches. Comparisons of numbers never do.
/// That can only lower the count of places, and so prevents a repair at worst.
fn matches(term: &NodeSelectorTerm, host: &Node) -> bool {
    let holds = |rule: &NodeSelectorRequirement, labels: &BTreeMap<String, String>| {
        let value = labels.get(&rule.key);
        let is_listed = rule
            .values
            .iter()
            .flatten()
            .any(|listed| Some(listed) == value);
        match rule.operator.as_str() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            _ => false,
        }
    };
    let fields = [("metadata.name".to_owned(), host.name_any())].into();
    let mut of_labels = term.match_expressions.iter().flatten();
    of_labels.all(|rule| holds(rule, host.labels()))
        && (term.match_fields.iter().flatten()).all(|rule| holds(rule, &fields))
}

/// Keeps the Pod of a new member out of the places of the others, if it repairs the spread.
/// Otherwise the scheduler could choose the same place again, and members would move without end.
pub fn require_new_place(
    zone_key: &str,
    members: &Members<'_>,
    observed: &ObservedState,
    pod: &mut Value,
) {
    // A member has data once its volume belongs to a node of the cluster. Only such members
    // count as taking a place.
    let others = members.all.iter().filter(|member| member.has_data());
    let (field, rules): (_, Vec<Value>) = match members.repair() {
        Some(MoveReason::SharedZone) => {
            let zones: BTreeSet<_> = others.filter_map(|member| member.zone(observed)).collect();
            // `NotIn` alone would also match a Kubernetes node without a zone.
            let exists = json!({"key": zone_key, "operator": "Exists"});
            let is_new = json!({"key": zone_key, "operator": "NotIn", "values": zones});
            ("matchExpressions", vec![exists, is_new])
        }
        Some(MoveReason::SharedHost) => {
            let hosts: BTreeSet<_> = others.filter_map(|member| member.host()).collect();
            // A rule for a field takes only one value.
            let rule =
                |host| json!({"key": "metadata.name", "operator": "NotIn", "values": [host]});
            (
                "matchFields",
                hosts.iter().map(|host| rule(&host.0)).collect(),
            )
        }
        // A move to another storage class or node pool may keep its place.
        Some(MoveReason::Superseded) | None => return,
    };

    // The planner reads this annotation as `needs_new_place`.
    pod["metadata"]["annotations"][NEW_PLACE_ANNOTATION] = json!("true");

    // One matching term is enough for the scheduler, so each term gets the rules.
    let affinity = &mut pod["spec"]["affinity"]["nodeAffinity"];
    let terms =
        &mut affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    if terms.is_null() {
        *terms = json!([{}]);
    }
    for term in terms.as_array_mut().into_iter().flatten() {
        let given = term[field].as_array().into_iter().flatten();
        term[field] = given.chain(&rules).cloned().collect();
    }
}

/// Postpones the repair of a cluster's spread if its new member finds no place.
/// It is only in memory, so a restarted operator attempts the repair again.
#[derive(Debug, Default)]
pub struct RepairTimer {
    waits_since: Option<Instant>,
    postponed_until: Option<Instant>,
}

impl RepairTimer {
    /// Whether the operator may repair the spread.
    pub fn allows(&self, now: Instant) -> bool {
        self.postponed_until.is_none_or(|until| until <= now)
    }

    /// Records the state of the members. Returns true if that postpones the repair.
    /// `nodes` is the desired number of members. The member that moves away counts as leaving, so
    /// too few staying ones have a place until its replacement is scheduled.
    pub fn observe(&mut self, members: &Members<'_>, nodes: u32, now: Instant) -> bool {
        let is_placed = |member: &&Member<'_>| {
            member.has_data() || member.pod.is_some_and(|pod| pod.host.is_some())
        };
        let lacks_place = members.staying().filter(is_placed).count() < nodes as usize;
        self.record(members.repair().is_some() && lacks_place, now)
    }

    /// Times an uninterrupted wait for a place. Returns true once, when it has lasted too long.
    fn record(&mut self, waits: bool, now: Instant) -> bool {
        self.waits_since = waits.then(|| self.waits_since.unwrap_or(now));
        let is_late = self
            .waits_since
            .take_if(|since| now - *since >= REPAIR_WAIT_MAX);
        if is_late.is_some() {
            self.postponed_until = Some(now + REPAIR_AGAIN_AFTER);
        }
        is_late.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kubernetes_nodes_that_may_run_members_count() {
        let host = |name: &str, zone: &str, ready: &str, taints: Value| {
            let labels = json!({"topology.kubernetes.io/zone": zone, "disk": name});
            let host = json!({
                "metadata": {"name": name, "labels": labels},
                "spec": {"taints": taints},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            Arc::new(serde_json::from_value(host).expect("a Node"))
        };
        let hosts = [
            host("one", "a", "True", json!([])),
            host("two", "a", "True", json!([])),
            host("dead", "b", "False", json!([])),
            host(
                "gpu",
                "c",
                "True",
                json!([{"key": "gpu", "effect": "NoSchedule"}]),
            ),
        ];
        let count = |template: Value| {
            let spec =
                json!({"version": "0.3.0", "storage": {"size": "1Gi"}, "podTemplate": template});
            let places = places(&serde_json::from_value(spec).expect("a spec"), &hosts);
            (places.hosts, places.zones)
        };
        assert_eq!(count(json!({})), (2, 1));
        let tolerations = json!([{"key": "gpu", "operator": "Exists"}]);
        assert_eq!(count(json!({"tolerations": tolerations})), (3, 2));
        assert_eq!(count(json!({"nodeSelector": {"disk": "one"}})), (1, 1));
        let rule = json!({"key": "disk", "operator": "NotIn", "values": ["one"]});
        let required = json!({"nodeSelectorTerms": [{"matchExpressions": [rule]}]});
        let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": required});
        assert_eq!(
            count(json!({"affinity": {"nodeAffinity": affinity}})),
            (1, 1)
        );
    }

    #[test]
    fn repair_is_postponed_when_its_member_finds_no_place() {
        let (mut timer, start) = (RepairTimer::default(), Instant::now());
        let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
        for (minute, waits) in [(0, true), (4, false), (6, true), (10, true)] {
            assert!(!timer.record(waits, at(minute)) && timer.allows(at(minute)));
        }
        assert!(timer.record(true, at(11)));
        assert!(!timer.allows(at(370)) && timer.allows(at(371)));
    }
}
