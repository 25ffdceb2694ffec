//! `carillon kubernetes port-forward | chat | bench`: client access to a cluster from this machine.
//!
//! Each command opens a port-forward to a member (a Pod of the cluster) through the API server. The
//! client still speaks TLS with the node, so it needs the cluster's CA and a token. `given` has the
//! global options of the command line.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde_json::json;
use tokio::signal::ctrl_c;

use super::access::{ca_certificate, explained};
use super::connect::Connection;
use super::forward::{Forward, State};
use super::pods::CLIENT_PORT;
use carillon_cli::arguments::{Cluster, Output};
use carillon_cli::commands::chat::{self, ChatArguments};
use carillon_cli::commands::live_bench::{self, LiveBenchArguments};
use carillon_cli::failure::{advised, because};
use carillon_cli::output;

#[derive(Debug, Args)]
pub struct PortForwardArguments {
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
    /// Write the CA certificate for clients to this file
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ClusterChatArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    chat: ChatArguments,
}

#[derive(Debug, Args)]
pub struct ClusterBenchArguments {
    /// Name of the ImCluster
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    bench: LiveBenchArguments,
}

/// Forwards a local port to a cluster until Ctrl-C.
pub(super) async fn port_forward(
    connection: &Connection,
    arguments: &PortForwardArguments,
    output: Output,
) -> anyhow::Result<()> {
    let PortForwardArguments {
        name,
        local_port,
        ca_file,
    } = arguments;

    // Fails if the ImCluster does not exist.
    connection.cluster(name).await?;
    if let Some(file) = ca_file {
        let pem = ca_certificate(connection, name).await?;
        std::fs::write(file, pem).map_err(|error| {
            let what = format!("cannot write {}", file.display());
            because(error, what, "choose another --ca-file")
        })?;
    }

    let forward = Forward::open(connection, name, CLIENT_PORT, *local_port).await?;
    let endpoint = forward.endpoint();
    match output {
        Output::Table => {
            for line in how_to(name, &endpoint, ca_file.as_deref()) {
                output::line(&line)?;
            }
        }
        Output::Json => output::json_line(&json!({
            "endpoint": endpoint,
            "ca_file": ca_file,
        }))?,
    }

    // Report each change of the target Pod, and each new failure, until Ctrl-C.
    let mut changes = forward.state();
    let reporting = async {
        let mut reported = State::default();
        loop {
            let now = changes.borrow_and_update().clone();
            if let Some(line) = describe_change(&reported, &now) {
                match output {
                    Output::Table => output::line(&line)?,
                    Output::Json => output::json_line(&json!({
                        "through": now.through,
                        "trouble": now.trouble,
                    }))?,
                }
            }
            reported = now;
            if changes.changed().await.is_err() {
                return anyhow::Ok(());
            }
        }
    };
    tokio::select! {
        reporting = reporting => reporting,
        interrupted = ctrl_c() => Ok(interrupted?),
    }
}

/// Returns a line if the target of connections has changed, or if a new problem has occurred.
fn describe_change(before: &State, now: &State) -> Option<String> {
    if let Some(trouble) = &now.trouble {
        let new = now.trouble != before.trouble;
        return new.then(|| format!("cannot forward a connection: {trouble}"));
    }
    let through = now.through.as_ref()?;
    // After a problem, the same Pod is reported again, to show that forwarding works.
    (now.through != before.through || before.trouble.is_some())
        .then(|| format!("forwarding connections to {through}"))
}

fn how_to(name: &str, endpoint: &str, ca: Option<&Path>) -> Vec<String> {
    let mut lines = vec![format!(
        "forwarding {endpoint} (127.0.0.1 only) to {name}; press Ctrl-C to stop"
    )];
    let file = ca.map_or_else(|| "ca.crt".to_owned(), |path| path.display().to_string());
    lines.push(format!(
        "  carillon chat --endpoint {endpoint} --ca {file} --token-file FILE --as USER"
    ));
    if ca.is_none() {
        lines.push("use --ca-file ca.crt to create that file".to_owned());
    }
    lines
}

/// Chats through a port-forward.
pub(super) async fn chat(
    connection: &Connection,
    arguments: ClusterChatArguments,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let ClusterChatArguments { name, chat } = arguments;
    let (forward, found) = forward_for_client(connection, &name, given).await?;
    let done = chat::run(chat, &found, output).await;
    done.map_err(|error| explained(&forward, &name, error))
}

/// Measures a cluster through a port-forward.
pub(super) async fn bench(
    connection: &Connection,
    arguments: &ClusterBenchArguments,
    given: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let (forward, found) = forward_for_client(connection, &arguments.name, given).await?;
    let done = live_bench::run(&arguments.bench, &found, output).await;
    done.map_err(|error| explained(&forward, &arguments.name, error))
}

/// Opens a port-forward. Returns it with the address and the credentials for a client.
/// The caller must keep the [`Forward`], because dropping it closes the port.
async fn forward_for_client(
    connection: &Connection,
    name: &str,
    given: &Cluster,
) -> anyhow::Result<(Forward, Cluster)> {
    let cluster = connection.cluster(name).await?;
    if cluster.spec.auth.is_none() {
        return Err(advised(
            format!("{name} accepts no tokens: spec.auth is not set"),
            "set spec.auth; see docs/kubernetes/create-cluster.md",
        ));
    }
    if given.token_file.is_none() {
        return Err(advised(
            format!("{name} requires a token or an API key"),
            "use --token-file FILE with a user's token, or with the API key that `carillon api-key \
             create` printed; Kubernetes stores only its digest",
        ));
    }
    // `trusting` prefers the file of `--ca`, so the cluster's CA is read only without that option.
    let ca_certificate = match &given.ca {
        Some(_) => None,
        None => Some(ca_certificate(connection, name).await?),
    };
    let credentials = given.trusting(ca_certificate)?;
    // The local port 0 means any free one.
    let forward = Forward::open(connection, name, CLIENT_PORT, 0).await?;
    let found = Cluster::found(forward.endpoint(), credentials);
    Ok((forward, found))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(through: Option<&str>, trouble: Option<&str>) -> State {
        State {
            through: through.map(str::to_owned),
            trouble: trouble.map(str::to_owned),
        }
    }

    #[test]
    fn port_forward_reports_only_changes() {
        let first = state(Some("chat-0"), None);
        assert_eq!(describe_change(&first, &first), None);
        let lost = state(Some("chat-0"), Some("no ready member"));
        let told = "cannot forward a connection: no ready member";
        assert_eq!(describe_change(&first, &lost).as_deref(), Some(told));
        assert_eq!(describe_change(&lost, &lost), None);
        let other = state(Some("chat-1"), None);
        let told = "forwarding connections to chat-1";
        assert_eq!(describe_change(&lost, &other).as_deref(), Some(told));
        assert_eq!(
            describe_change(&state(None, None), &other).as_deref(),
            Some(told)
        );
        let again = "forwarding connections to chat-0";
        assert_eq!(describe_change(&lost, &first).as_deref(), Some(again));
    }

    #[test]
    fn connect_instructions_use_the_given_ca_file() {
        let lines = how_to("chat", "localhost:4711", Some(Path::new("my.pem")));
        assert_eq!(
            lines[1],
            "  carillon chat --endpoint localhost:4711 --ca my.pem --token-file FILE --as USER"
        );
    }
}
