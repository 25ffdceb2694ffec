//! Waits until a starting cluster is ready: all nodes are ready, and all shards have leaders.
//!
//! `carillon dev` calls it before it prints the addresses. The time limits count from the last
//! visible progress, so a slow start succeeds, and only a stuck one fails.

use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use futures_util::future::try_join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::commands::dev::layout::NodePlan;
use crate::commands::dev::progress::Progress;
use crate::failure::advised;

/// Timeout without any change while a cluster starts.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// Timeout without any change during a restore, because a shard may have much data to fetch.
const RESTORE_LIMIT: Duration = Duration::from_secs(15 * 60);
/// Interval between two queries.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of one request to `/readyz`.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// Maximum number of bytes to read of a response.
const ANSWER_BYTES_MAX: u64 = 16 * 1024;

/// Waits for the whole cluster. `begins_with_backup` says that it restores a backup at its start.
pub async fn wait(
    plans: &[NodePlan],
    admin: &AdminClient,
    progress: &Progress,
    begins_with_backup: bool,
) -> anyhow::Result<()> {
    let limit = if begins_with_backup {
        RESTORE_LIMIT
    } else {
        READY_LIMIT
    };
    let all = plans.iter().map(|plan| {
        let name = format!("node {}", plan.node_id);
        node(plan, name, progress, limit)
    });
    try_join_all(all).await?;
    shards(admin, progress, limit).await
}

/// Waits for a node that joins. The cluster chooses its ID, so the ID is not known yet.
pub async fn joining(plan: &NodePlan, progress: &Progress) -> anyhow::Result<()> {
    node(plan, "joining node".to_owned(), progress, READY_LIMIT).await
}

/// Polls a node until it is ready. Each reason that differs from the previous one counts as
/// progress. So a node that alternates between two reasons never times out.
async fn node(
    plan: &NodePlan,
    name: String,
    progress: &Progress,
    limit: Duration,
) -> anyhow::Result<()> {
    let mut deadline = Instant::now() + limit;
    let row = progress.row(&name, "starting");
    let mut told = String::new();
    loop {
        let state = match timeout(ANSWER_LIMIT, readyz(&plan.http_address())).await {
            Ok(Ok(Readiness::Ready)) => {
                row.done(&format!("ready at {}", plan.client_address()));
                return Ok(());
            }
            Ok(Ok(Readiness::NotReady(why))) => why,
            // The node does not listen yet.
            Ok(Err(_)) => "starting".to_owned(),
            Err(_) => "no response".to_owned(),
        };
        if Instant::now() >= deadline {
            return Err(advised(
                format!("{name} is not ready, and made no progress for {limit:?}: {state}"),
                format!("see its log: tail -n 50 {}", plan.log_path().display()),
            ));
        }
        if state != told {
            row.say(&state);
            told = state;
            deadline = Instant::now() + limit;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The answer of a node to `/readyz`.
enum Readiness {
    Ready,
    /// With the node's message.
    NotReady(String),
}

/// Asks with a minimal HTTP request. `Connection: close` makes the response end with the stream.
async fn readyz(address: &str) -> anyhow::Result<Readiness> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream
        .take(ANSWER_BYTES_MAX)
        .read_to_end(&mut answer)
        .await?;
    parse(&String::from_utf8_lossy(&answer))
}

fn parse(answer: &str) -> anyhow::Result<Readiness> {
    let (head, body) = answer.split_once("\r\n\r\n").context("not HTTP")?;
    let status = head.split_whitespace().nth(1).context("no status")?;
    if status == "200" {
        return Ok(Readiness::Ready);
    }
    let why = body.lines().next().unwrap_or_default().trim();
    Ok(Readiness::NotReady(if why.is_empty() {
        format!("not ready yet (HTTP {status})")
    } else {
        crate::format::printable(why)
    }))
}

/// Polls until all shards have a leader. Each change of that number counts as progress.
async fn shards(admin: &AdminClient, progress: &Progress, limit: Duration) -> anyhow::Result<()> {
    let mut deadline = Instant::now() + limit;
    let row = progress.row("shards", "electing leaders");
    let mut led_before = None;
    loop {
        let state = match admin.get_cluster().await {
            Ok(cluster) if cluster.shards > 0 && cluster.shards_with_leader == cluster.shards => {
                row.done(&format!("all {} have a leader", cluster.shards));
                return Ok(());
            }
            Ok(cluster) => {
                if led_before != Some(cluster.shards_with_leader) {
                    led_before = Some(cluster.shards_with_leader);
                    deadline = Instant::now() + limit;
                    row.say(&format!(
                        "{} of {} have a leader",
                        cluster.shards_with_leader, cluster.shards
                    ));
                }
                format!(
                    "{} of {} shards have a leader",
                    cluster.shards_with_leader, cluster.shards
                )
            }
            Err(error) => error.to_string(),
        };
        if Instant::now() >= deadline {
            return Err(advised(
                format!("the cluster is not ready, and made no progress for {limit:?}: {state}"),
                "see the nodes' logs: node-*/node.log in the data directory",
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_response_has_the_reason() {
        let yes = parse("HTTP/1.1 200 OK\r\nX: y\r\n\r\nok").expect("valid response");
        assert!(matches!(yes, Readiness::Ready));
        let no = "HTTP/1.1 503 Service Unavailable\r\n\r\n3 of 16 shards have a leader\n";
        match parse(no).expect("understood") {
            Readiness::NotReady(why) => assert_eq!(why, "3 of 16 shards have a leader"),
            Readiness::Ready => panic!("503 is not ready"),
        }
        assert!(parse("SSH-2.0").is_err());
    }
}
