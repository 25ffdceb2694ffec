//! Posts the events of a shard: most of them in shared requests, and those of the timelines that are
//! set aside in requests of their own.
//!
//! A *timeline* is a conversation, an inbox or a report. It is *set aside* when a request with its events has
//! failed, so that it cannot delay the others. A *round* has the events of one read of the shard.
//!
//! Owner of the state: two tasks for each shard, and one for each retry. Invariant: only one task at
//! a time posts the events of a timeline, so they stay in order.
//!
//! The *position* of a timeline says through which event it is done. A *dead letter* is a stored
//! event that is no longer retried. A sender is *suspected* after a failed or slow request with
//! their events. The *balance* grows while the backend accepts most new events of a kind. It tells
//! an event that fails alone from an outage.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use carillon_core::webhooks::{EventId, TimelineId};
use tokio::time::Instant;

use crate::client::PostOutcome;
use crate::worker::isolation::{Next, Stuck, Suspicion};
use crate::worker::round::Round;
use crate::worker::{BACKOFF, ShardWorker, Webhooks, until};

/// The status with which a backend asks for a later retry, whatever other events it accepts.
const TOO_MANY_REQUESTS: u16 = 429;

/// How the events of a round are divided into requests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// One request. If it must be retried, it is not divided: the events of all senders would wait
    /// for the further requests. Only a rejection divides it, to find the rejected event.
    Shared,
    /// One request. If it fails, smaller ones find the first event that fails.
    Alone,
    /// The same, but the first event has failed before, and goes ahead of the others.
    Stuck,
}

/// What has become of the events of a round.
#[derive(Default)]
struct Sent {
    /// The number of events at its start that are accepted, or are dead letters.
    done: usize,
    /// With the status of each.
    dead_letters: Vec<(EventId, u16)>,
    /// The status of the request that has failed after them; 0: there was no response.
    failure: Option<u16>,
}

/// The failures of shared requests in a row.
#[derive(Default)]
struct Outage {
    failures: u32,
    /// The number of events that the backend had accepted at the last failure.
    accepted_before: u64,
}

impl Outage {
    /// Counts a failure, and returns the number that decides the pause. `accepted` is the node's
    /// total of accepted events: if it has grown, the backend is not down.
    fn add_failure(&mut self, status: u16, accepted: u64) -> u32 {
        // Only an outage lengthens the pause. Otherwise a few senders could take turns, and delay
        // all events of the shard by the longest one.
        if accepted > self.accepted_before && status != TOO_MANY_REQUESTS {
            self.failures = 0;
        }
        self.accepted_before = accepted;
        self.failures = self.failures.saturating_add(1);
        self.failures
    }
}

impl Webhooks {
    /// Sends the events of a shard while this node leads it.
    pub(super) async fn run(self: Arc<Self>, worker: Arc<ShardWorker>) {
        tokio::spawn(self.clone().run_retries(worker.clone()));
        let mut outage = Outage::default();
        while let Some(mut round) = self.read(&worker, None).await {
            self.set_suspects_aside(&worker, &mut round);
            let oldest_ms = round.origins.iter().map(|event| event.at_ms).min();
            worker
                .oldest_pending_ms
                .store(oldest_ms.unwrap_or(0), Ordering::Relaxed);

            let Sent {
                done,
                dead_letters,
                failure,
            } = self.send(&worker, &round, Mode::Shared).await;
            self.suspects
                .lock()
                .count_round(&round.origins, failure.is_none());

            // Store the progress before the failed timelines are set aside. Their retries read from
            // the stored positions, and would repeat accepted events.
            let failed = round.hold_back(|index, _| index >= done);
            if !self.record(&worker, &mut round, dead_letters).await {
                break;
            }
            for event in failed {
                // If too many are set aside, the timeline stays in the shared requests.
                if !worker.set_aside(&event) {
                    round.remaining.push(event.id.timeline);
                }
            }
            worker.oldest_pending_ms.store(0, Ordering::Relaxed);

            if let Some(status) = failure {
                let failures = outage.add_failure(status, self.metrics.accepted.get());
                worker.pause(back_off(failures)).await;
            } else if done > 0 {
                outage.failures = 0;
            }

            let next_at = {
                let mut pending = worker.pending.lock();
                for timeline in round.remaining {
                    pending.add(timeline);
                }
                pending.next_at()
            };
            until(&worker.wake, next_at).await;
        }
        worker.end();
    }

