//! A TCP connection, encrypted or not.
//!
//! Servers and clients of a node use [`Transport`] like a socket. With TLS it passes no data before
//! the peer's certificate is checked, including its *owner*: the cluster and the role that it
//! names.
//!
//! The first read or write completes the handshake, not the code that accepts connections. So a
//! slow handshake does not delay other connections. The idle timeout closes connections with an
//! incomplete handshake.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{Accept, TlsAcceptor, TlsConnector, TlsStream};

use super::{Clock, Tls};
use crate::identity::{Identity, is_valid_at};

/// Which client certificates a port accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCertPolicy {
    /// Certificates of nodes. Required.
    Nodes,
    /// Certificates of admins and viewers. Required.
    Operators,
    /// No certificate, or any valid certificate of the cluster, which authenticates the caller.
    Clients,
    /// No certificates, over HTTP/1.1. If the port requested one, browsers would prompt their
    /// users.
    Pages,
    /// As [`Self::Pages`], but a client that offers only HTTP/2 gets it.
    Web,
}

/// A TCP connection, encrypted or not.
pub struct Transport {
    state: State,
}

enum State {
    Plain(TcpStream),
    Handshake(Box<Handshake>),
    Encrypted(Box<TlsStream<TcpStream>>),
    /// The handshake failed.
    Failed,
}

struct Handshake {
    accept: Accept<TcpStream>,
    tls: Arc<Tls>,
    policy: ClientCertPolicy,
    owner: Arc<OnceLock<Identity>>,
}

impl Transport {
    /// Creates an unencrypted connection.
    #[must_use]
    pub fn plain(stream: TcpStream) -> Self {
        let state = State::Plain(stream);
        Self { state }
    }

    /// Creates an encrypted connection that was accepted at a port. If the client presents a
    /// certificate, `owner` is set when the first byte has been read.
    #[must_use]
    pub fn accepted(
        stream: TcpStream,
        tls: Arc<Tls>,
        policy: ClientCertPolicy,
        owner: Arc<OnceLock<Identity>>,
    ) -> Self {
        let accept = TlsAcceptor::from(tls.server(policy)).accept(stream);
        let handshake = Handshake {
            accept,
            tls,
            policy,
            owner,
        };
        let state = State::Handshake(Box::new(handshake));
        Self { state }
    }

    /// The socket, for bytes that precede the handshake, such as a header of the PROXY protocol.
    /// `None` after the handshake.
    #[must_use]
    pub fn socket(&self) -> Option<&TcpStream> {
        match &self.state {
            State::Plain(stream) => Some(stream),
            State::Handshake(handshake) => handshake.accept.get_ref(),
            State::Encrypted(_) | State::Failed => None,
        }
    }

    /// Continues the handshake until it is complete.
    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let State::Handshake(handshake) = &mut self.state {
            let accepted = ready!(Pin::new(&mut handshake.accept).poll(cx));
            let done = accepted.and_then(|stream| handshake.check_owner(stream));
            match done {
                Ok(stream) => self.state = State::Encrypted(Box::new(stream)),
                Err(error) => {
                    self.state = State::Failed;
                    return Poll::Ready(Err(error));
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Handshake {
    /// Identifies the owner of the client's certificate and checks whether it may use the port.
    fn check_owner(
        &self,
        stream: tokio_rustls::server::TlsStream<TcpStream>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let certificates = stream.get_ref().1.peer_certificates();

        // No certificate is no error here: at a port that requires one, rustls has already failed
        // the handshake.
        if let Some(certificate) = certificates.and_then(<[_]>::first) {
            let owner = owner_of(certificate, self.tls.clock)?;
            // The owner must belong to this cluster, and have a role that the port accepts.
            self.tls.admit(self.policy, &owner).map_err(rejected)?;
            // Only this handshake sets the value, so it cannot be set already.
            let _ = self.owner.set(owner);
        }
        Ok(stream.into())
    }
}

/// Returns the owner of a certificate if it is valid now. The handshake of a resumed session does
/// not check this.
fn owner_of(certificate: &CertificateDer<'_>, clock: Clock) -> io::Result<Identity> {
    let now_s = clock.since_epoch().as_secs();
    if !is_valid_at(certificate, i64::try_from(now_s).unwrap_or(i64::MAX)) {
        return Err(rejected("the certificate has expired or is not valid yet"));
    }
    Identity::of(certificate).map_err(rejected)
}

fn rejected(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why.to_string())
}

/// Completes the handshake on a new connection to `host:port`. `admit` decides on the owner of the
/// server's certificate.
pub(super) async fn dial(
    config: Arc<ClientConfig>,
    clock: Clock,
    stream: TcpStream,
    address: &str,
    admit: impl Fn(&Identity) -> Result<(), String>,
) -> io::Result<Transport> {
    let name = server_name(address)?;
    let stream = TlsConnector::from(config).connect(name, stream).await?;
    let certificates = stream.get_ref().1.peer_certificates();
    let certificate = certificates.and_then(<[_]>::first);
    let certificate = certificate.ok_or_else(|| rejected("the node presented no certificate"))?;
    let owner = owner_of(certificate, clock)?;
    admit(&owner).map_err(rejected)?;
    let state = State::Encrypted(Box::new(stream.into()));
    Ok(Transport { state })
}

/// Returns the host of `host:port`. The certificate must name it.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidInput, why);
    let (host, _) = address.rsplit_once(':').ok_or_else(|| {
        invalid(format!(
            "the address {address} must have the form host:port"
        ))
    })?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(ServerName::IpAddress(ip.into()));
    }
    let name = ServerName::try_from(host.to_owned());
    name.map_err(|error| invalid(format!("invalid host name {host}: {error}")))
}

impl AsyncRead for Transport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_handshake(cx))?;
        match &mut self.state {
            State::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            State::Encrypted(stream) => Pin::new(stream).poll_read(cx, buffer),
            State::Handshake(_) | State::Failed => Poll::Ready(Err(closed())),
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_handshake(cx))?;
        match &mut self.state {
            State::Plain(stream) => Pin::new(stream).poll_write(cx, data),
            State::Encrypted(stream) => Pin::new(stream).poll_write(cx, data),
            State::Handshake(_) | State::Failed => Poll::Ready(Err(closed())),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_handshake(cx))?;
        match &mut self.state {
            State::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, data),
            State::Encrypted(stream) => Pin::new(stream).poll_write_vectored(cx, data),
            State::Handshake(_) | State::Failed => Poll::Ready(Err(closed())),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_handshake(cx))?;
        match &mut self.state {
            State::Plain(stream) => Pin::new(stream).poll_flush(cx),
            State::Encrypted(stream) => Pin::new(stream).poll_flush(cx),
            State::Handshake(_) | State::Failed => Poll::Ready(Err(closed())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            State::Encrypted(stream) => Pin::new(stream).poll_shutdown(cx),
            // No data was sent, so there is nothing to shut down.
            State::Handshake(_) | State::Failed => Poll::Ready(Ok(())),
        }
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the handshake failed")
}
