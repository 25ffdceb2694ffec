//! `carillon api-key create`: API keys for the application backend.
//!
//! The command calls no cluster. It generates a secret, and a TOML entry that describes the key.
//! The key works once an operator adds this entry to the key file of the nodes.
//! The entry has only the secret's SHA-256 hash, so a lost secret cannot be recovered.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use carillon_auth::api_keys::{ApiKeys, IdPatterns, Restrictions, Scope, make};
use carillon_auth::console::ConsoleRole;
use carillon_auth::identity::{NAME_BYTES_MAX, is_name};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::arguments::{Output, length};
use crate::output;

/// Maximum lifetime of a key that expires: 100 years.
const LIFETIME_MAX: Duration = Duration::from_secs(100 * 366 * 24 * 60 * 60);

#[derive(Debug, Subcommand)]
pub enum ApiKeyCommand {
    /// Create an API key for your backend
    Create(CreateArguments),
}

#[derive(Debug, Args)]
pub struct CreateArguments {
    /// Name of the key, which logs show
    ///
    /// Letters, digits, `.`, `_` and `-`.
    #[arg(value_parser = name)]
    name: String,
    /// Comma-separated: chat.read, chat.write, users, moderation
    #[arg(long = "scope", value_delimiter = ',', value_parser = scope)]
    #[arg(required_unless_present = "console_roles")]
    scopes: Vec<Scope>,
    /// Let the key sign in to the console with these roles
    ///
    /// Comma-separated: viewer, admin, developer, moderator, agent, auditor. An agent's user ID is
    /// the name of the key.
    #[arg(long = "console-role", value_name = "ROLE", value_delimiter = ',', value_parser = role)]
    #[arg(conflicts_with_all = ["for_users", "for_conversations"])]
    console_roles: Vec<ConsoleRole>,
    /// Lifetime, such as 90d (default: unlimited)
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    expires_in: Option<Duration>,
    /// Bind the key to this user; can be repeated
    ///
    /// A final `*` stands for any rest of an ID.
    #[arg(long = "for-user", value_name = "USER")]
    for_users: Vec<String>,
    /// Bind the key to this conversation; can be repeated
    ///
    /// A final `*` stands for any rest of an ID.
    #[arg(long = "for-conversation", value_name = "CONVERSATION")]
    for_conversations: Vec<String>,
    /// Create the key of this tenant, for a customer
    ///
    /// The key acts as any user of the tenant, with the filters, limits and bans of that user. Give the
    /// name without the separator. The only scopes are chat.read and chat.write.
    #[arg(long, value_name = "TENANT", value_parser = name)]
    #[arg(conflicts_with_all = ["console_roles", "for_users", "for_conversations"])]
    tenant: Option<String>,
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = length(text)?;
    if lifetime > LIFETIME_MAX {
        return Err("use at most 100 years".to_owned());
    }
    Ok(lifetime)
}

/// The list of an option; none if the option is not given.
/// None leaves the key unrestricted.
fn patterns(ids: Vec<String>) -> anyhow::Result<Option<IdPatterns>> {
    let patterns = (!ids.is_empty()).then(|| IdPatterns::new(ids));
    patterns.transpose().map_err(anyhow::Error::msg)
}

fn name(text: &str) -> Result<String, String> {
    if is_name(text) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "use 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' and '-'"
    ))
}

fn scope(text: &str) -> Result<Scope, String> {
    Scope::parse(text).ok_or_else(|| {
        let all: Vec<_> = Scope::ALL.iter().map(ToString::to_string).collect();
        format!("one of {}", all.join(", "))
    })
}

fn role(text: &str) -> Result<ConsoleRole, String> {
    let found = ConsoleRole::ALL
        .into_iter()
        .find(|role| role.name() == text);
    found.ok_or_else(|| format!("one of {}", ConsoleRole::list(&ConsoleRole::ALL)))
}

/// Says so if a tenant may end earlier than its author expects. The command does not know the separator.
fn tenant_warning(arguments: &CreateArguments) -> Option<String> {
    let patterns = arguments
        .for_users
        .iter()
        .filter_map(|user| user.strip_suffix('*'));
    let mut names = patterns.chain(arguments.tenant.as_deref());
    names.find_map(|name| {
        let is_tenant = arguments.tenant.is_some();
        let is_cut = |one: &char| name.matches(*one).count() > usize::from(!is_tenant);
        let separator = ['.', '_', '-'].into_iter().find(is_cut)?;
        let (tenant, _) = name.split_once(separator)?;
        Some(format!(
            "warning: if the cluster's tenant separator is '{separator}', the tenant of {name} is only \
             {tenant}; give each customer a name without the separator"
        ))
    })
}

/// Creates an API key, and prints it once. Only the secret is on stdout, so that users can redirect
/// it to a file.
pub fn run(command: ApiKeyCommand, output: Output) -> anyhow::Result<()> {
    let ApiKeyCommand::Create(arguments) = command;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let warning = tenant_warning(&arguments);
    let restrictions = Restrictions {
        tenant: arguments.tenant,
        expires_at_s: arguments
            .expires_in
            .map(|lifetime| (now + lifetime).as_secs()),
        users: patterns(arguments.for_users)?,
        conversations: patterns(arguments.for_conversations)?,
    };
    let (secret, entry) = make(&arguments.name, &arguments.scopes)?;
    // `Restrictions` prints as further lines of the entry.
    let mut entry = format!("{entry}{restrictions}");
    let roles: Vec<&str> = arguments
        .console_roles
        .iter()
        .map(|role| role.name())
        .collect();
    if !roles.is_empty() {
        // The debug form of a list of plain names is a valid TOML array.
        entry += &format!("console_roles = {roles:?}\n");
    }

    // Nodes would reject the whole file for one invalid entry.
    ApiKeys::parse(&entry)?;
    if let Some(warning) = warning {
        output::note(&warning)?;
    }

    match output {
        Output::Json => output::json(&json!({ "secret": secret, "entry": entry }))?,
        Output::Table => {
            output::line(&secret)?;
            output::note(&format!(
                "\nStore this key in your backend; it is not shown again. Add this to the file \
                 that\nauth.api_keys names, on all nodes:\n\n{entry}"
            ))?;
        }
    }
    Ok(())
}
