//! `carillon-bench`, also `carillon bench`: measures a cluster through its client protocol.
//!
//! The load generator shares the machine with the cluster, so it uses few resources: one thread,
//! one task per stream, and plain HTTP/2 or WebSocket frames. Latency counts from the scheduled time of
//! a send, even if the generator sends it later.

mod arguments;
mod backup;
mod cold_tier;
mod crowd;
mod devices;
mod failover;
mod group;
mod history;
mod hot;
mod load;
mod merge;
mod moves;
mod nodes;
mod open;
mod plot;
mod population;
mod reactions;
mod reconnect;
mod report;
mod rolling_restart;
mod split;
mod standard;
mod steady;
mod store;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use carillon_cli::arguments::{Arguments, Cluster, Output};
use carillon_cli::commands::live_bench::{self, LiveBenchArguments};
use carillon_cli::{failure, program};
use clap::{Args, Parser as _, Subcommand};
use serde::Serialize;

use arguments::LoadArguments;
use devices::{DevicesArguments, LoadReport};
use nodes::NodeProcess;
use report::StandardReport;
use standard::StandardArguments;

fn main() -> ExitCode {
    let arguments = Arguments::<Command>::parse();
    program::run(arguments.output, async move {
        let Command::Bench(bench) = arguments.command;
        if let Some(BenchCommand::Live(live)) = &bench.command {
            if bench.out.is_some() || !bench.pids.is_empty() {
                let what = "this benchmark writes no files, and observes no processes";
                return Err(failure::advised(
                    what,
                    "omit --out and --pids; use --output json",
                ));
            }
            return live_bench::run(live, &arguments.cluster, arguments.output).await;
        }

        let is_default = bench.command.is_none() && bench.standard.is_none();
        let is_crowd = matches!(bench.command, Some(BenchCommand::Crowd(_)));
        if arguments.cluster.is_secured() && !is_default && !is_crowd {
            return Err(failure::advised(
                "this benchmark needs a cluster in development mode",
                "measure any other cluster with: carillon bench live",
            ));
        }

        let is_worker =
            matches!(&bench.command, Some(BenchCommand::Crowd(crowd)) if crowd.worker.is_some());
        if bench.devices.nats.is_empty() && !is_worker {
            live_bench::warn_if_unoptimized(&arguments.cluster).await?;
        }
        run(*bench, &arguments.cluster, arguments.output).await
    })
}

/// The command line when the program is called as `carillon`.
#[derive(Debug, Subcommand)]
enum Command {
    /// Benchmark a cluster
    Bench(Box<BenchArguments>),
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
struct BenchArguments {
    #[command(flatten)]
    load: LoadArguments,
    #[command(flatten)]
    devices: DevicesArguments,
    #[command(flatten)]
    standard: Option<StandardArguments>,
    #[command(subcommand)]
    command: Option<BenchCommand>,
    /// Process IDs of the servers, in the order of the endpoints
    ///
    /// By default the nodes that listen at the endpoints on this machine. Nodes without an endpoint
    /// may follow.
    #[arg(long, value_name = "PID", value_delimiter = ',', global = true)]
    pids: Vec<u32>,
    /// Directory for the result files
    #[arg(long, value_name = "DIR", global = true)]
    out: Option<PathBuf>,
}

/// The benchmarks besides the load of devices and the standard workload.
#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Measure a cluster in use, with a bounded load
    ///
    /// It needs an API key in --token-file, unless the cluster is in development mode.
    Live(LiveBenchArguments),
    /// Hold a crowd of devices, and report each second
    ///
    /// The devices watch presence, send a little, and reconnect like the SDKs. Stop or restart
    /// nodes meanwhile. With `--output json`, each second is one line.
    Crowd(crowd::CrowdArguments),
    /// Measure message storage for users who are offline
    Store(store::StoreArguments),
    /// Measure reading the newest page of a conversation
    History(history::HistoryArguments),
    /// Measure opening a conversation with many reactions
    Open(open::OpenArguments),
    /// Measure reactions in groups of several sizes
    Reactions(reactions::ReactionsArguments),
    /// Measure the conversation list and syncing after an absence
    Reconnect(reconnect::ReconnectArguments),
    /// Measure the recovery after a node failure
    Failover(failover::FailoverArguments),
    /// Measure a rolling restart under client load
    RollingRestart(rolling_restart::RollingRestartArguments),
    /// Measure shard merges under client load
    Merge(merge::MergeArguments),
    /// Measure replica moves under client load
    Moves(moves::MovesArguments),
    /// Measure backups under client load
    Backup(backup::BackupArguments),
    /// Measure search and reads of old messages
    ColdTier(cold_tier::ColdTierArguments),
    /// Measure shard splits under client load
    Split(split::SplitArguments),
}

