//! Changes of the members, and recovery after a lost quorum.

use carillon_raft::{MembershipChange, MembershipError, ProposalOutcome, RaftReplica, Retention};
use carillon_types::ids::{LogPosition, NodeId, ReplicaId};

use crate::cluster::harness::{Cluster, fast, until};
use crate::cluster::{config, payload, payloads};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_replaces_voter() {
    let mut cluster = Cluster::voting(fast()).await;
    for number in 0..50 {
        cluster.propose(payload(number)).await;
    }
    let leader = cluster.leader().await;
    cluster.nodes[leader]
        .group()
        .flush_and_purge(Retention::NONE)
        .await
        .unwrap();
    let fourth = cluster.add_node().await;
    let learner = cluster.nodes[fourth].me;
    let group = cluster.nodes[leader].group().clone();
    let change = MembershipChange::AddLearner(learner);
    group.change_replicas(change, config(&group)).await.unwrap();
    assert_eq!(group.status().learners, vec![learner]);
    // The start of the log was purged, so the learner needed a snapshot.
    until("the learner's state", || {
        cluster.nodes[fourth].payloads().len() == 50
    })
    .await;
    assert_eq!(cluster.nodes[fourth].installs(), 1);

    let leaving = (0..3).find(|node_index| *node_index != leader).unwrap();
    let voters: Vec<RaftReplica> = (0..4)
        .filter(|node_index| *node_index != leaving)
        .map(|node_index| cluster.nodes[node_index].me)
        .collect();
    let from = config(&group);
    let to_the_new = MembershipChange::Voters {
        voters: voters.clone(),
        retain: false,
    };
    let earlier = LogPosition {
        index: from.index - 1,
        ..from
    };
    // This change was decided before the learner was added, so it has no effect.
    let rejected = group.change_replicas(to_the_new.clone(), earlier).await;
    let rejected = rejected.unwrap_err();
    assert!(
        matches!(rejected, MembershipError::Rejected { .. }),
        "{rejected:?}"
    );
    assert_eq!(group.status().config, Some(from));
    let done = group.change_replicas(to_the_new.clone(), from).await;
    done.unwrap();
    let again = group.change_replicas(to_the_new, from).await.unwrap_err();
    assert!(
        matches!(again, MembershipError::Rejected { .. }),
        "{again:?}"
    );
    let mut now = group.status().voters;
    now.sort_unstable();
    assert_eq!((now, group.status().learners), (voters, Vec::new()));
    cluster.stop(leaving).await;
    for number in 50..80 {
        cluster.propose(payload(number)).await;
    }
    assert_eq!(cluster.converged(80).await, payloads(0..80));

    let unknown = RaftReplica {
        replica: ReplicaId(999),
        node: NodeId(9),
    };
    let to_unknown = MembershipChange::Voters {
        voters: vec![unknown],
        retain: false,
    };
    let rejected = group.change_replicas(to_unknown, config(&group)).await;
    let rejected = rejected.unwrap_err();
    assert!(
        matches!(rejected, MembershipError::Rejected { .. }),
        "{rejected:?}"
    );
    let follower = (0..4)
        .find(|node_index| *node_index != leader && *node_index != leaving)
        .unwrap();
    let rejected = cluster.nodes[follower]
        .group()
        .change_replicas(MembershipChange::AddLearner(unknown), config(&group))
        .await
        .unwrap_err();
    assert!(
        matches!(rejected, MembershipError::NotLeader { .. }),
        "{rejected:?}"
    );
    cluster.end().await;
}

