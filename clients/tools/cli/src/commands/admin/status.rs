//! `carillon admin status`: the cluster on one screen. The first line is its health. Its parts
//! follow, and then its problems with advice.
//!
//! The command queries the cluster. The diagnosis is the cluster's; a pure function formats it.

use std::collections::BTreeMap;

use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use proto::{DemotionPhase, Health, ProblemKind, Severity};
use serde_json::{Value, json};

use super::cluster_role::role_line;
use super::membership::{merge_line, sent};
use super::observation::{ClusterResponses, counted};
use super::placement;
use crate::arguments::Output;
use crate::format;
use crate::output::{self, Paint};

/// Maximum number of moves to show.
const MOVES_SHOWN_MAX: usize = 8;

/// Queries the cluster and shows its status.
pub(super) async fn run(admin: &AdminClient, output: Output) -> anyhow::Result<()> {
    match output {
        Output::Json => output::json(&value(admin).await?)?,
        Output::Table => {
            let (seen, paint) = (ClusterResponses::ask(admin).await?, Paint::for_stdout());
            let mut lines = screen(&seen, paint);
            lines.extend(problem_lines(&seen.diagnosis.problems, paint));
            for line in lines {
                output::line(&line)?;
            }
        }
    }
    Ok(())
}

/// Queries the cluster, and returns its status as JSON. The support bundle uses it, too.
pub(super) async fn value(admin: &AdminClient) -> anyhow::Result<Value> {
    Ok(to_json(&ClusterResponses::ask(admin).await?))
}

/// Returns the lines of `carillon admin status`: the health, and then one row for each subject.
fn screen(seen: &ClusterResponses, paint: Paint) -> Vec<String> {
    let cluster = &seen.cluster;
    let health = seen.diagnosis.health();
    let name = &health.to_string();
    // A demoted cluster has stopped its writes for a switchover. Once a standby has replaced it, it
    // serves no users, so "healthy" would mislead.
    let mut demotion = cluster.demotion.iter();
    let is_replaced = demotion.any(|one| one.phase() == DemotionPhase::Replaced);
    let name = match health {
        Health::Healthy if is_replaced => paint.warn("replaced"),
        Health::Healthy => paint.good(name),
        Health::Degraded => paint.warn(name),
        Health::Unavailable | Health::Unspecified => paint.bad(name),
    };
    // A cluster that is not created yet has no name and no parts.
    if seen.nodes.is_empty() {
        return vec![format!("the cluster is {name}: {}", seen.why())];
    }

    let title = paint.bold(&format::printable(&cluster.cluster_name));
    let mut lines = vec![format!("{title} is {name}: {}", seen.why()), String::new()];
    let mut row = |name: &str, text: String| lines.push(format!("{name:<11} {text}"));
    if let Some(role) = role_line(cluster) {
        row("role", role);
    }
    row("nodes", nodes_line(&seen.nodes));
    row(
        "shards",
        format!(
            "{} of {} with a quorum, {} under-replicated, {} moving",
            seen.shards
                .len()
                .saturating_sub(seen.shards_with(ProblemKind::ShardUnavailable)),
            seen.shards.len(),
            // A shard that still grows to a higher replication factor has lost no replica, and
            // so has its own kind of problem. It lacks replicas all the same.
            seen.shards_with(ProblemKind::ShardUnderReplicated)
                + seen.shards_with(ProblemKind::ReplicationFactorRising),
            seen.moves.moves.len()
        ),
    );
    // The meta group is the Raft group with the list of nodes and the shard map. Node 0 means no
    // leader. The epoch is the version of that map.
    let meta = match cluster.meta_leader_node_id {
        0 => "no quorum".to_owned(),
        node => format!("leader node {node}, map epoch {}", cluster.map_epoch),
    };
    row("meta", meta);
    row("version", version_line(cluster, &seen.nodes));
    work_rows(seen, &mut row);

    // A canary is the first node with a change. Only chosen clients connect to it.
    if let Some(canary) = &cluster.canary {
        row("canary", super::canary::line(canary));
        if let Some(warning) = super::canary::warning(canary, &seen.nodes) {
            row("", warning);
        }
    }
    if seen.join_open {
        row(
            "join token",
            "valid; replace it with: carillon admin join-token --rotate".to_owned(),
        );
    }
    row(
        "reported by",
        format!(
            "node {}, version {}, cluster {}",
            cluster.answering_node_id,
            format::printable(&cluster.version),
            format::printable(&cluster.cluster_id)
        ),
    );
    lines
}

