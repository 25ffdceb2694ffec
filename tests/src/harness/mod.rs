//! A cluster of real node processes on loopback addresses, into which a test can inject faults.
//!
//! The harness owns the processes, their configuration, data and logs, in one temporary directory
//! that is deleted with the cluster.

mod addresses;
mod admin;
mod clocks;
mod config;
mod crashes;
mod delay_line;
mod disk;
pub mod http;
mod network;
mod os;
mod power;
mod process;
mod relocation;
mod secured;
mod shared;
mod simulation;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::eventually;

pub use addresses::Addresses;
pub use admin::MergeEnd;
pub use clocks::ClockFault;
pub use config::{ClusterOptions, NodeOptions, SmallDisk, node_binary};
pub use disk::{fill_disk_except, may_mount, require_small_disks};
pub use http::{get as http_get, put as http_put};
pub use network::{HUB, Network};
pub use os::{Signal, run_when_idle};
pub use power::Volume;
pub use process::{Pipe, Process};
pub use relocation::copy_files;
pub use secured::{CertificateAuthority, ClusterCredentials, IssuedCertificate, since_epoch};
pub use shared::{lasting_cluster, shared_cluster};
pub use simulation::{Syncs, is_simulated, require_simulation};

/// Time limit from the start of all nodes until all are ready.
pub const START_LIMIT: Duration = Duration::from_secs(40);
/// Time limit from the start of a single node until it is ready.
pub const RESTART_LIMIT: Duration = Duration::from_secs(40);
/// Time limit from SIGTERM until the process has exited.
pub const GRACEFUL_STOP_LIMIT: Duration = Duration::from_secs(20);
/// Environment variable with a node's failpoints. The node reads it once, at startup.
pub const FAILPOINTS: &str = "CARILLON_FAILPOINTS";
/// Environment variable with a node's rate of redirects. It is 0 unless a test sets it, because most
/// tests choose the node of each stream.
pub const REDIRECTS_PER_S: &str = "CARILLON_NODE__CLIENTS__REDIRECTS_PER_S";
/// Environment variable with the delay from which a node sheds load. In real time it is 0s unless a
/// test sets it or [`ClusterOptions::has_retrying_clients`], because a busy machine would fail tests.
pub const LOAD_SHEDDING_DELAY: &str = "CARILLON_NODE__CLIENTS__LOAD_SHEDDING_DELAY";
/// Time limit until a killed node has exited.
const KILL_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for a single probe.
const PROBE_LIMIT: Duration = Duration::from_secs(2);
/// Time limit for a command that runs beside a node.
const BESIDE_LIMIT: Duration = Duration::from_secs(60);
/// Maximum number of attempts to start a cluster whose ports are taken by other processes.
const START_TRIES_MAX: u32 = 3;
/// Number of lines of each node's log that a failed test prints.
const LOG_LINES_PRINTED: usize = 60;

/// Size of a Raft log segment, unless a test sets it. A node fills two files at each start. With
/// the default size, tests that restart nodes would keep the disk busy.
const LOG_SEGMENT_BYTES: u64 = 2 << 20;

/// Makes some devices of each load send a message now.
pub(crate) static WAVE: Notify = Notify::const_new();
/// Number of waves before a fault, one in each tick of tokio's timer.
const WAVES: u32 = 4;

/// Puts messages at each step of their way. A fault would rarely hit one under a low load.
async fn start_messages() {
    for _ in 0..WAVES {
        WAVE.notify_waiters();
        sleep(Duration::from_micros(1)).await;
    }
}

/// Reports the test as skipped, for the summary of `make test`. The test must then return.
pub fn skip(reason: impl std::fmt::Display) {
    // Not `eprintln!`: cargo hides that for a test that does not fail.
    let _ = std::io::stderr().write_all(format!("\nSKIPPED: {reason}\n").as_bytes());
}

fn keeps_files() -> bool {
    std::env::var_os("CARILLON_TEST_KEEP").is_some_and(|keep| keep == "1")
}

/// A node of a cluster.
#[derive(Debug)]
pub struct Node {
    id: u64,
    addresses: Addresses,
    config: PathBuf,
    data_dir: PathBuf,
    log: PathBuf,
    process: Option<Process>,
    /// Whether the process is paused by SIGSTOP.
    paused: bool,
}

