//! `carillon admin metrics` and `load`: the last hour, and what makes shards busy now.
//!
//! Each node keeps these samples in memory, so the commands need no monitoring system. A shard is
//! one part of the data, and a command is one write to it.

use anyhow::Context as _;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;

use crate::arguments::Output;
use crate::format;
use crate::output;

/// Maximum number of shards in the table. The cluster lists no ids for later ones.
const SHARDS_SHOWN_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct MetricsArguments {
    /// Node ID (default: the whole cluster)
    #[arg(long)]
    node: Option<u64>,
}

#[derive(Debug, Args)]
pub struct LoadArguments {
    /// Shard ID: list its busiest conversations and senders
    shard: Option<u32>,
}

/// Shows the last, lowest and highest value of each series.
pub async fn metrics(
    admin: &AdminClient,
    arguments: &MetricsArguments,
    output: Output,
) -> anyhow::Result<()> {
    // The zeros ask for the whole hour, and for the whole cluster.
    let request = proto::GetMetricHistoryRequest {
        since_ms: 0,
        node_id: arguments.node.unwrap_or(0),
    };
    let history = admin.call(request).await;
    let history = history.context("cannot get the metric history")?;
    if output == Output::Json {
        return Ok(output::json(&to_value(&history))?);
    }

    note_unreachable(&history.unreachable_node_ids)?;
    if history.node_counts.is_empty() {
        return Ok(output::line("no samples yet; a node takes one every 10 s")?);
    }
    let mut table = output::table(&["metric", "now", "lowest", "highest"]);
    for series in &history.series {
        // `node_counts` has the number of nodes behind each point. A point without any is a gap,
        // not a 0.
        let points = series.values.iter().zip(&history.node_counts);
        let sampled = points.filter(|(_, nodes)| **nodes > 0);
        let values: Vec<f64> = sampled.map(|(value, _)| *value).collect();
        let show = |value: Option<f64>| match value {
            Some(value) if series.name.ends_with("_bytes") => format::bytes(value as u64),
            Some(value) => format!("{value:.1}"),
            None => String::new(),
        };
        table.add_row([
            format::printable(&series.name),
            show(values.last().copied()),
            show(values.iter().copied().reduce(f64::min)),
            show(values.iter().copied().reduce(f64::max)),
        ]);
    }
    output::show(&table)?;
    let since = format::format_time(history.first_at_ms);
    Ok(output::line(&format!("\nsince {since}"))?)
}

/// Shows the busiest shards, or the busiest conversations and senders of one.
pub async fn load(
    admin: &AdminClient,
    arguments: &LoadArguments,
    output: Output,
) -> anyhow::Result<()> {
    let request = proto::GetLoadRequest {
        // The response also has the load of each minute since this time. Only JSON shows that.
        since_ms: if output == Output::Json { 0 } else { i64::MAX },
        // The zeros ask for the default resolution of those minutes, and for all shards.
        slots_per_cell: 0,
        shard_id: arguments.shard.unwrap_or(0),
    };
    let load = admin.call(request).await;
    let load = load.context("cannot get the load")?;
    if output == Output::Json {
        return Ok(output::json(&to_value(&load))?);
    }

    note_unreachable(&load.unreachable_node_ids)?;
    // The cluster lists the busiest shard first. With a shard ID, it lists only that one.
    let Some(busiest) = load.shards.first() else {
        return Ok(output::line("no commands in the last 20 s")?);
    };
    output::show(&if request.shard_id == 0 {
        shard_table(&load.shards)
    } else {
        id_table(busiest)
    })?;
    for shard in load.shards.iter().filter(|shard| shard.split_cannot_help) {
        output::line(&format!(
            "\nA split cannot help shard {}: one conversation makes most of its load. Turn on its \
             slow mode, or isolate it with: carillon admin rules set NAME --conversation ID --isolate",
            shard.shard_id
        ))?;
    }
    Ok(())
}

fn shard_table(shards: &[proto::ShardLoad]) -> comfy_table::Table {
    let mut table = output::table(&[
        "shard",
        "commands/s",
        "size/s",
        "busiest conversation",
        "busiest sender",
    ]);
    for shard in shards.iter().take(SHARDS_SHOWN_MAX) {
        let cell = |id: &str, rate: f64| format!("{} ({})", name(id), share(shard, rate));
        let (conversation, sender) = (shard.conversations.first(), shard.senders.first());
        let conversation = conversation.map(|of| cell(&of.conversation_id, of.commands_per_s));
        let sender = sender.map(|of| cell(&of.user_id, of.commands_per_s));
        table.add_row([
            shard.shard_id.to_string(),
            format!("{:.1}", shard.commands_per_s),
            format::bytes(shard.bytes_per_s as u64),
            conversation.unwrap_or_default(),
            sender.unwrap_or_default(),
        ]);
    }
    table
}

fn id_table(shard: &proto::ShardLoad) -> comfy_table::Table {
    let mut table = output::table(&["kind", "id", "commands/s", "size/s", "share"]);
    let mut add = |kind: &str, id: &str, commands_per_s: f64, bytes_per_s: f64| {
        table.add_row([
            kind.to_owned(),
            name(id),
            format!("{commands_per_s:.1}"),
            format::bytes(bytes_per_s as u64),
            share(shard, commands_per_s),
        ]);
    };
    for of in &shard.conversations {
        add(
            "conversation",
            &of.conversation_id,
            of.commands_per_s,
            of.bytes_per_s,
        );
    }
    for of in &shard.senders {
        add("sender", &of.user_id, of.commands_per_s, of.bytes_per_s);
    }
    table
}

/// Formats an id. The cluster leaves it empty for a caller who is only a viewer.
fn name(id: &str) -> String {
    format::printable(if id.is_empty() { "[hidden]" } else { id })
}

fn share(shard: &proto::ShardLoad, commands_per_s: f64) -> String {
    format!("{:.0} %", 100.0 * commands_per_s / shard.commands_per_s)
}

fn note_unreachable(node_ids: &[u64]) -> std::io::Result<()> {
    for node in node_ids {
        output::note(&format!("node {node} does not answer; its part is missing"))?;
    }
    Ok(())
}
