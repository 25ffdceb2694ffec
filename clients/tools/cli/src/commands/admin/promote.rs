//! `carillon admin promote`: promotes a standby cluster.

use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto as proto;
use indicatif::ProgressBar;
use serde_json::json;
use tokio::time::sleep;

use crate::arguments::Output;
use crate::format::{self, printable};
use crate::output;

/// Interval between two queries of the promotion.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the state of a standby: the cluster that it follows, and its lag.
pub(super) fn standby_line(standby: &proto::Standby) -> String {
    let cluster = printable(&standby.cluster_id);
    let behind_s = (format::now_ms() - standby.replicated_through_ms).max(0) / 1000;
    let has = format!(
        "replicated through {}, lag {behind_s} s",
        format::format_time(standby.replicated_through_ms)
    );
    if standby.promoted {
        format!("being promoted from a standby of cluster {cluster}: {has}")
    } else {
        format!(
            "standby of cluster {cluster}: {has}. To promote it, stop the other cluster and run: \
             carillon admin promote"
        )
    }
}

/// Starts the promotion, and waits until the cluster exists.
pub async fn run(admin: &AdminClient, output: Output) -> anyhow::Result<()> {
    let promoted = admin.promote().await;
    let changed = promoted.context("cannot promote the standby")?.changed;
    let bar = match output {
        Output::Table => ProgressBar::new_spinner(),
        Output::Json => ProgressBar::hidden(),
    };
    let mut replicated_through_ms = None;
    let cluster = loop {
        // A node may be unreachable for a short time during the promotion.
        match admin.get_cluster().await {
            Ok(cluster) if !cluster.cluster_id.is_empty() => break cluster,
            Ok(cluster) => {
                replicated_through_ms = cluster
                    .standby
                    .as_ref()
                    .map(|standby| standby.replicated_through_ms);
                let standby = cluster.standby.as_ref().map(standby_line);
                bar.set_message(standby.unwrap_or_default());
            }
            Err(error) => bar.set_message(error.to_string()),
        }
        bar.tick();
        sleep(POLL_INTERVAL).await;
    };
    bar.finish_and_clear();
    let id = cluster.cluster_id;
    if output == Output::Json {
        return Ok(output::json(&json!({
            "changed": changed,
            "cluster_id": id,
            "replicated_through_ms": replicated_through_ms,
        }))?);
    }
    output::line(&match (changed, replicated_through_ms) {
        (false, None) => format!("cluster {id} is not a standby"),
        (_, replicated_through_ms) => format!(
            "promoted cluster {id}{}; its nodes become ready when their shards have leaders",
            replicated_through_ms.map_or_else(String::new, |at| format!(
                ", with data through {}",
                format::format_time(at)
            ))
        ),
    })?;
    Ok(())
}
