//! Clients with the SDK that send at a steady rate while an operation changes the cluster. The
//! results compare the time before the operation with the time during it. Latency counts from the
//! scheduled time of a send.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use carillon_client::{Client, ConversationId, Event, text};
use clap::Args;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};

use super::Targets;
use crate::load::fleet::Clock;
use crate::load::meter::{Latencies, Nanos, Quantiles};
use crate::load::pacer::{Arrival, Schedule, Ticker};
use carillon_cli::duration::parse_duration;
use carillon_cli::output;

/// Fixed seed, so that each run has the same schedule.
const SEED: u64 = 1;
/// Maximum time to wait for sends in flight at the end.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);

/// Options for the load.
#[derive(Debug, Args)]
pub struct SteadyArguments {
    /// Sends per second, of all clients
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    rate: u32,
    /// Clients, each with a user and a device of its own
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(2..=1_024))]
    clients: u32,
    /// Duration of the load before the operation begins
    #[arg(long, default_value = "5s", value_parser = parse_duration)]
    baseline: Duration,
}

#[derive(Debug, Serialize)]
pub struct SteadyReport {
    rate: u32,
    clients: u32,
    /// Latency before the operation, and from its start.
    baseline: Quantiles,
    meanwhile: Quantiles,
    /// Longest time without any acknowledgement during the operation.
    longest_pause_ms: f64,
    sent: u64,
    reconnects: u64,
    failed: BTreeMap<String, u64>,
}

struct Measurements {
    /// When the operation began; `None` during the baseline.
    began: Option<Nanos>,
    baseline: Latencies,
    meanwhile: Latencies,
    /// The time of the last acknowledgement.
    last_at: Nanos,
    longest_pause: Nanos,
    sent: u64,
    reconnects: u64,
    failed: BTreeMap<String, u64>,
}

type Shared = Arc<Mutex<Measurements>>;

fn seen(shared: &Shared) -> MutexGuard<'_, Measurements> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Measurements {
    fn sent(&mut self, due: Nanos, now: Nanos) {
        self.sent += 1;
        if self.began.is_some_and(|began| due >= began) {
            self.meanwhile.record(due, now);
            self.longest_pause = self.longest_pause.max(now.saturating_sub(self.last_at));
        } else {
            self.baseline.record(due, now);
        }
        self.last_at = now;
    }
}

pub struct SteadyLoad {
    rate: u32,
    clients: u32,
    clock: Clock,
    shared: Shared,
    stop: Arc<Notify>,
    load: JoinHandle<anyhow::Result<()>>,
}

impl SteadyLoad {
    /// Connects the clients and starts to send. Returns after the baseline was measured.
    pub async fn start(arguments: &SteadyArguments, targets: &Targets) -> anyhow::Result<Self> {
        let clock = Clock::start();
        let shared: Shared = Arc::new(Mutex::new(Measurements {
            began: None,
            baseline: Latencies::default(),
            meanwhile: Latencies::default(),
            last_at: 0,
            longest_pause: 0,
            sent: 0,
            reconnects: 0,
            failed: BTreeMap::new(),
        }));

        let clients = connect(arguments.clients, targets, &shared).await?;
        let stop = Arc::new(Notify::new());
        let load = load(clients, arguments.rate, clock, shared.clone(), stop.clone());
        let load = tokio::spawn(load);

        tokio::time::sleep(arguments.baseline).await;
        seen(&shared).began = Some(clock.now_ns());
        Ok(Self {
            rate: arguments.rate,
            clients: arguments.clients,
            clock,
            shared,
            stop,
            load,
        })
    }

    /// Time since an arbitrary start.
    pub fn now_ns(&self) -> Nanos {
        self.clock.now_ns()
    }

