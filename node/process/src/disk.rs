//! Disk space of a node, and whether the node still accepts writes.
//!
//! A node whose disk is full cannot write its log and state, and ends. So there is a reserve that
//! ordinary commands may not use:
//!
//! - Free space below the reserve: the node accepts only commands that free space or stop an
//!   attacker, and transfers the leadership of its shards where another node can lead.
//! - Below half of the reserve: it rejects all commands, and as a follower their log entries.
//!
//! Accepted entries, flushes, the meta group and elections may use the reserve, and reads continue.
//! The node accepts commands again as soon as there is free space. The warm disk has a reserve,
//! too: without space there, nothing is compacted.
//!
//! Owner of the state: [`DiskMonitor`], written by its own task. Invariant: a level ends only when
//! a quarter more than its threshold is free, so that it does not flap.
//!
//! A *command* is a write to a shard. The *meta group* stores the cluster's own state. The *warm
//! disk* is an optional second disk for rarely read state.

use std::ffi::CString;
use std::io;
use std::mem::MaybeUninit;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use carillon_clock::grid;
use carillon_config::reserve::Reserve;
use tokio::sync::watch;

/// The limit named in the error of a rejected command.
pub const RESERVE_LIMIT: &str = "disk_reserve_bytes";
/// Interval between checks. What a fast disk writes in this time fits into a part of the reserve.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A level ends only when the free space exceeds its threshold by this fraction (1/4).
const MARGIN_PARTS: u64 = 4;

/// Size and free space of a file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct Disk {
    /// Size of the file system, in bytes.
    pub bytes: u64,
    /// Space that this process may still use, in bytes.
    pub free_bytes: u64,
}

impl Disk {
    /// Reads the size and the free space of the file system that holds a directory.
    ///
    /// # Errors
    /// When the operating system reports an error.
    pub fn of(directory: &Path) -> io::Result<Self> {
        let stats = statvfs(directory)?;
        Ok(Disk {
            bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
            free_bytes: stats.f_bavail.saturating_mul(stats.f_frsize),
        })
    }
}

#[expect(
    unsafe_code,
    reason = "rustix bypasses libc, where the simulation answers this call"
)]
fn statvfs(directory: &Path) -> io::Result<libc::statvfs> {
    let path = CString::new(directory.as_os_str().as_encoded_bytes())?;
    let mut stats = MaybeUninit::uninit();
    // SAFETY: both pointers outlive the call, which fills `stats` if it returns 0.
    unsafe {
        if libc::statvfs(path.as_ptr(), stats.as_mut_ptr()) != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(stats.assume_init())
    }
}

/// Which writes a node rejects because its disk is nearly full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskPressure {
    /// The node accepts all writes.
    None,
    /// The node rejects commands of clients.
    Low,
    /// The node also rejects log entries with commands from other leaders.
    Critical,
}

impl DiskPressure {
    /// The next level, from the free space and the reserve.
    fn next(self, free_bytes: u64, reserve_bytes: u64) -> Self {
        let begins = |level| match level {
            Self::None => u64::MAX,
            Self::Low => reserve_bytes,
            Self::Critical => reserve_bytes / 2,
        };
        let is_at = |level: Self| {
            let begins = begins(level);

            // The margin applies only to leaving a level, not to entering it.
            let margin = if self >= level {
                begins / MARGIN_PARTS
            } else {
                0
            };
            free_bytes < begins + margin
        };
        let levels = [Self::Critical, Self::Low];
        let mut levels = levels.into_iter().filter(|level| is_at(*level));
        levels.next().unwrap_or(Self::None)
    }
}

/// Size and free space of a disk at the last check.
struct ObservedDisk {
    directory: PathBuf,
    bytes: AtomicU64,
    free_bytes: AtomicU64,
}

impl ObservedDisk {
    fn new(directory: &Path) -> io::Result<Self> {
        let disk = Disk::of(directory)?;
        Ok(Self {
            directory: directory.to_owned(),
            bytes: disk.bytes.into(),
            free_bytes: disk.free_bytes.into(),
        })
    }

    fn record(&self, disk: Disk) {
        self.bytes.store(disk.bytes, Ordering::Relaxed);
        self.free_bytes.store(disk.free_bytes, Ordering::Relaxed);
    }

    fn disk(&self) -> Disk {
        Disk {
            bytes: self.bytes.load(Ordering::Relaxed),
            free_bytes: self.free_bytes.load(Ordering::Relaxed),
        }
    }
}

/// Checks the node's disks and decides whether the node accepts writes.
pub struct DiskMonitor {
    data: ObservedDisk,
    /// The warm disk, if the node has one.
    warm: Option<ObservedDisk>,
    reserve: Reserve,
    level: watch::Sender<DiskPressure>,
    /// A copy of the level that is cheap to read for each message.
    known_level: AtomicU64,
}

