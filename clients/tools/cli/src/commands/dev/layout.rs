//! The files and ports of a development cluster.
//!
//! This module owns the data directory: `dev.lock` (locked while a cluster runs), `cluster.toml`
//! (the cluster's fixed settings), `node-N/` (configuration, log and data of node N), `media/`
//! (uploaded files of all nodes), `cold/` (the cold tier of all nodes), and `web-push.pem` (their
//! key for Web Push).
//!
//! `carillon dev` writes each node's configuration again at every start. The user may choose a
//! directory that has other files, so a removal takes only what is recognisably the cluster's.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read, Seek, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::commands::dev::push::Push;
use crate::failure::advised;

const LOCK_FILE: &str = "dev.lock";
/// The file that stores the `Layout`.
const SHAPE_FILE: &str = "cluster.toml";
const MEDIA_DIR: &str = "media";
/// A file that the nodes create in the media directory.
const MEDIA_KEY_FILE: &str = "key";
const COLD_DIR: &str = "cold";
/// A file that every complete backup has.
const MANIFEST_FILE: &str = "manifest.json";
/// A directory that the nodes create in the cold tier.
const SEGMENTS_DIR: &str = "segments";
const CLUSTER_NAME: &str = "dev";
const REPLICATION_FACTOR_MAX: u16 = 3;

/// Fixed settings of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub nodes: u16,
    pub shards: u16,
    pub port_base: u16,
}

/// The directory and the addresses of one node.
#[derive(Debug, Clone)]
pub struct NodePlan {
    pub node_id: u64,
    pub dir: PathBuf,
    /// Whether the node listens on all addresses. Its peer port always stays on loopback.
    pub is_exposed: bool,
    client: SocketAddr,
    peer: SocketAddr,
    http: SocketAddr,
    web: SocketAddr,
    console: SocketAddr,
}

impl NodePlan {
    pub fn client_address(&self) -> String {
        self.client.to_string()
    }

    pub fn peer_address(&self) -> String {
        self.peer.to_string()
    }

    pub fn http_address(&self) -> String {
        self.http.to_string()
    }

    /// Returns the address of the chat for browsers.
    pub fn web_address(&self) -> String {
        self.web.to_string()
    }

    pub fn console_address(&self) -> String {
        self.console.to_string()
    }

    fn listen(&self) -> Listen {
        let at = |mut address: SocketAddr| {
            if self.is_exposed {
                address.set_ip(Ipv4Addr::UNSPECIFIED.into());
            }
            address
        };
        Listen {
            client: at(self.client),
            peer: self.peer,
            http: at(self.http),
            web: at(self.web),
            console: at(self.console),
            expose_dev: self.is_exposed,
        }
    }

    pub fn config_path(&self) -> PathBuf {
        self.dir.join("node.toml")
    }

    pub fn log_path(&self) -> PathBuf {
        self.dir.join("node.log")
    }

    /// Whether this node, or one beside it, has data of a cluster. If so, an empty node must not
    /// create a second one. A node of a cluster saves the addresses of its peers in `PEERS_FILE`.
    pub fn has_cluster(&self) -> bool {
        let beside = self.dir.parent().and_then(|dir| fs::read_dir(dir).ok());
        let mut nodes = beside.into_iter().flatten().flatten();
        nodes.any(|node| node.path().join(carillon_proto::PEERS_FILE).exists())
    }
}

/// The node's configuration file. The server documents the fields.
#[derive(Debug, Serialize)]
struct NodeConfig<'a> {
    node_id: u64,
    cluster_name: &'a str,
    data_dir: &'a Path,
    listen: Listen,
    advertise: Advertise,
    cluster: ClusterConfig,
    media: Files,
    cold: ColdTier,
    search: Search,
    push: Push,
    #[serde(skip_serializing_if = "Option::is_none")]
    restore: Option<&'a Restore>,
    initial_peers: Vec<Peer>,
}

/// The backup from which the cluster starts.
#[derive(Debug, Serialize)]
pub struct Restore {
    store: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_time: Option<String>,
}

#[derive(Debug, Serialize)]
struct JoiningConfig<'a> {
    cluster_name: &'a str,
    data_dir: &'a Path,
    listen: Listen,
    advertise: Advertise,
    media: Files,
    cold: ColdTier,
    search: Search,
    push: Push,
    join: Join<'a>,
}

/// Enables full-text search.
#[derive(Debug, Serialize)]
struct Search {}

/// Enables the cold tier, without a delay.
#[derive(Debug, Serialize)]
struct ColdTier {
    #[serde(flatten)]
    files: Files,
    batch_linger: &'static str,
}

