//! How the clients of a test reach a cluster and authenticate.
//!
//! In development mode, clients use plaintext and name themselves. Otherwise they use TLS and an
//! API key that may act for all users, so that a load needs no token for each user.

use std::time::Duration;

use anyhow::{Context as _, Result};
use carillon_proto::v1::backend_client::BackendClient;
use carillon_proto::v1::chat_client::ChatClient;
use carillon_proto::v1::moderation_client::ModerationClient;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Request, Status};

/// Time limit for a TCP connection.
pub const CONNECT_LIMIT: Duration = Duration::from_secs(2);

/// The generated chat client.
pub type Chat = ChatClient<InterceptedService<Channel, AuthorizationHeader>>;

/// Returns the endpoint of an address (host:port).
pub fn endpoint(address: &str) -> Result<Endpoint> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .with_context(|| format!("{address} is not a valid address"))?;
    Ok(endpoint.connect_timeout(CONNECT_LIMIT).tcp_nodelay(true))
}

/// The `authorization` header of each call, if any.
#[derive(Debug, Clone, Default)]
pub struct AuthorizationHeader(Option<MetadataValue<Ascii>>);

impl Interceptor for AuthorizationHeader {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            let metadata = request.metadata_mut();
            metadata.insert("authorization", value.clone());
        }
        Ok(request)
    }
}

/// How the clients of a test reach a cluster and authenticate. The default is for development mode.
#[derive(Debug, Clone, Default)]
pub struct Access {
    tls: Option<ClientTlsConfig>,
    authorization: AuthorizationHeader,
}

impl Access {
    /// Access over TLS to a cluster of this CA (PEM), whose nodes have a certificate for
    /// `server_name`. `secret` is an API key with the scope `chat`.
    pub fn secured(ca_pem: &str, server_name: &str, secret: &str) -> Result<Self> {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(ca_pem))
            .domain_name(server_name);
        let mut value = MetadataValue::try_from(format!("Bearer {secret}"))
            .context("the API key is not valid in a header")?;
        value.set_sensitive(true);
        Ok(Self {
            tls: Some(tls),
            authorization: AuthorizationHeader(Some(value)),
        })
    }

    /// Returns the target at an address (host:port).
    pub fn target(&self, address: &str) -> Result<Target> {
        let endpoint = match &self.tls {
            None => endpoint(address)?,
            Some(tls) => Endpoint::from_shared(format!("https://{address}"))
                .with_context(|| format!("{address} is not a valid address"))?
                .tls_config(tls.clone())?
                .connect_timeout(CONNECT_LIMIT)
                .tcp_nodelay(true),
        };
        Ok(Target {
            endpoint,
            authorization: self.authorization.clone(),
        })
    }
}

/// A node, or a load balancer in front of several nodes.
#[derive(Debug, Clone)]
pub struct Target {
    endpoint: Endpoint,
    authorization: AuthorizationHeader,
}

impl Target {
    /// Returns a client that connects when it is first used.
    pub fn chat(&self) -> Chat {
        let channel = self.endpoint.connect_lazy();
        ChatClient::with_interceptor(channel, self.authorization.clone())
    }

    /// Returns a client of the service `Moderation` that connects when it is first used.
    pub fn moderation(&self) -> ModerationClient<InterceptedService<Channel, AuthorizationHeader>> {
        let channel = self.endpoint.connect_lazy();
        ModerationClient::with_interceptor(channel, self.authorization.clone())
    }

    /// Returns a client of the service `Backend` that connects when it is first used.
    pub fn backend(&self) -> BackendClient<InterceptedService<Channel, AuthorizationHeader>> {
        let channel = self.endpoint.connect_lazy();
        BackendClient::with_interceptor(channel, self.authorization.clone())
    }

    /// Opens a connection, and returns a client that uses only this one.
    pub async fn connect(&self) -> Result<Chat, tonic::transport::Error> {
        let channel = self.endpoint.connect().await?;
        Ok(ChatClient::with_interceptor(
            channel,
            self.authorization.clone(),
        ))
    }
}
