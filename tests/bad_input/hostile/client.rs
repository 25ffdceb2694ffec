//! A client that can break the rules of HTTP/1.1, HTTP/2 and gRPC, and records how the node reacts.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use carillon_tests::harness::{Addresses, ClusterCredentials};
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use prost::Message;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::Status;
use tonic_types::StatusExt as _;

/// The reaction to a connection that the node has closed.
pub const CLOSED: &str = "closed";

/// A client of one node.
#[derive(Clone)]
pub struct Hostile {
    pub addresses: Addresses,
    /// The value of `authorization`, if the client has a token.
    pub authorization: Option<String>,
    roots: Arc<RootCertStore>,
    /// The names of the limits in the node's errors, and [`CLOSED`].
    reactions: Arc<Mutex<BTreeSet<String>>>,
}

impl Hostile {
    pub fn new(
        addresses: &Addresses,
        secured: &ClusterCredentials,
        user: Option<&str>,
    ) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(
            secured.ca().pem().as_bytes(),
        )?)?;
        let token = user.map(|user| secured.token(user)).transpose()?;
        Ok(Self {
            addresses: addresses.clone(),
            authorization: token.map(|token| format!("Bearer {token}")),
            roots: Arc::new(roots),
            reactions: Arc::default(),
        })
    }

    pub fn reactions(&self) -> BTreeSet<String> {
        self.reactions.lock().expect("no panic").clone()
    }

    pub fn record(&self, reaction: &str) {
        let mut reactions = self.reactions.lock().expect("no panic");
        reactions.insert(reaction.to_owned());
    }

    /// Opens a TLS connection.
    pub async fn tls(&self, address: &str, protocol: &str) -> Result<TlsStream<TcpStream>> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(self.roots.clone())
            .with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::from(stream.peer_addr()?.ip());
        let connector = TlsConnector::from(Arc::new(config));
        Ok(connector.connect(name, stream).await?)
    }

    /// Opens an HTTP/2 connection that answers pings. It stays open while the result exists.
    pub async fn connect(&self) -> Result<SendRequest<Bytes>> {
        let stream = self.tls(&self.addresses.client, "h2").await?;
        // As at a proxy, a stream that is not read leaves the others their windows.
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(1 << 30);
        let (requests, connection) = builder.handshake(stream).await?;
        let client = self.clone();
        tokio::spawn(async move {
            let _ = connection.await;
            client.record(CLOSED);
        });
        Ok(requests)
    }

    /// Sends the headers of a call.
    pub async fn begin(
        &self,
        connection: &SendRequest<Bytes>,
        path: &str,
    ) -> Result<(ResponseFuture, SendStream<Bytes>)> {
        let mut request = http::Request::post(format!("https://{}{path}", self.addresses.client))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        let mut connection = connection.clone().ready().await?;
        Ok(connection.send_request(request.body(())?, false)?)
    }

    /// Sends a call, and reads nothing of its response's body. The call stays open.
    pub async fn call_unread(
        &self,
        connection: &SendRequest<Bytes>,
        path: &str,
        (body, ends): (Bytes, bool),
    ) -> Result<()> {
        let (response, mut request) = self.begin(connection, path).await?;
        // HTTP/2 servers close connections with many empty frames.
        if !body.is_empty() {
            // The node may have answered already.
            let _ = request.send_data(body, ends);
        }
        let client = self.clone();
        tokio::spawn(async move {
            let _request = request;
            let mut response = response.await?;
            if !client.record_status(response.headers()) {
                let trailers = response.body_mut().trailers().await?;
                client.record_status(&trailers.context("no trailers")?);
            }
            anyhow::Ok(())
        });
        Ok(())
    }

    /// Makes a whole unary call.
    pub async fn call(
        &self,
        connection: &SendRequest<Bytes>,
        path: &str,
        body: Bytes,
    ) -> Result<()> {
        let (response, mut request) = self.begin(connection, path).await?;
        // The node may have answered already.
        let _ = request.send_data(body, true);
        let response = response.await?;
        self.record_status(response.headers());
        let mut body = response.into_body();
        while let Some(Ok(data)) = body.data().await {
            body.flow_control().release_capacity(data.len())?;
        }
        Ok(())
    }

    /// Records the limit that a status names. Returns false if the headers have no status.
    fn record_status(&self, headers: &http::HeaderMap) -> bool {
        let status = Status::from_header_map(headers);
        let info = status.as_ref().and_then(Status::get_details_error_info);
        if let Some(limit) = info.as_ref().and_then(|info| info.metadata.get("limit")) {
            self.record(limit);
        }
        status.is_some()
    }
}

/// The prefix of a gRPC message.
pub fn prefix(length: usize) -> Vec<u8> {
    [&[0][..], &(length as u32).to_be_bytes()].concat()
}

/// A message with its prefix.
pub fn framed(message: &impl Message) -> Bytes {
    let message = message.encode_to_vec();
    [prefix(message.len()), message].concat().into()
}
