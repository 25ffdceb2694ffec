//! Nodes start with damaged data. None votes with less than it has promised.
//! docs/operate/damaged-data.md has the table of these cases.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_proto::admin::replica_status::Role;
use carillon_proto::admin::{Event, ProblemKind, UpdateClusterSettingsRequest};
use carillon_tests::harness::{
    Cluster, ClusterOptions, RESTART_LIMIT, copy_files, require_simulation,
};
use carillon_tests::scenario::Scenario;
use carillon_tests::session::Session;
use carillon_tests::{eventually, rpc};
use tokio::time::sleep;

use super::archive::now_ms;

const SCRUB_END_METRIC: &str = "carillon_scrub_finished_timestamp_seconds ";
/// The directory beside a node's data that has its old copy.
const OLD_COPY: &str = "old-copy";

/// The file in a data directory with the findings and the progress of the scrub.
pub const FINDINGS: &str = "scrub/findings";

/// What happens to a file or a directory.
#[derive(Debug, Clone, Copy)]
pub enum Damage {
    Missing,
    /// Only its first sector remains.
    Shorter,
    /// Its bytes after the first sector are zeros.
    Zeroed,
    /// It is a copy from before the last messages.
    Older,
    /// It is a copy from another node.
    Foreign,
}

/// The paths in a data directory, and the damage after which the node must be rebuilt.
const CASES: [(&str, &[Damage]); 7] = {
    use Damage::{Foreign, Missing, Older, Shorter, Zeroed};
    [
        ("", &[Missing, Older]),
        ("log", &[Missing, Older, Foreign]),
        ("log/*.segment", &[Missing, Zeroed]),
        ("state", &[Missing, Older, Foreign]),
        ("state/CURRENT", &[Missing]),
        ("state/MANIFEST-*", &[Missing]),
        ("state/*.sst", &[Missing, Shorter]),
    ]
};

/// The first path that matches a pattern, which may have a `*` in its last part.
fn find(data: &Path, pattern: &str) -> Result<PathBuf> {
    let Some((start, end)) = pattern.split_once('*') else {
        return Ok(data.join(pattern));
    };
    let (directory, start) = start.split_once('/').context("no directory")?;
    let names = fs::read_dir(data.join(directory))?.flatten();
    let names = names.filter_map(|entry| entry.file_name().into_string().ok());
    let name = names.filter(|name| name.starts_with(start) && name.ends_with(end));
    Ok(data.join(directory).join(name.min().context("no file")?))
}

impl Damage {
    /// `copy` is the data directory that has the older or foreign files.
    pub fn inflict(self, data: &Path, pattern: &str, copy: &Path) -> Result<()> {
        let path = find(data, pattern)?;
        if let Self::Shorter | Self::Zeroed = self {
            let file = fs::File::options().write(true).open(path)?;
            let bytes = file.metadata()?.len();
            file.set_len(512.min(bytes / 2))?;
            if let Self::Zeroed = self {
                file.set_len(bytes)?;
            }
            return Ok(());
        }
        fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path))?;
        match self {
            Self::Missing => Ok(()),
            _ => copy_files(&copy.join(pattern), &path),
        }
    }
}

/// Copies the data of a running node, like a snapshot of its disk.
fn snapshot(cluster: &mut Cluster, id: u64) -> Result<tempfile::TempDir> {
    let copy = tempfile::tempdir()?;
    cluster.pause(id)?;
    copy_files(cluster.node(id).data_dir(), copy.path())?;
    cluster.resume(id).map(|()| copy)
}

/// Starts a copy of a running node beside it. The copy must exit.
pub async fn check_copy_exits(cluster: &mut Cluster, id: u64) -> Result<()> {
    const COPY: u64 = 101;
    cluster.pause(id)?;
    cluster.copy_node(id, COPY)?;
    cluster.resume(id)?;
    cluster.spawn(COPY)?;
    ensure!(!cluster.wait_exit(COPY, RESTART_LIMIT).await?.success());
    let reason = format!("another process runs as node {id}");
    cluster.wait_log(COPY, &reason, Duration::ZERO).await?;
    cluster.remove(COPY).await
}

/// Copies the data of a node for [`restore_old_copy`]. The restart makes the copy old, even if the
/// node has no replica to write to.
pub async fn keep_old_copy(cluster: &mut Cluster, id: u64) -> Result<()> {
    cluster.kill9(id).await?;
    let data = cluster.node(id).data_dir();
    copy_files(data, &data.with_file_name(OLD_COPY))?;
    cluster.restart(id).await?;
    cluster.wait_all_leaders(RESTART_LIMIT).await
}

