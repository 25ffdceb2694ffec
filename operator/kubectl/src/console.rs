//! `carillon kubernetes console`: the web console of a cluster, at a port of this machine.
//!
//! The browser speaks TLS with the member itself, so the session's cookie is never unencrypted. The
//! price is a warning: browsers do not know the cluster's CA.
//!
//! A *member* is a Pod of the cluster. The command asks the admin API of the member behind the port
//! for a link that signs in. `given` has the global options of the command line.

use std::io::{self, IsTerminal as _};
use std::process::Stdio;

use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::commands::admin::AdminActor;
use carillon_cli::commands::console::print_link;
use carillon_cli::failure::advised;
use carillon_cli::output;
use clap::Args;
use tokio::process::Command;
use tokio::signal::ctrl_c;
use tokio::sync::mpsc;

use super::access::AdminConnection;
use super::connect::Connection;
use super::forward::Forward;
use super::pods::{CONSOLE_PORT, has_console};

/// The program that opens a link in the default browser.
const OPENER: &str = if cfg!(target_os = "macos") {
    "open"
} else {
    "xdg-open"
};
const CERTIFICATE_NOTE: &str = "Your browser may warn about the member's certificate. You can \
    continue: the connection goes through the Kubernetes API server.";

#[derive(Debug, Args)]
pub struct ConsoleArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    /// Local port (default: any free port)
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = 0,
        hide_default_value = true
    )]
    local_port: u16,
    /// Print the link, and do not open a browser
    #[arg(long)]
    no_browser: bool,
    #[command(flatten)]
    actor: AdminActor,
}

/// Forwards a local port to the console until Ctrl-C, and prints a link that signs in.
pub(super) async fn run(
    connection: &Connection,
    arguments: &ConsoleArguments,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let name = &arguments.name;
    require_console(connection, name).await?;
    let forward = Forward::open(connection, name, CONSOLE_PORT, arguments.local_port).await?;
    // A script gets one link, and neither a browser nor a prompt.
    let is_interactive = output == Output::Table && io::stdin().is_terminal();
    let sign_in = async || {
        // The console shows the view of its member, so avoid one that is cut off.
        let any = AdminConnection::open(connection, name, given).await?;
        let view = arguments.actor.best_view(&any.cluster, output).await;
        if let Some(member) = view.ok().and_then(|view| any.member_of(view.node_id)) {
            forward.prefer(member);
        }

        // Only the member that has created a link accepts it.
        // So each link is requested from the member that the port reaches now.
        let member = forward.member().await?;
        let reached = AdminConnection::open_at(connection, name, Some(&member), given).await?;
        let admin = arguments.actor.client(&reached.cluster)?;
        let url = format!("https://{}", forward.endpoint());
        let link = print_link(&admin, Some(&url), output).await;
        let link = link.map_err(|error| reached.explained(error))?;
        if is_interactive && !arguments.no_browser {
            open_browser(&link)?;
        }
        anyhow::Ok(())
    };
    let serve = async {
        sign_in().await?;
        if is_interactive {
            output::note(CERTIFICATE_NOTE)?;
            output::note("Press Enter for a new link, and Ctrl-C to stop.")?;
            let mut presses = enter_presses();
            while presses.recv().await.is_some() {
                // The port stays open: a session may still use it.
                if let Err(error) = sign_in().await {
                    carillon_cli::failure::explain(&error, output);
                }
            }
        }
        // Without a terminal, or after its input has ended, keep forwarding until Ctrl-C.
        std::future::pending::<anyhow::Result<()>>().await
    };
    tokio::select! {
        failed = serve => failed,
        interrupted = ctrl_c() => Ok(interrupted?),
    }
}

/// Fails if the console is off. The Pods decide, because they may still run an earlier spec.
async fn require_console(connection: &Connection, name: &str) -> anyhow::Result<()> {
    let is_wanted = connection.cluster(name).await?.spec.console.is_some();
    let pods = connection.member_pods(name).await?;
    // Without any Pod, the port-forward reports the better error.
    if pods.iter().any(has_console) || (is_wanted && pods.is_empty()) {
        return Ok(());
    }
    let namespace = &connection.namespace;
    if is_wanted {
        return Err(advised(
            format!("no member of {name} has restarted with the console yet"),
            format!("follow the restarts with: kubectl carillon wait {name} -n {namespace}"),
        ));
    }
    let patch = r#"{"spec":{"console":{}}}"#;
    Err(advised(
        format!("the console of {name} is off"),
        format!(
            "turn it on, which restarts the members one by one: kubectl patch imc {name} -n \
             {namespace} --type merge -p '{patch}'"
        ),
    ))
}

fn open_browser(link: &str) -> io::Result<()> {
    let mut opener = Command::new(OPENER);
    // In its own process group, a new browser outlives Ctrl-C.
    opener.arg(link).process_group(0).stdin(Stdio::null());
    match opener.stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
        Ok(_) => Ok(()),
        Err(error) => output::note(&format!(
            "Cannot run {OPENER}: {error}. Open the link yourself."
        )),
    }
}

/// Reports each line of the terminal. The reads block, so they have their own thread.
fn enter_presses() -> mpsc::Receiver<()> {
    let (sender, presses) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in io::stdin().lines() {
            if line.is_err() || sender.blocking_send(()).is_err() {
                break;
            }
        }
    });
    presses
}
