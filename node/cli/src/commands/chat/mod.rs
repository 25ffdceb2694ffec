//! `carillon chat`: a chat in the terminal.
//!
//! `screen` uses the full terminal. `plain` reads and writes lines, for scripts and tests. Both
//! have the same commands.

mod plain;
mod read_marker;
mod revisions;
mod screen;
mod session_end;
mod slash;
mod watching;

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Context;
use carillon_client::{Api, Client, ClientError, ConversationId, MemoryCursor};
use clap::Args;

use crate::arguments::{Actor, Cluster, Output};
use crate::commands::api;
use crate::failure::advised;
use read_marker::ReadMarker;

/// Maximum length of a device ID in the protocol, in characters.
const DEVICE_CHARS_MAX: usize = 64;
/// How long an unacknowledged message is retried.
const SEND_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub struct ChatArguments {
    #[command(flatten)]
    actor: Actor,
    /// User of a direct conversation
    #[arg(
        long,
        visible_alias = "to",
        value_name = "USER",
        conflicts_with = "conversation"
    )]
    with: Option<String>,
    /// Conversation ID
    #[arg(short, long, value_name = "ID")]
    conversation: Option<String>,
    /// Device ID (default: made from this machine and terminal)
    #[arg(long, value_name = "ID")]
    device: Option<String>,
    /// Send no read receipts from this chat
    #[arg(long)]
    private_reads: bool,
}

/// Runs the chat until the user leaves.
pub async fn run(
    arguments: ChatArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    if output == Output::Json {
        return Err(advised(
            "the chat has no JSON output",
            "in scripts use `carillon sync --follow -o json` and `carillon send -o json`",
        ));
    }
    let user = &arguments.actor.user;
    let could_not = || format!("cannot connect as {user}");
    // Older entries are shown as history, not as new messages.
    let head = inbox_head(&api(cluster, user)?)
        .await
        .with_context(could_not)?;
    let client = Client::builder(&cluster.endpoints)
        .credentials(cluster.credentials()?)
        .user(user)
        .device(arguments.device.unwrap_or_else(device_id))
        .platform("terminal")
        .app(concat!("carillon/", env!("CARGO_PKG_VERSION")))
        .cursor_store(MemoryCursor::starting_at(head))
        .send_timeout(SEND_LIMIT)
        .connect()
        .await
        .with_context(could_not)?;
    let start = match (&arguments.with, arguments.conversation) {
        (Some(peer), _) => Some(ConversationId::direct(user, peer)),
        (None, Some(id)) => Some(ConversationId::named(user, &id)),
        (None, None) => None,
    };
    let reads = ReadMarker::new(client.clone(), arguments.private_reads);
    let outcome = if fills_terminal() {
        screen::run(&client, reads, start).await
    } else {
        plain::run(client.clone(), reads, start).await
    };
    client.close().await;
    outcome
}

/// Returns false for scripts, and if log lines would disturb the screen.
fn fills_terminal() -> bool {
    let has_log = std::env::var_os("CARILLON_LOG").is_some() && std::io::stderr().is_terminal();
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal() && !has_log
}

async fn inbox_head(api: &Api) -> Result<u64, ClientError> {
    Ok(api.sync(0, 1, Duration::ZERO).await?.inbox_head)
}

/// Returns a device ID that depends on the machine and the terminal. Two windows of one user are
/// two devices.
fn device_id() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let terminal = std::fs::read_link("/proc/self/fd/0")
        .ok()
        .filter(|_| std::io::stdin().is_terminal())
        .map(|path| path.display().to_string().replace('/', "."));
    let place = terminal.unwrap_or_else(|| {
        let random: u64 = rand::random();
        format!(".{random:016x}")
    });
    let text = format!("cli-{}{place}", host.trim());
    text.chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || c == '.' {
                c
            } else {
                '-'
            }
        })
        .take(DEVICE_CHARS_MAX)
        .collect()
}
