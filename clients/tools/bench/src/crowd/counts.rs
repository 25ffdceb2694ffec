//! What the devices of a crowd have seen in one second.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::load::meter::{Latencies, Quantiles};

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    /// In the order of the endpoints.
    pub nodes: Vec<NodeCounts>,
    /// Devices that a node has just sent away. Their apps still show them as online.
    pub moving: u64,
    /// Connected devices that wait for the response to their `Watch` or to a call.
    pub catching_up: u64,
    pub attempts: u64,
    /// Attempts that a node has answered with an error.
    pub rejected: u64,
    /// How often a watcher saw a user go from online to offline.
    pub seen_offline: u64,
    /// The sends that were acknowledged or have failed.
    pub sends: Vec<FinishedSend>,
    /// The scheduled time of the oldest unanswered send, since the Unix epoch.
    pub oldest_send_ms: Option<u64>,
    /// The longest time by which a worker was late for a send or an attempt. The latencies
    /// include it.
    pub generator_lag_ms: u64,
    /// Why attempts, streams, frames and calls have failed.
    pub errors: BTreeMap<String, u64>,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub struct NodeCounts {
    pub connected: u64,
    /// Streams that ended with `DRAINING`.
    pub sent_away: u64,
    /// Streams that ended otherwise, also because the node did not answer a heartbeat.
    pub lost: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct FinishedSend {
    /// The scheduled time, since the Unix epoch.
    pub began_ms: u64,
    /// The index of the device's node at that time.
    pub node: usize,
    /// `None` if the send has failed.
    pub ack_us: Option<u64>,
}

impl Counts {
    pub fn new(nodes: usize) -> Self {
        Self {
            nodes: vec![NodeCounts::default(); nodes],
            ..Self::default()
        }
    }

    pub fn error(&mut self, reason: String) {
        *self.errors.entry(reason).or_default() += 1;
    }

    pub fn note_unanswered(&mut self, began_ms: u64) {
        self.oldest_send_ms = Some(self.oldest_send_ms.unwrap_or(began_ms).min(began_ms));
    }

    pub fn note_generator_lag(&mut self, lag: Duration) {
        self.generator_lag_ms = self.generator_lag_ms.max(lag.as_millis() as u64);
    }

    fn add(mut self, other: Self) -> Self {
        for (sum, node) in self.nodes.iter_mut().zip(other.nodes) {
            sum.connected += node.connected;
            sum.sent_away += node.sent_away;
            sum.lost += node.lost;
        }
        self.moving += other.moving;
        self.catching_up += other.catching_up;
        self.attempts += other.attempts;
        self.rejected += other.rejected;
        self.seen_offline += other.seen_offline;
        self.generator_lag_ms = self.generator_lag_ms.max(other.generator_lag_ms);
        self.sends.extend(other.sends);
        if let Some(began_ms) = other.oldest_send_ms {
            self.note_unanswered(began_ms);
        }
        for (reason, count) in other.errors {
            *self.errors.entry(reason).or_default() += count;
        }
        self
    }
}

/// One line of the report: the counts of all workers.
#[derive(Debug, Serialize)]
pub struct Second {
    /// The time since the first attempt, and since the Unix epoch.
    elapsed_s: f64,
    time_ms: u64,
    #[serde(flatten)]
    counts: Counts,
    sends_failed: u64,
    ack: Quantiles,
}

impl Second {
    pub fn new(elapsed: Duration, workers: Vec<Counts>) -> Self {
        let counts = workers.into_iter().reduce(Counts::add).unwrap_or_default();
        let mut latencies = Latencies::with_digits(2);
        for ack_us in counts.sends.iter().filter_map(|send| send.ack_us) {
            latencies.record(0, ack_us * 1_000);
        }
        let ack = latencies.quantiles();
        Self {
            elapsed_s: elapsed.as_secs_f64(),
            time_ms: unix_ms(SystemTime::now()),
            sends_failed: counts.sends.len() as u64 - ack.count,
            counts,
            ack,
        }
    }

    pub fn has_connected_device(&self) -> bool {
        self.counts.nodes.iter().any(|node| node.connected > 0)
    }
}

impl fmt::Display for Second {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { counts, ack, .. } = self;
        let connected: Vec<u64> = counts.nodes.iter().map(|node| node.connected).collect();
        let lost: u64 = counts.nodes.iter().map(|node| node.lost).sum();
        write!(
            f,
            "{:4.0} s: {} connected {connected:?}, {} attempts, {} rejected, {lost} lost, \
             {} seen offline, {} sends failed, ack p50 {:.0} ms, p99 {:.0} ms, lag {} ms",
            self.elapsed_s,
            connected.iter().sum::<u64>(),
            counts.attempts,
            counts.rejected,
            counts.seen_offline,
            self.sends_failed,
            ack.p50_ms,
            ack.p99_ms,
            counts.generator_lag_ms,
        )?;
        match counts.errors.iter().max_by_key(|(_, count)| **count) {
            Some((reason, count)) => write!(f, "; {count} × {reason}"),
            None => Ok(()),
        }
    }
}

/// Returns the totals of a whole load, in one line.
pub fn summary(seconds: &[Second]) -> String {
    let sum = |count: fn(&Second) -> u64| seconds.iter().map(count).sum::<u64>();
    let sends = seconds.iter().flat_map(|second| &second.counts.sends);
    let mut latencies = Latencies::with_digits(2);
    for ack_us in sends.filter_map(|send| send.ack_us) {
        latencies.record(0, ack_us * 1_000);
    }
    let lags_ms = seconds.iter().map(|second| second.counts.generator_lag_ms);
    format!(
        "total: {} attempts, {} rejected, {} seen offline, {} of {} sends failed, \
         ack p99 {:.0} ms, longest lag {} ms",
        sum(|second| second.counts.attempts),
        sum(|second| second.counts.rejected),
        sum(|second| second.counts.seen_offline),
        sum(|second| second.sends_failed),
        sum(|second| second.counts.sends.len() as u64),
        latencies.quantiles().p99_ms,
        lags_ms.max().unwrap_or(0),
    )
}

pub fn unix_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_millis() as u64
}
