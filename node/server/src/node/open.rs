//! Builds the components of a [`Node`] from its configuration and its data on disk.
//!
//! Each step uses the results of earlier ones: telemetry, then routing, then the gateway, then the
//! workers, and last the services that all replicas share. No replica runs yet when `Node::open` returns.
//!
//! This file only connects the components. The *gateway* serves clients, and the *router* sends
//! their operations to the leaders of shards. `Base`, `ClientSide` and `Workers` hold the results
//! of the steps. A feature whose section is missing in the configuration is `None`.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use anyhow::Context as _;
use carillon_backup::Archive;
use carillon_clock as clock;
use carillon_cold::ColdTier;
use carillon_config::Config;
use carillon_config::reserve::Reserve;
use carillon_control::map::RecordRewind;
use carillon_control::placement::Zone;
use carillon_control::streams::{NodeReport, Scheduler};
use carillon_core::records::ConversationKind;
use carillon_gateway::limits::Limits;
use carillon_gateway::{Features, Gateway, GatewayMetrics, GatewayOptions};
use carillon_media::{Files, Media};
use carillon_metrics::Registry;
use carillon_ports::overload::OverloadMonitor;
use carillon_ports::security::Security;
use carillon_process::disk::DiskMonitor;
use carillon_push::Providers;
use carillon_push::worker::{NotificationContext, NotificationMetrics, Notifications};
use carillon_raft::{LINK_BUFFER_BYTES_DEFAULT, Links};
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::first_message::FirstMessageRules;
use carillon_routing::identity::Identity;
use carillon_routing::router::Router;
use carillon_search::{Search, declared_attributes};
use carillon_shard::Services;
use carillon_shard::conversation_list_cache::ConversationListCache;
use carillon_shard::fanout::Fanout;
use carillon_shard::flush::Flusher;
use carillon_shard::outcomes::Outcomes;
use carillon_shard::proposal_batcher::ProposalBatcher;
use carillon_shard::replicas::Replicas;
use carillon_shard::snapshot::prepare_directory;
use carillon_shard::timers::Timers;
use carillon_store::Store;
use carillon_telemetry::metrics::{ConnectionMetrics, NodeMetrics, ScrubMetrics, registry};
use carillon_telemetry::trace::Tracer;
use carillon_webhooks::client::WebhookClient;
use carillon_webhooks::review::Review;
use carillon_webhooks::transient::TransientEvents;
use carillon_webhooks::worker::{WebhookMetrics, Webhooks};
use carillon_worker::Passes;
use carillon_worker::ShardObserver;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::node::data::NodeData;
use crate::node::history::History;
use crate::node::passes::PassMetrics;
use crate::node::problems::ProblemState;
use crate::node::token_keys::KeyFetchers;
use crate::node::{Node, last_backup, rewind, serve, skips};

