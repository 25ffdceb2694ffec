//! Ends the process, after a stop or a fatal error.
//!
//! The process exits at once and without destructors, so that no state from memory reaches the
//! disk. Any module may call this, so the disks' paths are in a static that the node sets at its
//! start.

use std::path::PathBuf;
use std::sync::OnceLock;

use carillon_config::Config;

use crate::damage::Damage;
use crate::disk::Disk;
use crate::stderr;

/// The name and the directory of each disk of the node. The data directory is the first.
static DISKS: OnceLock<Vec<(&str, PathBuf)>> = OnceLock::new();

/// Sets the disks for [`report_disks`] and [`die_damaged`].
pub fn set_disks(config: &Config) {
    let mut disks = vec![("data", config.data_dir.clone())];
    disks.extend(config.store.warm_dir.clone().map(|dir| ("warm", dir)));
    DISKS.get_or_init(|| disks);
}

/// Prints a line such as `data disk: 0 of 1000 bytes free` for each disk, before the node exits with
/// an error. The Kubernetes operator reads it to expand the volume of a node that cannot run.
pub fn report_disks() {
    for (name, directory) in DISKS.get().into_iter().flatten() {
        if let Ok(Disk { bytes, free_bytes }) = Disk::of(directory) {
            stderr::print(format!("{name} disk: {free_bytes} of {bytes} bytes free"));
        }
    }
}

/// Ends the process because its data is damaged. After a restart the node replaces the data.
pub fn die_damaged(damage: &Damage) -> ! {
    if let Some((_, data_dir)) = DISKS.get().and_then(|disks| disks.first())
        && let Err(error) = damage.write(data_dir)
    {
        tracing::error!(%error, "cannot record the damage in the data directory");
    }
    die(&format!(
        "{damage}; start the node again, and it rebuilds its data from the other nodes"
    ))
}

/// Ends the process because its state in memory may be wrong. After a restart the node recovers
/// from durable state.
pub fn die(reason: &dyn std::fmt::Display) -> ! {
    tracing::error!(
        error = %reason,
        "fatal error: stopping the node, which recovers from durable state when it restarts"
    );
    report_disks();
    stderr::print(format!("carillon-node: {reason}"));
    // The code 70 is `EX_SOFTWARE` of sysexits.
    with_code(70)
}

/// Writes the waiting log lines, and ends the process with all its threads.
#[expect(unsafe_code, reason = "exit handlers would run RocksDB's, which write")]
pub fn with_code(code: u8) -> ! {
    stderr::flush();
    // SAFETY: _exit has no preconditions.
    unsafe { libc::_exit(code.into()) }
}
