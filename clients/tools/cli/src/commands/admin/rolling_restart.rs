//! `carillon admin rolling-restart`: drains, restarts and uncordons the nodes one by one, without
//! an interruption for clients.
//!
//! A *drain* moves the clients and the shard leaders off a node; its replicas stay. *Uncordon*
//! makes the node active again. The cluster only stops the process, and the node's supervisor must
//! start it.
//!
//! The command has no state. After an interruption, the next run starts with the first node again,
//! and includes the node that stayed drained.

use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::capacity::disconnect_time_max;
use clap::Args;
use indicatif::ProgressBar;
use proto::NodeState;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::membership::warn_of_client_capacity;
use super::observation::counted;
use crate::arguments::Output;
use crate::duration::parse_duration;
use crate::failure::advised;
use crate::output;

/// Interval between two queries.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct RollingRestartArguments {
    /// Node IDs, in this order (default: all active nodes)
    ///
    /// By default the leader of the meta group is the last one.
    nodes: Vec<u64>,
    /// Maximum time for each step of a node, such as 10m
    ///
    /// The drain gets one more second for each 200 streams of the node.
    #[arg(long, default_value = "10m", value_parser = parse_duration)]
    timeout: Duration,
}

pub async fn run(
    admin: &AdminClient,
    arguments: &RollingRestartArguments,
    output: Output,
) -> anyhow::Result<()> {
    let nodes = if arguments.nodes.is_empty() {
        all(admin).await?
    } else {
        arguments.nodes.clone()
    };
    warn_of_client_capacity(admin).await?;
    let bar = output::progress_bar(
        output,
        nodes.len() as u64,
        "{bar:32} {pos}/{len} nodes  {msg}",
    );

    let mut restarted = Vec::new();
    for node in &nodes {
        let began = Instant::now();
        let restart = NodeRestart {
            admin,
            bar: &bar,
            node: *node,
            limit: arguments.timeout,
        };
        tokio::select! {
            restarted = restart.restart() => restarted?,
            _ = tokio::signal::ctrl_c() => {
                bar.finish_and_clear();
                return Err(advised(
                    format!("interrupted; node {node} may stay drained"),
                    format!("run the command again, or return the node to service: carillon admin uncordon {node}"),
                ));
            }
        }
        bar.inc(1);
        let seconds = began.elapsed().as_secs_f64();
        if output == Output::Table {
            bar.suspend(|| output::line(&format!("restarted node {node} in {seconds:.1} s")))?;
        }
        restarted.push(json!({ "node_id": node, "seconds": seconds }));
    }
    bar.finish_and_clear();

    let text = format!("restarted {}", counted(nodes.len(), "node"));
    output::result(output, &text, &json!({ "restarted": restarted }))
}

/// Returns the nodes to restart. The leader of the meta group is last, because each of its restarts
/// moves the cluster's controller to another node.
pub async fn all(admin: &AdminClient) -> anyhow::Result<Vec<u64>> {
    let leader = admin.get_cluster().await;
    let leader = leader.context("cannot get the cluster's status")?;
    let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
    // A draining node may be left from an interrupted run. Other states are decisions of an
    // operator, which the final uncordon would undo.
    let is_restarted =
        |node: &&proto::NodeStatus| matches!(node.state(), NodeState::Active | NodeState::Draining);
    let mut ids: Vec<u64> = nodes
        .iter()
        .filter(is_restarted)
        .map(|node| node.node_id)
        .collect();
    ids.sort_by_key(|id| (*id == leader.meta_leader_node_id, *id));
    Ok(ids)
}

/// The restart of one node.
pub struct NodeRestart<'a> {
    pub admin: &'a AdminClient,
    /// Shows what the restart waits for.
    pub bar: &'a ProgressBar,
    pub node: u64,
    /// Timeout of each step.
    pub limit: Duration,
}

