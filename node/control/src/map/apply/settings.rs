//! The command that changes the cluster settings, the placement rules and their manager, all at
//! once or not at all.
//!
//! A placement rule names a **slot**, the hash of a user's or conversation's id. It puts the shard
//! of that slot on chosen nodes, or **isolates** the slot in a shard of its own. The nodes of an
//! **exclusive** rule should hold no other shards.
//!
//! A **manager**, such as the Kubernetes operator, declares some settings and rules. Other callers cannot
//! change these without `forced`.

use carillon_types::ids::TimestampMs;

use super::registry::check_text;
use crate::map::SHARDS_MAX;
use crate::map::command::UpdateClusterSettings;
use crate::map::error::MetaCommandError;
use crate::map::events::ClusterEventKind;
use crate::map::registry::{NODE_TEXT_BYTES_MAX, NodeState};
use crate::map::reply::MetaStateUpdated;
use crate::map::rules::{
    PlacementRule, PlacementRules, RULE_NAME_BYTES_MAX, RULE_NODES_MAX, RULES_MAX,
};
use crate::map::settings::{
    ClusterSettings, ClusterSettingsChange, Manager, PREFERRED_LEADER_ZONES_MAX,
};
use crate::map::splits::SplitError;
use crate::map::state::MetaState;
use crate::placement::Zone;

pub(super) fn update(
    state: &mut MetaState,
    UpdateClusterSettings { change, at }: UpdateClusterSettings,
) -> Result<MetaStateUpdated, MetaCommandError> {
    check_request(&change)?;
    // The checks run on a copy, so a rejected command changes nothing.
    let (settings, rules, manager) = after_change(state, &change);

    if !change.forced {
        check_manager(state, &change, &settings, &rules)?;
    }
    settings.validate()?;
    check_zones(&settings.preferred_leader_zones)?;
    check_replication_factor(state, settings.replication_factor)?;
    check_rules(state, &rules)?;
    // Each isolated slot needs further shards besides the minimum.
    check_shard_ids(state, settings.shards_min as usize + rules.added_shards())?;

    if (&settings, &rules, &manager) == (&state.settings, &state.rules, &state.manager) {
        return Ok(state.updated(false));
    }
    if settings.shards_min < state.settings.shards_min {
        // This is the time of the last split for size or load, after which merges pause for a
        // while. An operator has asked for fewer shards, so the pause ends.
        state.overfull_split_at = TimestampMs(0);
    }
    (state.settings, state.rules, state.manager) = (settings, rules, manager);
    // A new factor changes which shards count as growing, and which as having lost a replica.
    state.update_replicas_reached();
    state.record(at, ClusterEventKind::ClusterSettingsChanged);
    state.next_epoch();
    Ok(state.updated(true))
}

/// The settings, the rules and the manager after the change.
fn after_change(
    state: &MetaState,
    change: &ClusterSettingsChange,
) -> (ClusterSettings, PlacementRules, Option<Manager>) {
    let (mut settings, mut rules) = (state.settings.clone(), state.rules.clone());
    let mut manager = state.manager.clone();
    if let Some(name) = &change.manager {
        // A manager declares all its settings and rules each time, so undo its previous ones first.
        if let Some(old) = &manager {
            old.settings.iter().for_each(|old| settings.reset(*old));
            old.rules.iter().for_each(|old| rules.remove(old));
        }
        let mut names: Vec<String> = change.rules.iter().map(|rule| rule.name.clone()).collect();
        names.sort();
        manager = Some(Manager {
            name: name.clone(),
            settings: change.given(),
            rules: names,
        });
    }

    for name in &change.removed_rules {
        rules.remove(name);
    }
    for rule in &change.rules {
        rules.insert(rule.clone());
    }
    let manager = manager.filter(|_| !change.removes_manager);
    (change.applied_to(&settings), rules, manager)
}

fn invalid_setting(why: String) -> MetaCommandError {
    MetaCommandError::InvalidSetting { why }
}

fn invalid_rule(rule: &PlacementRule, why: String) -> MetaCommandError {
    let name = rule.name.clone();
    MetaCommandError::InvalidRule { name, why }
}

fn too_many_rules() -> MetaCommandError {
    invalid_setting(format!(
        "a cluster has at most {RULES_MAX} placement rules; remove some"
    ))
}

/// Checks the parts of a change that do not depend on the cluster.
fn check_request(change: &ClusterSettingsChange) -> Result<(), MetaCommandError> {
    if let Some(manager) = &change.manager {
        check_text(manager, NODE_TEXT_BYTES_MAX)?;
    }
    if change.rules.len().max(change.removed_rules.len()) > RULES_MAX {
        return Err(too_many_rules());
    }
    for (at, rule) in change.rules.iter().enumerate() {
        check_text(&rule.name, RULE_NAME_BYTES_MAX)?;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let is_twice = |other: &PlacementRule| other.name == rule.name;
        let why = if rule.name.is_empty() || !rule.name.bytes().all(is_allowed) {
            "its name is invalid; use A-Z a-z 0-9 . _ -".to_owned()
        } else if change.rules[..at].iter().any(is_twice) {
            "it is listed twice; use a different name for each rule".to_owned()
        } else if rule.nodes.len() > RULE_NODES_MAX {
            format!("it has too many nodes; name at most {RULE_NODES_MAX}")
        } else if rule.nodes.is_empty() && rule.exclusive {
            "it is exclusive but has no nodes; name some".to_owned()
        } else if rule.nodes.is_empty() && !rule.isolate {
            "it has no effect; name nodes, or isolate its slot".to_owned()
        } else {
            continue;
        };
        return Err(invalid_rule(rule, why));
    }
    Ok(())
}

