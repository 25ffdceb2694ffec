//! Two documented procedures, one after the other. Some are mistaken, and a fault interrupts each
//! repair. No step confirms a loss, so the final check must find every acknowledged message.

use std::time::Duration;

use anyhow::{Context as _, Result};
use carillon_proto::admin::{NodeState, Problem, ProblemKind};
use carillon_tests::harness::{ClockFault, Cluster, RESTART_LIMIT};
use carillon_tests::load::Load;
use carillon_tests::{eventually, rpc};
use tokio::time::sleep;

use super::plan::{CLOCK_JUMP, Procedure, Repair};
use super::{SETTLE_LIMIT, count, name_of};
use crate::copies::{take_stores, wait_contested};
use crate::crash_points::activate;
use crate::damage::{empty_data, wait_rebuilt};
use crate::faults::Fault;
use crate::recovery::{names_in, recover};
use crate::repairs::{BUG, flip_bit, skip_failed_entry, spawn_accepting_data_loss, undo_recovery};

/// Time from the read of a bad block until the cluster shows it.
const FIND_LIMIT: Duration = Duration::from_secs(10);
/// The interval between the markers in the stores.
const MARKER_INTERVAL: Duration = Duration::from_secs(30);
/// How far the clocks jump ahead. The cluster time follows, and the test's backend rejects a webhook
/// event that is a minute off. `archive/chain.rs` has a jump of two days.
const JUMP_MS: i64 = 50_000;
/// How long the clocks stay wrong: for some checkpoints.
const JUMP_DURATION: Duration = Duration::from_secs(10);

/// Runs a procedure with its fault, and waits until the cluster is healthy.
pub async fn run(cluster: &mut Cluster, load: &Load, repair: &Repair) -> Result<()> {
    let nodes = cluster.node_ids();
    let node = nodes[repair.node % nodes.len()];
    let other = nodes[(repair.node + 1) % nodes.len()];
    let interrupt = async |cluster: &mut Cluster| interrupt(cluster, other, repair).await;
    match repair.procedure {
        Procedure::EmptyDisk => {
            empty_disk(cluster, node).await?;
            cluster.spawn(node)?;
            interrupt(cluster).await?;
            wait_rebuilt(cluster, node).await?;
        }
        Procedure::MistakenInit => {
            empty_disk(cluster, node).await?;
            // It fails on all nodes but the first.
            cluster.beside(node, &["init"]).await?;
            cluster.spawn(node)?;
            interrupt(cluster).await?;
            wait_rebuilt(cluster, node).await?;
        }
        Procedure::BadBlock => {
            let is_found = damage_block(cluster, node).await?;
            if !is_found {
                empty_disk(cluster, node).await?;
            }
            count("FoundBadBlock", is_found.into());
            interrupt(cluster).await?;
            wait_rebuilt(cluster, node).await?;
        }
        Procedure::SkipEntry => {
            let shard = stop_shard(cluster, repair.node).await?;
            interrupt(cluster).await?;
            eventually(SETTLE_LIMIT, async || {
                skip_failed_entry(cluster, shard).await
            })
            .await?;
        }
        Procedure::MistakenMarkLost => {
            cluster.pause(node)?;
            eventually(SETTLE_LIMIT, async || cluster.mark_lost(node).await).await?;
            interrupt(cluster).await?;
            cluster.resume(node)?;
        }
        Procedure::MistakenAcceptDataLoss => {
            cluster.kill9(node).await?;
            spawn_accepting_data_loss(cluster, node)?;
            interrupt(cluster).await?;
        }
        Procedure::MistakenRecovery => {
            // The harness calls the first node. The operator stops after the meta group.
            let survivor = nodes[0];
            Fault::Isolation.inject(cluster, survivor).await?;
            recover(cluster, &[0]).await?;
            sleep(repair.duration).await;
            Fault::Isolation.heal(cluster, survivor).await?;
            undo_recovery(cluster, survivor).await?;
            // Two meta groups have written markers.
            sleep(MARKER_INTERVAL).await;
            eventually(SETTLE_LIMIT, async || take_stores(cluster).await).await?;
        }
        Procedure::CopiedCluster => {
            let mut copy = cluster.snapshot()?;
            sleep(repair.delay).await;
            copy.spawn_all()?;
            interrupt(cluster).await?;
            wait_contested(&copy, "neither deletes").await?;
            wait_contested(cluster, "neither deletes").await?;
            eventually(SETTLE_LIMIT, async || take_stores(cluster).await).await?;
            wait_contested(&copy, "an admin has chosen").await?;
        }
        Procedure::ReplaceNode => {
            cluster.join().await?;
            let state = NodeState::Decommissioning;
            eventually(SETTLE_LIMIT, async || {
                cluster.set_node_state(node, state).await
            })
            .await?;
            interrupt(cluster).await?;
            eventually(SETTLE_LIMIT, async || {
                cluster.wait_drained(node, Duration::ZERO).await
            })
            .await?;
            cluster.remove(node).await?;
            eventually(SETTLE_LIMIT, async || cluster.remove_node(node).await).await?;
        }
    }
    count(&name_of(repair.procedure), 1);
    eventually(SETTLE_LIMIT, async || {
        cluster.wait_all_ready(RESTART_LIMIT).await?;
        activate(cluster).await?;
        cluster.wait_idle(Duration::ZERO).await
    })
    .await?;
    load.wait_progress().await?;
    cluster.wait_no_problems().await
}

