//! The test bed of `tests/kubernetes/cluster`, and the faults that it can inject into its nodes.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::process::Command;

/// Time limit for a fault. Powering a node off waits for all of its processes; the others are
/// faster.
const FAULT_LIMIT: Duration = Duration::from_secs(60);

/// Rules of nftables that drop all traffic between a member and its peers, whose port is 7500.
const CUT_RULES: &str = "add table inet cut
    add chain inet cut in { type filter hook input priority 0; }
    add chain inet cut out { type filter hook output priority 0; }
    add rule inet cut in iifname != lo tcp dport 7500 drop
    add rule inet cut in iifname != lo tcp sport 7500 drop
    add rule inet cut out oifname != lo tcp dport 7500 drop
    add rule inet cut out oifname != lo tcp sport 7500 drop";
/// Runs the commands `$2` of nftables in the network of the container `$1`.
const NFT_SCRIPT: &str = r#"
    pid=$(ctr --namespace k8s.io tasks list | awk -v id="$1" '$1 == id {print $2}')
    [ -n "$pid" ] || { echo "the container $1 does not run" >&2; exit 1; }
    echo "$2" | nsenter --target "$pid" --net nft --file -"#;

/// The test bed, if these tests run on it.
#[derive(Debug, Clone)]
pub struct Bed {
    /// The directory of its commands.
    commands: PathBuf,
}

/// A fault of a Kubernetes node, or the end of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// All processes of the node are killed. Its disk stays.
    PowerOff,
    /// The node starts again.
    PowerOn,
    /// The node's kubelet is killed. Its Pods keep running.
    KubeletOff,
    /// The node's kubelet starts again.
    KubeletOn,
}

impl Fault {
    fn command(self) -> &'static str {
        match self {
            Self::PowerOff => "off",
            Self::PowerOn => "on",
            Self::KubeletOff => "kubelet-off",
            Self::KubeletOn => "kubelet-on",
        }
    }
}

impl Bed {
    /// Returns the test bed that `CARILLON_BED` names; `None` on any other cluster.
    pub fn find() -> Option<Self> {
        let commands = PathBuf::from(std::env::var_os("CARILLON_BED")?);
        Some(Self { commands })
    }

    /// Applies a fault to the node with this number, from 1. Returns when that is done, not when
    /// Kubernetes has noticed it.
    pub async fn node(&self, number: u32, fault: Fault) -> anyhow::Result<()> {
        self.run("node", &[fault.command(), &number.to_string()])
            .await
    }

    /// Kills the process of a container. `node` and `container_id` are as in its Pod.
    pub async fn kill_container(&self, node: &str, container_id: &str) -> anyhow::Result<()> {
        self.signal_container(node, container_id, "KILL").await
    }

    /// Sends a signal, such as `STOP`, to the process of a container.
    pub async fn signal_container(
        &self,
        node: &str,
        container_id: &str,
        signal: &str,
    ) -> anyhow::Result<()> {
        let number = node.trim_start_matches("node");
        let id = container_id.trim_start_matches("containerd://");
        let command =
            format!("shell {number} ctr --namespace k8s.io tasks kill --signal {signal} {id}");
        self.run("node", &Vec::from_iter(command.split(' '))).await
    }

    /// Cuts the member in a container from its peers. The operator and clients still reach it.
    pub async fn cut_from_peers(&self, node: &str, container_id: &str) -> anyhow::Result<()> {
        self.nft(node, container_id, CUT_RULES).await
    }

    /// Ends [`Bed::cut_from_peers`].
    pub async fn mend_peers(&self, node: &str, container_id: &str) -> anyhow::Result<()> {
        self.nft(node, container_id, "delete table inet cut").await
    }

    async fn nft(&self, node: &str, container_id: &str, commands: &str) -> anyhow::Result<()> {
        let number = node.trim_start_matches("node");
        let id = container_id.trim_start_matches("containerd://");
        let arguments = ["shell", number, "sh", "-c", NFT_SCRIPT, "sh", id, commands];
        self.run("node", &arguments).await
    }

    /// Stops the API server, or starts it and waits until it answers.
    pub async fn api_server(&self, on: bool) -> anyhow::Result<()> {
        self.run("api", &[if on { "on" } else { "off" }]).await
    }

    /// Runs `kubectl`.
    pub async fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<()> {
        self.run("kubectl", arguments).await
    }

    async fn run(&self, command: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let ran = Command::new(self.commands.join(command))
            .args(arguments)
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(FAULT_LIMIT, ran)
            .await
            .with_context(|| {
                format!("{command} {arguments:?} did not finish within {FAULT_LIMIT:?}")
            })?
            .with_context(|| format!("could not run {command} of the test bed"))?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            bail!("{command} {arguments:?}: {}", errors.trim());
        }
        Ok(())
    }
}
