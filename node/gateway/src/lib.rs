//! The client side of a node: `carillon.v1.Chat` for clients and `carillon.v1.Backend` for the
//! application backend.
//!
//! A `Connect` stream has one task that reads frames and one response body that sends the queued
//! frames. Sends go to the router with the session as their sink. Pushed entries are encoded
//! directly into the session's queue. All other calls are unary.
//!
//! Code map, from the top down. A module uses only those below it.
//! - [`web`]: the port for browsers.
//! - [`service`]: the dispatcher of all calls. It passes `Connect` to [`connect`], which reads a
//!   stream's frames, other calls of `Chat` to [`unary`], and those of the application backend to
//!   [`backend`].
//! - [`idempotency`]: makes a change take effect once although its client repeats it.
//! - [`intake`]: checks and reviews content before it becomes a command.
//! - [`read_marks`]: stores read positions and receipts, for the call and the frame.
//! - [`live`]: passes what happens in the cluster to the streams.
//! - [`accounts`]: profiles, and whether an account is banned or deleted.
//! - [`redirects`]: sends streams to other nodes for balance, proximity or a canary.
//! - [`tenants`]: keeps each call and frame within the tenant of its user.
//! - [`session`]: the state and the wire format of a stream, and the table of all streams.
//! - [`shards`]: sends commands and queries.
//! - [`admission`]: the guard in front of all services, and the limits of each caller.
//! - [`audit`]: the audit log. [`rejections`]: the entries for `ListRecentErrors`.
//! - [`features`]: what this cluster announces to clients. [`history`]: tells them that history was
//!   rewound. [`metrics`].
//!
//! Helpers: `name_index` searches the names of users and groups, and `error_advice` rewords the
//! errors of posts and threads. `direct_alias` expands conversation ids of the form `@bob`.
//! [`fuzzing`] exposes private parsers to the fuzz targets.
//!
//! The admin API and the node use this crate. Shards do not,
//! and it does not use them: it reaches them through the router, and they reach the streams through
//! the trait [`Sessions`].
//!
//! Terms: an *inbox* is a user's numbered list of everything new. A *sink* gets a shard's reply to
//! a command. A *standby* is a read-only cluster that replays another one, and a *demoted* cluster
//! has stopped its writes so that a standby can take over. The *history generation* is a text that
//! changes whenever data is rewound, as by a restore.
//!
//! Owner of the state: each folder has a struct that owns its state. [`Gateway`] creates these
//! structs, and gives unary calls access to them.

mod accounts;
mod admission;
mod audit;
mod backend;
mod connect;
mod direct_alias;
mod error_advice;
mod features;
pub mod fuzzing;
mod history;
mod idempotency;
mod intake;
mod live;
mod metrics;
mod name_index;
mod read_marks;
mod redirects;
mod rejections;
mod service;
mod session;
mod shards;
mod tenants;
mod unary;
pub mod web;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_config::AuditConfig;
use carillon_control::streams::Scheduler;
use carillon_core::command::RoutedCommand;
use carillon_core::{NodeId, ShardId, UserId};
use carillon_media::{Files, Media};
use carillon_ports::overload::OverloadMonitor;
use carillon_ports::security::Security;
use carillon_proto::methods::Method;
use carillon_push::Providers;
use carillon_routing::calls::PeerCalls;
use carillon_routing::cluster::Cluster;
use carillon_routing::query::TypedQuery;
use carillon_routing::router::Router;
use carillon_routing::sessions::Sessions;
use carillon_search::Attributes;
use carillon_telemetry::trace::Tracer;
use carillon_webhooks::client::WebhookClient;
use carillon_webhooks::review::Review;
use carillon_webhooks::transient::TransientEvents;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

