//! The HTTP client for one upstream. It follows no redirect and uses no proxy.
//!
//! An *upstream* is a server of a provider of notifications, such as APNs for one app. Those of Web
//! Push are named by users, so their clients are *guarded*: they connect only to public or listed
//! addresses. A redirect or a proxy would bypass that check.
//!
//! The check is in the [`Resolver`], which hyper skips if the host is an IP address. So the URL of
//! a user must have passed `canonical_host`, which rejects private addresses.

use std::error::Error;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use carillon_clock as clock;
use carillon_config::push::AllowedHosts;
use carillon_http::{USER_AGENT, tls_config, trusted_cas};
use carillon_proto::v1::push_result::Outcome;
use http::{HeaderValue, Uri, header, request};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tower_service::Service;

use crate::address;
use crate::outcome::{Cause, Response, SendError};

/// Maximum duration of a request up to its status.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum duration of DNS, TCP and TLS together. A connection attempt may outlive its request.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum duration of a response body.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a response's head, and of its body.
const RESPONSE_BYTES_MAX: u16 = 32 << 10;
/// Time after which an unused connection is closed: before a NAT drops it.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(200);
/// Maximum number of unused connections to one upstream. HTTP/2 needs only one.
const IDLE_CONNECTIONS_MAX: usize = 4;
/// Time without a frame after which a request causes a ping, which finds a dead connection.
const PING_AFTER: Duration = Duration::from_secs(5);
/// Maximum number of concurrent lookups of users' hosts. Each blocks a thread, and cannot be
/// cancelled.
/// Without a limit, slow name servers could occupy all blocking threads.
const LOOKUPS_MAX: usize = 64;
/// Maximum of `Retry-After`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

type BoxError = Box<dyn Error + Send + Sync>;
type BoxFuture<T> = Pin<Box<dyn Future<Output = Result<T, BoxError>> + Send>>;

/// Creates the clients of all upstreams.
pub struct Clients {
    /// For the URLs of the configuration: only HTTP/2, to any address.
    configured: Connector,
    /// For the URLs of users.
    guarded: Connector,
}

impl Clients {
    /// Reads the CAs of the system and of `ca_file`.
    pub fn new(ca_file: Option<&Path>, allowed: AllowedHosts) -> anyhow::Result<Self> {
        let roots = trusted_cas("push", ca_file)?;
        if roots.is_empty() {
            tracing::warn!("the system has no CA certificates: install them, or set push.ca_file");
        }
        let mut tls = tls_config(roots);
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let configured = Connector::new(tls.clone(), Resolver(None));
        // The servers that users name may also use HTTP/1.1.
        tls.alpn_protocols.push(b"http/1.1".to_vec());
        let lookups = Arc::new(Semaphore::new(LOOKUPS_MAX));
        let guard = Arc::new(Guard { allowed, lookups });
        Ok(Self {
            configured,
            guarded: Connector::new(tls, Resolver(Some(guard))),
        })
    }

    /// A client with connections of its own. `is_guarded`: a user has named the upstream.
    pub fn create(&self, is_guarded: bool) -> HttpClient {
        let connector = if is_guarded {
            &self.guarded
        } else {
            &self.configured
        };
        let client = Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .http1_max_buf_size(usize::from(RESPONSE_BYTES_MAX))
            .http2_only(!is_guarded)
            .http2_initial_stream_window_size(u32::from(RESPONSE_BYTES_MAX))
            .http2_keep_alive_interval(PING_AFTER)
            .http2_keep_alive_timeout(REQUEST_TIMEOUT)
            .build(connector.clone());
        HttpClient(client)
    }
}

/// The connections to one upstream. They are closed when it is dropped.
pub struct HttpClient(Client<Connector, Body>);

impl HttpClient {
    /// Sends a request once. `provider` is for the message of the error.
    pub async fn send(
        &self,
        provider: &str,
        request: request::Builder,
        body: Bytes,
    ) -> Result<Response, SendError> {
        let request = request.header(header::USER_AGENT, USER_AGENT);
        let request = request.body(Body::from(body)).map_err(|error| {
            SendError::rejected(format!("cannot write the request to {provider}: {error}"))
        })?;
        let response = match timeout(REQUEST_TIMEOUT, self.0.request(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                let cause = format!("{:#}", anyhow::Error::from(error));
                return Err(unreachable(provider, &cause));
            }
            Err(_) => {
                let cause = format!("no response within {REQUEST_TIMEOUT:?}");
                return Err(unreachable(provider, &cause));
            }
        };
        let status = response.status().as_u16();
        let retry_after = response.headers().get(header::RETRY_AFTER);
        let retry_after = retry_after.and_then(parse_retry_after);
        // Read the whole body, so that the connection can be reused.
        let body = to_bytes(Body::new(response.into_body()), RESPONSE_BYTES_MAX.into());

        // The status decides the outcome, so a late, large or invalid body only counts as empty.
        let body = timeout(BODY_TIMEOUT, body).await.ok().and_then(Result::ok);
        let body = body.and_then(|body| serde_json::from_slice(&body).ok());
        Ok(Response {
            status,
            retry_after,
            body: body.unwrap_or_default(),
        })
    }
}