impl DiskMonitor {
    /// Reads the disk of this directory, and the warm disk if there is one.
    ///
    /// # Errors
    /// When the operating system cannot report the disk usage.
    pub fn new(directory: &Path, warm: Option<&Path>, reserve: Reserve) -> io::Result<Arc<Self>> {
        let monitor = Self {
            data: ObservedDisk::new(directory)?,
            warm: warm.map(ObservedDisk::new).transpose()?,
            reserve,
            level: watch::Sender::new(DiskPressure::None),
            known_level: AtomicU64::default(),
        };
        monitor.update_level();
        Ok(Arc::new(monitor))
    }

    /// The reserve, in bytes.
    pub fn reserve_bytes(&self) -> u64 {
        self.reserve.bytes(self.disk().bytes)
    }

    /// The data disk at the last check.
    pub fn disk(&self) -> Disk {
        self.data.disk()
    }

    /// The warm disk at the last check, if the node has one.
    pub fn warm_disk(&self) -> Option<Disk> {
        self.warm.as_ref().map(ObservedDisk::disk)
    }

    /// Whether the node accepts commands of clients.
    pub fn accepts_commands(&self) -> bool {
        self.known_level.load(Ordering::Relaxed) == DiskPressure::None as u64
    }

    /// Whether the node accepts log entries with commands from other leaders, and the commands that
    /// may use the reserve.
    pub fn takes_entries(&self) -> bool {
        self.known_level.load(Ordering::Relaxed) != DiskPressure::Critical as u64
    }

    /// Watches the level.
    pub fn watch(&self) -> watch::Receiver<DiskPressure> {
        self.level.subscribe()
    }

    /// Checks the disks until the node stops.
    pub async fn run(self: Arc<Self>) {
        let warm = async {
            if let Some(warm) = &self.warm {
                self.watch_disk(warm).await;
            }
        };
        tokio::join!(self.watch_disk(&self.data), warm);
    }

    /// Checks one disk. Each disk has its own loop, so that a hanging disk does not delay the
    /// other.
    async fn watch_disk(&self, observed: &ObservedDisk) {
        let mut ticks = grid::interval(CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            // A disk that hangs blocks only a thread of its own.
            let directory = observed.directory.clone();
            match tokio::task::spawn_blocking(move || Disk::of(&directory)).await {
                Ok(Ok(disk)) => {
                    observed.record(disk);
                    self.update_level();
                }
                Ok(Err(error)) => {
                    let directory = observed.directory.display();
                    tracing::warn!(%directory, %error, "cannot read disk usage");
                }
                // The check has panicked, or the runtime stops.
                Err(_) => return,
            }
        }
    }

    /// Sets the level to that of the fuller disk. The loops of both disks run in one task, so no
    /// other call changes the level between this function's read and its write.
    fn update_level(&self) {
        let before = *self.level.borrow();
        let assess = |observed: &ObservedDisk| {
            let (disk, directory) = (observed.disk(), observed.directory.clone());
            let reserve_bytes = self.reserve.bytes(disk.bytes);
            // Both disks start from the node's level, so it ends only when both have the margin.
            let level = before.next(disk.free_bytes, reserve_bytes);
            (level, disk.free_bytes, reserve_bytes, directory)
        };
        let all = [Some(&self.data), self.warm.as_ref()];
        let all = all.into_iter().flatten().map(assess);
        let Some((now, free_bytes, reserve_bytes, directory)) =
            all.max_by_key(|observed| observed.0)
        else {
            return;
        };
        if now == before {
            return;
        }

        let directory = directory.display();
        match now {
            DiskPressure::None => tracing::info!(free_bytes, "disk pressure resolved"),
            DiskPressure::Low => tracing::warn!(
                %directory,
                free_bytes,
                reserve_bytes,
                "disk nearly full: rejecting commands and transferring leadership until there is free space"
            ),
            DiskPressure::Critical => tracing::error!(
                %directory,
                free_bytes,
                reserve_bytes,
                "disk almost full: also rejecting log entries from leaders until there is free space"
            ),
        }

        self.known_level.store(now as u64, Ordering::Relaxed);
        self.level.send_replace(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_pressure_ends_with_a_margin() {
        use DiskPressure::{Critical, Low, None};
        // (before, free, after) with a reserve of 1,000 bytes
        for (before, free_bytes, after) in [
            (None, 1_000, None),
            (None, 999, Low),
            (None, 0, Critical),
            (Low, 1_249, Low),
            (Low, 1_250, None),
            (Low, 500, Low),
            (Low, 499, Critical),
            (Critical, 624, Critical),
            (Critical, 625, Low),
            (Critical, 1_250, None),
            // For example, when the reserve is as large as the disk.
            (Critical, u64::MAX, None),
        ] {
            assert_eq!(
                before.next(free_bytes, 1_000),
                after,
                "{before:?} {free_bytes}"
            );
        }
    }

    #[test]
    fn zero_reserve_accepts_all_writes() {
        assert_eq!(DiskPressure::None.next(0, 0), DiskPressure::None);
    }
}
