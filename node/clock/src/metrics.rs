//! Metrics of the node's wall clock.

use carillon_metrics::{ComputedGauge, metrics};

use super::{ClockState, offset_ms, state};

metrics! {
    pub(super) struct ClockMetrics {
        offset: ComputedGauge = ("clock_offset_seconds",
            "Difference between the wall clock and the cluster time, in seconds; positive if the wall clock is ahead",
            || offset_ms() as f64 / 1e3);
        warning: ComputedGauge = ("clock_warning",
            "1 while the offset exceeds clock.offset_warning or no majority of the clocks agrees, else 0",
            || f64::from(!matches!(state(), ClockState::Unknown | ClockState::Synchronized)));
        skewed: ComputedGauge = ("clock_skewed",
            "1 while the offset exceeds clock.offset_max, else 0",
            || f64::from(state() == ClockState::Skewed));
    }
}
