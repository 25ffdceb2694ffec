//! `[push]`: notifications, and the keys for their providers.
//!
//! A **provider**, such as APNs, FCM or a browser's push service, passes notifications to devices.
//! Devices choose their Web Push URLs. So a node sends to a private network only if
//! [`AllowedHosts`] has the host; otherwise a user could make it call internal services.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use carillon_types::configured::APP_ID_BYTES_MAX;
use http::Uri;
use serde::Deserialize;

use crate::webhooks::{WebhookEventKind, WebhooksConfig};
use crate::{Cidr, ConfigError};

/// Maximum of both delays. A later notification is of no use.
const DELAY_MAX: Duration = Duration::from_secs(60 * 60);

/// Notifications for devices whose app is closed. The same on all nodes.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PushConfig {
    /// Time from a message to its notification. Default: 3s.
    #[serde(with = "humantime_serde")]
    pub delay: Duration,
    /// The same while another device of the user is active. Default: 30s.
    #[serde(with = "humantime_serde")]
    pub delay_while_active: Duration,
    /// Maximum number of notifications that this node sends per second. Default: 1000.
    pub sends_per_s: u32,
    /// Host names, addresses and CIDRs in private networks that Web Push URLs may name. These hosts
    /// may also use `http://`. Default: none.
    pub allowed_private_hosts: Vec<String>,
    /// A PEM file with CAs that the node trusts for providers, beside those of the system. Default:
    /// none.
    pub ca_file: Option<PathBuf>,
    /// Web Push and UnifiedPush. Default: none.
    pub web: Option<WebPushConfig>,
    /// The apps that use APNs or FCM. Default: none.
    pub apps: Vec<PushAppConfig>,
}

impl Default for PushConfig {
    fn default() -> Self {
        Self {
            delay: Duration::from_secs(3),
            delay_while_active: Duration::from_secs(30),
            sends_per_s: 1_000,
            allowed_private_hosts: Vec::new(),
            ca_file: None,
            web: None,
            apps: Vec::new(),
        }
    }
}

/// The identity of the cluster for Web Push: VAPID, RFC 8292.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebPushConfig {
    /// A PEM file with a private P-256 key, as PKCS #8 or SEC 1.
    pub key_file: PathBuf,
    /// Your contact for the providers: `mailto:…` or `https://…`.
    pub subject: String,
}

/// The keys of one app.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PushAppConfig {
    /// The bundle id or the package name.
    pub id: String,
    /// Apple Push Notification service. Default: none.
    pub apns: Option<ApnsConfig>,
    /// Firebase Cloud Messaging. Default: none.
    pub fcm: Option<FcmConfig>,
}

/// Access to APNs.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApnsConfig {
    /// The `.p8` file from Apple.
    pub key_file: PathBuf,
    /// The id of that key.
    pub key_id: String,
    /// The id of the team that owns the key and the app.
    pub team_id: String,
    /// Default: `https://api.push.apple.com`.
    #[serde(default = "default_apns_url")]
    pub url: String,
    /// The URL for tokens of development builds. Default: `https://api.sandbox.push.apple.com`.
    #[serde(default = "default_apns_sandbox_url")]
    pub sandbox_url: String,
}

/// Access to FCM.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FcmConfig {
    /// The JSON key of a service account of the app's Firebase project.
    pub service_account_file: PathBuf,
    /// Default: `https://fcm.googleapis.com`.
    #[serde(default = "default_fcm_url")]
    pub url: String,
}

fn default_apns_url() -> String {
    "https://api.push.apple.com".to_owned()
}

fn default_apns_sandbox_url() -> String {
    "https://api.sandbox.push.apple.com".to_owned()
}

fn default_fcm_url() -> String {
    "https://fcm.googleapis.com".to_owned()
}

/// The parsed form of `push.allowed_private_hosts`.
#[derive(Debug, Clone, Default)]
pub struct AllowedHosts {
    names: Vec<String>,
    ranges: Vec<Cidr>,
}

