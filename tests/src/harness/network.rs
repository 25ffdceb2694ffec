//! A network between the nodes of a cluster, whose links a test can cut and delay.
//!
//! The simulation cuts and delays links itself, and needs nothing of what follows.
//!
//! Each node has its own network namespace. A veth pair connects it to the hub: the namespace of
//! the test's thread, and of every thread that it starts. The hub forwards packets between the
//! nodes, drops those of cut links, and passes those of slow links through a `DelayLine`. Clients
//! are in the hub, and can reach every node without a delay.
//!
//! ```text
//! node 1 (127.77.1.1) eth0 ─── node1 ┐
//! node 2 (127.77.2.1) eth0 ─── node2 ┤ hub (127.77.0.1): forwards, drops, clients
//! node 3 (127.77.3.1) eth0 ─── node3 ┘
//! ```
//!
//! Nodes listen on loopback addresses only, so the network uses such addresses. In each namespace,
//! `lo` has only 127.0.0.1, and `route_localnet` lets the kernel route the rest of 127.0.0.0/8 over
//! other interfaces.
//!
//! Invariants: the host's own namespace never changes, and no interface leads out of these
//! namespaces. The namespaces have no names: they disappear with the threads, files and processes
//! that use them, however the test ends. A packet is dropped exactly if `(from, to)` is in `cut`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::panic;
use std::process::{Command, Stdio};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rand::RngExt as _;

use super::delay_line::{self, Delay, DelayLine};
use super::{is_simulated, os, simulation};

/// Maximum number of nodes in a network. A node's id is part of its address.
const NODES_MAX: u64 = 250;
/// The address of the hub and of the clients. All nodes reach the servers of a test there.
pub const HUB: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 1);
/// The range of all addresses in a network.
const ALL: &str = "127.77.0.0/16";
/// The loopback address of this process's nodes. Other test processes use other addresses, so they
/// cannot take the port of a node that is down. It is outside of the range of a [`Network`].
pub static LOOPBACK: LazyLock<Ipv4Addr> =
    LazyLock::new(|| Ipv4Addr::new(127, rand::rng().random_range(78..255), rand::random(), 1));
/// Priority of the rules that drop packets: after the local table, before the main one.
const RULE_PREFERENCE: u32 = 100;
/// Priority of the rules that delay packets: after those that drop them.
const DELAY_PREFERENCE: u32 = 200;
/// The routing table that leads into the delay line.
const DELAY_TABLE: u32 = 77;

/// A network namespace without a name.
#[derive(Debug)]
pub struct Namespace(File);

impl Namespace {
    /// Creates an empty namespace.
    fn new() -> io::Result<Self> {
        // On a separate thread, so that the caller stays in its namespace.
        on_a_thread(|| {
            os::unshare_network()?;
            Self::current()
        })
    }

    /// Returns the namespace of the calling thread.
    fn current() -> io::Result<Self> {
        File::open("/proc/thread-self/ns/net").map(Self)
    }

    /// Moves the calling thread into the namespace, with all threads and processes that it starts
    /// later.
    pub fn enter(&self) -> io::Result<()> {
        os::enter_network(&self.0)
    }

    /// Runs a function in the namespace.
    fn within<R: Send>(&self, what: impl FnOnce() -> Result<R> + Send) -> Result<R> {
        on_a_thread(|| {
            self.enter().context("could not enter a namespace")?;
            what()
        })
    }

    /// Returns a path of the namespace, which is valid while this process has it open.
    fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }
}

/// The network of one cluster. Clones refer to the same network.
#[derive(Debug, Clone)]
pub struct Network(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// `None` in the simulation.
    hub: Option<Namespace>,
    /// The namespaces of nodes 1, 2, 3 and so on.
    nodes: Vec<Arc<Namespace>>,
    cut: Mutex<BTreeSet<(u64, u64)>>,
    /// `None` until a real link has a delay.
    delay_line: Mutex<Option<DelayLine>>,
}