impl Node {
    /// Returns the node's id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the node's addresses.
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Returns the node's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Whether the node's process runs and is not paused.
    pub fn is_up(&self) -> bool {
        let running = self.process.as_ref().map(Process::exit_status);
        running == Some(None) && !self.paused
    }

    /// Returns the node's whole log.
    pub fn log_text(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the node's process.
    pub fn process(&self) -> Result<&Process> {
        self.process
            .as_ref()
            .with_context(|| format!("node {} is not running", self.id))
    }
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    /// The logs of removed nodes.
    removed_logs: Vec<(u64, String)>,
    options: ClusterOptions,
    mounts: Vec<PathBuf>,
    volumes: BTreeMap<u64, Volume>,
    /// A node has had data of the cluster, so no later start may create one.
    exists: bool,
    /// It began with a snapshot of another cluster's disks.
    is_copy: bool,
    // Dropped after the processes have exited.
    dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts a cluster, and waits until every node is ready and every shard has a leader.
    pub async fn start(options: ClusterOptions) -> Result<Self> {
        let mut cluster = Self::unstarted(options)?;
        for tried in 1.. {
            match cluster.start_all().await {
                Ok(()) => break,
                Err(_) if tried < START_TRIES_MAX && cluster.lost_a_port() => {
                    cluster.assign_addresses()?;
                }
                Err(error) => {
                    cluster.print_logs();
                    return Err(error);
                }
            }
        }
        Ok(cluster)
    }

    /// Prepares a cluster without starting its nodes.
    pub fn unstarted(mut options: ClusterOptions) -> Result<Self> {
        let dir = tempfile::Builder::new()
            .prefix("carillon-test-")
            .tempdir()?;
        if options.has_media {
            let store = dir.path().join("media");
            std::fs::create_dir(&store)?;
            options.extra_config += &format!("\n[media]\nstore = \"file://{}\"\n", store.display());
        }
        let mut cluster = Self {
            nodes: Vec::new(),
            options,
            removed_logs: Vec::new(),
            mounts: Vec::new(),
            volumes: BTreeMap::new(),
            exists: false,
            is_copy: false,
            dir,
        };
        cluster.assign_addresses()?;
        for disk in cluster.options.small_disks.clone() {
            let at = cluster.node(disk.node).data_dir.clone();
            os::mount_tmpfs(&at, disk.size_bytes)
                .with_context(|| format!("could not mount a tmpfs at {}", at.display()))?;
            cluster.mounts.push(at);
        }
        if cluster.options.has_volumes {
            for node in &cluster.nodes {
                cluster
                    .volumes
                    .insert(node.id, Volume::mount(&node.data_dir)?);
            }
        }
        Ok(cluster)
    }

    fn new_node(&self, id: u64, addresses: Addresses) -> Result<Node> {
        let home = self.dir.path().join(format!("node-{id}"));
        std::fs::create_dir_all(home.join("data"))?;
        Ok(Node {
            id,
            addresses,
            config: home.join("node.toml"),
            data_dir: home.join("data"),
            log: home.join("node.log"),
            process: None,
            paused: false,
        })
    }

    fn assign_addresses(&mut self) -> Result<()> {
        let ids = 1..=self.options.nodes;
        let all = addresses::for_nodes(ids, self.options.network.as_ref())?;
        let mut nodes = Vec::with_capacity(all.len());
        for (id, addresses) in (1..).zip(&all) {
            let node = self.new_node(id, addresses.clone())?;
            config::write_node_toml(&node.config, id, &node.data_dir, &all, &self.options)?;
            nodes.push(node);
        }
        // Dropping the old nodes ends their processes.
        self.nodes = nodes;
        Ok(())
    }

    async fn start_all(&mut self) -> Result<()> {
        self.spawn_all()?;
        let deadline = Instant::now() + START_LIMIT;
        for id in self.node_ids() {
            self.wait_ready(id, deadline - Instant::now()).await?;
        }
        self.wait_all_leaders(deadline - Instant::now()).await
    }

    fn lost_a_port(&self) -> bool {
        self.nodes.iter().any(|node| {
            !node.is_up()
                && node
                    .log_text()
                    .to_lowercase()
                    .contains("address already in use")
        })
    }

    /// Returns the ids of all nodes.
    pub fn node_ids(&self) -> Vec<u64> {
        self.nodes.iter().map(Node::id).collect()
    }

    /// Returns the network between the nodes, if the cluster was started with one.
    pub fn network(&self) -> Result<&Network> {
        let network = self.options.network.as_ref();
        network.context("the cluster has no network of its own")
    }

    /// Returns the ids of the nodes whose process runs.
    pub fn up_ids(&self) -> Vec<u64> {
        let up = self.nodes.iter().filter(|node| node.is_up());
        up.map(Node::id).collect()
    }

    /// Returns a node.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn node(&self, id: u64) -> &Node {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    fn node_mut(&mut self, id: u64) -> &mut Node {
        let node = self.nodes.iter_mut().find(|node| node.id == id);
        node.unwrap_or_else(|| panic!("the cluster has no node {id}"))
    }

