//! The default load: each user has a device with a connection of its own, and behaves like an app.
//! The rate does not depend on the servers' responses. The same load runs against NATS.

mod behaviour;
mod ledger;
mod plan;
mod results;
mod servers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use carillon_cli::arguments::Cluster;
use carillon_cli::duration::parse_duration;
use carillon_cli::failure::advised;
use carillon_proto::limits::MEMBERS_CHANGED_MAX;
use clap::Args;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::Semaphore;
use tokio::time::{Instant, interval, sleep, timeout};

use super::arguments::LoadArguments;
use super::nodes::{self, Usage};
use super::say;
use crate::load::fleet::Reasons;
use crate::load::meter::{NANOS_PER_SECOND, Nanos, nanos};
use crate::load::pacer::{Alarm, Schedule};
use behaviour::{Behaviour, Devices};
use plan::{Conversations, Plan, Stamp, Texts};
pub use results::LoadReport;
use results::{BYTES_PER_MIB, Connect, Latency, ReconnectAll, Step, Window};
pub use servers::web_addresses;
use servers::{Servers, Transport};

/// Number of users without `--users`.
const USERS: u32 = 4000;
/// Number of open files of this process besides the devices' sockets.
const FILES_SPARE: u64 = 512;
/// Number of devices that make their first connection concurrently, and the time limit for one.
const CONNECTING_MAX: usize = 64;
const CONNECT_LIMIT: Duration = Duration::from_secs(30);
/// Maximum time that the servers get to come to rest before and after the devices connect.
const REST_MAX: Duration = Duration::from_secs(3);
/// Servers are at rest if each keeps at most this number of cores busy for the window.
const REST_CORES: f64 = 0.08;
const REST_WINDOW: Duration = Duration::from_millis(250);
/// Maximum number of sends before other tasks run.
const SENDS_AT_ONCE_MAX: u64 = 32;
/// Maximum number of windows in one measurement.
const WINDOWS_MAX: u64 = 10_000;
/// After a measurement, messages are missing when nothing has arrived for this time, or at the limit.
const SILENCE_LIMIT: Duration = Duration::from_secs(6);
const DRAIN_LIMIT: Duration = Duration::from_secs(45);
/// The rate while all devices reconnect, and the time limit for that.
const RECONNECT_SENDS_PER_S: u32 = 100;
const RECONNECT_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub struct DevicesArguments {
    /// Transport of the devices
    #[arg(long, value_enum, default_value = "mixed")]
    transport: Transport,
    /// Web addresses of the nodes, comma-separated
    ///
    /// By default the endpoints with 400 added to each port, as in `carillon dev`.
    #[arg(long = "web-endpoint", value_name = "HOST:PORT", value_delimiter = ',')]
    web_endpoints: Vec<String>,
    /// Kinds of conversations
    #[arg(long, value_enum, default_value = "mixed")]
    conversations: Conversations,
    /// Share of the members who have their conversation open
    #[arg(long, value_name = "SHARE", default_value = "0.3", value_parser = parse_share)]
    open_share: f64,
    /// What devices do besides sending and receiving
    #[arg(long, value_enum, default_value = "app")]
    behaviour: Behaviour,
    /// Devices that lose their connection, per second
    ///
    /// Only with the behaviour `app`, and at rates above 0.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    reconnects_per_s: u32,
    /// Finally close all connections at once, under a light load
    #[arg(long)]
    reconnect_all: bool,
    /// Length of the parts of a measurement in load.json
    #[arg(long, default_value = "45s", value_parser = parse_duration)]
    window: Duration,
    /// Measure these NATS servers instead, comma-separated
    ///
    /// They must be a cluster of at least three with JetStream. The devices speak the protocol of
    /// NATS, and are quiet.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub nats: Vec<String>,
}

pub fn parse_share(text: &str) -> Result<f64, String> {
    let share = text
        .parse::<f64>()
        .ok()
        .filter(|share| (0.0..=1.0).contains(share));
    share.ok_or_else(|| format!("{text:?} is not a number from 0 to 1"))
}

/// The state of a run.
struct Run<'a> {
    load: &'a LoadArguments,
    devices: Arc<Devices>,
    reconnects_per_s: u32,
    window_ns: Nanos,
    seed: u64,
    /// The processes of the servers.
    pids: Vec<u32>,
}

