//! Cases of changes of the placement: the replication factor, the number of shards, leader zones,
//! rules, their manager, and dry runs. The plans run in a cluster in which each step succeeds.

use carillon_control::controller::{
    ClusterObservation, DryRun, DryRunError, FollowerObservation, PlacementChange, RequestedMove,
    ShardObservation, Step, dry_run, plan,
};
use carillon_control::map::{
    ClusterSettingsChange, MergeStep, MetaCommand, MetaCommandError, MetaReply, MetaState,
    MoveReason, MoveStep, NodeInfo, NodeState, PlacementRule, RuleSubject, ShardDescriptor,
    StartMove, UpdateClusterSettings,
};
use carillon_control::placement::Zone;
use carillon_types::ids::{NodeId, ShardId, SlotRange, UserId};

use crate::baseline::apply_meta;
use crate::controller::cases::{AT, cluster, create, healthy, make_unreachable, node, set};
use crate::controller::invariants::state::check_invariants;

/// The maximum number of plans until a cluster has nothing to do.
const PLANS_MAX: usize = 500;
const MANAGER: &str = "ImCluster shop/chat";

/// A rule that has the name of its user.
pub fn rule(user: &str, nodes: Vec<NodeId>) -> PlacementRule {
    PlacementRule {
        name: user.to_owned(),
        subject: RuleSubject::User(UserId::copied(user).expect("a valid id")),
        nodes,
        isolate: false,
        exclusive: false,
    }
}

fn change(edit: impl FnOnce(&mut ClusterSettingsChange)) -> ClusterSettingsChange {
    let mut change = ClusterSettingsChange::default();
    edit(&mut change);
    change
}

/// Applies a change. Returns its error, after a check that nothing has changed then.
fn try_update(state: &mut MetaState, change: ClusterSettingsChange) -> Option<MetaCommandError> {
    let before = state.clone();
    let command = UpdateClusterSettings { change, at: AT };
    let MetaReply::Rejected(error) = apply_meta(state, command.into()) else {
        return None;
    };
    assert_eq!(*state, before);
    Some(error)
}

fn update(state: &mut MetaState, edit: impl FnOnce(&mut ClusterSettingsChange)) {
    assert_eq!(try_update(state, change(edit)), None);
}

/// Applies a change, and returns what a dry run has predicted for it.
fn predict_and_update(
    state: &mut MetaState,
    edit: impl FnOnce(&mut ClusterSettingsChange),
) -> DryRun {
    let change = PlacementChange {
        settings: change(edit),
        ..PlacementChange::default()
    };
    let predicted = dry_run(state, &healthy(state), &change).expect("the change is possible");
    assert_eq!(try_update(state, change.settings), None);
    predicted
}

/// The observation of a healthy cluster whose groups have done all that the state asks for.
fn obedient(state: &MetaState) -> ClusterObservation {
    let mut observed = healthy(state);
    let caught_up = FollowerObservation {
        lag_entries: 0,
        reachable: true,
    };
    for shard in &state.map.shards {
        let group = observed.shards.get_mut(&shard.shard_id);
        let group = group.expect("the shard is observed");
        if let Some(running) = state.moves.get(&shard.shard_id) {
            let added = running.add.map(|replica| (replica.replica_id, caught_up));
            group.followers.extend(added);
            match running.step {
                MoveStep::CatchingUp => group.learners.extend(running.add),
                MoveStep::ChangingVoters { .. } => group.voters = running.replicas_after(shard),
                MoveStep::Cancelling => {}
            }
        }
        if let Some(merge) = state.merge_of(shard.shard_id) {
            let replicas = shard.replicas.iter();
            let prepared = replicas.map(|replica| (replica.replica_id, merge.merge_id));
            observed.prepared_replicas.extend(prepared);
            if merge.step == MergeStep::Committing {
                group.merge_state.absorbed = merge.merge_id;
            }
        }
    }
    for split in state.splits.values() {
        let new = ShardObservation::default();
        observed.shards.insert(split.new_shard_id, new);
    }
    observed
}

