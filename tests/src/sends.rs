//! Statistics about the sends of a load, from the histories of its devices.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use crate::history::{At, DeviceHistory, Event};

/// Maximum number of messages whose failures are kept.
const EXPLAINED_MAX: usize = 20;

/// Statistics about acknowledged messages.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Sends {
    /// Number of acknowledged messages.
    pub acknowledged: usize,
    /// Number of messages that needed two attempts.
    pub tried_twice: usize,
    /// Number of messages that needed more than two attempts.
    pub tried_more: usize,
    /// For some of these, a line with the time and the reason of each failed attempt.
    pub failures: Vec<String>,
    /// Times from the first attempt to the acknowledgement, in ascending order.
    latencies: Vec<Duration>,
}

impl Sends {
    /// Computes the statistics for everything that these devices sent at `from` or later.
    pub fn of(devices: &[DeviceHistory], from: At) -> Self {
        let mut sends = Self::default();
        for device in devices {
            let mut open = HashMap::new();
            let mut failures: HashMap<_, Vec<String>> = HashMap::new();
            for record in &device.records {
                match &record.event {
                    Event::SendStarted {
                        client_message_id, ..
                    } => {
                        let (_, tries) = open.entry(client_message_id).or_insert((record.at, 0));
                        *tries += 1;
                    }
                    Event::SendFailed {
                        client_message_id,
                        reason,
                    } => {
                        let at = Duration::from_micros(record.at.0);
                        let of_message = failures.entry(client_message_id).or_default();
                        of_message.push(format!("at {at:.3?}: {reason}"));
                    }
                    Event::SendAcked {
                        client_message_id, ..
                    } => {
                        let failed = failures.remove(client_message_id).unwrap_or_default();
                        if let Some((started, tries)) = open.remove(client_message_id)
                            && started >= from
                        {
                            sends.acknowledged(started, record.at, tries);
                            if tries > 2 && sends.failures.len() < EXPLAINED_MAX {
                                let (user, id) = (device.user.as_str(), client_message_id.as_str());
                                let failed = failed.join("; ");
                                sends.failures.push(format!("{user} {id} {failed}"));
                            }
                        }
                    }
                    _ => {}
                }
            }
        }
        sends.latencies.sort_unstable();
        sends
    }

    fn acknowledged(&mut self, started: At, at: At, tries: u32) {
        self.acknowledged += 1;
        self.tried_twice += usize::from(tries == 2);
        self.tried_more += usize::from(tries > 2);
        let latency = Duration::from_micros(at.0 - started.0);
        self.latencies.push(latency);
    }

    /// Returns the latency below which `share` of a thousand messages stay.
    pub fn per_mille(&self, share: usize) -> Duration {
        let last = self.latencies.len().saturating_sub(1);
        let index = (self.latencies.len() * share / 1_000).min(last);
        self.latencies.get(index).copied().unwrap_or_default()
    }
}

impl fmt::Display for Sends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} sends, {} with two attempts and {} with more; p50 {:?}, p99 {:?}, p99.9 {:?}, longest {:?}",
            self.acknowledged,
            self.tried_twice,
            self.tried_more,
            self.per_mille(500),
            self.per_mille(990),
            self.per_mille(999),
            self.per_mille(1_000),
        )
    }
}