/// Connects the devices, and measures each rate.
pub async fn run(
    load: &LoadArguments,
    arguments: &DevicesArguments,
    cluster: &Cluster,
    pids: &[u32],
) -> anyhow::Result<LoadReport> {
    let users = load.users.unwrap_or(USERS) as usize;
    check(load, arguments, cluster, pids)?;
    let files = users as u64 + FILES_SPARE;
    nodes::raise_open_files(files).map_err(|error| {
        advised(
            format!("cannot raise the limit of open files to {files}: {error}"),
            "raise the limit (ulimit -n), or use fewer --users",
        )
    })?;

    let (servers, behaviour) = if arguments.nats.is_empty() {
        let servers = Servers::carillon(cluster, arguments.transport, &arguments.web_endpoints)?;
        (servers, arguments.behaviour)
    } else {
        (Servers::nats(&arguments.nats), Behaviour::Quiet)
    };
    let is_nats = servers.is_nats();
    let mut pids = pids.to_vec();
    if pids.is_empty() && !is_nats {
        let found = nodes::find(&cluster.endpoints);
        // The sum over some of the nodes would be misleading.
        if found.len() == cluster.endpoints.len() {
            pids.extend(found.iter().map(|node| node.pid));
        }
    }

    let plan = Plan::new(
        arguments.conversations,
        users,
        load.members as usize,
        arguments.open_share,
    );
    say(&format!(
        "creating {} conversations",
        plan.conversations.len()
    ));
    servers.prepare(&plan).await?;

    let texts = Texts::new(rand::random(), load.payload as usize);
    let run = Run {
        load,
        devices: Devices::new(plan, servers, texts, behaviour),
        reconnects_per_s: match behaviour {
            Behaviour::App => arguments.reconnects_per_s,
            Behaviour::Quiet => 0,
        },
        window_ns: nanos(arguments.window),
        seed: load.seed.unwrap_or_else(rand::random),
        pids,
    };
    let mut report = LoadReport {
        system: if is_nats { "nats" } else { "carillon" },
        devices: users,
        seed: run.seed,
        connect: Some(run.connect().await?),
        steps: Vec::new(),
        reconnect_all: None,
    };

    for rate in &load.rate {
        say(&format!("{rate} sends/s for {:?}", load.duration));
        report.steps.push(run.step(*rate).await?);
    }
    if arguments.reconnect_all {
        say("closing all connections");
        report.reconnect_all = Some(run.reconnect_all().await?);
    }
    Ok(report)
}

/// Rejects options that do not fit together.
fn check(
    load: &LoadArguments,
    arguments: &DevicesArguments,
    cluster: &Cluster,
    pids: &[u32],
) -> anyhow::Result<()> {
    if load.members as usize > MEMBERS_CHANGED_MAX {
        let what = format!("the groups of devices have at most {MEMBERS_CHANGED_MAX} members");
        return Err(advised(what, "measure larger groups with --standard"));
    }
    if nanos(load.duration) / nanos(arguments.window) > WINDOWS_MAX {
        let what = format!("--duration has more than {WINDOWS_MAX} windows");
        return Err(advised(what, "use a longer --window"));
    }
    if !arguments.nats.is_empty() && cluster.is_secured() {
        let what = "the comparison with NATS uses no TLS and no token";
        return Err(advised(what, "omit --ca, --certificate and --token-file"));
    }
    if let Some(pid) = pids.iter().find(|pid| Usage::of(**pid).is_none()) {
        return Err(advised(format!("cannot read /proc/{pid}"), "check --pids"));
    }
    Ok(())
}

