//! Measures old messages: full-text search, offloading to the cold tier under client load, and
//! reads from the cold tier.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, ensure};
use carillon_client::admin_proto::{GetTiersRequest, OffloadConversationRequest};
use carillon_client::proto as v1;
use carillon_client::{
    AdminClient, Api, BackendClient, Client, ConversationId, Credentials, Range,
};
use clap::Args;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::report::latency_row;
use super::steady::{SteadyArguments, SteadyLoad, SteadyReport, seconds};
use super::{Targets, say};
use crate::load::fleet::Clock;
use crate::load::meter::{Latencies, Quantiles};
use carillon_cli::output;

/// Fixed seed, so that each run has the same messages.
const SEED: u64 = 1;
/// Number of messages in one call.
const MESSAGES_PER_IMPORT: u64 = 500;
/// Source of the message texts, with the words and phrases of a natural language.
const PROSE: &str = include_str!("prose.txt");
/// Time of the first message. The others follow one second apart.
const FIRST_SENT_AT_MS: i64 = 1_600_000_000_000;
/// Maximum time until all messages are in the search index.
const INDEX_LIMIT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub struct ColdTierArguments {
    #[command(flatten)]
    load: SteadyArguments,
    /// Conversations to fill
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    conversations: u64,
    /// Messages in each conversation
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(500..))]
    messages: u64,
    /// Number of searches, and of pages to read
    #[arg(long, default_value_t = 500)]
    reads: u64,
    /// Messages of a page
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=500))]
    page: u32,
}

#[derive(Debug, Serialize)]
pub struct ColdTierReport {
    messages: u64,
    text_bytes: u64,
    /// Time from the last import until the search finds its message.
    index_lag_s: f64,
    /// Size on the disk of a shard's leader, including inbox entries, and size in the cold tier.
    hot_bytes: u64,
    cold_bytes: u64,
    /// Duration of the offload under client load.
    leaving_s: f64,
    /// What clients saw during the offload.
    beside: SteadyReport,
    /// Latency of a search for two words, and for the same words as a phrase.
    words: Quantiles,
    phrases: Quantiles,
    /// Latency of pages that are in no node's memory, and of a second read of the same pages.
    cold_pages: Quantiles,
    warm_pages: Quantiles,
}

/// The words of the text in their order.
static WORDS: LazyLock<Vec<&str>> = LazyLock::new(|| PROSE.split_whitespace().collect());

/// Returns a message of about ten words.
fn random_text(random: &mut StdRng) -> String {
    let count = random.random_range(3..18);
    let first = random.random_range(0..WORDS.len() - count);
    WORDS[first..first + count].join(" ")
}

/// Fills conversations, searches them, offloads them, and reads them.
pub async fn run(
    arguments: &ColdTierArguments,
    targets: &Targets,
) -> anyhow::Result<ColdTierReport> {
    let run: u32 = rand::random();
    let user = format!("bench-old-{run:x}");
    let api = Client::builder(targets.endpoints.iter().cloned())
        .user(user.clone())
        .api()?;
    let mut random = StdRng::seed_from_u64(SEED);
    let rooms = (0..arguments.conversations)
        .map(|number| ConversationId::direct(&user, &format!("{user}-{number}")));
    let rooms: Vec<ConversationId> = rooms.collect();

    say(&format!(
        "filling {} conversations with {} messages each",
        arguments.conversations, arguments.messages
    ));
    let admin = AdminClient::new(&targets.endpoints)?;
    let before = hot_bytes(&admin).await?;
    let text_bytes = fill(arguments, targets, &user, &rooms, &mut random).await?;

    let filled = Instant::now();
    while first_hit(&api, &user).await?.is_none() {
        ensure!(
            filled.elapsed() < INDEX_LIMIT,
            "the search does not find the last message"
        );
        sleep(POLL_INTERVAL).await;
    }
    let index_lag_s = filled.elapsed().as_secs_f64();

    say("searching");
    let clock = Clock::start();
    let (mut words, mut phrases) = (Latencies::default(), Latencies::default());
    for _ in 0..arguments.reads {
        let text = random_text(&mut random);
        let some: Vec<&str> = text.split(' ').take(2).collect();
        for (query, latencies) in [
            (some.join(" "), &mut words),
            (format!("\"{}\"", some.join(" ")), &mut phrases),
        ] {
            let from = clock.now_ns();
            first_hit(&api, &query).await?;
            latencies.record(from, clock.now_ns());
        }
    }

    let hot_bytes = hot_bytes(&admin).await?.saturating_sub(before);
    let load = SteadyLoad::start(&arguments.load, targets).await?;
    say("offloading messages to the cold tier");
    let began = load.now_ns();
    for room in &rooms {
        let request = OffloadConversationRequest {
            conversation_id: room.to_string(),
        };
        admin.call(request).await?;
    }
    let leaving_s = seconds(load.now_ns() - began);
    let beside = load.end().await?;
    let tiers = admin.call(GetTiersRequest {}).await?;

    say("reading");
    let [cold_pages, warm_pages] = pages(arguments, &api, &rooms, &clock, &mut random).await?;
    Ok(ColdTierReport {
        messages: arguments.conversations * arguments.messages,
        text_bytes,
        index_lag_s,
        hot_bytes,
        leaving_s,
        beside,
        cold_bytes: tiers.shards.iter().map(|shard| shard.cold_bytes).sum(),
        words: words.quantiles(),
        phrases: phrases.quantiles(),
        cold_pages,
        warm_pages,
    })
}

