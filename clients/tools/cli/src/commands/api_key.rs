//! `carillon api-key create`: API keys for the application backend.

use carillon_auth::identity::{NAME_BYTES_MAX, is_name};
use carillon_auth::keys::{Scope, make};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::arguments::Output;
use crate::output;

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
    /// Scopes, comma-separated: chat.read, chat.write, users, moderation
    #[arg(long = "scope", required = true, value_delimiter = ',', value_parser = scope)]
    scopes: Vec<Scope>,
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

/// Creates an API key, and prints it once. Only the secret is on stdout, so that users can redirect
/// it to a file.
pub fn run(command: ApiKeyCommand, output: Output) -> anyhow::Result<()> {
    let ApiKeyCommand::Create(arguments) = command;
    let (secret, entry) = make(&arguments.name, &arguments.scopes)?;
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
