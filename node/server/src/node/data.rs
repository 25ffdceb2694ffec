//! Opens the data on a node's disks, and checks it before the node takes part in anything. A node
//! with damaged data must not vote, so it rebuilds itself: it joins under a new id, and the cluster
//! copies the replicas of the old one to it.
//!
//! The *state* is the RocksDB store with the applied data, and the *log* is the Raft log.
//! *Watermarks* are positions in the log that the state and other nodes remember, so they reveal an
//! old copy of a disk. An optional *warm* disk holds rarely read state.
//!
//! Has no state. Invariant: data is set aside only after the cluster has accepted the new node, and
//! only while the data directory has the record of its [`Damage`]. `replaced` deletes it later.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::Context as _;
use carillon_clock::grid;
use carillon_config::Config;
use carillon_log::{LogEngine, LogError};
use carillon_process::damage::Damage;
use carillon_process::exit::{die, die_damaged};
use carillon_process::task;
use carillon_raft::GroupError;
use carillon_routing::cluster::Cluster;
use carillon_routing::dial::Dialer;
use carillon_routing::identity::{Identity, IdentityError, files, successor};
use carillon_routing::join::{join, join_as_replacement};
use carillon_routing::watermarks::{WatermarkError, Watermarks};
use carillon_shard::flush::NodeLog;
use carillon_store::{Store, StoreError, StoreOptions, WarmTier, bad_block_in};

use crate::node::local_replicas::{self, LocalReplicas};
use crate::node::replaced::{self, KEPT, REPLACED};
use crate::permissions::{self, OWN_DIRECTORIES};

/// With a warm disk, the store rewrites all state at this interval: 4 MB/s for each terabyte.
const WARM_REWRITTEN_AFTER: Duration = Duration::from_secs(3 * 24 * 60 * 60);
const STATE: &str = "state";
/// Interval at which a running node checks that its files exist.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of nodes whose addresses a node saves.
const SAVED_PEERS_MAX: usize = 16;

/// What a node does with data that is older than what it has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamagePolicy {
    /// It rebuilds the data from the other nodes, and waits while they cannot do without it.
    Rebuild,
    /// It uses all data that it can open. Acknowledged messages may be lost.
    AcceptDataLoss,
}

/// What the supervisor of a node knows about its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KnownCluster {
    /// Nothing. Only `carillon-node init` lets the node create a cluster.
    Unknown,
    /// The cluster does not exist yet, so the node creates it.
    New,
    /// The cluster with this id exists.
    Existing(String),
}

/// The checked data of a node.
pub(super) struct NodeData {
    pub(super) store: Store,
    pub(super) log: NodeLog,
    pub(super) identity: Arc<Identity>,
    pub(super) watermarks: Arc<Watermarks>,
    pub(super) local: Arc<LocalReplicas>,
}

/// Whether no node has opened the data directory yet.
pub fn is_new_data_dir(config: &Config) -> bool {
    matches!(config.data_dir.join(STATE).try_exists(), Ok(false))
}

/// Lets the node of this configuration create a cluster once. It may run already.
///
/// # Errors
/// When another node creates the cluster, this one belongs to a cluster, or its disk fails.
pub fn init(config: &Config) -> anyhow::Result<()> {
    let creator = config.initial_peers.iter().map(|peer| peer.node_id).min();
    let creator = creator.context("a node with [join] creates no cluster; just start it")?;
    anyhow::ensure!(
        creator == config.node_id,
        "node {creator} creates the cluster, because it has the smallest id; run this for that node"
    );
    config.validate_new_cluster()?;
    let data = &config.data_dir;
    let requested =
        carillon_log::directory::create(data).and_then(|()| files::request_creation(data));
    anyhow::ensure!(
        requested.with_context(|| format!("cannot write to data_dir {}", data.display()))?,
        "the node in {} belongs to a cluster already; just start it",
        data.display()
    );
    Ok(())
}

