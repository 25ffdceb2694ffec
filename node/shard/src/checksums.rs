//! Checksums of a replica's state. They are computed in the background when a `Checksum` command is
//! applied, and kept for the callers that asked for them.
//!
//! They show whether the replicas of a shard have the same state. The caller proposes the command
//! with a random number, its *nonce*, and asks each replica for the result under that nonce. The
//! command is in the Raft log, so all replicas hash their state at the same index.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use carillon_store::{Checksum, ShardSnapshot};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Maximum number of stored results of a replica.
/// It also limits the remembered nonces. A caller must fetch its result before this many later ones
/// are stored. Both lists are only in memory, so a restart empties them.
const RESULTS_MAX: usize = 16;

/// The result of a checksum request, and the log index at which it holds.
#[derive(Debug, Clone)]
pub struct ChecksumResult {
    /// The number of the request.
    pub nonce: u64,
    /// The index of the log entry that requested the checksum.
    pub index: u64,
    /// The checksum, or why it could not be computed.
    pub checksum: Result<Checksum, String>,
}

/// The entry that requests the checksum may never be applied here: the replica got a snapshot
/// instead, or is being deleted.
#[derive(Debug, thiserror::Error)]
#[error(
    "the replica may have skipped the checksum request because of a snapshot, or is being deleted; retry"
)]
pub struct ChecksumSkipped;

/// The checksum results of one replica.
pub struct Checksums {
    results: Mutex<VecDeque<ChecksumResult>>,
    /// The nonces of the most recent requests.
    requested: Mutex<VecDeque<u64>>,
    /// Counts the calls of `skip_waiting`. A waiting call ends when this number changes.
    skipped: AtomicU64,
    /// Wakes the waiting calls. The value has no meaning.
    changed: watch::Sender<u64>,
}

impl Default for Checksums {
    fn default() -> Self {
        Self {
            results: Mutex::new(VecDeque::new()),
            requested: Mutex::new(VecDeque::new()),
            skipped: AtomicU64::new(0),
            changed: watch::Sender::new(0),
        }
    }
}

impl Checksums {
    /// Whether no earlier entry had this nonce. The router may propose a request again if its
    /// outcome was unknown. All replicas answer only the first one.
    /// A second result would have a later index, and the caller could compare states of two
    /// indexes.
    pub fn is_first(&self, nonce: u64) -> bool {
        let mut requested = self.requested.lock();
        if requested.contains(&nonce) {
            return false;
        }
        requested.push_back(nonce);
        if requested.len() > RESULTS_MAX {
            requested.pop_front();
        }
        true
    }

    /// Computes a checksum on a blocking thread, and stores the result.
    pub fn compute(self: &Arc<Self>, nonce: u64, index: u64, snapshot: ShardSnapshot) {
        let me = self.clone();
        tokio::task::spawn_blocking(move || {
            let checksum = snapshot.checksum().map_err(|error| error.to_string());
            let mut results = me.results.lock();
            results.push_back(ChecksumResult {
                nonce,
                index,
                checksum,
            });
            if results.len() > RESULTS_MAX {
                results.pop_front();
            }
            drop(results);
            me.changed.send_modify(|count| *count += 1);
        });
    }

    /// Ends all waiting calls, because a snapshot was installed or the replica stops. Their entries
    /// may never be applied.
    pub fn skip_waiting(&self) {
        self.skipped.fetch_add(1, Ordering::AcqRel);
        self.changed.send_modify(|count| *count += 1);
    }

    /// Waits for the result of a request. The caller needs a timeout, because an unknown or evicted
    /// nonce never gets a result.
    ///
    /// # Errors
    /// [`ChecksumSkipped`].
    pub async fn wait(&self, nonce: u64) -> Result<ChecksumResult, ChecksumSkipped> {
        // Subscribe before the checks, so that no result is missed in between.
        let mut changed = self.changed.subscribe();
        let skipped = self.skipped.load(Ordering::Acquire);
        loop {
            changed.borrow_and_update();
            if let Some(result) = self
                .results
                .lock()
                .iter()
                .find(|result| result.nonce == nonce)
            {
                return Ok(result.clone());
            }
            if self.skipped.load(Ordering::Acquire) != skipped {
                return Err(ChecksumSkipped);
            }
            if changed.changed().await.is_err() {
                // Cannot happen, because `self` has the sender. The caller's timeout ends the wait.
                std::future::pending::<()>().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_checksum_requests_share_result() {
        let checksums = Checksums::default();
        assert!(checksums.is_first(7));
        assert!(!checksums.is_first(7));
        for other in 100..100 + RESULTS_MAX as u64 {
            assert!(checksums.is_first(other));
        }
        assert!(
            checksums.is_first(7),
            "only the most recent nonces are remembered"
        );
    }

    #[tokio::test]
    async fn snapshot_ends_waiting_checksum_calls() {
        let checksums = Arc::new(Checksums::default());
        let waits = tokio::spawn({
            let checksums = checksums.clone();
            async move { checksums.wait(7).await }
        });
        while checksums.changed.receiver_count() == 0 {
            tokio::task::yield_now().await;
        }
        checksums.skip_waiting();
        assert!(waits.await.unwrap().is_err());
    }
}
