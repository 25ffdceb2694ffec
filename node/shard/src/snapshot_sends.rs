//! The snapshots that this node sends: their common rate limit, and their progress.
//!
//! A snapshot copies a whole shard to another node, and could take all bandwidth from clients. So
//! each chunk reserves its time on one schedule for the node. At 2,000 bytes a second, chunks of
//! 1,000 bytes start half a second apart, in whichever transfer. Idle time is not saved for a later
//! burst.
//!
//! Owner of the state: one mutex, held briefly for each chunk. Invariant: over any period, at most
//! the rate times its length and one chunk are sent.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use carillon_core::ids::{NodeId, ShardId};
use carillon_proto::internal::SnapshotProgress;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Minimum number of chunks per second: with a low rate, chunks are smaller, so that the receiver
/// does not time out.
const CHUNKS_PER_SECOND_MIN: u64 = 4;
/// Below 16 KiB a second, this limit wins over `CHUNKS_PER_SECOND_MIN`.
const CHUNK_BYTES_MIN: u64 = 4 << 10;
/// Bounds the memory of a chunk, and the burst that the invariant allows beyond the rate.
const CHUNK_BYTES_MAX: u64 = 1 << 20;

/// The snapshots that this node sends: their progress, and their common rate limit.
#[derive(Default)]
pub struct SnapshotSends {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When the next chunk may be sent.
    free_at: Option<Instant>,
    sending: HashMap<(ShardId, NodeId), Progress>,
}

struct Progress {
    sent: u64,
    total: u64,
    since: Instant,
}

/// A running transfer. Dropping it removes it from the progress.
pub struct SnapshotSend {
    sends: Arc<SnapshotSends>,
    key: (ShardId, NodeId),
}

impl SnapshotSends {
    /// Registers a snapshot of `total` bytes. Two transfers of one shard to one node would share an
    /// entry. That would only falsify the progress, because the rate limit does not use it.
    pub fn begin(self: &Arc<Self>, shard: ShardId, to: NodeId, total: u64) -> SnapshotSend {
        let progress = Progress {
            sent: 0,
            total,
            since: Instant::now(),
        };
        self.state.lock().sending.insert((shard, to), progress);
        SnapshotSend {
            sends: self.clone(),
            key: (shard, to),
        }
    }

    /// The progress of all running transfers, for operators.
    pub fn progress(&self) -> Vec<SnapshotProgress> {
        let now = Instant::now();
        let state = self.state.lock();
        let progress = state.sending.iter().map(|((shard, to), progress)| {
            let ms = now.duration_since(progress.since).as_millis().max(1) as u64;
            SnapshotProgress {
                shard_id: shard.0,
                target_node_id: to.0,
                sent_bytes: progress.sent,
                total_bytes: progress.total,
                bytes_per_s: progress.sent.saturating_mul(1_000) / ms,
            }
        });
        progress.collect()
    }

    /// Reserves the time to send these bytes, after all earlier reservations. Returns when they may
    /// be sent.
    fn reserve(&self, bytes: u64, bytes_per_s: u64, now: Instant) -> Instant {
        let mut state = self.state.lock();
        let at = state.free_at.map_or(now, |free_at| free_at.max(now));
        let duration = Duration::from_secs_f64(bytes as f64 / bytes_per_s.max(1) as f64);
        state.free_at = Some(at + duration);
        at
    }
}

/// The size of chunks at a rate.
pub fn chunk_bytes(bytes_per_s: u64) -> usize {
    (bytes_per_s / CHUNKS_PER_SECOND_MIN).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX) as usize
}

impl SnapshotSend {
    /// Waits until a chunk may be sent. Cancel-safe, but a cancelled reservation still uses up its
    /// time.
    pub async fn wait_for_rate_limit(&self, bytes: u64, bytes_per_s: u64) {
        let at = self.sends.reserve(bytes, bytes_per_s, Instant::now());
        sleep_until(at).await;
    }

    /// Counts a sent chunk.
    pub fn record_sent(&self, bytes: u64) {
        if let Some(progress) = self.sends.state.lock().sending.get_mut(&self.key) {
            progress.sent += bytes;
        }
    }
}

impl Drop for SnapshotSend {
    fn drop(&mut self) {
        self.sends.state.lock().sending.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_snapshots_share_rate_limit() {
        let sends = Arc::new(SnapshotSends::default());
        let began = Instant::now();
        let one = sends.begin(ShardId(1), NodeId(2), 5_000);
        let two = sends.begin(ShardId(2), NodeId(3), 5_000);
        let send = async |sending: &SnapshotSend| {
            for _ in 0..5 {
                sending.wait_for_rate_limit(1_000, 2_000).await;
                sending.record_sent(1_000);
            }
        };
        tokio::join!(send(&one), send(&two));
        // Ten chunks take half a second each. The last one may be sent after nine of them.
        assert_eq!(began.elapsed().as_millis() / 100, 45);
        let mut progress = sends.progress();
        progress.sort_by_key(|progress| progress.shard_id);
        assert_eq!(
            (progress[0].sent_bytes, progress[0].total_bytes),
            (5_000, 5_000)
        );
        assert_eq!(progress[1].target_node_id, 3);
        drop((one, two));
        assert!(sends.progress().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn unused_snapshot_rate_is_not_saved() {
        let sends = Arc::new(SnapshotSends::default());
        let sending = sends.begin(ShardId(1), NodeId(2), 0);
        sending.wait_for_rate_limit(1_000, 1_000).await;
        tokio::time::advance(Duration::from_secs(60)).await;
        let began = Instant::now();
        sending.wait_for_rate_limit(1_000, 1_000).await;
        sending.wait_for_rate_limit(1_000, 1_000).await;
        assert_eq!(began.elapsed().as_secs(), 1);
    }

    #[test]
    fn low_rate_has_small_chunks() {
        assert_eq!(chunk_bytes(64 << 10), 16 << 10);
        assert_eq!(chunk_bytes(1), 4 << 10);
        assert_eq!(chunk_bytes(u64::MAX), 1 << 20);
    }
}
