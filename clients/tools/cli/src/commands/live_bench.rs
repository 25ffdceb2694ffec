//! `carillon bench live` and `kubectl carillon bench`: measures a cluster that has real users.
//!
//! The load has a fixed rate and end, goes to groups of its own, and stops when the cluster falls
//! behind. Sends do not wait for earlier ones, and latency counts from the scheduled time of a
//! send. So a stall of the cluster raises the latencies, and does not lower the load unnoticed.

use std::process::ExitCode;
use std::time::Duration;

use carillon_client::{Api, ClientError, ConversationId, proto as v1, text};
use clap::{Args, value_parser};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use serde_json::json;
use tokio::signal::ctrl_c;
use tokio::time::{Instant, sleep_until, timeout};

use crate::arguments::{Cluster, Output};
use crate::commands::admin::NOT_DONE;
use crate::failure::because;
use crate::{confirm, output};

/// The load stops when the unanswered sends are those of this many seconds.
const BACKLOG_S_MAX: u32 = 5;
/// The load stops when this many sends have failed.
const FAILED_MAX: usize = 100;
/// Number of trivial calls that measure the network delay to the cluster. The fastest one counts.
const ROUND_TRIPS: usize = 11;
/// Time limit for asking a node for its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct LiveBenchArguments {
    /// Messages per second
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u32).range(1..=10_000))]
    rate: u32,
    /// Duration of the load
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// Number of groups, each with two members
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = value_parser!(u32).range(1..=1_000))]
    groups: u32,
    /// Size of each text, in bytes
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u32).range(1..=16_384))]
    text_bytes: u32,
    /// Start without a question; the value is `bench`
    #[arg(long, value_name = "WORD")]
    confirm: Option<String>,
}

/// What the load has measured.
#[derive(Default)]
struct Measurement {
    latencies: Vec<Duration>,
    failed: usize,
    /// Why the load has stopped early.
    stopped: Option<String>,
}

/// Warns if a node says that it is not optimized. If none answers, the benchmark reports why.
pub async fn warn_if_unoptimized(cluster: &Cluster) -> anyhow::Result<()> {
    let api = super::api(cluster, "carillon-bench")?;
    if let Ok(Ok(info)) = timeout(VERSION_TIMEOUT, api.call(v1::GetServerInfoRequest {})).await
        && info.version.ends_with(carillon_proto::UNOPTIMIZED_SUFFIX)
    {
        output::note(
            "warning: the nodes are not optimized, so they are much slower than a release\n  \
             do:  start the demo with OPTIMIZE=1, or measure with: make bench",
        )?;
    }
    Ok(())
}

/// Runs the load, and deletes its groups. The exit code is 3 if it has stopped early.
pub async fn run(
    arguments: &LiveBenchArguments,
    cluster: &Cluster,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let LiveBenchArguments { rate, seconds, .. } = arguments;
    let warning = format!(
        "This sends {rate} messages per second for {seconds} s. They compete with those of your \
         users, and reach your webhooks."
    );
    confirm::require("bench", arguments.confirm.as_deref(), &warning)?;
    warn_if_unoptimized(cluster).await?;

    let prefix = format!("carillon-bench-{:08x}", rand::random::<u32>());
    let backend = super::api(cluster, &prefix)?;
    let mut round_trip = Duration::MAX;
    for _ in 0..ROUND_TRIPS {
        let began = Instant::now();
        backend.call(v1::GetServerInfoRequest {}).await?;
        round_trip = round_trip.min(began.elapsed());
    }

    let (mut groups, mut measurement) = (Vec::new(), Measurement::default());
    let load = async {
        for number in 0..arguments.groups {
            // A cluster with tenants needs its separator in each id. This id has each possible one
            // (`-`, `.` and `_`), so it is valid in each cluster.
            let user = format!("{prefix}.user_{number}");
            let owner = backend.as_user(&user)?;
            let reader = format!("{user}-reader");
            let group = owner.create_group(None, &prefix, &[&reader]).await;
            let advice = "use an API key with the scopes chat.read and chat.write";
            let group = group.map_err(|error| because(error, "cannot create a group", advice))?;
            groups.push((owner, ConversationId::from(group.conversation_id.as_str())));
        }
        send(arguments, &groups, &mut measurement).await
    };
    let was_interrupted = tokio::select! {
        ended = load => ended.map(|()| false),
        interrupted = ctrl_c() => interrupted.map(|()| true).map_err(Into::into),
    };

    // The groups are deleted after a failure or an interruption, too.
    for (owner, group) in groups {
        let request = v1::DeleteConversationRequest {
            conversation_id: group.to_string(),
        };
        if let Err(error) = owner.call(request).await {
            output::note(&format!("groups named {prefix} remain: {error}"))?;
            break;
        }
    }

    if was_interrupted? {
        measurement.stopped = Some("interrupted".to_owned());
    }
    show(&mut measurement, round_trip, output)?;
    Ok(measurement
        .stopped
        .map_or(ExitCode::SUCCESS, |_| NOT_DONE.into()))
}