/// Applies the commands of one plan, and returns them.
fn step(state: &mut MetaState, observed: &ClusterObservation) -> Vec<MetaCommand> {
    let mut commands = Vec::new();
    for step in plan(state, observed).steps {
        if let Step::Propose(command) = step {
            apply_meta(state, command.clone());
            check_invariants(state);
            commands.push(command);
        }
    }
    commands
}

/// Runs plans until one has no commands. Meanwhile, the node `away` has not answered for a minute.
/// Returns the moves that were started.
fn settle(state: &mut MetaState, away: Option<u64>) -> Vec<StartMove> {
    let mut moves = Vec::new();
    for _ in 0..PLANS_MAX {
        let mut observed = obedient(state);
        if let Some(id) = away {
            make_unreachable(&mut observed, state, id, 60);
        }
        let commands = step(state, &observed);
        if commands.is_empty() {
            let last = plan(state, &observed);
            assert!(away.is_some() || last.is_converged(state), "{last:#?}");
            return moves;
        }
        for command in commands {
            if let MetaCommand::StartMove(started) = command {
                moves.push(started);
            }
        }
    }
    panic!("the cluster does not converge: {state:#?}");
}

fn replica_counts(state: &MetaState) -> Vec<usize> {
    let shards = state.map.shards.iter();
    shards.map(|shard| shard.replicas.len()).collect()
}

fn ranges(state: &MetaState) -> Vec<SlotRange> {
    state.map.shards.iter().map(|shard| shard.slots).collect()
}

fn shard_of(state: &MetaState, rule: &PlacementRule) -> ShardDescriptor {
    let shard = state.map.shard_of(rule.slot());
    shard.expect("a slot has a shard").clone()
}

#[test]
fn replication_factor_changes_as_predicted_while_rebalancing_is_off() {
    let mut state = cluster(5, 4, 1);
    update(&mut state, |change| change.rebalance = Some(false));
    for factor in [3, 5, 3, 1] {
        let predicted = predict_and_update(&mut state, |change| {
            change.replication_factor = Some(factor)
        });
        let first = plan(&state, &healthy(&state));
        assert!(!first.is_converged(&state));
        let moves = settle(&mut state, None);
        let planned = [&predicted.forecast, &first.remaining].map(|work| work.moves.len());
        assert_eq!((planned, moves.len()), ([8, 8], 8), "{moves:#?}");
        assert_eq!(replica_counts(&state), [factor as usize; 4]);
        assert_eq!(state.replicas_reached, factor);
    }
    let too_high = MetaCommandError::ReplicationFactorTooHigh {
        replication_factor: 6,
        usable: 5,
    };
    let six = change(|change| change.replication_factor = Some(6));
    assert_eq!(try_update(&mut state, six), Some(too_high));
}

#[test]
fn lower_factor_removes_unreachable_replicas_first() {
    let mut state = cluster(5, 4, 5);
    update(&mut state, |change| change.replication_factor = Some(3));
    let moves = settle(&mut state, Some(5));
    assert_eq!(replica_counts(&state), [3; 4]);
    for shard in &state.map.shards {
        let first = moves.iter().find(|one| one.shard_id == shard.shard_id);
        assert_eq!(first.and_then(|one| one.from), Some(NodeId(5)));
    }
}

#[test]
fn removal_is_cancelled_when_another_replica_fails() {
    let mut state = cluster(3, 1, 3);
    let shard = state.map.shards[0].clone();
    update(&mut state, |change| change.replication_factor = Some(2));
    let mut observed = healthy(&state);
    step(&mut state, &observed);
    step(&mut state, &observed);
    let running = state.moves[&shard.shard_id];
    assert!(matches!(running.step, MoveStep::ChangingVoters { .. }));
    let staying = running.replicas_after(&shard)[1].node_id;
    make_unreachable(&mut observed, &state, staying.0, 1);
    let steps = plan(&state, &observed).steps;
    let keeps_all = matches!(&steps[..], [Step::ChangeVoters { voters, .. }] if voters.len() == 3);
    assert!(keeps_all, "{steps:?}");
    for group in observed.shards.values_mut() {
        group.config.index += 1;
    }
    // The move returns to its first step, is cancelled, and ends.
    for _ in 0..3 {
        step(&mut state, &observed);
    }
    assert!(state.moves.is_empty(), "{:?}", state.moves);
    assert_eq!(replica_counts(&state), [3]);
}

