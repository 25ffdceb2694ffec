//! Full disks. A node whose disk is nearly full accepts no messages and transfers its leaders, and
//! the other nodes stay available. A node that must write when no space is left exits with that
//! error. While all disks are full, clients can read, free space and stop attackers. All nodes recover
//! once space is free.

use std::time::Duration;

use anyhow::{Result, ensure};
use carillon_client::{BackendClient, Credentials};
use carillon_proto::admin::{ListAuditRecordsRequest, NodeStatus, OffloadConversationRequest};
use carillon_proto::v1;
use carillon_tests::harness::{
    Cluster, ClusterOptions, SmallDisk, fill_disk_except, require_small_disks,
};
use carillon_tests::load::LoadOptions;
use carillon_tests::scenario::Scenario;
use carillon_tests::{eventually, rpc, timeline};
use tokio::time::sleep;
use tonic::Code;

use super::faults::ballast;
use super::tiers::{self, admin, api, small_group};

/// The node whose disk fills up.
const NODE: u64 = 3;
/// Size of the small disk. The node reserves two segments and a sixteenth of the disk: 20 MiB.
const DISK_BYTES: u64 = 256 << 20;
/// Free space that is less than the reserve, but more than half of it.
const SHORT_BYTES: u64 = 15 << 20;
/// One of the node's shards.
const SHARD: u32 = 1;
/// Free space that is less than half of the reserve: the node accepts no log entries from leaders.
const OUT_BYTES: u64 = 8 << 20;
/// Size to which a full disk is enlarged.
const GROWN_BYTES: u64 = 1 << 30;
/// Free space that messages fill up, so that the test does not depend on how fast the machine is.
const MESSAGES_BYTES: u64 = 64 << 20;
/// Size of the messages that fill it within a minute.
const LARGE_TEXT_BYTES: usize = 16 << 10;
/// Time limit for that, with a reserve for busy machines.
const FILL_LIMIT: Duration = Duration::from_secs(240);
/// Small segments, so that the log soon needs a new one.
const CONFIG: &str = "\n[log]\nsegment_bytes = 2097152\n";
/// Time limit until a node has noticed disk pressure and transferred its leaders.
const NOTICE_LIMIT: Duration = Duration::from_secs(30);
/// Time limit for the progress of the load.
const PROGRESS_LIMIT: Duration = Duration::from_secs(15);
/// Longer than a node needs to notice that its disk is full.
const IDLE: Duration = Duration::from_secs(3);

/// A scenario in which these nodes have small disks; `None` if this process may not mount them.
fn scenario(nodes: &[u64]) -> Option<Scenario> {
    if !require_small_disks() {
        return None;
    }
    let mut scenario = Scenario::standard();
    scenario.limit = Duration::from_secs(150);
    scenario.cluster.extra_config = CONFIG.to_owned();
    let small = |node: &u64| SmallDisk {
        node: *node,
        size_bytes: DISK_BYTES,
    };
    scenario.cluster.small_disks = nodes.iter().map(small).collect();
    Some(scenario)
}

fn fill(cluster: &Cluster, node: u64, left_bytes: u64) -> Result<()> {
    fill_disk_except(&ballast(cluster, node), left_bytes)
}

fn free_disk(cluster: &Cluster, node: u64) -> Result<()> {
    Ok(std::fs::remove_file(ballast(cluster, node))?)
}

async fn until(
    cluster: &Cluster,
    node: u64,
    what: &str,
    holds: impl Fn(&NodeStatus) -> bool,
) -> Result<()> {
    until_within(NOTICE_LIMIT, cluster, node, what, holds).await
}

