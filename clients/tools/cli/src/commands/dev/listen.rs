//! Decides who may connect to a development cluster, which trusts every caller.
//!
//! The default is loopback. In a container, a published port cannot reach loopback, so the nodes
//! must listen on all addresses. That is safe only if the container has its own network, so
//! `Container` checks that, and stays on loopback if in doubt. It does not detect a macvlan
//! network, which opens the cluster to other machines.

use std::path::Path;

use clap::ValueEnum;

/// The directory in which Linux lists the network interfaces.
const INTERFACES_DIR: &str = "/sys/class/net";
/// A variable that Kubernetes sets in each container.
const POD_VARIABLE: &str = "KUBERNETES_SERVICE_HOST";

/// Where the nodes listen for clients, browsers and probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Listen {
    /// Only on 127.0.0.1
    Loopback,
    /// On all addresses in a container with its own network
    Container,
    /// On all IPv4 addresses
    All,
}

impl Listen {
    /// Whether the nodes listen on all addresses.
    pub fn is_exposed(self) -> bool {
        match self {
            Self::Loopback => false,
            // All other Pods can reach a Pod, and `kubectl port-forward` reaches its loopback.
            Self::Container => {
                std::env::var_os(POD_VARIABLE).is_none()
                    && is_container_network(Path::new(INTERFACES_DIR))
            }
            Self::All => true,
        }
    }

    /// Returns what the user must know about access to the cluster.
    pub fn note(self, port_base: u16) -> Option<String> {
        // The web chat of node 1: ports for browsers are the base + 400 + the node's number.
        let port = port_base + 401;
        match (self, self.is_exposed()) {
            (Self::Loopback, _) => None,
            (Self::Container, true) => Some(format!(
                "The cluster has no authentication. Publish its ports only on 127.0.0.1, with the \
                 same numbers: -p 127.0.0.1:{port}:{port}"
            )),
            (Self::Container, false) => Some(
                "The nodes listen only on 127.0.0.1, because other machines may reach this \
                 network. If a published port does not answer, add --listen all."
                    .to_owned(),
            ),
            (Self::All, _) => Some(
                "warning: everyone who reaches this machine can act as any user, and as an admin"
                    .to_owned(),
            ),
        }
    }
}

/// Whether the interfaces are those of a container. With `--network host`, a container sees the
/// network card of the machine, or the bridge of Docker.
fn is_container_network(interfaces: &Path) -> bool {
    // Linux lists `device` for a network card, and `bridge` for a bridge. The virtual interface of
    // a container has neither.
    let is_of_machine = |path: &Path| path.join("device").exists() || path.join("bridge").exists();
    let Ok(mut entries) = std::fs::read_dir(interfaces) else {
        return false;
    };
    entries.all(|entry| entry.is_ok_and(|entry| !is_of_machine(&entry.path())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_with_a_card_or_a_bridge_is_not_that_of_a_container() {
        for (interface, is_container) in [
            ("eth0", true),
            ("eth0/device", false),
            ("docker0/bridge", false),
        ] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            for path in ["lo", interface] {
                std::fs::create_dir_all(dir.path().join(path)).expect("created");
            }
            let found = is_container_network(dir.path());
            assert_eq!(found, is_container, "{interface}");
            assert!(!is_container_network(&dir.path().join("missing")));
        }
    }
}
