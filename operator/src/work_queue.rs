//! Runs the reconciliations of one kind of resource when its [`Queue`] says that they are due.
//!
//! [`Queue`] has the order, the back-off and the fairness between namespaces. This module adds the
//! clock and the tasks. Watches call `touch` or `add`, and the controller awaits `run`, which never
//! returns.

use std::panic::AssertUnwindSafe;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rand::Rng as _;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::queue::{Key, Limit, Queue};

/// Interval in which a standby operator checks whether it has become the leader. No event
/// reports a change of `may_start`, so [`WorkQueue::run`] never sleeps longer.
pub const LEADS_POLL: Duration = Duration::from_secs(1);

/// Results in the time until the next reconciliation, or in `None` after a failure.
pub type Reconciliation = BoxFuture<'static, Option<Duration>>;

/// A queue that watches fill. It has at most one entry for each resource.
#[derive(Default)]
pub struct WorkQueue {
    queue: Mutex<Queue>,
    touched: Notify,
}

impl WorkQueue {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(|held| held.into_inner())
    }

    /// Records that a resource or one of its objects has changed.
    pub fn touch(&self, key: Key) {
        self.queue().touch(key, Instant::now());
        self.touched.notify_one();
    }

    /// Like [`WorkQueue::touch`], but a resource that is in the queue keeps its time.
    pub fn add(&self, key: Key) {
        let is_known = self.queue().contains(&key);
        if !is_known {
            self.touch(key);
        }
    }

    /// Starts reconciliations while `may_start` holds, as many as `limit` allows. `begin`
    /// returns `None` for a resource that no longer exists. Dropping the future aborts them all.
    ///
    /// `begin` runs under the queue's lock, so it must not call `touch` or `add`.
    pub async fn run(
        &self,
        limit: Limit,
        may_start: &(dyn Fn() -> bool + Sync),
        begin: &(dyn Fn(&Key) -> Option<Reconciliation> + Sync),
    ) {
        let mut running: JoinSet<(Key, Option<Duration>)> = JoinSet::new();
        loop {
            let mut wake_at = Instant::now() + LEADS_POLL;
            while may_start() && limit.free_slots(running.len()) > 0 {
                // Hold the lock through `begin`. Otherwise a watch could report a recreated
                // resource after `begin` has found none, and `remove` would drop that report.
                let mut queue = self.queue();
                let free_slots = limit.free_slots(running.len());
                let Some(key) = queue.take(Instant::now(), free_slots) else {
                    wake_at = queue
                        .next_due(free_slots)
                        .map_or(wake_at, |due| due.min(wake_at));
                    break;
                };
                match begin(&key) {
                    Some(task) => {
                        // A panic counts as a failure, so that the queue retries the resource.
                        let task = AssertUnwindSafe(task).catch_unwind();
                        running.spawn(async move { (key, task.await.ok().flatten()) });
                    }
                    None => queue.remove(&key),
                }
            }
            // Cancel-safe: each arm either takes a result or only waits.
            tokio::select! {
                () = self.touched.notified() => {}
                () = tokio::time::sleep_until(wake_at.into()) => {}
                // No task gives an error here, because each catches its panic.
                Some(Ok((key, result))) = running.join_next() => {
                    let jitter = rand::rng().random::<f64>();
                    self.queue().done(&key, result, Instant::now(), jitter);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn resource_is_retried_when_its_reconciliation_panics() {
        let queue = WorkQueue::default();
        queue.touch(("demo".to_owned(), "chat".to_owned()));
        let (begun, mut attempts) = tokio::sync::mpsc::unbounded_channel();
        let begin = |_: &Key| -> Option<Reconciliation> {
            begun.send(()).expect("the test receives");
            Some(Box::pin(async { panic!("a bug") }))
        };
        let twice = async { attempts.recv().await.and(attempts.recv().await) };
        tokio::select! {
            () = queue.run(Limit::Hard(1), &|| true, &begin) => unreachable!(),
            retried = tokio::time::timeout(Duration::from_secs(30), twice) => {
                assert_eq!(retried, Ok(Some(())));
            }
        }
    }
}
