//! The state of one Raft group's log as readers see it, with the changes that still wait for the disk.
//!
//! The log has the entries `first..next`. The newest of them, the *tail*, are in memory. For example,
//! with `first` 10, `tail_first` 90, `durable_next` 98 and `next` 100, the entries 10 to 89 are only on
//! disk, and 98 and 99 only in memory.
//!
//! The group's lock protects the state. Invariants: `first ≤ tail_first ≤ next` and
//! `first ≤ durable_next`. Entries from `tail_first` on are in memory. Entries before `tail_first`
//! are durable, and no queued request except a purge changes them.
//!
//! `GroupLog` changes this state and queues the same change for the writer thread, which reports
//! back with `mark_durable`. A *truncation* removes the newest entries, a *purge* the oldest.
//! *Eviction* only drops entries from memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::index::WrittenState;
use crate::stats::Counters;
use crate::{GroupId, LogEntry, LogError};

pub(crate) struct Group<E> {
    pub(crate) id: GroupId,
    pub(crate) state: Mutex<GroupState<E>>,
}

pub(crate) struct GroupState<E> {
    /// The index of the first entry.
    pub(crate) first: u64,
    /// The index of `tail[0]`.
    pub(crate) tail_first: u64,
    pub(crate) tail: VecDeque<E>,
    pub(crate) tail_bytes: u64,
    /// Entries below this are durable.
    durable_next: u64,
    /// Number of truncations so far. A completion compares it to find out whether its entries are
    /// still part of the visible log.
    pub(crate) generation: u64,
    /// The last durable vote. The log does not interpret its bytes.
    pub(crate) vote: Option<Bytes>,
    /// The committed log id. It is visible at once, and reaches the disk with the next write.
    pub(crate) committed: Option<Bytes>,
    /// The last purged index, and its log id.
    pub(crate) purged: Option<(u64, Bytes)>,
    removed: bool,
    /// The state on disk, which follows the state above.
    pub(crate) written: WrittenState,
}

impl<E: LogEntry> Group<E> {
    /// Creates a group from its recovered state.
    pub(crate) fn recovered(id: GroupId, written: WrittenState) -> Arc<Self> {
        let state = GroupState {
            first: written.first(),
            tail_first: written.next(),
            tail: VecDeque::new(),
            tail_bytes: 0,
            durable_next: written.next(),
            generation: 0,
            vote: written.vote.clone(),
            committed: written.committed.clone(),
            purged: written.purged.clone(),
            removed: false,
            written,
        };
        Arc::new(Group {
            id,
            state: Mutex::new(state),
        })
    }
}

impl<E: LogEntry> GroupState<E> {
    pub(crate) fn next(&self) -> u64 {
        self.tail_first + self.tail.len() as u64
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed
    }

    fn debug_check(&self) {
        debug_assert!(
            self.first <= self.tail_first,
            "no purged entry is in memory"
        );
        debug_assert!(
            self.tail_first <= self.durable_next,
            "an entry leaves memory only after it is durable"
        );
        debug_assert!(
            self.durable_next <= self.next() || self.removed,
            "only entries of the log count as durable"
        );
        debug_assert!(
            self.tail_bytes == 0 || !self.tail.is_empty(),
            "`tail_bytes` counts the entries in memory"
        );
    }

    fn push(&mut self, entry: E, counters: &Counters) {
        let bytes = entry.weight_bytes() as u64;
        self.tail_bytes += bytes;
        counters.memory_tail_bytes.fetch_add(bytes, Relaxed);
        self.tail.push_back(entry);
    }

    /// Subtracts an entry that has left the tail from the memory in use. Returns its bytes.
    fn uncount(&mut self, entry: &E, counters: &Counters) -> u64 {
        let bytes = entry.weight_bytes() as u64;
        self.tail_bytes -= bytes;
        counters.memory_tail_bytes.fetch_sub(bytes, Relaxed);
        bytes
    }