impl Network {
    /// Whether this machine supports such networks. If not, reports the test as skipped.
    pub fn require() -> bool {
        let probe = || {
            let namespace = Namespace::new()
                .context("only root (CAP_SYS_ADMIN) may create network namespaces")?;
            namespace.within(|| {
                carry_loopback()?;
                ip("link add node1 type veth peer name eth0")?;
                ip("rule add iif node1 blackhole")
            })
        };
        let skip = |error| super::skip(format!("a real partition needs namespaces: {error}"));
        is_simulated() || probe().map_err(skip).is_ok()
    }

    /// Like [`Self::require`], for a test that also sets round trips.
    pub fn require_delays() -> bool {
        let probe = || Namespace::new()?.within(start_delay_line);
        let skip = |error: anyhow::Error| super::skip(format!("cannot delay packets: {error:#}"));
        Self::require() && (is_simulated() || probe().map_err(skip).is_ok())
    }

    /// Returns the network of the simulation, for a test that runs only there.
    pub fn simulated() -> Self {
        Self(Arc::default())
    }

    /// Creates a network for this number of nodes, and runs a function in its hub, on a separate
    /// thread.
    pub fn run<R: Send>(nodes: u64, what: impl FnOnce(Self) -> R + Send) -> Result<R> {
        if is_simulated() {
            return Ok(what(Self::simulated()));
        }
        on_a_thread(|| {
            os::unshare_network().context("could not create a network namespace")?;
            Ok(what(Self::make(nodes)?))
        })
    }

    /// Creates a network whose hub is the namespace of the calling thread.
    fn make(nodes: u64) -> Result<Self> {
        assert!(
            nodes <= NODES_MAX,
            "a network has at most {NODES_MAX} nodes"
        );
        carry_loopback()?;
        sysctl("ip_forward", "1")?;
        // A second cluster, whose nodes have no namespaces, can then run in the hub.
        ip(&format!("address add {}/32 dev lo", *LOOPBACK))?;
        let mut inner = Inner {
            hub: Some(Namespace::current()?),
            nodes: Vec::new(),
            cut: Mutex::default(),
            delay_line: Mutex::default(),
        };
        for id in 1..=nodes {
            inner.nodes.push(Arc::new(join_node(id)?));
        }
        Ok(Self(Arc::new(inner)))
    }

    /// Returns the address of a node.
    pub fn ip(&self, id: u64) -> Result<Ipv4Addr> {
        ensure!(
            is_simulated() || self.of(id).is_some(),
            "the network has no node {id}"
        );
        node_ip(id)
    }

    /// Returns the namespace of a node.
    pub fn of(&self, id: u64) -> Option<Arc<Namespace>> {
        let index = usize::try_from(id).ok().and_then(|id| id.checked_sub(1));
        self.0.nodes.get(index?).cloned()
    }

    /// Drops all packets from one node to another.
    pub fn cut_one_way(&self, from: u64, to: u64) -> Result<()> {
        self.change(from, to, true)
    }

    /// Forwards packets from one node to another again.
    fn heal_one_way(&self, from: u64, to: u64) -> Result<()> {
        self.change(from, to, false)
    }

    /// Drops all packets between two nodes.
    pub fn cut(&self, one: u64, other: u64) -> Result<()> {
        self.cut_one_way(one, other)?;
        self.cut_one_way(other, one)
    }

    /// Restores all links.
    pub fn heal_all(&self) -> Result<()> {
        let cut = self.lock_cut().clone();
        for (from, to) in cut {
            self.heal_one_way(from, to)?;
        }
        Ok(())
    }

    /// Makes a round trip between two nodes take this time, and up to `jitter` more.
    pub fn set_round_trip(
        &self,
        (one, other): (u64, u64),
        round_trip: Duration,
        jitter: Duration,
    ) -> Result<()> {
        let delay = Delay {
            min: round_trip / 2,
            jitter: jitter / 2,
        };
        self.delay(one, other, delay)?;
        self.delay(other, one, delay)
    }

