//! `carillon token check`: why the cluster accepts or rejects a user's token.
//!
//! A developer of the application backend uses it to debug the tokens with which users sign in. The
//! cluster runs the checks. The command prints them in any case, and fails if the token is
//! rejected.

use anyhow::Context as _;
use carillon_client::BackendClient;
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use clap::Subcommand;

use crate::arguments::{Cluster, Output};
use crate::failure::advised;
use crate::format::printable;
use crate::output;

/// Subcommands of `carillon token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Explain why a token is accepted or rejected
    ///
    /// Reads the token from standard input, so that it stays out of the shell's history.
    ///
    /// Example: carillon token check < token.txt
    Check,
}

pub async fn run(command: TokenCommand, cluster: &Cluster, output: Output) -> anyhow::Result<()> {
    let TokenCommand::Check = command;
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;

    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    read.context("cannot read the token from standard input")?;
    let token = line.trim().to_owned();

    let answer = server.call(v1::CheckTokenRequest { token }).await;
    let answer = answer.context("cannot check the token")?;

    let mut table = output::table(&["check", "result", "message"]);
    for check in &answer.checks {
        let result = if check.passed { "passed" } else { "failed" };
        table.add_row([
            printable(&check.name),
            result.to_owned(),
            printable(&check.message),
        ]);
    }
    output::result(output, &output::table_text(&table), &to_value(&answer))?;

    if !answer.accepted {
        return Err(advised(
            "the cluster rejects the token",
            "follow the message of the last check; docs/backend/tokens.md describes the claims",
        ));
    }
    Ok(())
}