impl ColdTier {
    fn beside(plan: &NodePlan) -> Self {
        Self {
            files: Files::beside(plan, COLD_DIR),
            batch_linger: "0s",
        }
    }
}

/// A directory for files of all nodes.
#[derive(Debug, Serialize)]
struct Files {
    store: String,
}

impl Files {
    /// Returns the directory of this name beside the node directories.
    fn beside(plan: &NodePlan, name: &str) -> Self {
        let dir = plan.dir.with_file_name(name);
        Self {
            store: format!("file://{}", dir.display()),
        }
    }
}

#[derive(Debug, Serialize)]
struct Join<'a> {
    peers: &'a [String],
    token: &'a str,
}

#[derive(Debug, Serialize)]
struct Listen {
    client: SocketAddr,
    peer: SocketAddr,
    http: SocketAddr,
    web: SocketAddr,
    console: SocketAddr,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    expose_dev: bool,
}

/// A loopback address, which also reaches a published port of a container.
#[derive(Debug, Serialize)]
struct Advertise {
    client: SocketAddr,
}

#[derive(Debug, Serialize)]
struct ClusterConfig {
    shards: u16,
    replication_factor: u16,
}

#[derive(Debug, Serialize)]
struct Peer {
    node_id: u64,
    peer_address: SocketAddr,
    client_address: SocketAddr,
}

/// Returns `carillon/dev` under the user's data directory, according to the XDG specification.
pub fn default_data_dir() -> anyhow::Result<PathBuf> {
    let absolute = |name| {
        let dir = PathBuf::from(std::env::var_os(name)?);
        dir.is_absolute().then_some(dir)
    };
    let base = absolute("XDG_DATA_HOME")
        .or_else(|| Some(absolute("HOME")?.join(".local").join("share")))
        .ok_or_else(|| {
            advised(
                "cannot find a data directory: neither XDG_DATA_HOME nor HOME is set",
                "set a directory with --data",
            )
        })?;
    Ok(base.join("carillon").join("dev"))
}

/// Creates the directory if necessary, and locks it until the file is dropped.
pub fn lock(dir: &Path) -> anyhow::Result<File> {
    fs::create_dir_all(dir)
        .with_context(|| format!("cannot create the data directory {}", dir.display()))?;
    let path = dir.join(LOCK_FILE);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        // The file has the holder's process ID, which a second process must still read.
        .truncate(false)
        .open(&path)
        .with_context(|| format!("cannot open {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            // The process ID is only for the message, so an error is ignored.
            let _ = file.read_to_string(&mut holder);
            return Err(advised(
                format!(
                    "a cluster is already running in {} (carillon dev, pid {})",
                    dir.display(),
                    holder.trim()
                ),
                "use that cluster, stop it with Ctrl-C, or set another directory with --data and \
                 other ports with --port-base",
            ));
        }
        Err(TryLockError::Error(error)) => {
            return Err(error).with_context(|| format!("cannot lock {}", path.display()));
        }
    }
    file.set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| writeln!(file, "{}", std::process::id()))
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(file)
}

/// Removes the nodes, uploads, cold tier and fixed settings of an earlier run. Other files stay.
/// The directory must be locked.
pub fn remove_nodes(dir: &Path) -> anyhow::Result<()> {
    let doing = || format!("cannot remove the old cluster in {}", dir.display());
    for entry in fs::read_dir(dir).with_context(doing)? {
        let path = entry.with_context(doing)?.path();
        // Only `prepare` creates directories with a node.toml.
        let ours = path
            .file_name()
            .and_then(|name| name.to_str())
            .is_some_and(|name| name.starts_with("node-"));
        if ours && path.join("node.toml").is_file() {
            fs::remove_dir_all(&path)
                .with_context(|| format!("cannot remove {}", path.display()))?;
        }
    }
    // A directory of this name may be the user's own. An entry that only nodes create shows that it
    // is the cluster's.
    for (name, sign) in [(MEDIA_DIR, MEDIA_KEY_FILE), (COLD_DIR, SEGMENTS_DIR)] {
        let files = dir.join(name);
        if files.join(sign).exists() {
            fs::remove_dir_all(&files)
                .with_context(|| format!("cannot remove {}", files.display()))?;
        }
    }
    match fs::remove_file(dir.join(SHAPE_FILE)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error).with_context(doing),
        _ => Ok(()),
    }
}

