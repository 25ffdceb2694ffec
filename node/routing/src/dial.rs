//! Outgoing connections to other nodes: with TLS, or without in development mode. Also has the
//! settings of all connections between nodes.
//!
//! Owner of the state: a [`Dialer`] and its clones share their DNS lookups.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use carillon_auth::tls::{Tls, Transport};
use http::Uri;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint, Error};
use tower_service::Service;

use crate::lookups::Lookups;

/// Interval of keep-alive pings on connections between nodes.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// A connection is closed if a ping gets no answer within this time.
/// So a dead peer is noticed within 5 s. A shorter time would also close connections to busy nodes.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// HTTP/2 flow-control window of a stream: large enough that a sender does not wait for an update.
pub const STREAM_WINDOW_BYTES: u32 = 16 << 20;
/// The same for all streams of a connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// Timeout for connecting, including the DNS lookup and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects this node to others.
#[derive(Clone)]
pub struct Dialer {
    tls: Option<Arc<Tls>>,
    lookups: Arc<Lookups>,
}

impl Dialer {
    /// Uses TLS if certificates are given.
    pub fn new(tls: Option<Arc<Tls>>) -> Self {
        let lookups = Lookups::new();
        Self { tls, lookups }
    }

    /// Connects to a node at `host:port`.
    ///
    /// # Errors
    /// When the address is invalid, or no node of this cluster answers there.
    pub async fn connect(&self, address: &str) -> Result<Channel, Error> {
        let connector = self.connector(address);
        endpoint(address)?.connect_with_connector(connector).await
    }

    /// Creates a channel to a node that connects on first use.
    ///
    /// # Errors
    /// When the address is invalid.
    pub fn connect_lazy(&self, address: &str) -> Result<Channel, Error> {
        Ok(endpoint(address)?.connect_with_connector_lazy(self.connector(address)))
    }

    fn connector(&self, address: &str) -> Connector {
        Connector {
            dialer: self.clone(),
            address: address.into(),
        }
    }

    async fn open(&self, address: &str) -> io::Result<Transport> {
        let stream = self.lookups.connect(address).await?;
        stream.set_nodelay(true)?;
        match &self.tls {
            None => Ok(Transport::plain(stream)),
            Some(tls) => tls.dial(stream, address).await,
        }
    }
}

/// The settings of all connections between nodes.
fn endpoint(address: &str) -> Result<Endpoint, Error> {
    // The scheme is `http` with TLS, too, because `Connector` encrypts below tonic.
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true))
}

/// Creates the connections of a channel.
#[derive(Clone)]
struct Connector {
    dialer: Dialer,
    address: Arc<str>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Transport>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Transport>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        // The URI is ignored: a connector belongs to one channel, and has its address.
        let Self { dialer, address } = self.clone();
        Box::pin(async move { dialer.open(&address).await.map(TokioIo::new) })
    }
}
