//! The nodes that a session has learned from its last `Welcome`, and the round trips to their zones.
//! The session only measures: its node decides which zones are near.
//!
//! A session is the task that keeps a client connected, and `Welcome` is the first frame of each of
//! its streams. The session reports the round trips, so that its node can redirect it to a nearer
//! zone. It also tries a learned node when all configured endpoints have failed.

use std::time::Duration;

use carillon_proto::v1;
use futures_util::future::{BoxFuture, join_all};
use rand::seq::IndexedRandom as _;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};

/// Maximum number of nodes that a session learns.
const NODES_MAX: usize = 8;
/// Time after which the next stream measures again, because the device may be on another network.
const MEASURED_AGE_MAX: Duration = Duration::from_secs(600);
/// Time limit of the measurement of a node.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of TCP handshakes with a node. The fastest one counts, since a packet may be lost.
const SAMPLES: usize = 2;

#[derive(Default)]
pub(crate) struct Proximity {
    nodes: Vec<v1::NodeAddress>,
    /// The last result, with its time.
    measured: Option<(v1::RoundTrips, Instant)>,
    /// The running measurement. The session polls it, and passes the result to `set_measured`.
    pub(crate) measuring: Option<BoxFuture<'static, v1::RoundTrips>>,
}

impl Proximity {
    /// Takes the nodes of a `Welcome`. Returns the round trips to report, or starts to measure them.
    /// A result is by zone, so it is reused even if this `Welcome` names other nodes.
    pub(crate) fn connected(&mut self, nodes: &[v1::NodeAddress]) -> Option<v1::RoundTrips> {
        let usable = nodes.iter().filter(|node| !node.client_address.is_empty());
        self.nodes = usable.take(NODES_MAX).cloned().collect();
        // The cluster marks the nodes to measure. The session may connect to the others, too.
        let wanted = self.nodes.iter().filter(|node| node.measure);
        let wanted: Vec<_> = wanted.cloned().collect();
        if wanted.is_empty() || self.measuring.is_some() {
            return None;
        }
        if let Some((round_trips, at)) = &self.measured
            && at.elapsed() < MEASURED_AGE_MAX
        {
            return Some(round_trips.clone());
        }
        self.measuring = Some(Box::pin(measure_all(wanted)));
        None
    }

    /// Stores the result of `measuring`.
    pub(crate) fn set_measured(&mut self, round_trips: v1::RoundTrips) {
        self.measuring = None;
        self.measured = Some((round_trips, Instant::now()));
    }

    /// The address of any learned node.
    pub(crate) fn random_address(&self) -> Option<&str> {
        let node = self.nodes.choose(&mut rand::rng())?;
        Some(&node.client_address)
    }
}

/// Measures all nodes at the same time. The result leaves out those that fail or time out.
async fn measure_all(nodes: Vec<v1::NodeAddress>) -> v1::RoundTrips {
    let measured = join_all(nodes.into_iter().map(measure)).await;
    v1::RoundTrips {
        zones: measured.into_iter().flatten().collect(),
    }
}

async fn measure(node: v1::NodeAddress) -> Option<v1::RoundTrip> {
    let shortest = timeout(MEASURE_TIMEOUT, shortest_handshake(node.client_address)).await;
    Some(v1::RoundTrip {
        zone: node.zone,
        duration_ms: u32::try_from(shortest.ok()??.as_millis()).ok()?,
    })
}

/// Resolves the name first, so that the time of DNS does not count. Any failure yields `None`.
async fn shortest_handshake(address: String) -> Option<Duration> {
    let addresses: Vec<_> = lookup_host(address).await.ok()?.collect();
    let mut shortest = Duration::MAX;
    for _ in 0..SAMPLES {
        let began = Instant::now();
        TcpStream::connect(addresses.as_slice()).await.ok()?;
        shortest = shortest.min(began.elapsed());
    }
    Some(shortest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nodes_that_answer_are_measured_once() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a free port");
        let open = listener.local_addr().expect("bound").to_string();
        let node = |zone: &str, address: &str, measure| v1::NodeAddress {
            client_address: address.to_owned(),
            zone: zone.to_owned(),
            measure,
            ..Default::default()
        };
        let nodes = [
            node("a", &open, true),
            node("b", "127.0.0.1:1", true),
            node("c", &open, false),
        ];
        let mut proximity = Proximity::default();
        assert_eq!(proximity.connected(&nodes), None);
        let measured = proximity.measuring.take().expect("it measures").await;
        let zones: Vec<_> = measured.zones.iter().map(|one| &one.zone).collect();
        assert_eq!(zones, ["a"]);
        proximity.set_measured(measured.clone());
        assert_eq!(proximity.connected(&nodes), Some(measured));
        assert!(proximity.measuring.is_none());
    }
}
