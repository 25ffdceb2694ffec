//! Moves the live entries of the oldest segment forward, a limited amount with each write. Without
//! this, an idle or lagging group would keep old segments in use.
//!
//! A *segment* is one file of the log, which all groups share. An entry is *live* until it is
//! purged or truncated. The writer deletes a segment only when it has no live entry. This module
//! copies the entries into the writer's batch. The writer updates their locations once that batch
//! is durable.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BufMut;

use crate::format::{self, BatchBuffer, Location};
use crate::group::Group;
use crate::segment::SegmentFile;
use crate::{GroupId, LogEntry, LogError};

/// Maximum number of entries that one write moves.
const REWRITE_ENTRIES_MAX: usize = 4096;
/// Time after which one write reads no further entry. The appends of all groups wait for these
/// reads, and on a slow disk hundreds of them would outlast the leases of the leaders.
const REWRITE_READ_TIME_MAX: Duration = Duration::from_millis(10);

/// An entry that was copied into a batch, with its new location.
pub(crate) struct MovedEntry<E> {
    pub(crate) group: Arc<Group<E>>,
    pub(crate) index: u64,
    pub(crate) location: Location,
}

/// The process of emptying one segment. Owned by the writer thread.
pub(crate) struct Rewrite<E> {
    source: Arc<SegmentFile>,
    /// The indexes of each group that were live in `source` at the start, and are not copied yet.
    pending: VecDeque<(Arc<Group<E>>, Range<u64>)>,
}

impl<E: LogEntry> Rewrite<E> {
    /// Finds the live entries of `source`.
    pub(crate) fn new(source: Arc<SegmentFile>, groups: &BTreeMap<GroupId, Arc<Group<E>>>) -> Self {
        let mut pending = VecDeque::new();
        for group in groups.values() {
            let ranges = group.state.lock().written.ranges_in(source.number());
            pending.extend(ranges.into_iter().map(|range| (Arc::clone(group), range)));
        }
        Rewrite { source, pending }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    /// Adds the next entries to `batch`, after all other records. Skips entries that were purged,
    /// truncated or replaced in the meantime.
    ///
    /// They must come last. A purge or truncation later in the batch would remove an entry whose
    /// location the writer then updates.
    pub(crate) fn add_to(
        &mut self,
        batch: &mut BatchBuffer,
        bytes_max: u64,
    ) -> Result<Vec<MovedEntry<E>>, LogError> {
        let mut moved = Vec::new();
        let mut bytes = 0;
        let began = Instant::now();
        while bytes < bytes_max
            && moved.len() < REWRITE_ENTRIES_MAX
            && (moved.is_empty() || began.elapsed() < REWRITE_READ_TIME_MAX)
            && let Some((group, range)) = self.pending.front_mut()
        {
            let Some(index) = range.next() else {
                self.pending.pop_front();
                continue;
            };
            let source = group.state.lock().written.location(index);
            let Some(source) = source.filter(|source| source.segment == self.source.number())
            else {
                continue;
            };

            let payload = self.source.read_payload(source)?;
            let (_, _, encoded) =
                format::split_entry(&payload).ok_or_else(|| LogError::Corrupt {
                    path: self.source.path().to_owned(),
                    offset: u64::from(source.offset),
                    detail: format!("expected entry {index} of group {}", group.id),
                })?;

            let location = batch.record(|buffer| {
                // `true` gives the record the kind of a moved entry, not that of a new one.
                format::put_entry_prefix(buffer, group.id, index, true);
                buffer.put_slice(encoded);
            });
            bytes += location.record_bytes();
            moved.push(MovedEntry {
                group: Arc::clone(group),
                index,
                location,
            });
        }

        // Remove finished ranges, so that `is_done` is true without another write.
        while self
            .pending
            .front()
            .is_some_and(|(_, range)| range.is_empty())
        {
            self.pending.pop_front();
        }
        Ok(moved)
    }
}
