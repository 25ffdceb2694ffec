use carillon_control::map::{ClusterSettings, NodeInfo, SourceCheckpoint, Standby, initial_map};
use carillon_control::placement::Zone;
use carillon_core::ids::SlotRange;
use carillon_core::records::SourcePosition;
use carillon_proto::admin::PlacementSummary;
use carillon_proto::internal::{
    FollowerStatus, GroupStatus, RaftReplica, ShardReplica, UnreachableNode,
};

use super::*;

/// Three healthy nodes. Node 1 leads the meta group and the only shard.
fn cluster() -> (MetaState, Statuses) {
    let ids = || (1..=3).map(NodeId);
    let nodes = ids().map(|node_id| NodeInfo {
        node_id,
        identity: node_id.to_string(),
        client_address: String::new(),
        peer_address: node_id.to_string(),
        zone: Zone::default(),
        weight: 1,
        capacity_bytes: 100 << 20,
    });
    let meta = MetaState {
        cluster_id: "c".to_owned(),
        replicas_reached: 3,
        settings: ClusterSettings {
            replication_factor: 3,
            ..ClusterSettings::default()
        },
        map: initial_map(&Vec::from_iter(nodes), 1, 3).expect("a map"),
        node_states: ids().map(|node| (node, NodeState::Active)).collect(),
        ..MetaState::default()
    };
    let voter = |id| RaftReplica {
        replica_id: id,
        node_id: id,
    };
    let follower = |replica_id| FollowerStatus {
        replica_id,
        lag_entries: 0,
        answered_ms_ago: Some(50),
        may_need_snapshot: false,
    };
    let leader = |shard_id| ShardReplica {
        shard_id,
        group: Some(GroupStatus {
            voters: [1, 2, 3].map(voter).into(),
            followers: [2, 3].map(follower).into(),
            ..GroupStatus::default()
        }),
        ..ShardReplica::default()
    };
    let status = |node: NodeId| StatusResponse {
        node: Some(NodeStatus {
            node_id: node.0,
            ..NodeStatus::default()
        }),
        replicas: [0, 1]
            .map(leader)
            .into_iter()
            .filter(|_| node.0 == 1)
            .collect(),
        reachable_node_ids: vec![1, 2, 3],
        ..StatusResponse::default()
    };
    (meta, ids().map(|node| (node, Some(status(node)))).collect())
}

fn status(statuses: &mut Statuses, node: u64) -> &mut StatusResponse {
    statuses
        .get_mut(&NodeId(node))
        .and_then(Option::as_mut)
        .expect("the node is up")
}

fn node(statuses: &mut Statuses, id: u64) -> &mut NodeStatus {
    status(statuses, id).node.as_mut().expect("it has a status")
}

fn group(statuses: &mut Statuses) -> &mut GroupStatus {
    status(statuses, 1).replicas[1]
        .group
        .as_mut()
        .expect("node 1 leads")
}

/// Checks the health of a changed cluster, the kinds of its problems, and a part of their texts.
#[track_caller]
fn check(change: fn(&mut MetaState, &mut Statuses), health: Health, kinds: &[Kind], text: &str) {
    let (mut meta, mut statuses) = cluster();
    change(&mut meta, &mut statuses);
    let found = diagnose(NodeId(1), &meta, &statuses, TimestampMs(0));
    let found_kinds: Vec<Kind> = found.problems.iter().map(Problem::kind).collect();
    assert_eq!(
        (found.health(), &found_kinds[..]),
        (health, kinds),
        "{found:#?}"
    );
    assert!(format!("{found:?}").contains(text), "{found:#?}");
}

#[test]
fn leader_without_a_working_majority_is_unavailable() {
    check(|_, _| {}, Health::Healthy, &[], "");
    let is_unavailable = |change| {
        check(
            change,
            Health::Unavailable,
            &[Kind::ShardUnavailable],
            "shard 1: no quorum",
        )
    };
    is_unavailable(|_, all| {
        group(all).followers[0].answered_ms_ago = Some(4_000);
        group(all).followers[1].answered_ms_ago = None;
    });
    is_unavailable(|_, all| group(all).stalled_ms = 6_000);
    is_unavailable(|_, all| status(all, 1).replicas[1].group = None);
    check(
        |meta, all| {
            group(all).stalled_ms = 6_000;
            meta.node_states
                .extend([2, 3].map(|id| (NodeId(id), NodeState::Lost)));
        },
        Health::Unavailable,
        &[Kind::ShardUnavailable, Kind::NodeLost, Kind::NodeLost],
        "recover-shard 1",
    );
    check(
        |meta, _| *meta = MetaState::default(),
        Health::Unavailable,
        &[Kind::ClusterNotStarted],
        "initial peers",
    );
    check(
        |meta, all| {
            *meta = MetaState::default();
            let cause = "the store has no backup".to_owned();
            let problem = Problem::new(Kind::ClusterNotStarted, Critical, cause, "");
            status(all, 1).problems = vec![problem];
        },
        Health::Unavailable,
        &[Kind::ClusterNotStarted],
        "has no backup",
    );
}

