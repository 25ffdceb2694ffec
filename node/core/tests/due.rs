//! Finds the due timers of a whole state. The model test uses this, too.

use carillon_core::jobs::timers::Timer;
use carillon_core::jobs::{Job, Priority};
use carillon_core::{ReadView, Slot, SlotRange, TimestampMs, read};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct DueTimers {
    pub timers: Vec<(TimestampMs, Timer)>,
    /// When the first of the other timers is due.
    pub next: Option<TimestampMs>,
}

/// Like [`all_due_timers`], without the timers that any send may set.
pub fn due_timers(view: &impl ReadView, now: TimestampMs, limit: usize) -> DueTimers {
    select(view, now, limit, |job| {
        matches!(job, Job::Timer(Timer::PruneDedups(..)))
    })
}

/// Reads at most `limit` due timers.
pub fn all_due_timers(view: &impl ReadView, now: TimestampMs, limit: usize) -> DueTimers {
    select(view, now, limit, |_| false)
}

fn select(
    view: &impl ReadView,
    now: TimestampMs,
    limit: usize,
    skips: fn(&Job) -> bool,
) -> DueTimers {
    let (mut due, end) = (DueTimers::default(), TimestampMs(i64::MAX));
    for slot in read::used_slots(view, SlotRange::ALL, Slot(0)) {
        for priority in Priority::TIMERS {
            let rest = (limit - due.timers.len()).saturating_add(1);
            for job in read::due_jobs(view, (slot, priority), end, rest, skips).jobs {
                let Job::Timer(timer) = job.job else {
                    panic!("{job:?} has the priority of a timer");
                };
                if job.due.at <= now && due.timers.len() < limit {
                    due.timers.push((job.due.at, timer));
                } else {
                    due.next = due.next.into_iter().chain([job.due.at]).min();
                }
            }
        }
    }
    due
}
