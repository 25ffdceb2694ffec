//! `kubectl carillon`, also `carillon kubernetes`: shows and changes a cluster through its
//! `ImCluster`. The operator does the work. This program requests it, waits for it and shows
//! its progress.
//!
//! The program has no state. A change is a merge patch of a single field, so it does not undo
//! changes by others.
//!
//! Some commands instead reach the nodes through a port-forward. A *member* is a Pod of the cluster
//! with its volumes.

mod access;
mod change;
mod clients;
mod connect;
mod console;
mod demo;
mod forward;
mod lines;
mod logs;
mod members;
mod plan;
mod pods;
mod screen;
mod support_bundle;
mod wait;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use carillon_cli::arguments::{Arguments, Cluster, Output};
use carillon_cli::program;
use clap::{Args, Parser as _, Subcommand};

use self::connect::Connection;

/// The name by which kubectl finds this plugin.
const KUBECTL_PLUGIN: &str = "kubectl-carillon";

fn main() -> ExitCode {
    let typed = as_command(std::env::args_os().collect());
    let arguments = Arguments::<Command>::parse_from(typed);
    program::run(arguments.output, async move {
        let Command::Kubernetes(kubernetes) = arguments.command;
        run(kubernetes, &arguments.cluster, arguments.output).await
    })
}

/// The command line when the program is called as `carillon`.
#[derive(Debug, Subcommand)]
enum Command {
    /// Manage a cluster on Kubernetes; also `kubectl carillon`
    #[command(visible_alias = "k8s")]
    Kubernetes(KubernetesArguments),
}

/// `kubectl carillon status` means `carillon kubernetes status`.
fn as_command(mut typed: Vec<OsString>) -> Vec<OsString> {
    let program = typed.first().map(PathBuf::from);
    if program.is_some_and(|path| path.file_stem() == Some(KUBECTL_PLUGIN.as_ref())) {
        typed.insert(1, "kubernetes".into());
    }
    typed
}

#[derive(Debug, Args)]
struct KubernetesArguments {
    /// Namespace of the ImCluster (default: of the context)
    #[arg(short, long, global = true, value_name = "NAME")]
    namespace: Option<String>,
    /// Context of the kubeconfig (default: the current one)
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    #[command(subcommand)]
    command: KubernetesCommand,
}

#[derive(Debug, Subcommand)]
enum KubernetesCommand {
    /// Show a cluster's state and current operation
    Status(NameArguments),
    /// Show what a changed ImCluster would restart and move
    ///
    /// Nothing is changed. If the change is not possible, the command fails and says why.
    Plan(plan::PlanArguments),
    /// Change the number of nodes
    ///
    /// The data of a node moves to other nodes before the node is removed.
    Scale(change::ScaleArguments),
    /// Upgrade or roll back the nodes
    Upgrade(change::UpgradeArguments),
    /// Restart all nodes one by one
    Restart(change::ChangeArguments),
    /// Stop all Pods and keep the volumes
    Hibernate(change::ChangeArguments),
    /// Start a hibernated cluster again
    Wake(change::ChangeArguments),
    /// Replace all data of a cluster with a backup
    ///
    /// The operator verifies the backup first, and keeps the old volumes until the restored cluster
    /// serves.
    Restore(change::RestoreArguments),
    /// Promote a standby cluster
    ///
    /// The standby waits until its source is demoted, so nothing is lost.
    Promote(change::PromoteArguments),
    /// Stop all writes, so that a standby can take over
    Demote(change::DemoteArguments),
    /// Pause a rollout
    Pause(NameArguments),
    /// Resume a rollout
    Resume(NameArguments),
    /// Wait until the cluster matches its spec
    Wait(wait::WaitArguments),
    /// Run `carillon admin` on a named cluster
    Admin(members::ClusterAdminArguments),
    /// Drain a member while the operator is paused
    ///
    /// The operator automatically drains members before it restarts or removes them, and ends all
    /// other drains within half a minute. So a drain needs `spec.paused: true`. To move a member's
    /// Pod, delete the Pod; to remove a member, use `scale --remove`.
    Drain(members::MemberDrainArguments),
    /// Stop placing replicas on a member
    ///
    /// The cordon ends when the operator restarts the member.
    Cordon(members::MemberArguments),
    /// Return a member to service
    Uncordon(members::MemberArguments),
    /// Transfer a shard's leadership to a member
    TransferLeader(members::TransferLeaderArguments),
    /// Show the members' logs
    Logs(logs::LogsArguments),
    /// Forward a local port to a ready member
    PortForward(clients::PortForwardArguments),
    /// Open the web console of a named cluster
    ///
    /// The command forwards a local port until Ctrl-C, and prints a link that signs you in. It works
    /// without a quorum. The cluster needs spec.console.
    Console(console::ConsoleArguments),
    /// Chat on a named cluster
    Chat(clients::ClusterChatArguments),
    /// Serve a web chat with example users on this machine
    ///
    /// The cluster needs an HS256 key with the kid `demo` in spec.auth.jwks, and
    /// `http://localhost:PORT` in spec.web.origins. While this runs, each program on this machine
    /// can chat as any user.
    Demo(NameArguments),
    /// Measure a named cluster with a bounded load
    Bench(clients::ClusterBenchArguments),
    /// Collect diagnostics without secrets
    SupportBundle(support_bundle::SupportBundleArguments),
}

