//! The interface for one Raft group. Changes are visible at once and queued for the writer in the
//! same order. Only a vote becomes visible after it is durable.
//!
//! All groups of a node share one writer thread. A replica must not act on a vote that a crash
//! could undo, because it might then vote twice in one term. Entries may be read early, because
//! Raft counts them only after their completion, the callback `on_durable`.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::group::{Group, GroupState};
use crate::queue::{Callback, Operation, Request};
use crate::shared::Shared;
use crate::stats::Counters;
use crate::{GroupId, LogEntry, LogError, read};

/// Maximum weight of one call in bytes. The weight of an entry is its memory, which is close to its
/// encoded length.
const CALL_BYTES_MAX: u64 = 512 << 20;

/// A handle to the log of one Raft group. Clones share the log.
///
/// Methods with an `on_durable` parameter run it on the writer thread after the `fdatasync` that
/// covers the call. Completions run in the order of the calls over all groups. They must be cheap
/// and must not call anything that waits for the log. If the method returns an error, `on_durable`
/// is dropped without being called. Calls block while `queue_bytes_max` bytes wait for the writer.
pub struct GroupLog<E: LogEntry> {
    pub(crate) group: Arc<Group<E>>,
    pub(crate) shared: Arc<Shared<E>>,
}

impl<E: LogEntry> Clone for GroupLog<E> {
    fn clone(&self) -> Self {
        GroupLog {
            group: Arc::clone(&self.group),
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<E: LogEntry> std::fmt::Debug for GroupLog<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupLog")
            .field("group", &self.group.id)
            .finish_non_exhaustive()
    }
}

impl<E: LogEntry> GroupLog<E> {
    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.group.id
    }

    /// Appends entries that continue the log. They are readable when this returns, before they are
    /// durable. The first entry of an empty log may have any index above the purged ones.
    ///
    /// # Errors
    /// `NotContiguous`, or `TooLarge` above 512 MiB. The log is then unchanged.
    pub fn append(
        &self,
        entries: Vec<E>,
        on_durable: impl FnOnce(Result<(), LogError>) + Send + 'static,
    ) -> Result<(), LogError> {
        let bytes = entries
            .iter()
            .map(|entry| entry.weight_bytes() as u64)
            .sum();
        self.submit(bytes, Some(Box::new(on_durable)), |id, state, counters| {
            state.append(id, &entries, counters)?;
            // `generation` counts truncations. By it, the completion finds out whether these
            // indexes still belong to these entries.
            Ok(Operation::Append {
                entries,
                generation: state.generation,
            })
        })
    }

    /// Saves the vote (opaque to the log). Readers see the vote only after it is durable.
    pub fn save_vote(
        &self,
        vote: Bytes,
        on_durable: impl FnOnce(Result<(), LogError>) + Send + 'static,
    ) -> Result<(), LogError> {
        self.submit(vote.len() as u64, Some(Box::new(on_durable)), |_, _, _| {
            Ok(Operation::Vote(vote))
        })
    }

    /// The last durable vote.
    pub fn vote(&self) -> Option<Bytes> {
        self.group.state.lock().vote.clone()
    }

    /// Saves the committed log id (opaque to the log). It is visible at once and goes to disk with
    /// the next write of any group. It never causes a write.
    pub fn save_committed(&self, committed: Bytes) -> Result<(), LogError> {
        self.check_bytes(committed.len() as u64)?;
        self.shared.poison.check()?;
        let mut state = self.usable_state()?;
        state.committed = Some(committed.clone());
        let saved =
            self.shared
                .queue
                .set_committed(self.group.id, Arc::clone(&self.group), committed);
        if saved {
            Ok(())
        } else {
            Err(self.shared.closed_error())
        }
    }

    /// The committed log id that was saved last.
    pub fn committed(&self) -> Option<Bytes> {
        self.group.state.lock().committed.clone()
    }

    /// Removes all entries with an index above `after`, or all entries if `after` is `None`.
    pub fn truncate_after(
        &self,
        after: Option<u64>,
        on_durable: impl FnOnce(Result<(), LogError>) + Send + 'static,
    ) -> Result<(), LogError> {
        self.submit(0, Some(Box::new(on_durable)), |_, state, counters| {
            state.truncate_after(after, counters);
            Ok(Operation::Truncate {
                after,
                next: state.next(),
                generation: state.generation,
            })
        })
    }

