//! Opens TCP connections to names, with at most one DNS lookup for each name at a time.
//!
//! A lookup blocks a thread, and cannot be cancelled. If each attempt to connect began its own, a slow
//! DNS server would get more and more queries, and they would take the threads that read the disk. So
//! an attempt that times out leaves its lookup to the next one.
//!
//! Owner of the state: [`Lookups`].

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use carillon_process::task;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::net::TcpStream;

/// An answer waits this long for an attempt that uses it. Links repeat their attempts more often.
const ANSWER_TTL: Duration = Duration::from_secs(3);

type Lookup = Shared<BoxFuture<'static, Result<Vec<SocketAddr>, Arc<io::Error>>>>;
/// Blocks until it has the IP addresses of `host:port`.
type Resolver = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The lookups that run, or whose answer no attempt has used yet.
pub(crate) struct Lookups {
    resolver: Arc<Resolver>,
    by_address: Mutex<BTreeMap<String, Lookup>>,
}

impl Lookups {
    /// Uses the resolver of the operating system.
    pub(crate) fn new() -> Arc<Self> {
        Self::with(Arc::new(|address| Ok(address.to_socket_addrs()?.collect())))
    }

    fn with(resolver: Arc<Resolver>) -> Arc<Self> {
        Arc::new(Self {
            resolver,
            by_address: Mutex::default(),
        })
    }

    /// Connects to `host:port`. The caller limits the time.
    pub(crate) async fn connect(self: &Arc<Self>, address: &str) -> io::Result<TcpStream> {
        if let Ok(numeric) = address.parse::<SocketAddr>() {
            return TcpStream::connect(numeric).await;
        }

        let lookup = self.join(address);
        let connected = match lookup.clone().await {
            Ok(found) => TcpStream::connect(found.as_slice()).await,
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        };
        // A node that restarts may get another IP address, so the next attempt asks again.
        self.forget(address, &lookup);
        connected
    }

    /// Returns the lookup of an address. Begins one if there is none.
    fn join(self: &Arc<Self>, address: &str) -> Lookup {
        let mut by_address = self.by_address.lock();
        if let Some(lookup) = by_address.get(address) {
            return lookup.clone();
        }

        let (resolver, name) = (self.resolver.clone(), address.to_owned());
        let answer = async move {
            let found = task::run_blocking(move || resolver(&name)).await;
            found.map_err(io::Error::other).flatten().map_err(Arc::new)
        };
        let lookup = answer.boxed().shared();
        by_address.insert(address.to_owned(), lookup.clone());

        let (lookups, address, own) = (self.clone(), address.to_owned(), lookup.clone());
        task::spawn(async move {
            let _ = own.clone().await;
            tokio::time::sleep(ANSWER_TTL).await;
            lookups.forget(&address, &own);
        });
        lookup
    }

    /// Removes a lookup, unless a later one has replaced it.
    fn forget(&self, address: &str, lookup: &Lookup) {
        let mut by_address = self.by_address.lock();
        if (by_address.get(address)).is_some_and(|known| known.ptr_eq(lookup)) {
            by_address.remove(address);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    const PEER: &str = "chat-1.example:7500";

    #[tokio::test]
    async fn attempts_that_time_out_share_one_lookup() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (found, queries) = (listener.local_addr()?, Arc::new(AtomicUsize::new(0)));
        // The DNS server hangs until `is_slow` is dropped.
        let (is_slow, recovery) = mpsc::sync_channel::<()>(0);
        let (recovery, counted) = (Mutex::new(recovery), queries.clone());
        let lookups = Lookups::with(Arc::new(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            let _ = recovery.lock().recv();
            Ok(vec![found])
        }));

        for _ in 0..20 {
            let attempt = timeout(Duration::from_millis(1), lookups.connect(PEER));
            assert!(attempt.await.is_err());
        }
        drop(is_slow);
        lookups.connect(PEER).await?;
        assert_eq!(queries.load(Ordering::Relaxed), 1);

        // An answer that was used is not used again.
        lookups.connect(PEER).await?;
        assert_eq!(queries.load(Ordering::Relaxed), 2);
        Ok(())
    }
}
