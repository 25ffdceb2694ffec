//! Reads the certificate files and builds the TLS configurations.
//!
//! The node does this at its start and at each reload. The files have two parts: the CAs with the
//! node's own certificate, and the certificate for clients. A part is used whole or not at all, so
//! partly replaced files change nothing.
//!
//! There is one configuration for each kind of port: `closed` for nodes and operators, `open` for
//! gRPC clients, `pages` for the console, and `web` for browser apps. `dial` is for connections to
//! other nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, ParsedCertificate, ResolvesServerCert, VerifierBuilderError, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::{Clock, TlsConfigs};
use crate::identity::{self, Identity, Role, not_after_s};

/// HTTP/2, the only protocol on the gRPC ports.
const ALPN_HTTP2: &[u8] = b"h2";
const ALPN_HTTP1: &[u8] = b"http/1.1";

/// PEM files with a certificate chain and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by the intermediate certificates.
    pub certificate: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
}

/// The TLS files of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The CAs of the node and operator certificates: one or more in PEM.
    pub ca: PathBuf,
    /// The certificate that this node presents to other nodes and operators.
    pub own: CertificateFiles,
    /// The certificate that this node presents to clients, unless they ask for a name that only
    /// `own` has. `None` uses `own`.
    pub clients: Option<CertificateFiles>,
}

/// Why a TLS file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct TlsError {
    /// The file.
    pub path: PathBuf,
    /// What is wrong with the file.
    pub problem: String,
}

impl TlsError {
    fn new(path: &Path, problem: impl ToString) -> Self {
        Self {
            path: path.to_owned(),
            problem: problem.to_string(),
        }
    }
}

/// A certificate chain and the key that belongs to it.
#[derive(PartialEq)]
pub(super) struct LoadedCertificate {
    /// The file of the chain, for errors.
    path: PathBuf,
    /// The owner's certificate comes first. Never empty.
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

/// The CAs, and the node's own certificate. They must fit each other, so they change together.
#[derive(PartialEq)]
pub(super) struct Internal {
    cas: Vec<CertificateDer<'static>>,
    own: LoadedCertificate,
}

/// Chooses the certificate of a port by the name that the client asks for (SNI). So clients that
/// use an internal name can trust the cluster's CA, while all others see the public certificate.
#[derive(Debug, Clone)]
struct Certificates {
    own: Arc<CertifiedKey>,
    clients: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_internal = |clients: &CertifiedKey| {
            let name = hello.server_name();
            name.is_some_and(|name| !has_name(clients, name) && has_name(&self.own, name))
        };
        let clients = self.clients.as_ref().filter(|key| !is_internal(key));
        Some(clients.unwrap_or(&self.own).clone())
    }
}

fn has_name(key: &CertifiedKey, name: &str) -> bool {
    let leaf = key.end_entity_cert().and_then(ParsedCertificate::try_from);
    match (leaf, ServerName::try_from(name)) {
        (Ok(leaf), Ok(name)) => verify_server_name(&leaf, &name).is_ok(),
        _ => false,
    }
}

impl TlsFiles {
    /// Reads the CAs and the node's own certificate, which must name a node of `cluster`.
    pub(super) fn read_internal(&self, cluster: &str) -> Result<Arc<Internal>, TlsError> {
        let cas = certificates(&self.ca, &read(&self.ca)?)?;
        roots(&self.ca, &cas)?;

        let own = self.own.read()?;
        let path = &self.own.certificate;
        let owner = Identity::of(&own.chain[0]).map_err(|error| TlsError::new(path, error))?;
        if owner.role != Role::Node || owner.cluster != cluster {
            let problem = format!(
                "the certificate belongs to {owner}, but a certificate of \
                 carillon://{cluster}/node/NAME is needed"
            );
            return Err(TlsError::new(path, problem));
        }
        Ok(Arc::new(Internal { cas, own }))
    }

    /// Reads the certificate for clients, if there is one.
    pub(super) fn read_serving(&self) -> Result<Option<Arc<LoadedCertificate>>, TlsError> {
        let files = self.clients.as_ref();
        files.map(|files| files.read().map(Arc::new)).transpose()
    }

