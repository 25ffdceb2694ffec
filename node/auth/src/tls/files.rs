//! Reads the certificate files and builds the TLS configurations.
//!
//! The node does this at its start and at each reload. It gets either all configurations or an
//! error that names the file, so a partly replaced set of files changes nothing.
//!
//! There is one configuration for each kind of port: `closed` for nodes and operators, `open` for
//! gRPC clients, `pages` for the console, and `web` for browser apps. `dial` is for connections to
//! other nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, ParsedCertificate, ResolvesServerCert, VerifierBuilderError, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::{Clock, TlsConfigs};
use crate::identity::{Identity, Role, not_after_s};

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

/// A certificate chain and its key, with the bytes of both files.
struct LoadedCertificate {
    /// The owner's certificate comes first. Never empty.
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    bytes: [Vec<u8>; 2],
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
    /// Reads the files, and builds the configuration of each kind of port. The node's own
    /// certificate must name a node of `cluster`.
    pub(super) fn read(&self, cluster: &str, clock: Clock) -> Result<TlsConfigs, TlsError> {
        let ca_bytes = read(&self.ca)?;
        let roots = Arc::new(roots(&self.ca, &ca_bytes)?);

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

        let clients = self
            .clients
            .as_ref()
            .map(CertificateFiles::read)
            .transpose()?;
        // The earlier expiry of the two leaf certificates. Those of the CAs do not count.
        let mut expires_at_s = own.expires_at_s(path)?;

        // A reload compares these bytes to tell whether any file has changed.
        let mut bytes = vec![ca_bytes];
        bytes.extend(own.bytes.clone());

        // The ports for nodes and operators always present the node's own certificate.
        let internal = Certificates {
            own: own.certified_key(path)?,
            clients: None,
        };
        let mut public = internal.clone();
        if let (Some(files), Some(serving)) = (&self.clients, &clients) {
            public.clients = Some(serving.certified_key(&files.certificate)?);
            expires_at_s = expires_at_s.min(serving.expires_at_s(&files.certificate)?);
            bytes.extend(serving.bytes.clone());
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
            dial: Arc::new(client(&own, path, roots, clock)?),
            expires_at_s,
            bytes,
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
        Ok(LoadedCertificate {
            chain,
            key,
            bytes: [certificate_bytes, key_bytes],
        })
    }
}

impl LoadedCertificate {
    /// Fails if the key does not belong to the certificate.
    fn certified_key(&self, path: &Path) -> Result<Arc<CertifiedKey>, TlsError> {
        CertifiedKey::from_der(self.chain.clone(), self.key.clone_key(), &provider())
            .map(Arc::new)
            .map_err(|error| TlsError::new(path, error))
    }

    fn expires_at_s(&self, path: &Path) -> Result<i64, TlsError> {
        not_after_s(&self.chain[0]).map_err(|error| TlsError::new(path, error))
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

fn roots(path: &Path, bytes: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path, bytes)? {
        roots
            .add(certificate)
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
