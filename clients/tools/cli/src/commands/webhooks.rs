//! `carillon webhooks dead-letters`: webhook events that the application backend rejected.

use anyhow::Context as _;
use carillon_client::BackendClient;
use carillon_client::proto::{self as v1, webhook_event::Event};
use carillon_proto::json::to_value;
use carillon_proto::limits::{DEAD_LETTERS_MAX, PAGE_ENTRIES_MAX};
use clap::{Args, Subcommand};

use crate::arguments::{Cluster, Output};
use crate::format::{self, format_time, printable};
use crate::output;

/// Subcommands of `carillon webhooks`.
#[derive(Debug, Subcommand)]
pub enum WebhooksCommand {
    /// List or delete rejected webhook events
    #[command(subcommand)]
    DeadLetters(DeadLettersCommand),
}

/// Subcommands for dead letters, the events that the application backend rejected.
#[derive(Debug, Subcommand)]
pub enum DeadLettersCommand {
    /// List rejected webhook events
    List,
    /// Delete rejected webhook events
    Delete(DeleteArguments),
}

#[derive(Debug, Args)]
pub struct DeleteArguments {
    /// Event IDs
    ///
    /// `carillon webhooks dead-letters list` shows them.
    #[arg(
        value_name = "ID",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    ids: Vec<String>,
    /// Delete all rejected events
    #[arg(long)]
    all: bool,
}

pub async fn run(
    command: WebhooksCommand,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    let WebhooksCommand::DeadLetters(command) = command;
    match command {
        DeadLettersCommand::List => show(output, dead_letters(&server).await?),
        DeadLettersCommand::Delete(DeleteArguments { ids, all }) => {
            let ids = if all {
                let events = dead_letters(&server).await?.into_iter();
                events.filter_map(|letter| Some(letter.event?.id)).collect()
            } else {
                ids
            };
            for ids in ids.chunks(DEAD_LETTERS_MAX) {
                let request = v1::DeleteDeadLettersRequest { ids: ids.to_vec() };
                let deleted = server.call(request).await;
                deleted.context("cannot delete the events")?;
            }
            let shown = match (output, ids.len()) {
                (Output::Json, _) => output::json(&to_value(&v1::DeleteDeadLettersRequest { ids })),
                (Output::Table, 1) => output::line("deleted 1 event"),
                (Output::Table, count) => output::line(&format!("deleted {count} events")),
            };
            Ok(shown?)
        }
    }
}

async fn dead_letters(server: &BackendClient) -> anyhow::Result<Vec<v1::DeadLetter>> {
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        let request = v1::ListDeadLettersRequest {
            page_size: PAGE_ENTRIES_MAX,
            page_token: token,
        };
        let page = server.call(request).await;
        let page = page.context("cannot list the rejected events")?;
        all.extend(page.events);
        token = page.next_page_token;
        if token.is_empty() {
            return Ok(all);
        }
    }
}

fn show(output: Output, events: Vec<v1::DeadLetter>) -> anyhow::Result<()> {
    let shown = match output {
        Output::Table => {
            let mut table = output::table(&["event", "rejected at", "status", "message"]);
            for dead_letter in &events {
                let event = dead_letter.event.clone().unwrap_or_default();
                let message = match &event.event {
                    Some(Event::MessageCreated(message)) => Some(&**message),
                    Some(Event::MessageMissed(missed)) => missed.message.as_ref(),
                    _ => None,
                };
                // Of a deleted message, only its position may be known.
                let message = message.filter(|message| message.body.is_some());
                let subject = match (&event.event, message) {
                    (Some(Event::ReportCreated(report)), _) => {
                        format!("[report {}]", printable(&report.report_id))
                    }
                    (_, Some(message)) => format::content(message),
                    (_, None) => "[deleted]".to_owned(),
                };
                table.add_row([
                    printable(&event.id),
                    format_time(dead_letter.rejected_at_ms),
                    dead_letter.status.to_string(),
                    subject,
                ]);
            }
            output::show(&table)
        }
        Output::Json => output::json(&to_value(&v1::ListDeadLettersResponse {
            events,
            ..Default::default()
        })),
    };
    Ok(shown?)
}
