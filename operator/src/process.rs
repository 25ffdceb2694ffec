//! The operator's process: options, tasks and shutdown.
//!
//! The binary calls [`run`]. That starts the server for probes and metrics, the leader election,
//! and the controller. Several operators may run, but only the holder of the Lease writes.
//!
//! The code is here instead of in the binary so that it is compiled only once.

use std::net::SocketAddr;

use anyhow::Context;
use clap::{Parser, ValueEnum};
use futures_util::future::BoxFuture;
use kube::Client;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::EnvFilter;

use crate::cluster::grpc::Grpc;
use crate::controller::{Controller, Scope};
use crate::events::Events;
use crate::lease::{Election, LeaseDuration};
use crate::reconcile::Reconciler;
use crate::resolve::NodeImages;
use crate::telemetry::{self, Telemetry};

/// Kubernetes operator for Carillon clusters
#[derive(Debug, Parser)]
#[command(version)]
pub struct Options {
    /// Namespace to watch (default: all)
    #[arg(long, env = "CARILLON_OPERATOR_NAMESPACE")]
    namespace: Option<String>,
    /// Repository of the nodes' image
    ///
    /// It is used when an ImCluster names no image. The tag is the release.
    #[arg(
        long,
        env = "CARILLON_OPERATOR_IMAGE_REPOSITORY",
        value_parser = clap::builder::NonEmptyStringValueParser::new()
    )]
    image_repository: String,
    /// Digests of node images, comma-separated
    ///
    /// A cluster of such a version, and without spec.image, runs exactly this image.
    #[arg(
        long,
        env = "CARILLON_OPERATOR_IMAGE_DIGESTS",
        value_name = "VERSION=DIGEST",
        value_delimiter = ',',
        value_parser = parse_digest
    )]
    image_digests: Vec<(String, String)>,
    /// Namespace of the Lease for leader election
    #[arg(
        long,
        env = "CARILLON_OPERATOR_LEASE_NAMESPACE",
        default_value = "carillon-system"
    )]
    lease_namespace: String,
    /// Seconds until another operator replaces a failed leader
    ///
    /// From 5 to 300. The leader renews its Lease five times in this time.
    #[arg(
        long,
        env = "CARILLON_OPERATOR_LEASE_DURATION_SECONDS",
        default_value_t = 15,
        value_parser = clap::value_parser!(u16).range(5..=300)
    )]
    lease_duration_seconds: u16,
    /// Name of this operator in the Lease and in events
    ///
    /// Each operator needs a different one.
    #[arg(long, env = "CARILLON_OPERATOR_IDENTITY")]
    identity: String,
    /// Address of /metrics, /healthz and /readyz
    ///
    /// [::] also serves IPv4.
    #[arg(long, env = "CARILLON_OPERATOR_LISTEN", default_value = "[::]:8080")]
    listen: SocketAddr,
    /// DNS domain of the Kubernetes cluster
    ///
    /// For the long names in certificates. By default the domain in /etc/resolv.conf, or else
    /// cluster.local.
    #[arg(long, env = "CARILLON_OPERATOR_CLUSTER_DOMAIN")]
    cluster_domain: Option<String>,
    /// Maximum number of clusters to reconcile at once
    ///
    /// The clusters of one namespace get at most half of it. A cluster that takes longer than
    /// half a second does not count, so that it delays no other one.
    #[arg(
        long,
        env = "CARILLON_OPERATOR_MAX_CONCURRENT_RECONCILES",
        default_value_t = 8
    )]
    max_concurrent_reconciles: usize,
    /// Maximum number of clusters in maintenance at once
    ///
    /// In its maintenance window, a cluster rolls out what an upgrade of the operator has changed.
    #[arg(
        long,
        env = "CARILLON_OPERATOR_MAX_CONCURRENT_ROLLOUTS",
        default_value_t = 3
    )]
    max_concurrent_rollouts: usize,
    /// Log filter, such as info,carillon_operator=debug
    #[arg(long, env = "CARILLON_OPERATOR_LOG", default_value = "info")]
    log: String,
    /// Format of the log
    #[arg(long, env = "CARILLON_OPERATOR_LOG_FORMAT", default_value = "json")]
    log_format: LogFormat,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum LogFormat {
    Json,
    Text,
}

