//! Certificates, keys and tokens of a cluster with authentication.
//!
//! This module owns the CA and the files that the nodes read, in a temporary directory that is
//! deleted with it.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use carillon_auth::api_keys::{Scope, make};
use carillon_client::Credentials;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType,
};
use serde_json::{Value, json};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::network::LOOPBACK;

/// The cluster's name in `node.toml`.
const CLUSTER: &str = "test";
/// Lifetime of tokens: longer than any test.
const TOKEN_LIFETIME: Duration = Duration::from_secs(3_600);

/// A CA for tests.
#[derive(Debug)]
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    key_pem: String,
}

/// A certificate and its key (PEM).
#[derive(Debug, Clone)]
pub struct IssuedCertificate {
    /// The certificate.
    pub pem: String,
    /// Its key.
    pub key_pem: String,
}

impl CertificateAuthority {
    /// Creates a CA.
    pub fn new() -> Result<Self> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let pem = params.self_signed(&key)?.pem();
        let key_pem = key.serialize_pem();
        let issuer = Issuer::new(params, key);
        Ok(Self {
            issuer,
            pem,
            key_pem,
        })
    }

    /// Returns the CA's own certificate.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Returns the CA's private key.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// Issues a certificate for `carillon://test/ROLE/NAME`, valid for nodes on loopback addresses.
    pub fn issue(&self, role: &str, name: &str) -> Result<IssuedCertificate> {
        self.issue_at(&LOOPBACK.to_string(), role, name)
    }

    /// Like [`CertificateAuthority::issue`], for a node at `host`.
    pub fn issue_at(&self, host: &str, role: &str, name: &str) -> Result<IssuedCertificate> {
        let mut params = CertificateParams::new(vec![host.to_owned()])?;
        let uri = format!("carillon://{CLUSTER}/{role}/{name}");
        params.subject_alt_names.push(SanType::URI(uri.try_into()?));
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(IssuedCertificate {
            pem: certificate.pem(),
            key_pem: key.serialize_pem(),
        })
    }
}

/// The certificates, keys and tokens of a cluster with authentication.
#[derive(Debug)]
pub struct ClusterCredentials {
    directory: tempfile::TempDir,
    ca: CertificateAuthority,
    admin: IssuedCertificate,
}

impl ClusterCredentials {
    /// Creates the files of a cluster that accepts tokens signed with the key `one` of
    /// [`ClusterCredentials::sign`].
    pub fn new() -> Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("carillon-secured-")
            .tempdir()?;
        let ca = CertificateAuthority::new()?;
        let admin = ca.issue("admin", "harness")?;
        let secured = Self {
            directory,
            ca,
            admin,
        };
        secured.trust(secured.ca.pem())?;
        secured.show(&secured.ca.issue("node", "any")?)?;
        secured.set_token_keys(&["one"])?;
        secured.set_api_keys("")?;
        Ok(secured)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces a file atomically, as Kubernetes does with a mounted Secret.
    fn write(&self, name: &str, text: &str) -> Result<()> {
        let new = self.path(&format!("{name}.new"));
        fs::write(&new, text)?;
        fs::rename(&new, self.path(name)).with_context(|| format!("could not replace {name}"))
    }

    /// Returns the sections for `node.toml`.
    pub fn config(&self) -> String {
        let path = |name| self.path(name).display().to_string();
        format!(
            "\n[tls]\nca = {:?}\ncertificate = {:?}\nkey = {:?}\n\
             \n[auth]\njwks = {:?}\napi_keys = {:?}\nclock_skew = \"0s\"\n",
            path("ca.pem"),
            path("node.pem"),
            path("node.key"),
            path("jwks.json"),
            path("api-keys.toml"),
        )
    }

    /// Returns the CA of all certificates.
    pub fn ca(&self) -> &CertificateAuthority {
        &self.ca
    }

    /// Makes the nodes trust these CAs from now on.
    pub fn trust(&self, pem: &str) -> Result<()> {
        self.write("ca.pem", pem)
    }

    /// Makes the nodes use this certificate from now on.
    pub fn show(&self, issued: &IssuedCertificate) -> Result<()> {
        self.write("node.key", &issued.key_pem)?;
        self.write("node.pem", &issued.pem)
    }

    /// Makes the nodes accept only tokens of these keys from now on.
    pub fn set_token_keys(&self, names: &[&str]) -> Result<()> {
        self.set_token_keys_with_retired(names, &[])
    }

    /// Like [`Self::set_token_keys`], and lists further keys as retired.
    pub fn set_token_keys_with_retired(&self, names: &[&str], retired: &[&str]) -> Result<()> {
        let key = |name: &&str| json!({"kty": "oct", "kid": name, "k": URL_SAFE_NO_PAD.encode(secret(name)), "retired": retired.contains(name)});
        let keys: Vec<Value> = names.iter().chain(retired).map(key).collect();
        self.write("jwks.json", &json!({ "keys": keys }).to_string())
    }

    /// Makes the nodes accept only the API keys of this file from now on.
    pub fn set_api_keys(&self, text: &str) -> Result<()> {
        self.write("api-keys.toml", text)
    }

    /// Creates an API key with these scopes. The nodes accept only this one from now on.
    pub fn server(&self, scopes: &[Scope]) -> Result<String> {
        let (secret, entry) = make("tests", scopes)?;
        self.set_api_keys(&entry)?;
        Ok(secret)
    }

    /// Signs a token with these claims.
    pub fn sign(&self, key: &str, claims: &Value) -> Result<String> {
        let header = Header {
            kid: Some(key.to_owned()),
            ..Header::new(Algorithm::HS256)
        };
        Ok(encode(
            &header,
            claims,
            &EncodingKey::from_secret(&secret(key))?,
        )?)
    }

    /// Returns a token of a user.
    pub fn token(&self, user: &str) -> Result<String> {
        self.token_for(user, TOKEN_LIFETIME)
    }

    /// Returns a token of a user that expires after `lifetime`.
    pub fn token_for(&self, user: &str, lifetime: Duration) -> Result<String> {
        let expires_at_s = (since_epoch() + lifetime).as_secs();
        self.sign("one", &json!({"sub": user, "exp": expires_at_s}))
    }

    /// Returns credentials that trust the cluster's CA and do not authenticate the caller.
    pub fn anonymous(&self) -> Credentials {
        Credentials::default().ca(self.ca.pem())
    }

    /// Returns credentials with a client certificate.
    pub fn with(&self, issued: &IssuedCertificate) -> Credentials {
        self.anonymous().certificate(&issued.pem, &issued.key_pem)
    }

    /// Returns the TLS configuration of admin clients.
    pub(super) fn tls(&self) -> ClientTlsConfig {
        ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(self.ca.pem()))
            .identity(Identity::from_pem(&self.admin.pem, &self.admin.key_pem))
    }
}

/// Returns the time since 1970.
pub fn since_epoch() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

fn secret(key: &str) -> Vec<u8> {
    key.bytes().cycle().take(32).collect()
}
