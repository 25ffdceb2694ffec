//! `carillon admin passes`: the progress of the background work that reads all data.
//!
//! Each node reports the passes over its own data. The leader of the meta group also reports those
//! of the cluster. While that leader changes, two nodes may report them, or none.

use std::cmp::Reverse;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto::{NodeState, NodeStatus, Pass, PassKind};
use carillon_proto::json::to_value;
use serde_json::{Value, json};

use super::observation::counted;
use crate::arguments::Output;
use crate::format;
use crate::output;

/// Maximum number of nodes that get a row each if their passes of one kind are all running, or all
/// waiting. More nodes share one row.
const UNFOLDED_MAX: usize = 5;

/// A pass, and the node that reports it.
#[derive(Debug, Clone, Copy)]
struct Reported<'a> {
    node_id: u64,
    pass: &'a Pass,
}

/// The state of a pass, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Overdue,
    Failing,
    Running,
    Waiting,
}

impl State {
    fn of(pass: &Pass) -> Self {
        if pass.overdue {
            Self::Overdue
        } else if !pass.error.is_empty() {
            Self::Failing
        } else if pass.started_at_ms != 0 {
            Self::Running
        } else {
            Self::Waiting
        }
    }
}

/// Lists the passes of the cluster and of its nodes.
pub async fn run(admin: &AdminClient, output: Output) -> anyhow::Result<()> {
    let nodes = admin.list_nodes().await.context("cannot list the passes")?;
    let passes = collect(&nodes);
    if output == Output::Json {
        return Ok(output::json(&to_json(&passes))?);
    }

    output::show(&table(&passes, format::now_ms()))?;
    let is_missing = |node: &&NodeStatus| !node.up && node.state() != NodeState::Lost;
    let missing = nodes.iter().filter(is_missing).count();
    if missing > 0 {
        output::note(&format!(
            "the list lacks the passes of {}; see `carillon admin nodes`",
            counted(missing, "unreachable node")
        ))?;
    }
    Ok(())
}

/// Returns the passes of the cluster, each kind once, and then those of the nodes. Within a kind,
/// the worst state comes first.
fn collect(nodes: &[NodeStatus]) -> Vec<Reported<'_>> {
    let all = nodes.iter().flat_map(|node| {
        let node_id = node.node_id;
        let passes = node.passes.iter();
        passes.map(move |pass| Reported { node_id, pass })
    });
    let (mut passes, mut of_nodes): (Vec<_>, Vec<_>) = all.partition(|one| one.pass.cluster_wide);
    // Of two reports, the more advanced one is that of the new leader.
    passes.sort_by_key(|Reported { pass, .. }| {
        let progress = (pass.finished_at_ms, pass.started_at_ms, pass.percent);
        (pass.kind, Reverse(progress))
    });
    passes.dedup_by_key(|one| one.pass.kind);
    of_nodes.sort_by_key(|one| (one.pass.kind, State::of(one.pass), one.node_id));
    passes.append(&mut of_nodes);
    passes
}