async fn until_within(
    limit: Duration,
    cluster: &Cluster,
    node: u64,
    what: &str,
    holds: impl Fn(&NodeStatus) -> bool,
) -> Result<()> {
    eventually(limit, async || {
        let status = cluster.node_status(node).await?;
        ensure!(holds(&status), "node {node} is not {what}: {status:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_stays_available_when_one_disk_is_full() {
    let Some(scenario) = scenario(&[NODE]) else {
        return;
    };
    scenario
        .run(async |cluster, load| {
            let leads = |status: &NodeStatus| !status.disk_pressure && status.leaders > 0;
            until(cluster, NODE, "a leader without disk pressure", leads).await?;
            fill(cluster, NODE, SHORT_BYTES)?;
            let leads_nothing = |status: &NodeStatus| status.disk_pressure && status.leaders == 0;
            until(
                cluster,
                NODE,
                "under disk pressure without leaders",
                leads_nothing,
            )
            .await?;
            load.wait_progress_within(PROGRESS_LIMIT).await?;

            cluster
                .wait_log(NODE, "disk nearly full", NOTICE_LIMIT)
                .await?;
            fill(cluster, NODE, OUT_BYTES)?;
            load.wait_progress_within(PROGRESS_LIMIT).await?;
            cluster
                .wait_log(NODE, "disk almost full", NOTICE_LIMIT)
                .await?;
            // Everything that the node has applied is then on disk, and no flush is in progress.
            cluster.flush_shard(SHARD, NODE).await?;

            // No byte is free. The node keeps running, because it needs no disk space in this
            // state.
            fill(cluster, NODE, 0)?;
            load.wait_progress_within(PROGRESS_LIMIT).await?;
            sleep(IDLE).await;
            load.wait_progress_within(PROGRESS_LIMIT).await?;
            ensure!(cluster.node(NODE).is_up(), "node {NODE} has exited");

            free_disk(cluster, NODE)?;
            let roomy = |status: &NodeStatus| !status.disk_pressure;
            until(cluster, NODE, "free of disk pressure", roomy).await?;
            cluster.wait_preferred_leaders(NOTICE_LIMIT).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}

/// Another program has filled the disk, and the node must write.
#[tokio::test(flavor = "multi_thread")]
async fn node_exits_on_full_disk_and_recovers() {
    let Some(scenario) = scenario(&[NODE]) else {
        return;
    };
    scenario
        .run(async |cluster, load| {
            fill(cluster, NODE, 0)?;
            // The node may have exited already, because of a flush in progress.
            let flushed = cluster.flush_shard(SHARD, NODE).await;
            ensure!(flushed.is_err(), "the flush to a full disk succeeded");
            cluster.wait_exit(NODE, NOTICE_LIMIT).await?;
            cluster
                .wait_log(NODE, "No space left on device", NOTICE_LIMIT)
                .await?;
            load.wait_progress_within(PROGRESS_LIMIT).await?;

            free_disk(cluster, NODE)?;
            cluster.restart(NODE).await?;
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_work_when_all_disks_are_full() {
    let Some(mut scenario) = scenario(&[1, 2, 3]) else {
        return;
    };
    // No message is acknowledged for a while.
    scenario.limit = Duration::from_secs(180);
    scenario
        .run(async |cluster, load| {
            let mut chat = rpc::chat(&cluster.node(1).addresses().client)?;
            let send = |id| rpc::as_user("a", rpc::send_request("direct:a,b", id, rpc::text(id)));
            chat.send_message(send("before")).await?;
            for node in cluster.node_ids() {
                fill(cluster, node, SHORT_BYTES)?;
            }
            let is_short = |status: &NodeStatus| status.disk_pressure;
            for node in cluster.node_ids() {
                until(cluster, node, "under disk pressure", is_short).await?;
            }
            let sent = chat.send_message(send("after")).await;
            rpc::assert_rejected(sent, Code::ResourceExhausted, "RATE_LIMITED");
            let read = timeline::read(&chat, "b", "direct:a,b").await?.entries;
            ensure!(read.len() == 1, "the conversation has {read:?}");
            // These reads run although their audit records cannot be stored.
            let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
            let user_ids = vec!["a".to_owned()];
            backend.call(v1::GetUsersRequest { user_ids }).await?;
            let request = ListAuditRecordsRequest::default();
            cluster.admin()?.list_audit_records(request).await?;

            for node in cluster.node_ids() {
                free_disk(cluster, node)?;
            }
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reserve_is_for_what_frees_space_or_stops_an_attacker() -> Result<()> {
    const EXPIRES_AFTER_S: u32 = 10;
    if !require_small_disks() {
        return Ok(());
    }
    let cold = tempfile::tempdir()?;
    let config = tiers::options(&cold).extra_config;
    let cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        replication_factor: 1,
        extra_config: config.replace("scan_interval = \"1s\"", "scan_interval = \"1h\"") + CONFIG,
        small_disks: vec![SmallDisk {
            node: 1,
            size_bytes: DISK_BYTES,
        }],
        ..ClusterOptions::default()
    })
    .await?;
    for group in ["old", "older", "spam"] {
        small_group(&cluster, group).await?;
    }
    let mut chat = rpc::chat(&cluster.node(1).addresses().client)?;
    let expiring = v1::SendMessageRequest {
        expiry: Some(v1::Expiry {
            after_seconds: EXPIRES_AFTER_S,
            starts_on_read: false,
        }),
        ..rpc::send_request("direct:al,bo", "expiring", rpc::text("soon gone"))
    };
    chat.send_message(rpc::as_user("al", expiring)).await?;
    sleep(IDLE).await;
    fill(&cluster, 1, SHORT_BYTES)?;
    until(&cluster, 1, "short of space", |status| status.disk_pressure).await?;

    let (al, admin) = (api(&cluster, "al")?, admin(&cluster)?);
    let offload = |group: &str| {
        let conversation_id = group.to_owned();
        admin.call(OffloadConversationRequest { conversation_id })
    };
    ensure!(offload("old").await?.messages > 0, "nothing is offloaded");
    al.delete_message("spam", 2).await?;
    let removal = v1::RemoveMembersRequest {
        conversation_id: "spam".to_owned(),
        member_ids: vec!["bo".to_owned()],
        ..Default::default()
    };
    al.call(removal).await?;
    let conversation_id = "spam".to_owned();
    al.call(v1::DeleteConversationRequest { conversation_id })
        .await?;
    let backend = BackendClient::new(&cluster.client_addresses(), Credentials::default())?;
    let ban = v1::BanUserRequest {
        user_id: "eve".to_owned(),
        ..Default::default()
    };
    backend.call(ban).await?;
    let revocation = v1::RevokeTokensRequest {
        user_id: "mal".to_owned(),
        ..Default::default()
    };
    backend.call(revocation).await?;
    let deletion = v1::DeleteUserRequest {
        user_id: "zed".to_owned(),
    };
    backend.call(deletion).await?;
    eventually(NOTICE_LIMIT, async || {
        let left = timeline::read(&chat, "bo", "direct:al,bo").await?.entries;
        ensure!(
            !format!("{left:?}").contains("soon gone"),
            "it has not expired"
        );
        Ok(())
    })
    .await?;
    let request = rpc::send_request("old", "more", rpc::text("more"));
    let sent = chat.send_message(rpc::as_user("al", request)).await;
    rpc::assert_rejected(sent, Code::ResourceExhausted, "RATE_LIMITED");

    fill(&cluster, 1, OUT_BYTES)?;
    cluster
        .wait_log(1, "disk almost full", NOTICE_LIMIT)
        .await?;
    let error = offload("older").await.expect_err("the disk has no space");
    ensure!(error.to_string().contains("disk_reserve_bytes"), "{error}");
    Ok(())
}

/// Background writes of the log and the store, above all flushes, must fit into the reserve.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_keep_running_when_messages_fill_all_disks() {
    let Some(mut scenario) = scenario(&[1, 2, 3]) else {
        return;
    };
    scenario.cluster.extra_config.clear();
    scenario.load = LoadOptions::heavy(scenario.load.seed);
    scenario.load.text_bytes = LARGE_TEXT_BYTES;
    scenario.limit = Duration::from_secs(420);
    scenario
        .run(async |cluster, load| {
            for node in cluster.node_ids() {
                fill(cluster, node, MESSAGES_BYTES)?;
            }
            for node in cluster.node_ids() {
                // When two nodes reject log entries, no further message reaches the third disk.
                let is_out = |id: &u64| cluster.node(*id).log_text().contains("disk almost full");
                let has_no_quorum = || cluster.node_ids().into_iter().filter(is_out).count() >= 2;
                let short = |status: &NodeStatus| status.disk_pressure || has_no_quorum();
                until_within(FILL_LIMIT, cluster, node, "under disk pressure", short).await?;
            }
            sleep(IDLE).await;
            for node in cluster.node_ids() {
                // Other nodes may not have heard from this node just now if the machine is busy.
                ensure!(cluster.node(node).is_up(), "node {node} has exited");
                cluster.grow_disk(node, GROWN_BYTES)?;
            }
            load.wait_progress_within(PROGRESS_LIMIT).await
        })
        .await;
}
