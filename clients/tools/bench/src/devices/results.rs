//! The results of a load: `load.json`, and its table.

use std::collections::BTreeMap;
use std::io;

use carillon_cli::output;
use serde::Serialize;

use crate::load::meter::{Latencies, Quantiles};
use crate::report::{self, StandardReport};

pub const BYTES_PER_MIB: f64 = 1024.0 * 1024.0;

#[derive(Debug, Clone, Copy, Serialize)]
pub struct Latency {
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

impl Latency {
    /// Returns `None` without samples.
    pub fn of(latencies: &Latencies) -> Option<Self> {
        Self::of_quantiles(latencies.quantiles())
    }

    fn of_quantiles(quantiles: Quantiles) -> Option<Self> {
        (quantiles.count > 0).then_some(Self {
            p50_ms: quantiles.p50_ms,
            p99_ms: quantiles.p99_ms,
            max_ms: quantiles.max_ms,
        })
    }
}

/// The figures about servers are `None` if their processes cannot be observed.
#[derive(Debug, Serialize)]
pub struct LoadReport {
    pub system: &'static str,
    pub devices: usize,
    pub seed: u64,
    /// `None` for the standard workload.
    pub connect: Option<Connect>,
    pub steps: Vec<Step>,
    pub reconnect_all: Option<ReconnectAll>,
}

/// The first connection of all devices.
#[derive(Debug, Serialize)]
pub struct Connect {
    pub seconds: f64,
    pub cpu_us_per_device: Option<f64>,
    pub memory_kib_per_device: Option<f64>,
}

/// The results at one rate.
#[derive(Debug, Serialize)]
pub struct Step {
    pub offered_per_s: u32,
    pub acked_per_s: f64,
    pub rejected_per_s: f64,
    pub rejected_by_reason: BTreeMap<String, u64>,
    /// All failures besides rejected sends.
    pub errors: u64,
    pub errors_by_reason: BTreeMap<String, u64>,
    /// The number of arrivals of acknowledged messages that did not happen.
    pub missing: u64,
    pub ack: Option<Latency>,
    pub open: Option<Latency>,
    pub inbox: Option<Latency>,
    pub server_cores: Option<f64>,
    pub server_memory_mib: Option<f64>,
    pub generator_cores: Option<f64>,
    /// How late the sends have left. The other latencies include it. `None` for the standard
    /// workload.
    pub generator_lag: Option<Latency>,
    pub windows: Vec<Window>,
}

/// A part of a step. The memory is that at its end.
#[derive(Debug, Serialize)]
pub struct Window {
    pub start_s: f64,
    pub acked_per_s: f64,
    pub ack: Option<Latency>,
    pub server_memory_mib: Option<f64>,
}

#[derive(Debug, Serialize)]
pub struct ReconnectAll {
    /// `None` if some devices did not return.
    pub seconds_until_all: Option<f64>,
    /// The time until a device has caught up.
    pub connect: Option<Latency>,
    pub ack: Option<Latency>,
    /// Rejected sends, and failed attempts to connect.
    pub rejected: u64,
    pub rejected_by_reason: BTreeMap<String, u64>,
    pub errors_by_reason: BTreeMap<String, u64>,
    pub server_cpu_s: Option<f64>,
    pub missing: u64,
}

impl From<&StandardReport> for LoadReport {
    fn from(report: &StandardReport) -> Self {
        let step = |step: &report::Step| {
            let sum = |value: fn(&report::NodeUsage) -> Option<f64>| {
                let sum: Option<f64> = step.nodes.iter().map(value).sum();
                sum.filter(|_| !step.nodes.is_empty())
            };
            let errors = [
                ("send without a response", step.unanswered),
                ("inbox entries were skipped without a Resync", step.gaps),
            ];
            let errors = errors.into_iter().filter(|(_, count)| *count > 0);
            Step {
                offered_per_s: step.rate,
                acked_per_s: step.acked_per_s,
                rejected_per_s: step.failed.values().sum::<u64>() as f64 / report.shape.duration_s,
                rejected_by_reason: step.failed.clone(),
                errors: step.unanswered + step.gaps,
                errors_by_reason: errors.map(|(why, count)| (why.to_owned(), count)).collect(),
                missing: step.deliveries_missing,
                ack: Latency::of_quantiles(step.ack),
                open: None,
                inbox: Latency::of_quantiles(step.delivery),
                server_cores: sum(|node| node.cores),
                server_memory_mib: sum(|node| Some(node.rss_bytes? as f64 / BYTES_PER_MIB)),
                generator_cores: step.generator_cores,
                generator_lag: None,
                windows: Vec::new(),
            }
        };
        Self {
            system: "carillon",
            devices: report.shape.users,
            seed: report.shape.seed,
            connect: None,
            steps: report.steps.iter().map(step).collect(),
            reconnect_all: None,
        }
    }
}

impl LoadReport {
    pub fn show(&self) -> io::Result<()> {
        output::line(&format!(
            "{}: {} devices, seed {}",
            self.system, self.devices, self.seed
        ))?;
        if let Some(connect) = &self.connect {
            output::line(&format!(
                "connected in {:.1} s, with {} us of CPU time and {} KiB for each",
                connect.seconds,
                figure(connect.cpu_us_per_device, 0),
                figure(connect.memory_kib_per_device, 1)
            ))?;
        }

        let mut table = output::table(&[
            "offered/s",
            "acked/s",
            "rejected/s",
            "ack",
            "open",
            "inbox",
            "cores",
            "MiB",
            "generator",
            "lag",
        ]);
        let mut problems = Vec::new();
        for step in &self.steps {
            table.add_row([
                step.offered_per_s.to_string(),
                format!("{:.0}", step.acked_per_s),
                format!("{:.0}", step.rejected_per_s),
                latency(step.ack),
                latency(step.open),
                latency(step.inbox),
                figure(step.server_cores, 2),
                figure(step.server_memory_mib, 0),
                figure(step.generator_cores, 2),
                latency(step.generator_lag),
            ]);
            let place = format!("at {}/s", step.offered_per_s);
            problems.extend(problem(
                &place,
                &step.rejected_by_reason,
                &step.errors_by_reason,
                step.missing,
            ));
        }
        output::show(&table)?;
        output::line("latencies are p50 / p99 in ms; cores and MiB are those of all servers")?;

        if let Some(all) = &self.reconnect_all {
            output::line(&format!(
                "all reconnected in {} s, with {} s of CPU time; connect {}, ack {}",
                figure(all.seconds_until_all, 1),
                figure(all.server_cpu_s, 1),
                latency(all.connect),
                latency(all.ack)
            ))?;
            problems.extend(problem(
                "while all reconnected",
                &all.rejected_by_reason,
                &all.errors_by_reason,
                all.missing,
            ));
        }

        if problems.is_empty() {
            return output::line("no errors; each member got each message once and in order");
        }
        problems.iter().try_for_each(|line| output::line(line))
    }
}

/// Describes what went wrong; `None` if nothing did.
fn problem(
    place: &str,
    rejected: &BTreeMap<String, u64>,
    errors: &BTreeMap<String, u64>,
    missing: u64,
) -> Option<String> {
    let rejected = rejected
        .iter()
        .map(|(why, count)| format!("{count} × rejected: {why}"));
    let errors = errors.iter().map(|(why, count)| format!("{count} × {why}"));
    let missing = (missing > 0).then(|| format!("{missing} deliveries missing"));
    let all: Vec<String> = missing.into_iter().chain(errors).chain(rejected).collect();
    (!all.is_empty()).then(|| format!("{place}: {}", all.join(", ")))
}

fn latency(latency: Option<Latency>) -> String {
    let show = |latency: Latency| format!("{:.1} / {:.1}", latency.p50_ms, latency.p99_ms);
    latency.map_or_else(|| "-".to_owned(), show)
}

fn figure(value: Option<f64>, decimals: usize) -> String {
    value.map_or_else(|| "-".to_owned(), |value| format!("{value:.decimals$}"))
}
