//! The configuration of a test cluster: its options, `node.toml`, and the location of the binary.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};

use super::addresses::Addresses;
use super::network::Network;
use super::secured::ClusterCredentials;

/// A size limit for one node's disk, so that the disk can be full. The disk is a file system in
/// memory.
#[derive(Debug, Clone, Copy)]
pub struct SmallDisk {
    /// The id of the node.
    pub node: u64,
    /// The size of the disk in bytes.
    pub size_bytes: u64,
}

/// Options of a single node.
#[derive(Debug, Clone, Default)]
pub struct NodeOptions {
    /// Additional environment variables.
    pub env: BTreeMap<String, String>,
}

/// Options of a test cluster.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// Number of nodes. Their ids are 1, 2, 3 and so on.
    pub nodes: u64,
    /// Number of shards without the meta group.
    pub shards: u32,
    /// Number of replicas of each shard.
    pub replication_factor: u32,
    /// Text to append to each `node.toml`.
    pub extra_config: String,
    /// Environment variables of all nodes.
    pub env: BTreeMap<String, String>,
    /// Options of single nodes, by id.
    pub per_node: BTreeMap<u64, NodeOptions>,
    /// Nodes with small disks.
    pub small_disks: Vec<SmallDisk>,
    /// Gives each first node a [`super::Volume`], so that the test can cut its power.
    pub has_volumes: bool,
    /// Gives each node its own network namespace, so that the test can cut links. Such a cluster
    /// must be started inside [`Network::run`].
    pub network: Option<Network>,
    /// Certificates and keys. Without them, the nodes run in development mode.
    pub secured: Option<Arc<ClusterCredentials>>,
    /// Secured nodes keep their default of `clients.can_add`. Otherwise users add strangers to
    /// groups, as in development mode.
    pub has_default_consent: bool,
    /// The second cluster of a test. The simulation gives its nodes other machines.
    pub is_second: bool,
    /// The test's clients repeat rejected requests, so the nodes shed load in real time, too.
    pub has_retrying_clients: bool,
    /// The first nodes serve the console.
    pub has_console: bool,
    /// The nodes store uploads in the cluster's directory.
    pub has_media: bool,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            nodes: 3,
            shards: 6,
            replication_factor: 3,
            extra_config: String::new(),
            env: BTreeMap::new(),
            per_node: BTreeMap::new(),
            small_disks: Vec::new(),
            has_volumes: false,
            network: None,
            secured: None,
            has_default_consent: false,
            is_second: false,
            has_retrying_clients: false,
            has_console: false,
            has_media: false,
        }
    }
}

impl ClusterOptions {
    /// Returns options for nodes that flush often and keep no old log entries. A node that was away
    /// for a short time then needs snapshots.
    pub fn with_short_logs(shards: u32) -> Self {
        Self {
            shards,
            extra_config: "\n[log]\nretained_entries_max = 0\nflush_after_bytes = 200000\n"
                .to_owned(),
            ..Self::default()
        }
    }
}

/// Returns the settings that every `node.toml` starts with.
fn head(data_dir: &Path, own: &Addresses) -> String {
    format!(
        "cluster_name = \"test\"\n\
         data_dir = {:?}\n\
         \n\
         [listen]\n\
         client = \"{}\"\n\
         peer = \"{}\"\n\
         http = \"{}\"\n\
         web = \"{}\"\n",
        data_dir.display().to_string(),
        own.client,
        own.peer,
        own.http,
        own.web,
    )
}

/// Writes a node's `node.toml`.
pub fn write_node_toml(
    path: &Path,
    node_id: u64,
    data_dir: &Path,
    all: &[Addresses],
    options: &ClusterOptions,
) -> Result<()> {
    let own = usize::try_from(node_id - 1)
        .ok()
        .and_then(|index| all.get(index))
        .context("the node has no addresses")?;
    let mut text = format!("node_id = {node_id}\n{}", head(data_dir, own));
    if options.has_console {
        writeln!(text, "console = \"{}\"", own.console)?;
    }
    for (index, addresses) in all.iter().enumerate() {
        write!(
            text,
            "\n[[initial_peers]]\n\
             node_id = {}\n\
             peer_address = \"{}\"\n\
             client_address = \"{}\"\n",
            index + 1,
            addresses.peer,
            addresses.client,
        )?;
    }
    write!(
        text,
        "\n[cluster]\nshards = {}\nreplication_factor = {}\n{}{}",
        options.shards,
        options.replication_factor,
        options.extra_config,
        security(options),
    )?;
    std::fs::write(path, text).with_context(|| format!("could not write {}", path.display()))
}

/// Returns the sections for certificates and keys.
fn security(options: &ClusterOptions) -> String {
    let secured = options.secured.as_ref();
    secured.map(|secured| secured.config()).unwrap_or_default()
}

/// Writes the `node.toml` of a node that joins a cluster.
pub fn write_joining_toml(
    node: &super::Node,
    peers: &[String],
    token: &str,
    options: &ClusterOptions,
) -> Result<()> {
    let path = &node.config;
    let text = format!(
        "{}\n[join]\npeers = {peers:?}\ntoken = {token:?}\n{}{}",
        head(&node.data_dir, &node.addresses),
        options.extra_config,
        security(options),
    );
    std::fs::write(path, text).with_context(|| format!("could not write {}", path.display()))
}

/// The `carillon-node` binary: `CARILLON_NODE_BIN`, or the one in a directory above this test, such
/// as `<target>/debug`. The depth of the test there depends on the version of cargo.
pub fn node_binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("CARILLON_NODE_BIN") {
        return Ok(PathBuf::from(path));
    }
    let test = std::env::current_exe()?;
    let mut paths = test.ancestors().map(|above| above.join("carillon-node"));
    paths.find(|path| path.is_file()).with_context(|| {
        format!(
            "no carillon-node above {}: build it first (make build) or set CARILLON_NODE_BIN",
            test.display()
        )
    })
}
