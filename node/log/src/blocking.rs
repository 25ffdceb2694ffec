//! Keeps waits for the disk away from the threads that serve sockets and Raft.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs work that may wait for the disk. A runtime thread first passes its other tasks to another
/// thread, which takes some microseconds. So only the calling task waits. It must hold no lock that
/// other tasks take outside of this function.
pub fn may_block<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
