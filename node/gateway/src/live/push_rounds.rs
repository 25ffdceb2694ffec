//! Wakes the streams of a burst of pushes together, without a pause.
//!
//! A log entry or a packet of another node often has several frames for one stream. If the first
//! frame woke the stream, another thread would write it at once, and each further one with its own
//! system call. So pushes only collect wakers here. The task of the rounds runs next on the pushing
//! thread, when the pushing task has queued all frames, and wakes the streams.
//!
//! A push is a change that a shard's leader sends to this node for its streams. "Runs next" relies
//! on Tokio, which runs a task that was just woken on the same thread, as soon as the waking task
//! yields.
//!
//! Owner of the state: the list of wakers, under its mutex. Invariant: a stream's body is listed at
//! most once, since its waker is taken from it.

use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Wakes the streams that got pushes, once the pushing task yields.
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

        // If the list had wakers, a round is already requested and takes these, too.
        if first {
            self.wake.notify_one();
        }
    }

    /// Runs the rounds until the node stops.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.wake.notified().await;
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
    async fn each_burst_is_woken_together_and_without_pause() {
        let (rounds, count) = (Arc::new(PushRounds::default()), Arc::new(Count::default()));
        let woken = || count.0.load(Ordering::Relaxed);
        tokio::spawn(rounds.clone().run());
        for before in [0, 3, 6] {
            rounds.add(vec![waker(count.clone())]);
            rounds.add(vec![waker(count.clone()), waker(count.clone())]);
            assert_eq!(woken(), before);
            tokio::task::yield_now().await;
            assert_eq!(woken(), before + 3);
        }
    }
}
