//! Measures the recovery after the loss of a node. Messages go to every shard through the remaining
//! nodes. Then one node is killed, or paused so that its connections stay open. For each shard, the
//! benchmark measures the time to the first acknowledgement of a later send.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use carillon_client::AdminClient;
use carillon_client::admin_proto::{NodeStatus, ShardStatus};
use carillon_types::slots::Slot;
use clap::Args;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::nodes::{self, NodeProcess, Signal};
use super::population::direct;
use super::{Targets, say};
use crate::load::fleet::{Clock, Fleet, Listener, Reasons};
use crate::load::meter::{Meter, Nanos, STAMP_BYTES};
use carillon_cli::duration::parse_duration;
use carillon_cli::failure::advised;
use carillon_cli::output;

/// Interval between two sends to each shard.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// How long all shards must work before the node is lost.
const STEADY: Duration = Duration::from_secs(2);
/// Timeout for that state.
const STEADY_LIMIT: Duration = Duration::from_secs(15);
/// Timeout until each shard has its preferred leader. After a restart, nodes get their leaderships
/// back one by one.
const SETTLED_LIMIT: Duration = Duration::from_secs(60);
const SETTLED_POLL: Duration = Duration::from_millis(500);
/// Maximum number of IDs to try for a conversation of a shard. One in some thousands belongs to it.
const IDS_TRIED_MAX: u32 = 1_000_000;

#[derive(Debug, Args)]
pub struct FailoverArguments {
    /// Node ID (default: the node with the most leaders)
    #[arg(long)]
    node: Option<u64>,
    /// Pause the node (SIGSTOP) instead of killing it
    ///
    /// Its connections stay open. The node continues after the measurement.
    #[arg(long)]
    pause: bool,
    /// Maximum time to wait for the last shard
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Serialize)]
pub struct FailoverReport {
    node_id: u64,
    paused: bool,
    /// Time from the signal until the last shard acknowledged a later send.
    all_shards_after_ms: Option<f64>,
    /// Elections until then in shards whose leaders were on other nodes, and so had no reason for
    /// an election. `None` if the cluster did not respond.
    spurious_elections: Option<u64>,
    shards: Vec<ShardFailover>,
    failed: BTreeMap<String, u64>,
}

#[derive(Debug, Serialize)]
struct ShardFailover {
    shard_id: u32,
    leader_before: u64,
    /// `None` if the timeout expired first.
    acknowledged_after_ms: Option<f64>,
}

/// Results of the sends to all shards.
struct Probes {
    /// When the node was lost. `Nanos::MAX` until then, so that no send counts as a later one.
    lost_at: AtomicU64,
    seen: Mutex<Acknowledgements>,
    changed: Notify,
}

struct Acknowledgements {
    /// For each shard: the time of its first acknowledgement, and of the first for a send after the loss.
    first: Vec<Option<Nanos>>,
    first_after: Vec<Option<Nanos>>,
    failed: Reasons,
}

impl Probes {
    fn new(shards: usize) -> Self {
        Self {
            lost_at: AtomicU64::new(Nanos::MAX),
            seen: Mutex::new(Acknowledgements {
                first: vec![None; shards],
                first_after: vec![None; shards],
                failed: Reasons::default(),
            }),
            changed: Notify::new(),
        }
    }

    fn seen(&self) -> MutexGuard<'_, Acknowledgements> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the condition is true. Cancel-safe.
    async fn until(&self, condition: impl Fn(&Acknowledgements) -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition(&self.seen()) {
                return;
            }
            changed.await;
        }
    }
}

/// Each shard has one user, so the index of a user is that of its shard.
impl Listener for Probes {
    fn sent(&self, shard: usize, sent_at: u64, now: Nanos) {
        let mut seen = self.seen();
        let mut has_changed = false;
        if seen.first[shard].is_none() {
            seen.first[shard] = Some(now);
            has_changed = true;
        }
        let after = sent_at >= self.lost_at.load(Ordering::Relaxed);
        if after && seen.first_after[shard].is_none() {
            seen.first_after[shard] = Some(now);
            has_changed = true;
        }
        if has_changed {
            self.changed.notify_one();
        }
    }

    fn failed(&self, _shard: usize, _sent_at: u64, reason: &str) {
        self.seen().failed.add(reason, 1);
    }

    fn ended(&self, _shard: usize, why: &str, unanswered: u32) {
        self.seen().failed.add(why, u64::from(unanswered.max(1)));
    }
}

/// Resumes a paused node when this value is dropped.
struct ResumeOnDrop<'a>(&'a NodeProcess);

impl Drop for ResumeOnDrop<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.signal(Signal::Continue) {
            say(&format!("cannot resume node {}: {error}", self.0.pid));
        }
    }
}