fn problem_lines(problems: &[proto::Problem], paint: Paint) -> Vec<String> {
    let lines = problems.iter().flat_map(|problem| {
        let mark = match problem.severity() {
            Severity::Info => paint.dim("·"),
            Severity::Warning => paint.warn("!"),
            Severity::Critical | Severity::Unspecified => paint.bad("!!"),
        };
        let advice = |text: &str| format!("  {}", paint.dim(&format::printable(text)));
        let message = format!("{mark} {}", format::printable(&problem.message));
        [
            String::new(),
            message,
            advice(&problem.action),
            advice(&problem.runbook),
        ]
    });
    lines.collect()
}

/// Returns the cluster version, the releases of the nodes, and what blocks the next version.
/// The cluster version selects the formats and rules that all nodes use. It rises only when an
/// upgrade is *finalized*, so it can be lower than the installed releases support.
fn version_line(cluster: &proto::GetClusterResponse, nodes: &[proto::NodeStatus]) -> String {
    let mut releases = BTreeMap::<String, usize>::new();
    for node in nodes.iter().filter(|node| node.up) {
        *releases
            .entry(format::printable(&node.version))
            .or_default() += 1;
    }
    let releases: Vec<String> = releases
        .iter()
        .map(|(release, count)| format!("{} on {release}", counted(*count, "node")))
        .collect();
    let version = cluster.cluster_version;
    let mut text = format!("{version}, {}", releases.join(", "));
    if version < cluster.cluster_version_max {
        let next = version + 1;
        match cluster.upgrade_blockers.first() {
            None => text.push_str(&format!(
                "; {next} is possible: carillon admin finalize-upgrade"
            )),
            Some(why) => {
                text.push_str(&format!("; for {next}, {}", format::printable(why)));
                let more = cluster.upgrade_blockers.len() - 1;
                if more > 0 {
                    text.push_str(&format!("; and {more} more"));
                }
            }
        }
        if cluster.finalize_upgrade_at_ms > 0 {
            let at = format::format_time(cluster.finalize_upgrade_at_ms);
            text.push_str(&format!("; finalized automatically at {at}"));
        }
    }
    text
}

/// Calls `row` with a label and a text for each running move, split, merge, placement step and drain.
fn work_rows(seen: &ClusterResponses, row: &mut impl FnMut(&str, String)) {
    let moves = &seen.moves.moves;
    if moves.is_empty() {
        row("moves", "none".to_owned());
    }
    for (number, running) in moves.iter().take(MOVES_SHOWN_MAX).enumerate() {
        let label = if number == 0 { "moves" } else { "" };
        row(label, move_line(running));
    }
    if moves.len() > MOVES_SHOWN_MAX {
        let more = moves.len() - MOVES_SHOWN_MAX;
        row("", format!("and {more} more: carillon admin moves"));
    }

    for split in &seen.moves.splits {
        let (shard, new) = (split.shard_id, split.new_shard_id);
        row(
            "split",
            format!("shard {shard} into shards {shard} and {new}"),
        );
    }
    for merge in &seen.moves.merges {
        row("merge", merge_line(merge));
    }

    let work = seen
        .cluster
        .placement
        .iter()
        .flat_map(placement::status_lines);
    for (number, line) in work.enumerate() {
        row(if number == 0 { "placement" } else { "" }, line);
    }
    for (number, (node, drain)) in seen.drains.iter().enumerate() {
        let label = if number == 0 { "drains" } else { "" };
        row(label, drain_line(*node, drain));
    }
}

fn nodes_line(nodes: &[proto::NodeStatus]) -> String {
    let up = nodes.iter().filter(|node| node.up).count();
    let mut text = format!("{up} of {} up", nodes.len());
    for state in [
        proto::NodeState::Cordoned,
        proto::NodeState::Draining,
        proto::NodeState::Decommissioning,
        proto::NodeState::Lost,
    ] {
        let of = nodes.iter().filter(|node| node.state() == state);
        let of: Vec<String> = of.map(|node| node.node_id.to_string()).collect();
        if !of.is_empty() {
            text.push_str(&format!(", {}: {}", state, of.join(" ")));
        }
    }
    for node in nodes.iter().filter(|node| node.stopping) {
        let (id, streams) = (node.node_id, counted(node.sessions as usize, "stream"));
        text.push_str(&format!("; node {id} is stopping, {streams} remaining"));
    }
    text
}

/// Describes a move. Node 0 means none: such a move only adds or only removes a replica.
pub(super) fn move_line(running: &proto::Move) -> String {
    let mut text = format!("shard {}", running.shard_id);
    if running.source_node_id != 0 {
        text.push_str(&format!(" from node {}", running.source_node_id));
    }
    if running.target_node_id != 0 {
        text.push_str(&format!(" to node {}", running.target_node_id));
    }
    text.push_str(&format!(", {} ({})", running.phase(), running.reason()));
    if running.snapshot_bytes_total > 0 {
        text.push_str(&format!(": {}", sent(running)));
    }
    text
}