    /// Returns the client addresses of all nodes, in the order of their ids.
    pub fn client_addresses(&self) -> Vec<String> {
        let addresses = self.nodes.iter().map(|node| node.addresses.client.clone());
        addresses.collect()
    }

    /// Returns the options that a node uses from its next start on.
    pub fn options_of(&mut self, id: u64) -> &mut NodeOptions {
        self.options.per_node.entry(id).or_default()
    }

    /// Starts a node's process, and does not wait for it.
    pub fn spawn(&mut self, id: u64) -> Result<()> {
        self.spawn_with_stderr(id, None)
    }

    /// Like [`Self::spawn`]. With a pipe as standard error, the node's log stays empty.
    pub fn spawn_with_stderr(&mut self, id: u64, pipe: Option<Pipe>) -> Result<()> {
        let own = self.options.per_node.get(&id).cloned().unwrap_or_default();
        let binary = config::node_binary()?;
        let mut all: BTreeMap<String, String> = self.options.env.clone();
        if self.options.secured.is_none() {
            all.insert("CARILLON_DEV".to_owned(), "true".to_owned());
        } else if !self.options.has_default_consent {
            let name = "CARILLON_NODE__CLIENTS__CAN_ADD".to_owned();
            all.entry(name).or_insert_with(|| "everyone".to_owned());
        }
        if !self.options.extra_config.contains("segment_bytes") {
            let name = "CARILLON_NODE__LOG__SEGMENT_BYTES".to_owned();
            all.insert(name, LOG_SEGMENT_BYTES.to_string());
        }
        all.insert(
            "CARILLON_SIMULATION_HOST".to_owned(),
            self.host(id).to_string(),
        );
        let armed = self.node(id).failpoints_dir().display().to_string();
        all.insert("CARILLON_FAILPOINTS_DIR".to_owned(), armed);
        all.entry(REDIRECTS_PER_S.to_owned())
            .or_insert_with(|| "0".to_owned());
        let is_configured = self.options.extra_config.contains("load_shedding_delay");
        if !(is_simulated() || is_configured || self.options.has_retrying_clients) {
            all.entry(LOAD_SHEDDING_DELAY.to_owned())
                .or_insert_with(|| "0s".to_owned());
        }
        let has_cluster = |node: &Node| node.data_dir.join(carillon_proto::PEERS_FILE).exists();
        self.exists |= self.nodes.iter().any(has_cluster);
        if !self.exists {
            all.insert("CARILLON_EXISTING_CLUSTER".to_owned(), String::new());
        }
        all.extend(own.env);
        let all: Vec<(String, String)> = all.into_iter().collect();
        let network = self.options.network.as_ref();
        let namespace = network.and_then(|network| network.of(id));
        let node = self.node_mut(id);
        if node.process.as_ref().map(Process::exit_status) == Some(None) {
            bail!("node {id} is already running");
        }
        let args = [Path::new("--config"), node.config.as_path()];
        let process = Process::start(&binary, &args, &all, &node.log, pipe, namespace);
        node.process = Some(process?);
        node.paused = false;
        Ok(())
    }

    /// Returns the metrics of a node, as Prometheus reads them.
    pub async fn metrics(&self, id: u64) -> Result<String> {
        let address = &self.node(id).addresses().http;
        Ok(http_get(address, "/metrics", crate::rpc::CALL_LIMIT)
            .await?
            .1)
    }

