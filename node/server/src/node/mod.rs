//! Runs a node from start to stop: opens the data on disk (`data`), joins or creates the cluster, and starts
//! the replicas that the shard map (`replicas`) or splits (`split_replicas`) place here. It ends
//! merged replicas (`merge_cleanup`), serves clients (`serve`, `http`, `status`), and transfers
//! leaderships (`preferred_leaders`, `disk_pressure`, `partial_partitions`, `leader_transfers`). Other
//! nodes control it through `control`. While it leads the meta group it runs the controller
//! (`controller`). It checks data in the background (`scrub`, `findings`), reports what is wrong
//! (`problems`, `mismatches`), records unsafe recoveries (`rewind`), and fetches the keys of identity
//! providers (`token_keys`). It remembers its last hour (`history`), its `last_backup`, and the `skips`
//! of log entries. After a rebuild it keeps the `replaced` data for a while.
//! It writes and applies the `ledger`.
//! It ends with a graceful stop (`shutdown`).
//!
//! Owner of the state: [`Node`] has the components; each component owns its state.

mod cold;
mod control;
mod controller;
mod data;
mod disk_pressure;
mod drain_clients;
mod erasure;
mod findings;
mod history;
mod http;
mod joint_config;
mod last_backup;
mod leader_transfers;
mod ledger;
mod local;
mod markers;
mod media;
mod merge_cleanup;
mod mismatches;
mod partial_partitions;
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
mod token_keys;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use carillon_backup::{Archive, NodeContext, run_log_archiver, run_roles};
use carillon_clock as clock;
use carillon_cold::ColdTier;
use carillon_config::reserve::Reserve;
use carillon_config::{Config, Mode};
use carillon_control::controller::Blocker;
use carillon_control::map::{META_SHARD, RecordRewind};
use carillon_control::placement::Zone;
use carillon_control::streams::{NodeReport, Scheduler};
use carillon_core::ids::{NodeId, ShardId};
use carillon_gateway::limits::Limits;
use carillon_gateway::{Features, Gateway, GatewayMetrics, GatewayOptions};
use carillon_media::{Files, Media};
use carillon_peer::Peers;
use carillon_ports::connections::Connections;
use carillon_ports::http::bind;
use carillon_ports::overload::OverloadMonitor;
use carillon_ports::security::Security;
use carillon_process::disk::{Disk, DiskMonitor};
use carillon_process::task;
use carillon_proto::admin::PlacementSummary;
use carillon_proto::internal::{BackupLocation, SkippedEntries};
use carillon_push::Providers;
use carillon_push::worker::{NotificationContext, NotificationMetrics, Notifications};
use carillon_raft::{Group, GroupRegistry, LINK_BUFFER_BYTES_DEFAULT, Links};
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::dial::Dialer;
use carillon_routing::identity::Identity;
use carillon_routing::router::Router;
use carillon_routing::watermarks::Watermarks;
use carillon_search::{Search, declared_attributes};
use carillon_shard::Services;
use carillon_shard::conversation_list_cache::ConversationListCache;
use carillon_shard::fanout::Fanout;
use carillon_shard::flush::{self, Flusher, NodeLog};
use carillon_shard::outcomes::Outcomes;
use carillon_shard::proposal_batcher::ProposalBatcher;
use carillon_shard::replicas::Replicas;
use carillon_shard::snapshot::prepare_directory;
use carillon_shard::snapshot_sends::SnapshotSends;
use carillon_shard::timers::Timers;
use carillon_store::Store;
use carillon_telemetry::metrics::{ConnectionMetrics, NodeMetrics, ScrubMetrics, registry};
use carillon_telemetry::trace::Tracer;
use carillon_webhooks::client::WebhookClient;
use carillon_webhooks::review::Review;
use carillon_webhooks::transient::TransientEvents;
use carillon_webhooks::worker::{WebhookMetrics, Webhooks};
use carillon_worker::ShardObserver;
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};

