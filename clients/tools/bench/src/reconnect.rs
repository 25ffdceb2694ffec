//! Measures the synchronization after an absence: the list of conversations, and all missed
//! messages. There is one call at a time, at a low rate.
//!
//! Latency counts from the call, because there is no queueing at this load.

use std::io;
use std::time::Duration;

use anyhow::{Context, ensure};
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use carillon_proto::v1;
use carillon_proto::v1::chat_client::ChatClient;
use clap::Args;
use futures_util::stream::{StreamExt, TryStreamExt};
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tonic::transport::Channel;

use super::population::{channel, direct, request_as, send_as};
use super::report::latency_row;
use super::{Targets, say};
use crate::load::fleet::Clock;
use crate::load::meter::{Latencies, Quantiles};
use carillon_cli::duration::parse_duration;
use carillon_cli::output;

/// The user who reconnects.
const RETURNER: &str = "bench-returner";
/// Number of concurrent sends while messages are stored.
const FILLING_MAX: usize = 64;
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// Number of times that all missed messages are read.
const CATCH_UPS: u32 = 10;

#[derive(Debug, Args)]
pub struct ReconnectArguments {
    /// Conversations in the list
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    conversations: u32,
    /// Missed messages in each conversation
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    messages: u32,
    /// Conversations of a page
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=500))]
    page: u32,
    /// Pages per second
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Duration of each measurement
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
}

#[derive(Debug, Serialize)]
pub struct ReconnectReport {
    conversations: u32,
    missed: u64,
    page: u32,
    rate: u32,
    /// The first page of the list, and the response when nothing has changed.
    list: Quantiles,
    unchanged: Quantiles,
    /// All missed messages.
    catch_up: Quantiles,
    failed: u64,
}

/// Stores messages if there are too few, and reads them.
pub async fn run(
    arguments: &ReconnectArguments,
    targets: &Targets,
) -> anyhow::Result<ReconnectReport> {
    let endpoints = targets.endpoints.iter();
    let channels = endpoints
        .map(|endpoint| channel(endpoint))
        .collect::<anyhow::Result<Vec<_>>>()?;
    fill(&channels, arguments).await?;

    let clock = Clock::start();
    let (mut list, mut unchanged) = (Latencies::default(), Latencies::default());
    let mut failed = 0;
    let mut ticks = interval(Duration::from_secs(1) / arguments.rate);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    say(&format!(
        "reading {} pages per second for {:?}",
        arguments.rate, arguments.duration
    ));
    let end = Instant::now() + arguments.duration;
    for number in 0_usize.. {
        ticks.tick().await;
        if Instant::now() >= end {
            break;
        }
        let channel = &channels[number % channels.len()];
        let from = clock.now_ns();
        let page = conversations(channel, arguments.page, None).await;
        match &page {
            Ok(page) if !page.conversations.is_empty() => list.record(from, clock.now_ns()),
            _ => failed += 1,
        }

        // A device that is up to date asks for the changes, and gets none.
        let Ok(page) = page else { continue };
        let from = clock.now_ns();
        match conversations(channel, arguments.page, Some(page.change_token)).await {
            Ok(page) if page.conversations.is_empty() => unchanged.record(from, clock.now_ns()),
            _ => failed += 1,
        }
    }

    say("reading all missed messages");
    let mut catch_up = Latencies::default();
    let mut missed = 0;
    for number in 0..CATCH_UPS {
        let channel = &channels[number as usize % channels.len()];
        let from = clock.now_ns();
        missed = sync_all(channel).await?;
        catch_up.record(from, clock.now_ns());
    }

    Ok(ReconnectReport {
        conversations: arguments.conversations,
        missed,
        page: arguments.page,
        rate: arguments.rate,
        list: list.quantiles(),
        unchanged: unchanged.quantiles(),
        catch_up: catch_up.quantiles(),
        failed,
    })
}

