//! Runs a node from start to stop. `run_until` has the order of the steps, and each module has one duty:
//!
//! - **Start:** `data` checks the disks, `open` builds the components, and `restore` fetches a backup.
//! - **Replicas:** `replicas` starts and deletes them as the shard map says, and `local_replicas`
//!   records them. `split_replicas` and `merge_cleanup` follow splits and merges.
//! - **Ports:** `serve`, `http` and `status` answer clients and operators. `control` answers other nodes.
//! - **Leaderships:** `preferred_leaders`, `disk_pressure`, `partial_partitions` and `leader_transfers`
//!   move them to better nodes.
//! - **The cluster:** `controller` runs while this node leads the meta group.
//! - **Checks:** `scrub` reads the data in the background, and `comparison` compares replicas. `passes`
//!   shows the progress of such work, and `findings` saves it. `problems` and `store_mismatches` report
//!   what is wrong.
//! - **Repairs:** `rewind` records unsafe recoveries, `skips` records skipped log entries, and `replaced`
//!   keeps damaged data for a while after a rebuild.
//! - **Records:** `history` keeps the metrics of the last hour, and `last_backup` the latest backup.
//!   `ledger` uploads changes of accounts, and applies them after a restore.
//! - **Tokens:** `token_keys` fetches the keys of identity providers.
//! - **Object stores:** `cold` offloads old messages, and `media` deletes unused uploads. `markers`
//!   detects a copy of the cluster that uses the same stores.
//! - **Erasures:** `erasure` removes erased users' bytes from the files, and `erasure_deadline` decides when.
//!   `footprint_index` maintains the index of where users have written.
//! - **Cleanup:** `joint_config` finishes interrupted changes of voters.
//! - **Stop:** `drain_clients` disconnects the clients of a drained node, and `shutdown` ends the node.
//!
//! The *meta group* is the Raft group with the list of nodes, the shard map and the cluster's
//! settings. Each node has a replica of it, and needs that before it starts those of shards. A
//! *rewind* is a recovery that may lose acknowledged data.
//!
//! Owner of the state: [`Node`] has the components; each component owns its state.

mod cold;
mod comparison;
mod control;
mod controller;
mod data;
mod disk_pressure;
mod drain_clients;
mod erasure;
mod erasure_deadline;
mod findings;
mod footprint_index;
mod history;
mod http;
mod joint_config;
mod last_backup;
mod leader_transfers;
mod ledger;
mod local_replicas;
mod markers;
mod media;
mod merge_cleanup;
mod open;
mod partial_partitions;
mod passes;
mod preferred_leaders;
mod problems;
mod replaced;
mod replicas;
mod restore;
mod rewind;
mod scrub;
mod serve;
mod shutdown;
mod skips;
mod split_replicas;
mod status;
mod store_mismatches;
mod token_keys;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use carillon_backup::{Archive, NodeContext, run_log_archiver, run_roles};
use carillon_clock as clock;
use carillon_config::{Config, Mode};
use carillon_control::controller::Blocker;
use carillon_control::map::{META_SHARD, RecordRewind};
use carillon_core::ids::{NodeId, ShardId};
use carillon_gateway::Gateway;
use carillon_media::Media;
use carillon_peer::Peers;
use carillon_ports::connections::Connections;
use carillon_ports::http::bind;
use carillon_ports::security::Security;
use carillon_process::disk::{Disk, DiskMonitor};
use carillon_process::task;
use carillon_proto::admin::PlacementSummary;
use carillon_proto::internal::{BackupLocation, SkippedEntries};
use carillon_push::Providers;
use carillon_push::worker::Notifications;
use carillon_raft::{Group, GroupRegistry, Links};
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::dial::Dialer;
use carillon_routing::identity::Identity;
use carillon_routing::watermarks::Watermarks;
use carillon_shard::Services;
use carillon_shard::flush::{self, Flusher, NodeLog};
use carillon_shard::replicas::Replicas;
use carillon_shard::snapshot_sends::SnapshotSends;
use carillon_store::Store;
use carillon_telemetry::metrics::{ConnectionMetrics, ScrubMetrics};
use carillon_webhooks::worker::Webhooks;
use carillon_worker::Passes;
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};

use crate::node::controller::NodeLiveness;
pub use crate::node::data::{DamagePolicy, KnownCluster, init, is_new_data_dir};
use crate::node::history::History;
use crate::node::local_replicas::LocalReplicas;
use crate::node::passes::PassMetrics;
use crate::node::problems::ProblemState;
use crate::node::serve::{serve_clients, serve_console, serve_local, serve_operators, serve_peers};
use crate::node::token_keys::KeyFetchers;
pub use crate::node::token_keys::check_issuers;
use crate::permissions;
use crate::socket::Socket;

