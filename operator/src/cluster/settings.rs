//! Converts the cluster settings and the remaining work from and to the admin API. Pure.
//!
//! A cluster has at most one *manager*, and records which settings and rules that one has set.
//! Administrators keep the others. The planner compares the result of [`parse`] with the spec, and
//! sends a [`request`] if they differ. So `parse` must return exactly what was sent, or the
//! operator would send it without end.

use carillon_crds::cluster::RemainingWork;
use carillon_crds::limits::SHARDS_MAX;
use carillon_crds::quantity;
use carillon_operator_plan::{
    ClusterSettings, NodeId, PlacementState, Rule, ShardSettings, Subject,
};
use carillon_proto::KUBERNETES_MANAGER_PREFIX;
use carillon_proto::admin as proto;
use proto::placement_rule::Subject as ProtoSubject;

use super::MemberAddresses;

/// The name under which an ImCluster manages settings. The cluster shows it in its errors.
fn manager_name(addresses: &MemberAddresses<'_>) -> String {
    let (namespace, name) = (&addresses.namespace, &addresses.cluster);
    format!("{KUBERNETES_MANAGER_PREFIX}{namespace}/{name}")
}

fn own_manager<'a>(
    addresses: &MemberAddresses<'_>,
    settings: &'a proto::ClusterSettings,
) -> Option<&'a proto::Manager> {
    let manager = settings.manager.as_ref();
    manager.filter(|manager| manager.name == manager_name(addresses))
}

/// The request that gives a cluster with the `current` settings the `next` ones.
/// It names all that the operator manages. The cluster removes a managed rule that it omits, and
/// resets such a setting to its default, except `shards_min`.
pub fn request(
    addresses: &MemberAddresses<'_>,
    current: &proto::ClusterSettings,
    next: &ClusterSettings,
) -> proto::UpdateClusterSettingsRequest {
    let rules = next.rules.iter().map(|(name, rule)| proto::PlacementRule {
        name: name.clone(),
        subject: Some(match &rule.subject {
            Subject::Conversation(id) => ProtoSubject::ConversationId(id.clone()),
            Subject::User(id) => ProtoSubject::UserId(id.clone()),
        }),
        node_ids: rule.places.iter().map(|node| node.0).collect(),
        isolate: rule.isolate,
        exclusive: rule.exclusive,
        ..Default::default()
    });
    let (shards, zones) = (&next.shards, next.shards.preferred_leader_zones.clone());
    proto::UpdateClusterSettingsRequest {
        lost_after_s: Some(next.lost_after_s),
        lost_nodes_max: Some(next.lost_nodes_max),
        finalize_upgrade_after_s: Some(next.finalize_upgrade_after_s),
        replication_factor: Some(next.replication_factor),
        shards_min: shards.shards_min,
        shards_max: shards.shards_max,
        split_size_gib: shards.split_size_gib,
        split_load_commands_per_s: shards.split_load_commands_per_s,
        preferred_leader_zones: (!zones.is_empty()).then_some(proto::Zones { zones }),
        rebalance: shards.rebalance,
        snapshot_kib_per_s_max: shards.snapshot_kib_per_s_max,
        concurrent_moves_max: shards.concurrent_moves_max,
        concurrent_moves_per_node_max: shards.concurrent_moves_per_node_max,
        rules: rules.collect(),
        manager: manager_name(addresses),
        // Only to replace another manager: it also skips the cluster's check of the disk space.
        force: current.manager.is_some() && own_manager(addresses, current).is_none(),
        ..Default::default()
    }
}

