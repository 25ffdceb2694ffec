//! An idle group wakes only for its heartbeats, and still replaces its leader in time.

use std::time::{Duration, Instant};

use carillon_raft::GroupOptions;

use crate::cluster::harness::{Cluster, PATIENCE, fast};
use crate::cluster::{payload, payloads};

/// With openraft's ticks, three replicas would wake their thread 15 times in each heartbeat interval.
const WAKE_UPS_PER_HEARTBEAT_MAX: u128 = 7;

/// Starts a group whose replicas have all heard their leader, and returns the leader's index.
async fn idle_group(options: GroupOptions) -> (Cluster, usize) {
    let heartbeat = options.heartbeat;
    let cluster = Cluster::voting(options).await;
    cluster.propose(payload(0)).await;
    cluster.converged(1).await;
    // The commit index follows the entry within a heartbeat interval.
    tokio::time::sleep(heartbeat * 2).await;
    let leader = cluster.leader().await;
    (cluster, leader)
}

/// The runtime has one thread, which all replicas share.
#[tokio::test]
async fn idle_group_wakes_only_for_its_heartbeats() {
    let heartbeat = Duration::from_millis(100);
    // Long timeouts keep the same leader on a busy machine.
    let (cluster, leader) = idle_group(GroupOptions {
        heartbeat,
        election_timeout_min: Duration::from_secs(2),
        election_timeout_max: Duration::from_secs(3),
        read_timeout: Duration::from_secs(5),
        ..fast()
    })
    .await;
    let runtime = tokio::runtime::Handle::current().metrics();
    let counts = || {
        let heartbeats = cluster.append_streams(leader, (leader + 1) % 3);
        [runtime.worker_park_count(0), heartbeats].map(u128::from)
    };
    let (began, before) = (Instant::now(), counts());
    tokio::time::sleep(heartbeat * 15).await;
    let after = counts();
    let (wake_ups, heartbeats) = (after[0] - before[0], after[1] - before[1]);
    let rounds = began.elapsed().as_millis() / heartbeat.as_millis() + 1;
    let seen = format!("{wake_ups} wake-ups and {heartbeats} heartbeats in {rounds} intervals");
    assert!(wake_ups <= rounds * WAKE_UPS_PER_HEARTBEAT_MAX, "{seen}");
    assert!((3..=rounds + 1).contains(&heartbeats), "{seen}");
    cluster.end().await;
}

#[tokio::test]
async fn idle_followers_elect_a_leader_when_its_links_are_cut() {
    let (cluster, old) = idle_group(fast()).await;
    cluster.isolate(old);
    cluster.leader_except(old).await;
    cluster.end().await;
}

#[tokio::test]
async fn idle_followers_elect_a_leader_when_only_its_replica_stops() {
    let (cluster, old) = idle_group(fast()).await;
    cluster.nodes[old].group().shutdown().await;
    cluster.leader_except(old).await;
    cluster.end().await;
}

#[tokio::test]
async fn former_leader_campaigns_when_no_other_replica_can_win() {
    let (mut cluster, first) = idle_group(fast()).await;
    let (second, lagging) = ((first + 1) % 3, (first + 2) % 3);
    cluster.isolate(lagging);
    let (group, to) = (cluster.nodes[first].group(), cluster.nodes[second].me.node);
    // A busy machine may cause an election instead. Either way `lagging` lacks the next entry.
    let _ = group.transfer_leader(to, PATIENCE).await;
    cluster.propose(payload(1)).await;
    cluster.stop(second).await;
    cluster.heal(lagging);
    assert_eq!(cluster.converged(2).await, payloads(0..2));
    cluster.end().await;
}