/// Sends to the groups in turn: message number `next` is due `next / rate` seconds after the start.
/// After an early stop, the sends in flight are not counted.
async fn send(
    arguments: &LiveBenchArguments,
    groups: &[(Api, ConversationId)],
    measurement: &mut Measurement,
) -> anyhow::Result<()> {
    let (rate, began) = (arguments.rate, Instant::now());
    let (total, body) = (
        rate * arguments.seconds,
        "x".repeat(arguments.text_bytes as usize),
    );
    let (mut next, mut in_flight) = (0, FuturesUnordered::new());
    let mut progress = tokio::time::interval_at(began + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
    while measurement.stopped.is_none() && (next < total || !in_flight.is_empty()) {
        let due = began + Duration::from_secs(next.into()) / rate;
        tokio::select! {
            () = sleep_until(due), if next < total => {
                let ((owner, group), content) = (&groups[next as usize % groups.len()], text(&body));
                in_flight.push(async move {
                    owner.send(group.clone(), content).await.map(|_| due.elapsed())
                });
                next += 1;
                if in_flight.len() > (rate * BACKLOG_S_MAX) as usize {
                    let reason = format!("the cluster is {BACKLOG_S_MAX} s behind; lower --rate");
                    measurement.stopped = Some(reason);
                }
            }
            Some(sent) = in_flight.next() => measurement.record(sent),
            _ = progress.tick() => {
                output::note(&format!("{} of {total} messages stored", measurement.latencies.len()))?;
            }
        }
    }
    Ok(())
}

impl Measurement {
    fn record(&mut self, sent: Result<Duration, ClientError>) {
        match sent {
            Ok(latency) => self.latencies.push(latency),
            Err(error) => {
                self.failed += 1;
                // This cannot clear an earlier reason, because `send` ends as soon as there is one.
                self.stopped = (self.failed >= FAILED_MAX).then(|| format!("sends fail: {error}"));
            }
        }
    }
}

fn show(measurement: &mut Measurement, round_trip: Duration, format: Output) -> anyhow::Result<()> {
    measurement.latencies.sort();
    let (latencies, failed) = (&measurement.latencies, measurement.failed);
    let ms = |time: Duration| time.as_micros() as f64 / 1_000.0;
    let [p50, p99, max] = [50, 99, 100].map(|percent| {
        let index = latencies.len().saturating_sub(1) * percent / 100;
        ms(latencies.get(index).copied().unwrap_or_default())
    });
    if format == Output::Json {
        return Ok(output::json(&json!({
            "stored": latencies.len(),
            "failed": failed,
            "latency_ms": {"p50": p50, "p99": p99, "max": max},
            "round_trip_ms": ms(round_trip),
            "stopped": measurement.stopped,
        }))?);
    }
    let mut table = output::table(&["STORED", "FAILED", "P50", "P99", "MAX", "ROUND TRIP"]);
    let counts = [latencies.len(), failed].map(|count| count.to_string());
    let times = [p50, p99, max, ms(round_trip)].map(|ms| format!("{ms:.1} ms"));
    table.add_row(counts.into_iter().chain(times));
    output::show(&table)?;
    output::line("each latency includes the round trip from this machine")?;
    if let Some(reason) = &measurement.stopped {
        output::line(&format!("stopped early: {reason}"))?;
    }
    Ok(())
}