#[test]
fn node_that_restarts_does_not_become_the_second_voter() {
    let mut state = cluster(2, 1, 1);
    update(&mut state, |change| change.replication_factor = Some(2));
    let observed = healthy(&state);
    step(&mut state, &observed);
    let mut observed = obedient(&state);
    step(&mut state, &observed);
    let added = state.moves[&ShardId(1)].add.expect("the shard grows");
    let promotes = |state: &MetaState, observed: &ClusterObservation| {
        let mut steps = plan(state, observed).steps.into_iter();
        steps.any(|step| matches!(step, Step::ChangeVoters { .. }))
    };
    assert!(promotes(&state, &observed));
    let mut drained = state.clone();
    set(&mut drained, added.node_id.0, NodeState::Draining, false);
    assert!(!promotes(&drained, &observed));
    let target = observed.nodes.get_mut(&added.node_id);
    target.expect("the node is observed").is_stopping = true;
    assert!(!promotes(&state, &observed));
}

#[test]
fn change_back_cancels_running_moves() {
    for (factor, other) in [(1, 3), (3, 1)] {
        let mut state = cluster(5, 4, factor);
        update(&mut state, |change| change.rebalance = Some(false));
        let before = state.map.shards.clone();
        update(&mut state, |change| change.replication_factor = Some(other));
        let observed = healthy(&state);
        step(&mut state, &observed);
        assert!(!state.moves.is_empty());
        let predicted = predict_and_update(&mut state, |change| {
            change.replication_factor = Some(factor)
        });
        assert_eq!(predicted.forecast.moves, []);
        assert_eq!(settle(&mut state, None), []);
        assert_eq!(state.map.shards, before);
    }
}

#[test]
fn shards_double_evenly_and_merge_back() {
    let mut state = cluster(5, 6, 3);
    let before = ranges(&state);
    let predicted = predict_and_update(&mut state, |change| change.shards_min = Some(12));
    assert_eq!(predicted.forecast.splits.len(), 6);
    settle(&mut state, None);
    let doubled = ranges(&state);
    let is_even = |slots: &SlotRange| (340..=341).contains(&(slots.last.0 - slots.first.0));
    assert!(doubled.iter().all(is_even), "{doubled:?}");
    let predicted = predict_and_update(&mut state, |change| change.shards_min = Some(6));
    assert_eq!(predicted.forecast.merges.len(), 6);
    settle(&mut state, None);
    assert_eq!(ranges(&state), before);
}

#[test]
fn large_shards_stay_within_the_bounds_and_say_why() {
    let mut state = cluster(3, 4, 3);
    update(&mut state, |change| {
        (change.shards_min, change.shards_max) = (Some(2), Some(4));
    });
    let mut observed = healthy(&state);
    for shard in observed.shards.values_mut() {
        shard.size_bytes = 40 << 30;
    }
    let planned = plan(&state, &observed);
    assert!(planned.is_converged(&state), "{planned:#?}");
    let notes = planned.remaining.notes.join("\n");
    assert!(notes.contains("keeps 4 shards, not 2"), "{notes}");
    assert!(notes.contains("raise shards_max"), "{notes}");
}

#[test]
fn leaders_follow_the_order_of_the_zones() {
    let zones = ["a", "a", "b", "b", "c"].map(|zone| Zone(zone.to_owned()));
    let nodes = zones.iter().cloned().zip(1..);
    let nodes = nodes.map(|(zone, id)| NodeInfo { zone, ..node(id) });
    let mut state = create(nodes.collect(), 6, 2);
    let are_led_by = |state: &MetaState, nodes: &[u64]| {
        let mut shards = state.map.shards.iter();
        shards.all(|shard| nodes.contains(&shard.preferred_leader.0))
    };
    update(&mut state, |change| {
        change.preferred_leader_zones = Some(vec![zones[4].clone(), zones[2].clone()]);
    });
    settle(&mut state, None);
    assert!(are_led_by(&state, &[5]), "{:#?}", state.map);
    update(&mut state, |change| change.replication_factor = Some(3));
    settle(&mut state, None);
    assert_eq!(settle(&mut state, Some(5)), []);
    assert!(are_led_by(&state, &[3, 4]), "{:#?}", state.map);
}

