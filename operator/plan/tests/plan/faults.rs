//! Random faults and changes by users. Data is lost only where the cluster can tolerate it: one
//! volume at a time, while everything else is healthy.

use carillon_operator_plan::{
    HostName, MemberName, NodeState, Preflight, Revision, Rule, Subject, evictable,
};

use crate::invariants;
use crate::kubernetes::{Host, MISSPELT_CLASS};
use crate::world::{WARM, World};

/// Minimum number of Kubernetes nodes.
const HOSTS_MIN: usize = 5;
/// Probability of an edit of the spec in a tick, in percent.
const EDIT_PERCENT: u32 = 2;

pub fn happen(world: &mut World) {
    if world.rng.chance(EDIT_PERCENT) {
        edit(world);
    } else {
        fail(world);
    }
}

/// Like [`happen`], but the spec stays as it is, except for its node pool.
pub fn fail(world: &mut World) {
    let fragile = is_fragile(world);
    match world.rng.below(400) {
        8..=14 | 25..=32 | 35..=36 if fragile => {}
        8..=11 => delete_pod(world),
        12..=14 => host_dies(world),
        15..=24 => host_comes_back(world),
        25 => volume_is_deleted(world),
        26 => host_is_removed(world),
        27..=28 => pod_ends(world),
        29..=31 => container_is_started_again(world),
        32 => drained_by_hand(world),
        33 => change_pool(world),
        34 => world.cluster.memory_full_before_s = world.now_s,
        37..=40 => cut(world),
        35..=36 if whole(world) => {
            if let Some(name) = some_pod(world) {
                empty_volume(world, &name);
            }
        }
        41 if !fragile => evict(world),
        _ => {}
    }
}

/// A fault that loses no data, so that it may happen during any repair.
pub fn interrupt(world: &mut World) {
    match world.rng.below(100) {
        0..=3 if is_fragile(world) => {}
        0 => delete_pod(world),
        1 => host_dies(world),
        2 => pod_ends(world),
        3 => container_is_started_again(world),
        _ => {}
    }
}

/// Cuts the network on one side, for up to a minute: a member from all or some of its peers, or the
/// operator from some or all members. It loses no data, so it may happen at any time.
pub fn cut(world: &mut World) {
    let ids: Vec<_> = world.cluster.nodes.keys().copied().collect();
    // The member that the operator asks first is the one that can mislead it.
    let first = world.asked_first().filter(|_| world.rng.chance(60));
    let Some(id) = first.or_else(|| world.rng.pick(&ids)) else {
        return;
    };
    let until_s = world.now_s + 2 + world.rng.below(60);
    let mut some = ids.clone();
    some.retain(|other| *other != id && world.rng.chance(50));
    match world.rng.below(5) {
        0 | 1 if is_fragile(world) => {}
        0 | 1 => world.isolate(id, until_s),
        2 => (some.into_iter()).for_each(|other| world.break_link(id, other, until_s)),
        3 => (some.into_iter().chain([id])).for_each(|id| world.hide(id, until_s)),
        _ => ids.into_iter().for_each(|id| world.hide(id, until_s)),
    }
}

/// While a volume is being deleted by hand, the cluster does not tolerate a second loss.
fn is_fragile(world: &World) -> bool {
    world.claims.values().any(|claim| claim.terminating)
        || world.warm.values().any(|claim| claim.terminating)
}

/// Deletes the files on a member's volumes, and kills its container. The claims stay.
pub fn empty_volume(world: &mut World, name: &MemberName) {
    world.note(format!("the volume of {name} is emptied"));
    if let (Some(claim), Some(pod)) = (world.claims.get_mut(name), world.pods.get_mut(name)) {
        (claim.data, claim.warm_data) = (None, None);
        (pod.running, pod.ready_since_s) = (false, None);
        pod.restarts += 1;
        pod.starts_at_s = world.now_s + 2;
    }
}

/// Ends the faults: everything works, and the spec is valid.
pub fn end(world: &mut World) {
    start_hosts(world);
    let number = world.rng.below(1_000);
    apply(world, format!("good-end-{number}"));
    world.desired.revisions.volumes.clear();
    world.desired.paused = false;
    world.desired.update_strategy.paused = false;
    world.desired.replacement.at_once = 1;
    let placement = &mut world.desired.placement;
    let is_known = |name: &String| placement.rule_members.contains_key(name);
    placement
        .rules
        .retain(|_, rule| rule.places.iter().all(is_known));
    world.note("no further faults".to_owned());
}

pub fn start_hosts(world: &mut World) {
    for host in world.hosts.values_mut() {
        host.up = true;
        host.down_since_s = world.now_s;
    }
}

/// Changes the Pods' spec to one that passes its preflight.
fn apply(world: &mut World, revision: String) {
    world.desired.revision = Revision(revision);
    world.desired.preflight = Preflight::Passed;
}

