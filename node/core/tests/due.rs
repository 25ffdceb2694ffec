//! Finds the due timers of a whole state. The model test uses this, too.

use carillon_core::jobs::{Job, Priority};
use carillon_core::timers::Timer;
use carillon_core::{ReadView, Slot, SlotRange, TimestampMs, read};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct DueTimers {
    pub timers: Vec<(TimestampMs, Timer)>,
    /// When the first of the other timers is due.
    pub next: Option<TimestampMs>,
}

/// Reads at most `limit` due timers.
pub fn due_timers(view: &impl ReadView, now: TimestampMs, limit: usize) -> DueTimers {
    let mut due = DueTimers::default();
    for slot in read::used_slots(view, SlotRange::ALL, Slot(0)) {
        for priority in Priority::TIMERS {
            let rest = limit - due.timers.len();
            let found = read::due_jobs(view, (slot, priority), now, rest, |_| false);
            let next = found.next.map(|next| next.due.at);
            due.next = due.next.into_iter().chain(next).min();
            for job in found.jobs {
                let Job::Timer(timer) = job.job else {
                    panic!("{job:?} has the priority of a timer");
                };
                due.timers.push((job.due.at, timer));
            }
        }
    }
    due
}
