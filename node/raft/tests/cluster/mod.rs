//! Raft groups in one process: elections, replication, snapshots, restarts and membership changes.

mod chaos;
mod harness;
mod idle;
mod membership;
mod snapshots;

use std::time::{Duration, Instant};

use bytes::Bytes;
use carillon_raft::{
    ENTRY_BYTES_MAX, Group, ProposalOutcome, RaftReplica, ReadError, Role, TransferError,
};
use carillon_types::ids::{LogPosition, NodeId};
use harness::{Cluster, PATIENCE, fast, propose};

fn payload(number: usize) -> Bytes {
    Bytes::from(format!("payload {number}"))
}

fn payloads(range: std::ops::Range<usize>) -> Vec<Bytes> {
    range.map(payload).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_replicas_elect_leader_and_apply_same_entries() {
    let cluster = Cluster::voting(fast()).await;
    for number in 0..100 {
        cluster.propose(payload(number)).await;
    }
    assert_eq!(cluster.converged(100).await, payloads(0..100));

    let leader = cluster.leader().await;
    let leading = cluster.nodes[leader].me;
    cluster.nodes[leader].group().read_index().await.unwrap();
    for follower in cluster.nodes.iter().filter(|node| node.me != leading) {
        let group = follower.group();
        let redirected = propose(group, payload(0)).await;
        assert!(
            matches!(redirected, ProposalOutcome::NotLeader { leader: Some(node) } if node == leading.node),
            "{redirected:?}"
        );
        assert_eq!(
            group.read_index().await,
            Err(ReadError::NotLeader {
                leader: Some(leading.node)
            })
        );
        let leadership = *group.leadership().borrow();
        assert_eq!(
            (leadership.leader, leadership.me_leading, leadership.ready),
            (Some(leading), false, true)
        );
    }

    let status = cluster.nodes[leader].group().status();
    assert_eq!(
        (status.role, status.leader, status.changing),
        (Role::Leader, Some(leading), false)
    );
    assert_eq!(
        (
            status.voters.len(),
            status.learners.len(),
            status.followers.len()
        ),
        (3, 0, 2)
    );
    assert_eq!(
        status.applied.map(|position| position.index),
        status.last_log
    );

    // A second initialization changes nothing.
    let members: Vec<RaftReplica> = cluster.nodes.iter().map(|node| node.me).collect();
    cluster.nodes[1].group().initialize(&members).await.unwrap();

    let large = Bytes::from(vec![0; ENTRY_BYTES_MAX + 1]);
    let rejected = propose(cluster.nodes[leader].group(), large).await;
    assert!(matches!(
        rejected,
        ProposalOutcome::TooLarge {
            bytes_max: ENTRY_BYTES_MAX
        }
    ));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_with_full_disk_rejects_commands_but_votes() {
    let cluster = Cluster::voting(fast()).await;
    cluster.propose(payload(0)).await;
    cluster.converged(1).await;
    let leader = cluster.leader().await;
    let (full, third) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.fill_disk(full, true);
    // One of these two nodes must elect the other. The full node must then store the first entry of
    // the new term, although its leader first resends entries that it already has.
    cluster.isolate(leader);
    for to in [full, third] {
        while cluster.leader_except(leader).await != to {
            let from = cluster.nodes[full + third - to].group();
            let to = cluster.nodes[to].me.node;
            from.transfer_leader(to, PATIENCE).await.ok();
        }
    }
    cluster.heal(leader);
    for number in 1..20 {
        cluster.propose(payload(number)).await;
    }
    assert_eq!(cluster.nodes[full].payloads(), payloads(0..1));

    cluster.fill_disk(full, false);
    assert_eq!(cluster.converged(20).await, payloads(0..20));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_proposals_keep_their_order() {
    let cluster = Cluster::voting(fast()).await;
    let leader = cluster.leader().await;
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    for number in 0..2000 {
        let sender = sender.clone();
        let done = move |outcome| {
            sender
                .send((number, matches!(outcome, ProposalOutcome::Applied(_))))
                .ok();
        };
        cluster.nodes[leader]
            .group()
            .propose(payload(number), done)
            .await;
    }
    drop(sender);
    let mut answered = 0;
    while let Some((number, applied)) = receiver.recv().await {
        assert_eq!((number, applied), (answered, true));
        answered += 1;
    }
    assert_eq!(cluster.converged(2000).await, payloads(0..2000));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_of_maximum_size_are_replicated() {
    let cluster = Cluster::voting(fast()).await;
    for number in 0..6u8 {
        cluster
            .propose(vec![number; ENTRY_BYTES_MAX - usize::from(number)])
            .await;
    }
    cluster.converged(6).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_reads_need_a_majority() {
    let cluster = Cluster::voting(fast()).await;
    let leader = cluster.leader().await;
    let reads = (0..500).map(|_| {
        let group = cluster.nodes[leader].group().clone();
        tokio::spawn(async move { group.read_index().await })
    });
    for read in reads.collect::<Vec<_>>() {
        read.await.unwrap().unwrap();
    }
    let by_lease = async || cluster.nodes[leader].group().read_by_lease().await;
    by_lease().await.unwrap();
    // Without a majority, no read is confirmed.
    cluster.isolate(leader);
    let rejected = cluster.nodes[leader]
        .group()
        .read_index()
        .await
        .unwrap_err();
    assert!(
        matches!(
            rejected,
            ReadError::Timeout | ReadError::NotReady | ReadError::NotLeader { .. }
        ),
        "{rejected:?}"
    );
    // The lease has expired by now, too.
    assert!(by_lease().await.is_err());
    cluster.end().await;
}

fn config(group: &Group) -> LogPosition {
    group.status().config.expect("the group is initialized")
}

/// The test's thread wakes while the Raft core is still publishing the change on another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_leader_reports_no_leadership_after_transfer() {
    let cluster = Cluster::voting(fast()).await;
    let mut transfers = 0;
    for round in 0..300 {
        cluster.propose(payload(round)).await;
        let leader = cluster.leader().await;
        let target = cluster.nodes[(leader + 1) % 3].me;
        let group = cluster.nodes[leader].group();
        let term = group.status().term;
        // A busy machine may cause an election, and so fail the transfer.
        if group.transfer_leader(target.node, PATIENCE).await.is_ok() {
            let status = group.status();
            assert!(status.term > term, "round {round}: {status:?}");
            transfers += 1;
        }
    }
    assert!(transfers >= 100, "only {transfers} transfers succeeded");
}

/// The runtime has one thread, so the target is isolated before it receives the request.
#[tokio::test]
async fn transfer_ends_when_another_replica_wins_the_election() {
    let cluster = Cluster::voting(fast()).await;
    cluster.propose(payload(0)).await;
    cluster.converged(1).await;
    let leader = cluster.leader().await;
    let to = (leader + 1) % 3;
    let group = cluster.nodes[leader].group();
    let mut transfer = std::pin::pin!(group.transfer_leader(cluster.nodes[to].me.node, PATIENCE));
    // A busy machine may have caused an election.
    if futures_util::poll!(transfer.as_mut()).is_pending() {
        cluster.isolate(to);
        let error = transfer.await.unwrap_err();
        assert!(!matches!(error, TransferError::Timeout { .. }), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_to_requested_node() {
    let mut cluster = Cluster::voting(fast()).await;
    cluster.propose(payload(0)).await;
    for round in 1..6 {
        let leader = cluster.leader().await;
        let to = (leader + 1) % 3;
        let target = cluster.nodes[to].me;
        cluster.nodes[leader]
            .group()
            .transfer_leader(target.node, PATIENCE)
            .await
            .unwrap();
        assert_eq!(cluster.leader_except(leader).await, to);
        cluster.propose(payload(round)).await;
    }
    assert_eq!(cluster.converged(6).await, payloads(0..6));

    let leader = cluster.leader().await;
    let group = cluster.nodes[leader].group().clone();
    group
        .transfer_leader(cluster.nodes[leader].me.node, PATIENCE)
        .await
        .unwrap();
    let rejected = group
        .transfer_leader(NodeId(77), PATIENCE)
        .await
        .unwrap_err();
    assert!(
        matches!(rejected, TransferError::NotAVoter { .. }),
        "{rejected:?}"
    );
    let follower = (leader + 1) % 3;
    let rejected = cluster.nodes[follower]
        .group()
        .transfer_leader(NodeId(1), PATIENCE)
        .await
        .unwrap_err();
    assert!(
        matches!(
            rejected,
            TransferError::NotLeader {
                leader: Some(_),
                ..
            }
        ),
        "{rejected:?}"
    );
    let away = cluster.nodes[follower].me.node;
    cluster.stop(follower).await;
    let rejected = group
        .transfer_leader(away, Duration::from_millis(200))
        .await
        .unwrap_err();
    assert!(
        matches!(rejected, TransferError::Unreachable { .. }),
        "{rejected:?}"
    );
    // The rejected calls changed nothing.
    cluster.propose(payload(6)).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uncommitted_entries_of_isolated_leader_are_truncated() {
    let cluster = Cluster::voting(fast()).await;
    for number in 0..10 {
        cluster.propose(payload(number)).await;
    }
    cluster.converged(10).await;
    let old = cluster.leader().await;
    cluster.isolate(old);
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    for number in 0..20 {
        let sender = sender.clone();
        let lost = Bytes::from(format!("lost {number}"));
        cluster.nodes[old]
            .group()
            .propose(lost, move |outcome| drop(sender.send(outcome)))
            .await;
    }
    drop(sender);
    let new = cluster.leader_except(old).await;
    for number in 10..40 {
        let outcome = propose(cluster.nodes[new].group(), payload(number)).await;
        assert!(
            matches!(outcome, ProposalOutcome::Applied(_)),
            "{outcome:?}"
        );
    }
    cluster.heal(old);
    assert_eq!(cluster.converged(40).await, payloads(0..40));
    let mut unknown = 0;
    while let Some(outcome) = receiver.recv().await {
        match outcome {
            ProposalOutcome::Unknown => unknown += 1,
            ProposalOutcome::NotReady | ProposalOutcome::NotLeader { .. } => {}
            outcome => panic!("a lost proposal ended with {outcome:?}"),
        }
    }
    assert!(unknown > 0, "no entry was truncated");
    // The old leader's return did not depose the new one, because a replica asks the others before
    // it starts an election.
    assert_eq!(cluster.leader_except(old).await, new);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forced_election_replaces_dead_leader_at_once() {
    let slow = carillon_raft::GroupOptions {
        heartbeat: Duration::from_secs(2),
        election_timeout_min: Duration::from_secs(20),
        election_timeout_max: Duration::from_secs(25),
        read_timeout: Duration::from_secs(30),
        ..fast()
    };
    let mut cluster = Cluster::voting(slow).await;
    cluster.propose(payload(0)).await;
    cluster.converged(1).await;
    let dead = cluster.leader().await;
    let node = cluster.nodes[dead].me.node;
    let (first, second) = ((dead + 1) % 3, (dead + 2) % 3);
    assert!(
        !cluster.nodes[first]
            .group()
            .force_election(cluster.nodes[second].me.node)
            .await
            .unwrap(),
        "this node is not the leader"
    );
    cluster.stop(dead).await;
    let began = Instant::now();
    assert!(
        cluster.nodes[first]
            .group()
            .force_election(node)
            .await
            .unwrap()
    );
    cluster.propose(payload(1)).await;
    assert!(
        began.elapsed() < Duration::from_secs(10),
        "took {:?}",
        began.elapsed()
    );
    assert!(
        cluster.nodes[first]
            .group()
            .leadership()
            .borrow()
            .me_leading
    );
    assert!(
        !cluster.nodes[second]
            .group()
            .force_election(node)
            .await
            .unwrap(),
        "the leader has already changed"
    );
    cluster.end().await;
}

/// openraft waits for its back-off inside the stream of requests that it passes to `stream_append`.
/// If the network returns an error before it polls this stream, openraft retries at once in an
/// endless loop. This bug once wrote 14 GB of log in 20 minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_peer_is_retried_with_back_off() {
    const DOWN: Duration = Duration::from_secs(2);
    // Long timeouts keep the same leader, whose attempts the test counts.
    let patient = carillon_raft::GroupOptions {
        election_timeout_min: Duration::from_secs(2),
        election_timeout_max: Duration::from_secs(3),
        read_timeout: Duration::from_secs(5),
        ..fast()
    };
    let cluster = Cluster::voting(patient).await;
    cluster.propose(payload(0)).await;
    cluster.converged(1).await;
    let leader = cluster.leader().await;
    let lost = (leader + 1) % 3;
    cluster.isolate(lost);
    let began = Instant::now();
    let before = cluster.append_streams(leader, lost);
    // Proposes continuously, so that there is always something to replicate.
    let mut proposed = 1;
    while began.elapsed() < DOWN {
        cluster.propose(payload(proposed)).await;
        proposed += 1;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let tries = cluster.append_streams(leader, lost) - before;
    // Heartbeats count as streams, too. On a slow machine the loop runs longer than `DOWN`, so the
    // limit uses the measured time.
    let heartbeats = began.elapsed().as_millis() as u64 / fast().heartbeat.as_millis() as u64;
    assert!(
        (1..=heartbeats * 2).contains(&tries),
        "{tries} tries in {:?}",
        began.elapsed()
    );
    assert_eq!(cluster.leader().await, leader);
    cluster.heal(lost);
    assert_eq!(cluster.converged(proposed).await, payloads(0..proposed));
    cluster.end().await;
}
