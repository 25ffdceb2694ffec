//! Binds the ports of the node.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::{TcpListener, TcpSocket};

/// Maximum number of connections that wait to be accepted. A full queue drops a connection, whose
/// client repeats it only after a second. Linux lowers this to `net.core.somaxconn`.
pub(crate) const LISTEN_QUEUE_MAX: u32 = 65_535;

/// Binds a port. On a kernel without IPv6, `[::]` means all addresses of IPv4. An error names the
/// address.
pub fn bind(what: &'static str, address: SocketAddr) -> anyhow::Result<TcpListener> {
    let lacks_ipv6 = |error: &io::Error| error.raw_os_error() == Some(libc::EAFNOSUPPORT);
    let bound = match listen(address) {
        Err(error) if lacks_ipv6(&error) && address.ip() == Ipv6Addr::UNSPECIFIED => {
            listen((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        bound => bound,
    };
    bound.map_err(|error| {
        anyhow::anyhow!(
            "cannot listen on {address} for {what}: {error}; check that the address is free and belongs to this machine"
        )
    })
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // The connections of the previous process may still be in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_QUEUE_MAX)
}