/// Keeps the addresses of other nodes in the data directory, until the node stops. A rebuild needs
/// them, because the nodes of the configuration may be gone.
pub(super) async fn save_peers(cluster: Arc<Cluster>, data_dir: PathBuf) {
    let (mut changes, mut saved) = (cluster.watch_meta(), None);
    loop {
        let meta = changes.borrow_and_update().clone();
        let own = meta.map.node(cluster.me()).map(|node| &node.peer_address);
        // In a large cluster, keep the nodes that have joined last.
        let addresses = meta.map.nodes.iter().rev().map(|node| &node.peer_address);
        let others = addresses.filter(|address| Some(*address) != own);
        let others = Vec::from_iter(others.take(SAVED_PEERS_MAX).cloned());
        // A map without this node is empty or old, and must not replace the saved addresses.
        if own.is_some() && saved.as_ref() != Some(&others) {
            let (data_dir, addresses) = (data_dir.clone(), others.clone());
            match task::run_blocking(move || files::write_peers(&data_dir, &addresses)).await {
                Ok(Ok(())) => saved = Some(others),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot save the addresses of other nodes")
                }
                Err(_) => return,
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Opens the data, or replaces it if it is damaged. Sets the node's id in `config`.
pub(super) async fn open(
    config: &mut Config,
    dialer: &Dialer,
    policy: DamagePolicy,
) -> anyhow::Result<NodeData> {
    let configured = config.node_id;
    let error = match open_checked(config, dialer, policy).await {
        Ok(data) => return Ok(data),
        Err(error) => error,
    };
    let Some(damage) = damage_in(&error) else {
        return Err(error);
    };

    // The failed attempt may have replaced the configured id.
    config.node_id = configured;
    let rebuilt = rebuild(config, dialer, &damage).await;
    rebuilt.with_context(|| {
        format!(
            "the data in {} is damaged ({damage}), and cannot be rebuilt; see \"Damaged data\" in \
             docs/operate/damaged-data.md",
            config.data_dir.display()
        )
    })?;
    open_checked(config, dialer, policy).await
}

/// The damage of the node's data that has caused an error, if any.
pub(super) fn damage_in(error: &anyhow::Error) -> Option<Damage> {
    let is_damage = error.chain().any(|cause| {
        cause.is::<Damage>()
            || cause.downcast_ref().is_some_and(StoreError::is_damage)
            || matches!(cause.downcast_ref(), Some(LogError::Corrupt { .. }))
            || matches!(cause.downcast_ref(), Some(WatermarkError::Damage(_)))
            || matches!(
                cause.downcast_ref(),
                Some(GroupError::StateBehindLog { .. })
            )
            || cause.downcast_ref().is_some_and(IdentityError::is_damage)
    });
    is_damage.then(|| Damage(format!("{error:#}")))
}

/// Ends the process after an error. If the data is damaged, the next start rebuilds it.
pub(super) fn die_of(error: &anyhow::Error) -> ! {
    match damage_in(error) {
        Some(damage) => die_damaged(&damage),
        None => die(&format!("{error:#}")),
    }
}

/// Ends the process when its files are deleted. It would still write to those that are open, and
/// acknowledge messages that no start can read.
pub(super) async fn exit_when_deleted(data_dir: PathBuf) {
    // One file of the state and one of the log, which both exist as long as the node runs.
    let files = Arc::new([
        data_dir.join(STATE).join("CURRENT"),
        data_dir.join("log/lock"),
    ]);
    loop {
        grid::sleep(DELETION_CHECK_INTERVAL).await;
        let files = files.clone();
        // A disk that hangs blocks only a thread of its own.
        let checked = task::run_blocking(move || {
            let is_deleted = |file: &&PathBuf| matches!(file.try_exists(), Ok(false));
            if let Some(file) = files.iter().find(is_deleted) {
                die(&format!(
                    "{} was deleted while the node ran",
                    file.display()
                ));
            }
        });
        if checked.await.is_err() {
            return;
        }
    }
}

/// Opens the store, the log and the identity, and checks that they fit each other and the cluster.
async fn open_checked(
    config: &mut Config,
    dialer: &Dialer,
    policy: DamagePolicy,
) -> anyhow::Result<NodeData> {
    let accepts_data_loss = policy == DamagePolicy::AcceptDataLoss;
    if accepts_data_loss {
        tracing::warn!("--accept-data-loss is set: this node does not notice old data; remove it");
    }
    // An earlier process may have recorded damage before it ended.
    match Damage::read(&config.data_dir).context("cannot read data_dir")? {
        Some(_) if accepts_data_loss => Damage::clear(&config.data_dir)?,
        Some(damage) => return Err(damage.into()),
        None => {}
    }
    // The cluster has revoked this node's identity, and an earlier process has recorded that.
    if files::is_revoked(&config.data_dir) {
        let node = config.node_id;
        anyhow::ensure!(accepts_data_loss, IdentityError::Revoked { node });
        files::set_revoked(&config.data_dir, false)?;
    }

    let store = open_store(config)?;
    let mut log_options = config.log.options(&config.data_dir);
    log_options.accepts_lost_end = accepts_data_loss;
    log_options.on_fatal = Arc::new(|error| die(&format!("Raft log: {error}")));
    let log = LogEngine::open(log_options).context("Raft log")?;
    // The record lists this node's replicas. Its version shows whether the state fits the log.
    let record = local_replicas::read(&store)?;
    let watermarks = Watermarks::open(log.clone(), &store, record.version, accepts_data_loss)?;
    let watermarks = Arc::new(watermarks);

    // A node with `[join]` gets its id from the cluster. An initial peer has the configured id, or
    // a newer one after a rebuild.
    let node = match &config.join {
        Some(cluster) => join(&store, config, cluster, dialer).await?,
        None => successor(&store, config.node())?,
    };
    config.node_id = node.0;
    let identity = Identity::open(store.clone(), config, dialer.clone())?;
    // This fails if the node was removed, runs already, or has lost data. It passes if no peer
    // answers, because the whole cluster may be starting.
    identity.check_with_peers(config, &watermarks).await?;

    Ok(NodeData {
        local: Arc::new(LocalReplicas::new(
            store.clone(),
            watermarks.clone(),
            record,
        )),
        identity: Arc::new(identity),
        store,
        log,
        watermarks,
    })
}

/// Joins the cluster under a new id, and sets the damaged data aside. The record of the damage stays until
/// the end, so the next start repeats an interrupted rebuild.
async fn rebuild(config: &Config, dialer: &Dialer, damage: &Damage) -> anyhow::Result<()> {
    tracing::error!(%damage, "the data of this node is damaged; asking the cluster to rebuild it");
    // This waits until all shards of the old node have a majority without it. Until then, the
    // damaged data may be the last copy of something, so nothing here touches it.
    let admission = join_as_replacement(config, dialer, damage).await?;

    let data = &config.data_dir;
    damage.write(data).context("cannot record the damage")?;
    replaced::set_aside(config, admission.node())?;
    // The log and the state are set aside. The other directories, such as the search index, are
    // derived from them.
    let derived = OWN_DIRECTORIES.iter().filter(|name| !KEPT.contains(name));
    empty_directories(derived.map(|name| data.join(name)))?;
    // The new, empty store gets the new id. The next `open_checked` reads it from there.
    admission.store(&open_store(config)?, config.node())?;
    Ok(Damage::clear(data)?)
}

fn empty_directories(paths: impl Iterator<Item = PathBuf>) -> anyhow::Result<()> {
    for path in paths {
        // A directory may be a link or a mount point, so it stays.
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries,
        };
        let deleted = entries.and_then(|mut entries| {
            entries.try_for_each(|entry| {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    fs::remove_dir_all(entry.path())
                } else {
                    fs::remove_file(entry.path())
                }
            })?;
            carillon_log::directory::sync(&path)
        });
        deleted.with_context(|| format!("cannot empty {}", path.display()))?;
    }
    Ok(())
}

/// Whether a directory has entries other than the data that a rebuild has set aside.
fn has_files(directory: &Path) -> bool {
    let mut files = fs::read_dir(directory).into_iter().flatten().flatten();
    files.any(|file| file.file_name() != REPLACED)
}

/// Prepares `store.warm_dir`, if it is configured. `state_dir` is the store's directory in `data_dir`.
fn warm_tier(config: &Config, state_dir: &Path) -> anyhow::Result<Option<WarmTier>> {
    let Some(dir) = &config.store.warm_dir else {
        return Ok(None);
    };
    permissions::create_private(dir)
        .with_context(|| format!("cannot prepare store.warm_dir {}", dir.display()))?;

    // A new store would delete the files on the warm disk as garbage.
    let path = dir.join(STATE);
    anyhow::ensure!(
        !has_files(&path) || has_files(state_dir),
        "store.warm_dir {} has state, but data_dir {} has none: mount the disk that \
         belongs to it, or empty store.warm_dir for a new node",
        dir.display(),
        config.data_dir.display()
    );
    Ok(Some(WarmTier {
        path,
        hot_bytes: config.store.hot_bytes,
        rewritten_after: WARM_REWRITTEN_AFTER,
    }))
}

fn open_store(config: &Config) -> anyhow::Result<Store> {
    let data = &config.data_dir;
    let mut options = StoreOptions::new(data.join(STATE));
    options.memtable_bytes = config.store.memtable_bytes;
    options.block_cache_bytes = config.store.block_cache_bytes();
    // The cache of conversation lists takes its share from the same setting.
    options.shard_cache_bytes = config.store.shard_cache_bytes() - config.store.list_cache_bytes();
    options.compaction_rate_bytes_per_second = config.store.compaction_rate_bytes_per_s;
    options.warm = warm_tier(config, &options.path)?;

    // RocksDB would create its directories, but not sync their parents.
    let warm = options.warm.as_ref().map(|warm| &warm.path);
    for directory in std::iter::once(&options.path).chain(warm) {
        carillon_log::directory::create(directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
    }

    options.failpoint = carillon_log::failpoint::hit;
    // A *bad block* is a part of the state that cannot be read. After the first one, the node ends
    // without a record of damage. It starts again, and serves without compactions and leaderships.
    // Only a node that fails even so stays down until its rebuild.
    let had_bad_block = bad_block_in(&options.path).is_some();
    options.on_fatal = Arc::new(move |error| {
        if had_bad_block {
            die_of(&anyhow::Error::new(error.clone()));
        }
        die(error)
    });

    let opened = Store::open(&options);
    // A disk that is not mounted is no damage, and must not start a rebuild. The error then names a
    // file in the empty warm directory. The new error has no cause that `damage_in` recognizes.
    if let (Err(error), Some(warm)) = (&opened, warm)
        && error.to_string().contains(&*warm.to_string_lossy())
        && !has_files(warm)
    {
        anyhow::bail!(
            "{} has no files, but the state in data_dir needs some: mount the disk of \
             store.warm_dir, or empty data_dir to rebuild this node",
            warm.display()
        );
    }
    Ok(opened?)
}