    fn delay(&self, from: u64, to: u64, delay: Delay) -> Result<()> {
        let (ip_from, ip_to) = (self.ip(from)?, self.ip(to)?);
        let Some(hub) = &self.0.hub else {
            let (min_ns, jitter_ns) = (delay.min.as_nanos(), delay.jitter.as_nanos());
            return simulation::inject(format!("delay {from} {to} {min_ns} {jitter_ns}"));
        };
        let line = self.0.delay_line.lock();
        let mut line = line.unwrap_or_else(PoisonError::into_inner);
        let line = match &mut *line {
            Some(line) => line,
            none => none.insert(hub.within(start_delay_line)?),
        };
        if line.set((ip_from, ip_to), delay) {
            let link = format!("iif node{from} to {ip_to}");
            let rule = format!("rule add preference {DELAY_PREFERENCE} {link} table {DELAY_TABLE}");
            hub.within(|| ip(&rule))?;
        }
        Ok(())
    }

    fn change(&self, from: u64, to: u64, cut: bool) -> Result<()> {
        let (_, ip_to) = (self.ip(from)?, self.ip(to)?);
        // Locked during the change, so that the rules match the set.
        let mut all = self.lock_cut();
        if all.contains(&(from, to)) == cut {
            return Ok(());
        }
        let verb = if cut { "add" } else { "del" };
        let rule =
            format!("rule {verb} preference {RULE_PREFERENCE} iif node{from} to {ip_to} blackhole");
        match &self.0.hub {
            Some(hub) => hub.within(|| ip(&rule))?,
            None => simulation::inject(format!("cut {from} {to} {cut}"))?,
        }
        if cut {
            all.insert((from, to));
        } else {
            all.remove(&(from, to));
        }
        Ok(())
    }

    fn lock_cut(&self) -> MutexGuard<'_, BTreeSet<(u64, u64)>> {
        self.0.cut.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn node_ip(id: u64) -> Result<Ipv4Addr> {
    Ok(Ipv4Addr::new(127, 77, u8::try_from(id)?, 1))
}

/// Creates a delay line in the calling thread's namespace, and the routing table that leads there.
fn start_delay_line() -> Result<DelayLine> {
    let line = DelayLine::start().context("could not create a TUN interface")?;
    let (name, packets) = (delay_line::INTERFACE, delay_line::PACKETS_MAX);
    ip(&format!("link set dev {name} txqueuelen {packets} up"))?;
    ip(&format!("route add default dev {name} table {DELAY_TABLE}"))?;
    Ok(line)
}

/// Creates the namespace of a node, and connects it to the calling thread's namespace, the hub.
fn join_node(id: u64) -> Result<Namespace> {
    let namespace = Namespace::new()?;
    let own = node_ip(id)?;
    let at = namespace.path();
    ip(&format!(
        "link add node{id} type veth peer name eth0 netns {at}"
    ))?;
    ip(&format!("address add {HUB}/32 dev node{id} scope global"))?;
    ip(&format!("link set node{id} up"))?;
    ip(&format!("route add {own}/32 dev node{id} src {HUB}"))?;
    namespace.within(|| {
        carry_loopback()?;
        ip(&format!("address add {own}/32 dev eth0 scope global"))?;
        ip("link set eth0 up")?;
        ip(&format!("route add {HUB}/32 dev eth0 src {own}"))?;
        ip(&format!("route add {ALL} via {HUB} src {own}"))
    })?;
    Ok(namespace)
}

/// Makes the calling thread's namespace route 127.0.0.0/8, except 127.0.0.1, like any other
/// addresses.
fn carry_loopback() -> Result<()> {
    sysctl("conf/all/route_localnet", "1")?;
    // Otherwise the kernel also drops the answers on a link that is cut in one direction.
    sysctl("conf/all/rp_filter", "0")?;
    sysctl("conf/default/rp_filter", "0")?;
    ip("link set lo up")?;
    ip("address delete 127.0.0.1/8 dev lo")?;
    ip("address add 127.0.0.1/32 dev lo")
}

/// Sets an IPv4 parameter in the calling thread's namespace.
fn sysctl(name: &str, value: &str) -> Result<()> {
    let path = format!("/proc/sys/net/ipv4/{name}");
    std::fs::write(&path, value).with_context(|| format!("could not write {path}"))
}

/// Runs `ip` of iproute2 in the calling thread's namespace.
fn ip(arguments: &str) -> Result<()> {
    let output = Command::new("ip")
        .args(arguments.split_whitespace())
        .stdin(Stdio::null())
        .output()
        .context("could not run ip (the package iproute2)")?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        bail!("ip {arguments}: {}", text.trim());
    }
    Ok(())
}

