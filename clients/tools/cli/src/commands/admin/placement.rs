//! What the commands that change the placement share: dry runs, warnings, and the remaining work.
//!
//! The *placement* says which shards exist, and which nodes hold and lead them. After a change of
//! settings or rules, the cluster splits, merges and moves shards in the background. A dry run asks
//! the cluster for these steps without making the change.

use std::io;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;

use super::observation::counted;
use crate::arguments::Output;
use crate::format;
use crate::output;

/// How to change settings or rules.
#[derive(Debug, Args)]
pub struct ChangeOptions {
    /// Show what would be split, merged and moved
    ///
    /// Changes nothing. The exit code is 1 if the change is not possible.
    #[arg(long)]
    pub dry_run: bool,
    /// Change even what a manager owns
    ///
    /// The manager, such as the Kubernetes operator, sets it back when it runs.
    #[arg(long)]
    pub force: bool,
}

/// Writes the warnings of a response to stderr.
pub fn warn(warnings: &[String]) -> io::Result<()> {
    let mut warnings = warnings.iter();
    warnings.try_for_each(|text| output::note(&format!("warning: {}", format::printable(text))))
}

/// The table cell with the name of the manager, if it owns a setting or a rule. The manager is a
/// program that declares values and resets manual changes, such as the Kubernetes operator.
pub fn manager_cell(
    settings: &proto::ClusterSettings,
    owns: impl Fn(&proto::Manager) -> bool,
) -> String {
    let manager = settings.manager.as_ref().filter(|manager| owns(manager));
    manager.map_or_else(|| "-".to_owned(), |one| format::printable(&one.name))
}

/// Shows the work that a change would cause. Fails if the cluster would reject the change.
pub async fn dry_run(
    admin: &AdminClient,
    change: proto::PlanPlacementRequest,
    output: Output,
) -> anyhow::Result<()> {
    let plan = admin.call(change).await;
    let plan = plan.context("cannot plan the change")?;
    if !plan.rejection.is_empty() {
        let why = anyhow::Error::msg(format::printable(&plan.rejection));
        return Err(why.context("the change is not possible"));
    }
    warn(&plan.warnings)?;
    output::result(output, &plan_lines(&plan).join("\n"), &to_value(&plan))
}

fn plan_lines(plan: &proto::PlanPlacementResponse) -> Vec<String> {
    let splits = plan.splits.iter().map(|split| {
        let (shard, slot, reason) = (split.shard_id, split.slot, split.reason());
        format!("split shard {shard} at slot {slot} ({reason})")
    });
    let moves = plan.moves.iter().map(|one| {
        let (shard, reason, size) = (one.shard_id, one.reason(), format::bytes(one.bytes));
        // Node 0 means none: a move without a source adds a replica, and one without a target
        // removes a replica.
        match (one.source_node_id, one.target_node_id) {
            (0, to) => format!("copy shard {shard} to node {to}, {size} ({reason})"),
            (from, 0) => format!("remove shard {shard} from node {from} ({reason})"),
            (from, to) => {
                format!("move shard {shard} from node {from} to node {to}, {size} ({reason})")
            }
        }
    });
    let merges = plan.merges.iter().map(|merge| {
        let (absorbed, shard) = (merge.absorbed_shard_id, merge.shard_id);
        format!("merge shard {absorbed} into shard {shard}")
    });
    let leaders = plan.leaders.iter().map(|leader| {
        let (shard, node) = (leader.shard_id, leader.target_node_id);
        format!("make node {node} the leader of shard {shard}")
    });
    let mut lines: Vec<String> = splits.chain(moves).chain(merges).chain(leaders).collect();
    let summary = plan.summary.clone().unwrap_or_default();
    lines.push(match totals(&summary) {
        Some(totals) => format!("total: {totals}"),
        None => "nothing would be split, merged or moved".to_owned(),
    });
    lines.extend(remarks(&summary));
    lines
}

/// The remaining work of a cluster; empty if there is nothing to say.
pub fn status_lines(summary: &proto::PlacementSummary) -> Vec<String> {
    let totals = totals(summary).map(|totals| format!("remaining: {totals}"));
    totals.into_iter().chain(remarks(summary)).collect()
}

/// Counts the steps, with their size and estimated duration; `None` if there are no steps.
fn totals(summary: &proto::PlacementSummary) -> Option<String> {
    let counts = [
        (summary.splits, "split"),
        (summary.merges, "merge"),
        (summary.moves, "move"),
        (summary.leader_changes, "leader change"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts
        .map(|(count, what)| counted(count as usize, what))
        .collect();
    (!counts.is_empty()).then(|| {
        format!(
            "{}; {} to copy, about {}",
            counts.join(", "),
            format::bytes(summary.bytes),
            format::duration(summary.duration_s)
        )
    })
}

/// Returns the goals that the cluster cannot meet, its notes, and why rebalancing is paused.
fn remarks(summary: &proto::PlacementSummary) -> Vec<String> {
    let unmet = summary.unmet.iter().map(|goal| match goal.rule.as_str() {
        "" => format!("unmet: {}", goal.reason),
        rule => format!("unmet: rule {rule}: {}", goal.reason),
    });
    let paused = Some(&summary.rebalancing_paused).filter(|why| !why.is_empty());
    let paused = paused.map(|why| format!("rebalancing is paused: {why}"));
    let all = unmet.chain(summary.notes.iter().cloned()).chain(paused);
    all.map(|line| format::printable(&line)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_lists_its_steps_and_their_total() {
        let one = |source_node_id, target_node_id| proto::PlannedMove {
            shard_id: 2,
            source_node_id,
            target_node_id,
            reason: proto::MoveReason::ReplicationFactor.into(),
            bytes: 3 << 30,
        };
        let plan = proto::PlanPlacementResponse {
            moves: vec![one(0, 4), one(5, 0)],
            summary: Some(proto::PlacementSummary {
                moves: 2,
                bytes: 3 << 30,
                duration_s: 49,
                rebalancing_paused: "node 3 is lost".to_owned(),
                ..proto::PlacementSummary::default()
            }),
            ..proto::PlanPlacementResponse::default()
        };
        let expected = [
            "copy shard 2 to node 4, 3.0 GiB (replication factor)",
            "remove shard 2 from node 5 (replication factor)",
            "total: 2 moves; 3.0 GiB to copy, about 49s",
            "rebalancing is paused: node 3 is lost",
        ];
        assert_eq!(plan_lines(&plan), expected);
        assert!(status_lines(&proto::PlacementSummary::default()).is_empty());
    }
}
