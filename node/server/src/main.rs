//! The `carillon-node` program: runs a node, and has commands for the node that runs with the same
//! configuration.
//!
//! Without a command it runs the node, or with a `--check` option only tests the configuration. The
//! commands are `init`, `probe` and `drain`. A *supervisor* is systemd, or the Kubernetes operator,
//! which also runs the checks before a rollout.

use std::backtrace::Backtrace;
use std::mem::ManuallyDrop;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use carillon_config::{Config, ConfigError, LogFormat, Logging, Mode};
use carillon_control::map::ClusterVersion;
use carillon_node::node::{DamagePolicy, ExitReason, KnownCluster, check_issuers, is_new_data_dir};
use carillon_node::probe::ProbeKind;
use carillon_node::stdout;
use carillon_process::stderr::{self, Stderr};
use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The option of jemalloc, a C string. Hundreds of threads may wait for the disk, and by default each
/// keeps about 300 KiB of freed memory. With this option it caches only objects up to 1 KiB.
#[cfg(feature = "jemalloc")]
#[expect(unsafe_code, reason = "jemalloc looks for this symbol")]
#[unsafe(export_name = "malloc_conf")]
static ALLOCATOR_OPTIONS: &u8 = &b"tcache_max:1024\0"[0];

/// Exit code after an orderly stop when an operator requested a restart: `EX_TEMPFAIL` of sysexits.
const EXIT_RESTART: u8 = 75;
/// Configuration file if `--config` is not given.
const DEFAULT_CONFIG: &str = "/etc/carillon/node.toml";
/// Maximum time for which a node waits for the content of `placement.zones_file`.
const ZONES_WAIT_MAX: Duration = Duration::from_secs(600);
const ZONES_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Run a node of a Carillon cluster
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    /// Configuration file (TOML)
    ///
    /// docs/reference/configuration.md describes it.
    #[arg(long, value_name = "FILE", global = true, default_value = DEFAULT_CONFIG)]
    config: PathBuf,
    /// Check the configuration, certificates and keys, and exit
    #[arg(long)]
    check: bool,
    /// Like --check, and try each object store
    #[arg(long)]
    check_stores: bool,
    /// Like --check, and look for the backup of [restore]
    #[arg(long)]
    check_restore: bool,
    /// Check that the backup fits on a disk of this size
    #[arg(long, value_name = "BYTES", requires = "check_restore")]
    disk_bytes: Option<u64>,
    /// Write the release and its cluster versions as JSON, and exit
    #[arg(long, value_name = "FILE")]
    write_release: Option<PathBuf>,
    /// Run in development mode: no TLS, no authentication
    ///
    /// The node accepts connections from this machine only, unless `listen.expose_dev` is set.
    #[arg(long, global = true, env = "CARILLON_DEV")]
    dev: bool,
    /// Start although the data is older than what this node has confirmed
    ///
    /// Acknowledged messages may be lost. Use it for one start, and only if the other nodes cannot
    /// rebuild the data: see "Damaged data" in docs/operate/damaged-data.md.
    #[arg(long, env = "CARILLON_ACCEPT_DATA_LOSS")]
    accept_data_loss: bool,
    /// ID of the cluster; for supervisors that remember it
    ///
    /// An empty ID says that no cluster exists yet, and replaces `init`. With another ID, a node of
    /// initial_peers with an empty data directory exits, unless a peer rebuilds it.
    #[arg(long, value_name = "ID", env = "CARILLON_EXISTING_CLUSTER")]
    existing_cluster: Option<String>,
    #[command(subcommand)]
    command: Option<Command>,
}

/// Commands for the node that runs with the same configuration.
#[derive(Debug, Subcommand)]
enum Command {
    /// Create a new cluster
    ///
    /// Run it once, for the node of initial_peers with the smallest ID, before or after its start.
    /// A node that has lost its data needs no command: its cluster rebuilds it.
    Init,
    /// Check liveness or readiness
    Probe {
        /// What to check
        kind: ProbeKind,
    },
    /// Drain this node before it stops
    Drain {
        /// Maximum time to wait
        ///
        /// Each 200 streams that leave the node add one second.
        #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = humantime_serde::re::humantime::parse_duration)]
        timeout: Duration,
    },
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Some(path) = &arguments.write_release {
        write_release(path)?;
        return Ok(ExitCode::SUCCESS);
    }

