//! Sends the clients of a drained or stopping node to other nodes, as fast as these take them.
//!
//! A stream that was sent away exists until its device has a new one ([`super::handover`]). Only a
//! window of streams may be in that state. So a node that starts streams slowly slows the move, as a
//! receiver slows TCP.
//!
//! Has no state besides that of the running move.

use std::sync::Weak;
use std::time::Duration;

use carillon_config::DRAIN_STREAMS_PER_S_MIN;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use tokio::time::Instant;

use crate::connect::Streams;
use crate::session::Session;

/// Maximum number of devices that were sent away and have no new stream yet, for each node that
/// takes them. A larger window moves faster, but more devices wait at the same time.
const WINDOW_PER_NODE: usize = 100;
/// Interval of the batches.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of streams in a batch.
/// With the interval, it limits a move to 10,000 streams a second.
const BATCH_STREAMS_MAX: usize = 100;
/// Time over which clients reconnect if no other node is known to take them.
const RECONNECT_SPREAD_MS: u32 = 500;
/// Interval of the log lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The state of a move.
#[derive(Clone, Copy)]
struct Progress {
    elapsed: Duration,
    /// The shortest time for the whole move.
    spread: Duration,
    streams: usize,
    /// The streams that were asked to go, of `streams` in all.
    sent: usize,
    /// The devices that were sent away and have no new stream yet.
    in_transit: usize,
    /// The other nodes that can take streams.
    serving_peers: usize,
}

impl Progress {
    /// The number of streams to send away now.
    fn next_batch(self) -> usize {
        let space = match self.serving_peers {
            // No stream is handed over, so there is nothing to wait for.
            0 => usize::MAX,
            peers => (peers * WINDOW_PER_NODE).saturating_sub(self.in_transit),
        };

        // Devices that never return fill the window, and must not make the move endless. So the
        // move keeps a minimum rate, even beyond the window.
        let at_least = self.elapsed.as_secs_f64() * f64::from(DRAIN_STREAMS_PER_S_MIN);
        let overdue = (at_least as usize).saturating_sub(self.sent);

        // The move must not end before `spread`, so the total grows evenly over that time. The 1
        // lets the first stream go at once.
        let at_most = if self.elapsed < self.spread {
            1 + (self.streams as f64 * self.elapsed.div_duration_f64(self.spread)) as usize
        } else {
            self.streams
        };
        let batch = space.max(overdue).min(BATCH_STREAMS_MAX);
        batch.min(at_most.min(self.streams).saturating_sub(self.sent))
    }
}

impl Streams {
    /// Asks all clients to connect to another node, over at least `spread`. Returns when all have been
    /// asked. The node must not accept new streams. Cancel-safe.
    pub async fn move_clients(&self, spread: Duration) {
        let mut remaining = self.sessions.all();
        remaining.shuffle(&mut rand::rng());
        let (streams, began) = (remaining.len(), Instant::now());
        let mut in_transit: Vec<Weak<Session>> = Vec::new();
        let mut log_at = began + PROGRESS_INTERVAL;
        while !remaining.is_empty() {
            // A session is dropped when its device has a new stream, or the wait for that has
            // ended.
            in_transit.retain(|session| session.strong_count() > 0);
            let progress = Progress {
                elapsed: began.elapsed(),
                spread,
                streams,
                sent: streams - remaining.len(),
                in_transit: in_transit.len(),
                serving_peers: self.redirects.serving_peers(),
            };
            let batch = remaining.split_off(remaining.len() - progress.next_batch());
            for session in batch.iter().filter_map(Weak::upgrade) {
                // With peers, the window paces the reconnects. Without them, only a delay does.
                let after_ms = match progress.serving_peers {
                    0 => rand::rng().random_range(0..=RECONNECT_SPREAD_MS),
                    _ => 0,
                };
                session.drain(after_ms, self.sessions.next_node());
            }
            in_transit.extend(batch);

            if Instant::now() >= log_at {
                log_at += PROGRESS_INTERVAL;
                tracing::info!(remaining = remaining.len(), streams, "moving clients");
            }
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Moves streams to two nodes that take `rate` a second. Returns the duration in seconds, and the
    /// most devices that were without a stream.
    fn run(streams: usize, spread_s: u64, rate: usize) -> (u64, usize) {
        let mut progress = Progress {
            elapsed: Duration::ZERO,
            spread: Duration::from_secs(spread_s),
            streams,
            sent: 0,
            in_transit: 0,
            serving_peers: 2,
        };
        let (mut in_transit, mut most) = (VecDeque::new(), 0);
        while progress.sent < streams {
            let batch = progress.next_batch();
            in_transit.extend(progress.sent..progress.sent + batch);
            most = most.max(in_transit.len());
            in_transit.drain(..in_transit.len().min(rate / 100));
            progress.sent += batch;
            progress.in_transit = in_transit.len();
            progress.elapsed += BATCH_INTERVAL;
        }
        (progress.elapsed.as_secs_f64().round() as u64, most)
    }

    #[test]
    fn move_takes_as_long_as_the_other_nodes_need() {
        assert_eq!(run(12_000, 0, 2_000), (6, 2 * WINDOW_PER_NODE));
        assert_eq!(run(12_000, 0, 400), (30, 2 * WINDOW_PER_NODE));
    }

    #[test]
    fn move_keeps_its_spread_and_ends_although_no_device_returns() {
        assert_eq!(run(100, 10, 2_000), (10, 1));
        let longest_s = 12_000 / u64::from(DRAIN_STREAMS_PER_S_MIN);
        assert_eq!(run(12_000, 10, 0).0, longest_s);
    }
}
