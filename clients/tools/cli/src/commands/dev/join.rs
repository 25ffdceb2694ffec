//! `carillon dev --join`: adds a node to the cluster that runs in the data directory, until the
//! command ends. The next run continues with the same node.
//!
//! This command owns the process and the directory of that node. Another command owns the cluster.
//!
//! The node has a local *number*, which selects its directory and ports. The cluster assigns its
//! *ID* during the join, and the two can differ. The plan's `node_id` is the number until then.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use carillon_client::AdminClient;
use carillon_client::admin_proto::GetJoinTokenRequest;

use super::layout::{self, Layout, NodePlan};
use super::processes::Processes;
use super::progress::Progress;
use super::{NODES_MAX, Stop, as_table, readiness, ready, shut_down, started_nodes, supervise};
use crate::arguments::Output;
use crate::failure::advised;
use crate::output;

/// A node that will join, with the lock that prevents a second process for it.
struct JoiningNode {
    plan: NodePlan,
    _lock: File,
}

/// Runs the node until Ctrl-C.
pub async fn run(
    dir: &Path,
    fresh: bool,
    is_exposed: bool,
    output: Output,
) -> anyhow::Result<ExitCode> {
    // Signals are caught before the node starts, so that Ctrl-C always reaches `shut_down`.
    let mut stop = Stop::listen()?;
    let binary = super::processes::find_node_binary()?;
    let layout = layout::made(dir)?;
    let plans = layout::plan(&layout, dir);
    let endpoints: Vec<String> = plans.iter().map(NodePlan::client_address).collect();

    let admin = AdminClient::new(&endpoints)?;
    let token = admin
        .call(GetJoinTokenRequest {})
        .await
        .with_context(|| {
            format!(
                "cannot get the join token of the cluster in {}",
                dir.display()
            )
        })?
        .join_token;

    let peers: Vec<String> = plans.iter().map(NodePlan::peer_address).collect();
    let joining = next(&layout, dir, fresh)?;
    // Only the plan moves out. The lock stays in `joining` until this function ends.
    let mut plans = [joining.plan];
    plans[0].is_exposed = is_exposed;
    layout::write_joining(&plans[0], &peers, &token)?;
    layout::check_ports(&plans)?;

    let mut processes = Processes::start(&binary, &plans)?;
    let progress = Progress::new();
    let outcome = tokio::select! {
        ready = readiness::joining(&plans[0], &progress) => ready,
        ended = processes.first_ended() => {
            let message = format!("the node {} while it was joining", ended.how);
            let log = plans[0].log_path();
            let advice = format!(
                "see its log: tail -n 50 {}; to start the node with an empty disk, add --fresh",
                log.display()
            );
            Err(ended.into_error(message, advice))
        }
        () = stop.asked() => Ok(()),
    };
    progress.finish();
    drop(progress);

    let mut name = "joining node".to_owned();
    // Errors of the start are returned only after the node has stopped.
    let exit_code = match outcome {
        Ok(()) if !stop.was_asked() => {
            let nodes = started_nodes(&admin, &plans, &processes).await?;
            let node_id = nodes[0].node_id;
            match output {
                Output::Json => output::json_line(&ready(&nodes))?,
                Output::Table => {
                    output::show(&as_table(&nodes))?;
                    output::line(&hints(node_id))?;
                }
            }
            // From here on, use the ID that the cluster has given to the node.
            processes.renumber(plans[0].node_id, node_id);
            plans[0].node_id = node_id;
            name = format!("node {node_id}");
            supervise(&mut processes, &binary, &plans, &mut stop, output).await
        }
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) => Err(error),
    };
    shut_down(&mut processes, &mut stop, &name, output).await?;
    exit_code
}

fn hints(node_id: u64) -> String {
    format!(
        "\nnext:\n  carillon admin moves    replicas that move to it\n  \
         carillon admin nodes    its state\n\n\
         Ctrl-C stops the node; the cluster waits for its return. To remove it permanently:\n  \
         carillon admin decommission {node_id} --wait\n  \
         Ctrl-C here\n  \
         carillon admin remove-node {node_id}"
    )
}

/// Returns the first node directory after those of the cluster's own nodes that no process has
/// locked. It may have the data of an earlier run, which `fresh` removes.
fn next(layout: &Layout, dir: &Path, fresh: bool) -> anyhow::Result<JoiningNode> {
    for number in u64::from(layout.nodes) + 1..=NODES_MAX.unsigned_abs() {
        let plan = layout::node(layout, dir, number);
        let Some(lock) = layout::try_lock(&plan.dir)? else {
            continue;
        };
        if fresh {
            // This keeps the directory and its lock file, so the lock stays valid.
            layout::remove_node(&plan)?;
        }
        return Ok(JoiningNode { plan, _lock: lock });
    }
    Err(advised(
        format!("the maximum of {NODES_MAX} nodes run in {}", dir.display()),
        "stop one of them, or join nodes by hand; see docs/operate/add-node.md",
    ))
}

/// Returns the directory of the running cluster.
pub fn directory(named: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    let dir = match named {
        Some(dir) => dir,
        None => layout::default_data_dir()?,
    };
    std::fs::canonicalize(&dir).map_err(|error| {
        advised(
            format!("cannot find a cluster in {}: {error}", dir.display()),
            "start one with `carillon dev`, or set its directory with --data",
        )
    })
}