impl Run<'_> {
    fn usage(&self) -> Option<Usage> {
        Usage::of_all(&self.pids)
    }

    async fn sleep_until(&self, time: Nanos) {
        sleep(Duration::from_nanos(
            time.saturating_sub(self.devices.clock.now_ns()),
        ))
        .await;
    }

    /// Waits until the servers are at rest, if they can be observed.
    async fn rest(&self) {
        let (began, cores_max) = (Instant::now(), REST_CORES * self.pids.len() as f64);
        while began.elapsed() < REST_MAX {
            let before = self.usage();
            sleep(REST_WINDOW).await;
            let usage = before.zip(self.usage());
            if usage.is_none_or(|(before, after)| after.cores_since(&before) <= cores_max) {
                return;
            }
        }
    }

    /// Connects all devices, and measures what that costs.
    async fn connect(&self) -> anyhow::Result<Connect> {
        let users = self.devices.plan.users.len();
        say(&format!("connecting {users} devices"));
        self.rest().await;
        let (before, began) = (self.usage(), Instant::now());

        let connecting = Arc::new(Semaphore::new(CONNECTING_MAX));
        // A device returns its permit when it is connected. The last rounds collect all permits.
        let mut collected = Vec::new();
        for user in 0..users + CONNECTING_MAX {
            let Ok(permit) = timeout(CONNECT_LIMIT, connecting.clone().acquire_owned()).await
            else {
                let reasons = self.devices.finish().not_connected.into_map();
                return Err(advised(
                    format!(
                        "{} devices cannot connect: {reasons:?}",
                        self.devices.away()
                    ),
                    "check the addresses, the API key, and the servers' limits of connections",
                ));
            };
            if user < users {
                tokio::spawn(self.devices.clone().run(user, permit?));
            } else {
                collected.push(permit?);
            }
        }
        let seconds = began.elapsed().as_secs_f64();

        if self.load.rate.contains(&0) {
            // Timers of new connections must not count as idle work: NATS pings each after 2 s.
            sleep(self.load.warmup.min(REST_MAX)).await;
        }
        self.rest().await;
        let retries = self.devices.finish().not_connected;
        if retries.total() > 0 {
            say(&format!(
                "failed attempts to connect: {:?}",
                retries.into_map()
            ));
        }
        let usage = before.zip(self.usage());
        Ok(Connect {
            seconds,
            cpu_us_per_device: usage.map(|(before, after)| {
                after.cpu.saturating_sub(before.cpu).as_secs_f64() * 1e6 / users as f64
            }),
            memory_kib_per_device: usage.map(|(before, after)| {
                (after.rss_bytes as f64 - before.rss_bytes as f64) / 1024.0 / users as f64
            }),
        })
    }

    /// Starts the sends at a rate above 0. They end before the time `until`.
    fn start_sends(
        &self,
        rate: u32,
        until: Nanos,
    ) -> anyhow::Result<tokio::task::JoinHandle<std::io::Result<()>>> {
        let alarm = Alarm::new().context("cannot create a timer")?;
        let devices = self.devices.clone();
        let mut rng = StdRng::seed_from_u64(self.seed ^ u64::from(rate));
        let mut schedule =
            Schedule::new(self.load.arrival, f64::from(rate), devices.clock.now_ns());
        Ok(tokio::spawn(async move {
            let mut sends = 0_u64;
            while let Some(due) = schedule.due(until - 1, &mut rng) {
                let (conversation, sender) = devices.plan.pick(&mut rng);
                alarm.wait(devices.clock, due).await?;
                devices.send(sender, Stamp { conversation, due });
                sends += 1;
                if sends.is_multiple_of(SENDS_AT_ONCE_MAX) {
                    tokio::task::yield_now().await;
                }
            }
            std::io::Result::Ok(())
        }))
    }

    /// Warms up, measures one rate, and waits for the messages in flight.
    async fn step(&self, rate: u32) -> anyhow::Result<Step> {
        let from = self.devices.clock.now_ns() + nanos(self.load.warmup);
        let to = from + nanos(self.load.duration);
        self.devices
            .with_ledger(|ledger| ledger.begin(from, to, self.window_ns));
        let sending = (rate > 0).then(|| self.start_sends(rate, to)).transpose()?;
        if rate > 0 && self.reconnects_per_s > 0 {
            tokio::spawn(disconnect_some(
                self.devices.clone(),
                self.reconnects_per_s,
                to,
            ));
        }

        self.sleep_until(from).await;
        let (before, own_before) = (self.usage(), Usage::own());
        let mut parts = Vec::new();
        for start in (from..to).step_by(self.window_ns as usize) {
            let end = to.min(start + self.window_ns);
            self.sleep_until(end).await;
            parts.push((start, end, self.usage()));
            if end < to {
                say(&format!("{:.0} s measured", seconds(end - from)));
            }
        }
        let (after, own_after) = (self.usage(), Usage::own());

        if let Some(sending) = sending {
            sending.await?.context("the timer failed")?;
        }
        self.drain().await;
        let measurement = self.devices.finish();

        let windows = parts
            .into_iter()
            .enumerate()
            .map(|(index, (start, end, usage))| {
                let window = measurement.windows.get(index);
                Window {
                    start_s: seconds(start - from),
                    acked_per_s: window.map_or(0, |window| window.acks_within) as f64
                        / seconds(end - start),
                    ack: window.and_then(|window| Latency::of(&window.ack)),
                    server_memory_mib: usage.map(memory_mib),
                }
            });
        let windows: Vec<Window> = windows.collect();

        let acks: u64 = measurement
            .windows
            .iter()
            .map(|window| window.acks_within)
            .sum();
        let errors = merged(measurement.errors, measurement.not_connected);
        let cores = |(before, after): (Usage, Usage)| after.cores_since(&before);
        Ok(Step {
            offered_per_s: rate,
            acked_per_s: acks as f64 / seconds(to - from),
            rejected_per_s: measurement.rejected.total() as f64 / seconds(to - from),
            rejected_by_reason: measurement.rejected.into_map(),
            errors: errors.values().sum(),
            errors_by_reason: errors,
            missing: measurement.missing,
            ack: Latency::of(&measurement.ack),
            open: Latency::of(&measurement.open),
            inbox: Latency::of(&measurement.inbox),
            server_cores: before.zip(after).map(cores),
            server_memory_mib: after.map(memory_mib),
            generator_cores: own_before.zip(own_after).map(cores),
            generator_lag: Latency::of(&measurement.generator_lag),
            windows,
        })
    }

    /// Waits for the messages in flight, as long as some arrive.
    async fn drain(&self) {
        let began = Instant::now();
        let (mut last, mut last_at) = (0, began);
        while let Some(progress) = self.devices.with_ledger(|ledger| ledger.progress()) {
            if progress != last {
                (last, last_at) = (progress, Instant::now());
            }
            if last_at.elapsed() >= SILENCE_LIMIT || began.elapsed() >= DRAIN_LIMIT {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Closes all connections at once, and measures until all devices have caught up.
    async fn reconnect_all(&self) -> anyhow::Result<ReconnectAll> {
        let (before, from) = (self.usage(), self.devices.clock.now_ns());
        let to = from + nanos(RECONNECT_LIMIT);
        self.devices
            .with_ledger(|ledger| ledger.begin(from, to, to - from));
        let sending = self.start_sends(RECONNECT_SENDS_PER_S, to)?;
        for user in 0..self.devices.plan.users.len() {
            self.devices.disconnect(user, from);
        }
        while self.devices.away() > 0 && self.devices.clock.now_ns() < to {
            sleep(POLL_INTERVAL).await;
        }
        let (away, took_ns) = (self.devices.away(), self.devices.clock.now_ns() - from);
        let usage = before.zip(self.usage());
        sending.abort();
        if let Ok(sent) = sending.await {
            sent.context("the timer failed")?;
        }
        self.drain().await;
        let mut measurement = self.devices.finish();
        measurement
            .errors
            .add("device did not reconnect", away as u64);
        let rejected = merged(measurement.rejected, measurement.not_connected);
        Ok(ReconnectAll {
            seconds_until_all: (away == 0).then_some(seconds(took_ns)),
            connect: Latency::of(&measurement.connect),
            ack: Latency::of(&measurement.ack),
            rejected: rejected.values().sum(),
            rejected_by_reason: rejected,
            errors_by_reason: measurement.errors.into_map(),
            server_cpu_s: usage
                .map(|(before, after)| after.cpu.saturating_sub(before.cpu).as_secs_f64()),
            missing: measurement.missing,
        })
    }
}

/// Closes the connections of random devices until a time.
async fn disconnect_some(devices: Arc<Devices>, per_s: u32, until: Nanos) {
    let mut ticks = interval(Duration::from_secs(1) / per_s);
    loop {
        ticks.tick().await;
        let now = devices.clock.now_ns();
        if now >= until {
            return;
        }
        devices.disconnect(rand::random_range(0..devices.plan.users.len()), now);
    }
}

/// Adds the failed attempts to connect to other failures.
fn merged(failures: Reasons, not_connected: Reasons) -> BTreeMap<String, u64> {
    let attempts = not_connected.into_map().into_iter();
    let mut all = failures.into_map();
    all.extend(attempts.map(|(why, count)| (format!("connect: {why}"), count)));
    all
}

fn seconds(time: Nanos) -> f64 {
    time as f64 / NANOS_PER_SECOND as f64
}

fn memory_mib(usage: Usage) -> f64 {
    usage.rss_bytes as f64 / BYTES_PER_MIB
}
