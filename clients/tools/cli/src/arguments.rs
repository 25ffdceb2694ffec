//! Options that several commands share, and the types of their values.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use carillon_auth::api_keys::DEVELOPMENT_SECRET;
use carillon_client::Credentials;
use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::format::now_ms;

/// Carillon: a self-hosted chat backend
#[derive(Debug, Parser)]
#[command(name = "carillon", version, propagate_version = true)]
pub struct Arguments<C: Subcommand> {
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t,
        help_heading = "Global options"
    )]
    pub output: Output,
    #[command(flatten)]
    pub cluster: Cluster,
    #[command(subcommand)]
    pub command: C,
}

/// The format of the output.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Tables
    #[default]
    Table,
    /// JSON; commands that keep running print one value per line
    Json,
}

/// The cluster, and the credentials for connecting to it.
#[derive(Debug, Clone, Args)]
pub struct Cluster {
    /// Node addresses (host:port), comma-separated
    #[arg(
        long = "endpoint",
        global = true,
        help_heading = "Global options",
        value_name = "HOST:PORT",
        env = "CARILLON_ENDPOINTS",
        value_delimiter = ',',
        default_value = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"
    )]
    pub endpoints: Vec<String>,
    /// CA certificates (PEM) or `system`
    ///
    /// With this option connections are encrypted. `system` trusts the CA certificates of this
    /// machine.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE",
        env = "CARILLON_CA"
    )]
    pub ca: Option<PathBuf>,
    /// Client certificate (PEM)
    ///
    /// Commands for operators need it, unless the cluster is in development mode.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE",
        env = "CARILLON_CERTIFICATE",
        requires = "key"
    )]
    pub certificate: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE",
        env = "CARILLON_KEY",
        requires = "certificate"
    )]
    pub key: Option<PathBuf>,
    /// File with a user token or API key
    ///
    /// Each new connection reads the file again.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE",
        env = "CARILLON_TOKEN_FILE"
    )]
    pub token_file: Option<PathBuf>,
    /// Reason to record in the audit log
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "TEXT"
    )]
    pub reason: Option<String>,
    /// A local address for each node ID, if the nodes' own addresses are not reachable from here.
    #[arg(skip)]
    pub forwarded: BTreeMap<u64, String>,
    /// Credentials that a command has determined. They replace those of the options.
    #[arg(skip)]
    found: Option<Credentials>,
}

/// The value of `--ca` that selects the system's CA certificates.
const SYSTEM_CAS: &str = "system";

impl Cluster {
    /// A cluster with an address and credentials that a command has determined, such as a port
    /// forward into Kubernetes. They are used unchanged, so the caller adds `--reason` to them.
    pub fn found(endpoint: String, credentials: Credentials) -> Self {
        Self {
            endpoints: vec![endpoint],
            ca: None,
            certificate: None,
            key: None,
            token_file: None,
            reason: None,
            forwarded: BTreeMap::new(),
            found: Some(credentials),
        }
    }

    /// Whether the options contain credentials, which development clusters do not need.
    pub fn is_secured(&self) -> bool {
        self.ca.is_some() || self.certificate.is_some() || self.token_file.is_some()
    }

    /// The same cluster for work that needs an API key. A cluster on this machine without
    /// credentials is in development mode, and gets the key of that mode.
    #[must_use]
    pub fn for_backend(&self) -> Self {
        let is_local = |endpoint: &String| {
            let address = endpoint.parse::<std::net::SocketAddr>();
            endpoint.starts_with("localhost:") || address.is_ok_and(|at| at.ip().is_loopback())
        };
        let mut cluster = self.clone();
        if !self.is_secured() && self.endpoints.iter().all(is_local) {
            let key = Credentials::default().loopback().token(DEVELOPMENT_SECRET);
            cluster.found.get_or_insert(self.with_reason(key));
        }
        cluster
    }

    pub fn credentials(&self) -> anyhow::Result<Credentials> {
        self.trusting(None)
    }

    /// Returns the credentials from the options. Without `--ca`, they trust `ca_certificate`
    /// (PEM).
    pub fn trusting(&self, ca_certificate: Option<String>) -> anyhow::Result<Credentials> {
        if let Some(found) = &self.found {
            return Ok(found.clone());
        }

        let read = |option: &str, path: &Path| {
            let text = std::fs::read_to_string(path);
            text.with_context(|| {
                format!("cannot read {} ({})", path.display(), origin(option, path))
            })
        };

        // Connections are encrypted only with a CA. Without one, a token would leave in plain text,
        // and a certificate would be of no use.
        let secret = match (&self.token_file, &self.certificate) {
            (Some(path), _) => Some(("token-file", path)),
            (None, Some(path)) => Some(("certificate", path)),
            (None, None) => None,
        };
        if let Some((option, path)) = secret
            && self.ca.is_none()
            && ca_certificate.is_none()
        {
            bail!(
                "{} is set to {}, which requires an encrypted connection; also set --ca \
                 (CARILLON_CA), or set neither for a cluster of `carillon dev`",
                origin(option, path),
                path.display()
            );
        }

        let mut credentials = match ca_certificate {
            Some(pem) => Credentials::default().ca(pem),
            None => Credentials::default(),
        };
        // `--ca` replaces `ca_certificate`: credentials have only one source of trust.
        if let Some(ca) = &self.ca {
            credentials = if ca.as_os_str() == SYSTEM_CAS {
                credentials.system_cas()
            } else {
                credentials.ca(read("ca", ca)?)
            };
        }
        if let (Some(certificate), Some(key)) = (&self.certificate, &self.key) {
            credentials =
                credentials.certificate(read("certificate", certificate)?, read("key", key)?);
        }

        if let Some(path) = self.token_file.clone() {
            // The file must have a token now. If it is empty later, the cluster rejects the
            // credentials.
            let token = read("token-file", &path)?;
            let token = token.trim();
            ensure!(
                !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()),
                "{} ({}) has no valid token; the file must have only the token or API key, on one \
                 line",
                path.display(),
                origin("token-file", &path)
            );
            credentials =
                credentials.token_from(move || std::fs::read_to_string(&path).unwrap_or_default());
        }
        Ok(self.with_reason(credentials))
    }

    /// Adds `--reason` to credentials.
    pub fn with_reason(&self, credentials: Credentials) -> Credentials {
        credentials.reason(self.reason.as_deref().unwrap_or_default())
    }
}