    /// Runs `carillon-node` with a node's configuration and these arguments, beside the node.
    pub async fn beside(&self, id: u64, args: &[&str]) -> Result<std::process::Output> {
        let mut command = tokio::process::Command::new(config::node_binary()?);
        command
            .arg("--config")
            .arg(&self.node(id).config)
            .args(args);
        if self.options.secured.is_none() {
            command.arg("--dev");
        }
        let run = command.kill_on_drop(true).output();
        let output = tokio::time::timeout(BESIDE_LIMIT, run).await;
        Ok(output.with_context(|| format!("{args:?} did not finish in time"))??)
    }

    /// Runs `carillon-node --check-restore` in development mode, and returns its error, if any. Unlike
    /// [`Self::beside`], it lets simulated time pass while the program works.
    pub async fn check_restore(&self, id: u64) -> Result<Option<String>> {
        let (printed, passes) = self.check_restore_output(id).await?;
        Ok((!passes).then_some(printed))
    }

    /// Like [`Self::check_restore`], but returns all that the program prints, and whether it passes.
    pub async fn check_restore_output(&self, id: u64) -> Result<(String, bool)> {
        let (program, output) = (config::node_binary()?, tempfile::NamedTempFile::new()?);
        let [check, dev, option] = ["--check-restore", "--dev", "--config"].map(Path::new);
        let args = [check, dev, option, &self.node(id).config];
        let mut process = Process::start(&program, &args, &[], output.path(), None, None)?;
        let status = process.wait(BESIDE_LIMIT).await?;
        let printed = std::fs::read_to_string(output)?;
        Ok((printed, status.success()))
    }

    /// Starts a new node that joins the cluster, and waits until it is ready. Returns its id, which
    /// is the next free one.
    pub async fn join(&mut self) -> Result<u64> {
        let id = self.nodes.iter().map(Node::id).max().unwrap_or(0) + 1;
        let token = self.join_token().await?;
        let mut addresses = addresses::for_nodes(id..=id, self.options.network.as_ref())?;
        let addresses = addresses.pop().context("no addresses")?;
        let node = self.new_node(id, addresses)?;
        let peers = self.nodes.iter().filter(|node| node.is_up());
        let peers: Vec<String> = peers.map(|node| node.addresses.peer.clone()).collect();
        config::write_joining_toml(&node, &peers, &token, &self.options)?;
        self.nodes.push(node);
        self.restart(id).await?;
        Ok(id)
    }

    /// Removes a node permanently: kills its process, and no longer waits for the node anywhere.
    pub async fn remove(&mut self, id: u64) -> Result<()> {
        if self.node(id).is_up() {
            self.kill9(id).await?;
        }
        let log = self.node(id).log_text();
        self.removed_logs.push((id, log));
        self.nodes.retain(|node| node.id != id);
        Ok(())
    }

    /// Starts a node that is down, and waits until it is ready.
    pub async fn restart(&mut self, id: u64) -> Result<()> {
        self.spawn(id)?;
        self.wait_ready(id, RESTART_LIMIT).await
    }

    /// Kills all nodes with SIGKILL, while messages are in flight.
    pub async fn kill_all(&mut self) -> Result<()> {
        self.kill(&self.node_ids()).await
    }

    /// Kills all nodes, starts them again, and waits until they are ready.
    pub async fn kill_and_restart_all(&mut self) -> Result<()> {
        self.kill_all().await?;
        self.spawn_all()?;
        self.wait_all_ready(RESTART_LIMIT).await
    }

    /// Starts all nodes that are down, and does not wait for them.
    pub fn spawn_all(&mut self) -> Result<()> {
        let mut down = self.node_ids();
        down.retain(|id| !self.node(*id).is_up());
        down.into_iter().try_for_each(|id| self.spawn(id))
    }

    /// Kills a node with SIGKILL, while messages are in flight.
    pub async fn kill9(&mut self, id: u64) -> Result<()> {
        self.kill(&[id]).await
    }

    /// Fails if a node has exited before, except at a failpoint.
    async fn kill(&mut self, ids: &[u64]) -> Result<()> {
        start_messages().await;
        self.kill_now(ids).await?;
        for id in ids {
            let status = self.wait_exit(*id, KILL_LIMIT).await?;
            let is_killed = status.signal() == Some(libc::SIGKILL);
            ensure!(is_killed, "node {id} exited with {status}");
        }
        Ok(())
    }