/// Delay between attempts of work that must succeed eventually.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time that clients of a starting node wait for the first comparison of clocks. Their
/// tokens and their commands depend on the time.
const FIRST_COMPARISON_WAIT_MAX: Duration = Duration::from_secs(2);

/// A running node.
pub struct Node {
    config: Config,
    store: Store,
    log: NodeLog,
    services: Services,
    gateway: Arc<Gateway>,
    webhooks: Option<Arc<Webhooks>>,
    providers: Option<Arc<Providers>>,
    notifications: Option<Arc<Notifications>>,
    identity: Arc<Identity>,
    watermarks: Arc<Watermarks>,
    security: Arc<Security>,
    key_fetchers: KeyFetchers,
    /// The durable record of the replicas on this disk.
    local: Arc<LocalReplicas>,
    links: Arc<Links>,
    calls: Arc<PeerCalls>,
    flusher: Arc<Flusher>,
    disk_monitor: Arc<DiskMonitor>,
    media: Option<Arc<Media>>,
    archive: Arc<Archive>,
    /// The directory for the files of snapshots and of restores.
    snapshots: PathBuf,
    snapshot_sends: Arc<SnapshotSends>,
    /// The connections to the ports for gRPC clients and for browsers.
    client_connections: Arc<Connections>,
    connection_metrics: ConnectionMetrics,
    scrub_metrics: ScrubMetrics,
    passes: Arc<Passes>,
    pass_metrics: PassMetrics,
    problems: ProblemState,
    /// The rewind that this node has caused, until the meta group has recorded it.
    rewind: watch::Sender<Option<RecordRewind>>,
    metrics: carillon_metrics::Registry,
    history: History,
    last_backup: Mutex<Option<BackupLocation>>,
    /// The log entries that an operator has told the replicas to skip.
    skipped: watch::Sender<SkippedEntries>,
    started: Instant,
    stopping: AtomicBool,
    /// The last contact with each node, while this node leads the meta group.
    liveness: tokio::sync::Mutex<NodeLiveness>,
    /// The blockers of the controller.
    blockers: Mutex<Vec<Blocker>>,
    /// The remaining work of the controller's last plan, while this node leads the meta group.
    remaining_work: Mutex<Option<PlacementSummary>>,
    /// When that plan finalizes the upgrade, in milliseconds since the Unix epoch.
    finalize_upgrade_at_ms: Mutex<Option<i64>>,
    /// Unreachable nodes at the controller's last check, with the time since their last answer in
    /// milliseconds.
    unreachable: Mutex<Vec<(NodeId, u64)>>,
    ready: watch::Sender<bool>,
    /// Whether the node was ready at least once.
    has_served: AtomicBool,
    /// Whether the meta group has confirmed the map, so that replicas may run.
    confirmed: AtomicBool,
    /// An operator or the scrub has requested a restart of this process.
    restart: Notify,
    /// Notified when a replica here has gained or lost slots, or must restart.
    slots_changed: Arc<Notify>,
}

// SAFETY: the macro below compiles only if each field is `Send` and `Sync`.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Send for Node {}
// SAFETY: as above.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Sync for Node {}

carillon_process::assert_shareable_fields! {
    Node {
        config,
        store,
        log,
        services,
        gateway,
        webhooks,
        providers,
        notifications,
        identity,
        watermarks,
        security,
        key_fetchers,
        local,
        links,
        calls,
        flusher,
        disk_monitor,
        media,
        archive,
        snapshots,
        snapshot_sends,
        client_connections,
        connection_metrics,
        scrub_metrics,
        passes,
        pass_metrics,
        problems,
        rewind,
        metrics,
        history,
        last_backup,
        skipped,
        started,
        stopping,
        liveness,
        blockers,
        remaining_work,
        finalize_upgrade_at_ms,
        unreachable,
        ready,
        has_served,
        confirmed,
        restart,
        slots_changed,
    }
}

/// Why a node stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitReason {
    /// The process received a signal to stop.
    Stopped,
    /// An operator requested a restart, or the node restarts to rebuild its data.
    RestartRequested,
}

/// Gives the links to other nodes access to the Raft groups of this node.
struct Groups {
    replicas: Arc<Replicas>,
    disk_monitor: Arc<DiskMonitor>,
}

impl GroupRegistry for Groups {
    fn group(&self, shard: ShardId) -> Option<Group> {
        let replica = self.replicas.get(shard);
        replica.map(|replica| replica.group().clone())
    }

