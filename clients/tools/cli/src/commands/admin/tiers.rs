//! `carillon admin tiers`, `offload` and `abandon-segment`: usage of the storage tiers, offloading of
//! old messages, and abandoning lost ones.
//!
//! The *hot* tier is the nodes' disks. The *cold* tier is an object store, to which the nodes
//! *offload* old messages in files called *segments*. If a segment is missing or damaged, reads of
//! its messages fail. Abandoning turns these messages into deleted ones, so that their
//! conversations are readable again. It cannot be undone, so it needs the segment's name twice.

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use carillon_proto::json::to_value;
use clap::Args;

use crate::arguments::Output;
use crate::failure::{advised, interrupted};
use crate::format;
use crate::output;

#[derive(Debug, Args)]
pub struct OffloadArguments {
    /// Conversation ID
    conversation: String,
}

#[derive(Debug, Args)]
pub struct AbandonArguments {
    /// Name of the segment, as `carillon admin status` shows it
    segment: String,
    /// Abandon the messages: the name of the segment again
    #[arg(long, value_name = "NAME")]
    confirm: Option<String>,
}

/// Lists the unreadable messages of a segment, and abandons them if that is confirmed.
pub async fn abandon(
    admin: &AdminClient,
    AbandonArguments { segment, confirm }: AbandonArguments,
    output: Output,
) -> anyhow::Result<()> {
    if confirm.as_ref().is_some_and(|typed| *typed != segment) {
        return Err(advised(
            "nothing was abandoned: the names do not match",
            "repeat the segment's name after --confirm",
        ));
    }

    let request = proto::AbandonSegmentRequest {
        segment: segment.clone(),
        dry_run: confirm.is_none(),
    };
    let lost = admin.call(request).await;
    let lost =
        lost.map_err(|error| interrupted(error, "cannot handle all messages of the segment"))?;
    if output == Output::Json {
        return Ok(output::json(&to_value(&lost))?);
    }

    if lost.messages == 0 {
        return Ok(output::line("no message in this segment is lost")?);
    }
    let mut table = output::table(&["conversation", "first seq", "last seq"]);
    for range in &lost.ranges {
        let (first, last) = (range.first_seq.to_string(), range.last_seq.to_string());
        table.add_row([format::printable(&range.conversation_id), first, last]);
    }
    output::show(&table)?;
    let messages = lost.messages;
    Ok(output::line(&match confirm {
        Some(_) => format!("{messages} lost messages are deleted messages now"),
        None => format!(
            "{messages} messages are lost; to abandon them for good, add: --confirm {segment}"
        ),
    })?)
}

/// Shows the size of each shard in each tier.
pub async fn show(admin: &AdminClient, output: Output) -> anyhow::Result<()> {
    let tiers = admin
        .call(proto::GetTiersRequest {})
        .await
        .context("cannot get the usage of the shards")?;
    if output == Output::Json {
        return Ok(output::json(&to_value(&tiers))?);
    }

    let mut table = output::table(&["shard", "hot", "cold", "cold messages", "segments"]);
    let row = |name: String, of: &proto::ShardTiers| {
        [
            name,
            format::bytes(of.hot_bytes),
            format::bytes(of.cold_bytes),
            of.cold_messages.to_string(),
            of.segments.to_string(),
        ]
    };
    let mut all = proto::ShardTiers::default();
    for shard in &tiers.shards {
        table.add_row(row(shard.shard_id.to_string(), shard));
        all.hot_bytes += shard.hot_bytes;
        all.cold_bytes += shard.cold_bytes;
        all.cold_messages += shard.cold_messages;
        all.segments += shard.segments;
    }
    table.add_row(row("all".to_owned(), &all));
    output::show(&table)?;
    if !tiers.configured {
        output::line("")?;
        output::line(
            "No cold tier is configured: old messages stay on the nodes' disks. See [cold] in \
             docs/reference/configuration.md.",
        )?;
    }
    Ok(())
}

/// Offloads the old messages of one conversation.
pub async fn offload(
    admin: &AdminClient,
    arguments: OffloadArguments,
    output: Output,
) -> anyhow::Result<()> {
    let OffloadArguments { conversation } = arguments;
    let request = proto::OffloadConversationRequest {
        conversation_id: conversation.clone(),
    };
    let moved = admin.call(request).await;
    let moved = moved
        .with_context(|| format!("cannot offload messages of {conversation}"))?
        .messages;
    match output {
        Output::Json => output::json(&to_value(&proto::OffloadConversationResponse {
            messages: moved,
        }))?,
        Output::Table if moved == 0 => output::line(
            "no messages were offloaded: the newest ones, those of the last 7 days, those that \
             are not delivered yet, and a rest of fewer than 64 stay on the nodes",
        )?,
        Output::Table => output::line(&format!("offloaded {moved} messages to the cold tier"))?,
    }
    Ok(())
}
