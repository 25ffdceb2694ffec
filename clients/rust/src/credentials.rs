//! The credentials of a client, and the CAs that it trusts.
//!
//! An application can provide a new token for each connection and call.
//!
//! A token or an API key never crosses a network unencrypted. Without TLS, it needs
//! [`Credentials::loopback`], and `Endpoints` then rejects all other addresses.

use std::fmt;
use std::sync::Arc;

use carillon_proto::audit::{REASON_METADATA_KEY, encode_reason};
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::error::ClientError;

/// Maximum length of a reason that the cluster records, in bytes.
const REASON_BYTES_MAX: usize = 512;

type TokenSource = Arc<dyn Fn() -> String + Send + Sync>;

/// Certificates and tokens. The default is an unencrypted connection without credentials, for a
/// cluster in development mode.
#[derive(Clone, Default)]
pub struct Credentials {
    trust: Trust,
    /// The client's certificate and key in PEM.
    own: Option<(String, String)>,
    token: Option<TokenSource>,
    reason: Option<MetadataValue<Ascii>>,
}

#[derive(Clone, Default)]
enum Trust {
    #[default]
    Unencrypted,
    /// Unencrypted, also with a token.
    /// Only loopback addresses are allowed, so the token stays on this machine.
    Loopback,
    System,
    Ca(String),
}

impl Credentials {
    /// Encrypts connections. The cluster's certificate must be from one of these CAs (PEM).
    #[must_use]
    pub fn ca(mut self, pem: impl Into<String>) -> Self {
        self.trust = Trust::Ca(pem.into());
        self
    }

    /// Encrypts connections. The cluster's certificate must be from a CA that the operating system
    /// trusts.
    #[must_use]
    pub fn system_cas(mut self) -> Self {
        self.trust = Trust::System;
        self
    }

    /// Allows a token without encryption. All endpoints must then be loopback addresses.
    #[must_use]
    pub fn loopback(mut self) -> Self {
        self.trust = Trust::Loopback;
        self
    }

    /// Whether all endpoints must be loopback addresses.
    pub(crate) fn needs_loopback(&self) -> bool {
        matches!(self.trust, Trust::Loopback)
    }

    /// Sets the client's certificate with its chain, and its key (PEM), for operators.
    #[must_use]
    pub fn certificate(mut self, pem: impl Into<String>, key_pem: impl Into<String>) -> Self {
        self.own = Some((pem.into(), key_pem.into()));
        self
    }

    /// Sets a user's token or an API key.
    #[must_use]
    pub fn token(self, token: impl Into<String>) -> Self {
        let token = token.into();
        self.token_from(move || token.clone())
    }

    /// Like [`Credentials::token`], but calls `source` for each connection and each call. `source`
    /// must not block, and must return a token that the application renews before it expires.
    #[must_use]
    pub fn token_from(mut self, source: impl Fn() -> String + Send + Sync + 'static) -> Self {
        self.token = Some(Arc::new(source));
        self
    }

    /// Says why the calls are made. The cluster's audit log records the first 512 bytes, unless the
    /// caller has a user's token.
    #[must_use]
    pub fn reason(mut self, reason: &str) -> Self {
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        // The encoded reason is ASCII, so the conversion does not fail.
        let value = MetadataValue::<Ascii>::try_from(encode_reason(reason)).ok();
        self.reason = value.filter(|value| !value.is_empty());
        self
    }

    /// Adds the reason to the metadata of a call or a stream, if there is one.
    pub(crate) fn add_reason(&self, metadata: &mut MetadataMap) {
        if let Some(reason) = &self.reason {
            metadata.insert(REASON_METADATA_KEY, reason.clone());
        }
    }

    /// Returns the TLS configuration, or `None` for unencrypted connections.
    ///
    /// # Errors
    /// [`ClientError::Config`] if a token or a certificate is set, but connections are not
    /// encrypted.
    pub(crate) fn tls(&self) -> Result<Option<ClientTlsConfig>, ClientError> {
        let config = match &self.trust {
            // A client certificate works only within TLS, also on a loopback address.
            Trust::Loopback if self.own.is_none() => return Ok(None),
            Trust::Unencrypted if self.own.is_none() && self.token.is_none() => return Ok(None),
            Trust::Unencrypted | Trust::Loopback => {
                return Err(ClientError::Config(
                    "a token or certificate requires an encrypted connection: set the trusted CAs \
                     (ca or system_cas)"
                        .to_owned(),
                ));
            }
            Trust::System => ClientTlsConfig::new().with_native_roots(),
            Trust::Ca(pem) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)),
        };
        Ok(Some(match &self.own {
            None => config,
            Some((pem, key)) => config.identity(Identity::from_pem(pem, key)),
        }))
    }

    /// Returns the value of the metadata `authorization`.
    ///
    /// # Errors
    /// [`ClientError::Config`] if the token is invalid.
    pub(crate) fn authorization(&self) -> Result<Option<MetadataValue<Ascii>>, ClientError> {
        let Some(source) = &self.token else {
            return Ok(None);
        };

        // A token from a file often ends with a line break, which no header may contain.
        let value = MetadataValue::try_from(format!("Bearer {}", source().trim()));
        let mut value = value
            .map_err(|_| ClientError::Config("the token has invalid characters".to_owned()))?;
        // Keeps the token out of debug output.
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trust = match self.trust {
            Trust::Unencrypted => "unencrypted",
            Trust::Loopback => "loopback",
            Trust::System => "system CAs",
            Trust::Ca(_) => "a CA",
        };
        f.debug_struct("Credentials")
            .field("trust", &trust)
            .field("certificate", &self.own.is_some())
            .field("token", &self.token.is_some())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_require_encrypted_connection() {
        let plain = Credentials::default();
        assert!(plain.tls().expect("development").is_none());
        for open in [
            plain.clone().token("secret"),
            plain.certificate("pem", "key"),
        ] {
            assert!(matches!(open.tls(), Err(ClientError::Config(_))));
            assert!(open.system_cas().tls().expect("encrypted").is_some());
        }
    }

    #[test]
    fn debug_output_has_no_secrets() {
        let all = Credentials::default().ca("CA").certificate("PEM", "KEY");
        let shown = format!("{:?}", all.token("SECRET"));
        assert!(
            !shown.contains("SECRET") && !shown.contains("KEY"),
            "{shown}"
        );
        let value = Credentials::default().token("SECRET").authorization();
        let value = value.expect("ascii").expect("given");
        assert_eq!(value.to_str().expect("ascii"), "Bearer SECRET");
        assert!(!format!("{value:?}").contains("SECRET"));
    }

    #[test]
    fn token_source_is_called_for_each_use() {
        use std::sync::atomic::{AtomicU32, Ordering};
        let count = AtomicU32::new(0);
        let fresh = Credentials::default()
            .token_from(move || format!("t{}\n", count.fetch_add(1, Ordering::Relaxed)));
        for expected in ["Bearer t0", "Bearer t1"] {
            let value = fresh.authorization().expect("ascii").expect("given");
            assert_eq!(value.to_str().expect("ascii"), expected);
        }
        let bad = Credentials::default().token("a\u{e9}\nb");
        assert!(matches!(bad.authorization(), Err(ClientError::Config(_))));
    }
}