impl AllowedHosts {
    /// Whether the list has the host of a URL: a name, or an address.
    pub fn has_host(&self, host: &str) -> bool {
        // A URL has an IPv6 address in brackets.
        match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => self.has_address(address),
            Err(_) => self
                .names
                .iter()
                .any(|name| name.eq_ignore_ascii_case(host)),
        }
    }

    /// Whether the list has this address.
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }
}

/// Whether the text has only the characters of a host name.
pub fn is_host_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

fn invalid<T>(field: &'static str, problem: impl Into<String>) -> Result<T, ConfigError> {
    let problem = problem.into();
    Err(ConfigError::Invalid { field, problem })
}

impl PushConfig {
    /// Parses `allowed_private_hosts`.
    ///
    /// # Errors
    /// If an entry is neither a host name nor a CIDR.
    pub fn allowed_hosts(&self) -> Result<AllowedHosts, ConfigError> {
        let mut allowed = AllowedHosts::default();
        for (index, entry) in self.allowed_private_hosts.iter().enumerate() {
            match Cidr::parse(entry) {
                Some(range) => allowed.ranges.push(range),
                None if is_host_name(entry) => allowed.names.push(entry.clone()),
                None => {
                    let problem = format!(
                        "entry {} is invalid: use a host name without scheme and port, such as \
                         ntfy.internal, or a CIDR, such as 10.1.0.0/16",
                        index + 1
                    );
                    return invalid("push.allowed_private_hosts", problem);
                }
            }
        }
        Ok(allowed)
    }

    fn validate(&self) -> Result<(), ConfigError> {
        for (field, delay) in [
            ("push.delay", self.delay),
            ("push.delay_while_active", self.delay_while_active),
        ] {
            if delay > DELAY_MAX {
                return invalid(field, format!("is {delay:?}, must be at most 1h"));
            }
        }
        if self.sends_per_s == 0 {
            let problem = "is 0, must be at least 1: remove [push] to send no notifications";
            return invalid("push.sends_per_s", problem);
        }

        let allowed = self.allowed_hosts()?;
        if let Some(WebPushConfig { subject, .. }) = &self.web {
            // Finds the host in `mailto:NAME@HOST` or `https://HOST/…`. A public one has a dot.
            let mail = subject.strip_prefix("mailto:");
            let mail = mail.and_then(|address| Some(address.split_once('@')?.1));
            let page = subject.strip_prefix("https://");
            let page = page.filter(|_| subject.parse::<Uri>().is_ok());
            let host = mail.or(page).and_then(|rest| rest.split(['/', ':']).next());
            // Only Safari's provider rejects a host such as localhost, so a test may not show it.
            if !host.is_some_and(|host| host.contains('.')) || subject.contains(' ') {
                let problem = "must be your contact for the providers at a public domain, such as \
                               mailto:ops@example.com or https://example.com";
                return invalid("push.web.subject", problem);
            }
        }

        for (index, app) in self.apps.iter().enumerate() {
            app.validate(&allowed)?;
            if self.apps[..index].iter().any(|other| other.id == app.id) {
                let problem = format!("has {} twice: give one entry both apns and fcm", app.id);
                return invalid("push.apps", problem);
            }
        }
        Ok(())
    }
}

impl PushAppConfig {
    fn validate(&self, allowed: &AllowedHosts) -> Result<(), ConfigError> {
        let id = &self.id;
        // An app's id is no host name, but it has the same characters.
        if !is_host_name(id) || id.len() > APP_ID_BYTES_MAX {
            let problem = format!(
                "must be the bundle id or the package name, such as com.example.chat: 1 to \
                 {APP_ID_BYTES_MAX} letters, digits, '.', '-' and '_'"
            );
            return invalid("push.apps.id", problem);
        }

        let mut urls = Vec::new();
        if let Some(apns) = &self.apns {
            for (field, value) in [
                ("push.apps.apns.key_id", &apns.key_id),
                ("push.apps.apns.team_id", &apns.team_id),
            ] {
                if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
                    let problem = format!(
                        "is invalid for {id}: copy its letters and digits from your Apple \
                         developer account"
                    );
                    return invalid(field, problem);
                }
            }
            urls.push(("push.apps.apns.url", &apns.url));
            urls.push(("push.apps.apns.sandbox_url", &apns.sandbox_url));
        }
        urls.extend(self.fcm.iter().map(|fcm| ("push.apps.fcm.url", &fcm.url)));
        if urls.is_empty() {
            let problem = format!("has no key for {id}: add [push.apps.apns] or [push.apps.fcm]");
            return invalid("push.apps", problem);
        }

