//! Cases of standbys, promotions and demotions.

use carillon_control::controller::{ClusterObservation, FollowerObservation, Step, plan};
use carillon_control::map::{
    AdvanceReferenceRebuild, CancelDemotion, CommitMerge, Demote, DemotionStep, FinishMerge,
    FinishSplit, FoundClaim, MetaCommand, MetaReply, MetaState, MoveStep, NodeState, PlacementRule,
    PrepareMerge, Promote, PromotionMode, PublishFilters, RecordClaim, RecordRewind,
    SourceCheckpoint, SplitReason, Standby, StandbyStep, StartSplit, UpdateDemotion, UpdateStandby,
};
use carillon_types::filters::FiltersRecord;
use carillon_types::standby::{RoleEpoch, SourcePosition};
use carillon_types::{NodeId, ShardId, Slot, SlotRange, TimestampMs};

use crate::baseline::apply_meta;
use crate::controller::cases::{AT, cluster, healthy, make_unreachable, set};
use crate::controller::placement_cases::rule;

const STAGING: StandbyStep = StandbyStep::Staging { merged: Vec::new() };
const LOSSY: StandbyStep = StandbyStep::Promoting { is_lossless: false };

fn accepts(state: &mut MetaState, command: impl Into<MetaCommand>) -> bool {
    !matches!(apply_meta(state, command.into()), MetaReply::Rejected(_))
}

/// A final checkpoint of shards with these ids and first slots.
fn checkpoint(shards: &[(u32, u16)]) -> SourceCheckpoint {
    let shards = shards.iter().map(|&(shard, first)| SourcePosition {
        shard: ShardId(shard),
        slots: SlotRange {
            first: Slot(first),
            ..SlotRange::ALL
        },
        index: 1,
    });
    SourceCheckpoint {
        at: AT,
        shards: shards.collect(),
        history_generation: "source-0".to_owned(),
        demotion: Some(RoleEpoch(1)),
        link: None,
    }
}

/// A standby with two shards, which begin at slots 0 and 2048.
fn standby(source_shards: &[(u32, u16)]) -> MetaState {
    standby_on(3, source_shards)
}

/// The same on a number of nodes.
fn standby_on(nodes: u64, source_shards: &[(u32, u16)]) -> MetaState {
    let mut state = cluster(nodes, 2, 3);
    state.standby = Some(Standby {
        store: "s3://archive".to_owned(),
        source_cluster_id: "source".to_owned(),
        step: STAGING,
        position: checkpoint(source_shards),
        replayed_through: Some(AT),
        rewound_at: TimestampMs(0),
        promotion: None,
    });
    state
}

fn advances(
    state: &mut MetaState,
    step: Option<StandbyStep>,
    position: Option<SourceCheckpoint>,
) -> bool {
    let command = UpdateStandby {
        epoch: state.role_epoch,
        step,
        position,
        at: AT,
    };
    accepts(state, command)
}

fn requests(state: &mut MetaState, mode: Option<PromotionMode>) -> bool {
    accepts(state, Promote { mode, at: AT })
}

/// The split or merge that the controller starts.
fn started(state: &MetaState) -> Option<MetaCommand> {
    let steps = plan(state, &healthy(state)).steps;
    steps.into_iter().find_map(|step| match step {
        Step::Propose(command @ (MetaCommand::StartSplit(_) | MetaCommand::StartMerge(_))) => {
            Some(command)
        }
        _ => None,
    })
}

#[test]
fn standby_splits_only_as_its_source() {
    assert_eq!(started(&standby(&[(1, 0), (2, 2_048)])), None);
    let mut state = standby(&[(1, 0), (3, 700), (2, 2_048)]);
    let requested = StartSplit {
        shard_id: ShardId(1),
        slot: Slot(1_024),
        reason: SplitReason::Requested,
        epoch: None,
        at: AT,
    };
    assert!(!accepts(&mut state, requested));
    let split = started(&state).expect("a split");
    assert!(accepts(&mut state, split));
    assert_eq!(state.splits[&ShardId(1)].slot, Slot(700));
    // The running split counts as a shard.
    let merged = checkpoint(&[(1, 0), (2, 2_048)]);
    assert!(!advances(
        &mut state,
        Some(StandbyStep::Replaying),
        Some(merged)
    ));
}

