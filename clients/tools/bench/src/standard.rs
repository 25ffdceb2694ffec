//! The standard workload: online users send messages to their groups or to each other. The rate
//! does not depend on the cluster's responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use carillon_client::AdminClient;
use clap::Args;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::timeout;

use super::arguments::LoadArguments;
use super::hot::HotConversationLoad;
use super::nodes::{NodeProcess, Usage};
use super::population::Population;
use super::report::{Bytes, Shape, StandardReport, Step, usage_between};
use super::{Targets, say};
use crate::load::fleet::{Clock, Fleet};
use crate::load::meter::{Meter, Nanos, Window, nanos};
use crate::load::pacer::{Schedule, Ticker};
use carillon_cli::duration::parse_duration;
use carillon_cli::failure::advised;

/// Number of users without `--users`.
const USERS: u32 = 4096;
/// Maximum number of sends before other tasks run.
const SENDS_AT_ONCE_MAX: usize = 256;
/// Maximum time to wait for responses and deliveries after a window.
const DRAIN_LIMIT: Duration = Duration::from_secs(15);
/// If the acknowledged share of the scheduled sends is lower, higher rates are skipped.
const SATURATED_BELOW: f64 = 0.7;
/// Timeout for the query of the shards' terms.
const TERMS_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[group(conflicts_with = "DevicesArguments")]
pub struct StandardArguments {
    /// Let the users share a few gRPC connections
    ///
    /// This is the standard workload: users only send and receive, as behind an application
    /// backend. Each of the following options implies it.
    #[arg(long)]
    standard: bool,
    /// TCP connections that the streams share
    ///
    /// They are spread over the nodes. A node accepts 200 streams on one connection.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=50_000))]
    channels: u32,
    /// Groups to send to
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    groups: u32,
    /// Offline members of each group, in addition
    ///
    /// With more than 500 members in all a group is large: its messages are in no inbox.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=99_998))]
    offline_members: u32,
    /// Send direct messages only, and create no groups
    #[arg(long)]
    direct: bool,
    /// Let all users send to one room
    ///
    /// Users who do not read in time get only the newest messages, so some deliveries may be
    /// missing.
    #[arg(long, conflicts_with = "direct")]
    room: bool,
    /// Send broadcasts to all users
    #[arg(long, conflicts_with_all = ["direct", "room"])]
    broadcast: bool,
    /// Also send to one hot conversation, per second
    ///
    /// Each rate is measured without it, and once more with it.
    #[arg(long, value_name = "SENDS_PER_S", value_parser = clap::value_parser!(u32).range(1..=20_000))]
    hot_conversation_rate: Option<u32>,
    /// Interval of the devices' cursor acknowledgements
    ///
    /// The SDK acknowledges every second when there is something new. By default no device does.
    #[arg(long, value_parser = parse_duration)]
    cursor_acks: Option<Duration>,
}

/// The state of a run.
struct Run<'a> {
    load: &'a LoadArguments,
    arguments: &'a StandardArguments,
    population: Population,
    fleet: Arc<Fleet>,
    meter: Arc<Meter>,
    clock: Clock,
    ticker: Ticker,
    rng: StdRng,
    /// The random id of this run, which makes its message ids unique.
    run: u64,
    nodes: &'a [NodeProcess],
    admin: AdminClient,
}

/// Measures the standard workload at each rate.
pub async fn run(
    load: &LoadArguments,
    arguments: &StandardArguments,
    targets: &Targets,
) -> anyhow::Result<StandardReport> {
    if load.rate.contains(&0) {
        return Err(advised(
            "the standard workload needs rates above 0",
            "measure idle connections without --standard",
        ));
    }

    let users = load.users.unwrap_or(USERS) as usize;
    let seed = load.seed.unwrap_or_else(rand::random);
    let population = create_conversations(load, arguments, users, targets).await?;

    let channels = (arguments.channels as usize).min(users);
    say(&format!(
        "connecting {users} users: one stream each, over {channels} TCP connections"
    ));
    let run: u64 = rand::random();
    let meter = Arc::new(Meter::new(run, population.deliveries_per_send));
    let clock = Clock::start();
    let fleet = Fleet::connect(
        clock,
        &targets.endpoints,
        &population.users,
        channels,
        meter.clone(),
    )
    .await
    .context("cannot connect the users")?;
    if arguments.room {
        say("entering the room");
        fleet.enter(&population.rooms[0].id);
    }
    if arguments.room || arguments.broadcast {
        population
            .wait_until_all_present(&targets.endpoints[0])
            .await?;
    }
    if let Some(period) = arguments.cursor_acks {
        tokio::spawn(fleet.clone().acknowledge_every(period));
    }

    let mut run = Run {
        load,
        arguments,
        population,
        fleet,
        meter,
        clock,
        ticker: Ticker::start().context("cannot start the ticker")?,
        rng: StdRng::seed_from_u64(seed),
        run,
        nodes: &targets.nodes,
        admin: AdminClient::new(&targets.endpoints)?,
    };
    let mut steps = run.steps(None).await;
    if let Some(rate) = arguments.hot_conversation_rate {
        say(&format!(
            "in addition, {rate} sends/s to a hot conversation"
        ));
        let hot = HotConversationLoad::begin(clock, &targets.endpoints, rate).await?;
        steps.extend(run.steps(Some(&hot)).await);
    }
    Ok(StandardReport {
        shape: run.shape(seed),
        steps,
    })
}

