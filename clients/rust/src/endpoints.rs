//! The endpoints of a client, and the one that it currently uses.
//!
//! [`Endpoints`] has one channel for each endpoint, which connects when it is first used.
//! The configured endpoints always stay. After them comes at most one that a node has named.
//!
//! A node names another one when it sends a stream away, for example for balance. That is the
//! learned endpoint. It can vanish at any time, so all indexes count modulo the present length.

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};

use crate::credentials::Credentials;
use crate::error::ClientError;
use crate::idempotency::KeySource;
use crate::transport::{Progress, Transport, Uplink};

/// Maximum number of endpoints of one client. More indicate an error in the configuration.
pub const ENDPOINTS_MAX: usize = 64;
/// Time limit for opening a TCP connection.
const TCP_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval of HTTP/2 pings on a connection in use.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Time without an answer to a ping after which the connection is closed.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// HTTP/2 flow control window of a stream, in bytes. A node can send this much in each round trip,
/// so a larger window trades memory for throughput.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// HTTP/2 flow control window of a connection, in bytes. It is larger than that of a stream, so
/// one unread stream does not block the other calls.
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// The endpoints of a client, in the order in which they are tried.
#[derive(Debug)]
pub(crate) struct Endpoints {
    credentials: Credentials,
    entries: Mutex<Vec<Entry>>,
    /// The number of configured endpoints.
    configured: usize,
    /// The endpoint that last responded.
    preferred: AtomicUsize,
    /// Estimates how long large requests may still be leaving this device.
    uplink: Uplink,
    /// The last answer of `GetServerInfo`, for idempotency keys.
    pub(crate) key_source: Mutex<Option<KeySource>>,
}

#[derive(Debug)]
struct Entry {
    /// The endpoint as the user wrote it, for messages.
    name: String,
    endpoint: Endpoint,
    channel: Channel,
    /// When a part of a slow response last arrived. The stream's answers may wait behind it.
    slow_responses: Progress,
}

impl Endpoints {
    /// Parses the endpoints, each `host:port` or a URI. Must be called within a tokio runtime.
    /// Opens no connection yet.
    pub(crate) fn new(endpoints: &[String], credentials: Credentials) -> Result<Self, ClientError> {
        if endpoints.is_empty() {
            return Err(ClientError::Config(
                "no endpoints; specify at least one as host:port".to_owned(),
            ));
        }
        if endpoints.len() > ENDPOINTS_MAX {
            return Err(ClientError::Config(format!(
                "too many endpoints: {}, the limit is {ENDPOINTS_MAX}",
                endpoints.len()
            )));
        }
        let tls = credentials.tls()?;
        let entries = endpoints
            .iter()
            .map(|name| entry(name, tls.as_ref(), credentials.needs_loopback()))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            credentials,
            configured: entries.len(),
            entries: Mutex::new(entries),
            preferred: AtomicUsize::new(0),
            uplink: Uplink::default(),
            key_source: Mutex::default(),
        })
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns the names and addresses of the configured endpoints.
    pub(crate) fn configured(&self) -> Vec<(String, Endpoint)> {
        let entries = self.entries.lock();
        let configured = entries.iter().take(self.configured);
        configured
            .map(|entry| (entry.name.clone(), entry.endpoint.clone()))
            .collect()
    }

    /// Returns the uplink, which all endpoints share.
    pub(crate) fn uplink(&self) -> &Uplink {
        &self.uplink
    }

    /// Returns the number of endpoints, which is at least one.
    pub(crate) fn len(&self) -> usize {
        self.entries.lock().len()
    }

    /// Returns the endpoint to try first.
    pub(crate) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    pub(crate) fn prefer(&self, index: usize) {
        self.preferred.store(index % self.len(), Ordering::Relaxed);
    }

    /// Prefers the endpoint of a new stream. If it is a configured one, drops the learned one.
    pub(crate) fn connected(&self, index: usize) {
        self.prefer(index);
        if index < self.configured {
            self.entries.lock().truncate(self.configured);
        }
    }

    /// Returns the index of an address that a node has named, or `None` if it is not usable. It has
    /// the checks and the encryption of a configured endpoint.
    pub(crate) fn learn(&self, address: &str) -> Option<usize> {
        let has_address = |entry: &Entry| {
            let authority = entry.endpoint.uri().authority();
            authority.is_some_and(|authority| authority.as_str() == address)
        };
        if let Some(index) = self.entries.lock().iter().position(has_address) {
            return Some(index);
        }
        let tls = self.credentials.tls().ok()?;
        let learned = entry(address, tls.as_ref(), self.credentials.needs_loopback()).ok()?;
        let mut entries = self.entries.lock();
        entries.truncate(self.configured);
        entries.push(learned);
        Some(self.configured)
    }

    /// Makes the next use of an endpoint open a new TCP connection. A load balancer would send a new
    /// stream on the old one to the same node. Running calls keep the old connection.
    pub(crate) fn renew(&self, index: usize) {
        self.with_entry(index, |entry| entry.channel = entry.endpoint.connect_lazy());
    }

    fn with_entry<T>(&self, index: usize, action: impl FnOnce(&mut Entry) -> T) -> T {
        let mut entries = self.entries.lock();
        let index = index % entries.len();
        action(&mut entries[index])
    }

    /// Returns the channel of the endpoint `index` (modulo their number).
    pub(crate) fn channel(&self, index: usize) -> Channel {
        self.with_entry(index, |entry| entry.channel.clone())
    }

    /// Returns the progress of the slow responses of the endpoint `index` (modulo their number).
    pub(crate) fn slow_responses(&self, index: usize) -> Progress {
        self.with_entry(index, |entry| entry.slow_responses.clone())
    }

    /// Returns the transport for one attempt at the endpoint `index` (modulo their number).
    pub(crate) fn transport(&self, index: usize) -> Transport {
        Transport {
            channel: self.channel(index),
            response: Progress::default(),
            slow_responses: self.slow_responses(index),
        }
    }

    /// Returns the name of the endpoint `index` (modulo their number).
    pub(crate) fn name(&self, index: usize) -> String {
        self.with_entry(index, |entry| entry.name.clone())
    }
}

