//! The clocks of a host. The monotonic one is the virtual time; the others can be wrong.

use libc::{c_int, c_void, clockid_t, time_t, timespec, timeval};

use crate::scheduler::Turn;

pub const MILLISECOND_NS: u64 = 1_000_000;
pub const SECOND_NS: u64 = 1_000 * MILLISECOND_NS;
/// The virtual time at the start. Programs subtract durations from it.
pub const START_NS: u64 = 1_000_000 * SECOND_NS;
/// The wall clock starts on 2027-01-15, so that a run is the same on any day.
const WALL_OFFSET_NS: u64 = 1_800_000_000 * SECOND_NS - START_NS;
/// The time that a reading takes, so that two readings differ.
const READING_NS: u64 = 50;

/// The error of a host's clocks.
#[derive(Clone, Copy, Default)]
pub struct ClockFault {
    pub since_ns: u64,
    pub shift_ns: i64,
    pub drift_percent: i64,
    pub slept_ns: i64,
}

pub fn nanos(time: &timespec) -> u64 {
    let whole = (time.tv_sec as u64).saturating_mul(SECOND_NS);
    whole.saturating_add(time.tv_nsec as u64)
}

impl Turn {
    pub fn read_clock(&mut self, clock: clockid_t) -> timespec {
        self.now_ns += READING_NS;
        let offset_ns = match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
                let fault = self.host().clock;
                let drift_ns = (self.now_ns - fault.since_ns) as i64 / 100 * fault.drift_percent;
                WALL_OFFSET_NS as i64 + fault.shift_ns + drift_ns
            }
            libc::CLOCK_BOOTTIME => self.host().clock.slept_ns,
            _ => 0,
        };
        let time_ns = self.now_ns.saturating_add_signed(offset_ns);
        timespec {
            tv_sec: (time_ns / SECOND_NS) as _,
            tv_nsec: (time_ns % SECOND_NS) as _,
        }
    }

    /// Converts a time of a clock to the virtual time.
    pub fn deadline_ns(&mut self, clock: clockid_t, time: &timespec) -> u64 {
        let left_ns = nanos(time).saturating_sub(nanos(&self.read_clock(clock)));
        self.now_ns.saturating_add(left_ns)
    }

    unsafe fn sleep(&mut self, duration_ns: u64) -> c_int {
        let deadline_ns = self.now_ns.saturating_add(duration_ns);
        while self.wait(None, deadline_ns) {}
        0
    }
}

replace! {
    fn clock_gettime(turn, clock: clockid_t, time: *mut timespec) -> c_int {
        *time = turn.read_clock(clock);
        Some(0)
    }

    fn gettimeofday(turn, time: *mut timeval, zone: *mut c_void) -> c_int {
        let now = turn.read_clock(libc::CLOCK_REALTIME);
        *time = timeval { tv_sec: now.tv_sec, tv_usec: now.tv_nsec / 1_000 };
        Some(0)
    }

    fn time(turn, copy: *mut time_t) -> time_t {
        let now = turn.read_clock(libc::CLOCK_REALTIME).tv_sec;
        if let Some(copy) = copy.as_mut() {
            *copy = now;
        }
        Some(now)
    }

    fn clock_nanosleep(
        turn, clock: clockid_t, flags: c_int, time: *const timespec, left: *mut timespec
    ) -> c_int {
        let start_ns = if flags == libc::TIMER_ABSTIME { nanos(&turn.read_clock(clock)) } else { 0 };
        Some(turn.sleep(nanos(&*time).saturating_sub(start_ns)))
    }

    fn nanosleep(turn, duration: *const timespec, left: *mut timespec) -> c_int {
        Some(turn.sleep(nanos(&*duration)))
    }

    fn usleep(turn, duration_us: u32) -> c_int {
        Some(turn.sleep(u64::from(duration_us) * 1_000))
    }
}