/// Deletes the content of a data directory, which may be a mount point.
pub fn empty_data(data: &Path) -> Result<()> {
    for entry in fs::read_dir(data)? {
        let path = entry?.path();
        fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path))?;
    }
    Ok(())
}

/// Replaces the content of a data directory by its old copy.
pub fn restore_old_copy(data: &Path) -> Result<()> {
    empty_data(data)?;
    copy_files(&data.with_file_name(OLD_COPY), data)
}

/// Restarts a node whenever it exits, until it runs under a new id. Removes the old one.
pub async fn wait_rebuilt(cluster: &mut Cluster, old: u64) -> Result<u64> {
    let new = eventually(RESTART_LIMIT, async || {
        cluster.spawn_all()?;
        cluster.rebuilt_id(old).await
    });
    let new = new.await?;
    cluster.renumber(old, new);
    eventually(RESTART_LIMIT, async || cluster.remove_node(old).await).await?;
    cluster.wait_idle(RESTART_LIMIT).await.map(|_| new)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_damaged_data_is_rebuilt() {
    let mut scenario = Scenario::standard();
    (scenario.cluster.shards, scenario.limit) = (1, Duration::from_secs(300));
    scenario.cluster.extra_config = "\n[store]\nscrub_interval = \"5s\"\n".to_owned();
    let run = scenario.run(async |cluster, load| {
        let mut victim = 3;
        for (pattern, damages) in CASES {
            for damage in damages {
                println!("{pattern:?} is {damage:?}");
                let is_foreign = matches!(damage, Damage::Foreign);
                let copy = snapshot(cluster, if is_foreign { 1 } else { victim })?;
                load.wait_progress().await?;
                cluster.flush_shard(1, victim).await?;
                // The purge goes to disk with these messages.
                load.wait_progress().await?;
                cluster.kill9(victim).await?;
                damage.inflict(cluster.node(victim).data_dir(), pattern, copy.path())?;
                victim = wait_rebuilt(cluster, victim).await?;
            }
        }
        // Only the scrub reads the log of a running node. The shard needs it while node 1 is down.
        cluster.kill9(1).await?;
        let data = cluster.node(victim).data_dir();
        Damage::Zeroed.inflict(data, "log/*.segment", data)?;
        cluster
            .wait_problem(|problem| problem.kind() == ProblemKind::DataDamaged)
            .await?;
        load.wait_progress().await?;
        let victim = wait_rebuilt(cluster, victim).await?;
        let events = cluster.events().await?;
        let names_damage = |event: &&Event| event.message.contains("has damaged data");
        let cases = CASES.iter().flat_map(|(_, damages)| *damages).count();
        ensure!(
            events.iter().filter(names_damage).count() > cases,
            "{events:#?}"
        );
        let (foreign, own) = (snapshot(cluster, 1)?, tempfile::tempdir()?);
        cluster.kill9(victim).await?;
        let data = cluster.node(victim).data_dir().to_owned();
        copy_files(&data, own.path())?;
        Damage::Foreign.inflict(&data, "", foreign.path())?;
        cluster.spawn(victim)?;
        ensure!(!cluster.wait_exit(victim, RESTART_LIMIT).await?.success());
        cluster
            .wait_log(victim, "belongs to node 1", Duration::ZERO)
            .await?;
        Damage::Older.inflict(&data, "", own.path())?;
        // These files are not needed.
        for pattern in ["log/watermark", "log/lock", "snapshots"] {
            Damage::Missing.inflict(cluster.node(victim).data_dir(), pattern, Path::new(""))?;
        }
        cluster.restart(victim).await?;
        ensure!(cluster.overview(victim).await?.answering_node_id == victim);
        for (pattern, damage, copy) in [
            (FINDINGS, Damage::Shorter, &own),
            ("scrub", Damage::Older, &own),
            ("scrub", Damage::Foreign, &foreign),
            ("scrub", Damage::Missing, &own),
        ] {
            println!("{pattern:?} is {damage:?}");
            cluster.kill9(victim).await?;
            damage.inflict(&data, pattern, copy.path())?;
            cluster.restart(victim).await?;
            wait_scrubbed(cluster, victim, 0).await?;
            ensure!(cluster.overview(victim).await?.answering_node_id == victim);
        }
        Ok(())
    });
    run.await;
}

/// The configuration of the first node names no other node.
#[tokio::test(flavor = "multi_thread")]
async fn first_node_of_a_grown_cluster_is_rebuilt_and_creates_no_second_one() -> Result<()> {
    let mut options = ClusterOptions::default();
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 1);
    let mut cluster = Cluster::start(options).await?;
    let chat = rpc::direct_id("alice", "bob");
    let say = async |cluster: &Cluster, node: u64, seq: u64| {
        let address = &cluster.node(node).addresses().client;
        let (mut alice, _) = Session::open(address, "alice", "phone", None).await?;
        let sent = alice.say(&chat, &format!("m{seq}"), "hello").await?;
        ensure!(sent.seq == seq, "message {seq} has the seq {}", sent.seq);
        anyhow::Ok(())
    };
    say(&cluster, 1, 1).await?;
    cluster.join().await?;
    cluster.join().await?;
    let settings = UpdateClusterSettingsRequest {
        replication_factor: Some(3),
        ..Default::default()
    };
    cluster.update_cluster_settings(settings).await?;
    let mut first = 1;
    for (seq, (pattern, runs_init)) in (2..).zip([("", false), ("log", false), ("", true)]) {
        println!("{pattern:?} is missing; init: {runs_init}");
        eventually(RESTART_LIMIT, async || {
            let work = cluster.overview(2).await?.placement;
            ensure!(work.is_some_and(|work| work.converged), "work remains");
            Ok(())
        })
        .await?;
        cluster.kill9(first).await?;
        let data = cluster.node(first).data_dir();
        Damage::Missing.inflict(data, pattern, data)?;
        if runs_init {
            ensure!(cluster.beside(first, &["init"]).await?.status.success());
        }
        first = wait_rebuilt(&mut cluster, first).await?;
        say(&cluster, first, seq).await?;
    }
    let again = cluster.beside(first, &["init"]).await?;
    let error = String::from_utf8_lossy(&again.stderr);
    ensure!(error.contains("belongs to a cluster already"), "{again:?}");

    // Without any other node, only the command creates a cluster.
    cluster.kill_all().await?;
    let data = cluster.node(first).data_dir();
    Damage::Missing.inflict(data, "", data)?;
    cluster.spawn(first)?;
    let ready = cluster.wait_ready(first, Duration::from_secs(10)).await;
    ensure!(ready.is_err(), "the node has created a cluster");
    ensure!(cluster.beside(first, &["init"]).await?.status.success());
    cluster.wait_ready(first, RESTART_LIMIT).await?;
    say(&cluster, first, 1).await
}

