//! Finds the address of a client behind a trusted proxy. A TCP proxy names its client in a header of the
//! PROXY protocol, before the first byte of TLS. An HTTP proxy names it in `X-Forwarded-For`. The node
//! believes either only from the addresses that the configuration lists.
//!
//! Each header has its own list, because behind a TCP proxy the client writes `X-Forwarded-For`.
//! The node does not notice a listed proxy that writes no header, and then believes that proxy's
//! clients. An address grants no access, so this affects only limits and records.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll, ready};

use carillon_config::{Cidr, ClientConfig};
use http::HeaderMap;
use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::io::ReadBuf;
use tokio::net::TcpStream;

/// Maximum size of a PROXY header with its extensions, in bytes.
const HEADER_BYTES_MAX: usize = 4 << 10;
/// The first bytes of the two versions of the PROXY protocol. Neither TLS nor HTTP begins so.
const SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0"];
/// Maximum number of entries of `X-Forwarded-For` that the node reads.
const HOPS_MAX: usize = 16;

/// The proxies that may name their clients. The lists are separate, because a TCP proxy passes on
/// any `X-Forwarded-For` that its client writes.
#[derive(Debug, Clone, Default)]
pub struct TrustedProxies {
    proxy_protocol: Vec<Cidr>,
    forwarded_for: Vec<Cidr>,
}

impl TrustedProxies {
    /// The proxies that the configuration lists.
    pub fn of(config: &ClientConfig) -> Self {
        Self {
            proxy_protocol: config.proxy_protocol_from.clone(),
            forwarded_for: config.forwarded_for_from.clone(),
        }
    }

    /// A reader for the PROXY header of a connection, if its peer may send one.
    pub(crate) fn header_reader(&self, peer: IpAddr) -> Option<HeaderReader> {
        contains(&self.proxy_protocol, peer).then(HeaderReader::default)
    }

    /// The client of a request from `peer`; `None` if the peer is no trusted HTTP proxy.
    pub(crate) fn forwarded_for(&self, peer: IpAddr, headers: &HeaderMap) -> Option<IpAddr> {
        if !contains(&self.forwarded_for, peer) {
            return None;
        }
        // Each proxy appends its peer. The client may have written all that precedes its own entry.
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));

        // So walk back from the end, and take the first address that is no trusted proxy. At an
        // invalid entry or the limit, the last trusted proxy counts as the client.
        let mut client = peer;
        for hop in entries.take(HOPS_MAX).map_while(parse_hop) {
            client = hop;
            if !contains(&self.forwarded_for, hop) {
                break;
            }
        }
        Some(client)
    }
}

fn contains(ranges: &[Cidr], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(address))
}

/// Parses an entry of `X-Forwarded-For`. Some proxies add the port, or brackets around IPv6.
fn parse_hop(entry: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(entry).ok()?.trim();
    let address: IpAddr = match text.parse::<SocketAddr>() {
        Ok(with_port) => with_port.ip(),
        Err(_) => text.trim_matches(['[', ']']).parse().ok()?,
    };
    // An IPv4 address in IPv6 form becomes IPv4, so that one client has one address.
    Some(address.to_canonical())
}

/// Takes the PROXY header from a socket, and leaves all later bytes there for TLS.
#[derive(Default)]
pub(crate) struct HeaderReader {
    /// The part of the header that has arrived.
    taken: Vec<u8>,
}

impl HeaderReader {
    /// Returns the client that the header names. A health check may name none, or have no header.
    pub fn poll_client(
        &mut self,
        cx: &mut Context<'_>,
        socket: &TcpStream,
    ) -> Poll<io::Result<Option<IpAddr>>> {
        // The header's length is known only after parsing, so each round peeks first. An incomplete
        // header is taken, too: otherwise the next peek would return the same bytes without
        // waiting.
        let mut buffer = [0; HEADER_BYTES_MAX];
        while self.taken.len() < HEADER_BYTES_MAX {
            let start = self.taken.len();
            buffer[..start].copy_from_slice(&self.taken);
            let peeked = ready!(socket.poll_peek(cx, &mut ReadBuf::new(&mut buffer[start..])))?;
            if peeked == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            let bytes = &buffer[..start + peeked];
            let may_begin = |with: &[u8]| bytes.starts_with(with) || with.starts_with(bytes);
            if start == 0 && !SIGNATURES.into_iter().any(may_begin) {
                return Poll::Ready(Ok(None));
            }

            // `complete` is `Some` once the header is whole. It holds the client, if the header
            // names one.
            let (end, complete) = match ProxyHeader::parse(bytes, ParseConfig::default()) {
                Ok((header, end)) => {
                    let client = header.proxied_address().map(|named| named.source.ip());
                    (end, Some(client))
                }
                Err(Error::BufferTooShort) => (bytes.len(), None),
                Err(_) => break,
            };

            // Take only the bytes of the header from the socket.
            let Some(part) = buffer.get_mut(start..end) else {
                break;
            };
            let read = socket.try_read(part)?;
            self.taken.extend_from_slice(&part[..read]);
            if let Some(client) = complete.filter(|_| self.taken.len() == end) {
                return Poll::Ready(Ok(client));
            }
        }

        let why = format!(
            "the PROXY header is invalid or exceeds {HEADER_BYTES_MAX} bytes; check the proxy"
        );
        Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, why)))
    }
}