pub use crate::accounts::{ACCOUNT_CACHE_TTL, Accounts};
use crate::admission::limits::Limits;
pub use crate::admission::{Admission, guard, limits};
pub use crate::audit::Audit;
use crate::connect::Streams;
use crate::connect::cursors::Cursors;
use crate::connect::start_queue::StartQueue;
pub use crate::features::{Features, version};
pub use crate::intake::Intake;
use crate::intake::filter_reports::FilterReports;
use crate::intake::filters::Filters;
use crate::live::{Live, LiveOptions};
pub use crate::metrics::GatewayMetrics;
use crate::read_marks::ReadMarks;
use crate::redirects::Redirects;
pub use crate::service::{AdminApi, AuthenticatedService, Dispatcher};
pub use crate::session::SessionTable;
use crate::shards::Shards;

/// Maximum number of `TestPushTargets` calls that run on a node. No other limit covers their requests
/// to the providers.
const PUSH_TESTS_CONCURRENT_MAX: usize = 16;
/// Maximum number of `TestWebhook` and `RetryDeadLetters` calls that run on a node.
const WEBHOOK_CALLS_CONCURRENT_MAX: usize = 16;

/// The parts of a [`Gateway`].
pub struct GatewayOptions {
    /// This node, to which leaders send pushes.
    pub node_id: NodeId,
    /// Limits of client requests.
    pub limits: Limits,
    /// The settings of the audit log.
    pub audit: AuditConfig,
    /// The configured features.
    pub features: Features,
    /// The attributes of messages that the configuration declares.
    pub attributes: Attributes,
    /// Sends commands and queries to the shards.
    pub router: Arc<Router>,
    /// The cluster as this node knows it.
    pub cluster: Arc<Cluster>,
    /// Clients for calls to other nodes.
    pub calls: Arc<PeerCalls>,
    /// The gateway's metrics.
    pub metrics: Arc<GatewayMetrics>,
    /// Decides which requests are shed during overload.
    pub overload: Arc<OverloadMonitor>,
    /// Authenticates and authorizes callers.
    pub security: Arc<Security>,
    /// Records message traces, if tracing is on.
    pub tracer: Option<Arc<Tracer>>,
    /// The review webhook, if one is configured.
    pub review: Option<Review>,
    /// Sends read and presence events to the application backend, if webhooks are configured.
    pub transient_events: Option<TransientEvents>,
    /// The client that posts all events, if webhooks are configured.
    pub webhook: Option<Arc<WebhookClient>>,
    /// The files that messages name, if `[media]` is configured.
    pub media: Option<Arc<Media>>,
    /// The records of these files.
    pub files: Arc<Files>,
    /// The providers of notifications, if `[push]` is configured.
    pub providers: Option<Arc<Providers>>,
    /// Decides which streams go to other nodes.
    pub scheduler: Scheduler,
}

/// The client side of a node: the services that applications and their backend call.
pub struct Gateway {
    limits: Arc<Limits>,
    features: Features,
    router: Arc<Router>,
    shards: Shards,
    cluster: Arc<Cluster>,
    metrics: Arc<GatewayMetrics>,
    overload: Arc<OverloadMonitor>,
    tracer: Option<Arc<Tracer>>,
    transient_events: Option<Arc<TransientEvents>>,
    admission: Arc<Admission>,
    intake: Arc<Intake>,
    sessions: Arc<SessionTable>,
    live: Arc<Live>,
    accounts: Arc<Accounts>,
    read_marks: Arc<ReadMarks>,
    streams: Arc<Streams>,
    providers: Option<Arc<Providers>>,
    /// Each running `TestPushTargets` has a permit.
    push_tests: Semaphore,
    webhook: Option<Arc<WebhookClient>>,
    /// Each running `TestWebhook` and `RetryDeadLetters` has a permit.
    webhook_calls: Semaphore,
    /// See [`Gateway::set_awaits_role`].
    awaits_role: AtomicBool,
}

// SAFETY: the macro below compiles only if each field is `Send` and `Sync`.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Send for Gateway {}
// SAFETY: as above.
#[expect(unsafe_code, reason = "the compiler's own proof is slow")]
unsafe impl Sync for Gateway {}