impl NodeRestart<'_> {
    /// Drains the node, restarts it, and waits until it has caught up. It leaves the node active,
    /// whatever its state was before. Only [`all`] filters by state.
    pub async fn restart(&self) -> anyhow::Result<()> {
        let node = self.node;
        let before = self.status().await?;
        if !before.up {
            return Err(advised(
                format!("node {node} is unreachable; a rolling restart would stop another one"),
                format!("start node {node} or mark it as lost, then run the command again"),
            ));
        }

        // With a target state, `get_drain` changes nothing. It lists the safety checks that this
        // state would violate.
        self.wait("waiting until the cluster can do without it", async || {
            let drain = self.admin.get_drain(node, NodeState::Draining);
            Ok(drain.await?.violations)
        })
        .await?;
        // `false` does not force the state, so the cluster checks its safety again.
        let drain = self.admin.set_node_state(node, NodeState::Draining, false);
        drain
            .await
            .with_context(|| format!("cannot drain node {node}"))?;
        // A node closes its streams at a limited rate, so a busy node needs more time.
        let limit = self.limit + disconnect_time_max(before.sessions);
        let draining = Self { limit, ..*self };
        draining
            .wait("draining", async || {
                // Without a target state, it returns only the progress.
                let drain = self.admin.get_drain(node, NodeState::Unspecified).await?;
                let leaders = counted(drain.leaders_remaining as usize, "leader");
                let streams = counted(drain.sessions_remaining as usize, "stream");
                let left = format!("{leaders} and {streams} remaining");
                Ok((!drain.done).then_some(left).into_iter().collect())
            })
            .await?;

        // A boot id names one process of a node. The request stops only that process, so a retry is
        // harmless. A new boot id then shows that the node has restarted.
        let request = proto::RestartNodeRequest {
            node_id: node,
            boot_id: before.boot_id,
        };
        let restart = self.admin.call(request).await;
        restart.with_context(|| format!("cannot restart node {node}; it stays drained"))?;
        self.wait("waiting for its restart", async || {
            let nodes = self.admin.list_nodes().await?;
            let now = nodes.into_iter().find(|status| status.node_id == node);
            let back =
                now.is_some_and(|now| now.up && now.boot_id != before.boot_id && !now.stopping);
            let away = format!("node {node} is stopped; your process supervisor must start it");
            Ok((!back).then_some(away).into_iter().collect())
        })
        .await
        .with_context(|| {
            format!("node {node} stays drained; start it, then run: carillon admin uncordon {node}")
        })?;

        let uncordon = self
            .admin
            .set_node_state(node, NodeState::Active, false)
            .await;
        uncordon.with_context(|| format!("cannot return node {node} to service"))?;
        // The next node may stop only when these replicas can stand in for it in each quorum.
        self.wait("waiting until it has caught up", async || {
            let shards = self.admin.list_shards(None).await?;
            let behind = shards.iter().filter(|shard| is_behind(shard, node));
            let behind = behind.map(|shard| format!("shard {} lags", shard.shard_id));
            Ok(behind.collect())
        })
        .await
    }

    async fn status(&self) -> anyhow::Result<proto::NodeStatus> {
        let nodes = self.admin.list_nodes().await;
        let nodes = nodes.context("cannot list the nodes")?;
        let found = nodes.into_iter().find(|status| status.node_id == self.node);
        found.ok_or_else(|| {
            advised(
                format!("node {} does not exist", self.node),
                "list the nodes with: carillon admin nodes",
            )
        })
    }

    /// Waits until `missing` returns nothing. Errors are retried, because the node that responds
    /// may be the one that restarts.
    async fn wait(
        &self,
        what: &str,
        missing: impl AsyncFn() -> Result<Vec<String>, carillon_client::ClientError>,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.limit;
        loop {
            let left = match missing().await {
                Ok(left) if left.is_empty() => return Ok(()),
                Ok(left) => left.into_iter().next().unwrap_or_default(),
                Err(error) => error.to_string(),
            };
            let progress = format!("node {}: {what}; {left}", self.node);
            self.bar.set_message(progress);
            if Instant::now() >= deadline {
                return Err(advised(
                    format!(
                        "node {}: timeout after {:?} while {what}: {left}",
                        self.node, self.limit
                    ),
                    "run the command again: it starts with the first node, unless you name the remaining nodes",
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Whether the node's replica of the shard lags behind the leader, or the shard has no leader.
/// False if the node has no replica of the shard.
fn is_behind(shard: &proto::ShardStatus, node: u64) -> bool {
    let Some(own) = shard
        .replicas
        .iter()
        .find(|replica| replica.node_id == node)
    else {
        return false;
    };
    let leader = shard
        .replicas
        .iter()
        .find(|replica| replica.node_id == shard.leader_node_id);
    leader.is_none_or(|leader| own.applied_index + LAG_ENTRIES_MAX < leader.applied_index)
}

/// Maximum lag of a replica that counts as caught up, in log entries. Under load some entries are
/// always in flight.
const LAG_ENTRIES_MAX: u64 = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_lags_when_leader_is_unknown() {
        let replica = |node_id, applied_index| proto::ReplicaStatus {
            node_id,
            applied_index,
            ..proto::ReplicaStatus::default()
        };
        let shard = |leader_node_id| proto::ShardStatus {
            leader_node_id,
            replicas: vec![replica(1, 5_000), replica(2, 4_500), replica(3, 0)],
            ..proto::ShardStatus::default()
        };
        assert!(!is_behind(&shard(1), 2));
        assert!(is_behind(&shard(1), 3));
        assert!(is_behind(&shard(0), 2), "the shard has no leader");
        assert!(!is_behind(&shard(1), 4), "the node has no replica");
    }
}