/// Runs a function on a separate thread, and panics if it panics.
fn on_a_thread<R: Send>(what: impl FnOnce() -> R + Send) -> R {
    let outcome = thread::scope(|scope| scope.spawn(what).join());
    outcome.unwrap_or_else(|panicked| panic::resume_unwind(panicked))
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::time::Instant;

    use super::*;

    const PORT: u16 = 12_000;
    /// Time limit for the arrival of a packet.
    const PACKET_LIMIT: Duration = Duration::from_millis(500);

    fn socket(network: &Network, id: u64) -> Result<UdpSocket> {
        let at = network.ip(id)?;
        network.of(id).context("no namespace")?.within(|| {
            let socket = UdpSocket::bind((at, PORT))?;
            socket.set_read_timeout(Some(PACKET_LIMIT))?;
            Ok(socket)
        })
    }

    /// Returns whether a packet arrives.
    fn arrives(from: &UdpSocket, to: &UdpSocket) -> Result<bool> {
        from.send_to(b"packet", to.local_addr()?)?;
        match to.recv_from(&mut [0; 16]) {
            Ok((_, source)) => {
                assert_eq!(source, from.local_addr()?, "the packet has another source");
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn cuts_what_it_says(network: &Network) -> Result<()> {
        let [one, two, three] = [1, 2, 3].map(|id| socket(network, id));
        let (one, two, three) = (one?, two?, three?);
        let client = UdpSocket::bind((HUB, PORT))?;
        assert!(
            arrives(&one, &two)? && arrives(&two, &one)?,
            "before any cut"
        );
        network.cut_one_way(1, 2)?;
        network.cut_one_way(1, 2)?;
        assert!(!arrives(&one, &two)?, "cut");
        assert!(arrives(&two, &one)?, "this direction is not cut");
        assert!(arrives(&one, &three)? && arrives(&three, &two)?, "others");
        assert!(arrives(&client, &one)? && arrives(&client, &two)?, "client");
        network.cut(1, 2)?;
        assert!(
            !arrives(&one, &two)? && !arrives(&two, &one)?,
            "both directions are cut"
        );
        network.heal_one_way(1, 2)?;
        assert!(arrives(&one, &two)? && !arrives(&two, &one)?, "half");
        network.heal_all()?;
        assert!(arrives(&one, &two)? && arrives(&two, &one)?, "healed");
        assert!(network.ip(4).is_err(), "the network has three nodes");
        Ok(())
    }

    #[test]
    fn slow_link_delays_packets_and_can_be_cut() -> Result<()> {
        if !Network::require_delays() {
            return Ok(());
        }
        Network::run(2, |network| -> Result<()> {
            let round_trip = Duration::from_millis(80);
            network.set_round_trip((1, 2), round_trip, round_trip / 5)?;
            let (one, two) = (socket(&network, 1)?, socket(&network, 2)?);
            let began = Instant::now();
            assert!(arrives(&one, &two)? && arrives(&two, &one)?, "slow");
            assert!(began.elapsed() >= round_trip, "{:?}", began.elapsed());
            network.cut(1, 2)?;
            assert!(!arrives(&one, &two)?, "cut");
            Ok(())
        })?
    }

    #[test]
    fn link_can_be_cut_in_one_or_both_directions() -> Result<()> {
        if !Network::require() {
            return Ok(());
        }
        let before = std::fs::read_link("/proc/thread-self/ns/net")?;
        Network::run(3, |network| cuts_what_it_says(&network))??;
        let after = std::fs::read_link("/proc/thread-self/ns/net")?;
        assert_eq!(before, after, "the caller must stay in its namespace");
        Ok(())
    }
}
