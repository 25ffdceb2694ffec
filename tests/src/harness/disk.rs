//! Full disks. This module owns no state.

use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, Result};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::{Cluster, os};

/// Size of each piece of the ballast file. When no full piece fits, smaller ones follow.
const PIECE_BYTES: u64 = 1 << 20;

/// Appends to a file until its disk has at most `left_bytes` free, which may be 0. XFS would reserve
/// space beyond the end of a file that grows by writes, and release it later; so this allocates.
pub fn fill_disk_except(ballast: &Path, left_bytes: u64) -> Result<()> {
    let file = File::options().create(true).append(true).open(ballast)?;
    let mut piece_bytes = PIECE_BYTES;
    loop {
        let disk = rustix::fs::fstatvfs(&file)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if left_bytes > 0 && free <= left_bytes {
            return Ok(());
        }
        let end = file.metadata()?.len();
        match fallocate(&file, FallocateFlags::empty(), end, piece_bytes) {
            Ok(()) | Err(Errno::INTR) => {}
            Err(Errno::NOSPC) if piece_bytes > 1 => piece_bytes /= 2,
            Err(Errno::NOSPC) => return Ok(()),
            Err(error) => return Err(error).context("could not write the ballast"),
        }
    }
}

impl Cluster {
    /// Enlarges a node's small disk while it is in use, like a growing volume.
    pub fn grow_disk(&self, node: u64, size_bytes: u64) -> Result<()> {
        os::resize_tmpfs(self.node(node).data_dir(), size_bytes)
            .context("could not enlarge the disk")
    }
}

/// Whether this process may mount small disks.
pub fn may_mount() -> bool {
    let probe = |at: &Path| os::mount_tmpfs(at, PIECE_BYTES).and_then(|()| os::unmount(at));
    tempfile::tempdir().is_ok_and(|at| probe(at.path()).is_ok())
}

/// Like [`may_mount`], but reports the test as skipped if it may not.
pub fn require_small_disks() -> bool {
    let may = may_mount();
    if !may {
        super::skip("a full disk needs a small file system, and only root may mount one");
    }
    may
}