/// Finds the backup from which a new cluster in `dir` starts.
pub fn restore(from: &Path, at: Option<&str>, dir: &Path) -> anyhow::Result<Restore> {
    if dir.join(SHAPE_FILE).exists() {
        return Err(advised(
            format!("{} already has a cluster", dir.display()),
            "delete it with --fresh, or set another directory with --data",
        ));
    }
    // `carillon admin backup --store` names the same directory as a URL.
    let directory = from.to_str().and_then(|url| url.strip_prefix("file://"));
    let found = fs::canonicalize(directory.map_or(from, Path::new));
    let found = found.with_context(|| format!("cannot find a backup in {}", from.display()))?;
    let name = |path: &Path| Some(path.file_name()?.to_str()?.to_owned());
    // `from` is either one backup, STORE/CLUSTER/NAME, or a whole store. Without a name, the nodes
    // take the newest backup.
    let (store, backup) = if found.join(MANIFEST_FILE).exists() {
        let cluster = found.parent();
        let backup = cluster.and_then(name).zip(name(&found));
        let backup = backup.map(|(cluster, name)| format!("{cluster}/{name}"));
        (cluster.and_then(Path::parent), backup)
    } else {
        (Some(found.as_path()), None)
    };
    let store = store.context("the backup must be in a directory CLUSTER/NAME")?;
    Ok(Restore {
        store: format!("file://{}", store.display()),
        backup,
        target_time: at.map(str::to_owned),
    })
}