    fn accepts_commands(&self, shard: ShardId) -> bool {
        // The meta group continues on a full disk, since operators need it to free space.
        self.disk_monitor.takes_entries() || shard == META_SHARD
    }
}

/// Runs a node until `stop` resolves or an operator requests a restart.
///
/// `policy` says whether the node rebuilds damaged data from other nodes, or runs on what remains.
/// `known` is what the node's supervisor knows: that the cluster is new, that it exists, or nothing.
///
/// Boxed, so that the node is compiled in this crate, and not again in each caller.
pub fn run(
    config: Config,
    policy: DamagePolicy,
    known: KnownCluster,
    stop: LocalBoxFuture<'static, ()>,
) -> LocalBoxFuture<'static, anyhow::Result<ExitReason>> {
    Box::pin(run_until(config, policy, known, stop))
}

async fn run_until(
    mut config: Config,
    policy: DamagePolicy,
    known: KnownCluster,
    mut stop: LocalBoxFuture<'static, ()>,
) -> anyhow::Result<ExitReason> {
    // Bind the ports first, so that a port in use is an error before anything else happens.
    let listeners = Listeners::bind(&config)?;
    // Load the certificates before anything is opened, so that the operator sees such an error at
    // once.
    let security = Security::load(&config)?;
    carillon_console::check_files(&config)?;
    prepare_resources(&mut config)?;

    // This may wait for other nodes, for example to join or to rebuild damaged data.
    let dialer = Dialer::new(security.tls().cloned());
    let data = tokio::select! {
        data = data::open(&mut config, &dialer, policy) => data?,
        never = close_connections(&listeners.peer) => match never {},
        () = &mut stop => return Ok(ExitReason::Stopped),
    };
    check_empty_data_dir(&config, &known, &data.identity)?;

    let probe_listener = Socket::Probe.bind(&config.data_dir)?;
    let node = Node::open(config, data, security)?;
    node.load_findings();
    // A standby may have taken over, or a restore may be unfinished. The gateway then admits no
    // client until it knows the meta group's state.
    node.gateway.set_awaits_role(node.awaits_role_at_start());
    let peers = node.peers();
    node.spawn_background();

    // The initial peers find each other through the peer port, so it opens before the cluster exists.
    task::spawn(serve_peers(node.clone(), peers.clone(), listeners.peer));
    task::spawn(http::serve(listeners.http, node.clone()));
    task::spawn(http::serve_probe_socket(probe_listener, node.clone()));
    let is_new = known == KnownCluster::New;
    tokio::select! {
        joined = node.identity.wait_for_cluster(&node.config, is_new) => match joined {
            Err(error) if error.is_damage() => data::die_of(&error.into()),
            joined => joined?,
        },
        () = &mut stop => return Ok(ExitReason::Stopped),
    }

    // The node may run on old data, so the cluster must record a rewind. One from an earlier start
    // may still be pending.
    if policy == DamagePolicy::AcceptDataLoss && node.rewind.borrow().is_none() {
        // The empty list names no lost nodes, so the meta group keeps its voters.
        node.begin_rewind(Vec::new()).await?;
    }
    // Compare the configured object stores with those that the cluster has recorded. The node only
    // reads them until that has a result.
    node.spawn_store_checks()?;
    if let Err(error) = node.start_meta().await {
        // This ends the process. If the error is damaged data, the next start rebuilds it.
        data::die_of(&error);
    }
    node.spawn_cluster_tasks(&peers);

    let local_listener = Socket::Admin.bind(&node.config.data_dir)?;
    task::spawn(serve_local(node.clone(), local_listener));
    if let Some(listener) = listeners.admin {
        task::spawn(serve_operators(node.clone(), listener));
    }
    if let Some(listener) = listeners.console {
        task::spawn(serve_console(node.clone(), listener));
    }

    // The time is trusted once a majority of the clocks agrees. Without a majority the node serves
    // nevertheless: operators may use the client port.
    let _ = tokio::time::timeout(FIRST_COMPARISON_WAIT_MAX, clock::until_trusted()).await;
    task::spawn(
        node.gateway
            .clone()
            .redirect_streams(node.ready.subscribe()),
    );
    let serving = tokio::spawn(serve_clients(node.clone(), listeners.client, listeners.web));
    let reason = tokio::select! {
        served = serving => {
            served.context("the server for clients stopped")??;
            ExitReason::Stopped
        }
        () = &mut stop => ExitReason::Stopped,
        () = node.restart.notified() => ExitReason::RestartRequested,
    };

    node.shut_down().await;
    if let Some(tracer) = node.services.tracer.clone() {
        // This blocks for up to two seconds if the collector does not answer.
        task::run_blocking(move || tracer.stop()).await?;
    }
    Socket::Admin.remove(&node.config.data_dir);
    Socket::Probe.remove(&node.config.data_dir);
    Ok(reason)
}