    /// Ends the load. The results include sends in flight.
    pub async fn end(self) -> anyhow::Result<SteadyReport> {
        self.stop.notify_one();
        self.load.await.context("the load task stopped")??;
        let seen = seen(&self.shared);
        Ok(SteadyReport {
            rate: self.rate,
            clients: self.clients,
            baseline: seen.baseline.quantiles(),
            meanwhile: seen.meanwhile.quantiles(),
            longest_pause_ms: seen.longest_pause as f64 / 1e6,
            sent: seen.sent,
            reconnects: seen.reconnects,
            failed: seen.failed.clone(),
        })
    }
}

pub fn seconds(nanos: Nanos) -> f64 {
    nanos as f64 / 1e9
}

/// Connects clients that know all nodes, as applications do.
async fn connect(
    count: u32,
    targets: &Targets,
    shared: &Shared,
) -> anyhow::Result<Vec<(Arc<Client>, ConversationId)>> {
    let run: u32 = rand::random();
    let user = |number: u32| format!("bench-r{run:x}-{}", number % count);
    let mut clients = Vec::new();
    for number in 0..count {
        let client = Client::builder(targets.endpoints.iter().cloned())
            .user(user(number))
            .device("bench")
            .connect()
            .await
            .with_context(|| format!("cannot connect client {number}"))?;

        let mut events = client.events().context("the events are taken once")?;
        let shared = shared.clone();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                if matches!(event, Event::Disconnected { .. }) {
                    seen(&shared).reconnects += 1;
                }
            }
        });
        let to = ConversationId::direct(&user(number), &user(number + 1));
        clients.push((Arc::new(client), to));
    }
    Ok(clients)
}

/// Sends at the given rate until it is stopped, and then waits for sends in flight.
async fn load(
    clients: Vec<(Arc<Client>, ConversationId)>,
    rate: u32,
    clock: Clock,
    shared: Shared,
    stop: Arc<Notify>,
) -> anyhow::Result<()> {
    let ticker = Ticker::start()?;
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut schedule = Schedule::new(Arrival::Poisson, f64::from(rate), clock.now_ns());
    let mut sends = JoinSet::new();
    let mut turn = clients.iter().cycle();
    loop {
        // Cancel-safe: both arms only wait.
        tokio::select! {
            () = ticker.tick() => {}
            () = stop.notified() => break,
        }
        while let Some(due) = schedule.due(clock.now_ns(), &mut rng) {
            let Some((client, to)) = turn.next() else {
                return Ok(());
            };
            let (client, to, shared) = (client.clone(), to.clone(), shared.clone());
            sends.spawn(async move {
                let sent = client
                    .send(to, text("a message of about average length"))
                    .await;
                let mut seen = seen(&shared);
                match sent {
                    Ok(_) => seen.sent(due, clock.now_ns()),
                    Err(error) => *seen.failed.entry(error.to_string()).or_default() += 1,
                }
            });
        }
        while sends.try_join_next().is_some() {}
    }

    let drained = async { while sends.join_next().await.is_some() {} };
    tokio::time::timeout(DRAIN_LIMIT, drained)
        .await
        .context("timeout: sends are still in flight")
}

impl SteadyReport {
    /// Returns the heading of a report, which describes the load.
    pub fn load(&self) -> String {
        format!(
            "{} sends/s by {} clients, {} reconnects",
            self.rate, self.clients, self.reconnects
        )
    }

    pub fn show(&self) -> io::Result<()> {
        let mut table = output::table(&["send → ack, ms", "p50", "p99", "p99.9", "max"]);
        for (name, seen) in [("before", &self.baseline), ("meanwhile", &self.meanwhile)] {
            let ms = |ms: f64| format!("{ms:.1}");
            table.add_row([
                name.to_owned(),
                ms(seen.p50_ms),
                ms(seen.p99_ms),
                ms(seen.p999_ms),
                ms(seen.max_ms),
            ]);
        }
        output::show(&table)?;
        output::line(&format!(
            "longest time without an acknowledgement {:.0} ms; {} sent, {} failed",
            self.longest_pause_ms,
            self.sent,
            self.failed.values().sum::<u64>(),
        ))?;
        for (reason, count) in &self.failed {
            output::line(&format!("{count} × {reason}"))?;
        }
        Ok(())
    }
}
