//! The replication factor, the shards and the placement rules.

use carillon_operator_plan::{Capacity, ClusterRole, Members, Role, Rule, Subject};

use super::*;

fn cluster(seen: &mut ObservedState) -> &mut ClusterObservation {
    seen.cluster.as_mut().expect("cluster is reachable")
}

fn sent(planned: &Plan) -> Option<ClusterSettings> {
    planned.steps.iter().find_map(|step| match step {
        Step::UpdateClusterSettings(settings) => Some((**settings).clone()),
        _ => None,
    })
}

fn with_rule(nodes: u32, name: &str) -> DesiredState {
    let rule = Rule {
        subject: Subject::Conversation("hall".to_owned()),
        places: [name.to_owned()].into(),
        isolate: true,
        exclusive: false,
    };
    let mut spec = desired(nodes);
    spec.placement.rules.insert("hall".to_owned(), rule);
    spec
}

#[test]
fn factor_rises_after_the_members_have_joined_and_before_restarts() {
    let mut seen = observed(1);
    let planned = plan(&desired(5), &seen);
    assert_eq!((planned.created_pods().len(), sent(&planned)), (4, None));
    let single = cluster(&mut seen).clone();
    let mut seen = observed(5);
    (cluster(&mut seen).settings, cluster(&mut seen).placement) =
        (single.settings, single.placement);
    pod_of(&mut seen, 0).revision = Revision("old".to_owned());
    let planned = plan(&desired(5), &seen);
    let settings = sent(&planned).expect("the factor rises");
    assert_eq!((settings.replication_factor, planned.steps.len()), (3, 1));
    cluster(&mut seen).settings = settings;
    let planned = plan(&desired(5), &seen);
    assert!(planned.steps.is_empty() && is_blocked_by(&planned, BlockerKind::Placing));
}

/// Otherwise the cluster could finalize an upgrade that the same change of the spec keeps open.
#[test]
fn finalization_changes_before_restarts() {
    let mut seen = observed(3);
    cluster(&mut seen).settings.finalize_upgrade_after_s = 1;
    pod_of(&mut seen, 0).revision = Revision("old".to_owned());
    let planned = plan(&desired(3), &seen);
    let after_s = sent(&planned).map(|settings| settings.finalize_upgrade_after_s);
    assert_eq!(after_s, Some(0));
    assert!(matches!(planned.steps[0], Step::UpdateClusterSettings(_)));
}

#[test]
fn members_leave_only_after_the_factor_is_lower() {
    let mut seen = observed(5);
    cluster(&mut seen).settings.replication_factor = 5;
    let planned = plan(&desired(3), &seen);
    let settings = sent(&planned).expect("the factor falls");
    assert_eq!((settings.replication_factor, planned.steps.len()), (3, 1));
    cluster(&mut seen).settings = settings;
    let leave = [3, 4].map(|index| set_state(index, NodeState::Decommissioning));
    assert_eq!(plan(&desired(3), &seen).steps, leave);
}

#[test]
fn unknown_member_or_zone_changes_no_setting_and_stops_no_repair() {
    let mut in_zone = desired(3);
    in_zone.placement.shards.preferred_leader_zones = vec!["moon".to_owned()];
    for mut spec in [with_rule(3, "chat-9"), in_zone] {
        spec.placement.shards.shards_min = Some(12);
        let mut seen = observed(3);
        let planned = plan(&spec, &seen);
        assert!(planned.steps.is_empty() && is_blocked_by(&planned, BlockerKind::InvalidPlacement));
        seen.pods.remove(&member(1));
        spec.replacement.after_s = 60;
        let planned = plan(&spec, &seen);
        let settings = sent(&planned).expect("the replacement changes");
        assert_eq!(
            (settings.lost_after_s, settings.shards.shards_min),
            (60, None)
        );
        assert_eq!(planned.created_pods(), [member(1)]);
    }
}

#[test]
fn rule_waits_for_a_member_that_joins() {
    let planned = plan(&with_rule(5, "chat-4"), &observed(3));
    assert!(sent(&planned).is_none() && !is_blocked_by(&planned, BlockerKind::InvalidPlacement));
}

#[test]
fn rule_follows_a_lost_member_to_its_successor() {
    let mut spec = with_rule(3, "chat-1");
    let seen = observed(3);
    let capacity = Capacity::of(&spec, &seen, &Members::of(&spec, &seen));
    spec.placement.rule_members = capacity.rule_members(&spec);
    let settings = sent(&plan(&spec, &seen)).expect("the rule is sent");
    assert_eq!(settings.rules["hall"].places, [NodeId(2)].into());
    for (members, places) in [(3, None), (4, Some([NodeId(4)].into()))] {
        let mut seen = observed(members);
        cluster(&mut seen).settings = settings.clone();
        let lost = of(&mut seen, 1);
        (lost.up, lost.state) = (false, NodeState::Lost);
        let next = sent(&plan(&spec, &seen));
        assert_eq!(next.map(|next| next.rules["hall"].places.clone()), places);
    }
}

#[test]
fn scale_in_spares_the_member_of_a_rule() {
    let (spec, seen) = (with_rule(3, "chat-3"), observed(4));
    let members = Members::of(&spec, &seen);
    let leaving: Vec<_> = members.leaving().map(|one| one.name.clone()).collect();
    assert_eq!(leaving, [member(2)]);
}

#[test]
fn standby_gets_shards_and_rules_after_its_promotion() {
    let (mut spec, mut seen) = (with_rule(3, "chat-1"), observed(3));
    spec.placement.shards.shards_min = Some(12);
    spec.placement.shards_per_node = Some(8);
    spec.role = Role::Standby;
    cluster(&mut seen).role = ClusterRole::Standby {
        promotion: None,
        loaded_percent: None,
    };
    assert!(plan(&spec, &seen).is_empty());
    spec.role = Role::Primary;
    cluster(&mut seen).role = ClusterRole::Promoting;
    assert_eq!(sent(&plan(&spec, &seen)), None);
    cluster(&mut seen).role = ClusterRole::Primary;
    assert!(sent(&plan(&spec, &seen)).is_some());
}

#[test]
fn shards_per_node_raise_the_minimum_within_the_limits() {
    // The spec has nodes, shards and maxShards. The cluster has 5 members, a minimum, a maximum,
    // and IDs for some shards. Its settings are not managed yet, as for a recreated ImCluster.
    for (why, (nodes, min, max), current, expected) in [
        ("grows", (5, None, None), (6, 99, 99), 10),
        ("only 5 have joined", (50, None, None), (6, 99, 99), 10),
        ("scale-in", (3, None, None), (48, 99, 99), 48),
        ("higher spec.shards", (5, Some(16), None), (6, 99, 99), 16),
        ("lower spec.shards", (5, Some(4), None), (12, 99, 99), 12),
        ("maxShards", (5, None, Some(8)), (6, 99, 99), 8),
        ("lowered maxShards", (5, None, Some(8)), (48, 99, 99), 8),
        ("administrator's maximum", (5, None, None), (6, 7, 99), 7),
        ("few IDs", (5, None, None), (6, 99, 9), 9),
    ] {
        let (mut spec, mut seen) = (desired(nodes), observed(5));
        spec.placement.shards_per_node = Some(2);
        let shards = &mut spec.placement.shards;
        (shards.shards_min, shards.shards_max) = (min, max);
        let now = &mut cluster(&mut seen).placement;
        (now.shards_min, now.shards_max, now.shards_possible) = current;
        let settings = sent(&plan(&spec, &seen)).expect(why);
        assert_eq!(settings.shards.shards_min, Some(expected), "{why}");
    }
}