#[test]
fn standby_merges_before_it_replays_a_merge() {
    let mut state = standby(&[(1, 0), (2, 2_048)]);
    // The source has merged its shards, and split them again at the same slot.
    let next = checkpoint(&[(1, 0), (3, 2_048)]);
    assert!(!advances(
        &mut state,
        Some(StandbyStep::Replaying),
        Some(next)
    ));
    let merged = vec![Slot(2_048)];
    assert!(advances(
        &mut state,
        Some(StandbyStep::Staging { merged }),
        None
    ));
    let merge = started(&state).expect("a merge");
    assert!(accepts(&mut state, merge));
    assert_eq!(state.merges[&ShardId(1)].absorbed_shard_id, ShardId(2));
}

#[test]
fn only_a_switchover_keeps_the_history_generation() {
    let mut state = standby(&[(1, 0), (2, 2_048)]);
    assert_eq!(state.history_generation(), "");
    assert!(!advances(&mut state, Some(StandbyStep::Claiming), None));
    assert!(requests(&mut state, Some(PromotionMode::Switchover)));
    assert!(!advances(&mut state, Some(LOSSY), None));

    let mut failed_over = state.clone();
    assert!(requests(&mut failed_over, Some(PromotionMode::Failover)));
    assert!(advances(&mut failed_over, Some(LOSSY), None));
    assert!(advances(&mut failed_over, None, None));
    assert_eq!(failed_over.history_generation(), "c1-0");

    assert!(advances(&mut state, Some(StandbyStep::Claiming), None));
    assert!(!requests(&mut state, None), "the claim may be written");
    let lossless = StandbyStep::Promoting { is_lossless: true };
    assert!(advances(&mut state, Some(lossless), None));
    assert!(advances(&mut state, None, None));
    assert!(!state.is_read_only());
    assert_eq!(state.history_generation(), "source-0");
    let rewind = RecordRewind {
        node_id: NodeId(1),
        lost: Vec::new(),
        at: AT,
    };
    assert!(accepts(&mut state, rewind));
    assert_eq!(state.history_generation(), "c1-1000");
}

#[test]
fn standby_does_not_fail_over_after_an_incomplete_replay() {
    let shards = [(1, 0), (2, 2_048)];
    for is_replaying in [false, true] {
        let mut state = standby(&shards);
        if is_replaying {
            let next = Some(checkpoint(&shards));
            assert!(advances(&mut state, Some(StandbyStep::Replaying), next));
        }
        let awaiting = StandbyStep::AwaitingBackup { after: AT };
        assert!(advances(&mut state, Some(awaiting), None));
        assert!(requests(&mut state, Some(PromotionMode::Failover)));
        assert_eq!(advances(&mut state, Some(LOSSY), None), !is_replaying);
    }
}

#[test]
fn demotion_with_a_final_checkpoint_is_cancelled_only_with_the_claim() {
    let step = |state: &MetaState| state.demotion.clone().map(|demotion| demotion.step);
    let update = |state: &MetaState, step| UpdateDemotion {
        epoch: state.role_epoch,
        step: Some(step),
        at: AT,
    };
    let cancel = |forced| CancelDemotion {
        forced,
        standby_deleted: false,
        at: AT,
    };
    let mut state = cluster(3, 2, 3);
    assert!(accepts(&mut state, Demote { at: AT }));
    let stopped = update(&state, DemotionStep::Archiving);

    let mut early = state.clone();
    assert!(accepts(&mut early, cancel(false)));
    assert_eq!(step(&early), Some(DemotionStep::Resuming));
    assert!(!accepts(&mut early, stopped.clone()));

    assert!(accepts(&mut state, stopped));
    // Force skips no attempt to write the claim. It only ends one.
    let mut forced = state.clone();
    for next in [DemotionStep::Cancelling, DemotionStep::Resuming] {
        assert!(accepts(&mut forced, cancel(true)));
        assert_eq!(step(&forced), Some(next));
    }

    assert!(accepts(&mut state, cancel(false)));
    assert_eq!(step(&state), Some(DemotionStep::Cancelling));
    let cluster_id = "standby".to_owned();
    let replaced = update(&state, DemotionStep::Replaced { cluster_id });
    assert!(accepts(&mut state, replaced));
    assert!(!accepts(&mut state, cancel(false)));
    assert!(!accepts(&mut state, cancel(true)));
    let deleted = CancelDemotion {
        standby_deleted: true,
        ..cancel(false)
    };
    assert!(accepts(&mut state, deleted));
    assert_eq!(step(&state), Some(DemotionStep::Resuming));
}

