//! Measures the figures of notifications in `docs/internals/measured-operations.md`, which has the
//! commands.
//!
//! The commands start three nodes, and unoptimized providers and clients. For the published
//! figures, set one node with its threads and rate, and build the test with `cargo test --profile
//! bench --package carillon-tests --test cluster`. Ignore the p99 of a run in which the hypervisor
//! withheld the cores for about 1 % of the time, or more.
//!
//! | variable | default | sets |
//! |---|---|---|
//! | `CARILLON_TEST_TARGETS` | 100000 | the number of targets |
//! | `CARILLON_TEST_NODES` | 3 | the number of nodes |
//! | `CARILLON_TEST_HANGING` | 0 | with 1, Web Push never responds |
//! | `CARILLON_TEST_SENDS_PER_S` | 200 | the rate of the other users |
//! | `CARILLON_TEST_TURNS` | 0 | the turns of each of two compared clusters in a round |

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_client::{Api, ConversationId, text};
use carillon_proto::v1::notification::Kind;
use carillon_tests::harness::{Cluster, ClusterOptions, run_when_idle};
use carillon_tests::push::{Answer, FakeProviders, Provider};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use super::{CHANNEL, DELAY, PUBLISHER, Setup, about, notified};
use crate::tiers::api;

/// The providers of the subscribers. The last one hangs on request.
const PROVIDERS: [Provider; 3] = [Provider::Apns, Provider::Fcm, Provider::WebPush];
/// Number of users who send direct messages, and have no targets.
const SENDERS: usize = 200;
/// Time in which the load runs unmeasured, and the duration of a measurement.
const WARM_UP: Duration = Duration::from_secs(3);
const MEASURED_FOR: Duration = Duration::from_secs(10);
/// Duration of the measurement before a post. The p99 of a shorter one varies by a third.
const BASELINE_FOR: Duration = Duration::from_secs(30);
/// Number of measurements of the CPU time.
const ROUNDS: u32 = 4;
/// Time limit until all targets are served.
const SERVED_LIMIT: Duration = Duration::from_secs(900);
const LEADERS_LIMIT: Duration = Duration::from_secs(60);
/// Intervals between samples of the memory, and of the number of served targets.
const MEMORY_INTERVAL: Duration = Duration::from_millis(200);
const SERVED_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the number in an environment variable.
pub(crate) fn variable(name: &str, default: u32) -> Result<u32> {
    let Ok(text) = std::env::var(name) else {
        return Ok(default);
    };
    let number = text.parse().ok();
    number.with_context(|| format!("{name} is {text:?}; set it to a whole number"))
}

/// Returns the options of a cluster with the defaults that the harness would replace.
pub(crate) fn options() -> ClusterOptions {
    ClusterOptions {
        extra_config: "\n[log]\nsegment_bytes = 67108864\n".to_owned(),
        has_retrying_clients: true,
        ..ClusterOptions::default()
    }
}

/// The time from a send to its acknowledgement.
struct Ack {
    /// The second of the measurement in which the send began.
    second: u64,
    latency: Duration,
}

/// The acknowledgements of a measurement, fastest first.
struct Acks(Vec<Ack>);

impl Acks {
    fn percentile(&self, percent: usize) -> Duration {
        let found = self.0.get(self.0.len() * percent / 100);
        found.map(|ack| ack.latency).unwrap_or_default()
    }

    fn print(&self, when: &str) {
        let (count, p50, p99) = (self.0.len(), self.percentile(50), self.percentile(99));
        println!("acks of other users {when}: p50 {p50:.1?}, p99 {p99:.1?}, of {count} sends");
    }

    /// Prints when acknowledgements exceeded a limit. That tells a few stalls from a slow node.
    fn print_slower_than(&self, limit: Duration) {
        let mut seconds = BTreeMap::<u64, Vec<Duration>>::new();
        for ack in self.0.iter().filter(|ack| ack.latency > limit) {
            seconds.entry(ack.second).or_default().push(ack.latency);
        }
        let count: usize = seconds.values().map(Vec::len).sum();
        print!("acks over {limit:.1?}: {count}");
        for (second, slow) in seconds {
            let most = slow.last().copied().unwrap_or_default();
            print!("; {} at {second} s, up to {most:.0?}", slow.len());
        }
        println!();
    }
}

/// Users who send at a steady rate, however long each send takes.
#[derive(Clone)]
struct Senders {
    all: Vec<(Api, ConversationId)>,
    pause: Duration,
    /// The text of each message.
    says: &'static str,
}

impl Senders {
    /// Creates their conversations, and warms up the nodes.
    async fn start(cluster: &Cluster, says: &'static str) -> Result<Self> {
        let sends_per_s = variable("CARILLON_TEST_SENDS_PER_S", 200)?;
        ensure!(sends_per_s > 0, "CARILLON_TEST_SENDS_PER_S must not be 0");
        cluster.wait_preferred_leaders(LEADERS_LIMIT).await?;
        let mut all = Vec::new();
        for number in 0..SENDERS {
            let user = format!("sender{number}");
            let direct = ConversationId::direct(&user, &format!("reader{number}"));
            let api = api(cluster, &user)?;
            api.send(&direct, text("hello")).await?;
            all.push((api, direct));
        }
        let pause = Duration::from_secs(1) / sends_per_s;
        let senders = Self { all, pause, says };
        senders.during(wait(WARM_UP)).await?;
        Ok(senders)
    }