#[test]
fn no_text_advises_a_loss_of_data_when_nodes_are_only_silent() {
    // Node 1 leads nothing, and misses no node, one node, or both others.
    for silent in [&[][..], &[2], &[2, 3]] {
        let (meta, mut statuses) = cluster();
        status(&mut statuses, 1).replicas.clear();
        statuses.extend(silent.iter().map(|id| (NodeId(*id), None)));
        let is_alone = silent.len() == 2;
        if is_alone {
            status(&mut statuses, 1).reachable_node_ids = vec![1];
        }
        let found = diagnose(NodeId(1), &meta, &statuses, TimestampMs(0));
        let texts = format!("{found:?}");
        for step in ["recover-", "restore", "mark-lost", "restart it"] {
            assert!(!texts.contains(step), "{found:#?}");
        }
        assert_eq!(texts.contains("it may be cut off"), is_alone, "{found:#?}");
        if is_alone {
            assert!(!texts.contains("do not work"), "{found:#?}");
            for problem in &found.problems {
                assert!(problem.message.contains("node 1"), "{problem:?}");
                assert!(problem.action.contains("ask another node"), "{problem:?}");
            }
        }
    }
}

#[test]
fn voter_that_awaits_its_snapshot_is_not_current() {
    check(
        |_, all| group(all).followers[1].may_need_snapshot = true,
        Health::Degraded,
        &[Kind::ShardUnderReplicated],
        "the replicas on node 3 do not work",
    );
}

#[test]
fn standby_names_the_node_that_blocks_a_merge() {
    let (mut meta, mut statuses) = cluster();
    meta.map = initial_map(&meta.map.nodes, 2, 3).expect("a map");
    let merged = SourcePosition {
        shard: ShardId(1),
        slots: SlotRange::ALL,
        index: 1,
    };
    meta.standby = Some(Standby {
        store: String::new(),
        source_cluster_id: String::new(),
        step: StandbyStep::Staging { merged: Vec::new() },
        position: SourceCheckpoint {
            shards: vec![merged],
            ..SourceCheckpoint::default()
        },
        replayed_through: Some(TimestampMs(0)),
        rewound_at: TimestampMs(0),
        promotion: None,
    });
    let blocking = |statuses: &Statuses| {
        let mut found = diagnose(NodeId(1), &meta, statuses, TimestampMs(0)).problems;
        found.retain(|problem| problem.kind() == Kind::StandbyLagging);
        found.pop().map(|problem| problem.node_ids)
    };
    assert_eq!(blocking(&statuses), None);
    statuses.insert(NodeId(3), None);
    assert_eq!(blocking(&statuses), Some(vec![3]));
}

#[test]
fn reduced_redundancy_names_its_cause() {
    use Kind::{DiskStalled, NodeDown, NodePartitioned, ShardUnderReplicated};
    check(
        |_, all| group(all).followers[1].lag_entries = 20_000,
        Health::Degraded,
        &[ShardUnderReplicated],
        "the replicas on node 3 do not work",
    );
    check(
        |_, all| {
            all.insert(NodeId(2), None);
            for other in [1, 3] {
                status(all, other).reachable_node_ids = vec![1, 3];
            }
            status(all, 1).unreachable_nodes = vec![UnreachableNode {
                node_id: 2,
                unreachable_ms: 192_000,
            }];
        },
        Health::Degraded,
        &[ShardUnderReplicated, NodeDown],
        "node 2 is unreachable for 3 min 12 s; in 6 min 48 s it is marked as lost, and its replicas are rebuilt when you add a node",
    );
    check(
        |_, all| {
            let problem = Problem::new(DiskStalled, Critical, String::new(), "");
            status(all, 2).problems = vec![Problem {
                node_ids: vec![2],
                ..problem
            }];
        },
        Health::Degraded,
        &[DiskStalled, ShardUnderReplicated],
        "the replicas on node 2 do not work",
    );
    check(
        |_, all| status(all, 2).reachable_node_ids = vec![1, 2],
        Health::Degraded,
        &[NodePartitioned],
        "node 3 runs, but has no link to node 2",
    );
}

fn report_unmet(statuses: &mut Statuses, rule: &str) {
    status(statuses, 1).placement = Some(PlacementSummary {
        unmet: vec![UnmetGoal {
            rule: rule.to_owned(),
            shard_id: 1,
            reason: "node 9 was removed".to_owned(),
        }],
        ..PlacementSummary::default()
    });
}

#[test]
fn rising_replication_factor_is_a_failure_only_if_something_fails() {
    check(
        |meta, _| meta.settings.replication_factor = 5,
        Health::Healthy,
        &[Kind::ReplicationFactorRising],
        "shard 1: not yet 5 replicas",
    );
    let is_reduced = |change| {
        let kinds = [Kind::ShardUnderReplicated];
        check(change, Health::Degraded, &kinds, "fewer than 5 working")
    };
    is_reduced(|meta, all| {
        meta.settings.replication_factor = 5;
        group(all).followers[1].lag_entries = 20_000;
    });
    is_reduced(|meta, all| {
        meta.settings.replication_factor = 5;
        report_unmet(all, "");
    });
    check(
        |_, all| report_unmet(all, "town-hall"),
        Health::Healthy,
        &[Kind::PlacementRuleUnmet],
        "placement rule town-hall is not met: node 9 was removed",
    );
}

