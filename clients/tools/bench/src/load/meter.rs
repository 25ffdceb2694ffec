//! The measurements of a run: latencies from the scheduled time, counts, and failures by reason.
//!
//! The streams write to the [`Meter`], and the run reads it. A latency belongs to the window in
//! which the message was scheduled. Throughput belongs to the window in which the answer or the
//! delivery arrives. So a backlog that is processed after the window does not improve its
//! throughput.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use hdrhistogram::Histogram;
use rand::RngExt as _;
use serde::Serialize;
use tokio::sync::Notify;

use crate::load::fleet::{Listener, Reasons, SendError};
use crate::load::frames::{Content, Custom};

/// The highest latency that is distinguished, in microseconds.
const LATENCY_US_MAX: u64 = 120_000_000;
/// Maximum number of seconds of a window that are reported individually. Later messages count only
/// in the totals.
const SECONDS_MAX: usize = 600;
pub const NANOS_PER_SECOND: Nanos = 1_000_000_000;
/// Size of the benchmark's own data in a payload: the run's id and the scheduled time.
pub const STAMP_BYTES: usize = 16;
/// The content kind of the benchmark's messages.
const CONTENT_KIND: &[u8] = b"carillon.bench";

/// Nanoseconds since the clock's start.
pub type Nanos = u64;

pub fn nanos(duration: Duration) -> Nanos {
    Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

/// A histogram of latencies in microseconds.
#[derive(Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self::with_digits(3)
    }
}

impl Latencies {
    /// Creates a histogram with this number of significant digits. Fewer digits need less memory.
    pub fn with_digits(significant: u8) -> Self {
        let histogram = Histogram::new_with_bounds(1, LATENCY_US_MAX, significant);
        Self(histogram.expect("the bounds are valid"))
    }

    /// Records the latency of an event that started at `from` and ended at `to`.
    pub fn record(&mut self, from: Nanos, to: Nanos) {
        self.0.saturating_record(to.saturating_sub(from) / 1_000);
    }

    pub fn quantiles(&self) -> Quantiles {
        let at = |quantile| self.0.value_at_quantile(quantile) as f64 / 1_000.0;
        Quantiles {
            count: self.0.len(),
            mean_ms: self.0.mean() / 1_000.0,
            p50_ms: at(0.5),
            p90_ms: at(0.9),
            p99_ms: at(0.99),
            p999_ms: at(0.999),
            max_ms: self.0.max() as f64 / 1_000.0,
        }
    }
}

/// The distribution of latencies, in milliseconds.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Quantiles {
    pub count: u64,
    pub mean_ms: f64,
    pub p50_ms: f64,
    pub p90_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub max_ms: f64,
}

/// The latencies of messages that were scheduled in one second of a window.
#[derive(Debug)]
struct Second {
    ack: Latencies,
    delivery: Latencies,
}

impl Default for Second {
    fn default() -> Self {
        // Two significant digits save memory, because there are many of these histograms.
        Self {
            ack: Latencies::with_digits(2),
            delivery: Latencies::with_digits(2),
        }
    }
}

/// The latencies of one second of a window, in milliseconds. A short stall shows as one slow
/// second, an overload as many.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct SecondQuantiles {
    /// The number of the second, counted from the start of the window.
    pub second: usize,
    pub ack_p50_ms: f64,
    pub ack_p99_ms: f64,
    pub delivery_p50_ms: f64,
    pub delivery_p99_ms: f64,
}

/// The measurements in one time window at one send rate.
#[derive(Debug, Default)]
pub struct Window {
    pub from: Nanos,
    pub to: Nanos,
    pub ack: Latencies,
    pub delivery: Latencies,
    /// The number of messages scheduled in the window, whether they were sent or not.
    pub offered: u64,
    /// Of those messages, the acknowledged ones, and their expected and received deliveries, at any
    /// time.
    pub acked: u64,
    pub deliveries_expected: u64,
    pub delivered: u64,
    pub failed: Reasons,
    /// Acknowledgements and deliveries that arrived in the window.
    pub acks_within: u64,
    pub deliveries_within: u64,
    /// Inbox entries that were skipped with an announcement, and without one.
    pub resynced: u64,
    pub gaps: u64,
    seconds: Vec<Second>,
}

impl Window {
    fn has(&self, at: Nanos) -> bool {
        self.from <= at && at < self.to
    }

    /// Returns the second of the time `due`, which must be in the window.
    fn second(&mut self, due: Nanos) -> Option<&mut Second> {
        let at = usize::try_from((due - self.from) / NANOS_PER_SECOND).ok()?;
        if at >= SECONDS_MAX {
            return None;
        }
        if at >= self.seconds.len() {
            self.seconds.resize_with(at + 1, Second::default);
        }
        self.seconds.get_mut(at)
    }

