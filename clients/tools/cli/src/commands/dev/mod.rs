//! `carillon dev`: runs a cluster on this machine until the command ends.
//!
//! This command owns the node processes. They stop with it, even if it is killed. The data of the
//! cluster stays in the data directory for the next run.

mod join;
mod layout;
mod listen;
mod processes;
mod progress;
mod push;
mod readiness;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use carillon_client::{AdminClient, Client};
use carillon_proto::capacity::{DEFAULT_STREAMS_MAX, disconnect_time_max};
use clap::Args;
use serde_json::json;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::arguments::Output;
use crate::demo;
use crate::failure::advised;
use crate::output::{self, Paint};
use layout::{Layout, NodePlan};
use listen::Listen;
use processes::{ExitedNode, Processes};
use progress::Progress;

/// Maximum number of nodes, because their ports differ in one digit.
const NODES_MAX: i64 = 9;
/// Maximum number of shards. More are not useful on one machine.
const SHARDS_MAX: i64 = 1024;
/// Default number of shards for each node. The nodes share the cores of one machine.
const SHARDS_PER_NODE: u16 = 2;
/// Base of the default ports, which all commands know.
const PORT_BASE: u16 = 7400;
/// Maximum length of an aligned command in the hints. Longer commands do not widen the column.
const HINT_COLUMNS_MAX: usize = 40;
/// Time for the nodes to stop before they are killed, besides the time for their streams. Their own
/// shutdown timeout is 30 s.
const STOP_LIMIT: Duration = Duration::from_secs(40);

#[derive(Debug, Args)]
pub struct DevArguments {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=NODES_MAX))]
    nodes: u16,
    /// Data directory
    ///
    /// The default is `carillon/dev` in the user's data directory.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Delete the data of the last cluster first
    #[arg(long)]
    fresh: bool,
    /// Restore a backup from this directory
    ///
    /// The directory that `carillon admin backup create` wrote to, or DIRECTORY/CLUSTER/NAME for
    /// another backup than the newest.
    #[arg(long, value_name = "DIR", conflicts_with = "join")]
    restore: Option<PathBuf>,
    /// Point in time to restore, such as 2026-12-31T23:59:59Z
    ///
    /// The directory must contain a log archive.
    #[arg(long, value_name = "TIME", requires = "restore", value_parser = parse_time)]
    target_time: Option<String>,
    /// Number of shards of a new cluster
    ///
    /// The default is two for each node.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=SHARDS_MAX))]
    shards: Option<u16>,
    /// Add a node to the running cluster
    ///
    /// The node runs as long as this command. With --fresh it starts with an empty disk. If the
    /// cluster was started with --data, give the same directory.
    #[arg(long, conflicts_with_all = ["nodes", "shards", "demo", "port_base"])]
    join: bool,
    /// Create four users with some conversations
    #[arg(long)]
    demo: bool,
    /// Base of the port numbers
    ///
    /// Node N listens on this + N for gRPC, + 100 + N for other nodes, + 200 + N for metrics and
    /// probes, + 300 + N for the console, and + 400 + N for browsers.
    #[arg(long, default_value_t = PORT_BASE, value_parser = clap::value_parser!(u16).range(1024..=65000))]
    port_base: u16,
    /// Where the nodes listen
    ///
    /// Everyone who reaches a node can act as any user, and as an admin. The image of the node sets
    /// `container`, which stays on 127.0.0.1 with `--network host` and in a Pod.
    #[arg(long, value_enum, default_value_t = Listen::Loopback, env = "CARILLON_DEV_LISTEN")]
    listen: Listen,
}

fn parse_time(text: &str) -> Result<String, humantime::TimestampError> {
    humantime::parse_rfc3339_weak(text).map(|_| text.to_owned())
}