/// Writes the directories and configurations of the nodes. The directory must be locked.
pub fn prepare(
    layout: &Layout,
    dir: &Path,
    restore: Option<&Restore>,
    is_exposed: bool,
) -> anyhow::Result<Vec<NodePlan>> {
    let dir = fs::canonicalize(dir)
        .with_context(|| format!("cannot find the data directory {}", dir.display()))?;
    keep_shape(layout, &dir)?;
    let mut plans = plan(layout, &dir);
    for plan in &mut plans {
        plan.is_exposed = is_exposed;
    }
    for plan in &plans {
        fs::create_dir_all(&plan.dir)
            .with_context(|| format!("cannot create {}", plan.dir.display()))?;
        let path = plan.config_path();
        fs::write(&path, config(layout, plan, &plans, restore)?)
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(plans)
}

/// Stores the layout of a new cluster. For an existing one, it fails if the layout differs.
fn keep_shape(layout: &Layout, dir: &Path) -> anyhow::Result<()> {
    let path = dir.join(SHAPE_FILE);
    match fs::read_to_string(&path) {
        Ok(text) => {
            let made: Layout = toml::from_str(&text)
                .with_context(|| format!("cannot parse {}", path.display()))?;
            if made != *layout {
                return Err(advised(
                    format!(
                        "the cluster in {} was created with --nodes {} --shards {} --port-base {}",
                        dir.display(),
                        made.nodes,
                        made.shards,
                        made.port_base
                    ),
                    "use the same options, delete the cluster with --fresh, or set another \
                     directory with --data",
                ));
            }
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let text = toml::to_string(layout).context("cannot serialize the cluster settings")?;
            fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
        }
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

pub fn plan(layout: &Layout, dir: &Path) -> Vec<NodePlan> {
    let ids = 1..=u64::from(layout.nodes);
    ids.map(|id| node(layout, dir, id)).collect()
}

/// Returns the node of this number. Each kind of port has a block of 100 above the base, so the
/// number must be at most 99. The callers keep it within `NODES_MAX`.
pub fn node(layout: &Layout, dir: &Path, number: u64) -> NodePlan {
    let offset = u16::try_from(number).unwrap_or(u16::MAX);
    let at = |more: u16| {
        let port = layout.port_base.saturating_add(more).saturating_add(offset);
        SocketAddr::from(([127, 0, 0, 1], port))
    };
    NodePlan {
        node_id: number,
        dir: dir.join(format!("node-{number}")),
        is_exposed: false,
        client: at(0),
        peer: at(100),
        http: at(200),
        web: at(400),
        console: at(300),
    }
}

/// Reads the fixed settings of the cluster in a directory.
pub fn made(dir: &Path) -> anyhow::Result<Layout> {
    let path = dir.join(SHAPE_FILE);
    let text = fs::read_to_string(&path).map_err(|error| {
        advised(
            format!(
                "cannot find a cluster in {}: {}: {error}",
                dir.display(),
                SHAPE_FILE
            ),
            "start one with `carillon dev`, or set its directory with --data",
        )
    })?;
    toml::from_str(&text).with_context(|| format!("cannot parse {}", path.display()))
}

/// Creates a node's directory if necessary, and locks it until the file is dropped. Returns `None`
/// if another process holds the lock.
/// Each `carillon dev --join` thereby reserves a node number for itself.
pub fn try_lock(dir: &Path) -> anyhow::Result<Option<File>> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let path = dir.join(LOCK_FILE);
    let file = File::create(&path).with_context(|| format!("cannot open {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("cannot lock {}", path.display()))
        }
    }
}

/// Removes the data of a node. Its directory must be locked.
pub fn remove_node(plan: &NodePlan) -> anyhow::Result<()> {
    let doing = || format!("cannot remove the old node in {}", plan.dir.display());
    for entry in fs::read_dir(&plan.dir).with_context(doing)? {
        let path = entry.with_context(doing)?.path();
        if path.is_dir() {
            fs::remove_dir_all(&path).with_context(doing)?;
        } else if path.file_name().is_some_and(|name| name != LOCK_FILE) {
            fs::remove_file(&path).with_context(doing)?;
        }
    }
    Ok(())
}

/// Writes the configuration of a node that `carillon dev --join` adds to a running cluster.
/// It has no node id, because the cluster assigns one.
pub fn write_joining(plan: &NodePlan, peers: &[String], token: &str) -> anyhow::Result<()> {
    let config = JoiningConfig {
        cluster_name: CLUSTER_NAME,
        data_dir: &plan.dir,
        listen: plan.listen(),
        advertise: Advertise {
            client: plan.client,
        },
        media: Files::beside(plan, MEDIA_DIR),
        cold: ColdTier::beside(plan),
        search: Search {},
        push: Push::beside(&plan.dir)?,
        join: Join { peers, token },
    };
    let text = toml::to_string(&config).context("cannot write the node's configuration")?;
    let path = plan.config_path();
    fs::write(
        &path,
        format!("# Written by carillon dev --join at every start.\n{text}"),
    )
    .with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the configuration file of one of the nodes that create the cluster.
fn config(
    layout: &Layout,
    plan: &NodePlan,
    plans: &[NodePlan],
    restore: Option<&Restore>,
) -> anyhow::Result<String> {
    let peers = plans.iter().map(|peer| Peer {
        node_id: peer.node_id,
        peer_address: peer.peer,
        client_address: peer.client,
    });
    let config = NodeConfig {
        node_id: plan.node_id,
        cluster_name: CLUSTER_NAME,
        data_dir: &plan.dir,
        listen: plan.listen(),
        advertise: Advertise {
            client: plan.client,
        },
        cluster: ClusterConfig {
            shards: layout.shards,
            replication_factor: layout.nodes.min(REPLICATION_FACTOR_MAX),
        },
        media: Files::beside(plan, MEDIA_DIR),
        cold: ColdTier::beside(plan),
        search: Search {},
        push: Push::beside(&plan.dir)?,
        restore,
        initial_peers: peers.collect(),
    };
    let text = toml::to_string(&config)
        .with_context(|| format!("cannot write the configuration of node {}", plan.node_id))?;
    Ok(format!("# Written by carillon dev at every start.\n{text}"))
}

/// Fails if another program listens on a port of a node.
pub fn check_ports(plans: &[NodePlan]) -> anyhow::Result<()> {
    for plan in plans {
        let listen = plan.listen();
        for (what, address) in [
            ("clients", listen.client),
            ("peers", listen.peer),
            ("HTTP", listen.http),
            ("browsers", listen.web),
            ("the console", listen.console),
        ] {
            if let Err(error) = TcpListener::bind(address) {
                return Err(advised(
                    format!(
                        "node {} cannot listen on {address} for {what}: {error}",
                        plan.node_id
                    ),
                    "stop the program that uses this port, for example another cluster, or set \
                     other ports with --port-base",
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Scratch(PathBuf);

    impl Scratch {
        fn new(name: &str) -> Self {
            let random: u64 = rand::random();
            let dir = std::env::temp_dir().join(format!("carillon-dev-{name}-{random:x}"));
            fs::create_dir_all(&dir).expect("temporary directory");
            Self(dir)
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn layout() -> Layout {
        Layout {
            nodes: 3,
            shards: 16,
            port_base: 7400,
        }
    }

    #[test]
    fn node_configuration_has_all_required_fields() {
        let scratch = Scratch::new("config");
        let plans = prepare(&layout(), &scratch.0, None, false).expect("prepared");
        let text = fs::read_to_string(plans[1].config_path()).expect("written");
        let value: toml::Table = toml::from_str(&text).expect("TOML");
        assert_eq!(value["node_id"].as_integer(), Some(2));
        assert_eq!(value["listen"]["client"].as_str(), Some("127.0.0.1:7402"));
        assert_eq!(value["listen"]["peer"].as_str(), Some("127.0.0.1:7502"));
        assert_eq!(value["listen"]["http"].as_str(), Some("127.0.0.1:7602"));
        assert_eq!(value["listen"]["web"].as_str(), Some("127.0.0.1:7802"));
        assert_eq!(value["listen"]["console"].as_str(), Some("127.0.0.1:7702"));
        assert_eq!(value["cluster"]["shards"].as_integer(), Some(16));
        assert_eq!(value["cluster"]["replication_factor"].as_integer(), Some(3));
        let peers = value["initial_peers"].as_array().expect("a list");
        assert_eq!(peers.len(), 3);
        assert_eq!(peers[2]["peer_address"].as_str(), Some("127.0.0.1:7503"));
        assert!(Path::new(value["data_dir"].as_str().expect("a path")).is_absolute());
        let media = value["media"]["store"].as_str().expect("a directory");
        assert!(media.starts_with("file:///") && media.ends_with("/media"));
        let cold = value["cold"]["store"].as_str().expect("a directory");
        assert!(cold.starts_with("file:///") && cold.ends_with("/cold"));
    }

    #[test]
    fn exposed_node_advertises_loopback_and_keeps_its_peer_port_there() {
        let scratch = Scratch::new("exposed");
        let plans = prepare(&layout(), &scratch.0, None, true).expect("prepared");
        let text = fs::read_to_string(plans[0].config_path()).expect("written");
        let value: toml::Table = toml::from_str(&text).expect("TOML");
        assert_eq!(value["listen"]["web"].as_str(), Some("0.0.0.0:7801"));
        assert_eq!(value["listen"]["peer"].as_str(), Some("127.0.0.1:7501"));
        assert_eq!(
            value["advertise"]["client"].as_str(),
            Some("127.0.0.1:7401")
        );
    }

    #[test]
    fn all_nodes_share_a_web_push_key_that_survives_restarts() {
        let scratch = Scratch::new("push");
        let mut keys = Vec::new();
        for _ in 0..2 {
            for plan in prepare(&layout(), &scratch.0, None, false).expect("prepared") {
                let text = fs::read_to_string(plan.config_path()).expect("written");
                let value: toml::Table = toml::from_str(&text).expect("TOML");
                let file = value["push"]["web"]["key_file"].as_str().expect("a path");
                keys.push(fs::read_to_string(file).expect("a key"));
            }
        }
        keys.dedup();
        assert_eq!(keys.len(), 1);
    }

    #[test]
    fn cluster_settings_are_fixed_until_fresh() {
        let scratch = Scratch::new("shape");
        prepare(&layout(), &scratch.0, None, false).expect("prepared");
        prepare(&layout(), &scratch.0, None, false).expect("same settings are accepted");
        let other = Layout {
            shards: 4,
            ..layout()
        };
        let error = prepare(&other, &scratch.0, None, false).expect_err("rejected");
        assert!(error.to_string().contains("--shards 16"), "{error}");
        fs::write(scratch.0.join("mine.txt"), "kept").expect("written");
        fs::create_dir(scratch.0.join("node-notes")).expect("made");
        remove_nodes(&scratch.0).expect("removed");
        prepare(&other, &scratch.0, None, false).expect("fresh cluster accepts new settings");
        assert!(scratch.0.join("mine.txt").exists() && scratch.0.join("node-notes").exists());
    }

    #[test]
    fn data_directory_allows_one_cluster_at_a_time() {
        let scratch = Scratch::new("lock");
        let first = lock(&scratch.0).expect("locked");
        let error = lock(&scratch.0).expect_err("rejected").to_string();
        assert!(error.contains(&std::process::id().to_string()), "{error}");
        drop(first);
        lock(&scratch.0).expect("lock was released");
    }

    #[test]
    fn backup_is_named_by_a_path_or_by_a_url() {
        let scratch = Scratch::new("restore");
        let store = |from: &Path| restore(from, None, &scratch.0).expect("a store").store;
        let url = store(&scratch.0);
        assert_eq!(store(Path::new(&url)), url);
    }

    #[test]
    fn used_port_is_reported() {
        let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = taken.local_addr().expect("bound");
        let mut plans = plan(&layout(), Path::new("/"));
        plans.truncate(1);
        plans[0].client = address;
        let error = check_ports(&plans).expect_err("rejected").to_string();
        assert!(error.contains(&address.to_string()), "{error}");
    }
}
