//! `[[auth.issuers]]`: identity providers, and other issuers of user tokens.
//!
//! An *issuer* signs the tokens (JWTs) with which users authenticate. The nodes verify them with
//! its key set, from a file or a URL. `auth.jwks` configures one more issuer, whose tokens need not
//! name it. Two issuers may both have a user `ann`, so each puts its *user prefix* before its ids,
//! as in `acme:ann`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use carillon_auth::issuers::{FETCH_INTERVAL_MIN, IssuerSettings, KeySource, RemoteKeys};
use carillon_auth::tokens::{TokenRules, USER_CLAIM};
use http::Uri;
use serde::Deserialize;

use crate::ConfigError;

/// Maximum number of issuers.
const ISSUERS_MAX: usize = 16;
/// Maximum length of a prefix, in bytes. It leaves 96 bytes of a user id to the issuer.
const PREFIX_BYTES_MAX: usize = 32;
const REFRESH_INTERVAL_DEFAULT: Duration = Duration::from_secs(5 * 60);
/// A key that its issuer has removed stays valid for the interval.
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// An issuer of user tokens. Without `jwks` and `jwks_url`, the nodes find its keys by OpenID
/// Connect Discovery.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuerConfig {
    /// The `iss` of its tokens.
    pub issuer: String,
    /// The `aud` of its tokens must contain one of these.
    pub audiences: Vec<String>,
    /// The claim that contains the user's id. Default: `sub`.
    pub user_claim: Option<String>,
    /// The text before the ids of its users. Required if there are several issuers.
    pub user_prefix: Option<String>,
    /// A file with its keys.
    pub jwks: Option<PathBuf>,
    /// The URL of its keys.
    pub jwks_url: Option<String>,
    /// A PEM file with CAs that the nodes trust for it, beside those of the system.
    pub ca_file: Option<PathBuf>,
    /// Interval at which the nodes fetch its keys. Default: 5m.
    #[serde(default, with = "humantime_serde::option")]
    pub refresh_interval: Option<Duration>,
    /// Its leaked keys, each by its `kid` or its JWK thumbprint. Their tokens are rejected, and what
    /// these have set up ends. Default: none.
    #[serde(default)]
    pub revoked_keys: Vec<String>,
}

/// Parses a URL from which keys may come: with HTTPS, or on the same machine. With any other, the
/// network could replace the keys.
pub fn key_url(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok()?;
    let host = url.host()?.trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_safe = match url.scheme_str()? {
        "https" => true,
        "http" => is_local,
        _ => false,
    };
    // Messages show the URL, so it must not have a password.
    let has_user = url.authority()?.as_str().contains('@');
    (is_safe && !has_user).then_some(url)
}

/// Whether a text is a name followed by `:`. The name has no `:`, so no such prefix begins with
/// another one.
/// So two different prefixes never give the same user id.
fn is_prefix(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let name = text.strip_suffix(':').unwrap_or_default();
    text.len() <= PREFIX_BYTES_MAX && !name.is_empty() && name.bytes().all(is_allowed)
}

impl IssuerConfig {
    /// The settings for the verification of tokens. The entry must be validated: a file would hide
    /// the fields for fetching.
    pub(crate) fn settings(&self, clock_skew: Duration) -> IssuerSettings {
        let source = match &self.jwks {
            Some(path) => KeySource::File(path.clone()),
            None => KeySource::Remote(RemoteKeys {
                jwks_url: self.jwks_url.clone(),
                ca_file: self.ca_file.clone(),
                refresh_interval: self.refresh_interval.unwrap_or(REFRESH_INTERVAL_DEFAULT),
            }),
        };
        IssuerSettings {
            rules: TokenRules {
                user_claim: self.user_claim.as_deref().unwrap_or(USER_CLAIM).to_owned(),
                issuer: Some(self.issuer.clone()),
                audiences: self.audiences.clone(),
                clock_skew,
            },
            user_prefix: self.user_prefix.clone().unwrap_or_default(),
            source,
            revoked_keys: self.revoked_keys.clone(),
        }
    }