/// Changes the Pods' spec to one whose preflight fails or never ends.
pub fn apply_invalid_spec(world: &mut World) {
    world.desired.revision = Revision(format!("bad-store-{}", world.now_s));
    world.desired.preflight = if world.rng.chance(70) {
        Preflight::Failed("the bucket does not exist".to_owned())
    } else {
        Preflight::Running
    };
}

fn edit(world: &mut World) {
    let number = world.rng.below(1_000);
    let factor = world.desired.replication_factor;
    match world.rng.below(14) {
        0 | 1 => world.desired.nodes = factor + world.rng.below(4) as u32,
        2 | 3 => apply(world, format!("good-{number}")),
        4 => {
            let kind = ["bad", "huge", "faulty"][number as usize % 3];
            apply(world, format!("{kind}-{number}"));
        }
        5 => {
            let some = MemberName::new("chat", world.rng.below(6) as u32);
            world.desired.candidates = [some].into();
        }
        6 => world.desired.update_strategy.paused = world.rng.chance(40),
        7 if world.desired.warm.is_none() && world.rng.chance(30) => {
            world.desired.warm = Some(WARM);
            if world.rng.chance(40) {
                world.desired.revisions.volumes = MISSPELT_CLASS.to_owned();
            }
            apply(world, format!("good-warm-{number}"));
        }
        7 => world.desired.volume.bytes += 1 << 30,
        8 => apply_invalid_spec(world),
        9 | 10 => change_replication_factor(world),
        11 => {
            let placement = &mut world.desired.placement;
            placement.shards.shards_min = Some(4 + world.rng.below(8) as u32);
            placement.shards_per_node = number.is_multiple_of(2).then_some(2);
        }
        12 => {
            // The member may not exist.
            let rule = Rule {
                subject: Subject::User("ann".to_owned()),
                places: [format!("chat-{}", world.rng.below(5))].into(),
                isolate: false,
                exclusive: false,
            };
            world.desired.placement.rules.insert("ann".to_owned(), rule);
        }
        13 if world.rng.chance(30) => delete_secret(world),
        _ => {
            world.desired.paused = world.rng.chance(20);
            world.desired.replacement.at_once = world.rng.below(3) as u32;
        }
    }
    let spec = format!(
        "edit: {} nodes, {} replicas, {}, candidates {:?}, updates paused {}, paused {}, {:?}",
        world.desired.nodes,
        world.desired.replication_factor,
        world.desired.revision.0,
        world.desired.candidates,
        world.desired.update_strategy.paused,
        world.desired.paused,
        world.desired.placement
    );
    world.note(spec);
}

/// Changes the replicas and the nodes in one edit. The API server allows that once the cluster
/// exists. No user asks for fewer replicas while some may be lost.
fn change_replication_factor(world: &mut World) {
    let factor = 1 + 2 * world.rng.below(3) as u32;
    let is_intact = world.cluster.nodes.keys().all(|id| world.up(*id)) && has_no_fault(world);
    if world.status_id.is_some() && (is_intact || factor > world.desired.replication_factor) {
        world.desired.replication_factor = factor;
        world.desired.nodes = factor + world.rng.below(2) as u32;
    }
}

/// Changes the node pool, or sets the old one again.
fn change_pool(world: &mut World) {
    world.pool = world.rng.below(3);
    world.note(format!("edit: node pool {}", world.pool));
}

fn some_pod(world: &mut World) -> Option<MemberName> {
    let names: Vec<MemberName> = world.pods.keys().cloned().collect();
    let index = world.rng.below(names.len() as u64) as usize;
    names.get(index).cloned()
}

/// Evicts a Pod if the disruption budget allows that. The budget must keep the other replicas available.
pub fn evict(world: &mut World) {
    let Some(name) = some_pod(world) else { return };
    let is_allowed = match evictable(&world.desired, &world.observe()) {
        Some(group) => group.contains(&name),
        None => whole(world),
    };
    if is_allowed && world.cluster.factor() > 1 {
        invariants::quorum::check(world, &name);
        delete_pod_of(world, name);
    }
}

/// Deletes a Secret that the Pods of some member's revision need. Later revisions do not need it.
pub fn delete_secret(world: &mut World) {
    let Some(name) = some_pod(world) else { return };
    let revision = world.pods[&name].revision.clone();
    world.note(format!("a user deletes the Secret of {revision:?}"));
    if revision == world.desired.revision {
        world.desired.preflight = Preflight::Failed("the Secret does not exist".to_owned());
    }
    world.lacks_secret.insert(revision);
}

pub fn delete_pod(world: &mut World) {
    if let Some(name) = some_pod(world) {
        delete_pod_of(world, name);
    }
}

