//! Keeps a replica's state as it was at a `Checksum` command, until a caller computes its checksum.
//!
//! Checksums show whether the replicas of a shard have the same state. The caller proposes the
//! command with a random number, its *nonce*. The command is in the Raft log, so all replicas pin
//! their state at the same index. The caller then asks each replica for the checksum of a range of
//! keys under that nonce.
//!
//! Owner of the state: the pinned snapshots. They are only in memory, so a restart drops them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use carillon_store::ShardSnapshot;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Maximum number of pinned snapshots of a replica, and of remembered nonces.
const REQUESTS_MAX: usize = 16;
/// How long a snapshot waits for its caller, who asks directly after the command. A replica that
/// replays its log has no caller, and a snapshot keeps deleted data on the disk.
const PIN_TIME: Duration = Duration::from_secs(15);

/// The state at a request for a checksum.
struct Pinned {
    nonce: u64,
    /// The index of the request's log entry.
    index: u64,
    snapshot: ShardSnapshot,
}

/// The entry that requests the checksum may never be applied here: the replica got a snapshot
/// instead, or is being deleted.
#[derive(Debug, thiserror::Error)]
#[error(
    "the replica may have skipped the checksum request because of a snapshot, or is being deleted; retry"
)]
pub struct ChecksumSkipped;

/// The requests for checksums of one replica.
pub struct Checksums {
    pinned: Mutex<VecDeque<Pinned>>,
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
            pinned: Mutex::new(VecDeque::new()),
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
        if requested.len() > REQUESTS_MAX {
            requested.pop_front();
        }
        true
    }

    /// Keeps the state at the log entry of a request for [`Self::take`].
    pub fn pin(self: &Arc<Self>, nonce: u64, index: u64, snapshot: ShardSnapshot) {
        let mut pinned = self.pinned.lock();
        pinned.push_back(Pinned {
            nonce,
            index,
            snapshot,
        });
        if pinned.len() > REQUESTS_MAX {
            pinned.pop_front();
        }
        drop(pinned);
        self.changed.send_modify(|count| *count += 1);

        let me = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(PIN_TIME).await;
            me.upgrade().and_then(|me| me.remove(nonce));
        });
    }

    /// Drops the snapshots and ends all waiting calls, because a snapshot was installed or the replica
    /// stops. Their entries may never be applied.
    pub fn skip_waiting(&self) {
        self.pinned.lock().clear();
        self.skipped.fetch_add(1, Ordering::AcqRel);
        self.changed.send_modify(|count| *count += 1);
    }

    /// Waits for the log entry of a request. Returns its index, and the state at it. The caller needs a
    /// timeout, because an unknown or dropped nonce never gets an answer.
    ///
    /// # Errors
    /// [`ChecksumSkipped`].
    pub async fn take(&self, nonce: u64) -> Result<(u64, ShardSnapshot), ChecksumSkipped> {
        // Subscribe before the checks, so that no entry is missed in between.
        let mut changed = self.changed.subscribe();
        let skipped = self.skipped.load(Ordering::Acquire);
        loop {
            changed.borrow_and_update();
            if let Some(pinned) = self.remove(nonce) {
                return Ok((pinned.index, pinned.snapshot));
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

    fn remove(&self, nonce: u64) -> Option<Pinned> {
        let mut pinned = self.pinned.lock();
        let at = pinned.iter().position(|pinned| pinned.nonce == nonce)?;
        pinned.remove(at)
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
        for other in 100..100 + REQUESTS_MAX as u64 {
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
            async move { checksums.take(7).await }
        });
        while checksums.changed.receiver_count() == 0 {
            tokio::task::yield_now().await;
        }
        checksums.skip_waiting();
        assert!(waits.await.unwrap().is_err());
    }
}