#[test]
fn leader_zone_without_space_is_unmet() {
    let zone = Zone("a".to_owned());
    let mut state = cluster(3, 3, 1);
    let small = &mut state.map.nodes[0];
    (small.zone, small.capacity_bytes) = (zone.clone(), 1 << 30);
    update(&mut state, |change| {
        change.preferred_leader_zones = Some(vec![zone])
    });
    let mut observed = healthy(&state);
    for shard in observed.shards.values_mut() {
        shard.size_bytes = 1 << 30;
    }
    let unmet = plan(&state, &observed).remaining.unmet;
    let is_named = matches!(&unmet[..], [goal] if goal.reason.starts_with("2 shards get no"));
    assert!(is_named, "{unmet:?}");
}

#[test]
fn rule_isolates_and_pins_a_slot_but_yields_to_repair() {
    let mut state = cluster(5, 4, 3);
    let vip = PlacementRule {
        isolate: true,
        exclusive: true,
        ..rule("ann", vec![NodeId(5)])
    };
    update(&mut state, |change| change.rules = vec![vip.clone()]);
    settle(&mut state, None);
    let shard = shard_of(&state, &vip);
    assert_eq!(shard.slots.first, shard.slots.last);
    assert_eq!(shard.preferred_leader, NodeId(5));
    assert_eq!(state.replicas_on(NodeId(5)), 1);
    set(&mut state, 5, NodeState::Lost, true);
    settle(&mut state, Some(5));
    assert_eq!(state.replicas_on(NodeId(5)), 0);
    assert_eq!(replica_counts(&state), [3; 6]);
    let unmet = plan(&state, &healthy(&state)).remaining.unmet;
    let is_named = matches!(&unmet[..], [goal] if goal.reason == "node 5 is lost");
    assert!(is_named, "{unmet:?}");
    update(&mut state, |change| change.removed_rules = vec![vip.name]);
    settle(&mut state, None);
    assert_eq!(state.map.shards.len(), 4);
}

#[test]
fn rules_with_different_nodes_split_their_shard() {
    let mut state = cluster(3, 1, 1);
    let rules = [rule("ann", vec![NodeId(2)]), rule("bob", vec![NodeId(3)])];
    update(&mut state, |change| change.rules = rules.to_vec());
    settle(&mut state, None);
    for rule in &rules {
        assert_eq!(shard_of(&state, rule).nodes(), rule.nodes);
    }
    assert_eq!(state.map.shards.len(), 2);
}

#[test]
fn rejects_impossible_rules() {
    let mut state = cluster(3, 4, 3);
    let on = |id| vec![NodeId(id)];
    update(&mut state, |change| change.rules = vec![rule("ann", on(1))]);
    let same_slot = PlacementRule {
        name: "other".to_owned(),
        ..rule("ann", on(2))
    };
    let same_node = PlacementRule {
        exclusive: true,
        ..rule("bob", on(1))
    };
    for bad in [
        same_slot,
        same_node,
        rule("bob", on(9)),
        rule("bob", vec![]),
    ] {
        let both = change(|change| (change.rebalance, change.rules) = (Some(false), vec![bad]));
        let error = try_update(&mut state, both);
        let is_invalid = matches!(error, Some(MetaCommandError::InvalidRule { .. }));
        assert!(is_invalid, "{error:?}");
    }
}