use crate::node::controller::NodeLiveness;
use crate::node::data::NodeData;
pub use crate::node::data::{DamagePolicy, KnownCluster, init, is_new_data_dir};
use crate::node::history::History;
use crate::node::local::LocalReplicas;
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
    local: Arc<LocalReplicas>,
    links: Arc<Links>,
    calls: Arc<PeerCalls>,
    flusher: Arc<Flusher>,
    disk_monitor: Arc<DiskMonitor>,
    media: Option<Arc<Media>>,
    archive: Arc<Archive>,
    snapshots: PathBuf,
    snapshot_sends: Arc<SnapshotSends>,
    /// The connections to the ports for gRPC clients and for browsers.
    client_connections: Arc<Connections>,
    connection_metrics: ConnectionMetrics,
    scrub_metrics: ScrubMetrics,
    problems: ProblemState,
    /// The rewind that this node has caused, until the meta group has recorded it.
    rewind: watch::Sender<Option<RecordRewind>>,
    metrics: carillon_metrics::Registry,
    history: History,
    last_backup: Mutex<Option<BackupLocation>>,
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

carillon_process::shareable! {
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
    let client_listener = bind("clients", config.listen.client)?;
    let peer_listener = bind("peers", config.listen.peer)?;
    let http_listener = bind("metrics and probes", config.listen.http)?;
    let admin_listener = match config.listen.admin {
        Some(address) => Some(bind("operators", address)?),
        None => None,
    };
    let web_listener = match config.listen.web {
        Some(address) => Some(bind("browsers", address)?),
        None => None,
    };
    let console_listener = match config.listen.console {
        Some(address) => Some(bind("the console", address)?),
        None => None,
    };
    // Load the certificates before anything is opened, so that the operator sees such an error at
    // once.
    let security = Security::load(&config)?;
    carillon_console::check_files(&config)?;
    prepare_resources(&mut config)?;
    let dialer = Dialer::new(security.tls().cloned());
    let data = tokio::select! {
        data = data::open(&mut config, &dialer, policy) => data?,
        never = close_connections(&peer_listener) => match never {},
        () = &mut stop => return Ok(ExitReason::Stopped),
    };
    if let (KnownCluster::Existing(cluster), None) = (&known, data.identity.cluster_id()) {
        // The operator recognizes the beginning of this text.
        anyhow::bail!(
            "the data directory is empty, and no node of cluster {cluster} has offered to rebuild \
             it; mount its disk, or start the other nodes. If all have lost their data, restore a \
             backup"
        );
    }
    if data.identity.cluster_id().is_none() {
        config.validate_new_cluster()?;
    }
    let probe_listener = Socket::Probe.bind(&config.data_dir)?;
    let node = Node::open(config, data, security)?;
    node.load_findings();
    node.gateway.set_awaits_role(node.awaits_role_at_start());
    let peers = Arc::new(Peers {
        cluster: node.cluster().clone(),
        router: node.services.router.clone(),
        replicas: node.replicas().clone(),
        sessions: node.gateway.live(),
        links: node.links.clone(),
        groups: Arc::new(Groups {
            replicas: node.replicas().clone(),
            disk_monitor: node.disk_monitor.clone(),
        }),
        identity: node.identity.clone(),
        watermarks: node.watermarks.clone(),
        relay_changes: Mutex::new(()),
    });
    node.spawn_background();
    task::spawn(serve_peers(node.clone(), peers.clone(), peer_listener));
    task::spawn(http::serve(http_listener, node.clone()));
    task::spawn(http::serve_probe_socket(probe_listener, node.clone()));
    let is_new = known == KnownCluster::New;
    tokio::select! {
        joined = node.identity.wait_for_cluster(&node.config, is_new) => match joined {
            Err(error) if error.is_damage() => data::die_of(&error.into()),
            joined => joined?,
        },
        () = &mut stop => return Ok(ExitReason::Stopped),
    }
    if policy == DamagePolicy::AcceptDataLoss && node.rewind.borrow().is_none() {
        node.begin_rewind(Vec::new()).await?;
    }
    node.spawn_store_checks()?;
    if let Err(error) = node.start_meta().await {
        data::die_of(&error);
    }
    task::spawn(data::save_peers(
        node.cluster().clone(),
        node.config.data_dir.clone(),
    ));
    task::spawn(peers.clone().watch_nodes());
    task::spawn(peers.clone().find_moved_nodes());
    task::spawn(peers.clone().compare_clocks());
    task::spawn(peers.clone().measure_round_trips());
    task::spawn(node.clone().record_history());
    task::spawn(node.clone().run_meta_group());
    task::spawn(node.clone().watch_shard_map());
    task::spawn(node.clone().run_rerouting());
    task::spawn(node.clone().restore_preferred_leaders());
    task::spawn(node.clone().transfer_leaders_on_disk_pressure());
    task::spawn(node.clone().transfer_leaders_on_partial_partition());
    task::spawn(node.clone().transfer_leaders_when_unfit());
    task::spawn(node.clone().run_controller());
    task::spawn(node.clone().drain_clients());
    task::spawn(node.clone().collect_media());
    task::spawn(node.clone().rebuild_file_references());
    task::spawn(node.clone().run_scrub());
    task::spawn(node.clone().save_findings());
    task::spawn(node.clone().compare_replicas());
    task::spawn(node.clone().watch_progress());
    task::spawn(node.clone().export_problems());
    task::spawn(node.clone().record_rewinds());
    task::spawn(node.clone().exit_when_revoked());
    task::spawn(node.clone().watch_failed_entries());
    task::spawn(node.clone().delete_replaced_data());
    task::spawn(node.clone().mark_stores());
    task::spawn(node.clone().upload_ledger());
    task::spawn(node.clone().apply_ledger());
    node.spawn_cold_tier();
    task::spawn(run_roles(node.node_context()));
    if let Some(archive) = node.config.log_archive.clone() {
        task::spawn(run_log_archiver(node.node_context(), archive));
    }
    let local_listener = Socket::Admin.bind(&node.config.data_dir)?;
    task::spawn(serve_local(node.clone(), local_listener));
    if let Some(listener) = admin_listener {
        task::spawn(serve_operators(node.clone(), listener));
    }
    if let Some(listener) = console_listener {
        task::spawn(serve_console(node.clone(), listener));
    }
    // Without a majority the node serves nevertheless: operators may use the client port.
    let _ = tokio::time::timeout(FIRST_COMPARISON_WAIT_MAX, clock::until_trusted()).await;
    task::spawn(
        node.gateway
            .clone()
            .redirect_streams(node.ready.subscribe()),
    );
    let serving = tokio::spawn(serve_clients(node.clone(), client_listener, web_listener));
    let ended = tokio::select! {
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
    Ok(ended)
}

/// Closes the connections of other nodes while this one cannot answer them. They would wait for a
/// timeout otherwise, for example when all nodes start and ask each other.
async fn close_connections(listener: &TcpListener) -> std::convert::Infallible {
    loop {
        if listener.accept().await.is_err() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

impl Node {
    fn open(config: Config, data: NodeData, security: Arc<Security>) -> anyhow::Result<Arc<Self>> {
        let NodeData {
            store,
            log,
            identity,
            watermarks,
            local,
        } = data;
        let rewind = watch::Sender::new(rewind::read(&store)?);
        let last_backup = Mutex::new(last_backup::read(&store)?);
        let skipped = watch::Sender::new(skips::read(&store)?);
        let data = &config.data_dir;
        let snapshots = prepare_directory(data).context("snapshots directory")?;
        let reserve = Reserve::new(&config.disk, &config.log, &config.store);
        let warm = config.store.warm_dir.as_deref();
        let disk_monitor =
            DiskMonitor::new(data, warm, reserve).context("cannot read disk usage")?;

        let mut metrics = registry();
        clock::start(config.node(), &config.clock, &mut metrics);
        carillon_process::stderr::register(&mut metrics);
        store.metrics().add_to(&mut metrics);
        let node_metrics = Arc::new(NodeMetrics::register(&mut metrics));
        let client_connections = serve::client_connections(&config, &security);
        let connection_metrics = ConnectionMetrics::register(&mut metrics);
        let gateway_metrics = Arc::new(GatewayMetrics::register(&mut metrics));
        let tracer = Tracer::start(&config, &mut metrics)
            .context("configuration field tracing.otlp_endpoint")?;
        let key_fetchers = KeyFetchers::open(&security, data, &mut metrics)?;
        let cluster = Cluster::new(config.node());
        let replicas = Replicas::new();
        cluster.set_local(replicas.clone());
        let calls = Arc::new(PeerCalls::new(cluster.clone(), identity.clone()));
        let router = Router::new(cluster.clone(), config.clients.load_shedding_delay);
        let review = Review::new(config.webhooks.as_ref(), &mut metrics)
            .context("configuration section [webhooks.review]")?;
        let hooks = config.webhooks.as_ref();
        let webhook = hooks
            .map(WebhookClient::for_events)
            .transpose()
            .context("configuration section [webhooks]")?
            .map(Arc::new);
        let transient_events = TransientEvents::start(hooks.zip(webhook.clone()), &mut metrics);
        let media = config.media.as_ref();
        let media = media.map(|media| Media::open(media, config.listen.http, &mut metrics));
        let media = media.transpose().context("configuration section [media]")?;
        let archive_retention = config.log_archive.as_ref().map(|archive| archive.retention);
        let files = Files::new(
            media.clone(),
            router.clone(),
            cluster.clone(),
            rewind.subscribe(),
            archive_retention,
        );
        let push = config.push.as_ref();
        let providers = push.map(|push| Providers::load(push, hooks, security.clone()));
        let providers = providers
            .transpose()
            .context("configuration section [push]")?;
        let gateway = Gateway::new(GatewayOptions {
            node_id: config.node(),
            limits: limits(&config)?,
            audit: config.audit.clone(),
            features: Features::configured(&config),
            attributes: declared_attributes(config.search.as_ref()),
            router: router.clone(),
            cluster: cluster.clone(),
            calls: calls.clone(),
            metrics: gateway_metrics,
            overload: OverloadMonitor::new(config.clients.load_shedding_delay, &mut metrics),
            security: security.clone(),
            tracer: tracer.clone(),
            review,
            transient_events,
            webhook: webhook.clone(),
            media: media.clone(),
            files: files.clone(),
            scheduler: scheduler(&config),
            providers: providers.clone(),
        });
        let cold = config.cold.as_ref();
        let cold = cold.map(|cold| {
            let inbox_ttl = config.clients.inbox_ttl;
            ColdTier::open(cold, data, inbox_ttl, identity.clone(), &mut metrics)
        });
        let cold = cold.transpose().context("configuration section [cold]")?;
        let search = config.search.as_ref().filter(|search| search.enabled);
        let search = search.map(|search| {
            let (shards, cold) = (replicas.clone(), cold.clone());
            Search::start(search, data, &store, shards, cold, &mut metrics)
        });
        let search = search
            .transpose()
            .context("configuration section [search]")?;
        let archive_store = config
            .log_archive
            .as_ref()
            .map(|archive| archive.store.clone());
        let archive = Archive::new(archive_store, cluster.clone(), &mut metrics);
        let webhook_metrics = WebhookMetrics::register(&mut metrics);
        let webhooks = hooks.zip(webhook).map(|(hooks, client)| {
            Webhooks::new(
                hooks,
                client,
                replicas.clone(),
                router.clone(),
                cluster.clone(),
                webhook_metrics,
            )
        });
        let notifications = push.zip(providers.clone());
        let notifications = notifications.map(|(push, providers)| {
            let context = NotificationContext {
                providers,
                replicas: replicas.clone(),
                router: router.clone(),
                cluster: cluster.clone(),
                calls: calls.clone(),
                sessions: gateway.live(),
                metrics: NotificationMetrics::register(&mut metrics),
            };
            Notifications::new(push, context)
        });
        let observer = webhooks
            .clone()
            .map(|worker| worker as Arc<dyn ShardObserver>);
        let fanout = Fanout::new(
            config.raft.deferral_interval,
            config.store.list_cache_bytes(),
            cluster.clone(),
            router.clone(),
            replicas.clone(),
            observer.clone(),
        );
        let can_message = config.clients.consent_rules()?.can_message;
        let timers = Timers::new(router.clone(), files, security.clone(), can_message);
        let batcher = ProposalBatcher::new(&config.raft);
        Ok(Arc::new(Self {
            flusher: Flusher::new(store.clone()),
            security,
            key_fetchers,
            store,
            log,
            services: Services {
                cluster,
                router,
                replicas,
                sessions: gateway.live(),
                fanout,
                batcher,
                lists: Arc::new(ConversationListCache::new(config.store.list_cache_bytes())),
                outcomes: Outcomes::new(node_metrics.clone()),
                metrics: node_metrics,
                disk_monitor: disk_monitor.clone(),
                tracer,
                observer,
                push_delay_ms: notifications.as_ref().map(|worker| worker.delay_ms()),
                timers,
                cold,
                search,
                inbox_ttl_s: config.clients.inbox_ttl.as_secs() as u32,
                tenancy: config.cluster.tenancy(),
            },
            gateway,
            webhooks,
            providers,
            notifications,
            disk_monitor,
            media,
            archive,
            calls,
            identity,
            watermarks,
            local,
            links: Links::new(LINK_BUFFER_BYTES_DEFAULT),
            snapshots,
            snapshot_sends: Arc::default(),
            client_connections,
            connection_metrics,
            scrub_metrics: ScrubMetrics::register(&mut metrics),
            problems: ProblemState::register(&mut metrics),
            rewind,
            metrics,
            history: History::default(),
            last_backup,
            skipped,
            started: Instant::now(),
            stopping: AtomicBool::new(false),
            liveness: tokio::sync::Mutex::default(),
            blockers: Mutex::default(),
            remaining_work: Mutex::default(),
            finalize_upgrade_at_ms: Mutex::default(),
            unreachable: Mutex::default(),
            ready: watch::Sender::new(false),
            has_served: AtomicBool::new(false),
            confirmed: AtomicBool::new(false),
            restart: Notify::new(),
            slots_changed: Arc::default(),
            config,
        }))
    }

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
        }
    }

    /// Whether this node requires encryption and authentication.
    fn mode(&self) -> Mode {
        match self.config.tls {
            Some(_) => Mode::Production,
            None => Mode::Development,
        }
    }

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
}

/// Creates the data directory, and adapts sizes and limits to the disk, the memory and the limit of
/// open files.
fn prepare_resources(config: &mut Config) -> anyhow::Result<()> {
    let data = &config.data_dir;
    permissions::create_private(data)
        .with_context(|| format!("cannot prepare data_dir {}", data.display()))?;
    let disk = Disk::of(data).context("cannot read the disk usage of data_dir")?;
    config.fit(disk.bytes);

    if let Some(memory_bytes) = crate::memory::machine_bytes() {
        config.fit_default_streams(memory_bytes);
    }
    if let Some(memory_bytes) = crate::cgroup::memory_limit_bytes() {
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

fn scheduler(config: &Config) -> Scheduler {
    let own = NodeReport {
        zone: Zone(config.placement.zone.clone()),
        client_address: config.advertise.public_client.clone().unwrap_or_default(),
        web_address: config.advertise.public_web.clone().unwrap_or_default(),
        ..NodeReport::default()
    };
    Scheduler::new(config.node(), own, config.clients.redirects_per_s)
}

fn limits(config: &Config) -> anyhow::Result<Limits> {
    Ok(Limits {
        heartbeat_interval: config.clients.heartbeat,
        hello_timeout: config.clients.hello_timeout,
        session_queue_bytes_max: config.clients.session_queue_bytes_max,
        request_timeout: config.clients.request_timeout,
        user_bytes_max: config.clients.user_bytes_max,
        op_timeout: config.clients.call_timeout,
        sessions_max: config.clients.sessions_max(),
        streams_per_user_max: config.clients.streams_per_user_max,
        message_change_window: config.clients.message_change_window,
        consent: config.clients.consent_rules()?,
        tenancy: config.cluster.tenancy(),
        reports: config.report_rules(),
        locked_profile_fields: config.clients.locked_fields()?,
        token_clock_skew: config
            .auth
            .as_ref()
            .map(|auth| auth.clock_skew)
            .unwrap_or_default(),
        rate_limits: config.clients.rate_limits()?,
        concurrent_devices: config.clients.concurrent_devices.into(),
    })
}