carillon_process::assert_shareable_fields! {
    Gateway {
        limits,
        features,
        router,
        shards,
        cluster,
        metrics,
        overload,
        tracer,
        transient_events,
        admission,
        intake,
        sessions,
        live,
        accounts,
        read_marks,
        streams,
        providers,
        push_tests,
        webhook,
        webhook_calls,
        awaits_role,
    }
}

/// Creates the parts that streams and unary calls share. Each part needs only earlier ones.
/// `Streams` holds them all, and [`Gateway::new`] takes its handles from there.
fn create_shared_parts(options: GatewayOptions) -> Streams {
    let (node, cluster, metrics) = (options.node_id, options.cluster, options.metrics);
    let (router, tracer, limits) = (options.router, options.tracer, Arc::new(options.limits));
    let shards = Shards { router };

    // The way in: callers, and what they send.
    let audit = Audit::new(
        options.audit,
        limits.op_timeout,
        shards.router.clone(),
        cluster.clone(),
        metrics.clone(),
    );
    let call_log = admission::call_log::CallLog::new(node, tracer.clone());
    let admission = Admission::new(limits.clone(), options.security, audit, call_log);
    let admission = Arc::new(admission);
    let accounts = Accounts::new(
        node,
        limits.clone(),
        cluster.clone(),
        options.calls,
        shards.clone(),
    );
    let accounts = Arc::new(accounts);
    let intake = Arc::new(Intake {
        admission: admission.clone(),
        tenants: accounts.tenants.clone(),
        shards: shards.clone(),
        filters: Filters::new(cluster.clone(), shards.clone()),
        reports: FilterReports::new(accounts.cache.active_users.clone(), metrics.clone()),
        webhook: options.review,
        media: options.media,
        files: options.files,
        has_search: options.features.is_configured("search"),
        attributes: options.attributes,
    });

    // The way out: streams, and what is pushed to them.
    let sessions = SessionTable::new(node, limits.clone(), metrics.clone(), tracer.clone());
    let sessions = Arc::new(sessions);
    let redirects = Arc::new(Redirects::new(
        options.scheduler,
        cluster.clone(),
        sessions.clone(),
        metrics.clone(),
    ));
    let live = Arc::new(Live::new(LiveOptions {
        redirects: redirects.clone(),
        cluster: cluster.clone(),
        shards: shards.clone(),
        limits: limits.clone(),
        accounts: accounts.cache.clone(),
        metrics: metrics.clone(),
        tracer,
        overload: options.overload.clone(),
    }));
    let transient_events = options.transient_events.map(Arc::new);
    let read_marks = Arc::new(ReadMarks {
        cluster: cluster.clone(),
        shards: shards.clone(),
        live: live.clone(),
        transient_events: transient_events.clone(),
    });

    Streams {
        node,
        limits,
        features: options.features,
        cluster,
        shards,
        start_queue: StartQueue::new(options.overload, metrics.clone()),
        metrics,
        transient_events,
        admission,
        intake,
        sessions,
        live,
        accounts,
        cursors: Cursors::default(),
        read_marks,
        redirects,
        cut_off: watch::Sender::default(),
    }
}

impl Gateway {
    /// Creates a gateway without streams.
    pub fn new(options: GatewayOptions) -> Arc<Self> {
        let (overload, tracer) = (options.overload.clone(), options.tracer.clone());
        let (providers, webhook) = (options.providers.clone(), options.webhook.clone());
        let streams = Arc::new(create_shared_parts(options));

        Arc::new(Self {
            limits: streams.limits.clone(),
            features: streams.features.clone(),
            router: streams.shards.router.clone(),
            shards: streams.shards.clone(),
            cluster: streams.cluster.clone(),
            metrics: streams.metrics.clone(),
            overload,
            tracer,
            transient_events: streams.transient_events.clone(),
            admission: streams.admission.clone(),
            intake: streams.intake.clone(),
            sessions: streams.sessions.clone(),
            live: streams.live.clone(),
            accounts: streams.accounts.clone(),
            read_marks: streams.read_marks.clone(),
            streams,
            providers,
            push_tests: Semaphore::new(PUSH_TESTS_CONCURRENT_MAX),
            webhook,
            webhook_calls: Semaphore::new(WEBHOOK_CALLS_CONCURRENT_MAX),
            awaits_role: AtomicBool::new(false),
        })
    }

