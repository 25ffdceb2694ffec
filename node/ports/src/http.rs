//! Binds the ports of the node.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::TcpListener;

/// Binds a port. On a kernel without IPv6, `[::]` means all addresses of IPv4. An error names the
/// address.
pub async fn bind(what: &'static str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    let lacks_ipv6 = |error: &std::io::Error| error.raw_os_error() == Some(libc::EAFNOSUPPORT);
    let bound = match TcpListener::bind(address).await {
        Err(error) if lacks_ipv6(&error) && address.ip() == Ipv6Addr::UNSPECIFIED => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    };
    bound.map_err(|error| {
        anyhow::anyhow!(
            "cannot listen on {address} for {what}: {error}; check that the address is free and belongs to this machine"
        )
    })
}
