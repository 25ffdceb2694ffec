//! Counters of the log. The writer thread and the groups update them, the metrics read them.
//!
//! All Raft *groups* of a node share one log, whose files are *segments*. The writer makes a
//! *batch* of their requests durable at once. A group's *memory tail* is a copy of its newest
//! entries. `read` loads each counter separately, so the values may not agree with each other.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::histogram::{Histogram, HistogramCounts};

/// The log's counters at one time. Totals count from the opening of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Durations of the `fdatasync` calls on segments.
    pub syncs: HistogramCounts,
    /// How long the writer has worked on its current batch, including a switch of the segment. Zero
    /// while it is idle. It grows while the disk hangs.
    pub write_pending_for: Duration,
    /// Requests of groups that became durable.
    pub requests: u64,
    /// Appended entries that became durable.
    pub entries: u64,
    /// Bytes written, including framing, padding, checkpoints and moved entries.
    pub bytes: u64,
    /// Bytes of live entries that were moved forward from old segments.
    pub rewritten_bytes: u64,
    /// Segments started.
    pub rotations: u64,
    /// Segments started that had to wait for their file.
    pub rotation_stalls: u64,
    /// Bytes that currently wait for the writer.
    pub queue_bytes: u64,
    /// Requests that currently wait for the writer.
    pub queue_requests: u64,
    /// Segment files currently in use.
    pub segments: u64,
    /// Bytes of entries that are currently on disk and not purged.
    pub live_bytes: u64,
    /// Bytes of entries that are currently in the memory tails of all groups.
    pub memory_tail_bytes: u64,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) syncs: Histogram,
    /// When the writer started its current batch. Never locked during I/O.
    writing_since: Mutex<Option<Instant>>,
    pub(crate) requests: AtomicU64,
    pub(crate) entries: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) rewritten_bytes: AtomicU64,
    pub(crate) rotations: AtomicU64,
    pub(crate) rotation_stalls: AtomicU64,
    pub(crate) segments: AtomicU64,
    pub(crate) live_bytes: AtomicU64,
    pub(crate) memory_tail_bytes: AtomicU64,
    /// The number of the last durable batch. It is no metric: the engine reports it as the
    /// watermark. Unlike the counters, it is stored with `Release` and loaded with `Acquire`.
    pub(crate) durable_sequence: AtomicU64,
}

impl Counters {
    pub(crate) fn write_started(&self) {
        *self.writing_since.lock() = Some(Instant::now());
    }

    pub(crate) fn writer_idle(&self) {
        *self.writing_since.lock() = None;
    }

    pub(crate) fn read(&self, queue_bytes: u64, queue_requests: u64) -> LogStats {
        let writing_since = *self.writing_since.lock();
        LogStats {
            syncs: self.syncs.counts(),
            write_pending_for: writing_since.map_or(Duration::ZERO, |since| since.elapsed()),
            requests: self.requests.load(Relaxed),
            entries: self.entries.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            rewritten_bytes: self.rewritten_bytes.load(Relaxed),
            rotations: self.rotations.load(Relaxed),
            rotation_stalls: self.rotation_stalls.load(Relaxed),
            queue_bytes,
            queue_requests,
            segments: self.segments.load(Relaxed),
            live_bytes: self.live_bytes.load(Relaxed),
            memory_tail_bytes: self.memory_tail_bytes.load(Relaxed),
        }
    }
}
