//! Wrong clocks and machines that sleep. No timer runs early or stays behind, and messages keep
//! their order and get the right dates.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_proto::admin::{ClockState, NodeStatus, TransferLeaderRequest};
use carillon_proto::v1;
use carillon_tests::access::Access;
use carillon_tests::eventually;
use carillon_tests::harness::{
    ClockFault, Cluster, ClusterCredentials, ClusterOptions, http_get, require_simulation,
    since_epoch,
};
use carillon_tests::load::Load;
use carillon_tests::rpc::{self, Chat};
use carillon_tests::scenario::Scenario;
use carillon_tests::times::{TimedMessages, check_dates};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tonic::Code;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const WEEK_S: u32 = 7 * 24 * 3_600;
/// Time limit until a node reports the state of its clock and has transferred its leaderships.
const NOTICED_LIMIT: Duration = Duration::from_secs(30);

fn chat(cluster: &Cluster, id: u64) -> Result<Chat> {
    rpc::chat(&cluster.node(id).addresses().client)
}

async fn wait_state(cluster: &Cluster, id: u64, state: ClockState) -> Result<NodeStatus> {
    eventually(NOTICED_LIMIT, async || {
        let status = cluster.node_status(id).await?;
        ensure!(status.clock_state() == state, "not {state:?}: {status:?}");
        Ok(status)
    })
    .await
}

/// Waits until a node reports a skewed clock and other nodes lead all shards.
async fn wait_skewed(cluster: &Cluster, id: u64) -> Result<NodeStatus> {
    let status = wait_state(cluster, id, ClockState::Skewed).await?;
    eventually(NOTICED_LIMIT, async || {
        let counts = cluster.leader_counts().await?;
        let has_moved = counts[&id] == 0 && !counts.contains_key(&0);
        ensure!(has_moved, "node {id} leads: {counts:?}");
        Ok(status.clone())
    })
    .await
}

/// Sets a fault on the node with the most leaders. Its clients create timers before the node has
/// transferred its leaderships. Returns the node.
async fn skew_leader(cluster: &Cluster, fault: ClockFault) -> Result<u64> {
    let id = cluster.leader_heavy_node().await?;
    println!("node {id}: {fault:?}");
    cluster.set_clock(id, fault)?;
    let soon = TimedMessages::create(&chat(cluster, id)?, 1).await?;
    wait_skewed(cluster, id).await?;
    soon.wait_done(&chat(cluster, id)?, 0).await?;
    Ok(id)
}

async fn correct(cluster: &Cluster, id: u64) -> Result<()> {
    cluster.set_clock(id, ClockFault::default())?;
    wait_state(cluster, id, ClockState::Synchronized).await?;
    Ok(())
}

/// Checks the status, the metrics and the rejected transfer of a node that is 40 days ahead.
async fn check_reports(cluster: &Cluster, id: u64) -> Result<()> {
    let offset_ms = wait_state(cluster, id, ClockState::Skewed)
        .await?
        .clock_offset_ms;
    ensure!((offset_ms - 40 * DAY_MS).abs() < 3_000, "{offset_ms}");
    for node in cluster.node_ids() {
        let address = &cluster.node(node).addresses().http;
        let (_, metrics) = http_get(address, "/metrics", rpc::CALL_LIMIT).await?;
        let value = |name: &str| {
            let mut lines = metrics.lines();
            lines.find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok())
        };
        let expected = Some(f64::from(u8::from(node == id)));
        ensure!(value("carillon_clock_skewed") == expected, "node {node}");
        let offset_s = value("carillon_clock_offset_seconds");
        ensure!(
            offset_s.map(|s| s > 3e6) == Some(node == id),
            "{offset_s:?}"
        );
        ensure!(node != id || value("carillon_clock_warning") == expected);
    }
    let request = TransferLeaderRequest {
        shard_id: 1,
        target_node_id: id,
    };
    let transfer = cluster.admin()?.transfer_leader(request).await;
    let status = transfer.expect_err("a skewed node gets no leadership");
    ensure!(status.message().contains("clock is skewed"), "{status}");
    Ok(())
}