#[test]
fn successor_stops_a_primary_unless_its_claim_was_overruled_since() {
    let mut state = cluster(3, 2, 3);
    let cluster_id = "standby".to_owned();
    let found = RecordClaim {
        epoch: state.role_epoch,
        claim: FoundClaim::Successor { cluster_id },
        at: AT,
    };
    let cancel = |standby_deleted| CancelDemotion {
        forced: true,
        standby_deleted,
        at: AT,
    };
    assert!(accepts(&mut state, found.clone()));
    assert!(state.is_read_only() && state.replaced_by() == Some("standby"));
    assert!(!accepts(&mut state, cancel(false)));
    assert!(accepts(&mut state, cancel(true)));
    assert!(!accepts(&mut state, found));
    assert_eq!(state.replaced_by(), None);
    assert!(!state.claims.has_had_standby);

    // Only its deletion ends the memory of a standby that was never promoted.
    let mut state = cluster(3, 2, 3);
    state.claims.has_had_standby = true;
    for standby_deleted in [false, true] {
        assert!(accepts(&mut state, cancel(standby_deleted)));
        assert_eq!(state.claims.has_had_standby, !standby_deleted);
    }
}

fn isolate_a_user(state: &mut MetaState) {
    state.rules.insert(PlacementRule {
        isolate: true,
        ..rule("ann", Vec::new())
    });
}

#[test]
fn no_rule_keeps_a_standby_from_the_merge_of_its_source() {
    let mut state = standby(&[(1, 0)]);
    isolate_a_user(&mut state);
    let merge = started(&state).expect("a merge");
    assert!(accepts(&mut state, merge));
}

#[test]
fn standby_starts_no_merge_onto_a_cordoned_node() {
    let mut state = standby_on(6, &[(1, 0)]);
    assert!(started(&state).is_some());
    let (left, right) = (state.map.shards[0].nodes(), state.map.shards[1].nodes());
    let target = left.into_iter().find(|node| !right.contains(node));
    let target = target.expect("the shards are on different nodes");
    set(&mut state, target.0, NodeState::Cordoned, true);
    assert_eq!(started(&state), None);
}

#[test]
fn standby_replaces_a_lost_node_that_blocks_a_merge() {
    /// Changes of the preferred leaders come before the move.
    const PLANS_MAX: usize = 5;
    let mut state = standby_on(4, &[(1, 0)]);
    let nodes = state.map.shards[0].nodes();
    let lost = nodes.into_iter().max().expect("the shard has replicas");
    set(&mut state, lost.0, NodeState::Lost, true);
    for _ in 0..PLANS_MAX {
        let mut observed = healthy(&state);
        make_unreachable(&mut observed, &state, lost.0, 1);
        for step in plan(&state, &observed).steps {
            if let Step::Propose(command) = step {
                apply_meta(&mut state, command);
            }
        }
        if state.moves_of(lost) > 0 {
            break;
        }
    }
    assert!(
        state.moves_of(lost) > 0 && state.merges.is_empty(),
        "{state:#?}"
    );
}

/// The observation while a node is unreachable, and all other replicas follow their moves at once.
fn without(state: &MetaState, absent: NodeId, seconds: u64) -> ClusterObservation {
    let mut observed = healthy(state);
    make_unreachable(&mut observed, state, absent.0, seconds);
    let well = FollowerObservation {
        lag_entries: 0,
        reachable: true,
    };
    for (shard_id, running) in &state.moves {
        let shard = state.map.shard(*shard_id).expect("a move has a shard");
        let group = observed.shards.get_mut(shard_id).expect("it is observed");
        let added = running.add.map(|new| (new.replica_id, well));
        group.followers.extend(added);
        if running.step == MoveStep::CatchingUp {
            group.learners.extend(running.add);
        } else {
            group.voters = running.replicas_after(shard);
        }
    }
    observed
}