    let mode = if arguments.dev {
        Mode::Development
    } else {
        Mode::Production
    };
    // The variable of a Pod is empty until the operator knows the ID. So an empty one permits a new
    // cluster, while a missing one leaves that to `init`.
    let known = match arguments.existing_cluster.clone() {
        None => KnownCluster::Unknown,
        Some(id) if id.is_empty() => KnownCluster::New,
        Some(id) => KnownCluster::Existing(id),
    };

    if arguments.check || arguments.check_stores || arguments.check_restore {
        check(&arguments, mode, &known)?;
        return Ok(ExitCode::SUCCESS);
    }

    // The file of zones may change while the node runs, and must not make a probe fail. So commands
    // do not read it.
    let config = match arguments.command {
        Some(_) => Config::load_without_zone(&arguments.config, mode)?,
        None => load_when_zone_is_known(&arguments.config, mode)?,
    };
    match arguments.command {
        None => {
            // Both settings are global, and must be set before anything is opened.
            carillon_process::exit::set_disks(&config);
            carillon_objects::set_encryption(&config);
            let policy = if arguments.accept_data_loss {
                DamagePolicy::AcceptDataLoss
            } else {
                DamagePolicy::Rebuild
            };
            // The error is printed here, so that it follows the node's log and the report about its
            // disks.
            let code = match run(config, policy, known) {
                Ok(ExitReason::Stopped) => 0,
                Ok(ExitReason::RestartRequested) => EXIT_RESTART,
                Err(error) => {
                    carillon_process::exit::report_disks();
                    stderr::print(format!("Error: {error:?}"));
                    1
                }
            };
            carillon_process::exit::with_code(code)
        }
        Some(Command::Init) => {
            carillon_node::permissions::set_umask();
            carillon_node::node::init(&config)?;
            stdout::print(format!(
                "node {} creates the cluster as soon as all initial peers run",
                config.node_id
            ));
            Ok(ExitCode::SUCCESS)
        }
        Some(Command::Probe { kind }) => {
            stdout::print(carillon_node::probe::ask(&config, kind)?);
            Ok(ExitCode::SUCCESS)
        }
        Some(Command::Drain { timeout }) => {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build()?;
            runtime.block_on(carillon_node::drain::drain(&config, timeout))?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Tells a supervisor which clusters this program can run. Operators of other releases read the
/// file, so its keys must stay.
fn write_release(path: &Path) -> anyhow::Result<()> {
    let release = env!("CARGO_PKG_VERSION");
    let (min, max) = (ClusterVersion::MIN.0, carillon_config::newest_version().0);
    let report =
        format!(r#"{{"release":"{release}","clusterVersionMin":{min},"clusterVersionMax":{max}}}"#);
    std::fs::write(path, report).with_context(|| format!("cannot write {}", path.display()))
}

/// Runs the checks of `--check`, `--check-stores` and `--check-restore`, and prints the result.
fn check(arguments: &Arguments, mode: Mode, known: &KnownCluster) -> anyhow::Result<()> {
    let config = Config::load(&arguments.config, mode)?;
    carillon_objects::set_encryption(&config);
    let security = carillon_ports::security::Security::load(&config)?;
    let key_problems = check_issuers(&security)?;
    carillon_console::check_files(&config)?;
    // An unusable `ca_file` stops a node, so it must stop a rollout before that.
    if let Some(webhooks) = &config.webhooks {
        carillon_http::trusted_cas("webhooks", webhooks.ca_file.as_deref())?;
    }
    // `None`: without the webhooks, so this checks only the keys and the CAs of `[push]`.
    let load = |push| carillon_push::Providers::load(push, None, security.clone());
    let providers = config.push.as_ref().map(load).transpose();
    let providers = providers.context("configuration section [push]")?;

    // Some rules hold only for a new cluster. They are errors only if this node would create one.
    let condition = match config.validate_new_cluster() {
        Ok(()) => String::new(),
        Err(error) if !matches!(known, KnownCluster::Existing(_)) && is_new_data_dir(&config) => {
            return Err(error.into());
        }
        // The files may be those of a failed first start, so the output keeps the condition.
        Err(error) => format!(", but only for a cluster that exists: {error}"),
    };

    if arguments.check_stores {
        until_terminated(carillon_objects::check_stores(&config))?;
    }
    if arguments.check_restore {
        check_restore(&config, arguments.disk_bytes)?;
    }

    // Last, so that the log of a failed check has only its error.
    for problem in providers.iter().flat_map(|providers| providers.problems()) {
        stderr::print(format!(
            "warning: {problem}; notifications that need this key wait until it is usable"
        ));
    }
    for problem in key_problems.into_iter().chain(config.tenant_warnings()) {
        stderr::print(format!("warning: {problem}"));
    }
    stderr::flush();
    let path = arguments.config.display();
    stdout::print(format!("{path} is valid{condition}"));
    Ok(())
}

/// Runs work before the node's start, until SIGTERM. The first process of a container ignores
/// signals that it does not handle.
fn until_terminated<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build()?;
    let result = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            result = work => result,
            _ = terminate.recv() => anyhow::bail!("stopped by SIGTERM"),
        }
    });
    // Dropping the runtime would wait for a DNS query that hangs.
    runtime.shutdown_background();
    result
}

