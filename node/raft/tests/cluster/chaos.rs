//! Random faults during proposals: the test isolates, stops and restarts nodes, purges logs and
//! moves leaders. A restarted node loses the state that its machine has not flushed. The test
//! checks that no acknowledged proposal is lost, that all replicas end with the same state, and
//! that proposals are acknowledged again after each round of faults.

use std::time::Duration;

use bytes::Bytes;
use carillon_raft::{ProposalOutcome, Retention};
use parking_lot::Mutex;
use std::sync::Arc;

use crate::cluster::harness::{Cluster, fast, until};

/// Each round ends with the repair of all faults.
const ROUNDS: u64 = 6;
const STEPS_PER_ROUND: u64 = 10;
const PROPOSALS_PER_STEP: u64 = 15;

/// A small random number generator, so that a printed seed reproduces the choices.
struct Choices(u64);

impl Choices {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 33) % end
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_proposals_survive_random_faults() {
    let seed = std::env::var("CARILLON_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("CARILLON_TEST_SEED={seed}");
    let mut choices = Choices(seed);
    let mut cluster = Cluster::voting(fast()).await;
    let acknowledged: Arc<Mutex<Vec<Bytes>>> = Arc::default();
    let mut proposed = 0;
    for round in 0..ROUNDS {
        for _ in 0..STEPS_PER_ROUND {
            let node_index = choices.below(3) as usize;
            let stopped = cluster.nodes.iter().position(|node| !node.is_running());
            match choices.below(6) {
                0 => cluster.isolate(node_index),
                1 => cluster.heal(node_index),
                2 => match stopped {
                    Some(stopped) => cluster.run(stopped).await,
                    None => cluster.stop(node_index).await,
                },
                3 if cluster.nodes[node_index].is_running() => {
                    let keep = choices.below(20);
                    cluster.nodes[node_index]
                        .group()
                        .flush_and_purge(Retention::entries(keep))
                        .await
                        .ok();
                }
                4 if cluster.nodes[node_index].is_running() => {
                    let to = cluster.nodes[choices.below(3) as usize].me.node;
                    cluster.nodes[node_index]
                        .group()
                        .transfer_leader(to, Duration::from_millis(300))
                        .await
                        .ok();
                }
                _ => {}
            }
            for _ in 0..PROPOSALS_PER_STEP {
                let payload = Bytes::from(proposed.to_string());
                proposed += 1;
                // Proposes to every node that considers itself the leader, including isolated ones.
                for node in cluster.nodes.iter().filter(|node| node.is_running()) {
                    if node.group().leadership().borrow().me_leading {
                        let acknowledged = Arc::clone(&acknowledged);
                        let acknowledgement = payload.clone();
                        let done = move |outcome| {
                            if matches!(outcome, ProposalOutcome::Applied(_)) {
                                acknowledged.lock().push(acknowledgement);
                            }
                        };
                        node.group().propose(payload.clone(), done).await;
                    }
                }
            }
            tokio::time::sleep(Duration::from_millis(choices.below(150))).await;
        }
        for node_index in 0..3 {
            if !cluster.nodes[node_index].is_running() {
                cluster.run(node_index).await;
            }
        }
        for node_index in 0..3 {
            cluster.heal(node_index);
        }
        let calm = format!("end of round {round}");
        cluster.propose(calm.clone()).await;
        acknowledged.lock().push(calm.into());
    }
    cluster.propose("the end").await;
    until("the end everywhere", || {
        cluster
            .nodes
            .iter()
            .all(|node| node.payloads().last() == Some(&Bytes::from("the end")))
    })
    .await;
    let first = cluster.nodes[0].payloads();
    for node in &cluster.nodes[1..] {
        assert!(node.payloads() == first, "replicas differ, seed {seed}");
    }
    let mut positions = std::collections::HashMap::new();
    for (position, payload) in first.iter().enumerate() {
        positions.entry(payload.clone()).or_insert(position);
    }
    let acknowledged = acknowledged.lock().clone();
    println!("{} proposals were acknowledged", acknowledged.len());
    for payload in &acknowledged {
        assert!(
            positions.contains_key(payload),
            "proposal {payload:?} is lost, seed {seed}"
        );
    }
    cluster.end().await;
}
