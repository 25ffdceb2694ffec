//! The HTTP client with which a node calls webhooks and identity providers.
//!
//! Invariants: it follows no redirect, which could lead to a URL without HTTPS. It uses no proxy, and
//! limits the size of each response.
//!
//! [`HttpClient`] connects to any address, so never give it the URL of a user. `carillon-push` calls
//! such URLs. It uses [`trusted_cas`] and [`tls_config`] with a connector that rejects private
//! addresses.

use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use axum::body::{Body, Bytes, to_bytes};
use carillon_auth::reload;
use carillon_config::key_url;
use http::{Request, StatusCode, header, request};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
pub use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;

/// The `User-Agent` of a node.
pub const USER_AGENT: &str = concat!("carillon/", env!("CARGO_PKG_VERSION"));
/// Maximum size of a response body, in bytes: a key set or a content in JSON, with some reserve.
const BODY_BYTES_MAX: usize = 256 << 10;
/// Maximum duration of [`HttpClient::fetch`], with its connection and its body.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which an idle connection is not used again. A request fails if the server has just
/// closed its connection, which Gunicorn does after 2 s, and Node.js and Uvicorn after 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Maximum length of an OAuth error code that an error repeats, in bytes.
const ERROR_CODE_BYTES_MAX: usize = 64;

static SYSTEM_CAS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut cas = RootCertStore::empty();
    cas.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    cas
});

/// Returns the CAs of the system, and those in the `ca_file` of a section of the configuration. Each
/// call reads that file again; while it is unusable, its last usable content counts.
///
/// # Errors
/// If the file has never had a certificate.
pub fn trusted_cas(section: &str, ca_file: Option<&Path>) -> anyhow::Result<RootCertStore> {
    let mut cas = SYSTEM_CAS.clone();
    if let Some(file) = ca_file {
        let pem = reload::read(&format!("{section}.ca_file"), file, |pem| {
            add_cas(&mut RootCertStore::empty(), pem)
        });
        pem.and_then(|pem| add_cas(&mut cas, &pem))
            .map_err(anyhow::Error::msg)?;
    }
    Ok(cas)
}

/// Like the system's list, a file may have entries that cannot be parsed. One valid CA is enough.
fn add_cas(cas: &mut RootCertStore, pem: &[u8]) -> Result<(), String> {
    let certificates = CertificateDer::pem_slice_iter(pem).filter_map(Result::ok);
    match cas.add_parsable_certificates(certificates) {
        (0, _) => Err("it has no certificate in PEM".to_owned()),
        _ => Ok(()),
    }
}

/// The TLS settings of a client that trusts these CAs.
pub fn tls_config(cas: RootCertStore) -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
        .with_root_certificates(cas)
        .with_no_client_auth()
}

/// Checks a URL from the discovery document at `source`. A provider on another machine must not send
/// the node to its own ports.
///
/// # Errors
/// If the URL has a password, or lacks HTTPS without both URLs being on this machine.
pub fn check_discovered_url(source: &str, url: &str) -> anyhow::Result<()> {
    // `key_url` allows plain HTTP for this machine. Only a `source` that is itself plain HTTP, and
    // so on this machine, may name such a URL.
    let is_safe = url.starts_with("https://") || !source.starts_with("https://");
    ensure!(
        is_safe && key_url(url).is_some(),
        "{source} names {url}, without HTTPS"
    );
    Ok(())
}

/// An HTTP/1.1 client with connections of its own.
pub struct HttpClient(Client<HttpsConnector<HttpConnector>, Body>);

impl HttpClient {
    /// Creates a client that trusts these CAs.
    pub fn new(cas: RootCertStore) -> Self {
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls_config(cas))
            .https_or_http()
            .enable_http1()
            .build();
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector);
        Self(client)
    }

    /// Sends a request. Returns the status, and the body unless it is too long or incomplete. The
    /// caller must limit the time.
    ///
    /// # Errors
    /// If there is no response. The error does not name the URL, which may contain a secret.
    pub async fn send(
        &self,
        request: request::Builder,
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, Option<Bytes>)> {
        let request = request
            .header(header::USER_AGENT, USER_AGENT)
            .body(Body::from(body))?;
        let response = self.0.request(request).await?;
        let status = response.status();
        // Read the whole body, so that the connection can be reused.
        let body = to_bytes(Body::new(response.into_body()), BODY_BYTES_MAX).await;
        Ok((status, body.ok()))
    }

    /// Fetches a key set or a discovery document, like [`Self::fetch`].
    pub async fn get(&self, url: &str) -> anyhow::Result<Bytes> {
        let types = "application/json, application/jwk-set+json";
        self.fetch(
            Request::get(url).header(header::ACCEPT, types),
            Bytes::new(),
        )
        .await
    }

    /// Sends a request to an identity provider, and returns the body of the response.
    ///
    /// # Errors
    /// Unless a successful response arrives completely and in time. Unlike that of [`Self::send`],
    /// the error names the URL, so the URL must contain no secret.
    pub async fn fetch(&self, request: request::Builder, body: Bytes) -> anyhow::Result<Bytes> {
        let url = request.uri_ref().cloned().unwrap_or_default();
        tokio::time::timeout(FETCH_TIMEOUT, self.send(request, body))
            .await
            .unwrap_or_else(|_| Err(anyhow!("no answer within {FETCH_TIMEOUT:?}")))
            .and_then(successful_body)
            .with_context(|| format!("cannot fetch {url}"))
    }
}

fn successful_body((status, body): (StatusCode, Option<Bytes>)) -> anyhow::Result<Bytes> {
    if !status.is_success() {
        // Only the code of the error: its description may repeat a credential.
        let body: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
        match body["error"].as_str() {
            Some(code) if code.len() <= ERROR_CODE_BYTES_MAX => {
                bail!("it returned {status} {code:?}")
            }
            _ => bail!("it returned {status}"),
        }
    }
    body.with_context(|| format!("its body is incomplete, or over {BODY_BYTES_MAX} bytes"))
}