/// The TCP ports of a node. Those that the configuration leaves out are `None`.
struct Listeners {
    client: TcpListener,
    peer: TcpListener,
    http: TcpListener,
    admin: Option<TcpListener>,
    web: Option<TcpListener>,
    console: Option<TcpListener>,
}

impl Listeners {
    fn bind(config: &Config) -> anyhow::Result<Self> {
        let optional = |name: &'static str, address: Option<SocketAddr>| {
            address.map(|address| bind(name, address)).transpose()
        };
        Ok(Self {
            client: bind("clients", config.listen.client)?,
            peer: bind("peers", config.listen.peer)?,
            http: bind("metrics and probes", config.listen.http)?,
            admin: optional("operators", config.listen.admin)?,
            web: optional("browsers", config.listen.web)?,
            console: optional("the console", config.listen.console)?,
        })
    }
}

/// Checks that a node whose data belongs to no cluster may take part in a new one.
fn check_empty_data_dir(
    config: &Config,
    known: &KnownCluster,
    identity: &Identity,
) -> anyhow::Result<()> {
    if let (KnownCluster::Existing(cluster), None) = (known, identity.cluster_id()) {
        // The Kubernetes operator recognizes the beginning of this text.
        anyhow::bail!(
            "the data directory is empty, and no node of cluster {cluster} has offered to rebuild \
             it; mount its disk, or start the other nodes. If all have lost their data, restore a \
             backup"
        );
    }
    if identity.cluster_id().is_none() {
        config.validate_new_cluster()?;
    }
    Ok(())
}