    /// Takes the timelines with events of suspected senders out of a round.
    fn set_suspects_aside(&self, worker: &ShardWorker, round: &mut Round) {
        let (mut timelines, now) = (Vec::new(), Instant::now());
        let suspects = self.suspects.lock();
        for event in &round.origins {
            if suspects.suspicion(&event.sender, now).is_some()
                && !timelines.contains(&event.id.timeline)
                && worker.set_aside(event)
            {
                timelines.push(event.id.timeline.clone());
            }
        }
        drop(suspects);
        if !timelines.is_empty() {
            round.hold_back(|_, event| timelines.contains(&event.id.timeline));
        }
    }

    /// Begins the retries of the timelines that are set aside, while this node leads the shard.
    async fn run_retries(self: Arc<Self>, worker: Arc<ShardWorker>) {
        while !worker.has_ended() {
            let next = worker.aside.lock().next(Instant::now());
            match next {
                Next::Retry(timeline, stuck) => {
                    tokio::spawn(self.clone().retry(worker.clone(), timeline, stuck));
                }
                Next::Wait(at) => until(&worker.wake_retries, at).await,
            }
        }
    }

    /// Posts the next events of a timeline that is set aside. Unless one of them fails, the timeline
    /// shares its requests again.
    async fn retry(
        self: Arc<Self>,
        worker: Arc<ShardWorker>,
        timeline: TimelineId,
        before: Option<Stuck>,
    ) {
        let Some(mut round) = self.read(&worker, Some(timeline.clone())).await else {
            return;
        };
        // Read before the request, so that only successes before a failure count against the event.
        let balance = self.suspects.lock().balance(&timeline);
        // `before` has the failures of the timeline's earlier retries; none at its first one.
        let mode = if before.is_some() {
            Mode::Stuck
        } else {
            Mode::Alone
        };
        let mut sent = self.send(&worker, &round, mode).await;

        // The event that has failed either becomes a dead letter, or waits for the next retry. It
        // is *proven* to be the cause after enough failures between which the balance grew. Later
        // events of its sender then become dead letters after fewer failures. `isolation.rs` has
        // the numbers.
        let mut postponed = None;
        if let (Some(status), Some(event)) = (sent.failure, round.origins.get(sent.done)) {
            let (stuck, now) = (Stuck::failed(before, event.id.seq, balance), Instant::now());
            let mut suspects = self.suspects.lock();
            let suspicion = suspects.suspicion(&event.sender, now);
            // A backend that asks for a slower pace says nothing against this event.
            if status != TOO_MANY_REQUESTS && stuck.is_dead_letter(suspicion) {
                if stuck.is_proven() {
                    suspects.suspect(std::slice::from_ref(event), Suspicion::Proven, now);
                }
                sent.dead_letters.push((event.id.clone(), status));
                sent.done += 1;
            } else {
                postponed = Some((event.clone(), stuck));
            }
        }

        // Store the progress up to that event.
        let Sent {
            done, dead_letters, ..
        } = sent;
        round.hold_back(|index, _| index >= done);
        if done == 0 && postponed.is_some() {
            // No event is done, so storing the position can wait. An outage must not cost a log
            // entry for each retry.
            round.positions.clear();
        }
        if !self.record(&worker, &mut round, dead_letters).await {
            return;
        }

        if let Some((event, stuck)) = postponed {
            let due_at = Instant::now() + back_off(stuck.failures);
            worker.aside.lock().postpone(event, stuck, due_at);
        } else {
            // `run` has skipped this timeline while it was set aside, and has taken it off
            // `pending`. So it is listed again.
            worker.aside.lock().remove(&timeline);
            worker.pending.lock().add(timeline);
            worker.wake.notify_one();
        }
        worker.wake_retries.notify_one();
    }