/// Runs the cluster until Ctrl-C.
pub async fn run(arguments: DevArguments, output: Output) -> anyhow::Result<ExitCode> {
    let is_exposed = arguments.listen.is_exposed();
    if arguments.join {
        let dir = join::directory(arguments.data)?;
        return join::run(&dir, arguments.fresh, is_exposed, output).await;
    }

    // Signals are caught before any node starts, so that Ctrl-C always reaches `shut_down`.
    let mut stop = Stop::listen()?;
    let binary = processes::find_node_binary()?;
    let dir = match &arguments.data {
        Some(dir) => dir.clone(),
        None => layout::default_data_dir()?,
    };
    // The lock lasts until the end. It comes first, so `--fresh` cannot delete a running cluster.
    let _lock = layout::lock(&dir)?;
    if arguments.fresh {
        layout::remove_nodes(&dir)?;
    }

    // An existing cluster keeps its number of shards.
    let default_shards = || match layout::made(&dir) {
        Ok(made) => made.shards,
        Err(_) => arguments.nodes * SHARDS_PER_NODE,
    };
    let layout = Layout {
        nodes: arguments.nodes,
        shards: arguments.shards.unwrap_or_else(default_shards),
        port_base: arguments.port_base,
    };
    let restore = arguments.restore.as_deref();
    let restore = restore
        .map(|from| layout::restore(from, arguments.target_time.as_deref(), &dir))
        .transpose()?;
    let plans = layout::prepare(&layout, &dir, restore.as_ref(), is_exposed)?;
    layout::check_ports(&plans)?;
    if let Some(note) = arguments.listen.note(layout.port_base) {
        output::note(&note)?;
    }

    let mut processes = Processes::start(&binary, &plans)?;
    let progress = Progress::new();
    let outcome = tokio::select! {
        up = bring_up(&arguments, &plans, &mut processes, &progress, output) => up,
        () = stop.asked() => Ok(()),
    };
    drop(progress);

    // Errors are returned only after the nodes have stopped.
    let exit_code = match outcome {
        // `outcome` is also `Ok` after a signal during the start.
        Ok(()) if !stop.was_asked() => {
            supervise(&mut processes, &binary, &plans, &mut stop, output).await
        }
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) => Err(error),
    };
    shut_down(&mut processes, &mut stop, "cluster", output).await?;
    exit_code
}

/// Waits until the cluster is ready, and reports it.
async fn bring_up(
    arguments: &DevArguments,
    plans: &[NodePlan],
    processes: &mut Processes,
    progress: &Progress,
    output: Output,
) -> anyhow::Result<()> {
    let endpoints: Vec<String> = plans.iter().map(NodePlan::client_address).collect();
    let admin = AdminClient::new(&endpoints)?;
    tokio::select! {
        ready = readiness::wait(plans, &admin, progress, arguments.restore.is_some()) => ready?,
        ended = processes.first_ended() => {
            let (node_id, how) = (ended.node_id, &ended.how);
            let message = format!("node {node_id} {how} while the cluster was starting");
            let advice = format!("see its log: tail -n 50 {}", log_of(plans, &ended));
            return Err(ended.into_error(message, advice));
        }
    }
    progress.finish();
    let nodes = started_nodes(&admin, plans, processes).await?;
    let api_of = |user: &str| Ok(Client::builder(&endpoints).user(user).api()?);
    match output {
        Output::Json => {
            // Scripts wait for this line, so print it before the demo's line.
            output::json_line(&ready(&nodes))?;
            if arguments.demo {
                demo::create(api_of, None).await?;
                let users = demo::USERS.map(|(id, _)| id);
                output::json_line(
                    &json!({ "state": "demo", "users": users, "group": demo::GROUP }),
                )?;
            }
        }
        Output::Table => {
            if arguments.demo {
                demo::create(api_of, None).await?;
            }
            output::line(&web_addresses(plans))?;
            output::show(&as_table(&nodes))?;
            output::line(&hints(arguments, &endpoints, &nodes))?;
        }
    }
    Ok(())
}

/// A running node of a ready cluster.
struct StartedNode<'a> {
    plan: &'a NodePlan,
    /// The node's ID. For a joined node, it can differ from the number of its directory.
    node_id: u64,
    pid: Option<u32>,
    /// Number of shards whose leader is on the node.
    leaders: u32,
}