/// Names what has set a file: the option, or its environment variable.
fn origin(option: &str, file: &Path) -> String {
    let variable = format!("CARILLON_{}", option.to_uppercase().replace('-', "_"));
    match std::env::var_os(&variable) {
        Some(value) if value == file.as_os_str() => variable,
        _ => format!("--{option}"),
    }
}

/// Parses a duration such as 90m or 7d.
pub fn length(typed: &str) -> Result<Duration, String> {
    match humantime::parse_duration(typed) {
        Ok(length) if !length.is_zero() => Ok(length),
        _ => Err(format!(
            "{typed:?} is not a duration; use a form like 90m, 8h or 7d"
        )),
    }
}

/// Parses a point in time, or the duration since then. Returns milliseconds since 1970.
pub fn time_ms(typed: &str) -> Result<i64, String> {
    if let Ok(time) = typed.parse::<jiff::Timestamp>() {
        return Ok(time.as_millisecond());
    }
    let ago = length(typed).map_err(|_| {
        format!("{typed:?} is not a time; use a form like 7d or 2027-01-31T08:00:00Z")
    })?;
    Ok(now_ms().saturating_sub(i64::try_from(ago.as_millis()).unwrap_or(i64::MAX)))
}

/// Parses an attribute, NAME=VALUE.
pub fn attribute(typed: &str) -> Result<(String, String), String> {
    match typed.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("{typed:?} does not have the form NAME=VALUE")),
    }
}

/// The user who acts.
#[derive(Debug, Clone, Args)]
pub struct Actor {
    /// User who acts
    #[arg(long = "as", visible_alias = "user", value_name = "USER")]
    pub user: String,
}

/// A conversation, by its ID or by the other user of a direct one.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub struct Target {
    /// User of a direct conversation
    #[arg(long = "to", visible_alias = "with", value_name = "USER")]
    pub peer: Option<String>,
    /// Conversation ID
    #[arg(short, long, value_name = "ID")]
    pub conversation: Option<String>,
}

impl Target {
    /// Returns the conversation ID as `user` sees it.
    pub fn id(&self, user: &str) -> carillon_client::ConversationId {
        match (&self.peer, &self.conversation) {
            (Some(peer), _) => carillon_client::ConversationId::direct(user, peer),
            (None, Some(id)) => id.into(),
            // clap requires one of them, so this is unreachable.
            (None, None) => "".into(),
        }
    }
}

/// Maximum length of a help text in characters. Details belong into the long help.
const HELP_CHARS_MAX: usize = 60;

/// Returns the commands and options whose help text is missing or too long. The command-line
/// programs test that there are none.
pub fn faulty_help(command: &clap::Command) -> Vec<String> {
    let name = command.get_name();
    let about = command.get_about().map(ToString::to_string);
    let options = command
        .get_arguments()
        .filter(|option| !option.is_hide_set());
    let options = options.map(|option| {
        let help = option.get_help().map(ToString::to_string);
        (format!("{name} {}", option.get_id()), help)
    });
    let texts = std::iter::once((name.to_owned(), about)).chain(options);
    let is_faulty = |help: &String| help.is_empty() || help.chars().count() > HELP_CHARS_MAX;
    let faulty = texts.filter(|(_, help)| help.as_ref().is_none_or(is_faulty));
    let mut faulty: Vec<String> = faulty
        .map(|(place, help)| format!("{place}: {help:?}"))
        .collect();
    for subcommand in command.get_subcommands() {
        faulty.extend(faulty_help(subcommand));
    }
    faulty
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_attributes() {
        assert_eq!(attribute("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert_eq!(attribute("a="), Ok(("a".into(), String::new())));
        assert!(attribute("a").is_err() && attribute("=b").is_err());
    }

    #[test]
    fn time_is_a_date_or_a_duration() {
        assert_eq!(time_ms("1970-01-01T00:00:01Z"), Ok(1_000));
        assert!(time_ms("1h").is_ok_and(|at_ms| at_ms <= now_ms() - 3_600_000));
        assert!(time_ms("yesterday").is_err());
    }

    #[test]
    fn parses_durations_in_days_hours_and_minutes() {
        assert_eq!(length("7d"), Ok(Duration::from_secs(7 * 24 * 3_600)));
        assert!(length("0s").is_err() && length("soon").is_err());
    }
}
