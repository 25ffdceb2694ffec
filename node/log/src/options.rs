//! Options of the log, their defaults and their limits.
//!
//! A *segment* is one file of the log. An entry is *live* until it is purged or truncated; all
//! other bytes of a segment are *dead*.
//!
//! All Raft groups of a node share the log. One thread writes their waiting requests as a *batch*,
//! with one sync. A segment is freed only when it has no live entry. So the log *moves* old live
//! entries *forward* into the newest segment, or an idle group would keep old files in use.

use std::path::PathBuf;
use std::sync::Arc;

use crate::LogError;

const MIB: u64 = 1024 * 1024;

/// Smallest and largest `segment_bytes`. Offsets in a segment have 32 bits.
const SEGMENT_BYTES_MIN: u64 = 64 * 1024;
const SEGMENT_BYTES_MAX: u64 = 1024 * MIB;
/// Largest `batch_bytes_max` and `queue_bytes_max`.
const BATCH_BYTES_MAX: u64 = 256 * MIB;
const QUEUE_BYTES_MAX: u64 = 1024 * MIB;

/// Called once when the log fails permanently, from the thread that found the error. A node ends
/// its process here and prints the error.
pub type FatalHook = Arc<dyn Fn(&LogError) + Send + Sync>;

/// Options for opening a log. `LogOptions::new(dir)` returns the defaults.
#[derive(Clone)]
pub struct LogOptions {
    /// The directory of the segment files. Created if it does not exist. Must contain no other
    /// files.
    pub dir: PathBuf,
    /// Size of a segment file in bytes. Default 64 MiB, from 64 KiB to 1 GiB. The last batch may
    /// exceed the size.
    pub segment_bytes: u64,
    /// Memory for the newest entries of all groups together, in bytes. Default 256 MiB. Entries
    /// that are not durable yet stay in memory even above this limit.
    pub memory_tail_bytes_max: u64,
    /// Maximum number of bytes that wait to be written. Default 64 MiB, at most 1 GiB. Above it,
    /// callers block until the writer has taken the waiting requests.
    pub queue_bytes_max: u64,
    /// Number of bytes after which a write takes no further request. Default 8 MiB, at most 256
    /// MiB.
    pub batch_bytes_max: u64,
    /// Maximum number of live bytes of old segments that one write moves forward. Default 256 KiB.
    pub rewrite_batch_bytes_max: u64,
    /// Dead bytes in full segments above which the log moves the live entries of the oldest segment
    /// forward. Dead bytes must also exceed live bytes. Default 256 MiB.
    pub garbage_bytes_max: u64,
    /// Number of freed segment files that are kept for reuse. Default 2.
    pub recycled_segments_max: usize,
    /// Opens the log even if it has lost durable batches at its end. Default false.
    /// Otherwise that counts as corruption. A node sets it only when told to accept a loss of data.
    pub accepts_lost_end: bool,
    /// Called when a write or sync fails. The default only logs the error.
    pub on_fatal: FatalHook,
}

impl LogOptions {
    /// Returns the default options for a log in `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        LogOptions {
            dir: dir.into(),
            segment_bytes: 64 * MIB,
            memory_tail_bytes_max: 256 * MIB,
            queue_bytes_max: 64 * MIB,
            batch_bytes_max: 8 * MIB,
            rewrite_batch_bytes_max: MIB / 4,
            garbage_bytes_max: 256 * MIB,
            recycled_segments_max: 2,
            accepts_lost_end: false,
            on_fatal: Arc::new(|error| tracing::error!(%error, "Raft log failed")),
        }
    }

    /// Checks every option against its limits.
    pub fn validate(&self) -> Result<(), LogError> {
        let check = |name, value: u64, range: std::ops::RangeInclusive<u64>, allowed| {
            if range.contains(&value) {
                Ok(())
            } else {
                Err(LogError::InvalidOptions {
                    name,
                    value,
                    allowed,
                })
            }
        };
        check(
            "segment_bytes",
            self.segment_bytes,
            SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX,
            "64 KiB to 1 GiB",
        )?;
        check(
            "queue_bytes_max",
            self.queue_bytes_max,
            1..=QUEUE_BYTES_MAX,
            "1 to 1 GiB",
        )?;
        check(
            "batch_bytes_max",
            self.batch_bytes_max,
            1..=BATCH_BYTES_MAX,
            "1 to 256 MiB",
        )?;
        check(
            "rewrite_batch_bytes_max",
            self.rewrite_batch_bytes_max,
            1..=BATCH_BYTES_MAX,
            "1 to 256 MiB",
        )
    }
}

impl std::fmt::Debug for LogOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogOptions")
            .field("dir", &self.dir)
            .field("segment_bytes", &self.segment_bytes)
            .field("memory_tail_bytes_max", &self.memory_tail_bytes_max)
            .field("queue_bytes_max", &self.queue_bytes_max)
            .field("batch_bytes_max", &self.batch_bytes_max)
            .field("rewrite_batch_bytes_max", &self.rewrite_batch_bytes_max)
            .field("garbage_bytes_max", &self.garbage_bytes_max)
            .field("recycled_segments_max", &self.recycled_segments_max)
            .finish_non_exhaustive()
    }
}