/// Checks a configured or learned address, and creates its channel. `needs_loopback` says that the
/// credentials would travel without TLS.
fn entry(
    name: &str,
    tls: Option<&ClientTlsConfig>,
    needs_loopback: bool,
) -> Result<Entry, ClientError> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let uri = match name.split_once("://") {
        None => format!("{scheme}://{name}"),
        Some((given, _)) if given == scheme => name.to_owned(),
        Some((given, _)) => {
            let why = match given {
                "https" => "https requires trusted CAs (ca or system_cas)",
                "http" => "the credentials require https",
                _ => "the scheme is not supported; use host:port",
            };
            return Err(ClientError::Config(format!("endpoint {name}: {why}")));
        }
    };

    let config_error = |error: tonic::transport::Error| {
        let mut text = format!("endpoint {name}: {error}");
        let mut source = std::error::Error::source(&error);
        while let Some(below) = source {
            text.push_str(&format!(": {below}"));
            source = below.source();
        }
        ClientError::Config(text)
    };
    let mut endpoint = Endpoint::from_shared(uri).map_err(config_error)?;
    if let Some(tls) = tls {
        endpoint = endpoint.tls_config(tls.clone()).map_err(config_error)?;
    }

    let uri = endpoint.uri();
    // A scheme that the user has written implies its port. One that was added above does not.
    let has_port = uri.port_u16().is_some() || name.contains("://");
    if uri.host().is_none_or(str::is_empty) || !has_port {
        return Err(ClientError::Config(format!(
            "endpoint {name}: expected host:port"
        )));
    }
    if uri.path() != "/" {
        return Err(ClientError::Config(format!(
            "endpoint {name}: gRPC has no base path; use host:port"
        )));
    }
    if needs_loopback && !uri.host().is_some_and(is_loopback) {
        return Err(ClientError::Config(format!(
            "endpoint {name}: without TLS a token goes only to a loopback address; use https"
        )));
    }

    let endpoint = endpoint
        .connect_timeout(TCP_CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    Ok(Entry {
        name: name.to_owned(),
        channel: endpoint.connect_lazy(),
        endpoint,
        slow_responses: Progress::default(),
    })
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[tokio::test]
    async fn unencrypted_token_goes_only_to_loopback_addresses() {
        let credentials = Credentials::default().loopback().token("secret");
        let local = names(&["127.0.0.1:1", "http://localhost:2", "[::1]:3"]);
        Endpoints::new(&local, credentials.clone()).expect("accepted");
        let mixed = names(&["127.0.0.1:1", "http://10.0.0.1:2"]);
        Endpoints::new(&mixed, credentials).expect_err("rejected");
    }

    #[tokio::test]
    async fn learned_endpoint_is_as_safe_as_the_configured_ones_and_replaces_none() {
        let credentials = Credentials::default().loopback().token("secret");
        let endpoints = Endpoints::new(&names(&["http://localhost:1"]), credentials);
        let endpoints = endpoints.expect("accepted");
        for (address, index) in [
            ("localhost:1", Some(0)),
            ("localhost:2", Some(1)),
            ("localhost:3", Some(1)),
            ("10.0.0.1:4", None),
            ("", None),
        ] {
            assert_eq!(endpoints.learn(address), index, "{address}");
        }
        assert_eq!(endpoints.name(1), "localhost:3");
        endpoints.connected(0);
        assert_eq!(endpoints.len(), 1);
        let encrypted = Endpoints::new(&names(&["a:1"]), Credentials::default().system_cas());
        assert_eq!(encrypted.expect("accepted").learn("http://b:2"), None);
    }

    #[tokio::test]
    async fn invalid_endpoints_are_rejected() {
        for bad in [
            vec![],
            names(&["https://a:1"]),
            names(&["a"]),
            names(&["a b:1"]),
            names(&[":7401"]),
            names(&["a:1/chat"]),
            vec!["a:1".to_owned(); ENDPOINTS_MAX + 1],
        ] {
            let error = Endpoints::new(&bad, Credentials::default()).expect_err("rejected");
            assert!(matches!(error, ClientError::Config(_)), "{bad:?}: {error}");
        }
        let good = names(&["a:1", "http://b:2"]);
        let good = Endpoints::new(&good, Credentials::default()).expect("accepted");
        good.prefer(3);
        assert_eq!((good.len(), good.preferred()), (2, 1));
        assert_eq!(good.name(good.preferred() + 1), "a:1");
        let closed = Credentials::default().system_cas();
        Endpoints::new(&names(&["a:1", "https://b"]), closed.clone()).expect("encrypted");
        let error = Endpoints::new(&names(&["http://b:2"]), closed).expect_err("rejected");
        assert!(matches!(error, ClientError::Config(_)), "{error}");
    }
}
