//! The load of a replica: applied commands per second, averaged over about a minute. Followers
//! apply the same commands as the leader, so the value stays valid after a change of leader.
//!
//! The cluster's controller uses it to split, merge and place shards.
//!
//! The leader also counts each command by slot, conversation and sender: see [`LoadCounter`].
//!
//! Owner of the state: this module.

mod counter;
mod minutes;
mod sketch;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use self::counter::{LoadCounter, combine};
pub use self::minutes::LoadMinutes;
pub use self::sketch::Counts;

/// Time constant of the average: after this time it reflects two thirds of a change.
const MEAN_OVER: Duration = Duration::from_secs(60);

/// The commands per second that a replica applies, averaged over about a minute.
#[derive(Debug)]
pub struct Load {
    applied: AtomicU64,
    mean: Mutex<Mean>,
    /// Apart from the state machine, only the node's samples and `GetLoad` take this lock.
    pub(crate) counter: Mutex<LoadCounter>,
}

/// The average when it was last read, with the time and the value of `Load::applied` then.
#[derive(Debug)]
struct Mean {
    at: Instant,
    applied: u64,
    per_second: f64,
}

impl Default for Load {
    fn default() -> Self {
        Self::since(Instant::now())
    }
}

impl Load {
    fn since(at: Instant) -> Self {
        Self {
            applied: AtomicU64::new(0),
            counter: Mutex::new(LoadCounter::new(at)),
            mean: Mutex::new(Mean {
                at,
                applied: 0,
                per_second: 0.0,
            }),
        }
    }

    /// Counts applied commands.
    pub fn applied(&self, commands: u64) {
        self.applied.fetch_add(commands, Ordering::Relaxed);
    }

    /// Adds the average of a shard that this one has absorbed in a merge. Without that, the average
    /// would show the added load only after minutes.
    pub fn absorb(&self, per_second: u64) {
        self.mean.lock().per_second += per_second as f64;
    }

    /// The average number of applied commands per second.
    pub fn per_second(&self) -> u64 {
        self.per_second_at(Instant::now())
    }

    fn per_second_at(&self, now: Instant) -> u64 {
        let mut mean = self.mean.lock();
        let seconds = now.saturating_duration_since(mean.at).as_secs_f64();
        if seconds > 0.0 {
            let applied = self.applied.load(Ordering::Relaxed);
            // An exponential average, updated only when it is read. The weight grows with the time
            // since the last read, so the result does not depend on how often that is.
            let newest = (applied - mean.applied) as f64 / seconds;
            let weight = 1.0 - (-seconds / MEAN_OVER.as_secs_f64()).exp();
            let per_second = mean.per_second + (newest - mean.per_second) * weight;
            *mean = Mean {
                at: now,
                applied,
                per_second,
            };
        }
        mean.per_second as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The average after 1,000 commands per second for `seconds`, read `looks` times meanwhile.
    fn after(seconds: u64, looks: u64) -> u64 {
        let begin = Instant::now();
        let load = Load::since(begin);
        let between = Duration::from_secs(seconds) / looks as u32;
        for look in 1..=looks {
            load.applied(1_000 * seconds / looks);
            load.per_second_at(begin + between * look as u32);
        }
        load.per_second_at(begin + Duration::from_secs(seconds))
    }

    #[test]
    fn load_average_does_not_depend_on_read_interval() {
        assert!((990..=1_000).contains(&after(600, 600)));
        assert!((990..=1_000).contains(&after(600, 10)));
        let (often, seldom) = (after(60, 60), after(60, 2));
        assert!((620..=640).contains(&often), "{often}");
        assert!(often.abs_diff(seldom) <= 1, "{often} and {seldom}");
    }

    #[test]
    fn one_busy_second_barely_changes_load_average() {
        let begin = Instant::now();
        let load = Load::since(begin);
        load.applied(30_000);
        assert!(load.per_second_at(begin + Duration::from_secs(1)) < 500);
        assert!(load.per_second_at(begin + Duration::from_secs(600)) < 10);
    }
}