    /// Returns the latencies of each second, for the first ten minutes.
    pub fn by_second(&self) -> Vec<SecondQuantiles> {
        let seconds = self.seconds.iter().enumerate();
        let quantiles = seconds.map(|(second, latencies)| {
            let (ack, delivery) = (latencies.ack.quantiles(), latencies.delivery.quantiles());
            SecondQuantiles {
                second,
                ack_p50_ms: ack.p50_ms,
                ack_p99_ms: ack.p99_ms,
                delivery_p50_ms: delivery.p50_ms,
                delivery_p99_ms: delivery.p99_ms,
            }
        });
        quantiles.collect()
    }

    /// Returns the number of sends without an answer.
    pub fn unanswered(&self) -> u64 {
        self.offered
            .saturating_sub(self.acked + self.failed.total())
    }

    /// Whether all expected answers and deliveries have arrived.
    pub fn is_settled(&self) -> bool {
        self.unanswered() == 0 && self.delivered >= self.deliveries_expected
    }
}

/// Counts the events of a fleet's streams in the current window. The request id of a send is its
/// scheduled time, `due`.
pub struct Meter {
    /// The id of this run, which distinguishes its messages from those of other runs.
    run: u64,
    /// The number of expected deliveries for each acknowledged send.
    deliveries_per_send: u64,
    window: Mutex<Window>,
    settled: Notify,
}

impl Meter {
    pub fn new(run: u64, deliveries_per_send: u64) -> Self {
        Self {
            run,
            deliveries_per_send,
            window: Mutex::new(Window::default()),
            settled: Notify::new(),
        }
    }

    fn window(&self) -> MutexGuard<'_, Window> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a new window.
    pub fn begin(&self, from: Nanos, to: Nanos) {
        *self.window() = Window {
            from,
            to,
            ..Window::default()
        };
    }

    /// Ends the window and returns it. Later events are not counted until the next window.
    pub fn finish(&self) -> Window {
        std::mem::take(&mut *self.window())
    }

    /// Counts a message that was scheduled for the time `due`, with the outcome of sending it.
    pub fn offered(&self, due: Nanos, outcome: Result<(), SendError>) {
        let mut window = self.window();
        if !window.has(due) {
            return;
        }
        window.offered += 1;
        match outcome {
            Ok(()) => {}
            Err(SendError::InFlight) => window.failed.add("not sent: 256 in flight", 1),
            Err(SendError::Ended) => window.failed.add("not sent: stream has ended", 1),
        }
    }

    /// Waits until everything expected in the window has arrived. Waits without limit if something
    /// is lost. Cancel-safe.
    pub async fn settled(&self) {
        loop {
            let notified = self.settled.notified();
            if self.window().is_settled() {
                return;
            }
            notified.await;
        }
    }

    /// Returns the content of a message that was scheduled for `due`. The payload has `size` bytes,
    /// but at least [`STAMP_BYTES`].
    pub fn content(&self, due: Nanos, size: usize) -> Content {
        let mut data = BytesMut::zeroed(size.max(STAMP_BYTES));
        let (mut stamp, text) = data.split_at_mut(STAMP_BYTES);
        stamp.put_u64(self.run);
        stamp.put_u64(due);
        // Uses 32 letters, so that the text compresses about as well as a real message.
        rand::rng().fill(text);
        for letter in text {
            *letter = b'`' | (*letter & 31);
        }
        Content::custom(Custom {
            kind: Bytes::from_static(CONTENT_KIND),
            data: data.freeze(),
        })
    }

    /// Returns the time for which a message was scheduled, or `None` if the message belongs to
    /// another run.
    fn due(&self, data: &[u8]) -> Option<Nanos> {
        let (run, rest) = data.split_first_chunk::<8>()?;
        let (due, _) = rest.split_first_chunk::<8>()?;
        (u64::from_be_bytes(*run) == self.run).then(|| u64::from_be_bytes(*due))
    }

    /// Wakes the waiting task if the window has ended and is complete.
    fn notify_if_settled(&self, window: &Window, now: Nanos) {
        if now >= window.to && window.is_settled() {
            self.settled.notify_one();
        }
    }
}

impl Listener for Meter {
    fn sent(&self, _user: usize, due: Nanos, now: Nanos) {
        let mut window = self.window();
        if window.has(now) {
            window.acks_within += 1;
        }
        if window.has(due) {
            window.acked += 1;
            window.deliveries_expected += self.deliveries_per_send;
            window.ack.record(due, now);
            if let Some(second) = window.second(due) {
                second.ack.record(due, now);
            }
            self.notify_if_settled(&window, now);
        }
    }