/// The error of a request without a response.
pub fn unreachable(provider: &str, cause: &str) -> SendError {
    let message = format!(
        "cannot reach {provider}; the node retries for 24 hours; check its DNS, its firewall and \
         its CAs: {cause}"
    );
    SendError::new(Outcome::Unavailable, Cause::Upstream, message)
}

/// Parses a number of seconds, or a date.
fn parse_retry_after(value: &HeaderValue) -> Option<Duration> {
    let text = value.to_str().ok()?;
    let wait = match text.parse::<u64>() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = httpdate::parse_http_date(text).ok()?;
            date.duration_since(clock::system_time()).ok()?
        }
    };
    Some(wait.min(RETRY_AFTER_MAX))
}

/// Connects within [`CONNECT_TIMEOUT`].
#[derive(Clone)]
struct Connector(HttpsConnector<HttpConnector<Resolver>>);

impl Connector {
    fn new(tls: ClientConfig, resolver: Resolver) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(resolver);

        // Lets `https` URLs pass, for which the outer connector adds TLS.
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        // It is divided among the addresses, so that a dead one leaves time for the next.
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        Self(HttpsConnector::from((tcp, tls)))
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<Self::Response>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting: BoxFuture<_> = self.0.call(uri);
        Box::pin(async move {
            match timeout(CONNECT_TIMEOUT, connecting).await {
                Ok(connected) => connected.map(Stream),
                Err(_) => Err(BoxError::from(format!(
                    "no connection within {CONNECT_TIMEOUT:?}"
                ))),
            }
        })
    }
}

/// A connection without vectored writes. With them, h2 writes each body of 256 bytes or more
/// separately. Without them, it collects the bodies below 1 KiB.
struct Stream(MaybeHttpsStream<TokioIo<TcpStream>>);

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.0.connected()
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// The rules for the hosts that users name.
struct Guard {
    allowed: AllowedHosts,
    lookups: Arc<Semaphore>,
}

/// The error for both a failed lookup and a private host. Users read it, and must not learn which
/// names exist in the node's network.
const NO_PUBLIC_ADDRESS: &str = "the host of the Web Push URL has no public address; if it is \
    private and you trust it, add it to push.allowed_private_hosts";

/// Looks up host names. The connection uses the checked addresses, so a second answer of the DNS
/// cannot change them.
#[derive(Clone)]
struct Resolver(Option<Arc<Guard>>);

type Addresses = std::vec::IntoIter<SocketAddr>;

impl Service<Name> for Resolver {
    type Response = Addresses;
    type Error = BoxError;
    type Future = BoxFuture<Addresses>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        Box::pin(resolve(name, self.0.clone()))
    }
}

/// Looks up a name. With a guard, returns only the addresses that a user may name.
async fn resolve(name: Name, guard: Option<Arc<Guard>>) -> Result<Addresses, BoxError> {
    // A host that the operator has listed may have any address.
    let guard = guard.filter(|guard| !guard.allowed.has_host(name.as_str()));
    let permit = match &guard {
        Some(guard) => guard.lookups.clone().acquire_owned().await.ok(),
        None => None,
    };
    let lookup = tokio::task::spawn_blocking(move || {
        // The thread holds the permit, because it runs on after a request has timed out.
        let _permit = permit;
        (name.as_str(), 0_u16).to_socket_addrs()
    });
    let looked_up = lookup.await?;
    let Some(guard) = guard else {
        return Ok(looked_up?);
    };
    let mut addresses: Vec<SocketAddr> = looked_up.unwrap_or_default().collect();
    addresses.retain(|found| address::is_allowed(found.ip(), &guard.allowed));
    if addresses.is_empty() {
        return Err(NO_PUBLIC_ADDRESS.into());
    }
    Ok(addresses.into_iter())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn private_and_unknown_hosts_have_the_same_error() {
        let guard = Arc::new(Guard {
            allowed: AllowedHosts::default(),
            lookups: Arc::new(Semaphore::new(1)),
        });
        // The lookup of a name with an empty label fails without a DNS server.
        for host in ["localhost", "un..known"] {
            let name: Name = host.parse().expect("a name");
            let error = resolve(name, Some(guard.clone())).await.expect_err(host);
            assert_eq!(error.to_string(), NO_PUBLIC_ADDRESS);
        }
    }
}
