//! `carillon admin top`: live statistics of the nodes, until Ctrl-C.
//!
//! Nodes report only counters that grow from the start of their process. The command computes rates
//! from two successive samples, so the first update has none.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;
use serde_json::json;
use tokio::time::Instant;

use crate::arguments::Output;
use crate::duration::parse_duration;
use crate::format;
use crate::output;

/// Clears the terminal, and moves the cursor to its upper left corner.
const CLEAR: &str = "\x1b[2J\x1b[H";
/// More frequent queries would affect the statistics.
const INTERVAL_MIN: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct TopArguments {
    /// Time between two updates, at least 200ms
    #[arg(long, default_value = "2s", value_parser = parse_duration)]
    interval: Duration,
    /// Number of updates (default: until Ctrl-C)
    #[arg(long, value_name = "COUNT")]
    count: Option<u64>,
}

/// Counters of a node. They are only comparable within one process.
#[derive(Debug, Clone, Copy, PartialEq)]
struct NodeCounters {
    at: Instant,
    /// Identifies the process. A restart changes it, and resets the counters.
    boot_id: u64,
    /// The messages that the node has stored.
    sends: u64,
    /// The inbox entries that it has given to its clients' streams; "pushed" in the table.
    deliveries: u64,
    /// The Raft log entries that it has proposed as a leader.
    entries: u64,
}

/// Rates per second since the last update.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Rates {
    sends: f64,
    deliveries: f64,
    entries: f64,
}

impl NodeCounters {
    fn of(node: &proto::NodeStatus, at: Instant) -> Self {
        Self {
            at,
            boot_id: node.boot_id,
            sends: node.sends_stored,
            deliveries: node.deliveries,
            entries: node.entries_proposed,
        }
    }

    /// Returns the rates since an earlier sample; `None` after a restart, or if no time has passed.
    fn since(&self, before: &NodeCounters) -> Option<Rates> {
        let seconds = self.at.duration_since(before.at).as_secs_f64();
        if self.boot_id != before.boot_id || seconds <= 0.0 {
            return None;
        }
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds;
        Some(Rates {
            sends: rate(self.sends, before.sends),
            deliveries: rate(self.deliveries, before.deliveries),
            entries: rate(self.entries, before.entries),
        })
    }
}

/// Shows statistics until Ctrl-C.
pub async fn run(
    admin: &AdminClient,
    arguments: &TopArguments,
    output: Output,
) -> anyhow::Result<()> {
    let mut ticks = tokio::time::interval(arguments.interval.max(INTERVAL_MIN));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut before: BTreeMap<u64, NodeCounters> = BTreeMap::new();
    let mut updates = 0;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            _ = tokio::signal::ctrl_c() => return Ok(()),
        }
        let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
        let moves = admin
            .call(proto::ListMovesRequest {})
            .await
            .context("cannot list the moves")?;

        let now = Instant::now();
        let rates: BTreeMap<u64, Rates> = nodes
            .iter()
            .filter(|node| node.up)
            .filter_map(|node| {
                let counters = NodeCounters::of(node, now);
                let rates = counters.since(before.get(&node.node_id)?)?;
                Some((node.node_id, rates))
            })
            .collect();
        let running = nodes.iter().filter(|node| node.up);
        before = running
            .map(|node| (node.node_id, NodeCounters::of(node, now)))
            .collect();

        show(&nodes, &rates, &moves, output)?;
        updates += 1;
        if arguments.count.is_some_and(|max| updates >= max) {
            return Ok(());
        }
    }
}

fn show(
    nodes: &[proto::NodeStatus],
    rates: &BTreeMap<u64, Rates>,
    moves: &proto::ListMovesResponse,
    output: Output,
) -> std::io::Result<()> {
    if output == Output::Json {
        let list = nodes.iter().map(|node| {
            let mut value = to_value(node);
            if let Some(rates) = rates.get(&node.node_id) {
                value["sends_per_s"] = rates.sends.into();
                value["deliveries_per_s"] = rates.deliveries.into();
                value["entries_per_s"] = rates.entries.into();
            }
            value
        });
        let list: Vec<_> = list.collect();
        return output::json_line(&json!({ "nodes": list, "moves": moves.moves.len() }));
    }

    use std::io::IsTerminal as _;
    if std::io::stdout().is_terminal() {
        output::line(CLEAR)?;
    }
    let mut table = output::table(&[
        "node",
        "sends/s",
        "pushed/s",
        "entries/s",
        "streams",
        "leaders",
        "replicas",
        "state",
        "log",
    ]);
    for node in nodes {
        let rate = |of: fn(&Rates) -> f64| match (node.up, rates.get(&node.node_id)) {
            (false, _) => "unreachable".to_owned(),
            (true, None) => "-".to_owned(),
            (true, Some(rates)) => format!("{:.0}", of(rates)),
        };
        table.add_row([
            node.node_id.to_string(),
            rate(|rates| rates.sends),
            rate(|rates| rates.deliveries),
            rate(|rates| rates.entries),
            node.sessions.to_string(),
            node.leaders.to_string(),
            node.replicas.to_string(),
            format::bytes(node.state_bytes),
            format::bytes(node.log_bytes),
        ]);
    }
    output::show(&table)?;

    let running = moves.moves.len();
    if running > 0 {
        output::line(&format!(
            "{running} replicas are being moved: carillon admin moves"
        ))?;
    }
    for blocker in &moves.blockers {
        output::line(&format!("blocked: {blocker}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_need_two_samples_of_one_process() {
        let at = Instant::now();
        let before = NodeCounters {
            at,
            boot_id: 7,
            sends: 100,
            deliveries: 1_000,
            entries: 10,
        };
        let now = NodeCounters {
            at: at + Duration::from_secs(2),
            sends: 300,
            deliveries: 1_000,
            entries: 11,
            ..before
        };
        let rates = now.since(&before).expect("the same process");
        assert_eq!(
            (rates.sends, rates.deliveries, rates.entries),
            (100.0, 0.0, 0.5)
        );
        let restarted = NodeCounters { boot_id: 8, ..now };
        assert_eq!(restarted.since(&before), None);
        assert_eq!(now.since(&now), None, "no time has elapsed");
    }
}
