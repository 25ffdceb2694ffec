//! `carillon errors`: recent rejections, failed webhook requests and decisions about notifications.
//!
//! It helps a developer to find out why a call or a notification has failed. Each node keeps its
//! entries only in memory, so an unreachable node leaves a gap, which the command reports.

use anyhow::Context as _;
use carillon_client::BackendClient;
use carillon_client::proto::{self as v1, recent_error::Kind};
use carillon_proto::json::to_value;
use clap::Args;

use crate::arguments::{Cluster, Output};
use crate::format::{format_time, printable};
use crate::output;

#[derive(Debug, Args)]
pub struct ErrorsArguments {
    /// Show only this user's entries
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Show only this conversation's entries
    #[arg(short, long, value_name = "ID")]
    conversation: Option<String>,
    /// Show only entries of this kind
    #[arg(long, value_parser = ["call", "send", "stream", "credential", "webhook", "push"])]
    kind: Option<String>,
    /// Show at most this many entries, up to 500
    #[arg(short = 'n', long, default_value_t = 50, value_name = "N")]
    limit: u32,
}

pub async fn run(
    arguments: ErrorsArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    let kind = arguments.kind.unwrap_or_default().to_uppercase();
    let request = v1::ListRecentErrorsRequest {
        user_id: arguments.user.unwrap_or_default(),
        conversation_id: arguments.conversation.unwrap_or_default(),
        // clap has checked the name. Without `--kind` it is empty, and the default selects all
        // kinds.
        kind: Kind::from_str_name(&kind).unwrap_or_default().into(),
        page_size: arguments.limit,
    };
    let page = server.call(request).await;
    let page = page.context("cannot list the recent errors")?;

    let mut table = output::table(&[
        "last at",
        "count",
        "kind",
        "user",
        "conversation",
        "operation",
        "reason",
        "message",
    ]);
    for entry in &page.errors {
        let user = match entry.device_id.as_str() {
            "" => entry.user_id.clone(),
            device => format!("{}/{device}", entry.user_id),
        };
        table.add_row([
            format_time(entry.occurred_at_ms),
            entry.count.to_string(),
            entry.kind().as_str_name().to_lowercase(),
            printable(&user),
            printable(&entry.conversation_id),
            printable(&entry.operation),
            printable(&entry.reason),
            printable(&entry.message),
        ]);
    }
    output::result(output, &output::table_text(&table), &to_value(&page))?;

    for node in &page.unreachable_node_ids {
        output::note(&format!(
            "node {node} did not answer, so its entries are missing"
        ))?;
    }
    if page.has_more && output == Output::Table {
        output::note("there are older entries; raise --limit, or add a filter")?;
    }
    Ok(())
}
