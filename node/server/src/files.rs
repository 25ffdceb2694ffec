//! The limit of open files. Connections, SST files and log segments share it, and a node that
//! cannot open a file of its state must end.
//!
//! So the node lowers its limit of client connections at the start. Clients then cannot use up the
//! files that the state needs.

use rustix::process::{Resource, getrlimit};

/// Number of files that client connections never use: reserved for the state store, the log, other
/// nodes and probes. Under a low limit it is half of the limit.
const FILES_RESERVED: u64 = 1_024;
/// The lowest limit under which a node starts.
pub const FILES_MIN: u64 = 512;

/// The soft limit of this process; `u64::MAX` without one.
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The connection limit for clients, given the configured limit and the limit of open files.
pub fn connections_max(configured: usize, files: u64) -> usize {
    let available = files - FILES_RESERVED.min(files / 2);
    configured.min(usize::try_from(available).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_connections_leave_reserved_files() {
        assert_eq!(connections_max(65_536, 1 << 20), 65_536);
        assert_eq!(connections_max(65_536, 4_096), 3_072);
        assert_eq!(connections_max(100, 4_096), 100);
        assert_eq!(connections_max(65_536, 1_024), 512);
    }
}