pub fn delete_pod_of(world: &mut World, name: MemberName) {
    world.note(format!("a user deletes the Pod {name}"));
    let gone_at_s = world.now_s + 1;
    if let Some(pod) = world.pods.get_mut(&name) {
        pod.gone_at_s.get_or_insert(gone_at_s);
        pod.running = false;
        pod.ready_since_s = None;
    }
}

fn some_host(world: &mut World, up: bool) -> Option<HostName> {
    let hosts = world.hosts.iter().filter(|(_, host)| host.up == up);
    let names: Vec<HostName> = hosts.map(|(name, _)| name.clone()).collect();
    let index = world.rng.below(names.len() as u64) as usize;
    names.get(index).cloned()
}

fn host_dies(world: &mut World) {
    let Some(name) = some_host(world, true) else {
        return;
    };
    world.note(format!("{} crashes", name.0));
    let now_s = world.now_s;
    if let Some(host) = world.hosts.get_mut(&name) {
        host.up = false;
        host.down_since_s = now_s;
    }
}

pub fn host_comes_back(world: &mut World) {
    let Some(name) = some_host(world, false) else {
        return;
    };
    world.note(format!("{} restarts", name.0));
    if let Some(host) = world.hosts.get_mut(&name) {
        host.up = true;
    }
}

/// Whether every shard has all its replicas, they are available, and no member is being removed.
pub fn whole(world: &World) -> bool {
    let factor = world.desired.replication_factor as usize;
    factor > 1
        && world.cluster.factor() == factor
        // A node without replicas counts, too: the cluster marks none as lost while half are down.
        && world.cluster.nodes.keys().all(|id| world.up(*id))
        && world
            .cluster
            .nodes
            .values()
            .all(|node| matches!(node.state, NodeState::Active | NodeState::Cordoned))
        && world
            .cluster
            .shards
            .iter()
            .all(|shard| shard.len() == factor && shard.iter().all(|id| world.serves(*id)))
        && has_no_fault(world)
}

/// Whether all Kubernetes nodes run, and no volume is being deleted.
fn has_no_fault(world: &World) -> bool {
    world.hosts.values().all(|host| host.up)
        && world.claims.values().all(|claim| !claim.terminating)
        && world.warm.values().all(|claim| !claim.terminating)
}

pub fn volume_is_deleted(world: &mut World) {
    if !whole(world) {
        return;
    }
    let Some(name) = some_pod(world) else { return };
    world.note(format!("a user deletes the volume of {name}"));
    let with_pod = world.rng.chance(50);
    let second = world.rng.chance(50);
    match (world.warm.get_mut(&name), world.claims.get_mut(&name)) {
        (Some(warm), _) if second => warm.terminating = true,
        (_, Some(claim)) => claim.terminating = true,
        _ => {}
    }
    let gone_at_s = world.now_s + 1;
    if let Some(pod) = world.pods.get_mut(&name).filter(|_| with_pod) {
        pod.gone_at_s.get_or_insert(gone_at_s);
        pod.running = false;
    }
}

/// Removes a Kubernetes node with its volumes, and adds another one.
fn host_is_removed(world: &mut World) {
    if !whole(world) || world.hosts.len() <= HOSTS_MIN {
        return;
    }
    let Some(name) = some_host(world, true) else {
        return;
    };
    let volumes = world.claims.values();
    let hit = volumes
        .filter(|claim| claim.pinned.as_ref() == Some(&name))
        .count();
    if hit > 1 {
        return;
    }
    world.note(format!("{} is removed", name.0));
    world.hosts.remove(&name);
    let new = HostName(format!("new-{}", world.now_s));
    let host = Host {
        up: true,
        down_since_s: 0,
    };
    world.hosts.insert(new, host);
}

pub fn pod_ends(world: &mut World) {
    let Some(name) = some_pod(world) else { return };
    world.note(format!("{name} is evicted by its kubelet"));
    if let Some(pod) = world.pods.get_mut(&name) {
        pod.ended = true;
    }
}

pub fn container_is_started_again(world: &mut World) {
    let Some(name) = some_pod(world) else { return };
    world.note(format!("the container of {name} exits"));
    let starts_at_s = world.now_s + 2;
    if let Some(pod) = world.pods.get_mut(&name) {
        pod.running = false;
        pod.restarts += 1;
        pod.starts_at_s = starts_at_s;
        pod.ready_since_s = None;
    }
}

fn drained_by_hand(world: &mut World) {
    let ids: Vec<_> = world.cluster.nodes.keys().copied().collect();
    let removal = world.rng.chance(50);
    let state = if removal {
        NodeState::Decommissioning
    } else {
        NodeState::Draining
    };
    if let Some(id) = world.rng.pick(&ids) {
        world.note(format!("a user sets node {} to {state:?}", id.0));
        world.set_node_state(id, state, false);
    }
}
