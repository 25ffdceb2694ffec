//! Restarts, purged logs and snapshots.

use carillon_raft::{
    AppliedRecord, GroupError, MembershipChange, ProposalOutcome, RaftReplica, ReadError, Retention,
};

use crate::cluster::harness::{Cluster, State, fast, propose, until};
use crate::cluster::{config, payload, payloads};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_that_needs_purged_entries_gets_snapshot() {
    let mut cluster = Cluster::voting(fast()).await;
    for number in 0..20 {
        cluster.propose(payload(number)).await;
    }
    cluster.converged(20).await;
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    cluster.stop(away).await;
    for number in 20..220 {
        cluster.propose(payload(number)).await;
    }
    for node in cluster.nodes.iter().filter(|node| node.is_running()) {
        let flushed = node
            .group()
            .flush_and_purge(Retention::entries(10))
            .await
            .unwrap()
            .unwrap();
        let group = node.group().clone();
        until("the purge", || {
            group
                .status()
                .purged
                .is_some_and(|purged| purged.index == flushed.index - 10)
        })
        .await;
        assert!(group.status().flushed.unwrap().index >= flushed.index);
    }
    cluster.run(away).await;
    assert_eq!(cluster.converged(220).await, payloads(0..220));
    assert_eq!(cluster.nodes[away].installs(), 1);

    // After the snapshot the node continues with the log, even after a restart from the state that
    // the snapshot made durable.
    for number in 220..240 {
        cluster.propose(payload(number)).await;
    }
    cluster.converged(240).await;
    cluster.stop(away).await;
    cluster.propose(payload(240)).await;
    cluster.run(away).await;
    assert_eq!(cluster.converged(241).await, payloads(0..241));
    assert_eq!(cluster.nodes[away].installs(), 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_keeps_the_log_after_a_slow_snapshot_within_its_limit() {
    for (catch_up_bytes, snapshots) in [(1 << 20, 1), (100, 2)] {
        let retention = Retention {
            catch_up_bytes,
            ..Retention::entries(10)
        };
        let mut cluster = Cluster::voting(fast()).await;
        cluster.propose(payload(0)).await;
        cluster.converged(1).await;
        let leader = cluster.leader().await;
        let (group, away) = (cluster.nodes[leader].group().clone(), (leader + 1) % 3);
        cluster.stop(away).await;
        for number in 1..30 {
            cluster.propose(payload(number)).await;
        }
        group.flush_and_purge(Retention::entries(10)).await.unwrap();
        let needs_snapshot = || {
            group
                .status()
                .followers
                .iter()
                .any(|follower| follower.may_need_snapshot)
        };
        until("the purge", needs_snapshot).await;

        let delay = cluster.delay_snapshots().await;
        cluster.run(away).await;
        until("the snapshot", || cluster.snapshots_begun() > 0).await;
        for number in 30..60 {
            cluster.propose(payload(number)).await;
        }
        group.flush_and_purge(retention).await.unwrap();
        group.decided().await;
        assert!(needs_snapshot());
        drop(delay);
        assert_eq!(cluster.converged(60).await, payloads(0..60));
        assert_eq!(cluster.nodes[away].installs(), snapshots);

        until("the followers' answers", || {
            group
                .status()
                .followers
                .iter()
                .all(|follower| follower.lag_entries == 0)
        })
        .await;
        let flushed = group.flush_and_purge(retention).await.unwrap().unwrap();
        until("the purge of the kept entries", || {
            group.status().purged.map(|purged| purged.index) == Some(flushed.index - 10)
        })
        .await;
        assert!(!needs_snapshot());
        cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_restarts_after_purge() {
    let mut cluster = Cluster::voting(fast()).await;
    for number in 0..150 {
        cluster.propose(payload(number)).await;
    }
    cluster.converged(150).await;
    for node in &cluster.nodes {
        node.group()
            .flush_and_purge(Retention::entries(5))
            .await
            .unwrap();
    }
    // Applied but not flushed, so the entries are applied again from the log.
    for number in 150..180 {
        cluster.propose(payload(number)).await;
    }
    cluster.converged(180).await;
    for round in 0..2 {
        for node_index in 0..3 {
            cluster.stop(node_index).await;
        }
        for node_index in 0..3 {
            cluster.run(node_index).await;
        }
        cluster.propose(payload(180 + round)).await;
        assert_eq!(
            cluster.converged(181 + round).await,
            payloads(0..181 + round)
        );
    }
    // A purge that should keep more entries than there are purges nothing.
    let leader = cluster.leader().await;
    let before = cluster.nodes[leader].group().status().purged;
    cluster.nodes[leader]
        .group()
        .flush_and_purge(Retention::entries(1_000_000))
        .await
        .unwrap();
    assert_eq!(cluster.nodes[leader].group().status().purged, before);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_starts_from_existing_state() {
    let mut cluster = Cluster::start(3, fast()).await;
    let voters: Vec<RaftReplica> = cluster.nodes.iter().map(|node| node.me).collect();
    let inherited = State {
        applied: Some(AppliedRecord::beginning(&voters).encode()),
        payloads: vec![(0, payload(0))],
    };
    // The third node starts later with an empty state.
    for node_index in 0..2 {
        cluster.run_from(node_index, inherited.clone()).await;
    }
    cluster.nodes[0].group().campaign().await.unwrap();
    cluster.leader().await;
    for number in 1..20 {
        cluster.propose(payload(number)).await;
    }
    assert_eq!(cluster.converged(20).await, payloads(0..20));
    assert_eq!(cluster.nodes[2].installs(), 1);
    for node in &cluster.nodes[..3] {
        let mut members = node.group().status().voters;
        members.sort_unstable();
        assert_eq!(members, voters);
    }
    // Restarts all nodes: two with their flushed state, one with only its initial state.
    for node in &cluster.nodes[..2] {
        node.group().flush_and_purge(Retention::NONE).await.unwrap();
    }
    for node_index in 0..3 {
        cluster.stop(node_index).await;
    }
    for node_index in 0..3 {
        cluster.run(node_index).await;
    }
    cluster.propose(payload(20)).await;
    assert_eq!(cluster.converged(21).await, payloads(0..21));
    cluster.end().await;
}

/// The first log entries may be about a different state than the one with which the replica starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_that_requires_snapshot_rejects_first_log_entries() {
    let mut cluster = Cluster::voting(fast()).await;
    for number in 0..50 {
        cluster.propose(payload(number)).await;
    }
    let leader = cluster.leader().await;
    let fourth = cluster.add_node().await;
    cluster.nodes[fourth].group().require_snapshot();
    let group = cluster.nodes[leader].group().clone();
    let change = MembershipChange::AddLearner(cluster.nodes[fourth].me);
    group.change_replicas(change, config(&group)).await.unwrap();
    for number in 50..60 {
        cluster.propose(payload(number)).await;
    }
    // Purges only the first entry. The others stay for followers that lack them.
    let applied = group.status().applied.unwrap().index;
    let retention = Retention::entries(applied);
    group.flush_and_purge(retention).await.unwrap();
    until("the learner's state", || {
        cluster.nodes[fourth].payloads().len() == 60
    })
    .await;
    assert_eq!(cluster.nodes[fourth].installs(), 1);
    // After the snapshot the replica continues with the log.
    cluster.propose(payload(60)).await;
    until("the next entry", || {
        cluster.nodes[fourth].payloads().len() == 61
    })
    .await;
    assert_eq!(cluster.nodes[fourth].installs(), 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_replica_elects_itself() {
    let mut cluster = Cluster::start(1, fast()).await;
    cluster.nodes[0]
        .group()
        .initialize(&[cluster.nodes[0].me])
        .await
        .unwrap();
    for number in 0..10 {
        cluster.propose(payload(number)).await;
    }
    cluster.nodes[0].group().read_index().await.unwrap();
    let flushed = cluster.nodes[0]
        .group()
        .flush_and_purge(Retention::NONE)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        Some(flushed.index),
        cluster.nodes[0].group().status().last_log
    );
    cluster.stop(0).await;
    cluster.run(0).await;
    cluster.propose(payload(10)).await;
    assert_eq!(cluster.converged(11).await, payloads(0..11));
    // If the state is lost, the purged entries are missing, so the replica must not start.
    let group = cluster.nodes[0].group().clone();
    let flushed = group.flush_and_purge(Retention::NONE).await.unwrap();
    until("the purge", || group.status().purged == flushed).await;
    cluster.stop(0).await;
    let kept = std::mem::take(&mut *cluster.nodes[0].disk.durable.lock());
    let rejected = cluster.try_run(0).await.unwrap_err();
    assert!(
        matches!(rejected, GroupError::StateBehindLog { applied: None, .. }),
        "{rejected:?}"
    );
    *cluster.nodes[0].disk.durable.lock() = kept;
    cluster.run(0).await;
    assert_eq!(cluster.converged(11).await, payloads(0..11));

    let group = cluster.nodes[0].group().clone();
    cluster.end().await;
    assert_eq!(group.read_index().await, Err(ReadError::Stopped));
    assert!(matches!(
        propose(&group, payload(0)).await,
        ProposalOutcome::Unknown
    ));
    assert!(!group.stopped().await.is_empty());
}