    /// Adds entries that continue the log.
    pub(crate) fn append(
        &mut self,
        id: GroupId,
        entries: &[E],
        counters: &Counters,
    ) -> Result<(), LogError> {
        let Some(start) = entries.first().map(LogEntry::index) else {
            return Ok(());
        };

        // An empty log may begin at any index that is not purged.
        let empty = self.first == self.next();
        if !empty || start < self.first {
            self.require_index(id, self.next(), start)?;
        }
        for (expected, entry) in (start..).zip(entries) {
            self.require_index(id, expected, entry.index())?;
        }

        if empty {
            (self.first, self.tail_first, self.durable_next) = (start, start, start);
        }
        entries
            .iter()
            .for_each(|entry| self.push(entry.clone(), counters));
        self.debug_check();
        Ok(())
    }

    fn require_index(&self, group: GroupId, expected: u64, found: u64) -> Result<(), LogError> {
        if expected == found {
            Ok(())
        } else {
            Err(LogError::NotContiguous {
                group,
                expected,
                found,
            })
        }
    }

    /// Removes the entries after an index, or all of them for `None`.
    pub(crate) fn truncate_after(&mut self, after: Option<u64>, counters: &Counters) {
        let next = after
            .map_or(0, |index| index.saturating_add(1))
            .clamp(self.first, self.next());
        while self.next() > next {
            match self.tail.pop_back() {
                Some(entry) => _ = self.uncount(&entry, counters),
                // The tail is used up: the remaining entries to remove are only on disk.
                None => self.tail_first = next,
            }
        }
        self.durable_next = self.durable_next.min(next);
        self.generation += 1;
        self.debug_check();
    }

    /// Removes the entries through an index, which may be beyond the last entry.
    pub(crate) fn purge(&mut self, through: u64, log_id: Bytes, counters: &Counters) {
        self.first = self.first.max(through.saturating_add(1));
        while self.tail_first < self.first {
            match self.tail.pop_front() {
                Some(entry) => {
                    self.uncount(&entry, counters);
                    self.tail_first += 1;
                }
                // The purge passes the last entry, so the empty log continues after it.
                None => self.tail_first = self.first,
            }
        }
        self.durable_next = self.durable_next.max(self.first);
        self.purged = Some((through, log_id));
        self.debug_check();
    }

    /// Marks the group as removed, and frees its tail.
    pub(crate) fn remove(&mut self, counters: &Counters) {
        counters
            .memory_tail_bytes
            .fetch_sub(self.tail_bytes, Relaxed);
        self.tail_bytes = 0;
        self.tail.clear();
        self.tail_first = self.first;
        self.removed = true;
    }

    /// Records that a change is durable. The change was made visible in `generation` and ended the
    /// log at `next`.
    pub(crate) fn mark_durable(&mut self, generation: u64, next: u64) {
        // After a later truncation, these indexes may belong to new entries that are not durable
        // yet. The truncation's own report then advances `durable_next`.
        if self.generation == generation {
            self.durable_next = self.durable_next.max(next);
        }
        self.debug_check();
    }

    /// Makes a vote visible. Call it only once the vote is durable.
    pub(crate) fn publish_vote(&mut self, vote: Bytes) {
        self.vote = Some(vote);
    }

    /// Bytes of memory that [`GroupState::evict`] could free.
    pub(crate) fn evictable_bytes(&self) -> u64 {
        if self.durable_next == self.next() {
            return self.tail_bytes;
        }
        let durable = self.durable_next.saturating_sub(self.tail_first);
        self.tail
            .iter()
            .take(durable as usize)
            .map(|entry| entry.weight_bytes() as u64)
            .sum()
    }

    /// Removes the oldest durable entries from memory until `bytes` are freed.
    pub(crate) fn evict(&mut self, bytes: u64, counters: &Counters) {
        let mut freed = 0;
        while freed < bytes && self.tail_first < self.durable_next {
            let Some(entry) = self.tail.pop_front() else {
                return;
            };
            debug_assert!(
                self.written.location(self.tail_first).is_some(),
                "an evicted entry can be read from disk"
            );
            freed += self.uncount(&entry, counters);
            self.tail_first += 1;
        }
    }
}
