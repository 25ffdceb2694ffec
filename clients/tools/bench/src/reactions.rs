//! Measures reactions to one message in groups of several sizes. The members, who are offline, add
//! a reaction and delete it again, with a fixed number of concurrent calls. Each call counts as one
//! reaction.
//!
//! The CPU time includes the work that nodes do after their responses.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use carillon_cli::duration::parse_duration;
use carillon_cli::output;
use clap::Args;
use futures_util::future::try_join_all;
use serde::Serialize;
use tokio::time::Instant;

use super::group::{Group, REACTIONS};
use super::nodes::idle_cpu;
use super::report::latency_row;
use super::{Targets, say};
use crate::load::fleet::Clock;
use crate::load::meter::{Latencies, Quantiles};

const TEXT: &str = "react";

#[derive(Debug, Args)]
pub struct ReactionsArguments {
    /// Members of each group, comma-separated
    #[arg(
        long,
        default_value = "10,500,100000",
        value_delimiter = ',',
        value_parser = clap::value_parser!(u32).range(8..=100_000)
    )]
    members: Vec<u32>,
    /// Concurrent calls
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=64))]
    concurrency: u32,
    /// Duration of each measurement
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// Send the message with this `carillon` program
    ///
    /// Use the program of the cluster's release if that has another format of messages.
    #[arg(long, value_name = "PROGRAM")]
    send_with: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
pub struct ReactionsReport {
    concurrency: u32,
    groups: Vec<GroupReport>,
}

#[derive(Debug, Serialize)]
struct GroupReport {
    members: u32,
    reactions_per_s: f64,
    latency: Quantiles,
    /// The CPU time of all nodes; `None` if they cannot be observed.
    cpu_us_per_reaction: Option<f64>,
    retries: u64,
}

/// Creates the groups, and measures one after another.
pub async fn run(
    arguments: &ReactionsArguments,
    targets: &Targets,
) -> anyhow::Result<ReactionsReport> {
    let mut groups = Vec::new();
    for members in &arguments.members {
        groups.push(measure(arguments, targets, *members).await?);
    }
    Ok(ReactionsReport {
        concurrency: arguments.concurrency,
        groups,
    })
}

async fn measure(
    arguments: &ReactionsArguments,
    targets: &Targets,
    members: u32,
) -> anyhow::Result<GroupReport> {
    say(&format!("creating a group of {members}"));
    let id = format!("bench-reactions-{members}");
    let group = Group::create(id, members as usize, &targets.endpoints).await?;
    let seq = match &arguments.send_with {
        Some(program) => send_with(program, &group, &targets.endpoints)?,
        None => group.send(TEXT).await?,
    };

    let cpu_before = idle_cpu(&targets.nodes).await;
    say(&format!("reacting for {:?}", arguments.duration));
    let (clock, began) = (Clock::start(), Instant::now());
    let latencies = RefCell::new(Latencies::default());
    let callers = arguments.concurrency as usize;
    let pairs = group.members.len() * REACTIONS.len();
    // Each caller has its own pairs of a member and a reaction, so that each call has an effect.
    let react = async |caller: usize| {
        let numbers = (caller..pairs).step_by(callers).cycle();
        for number in numbers.take_while(|_| began.elapsed() < arguments.duration) {
            let from = clock.now_ns();
            group.add_reaction(seq, number).await?;
            let added = clock.now_ns();
            group.delete_reaction(seq, number).await?;
            let mut latencies = latencies.borrow_mut();
            latencies.record(from, added);
            latencies.record(added, clock.now_ns());
        }
        anyhow::Ok(())
    };
    try_join_all((0..callers).map(react)).await?;

    let seconds = began.elapsed().as_secs_f64();
    let cpu = idle_cpu(&targets.nodes).await.zip(cpu_before);
    let cpu = cpu.map(|(after, before)| after.saturating_sub(before));
    let latency = latencies.into_inner().quantiles();
    let reactions = latency.count.max(1) as f64;
    Ok(GroupReport {
        members,
        reactions_per_s: reactions / seconds,
        latency,
        cpu_us_per_reaction: cpu.map(|cpu| cpu.as_secs_f64() * 1e6 / reactions),
        retries: group.retries(),
    })
}

/// Sends the message with another `carillon` program, and returns its seq.
fn send_with(program: &Path, group: &Group, endpoints: &[String]) -> anyhow::Result<u64> {
    let name = program.display();
    let sent = Command::new(program)
        .args(["--output", "json", "--endpoint", &endpoints.join(",")])
        .args(["send", "--as", &group.members[0], "-c", &group.id, TEXT])
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot run {name}"))?;
    ensure!(sent.status.success(), "{name} cannot send to {}", group.id);
    let answer = serde_json::from_slice::<serde_json::Value>(&sent.stdout).ok();
    let seq = answer.and_then(|answer| answer["seq"].as_u64());
    seq.with_context(|| format!("the output of {name} has no seq"))
}

impl ReactionsReport {
    pub fn show(&self) -> io::Result<()> {
        output::line(&format!(
            "reactions to one message, {} concurrent calls, through each node in turn",
            self.concurrency
        ))?;
        let mut table = output::table(&[
            "members",
            "reactions/s",
            "CPU/reaction",
            "retries",
            "",
            "p50 ms",
            "p90",
            "p99",
            "p99.9",
            "max",
        ]);
        for group in &self.groups {
            let cpu = group.cpu_us_per_reaction;
            let first_cells = [
                group.members.to_string(),
                format!("{:.0}", group.reactions_per_s),
                cpu.map_or_else(|| "-".to_owned(), |cpu| format!("{cpu:.0} µs")),
                group.retries.to_string(),
            ];
            table.add_row(latency_row(first_cells, "call", &group.latency));
        }
        output::show(&table)
    }
}
