//! Limits the number of streams and waiting calls on this node.
//!
//! The session table takes a permit for each stream and each `Sync` call that waits for entries. A
//! stopping node waits until all permits are returned.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use carillon_api::error::Failure;
use tokio::sync::Notify;

/// Counts the permits in use, up to `sessions_max`, and notifies when none is left.
#[derive(Debug, Default)]
pub(super) struct SessionPermits {
    in_use: AtomicUsize,
    emptied: Notify,
}

/// A permit for a stream or a waiting call; dropping it returns it.
#[derive(Debug)]
pub(crate) struct SessionPermit(Arc<SessionPermits>);

impl SessionPermits {
    /// Acquires a permit.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when `max` permits are in use.
    pub fn acquire(self: &Arc<Self>, max: usize) -> Result<SessionPermit, Failure> {
        let in_use = self.in_use.fetch_add(1, Ordering::AcqRel);
        // From here on, dropping the permit returns it.
        let permit = SessionPermit(self.clone());
        if in_use >= max {
            return Err(Failure::rate_limited(
                "sessions_max",
                max as u64,
                in_use as u64 + 1,
            ));
        }
        Ok(permit)
    }

    /// The number of permits in use.
    pub fn in_use(&self) -> usize {
        self.in_use.load(Ordering::Acquire)
    }

    /// Waits until no permit is in use.
    pub async fn empty(&self) {
        loop {
            // Subscribe before the check, so that a permit that is returned in between still wakes
            // this task.
            let emptied = self.emptied.notified();
            if self.in_use() == 0 {
                return;
            }
            emptied.await;
        }
    }
}

impl Drop for SessionPermit {
    fn drop(&mut self) {
        if self.0.in_use.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.emptied.notify_waiters();
        }
    }
}