#[test]
fn standby_merges_without_a_node_that_stays_unreachable() {
    /// Each of two moves takes three plans.
    const PLANS_MAX: usize = 20;
    // With four nodes, the replicas get a replacement.
    for (nodes, replicas) in [(3, 2), (4, 3)] {
        let mut state = standby_on(nodes, &[(1, 0)]);
        let absent = state.map.shards[0].nodes().into_iter().max();
        let absent = absent.expect("the shard has replicas");
        for (seconds, merges) in [(30, false), (31, true)] {
            for _ in 0..PLANS_MAX {
                for step in plan(&state, &without(&state, absent, seconds)).steps {
                    if let Step::Propose(command) = step {
                        apply_meta(&mut state, command);
                    }
                }
                if !state.merges.is_empty() {
                    break;
                }
            }
            let done = (state.merges.len() == 1, state.replicas_on(absent) == 0);
            assert_eq!(done, (merges, merges), "{state:#?}");
        }
        let mut shards = state.map.shards.iter();
        assert!(shards.all(|shard| shard.replicas.len() == replicas));
    }
}

#[test]
fn promoted_cluster_keeps_the_shards_of_its_source() {
    let mut split = standby(&[(1, 0), (3, 700), (2, 2_048)]);
    let (new_shard_id, at) = (split.next_shard_id, AT);
    let start = started(&split).expect("a split");
    assert!(accepts(&mut split, start));
    assert!(accepts(&mut split, FinishSplit { new_shard_id, at }));

    let mut merged = standby(&[(1, 0)]);
    let merge_id = merged.next_merge_id;
    let start = started(&merged).expect("a merge");
    assert!(accepts(&mut merged, start));
    assert!(accepts(&mut merged, PrepareMerge { merge_id, at }));
    assert!(accepts(&mut merged, CommitMerge { merge_id, at }));
    assert!(accepts(&mut merged, FinishMerge { merge_id, at }));

    for mut state in [split, merged] {
        assert!(requests(&mut state, Some(PromotionMode::Failover)));
        assert!(advances(&mut state, Some(LOSSY), None));
        assert!(advances(&mut state, None, None));
        assert_eq!(started(&state), None);
    }
}

#[test]
fn standby_reports_the_splits_that_it_does_not_make() {
    let mut state = standby(&[(1, 0), (2, 2_048)]);
    isolate_a_user(&mut state);
    let remaining = plan(&state, &healthy(&state)).remaining;
    assert_eq!((remaining.unmet.len(), remaining.notes.len()), (1, 1));
}

#[test]
fn standby_deletes_segments_only_behind_its_position() {
    let (mut state, now) = (standby(&[(1, 0), (2, 2_048)]), TimestampMs(AT.0 + 1));
    assert_eq!(state.segments_referenced_through(now), Some(AT));
    let backup = "base".to_owned();
    let (clearing, base) = (StandbyStep::Clearing { backup }, checkpoint(&[(1, 0)]));
    assert!(advances(&mut state, Some(clearing), Some(base)));
    assert_eq!(state.segments_referenced_through(now), None);
}

#[test]
fn standby_lacks_filters_until_the_latest_are_published() {
    let mut state = standby(&[(1, 0)]);
    assert!(state.lacks_filters());
    for (published, expected) in [(0, 0), (5, 5), (4, 5), (6, 6)] {
        let filters = FiltersRecord {
            version: published,
            ..FiltersRecord::default()
        };
        assert!(accepts(&mut state, PublishFilters { filters }));
        let version = state.filters.as_ref().map(|filters| filters.version);
        assert_eq!((version, state.lacks_filters()), (Some(expected), false));
    }
}

#[test]
fn each_rewind_begins_the_rebuild_of_references_again() {
    let mut state = cluster(3, 2, 3);
    assert_eq!(state.reference_rebuild, None);
    for at in [AT, TimestampMs(AT.0 + 1)] {
        let (node_id, lost) = (NodeId(1), Vec::new());
        assert!(accepts(&mut state, RecordRewind { node_id, lost, at }));
        assert_eq!(state.reference_rebuild, Some(Slot(0)));
        let earlier = TimestampMs(at.0 - 1);
        for (rewound_at, next, expected) in [
            (earlier, None, Some(0)),
            (at, Some(64), Some(64)),
            (at, Some(32), Some(64)),
            (at, None, None),
            (at, Some(128), None),
        ] {
            let next = next.map(Slot);
            assert!(accepts(
                &mut state,
                AdvanceReferenceRebuild { rewound_at, next }
            ));
            assert_eq!(state.reference_rebuild, expected.map(Slot));
        }
    }
}