async fn fill(channels: &[Channel], arguments: &ReconnectArguments) -> anyhow::Result<()> {
    let wanted = u64::from(arguments.conversations) * u64::from(arguments.messages);
    if inbox(&channels[0], 0, 1).await?.inbox_head >= wanted {
        return Ok(());
    }
    say(&format!(
        "sending {} messages to each of {} conversations",
        arguments.messages, arguments.conversations
    ));
    let all = (0..arguments.messages)
        .flat_map(|message| (0..arguments.conversations).map(move |room| (room, message)));
    futures_util::stream::iter(all)
        .map(|(room, message)| {
            let channel = channels[room as usize % channels.len()].clone();
            send(channel, room, message)
        })
        .buffer_unordered(FILLING_MAX)
        .try_collect::<()>()
        .await?;
    let deadline = Instant::now() + CALL_LIMIT;
    while inbox(&channels[0], 0, 1).await?.inbox_head < wanted {
        ensure!(
            Instant::now() < deadline,
            "timeout: messages are missing in the inbox"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

async fn send(channel: Channel, room: u32, message: u32) -> anyhow::Result<()> {
    let writer = format!("bench-friend{room}");
    let id = direct(RETURNER, &writer);
    let body = format!("message {message}");
    let request = v1::SendMessageRequest {
        conversation_id: String::from_utf8_lossy(&id).into_owned(),
        client_message_id: format!("missed-{message}"),
        content: Some(v1::Content::plain(body)),
        ..Default::default()
    };
    let sent = send_as(channel, &writer, request).await;
    sent.with_context(|| format!("{writer} cannot send"))
}

async fn conversations(
    channel: &Channel,
    page_size: u32,
    changed_after: Option<String>,
) -> anyhow::Result<v1::ListConversationsResponse> {
    let request = v1::ListConversationsRequest {
        page_size,
        which: changed_after.map(v1::list_conversations_request::Which::ChangedAfter),
        ..Default::default()
    };
    let mut request = request_as(RETURNER, request)?;
    request.set_timeout(CALL_LIMIT);
    let mut chat = ChatClient::new(channel.clone());
    Ok(chat.list_conversations(request).await?.into_inner())
}

async fn inbox(
    channel: &Channel,
    inbox_cursor: u64,
    page_size: u32,
) -> anyhow::Result<v1::SyncResponse> {
    let request = v1::SyncRequest {
        inbox_cursor,
        page_size,
        ..Default::default()
    };
    let mut request = request_as(RETURNER, request)?;
    request.set_timeout(CALL_LIMIT);
    let mut chat = ChatClient::new(channel.clone());
    Ok(chat.sync(request).await?.into_inner())
}

/// Reads the whole inbox, and returns the number of its entries.
async fn sync_all(channel: &Channel) -> anyhow::Result<u64> {
    let mut cursor = 0;
    loop {
        let page = inbox(channel, cursor, PAGE_ENTRIES_MAX).await?;
        cursor = page.inbox_cursor;
        if cursor >= page.inbox_head {
            return Ok(cursor);
        }
    }
}

impl ReconnectReport {
    pub fn show(&self) -> io::Result<()> {
        output::line(&format!(
            "{} conversations, pages of {}, {} pages/s, through each node in turn",
            self.conversations, self.page, self.rate
        ))?;
        let columns = ["calls", "", "p50 ms", "p90", "p99", "p99.9", "max"];
        let mut table = output::table(&columns);
        let missed = format!("all {} messages", self.missed);
        for (what, latencies) in [
            ("first page", &self.list),
            ("nothing new", &self.unchanged),
            (missed.as_str(), &self.catch_up),
        ] {
            let calls = [latencies.count.to_string()];
            table.add_row(latency_row(calls, what, latencies));
        }
        output::show(&table)?;
        if self.failed > 0 {
            output::line(&format!("{} calls failed", self.failed))?;
        }
        Ok(())
    }
}
