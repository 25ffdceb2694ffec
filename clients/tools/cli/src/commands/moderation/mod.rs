//! `carillon moderation`: the calls of `carillon.v1.Moderation`.

mod filters;
mod group;
mod messages;
mod reports;

use anyhow::Context as _;
use carillon_client::BackendClient;
use carillon_client::proto as v1;
use carillon_proto::json::to_value;
use clap::Subcommand;

use crate::arguments::{Cluster, Output};
use crate::output;

/// Subcommands of `carillon moderation`.
#[derive(Debug, Subcommand)]
pub enum ModerationCommand {
    /// List, show and resolve reports
    #[command(subcommand)]
    Reports(reports::ReportsCommand),
    /// Read and delete messages of any conversation
    #[command(subcommand)]
    Messages(messages::MessagesCommand),
    /// Read and delete uploaded files
    #[command(subcommand)]
    Media(MediaCommand),
    /// Moderate any group, channel, room or support team
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Manage the filters of words and domains
    #[command(subcommand)]
    Filters(filters::FiltersCommand),
}

#[derive(Debug, Subcommand)]
pub enum MediaCommand {
    /// Print a download URL for each file
    Read {
        /// URLs of the files, media:…, at most 100
        #[arg(required = true, value_name = "URL")]
        urls: Vec<String>,
    },
    /// Delete files permanently, for all their messages
    Delete {
        /// URLs of the files, media:…, at most 100
        #[arg(required = true, value_name = "URL")]
        urls: Vec<String>,
    },
}

pub async fn run(
    command: ModerationCommand,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    match command {
        ModerationCommand::Reports(command) => reports::run(command, &server, output).await,
        ModerationCommand::Messages(command) => {
            messages::run(command, &server, cluster.reason.as_deref(), output).await
        }
        ModerationCommand::Media(MediaCommand::Read { urls }) => {
            let read = server.call(v1::ReadMediaRequest { urls }).await;
            let read = read.context("cannot get the download URLs")?;
            let lines: Vec<&str> = read.urls.iter().map(|url| download_line(url)).collect();
            output::result(output, &lines.join("\n"), &to_value(&read))
        }
        ModerationCommand::Media(MediaCommand::Delete { urls }) => {
            let given = urls.len();
            let deleted = server.call(v1::DeleteMediaRequest { urls }).await;
            let deleted = deleted.context("cannot delete the files")?;
            let count = deleted.deleted_count;
            let mut text = format!("deleted {}", counted(count, "file"));
            if (count as usize) < given {
                text.push_str("; the other URLs have no file");
            }
            output::result(output, &text, &to_value(&deleted))
        }
        ModerationCommand::Group(command) => group::run(command, &server, output).await,
        ModerationCommand::Filters(command) => filters::run(command, &server, output).await,
    }
}

/// A download URL, or why it is useless. The URL of a file that does not exist points into the
/// folder `missing`.
fn download_line(url: &str) -> &str {
    let path = url.split_once('?').map_or(url, |(path, _)| path);
    if path.rsplit('/').nth(1) == Some("missing") {
        "deleted, or never uploaded"
    } else {
        url
    }
}

/// A number with its noun: `1 file`, `2 files`.
fn counted(count: u32, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// The name of an enum value as users type it: `REPORT_REASON_CHILD_SAFETY` is `child-safety`.
fn label(name: &str, prefix: &str) -> String {
    let name = name.strip_prefix(prefix).unwrap_or(name);
    name.to_lowercase().replace('_', "-")
}
