//! No repair makes things worse: damage stays small, and data is deleted last.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{AdminClient, Client, Credentials, text};
use carillon_proto::admin::{
    NodeState, Problem, ProblemKind, SkipEntryRequest, UpdateClusterSettingsRequest,
};
use carillon_proto::v1;
use carillon_tests::harness::{
    Cluster, ClusterOptions, FAILPOINTS, Network, Process, RESTART_LIMIT, SmallDisk,
    fill_disk_except, node_binary, require_simulation, require_small_disks,
};
use carillon_tests::scenario::Scenario;
use carillon_tests::{eventually, rpc};
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;

use super::archive::now_ms;
use super::backup::timeline;
use super::damage::{empty_data, wait_rebuilt};
use super::erasure::erase;
use super::faults::ballast;
use super::recovery::{names_in, recover};
use super::tiers::{admin, api};

/// With this failpoint, a node panics after it has applied a command that contains [`BUG`].
pub const PLANTED_BUG: &str = "shard.planted_bug=error";
pub const BUG: &str = "planted bug";
const ACCEPT_DATA_LOSS: &str = "CARILLON_ACCEPT_DATA_LOSS";
const GROUP: &str = "history";
/// Number and length of the messages that fill most blocks of a table.
const MESSAGES: usize = 100;
const MESSAGE_CHARS: usize = 8_000;
/// The lowest rate of snapshots, and the default.
const SNAPSHOT_KIB_PER_S: [u32; 2] = [64, 64 << 10];

/// Flips one bit of a node's largest table, at this many thirds of its size. Returns the table's name.
pub fn flip_bit(data: &Path, thirds: usize) -> Result<PathBuf> {
    flip_bit_at(data, |table| Some(table.len() * thirds / 3))
}

fn largest_table(data: &Path) -> Result<PathBuf> {
    let files = fs::read_dir(data.join("state"))?.flatten();
    let tables = files.filter(|file| file.path().extension().is_some_and(|end| end == "sst"));
    let sizes = tables.filter_map(|table| Some((table.metadata().ok()?.len(), table.path())));
    Ok(sizes.max().context("the node has no table")?.1)
}

fn flip_bit_at(data: &Path, find: impl Fn(&[u8]) -> Option<usize>) -> Result<PathBuf> {
    let path = largest_table(data)?;
    let table = fs::read(&path)?;
    let offset = find(&table).context("the table lacks the wanted bytes")?;
    let file = fs::File::options().write(true).open(&path)?;
    file.write_all_at(&[table[offset] ^ 1], offset as u64)?;
    Ok(path.file_name().context("no name")?.into())
}

/// Creates a group whose messages are in a table on each node. Returns its timeline's length.
async fn write_history(cluster: &Cluster) -> Result<usize> {
    let (ann, mut rng) = (api(cluster, "ann")?, StdRng::seed_from_u64(1));
    ann.create_group(Some(GROUP.into()), "History", &["bo"])
        .await?;
    for _ in 0..MESSAGES {
        let words = Alphanumeric.sample_string(&mut rng, MESSAGE_CHARS);
        ann.send(GROUP, text(words)).await?;
    }
    // Each replica has applied all messages after this.
    cluster.check_checksums(RESTART_LIMIT).await?;
    for node in cluster.node_ids() {
        cluster.flush_shard(1, node).await?;
    }
    Ok(MESSAGES + 1)
}

fn is_damaged(node: u64) -> impl Fn(&Problem) -> bool {
    move |problem| problem.kind() == ProblemKind::DataDamaged && problem.node_ids == [node]
}

