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
use rand::RngExt as _;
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

/// The time of the runtime, which tests can pause.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl WorkQueue {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(|held| held.into_inner())
    }

    /// Records that a resource or one of its objects has changed.
    pub fn touch(&self, key: Key) {
        self.queue().touch(key, now());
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
            let mut wake_at = now() + LEADS_POLL;
            while may_start() {
                // Hold the lock through `begin`. Otherwise a watch could report a recreated
                // resource after `begin` has found none, and `remove` would drop that report.
                let mut queue = self.queue();
                let at = now();
                let Some(key) = queue.take(at, limit) else {
                    wake_at = queue
                        .next_due(at, limit)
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
                    self.queue().done(&key, result, now(), jitter);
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
            () = queue.run(Limit::Timed(1), &|| true, &begin) => unreachable!(),
            retried = tokio::time::timeout(Duration::from_secs(30), twice) => {
                assert_eq!(retried, Ok(Some(())));
            }
        }
    }

    /// Runs 500 clusters, of which each fifth hangs from `HANG_FROM` on. Returns the longest time
    /// by which a healthy one was late from then on.
    async fn longest_delay(namespaces: usize) -> Duration {
        const HANG_FROM: Duration = Duration::from_secs(300);
        const TIMEOUT: Duration = Duration::from_secs(90);
        const INTERVAL: Duration = Duration::from_secs(30);
        const WORK: Duration = Duration::from_millis(50);
        let (queue, start) = (WorkQueue::default(), now());
        // The time at which each cluster is due at the latest, with the jitter.
        let (due, longest) = (Mutex::new(vec![start; 500]), Mutex::new(Duration::ZERO));
        for number in 0..500 {
            queue.touch(((number % namespaces).to_string(), number.to_string()));
        }
        let begin = |key: &Key| -> Option<Reconciliation> {
            let number: usize = key.1.parse().expect("a number");
            let is_failing = now() >= start + HANG_FROM;
            let hangs = is_failing && number.is_multiple_of(5);
            let next = now() + WORK + INTERVAL.mul_f64(1.1);
            let was_due = std::mem::replace(&mut due.lock().expect("a lock")[number], next);
            if is_failing && !hangs {
                let mut longest = longest.lock().expect("a lock");
                *longest = now().saturating_duration_since(was_due).max(*longest);
            }
            Some(Box::pin(async move {
                tokio::time::sleep(if hangs { TIMEOUT } else { WORK }).await;
                (!hangs).then_some(INTERVAL)
            }))
        };
        let run = queue.run(Limit::Timed(8), &|| true, &begin);
        let ended = tokio::time::timeout(HANG_FROM + 2 * TIMEOUT, run).await;
        assert!(ended.is_err());

        // A cluster that never ran again is late, too.
        let due = due.lock().expect("a lock");
        let healthy = (0..500_usize).filter(|number| !number.is_multiple_of(5));
        let waiting = healthy.map(|number| now().saturating_duration_since(due[number]));
        waiting.fold(*longest.lock().expect("a lock"), Duration::max)
    }

    #[tokio::test(start_paused = true)]
    async fn healthy_clusters_keep_their_interval_when_100_of_500_hang() {
        for namespaces in [1, 7, 500] {
            let delay = longest_delay(namespaces).await;
            assert!(
                delay < Duration::from_secs(3),
                "{delay:?} in {namespaces} namespaces"
            );
        }
    }
}
