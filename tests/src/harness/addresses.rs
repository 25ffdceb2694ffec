//! The addresses of the nodes: on loopback, or in the network namespaces of a test.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::RangeInclusive;
use std::sync::Mutex;

use anyhow::{Result, bail};
use rand::RngExt as _;

use super::network::{LOOPBACK, Network};

/// Range of the nodes' ports. It is below the range that Linux uses for outgoing connections
/// (32,768 and up), so no client can take the port of a node that is down.
const PORTS: std::ops::Range<u16> = 12_000..32_000;
/// Ports that nodes have already. No port is used twice, because its node may just be down.
static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
/// Maximum number of attempts to find a free port.
const PORT_TRIES_MAX: u32 = 1_000;

/// The addresses of one node (host:port).
#[derive(Debug, Clone)]
pub struct Addresses {
    /// The gRPC port for clients and operators.
    pub client: String,
    /// The port for other nodes.
    pub peer: String,
    /// The port for metrics and health probes.
    pub http: String,
    /// The port for browsers.
    pub web: String,
    /// The port for the console, if a test turns it on.
    pub console: String,
}

impl Addresses {
    /// Returns the addresses of a node that has an IP address to itself.
    pub fn at(ip: Ipv4Addr) -> Self {
        let at = |port| format!("{ip}:{port}");
        Self {
            client: at(PORTS.start),
            peer: at(PORTS.start + 1),
            http: at(PORTS.start + 2),
            web: at(PORTS.start + 3),
            console: at(PORTS.start + 4),
        }
    }
}

/// Returns addresses for nodes with these ids: in the network, or on free ports of the host.
pub fn for_nodes(ids: RangeInclusive<u64>, network: Option<&Network>) -> Result<Vec<Addresses>> {
    match network {
        Some(network) => ids.map(|id| Ok(Addresses::at(network.ip(id)?))).collect(),
        None => free_addresses(ids.count()),
    }
}

/// Finds free ports for this number of nodes.
fn free_addresses(nodes: usize) -> Result<Vec<Addresses>> {
    let address = || -> Result<String> {
        for _ in 0..PORT_TRIES_MAX {
            let port = rand::rng().random_range(PORTS);
            let free = TcpListener::bind((*LOOPBACK, port)).is_ok();
            if free && GIVEN.lock().is_ok_and(|mut given| given.insert(port)) {
                return Ok(format!("{}:{port}", *LOOPBACK));
            }
        }
        bail!("no free port in {PORTS:?} after {PORT_TRIES_MAX} attempts")
    };
    (0..nodes)
        .map(|_| {
            Ok(Addresses {
                client: address()?,
                peer: address()?,
                http: address()?,
                web: address()?,
                console: address()?,
            })
        })
        .collect()
}