fn to_json(passes: &[Reported<'_>]) -> Value {
    let passes = passes.iter().map(|one| {
        let mut value = to_value(one.pass);
        value["node_id"] = one.node_id.into();
        value
    });
    json!({ "passes": Value::from_iter(passes) })
}

/// Formats the result of [`collect`]. A pass that fails or is overdue always has its own row.
fn table(passes: &[Reported<'_>], now_ms: i64) -> comfy_table::Table {
    let mut table = output::table(&["pass", "where", "state", "last finished", "note"]);
    let key = |one: &Reported<'_>| (one.pass.cluster_wide, one.pass.kind, State::of(one.pass));
    for alike in passes.chunk_by(|a, b| key(a) == key(b)) {
        let is_healthy = matches!(State::of(alike[0].pass), State::Running | State::Waiting);
        let is_folded = is_healthy && alike.len() > UNFOLDED_MAX;
        for group in alike.chunks(if is_folded { alike.len() } else { 1 }) {
            table.add_row(row(group, now_ms));
        }
    }
    table
}

/// Formats one or more passes with the same kind and state. Several show their oldest finish.
fn row(group: &[Reported<'_>], now_ms: i64) -> [String; 5] {
    let Reported { node_id, pass } = group[0];
    let place = match group.len() {
        _ if pass.cluster_wide => "cluster".to_owned(),
        1 => format!("node {node_id}"),
        count => counted(count, "node"),
    };
    let finished = match group.iter().map(|one| one.pass.finished_at_ms).min() {
        None | Some(0) if group.iter().all(|one| one.pass.finished_at_ms == 0) => "never".into(),
        None | Some(0) => "never on some".to_owned(),
        Some(at_ms) if group.len() == 1 => format!("{} ago", span(at_ms, now_ms)),
        Some(at_ms) => format!("up to {} ago", span(at_ms, now_ms)),
    };
    let is_alike = group.iter().all(|one| one.pass.waits_for == pass.waits_for);
    let note = if pass.error.is_empty() && !pass.waits_for.is_empty() && is_alike {
        format!("waits for {}", pass.waits_for)
    } else {
        pass.error.clone()
    };
    let (state, note) = (state(group, now_ms), format::printable(&note));
    [name(pass.kind()), place, state, finished, note]
}

/// Describes the state of a row. Several passes show their range of progress, or their next start.
fn state(group: &[Reported<'_>], now_ms: i64) -> String {
    let passes = || group.iter().map(|one| one.pass);
    let first = group[0].pass;
    let least = passes().map(|pass| pass.percent).min().unwrap_or(0);
    let most = passes().map(|pass| pass.percent).max().unwrap_or(0);
    let due = passes().map(|pass| pass.due_at_ms);
    match State::of(first) {
        State::Overdue if first.started_at_ms == 0 => "overdue".to_owned(),
        State::Overdue => format!("overdue at {least}%"),
        State::Failing if first.started_at_ms == 0 => "failing".to_owned(),
        State::Failing => format!("failing at {least}%"),
        State::Running if least == most => format!("running {least}%"),
        State::Running => format!("running {least}% to {most}%"),
        State::Waiting => match due.filter(|at_ms| *at_ms != 0).min() {
            None => "idle".to_owned(),
            Some(at_ms) if at_ms <= now_ms => "due".to_owned(),
            Some(at_ms) => format!("next in {}", span(now_ms, at_ms)),
        },
    }
}

/// Formats the time between two points. It is 0 if clocks differ so that the end comes first.
fn span(from_ms: i64, to_ms: i64) -> String {
    format::duration(u64::try_from(to_ms.saturating_sub(from_ms)).unwrap_or(0) / 1_000)
}

/// The name of a kind, such as `compare-replicas`.
fn name(kind: PassKind) -> String {
    let name = kind.as_str_name().trim_start_matches("PASS_KIND_");
    name.to_lowercase().replace('_', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const NOW_MS: i64 = 1_000 * HOUR_MS;

    /// A pass that has finished 2 hours ago, and begins again in 3 hours.
    fn waiting(kind: PassKind) -> Pass {
        Pass {
            kind: kind.into(),
            cluster_wide: !matches!(kind, PassKind::Scrub | PassKind::IndexMessages),
            finished_at_ms: NOW_MS - 2 * HOUR_MS,
            due_at_ms: NOW_MS + 3 * HOUR_MS,
            ..Pass::default()
        }
    }

    fn running(kind: PassKind, percent: u32) -> Pass {
        Pass {
            started_at_ms: NOW_MS - HOUR_MS,
            due_at_ms: 0,
            percent,
            ..waiting(kind)
        }
    }

    /// Nodes with these passes, and with IDs from 1.
    fn nodes(passes: impl IntoIterator<Item = Vec<Pass>>) -> Vec<NodeStatus> {
        let node = |(node_id, passes)| NodeStatus {
            node_id,
            passes,
            ..NodeStatus::default()
        };
        (1..).zip(passes).map(node).collect()
    }

    /// The rows of the table, with `|` between their cells.
    fn rows(nodes: &[NodeStatus]) -> Vec<String> {
        let table = table(&collect(nodes), NOW_MS);
        let rows = table.row_iter().map(|row| {
            let cells = Vec::from_iter(row.cell_iter().map(comfy_table::Cell::content));
            cells.join("|")
        });
        rows.collect()
    }

    #[test]
    fn table_has_the_cluster_first_and_each_node_of_a_small_cluster() {
        let idle = Pass {
            finished_at_ms: 0,
            due_at_ms: 0,
            ..waiting(PassKind::IndexMessages)
        };
        let due = Pass {
            due_at_ms: NOW_MS - 1,
            ..waiting(PassKind::BaseBackup)
        };
        let blocked = Pass {
            waits_for: "node 2".to_owned(),
            ..running(PassKind::FinishErasures, 99)
        };
        let nodes = nodes([
            vec![idle, waiting(PassKind::Scrub)],
            vec![waiting(PassKind::Scrub), due],
            vec![running(PassKind::CompareReplicas, 40), blocked],
        ]);
        assert_eq!(
            rows(&nodes),
            [
                "compare-replicas|cluster|running 40%|2h 0m ago|",
                "base-backup|cluster|due|2h 0m ago|",
                "finish-erasures|cluster|running 99%|2h 0m ago|waits for node 2",
                "scrub|node 1|next in 3h 0m|2h 0m ago|",
                "scrub|node 2|next in 3h 0m|2h 0m ago|",
                "index-messages|node 1|idle|never|",
            ]
        );
    }

    #[test]
    fn healthy_nodes_share_rows_when_the_cluster_is_large() {
        let mut nodes = nodes((1..=100).map(|id| match id {
            1..=60 => vec![running(PassKind::Scrub, id)],
            _ => vec![waiting(PassKind::Scrub)],
        }));
        nodes[6].passes[0].error = "cannot read\x1b".to_owned();
        nodes[8].passes[0].overdue = true;
        nodes[9].passes[0].finished_at_ms = 0;
        nodes[70].passes[0].finished_at_ms = NOW_MS - 23 * HOUR_MS;
        nodes[80].passes[0].due_at_ms = NOW_MS + HOUR_MS;
        assert_eq!(
            rows(&nodes),
            [
                "scrub|node 9|overdue at 9%|2h 0m ago|",
                "scrub|node 7|failing at 7%|2h 0m ago|cannot read\u{fffd}",
                "scrub|58 nodes|running 1% to 60%|never on some|",
                "scrub|40 nodes|next in 1h 0m|up to 23h 0m ago|",
            ]
        );
        assert_eq!(collect(&nodes).len(), 100);
    }

    #[test]
    fn cluster_wide_pass_is_listed_once_when_two_nodes_report_it() {
        let nodes = nodes([40, 41].map(|percent| vec![running(PassKind::ListSegments, percent)]));
        assert_eq!(
            to_json(&collect(&nodes)),
            json!({"passes": [{
                "node_id": 2,
                "kind": "PASS_KIND_LIST_SEGMENTS",
                "cluster_wide": true,
                "started_at_ms": NOW_MS - HOUR_MS,
                "percent": 41,
                "finished_at_ms": NOW_MS - 2 * HOUR_MS,
            }]})
        );
    }
}