    fn failed(&self, _user: usize, due: Nanos, reason: &str) {
        let mut window = self.window();
        if window.has(due) {
            window.failed.add(reason, 1);
            if window.is_settled() {
                self.settled.notify_one();
            }
        }
    }

    fn delivered(&self, _user: usize, data: &Bytes, now: Nanos) {
        let Some(due) = self.due(data) else { return };
        let mut window = self.window();
        if window.has(now) {
            window.deliveries_within += 1;
        }
        if window.has(due) {
            window.delivered += 1;
            window.delivery.record(due, now);
            if let Some(second) = window.second(due) {
                second.delivery.record(due, now);
            }
            self.notify_if_settled(&window, now);
        }
    }

    fn missed(&self, _user: usize, entries: u64, announced: bool) {
        let mut window = self.window();
        if announced {
            window.resynced += entries;
        } else {
            window.gaps += entries;
        }
    }

    fn ended(&self, _user: usize, why: &str, unanswered: u32) {
        // The window of these sends is unknown, so they count in the current one.
        self.window().failed.add(why, u64::from(unanswered.max(1)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(meter: &Meter, due: Nanos) -> Bytes {
        let content = meter.content(due, 128);
        content.into_custom().expect("is custom").data
    }

    #[test]
    fn latency_uses_scheduled_time_and_throughput_arrival_time() {
        let meter = Meter::new(7, 2);
        meter.begin(1_000_000, 2_000_000);
        for due in [900_000, 1_000_000, 1_999_999, 2_000_000] {
            meter.offered(due, Ok(()));
        }
        // Scheduled before the window, acknowledged in it.
        meter.sent(0, 900_000, 1_500_000);
        // Both scheduled in the window. The second one is acknowledged after it.
        meter.sent(0, 1_000_000, 1_500_000);
        meter.sent(0, 1_999_999, 5_999_999);
        meter.delivered(1, &data(&meter, 1_000_000), 1_700_000);
        meter.delivered(1, &data(&Meter::new(8, 2), 1_000_000), 1_700_000);
        let window = meter.finish();
        assert_eq!((window.offered, window.acked), (2, 2));
        assert_eq!((window.acks_within, window.deliveries_within), (2, 1));
        assert_eq!((window.delivered, window.deliveries_expected), (1, 4));
        // The histogram keeps three significant digits.
        assert!((window.ack.quantiles().max_ms - 4.0).abs() < 0.01);
        assert!(!window.is_settled());
    }

    #[test]
    fn slow_second_is_reported_separately() {
        let meter = Meter::new(7, 1);
        let (start, ms) = (5 * NANOS_PER_SECOND, 1_000_000);
        meter.begin(start, start + 3 * NANOS_PER_SECOND);
        for (due, took_ms) in [(0, 2), (1_999, 400), (2_000, 3), (3_000, 999)] {
            let due = start + due * ms;
            meter.sent(0, due, due + took_ms * ms);
        }
        let slowest: Vec<f64> = meter
            .finish()
            .by_second()
            .iter()
            .map(|second| second.ack_p99_ms.round())
            .collect();
        assert_eq!(slowest.len(), 3);
        assert!((slowest[1] - 400.0).abs() <= 4.0, "{slowest:?}");
        assert!(slowest[0] <= 3.0 && slowest[2] <= 4.0, "{slowest:?}");
    }

    #[tokio::test]
    async fn window_settles_when_all_answers_and_deliveries_arrived() {
        let meter = Meter::new(7, 1);
        meter.begin(0, 100);
        meter.offered(1, Ok(()));
        meter.offered(2, Err(SendError::InFlight));
        meter.offered(3, Ok(()));
        meter.sent(0, 1, 150);
        meter.failed(0, 3, "TIMEOUT");
        let settled = meter.settled();
        tokio::pin!(settled);
        assert!(futures_util::poll!(&mut settled).is_pending());
        meter.delivered(0, &data(&meter, 1), 200);
        settled.await;
        assert_eq!(meter.finish().failed.total(), 2);
    }

    #[test]
    fn payload_has_requested_size() {
        let meter = Meter::new(u64::MAX, 1);
        assert_eq!(data(&meter, 5).len(), 128);
        assert_eq!(meter.due(&data(&meter, 5)), Some(5));
        let small = meter.content(5, 1).into_custom().expect("is custom").data;
        assert_eq!(small.len(), STAMP_BYTES);
        assert_eq!(meter.due(b"short"), None);
    }
}