fn parse_digest(text: &str) -> Result<(String, String), &'static str> {
    let pair = text
        .split_once('=')
        .filter(|(_, digest)| digest.starts_with("sha256:"));
    let (version, digest) = pair.ok_or("use the form 0.3.0=sha256:HEX")?;
    Ok((version.to_owned(), digest.to_owned()))
}

/// Runs the operator until it receives SIGTERM.
/// The box keeps the code of the future in this crate, so the binary does not compile it again.
pub fn run(options: Options) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run_until_signal(options))
}

/// The kubelet gives each Pod the search domain `svc.DOMAIN`.
fn detect_cluster_domain() -> String {
    let resolver = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let search = resolver.lines().filter(|line| line.starts_with("search"));
    let mut domains = search.flat_map(str::split_whitespace);
    let domain = domains.find_map(|domain| domain.strip_prefix("svc."));
    domain
        .unwrap_or("cluster.local")
        .trim_end_matches('.')
        .to_owned()
}

async fn run_until_signal(options: Options) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(&options.log).context("--log is not a valid filter")?;
    let log = tracing_subscriber::fmt().with_env_filter(filter);
    match options.log_format {
        LogFormat::Json => log.json().init(),
        LogFormat::Text => log.init(),
    }

    let client = Client::try_default().await.context(
        "cannot find the Kubernetes API server: it needs a kubeconfig or a service \
                  account",
    )?;
    // Before any use, so that no oversized object of a tenant can exhaust the operator's memory.
    let client = crate::size_limits::limit(client);

    let stop = CancellationToken::new();
    let election = Election::new(
        client.clone(),
        &options.lease_namespace,
        options.identity.clone(),
        LeaseDuration {
            seconds: options.lease_duration_seconds,
        },
    );
    let leadership = election.leadership();

    let telemetry = Telemetry::new(leadership.clone());
    let listener = crate::http_server::bind(options.listen)
        .await
        .with_context(|| format!("cannot listen on {}", options.listen))?;
    let served = telemetry::router(telemetry.clone());
    let serving = tokio::spawn(crate::http_server::serve(listener, served));

    let scope = match options.namespace {
        Some(namespace) => Scope::Namespace(namespace),
        None => Scope::All,
    };
    let reconciler = Reconciler::new(
        client.clone(),
        Grpc,
        leadership,
        Events::new(client, options.identity),
        NodeImages {
            repository: options.image_repository,
            digests: options.image_digests.into_iter().collect(),
        },
        options.cluster_domain.unwrap_or_else(detect_cluster_domain),
        options.max_concurrent_rollouts,
    );
    let controller = Controller::start(
        reconciler,
        &scope,
        telemetry,
        options.max_concurrent_reconciles,
        &stop,
    );

    // The election has its own token, because it must outlive the controller.
    let release = CancellationToken::new();
    let mut electing = tokio::spawn(election.run(release.clone()));
    let mut controlling = tokio::spawn(controller.run(stop.clone()));
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        ?scope,
        "carillon-operator started"
    );

    let mut terminate = signal(SignalKind::terminate())?;
    // Cancel-safe: each future is awaited once.
    tokio::select! {
        _ = terminate.recv() => {}
        interrupted = tokio::signal::ctrl_c() => interrupted?,
        ended = serving => anyhow::bail!("the HTTP server stopped: {ended:?}"),
        // Without either task the operator does nothing, so it exits, and Kubernetes restarts it.
        ended = &mut controlling => anyhow::bail!("the controller or a watch stopped: {ended:?}"),
        ended = &mut electing => anyhow::bail!("the leader election stopped: {ended:?}"),
    }

    tracing::info!("stopping carillon-operator");
    stop.cancel();
    // The controller aborts its work before the election releases the Lease to another operator.
    controlling.await.context("the controller task panicked")?;
    release.cancel();
    electing
        .await
        .context("the leader election task panicked")?;
    Ok(())
}