#[derive(Debug, Args)]
struct NameArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
}

/// Runs `carillon kubernetes …`. `given` has the global options, such as credentials. Commands
/// with an exit code of their own return it; all others end with success.
#[expect(clippy::too_many_lines, reason = "one row for each command")]
async fn run(
    arguments: KubernetesArguments,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let KubernetesArguments {
        namespace,
        context,
        command,
    } = arguments;
    // `plan` reads a file that may name a namespace, which only an explicit option contradicts.
    let has_namespace = namespace.is_some();
    let connection = Connection::open(context, namespace).await?;

    // Three pairs of commands share a function. Its `bool` is the state to reach: hibernated,
    // paused or cordoned.
    match command {
        KubernetesCommand::Status(arguments) => {
            screen::show(&connection, &arguments.name, output).await?;
        }
        KubernetesCommand::Plan(arguments) => {
            plan::run(connection, has_namespace, &arguments, given, output).await?;
        }
        KubernetesCommand::Scale(arguments) => {
            return change::scale(&connection, &arguments, output).await;
        }
        KubernetesCommand::Upgrade(arguments) => {
            return change::upgrade(&connection, &arguments, output).await;
        }
        KubernetesCommand::Restart(arguments) => {
            return change::restart(&connection, &arguments, output).await;
        }
        KubernetesCommand::Hibernate(arguments) => {
            return change::hibernate(&connection, &arguments, true, output).await;
        }
        KubernetesCommand::Wake(arguments) => {
            return change::hibernate(&connection, &arguments, false, output).await;
        }
        KubernetesCommand::Restore(arguments) => {
            return change::restore(&connection, &arguments, output).await;
        }
        KubernetesCommand::Promote(arguments) => {
            return change::promote(&connection, &arguments, output).await;
        }
        KubernetesCommand::Demote(arguments) => {
            return change::demote(&connection, &arguments, output).await;
        }
        KubernetesCommand::Pause(arguments) => {
            change::pause(&connection, &arguments, true, output).await?;
        }
        KubernetesCommand::Resume(arguments) => {
            change::pause(&connection, &arguments, false, output).await?;
        }
        KubernetesCommand::Wait(arguments) => {
            return wait::run(&connection, &arguments, output).await;
        }
        KubernetesCommand::Admin(arguments) => {
            return members::admin(&connection, arguments, given, output).await;
        }
        KubernetesCommand::Drain(arguments) => {
            return members::drain(&connection, &arguments, given, output).await;
        }
        KubernetesCommand::Cordon(arguments) => {
            members::cordon(&connection, &arguments, true, given, output).await?;
        }
        KubernetesCommand::Uncordon(arguments) => {
            members::cordon(&connection, &arguments, false, given, output).await?;
        }
        KubernetesCommand::TransferLeader(arguments) => {
            members::transfer_leader(&connection, &arguments, given, output).await?;
        }
        KubernetesCommand::Logs(arguments) => logs::run(&connection, &arguments, output).await?,
        KubernetesCommand::PortForward(arguments) => {
            clients::port_forward(&connection, &arguments, output).await?;
        }
        KubernetesCommand::Console(arguments) => {
            console::run(&connection, &arguments, given, output).await?;
        }
        KubernetesCommand::Chat(arguments) => {
            clients::chat(&connection, arguments, given, output).await?;
        }
        KubernetesCommand::Demo(arguments) => {
            demo::run(&connection, &arguments.name, output).await?;
        }
        KubernetesCommand::Bench(arguments) => {
            return clients::bench(&connection, &arguments, given, output).await;
        }
        KubernetesCommand::SupportBundle(arguments) => {
            support_bundle::run(&connection, &arguments, given, output).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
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
    fn kubectl_plugin_accepts_kubernetes_subcommands() {
        let typed = |list: &[&str]| as_command(list.iter().map(OsString::from).collect());
        let plugin = typed(&["/usr/bin/kubectl-carillon", "status", "chat", "-n", "team"]);
        assert!(Arguments::<Command>::try_parse_from(plugin).is_ok());
        let own = typed(&["carillon", "k8s", "scale", "chat", "5", "--wait"]);
        assert!(Arguments::<Command>::try_parse_from(own).is_ok());
    }
}