impl Node {
    /// Builds all components of the node.
    pub(super) fn open(
        config: Config,
        data: NodeData,
        security: Arc<Security>,
    ) -> anyhow::Result<Arc<Self>> {
        let NodeData {
            store,
            log,
            identity,
            watermarks,
            local,
        } = data;
        // What must survive a restart: a pending recovery with possible data loss, the last backup,
        // and the log entries that an operator has chosen to skip.
        let rewind = watch::Sender::new(rewind::read(&store)?);
        let last_backup = Mutex::new(last_backup::read(&store)?);
        let skipped = watch::Sender::new(skips::read(&store)?);
        let snapshots = prepare_directory(&config.data_dir).context("snapshots directory")?;
        let disk_monitor = open_disk_monitor(&config)?;

        let mut metrics = registry();
        // The clock is global, so it starts before the components that read the time.
        clock::start(config.node(), &config.clock, &mut metrics);
        let telemetry = Telemetry::start(&config, &store, &mut metrics)?;
        let client_connections = serve::client_connections(&config, &security);
        let key_fetchers = KeyFetchers::open(&security, &config.data_dir, &mut metrics)?;

        let base = Base::new(&config, security, identity, telemetry);
        let clients = base.open_client_side(&rewind, &mut metrics)?;
        let workers = base.open_workers(&store, &clients, &mut metrics)?;
        let services = base.replica_services(&clients, &workers, disk_monitor.clone())?;
        let pass_bytes_per_s = base.config.store.scrub_bytes_per_s.get();
        let passes = Passes::new(services.cluster.watch_meta(), pass_bytes_per_s);

        Ok(Arc::new(Self {
            flusher: Flusher::new(store.clone()),
            security: base.security,
            key_fetchers,
            store,
            log,
            services,
            gateway: clients.gateway,
            webhooks: workers.webhooks,
            providers: clients.providers,
            notifications: workers.notifications,
            disk_monitor,
            media: clients.media,
            archive: workers.archive,
            calls: base.calls,
            identity: base.identity,
            watermarks,
            local,
            links: Links::new(LINK_BUFFER_BYTES_DEFAULT),
            snapshots,
            snapshot_sends: Arc::default(),
            client_connections,
            connection_metrics: base.telemetry.connection_metrics,
            scrub_metrics: ScrubMetrics::register(&mut metrics),
            passes,
            pass_metrics: PassMetrics::register(&mut metrics),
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
}

/// The tracer, and the metrics that exist before the components that count in them.
struct Telemetry {
    node_metrics: Arc<NodeMetrics>,
    connection_metrics: ConnectionMetrics,
    gateway_metrics: Arc<GatewayMetrics>,
    tracer: Option<Arc<Tracer>>,
}

impl Telemetry {
    fn start(config: &Config, store: &Store, metrics: &mut Registry) -> anyhow::Result<Self> {
        carillon_process::stderr::register(metrics);
        store.metrics().add_to(metrics);
        Ok(Self {
            node_metrics: Arc::new(NodeMetrics::register(metrics)),
            connection_metrics: ConnectionMetrics::register(metrics),
            gateway_metrics: Arc::new(GatewayMetrics::register(metrics)),
            tracer: Tracer::start(config, metrics)
                .context("configuration field tracing.otlp_endpoint")?,
        })
    }
}

/// The components from which all others are built.
struct Base<'a> {
    config: &'a Config,
    security: Arc<Security>,
    identity: Arc<Identity>,
    telemetry: Telemetry,
    cluster: Arc<Cluster>,
    replicas: Arc<Replicas>,
    calls: Arc<PeerCalls>,
    router: Arc<Router>,
}

/// The gateway, and those of its parts that other components use, too.
struct ClientSide {
    gateway: Arc<Gateway>,
    webhook_client: Option<Arc<WebhookClient>>,
    media: Option<Arc<Media>>,
    files: Arc<Files>,
    providers: Option<Arc<Providers>>,
}

/// The components that work in the background for the replicas. `None`: the feature is not configured.
struct Workers {
    cold: Option<Arc<ColdTier>>,
    search: Option<Arc<Search>>,
    archive: Arc<Archive>,
    webhooks: Option<Arc<Webhooks>>,
    notifications: Option<Arc<Notifications>>,
}

impl<'a> Base<'a> {
    /// Creates the components that find the shards and send operations to them.
    fn new(
        config: &'a Config,
        security: Arc<Security>,
        identity: Arc<Identity>,
        telemetry: Telemetry,
    ) -> Self {
        let cluster = Cluster::new(config.node());
        let replicas = Replicas::new();
        // The router reaches the replicas of this node directly, without a link.
        cluster.set_local(replicas.clone());
        let calls = Arc::new(PeerCalls::new(cluster.clone(), identity.clone()));
        let router = Router::new(cluster.clone(), config.clients.load_shedding_delay);
        Self {
            config,
            security,
            identity,
            telemetry,
            cluster,
            replicas,
            calls,
            router,
        }
    }

    /// Creates the gateway with what it calls: webhooks, the media store and the push providers.
    fn open_client_side(
        &self,
        rewind: &watch::Sender<Option<RecordRewind>>,
        metrics: &mut Registry,
    ) -> anyhow::Result<ClientSide> {
        let config = self.config;

        let hooks = config.webhooks.as_ref();
        let review =
            Review::new(hooks, metrics).context("configuration section [webhooks.review]")?;
        let webhook_client = hooks
            .map(WebhookClient::for_events)
            .transpose()
            .context("configuration section [webhooks]")?
            .map(Arc::new);
        let transient_events = TransientEvents::start(hooks.zip(webhook_client.clone()), metrics);

        let media = config.media.as_ref();
        let media = media.map(|media| Media::open(media, config.listen.http, metrics));
        let media = media.transpose().context("configuration section [media]")?;
        // A file outlives its last use by this time, so a restore from the log archive finds it.
        let archive_retention = config.log_archive.as_ref().map(|archive| archive.retention);
        let files = Files::new(
            media.clone(),
            self.router.clone(),
            self.cluster.clone(),
            rewind.subscribe(),
            archive_retention,
        );

        let push = config.push.as_ref();
        let providers = push
            .map(|push| Providers::load(push, hooks, self.security.clone()))
            .transpose()
            .context("configuration section [push]")?;

        let gateway = Gateway::new(GatewayOptions {
            node_id: config.node(),
            limits: limits(config)?,
            audit: config.audit.clone(),
            features: Features::configured(config),
            attributes: declared_attributes(config.search.as_ref()),
            router: self.router.clone(),
            cluster: self.cluster.clone(),
            calls: self.calls.clone(),
            metrics: self.telemetry.gateway_metrics.clone(),
            overload: OverloadMonitor::new(config.clients.load_shedding_delay, metrics),
            security: self.security.clone(),
            tracer: self.telemetry.tracer.clone(),
            review,
            transient_events,
            webhook: webhook_client.clone(),
            media: media.clone(),
            files: files.clone(),
            scheduler: scheduler(config),
            providers: providers.clone(),
        });
        Ok(ClientSide {
            gateway,
            webhook_client,
            media,
            files,
            providers,
        })
    }

    fn open_workers(
        &self,
        store: &Store,
        clients: &ClientSide,
        metrics: &mut Registry,
    ) -> anyhow::Result<Workers> {
        let config = self.config;
        let data_dir = &config.data_dir;

        let cold = config.cold.as_ref().map(|cold| {
            let inbox_ttl = config.clients.inbox_ttl;
            ColdTier::open(cold, data_dir, inbox_ttl, self.identity.clone(), metrics)
        });
        let cold = cold.transpose().context("configuration section [cold]")?;

        let search = config.search.as_ref().filter(|search| search.enabled);
        let search = search.map(|search| {
            let (shards, cold) = (self.replicas.clone(), cold.clone());
            Search::start(search, data_dir, store, shards, cold, metrics)
        });
        let search = search
            .transpose()
            .context("configuration section [search]")?;

        let archive = config.log_archive.as_ref();
        let archive_store = archive.map(|archive| archive.store.clone());
        let archive = Archive::new(archive_store, self.cluster.clone(), metrics);

        let webhook_metrics = WebhookMetrics::register(metrics);
        let hooks = config.webhooks.as_ref().zip(clients.webhook_client.clone());
        let webhooks = hooks.map(|(hooks, client)| {
            Webhooks::new(
                hooks,
                client,
                self.replicas.clone(),
                self.router.clone(),
                self.cluster.clone(),
                webhook_metrics,
            )
        });

        let push = config.push.as_ref().zip(clients.providers.clone());
        let notifications = push.map(|(push, providers)| {
            let context = NotificationContext {
                providers,
                replicas: self.replicas.clone(),
                router: self.router.clone(),
                cluster: self.cluster.clone(),
                calls: self.calls.clone(),
                sessions: clients.gateway.live(),
                metrics: NotificationMetrics::register(metrics),
            };
            Notifications::new(push, context)
        });

        Ok(Workers {
            cold,
            search,
            archive,
            webhooks,
            notifications,
        })
    }

    /// Creates the services that all replicas of this node share.
    fn replica_services(
        &self,
        clients: &ClientSide,
        workers: &Workers,
        disk_monitor: Arc<DiskMonitor>,
    ) -> anyhow::Result<Services> {
        let config = self.config;

        let webhooks = workers.webhooks.clone();
        // The fan-out delivers stored messages to inboxes. The worker for webhooks observes it and
        // the replicas, to learn of new events.
        let observer = webhooks.map(|worker| worker as Arc<dyn ShardObserver>);
        let fanout = Fanout::new(
            config.raft.deferral_interval,
            // For the lists of recipients. The conversation lists below get as much again.
            config.store.list_cache_bytes(),
            self.cluster.clone(),
            self.router.clone(),
            self.replicas.clone(),
            observer.clone(),
        );
        let consent = config.clients.consent_rules()?;
        let timers = Timers::new(
            self.router.clone(),
            clients.files.clone(),
            self.security.clone(),
            FirstMessageRules {
                default_can_message: consent.can_message,
                new_contacts_per_day: consent.budget_of_users(config.auth.is_some()),
                is_reserved: consent.reserves_kind(ConversationKind::Direct),
            },
            config.cluster.tenancy(),
        );

        let notifications = workers.notifications.as_ref();
        Ok(Services {
            cluster: self.cluster.clone(),
            router: self.router.clone(),
            replicas: self.replicas.clone(),
            sessions: clients.gateway.live(),
            fanout,
            batcher: ProposalBatcher::new(&config.raft),
            lists: Arc::new(ConversationListCache::new(config.store.list_cache_bytes())),
            outcomes: Outcomes::new(self.telemetry.node_metrics.clone()),
            metrics: self.telemetry.node_metrics.clone(),
            disk_monitor,
            tracer: self.telemetry.tracer.clone(),
            observer,
            push_delay_ms: notifications.map(|worker| worker.delay_ms()),
            timers,
            cold: workers.cold.clone(),
            search: workers.search.clone(),
            inbox_ttl_s: config.clients.inbox_ttl.as_secs() as u32,
            tenancy: config.cluster.tenancy(),
        })
    }
}

fn open_disk_monitor(config: &Config) -> anyhow::Result<Arc<DiskMonitor>> {
    let reserve = Reserve::new(&config.disk, &config.log, &config.store);
    let warm_dir = config.store.warm_dir.as_deref();
    DiskMonitor::new(&config.data_dir, warm_dir, reserve).context("cannot read disk usage")
}

/// Creates the scheduler that decides which streams this node redirects to others.
fn scheduler(config: &Config) -> Scheduler {
    let own = NodeReport {
        zone: Zone(config.placement.zone.clone()),
        client_address: config.advertise.public_client.clone().unwrap_or_default(),
        web_address: config.advertise.public_web.clone().unwrap_or_default(),
        ..NodeReport::default()
    };
    Scheduler::new(config.node(), own, config.clients.redirects_per_s)
}

/// Collects the limits and rules of the gateway from the configuration.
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
        tenant_budgets: carillon_core::records::TenantBudgets {
            streams_max: Some(config.clients.tenant_streams_max),
            sends_per_s: Some(config.clients.tenant_sends_per_s),
            stored_bytes_per_day: Some(config.clients.tenant_stored_bytes_per_day),
        },
        reports: config.report_rules(),
        locked_profile_fields: config.clients.locked_fields()?,
        token_clock_skew: config
            .auth
            .as_ref()
            .map(|auth| auth.clock_skew)
            .unwrap_or_default(),
        erasure_deadline: config.store.erasure_deadline,
        rate_limits: config.clients.rate_limits()?,
        concurrent_devices: config.clients.concurrent_devices.into(),
    })
}