    /// Rejects the calls that this cluster cannot answer while it is a standby, demoted, or being
    /// restored. `method` is `None` for an unknown call, which counts as a write.
    fn check_standby(&self, method: Option<&Method>, is_user: bool) -> Result<(), Failure> {
        let meta = self.cluster.meta();

        // The ledger lists the erasures and bans since the backup. Until they are applied again,
        // even a read could return erased data.
        if meta.awaits_ledger() {
            let message = "the restored cluster still applies later erasures and bans; try again";
            return Err(Failure::new(Reason::NoLeader, message));
        }
        // A standby has replaced this cluster, so users must go there. Backends still read, to
        // export the changes that a failover has lost.
        if is_user && meta.replaced_by().is_some() {
            return Err(Failure::replaced());
        }
        let is_read = method.is_some_and(Method::works_on_standby);
        if meta.is_read_only() && !is_read {
            return Err(Failure::standby());
        }
        // This node does not know yet whether a standby has taken over. An admitted call would wait
        // for its shard, and could run there before a demotion, or before the erasures and bans
        // after a restore. Only a backend's read passes, and only if this node has the cluster's
        // state, which the checks above need.
        if (is_user || !is_read || !meta.exists()) && self.awaits_role.load(Ordering::Acquire) {
            let message =
                "this node has not confirmed yet that its cluster is the primary; try again";
            return Err(Failure::new(Reason::NoLeader, message));
        }

        // A standby that has not replayed anything yet has no consistent state to read.
        match &meta.standby {
            Some(standby) if standby.replayed_through.is_none() => Err(Failure::standby_behind()),
            _ => Ok(()),
        }
    }

    /// The providers of notifications, for calls that need them.
    fn providers(&self) -> Result<&Arc<Providers>, Failure> {
        self.providers.as_ref().ok_or_else(|| {
            let message = "the cluster sends no notifications; add [push] to its configuration";
            Failure::new(Reason::PushNotConfigured, message)
        })
    }

    /// The names of the features that clients can use now.
    fn features(&self) -> Vec<String> {
        self.features.names(self.cluster.meta().cluster_version)
    }

    /// The gateway's metrics.
    pub fn metrics(&self) -> &GatewayMetrics {
        &self.metrics
    }

    /// The overload monitor.
    pub fn overload(&self) -> &Arc<OverloadMonitor> {
        &self.overload
    }

    /// The limits of callers, for the [`guard`] of a port.
    pub fn admission(&self) -> Arc<Admission> {
        self.admission.clone()
    }

    /// The audit log.
    pub fn audit(&self) -> &Arc<Audit> {
        &self.admission.audit
    }

    /// What happens to messages and why, while the review webhook does not work.
    pub fn review_outage(&self) -> Option<String> {
        self.intake.review_outage()
    }

    /// The address of the webhook and the cause, while it accepts no events from this node.
    pub fn webhook_outage(&self) -> Option<String> {
        self.webhook.as_ref()?.outage()
    }

    /// The records of uploaded files.
    pub fn files(&self) -> &Files {
        &self.intake.files
    }

    /// Whether load balancers should send clients to this node, if it is ready: it is not drained, and
    /// its cluster is the primary.
    pub fn accepts_clients(&self) -> bool {
        !self.sessions.is_draining() && !self.cluster.meta().is_read_only()
    }