        for (field, url) in urls {
            // The requests carry the app's credentials, so only a listed host may omit TLS.
            let is_valid = url.parse::<Uri>().is_ok_and(|uri| {
                let is_listed = uri.host().is_some_and(|host| allowed.has_host(host));
                let scheme = uri.scheme_str();
                // The node appends a path to this URL, which would become part of a query.
                uri.query().is_none()
                    && (scheme == Some("https") || (scheme == Some("http") && is_listed))
            });
            if !is_valid {
                let problem = format!(
                    "must be https://HOST for {id}: remove the field for the provider's own URL"
                );
                return invalid(field, problem);
            }
        }
        Ok(())
    }
}

/// Validates `[push]`, and the webhook event that needs it.
pub(super) fn validate(
    push: Option<&PushConfig>,
    webhooks: Option<&WebhooksConfig>,
) -> Result<(), ConfigError> {
    let event = WebhookEventKind::NotificationCreated;
    match push {
        Some(push) => push.validate(),
        None if webhooks.is_some_and(|webhooks| webhooks.events.contains(&event)) => invalid(
            "webhooks.events",
            "has notification_created, which needs notifications: add the section [push]",
        ),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = r#"
        delay = "1s"
        sends_per_s = 5
        allowed_private_hosts = ["ntfy.internal", "10.1.0.0/16", "fd00::1"]
        [web]
        key_file = "web.pem"
        subject = "mailto:ops@example.com"
        [[apps]]
        id = "com.example.a"
        apns = { key_file = "a.p8", key_id = "ABC", team_id = "DEF" }
        [[apps]]
        id = "com.example.b"
        fcm = { service_account_file = "b.json", url = "http://10.1.0.1" }
    "#;

    fn parse(text: &str) -> PushConfig {
        toml::from_str(text).expect("the fields of the section")
    }

    #[test]
    fn errors_name_the_invalid_field() {
        parse(VALID).validate().expect("valid");
        for (from, to, says) in [
            ("1s", "2h", "push.delay:"),
            ("= 5", "= 0", "push.sends_per_s:"),
            ("/16", "/33", "push.allowed_private_hosts: entry 2"),
            (".internal", ":80", "push.allowed_private_hosts: entry 1"),
            ("mailto:", "", "push.web.subject:"),
            ("@example.com", "@localhost", "push.web.subject:"),
            ("mailto:ops@", "https://localhost/", "push.web.subject:"),
            ("example.b", "example.a", "twice"),
            ("example.b", "example b", "push.apps.id:"),
            ("ABC", "", "push.apps.apns.key_id:"),
            ("apns =", "# apns =", "has no key for com.example.a"),
            ("//10.1", "//10.2", "push.apps.fcm.url:"),
        ] {
            let error = parse(&VALID.replace(from, to)).validate().expect_err(says);
            assert!(error.to_string().contains(says), "{error}");
        }
    }

    #[test]
    fn allowed_hosts_match_whole_names_and_ranges() {
        let allowed = parse(VALID).allowed_hosts().expect("valid");
        for host in ["NTFY.internal", "10.1.255.3", "[fd00::1]"] {
            assert!(allowed.has_host(host), "{host}");
        }
        for host in [
            "a.ntfy.internal",
            "10.0.0.1",
            "[fd00::2]",
            "[::ffff:10.1.0.1]",
        ] {
            assert!(!allowed.has_host(host), "{host}");
        }
    }
}
