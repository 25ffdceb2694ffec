//! The faults that only the simulation (`tests/simulation`) can inject.

use std::ffi::CString;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::{Cluster, os};

/// Whether this test runs in virtual time.
pub fn is_simulated() -> bool {
    os::simulation().is_some()
}

/// Like [`is_simulated`], but reports the test as skipped in real time.
pub fn require_simulation() -> bool {
    if !is_simulated() {
        super::skip("its faults need the simulation");
    }
    is_simulated()
}

/// Runs a command of `tests/simulation/src/faults.rs`.
pub(super) fn inject(command: String) -> Result<()> {
    ask(&command).map(drop)
}

fn ask(command: &str) -> Result<u64> {
    let inject = os::simulation().with_context(|| format!("{command}: needs the simulation"))?;
    Ok(inject(&CString::new(command)?))
}

/// What the syncs of a node's disk do.
#[derive(Debug, Clone, Copy)]
pub enum Syncs {
    /// They take up to 2 ms.
    Normal,
    /// They take this much longer.
    Slow(Duration),
    /// They return only after the next change of this setting.
    Hanging,
    /// They fail with `EIO`.
    Failing,
}

impl Cluster {
    /// Changes what a node's syncs do, also after a restart.
    pub fn set_syncs(&self, id: u64, syncs: Syncs) -> Result<()> {
        let (delay_ns, fail) = match syncs {
            Syncs::Normal => (0, false),
            Syncs::Slow(delay) => (delay.as_nanos(), false),
            Syncs::Hanging => (u64::MAX.into(), false),
            Syncs::Failing => (0, true),
        };
        inject(format!("syncs {} {delay_ns} {fail}", self.host(id)))
    }

    /// Delays each read of a table file or a log on all nodes.
    pub fn delay_reads(&self, delay: Duration) -> Result<()> {
        inject(format!("reads {}", delay.as_nanos()))
    }

    /// Lets each read of this byte of a file fail with `EIO`, in place of an earlier bad sector.
    pub fn break_sector(&self, file: &std::path::Path, offset: u64) -> Result<()> {
        let inode = std::os::unix::fs::MetadataExt::ino(&file.metadata()?);
        inject(format!("sector {inode} {offset}"))
    }

    /// The number of delayed reads, and of those during which their node polled no socket.
    pub fn delayed_reads(&self) -> Result<[u64; 2]> {
        Ok([ask("reads delayed")?, ask("reads on-runtime")?])
    }

    /// Delays all packets from a node to the other nodes.
    pub fn delay_packets(&self, id: u64, delay: Duration) -> Result<()> {
        let (from, delay_ns) = (self.host(id), delay.as_nanos());
        let mut others = self.node_ids().into_iter().filter(|other| *other != id);
        others.try_for_each(|to| inject(format!("delay {from} {} {delay_ns} 0", self.host(to))))
    }

    /// The simulated machine of a node. The nodes of a second cluster, and those of a copy, have
    /// machines of their own.
    pub(super) fn host(&self, id: u64) -> u64 {
        let site = u64::from(self.options.is_second) + 2 * u64::from(self.is_copy);
        id + (site << u32::BITS)
    }
}
