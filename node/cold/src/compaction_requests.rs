//! Requests to compact the segments of a shard now, so that erased messages leave the object store.
//!
//! A *segment* is a file with old messages, and never changes. To *compact* it means to write its
//! remaining messages to a new one. That takes longer than a call may, so the caller polls.
//!
//! The caller gives each request a number, and repeats its call with that number until the request is done.
//!
//! Owner of the state: [`CompactionRequests`], the pending requests of each shard. The leader of a
//! shard adds them, and the background job that compacts segments completes them.
//!
//! The number must be new for each request, so the caller draws it at random. A reused one would
//! get the old result. Requests are only in memory: after a restart or on a new leader, the
//! repeated call adds its request again.

use std::collections::BTreeMap;
use std::time::Duration;

use carillon_core::ShardId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::ColdTier;

/// Maximum number of stored requests.
const REQUESTS_MAX: usize = 4_096;
/// How long a call waits for its request to be done.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Requests to compact all segments with deleted messages now, by shard and request number. When a
/// request is done: the number of segments that could not be compacted because they are damaged.
#[derive(Default)]
pub struct CompactionRequests {
    /// `None` while a request is pending.
    results: Mutex<BTreeMap<(ShardId, u64), Option<u32>>>,
    is_new: Notify,
    is_done: Notify,
}

impl CompactionRequests {
    /// Returns the result of a request that is done. Otherwise adds the request, and wakes the job.
    fn request_one(&self, shard: ShardId, request: u64) -> Option<u32> {
        let mut results = self.results.lock();
        if let Some(Some(damaged)) = results.get(&(shard, request)) {
            return Some(*damaged);
        }
        if results.len() >= REQUESTS_MAX {
            // Nothing else removes results. Clearing loses no request, because the callers repeat
            // theirs. At worst a shard is checked once more.
            results.clear();
        }
        results.insert((shard, request), None);
        self.is_new.notify_one();
        None
    }

    async fn request_and_wait(&self, shard: ShardId, request: u64) -> Option<u32> {
        let deadline = Instant::now() + WAIT_MAX;

        // Each `notified` is created before the result is read, so no completion is missed.
        let mut done = self.is_done.notified();
        let mut damaged = self.request_one(shard, request);
        while damaged.is_none() {
            timeout_at(deadline, done).await.ok()?;
            done = self.is_done.notified();
            damaged = self
                .results
                .lock()
                .get(&(shard, request))
                .copied()
                .flatten();
        }
        damaged
    }

    /// Waits for a request that was added since the last call. Cancel-safe.
    pub async fn wait_for_new(&self) {
        self.is_new.notified().await;
    }

    /// The pending requests for a shard.
    pub fn waiting(&self, shard: ShardId) -> Vec<u64> {
        let results = self.results.lock();
        let of_shard = results.range((shard, 0)..=(shard, u64::MAX));
        let waiting = of_shard.filter(|(_, done)| done.is_none());
        waiting.map(|((_, request), _)| *request).collect()
    }

    /// Completes requests for a shard. `damaged` is the number of segments that could not be
    /// compacted. `requests` must be what `waiting` returned before the compaction began: a later
    /// request may concern messages that it has missed.
    pub fn done(&self, shard: ShardId, requests: &[u64], damaged: u32) {
        let mut results = self.results.lock();
        for request in requests {
            results.insert((shard, *request), Some(damaged));
        }
        self.is_done.notify_waiters();
    }
}

impl ColdTier {
    /// Requests the compaction of all segments of a shard with deleted messages. Returns the number
    /// of damaged segments that still have such messages; `None` if it is not done within a second.
    /// The caller then repeats the call with the same number.
    pub async fn request_compaction(&self, shard: ShardId, request: u64) -> Option<u32> {
        let requests = &self.compaction_requests;
        requests.request_and_wait(shard, request).await
    }
}