/// The endpoints that receive the load, and the node processes that can be observed.
struct Targets {
    endpoints: Vec<String>,
    nodes: Vec<NodeProcess>,
}

/// Runs a benchmark in its own thread, with a single-threaded runtime.
async fn run(
    arguments: BenchArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let nodes = if arguments.pids.is_empty() {
        nodes::find(&cluster.endpoints)
    } else {
        let pairs = cluster.endpoints.iter().zip(&arguments.pids);
        pairs
            .map(|(endpoint, pid)| NodeProcess {
                endpoint: endpoint.clone(),
                pid: *pid,
            })
            .collect()
    };
    let targets = Targets {
        endpoints: cluster.endpoints.clone(),
        nodes,
    };

    let cluster = cluster.clone();
    let bench = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("cannot start the benchmark's runtime")?;
        runtime.block_on(measure(arguments, &cluster, &targets, output))
    };
    tokio::task::spawn_blocking(bench)
        .await
        .context("the benchmark stopped")?
}

#[expect(clippy::too_many_lines, reason = "one row for each subcommand")]
async fn measure(
    arguments: BenchArguments,
    cluster: &Cluster,
    targets: &Targets,
    output: Output,
) -> anyhow::Result<ExitCode> {
    // A wrong directory must not fail only after a long measurement.
    if let Some(dir) = &arguments.out {
        std::fs::create_dir_all(dir)
            .with_context(|| format!("cannot create the directory {}", dir.display()))?;
    }
    let sink = Sink {
        dir: arguments.out.as_deref(),
        output,
    };

    match &arguments.command {
        None => {
            let load = &arguments.load;
            if let Some(standard) = &arguments.standard {
                let report = standard::run(load, standard, targets).await?;
                sink.put("bench", &report, StandardReport::show)?;
                if let Some(dir) = sink.dir {
                    plot::draw(&report, &dir.join("bench.svg"))?;
                    write_json(&LoadReport::from(&report), dir, "load.json")?;
                }
            } else {
                let report =
                    devices::run(load, &arguments.devices, cluster, &arguments.pids).await?;
                sink.put("load", &report, LoadReport::show)?;
            }
        }
        Some(BenchCommand::Live(_)) => unreachable!("main runs it"),
        Some(BenchCommand::Crowd(arguments)) => {
            if let Some(index) = arguments.worker {
                crowd::work(arguments, cluster, index).await?;
            } else {
                let seconds = crowd::run(arguments, cluster, output).await?;
                if let Some(dir) = sink.dir {
                    write_json(&seconds, dir, "crowd.json")?;
                }
            }
        }
        Some(BenchCommand::Store(arguments)) => {
            let report = store::run(arguments, targets).await?;
            sink.put("store", &report, store::StoreReport::show)?;
        }
        Some(BenchCommand::History(arguments)) => {
            let report = history::run(arguments, targets).await?;
            sink.put("history", &report, history::HistoryReport::show)?;
        }
        Some(BenchCommand::Open(arguments)) => {
            let report = open::run(arguments, targets).await?;
            sink.put("open", &report, open::OpenReport::show)?;
        }
        Some(BenchCommand::Reactions(arguments)) => {
            let report = reactions::run(arguments, targets).await?;
            sink.put("reactions", &report, reactions::ReactionsReport::show)?;
        }
        Some(BenchCommand::Reconnect(arguments)) => {
            let report = reconnect::run(arguments, targets).await?;
            sink.put("reconnect", &report, reconnect::ReconnectReport::show)?;
        }
        Some(BenchCommand::Failover(arguments)) => {
            let report = failover::run(arguments, targets).await?;
            sink.put(report.name(), &report, failover::FailoverReport::show)?;
        }
        Some(BenchCommand::RollingRestart(arguments)) => {
            let report = rolling_restart::run(arguments, targets).await?;
            sink.put(
                "rolling-restart",
                &report,
                rolling_restart::RollingRestartReport::show,
            )?;
        }
        Some(BenchCommand::Merge(arguments)) => {
            let report = merge::run(arguments, targets).await?;
            sink.put("merge", &report, merge::MergeReport::show)?;
        }
        Some(BenchCommand::Moves(arguments)) => {
            let report = moves::run(arguments, targets).await?;
            sink.put("moves", &report, moves::MovesReport::show)?;
        }
        Some(BenchCommand::Backup(arguments)) => {
            let report = backup::run(arguments, targets).await?;
            sink.put("backup", &report, backup::BackupReport::show)?;
        }
        Some(BenchCommand::ColdTier(arguments)) => {
            let report = cold_tier::run(arguments, targets).await?;
            sink.put("cold-tier", &report, cold_tier::ColdTierReport::show)?;
        }
        Some(BenchCommand::Split(arguments)) => {
            let report = split::run(arguments, targets).await?;
            sink.put("split", &report, split::SplitReport::show)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The destination of results.
struct Sink<'a> {
    dir: Option<&'a Path>,
    output: Output,
}

impl Sink<'_> {
    /// Shows a result, and writes it to the output directory if there is one.
    fn put<R: Serialize>(
        &self,
        name: &str,
        report: &R,
        show: impl Fn(&R) -> io::Result<()>,
    ) -> anyhow::Result<()> {
        if let Some(dir) = self.dir {
            write_json(report, dir, &format!("{name}.json"))?;
        }
        match self.output {
            Output::Table => show(report)?,
            Output::Json => carillon_cli::output::json(&serde_json::to_value(report)?)?,
        }
        Ok(())
    }
}

fn write_json(report: &impl Serialize, dir: &Path, name: &str) -> anyhow::Result<()> {
    let path = dir.join(name);
    let write = || {
        let text = serde_json::to_string_pretty(report)?;
        std::fs::write(&path, text + "\n")
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// Reports progress on stderr, because stdout is only for results.
fn say(what: &str) {
    // An error of the progress output must not stop the benchmark.
    let _ = writeln!(std::io::stderr(), "bench: {what}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use carillon_cli::arguments::faulty_help;
    use clap::CommandFactory as _;

    #[test]
    fn cli_definition_is_valid() {
        let command = Arguments::<Command>::command();
        assert_eq!(faulty_help(&command), Vec::<String>::new());
        command.debug_assert();
    }

    #[test]
    fn options_select_the_workload() {
        let is_standard = |line: &str| {
            let parsed = Arguments::<Command>::try_parse_from(line.split(' ')).ok()?;
            let Command::Bench(bench) = parsed.command;
            Some(bench.standard.is_some())
        };
        assert_eq!(is_standard("carillon bench --rate 0,5"), Some(false));
        assert_eq!(is_standard("carillon bench --transport grpc"), Some(false));
        assert_eq!(is_standard("carillon bench --standard"), Some(true));
        assert_eq!(is_standard("carillon bench --room --users 9"), Some(true));
        assert_eq!(is_standard("carillon bench --room --transport grpc"), None);
    }
}