/// Assigns the users to conversations, and creates those that need it.
async fn create_conversations(
    load: &LoadArguments,
    arguments: &StandardArguments,
    users: usize,
    targets: &Targets,
) -> anyhow::Result<Population> {
    let is_together = arguments.room || arguments.broadcast;
    let has_groups = !arguments.direct && !is_together;
    if has_groups && load.members as usize > users {
        return Err(advised(
            "--members is larger than --users",
            "use more --users or fewer --members",
        ));
    }

    let population = if arguments.direct {
        Population::direct(users)
    } else if arguments.room {
        Population::together(users, "bench-room")
    } else if arguments.broadcast {
        Population::together(users, "broadcast:everyone")
    } else {
        let groups = arguments.groups as usize;
        let offline_members = arguments.offline_members as usize;
        Population::groups(users, groups, load.members as usize, offline_members)
    };

    if is_together {
        let endpoint = &targets.endpoints[0];
        population.open(endpoint, arguments.room).await?;
    }
    if has_groups {
        say(&format!("creating {} groups", arguments.groups));
        population.create_groups(&targets.endpoints).await?;
    }
    Ok(population)
}

impl Run<'_> {
    fn shape(&self, seed: u64) -> Shape {
        let arguments = self.arguments;
        Shape {
            users: self.fleet.streams(),
            tcp_connections: self.fleet.connections(),
            groups: match arguments {
                StandardArguments { direct: true, .. } => 0,
                StandardArguments { room: true, .. } => 1,
                StandardArguments {
                    broadcast: true, ..
                } => 1,
                _ => arguments.groups,
            },
            members: u32::try_from(self.population.deliveries_per_send).unwrap_or(u32::MAX),
            payload_bytes: self.load.payload,
            arrival: self.load.arrival,
            warmup_s: self.load.warmup.as_secs_f64(),
            duration_s: self.load.duration.as_secs_f64(),
            cursor_acks_s: arguments.cursor_acks.map(|period| period.as_secs_f64()),
            seed,
        }
    }

    /// Measures the rates in order, until the cluster is saturated.
    async fn steps(&mut self, hot: Option<&HotConversationLoad>) -> Vec<Step> {
        let mut steps = Vec::new();
        for rate in &self.load.rate {
            say(&format!("{rate} sends/s for {:?}", self.load.duration));
            let step = self.step(*rate, hot).await;
            let saturated = step.acked_per_s < SATURATED_BELOW * f64::from(*rate);
            steps.push(step);
            if saturated && steps.len() < self.load.rate.len() {
                say(&format!(
                    "saturated at {rate} sends/s; skipping higher rates"
                ));
                break;
            }
        }
        steps
    }

    /// Warms up, measures one window, and waits for messages in flight.
    async fn step(&mut self, rate: u32, hot: Option<&HotConversationLoad>) -> Step {
        let start = self.clock.now_ns();
        let from = start + nanos(self.load.warmup);
        let to = from + nanos(self.load.duration);
        self.meter.begin(from, to);
        if let Some(hot) = hot {
            hot.count(from, to);
        }

        let mut schedule = Schedule::new(self.load.arrival, f64::from(rate), start);
        let terms_before = self.terms().await;
        self.drive(&mut schedule, from).await;
        let before = Sample::take(self);
        self.drive(&mut schedule, to).await;
        let after = Sample::take(self);

        let drained = timeout(DRAIN_LIMIT, self.meter.settled()).await.is_ok();
        let elections = match (terms_before, self.terms().await) {
            (Some(before), Some(after)) => Some(new_terms(&before, &after)),
            _ => None,
        };
        let window = self.meter.finish();
        let step = self.evaluate(rate, window, &before, &after, drained, elections);
        let seconds = self.load.duration.as_secs_f64();
        Step {
            hot_per_s: hot.map(|hot| hot.counted() as f64 / seconds),
            ..step
        }
    }

    /// Sends each scheduled message at its time, and returns at the time `until`.
    async fn drive(&mut self, schedule: &mut Schedule, until: Nanos) {
        loop {
            let now = self.clock.now_ns();
            let mut sends = 0;
            while sends < SENDS_AT_ONCE_MAX {
                let Some(due) = schedule.due(now.min(until), &mut self.rng) else {
                    break;
                };
                self.send(due);
                sends += 1;
            }
            if sends == SENDS_AT_ONCE_MAX {
                tokio::task::yield_now().await;
            } else if now >= until {
                return;
            } else {
                self.ticker.tick().await;
            }
        }
    }

    fn send(&mut self, due: Nanos) {
        let (sender, conversation) = self.population.pick(&mut self.rng);
        let content = self.meter.content(due, self.load.payload as usize);
        let id = format!("{:x}-{due:x}", self.run);
        let outcome = self.fleet.send(sender, due, conversation, id, content);
        self.meter.offered(due, outcome);
    }

    /// Returns the term of each shard; `None` if the cluster does not respond.
    async fn terms(&self) -> Option<BTreeMap<u32, u64>> {
        let shards = timeout(TERMS_LIMIT, self.admin.list_shards(None)).await;
        let shards = shards.ok()?.ok()?;
        let term = |shard: &carillon_client::admin_proto::ShardStatus| {
            shard.replicas.iter().map(|replica| replica.term).max()
        };
        Some(
            shards
                .iter()
                .map(|shard| (shard.shard_id, term(shard).unwrap_or(0)))
                .collect(),
        )
    }

    fn evaluate(
        &self,
        rate: u32,
        window: Window,
        before: &Sample,
        after: &Sample,
        drained: bool,
        elections: Option<u64>,
    ) -> Step {
        let seconds = self.load.duration.as_secs_f64();
        let per_s = |bytes: u64| bytes as f64 / seconds;
        let sent = after.bytes.0 - before.bytes.0;
        let received = after.bytes.1 - before.bytes.1;
        Step {
            rate,
            hot_per_s: None,
            offered: window.offered,
            acked: window.acked,
            acked_per_s: window.acks_within as f64 / seconds,
            delivered_per_s: window.deliveries_within as f64 / seconds,
            ack: window.ack.quantiles(),
            delivery: window.delivery.quantiles(),
            by_second: window.by_second(),
            deliveries_expected: window.deliveries_expected,
            deliveries_missing: window.deliveries_expected.saturating_sub(window.delivered),
            unanswered: window.unanswered(),
            drained,
            resynced: window.resynced,
            gaps: window.gaps,
            elections,
            nodes: usage_between(self.nodes, &before.nodes, &after.nodes),
            generator_cores: before
                .own
                .zip(after.own)
                .map(|(before, after)| after.cores_since(&before)),
            bytes: Bytes {
                sent_per_s: per_s(sent),
                received_per_s: per_s(received),
                sent_per_connection: sent / self.fleet.connections().max(1) as u64,
                received_per_connection: received / self.fleet.connections().max(1) as u64,
                sent_per_send: sent as f64 / (window.acks_within.max(1)) as f64,
                received_per_delivery: received as f64 / (window.deliveries_within.max(1)) as f64,
            },
            failed: window.failed.into_map(),
        }
    }
}

/// Total resource usage at one time.
struct Sample {
    nodes: Vec<Option<Usage>>,
    own: Option<Usage>,
    bytes: (u64, u64),
}

impl Sample {
    fn take(run: &Run<'_>) -> Self {
        Self {
            nodes: run.nodes.iter().map(|node| Usage::of(node.pid)).collect(),
            own: Usage::own(),
            bytes: run.fleet.bytes(),
        }
    }
}

/// Returns the number of terms that began between two samples.
fn new_terms(before: &BTreeMap<u32, u64>, after: &BTreeMap<u32, u64>) -> u64 {
    after
        .iter()
        .map(|(shard, term)| {
            let earlier = before.get(shard).copied().unwrap_or(*term);
            term.saturating_sub(earlier)
        })
        .sum()
}