/// Adds what the cluster knows to each plan. It matches by address, because a joined node's ID is
/// not in its plan.
async fn started_nodes<'a>(
    admin: &AdminClient,
    plans: &'a [NodePlan],
    processes: &Processes,
) -> anyhow::Result<Vec<StartedNode<'a>>> {
    let nodes = admin.list_nodes().await.context("cannot list the nodes")?;
    let started = |plan: &'a NodePlan| {
        let address = plan.client_address();
        let node = nodes.iter().find(|node| node.client_address == address);
        StartedNode {
            plan,
            node_id: node.map_or(plan.node_id, |node| node.node_id),
            pid: processes.pid(plan.node_id),
            leaders: node.map_or(0, |node| node.leaders),
        }
    };
    Ok(plans.iter().map(started).collect())
}

/// Returns the JSON line that tells scripts that the cluster is ready.
fn ready(nodes: &[StartedNode]) -> serde_json::Value {
    let node = |node: &StartedNode| {
        json!({
            "node_id": node.node_id,
            "pid": node.pid,
            "client_address": node.plan.client_address(),
            "peer_address": node.plan.peer_address(),
            "http_address": node.plan.http_address(),
            "web_address": node.plan.web_address(),
            "console_address": node.plan.console_address(),
            "leaders": node.leaders,
            "log": node.plan.log_path(),
        })
    };
    let nodes: Vec<_> = nodes.iter().map(node).collect();
    json!({ "state": "ready", "nodes": nodes })
}

fn as_table(nodes: &[StartedNode]) -> comfy_table::Table {
    let mut table = output::table(&["node", "pid", "address", "leaders"]);
    for node in nodes {
        table.add_row([
            node.node_id.to_string(),
            node.pid
                .map_or_else(|| "-".to_owned(), |pid| pid.to_string()),
            node.plan.client_address(),
            node.leaders.to_string(),
        ]);
    }
    table
}

/// Returns the addresses of the chat for two users, and that of the console.
fn web_addresses(plans: &[NodePlan]) -> String {
    let address = plans.first().map(NodePlan::web_address).unwrap_or_default();
    let chat = demo::addresses(&format!("http://{address}"));
    let console = plans.first().map(NodePlan::console_address);
    let console = format!("http://{}/", console.unwrap_or_default());
    format!(
        "{chat}Web console:           {}\n",
        Paint::for_stdout().bold(&console)
    )
}

/// Returns hints for the next commands.
fn hints(arguments: &DevArguments, endpoints: &[String], nodes: &[StartedNode]) -> String {
    let paint = Paint::for_stdout();
    let mut rows = Vec::new();
    let is_in_container = arguments.listen == Listen::Container;
    if is_in_container {
        let program = directory_to_add().unwrap_or_default().join("carillon");
        let exec = "docker exec -it -e CARILLON_ENDPOINTS CONTAINER";
        rows.push((
            format!("alias carillon='{exec} {}'", program.display()),
            "first: with the name of this container",
        ));
    } else if let Some(directory) = directory_to_add() {
        rows.push((
            format!("export PATH=\"$PATH:{}\"", directory.display()),
            "first: add carillon to PATH",
        ));
    }
    // By default, the commands call three nodes on the default ports.
    if arguments.port_base != PORT_BASE || arguments.nodes < 3 {
        let export = format!("export CARILLON_ENDPOINTS={}", endpoints.join(","));
        rows.push((export, "first: set the address of this cluster"));
    }
    rows.push((
        "carillon chat --as bob --with alice".to_owned(),
        "chat in the terminal",
    ));
    rows.push(("carillon admin status".to_owned(), "cluster health"));
    // With three nodes, a majority remains after a kill. The process IDs of a container mean other
    // processes on the host, where the user would type the command.
    let can_kill = nodes.len() > 2 && !is_in_container;
    if let Some(pid) = nodes.last().filter(|_| can_kill).and_then(|n| n.pid) {
        rows.push((format!("kill -9 {pid}"), "kill a node: the chat continues"));
    }
    // A single long line must not widen the column for all others.
    let widths = rows.iter().map(|(command, _)| command.len());
    let width = widths.filter(|width| *width <= HINT_COLUMNS_MAX).max();
    let width = width.unwrap_or_default();
    let mut text = String::from("\nIn another terminal:\n");
    for (command, what) in rows {
        let pad = " ".repeat(width.saturating_sub(command.len()));
        text.push_str(&format!("  {}{pad}   # {what}\n", paint.bold(&command)));
    }
    text.push_str(if is_in_container {
        "\nCtrl-C stops the cluster. Its data remains in the container, or in its volume."
    } else {
        "\nCtrl-C stops the cluster. Its data remains for the next start."
    });
    text
}