/// Waits until a node has finished a scrub after a time. Returns its end. Both are in seconds since
/// 1970.
async fn wait_scrubbed(cluster: &Cluster, node: u64, after_s: u64) -> Result<u64> {
    eventually(RESTART_LIMIT, async || {
        let metrics = cluster.metrics(node).await?;
        let mut lines = metrics.lines();
        let end = lines.find_map(|line| line.strip_prefix(SCRUB_END_METRIC));
        let end_s: u64 = end.context("no metric")?.trim().parse()?;
        ensure!(end_s > after_s, "the scrub has not finished");
        Ok(end_s)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn scrub_continues_after_a_restart() -> Result<()> {
    const INTERVAL_S: u64 = 5;
    if !require_simulation() {
        return Ok(());
    }
    let mut options = ClusterOptions::default();
    (options.nodes, options.replication_factor, options.shards) = (1, 1, 1);
    options.extra_config =
        format!("\n[store]\nscrub_interval = \"{INTERVAL_S}s\"\nscrub_bytes_per_s = 262144\n");
    let mut cluster = Cluster::start(options).await?;
    let address = &cluster.node(1).addresses().client;
    let (mut alice, _) = Session::open(address, "alice", "phone", None).await?;
    let (chat, text) = (rpc::direct_id("alice", "bob"), "a".repeat(30_000));
    for number in 0..100 {
        alice.say(&chat, &number.to_string(), &text).await?;
    }
    let began_s = wait_scrubbed(&cluster, 1, now_ms() as u64 / 1_000).await? + INTERVAL_S;
    let pass_s = wait_scrubbed(&cluster, 1, began_s).await? - began_s;
    ensure!(pass_s > 15, "a pass of {pass_s} s proves nothing");
    // The last quarter of the next pass reads the state.
    sleep(Duration::from_secs(INTERVAL_S + pass_s * 3 / 4)).await;
    cluster.kill9(1).await?;
    let killed_s = now_ms() as u64 / 1_000;
    cluster.restart(1).await?;
    let rest_s = wait_scrubbed(&cluster, 1, 0).await? - killed_s;
    ensure!(rest_s < pass_s / 2, "{rest_s} s of {pass_s} s");
    Ok(())
}

/// Only the damaged node and a node that is down have the last messages.
#[tokio::test(flavor = "multi_thread")]
async fn node_with_truncated_log_forms_no_majority_and_keeps_its_data() {
    let run = Scenario::standard().run(async |cluster, load| {
        cluster.kill9(3).await?;
        load.wait_progress().await?;
        cluster.kill9(1).await?;
        cluster.kill9(2).await?;
        let data = cluster.node(2).data_dir().to_owned();
        let segment = find(&data, "log/*.segment")?;
        let bytes = fs::read(&segment)?;
        let used = bytes.iter().rposition(|byte| *byte != 0).context("empty")?;
        fs::write(&segment, &bytes[..used * 3 / 4])?;
        cluster.spawn(2)?;
        cluster.spawn(3)?;
        let ready = cluster.wait_ready(3, Duration::from_secs(10)).await;
        ensure!(ready.is_err(), "node 2 has voted");
        ensure!(fs::read(segment)? == bytes[..used * 3 / 4]);
        wait_rebuilt(cluster, 2).await.map(drop)
    });
    run.await;
}

/// Waits until a running node leads each shard, and returns the term of each.
async fn terms(cluster: &Cluster) -> Result<BTreeMap<u32, u64>> {
    eventually(RESTART_LIMIT, async || {
        let mut terms = BTreeMap::new();
        for shard in cluster.shards_seen_by(2).await? {
            let mut replicas = shard.replicas.iter();
            let leader = replicas.find(|replica| replica.role() == Role::Leader);
            let leader = leader.with_context(|| format!("no leader: {shard:?}"))?;
            terms.insert(shard.shard_id, leader.term);
        }
        Ok(terms)
    })
    .await
}

/// The one case that nothing detects in time: all nodes that know of the loss are down.
#[tokio::test(flavor = "multi_thread")]
async fn node_stops_when_its_leader_lacks_committed_entries() -> Result<()> {
    const STARTS_MAX: u32 = 10;
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let say = async |cluster: &Cluster, text: &str, count| {
        let address = &cluster.node(2).addresses().client;
        let (mut alice, _) = Session::open(address, "alice", "phone", None).await?;
        let chat = rpc::direct_id("alice", "bob");
        for number in 0..count {
            alice.say(&chat, &format!("{text}{number}"), text).await?;
        }
        anyhow::Ok(())
    };
    say(&cluster, "kept", 1).await?;
    cluster.kill9(3).await?;
    let copy = snapshot(&mut cluster, 2)?;
    say(&cluster, "lost", 40).await?;
    let lost = terms(&cluster).await?;
    cluster.kill_all().await?;
    Damage::Older.inflict(cluster.node(2).data_dir(), "", copy.path())?;
    // The copy may be from before the elections that replaced node 3. A leader of the same term
    // could lose against node 1, or repeat the ids of its entries. Each start raises the terms.
    for starts in 1.. {
        cluster.spawn(3)?;
        cluster.restart(2).await?;
        let new = terms(&cluster).await?;
        if lost.iter().all(|(shard, term)| new.get(shard) > Some(term)) {
            break;
        }
        ensure!(
            starts < STARTS_MAX,
            "the terms {new:?} are not above {lost:?}"
        );
        cluster.kill9(2).await?;
        cluster.kill9(3).await?;
    }
    say(&cluster, "new", 1).await?;
    cluster.spawn(1)?;
    for (id, reason) in [(1, "has replaced committed entries"), (2, "is an old copy")] {
        cluster.wait_log(id, reason, RESTART_LIMIT).await?;
        ensure!(!cluster.wait_exit(id, RESTART_LIMIT).await?.success());
    }
    Ok(())
}

/// A copy of a node looks like the node at a new address, but only one of them may run.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_change_their_addresses_but_their_copies_are_rejected() {
    let run = Scenario::standard().run(async |cluster, load| {
        check_copy_exits(cluster, 1).await?;
        for moved in [&[3][..], &[1, 2, 3]] {
            for id in moved {
                cluster.kill9(*id).await?;
            }
            cluster.change_peer_addresses(moved)?;
            cluster.spawn_all()?;
            cluster.wait_all_ready(RESTART_LIMIT).await?;
            load.wait_progress().await?;
        }
        Ok(())
    });
    run.await;
}