    /// Builds the configuration of each kind of port.
    pub(super) fn build(
        &self,
        loaded: Arc<Internal>,
        serving: Option<Arc<LoadedCertificate>>,
        clock: Clock,
    ) -> Result<TlsConfigs, TlsError> {
        let roots = Arc::new(roots(&self.ca, &loaded.cas)?);
        let (own, path) = (&loaded.own, &self.own.certificate);
        // The earlier expiry of the two leaf certificates. Those of the CAs do not count.
        let mut expires_at_s = own.expires_at_s()?;

        // The ports for nodes and operators always present the node's own certificate.
        let internal = Certificates {
            own: own.certified_key()?,
            clients: None,
        };
        let mut public = internal.clone();
        if let Some(serving) = &serving {
            public.clients = Some(serving.certified_key()?);
            expires_at_s = expires_at_s.min(serving.expires_at_s()?);
        }

        // The ports for browsers ask for no client certificate.
        let no_client_auth = WebPkiClientVerifier::no_client_auth();
        let mut pages = server(public.clone(), path, no_client_auth, clock)?;
        pages.alpn_protocols = vec![ALPN_HTTP1.to_vec()];
        // ALPN takes the first protocol of the server that the client offers. So browsers and
        // proxies keep HTTP/1.1, which WebSockets need, and only a client without it gets HTTP/2.
        let mut web = pages.clone();
        web.alpn_protocols.push(ALPN_HTTP2.to_vec());

        let verifier = || WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
        let invalid_ca = |error: VerifierBuilderError| TlsError::new(&self.ca, error);
        let requires_certificate = verifier().build().map_err(invalid_ca)?;
        let closed = server(internal, path, requires_certificate, clock)?;
        // Operators may use the client port, too, and present their certificate there. Other
        // clients have none. A certificate that is presented must be valid.
        let allows_certificate = verifier().allow_unauthenticated().build();
        let open = server(public, path, allows_certificate.map_err(invalid_ca)?, clock)?;
        Ok(TlsConfigs {
            closed: Arc::new(closed),
            open: Arc::new(open),
            pages: Arc::new(pages),
            web: Arc::new(web),
            dial: Arc::new(client(own, path, roots, clock)?),
            expires_at_s,
            internal: loaded,
            serving,
        })
    }
}

impl CertificateFiles {
    fn read(&self) -> Result<LoadedCertificate, TlsError> {
        let Self { certificate, key } = self;
        let certificate_bytes = read(certificate)?;
        let key_bytes = read(key)?;
        let chain = certificates(certificate, &certificate_bytes)?;
        let key = PrivateKeyDer::from_pem_slice(&key_bytes).map_err(|error| {
            TlsError::new(
                key,
                format!(
                    "the file has no private key in PEM: \
                {error}"
                ),
            )
        })?;
        let path = certificate.clone();
        let loaded = LoadedCertificate { path, chain, key };
        loaded.certified_key()?;
        Ok(loaded)
    }
}

impl LoadedCertificate {
    /// Fails if the key does not belong to the certificate.
    fn certified_key(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        CertifiedKey::from_der(self.chain.clone(), self.key.clone_key(), &provider())
            .map(Arc::new)
            .map_err(|error| TlsError::new(&self.path, error))
    }

    fn expires_at_s(&self) -> Result<i64, TlsError> {
        not_after_s(&self.chain[0]).map_err(|error| TlsError::new(&self.path, error))
    }

    /// Fails if a server could not use this certificate in place of `old`.
    pub(super) fn may_replace(&self, old: &Self, clock: Clock) -> Result<(), TlsError> {
        if self == old {
            return Ok(());
        }
        let check_chain = |one: &Self| {
            one.chain
                .iter()
                .try_for_each(|link| check_dates(link, clock))
        };
        check_dates(&self.chain[0], clock)
            .and_then(|()| check_usage(&self.chain[0]))
            // A client may find a path without an expired link, so a working chain may have one.
            .and_then(|()| no_worse(self, old, check_chain))
            .map_err(|problem| TlsError::new(&self.path, problem))
    }
}