/// Kills or pauses a node, and measures the recovery.
pub async fn run(
    arguments: &FailoverArguments,
    targets: &Targets,
) -> anyhow::Result<FailoverReport> {
    let admin = AdminClient::new(&targets.endpoints)?;
    let shards = settled(&admin).await?;
    let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
    let (lost, others) = choose(arguments.node, nodes, targets)?;
    let probes = Arc::new(Probes::new(shards.len()));
    let clock = Clock::start();
    let users: Vec<String> = (0..shards.len()).map(|n| format!("bench-p{n}")).collect();
    let rooms = shards
        .iter()
        .zip(&users)
        .map(|(shard, user)| room_of(shard, user))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let fleet = Fleet::connect(clock, &others, &users, users.len(), probes.clone())
        .await
        .context("cannot connect to the remaining nodes")?;
    let probing = tokio::spawn(probe(fleet, clock, rooms));
    timeout(
        STEADY_LIMIT,
        probes.until(|seen| seen.first.iter().all(Option::is_some)),
    )
    .await
    .context("some shards did not acknowledge sends before the loss of the node")?;
    tokio::time::sleep(STEADY).await;

    let signal = if arguments.pause {
        Signal::Stop
    } else {
        Signal::Kill
    };
    say(&format!(
        "{} node {} (pid {})",
        if arguments.pause {
            "pausing"
        } else {
            "killing"
        },
        lost.0,
        lost.1.pid
    ));
    let lost_at = clock.now_ns();
    probes.lost_at.store(lost_at, Ordering::Relaxed);
    lost.1.signal(signal).context("cannot signal the node")?;
    let _continue = arguments.pause.then(|| ResumeOnDrop(&lost.1));
    let recovered = probes.until(|seen| seen.first_after.iter().all(Option::is_some));
    // After a timeout, the report shows which shards are missing.
    let _ = timeout(arguments.timeout, recovered).await;
    probing.abort();
    // Without this response, only the number of elections is missing.
    let after = AdminClient::new(&others)?.list_shards(None).await.ok();
    let spurious = after.map(|after| spurious_elections(&shards, &after, lost.0));
    Ok(FailoverReport {
        spurious_elections: spurious,
        ..report(arguments.pause, lost.0, lost_at, &shards, &probes)
    })
}

/// Counts elections in shards whose leader was not on the lost node.
fn spurious_elections(before: &[ShardStatus], after: &[ShardStatus], lost: u64) -> u64 {
    let term = |shard: &ShardStatus| {
        let terms = shard.replicas.iter().map(|replica| replica.term);
        terms.max().unwrap_or(0)
    };
    let others = before.iter().filter(|shard| shard.leader_node_id != lost);
    let begun = others.map(|shard| {
        let now = after.iter().find(|now| now.shard_id == shard.shard_id);
        now.map_or(0, |now| term(now).saturating_sub(term(shard)))
    });
    begun.sum()
}

/// Returns the shards when each has its preferred leader. After a timeout, reports that and returns
/// their current state.
async fn settled(admin: &AdminClient) -> anyhow::Result<Vec<ShardStatus>> {
    let deadline = Instant::now() + SETTLED_LIMIT;
    loop {
        let mut shards = admin
            .list_shards(None)
            .await
            .context("cannot list the shards")?;
        // The meta group stores no messages.
        shards.retain(|shard| shard.shard_id != 0);
        let elsewhere =
            |shard: &&ShardStatus| shard.leader_node_id != shard.preferred_leader_node_id;
        let elsewhere = shards.iter().filter(elsewhere).count();
        if elsewhere == 0 {
            return Ok(shards);
        }
        if Instant::now() >= deadline {
            say(&format!(
                "{elsewhere} shards do not have their preferred leader yet"
            ));
            return Ok(shards);
        }
        tokio::time::sleep(SETTLED_POLL).await;
    }
}

/// Returns the node to lose with its process, and the addresses of the others.
fn choose(
    wanted: Option<u64>,
    nodes: Vec<NodeStatus>,
    targets: &Targets,
) -> anyhow::Result<((u64, NodeProcess), Vec<String>)> {
    let up: Vec<NodeStatus> = nodes.into_iter().filter(|node| node.up).collect();
    let lost = match wanted {
        Some(id) => up.iter().find(|node| node.node_id == id),
        None => up.iter().max_by_key(|node| node.leaders),
    };
    let lost = lost.context("the selected node is not reachable")?;
    if up.len() < 3 {
        return Err(advised(
            format!(
                "only {} nodes are reachable; without another one there is no majority",
                up.len()
            ),
            "start all nodes of the cluster",
        ));
    }

    let known = targets.nodes.iter();
    let process = known
        .into_iter()
        .find(|process| process.endpoint == lost.client_address)
        .cloned()
        .or_else(|| nodes::find(std::slice::from_ref(&lost.client_address)).pop());
    let Some(process) = process else {
        return Err(advised(
            format!(
                "cannot find a process that listens on {} on this machine",
                lost.client_address
            ),
            "run the benchmark on the machine of the nodes and as their user, or set --pids",
        ));
    };

    let others = up
        .iter()
        .filter(|node| node.node_id != lost.node_id)
        .map(|node| node.client_address.clone())
        .collect();
    Ok(((lost.node_id, process), others))
}

