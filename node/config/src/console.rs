//! `[console]`: the login to the web console.
//!
//! The console is the web interface for operators, moderators and support agents. People sign in
//! with an API key, a link, or at an OpenID Connect provider (`oidc`). A session is a signed
//! cookie, so all nodes need the same `session_keys`. Settings that would have no effect are
//! errors, so that an operator does not rely on a login that is off.

use std::path::PathBuf;
use std::time::Duration;

use carillon_auth::console::ConsoleRole;
use serde::Deserialize;

use crate::web::is_origin;
use crate::{ConfigError, Mode, key_url};

/// Bounds of `console.session_ttl`.
const SESSION_TTL_MIN: Duration = Duration::from_secs(1);
const SESSION_TTL_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The web console at `listen.console`. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleConfig {
    /// A file with the keys that sign sessions: one in each line, of at least 32 characters. The
    /// first key signs, and all keys verify. The node reloads the file. Required except in
    /// development mode.
    pub session_keys: Option<PathBuf>,
    /// How long a session lasts, 1s to 1d. Default: 1h.
    #[serde(with = "humantime_serde")]
    pub session_ttl: Duration,
    /// The address of the console in browsers, such as `https://console.example.com`. Required for
    /// `oidc`, and behind a proxy that changes `Host`. Default: none.
    pub url: Option<String>,
    /// The identity provider at which people sign in. Default: none.
    pub oidc: Option<OidcConfig>,
    /// The roles of the people who sign in at `oidc`. A person without a role has no access.
    pub roles: Vec<RoleMapping>,
}

/// An OpenID Connect provider. Register `URL/login/callback` there as the redirect URI.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OidcConfig {
    /// The `iss` of its tokens. The nodes find its endpoints by OpenID Connect Discovery.
    pub issuer: String,
    /// The id of the console at the provider.
    pub client_id: String,
    /// A file with the client's secret. Default: none, for a public client.
    pub client_secret_file: Option<PathBuf>,
    /// A PEM file with CAs that the nodes trust for the provider, beside those of the system.
    pub ca_file: Option<PathBuf>,
    /// The scopes to ask for beside `openid`. Default: `profile` and `email`.
    #[serde(default = "default_scopes")]
    pub scopes: Vec<String>,
    /// The claim that names a person in the audit log. Default: `email`.
    #[serde(default = "default_name_claim")]
    pub name_claim: String,
    /// The claim with the values that `console.roles` maps. Default: `groups`.
    #[serde(default = "default_roles_claim")]
    pub roles_claim: String,
    /// The claim with an agent's user id. Default: `sub`.
    #[serde(default = "default_user_claim")]
    pub user_claim: String,
    /// The text before the user ids of agents. Default: none.
    #[serde(default)]
    pub user_prefix: String,
}

/// Gives a role to each person whose `roles_claim` has one of the values.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleMapping {
    /// `viewer`, `admin`, `developer`, `moderator`, `agent` or `auditor`.
    pub role: ConsoleRole,
    /// The values, such as names of groups.
    pub values: Vec<String>,
}

fn default_scopes() -> Vec<String> {
    vec!["profile".to_owned(), "email".to_owned()]
}

fn default_name_claim() -> String {
    "email".to_owned()
}

fn default_roles_claim() -> String {
    "groups".to_owned()
}

fn default_user_claim() -> String {
    carillon_auth::tokens::USER_CLAIM.to_owned()
}

impl Default for ConsoleConfig {
    fn default() -> Self {
        Self {
            session_keys: None,
            session_ttl: Duration::from_secs(60 * 60),
            url: None,
            oidc: None,
            roles: Vec::new(),
        }
    }
}

impl ConsoleConfig {
    /// `is_listening`: whether `listen.console` is set. The error is that of the first broken rule.
    pub(super) fn validate(&self, is_listening: bool, mode: Mode) -> Result<(), ConfigError> {
        let (oidc, url) = (self.oidc.as_ref(), self.url.as_deref());
        let has_login = self.session_keys.is_some() || url.is_some() || oidc.is_some();
        let is_development = mode == Mode::Development;
        let has_roles = !self.roles.is_empty();
        let is_value = |value: &String| !value.is_empty();
        let is_mapping =
            |one: &RoleMapping| !one.values.is_empty() && one.values.iter().all(is_value);

        // Each rule is a condition that must hold, its field, and the error if it does not hold.
        let rules = [
            (
                is_listening || !has_login,
                "console",
                "needs listen.console, where browsers connect",
            ),
            (
                !is_development || !has_login,
                "console",
                "has a login, but development mode has none: start the node without --dev, or \
                 remove the section",
            ),
            (
                is_development || !is_listening || self.session_keys.is_some(),
                "console.session_keys",
                "is missing: name a file with the output of `openssl rand -base64 32`, the same \
                 on all nodes",
            ),
            (
                (SESSION_TTL_MIN..=SESSION_TTL_MAX).contains(&self.session_ttl),
                "console.session_ttl",
                "must be 1s to 1d",
            ),
            (
                url.is_none_or(|url| url.starts_with("https://") && is_origin(url)),
                "console.url",
                "must be https://HOST in lower case, with a port unless it is 443, and nothing \
                 after it",
            ),
            (
                oidc.is_none() || url.is_some(),
                "console.url",
                "is missing: the identity provider sends people back to this address",
            ),
            (
                // `key_url` also accepts HTTP on the same machine. With HTTP to another host, the
                // network could replace the keys of the provider.
                oidc.is_none_or(|oidc| key_url(&oidc.issuer).is_some()),
                "console.oidc.issuer",
                "must be https://HOST/PATH",
            ),
            (
                oidc.is_none_or(|oidc| !oidc.client_id.is_empty()),
                "console.oidc.client_id",
                "is empty: set the id of the console at the identity provider",
            ),
            (
                oidc.is_some() == has_roles,
                "console.roles",
                "must be set together with console.oidc: a person without a role has no access",
            ),
            (
                self.roles.iter().all(is_mapping),
                "console.roles.values",
                "must have at least one value, and no empty one",
            ),
        ];

        match rules.into_iter().find(|(holds, ..)| !*holds) {
            None => Ok(()),
            Some((_, field, problem)) => {
                let problem = problem.to_owned();
                Err(ConfigError::Invalid { field, problem })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "session_keys = 'keys'\nurl = 'https://console.example'\n\
        oidc = { issuer = 'https://id.example', client_id = 'console' }\n\
        roles = [{ role = 'admin', values = ['sre'] }]\n";

    #[test]
    fn incomplete_or_unused_login_is_rejected() {
        let parse = |text: &str| toml::from_str::<ConsoleConfig>(text).expect("valid TOML");
        assert!(parse(VALID).validate(true, Mode::Production).is_ok());
        assert!(parse(VALID).validate(false, Mode::Production).is_err());
        assert!(parse(VALID).validate(true, Mode::Development).is_err());
        assert!(parse("").validate(true, Mode::Development).is_ok());
        for (from, to, field) in [
            ("session_keys", "# ", "session_keys"),
            ("url =", "# ", "console.url"),
            ("https://console", "http://console", "console.url"),
            ("https://id", "http://id", "issuer"),
            ("roles =", "# ", "console.roles"),
            ("'sre'", "", "values"),
        ] {
            let error = parse(&VALID.replace(from, to)).validate(true, Mode::Production);
            let error = error.expect_err(field).to_string();
            assert!(error.contains(field), "{error}");
        }
    }
}