    /// Sets whether this node has yet to learn if a standby has taken over. Meanwhile it rejects writes,
    /// and all calls of users.
    pub fn set_awaits_role(&self, awaits: bool) {
        self.awaits_role.store(awaits, Ordering::Release);
    }

    /// Sets the shards that this node cannot reach, while other nodes may. It ends the streams of their
    /// users, and rejects new ones.
    pub fn set_cut_off(&self, shards: BTreeSet<ShardId>) {
        let cut_off = &self.streams.cut_off;

        // This stores the set, and wakes the watchers only if it differs from the old one.
        cut_off.send_if_modified(|known| std::mem::replace(known, shards) != *known);
    }

    /// The sessions of this node.
    pub fn sessions(&self) -> &SessionTable {
        &self.sessions
    }

    /// The receiver of what shards and other nodes push to this node.
    pub fn live(&self) -> Arc<dyn Sessions> {
        self.live.clone()
    }

    /// The accounts of users.
    pub fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    /// Checks that a user id has a tenant, if the cluster has tenants, and is no pattern such as `acme.*`.
    pub fn check_tenant_of(&self, user: &UserId) -> Result<(), Failure> {
        tenants::tenant_of(self.limits.tenancy, user.as_str()).map(drop)
    }

    /// The history generation of the cluster; empty while this node knows no cluster.
    pub fn history_generation(&self) -> String {
        self.cluster.meta().history_generation()
    }

    /// Wakes streams to send pushed messages, stores their cursors, and ends them when the history
    /// generation changes, the cluster is demoted or the node is cut off, until the node stops. Also
    /// follows the filters and the tenants, and creates the reports of filters.
    pub async fn run(self: Arc<Self>) {
        let rounds = self.live.push_rounds.clone().run();
        let positions = self.live.subscriptions.learn_positions();
        let demotions = self.streams.disconnect_on_demotion();
        // The pairs mean nothing: `join5` takes only five futures.
        futures_util::future::join5(
            futures_util::future::join(rounds, self.accounts.tenants.run()),
            self.streams.disconnect_on_history_change(),
            futures_util::future::join(demotions, self.streams.disconnect_cut_off()),
            futures_util::future::join(self.streams.store_cursors(), positions),
            futures_util::future::join(self.intake.filters.run(), self.intake.create_reports()),
        )
        .await;
    }

    /// Lets waiting streams start, until the node stops.
    pub async fn start_streams(self: Arc<Self>) {
        self.streams.start_queue.run().await;
    }

    /// Sends the changes of presence to the streams that watch it, until the node stops.
    pub async fn report_presence(self: Arc<Self>) {
        self.live.report_presence().await;
    }

    /// Reports this node's streams to the others and redirects them, until the node stops.
    pub async fn redirect_streams(self: Arc<Self>, ready: watch::Receiver<bool>) {
        let Streams {
            redirects,
            start_queue,
            ..
        } = &*self.streams;
        redirects
            .run(&ready, &self.overload, || start_queue.has_crowd())
            .await;
    }

    /// Moves the clients of a drained or stopping node to other nodes, over at least `spread`.
    /// Returns when all have been asked to go. Cancel-safe.
    pub async fn move_clients(&self, spread: Duration) {
        self.streams.move_clients(spread).await;
    }

    /// Closes streams whose credentials have become invalid, until the node stops.
    pub async fn disconnect_revoked(self: Arc<Self>) {
        self.streams.disconnect_revoked().await;
    }

    /// Executes a command. A rejection becomes an error.
    pub async fn execute<C: RoutedCommand>(
        &self,
        command: &C,
        deadline: Instant,
    ) -> Result<C::Reply, Failure> {
        self.shards.execute(command, deadline).await
    }

    /// Queries a shard. A rejection becomes an error.
    pub fn query<Q: TypedQuery>(
        &self,
        query: Q,
        deadline: Instant,
    ) -> impl Future<Output = Result<Q::Answer, Failure>> {
        self.shards.query(query, deadline)
    }
}
