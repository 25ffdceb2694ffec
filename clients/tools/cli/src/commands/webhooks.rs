//! `carillon webhooks`: tests the webhook, and manages the events that the application backend
//! rejected.
//!
//! The cluster posts events, such as new messages, to the webhook of the application backend. It
//! keeps a rejected event as a *dead letter*, until a retry succeeds or an operator deletes it.

use anyhow::Context as _;
use carillon_client::BackendClient;
use carillon_client::proto::{self as v1, webhook_event::Event, webhook_result::Outcome};
use carillon_proto::json::to_value;
use carillon_proto::limits::{DEAD_LETTERS_MAX, PAGE_ENTRIES_MAX};
use clap::{Args, Subcommand};

use crate::arguments::{Cluster, Output};
use crate::failure::advised;
use crate::format::{self, format_time, printable};
use crate::output;

/// Subcommands of `carillon webhooks`.
#[derive(Debug, Subcommand)]
pub enum WebhooksCommand {
    /// Post a signed test event to the webhook
    Test,
    /// List, retry or delete rejected webhook events
    #[command(subcommand)]
    DeadLetters(DeadLettersCommand),
}

/// Subcommands for dead letters, the events that the application backend rejected.
#[derive(Debug, Subcommand)]
pub enum DeadLettersCommand {
    /// List rejected webhook events
    List,
    /// Delete rejected webhook events
    Delete(Selection),
    /// Post rejected events again, and delete the accepted ones
    Retry(Selection),
}

#[derive(Debug, Args)]
pub struct Selection {
    /// Event IDs
    ///
    /// `carillon webhooks dead-letters list` shows them.
    #[arg(
        value_name = "ID",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    ids: Vec<String>,
    /// Select all rejected events
    #[arg(long)]
    all: bool,
}

impl Selection {
    async fn ids(self, server: &BackendClient) -> anyhow::Result<Vec<String>> {
        if !self.all {
            return Ok(self.ids);
        }
        let events = dead_letters(server).await?.into_iter();
        Ok(events.filter_map(|letter| Some(letter.event?.id)).collect())
    }
}

pub async fn run(
    command: WebhooksCommand,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<()> {
    let server = BackendClient::new(&cluster.endpoints, cluster.credentials()?)?;
    let WebhooksCommand::DeadLetters(command) = command else {
        return test(&server, output).await;
    };
    match command {
        DeadLettersCommand::List => show(output, dead_letters(&server).await?),
        DeadLettersCommand::Retry(selection) => {
            retry(&server, selection.ids(&server).await?, output).await
        }
        DeadLettersCommand::Delete(selection) => {
            let ids = selection.ids(&server).await?;
            for ids in ids.chunks(DEAD_LETTERS_MAX) {
                let request = v1::DeleteDeadLettersRequest { ids: ids.to_vec() };
                let deleted = server.call(request).await;
                deleted.context("cannot delete the events")?;
            }
            // The cluster ignores unknown ids and returns no count, so this is the requested
            // number.
            let shown = match (output, ids.len()) {
                // The request serves as the output, because it lists the ids.
                (Output::Json, _) => output::json(&to_value(&v1::DeleteDeadLettersRequest { ids })),
                (Output::Table, 1) => output::line("deleted 1 event"),
                (Output::Table, count) => output::line(&format!("deleted {count} events")),
            };
            Ok(shown?)
        }
    }
}

async fn test(server: &BackendClient, output: Output) -> anyhow::Result<()> {
    let answer = server.call(v1::TestWebhookRequest {}).await;
    let answer = answer.context("cannot test the webhook")?;
    let result = answer.result.clone().unwrap_or_default();
    let mut table = output::table(&["address", "node", "outcome", "time", "message"]);
    table.add_row([
        printable(&result.address),
        answer.node_id.to_string(),
        result.outcome().as_str_name().to_owned(),
        format!("{} ms", result.duration_ms),
        printable(&result.message),
    ]);
    output::result(output, &output::table_text(&table), &to_value(&answer))?;
    if result.outcome() != Outcome::Accepted {
        return Err(advised(
            "the application backend has not accepted the test event",
            "follow the message; the address is webhooks.url in the nodes' configuration",
        ));
    }
    Ok(())
}

/// Retries the events in order. Stops early if the application backend gives no response.
async fn retry(server: &BackendClient, mut ids: Vec<String>, output: Output) -> anyhow::Result<()> {
    let mut events: Vec<v1::RetriedDeadLetter> = Vec::new();
    while !ids.is_empty() {
        let later = ids.split_off(ids.len().min(DEAD_LETTERS_MAX));
        let count = ids.len();
        let answer = server.call(v1::RetryDeadLettersRequest { ids }).await;
        let answer = answer.context("cannot retry the events")?;

        // An event without a result was not posted, so it goes into the next call.
        let all = answer.events.into_iter();
        let (posted, waiting): (Vec<_>, Vec<_>) = all.partition(|event| event.result.is_some());
        let last = posted.last().and_then(|event| event.result.as_ref());
        // Without any posted event, the loop would never end. After a timeout, each further event
        // would probably wait as long.
        let is_stuck = waiting.len() == count
            || last.is_some_and(|result| result.outcome() == Outcome::TimedOut);
        events.extend(posted);
        ids = waiting
            .into_iter()
            .map(|event| event.id)
            .chain(later)
            .collect();
        if is_stuck {
            break;
        }
    }
    events.extend(
        ids.into_iter()
            .map(|id| v1::RetriedDeadLetter { id, result: None }),
    );

    let (mut table, mut failed) = (output::table(&["event", "outcome", "message"]), 0_usize);
    for event in &events {
        let result = event.result.clone().unwrap_or_default();
        failed += usize::from(result.outcome() != Outcome::Accepted);
        let outcome = match result.outcome() {
            Outcome::Unspecified => "not posted",
            outcome => outcome.as_str_name(),
        };
        table.add_row([
            printable(&event.id),
            outcome.to_owned(),
            printable(&result.message),
        ]);
    }
    let answer = v1::RetryDeadLettersResponse { events };
    output::result(output, &output::table_text(&table), &to_value(&answer))?;

    if failed > 0 {
        return Err(advised(
            format!(
                "{failed} of {} events stay dead letters",
                answer.events.len()
            ),
            "correct the application backend, and retry them again",
        ));
    }
    Ok(())
}

/// Reads all pages of the rejected events.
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
            // The status is the backend's HTTP status; 0 if it gave none.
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
