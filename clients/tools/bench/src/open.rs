//! Measures opening a conversation: its newest page, and then the changes after an old revision.
//! Two groups have the same members and messages. In one of them, some messages of the page have
//! many reactions. The run opens the two in turn, so that both see the same machine.
//!
//! Latency counts from the call, because there is no queueing at this load.

use std::io;
use std::time::Duration;

use anyhow::ensure;
use carillon_cli::duration::parse_duration;
use carillon_cli::output;
use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;
use clap::Args;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::group::{Group, REACTIONS};
use super::nodes::idle_cpu;
use super::report::latency_row;
use super::{Targets, say};
use crate::load::fleet::Clock;
use crate::load::meter::{Latencies, Quantiles};

/// Number of messages of each group, and of a page.
const MESSAGES: usize = 50;
/// Number of concurrent calls while reactions are added.
const FILLING_MAX: usize = 64;

#[derive(Debug, Args)]
pub struct OpenArguments {
    /// Reactions in one of the two conversations
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    reactions: u32,
    /// Messages among which the reactions are spread
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=MESSAGES as i64))]
    reacted: u32,
    /// Revisions that the device has missed
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(0..10_000))]
    missed: u64,
    /// Openings of each conversation per second
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Duration of the measurement
    #[arg(long, default_value = "20s", value_parser = parse_duration)]
    duration: Duration,
}

#[derive(Debug, Serialize)]
pub struct OpenReport {
    members: usize,
    reacted: usize,
    missed: u64,
    rate: u32,
    conversations: Vec<ConversationReport>,
}

#[derive(Debug, Serialize)]
struct ConversationReport {
    reactions: u32,
    page: Quantiles,
    changes: Quantiles,
    /// Both calls, one after the other.
    open: Quantiles,
}

/// A conversation and its latencies.
struct Opened {
    group: Group,
    reactions: u32,
    page: Latencies,
    changes: Latencies,
    open: Latencies,
}

/// Fills both conversations, and opens them in turn.
pub async fn run(arguments: &OpenArguments, targets: &Targets) -> anyhow::Result<OpenReport> {
    let reacted = arguments.reacted as usize;
    let members = (arguments.reactions as usize).div_ceil(reacted * REACTIONS.len());
    let mut both = Vec::new();
    for reactions in [0, arguments.reactions] {
        say(&format!("filling a group with {reactions} reactions"));
        let id = format!("bench-open-{members}m-{reactions}r-{reacted}");
        let group = Group::create(id, members, &targets.endpoints).await?;
        fill(&group, reactions, reacted).await?;
        both.push(Opened {
            group,
            reactions,
            page: Latencies::default(),
            changes: Latencies::default(),
            open: Latencies::default(),
        });
    }

    idle_cpu(&targets.nodes).await;
    say(&format!("opening both for {:?}", arguments.duration));
    let clock = Clock::start();
    let mut ticks = interval(Duration::from_secs(1) / (2 * arguments.rate));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let end = Instant::now() + arguments.duration;
    while Instant::now() < end {
        for opened in &mut both {
            ticks.tick().await;
            opened.open(&clock, arguments.missed).await?;
        }
    }

    let conversations = both.iter().map(|opened| ConversationReport {
        reactions: opened.reactions,
        page: opened.page.quantiles(),
        changes: opened.changes.quantiles(),
        open: opened.open.quantiles(),
    });
    Ok(OpenReport {
        members,
        reacted,
        missed: arguments.missed,
        rate: arguments.rate,
        conversations: conversations.collect(),
    })
}

/// Sends the messages, and adds reactions to the first `reacted` in turn. A second run changes
/// nothing.
async fn fill(group: &Group, reactions: u32, reacted: usize) -> anyhow::Result<()> {
    let mut seqs = Vec::new();
    for number in 0..MESSAGES {
        seqs.push(group.send(&format!("message-{number}")).await?);
    }
    stream::iter(0..reactions as usize)
        .map(|number| group.add_reaction(seqs[number % reacted], number / reacted))
        .buffer_unordered(FILLING_MAX)
        .try_collect()
        .await
}

impl Opened {
    /// Opens the conversation once, and checks the responses.
    async fn open(&mut self, clock: &Clock, missed: u64) -> anyhow::Result<()> {
        let newest = v1::ListMessagesRequest {
            page_size: MESSAGES as u32,
            ..Default::default()
        };
        let from = clock.now_ns();
        let page = self.group.list(newest).await?;
        let between = clock.now_ns();
        let known = page.revision.saturating_sub(missed);
        let changed = v1::ListMessagesRequest {
            start: Some(Start::ChangedAfterRevision(known)),
            ..Default::default()
        };
        let changes = self.group.list(changed).await?;
        let to = clock.now_ns();
        self.page.record(from, between);
        self.changes.record(between, to);
        self.open.record(from, to);

        let all = page.messages.iter().flat_map(v1::Message::reactions);
        let reactions: u32 = all.map(|reaction| reaction.count).sum();
        ensure!(
            page.messages.len() == MESSAGES && reactions == self.reactions,
            "the page of {} has {} messages with {reactions} reactions",
            self.group.id,
            page.messages.len()
        );
        ensure!(
            !changes.reset && changes.messages.is_empty() == (known == page.revision),
            "{} does not return its changes after revision {known}",
            self.group.id
        );
        Ok(())
    }
}

impl OpenReport {
    pub fn show(&self) -> io::Result<()> {
        output::line(&format!(
            "the newest {MESSAGES} messages, {} with reactions, and the last {} revisions; groups of \
             {}, {} times/s each",
            self.reacted, self.missed, self.members, self.rate
        ))?;
        let columns = [
            "reactions",
            "calls",
            "",
            "p50 ms",
            "p90",
            "p99",
            "p99.9",
            "max",
        ];
        let mut table = output::table(&columns);
        for one in &self.conversations {
            for (what, latencies) in [
                ("page", &one.page),
                ("changes", &one.changes),
                ("both", &one.open),
            ] {
                let first_cells = [one.reactions.to_string(), latencies.count.to_string()];
                table.add_row(latency_row(first_cells, what, latencies));
            }
        }
        output::show(&table)
    }
}
