//! Opens sockets, with or without TLS.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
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
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

/// Time limit for opening a socket.
const DIAL_LIMIT: Duration = Duration::from_secs(15);
/// A crowd looks a name up again after this time, because a restarted node may have another address.
const ANSWER_TTL: Duration = Duration::from_secs(1);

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
    /// The last DNS answer for each `host:port` of a crowd.
    answers: Mutex<BTreeMap<String, Answer>>,
}

struct Answer {
    found: Vec<SocketAddr>,
    expires_at: Instant,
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
            answers: Mutex::default(),
        })
    }

    /// Saves ports, because one address has too few for a crowd: connects to loopback from many
    /// addresses, and closes other connections with a reset. The devices also share DNS lookups.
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
            _ if self.is_for_crowd => connect_without_linger(self.resolve(address).await?).await?,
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

    /// Returns the IP addresses of `host:port`, from a recent lookup if there is one.
    ///
    /// A lookup runs on another thread. A busy `LocalSet` gives the tasks that other threads wake
    /// only one turn in 31, so attempts with a lookup each would wait behind all other tasks.
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let expires_at = Instant::now() + ANSWER_TTL;
        if let Some(answer) = self.answers().get_mut(address) {
            if Instant::now() < answer.expires_at {
                return Ok(answer.found.clone());
            }
            // The other attempts use the old answer while this one asks.
            answer.expires_at = expires_at;
        }

        let found = Vec::from_iter(lookup_host(address).await?);
        let answer = Answer {
            found: found.clone(),
            expires_at,
        };
        self.answers().insert(address.to_owned(), answer);
        Ok(found)
    }

    fn answers(&self) -> MutexGuard<'_, BTreeMap<String, Answer>> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Connects to the first of the targets that accepts, with a socket that closes with a reset.
///
/// Any other socket keeps its port for a minute after it has closed. Once half of the ports are used,
/// Linux searches all of them in each `connect`.
async fn connect_without_linger(targets: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut connected = Err(io::Error::other("the name has no IP address"));
    for target in targets {
        let attempt = async {
            let socket = match target {
                SocketAddr::V4(_) => TcpSocket::new_v4()?,
                SocketAddr::V6(_) => TcpSocket::new_v6()?,
            };
            // This comes first, so that it also holds for an attempt that times out.
            socket.set_zero_linger()?;
            socket.connect(target).await
        };
        connected = attempt.await;
        if connected.is_ok() {
            break;
        }
    }
    connected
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

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpListener;

    use futures_util::FutureExt as _;

    use super::*;

    /// Each lookup of this fails at once, because it has no port.
    const NAME: &str = "chat";

    fn dialer_that_has_found(listener: &TcpListener) -> io::Result<Dialer> {
        let dialer = Dialer::default().for_crowd();
        let answer = Answer {
            found: vec![listener.local_addr()?],
            expires_at: Instant::now() + ANSWER_TTL,
        };
        dialer.answers().insert(NAME.to_owned(), answer);
        Ok(dialer)
    }

    #[tokio::test(start_paused = true)]
    async fn crowd_looks_a_name_up_once_after_its_answer_has_expired() -> io::Result<()> {
        let dialer = dialer_that_has_found(&TcpListener::bind("127.0.0.1:0")?)?;
        assert!(dialer.resolve(NAME).await.is_ok());

        tokio::time::advance(ANSWER_TTL).await;
        assert!(dialer.resolve(NAME).await.is_err());
        assert!(dialer.resolve(NAME).await.is_ok());
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn crowd_needs_no_second_lookup_for_a_name_that_it_has_found() -> io::Result<()> {
        let dialer = Dialer::default().for_crowd();
        let found = dialer.resolve("localhost:1").await?;

        // A lookup would wait for another thread.
        let again = dialer.resolve("localhost:1").now_or_never();
        assert_eq!(again.transpose()?, Some(found));
        Ok(())
    }

    #[tokio::test]
    async fn crowd_tries_each_address_of_a_name() -> io::Result<()> {
        let open = TcpListener::bind("127.0.0.1:0")?;
        let refusing = TcpSocket::new_v4()?;
        refusing.bind(([127, 0, 0, 1], 0).into())?;

        let targets = vec![refusing.local_addr()?, open.local_addr()?];
        let socket = connect_without_linger(targets).await?;
        assert_eq!(socket.peer_addr()?, open.local_addr()?);
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_attempt_of_a_crowd_closes_with_a_reset() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let dialer = dialer_that_has_found(&listener)?;
        let mut attempt = Box::pin(dialer.dial(NAME, Protocol::Http1));
        assert!(attempt.as_mut().now_or_never().is_none());
        let (mut accepted, _) = listener.accept()?;

        drop(attempt);
        let read = accepted.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(read, Err(io::ErrorKind::ConnectionReset));
        Ok(())
    }
}