/// The caller of a voter change disappears between the two steps of the change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_voter_change_can_be_finished() {
    let mut cluster = Cluster::voting(fast()).await;
    let new = [cluster.add_node().await, cluster.add_node().await];
    let leader = cluster.leader().await;
    let group = cluster.nodes[leader].group().clone();
    for node_index in new {
        let change = MembershipChange::AddLearner(cluster.nodes[node_index].me);
        group.change_replicas(change, config(&group)).await.unwrap();
    }
    cluster.propose(payload(0)).await;
    cluster.converged(1).await;
    // Without the new nodes, the joint configuration is written but not committed. So the second
    // step cannot happen before the caller has disappeared.
    for node_index in new {
        cluster.isolate(node_index);
    }
    let mut voters = vec![cluster.nodes[leader].me];
    voters.extend(new.map(|node_index| cluster.nodes[node_index].me));
    let change = MembershipChange::Voters {
        voters: voters.clone(),
        retain: false,
    };
    let (asks, from) = (group.clone(), config(&group));
    let asked = tokio::spawn(async move { asks.change_replicas(change, from).await });
    until("the joint configuration", || group.joint_config().is_some()).await;
    asked.abort();
    assert!(asked.await.unwrap_err().is_cancelled());
    for node_index in new {
        cluster.heal(node_index);
    }
    cluster.propose(payload(1)).await;
    let group = cluster.nodes[cluster.leader().await].group().clone();
    let joint_config = group
        .joint_config()
        .expect("the change must still be incomplete");
    let earlier = LogPosition {
        index: joint_config.index - 1,
        ..joint_config
    };
    let rejected = group.finish_voter_change(earlier).await.unwrap_err();
    assert!(
        matches!(rejected, MembershipError::Rejected { .. }),
        "{rejected:?}"
    );
    group.finish_voter_change(joint_config).await.unwrap();
    until("the new voters", || !group.status().changing).await;
    assert_eq!(group.joint_config(), None);
    let mut now = group.status().voters;
    now.sort_unstable();
    assert_eq!(now, voters);
    // The former voters are learners, which can be removed later.
    assert_eq!(group.status().learners.len(), 2);
    cluster.propose(payload(2)).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_can_be_removed() {
    let mut cluster = Cluster::voting(fast()).await;
    let fourth = cluster.add_node().await;
    let learner = cluster.nodes[fourth].me;
    let leader = cluster.leader().await;
    let group = cluster.nodes[leader].group().clone();
    for change in [
        MembershipChange::AddLearner(learner),
        MembershipChange::RemoveLearner(learner),
    ] {
        group.change_replicas(change, config(&group)).await.unwrap();
    }
    assert_eq!(group.status().learners, Vec::new());
    cluster.end().await;
}

/// Two of three replicas are lost. The third recreates the group with all of its entries, including
/// one that no majority had, and adds a new replica. The lost replicas return and change nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn surviving_replica_recreates_group_after_quorum_loss() {
    let mut cluster = Cluster::voting(fast()).await;
    for number in 0..50 {
        cluster.propose(payload(number)).await;
    }
    cluster.converged(50).await;
    let left = cluster.leader().await;
    let lost: Vec<usize> = (0..3).filter(|node_index| *node_index != left).collect();
    for node_index in &lost {
        cluster.stop(*node_index).await;
    }
    // Proposed to a leader that has lost its quorum, and never acknowledged.
    let (sender, answered) = tokio::sync::oneshot::channel();
    let group = cluster.nodes[left].group().clone();
    let done = move |outcome| drop(sender.send(outcome));
    group.propose(payload(50), done).await;
    group.decided().await;
    let term = group.status().term;
    drop(group);
    cluster.stop(left).await;
    // The leader may already have noticed the lost quorum. It then rejected the proposal.
    let count = match answered.await {
        Ok(ProposalOutcome::NotReady | ProposalOutcome::NotLeader { .. }) => 50,
        Ok(ProposalOutcome::Unknown) | Err(_) => 51,
        Ok(other) => panic!("{other:?}"),
    };

    let new = ReplicaId(900);
    let first = cluster.recover(left, new).await;
    let again = cluster.recover(left, new).await;
    assert_eq!(first, again, "the second recovery changed the group");
    cluster.run(left).await;
    let leader = cluster.leader().await;
    assert_eq!(leader, left);
    let all = || cluster.nodes[left].payloads();
    until("all of the log", || all().len() == count).await;
    assert_eq!(all(), payloads(0..count));
    let status = cluster.nodes[left].group().status();
    assert_eq!(status.voters, [cluster.nodes[left].me]);
    assert!(status.term > term + 1_000, "{status:?}");

    // The lost replicas elect a leader among themselves. Their messages reach no member of the new
    // group.
    for node_index in &lost {
        cluster.run(*node_index).await;
    }
    cluster.leader_except(left).await;
    assert!(cluster.nodes[left].group().leadership().borrow().me_leading);
    for node_index in &lost {
        cluster.stop(*node_index).await;
    }

    cluster.propose(payload(count)).await;
    let added = cluster.add_node().await;
    let me = cluster.nodes[added].me;
    let group = cluster.nodes[left].group().clone();
    let learner = MembershipChange::AddLearner(me);
    group
        .change_replicas(learner, config(&group))
        .await
        .unwrap();
    until("the new replica has all entries", || {
        cluster.nodes[added].payloads().len() == count + 1
    })
    .await;
    let voters = vec![cluster.nodes[left].me, me];
    let change = MembershipChange::Voters {
        voters,
        retain: false,
    };
    group.change_replicas(change, config(&group)).await.unwrap();
    cluster.propose(payload(count + 1)).await;
    let all = cluster.converged(count + 2).await;
    assert_eq!(all, payloads(0..count + 2));
    cluster.end().await;
}
