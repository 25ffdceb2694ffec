//! Wrong clocks for nodes. The simulation changes what the process gets from the system, so this
//! also reaches code that bypasses the cluster time.

use anyhow::Result;

use super::{Cluster, simulation};

/// The error of a node's clocks. The default is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClockFault {
    /// How far the wall clock is ahead; negative if it is behind.
    pub shift_ms: i64,
    /// How much faster the wall clock runs from now on. With -100 it stands still.
    pub drift_percent: i64,
    /// How long the kernel says that the machine has slept.
    pub slept_ms: i64,
}

impl ClockFault {
    /// A wall clock that is ahead by this time.
    pub fn shifted(shift_ms: i64) -> Self {
        Self {
            shift_ms,
            ..Self::default()
        }
    }

    /// A wall clock that runs faster by this percentage.
    pub fn drifting(drift_percent: i64) -> Self {
        Self {
            drift_percent,
            ..Self::default()
        }
    }
}

impl Cluster {
    /// Sets the wall clocks of all nodes, and that of the test, ahead by this time.
    pub fn shift_all_clocks(&self, shift_ms: i64) -> Result<()> {
        for id in self.node_ids() {
            self.set_clock(id, ClockFault::shifted(shift_ms))?;
        }
        simulation::inject(format!("clock 0 {} 0 0", shift_ms * 1_000_000))
    }

    /// Replaces the error of a node's clocks at once. It also holds after a restart.
    pub fn set_clock(&self, id: u64, fault: ClockFault) -> Result<()> {
        let [shift_ns, slept_ns] = [fault.shift_ms, fault.slept_ms].map(|ms| ms * 1_000_000);
        let (host, drift) = (self.host(id), fault.drift_percent);
        simulation::inject(format!("clock {host} {shift_ns} {drift} {slept_ns}"))
    }
}
