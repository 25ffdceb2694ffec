//! Limits how many client operations may wait for one shard: a circuit breaker in each lane. So a
//! shard that does not answer takes no capacity from other shards.
//!
//! A *lane* is the router's queue of operations for one shard. A *send* is a client's new message.
//!
//! While the breaker is closed, operations wait as long as their callers allow, and callers do not
//! notice an election or a handover. It opens when the shard has not answered for
//! [`UNANSWERED_MAX`], while operations were waiting all the time. Then only
//! [`TRIAL_OPERATIONS_MAX`] operations may wait, and detect when the shard answers again. All
//! others are rejected at once, so that they do not use up the send limit of a stream or the call
//! limit of a connection.
//!
//! A shard that answers, but too slowly, gets fewer sends: see [`SendLimit`].
//!
//! Deliveries and commands of the meta group are neither limited nor counted.
//!
//! Owner of the state: the lane's mutex. An operation returns its share when it is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use carillon_core::ids::ShardId;
use tokio::time::Instant;

use crate::operation::OperationError;
use crate::router::send_limit::{SendLimit, SendPriority, SendStart};

/// Maximum time without an answer while operations wait. An election takes about twice
/// `raft.election_timeout_max`, which is at most 2 s.
pub const UNANSWERED_MAX: Duration = Duration::from_secs(5);
/// Maximum number of operations that wait while the breaker is open. Their first answer closes it.
pub const TRIAL_OPERATIONS_MAX: usize = 16;
/// Maximum size of the client operations in one lane, in bytes.
pub const LANE_BYTES_MAX: usize = 64 << 20;

/// The client operations in one lane. The counters are atomic, because a share may be dropped
/// without the lane's lock.
#[derive(Debug, Default)]
struct LaneUsage {
    operations: AtomicUsize,
    bytes: AtomicUsize,
    sends: AtomicUsize,
}

/// What one operation uses of the limits. A split or merge may hand the operation over to another
/// lane, but it still counts for the first one.
#[derive(Debug)]
pub(super) struct LaneShare {
    usage: Arc<LaneUsage>,
    bytes: usize,
    /// `None` for other operations than sends.
    send: Option<SendStart>,
}