/// Returns a direct conversation of a user that belongs to a shard.
fn room_of(shard: &ShardStatus, user: &str) -> anyhow::Result<Bytes> {
    let slots = shard.slot_first..=shard.slot_last;
    (0..IDS_TRIED_MAX)
        .map(|n| direct(user, &format!("bench-probe-{n}")))
        .find(|id| slots.contains(&u32::from(Slot::of(id).get())))
        .with_context(|| format!("cannot find a conversation ID for shard {}", shard.shard_id))
}

/// Sends to every shard until the task is aborted.
async fn probe(fleet: Arc<Fleet>, clock: Clock, rooms: Vec<Bytes>) {
    let run: u64 = rand::random();
    let stamp = Meter::new(run, 0);
    let mut ticks = interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        for (shard, room) in rooms.iter().enumerate() {
            let now = clock.now_ns();
            let content = stamp.content(now, STAMP_BYTES);
            let id = format!("{run:x}-{shard}-{now:x}");
            // With 256 unanswered sends, another one gives no new information. The reader reports a
            // closed stream.
            let _ = fleet.send(shard, now, room.clone(), id, content);
        }
    }
}

fn report(
    paused: bool,
    node_id: u64,
    lost_at: Nanos,
    shards: &[ShardStatus],
    probes: &Probes,
) -> FailoverReport {
    let seen = probes.seen();
    let ms = |at: Nanos| (at.saturating_sub(lost_at)) as f64 / 1e6;
    let shards: Vec<ShardFailover> = shards
        .iter()
        .zip(&seen.first_after)
        .map(|(shard, first_after)| ShardFailover {
            shard_id: shard.shard_id,
            leader_before: shard.leader_node_id,
            acknowledged_after_ms: first_after.map(ms),
        })
        .collect();
    let all: Option<Vec<f64>> = shards.iter().map(|s| s.acknowledged_after_ms).collect();
    FailoverReport {
        node_id,
        paused,
        all_shards_after_ms: all.map(|all| all.into_iter().fold(0.0, f64::max)),
        spurious_elections: None,
        failed: seen.failed.clone().into_map(),
        shards,
    }
}

impl FailoverReport {
    /// Returns the name of the output file.
    pub fn name(&self) -> &'static str {
        if self.paused {
            "failover-pause"
        } else {
            "failover-kill"
        }
    }

    pub fn show(&self) -> io::Result<()> {
        let how = if self.paused { "paused" } else { "killed" };
        let after = match self.all_shards_after_ms {
            Some(ms) => format!("all shards recovered after {ms:.0} ms"),
            None => "some shards did not recover within the timeout".to_owned(),
        };
        output::line(&format!("node {} {how}: {after}", self.node_id))?;
        let elections = match self.spurious_elections {
            Some(0) => "no elections in the other shards".to_owned(),
            Some(count) => format!("{count} elections in the other shards"),
            None => "the number of elections in the other shards is unknown".to_owned(),
        };
        output::line(&elections)?;
        let mut table = output::table(&["shard", "leader before", "recovered after ms"]);
        for shard in &self.shards {
            table.add_row([
                shard.shard_id.to_string(),
                format!("node {}", shard.leader_before),
                shard
                    .acknowledged_after_ms
                    .map_or_else(|| "not recovered".to_owned(), |ms| format!("{ms:.0}")),
            ]);
        }
        output::show(&table)?;
        for (reason, count) in &self.failed {
            output::line(&format!("{count} × {reason}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_client::admin_proto::ReplicaStatus;

    #[test]
    fn spurious_elections_exclude_shards_of_the_lost_node() {
        let shard = |shard_id, leader_node_id, term| ShardStatus {
            shard_id,
            leader_node_id,
            replicas: vec![
                ReplicaStatus::default(),
                ReplicaStatus {
                    term,
                    ..ReplicaStatus::default()
                },
            ],
            ..ShardStatus::default()
        };
        let before = [shard(1, 1, 5), shard(2, 2, 5), shard(3, 3, 5)];
        let after = [shard(1, 2, 9), shard(2, 2, 5), shard(3, 2, 7)];
        assert_eq!(spurious_elections(&before, &after, 1), 2);
        assert_eq!(spurious_elections(&before, &before, 1), 0);
    }
}
