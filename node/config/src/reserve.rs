//! The disk reserve of a node: free space for commands that free more, or stop an attacker.
//!
//! A node must exit if a write finds the disk full. So it rejects clients' new data when less than
//! the reserve is free. It must still write log segments and flush its state from memory, so the
//! default reserve is large enough for both.

use crate::{DiskConfig, LogConfig, StoreConfig};

/// The default reserve is the disk's size divided by this.
const RESERVE_PARTS: u64 = 50;
/// Upper bound of that share of the disk.
const RESERVE_BYTES_MAX: u64 = 4 << 30;
/// The default reserve holds at least this many log segments, and [`RESERVE_FLUSHES`] flushes.
const RESERVE_SEGMENTS: u64 = 2;
/// The number of flushes of the state that the default reserve holds. At half of the reserve, the
/// node rejects all commands. Up to three flushes may then wait in memory, and must still fit.
const RESERVE_FLUSHES: u64 = 8;

/// Computes the reserve of a node.
#[derive(Debug, Clone, Copy)]
pub struct Reserve {
    /// The configured reserve; 0 derives it from the disk's size.
    configured_bytes: u64,
    /// The lower bound of the default. It does not apply to a configured reserve.
    least_bytes: u64,
}

impl Reserve {
    /// Reads the configuration. The reserve is at least what log segments and flushes need.
    pub fn new(disk: &DiskConfig, log: &LogConfig, store: &StoreConfig) -> Self {
        Self {
            configured_bytes: disk.reserve_bytes,
            least_bytes: RESERVE_SEGMENTS * log.segment_bytes
                + RESERVE_FLUSHES * store.memtable_bytes as u64,
        }
    }

    /// The reserve on a disk of this size.
    pub fn bytes(&self, disk_bytes: u64) -> u64 {
        if self.configured_bytes > 0 {
            return self.configured_bytes;
        }
        let part = (disk_bytes / RESERVE_PARTS).min(RESERVE_BYTES_MAX);
        part.max(self.least_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    #[test]
    fn reserve_defaults_to_share_of_disk() {
        let mut reserve = Reserve {
            configured_bytes: 0,
            least_bytes: 384 * MIB,
        };
        for (disk_bytes, expected) in [
            (4 * GIB, 384 * MIB),
            (100 * GIB, 2 * GIB),
            (1_000 * GIB, 4 * GIB),
        ] {
            assert_eq!(reserve.bytes(disk_bytes), expected, "{disk_bytes}");
        }
        reserve.configured_bytes = 7;
        assert_eq!(reserve.bytes(GIB), 7);
    }
}