/// The settings and the rules that the ImCluster manages. The reverse of [`request`].
pub fn parse(addresses: &MemberAddresses<'_>, all: &proto::ClusterSettings) -> ClusterSettings {
    let manager = own_manager(addresses, all).cloned().unwrap_or_default();
    let manages = |name: &str| manager.settings.iter().any(|managed| managed == name);
    macro_rules! managed {
        ($field:ident) => {
            manages(stringify!($field)).then_some(&all.$field).cloned()
        };
    }
    let rules = all.rules.iter();
    let rules = rules.filter(|rule| manager.rules.contains(&rule.name));
    let rules = rules.filter_map(|rule| {
        let parsed = Rule {
            subject: match rule.subject.clone()? {
                ProtoSubject::ConversationId(id) => Subject::Conversation(id),
                ProtoSubject::UserId(id) => Subject::User(id),
            },
            places: rule.node_ids.iter().copied().map(NodeId).collect(),
            isolate: rule.isolate,
            exclusive: rule.exclusive,
        };
        Some((rule.name.clone(), parsed))
    });
    ClusterSettings {
        // `request` always sends these four. The others are optional in the spec.
        lost_after_s: all.lost_after_s,
        lost_nodes_max: all.lost_nodes_max,
        finalize_upgrade_after_s: all.finalize_upgrade_after_s,
        replication_factor: all.replication_factor,
        shards: ShardSettings {
            shards_min: managed!(shards_min),
            shards_max: managed!(shards_max),
            split_size_gib: managed!(split_size_gib),
            split_load_commands_per_s: managed!(split_load_commands_per_s),
            preferred_leader_zones: managed!(preferred_leader_zones).unwrap_or_default(),
            rebalance: managed!(rebalance),
            snapshot_kib_per_s_max: managed!(snapshot_kib_per_s_max),
            concurrent_moves_max: managed!(concurrent_moves_max),
            concurrent_moves_per_node_max: managed!(concurrent_moves_per_node_max),
        },
        rules: rules.collect(),
    }
}

/// How far the shards are from the settings.
pub fn placement(
    addresses: &MemberAddresses<'_>,
    all: &proto::ClusterSettings,
    cluster: &proto::GetClusterResponse,
    shards: &[proto::ShardStatus],
) -> PlacementState {
    let managed = parse(addresses, all);
    let last_id = shards.iter().map(|shard| shard.shard_id).max();
    // Shard 0 is the meta group, which the replication factor does not govern.
    let shards = shards.iter().filter(|shard| shard.shard_id != 0);
    let replicas: Vec<u32> = shards
        .map(|shard| shard.placed_replicas.len() as u32)
        .collect();
    let mut unmet = cluster.placement.iter().flat_map(|work| &work.unmet);
    // A goal without a rule is a setting. An administrator's rule must not block the ImCluster.
    let unmet = unmet.find(|goal| goal.rule.is_empty() || managed.rules.contains_key(&goal.rule));
    // Each split takes a new ID, and a rule that isolates a slot needs up to two.
    let ids_left = SHARDS_MAX.saturating_sub(last_id.unwrap_or_default());
    let for_rules = 2 * all.rules.iter().filter(|rule| rule.isolate).count() as u32;
    PlacementState {
        shards_min: all.shards_min,
        shards_max: all.shards_max,
        shards_possible: (replicas.len() as u32 + ids_left).saturating_sub(for_rules),
        is_managed: own_manager(addresses, all).is_some(),
        replicas_min: replicas.iter().copied().min().unwrap_or_default(),
        required_work: required_work(&managed, all.rebalance, cluster, &replicas),
        unmet: unmet.map(|goal| match goal.rule.as_str() {
            "" => goal.reason.clone(),
            rule => format!("rule {rule}: {}", goal.reason),
        }),
    }
}

