//! The timer grid: common points in time for periodic work.
//!
//! Waking a sleeping thread costs more than most periodic work, so timers that end together are
//! cheaper. The points are multiples of a step on the wall clock, so nodes with synchronized clocks
//! also wake together. The process reads the wall clock only once. A wrong clock shifts the grid,
//! and never changes the distance between two points.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep};

/// The step of the public functions. Their durations should be multiples of it.
const STEP: Duration = Duration::from_millis(250);

/// An instant, and the wall clock's time since 1970 at that instant.
static ORIGIN: LazyLock<(Instant, Duration)> = LazyLock::new(read_clocks);

#[expect(clippy::disallowed_methods, reason = "only the phase of the grid")]
fn read_clocks() -> (Instant, Duration) {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH);
    (Instant::now(), wall.unwrap_or_default())
}

/// Returns the last point at or before `limit` of the grid with this step.
pub(crate) fn round_down(limit: Instant, step: Duration) -> Instant {
    // Converts `limit` to wall-clock time, and subtracts what exceeds a multiple of the step. With
    // a step of zero it stays as it is.
    let (origin, wall) = *ORIGIN;
    let wall = match limit.checked_duration_since(origin) {
        Some(later) => wall + later,
        None => wall.saturating_sub(origin - limit),
    };
    let excess_ns = wall.as_nanos().checked_rem(step.as_nanos());
    let excess_ns = excess_ns.and_then(|ns| u64::try_from(ns).ok());
    let excess = Duration::from_nanos(excess_ns.unwrap_or(0));
    limit.checked_sub(excess).unwrap_or(limit)
}

/// Returns the first point at or after `earliest`, for a timeout that must not end early.
pub fn round_up(earliest: Instant) -> Instant {
    round_down(earliest + STEP - Duration::from_nanos(1), STEP)
}

/// Returns the last point within `delay`. A delay of less than a step stays exact.
pub fn after(delay: Duration) -> Instant {
    let limit = Instant::now() + delay;
    if delay < STEP {
        limit
    } else {
        round_down(limit, STEP)
    }
}

/// Sleeps until [`after`] this delay.
pub fn sleep(delay: Duration) -> Sleep {
    tokio::time::sleep_until(after(delay))
}

/// Returns an interval that ticks at once, and then on the grid. It skips missed ticks.
pub fn interval(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(round_down(Instant::now(), STEP), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_of_different_ages_end_together() {
        let point = after(STEP);
        let ms = Duration::from_millis;
        for offset in [ms(0), ms(1), ms(249)] {
            assert_eq!(round_down(point + offset, STEP), point);
            assert_eq!(round_down(point - STEP + offset, STEP), point - STEP);
            assert_eq!(round_up(point - offset), point);
        }
        assert_eq!(round_up(point + Duration::from_nanos(1)), point + STEP);
        tokio::time::sleep_until(point + ms(70)).await;
        let mut ticks = interval(STEP * 4);
        assert_eq!(ticks.tick().await, point);
        assert_eq!(after(ms(20)), Instant::now() + ms(20));
        assert_eq!(sleep(STEP * 4).deadline(), point + STEP * 4);
        assert_eq!(ticks.tick().await, point + STEP * 4);
    }
}