    /// Posts the events of a round in order, until a request fails or this node loses the
    /// leadership.
    async fn send(&self, worker: &ShardWorker, round: &Round, mode: Mode) -> Sent {
        let mut sent = Sent::default();
        // A stack with the ends of the parts that remain; each part begins at `sent.done`. For 8
        // events, a failure turns [8] into [8, 4]: events 0..4 go next, and then 4..8.
        let mut ends = vec![round.events.len()];
        if mode == Mode::Stuck && round.events.len() > 1 {
            ends.push(1);
        }

        while let Some(end) = ends
            .pop()
            .filter(|end| *end > sent.done && !worker.has_ended())
        {
            let (events, origins) = (
                &round.events[sent.done..end],
                &round.origins[sent.done..end],
            );
            let (id, began) = (format!("{:032x}", rand::random::<u128>()), Instant::now());
            let outcome = self.client.post(&id, events).await;

            let (mut suspects, now) = (self.suspects.lock(), Instant::now());
            // A single event may be the cause of a failure. To find it, send each half on its own.
            let halves = [end, sent.done + events.len() / 2];
            match outcome {
                PostOutcome::Accepted => {
                    self.metrics.accepted.inc_by(events.len() as u64);
                    // A slow request delays all events of the shard, even if it succeeds.
                    if self.client.is_slow(now - began) {
                        suspects.suspect(origins, Suspicion::Likely, now);
                    } else {
                        suspects.accepted(origins);
                    }
                    sent.done = end;
                }
                PostOutcome::Rejected(_) if events.len() > 1 => ends.extend(halves),
                PostOutcome::Rejected(status) => {
                    suspects.failed(origins, now);
                    // 0: the event has no JSON form.
                    let status = status.map_or(0, |status| status.as_u16());
                    sent.dead_letters.push((origins[0].id.clone(), status));
                    sent.done = end;
                }
                PostOutcome::Retry(status, why) => {
                    self.metrics.failed.inc();
                    suspects.failed(origins, now);
                    if mode != Mode::Shared && events.len() > 1 {
                        ends.extend(halves);
                    } else {
                        tracing::warn!(
                            shard = worker.shard.0,
                            event = events[0].id,
                            error = why,
                            "webhook endpoint unavailable; will retry"
                        );
                        sent.failure = Some(status.map_or(0, |status| status.as_u16()));
                        break;
                    }
                }
            }
        }
        sent
    }

    /// Stores the dead letters of a round, and then its positions. Returns false if this node loses
    /// the leadership first.
    /// In the other order, a crash between the two would lose the rejected events.
    async fn record(
        &self,
        worker: &ShardWorker,
        round: &mut Round,
        dead_letters: Vec<(EventId, u16)>,
    ) -> bool {
        for (event, status) in &dead_letters {
            tracing::warn!(%event, status, "webhook event rejected; kept as a dead letter");
            self.metrics.dead_letters.inc();
        }
        let positions = std::mem::take(&mut round.positions);
        self.store_dead_letters(worker, dead_letters).await
            && (positions.is_empty() || self.advance(worker, positions).await)
    }
}

/// The delay after this number of failures in a row.
fn back_off(failures: u32) -> Duration {
    BACKOFF.wait(failures.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_only_while_the_backend_accepts_nothing_or_asks_for_it() {
        let mut outage = Outage::default();
        let failures = [(500, 7), (0, 7), (500, 7), (500, 8), (500, 9), (429, 10)]
            .map(|(status, accepted)| outage.add_failure(status, accepted));
        assert_eq!(failures, [1, 2, 3, 1, 1, 2]);
    }
}