    /// Removes all entries through index `through`, which may be beyond the last entry, and stores
    /// its log id (opaque to the log). Does not wait, so a crash may bring the entries back. Does
    /// nothing if the log is already purged through `through`.
    pub fn purge(&self, through: u64, log_id: Bytes) -> Result<(), LogError> {
        self.submit(log_id.len() as u64, None, |_, state, counters| {
            // An older purge repeats the current one, so that the purged position never goes back.
            let (through, log_id) = match &state.purged {
                Some((purged, purged_id)) if *purged >= through => (*purged, purged_id.clone()),
                _ => (through, log_id),
            };
            state.purge(through, log_id.clone(), counters);
            Ok(Operation::Purge { through, log_id })
        })
    }

    /// The last purged index and its log id.
    pub fn purged(&self) -> Option<(u64, Bytes)> {
        self.group.state.lock().purged.clone()
    }

    /// The index of the first entry; `None` when the log is empty.
    pub fn first_index(&self) -> Option<u64> {
        let state = self.group.state.lock();
        (state.first < state.next()).then_some(state.first)
    }

    /// The index of the last entry; `None` when the log is empty.
    pub fn last_index(&self) -> Option<u64> {
        let state = self.group.state.lock();
        (state.first < state.next()).then(|| state.next() - 1)
    }

    /// Returns the first index of the longest run of newest entries that has at most `bytes_max`
    /// bytes on disk. Returns the index after the last entry if that entry alone is larger. Entries
    /// that are not on disk yet are not counted. The time is proportional to the number of entries
    /// in the run.
    pub fn first_of_last(&self, bytes_max: u64) -> u64 {
        self.group.state.lock().written.first_of_last(bytes_max)
    }

    /// The last entry; `None` when the log is empty.
    ///
    /// # Errors
    /// If the entry must be read from disk and this fails.
    pub fn last_entry(&self) -> Result<Option<E>, LogError> {
        match self.last_index() {
            Some(last) => Ok(self.entries(last..last.saturating_add(1))?.pop()),
            None => Ok(None),
        }
    }

    /// Returns the existing entries of `range`. Reads entries that are no longer in memory from
    /// disk.
    pub fn entries(&self, range: Range<u64>) -> Result<Vec<E>, LogError> {
        read::entries(&self.shared, &self.group, range, u64::MAX)
    }

    /// Returns the first entries of `start..end`, up to about `bytes_max` bytes. Returns at least
    /// one entry if the range contains any.
    pub fn entries_limited(
        &self,
        start: u64,
        end: u64,
        bytes_max: u64,
    ) -> Result<Vec<E>, LogError> {
        read::entries(&self.shared, &self.group, start..end, bytes_max)
    }

    /// Bytes of this group's entries in memory.
    pub fn memory_bytes(&self) -> u64 {
        self.group.state.lock().tail_bytes
    }

    fn check_bytes(&self, bytes: u64) -> Result<(), LogError> {
        if bytes <= CALL_BYTES_MAX {
            return Ok(());
        }
        Err(LogError::TooLarge {
            group: self.group.id,
            bytes,
            bytes_max: CALL_BYTES_MAX,
        })
    }

    fn usable_state(&self) -> Result<parking_lot::MutexGuard<'_, GroupState<E>>, LogError> {
        let state = self.group.state.lock();
        if state.is_removed() {
            Err(LogError::GroupRemoved {
                group: self.group.id,
            })
        } else {
            Ok(state)
        }
    }

    /// Makes a change visible and queues it, both under the group's lock.
    fn submit(
        &self,
        bytes: u64,
        on_durable: Option<Callback>,
        change: impl FnOnce(GroupId, &mut GroupState<E>, &Counters) -> Result<Operation<E>, LogError>,
    ) -> Result<(), LogError> {
        self.check_bytes(bytes)?;
        // The first fatal error poisons the log, which then rejects all changes.
        self.shared.poison.check()?;
        // Wait before taking the group's lock: the writer needs that lock to empty the queue. The
        // lock is then held through the push, so that the queue has the order of the visible
        // changes.
        self.shared.queue.wait_for_space();
        let mut state = self.usable_state()?;
        let operation = change(self.group.id, &mut state, &self.shared.counters)?;
        let request = Request {
            group: Arc::clone(&self.group),
            operation,
            on_durable,
            bytes,
        };
        self.shared
            .queue
            .push(request)
            .map_err(|_| self.shared.closed_error())
    }
}
