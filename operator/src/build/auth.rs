//! The issuers of tokens in the nodes' configuration, and the volume with all files of `[auth]`.
//!
//! `spec.auth` refers to keys of Secrets, but a node reads files. `volume` mounts each key at the
//! path that `issuers` writes into the configuration. An issuer's directory is its position in
//! the list, because its name is a URL. The caller removes the nulls, which TOML lacks.

use carillon_crds::cluster::{Auth, ImClusterSpec};
use serde_json::{Value, json};

use super::secret_volume;

fn jwks_file(index: usize) -> String {
    format!("issuers/{index}/jwks")
}

fn ca_file(index: usize) -> String {
    format!("issuers/{index}/ca.pem")
}

/// The entries of `auth.issuers`, whose files are in `directory`. A setting is null where the node's
/// default applies.
pub(super) fn issuers(auth: &Auth, directory: &str) -> Value {
    let path = |file: String| format!("{directory}/{file}");
    let entries = auth.issuers.iter().enumerate().map(|(index, one)| {
        json!({
            "issuer": one.issuer,
            "audiences": one.audiences,
            "user_claim": one.user_claim,
            "user_prefix": one.user_prefix,
            "jwks": one.jwks.as_ref().map(|_| path(jwks_file(index))),
            "jwks_url": one.jwks_url,
            "ca_file": one.ca.as_ref().map(|_| path(ca_file(index))),
            "refresh_interval": one.refresh_interval.map(|interval| interval.to_string()),
            "revoked_keys": (!one.revoked_keys.is_empty()).then_some(&one.revoked_keys),
        })
    });
    entries.collect()
}

/// The volume, if the section names any file.
pub(super) fn volume(spec: &ImClusterSpec) -> Option<Value> {
    let auth = spec.auth.as_ref()?;
    let mut files = vec![
        (auth.jwks.as_ref(), "jwks".to_owned()),
        (auth.api_keys.as_ref(), "api-keys".to_owned()),
    ];
    for (index, one) in auth.issuers.iter().enumerate() {
        files.extend([
            (one.jwks.as_ref(), jwks_file(index)),
            (one.ca.as_ref(), ca_file(index)),
        ]);
    }
    secret_volume("auth", &files)
}