fn drain_line(node: u64, drain: &proto::GetDrainResponse) -> String {
    let since = match drain.started_at_ms {
        0 => String::new(),
        at => format!(" since {}", format::format_time(at)),
    };
    format!(
        "node {node}: {} %{since}, {}: {} leaders, {} streams, {} replicas remaining",
        drain.percent,
        drain.phase(),
        drain.leaders_remaining,
        drain.sessions_remaining,
        drain.replicas_remaining
    )
}

/// Returns the output for `-o json`, which docs/reference/json-output.md describes.
fn to_json(seen: &ClusterResponses) -> Value {
    let nodes: Vec<Value> = seen.nodes.iter().map(to_value).collect();
    let moves: Vec<Value> = seen.moves.moves.iter().map(to_value).collect();
    let splits: Vec<Value> = seen.moves.splits.iter().map(to_value).collect();
    let merges: Vec<Value> = seen.moves.merges.iter().map(to_value).collect();
    let drains = seen.drains.iter().map(|(node, drain)| {
        let mut value = to_value(drain);
        value["node_id"] = (*node).into();
        value
    });
    let drains: Vec<Value> = drains.collect();
    let problems: Vec<Value> = seen.diagnosis.problems.iter().map(to_value).collect();
    json!({
        "health": seen.diagnosis.health().to_string(),
        "reason": seen.why(),
        "cluster": to_value(&seen.cluster),
        "nodes": nodes,
        "moves": moves,
        "splits": splits,
        "merges": merges,
        "blockers": seen.moves.blockers,
        "drains": drains,
        "join_open": seen.join_open,
        "problems": problems,
    })
}

#[cfg(test)]
mod tests {
    use super::super::observation::tests::cluster;
    use super::*;

    #[test]
    fn healthy_cluster_status_has_few_lines() {
        let seen = cluster();
        let lines = screen(&seen, Paint::off());
        assert_eq!(lines[0], "demo is healthy: 3 nodes and 2 shards");
        assert_eq!(lines[2], "nodes       3 of 3 up");
        assert!(lines[3].ends_with("2 of 2 with a quorum, 0 under-replicated, 0 moving"));
        assert_eq!(lines[5], "version     1, 3 nodes on 0.3.0");
        assert_eq!(lines[6], "moves       none");
        assert_eq!(lines.len(), 8);
    }

    #[test]
    fn nodes_line_shows_the_streams_of_a_stopping_node() {
        let mut nodes = cluster().nodes;
        (nodes[1].stopping, nodes[1].sessions) = (true, 1_200);
        assert_eq!(
            nodes_line(&nodes),
            "3 of 3 up; node 2 is stopping, 1200 streams remaining"
        );
    }

    #[test]
    fn version_line_shows_upgrade_blockers() {
        let mut seen = cluster();
        seen.cluster.cluster_version_max = 2;
        let line = |seen: &ClusterResponses| version_line(&seen.cluster, &seen.nodes);
        assert_eq!(
            line(&seen),
            "1, 3 nodes on 0.3.0; 2 is possible: carillon admin finalize-upgrade"
        );
        seen.cluster.finalize_upgrade_at_ms = 1_800_000_000_000;
        assert!(line(&seen).contains("; finalized automatically at 2027-01-1"));
        seen.cluster.finalize_upgrade_at_ms = 0;
        seen.nodes[2].version = "0.4.0".to_owned();
        seen.cluster.upgrade_blockers = vec!["node 1 is old".to_owned(), "more".to_owned()];
        assert_eq!(
            line(&seen),
            "1, 2 nodes on 0.3.0, 1 node on 0.4.0; for 2, node 1 is old; and 1 more"
        );
    }

    #[test]
    fn moves_show_rate_and_remaining_time() {
        let mut seen = cluster();
        seen.moves.moves = vec![proto::Move {
            shard_id: 2,
            source_node_id: 1,
            target_node_id: 4,
            phase: proto::MovePhase::CatchingUp.into(),
            reason: proto::MoveReason::Drain.into(),
            snapshot_bytes_sent: 25 << 20,
            snapshot_bytes_total: 100 << 20,
            snapshot_bytes_per_s: 5 << 20,
            ..proto::Move::default()
        }];
        let lines = screen(&seen, Paint::off());
        assert_eq!(
            lines[6],
            "moves       shard 2 from node 1 to node 4, catching up (drain): 25 % of 100.0 MiB, \
             5.0 MiB/s, 15s remaining"
        );
    }
}