/// Rejects a change of anything that another caller manages.
fn check_manager(
    state: &MetaState,
    change: &ClusterSettingsChange,
    settings: &ClusterSettings,
    rules: &PlacementRules,
) -> Result<(), MetaCommandError> {
    // Without a manager, or for the manager itself, everything is allowed.
    let manager = state.manager.as_ref();
    let Some(manager) = manager.filter(|known| change.manager.as_ref() != Some(&known.name)) else {
        return Ok(());
    };
    // Another caller may neither replace nor remove the manager.
    if change.manager.is_some() || change.removes_manager {
        return Err(manager.rejection("the cluster settings".to_owned()));
    }
    for setting in settings.differences(&state.settings) {
        state.check_unmanaged(setting)?;
    }
    let mut managed = manager.rules.iter();
    match managed.find(|name| rules.get(name) != state.rules.get(name)) {
        Some(name) => Err(manager.rejection(format!("rule {name}"))),
        None => Ok(()),
    }
}

fn check_zones(zones: &[Zone]) -> Result<(), MetaCommandError> {
    if zones.len() > PREFERRED_LEADER_ZONES_MAX {
        return Err(invalid_setting(format!(
            "preferred_leader_zones has {} zones; list at most {PREFERRED_LEADER_ZONES_MAX}",
            zones.len()
        )));
    }
    for (at, zone) in zones.iter().enumerate() {
        check_text(&zone.0, NODE_TEXT_BYTES_MAX)?;
        if zone.0.is_empty() || zones[..at].contains(zone) {
            let why = "preferred_leader_zones has an empty or repeated zone; list each zone once";
            return Err(invalid_setting(why.to_owned()));
        }
    }
    Ok(())
}

/// Rejects a higher factor for which the cluster has too few nodes. A draining node counts, because
/// it returns after its restart.
fn check_replication_factor(
    state: &MetaState,
    replication_factor: u32,
) -> Result<(), MetaCommandError> {
    let is_usable = |now: &&NodeState| matches!(now, NodeState::Active | NodeState::Draining);
    let usable = state.node_states.values().filter(is_usable).count() as u32;
    // The current factor always passes, so that other settings can change during an outage.
    if replication_factor > state.settings.replication_factor.max(usable) {
        return Err(MetaCommandError::ReplicationFactorTooHigh {
            replication_factor,
            usable,
        });
    }
    Ok(())
}

/// Checks the new and the changed rules. An old rule may name a node that has left since.
fn check_rules(state: &MetaState, rules: &PlacementRules) -> Result<(), MetaCommandError> {
    if rules.iter().count() > RULES_MAX {
        return Err(too_many_rules());
    }
    let is_new = |rule: &&PlacementRule| state.rules.get(&rule.name) != Some(*rule);
    for rule in rules.iter().filter(is_new) {
        let bad_node = rule
            .nodes
            .iter()
            .find_map(|node| match state.node_state(*node) {
                None => Some(format!("node {node} is not in the cluster; name another")),
                Some(now) if now.is_leaving() => {
                    Some(format!("node {node} is {now}; name another"))
                }
                Some(_) => None,
            });
        let conflict = || rules.iter().find_map(|other| conflict(rule, other));
        if let Some(why) = bad_node.or_else(conflict) {
            return Err(invalid_rule(rule, why));
        }
    }
    Ok(())
}

/// Why no placement meets both rules; none if one does. Exclusive rules may share their nodes.
fn conflict(rule: &PlacementRule, other: &PlacementRule) -> Option<String> {
    // This also covers a rule that is compared with itself. An empty list allows any nodes.
    if rule.slot() == other.slot() {
        let differ = !rule.nodes.is_empty() && !other.nodes.is_empty() && rule.nodes != other.nodes;
        return differ.then(|| {
            format!(
                "rule {} puts {}, which has the same slot {}, on other nodes; name the same nodes",
                other.name,
                other.subject,
                other.slot()
            )
        });
    }
    let shared = rule.nodes.iter().find(|node| other.nodes.contains(node))?;
    (rule.exclusive != other.exclusive).then(|| {
        format!(
            "rule {} names node {shared}, too, and only one of them is exclusive; name another node",
            other.name
        )
    })
}

/// Rejects a higher number of shards for which too few shard ids are left.
fn check_shard_ids(state: &MetaState, shards_target: usize) -> Result<(), MetaCommandError> {
    // Each split uses up an id. The current target always passes, even if it is out of reach.
    let possible = state.map.shards.len() + state.splits.len() + state.shard_ids_left();
    if shards_target > state.shards_target().max(possible) {
        return Err(SplitError::TooManyShards { max: SHARDS_MAX }.into());
    }
    Ok(())
}
