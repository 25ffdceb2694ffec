//! Reads the clocks of the machine.
//!
//! The cluster time needs three: the wall clock, which may jump; the monotonic clock, which stands
//! still while the machine sleeps; and the time asleep. The last one tells a sleep from a wrong
//! jump of the wall clock.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use super::agreement::{Reading, millis};

/// Maximum number of attempts to read the clocks without an interruption of the thread.
const READ_ATTEMPTS_MAX: u32 = 3;

/// The clocks of the machine.
pub(super) struct MachineClocks {
    started: Instant,
    /// The monotonic time at the start. It is random, so that an answer to an earlier process of
    /// this node matches no request. The range of 2^40 ms, about 35 years, is far from an overflow.
    origin_ms: i64,
}

impl MachineClocks {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            origin_ms: rand::random_range(0..1 << 40),
        }
    }

    fn monotonic_ms(&self) -> i64 {
        self.origin_ms + millis(self.started.elapsed())
    }

    /// Reads the wall clock and the monotonic clock, but not the time asleep. That saves a system
    /// call on each read of the time. `slept_ms` is 0, and must not be used.
    pub(super) fn read_quickly(&self) -> Reading {
        Reading {
            monotonic_ms: self.monotonic_ms(),
            wall_ms: wall_ms(),
            slept_ms: 0,
        }
    }

    /// Reads all clocks, if possible within one millisecond.
    pub(super) fn read(&self) -> Reading {
        let read = || {
            let reading = self.read_quickly();

            // This includes a constant from the origins of the two clocks, so only the difference
            // between two readings has a meaning.
            let slept_ms = boot_ms().map_or(0, |boot_ms| boot_ms - reading.monotonic_ms);
            Reading {
                slept_ms,
                ..reading
            }
        };

        // If the thread is interrupted between two clocks, the delay looks like a jump or a sleep.
        // So repeat until the monotonic clock has not moved. The last attempt counts in any case.
        let mut attempts = (1..READ_ATTEMPTS_MAX).map(|_| read());
        let whole = attempts.find(|reading| reading.monotonic_ms == self.monotonic_ms());
        whole.unwrap_or_else(read)
    }
}

/// The wall clock, since 1970.
#[expect(clippy::disallowed_methods, reason = "the source of the cluster time")]
pub(super) fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    millis(since.unwrap_or_default())
}

/// The monotonic clock that continues while the machine sleeps.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "std does not read CLOCK_BOOTTIME")]
fn boot_ms() -> Option<i64> {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the call writes only to `time`, which outlives it.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    (status == 0).then(|| time.tv_sec * 1_000 + time.tv_nsec / 1_000_000)
}

/// On other systems a sleep counts as a jump of the wall clock.
#[cfg(not(target_os = "linux"))]
fn boot_ms() -> Option<i64> {
    None
}
