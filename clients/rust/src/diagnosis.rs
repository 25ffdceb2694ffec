//! Finds out why an endpoint does not respond. The error of a call cannot tell: a wrong scheme and
//! a wrong port both end as a closed connection.
//!
//! `Api::diagnose` runs this after a call has failed. It sends the start of HTTP/2 without TLS, and
//! the first four bytes of the answer show what the port speaks. A node has a client port for gRPC,
//! and a web port for browsers, which users confuse.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use carillon_proto::GRPC_AT_WEB_PORT;
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::transport::{Channel, Endpoint};

/// Time limit of the check of one endpoint.
/// All checks run at once, so this also bounds how long a diagnosis delays the caller's error.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of endpoints whose causes one text has.
const CAUSES_MAX: usize = 3;
/// The preface of HTTP/2, and an empty SETTINGS frame.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const HTTP1_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";

const WEB_PORT: &str =
    "this port serves HTTP/1, as the web port does; use the node's client port, which serves gRPC";
const NO_TLS: &str = "this port does not use TLS; write the endpoint with http://";
/// Parts of the errors of TLS, and what to do about each. The first match counts.
/// They are texts of rustls and tonic, so an upgrade of those can silently end a match.
const ADVICE: [(&str, &str); 6] = [
    (
        "UnknownIssuer",
        "give the client the CA of the cluster's certificate",
    ),
    (
        "not valid for name",
        "use a host name that the certificate has",
    ),
    (
        "invalid peer certificate",
        "check the certificate, its CA and this device's clock",
    ),
    ("HTTP/2 was not negotiated", WEB_PORT),
    ("NoApplicationProtocol", WEB_PORT),
    ("corrupt message of type InvalidContentType", NO_TLS),
];

/// Adds the causes of `error` to its text, and what to do if that is known.
pub(crate) fn with_causes(mut text: String, error: &dyn std::error::Error) -> String {
    let mut source = error.source();
    while let Some(error) = source {
        let below = error.to_string();
        if !text.contains(&below) {
            text.push_str(": ");
            text.push_str(&below);
        }
        source = error.source();
    }
    match ADVICE.iter().find(|(part, _)| text.contains(*part)) {
        Some((_, advice)) => format!("{text}; {advice}"),
        None => text,
    }
}

/// Returns why none of the named endpoints works, or `None` if one may work.
pub(crate) async fn diagnose(endpoints: Vec<(String, Endpoint)>) -> Option<String> {
    let mut checks = Vec::new();
    for (name, endpoint) in endpoints {
        checks.push(async move {
            // A check that times out proves nothing, so that endpoint may work.
            let cause = timeout(CHECK_TIMEOUT, cause(endpoint)).await.ok()??;
            Some(format!("cannot connect to {name}: {cause}"))
        });
    }
    // One endpoint without a cause makes the whole result `None`.
    let causes: Option<Vec<String>> = join_all(checks).await.into_iter().collect();
    let mut causes = causes?;
    causes.truncate(CAUSES_MAX);
    Some(causes.join("; "))
}

/// Checks one endpoint: its name in DNS, its port, and then the protocol that answers there.
async fn cause(endpoint: Endpoint) -> Option<String> {
    let uri = endpoint.uri();
    let uses_tls = uri.scheme_str() == Some("https");
    let host = uri.host()?.trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or(if uses_tls { 443 } else { 80 });
    let addresses: Vec<SocketAddr> = match lookup_host((host.to_owned(), port)).await {
        Ok(addresses) => addresses.collect(),
        Err(error) => {
            return Some(format!(
                "DNS has no address for {host} ({error}); check the host name and the network"
            ));
        }
    };

    let response = match first_bytes(&addresses, HTTP2_PREFACE).await {
        Ok(response) => response,
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
            return Some("connection refused; check the port, and that the node runs".to_owned());
        }
        Err(error) => return Some(format!("{error}; check the network")),
    };
    match (response, uses_tls) {
        // A SETTINGS frame: three bytes of length, and the type 4. So the port speaks HTTP/2
        // without TLS.
        ([0, _, _, 4], true) => Some(NO_TLS.to_owned()),
        ([0, _, _, 4], false) => wrong_port(endpoint.connect().await.ok()?).await,
        // The port may use TLS. A real handshake finds the faults of its certificate.
        (_, true) => match endpoint.connect().await {
            Ok(channel) => wrong_port(channel).await,
            Err(error) => Some(with_causes(error.to_string(), &error)),
        },
        // A record of TLS with the type alert (0x15) and the major version 3.
        ([0x15, 3, ..], false) => {
            Some("this port uses TLS; write the endpoint with https://".to_owned())
        }
        // The port answered neither in HTTP/2 nor in TLS. A second connection tries HTTP/1.
        (_, false) => Some(match &first_bytes(&addresses, HTTP1_REQUEST).await.ok()? {
            b"HTTP" => WEB_PORT.to_owned(),
            _ => {
                "this port does not respond in gRPC; check the port, and whether it needs https://"
                    .to_owned()
            }
        }),
    }
}

/// Detects a web port, which speaks HTTP/2 but no gRPC, and returns its advice.
async fn wrong_port(mut channel: Channel) -> Option<String> {
    // Any call of gRPC will do: a web port rejects it with a fixed text.
    let request = http::Request::post("/grpc.health.v1.Health/Check")
        .header("content-type", "application/grpc")
        .body(Body::empty())
        .ok()?;
    poll_fn(|cx| channel.poll_ready(cx)).await.ok()?;
    let response = channel.call(request).await.ok()?;
    let status = Status::from_header_map(response.headers())?;
    (status.message() == GRPC_AT_WEB_PORT).then(|| GRPC_AT_WEB_PORT.to_owned())
}

/// Sends a request on a new connection. Returns the start of the response, or zeros if the server
/// closes the connection without one.
async fn first_bytes(addresses: &[SocketAddr], request: &[u8]) -> std::io::Result<[u8; 4]> {
    let mut stream = TcpStream::connect(addresses).await?;
    let mut response = [0; 4];
    let has_response =
        stream.write_all(request).await.is_ok() && stream.read_exact(&mut response).await.is_ok();
    Ok(if has_response { response } else { [0; 4] })
}