/// Returns the directory of this program, if the shell does not find `carillon` in `PATH`.
fn directory_to_add() -> Option<PathBuf> {
    let own = std::env::current_exe().ok()?;
    let directory = own.parent()?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_known = std::env::split_paths(&path).any(|known| known == directory);
    (!is_known).then(|| directory.to_owned())
}

/// Reports exited nodes, and restarts those that requested it. Returns when the user stops the
/// command, or when no node runs.
async fn supervise(
    processes: &mut Processes,
    binary: &Path,
    plans: &[NodePlan],
    stop: &mut Stop,
    output: Output,
) -> anyhow::Result<ExitCode> {
    while processes.running() > 0 {
        let ended = tokio::select! {
            ended = processes.first_ended() => ended,
            () = stop.asked() => return Ok(ExitCode::SUCCESS),
        };
        let plan = plans.iter().find(|plan| plan.node_id == ended.node_id);
        if let Some(plan) = plan.filter(|_| ended.restarts) {
            processes.start_again(binary, plan)?;
            if output == Output::Table {
                let node = ended.node_id;
                let pid = processes.pid(node).expect("the node has just started");
                output::line(&format!("restarting node {node} (pid {pid})"))?;
            }
            continue;
        }
        report(&ended, processes.running(), plans, output)?;
    }
    Err(advised(
        "all nodes have exited",
        "see their logs; run this command again to restart them with the same data",
    ))
}

/// Prints that a node has exited. `left` is the number of nodes that still run.
fn report(
    ended: &ExitedNode,
    left: usize,
    plans: &[NodePlan],
    output: Output,
) -> Result<(), std::io::Error> {
    let log = log_of(plans, ended);
    if output == Output::Json {
        return output::json_line(&json!({
            "state": "node_ended",
            "node_id": ended.node_id,
            "pid": ended.pid,
            "how": ended.how,
            "running": left,
            "log": log,
        }));
    }
    let hint = match left {
        0 => "",
        _ => "\n  to restart it, stop the cluster with Ctrl-C and run this command again",
    };
    output::line(&format!(
        "{} node {} (pid {}) {}; {left} still running\n  log: tail -n 50 {log}{hint}",
        Paint::for_stdout().bad("✗"),
        ended.node_id,
        ended.pid,
        ended.how,
    ))
}

fn log_of(plans: &[NodePlan], ended: &ExitedNode) -> String {
    let plan = plans.iter().find(|plan| plan.node_id == ended.node_id);
    plan.map_or_else(String::new, |plan| plan.log_path().display().to_string())
}

/// Stops all nodes of this command, which `name` describes. Kills them after a timeout, or if the
/// user presses Ctrl-C again.
async fn shut_down(
    processes: &mut Processes,
    stop: &mut Stop,
    name: &str,
    output: Output,
) -> anyhow::Result<()> {
    if processes.running() == 0 {
        return Ok(());
    }
    let progress = Progress::new();
    let row = progress.row(name, "stopping (Ctrl-C again kills it)");
    processes.terminate();
    let limit = STOP_LIMIT + disconnect_time_max(DEFAULT_STREAMS_MAX);
    let killed = tokio::select! {
        () = processes.all_ended() => false,
        () = tokio::time::sleep(limit) => true,
        () = stop.asked() => true,
    };
    if killed {
        processes.kill();
        processes.all_ended().await;
    }
    row.done(if killed { "killed" } else { "stopped" });
    progress.finish();
    if output == Output::Json {
        output::json_line(&json!({ "state": "stopped", "killed": killed }))?;
    }
    Ok(())
}

/// Ctrl-C and SIGTERM.
struct Stop {
    interrupt: Signal,
    terminate: Signal,
    asked: bool,
}

impl Stop {
    fn listen() -> anyhow::Result<Self> {
        let listen = |kind| signal(kind).context("cannot listen for signals");
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            asked: false,
        })
    }

    /// Waits for the next signal. Cancel-safe.
    async fn asked(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
        self.asked = true;
    }

    fn was_asked(&self) -> bool {
        self.asked
    }
}