impl Internal {
    /// Fails if other nodes would reject this node with these files in place of `old`.
    pub(super) fn may_replace(
        &self,
        old: &Self,
        host: Option<&str>,
        clock: Clock,
    ) -> Result<(), TlsError> {
        if self == old {
            return Ok(());
        }
        self.own.may_replace(&old.own, clock)?;

        let check_trust = |one: &Self| {
            let verified = one.verify(clock);
            verified.map_err(|error| format!("the CAs in tls.ca reject the certificate: {error}"))
        };
        let check_host = |one: &Self| match (host, one.own.certified_key()) {
            (Some(host), Ok(key)) if !has_name(&key, host) => Err(format!(
                "the certificate lacks {host}, the name that other nodes connect to"
            )),
            _ => Ok(()),
        };
        no_worse(self, old, check_trust)
            .and_then(|()| no_worse(self, old, check_host))
            .map_err(|problem| TlsError::new(&self.own.path, problem))
    }

    /// Verifies the node's certificate as other nodes do, on both sides of a connection.
    fn verify(&self, clock: Clock) -> Result<(), Box<dyn std::error::Error>> {
        let (leaf, rest) = (&self.own.chain[0], &self.own.chain[1..]);
        let roots = Arc::new(roots(&self.own.path, &self.cas)?);
        let now = UnixTime::since_unix_epoch(clock.since_epoch());
        let algorithms = provider().signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, rest, now, algorithms)?;
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider()).build()?;
        verifier.verify_client_cert(leaf, rest, now)?;
        Ok(())
    }
}

/// Fails if `new` fails a check that `old` passes. If both fail, the check may not apply to this
/// cluster, and must not prevent a renewal.
fn no_worse<T>(new: &T, old: &T, check: impl Fn(&T) -> Result<(), String>) -> Result<(), String> {
    check(new).or_else(|problem| check(old).map_or(Ok(()), |()| Err(problem)))
}

fn check_dates(certificate: &CertificateDer<'_>, clock: Clock) -> Result<(), String> {
    let parsed = identity::read(certificate).map_err(|error| error.to_string())?;
    let validity = parsed.validity();
    let [from, until] = [validity.not_before, validity.not_after]
        .map(|time| Duration::from_secs(time.timestamp().try_into().unwrap_or(0)));
    let (now, show) = (clock.since_epoch(), |time| {
        humantime::format_rfc3339_seconds(UNIX_EPOCH + time)
    });
    if now < from {
        return Err(format!("a certificate is not valid before {}", show(from)));
    }
    if now > until {
        return Err(format!("a certificate expired at {}", show(until)));
    }
    Ok(())
}

fn check_usage(certificate: &CertificateDer<'_>) -> Result<(), String> {
    let parsed = identity::read(certificate).map_err(|error| error.to_string())?;
    match parsed.extended_key_usage() {
        Ok(Some(usage)) if !usage.value.server_auth && !usage.value.any => {
            Err("the certificate lacks the extended key usage serverAuth".to_owned())
        }
        _ => Ok(()),
    }
}

/// Builds the configuration of a port with HTTP/2. `path` only names a file in errors.
fn server(
    certificates: Certificates,
    path: &Path,
    verifier: Arc<dyn ClientCertVerifier>,
    clock: Clock,
) -> Result<ServerConfig, TlsError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| TlsError::new(path, error))?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(certificates));
    config.alpn_protocols = vec![ALPN_HTTP2.to_vec()];
    config.time_provider = Arc::new(clock);
    Ok(config)
}

/// Builds `dial`. The node presents `serving` as its client certificate, and trusts only `roots`.
fn client(
    serving: &LoadedCertificate,
    path: &Path,
    roots: Arc<RootCertStore>,
    clock: Clock,
) -> Result<ClientConfig, TlsError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| TlsError::new(path, error))?
        .with_root_certificates(roots)
        .with_client_auth_cert(serving.chain.clone(), serving.key.clone_key())
        .map_err(|error| TlsError::new(path, error))?;
    config.alpn_protocols = vec![ALPN_HTTP2.to_vec()];
    config.time_provider = Arc::new(clock);
    Ok(config)
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn roots(path: &Path, cas: &[CertificateDer<'static>]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in cas {
        roots
            .add(certificate.clone())
            .map_err(|error| TlsError::new(path, error))?;
    }
    Ok(roots)
}

/// Parses the certificates of a file. There must be at least one.
fn certificates(path: &Path, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
    let found = found.map_err(|error| {
        TlsError::new(
            path,
            format!(
                "the file is not PEM: \
        {error}"
            ),
        )
    })?;
    if found.is_empty() {
        return Err(TlsError::new(path, "the file has no certificate in PEM"));
    }
    Ok(found)
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|error| TlsError::new(path, format!("cannot be read: {error}")))
}
