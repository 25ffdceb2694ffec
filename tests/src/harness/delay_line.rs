//! Delays real IP packets, also on kernels without `netem`. The hub of a [`super::Network`] routes
//! the packets of slow links into a TUN interface, and a thread writes them back when they are due.
//!
//! Invariant: the packets of a link keep their order.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use super::os;

/// The name of the TUN interface.
pub const INTERFACE: &str = "delay";
/// Maximum number of waiting packets. Further ones are dropped, as by a router.
pub const PACKETS_MAX: usize = 30_000;
/// Maximum size of an IP packet.
const PACKET_BYTES_MAX: usize = 65_535;
/// Maximum time until the thread notices that the line is dropped.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// The source and the destination of a packet.
type Link = (Ipv4Addr, Ipv4Addr);
type Delays = Mutex<BTreeMap<Link, Delay>>;

/// The time of a packet in one direction.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delay {
    /// The time of the fastest packet.
    pub min: Duration,
    /// A packet takes up to this much longer.
    pub jitter: Duration,
}

/// The interface and its thread. Both end when this is dropped.
#[derive(Debug)]
pub struct DelayLine(Arc<Delays>);

impl DelayLine {
    /// Creates the interface in the calling thread's namespace.
    pub fn start() -> io::Result<Self> {
        let tun = os::create_tun(INTERFACE)?;
        let delays = Arc::new(Delays::default());
        let weak = Arc::downgrade(&delays);
        std::thread::spawn(move || forward(tun, &weak).expect("the delay line has failed"));
        Ok(Self(delays))
    }

    /// Sets the delay of a link. Returns whether it had none before.
    pub fn set(&self, link: Link, delay: Delay) -> bool {
        let mut delays = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        delays.insert(link, delay).is_none()
    }
}

fn forward(mut tun: File, delays: &Weak<Delays>) -> io::Result<()> {
    // By the time at which they are due, and then in the order of their arrival.
    let mut waiting: BTreeMap<(Instant, u64), Vec<u8>> = BTreeMap::new();
    let mut last_due: BTreeMap<Link, Instant> = BTreeMap::new();
    let (mut buffer, mut arrivals) = (vec![0; PACKET_BYTES_MAX], 0);
    while let Some(delays) = delays.upgrade() {
        let now = Instant::now();
        while let Some(first) = waiting.first_entry().filter(|first| first.key().0 <= now) {
            tun.write_all(&first.remove())?;
        }
        let next = waiting.keys().next();
        let wait = next.map_or(WAIT_MAX, |(due, _)| WAIT_MAX.min(*due - now));
        if !os::wait_readable(&tun, wait)? {
            continue;
        }
        let size = tun.read(&mut buffer)?;
        let packet = &buffer[..size];
        let Some(link) = link_of(packet).filter(|_| waiting.len() < PACKETS_MAX) else {
            continue;
        };
        let delays = delays.lock().unwrap_or_else(PoisonError::into_inner);
        let delay = delays.get(&link).copied().unwrap_or_default();
        let earliest = Instant::now() + delay.min + delay.jitter.mul_f64(rand::random::<f64>());
        let due = last_due.entry(link).or_insert(earliest);
        *due = earliest.max(*due);
        arrivals += 1;
        waiting.insert((*due, arrivals), packet.to_vec());
    }
    Ok(())
}

/// Reads the addresses of an IPv4 header (RFC 791). The kernel also sends its own IPv6 packets.
fn link_of(packet: &[u8]) -> Option<Link> {
    let address = |at: usize| Some(Ipv4Addr::from(*packet.get(at..)?.first_chunk::<4>()?));
    let is_v4 = *packet.first()? >> 4 == 4;
    is_v4.then_some((address(12)?, address(16)?))
}
