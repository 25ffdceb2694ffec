//! Decides when pushed messages are sent: after a pause at once, and under load for all streams
//! together, once an interval.
//!
//! Each shard commits deliveries at its own times. Waking streams after each commit would cause a
//! write to the connection for every few frames, and a read at the client. Together, one write
//! carries the frames of all streams of a connection.
//!
//! Owner of the state: the list of wakers, under its mutex. Invariant: a stream's body is listed at
//! most once, since its waker is taken from it.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Interval between two rounds under load.
const PUSH_INTERVAL: Duration = Duration::from_millis(5);

/// Decides when streams send pushed messages: at once after a pause, together once an interval
/// under load.
#[derive(Debug, Default)]
pub(crate) struct PushRounds {
    waiting: Mutex<Vec<Waker>>,
    wake: Notify,
}

impl PushRounds {
    /// Adds response bodies to the next round.
    pub fn add(&self, wakers: Vec<Waker>) {
        if wakers.is_empty() {
            return;
        }
        let first = {
            let mut waiting = self.waiting.lock();
            let first = waiting.is_empty();
            waiting.extend(wakers);
            first
        };
        if first {
            self.wake.notify_one();
        }
    }

    /// Runs the rounds until the node stops.
    pub async fn run(self: Arc<Self>) {
        let mut next = Instant::now();
        loop {
            self.wake.notified().await;
            tokio::time::sleep_until(next).await;
            next = Instant::now() + PUSH_INTERVAL;
            let round = std::mem::take(&mut *self.waiting.lock());
            round.into_iter().for_each(Waker::wake);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::task::{ArcWake, waker};
    use std::sync::atomic::{AtomicU32, Ordering};

    #[derive(Default)]
    struct Count(AtomicU32);

    impl ArcWake for Count {
        fn wake_by_ref(me: &Arc<Self>) {
            me.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn first_push_is_sent_at_once_and_later_ones_together() {
        let (rounds, count) = (Arc::new(PushRounds::default()), Arc::new(Count::default()));
        let woken = || count.0.load(Ordering::Relaxed);
        tokio::spawn(rounds.clone().run());
        rounds.add(vec![waker(count.clone())]);
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(woken(), 1);
        rounds.add(vec![waker(count.clone())]);
        rounds.add(vec![waker(count.clone()), waker(count.clone())]);
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(woken(), 1);
        tokio::time::sleep(PUSH_INTERVAL).await;
        assert_eq!(woken(), 4);
    }
}
