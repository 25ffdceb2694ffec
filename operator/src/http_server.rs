//! The server for probes and metrics of the operator. Each Pod of the Kubernetes cluster can reach
//! it, so its connections are limited in number, size and time.
//!
//! A new connection evicts the oldest one of the address that has most. So no other address can
//! keep the kubelet from its probes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::task::AbortHandle;

/// Maximum number of connections.
const CONNECTIONS_MAX: usize = 64;
/// Time limit of a connection. It serves one request.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);
/// Size of a connection's read buffer, in bytes. It is larger than any valid headers.
const BUFFER_BYTES_MAX: usize = 16 << 10;
/// Delay before a retry after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Binds an address. On a kernel without IPv6, `[::]` means all addresses of IPv4.
pub async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    }
}

/// Serves until the process ends.
pub async fn serve(listener: TcpListener, app: Router) {
    let mut http = http1::Builder::new();
    // `CONNECTION_TIME_MAX` bounds the whole connection, so the headers need no timeout of their
    // own.
    http.keep_alive(false)
        .header_read_timeout(None)
        .max_buf_size(BUFFER_BYTES_MAX);
    // The oldest one first.
    let mut open: Vec<(IpAddr, AbortHandle)> = Vec::new();
    loop {
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept connection; will retry");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        open.retain(|(_, task)| !task.is_finished());
        if open.len() >= CONNECTIONS_MAX {
            let addresses: Vec<IpAddr> = open.iter().map(|(address, _)| *address).collect();
            open.remove(victim(&addresses)).1.abort();
        }
        let service = TowerToHyperService::new(app.clone());
        let served = http.serve_connection(TokioIo::new(stream), service);
        // Errors of a connection are ignored: the client has disconnected.
        let task = tokio::spawn(tokio::time::timeout(CONNECTION_TIME_MAX, served));
        open.push((from.ip(), task.abort_handle()));
        // Lets the new connection run, and an aborted one close, before a flood brings the next
        // one.
        tokio::task::yield_now().await;
    }
}

/// The first position of the most frequent address.
fn victim(addresses: &[IpAddr]) -> usize {
    let count = |at: &usize| {
        addresses
            .iter()
            .filter(|address| **address == addresses[*at])
            .count()
    };
    // `max_by_key` returns the last of equal maxima, so `rev` makes that the oldest connection.
    (0..addresses.len()).rev().max_by_key(count).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    #[test]
    fn oldest_connection_of_most_frequent_address_is_evicted() {
        let addresses = [1, 2, 3, 2].map(|host| IpAddr::from([10, 0, 0, host]));
        assert_eq!(victim(&addresses), 1);
    }

    #[tokio::test]
    async fn probe_is_answered_while_port_is_full() -> std::io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        tokio::spawn(serve(listener, Router::new().fallback(async || "ok")));
        let mut unfinished = Vec::new();
        for _ in 0..=CONNECTIONS_MAX {
            unfinished.push(TcpStream::connect(address).await?);
        }
        let mut probe = TcpStream::connect(address).await?;
        probe.write_all(b"GET /healthz HTTP/1.1\r\n\r\n").await?;
        let mut answer = String::new();
        probe.read_to_string(&mut answer).await?;
        assert!(answer.ends_with("ok"), "{answer}");
        assert!(unfinished[0].read_u8().await.is_err());
        Ok(())
    }
}