/// Describes the work that remains until the shards meet the settings. `replicas` has the number
/// of replicas of each shard.
fn required_work(
    managed: &ClusterSettings,
    rebalances: bool,
    cluster: &proto::GetClusterResponse,
    replicas: &[u32],
) -> Option<String> {
    let (factor, total) = (managed.replication_factor, replicas.len());
    let done = replicas.iter().filter(|count| **count == factor).count();
    if done < total {
        return Some(format!(
            "{done} of {total} shards have the replication factor {factor}"
        ));
    }

    // With rules or leader zones, all moves count: the cluster does not say which ones only improve
    // the balance.
    let has_preferences =
        !managed.rules.is_empty() || !managed.shards.preferred_leader_zones.is_empty();
    let shards_min = managed.shards.shards_min;
    // With the requested number of shards and no preference, all remaining work is optional.
    if !has_preferences && shards_min.is_none_or(|min| min as usize == total) {
        return None;
    }

    // The epoch is the version of the cluster map. Work that was planned for an older map may not
    // include the new settings.
    let work = cluster.placement.as_ref();
    let Some(work) = work.filter(|work| work.map_epoch >= cluster.map_epoch) else {
        return Some("the cluster plans its next steps".to_owned());
    };

    let (splits, merges) = (work.splits, work.merges);
    let (moves, leaders) = (work.moves, work.leader_changes);
    if splits + merges > 0 {
        let waits = if merges > 0 && !rebalances {
            "; a merge that moves replicas waits while rebalancing is paused"
        } else {
            ""
        };
        Some(format!("{splits} splits and {merges} merges remain{waits}"))
    } else {
        // No work is listed, but the cluster has neither reached its goals nor found one
        // impossible.
        let is_waiting = !work.converged && work.unmet.is_empty();
        (has_preferences && (moves + leaders > 0 || is_waiting))
            .then(|| format!("{moves} moves and {leaders} changes of leaders remain"))
    }
}

/// The remaining work for the status, if there is any.
pub fn remaining_work(work: &proto::PlacementSummary) -> Option<RemainingWork> {
    let remaining = RemainingWork {
        splits: work.splits,
        merges: work.merges,
        moves: work.moves,
        leader_changes: work.leader_changes,
        size: quantity::rounded(work.bytes),
        minutes: u32::try_from(work.duration_s.div_ceil(60)).unwrap_or(u32::MAX),
    };
    (work.splits + work.merges + work.moves + work.leader_changes > 0).then_some(remaining)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESSES: MemberAddresses<'static> = MemberAddresses {
        cluster: "chat",
        namespace: "prod",
    };

    fn managed_by(name: &str) -> proto::ClusterSettings {
        proto::ClusterSettings {
            replication_factor: 3,
            shards_min: 2,
            shards_max: 9,
            manager: Some(proto::Manager {
                name: name.to_owned(),
                settings: vec!["shards_min".to_owned()],
                rules: Vec::new(),
            }),
            ..Default::default()
        }
    }

    #[test]
    fn only_own_settings_are_read_and_only_another_manager_is_forced() {
        for (name, is_own) in [
            ("ImCluster prod/chat", true),
            ("ImCluster test/chat", false),
        ] {
            let current = managed_by(name);
            let sent = request(&ADDRESSES, &current, &parse(&ADDRESSES, &current));
            assert_eq!(
                (sent.shards_min, sent.shards_max),
                (is_own.then_some(2), None)
            );
            assert_eq!(sent.force, !is_own);
        }
    }

    #[test]
    fn work_is_required_until_a_current_plan_says_otherwise() {
        let managed = parse(&ADDRESSES, &managed_by("ImCluster prod/chat"));
        let is_required = |replicas: &[u32], map_epoch, merges| {
            let cluster = proto::GetClusterResponse {
                map_epoch: 7,
                placement: Some(proto::PlacementSummary {
                    map_epoch,
                    merges,
                    moves: 5,
                    ..Default::default()
                }),
                ..Default::default()
            };
            required_work(&managed, true, &cluster, replicas).is_some()
        };
        assert!(!is_required(&[3, 3], 6, 0), "rebalancing is not required");
        assert!(is_required(&[3, 2], 7, 0) && is_required(&[3, 4], 7, 0));
        assert!(is_required(&[3, 3, 3], 6, 0) && is_required(&[3, 3, 3], 7, 1));
        assert!(!is_required(&[3, 3, 3], 7, 0), "too large to merge");
    }
}
