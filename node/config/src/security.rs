//! `[tls]` and `[auth]`: certificates of the node, and authentication of clients.
//!
//! This file only describes the sections, and converts them for `carillon_auth`, which reads the
//! files and checks the credentials.

use std::path::PathBuf;
use std::time::Duration;

use carillon_auth::caller::CredentialFiles;
use carillon_auth::issuers::IssuerSettings;
use carillon_auth::tls::{CertificateFiles, TlsFiles};
use carillon_auth::tokens::{TokenRules, USER_CLAIM};
use serde::Deserialize;

use crate::ConfigError;
use crate::issuers::IssuerConfig;

/// The node's certificates: PEM files, which the node reloads when they change.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// One or more CAs that issue the certificates of nodes and operators.
    pub ca: PathBuf,
    /// The node's certificate with its chain, for `carillon://CLUSTER/node/NAME`.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// Another certificate for client connections. Default: the same certificate.
    pub clients: Option<ClientCertificate>,
}

/// A certificate for client connections.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientCertificate {
    /// The certificate with its chain.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl TlsConfig {
    /// The paths of the files.
    pub fn files(&self) -> TlsFiles {
        let clients = self.clients.as_ref().map(|clients| CertificateFiles {
            certificate: clients.certificate.clone(),
            key: clients.key.clone(),
        });
        TlsFiles {
            ca: self.ca.clone(),
            own: CertificateFiles {
                certificate: self.certificate.clone(),
                key: self.key.clone(),
            },
            clients,
        }
    }
}

/// Authentication of clients. The node reloads the files when they change.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuthConfig {
    /// A JSON Web Key Set (RFC 7517) with the keys that sign user tokens. Default: none.
    pub jwks: Option<PathBuf>,
    /// The claim of tokens that contains the user's id. Default: `sub`.
    pub user_claim: String,
    /// The required `iss` of tokens. Default: any.
    pub issuer: Option<String>,
    /// A required `aud` of tokens. Default: any.
    pub audience: Option<String>,
    /// Further issuers of tokens, such as identity providers. The four fields above do not apply
    /// to them. Default: none.
    pub issuers: Vec<IssuerConfig>,
    /// Allowed difference between the clocks of the nodes and of the server that signs tokens.
    /// Default: 30s.
    #[serde(with = "humantime_serde")]
    pub clock_skew: Duration,
    /// A file with the digests of the application backend's API keys. `carillon api-key create`
    /// prints its entries. Default: none.
    pub api_keys: Option<PathBuf>,
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self {
            jwks: None,
            user_claim: USER_CLAIM.to_owned(),
            issuer: None,
            audience: None,
            issuers: Vec::new(),
            clock_skew: Duration::from_secs(30),
            api_keys: None,
        }
    }
}

impl AuthConfig {
    /// The paths of the files.
    pub fn files(&self) -> CredentialFiles {
        CredentialFiles {
            jwks: self.jwks.clone(),
            api_keys: self.api_keys.clone(),
        }
    }

    /// The checks for tokens.
    pub fn rules(&self) -> TokenRules {
        TokenRules {
            user_claim: self.user_claim.clone(),
            issuer: self.issuer.clone(),
            audiences: self.audience.iter().cloned().collect(),
            clock_skew: self.clock_skew,
        }
    }

    /// The settings of `issuers`.
    pub fn issuer_settings(&self) -> Vec<IssuerSettings> {
        let settings = |issuer: &IssuerConfig| issuer.settings(self.clock_skew);
        self.issuers.iter().map(settings).collect()
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        // These fields describe only the tokens of `jwks`. Without it they would have no effect,
        // although they seem to restrict the tokens of `issuers`.
        // `user_claim` always has a value, so it counts as set only if it is not the default.
        let has_own_claim = self.user_claim != USER_CLAIM && !self.issuers.is_empty();
        for (field, is_set) in [
            ("auth.issuer", self.issuer.is_some()),
            ("auth.audience", self.audience.is_some()),
            ("auth.user_claim", has_own_claim),
        ] {
            if is_set && self.jwks.is_none() {
                let problem = "applies only to auth.jwks, which is not set; describe an identity \
                               provider in [[auth.issuers]]";
                let problem = problem.to_owned();
                return Err(ConfigError::Invalid { field, problem });
            }
        }
        crate::issuers::validate(&self.issuers, self.jwks.is_some(), self.issuer.as_deref())
    }
}