impl Drop for LaneShare {
    fn drop(&mut self) {
        self.usage.operations.fetch_sub(1, Ordering::Relaxed);
        self.usage.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        if self.send.is_some() {
            self.usage.sends.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// A circuit breaker that limits how long operations wait for one shard.
#[derive(Debug)]
pub(super) struct Breaker {
    usage: Arc<LaneUsage>,
    /// When the shard last answered, or when no operation was waiting.
    heard_at: Instant,
    send_limit: SendLimit,
}

impl Breaker {
    /// With a `send_latency_target` of zero, all sends are admitted.
    pub fn new(send_latency_target: Duration) -> Self {
        let now = Instant::now();
        Self {
            usage: Arc::default(),
            heard_at: now,
            send_limit: SendLimit::new(send_latency_target, now),
        }
    }

    /// Accepts an operation of this size, or returns why it is rejected.
    pub fn acquire(
        &mut self,
        shard: ShardId,
        bytes: usize,
        now: Instant,
    ) -> Result<LaneShare, OperationError> {
        let operations = self.usage.operations.load(Ordering::Relaxed);
        // An idle shard had nothing to answer, so the time without an answer begins now.
        if operations == 0 {
            self.heard_at = now;
        }

        let silence = now.saturating_duration_since(self.heard_at);
        if silence >= UNANSWERED_MAX && operations >= TRIAL_OPERATIONS_MAX {
            return Err(OperationError::Unreachable {
                shard: shard.0,
                seconds: silence.as_secs(),
            });
        }
        if self.usage.bytes.load(Ordering::Relaxed) + bytes > LANE_BYTES_MAX {
            return Err(OperationError::Overloaded {
                limit: "shard_bytes_in_flight_max",
                max: LANE_BYTES_MAX as u64,
            });
        }

        self.usage.operations.fetch_add(1, Ordering::Relaxed);
        self.usage.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(LaneShare {
            usage: self.usage.clone(),
            bytes,
            send: None,
        })
    }

    /// Admits a client's send, or returns the limit that rejects it. The gateway asks before the
    /// send costs anything. This reserves no place: the send counts only from `begin_send` on.
    pub fn admit_send(&mut self, priority: SendPriority, now: Instant) -> Result<(), usize> {
        let in_flight = self.usage.sends.load(Ordering::Relaxed);
        self.send_limit.admit(in_flight, priority, now)
    }

    pub fn is_rejecting_sends(&self, now: Instant) -> bool {
        self.send_limit.is_rejecting(now)
    }

    /// Counts the operation of this share as a send.
    pub fn begin_send(&mut self, share: &mut LaneShare, now: Instant) {
        let in_flight = self.usage.sends.fetch_add(1, Ordering::Relaxed);
        share.send = Some(self.send_limit.entered(in_flight, now));
    }

    /// Records the latency of an answered operation, if it is a send.
    pub fn end_send(&mut self, share: &LaneShare) {
        if let Some(start) = share.send {
            self.send_limit.answered(start, Instant::now());
        }
    }

    /// Records an answer of the shard, even if its caller no longer waits.
    pub fn answered(&mut self, now: Instant) {
        self.heard_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(7);

    fn take(breaker: &mut Breaker, now: Instant) -> Option<LaneShare> {
        match breaker.acquire(SHARD, 1, now) {
            Ok(share) => Some(share),
            Err(OperationError::Unreachable { shard, .. }) if shard == SHARD.0 => None,
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn breaker_allows_trial_operations_until_shard_answers() {
        let (mut breaker, start) = (Breaker::new(Duration::ZERO), Instant::now());
        let mut waiting: Vec<LaneShare> = Vec::new();
        // During the time that an election may take, all operations wait.
        for ms in 0..UNANSWERED_MAX.as_millis() as u64 {
            let share = take(&mut breaker, start + Duration::from_millis(ms));
            waiting.push(share.expect("it may be an election"));
        }
        let late = start + UNANSWERED_MAX;
        assert!(take(&mut breaker, late).is_none());
        // When waiting operations time out, a few others may wait.
        waiting.truncate(TRIAL_OPERATIONS_MAX);
        assert!(take(&mut breaker, late).is_none());
        waiting.truncate(TRIAL_OPERATIONS_MAX - 2);
        waiting.extend(take(&mut breaker, late));
        waiting.extend(take(&mut breaker, late));
        assert_eq!(waiting.len(), TRIAL_OPERATIONS_MAX);
        assert!(take(&mut breaker, late + Duration::from_secs(60)).is_none());

        let back = late + Duration::from_secs(61);
        breaker.answered(back);
        for _ in 0..1_000 {
            waiting.push(take(&mut breaker, back + UNANSWERED_MAX / 2).expect("it is back"));
        }
    }

    #[test]
    fn idle_shard_does_not_open_breaker() {
        let (mut breaker, start) = (Breaker::new(Duration::ZERO), Instant::now());
        // The operation is cancelled without an answer, and an hour passes.
        drop(take(&mut breaker, start));
        let later = start + Duration::from_secs(3_600);
        let many: Vec<_> = (0..1_000).map(|_| take(&mut breaker, later)).collect();
        assert!(many.iter().all(Option::is_some));
    }

    #[test]
    fn operations_share_size_limit_of_lane() {
        let (mut breaker, now) = (Breaker::new(Duration::ZERO), Instant::now());
        let part = LANE_BYTES_MAX / 4;
        let mut usage: Vec<_> = (0..4)
            .map(|_| breaker.acquire(SHARD, part, now).expect("below the limit"))
            .collect();
        let full = breaker.acquire(SHARD, 1, now).expect_err("limit reached");
        let max = LANE_BYTES_MAX as u64;
        let limit = "shard_bytes_in_flight_max";
        assert_eq!(full, OperationError::Overloaded { limit, max });
        usage.pop();
        breaker
            .acquire(SHARD, part, now)
            .expect("below the limit again");
    }
}