    async fn kill_now(&mut self, ids: &[u64]) -> Result<()> {
        for id in ids {
            // The node may have exited already.
            let _ = self.signal(*id, Signal::Kill);
        }
        for id in ids {
            self.wait_exit(*id, KILL_LIMIT).await?;
        }
        Ok(())
    }

    /// Pauses a node's process with SIGSTOP.
    pub fn pause(&mut self, id: u64) -> Result<()> {
        self.signal(id, Signal::Stop)?;
        self.node_mut(id).paused = true;
        Ok(())
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, id: u64) -> Result<()> {
        self.signal(id, Signal::Continue)?;
        self.node_mut(id).paused = false;
        Ok(())
    }

    /// Stops a node with SIGTERM, and waits until it has exited. Its exit code must be 0.
    pub async fn stop_gracefully(&mut self, id: u64) -> Result<()> {
        start_messages().await;
        self.signal(id, Signal::Term)?;
        let status = self.wait_exit(id, GRACEFUL_STOP_LIMIT).await?;
        if !status.success() {
            bail!("node {id} exited with {status} after SIGTERM");
        }
        Ok(())
    }

    /// Sends a signal to a node's process.
    pub fn signal(&self, id: u64, signal: Signal) -> Result<()> {
        self.node(id).process()?.signal(signal)
    }

    /// Waits until a node's process has exited.
    pub async fn wait_exit(&mut self, id: u64, limit: Duration) -> Result<ExitStatus> {
        let process = self.node_mut(id).process.as_mut();
        let process = process.with_context(|| format!("node {id} is not running"))?;
        let status = process.wait(limit).await;
        status.with_context(|| format!("node {id} has not exited"))
    }

    /// Waits until a node is ready. Fails at once if it exits.
    pub async fn wait_ready(&self, id: u64, limit: Duration) -> Result<()> {
        let node = self.node(id);
        let process = node.process()?;
        let exit = eventually(limit, async || {
            if process.exit_status().is_none() {
                let (code, body) = http_get(&node.addresses.http, "/readyz", PROBE_LIMIT).await?;
                ensure!(code == 200, "{code} {}", body.trim());
            }
            Ok(process.exit_status())
        });
        match exit
            .await
            .with_context(|| format!("node {id} is not ready"))?
        {
            Some(status) => bail!("node {id} exited with {status} while it was starting"),
            None => Ok(()),
        }
    }

    /// Waits until a node's log has a text.
    pub async fn wait_log(&self, id: u64, text: &str, limit: Duration) -> Result<()> {
        eventually(limit, async || {
            let is_logged = self.node(id).log_text().contains(text);
            ensure!(is_logged, "node {id} has not logged {text:?}");
            Ok(())
        })
        .await
    }

    /// Waits until all nodes are ready, each within the limit.
    pub async fn wait_all_ready(&self, limit: Duration) -> Result<()> {
        for id in self.node_ids() {
            self.wait_ready(id, limit).await?;
        }
        Ok(())
    }

    /// Prints the end of each node's log.
    pub fn print_logs(&self) {
        for (id, log) in &self.removed_logs {
            print_log(*id, "removed", log);
        }
        for node in &self.nodes {
            let state = match &node.process {
                None => "never started".to_owned(),
                Some(process) => process
                    .exit_status()
                    .map_or_else(|| "running".to_owned(), |status| status.to_string()),
            };
            print_log(node.id, &state, &node.log_text());
        }
    }
}

fn print_log(id: u64, state: &str, log: &str) {
    // The log file that `CARILLON_TEST_KEEP` keeps has the lines of openraft, too.
    let own = log.lines().filter(|line| !line.contains(" openraft::"));
    let lines: Vec<&str> = own.collect();
    let from = lines.len().saturating_sub(LOG_LINES_PRINTED);
    eprintln!("---- log of node {id} ({state}), the last lines");
    for line in &lines[from..] {
        eprintln!("{line}");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
        for node in &mut self.nodes {
            node.process = None;
        }
        for mount in &self.mounts {
            if let Err(error) = os::unmount(mount) {
                eprintln!("could not unmount {}: {error}", mount.display());
            }
        }
        if keeps_files() {
            self.dir.disable_cleanup(true);
            eprintln!("kept: {}", self.dir.path().display());
        }
    }
}
