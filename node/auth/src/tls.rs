//! Encrypted connections, and the files with their certificates.
//!
//! All nodes and operators have certificates from the same CAs. A URI in each certificate names its
//! *owner*: a cluster, a role and a name. So after the handshake, `Tls::admit` checks that the
//! owner belongs to this cluster, and has the role for the port. A reload replaces all
//! configurations at once, and affects only new connections.
//!
//! [`Tls`] holds the content of the files as last read. Invariants: invalid files change nothing. A
//! connection carries no data before its handshake is complete and the owner's role matches the
//! port.

mod files;
mod stream;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ServerConfig};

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
    /// The bytes of the files, with which a reload detects a change.
    bytes: Vec<Vec<u8>>,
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
        let current = files.read(cluster, clock)?;
        Ok(Self {
            cluster: cluster.to_owned(),
            files,
            clock,
            current: ArcSwap::from_pointee(current),
        })
    }

    /// Reads the files again, and returns whether their content has changed. Existing connections
    /// stay open.
    ///
    /// # Errors
    /// [`TlsError`]. The configuration is then unchanged.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let current = self.files.read(&self.cluster, self.clock)?;
        let changed = current.bytes != self.current.load().bytes;
        if changed {
            self.current.store(Arc::new(current));
        }
        Ok(changed)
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

    /// Connects to another node at `host:port`. Its certificate must belong to a node of this
    /// cluster and name that host.
    ///
    /// # Errors
    /// If the node is unreachable or its certificate does not match.
    pub async fn dial(&self, address: &str) -> std::io::Result<Transport> {
        let config = self.current.load().dial.clone();
        stream::dial(config, self.clock, address, |owner| {
            self.admit(ClientCertPolicy::Nodes, owner)
        })
        .await
    }
}

#[cfg(test)]
mod tests;
