//! Reading a group's log, for copying it to another place.
//!
//! The log archive uses it. A *failed* entry is a committed one that the replica cannot apply. An
//! operator may *skip* it, and skipped entries then count as empty, also in a copy.

use std::io;

use bytes::Bytes;
use openraft::EntryPayload;

use super::Group;
use crate::machine::FailedEntry;
use crate::options::SkippedEntries;

/// Maximum bytes of entries that one call returns. A single larger entry is returned alone.
const READ_BYTES_MAX: u64 = 1 << 20;

/// Entries of a group's log.
#[derive(Debug, Clone)]
pub struct Entries {
    /// The proposed payloads with their indexes. Raft's own entries, such as memberships, and
    /// skipped entries are omitted.
    pub payloads: Vec<(u64, Bytes)>,
    /// The index after the last entry that was read.
    pub next: u64,
}

impl Group {
    /// Returns entries from `first` on, up to `last` at most. All of them must be applied on this
    /// replica. Returns `None` if the first one was purged. Blocks until the disk has answered.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn entries(&self, first: u64, last: u64) -> io::Result<Option<Entries>> {
        let log = &self.inner.log;
        let found = log.entries_limited(first, last.saturating_add(1), READ_BYTES_MAX);
        let mut entries = Entries {
            payloads: Vec::new(),
            next: first,
        };
        for record in found.map_err(io::Error::other)? {
            let entry = record.0;

            // The log returns only what it still has, so a later index means that `first` was
            // purged.
            if entry.log_id.index != entries.next {
                return Ok(None);
            }
            entries.next += 1;
            if let EntryPayload::Normal(payload) = entry.payload
                && !self.inner.options.skipped.contains(&entry.log_id)
            {
                entries.payloads.push((entry.log_id.index, payload.0));
            }
        }
        Ok((entries.next > first).then_some(entries))
    }

    /// The entry at which this replica has stopped applying, if it has.
    pub fn failed_entry(&self) -> Option<FailedEntry> {
        self.inner.progress.failed.borrow().clone()
    }

    /// The entries that this replica skips. They are fixed at its start.
    pub fn skipped(&self) -> &SkippedEntries {
        &self.inner.options.skipped
    }

    /// The index of the last entry that is applied on this replica, or 0 before the first one.
    pub fn applied_index(&self) -> u64 {
        let applied = self.inner.progress.applied.borrow();
        applied.map_or(0, |applied| applied.index)
    }
}
