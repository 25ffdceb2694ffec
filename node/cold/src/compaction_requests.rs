//! Requests to compact segments of a shard, so that deleted messages leave the object store. They come
//! from the pass over all segments, and from erasures of users.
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
use std::collections::btree_map::Entry;
use std::time::Duration;

use carillon_core::ShardId;
use carillon_routing::query::Compaction;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::ColdTier;

/// Maximum number of stored requests.
const REQUESTS_MAX: usize = 4_096;
/// How long a call waits for its request to be done.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
enum RequestState {
    Pending(Compaction),
    /// With the number of segments that could not be compacted because they are damaged.
    Done(u32),
}

/// The requests for compactions, by shard and request number.
#[derive(Default)]
pub struct CompactionRequests {
    results: Mutex<BTreeMap<(ShardId, u64), RequestState>>,
    is_new: Notify,
    is_done: Notify,
}

impl CompactionRequests {
    fn add(&self, shard: ShardId, request: u64, compaction: Compaction) {
        let mut results = self.results.lock();
        if results.len() >= REQUESTS_MAX {
            // Nothing else removes results. Clearing loses no request, because the callers repeat
            // theirs. At worst a shard is checked once more.
            results.clear();
        }
        // A repeated call does not wake the job, which retries a failed request at its next scan.
        if let Entry::Vacant(entry) = results.entry((shard, request)) {
            entry.insert(RequestState::Pending(compaction));
            self.is_new.notify_one();
        }
    }

    async fn wait_until_done(&self, shard: ShardId, request: u64) -> Option<u32> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            // Create this before the result is read, so that no completion is missed.
            let done = self.is_done.notified();
            if let Some(RequestState::Done(damaged)) = self.results.lock().get(&(shard, request)) {
                return Some(*damaged);
            }
            timeout_at(deadline, done).await.ok()?;
        }
    }

    /// Waits for a request that was added since the last call. Cancel-safe.
    pub async fn wait_for_new(&self) {
        self.is_new.notified().await;
    }

    /// The pending requests for a shard, with their numbers.
    pub fn waiting(&self, shard: ShardId) -> Vec<(u64, Compaction)> {
        let results = self.results.lock();
        let of_shard = results.range((shard, 0)..=(shard, u64::MAX));
        let waiting = of_shard.filter_map(|((_, request), state)| match state {
            RequestState::Pending(compaction) => Some((*request, *compaction)),
            RequestState::Done(_) => None,
        });
        waiting.collect()
    }

    /// Completes a request. `damaged` is the number of segments that could not be compacted.
    pub fn done(&self, shard: ShardId, request: u64, damaged: u32) {
        let done = RequestState::Done(damaged);
        self.results.lock().insert((shard, request), done);
        self.is_done.notify_waiters();
    }
}

impl ColdTier {
    /// Requests a compaction of a shard's segments. Returns the number of damaged segments that still have
    /// deleted messages; `None` if it is not done within a second. The caller then repeats the call with the
    /// same number.
    pub async fn request_compaction(
        &self,
        shard: ShardId,
        request: u64,
        compaction: Compaction,
    ) -> Option<u32> {
        let requests = &self.compaction_requests;
        requests.add(shard, request, compaction);
        requests.wait_until_done(shard, request).await
    }
}
