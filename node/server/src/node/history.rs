//! Samples the metrics and the load of this node, and keeps them for an hour.
//!
//! The admin API reads them, so that the console has charts without Prometheus. A *sample* has the
//! changes of the totals within one step. The *load* is the commands that this node has handled as
//! a leader. It is counted by minute and by *slot*, a hash value of ids, and for the busiest ids of
//! each shard. All nodes sample at the same *cluster time*, their agreed clock, so that their
//! samples can be added.
//!
//! Owner of the state: [`History`], behind its mutexes. It is only in memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use carillon_clock as clock;
use carillon_clock::grid;
use carillon_proto::admin::{GetLoadRequest, GetLoadResponse};
use carillon_shard::load::{LoadMinutes, combine};
use carillon_telemetry::history::{MetricHistory, STEP_MS, Totals, nearest_step_ms};
use parking_lot::Mutex;

use crate::node::Node;

/// Number of samples after which the shards begin a new period of their busiest ids. They keep two
/// periods, and a step takes 10 s. So an id is gone at most 40 s after its last command.
const SAMPLES_PER_PERIOD: u64 = 2;

/// The last hour of this node.
#[derive(Default)]
pub(super) struct History {
    pub metrics: Mutex<MetricHistory>,
    load: Mutex<LoadMinutes>,
}

impl Node {
    /// Takes a sample at each multiple of [`STEP_MS`] in cluster time, until the node stops.
    pub(super) async fn record_history(self: Arc<Self>) {
        let (mut before, mut before_at) = (self.totals(), Instant::now());
        for number in 1..u64::MAX {
            let now_ms = clock::now().0;
            // The timer may have fired a little before or after its step. Starting from the nearest
            // step neither repeats nor skips one.
            let delay_ms = nearest_step_ms(now_ms) + STEP_MS - now_ms;
            let due = tokio::time::Instant::now() + Duration::from_millis(delay_ms as u64);
            // The grid lets the node's periodic tasks wake together.
            tokio::time::sleep_until(grid::round_up(due)).await;

            let (totals, now) = (self.totals(), Instant::now());
            let at_ms = nearest_step_ms(clock::now().0);
            let metrics = &self.history.metrics;
            metrics
                .lock()
                .record(at_ms, now - before_at, &before, &totals);
            (before, before_at) = (totals, now);
            // The step ends at `at_ms`. If that begins a minute, the step's commands belong to the
            // previous one.
            self.collect_load(at_ms - 1);
            self.history.load.lock().trim(at_ms);
            if number.is_multiple_of(SAMPLES_PER_PERIOD) {
                for replica in self.replicas().all() {
                    replica.load_counter().lock().rotate(now);
                }
            }
        }
    }

    fn totals(&self) -> Totals {
        let gateway = self.gateway.metrics();
        Totals {
            values: self.metric_values(),
            sends: gateway.sends_stored(),
            deliveries: gateway.deliveries(),
            requests: gateway.requests(),
            server_errors: gateway.server_errors(),
            webhook_failures: self.webhooks.as_ref().map_or(0, |all| all.failures()),
            streams: self.gateway.sessions().count() as u64,
            cpu_ms: crate::cpu::used_ms().unwrap_or(0),
            memory_bytes: crate::memory::used_bytes().unwrap_or(0),
            ack_durations: gateway.send_duration().counts(),
            delivery_durations: gateway.delivery_duration().counts(),
        }
    }

    /// Moves the counts of the slots from the replicas into the minute of `at_ms`.
    fn collect_load(&self, at_ms: i64) {
        for replica in self.replicas().all() {
            let slots = replica.load_counter().lock().take_slots();
            let mut minutes = self.history.load.lock();
            for (slot, counts) in slots {
                minutes.add(at_ms, u32::from(slot.0), counts);
            }
        }
    }

    /// The load that this node has counted as a leader.
    pub(super) fn load(&self, request: GetLoadRequest) -> GetLoadResponse {
        // Include the commands since the last sample.
        self.collect_load(clock::now().0);
        let (mut parts, now) = (Vec::new(), Instant::now());
        for replica in self.replicas().all() {
            let shard = replica.shard();
            // 0 selects all shards. The filter does not apply to `minutes`, which are by slot.
            if request.shard_id == 0 || request.shard_id == shard.0 {
                parts.extend(replica.load_counter().lock().parts(shard, now));
            }
        }
        let slots_per_cell = request.slots_per_cell.max(1);
        let minutes = self
            .history
            .load
            .lock()
            .since(request.since_ms, slots_per_cell);
        GetLoadResponse {
            minutes,
            slots_per_cell,
            shards: combine(parts),
            ..GetLoadResponse::default()
        }
    }
}