    /// The first invalid field, and what is wrong with it.
    fn first_violation(&self, is_only_issuer: bool) -> Option<(&'static str, &'static str)> {
        // The issuer is a label of metrics, which are not escaped.
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"\\".contains(&byte);
        let has_fetch_field =
            self.jwks_url.is_some() || self.ca_file.is_some() || self.refresh_interval.is_some();
        let is_discovered = self.jwks.is_none() && self.jwks_url.is_none();
        let (url, prefix) = (self.jwks_url.as_deref(), self.user_prefix.as_deref());
        let intervals = FETCH_INTERVAL_MIN..=REFRESH_INTERVAL_MAX;

        // Each rule is a condition that must hold, its field, and the error if it does not hold.
        let rules = [
            (
                !self.issuer.is_empty() && self.issuer.bytes().all(is_plain),
                "auth.issuers.issuer",
                "must be the iss of the tokens, in ASCII without spaces and quotes",
            ),
            (
                !is_discovered || key_url(&self.issuer).is_some(),
                "auth.issuers.issuer",
                "must be https://HOST/PATH for discovery; or set jwks_url or jwks",
            ),
            (
                !self.audiences.is_empty() && !self.audiences.iter().any(String::is_empty),
                "auth.issuers.audiences",
                "must name the aud of the tokens, or tokens for other apps would be accepted",
            ),
            (
                is_only_issuer || prefix.is_some(),
                "auth.issuers.user_prefix",
                "is required with several issuers: set one like \"acme:\" to keep their users \
                 apart, or \"\" to share the users without a prefix",
            ),
            (
                prefix.is_none_or(|prefix| prefix.is_empty() || is_prefix(prefix)),
                "auth.issuers.user_prefix",
                "must be up to 31 letters, digits, '.', '_' and '-', and then ':'",
            ),
            (
                self.jwks.is_none() || !has_fetch_field,
                "auth.issuers.jwks",
                "cannot be used with jwks_url, ca_file or refresh_interval",
            ),
            (
                url.is_none_or(|url| key_url(url).is_some()),
                "auth.issuers.jwks_url",
                "must be https://HOST/PATH",
            ),
            (
                self.refresh_interval
                    .is_none_or(|interval| intervals.contains(&interval)),
                "auth.issuers.refresh_interval",
                "must be 5s to 24h",
            ),
        ];

        let broken = rules.into_iter().find(|(holds, ..)| !*holds);
        broken.map(|(_, field, problem)| (field, problem))
    }
}

/// Checks the issuers. `has_jwks` and `jwks_issuer` describe the one of `auth.jwks`.
/// Prefixes need not be unique: issuers with the same prefix, or an empty one, share their users.
pub(crate) fn validate(
    all: &[IssuerConfig],
    has_jwks: bool,
    jwks_issuer: Option<&str>,
) -> Result<(), ConfigError> {
    let invalid = |field, problem: String| Err(ConfigError::Invalid { field, problem });
    if all.len() > ISSUERS_MAX {
        let problem = format!("has {} entries, must have at most {ISSUERS_MAX}", all.len());
        return invalid("auth.issuers", problem);
    }
    for (index, one) in all.iter().enumerate() {
        let entry = index + 1;
        if let Some((field, problem)) = one.first_violation(all.len() == 1 && !has_jwks) {
            return invalid(field, format!("in entry {entry}, {problem}"));
        }

        // A token selects its issuer by `iss`, so that must be unique.
        let is_repeated = all[..index].iter().any(|other| other.issuer == one.issuer);
        if is_repeated || jwks_issuer == Some(one.issuer.as_str()) {
            let problem = format!("in entry {entry}, is that of another entry or of auth.issuer");
            return invalid("auth.issuers.issuer", problem);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACME: &str = "issuer = 'https://acme.example'\naudiences = ['chat']\n";

    fn check(entries: &[&str], has_jwks: bool) -> Result<(), String> {
        let parse = |text: &&str| toml::from_str::<IssuerConfig>(text).expect("valid TOML");
        let all: Vec<IssuerConfig> = entries.iter().map(parse).collect();
        validate(&all, has_jwks, None).map_err(|error| error.to_string())
    }

    #[test]
    fn invalid_issuer_is_rejected() {
        check(&[ACME], false).expect("valid");
        let with = |more: &str| format!("{ACME}{more}");
        for (text, field) in [
            (ACME.replace("https", "http"), "issuers.issuer"),
            (ACME.replace("'chat'", ""), "audiences"),
            (with("user_prefix = 'acme'"), "user_prefix"),
            (with("user_prefix = 'a,b:'"), "user_prefix"),
            (with("jwks = 'a'\nca_file = 'b'"), "issuers.jwks:"),
            (with("jwks_url = 'http://acme.example'"), "jwks_url"),
            (with("refresh_interval = '1s'"), "refresh_interval"),
        ] {
            let error = check(&[&text], false).expect_err(field);
            assert!(error.contains(field), "{error}");
        }
    }

    #[test]
    fn several_issuers_share_users_only_on_request() {
        let shared = format!("{ACME}user_prefix = ''");
        let other = ACME.replace("acme", "other");
        let apart = format!("{other}user_prefix = 'other:'");
        check(&[&shared, &apart], true).expect("valid");
        check(&[ACME], true).expect_err("auth.jwks is an issuer, too");
        check(&[&shared, &other], false).expect_err("no prefix");
        check(&[&shared, &shared], false).expect_err("the same issuer");
    }

    #[test]
    fn keys_come_over_https_or_from_the_same_machine() {
        for url in [
            "https://a.example/k?p=1",
            "http://localhost:8080",
            "http://[::1]/k",
        ] {
            assert!(key_url(url).is_some(), "{url}");
        }
        for url in [
            "http://a.example",
            "a.example",
            "https://me:secret@a.example",
            "/k",
        ] {
            assert!(key_url(url).is_none(), "{url}");
        }
    }
}
