//! Encrypted connections, and the files with their certificates.
//!
//! All nodes and operators have certificates from the same CAs. A URI in each certificate names its
//! *owner*: a cluster, a role and a name. So after the handshake, `Tls::admit` checks that the
//! owner belongs to this cluster, and has the role for the port. A reload replaces all
//! configurations at once, and affects only new connections.
//!
//! [`Tls`] holds the content of the files as last read. Invariants: files that cannot work do not
//! replace working ones. A connection carries no data before its handshake is complete and the
//! owner's role matches the port.

mod files;
mod stream;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ServerConfig};
use tokio::net::TcpStream;

pub use files::{CertificateFiles, TlsError, TlsFiles};
pub use stream::{ClientCertPolicy, Transport};

use crate::identity::{Identity, Role};

/// The configurations built from the current files.
struct TlsConfigs {
    /// For ports of nodes and operators: a client certificate is required.
    closed: Arc<ServerConfig>,
    /// For client ports: a client certificate is optional.
    open: Arc<ServerConfig>,
    /// For browsers: only HTTP/1.1, and no request for a client certificate, which would make them
    /// prompt their users.
    pages: Arc<ServerConfig>,
    /// For the web port: like `pages`, but also with HTTP/2.
    web: Arc<ServerConfig>,
    /// For connections to other nodes.
    dial: Arc<ClientConfig>,
    /// When the first of the node's own certificates expires, in seconds since 1970.
    expires_at_s: i64,
    /// The content of the files. A reload replaces each of the two parts on its own.
    internal: Arc<files::Internal>,
    serving: Option<Arc<files::LoadedCertificate>>,
}

/// The time at which certificates must be valid. A node passes the cluster time, so that its own
/// wrong wall clock rejects no certificate.
#[derive(Debug, Clone, Copy)]
struct Clock(fn() -> SystemTime);

impl Clock {
    fn since_epoch(self) -> Duration {
        (self.0)().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(self.since_epoch()))
    }
}

/// The TLS configuration of this node.
pub struct Tls {
    cluster: String,
    files: TlsFiles,
    /// The host at which other nodes reach this one, if it is known.
    host: Option<String>,
    clock: Clock,
    current: ArcSwap<TlsConfigs>,
}

impl Tls {
    /// Loads the files of a node of the cluster `cluster`.
    ///
    /// # Errors
    /// [`TlsError`].
    #[expect(
        clippy::disallowed_methods,
        reason = "for programs without a cluster time"
    )]
    pub fn load(cluster: &str, files: TlsFiles) -> Result<Self, TlsError> {
        Self::with_clock(cluster, files, SystemTime::now)
    }

    /// Like [`Tls::load`], but certificates must be valid at the time that `now` returns.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn with_clock(
        cluster: &str,
        files: TlsFiles,
        now: fn() -> SystemTime,
    ) -> Result<Self, TlsError> {
        let clock = Clock(now);
        // A node starts with any certificate that it can load: the dates may be right a moment later.
        let current = files.build(files.read_internal(cluster)?, files.read_serving()?, clock)?;
        Ok(Self {
            cluster: cluster.to_owned(),
            files,
            host: None,
            clock,
            current: ArcSwap::from_pointee(current),
        })
    }

    /// Keeps a certificate for the host of this `host:port` over one that lacks it.
    #[must_use]
    pub fn reached_at(mut self, address: &str) -> Self {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        self.host = Some(host.trim_matches(['[', ']']).to_owned());
        self
    }

    /// Reads the files again, and returns whether it has adopted any. Existing connections stay open.
    /// Each call judges the files again, so it adopts a certificate once that has become valid.
    ///
    /// # Errors
    /// [`TlsError`] for files that cannot work; the previous ones stay. A bad certificate for clients
    /// does not delay the renewal of the node's own, nor the other way round.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let (files, clock, current) = (&self.files, self.clock, self.current.load_full());
        let internal = files.read_internal(&self.cluster).and_then(|new| {
            new.may_replace(&current.internal, self.host.as_deref(), clock)?;
            Ok(new)
        });
        let serving = files.read_serving().and_then(|new| {
            if let (Some(new), Some(old)) = (&new, &current.serving) {
                new.may_replace(old, clock)?;
            }
            Ok(new)
        });

        let next_internal = internal.as_ref().unwrap_or(&current.internal);
        let next_serving = serving.as_ref().unwrap_or(&current.serving);
        let changed = *next_internal != current.internal || *next_serving != current.serving;
        if changed {
            let next = files.build(next_internal.clone(), next_serving.clone(), clock)?;
            let expires_at_s = next.expires_at_s;
            self.current.store(Arc::new(next));
            tracing::info!(expires_at_s, "reloaded certificates");
        }
        internal.and(serving).map(|_| changed)
    }

    /// When the first of this node's certificates expires, in seconds since 1970.
    #[must_use]
    pub fn expires_at_s(&self) -> i64 {
        self.current.load().expires_at_s
    }

    /// Returns the server configuration for a port.
    pub(crate) fn server(&self, policy: ClientCertPolicy) -> Arc<ServerConfig> {
        let current = self.current.load();
        match policy {
            ClientCertPolicy::Nodes | ClientCertPolicy::Operators => current.closed.clone(),
            ClientCertPolicy::Clients => current.open.clone(),
            ClientCertPolicy::Pages => current.pages.clone(),
            ClientCertPolicy::Web => current.web.clone(),
        }
    }

    /// Checks whether the owner of a certificate may use a port.
    /// Here `Operators` are people and programs that use the admin API, as admins or viewers.
    pub(crate) fn admit(&self, policy: ClientCertPolicy, owner: &Identity) -> Result<(), String> {
        let Self { cluster, .. } = self;
        if owner.cluster != *cluster {
            return Err(format!("{owner} belongs to another cluster than {cluster}"));
        }
        let fits = match policy {
            ClientCertPolicy::Nodes => owner.role == Role::Node,
            ClientCertPolicy::Operators => matches!(owner.role, Role::Admin | Role::Viewer),
            // These ports also accept callers without a certificate, so no role is excluded.
            ClientCertPolicy::Clients | ClientCertPolicy::Pages | ClientCertPolicy::Web => true,
        };
        if fits {
            return Ok(());
        }
        Err(format!("{owner} has the wrong role for this port"))
    }

    /// Encrypts a new connection to another node at `host:port`. Its certificate must belong to a
    /// node of this cluster and name that host.
    ///
    /// # Errors
    /// If the connection fails or the certificate does not match.
    pub async fn dial(&self, stream: TcpStream, address: &str) -> std::io::Result<Transport> {
        let config = self.current.load().dial.clone();
        stream::dial(config, self.clock, stream, address, |owner| {
            self.admit(ClientCertPolicy::Nodes, owner)
        })
        .await
    }
}

#[cfg(test)]
mod tests;
