//! Lets a replica leave elections to the others. A replica begins an election with a *pre-vote*, which
//! asks the others whether they would vote for it.
//!
//! A replica that never campaigned could block its group: it may be the only survivor with all
//! committed entries. So it only drops its pre-votes until the group has had no leader for a while.
//!
//! The network adapter asks [`ElectionDeferral::drops_pre_vote`] before it sends one. It does not
//! know the leader. But a replica without a leader sends pre-votes again and again, so a long pause
//! between two shows that there was one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Number of election timeouts for which a replica drops its pre-votes.
const DEFERRED_TIMEOUTS: u32 = 3;
/// After this number of election timeouts without a pre-vote, the group has had a leader.
const PAUSE_TIMEOUTS_MIN: u32 = 5;

/// Decides whether a replica sends its pre-votes.
#[derive(Debug)]
pub(crate) struct ElectionDeferral {
    election_timeout: Duration,
    is_on: AtomicBool,
    /// The first and the last pre-vote since the group lost its leader.
    attempts: Mutex<Option<(Instant, Instant)>>,
}

impl ElectionDeferral {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            is_on: AtomicBool::new(false),
            attempts: Mutex::new(None),
        }
    }

    pub(crate) fn set(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
    }

    /// Records a pre-vote, and returns whether to drop it.
    pub(crate) fn drops_pre_vote(&self, now: Instant) -> bool {
        // Pre-votes are recorded while the deferral is off, too, so that the time without a leader
        // counts from its real start.
        let mut attempts = self.attempts.lock();
        let pause_min = self.election_timeout * PAUSE_TIMEOUTS_MIN;
        let running = attempts.filter(|(_, last)| now.duration_since(*last) < pause_min);
        let first = running.map_or(now, |(first, _)| first);
        *attempts = Some((first, now));
        self.is_on.load(Ordering::Relaxed)
            && now.duration_since(first) < self.election_timeout * DEFERRED_TIMEOUTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_campaigns_late_when_it_defers_elections() {
        let (deferral, began) = (
            ElectionDeferral::new(Duration::from_secs(1)),
            Instant::now(),
        );
        let drops = |seconds| deferral.drops_pre_vote(began + Duration::from_secs(seconds));
        assert!(!drops(0));
        deferral.set(true);
        assert_eq!(
            [10, 11, 12, 13, 14].map(drops),
            [true, true, true, false, false]
        );
        assert!(drops(30), "the group had a leader in between");
    }
}
