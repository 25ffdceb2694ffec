//! Measures the round trip of each relay link. The answer repeats the body of the request: the
//! sender's monotonic clock, as little-endian u64 microseconds.
//!
//! So only the sender's clock is used, and no request has to be remembered. A *relay link* carries
//! all traffic between two nodes except Raft's. These frames use neither their shard nor their
//! correlation id.
//!
//! Has no state: each link has its last round trip.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::{Buf as _, BufMut as _, Bytes};
use carillon_clock::grid;
use carillon_control::map::META_SHARD;
use carillon_raft::Link;
use carillon_routing::frames::{ECHO_ANSWER, ECHO_REQUEST};

use crate::Peers;

/// Interval between measurements.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

fn now_us() -> u64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed().as_micros() as u64
}

impl Peers {
    /// Measures the round trips to all other nodes, until the process ends.
    pub async fn measure_round_trips(self: Arc<Self>) {
        loop {
            grid::sleep(MEASURE_INTERVAL).await;
            let peers = self.cluster.linked_peers();
            for link in peers.into_iter().filter_map(|id| self.cluster.relay(id)) {
                // The next request replaces one that the link rejects.
                let _ = link.send(ECHO_REQUEST, META_SHARD, 0, |body| {
                    body.put_u64_le(now_us())
                });
            }
        }
    }
}

/// Answers the request of another node.
pub(crate) fn on_request(link: &Link, mut body: Bytes) {
    if let Ok(sent_us) = body.try_get_u64_le() {
        let _ = link.send(ECHO_ANSWER, META_SHARD, 0, |body| body.put_u64_le(sent_us));
    }
}

/// Records a round trip.
pub(crate) fn on_answer(link: &Link, mut body: Bytes) {
    if let Ok(sent_us) = body.try_get_u64_le() {
        link.record_round_trip(now_us().saturating_sub(sent_us));
    }
}
