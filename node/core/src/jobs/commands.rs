//! The command that runs a timer.

use carillon_codec::{Decode, Encode};

use crate::ids::TimestampMs;
use crate::jobs::timers::Timer;

/// Runs a due timer. The reply to [`Timer::Send`] is the message to send, unless that was done
/// before.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct RunTimer {
    /// The time for which the timer was set.
    pub at: TimestampMs,
    /// The timer.
    pub timer: Timer,
}
