//! When the faults end, everything converges to the spec. After that, the operator makes no more
//! changes.

use std::collections::BTreeSet;

use carillon_operator_plan::{NodeState, Verdict, plan};

use crate::world::World;

/// Maximum number of ticks until convergence.
const TICKS_MAX: u64 = 2_500;
/// Number of ticks without a step that counts as convergence.
const QUIET_TICKS: u64 = 12;
/// How often a user starts a failed rollout again.
const RETRIES_MAX: u32 = 1;

pub fn check(world: &mut World) {
    let end = world.now_s + TICKS_MAX;
    let (mut quiet, mut retries) = (0, 0);
    while quiet < QUIET_TICKS {
        let planned = plan(&world.desired, &world.observe());
        assert!(
            world.now_s < end,
            "the cluster does not converge; last plan: {planned:#?}\n{}\n{:#?}",
            world.told(),
            world.observe()
        );
        quiet = if planned.is_empty() { quiet + 1 } else { 0 };
        // A fault may have made a good revision fail. A user tries again.
        let candidate = world.desired.revisions.candidate.as_ref();
        if candidate.is_some_and(|one| {
            one.revision == world.desired.revision
                && one.volumes == world.desired.revisions.volumes
                && matches!(one.verdict, Verdict::Failed(_))
        }) && retries < RETRIES_MAX
        {
            retries += 1;
            world.note("a user runs kubectl carillon restart".to_owned());
            world.desired.revision.0.push_str("-again");
        }
        world.tick();
    }
    matches_spec(world);
}

/// Like [`check`] for a spec that has not passed its preflight: enough members run, and all
/// replicas serve.
pub fn check_healed(world: &mut World) {
    let end = world.now_s + TICKS_MAX;
    let is_healed = |world: &World| {
        let ready = world
            .pods
            .values()
            .filter(|pod| pod.ready_since_s.is_some());
        let factor = world.desired.replication_factor as usize;
        let serving = |shard: &BTreeSet<_>| shard.iter().filter(|id| world.serves(**id)).count();
        ready.count() >= world.desired.nodes as usize
            && world
                .cluster
                .shards
                .iter()
                .all(|shard| serving(shard) == factor)
    };
    while !is_healed(world) {
        assert!(
            world.now_s < end,
            "the cluster does not heal\n{}",
            world.told()
        );
        world.tick();
    }
}

fn matches_spec(world: &World) {
    let desired = &world.desired;
    let nodes = desired.nodes as usize;
    assert_eq!(world.canary(), None);
    assert_eq!(world.pods.len(), nodes, "Pods: {:?}", world.pods.keys());
    assert_eq!(
        world.claims.len(),
        nodes,
        "claims: {:?}",
        world.claims.keys()
    );
    assert_eq!(world.cluster.nodes.len(), nodes, "nodes of the cluster");
    for (name, pod) in &world.pods {
        assert_eq!(pod.revision, desired.revision, "{name}");
        assert!(pod.ready_since_s.is_some(), "{name} is not ready");
    }
    for (name, claim) in &world.claims {
        assert!(claim.capacity_bytes >= Some(desired.volume.bytes), "{name}");
        assert!(!claim.released && !claim.terminating, "{name}");
        assert_eq!(claim.pool, world.pool, "{name}");
        let warm = world.warm.get(name);
        assert_eq!(warm.is_some(), desired.warm.is_some(), "{name}");
        let is_used = warm.is_none_or(|warm| {
            !warm.terminating
                && warm.capacity_bytes.is_some()
                && claim.warm_data.as_ref() == Some(&warm.uid)
        });
        assert!(is_used, "the second volume of {name}");
    }
    assert!(
        world
            .warm
            .keys()
            .all(|name| world.claims.contains_key(name)),
        "second volumes without a member remain: {:?}",
        world.warm.keys()
    );
    let hosts = world.hosts_seen();
    let zones = world
        .pods
        .values()
        .filter_map(|pod| hosts.get(pod.host.as_ref()?));
    let zones: BTreeSet<_> = zones.map(|host| &host.zone).collect();
    let factor = desired.replication_factor as usize;
    assert!(
        zones.len() >= desired.places.zones.min(factor),
        "zones: {zones:?}"
    );
    for (id, node) in &world.cluster.nodes {
        assert_eq!(node.state, NodeState::Active, "node {}", id.0);
    }
    for shard in &world.cluster.shards {
        let serving = shard.iter().filter(|id| world.serves(**id)).count();
        assert_eq!((serving, shard.len()), (factor, factor));
    }
    let shards = world.cluster.shards.len() as u32;
    let shards_min = desired.placement.shards.shards_min;
    match desired.placement.shards_per_node {
        Some(each) => assert!(shards >= shards_min.unwrap_or(0).max(each * desired.nodes)),
        None => assert_eq!(shards, shards_min.unwrap_or(shards)),
    }
    let rules = &world.cluster.settings.rules;
    assert!(rules.keys().eq(desired.placement.rules.keys()), "{rules:?}");
    for (rule, spec) in rules.values().zip(desired.placement.rules.values()) {
        let members = rule.places.iter().map(|id| &world.cluster.nodes[id].member);
        let members: BTreeSet<String> = members.map(ToString::to_string).collect();
        let exist = |name: &String| world.pods.keys().any(|member| member.as_str() == name);
        assert_eq!(members.len(), spec.places.len(), "{rule:?}");
        assert!(
            members == spec.places || !spec.places.iter().all(exist),
            "{rule:?}"
        );
    }
}
