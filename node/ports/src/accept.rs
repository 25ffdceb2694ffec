//! Takes connections from the kernel's listen queue, and keeps their wait in it short.
//!
//! If connections arrive faster than the node accepts them, each waits in the queue until its client
//! has timed out, and the node works only for clients that have gone. So a queue that has not been
//! empty for too long is flushed: closing a connection costs far less than its handshake. This is the
//! idea of CoDel, with the drop of the whole queue in place of single packets.
//!
//! Owner of the state: the task that accepts.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{coop, yield_now};
use tokio::time::Instant;

use crate::http::LISTEN_QUEUE_MAX;
use crate::overload::OverloadMonitor;

/// Maximum time for which the queue is not empty. It is just below the 3 s for which an SDK waits
/// for its first frame, and no shorter, because a flush has a price. An accepted client that is
/// rejected learns when to return, while a client whose connection is closed returns at once.
const BACKLOG_TIME_MAX: Duration = Duration::from_millis(2_500);
/// Minimum number of connections accepted in that time. After a mere stall, the few that wait are served.
const BACKLOG_CONNECTIONS_MIN: u32 = 256;
/// Number of connections that a flush closes before the other tasks run.
const FLUSH_BATCH: u32 = 128;

type Accepted = io::Result<(TcpStream, SocketAddr)>;

/// The listen queue of a port.
pub(crate) struct ListenQueue {
    listener: TcpListener,
    /// Counts the flushed connections. `None`: the queue is never flushed.
    pub overload: Option<Arc<OverloadMonitor>>,
    /// Since when the queue has not been empty, and the connections accepted since.
    backlog: Mutex<Option<(Instant, u32)>>,
}

impl ListenQueue {
    pub fn new(listener: TcpListener) -> Self {
        Self {
            listener,
            overload: None,
            backlog: Mutex::new(None),
        }
    }

    /// Waits for the next connection. Cancel-safe.
    pub async fn accept(&self) -> Accepted {
        if let Some(overload) = &self.overload {
            // `try_accept` never yields, so this lets other tasks run while the queue stays full.
            coop::consume_budget().await;
            if self.is_overdue() {
                self.flush(overload).await;
            } else if let Some(accepted) = self.try_accept() {
                self.backlog.lock().get_or_insert((Instant::now(), 0)).1 += 1;
                return accepted;
            }

            // The queue was empty or has just been flushed, so the backlog has ended.
            *self.backlog.lock() = None;
        }
        self.listener.accept().await
    }

    /// Returns `None` if the queue is empty.
    fn try_accept(&self) -> Option<Accepted> {
        // A task without budget in the runtime would get `Pending`, which looks like an empty
        // queue.
        coop::unconstrained(self.listener.accept()).now_or_never()
    }

    fn is_overdue(&self) -> bool {
        self.backlog.lock().is_some_and(|(since, accepted)| {
            accepted >= BACKLOG_CONNECTIONS_MIN && since.elapsed() >= BACKLOG_TIME_MAX
        })
    }

    /// Accepts and closes the waiting connections. It stops after one full queue, so that it also
    /// ends while new connections keep arriving.
    async fn flush(&self, overload: &OverloadMonitor) {
        for closed in 1..=LISTEN_QUEUE_MAX {
            let Some(Ok(_)) = self.try_accept() else {
                return;
            };
            overload.count_closed_connection();
            if closed.is_multiple_of(FLUSH_BATCH) {
                yield_now().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use carillon_metrics::Registry;

    use super::*;

    #[tokio::test]
    async fn queue_that_stays_long_is_flushed_and_serves_new_clients() {
        let listener = crate::http::bind("a test", ([127, 0, 0, 1], 0).into()).expect("a port");
        let address = listener.local_addr().expect("bound");
        let mut queue = ListenQueue::new(listener);
        queue.overload = Some(OverloadMonitor::new(
            BACKLOG_TIME_MAX,
            &mut Registry::default(),
        ));
        let connect = || std::net::TcpStream::connect(address).expect("connects");
        let mut clients = Vec::from_iter((0..BACKLOG_CONNECTIONS_MIN + 10).map(|_| connect()));

        // A stall alone flushes nothing.
        tokio::time::pause();
        for _ in 0..=BACKLOG_CONNECTIONS_MIN {
            queue.accept().await.expect("accepted");
            tokio::time::advance(BACKLOG_TIME_MAX).await;
        }
        assert!(queue.accept().now_or_never().is_none());
        let last = clients.last_mut().expect("a client");
        assert_eq!(last.read(&mut [0]).expect("closed"), 0);

        let new = connect();
        let (_, from) = queue.accept().await.expect("accepted");
        assert_eq!(from, new.local_addr().expect("connected"));
    }
}