/// Closes the connections of other nodes while this one cannot answer them. They would wait for a
/// timeout otherwise, for example when all nodes start and ask each other.
async fn close_connections(listener: &TcpListener) -> std::convert::Infallible {
    loop {
        // Dropping the accepted connection closes it.
        if listener.accept().await.is_err() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

impl Node {
    /// The cluster as this node knows it.
    fn cluster(&self) -> &Arc<Cluster> {
        &self.services.cluster
    }

    /// The replicas on this node.
    fn replicas(&self) -> &Arc<Replicas> {
        &self.services.replicas
    }

    /// The parts of this node that backups and the admin API work with.
    fn node_context(&self) -> NodeContext {
        NodeContext {
            cluster: self.services.cluster.clone(),
            router: self.services.router.clone(),
            replicas: self.services.replicas.clone(),
            calls: self.calls.clone(),
            identity: self.identity.clone(),
            cold: self.services.cold.clone(),
            has_uploads: self.media.is_some(),
            orphan_ttl: self.orphan_ttl(),
            ledger_store: self.config.ledger_store().map(Arc::from),
            archive: self.archive.clone(),
            passes: self.passes.clone(),
        }
    }

    /// Whether this node requires encryption and authentication.
    fn mode(&self) -> Mode {
        match self.config.tls {
            Some(_) => Mode::Production,
            None => Mode::Development,
        }
    }

    /// The parts of this node that its links to other nodes work with.
    fn peers(&self) -> Arc<Peers> {
        Arc::new(Peers {
            cluster: self.cluster().clone(),
            router: self.services.router.clone(),
            replicas: self.replicas().clone(),
            sessions: self.gateway.live(),
            links: self.links.clone(),
            groups: Arc::new(Groups {
                replicas: self.replicas().clone(),
                disk_monitor: self.disk_monitor.clone(),
            }),
            identity: self.identity.clone(),
            watermarks: self.watermarks.clone(),
            relay_changes: Mutex::new(()),
        })
    }

    /// Starts the tasks that run before the node belongs to a cluster.
    fn spawn_background(self: &Arc<Self>) {
        task::spawn(self.services.router.clone().run());
        task::spawn(self.services.batcher.clone().run());
        task::spawn(self.services.fanout.clone().run());

        task::spawn(self.gateway.clone().run());
        task::spawn(self.gateway.clone().disconnect_revoked());
        task::spawn(self.gateway.audit().clone().run());
        task::spawn(self.gateway.overload().clone().run());
        task::spawn(self.gateway.clone().start_streams());
        task::spawn(self.gateway.clone().report_presence());

        task::spawn(self.disk_monitor.clone().run());
        task::spawn(data::exit_when_deleted(self.config.data_dir.clone()));
        task::spawn(self.security.clone().watch_files());
        self.key_fetchers.spawn();
        if let Some(providers) = self.providers.clone() {
            task::spawn(providers.watch_files());
        }
        if let Some(notifications) = self.notifications.clone() {
            task::spawn(notifications.run());
        }

        let store = self.flusher.store().clone();
        task::spawn(flush::compact_within(self.disk_monitor.clone(), store));
        task::spawn(flush::run(
            self.replicas().clone(),
            self.flusher.clone(),
            self.disk_monitor.clone(),
            self.log.clone(),
            self.config.log.clone(),
            self.archive.clone(),
        ));
        task::spawn(self.clone().watch_ready());
        task::spawn(self.clone().finish_voter_changes());
    }

    /// Starts the tasks that need the cluster and this node's replica of the meta group.
    fn spawn_cluster_tasks(self: &Arc<Self>, peers: &Arc<Peers>) {
        task::spawn(data::save_peers(
            self.cluster().clone(),
            self.config.data_dir.clone(),
        ));
        task::spawn(peers.clone().watch_nodes());
        task::spawn(peers.clone().find_moved_nodes());
        task::spawn(peers.clone().compare_clocks());
        task::spawn(peers.clone().measure_round_trips());

        task::spawn(self.clone().record_history());
        task::spawn(self.clone().run_meta_group());
        task::spawn(self.clone().watch_shard_map());
        task::spawn(self.clone().run_rerouting());

        task::spawn(self.clone().restore_preferred_leaders());
        task::spawn(self.clone().transfer_leaders_on_disk_pressure());
        task::spawn(self.clone().transfer_leaders_on_partial_partition());
        task::spawn(self.clone().transfer_leaders_when_unfit());

        task::spawn(self.clone().run_controller());
        task::spawn(self.clone().drain_clients());
        task::spawn(self.clone().collect_media());
        task::spawn(self.clone().rebuild_file_references());

        task::spawn(self.clone().run_scrub());
        task::spawn(self.clone().save_findings());
        task::spawn(self.clone().compare_replicas());
        task::spawn(self.clone().publish_passes());
        task::spawn(self.clone().watch_progress());
        task::spawn(self.clone().export_problems());
        task::spawn(self.clone().record_rewinds());
        task::spawn(self.clone().exit_when_revoked());
        task::spawn(self.clone().watch_failed_entries());
        task::spawn(self.clone().delete_replaced_data());

        task::spawn(self.admin_service().run_erasures());
        if self.config.cluster.tenant_separator.is_some() {
            task::spawn(self.admin_service().run_tenant_walks());
        }
        task::spawn(self.clone().finish_erasures());
        task::spawn(self.clone().rewrite_files_on_request());
        task::spawn(self.clone().maintain_footprint_index());

        task::spawn(self.clone().mark_stores());
        task::spawn(self.clone().upload_ledger());
        task::spawn(self.clone().apply_ledger());
        self.spawn_cold_tier();
        task::spawn(run_roles(self.node_context()));
        if let Some(archive) = self.config.log_archive.clone() {
            task::spawn(run_log_archiver(self.node_context(), archive));
        }
    }
}

/// Creates the data directory, and adapts sizes and limits to the disk, the memory and the limit of
/// open files.
fn prepare_resources(config: &mut Config) -> anyhow::Result<()> {
    let data = &config.data_dir;
    permissions::create_private(data)
        .with_context(|| format!("cannot prepare data_dir {}", data.display()))?;
    let disk = Disk::of(data).context("cannot read the disk usage of data_dir")?;
    config.fit(disk.bytes);

    let machine_bytes = crate::memory::machine_bytes();
    let limit_bytes = crate::cgroup::memory_limit_bytes();
    if let Some(memory_bytes) = machine_bytes {
        config.fit_default_streams(memory_bytes);
    }
    config.fit_default_caches(limit_bytes, machine_bytes);
    if let Some(memory_bytes) = limit_bytes {
        config.fit_memory(memory_bytes);
    }

    let (clients, files) = (&mut config.clients, crate::files::limit());
    let connections_max = crate::files::connections_max(clients.connections_max(), files);
    if connections_max < clients.connections_max() {
        tracing::warn!(
            files,
            connections_max,
            "open files limit allows fewer connections than clients.connections_max; raise it"
        );
    }
    clients.connections_max = Some(connections_max);
    let sessions_max = clients.sessions_max();
    tracing::info!(connections_max, sessions_max, "set the limits of clients");
    Ok(())
}
