//! `carillon-node probe`: checks the liveness or readiness of the local node, for container probes.
//!
//! Has no state. It asks over a socket in the data directory, so that no load on a port can make it
//! fail. Only if it cannot connect there does it use `listen.http`.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, bail};
use carillon_config::Config;
use clap::ValueEnum;

use crate::socket::Socket;

/// Timeout for the answer. The operator gives its probes 5 s, so the command can still report why
/// it has failed.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of bytes of an answer that are read.
const ANSWER_BYTES_MAX: u64 = 16 << 10;

/// What to check.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum ProbeKind {
    /// The process runs
    Live,
    /// The node serves clients
    Ready,
}

/// Runs the check and returns the node's answer as human-readable text.
///
/// # Errors
/// When the node does not answer, or is not live or ready.
pub fn ask(config: &Config, kind: ProbeKind) -> anyhow::Result<String> {
    let path = match kind {
        ProbeKind::Live => "/healthz",
        ProbeKind::Ready => "/readyz",
    };
    let address = reachable(config.listen.http);
    let response = || -> std::io::Result<String> {
        if let Ok(stream) = Socket::Probe.connect(&config.data_dir) {
            stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
            return get(stream, path);
        }
        let stream = TcpStream::connect_timeout(&address, ANSWER_TIMEOUT)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        get(stream, path)
    };
    let answer = response().with_context(|| {
        let directory = config.data_dir.display();
        format!("the node at {address}, with the data directory {directory}, does not answer")
    })?;
    // The response begins like "HTTP/1.1 200 OK". Anything else fails the comparison below.
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).unwrap_or_default();
    if status != "200" {
        bail!("{status}: {}", body.trim());
    }
    Ok(body.trim().to_owned())
}

/// Returns the whole HTTP response. The request is too small to wait for the socket's buffer.
fn get(mut stream: impl Read + Write, path: &str) -> std::io::Result<String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer)?;
    Ok(answer)
}

/// Replaces an unspecified listen address, such as `0.0.0.0`, with the loopback address.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        // `[::]` serves IPv4, too, and many containers have no `::1`.
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address
}