    /// Sends until the work has ended. The sends have their own task: the work may wait for the lock
    /// of the providers, whose threads only get idle time.
    async fn during(&self, work: impl Future<Output = Result<()>>) -> Result<Acks> {
        let (stop, stopped) = oneshot::channel();
        let sending = tokio::spawn(self.clone().send_until(stopped));
        work.await?;
        drop(stop);
        sending.await?
    }

    async fn send_until(self, mut stopped: oneshot::Receiver<()>) -> Result<Acks> {
        let (start, mut ticks, mut sends) = (Instant::now(), interval(self.pause), JoinSet::new());
        for (api, direct) in self.all.iter().cycle().cloned() {
            tokio::select! {
                _ = &mut stopped => break,
                _ = ticks.tick() => {}
            }
            let content = text(self.says);
            sends.spawn(async move {
                let began = Instant::now();
                let sent = api.send(direct, content).await;
                sent.map(|_| Ack {
                    second: (began - start).as_secs(),
                    latency: began.elapsed(),
                })
            });
        }
        let acks: Result<Vec<Ack>, _> = sends.join_all().await.into_iter().collect();
        let mut acks = acks.context("a send of another user has failed")?;
        acks.sort_unstable_by_key(|ack| ack.latency);
        Ok(Acks(acks))
    }
}

async fn wait(duration: Duration) -> Result<()> {
    sleep(duration).await;
    Ok(())
}

/// Returns the CPU time that all nodes have used, in seconds.
fn cpu_s(cluster: &Cluster) -> Result<f64> {
    let ids = cluster.node_ids().into_iter();
    ids.map(|id| cluster.node(id).process()?.cpu_s()).sum()
}

/// Returns the time for which a hypervisor has withheld this machine's cores, in seconds. It delays
/// acknowledgements, too. See proc_stat(5).
fn steal_s() -> Result<f64> {
    const TICKS_PER_S: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/stat")?;
    let ticks = stat.split_whitespace().nth(8);
    let ticks: f64 = ticks.context("/proc/stat has no steal time")?.parse()?;
    Ok(ticks / TICKS_PER_S)
}

/// Returns the memory of the node that uses the most, in MiB.
fn memory_mib(cluster: &Cluster) -> Result<u64> {
    let mut most = 0;
    for id in cluster.node_ids() {
        most = most.max(cluster.node(id).process()?.resident_bytes()? >> 20);
    }
    Ok(most)
}

/// Records the highest [`memory_mib`] until it is cancelled, or a node has exited.
async fn watch_memory(cluster: &Cluster, peak_mib: &Cell<u64>) -> Result<()> {
    loop {
        peak_mib.set(peak_mib.get().max(memory_mib(cluster)?));
        sleep(MEMORY_INTERVAL).await;
    }
}

/// Posts to the channel, and measures until `served` notifications are accepted.
async fn post(setup: &Setup, senders: &Senders, served: usize) -> Result<()> {
    let phone = setup.target("bob", "phone", PROVIDERS[0]).await?;
    let steal_at_start_s = steal_s()?;
    let before = senders.during(wait(BASELINE_FOR)).await?;
    before.print("before");
    let steal_at_post_s = steal_s()?;
    let (posted, before_s) = (Instant::now(), cpu_s(&setup.cluster)?);
    setup.user(PUBLISHER)?.send(CHANNEL, text("news")).await?;
    senders.during(setup.wait_accepted(1, SERVED_LIMIT)).await?;
    let direct = async {
        setup.wait_accepted(served / 10, SERVED_LIMIT).await?;
        let began = Instant::now();
        let sent = setup.greet("ann", "bob").await?;
        notified(&phone, &about(Kind::Message, &sent), SERVED_LIMIT).await?;
        let (after, others) = (
            phone.received()[0].at - began,
            setup.providers.accepted() - 1,
        );
        println!(
            "direct notification: {after:.2?}, with the delay of {DELAY:?}; \
             {others} of {served} targets were served by then"
        );
        anyhow::Ok(())
    };
    let all_served = async {
        for tenth in 1..=10 {
            let count = served * tenth / 10;
            // Bob's notification counts once it has arrived.
            while setup.providers.accepted() < count + phone.received().len() {
                ensure!(
                    posted.elapsed() < SERVED_LIMIT,
                    "fewer than {count} are served"
                );
                sleep(SERVED_INTERVAL).await;
            }
            println!(
                "{count} targets served {:.1?} after the post",
                posted.elapsed()
            );
        }
        anyhow::Ok(())
    };
    let (during, ()) = tokio::try_join!(senders.during(all_served), direct)?;
    during.print("meanwhile");
    during.print_slower_than(before.percentile(99) * 2);
    let used_s = cpu_s(&setup.cluster)? - before_s;
    println!("CPU time of all nodes: {used_s:.1} s");
    println!(
        "steal time: {:.1} s before, {:.1} s meanwhile",
        steal_at_post_s - steal_at_start_s,
        steal_s()? - steal_at_post_s
    );
    Ok(())
}