async fn inject_faults(cluster: &mut Cluster, load: &Load) -> Result<()> {
    let later = TimedMessages::create(&chat(cluster, 1)?, WEEK_S).await?;
    for fault in [
        ClockFault::shifted(-40 * DAY_MS),
        ClockFault::drifting(300),
        ClockFault::drifting(-100),
    ] {
        let id = skew_leader(cluster, fault).await?;
        correct(cluster, id).await?;
    }
    let ahead = ClockFault::shifted(40 * DAY_MS);
    let id = skew_leader(cluster, ahead).await?;
    check_reports(cluster, id).await?;

    // Only one right clock is left, and the node with the wrong one starts again.
    let (right, down) = (id % 3 + 1, (id + 1) % 3 + 1);
    cluster.kill9(down).await?;
    cluster.kill9(id).await?;
    cluster.restart(id).await?;
    let soon = TimedMessages::create(&chat(cluster, id)?, 1).await?;
    wait_skewed(cluster, id).await?;
    soon.wait_done(&chat(cluster, right)?, 0).await?;
    cluster.restart(down).await?;

    // A majority is wrong for a short time.
    cluster.set_clock(down, ahead)?;
    wait_skewed(cluster, down).await?;
    let soon = TimedMessages::create(&chat(cluster, down)?, 1).await?;
    soon.wait_done(&chat(cluster, right)?, 0).await?;
    correct(cluster, id).await?;
    correct(cluster, down).await?;
    cluster.transfer(1, id).await?;

    ensure!(!later.check(&chat(cluster, id)?, 0).await?);
    check_dates(&chat(cluster, id)?, load).await
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_clocks_change_no_timer_and_no_date() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(180);
    scenario.run(inject_faults).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_run_when_machines_wake() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    for nodes in 1..=3 {
        let options = ClusterOptions {
            nodes,
            shards: 2,
            replication_factor: u32::try_from(nodes)?,
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::start(options).await?;
        let chat = chat(&cluster, 1)?;
        let within_hour = TimedMessages::create(&chat, 1_800).await?;
        let within_month = TimedMessages::create(&chat, WEEK_S).await?;
        // A paused virtual machine does not count the time. A laptop's kernel does.
        for (due, shift_ms, slept_ms) in [
            (&within_hour, HOUR_MS, 0),
            (&within_month, HOUR_MS + 30 * DAY_MS, 30 * DAY_MS),
        ] {
            for id in 1..=nodes {
                cluster.pause(id)?;
            }
            for id in 1..=nodes {
                let fault = ClockFault {
                    slept_ms,
                    ..ClockFault::shifted(shift_ms)
                };
                cluster.set_clock(id, fault)?;
            }
            for id in 1..=nodes {
                cluster.resume(id)?;
            }
            let woke = Instant::now();
            due.wait_done(&chat, shift_ms).await?;
            println!("{nodes} nodes: timers done after {:?}", woke.elapsed());
            within_month.check(&chat, shift_ms).await?;
        }
        // The next cluster runs on the same machines.
        (1..=nodes).try_for_each(|id| cluster.set_clock(id, ClockFault::default()))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn skewed_node_runs_no_timers_when_it_must_lead() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let options = ClusterOptions {
        nodes: 1,
        shards: 2,
        replication_factor: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let chat = chat(&cluster, 1)?;
    let later = TimedMessages::create(&chat, WEEK_S).await?;
    cluster.set_clock(1, ClockFault::shifted(40 * DAY_MS))?;
    wait_state(&cluster, 1, ClockState::Skewed).await?;
    let soon = TimedMessages::create(&chat, 1).await?;
    // No event shows that a timer does not run.
    sleep(Duration::from_secs(2)).await;
    ensure!(!soon.check(&chat, 0).await?, "a skewed node ran timers");
    correct(&cluster, 1).await?;
    soon.wait_done(&chat, 0).await?;
    ensure!(!later.check(&chat, 0).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn skewed_node_checks_credentials_at_the_cluster_time() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let secured = Arc::new(ClusterCredentials::new()?);
    let options = ClusterOptions {
        nodes: 2,
        shards: 2,
        replication_factor: 2,
        secured: Some(secured.clone()),
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let address = &cluster.node(1).addresses().client;
    let host = address.split(':').next().unwrap_or_default();
    let call = async |token: &str| {
        let access = Access::secured(secured.ca().pem(), host, token)?;
        let mut chat = access.target(address)?.chat();
        let request = v1::ListScheduledMessagesRequest::default();
        anyhow::Ok(chat.list_scheduled_messages(request).await)
    };
    let valid = secured.token("alice")?;
    let expired_s = since_epoch().as_secs() - 60;
    let expired = secured.sign("one", &json!({"sub": "alice", "exp": expired_s}))?;
    // The last shift is before the start of all certificates. Each call has a new connection.
    for shift_ms in [40 * DAY_MS, -HOUR_MS, -20_000 * DAY_MS] {
        cluster.set_clock(1, ClockFault::shifted(shift_ms))?;
        call(&valid).await??;
        let rejected = call(&expired).await?;
        rpc::assert_rejected(rejected, Code::Unauthenticated, "TOKEN_EXPIRED");
        wait_state(&cluster, 1, ClockState::Skewed).await?;
    }
    Ok(())
}