async fn interrupt(cluster: &mut Cluster, node: u64, repair: &Repair) -> Result<()> {
    sleep(repair.delay).await;
    repair.fault.inject(cluster, node).await?;
    sleep(repair.duration).await;
    repair.fault.heal(cluster, node).await
}

/// Sets the clocks of all nodes ahead, and corrects them. Timers then wait for the wrong time, so no
/// check of notifications or webhook events may follow.
pub async fn jump_clocks(cluster: &Cluster, load: &Load) -> Result<()> {
    for shift_ms in [JUMP_MS, 0] {
        for node in cluster.node_ids() {
            cluster.set_clock(node, ClockFault::shifted(shift_ms))?;
        }
        sleep(JUMP_DURATION).await;
        load.wait_progress().await?;
    }
    count(CLOCK_JUMP, 1);
    Ok(())
}

async fn empty_disk(cluster: &mut Cluster, node: u64) -> Result<()> {
    cluster.kill9(node).await?;
    empty_data(cluster.node(node).data_dir())
}

/// Flips a bit of a table, and reads all shards. Returns false if no read has needed that block.
async fn damage_block(cluster: &mut Cluster, node: u64) -> Result<bool> {
    cluster.flush_shard(0, node).await?;
    // A running node has nearly all blocks of so small a store in its cache.
    cluster.kill9(node).await?;
    flip_bit(cluster.node(node).data_dir(), 1)?;
    if cluster.restart(node).await.is_err() {
        // The start has needed the block.
        return Ok(true);
    }
    // It fails on the node that finds the block.
    let _ = cluster.check_checksums(Duration::ZERO).await;
    let names_it = |problem: &Problem| {
        problem.kind() == ProblemKind::DataDamaged && problem.node_ids == [node]
    };
    let found = eventually(FIND_LIMIT, async || {
        cluster.spawn_all()?;
        let is_named = cluster.problems().await?.iter().any(names_it);
        anyhow::ensure!(is_named || cluster.rebuilt_id(node).await.is_ok());
        Ok(())
    });
    Ok(found.await.is_ok())
}

/// Sends the planted bug to one of the shards, and returns that shard.
async fn stop_shard(cluster: &Cluster, number: usize) -> Result<u32> {
    let shards = cluster.data_shards().await?;
    let shard = &shards[number % shards.len()];
    let group = names_in(shard).next().context("no name")?;
    // An earlier skip makes the nodes reject the same command.
    let id = crate::archive::now_ms().to_string();
    let request = rpc::send_request(&group, &id, rpc::text(BUG));
    let mut chat = rpc::chat(&cluster.client_addresses()[0])?;
    let sent = chat.send_message(rpc::as_user("ann", request)).await;
    anyhow::ensure!(sent.is_err(), "the bug was acknowledged");
    Ok(shard.shard_id)
}