async fn measure_post(providers: FakeProviders) -> Result<()> {
    let count = variable("CARILLON_TEST_TARGETS", 100_000)? as usize;
    let is_hanging = variable("CARILLON_TEST_HANGING", 0)? != 0;
    ensure!(count > 0, "CARILLON_TEST_TARGETS must not be 0");
    let nodes = variable("CARILLON_TEST_NODES", 3)?;
    let options = ClusterOptions {
        nodes: nodes.into(),
        replication_factor: nodes.min(3),
        ..options()
    };
    let setup = Setup::start(providers, "", options).await?;
    let (cluster, began) = (&setup.cluster, Instant::now());
    println!("setting {count} targets");
    setup.fill_channel(count, &PROVIDERS).await?;
    println!("they are set after {:.1?}", began.elapsed());
    let senders = Senders::start(cluster, "hello").await?;
    let mut served = count;
    if is_hanging {
        let [.., last] = PROVIDERS;
        setup.providers.answer(last, Answer::Hang);
        served -= count / PROVIDERS.len();
        println!("the provider of {} targets hangs", count - served);
    }
    let before_mib = memory_mib(cluster)?;
    let peak_mib = Cell::new(before_mib);
    let measured = async {
        post(&setup, &senders, served).await?;
        // The nodes still retry at a hanging provider.
        senders.during(wait(MEASURED_FOR)).await?.print("after");
        anyhow::Ok(())
    };
    let outcome = tokio::select! {
        outcome = measured => outcome,
        failed = watch_memory(cluster, &peak_mib) => failed,
    };
    let peak_mib = peak_mib.get();
    println!("memory of the largest node: {before_mib} MiB before, at most {peak_mib} MiB");
    let failure = outcome.err().map(|error| format!("{error:#}"));
    setup.finish(vec![failure]).await
}

#[test]
#[ignore = "a measurement: see docs/internals/measured-operations.md"]
fn post_to_a_large_channel_in_real_time() -> Result<()> {
    // Real providers have their own machines, so these must not delay nodes or clients.
    let of_providers = Builder::new_multi_thread()
        .on_thread_start(|| run_when_idle().expect("a thread may lower its priority"))
        .enable_all()
        .build()?;
    let providers = of_providers.block_on(FakeProviders::start())?;
    Runtime::new()?.block_on(measure_post(providers))
}

/// The CPU time of all nodes, and the number of sends that took it.
#[derive(Default)]
struct Cost {
    used_s: f64,
    sends: usize,
}

impl Cost {
    /// Sends for this time, and adds what it took.
    async fn measure(
        &mut self,
        cluster: &Cluster,
        senders: &Senders,
        time: Duration,
    ) -> Result<()> {
        let before_s = cpu_s(cluster)?;
        let acks = senders.during(wait(time)).await?;
        self.used_s += cpu_s(cluster)? - before_s;
        self.sends += acks.0.len();
        Ok(())
    }

    fn send_us(&self) -> f64 {
        self.used_s * 1e6 / self.sends as f64
    }
}

/// Prints what a send of the text `says` costs without and with a feature. Both clusters get sends
/// at the same time, so that a change of the machine's speed affects both. If the machine is too
/// small for that, `CARILLON_TEST_TURNS` lets them take turns.
pub(crate) async fn compare_sends(
    (off, on): (&Cluster, &Cluster),
    feature: &str,
    says: &'static str,
) -> Result<()> {
    let turns = variable("CARILLON_TEST_TURNS", 0)?;
    let to_off = Senders::start(off, says).await?;
    let to_on = Senders::start(on, says).await?;
    for round in 1..=ROUNDS {
        let (mut of_off, mut of_on) = (Cost::default(), Cost::default());
        if turns == 0 {
            tokio::try_join!(
                of_off.measure(off, &to_off, MEASURED_FOR),
                of_on.measure(on, &to_on, MEASURED_FOR)
            )?;
        }
        for _ in 0..turns {
            of_off.measure(off, &to_off, MEASURED_FOR / turns).await?;
            of_on.measure(on, &to_on, MEASURED_FOR / turns).await?;
        }
        let (off_us, on_us) = (of_off.send_us(), of_on.send_us());
        let percent = (on_us / off_us - 1.0) * 100.0;
        println!(
            "round {round}: CPU time for a send: {off_us:.0} µs without {feature}, \
             {on_us:.0} µs with it, {percent:+.1} %; {} and {} sends in {MEASURED_FOR:?}",
            of_off.sends, of_on.sends
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: see docs/internals/measured-operations.md"]
async fn send_without_targets_in_real_time() -> Result<()> {
    let off = Cluster::start(options()).await?;
    let on = Setup::start(FakeProviders::start().await?, "", options()).await?;
    compare_sends((&off, &on.cluster), "[push]", "hello").await
}
