//! Sends to a single hot conversation, in addition to the measured load.
//!
//! A sender that is rate limited pauses as requested, like applications with the SDK.
//!
//! This module owns a task that sends until it is aborted, and its [`Meter`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::task::JoinHandle;

use super::population::direct;
use crate::load::fleet::{Clock, Fleet, Listener};
use crate::load::meter::{Meter, Nanos};
use crate::load::pacer::{Arrival, Schedule, Ticker};

/// The senders. Each has its own stream, and they write to each other.
const WRITERS: [&str; 2] = ["bench-hot0", "bench-hot1"];
const PAYLOAD_BYTES: usize = 128;
/// Maximum number of sends before other tasks run.
const SENDS_AT_ONCE_MAX: usize = 64;

struct Writers {
    meter: Arc<Meter>,
    /// Time until which each sender must pause, in nanoseconds.
    paused_until: [AtomicU64; WRITERS.len()],
}

impl Listener for Writers {
    fn sent(&self, user: usize, request_id: u64, now_ns: Nanos) {
        self.meter.sent(user, request_id, now_ns);
    }

    fn failed(&self, user: usize, request_id: u64, reason: &str) {
        self.meter.failed(user, request_id, reason);
    }

    fn rate_limited(&self, user: usize, until_ns: Nanos) {
        self.paused_until[user].fetch_max(until_ns, Ordering::Relaxed);
    }

    fn ended(&self, user: usize, why: &str, unanswered: u32) {
        self.meter.ended(user, why, unanswered);
    }
}

pub struct HotConversationLoad {
    meter: Arc<Meter>,
    writing: JoinHandle<()>,
}

impl HotConversationLoad {
    /// Starts to send `rate` messages per second.
    pub async fn begin(clock: Clock, endpoints: &[String], rate: u32) -> anyhow::Result<Self> {
        let meter = Arc::new(Meter::new(rand::random(), WRITERS.len() as u64));
        let users = WRITERS.map(str::to_owned);
        let writers = Arc::new(Writers {
            meter: meter.clone(),
            paused_until: Default::default(),
        });
        let fleet = Fleet::connect(clock, endpoints, &users, WRITERS.len(), writers.clone())
            .await
            .context("cannot connect the senders of the hot conversation")?;
        let ticker = Ticker::start().context("cannot start the ticker")?;
        let writing = tokio::spawn(write(clock, fleet, writers, ticker, rate));
        Ok(Self { meter, writing })
    }

    /// Sets the time window in which messages are counted.
    pub fn count(&self, from: Nanos, to: Nanos) {
        self.meter.begin(from, to);
    }

    /// Returns the number of messages that were acknowledged in the time window.
    pub fn counted(&self) -> u64 {
        self.meter.finish().acks_within
    }
}

impl Drop for HotConversationLoad {
    fn drop(&mut self) {
        self.writing.abort();
    }
}

async fn write(clock: Clock, fleet: Arc<Fleet>, writers: Arc<Writers>, ticker: Ticker, rate: u32) {
    let conversation = direct(WRITERS[0], WRITERS[1]);
    let run: u64 = rand::random();
    let mut rng = StdRng::seed_from_u64(run);
    let mut schedule = Schedule::new(Arrival::Poisson, f64::from(rate), clock.now_ns());
    for number in 0..usize::MAX {
        let due = schedule.due(clock.now_ns(), &mut rng);
        let writer = number % WRITERS.len();
        let paused_until = writers.paused_until[writer].load(Ordering::Relaxed);
        if let Some(due) = due
            && paused_until <= clock.now_ns()
        {
            let content = writers.meter.content(due, PAYLOAD_BYTES);
            let id = format!("{run:x}-{due:x}");
            // A rejected send is missing in the count.
            let _ = fleet.send(writer, due, conversation.clone(), id, content);
        }
        if due.is_none() {
            ticker.tick().await;
        } else if number.is_multiple_of(SENDS_AT_ONCE_MAX) {
            tokio::task::yield_now().await;
        }
    }
}