#[test]
fn clocks_and_disks_are_degraded_but_settings_are_not() {
    check(
        |_, all| {
            node(all, 1).set_clock_state(ClockState::Skewed);
            node(all, 1).clock_offset_ms = 40 * 86_400_000 - 1;
            node(all, 2).set_clock_state(ClockState::Skewed);
        },
        Health::Degraded,
        &[Kind::ClockSkew, Kind::ClockSkew, Kind::ClockJump],
        "the clock of node 1 is 40 d ahead of the cluster time",
    );
    check(
        |_, all| {
            (node(all, 1).disk_bytes, node(all, 1).disk_free_bytes) = (100, 2);
            node(all, 2).state_bytes = 85 << 20;
        },
        Health::Degraded,
        &[Kind::DiskFillingUp; 2],
        "the disk of node 1 is 98 % full",
    );
    check(
        |meta, all| {
            meta.settings.rebalance = false;
            node(all, 1).version = "1.1.0".to_owned();
        },
        Health::Healthy,
        &[Kind::MixedReleases, Kind::RebalancingOff],
        "1.1.0 on node 1",
    );
}

/// Gives each node this many streams and connections, and limits of 300 streams and 150 connections.
fn connect(statuses: &mut Statuses, sessions: u32, connections: u32) {
    for id in 1..=3 {
        let node = node(statuses, id);
        (node.sessions, node.sessions_max) = (sessions, 300);
        (node.connections, node.connections_max) = (connections, 150);
    }
}

#[test]
fn client_capacity_is_low_when_the_other_nodes_cannot_hold_all_clients() {
    let is_low = |change, text| check(change, Health::Degraded, &[Kind::ClientCapacityLow], text);
    is_low(
        |_, all| {
            connect(all, 201, 1);
            node(all, 2).sessions_max = 9_000;
        },
        "clients have 603 streams, but if node 2 fails, the other nodes hold only 600",
    );
    is_low(|_, all| connect(all, 101, 101), "303 connections");
    is_low(
        |meta, all| {
            connect(all, 101, 1);
            let states = &mut meta.node_states;
            states.insert(NodeId(3), NodeState::Decommissioning);
        },
        "303 streams, but if node 2 fails, the other nodes hold only 300",
    );
}

#[test]
fn client_capacity_raises_no_false_alarm() {
    let is_quiet = |case: &str, change: fn(&mut MetaState, &mut Statuses)| {
        let (mut meta, mut statuses) = cluster();
        connect(&mut statuses, 200, 100);
        change(&mut meta, &mut statuses);
        let found = diagnose(NodeId(1), &meta, &statuses, TimestampMs(0)).problems;
        let is_low = |problem: &Problem| problem.kind() == Kind::ClientCapacityLow;
        assert!(!found.iter().any(is_low), "{case}: {found:#?}");
    };
    is_quiet("the clients just fit", |_, _| {});
    is_quiet("idle connections", |_, all| connect(all, 10, 150));
    is_quiet("a drain for a restart", |meta, _| {
        meta.node_states.insert(NodeId(3), NodeState::Draining);
    });
    is_quiet("a restart", |_, all| _ = all.insert(NodeId(3), None));
    is_quiet("a node of release 0.4", |_, all| {
        (node(all, 3).sessions_max, node(all, 3).connections_max) = (0, 0);
    });
    is_quiet("a single node", |meta, _| {
        meta.node_states.retain(|id, _| id.0 == 1);
    });
}

#[test]
fn span_has_milliseconds_only_below_a_second() {
    for (ms, text) in [
        (700, "700 ms"),
        (4_978, "5 s"),
        (59_600, "1 min"),
        (192_000, "3 min 12 s"),
        (7_530_000, "2 h 5 min"),
    ] {
        assert_eq!(duration_text(ms), text);
    }
}

#[test]
fn one_cause_is_one_problem_although_nodes_notice_it_at_different_times() {
    for (message, expected) in [
        ("the webhook has accepted no event for # s: reset", 1),
        ("the log archive fails, and is #s behind: reset", 1),
        ("API keys expire: shop expires in #h, bot has expired", 1),
        ("the webhook has accepted no event for 9 s: status 50#", 3),
        ("the search index of node # is 70s behind", 3),
    ] {
        let (meta, mut statuses) = cluster();
        for id in 1..=3_u64 {
            let message = message.replace('#', &id.to_string());
            status(&mut statuses, id).problems.push(Problem {
                node_ids: vec![id],
                ..Problem::new(Kind::WebhookBacklog, Warning, message, "check it")
            });
        }
        let problems = diagnose(NodeId(1), &meta, &statuses, TimestampMs(0)).problems;
        assert_eq!(problems.len(), expected, "{problems:#?}");
        let nodes = problems.into_iter().flat_map(|problem| problem.node_ids);
        assert_eq!(Vec::from_iter(nodes), [1, 2, 3]);
    }
}
