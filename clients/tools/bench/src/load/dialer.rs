//! Opens sockets, with or without TLS.

use std::io;
use std::net::SocketAddrV4;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use carillon_cli::arguments::Cluster;
use hyper_rustls::ConfigBuilderExt as _;
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Time limit for opening a socket.
const DIAL_LIMIT: Duration = Duration::from_secs(15);

pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Io for S {}

pub type Socket = Box<dyn Io>;

/// The protocol that a TLS handshake asks for.
#[derive(Debug, Clone, Copy)]
pub enum Protocol {
    Http1,
    Http2,
}

/// The trusted CAs and the token. The default has neither, for a cluster in development mode.
#[derive(Default)]
pub struct Dialer {
    /// The connectors for HTTP/1.1 and for HTTP/2.
    tls: Option<(TlsConnector, TlsConnector)>,
    authorization: Option<String>,
    is_for_crowd: bool,
}

impl Dialer {
    /// Reads the files of `--ca` and `--token-file`.
    pub fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        // This checks the files, and that no token travels unencrypted.
        cluster.credentials()?;
        let token = cluster.token_file.as_ref().map(std::fs::read_to_string);
        let token = token.transpose().context("cannot read --token-file")?;
        let config = cluster.ca.as_deref().map(tls_config).transpose()?;

        let connector = |mut config: ClientConfig, protocol: &str| {
            config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
            TlsConnector::from(Arc::new(config))
        };
        Ok(Self {
            tls: config.map(|config| {
                (
                    connector(config.clone(), "http/1.1"),
                    connector(config, "h2"),
                )
            }),
            authorization: token.map(|token| format!("Bearer {}", token.trim())),
            is_for_crowd: false,
        })
    }

    /// Saves ports, because one address has too few for a crowd: connects to loopback from many
    /// addresses, and closes other connections with a reset.
    pub fn for_crowd(self) -> Self {
        Self {
            is_for_crowd: true,
            ..self
        }
    }

    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    /// Returns the value of the header `authorization`.
    pub fn authorization(&self) -> Option<&str> {
        self.authorization.as_deref()
    }

    /// Connects to `host:port`.
    pub async fn dial(&self, address: &str, protocol: Protocol) -> io::Result<Socket> {
        timeout(DIAL_LIMIT, self.connect(address, protocol)).await?
    }

    async fn connect(&self, address: &str, protocol: Protocol) -> io::Result<Socket> {
        let socket = match address.parse::<SocketAddrV4>() {
            Ok(target) if self.is_for_crowd && target.ip().is_loopback() => {
                loopback_socket()?.connect(target.into()).await?
            }
            _ if self.is_for_crowd => {
                let socket = TcpStream::connect(address).await?;
                // A closed socket would keep its port for a minute. Once half of the ports are used,
                // Linux searches all of them in each `connect`.
                socket.set_zero_linger()?;
                socket
            }
            _ => TcpStream::connect(address).await?,
        };
        socket.set_nodelay(true)?;

        let connector = match (&self.tls, protocol) {
            (None, _) => return Ok(Box::new(socket)),
            (Some((connector, _)), Protocol::Http1) | (Some((_, connector)), Protocol::Http2) => {
                connector
            }
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        Ok(Box::new(connector.connect(name, socket).await?))
    }
}

/// Returns a socket with a random one of 256 loopback addresses.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "tokio cannot set IP_BIND_ADDRESS_NO_PORT")]
fn loopback_socket() -> io::Result<TcpSocket> {
    use std::os::fd::AsRawFd as _;

    // With this option `connect` chooses the port, so sockets to different nodes can share one.
    let (socket, on): (_, libc::c_int) = (TcpSocket::new_v4()?, 1);
    let (level, option) = (libc::IPPROTO_IP, libc::IP_BIND_ADDRESS_NO_PORT);
    let (value, bytes) = ((&raw const on).cast(), size_of_val(&on) as libc::socklen_t);
    // SAFETY: the pointer is valid for this length and for the duration of the call.
    if unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, value, bytes) } != 0 {
        return Err(io::Error::last_os_error());
    }
    socket.bind(([127, 0, 1, rand::random()], 0).into())?;
    Ok(socket)
}

/// Other systems have only one loopback address.
#[cfg(not(target_os = "linux"))]
fn loopback_socket() -> io::Result<TcpSocket> {
    TcpSocket::new_v4()
}

fn tls_config(ca: &Path) -> anyhow::Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?;
    let builder = if ca.as_os_str() == "system" {
        let builder = builder.with_native_roots();
        builder.context("cannot read the CA certificates of this machine")?
    } else {
        let pem = std::fs::read(ca).with_context(|| format!("cannot read {}", ca.display()))?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).map_while(Result::ok));
        ensure!(
            !roots.is_empty(),
            "{} has no CA certificate (PEM)",
            ca.display()
        );
        builder.with_root_certificates(roots)
    };

    let mut config = builder.with_no_client_auth();
    // A real device cannot resume the session of another one.
    config.resumption = Resumption::disabled();
    Ok(config)
}