/// Returns the size of all shards on the disks of their leaders.
async fn hot_bytes(admin: &AdminClient) -> anyhow::Result<u64> {
    let shards = admin.call(GetTiersRequest {}).await?.shards;
    Ok(shards.iter().map(|shard| shard.hot_bytes).sum())
}

/// Imports the messages, and returns the size of their text in bytes. The text of the last message is the
/// user's random name, so a search for it shows when the index is complete.
async fn fill(
    arguments: &ColdTierArguments,
    targets: &Targets,
    user: &str,
    rooms: &[ConversationId],
    random: &mut StdRng,
) -> anyhow::Result<u64> {
    let server = BackendClient::new(&targets.endpoints, Credentials::default())?;
    let mut bytes = 0;
    for room in rooms {
        for first in (1..=arguments.messages).step_by(MESSAGES_PER_IMPORT as usize) {
            let seqs = first..=arguments.messages.min(first + MESSAGES_PER_IMPORT - 1);
            let messages = seqs.map(|seq| {
                let is_last = Some(room) == rooms.last() && seq == arguments.messages;
                let said = if is_last {
                    user.to_owned()
                } else {
                    random_text(random)
                };
                bytes += said.len() as u64;
                v1::ImportedMessage {
                    sender_id: user.to_owned(),
                    client_message_id: format!("old-{seq}"),
                    content: Some(carillon_client::text(said)),
                    sent_at_ms: FIRST_SENT_AT_MS + seq as i64 * 1_000,
                    ..Default::default()
                }
            });
            let imported = server.import_messages(room.clone(), first, messages.collect());
            imported.await.context("cannot import the messages")?;
        }
    }
    Ok(bytes)
}

async fn first_hit(api: &Api, query: &str) -> anyhow::Result<Option<v1::SearchHit>> {
    let request = v1::SearchRequest {
        query: query.to_owned(),
        ..v1::SearchRequest::default()
    };
    let found = api.call(request).await.context("cannot search")?;
    Ok(found.hits.into_iter().next())
}

/// Reads pages that are far from each other, and then reads the same pages again.
async fn pages(
    arguments: &ColdTierArguments,
    api: &Api,
    rooms: &[ConversationId],
    clock: &Clock,
    random: &mut StdRng,
) -> anyhow::Result<[Quantiles; 2]> {
    let places: Vec<(ConversationId, u64)> = (0..arguments.reads)
        .map(|number| {
            let room = rooms[number as usize % rooms.len()].clone();
            (room, random.random_range(1..arguments.messages / 2))
        })
        .collect();
    let mut all = [Latencies::default(), Latencies::default()];
    for latencies in &mut all {
        for (room, seq) in &places {
            let range = Range::forward_from(*seq).limit(arguments.page);
            let from = clock.now_ns();
            let page = api.list_messages(room.clone(), range).await?;
            latencies.record(from, clock.now_ns());
            ensure!(!page.messages.is_empty(), "{room} has no messages at {seq}");
        }
    }
    Ok(all.map(|latencies| latencies.quantiles()))
}

impl ColdTierReport {
    pub fn show(&self) -> io::Result<()> {
        output::line(&format!(
            "{} old messages with {:.1} MB of text, searchable {:.1} s after the last one",
            self.messages,
            self.text_bytes as f64 / 1e6,
            self.index_lag_s,
        ))?;
        let each = |bytes: u64| bytes as f64 / self.messages as f64;
        output::line(&format!(
            "per message: {:.0} bytes of text, {:.0} on a leader's disk, {:.0} in the cold tier",
            each(self.text_bytes),
            each(self.hot_bytes),
            each(self.cold_bytes),
        ))?;
        output::line(&format!(
            "offloaded in {:.1} s, {:.1} MB of text per second, under {}",
            self.leaving_s,
            self.text_bytes as f64 / 1e6 / self.leaving_s,
            self.beside.load(),
        ))?;
        self.beside.show()?;
        let mut table = output::table(&["reads", "", "p50 ms", "p90", "p99", "p99.9", "max"]);
        for (what, seen) in [
            ("search, two words", &self.words),
            ("search, a phrase", &self.phrases),
            ("page from the cold tier", &self.cold_pages),
            ("same page, second read", &self.warm_pages),
        ] {
            table.add_row(latency_row([seen.count.to_string()], what, seen));
        }
        output::show(&table)
    }
}