#[test]
fn manager_owns_exactly_what_it_sets() {
    let mut state = cluster(3, 4, 3);
    let declared = change(|change| {
        change.manager = Some(MANAGER.to_owned());
        (change.rebalance, change.shards_min) = (Some(false), Some(4));
        change.rules = vec![rule("ann", vec![NodeId(1)])];
    });
    assert_eq!(try_update(&mut state, declared.clone()), None);
    let once = state.clone();
    assert_eq!(try_update(&mut state, declared.clone()), None);
    assert_eq!(state, once, "a repeated call changes nothing");
    for error in [
        try_update(&mut state, change(|change| change.rebalance = Some(true))),
        try_update(
            &mut state,
            change(|change| change.removed_rules = vec!["ann".to_owned()]),
        ),
        try_update(
            &mut state,
            change(|change| change.manager = Some("other".to_owned())),
        ),
        state.check_requested_split().err(),
        state.check_requested_merge().err(),
    ] {
        let text = error.expect("the change is rejected").to_string();
        assert!(text.starts_with(MANAGER), "{text}");
    }
    update(&mut state, |change| change.lost_after_s = Some(700));
    update(&mut state, |change| {
        (change.rebalance, change.forced) = (Some(true), true);
    });
    assert_eq!(try_update(&mut state, declared), None);
    assert!(!state.settings.rebalance);
    // What the manager no longer names returns to its default. Other settings stay.
    update(&mut state, |change| {
        change.manager = Some(MANAGER.to_owned())
    });
    let settings = &state.settings;
    assert_eq!(
        (
            settings.rebalance,
            settings.shards_min,
            settings.lost_after_s
        ),
        (true, 4, 700)
    );
    assert_eq!(state.rules.iter().count(), 0);
}

#[test]
fn dry_run_plans_added_and_removed_nodes() {
    let state = cluster(3, 6, 3);
    let mut observed = healthy(&state);
    for shard in observed.shards.values_mut() {
        shard.size_bytes = 1 << 30;
    }
    let mut change = PlacementChange {
        more_removed_nodes: 1,
        ..PlacementChange::default()
    };
    assert!(dry_run(&state, &observed, &change).is_err());
    change.added_nodes = 1;
    change.removed_nodes = vec![NodeId(1)];
    change.more_removed_nodes = 0;
    let replaced = dry_run(&state, &observed, &change).expect("the change is possible");
    assert_eq!(replaced.added_nodes, [NodeId(4)]);
    let moves = replaced.forecast.moves.iter();
    let moves: Vec<_> = moves.map(|one| (one.from, one.to, one.reason)).collect();
    let drain = (Some(NodeId(1)), Some(NodeId(4)), MoveReason::Drain);
    assert_eq!(moves, [drain; 6]);
    assert_eq!(replaced.forecast.bytes(), 6 << 30);
    // Each node sends at least two shards, at 64 MiB/s.
    assert!((32..120).contains(&replaced.duration_s), "{replaced:#?}");
}

#[test]
fn dry_run_rejects_a_factor_without_space() {
    let mut state = cluster(3, 3, 1);
    for node in &mut state.map.nodes {
        node.capacity_bytes = 2 << 30;
    }
    let mut observed = healthy(&state);
    for shard in observed.shards.values_mut() {
        shard.size_bytes = 1 << 30;
    }
    let change = PlacementChange {
        settings: change(|change| change.replication_factor = Some(3)),
        ..PlacementChange::default()
    };
    let result = dry_run(&state, &observed, &change);
    let has_no_space = matches!(result, Err(DryRunError::NoPlacement(_)));
    assert!(has_no_space, "{result:?}");
}

#[test]
fn dry_run_tells_what_would_undo_a_requested_move() {
    let mut state = cluster(2, 2, 1);
    let shard_id = ShardId(1);
    let undone = |state: &MetaState, shard_id| {
        let from = state.map.shard(shard_id)?.preferred_leader;
        let to = NodeId(3 - from.0);
        let change = PlacementChange {
            requested_move: Some(RequestedMove { shard_id, from, to }),
            ..PlacementChange::default()
        };
        let result = dry_run(state, &healthy(state), &change);
        result.expect("the move is possible").undone
    };
    update(&mut state, |change| change.rebalance = Some(false));
    assert_eq!(undone(&state, shard_id), None);
    let shard = shard_of(&state, &rule("ann", vec![]));
    update(&mut state, |change| {
        change.rules = vec![rule("ann", shard.nodes())]
    });
    let why = undone(&state, shard.shard_id).expect("the rule moves the replica back");
    assert!(why.starts_with("a placement rule"), "{why}");
}