async fn limit_snapshots(cluster: &Cluster, kib_per_s: u32) -> Result<()> {
    let settings = UpdateClusterSettingsRequest {
        snapshot_kib_per_s_max: Some(kib_per_s),
        ..Default::default()
    };
    cluster.update_cluster_settings(settings).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_blocks_on_two_nodes_fail_no_read_and_are_deleted_last() {
    let mut scenario = Scenario::standard();
    (scenario.cluster.shards, scenario.limit) = (1, Duration::from_secs(240));
    let run = scenario.run(async |cluster, load| {
        let length = write_history(cluster).await?;
        limit_snapshots(cluster, SNAPSHOT_KIB_PER_S[0]).await?;
        let table = flip_bit(cluster.node(1).data_dir(), 1)?;
        flip_bit(cluster.node(2).data_dir(), 2)?;
        for node in [1, 2] {
            cluster.transfer(1, node).await?;
            ensure!(timeline(&api(cluster, "bo")?, GROUP).await?.len() == length);
            cluster.wait_problem(is_damaged(node)).await?;
        }
        load.wait_progress().await?;

        let new = eventually(RESTART_LIMIT, async || {
            cluster.spawn_all()?;
            cluster.rebuilt_id(1).await
        });
        let new = new.await?;
        let replaced = cluster.node(1).data_dir().join("state/replaced");
        let kept = replaced.join(new.to_string()).join(table);
        ensure!(
            kept.exists(),
            "the old data is gone before the new is there"
        );
        load.wait_progress().await?;
        ensure!(cluster.overview(2).await?.answering_node_id == 2);
        limit_snapshots(cluster, SNAPSHOT_KIB_PER_S[1]).await?;
        wait_rebuilt(cluster, 1).await?;
        wait_rebuilt(cluster, 2).await?;
        ensure!(!replaced.exists(), "the old data stays");
        ensure!(timeline(&api(cluster, "bo")?, GROUP).await?.len() == length);
        Ok(())
    });
    run.await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_an_unreadable_sector_is_rebuilt() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut cluster = Cluster::start(ClusterOptions {
        shards: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let length = write_history(&cluster).await?;
    let table = largest_table(cluster.node(1).data_dir())?;
    cluster.break_sector(&table, table.metadata()?.len() / 3)?;

    // One error may pass, so it only ends the node.
    let bo = api(&cluster, "bo")?;
    cluster.transfer(1, 1).await?;
    ensure!(timeline(&bo, GROUP).await?.len() == length);
    cluster.wait_exit(1, RESTART_LIMIT).await?;
    cluster.restart(1).await?;

    cluster.transfer(1, 1).await?;
    ensure!(timeline(&bo, GROUP).await?.len() == length);
    let problem = cluster.wait_problem(is_damaged(1)).await?;
    ensure!(
        problem.message.contains("Input/output error"),
        "{problem:?}"
    );
    wait_rebuilt(&mut cluster, 1).await?;
    cluster.check_checksums(RESTART_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_block_of_the_only_replica_fails_only_its_reads() -> Result<()> {
    let mut options = ClusterOptions::default();
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 1);
    let mut cluster = Cluster::start(options).await?;
    write_history(&cluster).await?;
    flip_bit(cluster.node(1).data_dir(), 1)?;
    for _ in 0..2 {
        let bo = api(&cluster, "bo")?;
        let error = timeline(&bo, GROUP).await.err();
        let error = format!("{:#}", error.context("the bad block was served")?);
        ensure!(error.contains("damaged"), "{error}");
        cluster.wait_problem(is_damaged(1)).await?;
        bo.send(GROUP, text("the chat continues")).await?;
        cluster.kill9(1).await?;
        cluster.restart(1).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_block_of_the_only_replica_holds_up_only_its_timer() -> Result<()> {
    const SCHEDULED: usize = 15;
    let mut options = ClusterOptions::default();
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 1);
    let cluster = Cluster::start(options).await?;
    let (ann, mut rng) = (api(&cluster, "ann")?, StdRng::seed_from_u64(1));
    ann.create_group(Some(GROUP.into()), "History", &["bo"])
        .await?;
    let texts = [(); SCHEDULED].map(|()| Alphanumeric.sample_string(&mut rng, MESSAGE_CHARS));
    for (number, words) in texts.iter().enumerate() {
        let request = v1::ScheduleMessageRequest {
            conversation_id: GROUP.to_owned(),
            client_message_id: format!("{number:02}"),
            content: Some(text(words.clone())),
            expiry: None,
            send_at_ms: now_ms() + 10_000,
        };
        ann.call(request).await?;
    }
    cluster.flush_shard(1, 1).await?;
    // The other messages keep this block apart from the records that each send needs.
    let wanted = &texts[SCHEDULED / 2].as_bytes()[..16];
    flip_bit_at(cluster.node(1).data_dir(), |table| {
        table
            .windows(wanted.len())
            .position(|bytes| bytes == wanted)
    })?;
    cluster.wait_problem(is_damaged(1)).await?;
    eventually(RESTART_LIMIT, async || {
        let sent = timeline(&ann, GROUP).await?;
        let last = sent.last().and_then(v1::Message::content);
        ensure!(
            last.map(|content| &content.text) == texts.last(),
            "the last message is not sent"
        );
        Ok(())
    })
    .await?;
    ann.send(GROUP, text("the chat continues")).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rebuild_waits_for_space_and_an_erasure_for_the_rebuild() -> Result<()> {
    // Enough for the node itself, but the controller places no replica there.
    const DISK_BYTES: u64 = 256 << 20;
    if !require_small_disks() {
        return Ok(());
    }
    let mut options = ClusterOptions {
        shards: 1,
        ..ClusterOptions::default()
    };
    options.small_disks.push(SmallDisk {
        node: 3,
        size_bytes: DISK_BYTES,
    });
    let mut cluster = Cluster::start(options).await?;
    write_history(&cluster).await?;
    flip_bit(cluster.node(3).data_dir(), 1)?;
    ensure!(cluster.check_checksums(Duration::ZERO).await.is_err());
    let asks = |problem: &Problem| is_damaged(3)(problem) && problem.action.contains("enlarge");
    cluster.wait_problem(asks).await?;
    ensure!(cluster.wait_exit(3, Duration::from_secs(15)).await.is_err());

    cluster.grow_disk(3, 2 * DISK_BYTES)?;
    cluster.wait_exit(3, RESTART_LIMIT).await?;
    fill_disk_except(&ballast(&cluster, 3), DISK_BYTES)?;
    eventually(RESTART_LIMIT, async || {
        cluster.spawn_all()?;
        cluster.rebuilt_id(3).await
    })
    .await?;
    let erased = erase(&admin(&cluster)?, "bo", false).await;
    let error = format!(
        "{:#}",
        erased.err().context("the old copy still has the user")?
    );
    ensure!(error.contains("damaged or left-out data"), "{error}");
    fs::remove_file(ballast(&cluster, 3))?;
    wait_rebuilt(&mut cluster, 3).await?;
    erase(&admin(&cluster)?, "bo", false).await.map(drop)
}

/// Waits until all replicas of a shard have stopped, and skips their entry as the problem advises.
/// Returns whether the nodes could prove that it was not acknowledged.
pub async fn skip_failed_entry(cluster: &Cluster, shard_id: u32) -> Result<bool> {
    let advice = format!("skip-entry {shard_id} ");
    let advises = |problem: &Problem| problem.action.contains(&advice);
    let problem = cluster.wait_problem(advises).await?;
    ensure!(problem.message.contains(BUG), "{problem:?}");
    let (_, arguments) = problem.action.split_once(&advice).context("no command")?;
    let (index, option) = arguments.split_once(' ').unwrap_or((arguments, ""));
    let mut request = SkipEntryRequest {
        shard_id,
        index: index.parse()?,
        accept_data_loss: false,
    };
    if !option.is_empty() {
        ensure!(admin(cluster)?.call(request).await.is_err(), "no question");
        request.accept_data_loss = true;
    }
    admin(cluster)?.call(request).await?;
    Ok(!request.accept_data_loss)
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_apply_stops_only_its_shard_until_the_entry_is_skipped() {
    let mut scenario = Scenario::standard();
    (scenario.cluster.shards, scenario.limit) = (2, Duration::from_secs(240));
    let env = &mut scenario.cluster.env;
    env.insert(FAILPOINTS.to_owned(), PLANTED_BUG.to_owned());
    let run = scenario.run(async |cluster, load| {
        let shards = cluster.data_shards().await?;
        let (shard_id, mut names) = (shards[0].shard_id, names_in(&shards[1]));
        let [user, intact] = [(); 2].map(|()| names.next().unwrap_or_default());
        let stopped = names_in(&shards[0]).next().context("no name")?;
        let (ann, other) = (api(cluster, &user)?, names.next().context("no name")?);
        for group in [&intact, &stopped] {
            let id = Some(group.as_str().into());
            ann.create_group(id, "group", &[other.as_str()]).await?;
        }
        let chat = rpc::chat(&cluster.node(1).addresses().client)?;
        let send_bug = async || {
            let request = rpc::send_request(&stopped, "bug", rpc::text(BUG));
            let mut chat = chat.clone();
            chat.send_message(rpc::as_user(&user, request)).await
        };
        cluster.transfer(shard_id, 3).await?;
        ensure!(send_bug().await.is_err());
        let names_all = |problem: &Problem| {
            problem.kind() == ProblemKind::ApplyFailed && problem.node_ids == [1, 2, 3]
        };
        let problem = cluster.wait_problem(names_all).await?;
        ensure!(problem.shard_ids == [shard_id], "{problem:?}");
        cluster.kill9(3).await?;
        ann.send(intact.as_str(), text("hello")).await?;
        let waits = |problem: &Problem| problem.action.contains("node 3 does not answer");
        cluster.wait_problem(waits).await?;
        cluster.restart(3).await?;
        let is_proven = skip_failed_entry(cluster, shard_id).await?;
        ensure!(
            !is_proven,
            "its leader may have acknowledged it before the restart"
        );
        load.wait_progress().await?;
        ensure!(send_bug().await.is_err());
        ann.send(stopped.as_str(), text("hello")).await?;
        ensure!(timeline(&ann, &stopped).await?.len() == 2);

        // The name of the operator is part of the meta group's command.
        let addresses = cluster.client_addresses();
        let unlucky = AdminClient::with_credentials(&addresses, BUG, Credentials::default())?;
        let cordoned = unlucky.set_node_state(2, NodeState::Cordoned, false).await;
        ensure!(cordoned.is_err());
        load.wait_progress().await?;
        ensure!(skip_failed_entry(cluster, 0).await?);
        // The skips outlast a restart, which replays the log.
        cluster.kill_and_restart_all().await?;
        ensure!(cluster.node_status(2).await?.state() == NodeState::Active);
        Ok(())
    });
    run.await;
}

/// Starts a node once with `--accept-data-loss`.
pub fn spawn_accepting_data_loss(cluster: &mut Cluster, node: u64) -> Result<()> {
    let env = &mut cluster.options_of(node).env;
    env.insert(ACCEPT_DATA_LOSS.to_owned(), "true".to_owned());
    let spawned = cluster.spawn(node);
    cluster.options_of(node).env.remove(ACCEPT_DATA_LOSS);
    spawned
}

/// Returns to the data of the nodes that a recovery on `survivor` has left out, as the manual says.
/// Returns the survivor's new id.
pub async fn undo_recovery(cluster: &mut Cluster, survivor: u64) -> Result<u64> {
    let mut others = cluster.node_ids();
    others.retain(|node| *node != survivor);
    for node in &others {
        cluster.wait_exit(*node, RESTART_LIMIT).await?;
    }
    cluster.kill9(survivor).await?;
    for node in &others {
        // Although no survivor answers, they do not form the old cluster again automatically.
        cluster.spawn(*node)?;
        ensure!(!cluster.wait_exit(*node, RESTART_LIMIT).await?.success());
        spawn_accepting_data_loss(cluster, *node)?;
    }
    empty_data(cluster.node(survivor).data_dir())?;
    wait_rebuilt(cluster, survivor).await
}

/// Waits until a command of `carillon admin` at node 1 prints a text. Returns all that it printed.
async fn wait_printed(cluster: &Cluster, command: &[&str], expected: &str) -> Result<String> {
    let program = node_binary()?.with_file_name("carillon");
    let address = cluster.node(1).addresses().client.as_str();
    let args = [&["admin", "--endpoint", address][..], command].concat();
    let args = Vec::from_iter(args.into_iter().map(Path::new));
    eventually(RESTART_LIMIT, async || {
        let output = tempfile::NamedTempFile::new()?;
        let mut command = Process::start(&program, &args, &[], output.path(), None, None)?;
        command.wait(RESTART_LIMIT).await?;
        let printed = fs::read_to_string(output)?;
        ensure!(printed.contains(expected), "{printed}");
        Ok(printed)
    })
    .await
}

async fn wait_recovery_plan(cluster: &Cluster, expected: &str) -> Result<()> {
    wait_printed(cluster, &["recover-cluster"], expected).await?;
    Ok(())
}

/// Node 1 is cut off, and is the only endpoint. The commands must believe the other nodes.
async fn check_majority_is_believed(cluster: &Cluster) -> Result<()> {
    let status = wait_printed(cluster, &["status"], "is degraded").await?;
    ensure!(status.contains("Node 1 reaches 1 of 3 nodes"), "{status}");
    ensure!(status.contains("1 of 1 with a quorum"), "{status}");
    ensure!(!status.contains("recover-"), "{status}");
    for command in [
        &["recover-shard", "0"][..],
        &["recover-shard", "0", "--unsafe", "--confirm", "meta group"],
        &["recover-cluster", "--unsafe", "--confirm", "any"],
    ] {
        let printed = wait_printed(cluster, command, "(it shows a quorum)").await?;
        ensure!(printed.contains("no recovery was started"), "{printed}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mistaken_recovery_deletes_nothing_and_can_be_undone() -> Result<()> {
    const ACKNOWLEDGED: usize = 80;
    if !require_simulation() {
        return Ok(());
    }
    let mut options = ClusterOptions::default();
    (options.shards, options.network) = (1, Some(Network::simulated()));
    let mut cluster = Cluster::start(options).await?;
    api(&cluster, "ann")?
        .send("direct:ann,bo", text("on all nodes"))
        .await?;
    cluster.check_checksums(RESTART_LIMIT).await?;
    for other in [2, 3] {
        cluster.network()?.cut(1, other)?;
    }
    let address = cluster.node(2).addresses().client.clone();
    let ann = Client::builder(vec![address]).user("ann").api()?;
    eventually(RESTART_LIMIT, async || {
        Ok(ann
            .create_group(Some(GROUP.into()), "History", &["bo"])
            .await?)
    })
    .await?;
    for number in 0..ACKNOWLEDGED {
        ann.send(GROUP, text(number.to_string())).await?;
    }
    wait_recovery_plan(
        &cluster,
        "these nodes still run, and may have newer data: node 2",
    )
    .await?;
    check_majority_is_believed(&cluster).await?;
    cluster.pause(2)?;
    cluster.pause(3)?;
    // Silence proves no loss, so the status reports the outage, and advises no recovery.
    let status = wait_printed(&cluster, &["status"], "is unavailable").await?;
    ensure!(
        status.contains("it may be cut off") && !status.contains("recover-"),
        "{status}"
    );
    wait_recovery_plan(&cluster, "shard 1: from node 1, whose copy ends at 2").await?;
    cluster.resume(2)?;
    cluster.resume(3)?;
    recover(&cluster, &[0, 1]).await?;
    cluster.wait_ready(1, RESTART_LIMIT).await?;
    cluster.network()?.heal_all()?;
    undo_recovery(&mut cluster, 1).await?;
    ensure!(timeline(&api(&cluster, "bo")?, GROUP).await?.len() == ACKNOWLEDGED + 1);
    cluster.check_checksums(RESTART_LIMIT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn older_nodes_stop_after_a_recovery_has_removed_them() -> Result<()> {
    if !require_simulation() {
        return Ok(());
    }
    let mut options = ClusterOptions::default();
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 1);
    let mut cluster = Cluster::start(options).await?;
    cluster.join().await?;
    cluster.join().await?;
    let settings = UpdateClusterSettingsRequest {
        replication_factor: Some(3),
        ..Default::default()
    };
    cluster.update_cluster_settings(settings).await?;
    eventually(RESTART_LIMIT, async || {
        let work = cluster.overview(3).await?.placement;
        let shards = cluster.wait_idle(Duration::ZERO).await?;
        ensure!(work.is_some_and(|work| work.converged) && shards[0].replicas.len() == 3);
        Ok(())
    })
    .await?;
    // Neither node has the survivor in its configuration.
    cluster.pause(1)?;
    cluster.pause(2)?;
    recover(&cluster, &[0, 1]).await?;
    eventually(RESTART_LIMIT, async || cluster.remove_node(2).await).await?;
    for (node, reason) in [
        (1, "was recovered without node 1"),
        (2, "node 2 was removed"),
    ] {
        cluster.resume(node)?;
        cluster.wait_exit(node, RESTART_LIMIT).await?;
        cluster.wait_log(node, reason, Duration::ZERO).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_is_rejected_at_a_node_that_has_missed_a_newer_survivor() -> Result<()> {
    let options = ClusterOptions {
        shards: 1,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start(options).await?;
    cluster.stop_gracefully(1).await?;
    cluster.join().await?;
    cluster.kill9(2).await?;
    cluster.kill9(3).await?;
    cluster.spawn(1)?;
    wait_recovery_plan(&cluster, "blocked: node 4 runs, and has newer data").await?;
    ensure!(cluster.recover(0).await.is_err());
    Ok(())
}