/// Checks that the backup of `[restore]` exists and suits this node, and prints the findings.
fn check_restore(config: &Config, disk_bytes: Option<u64>) -> anyhow::Result<()> {
    let restore = config.restore.as_ref();
    let restore = restore.context("--check-restore needs the section [restore]")?;
    let (version, tenancy) = (config.supported().max, config.cluster.tenancy());
    let checked =
        carillon_backup::check_restore(restore, version, tenancy, config.into(), disk_bytes);
    until_terminated(async {
        stderr::print(checked.await?.join("\n"));
        Ok(())
    })
}

/// Loads the configuration, and waits while its `placement.zones_file` is empty. On Kubernetes, the
/// zone is known only after the Pod has a host, so the file is filled after the start.
fn load_when_zone_is_known(path: &Path, mode: Mode) -> anyhow::Result<Config> {
    match Config::load(path, mode) {
        Err(error @ ConfigError::ZonesMissing(_)) => {
            stderr::print(format!("{error}; waiting for it"));
        }
        result => return Ok(result?),
    }
    let deadline = Instant::now() + ZONES_WAIT_MAX;
    until_terminated(async {
        loop {
            tokio::time::sleep(ZONES_POLL_INTERVAL).await;
            match Config::load(path, mode) {
                Err(ConfigError::ZonesMissing(_)) if Instant::now() < deadline => {}
                result => return Ok(result?),
            }
        }
    })
}

/// Runs the node until it receives SIGTERM or SIGINT, or must restart. Its tasks still run
/// afterwards, so the caller must end the process.
fn run(config: Config, policy: DamagePolicy, known: KnownCluster) -> anyhow::Result<ExitReason> {
    start_logging(&config.logging)?;
    carillon_node::permissions::set_umask();
    carillon_node::os_limits::raise()?;

    // A task that panics would leave the other tasks running with inconsistent state: end the
    // process.
    std::panic::set_hook(Box::new(|panic| {
        // The panic is inside `contain`, which catches it and leaves nothing half done.
        if carillon_store::is_contained() {
            // Only with RUST_BACKTRACE=1: a client may be able to repeat the panic, and a trace is slow.
            let backtrace = Backtrace::capture();
            return tracing::error!(%panic, %backtrace, "panic, which fails only its own work; please report this");
        }
        let trace = Backtrace::force_capture();
        carillon_process::exit::die(&format!("panic: {panic}\n{trace}"));
    }));
    if carillon_log::failpoint::init()? {
        tracing::warn!("failpoints are on: this node will fail on purpose");
    }

    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    // With 0, tokio uses one thread for each core.
    if config.worker_threads > 0 {
        runtime.worker_threads(config.worker_threads);
    }
    let runtime = runtime
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    // The runtime ends only with the process. Its shutdown would cancel some tasks before others,
    // and those would take that for a fatal error.
    let runtime = ManuallyDrop::new(runtime);

    tracing::info!(
        version = carillon_gateway::version(),
        node = config.node_id,
        cluster = config.cluster_name,
        clients = %config.listen.client,
        "starting carillon-node"
    );
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let stop = async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        carillon_node::node::run(config, policy, known, Box::pin(stop)).await
    })
}

fn start_logging(logging: &Logging) -> anyhow::Result<()> {
    let filter = logging
        .env_filter()
        .with_context(|| format!("configuration field logging.filter: {:?}", logging.filter))?;
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| Stderr);
    match logging.format {
        LogFormat::Text => subscriber.with_ansi(false).init(),
        LogFormat::Json => subscriber.json().init(),
    }
    Ok(())
}
