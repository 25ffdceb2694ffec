//! The log of a node: opening, groups, counters, shutdown.
//!
//! All Raft groups of a node share one log in *segment* files. One writer thread stores their
//! requests in *batches*, each with one sync. A *completion* is the callback that reports a request
//! as durable. It runs on the writer thread, so a call from it that waits for the writer would
//! never return. After a failed write the log is *poisoned*, and rejects all requests.
//!
//! A *scrub* reads stored batches in the background to find damage early.
//!
//! This module owns the set of groups, `Shared::groups`. A group leaves the set under the same lock
//! under which its removal is queued, so a new group with the same id is written after the removal.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use parking_lot::Mutex;

use crate::group::Group;
use crate::group_log::GroupLog;
use crate::index::WrittenState;
use crate::options::LogOptions;
use crate::poison::Poison;
use crate::queue::{Operation, Queue, Request, RewriteStep};
use crate::scrub::LogScrub;
use crate::segment::SegmentSet;
use crate::shared::Shared;
use crate::stats::{Counters, LogStats};
use crate::writer::Writer;
use crate::{GroupId, LogEntry, LogError, recovery};

/// The log of a node. Clones share it; dropping the last clone shuts it down.
pub struct LogEngine<E: LogEntry> {
    owner: Arc<Owner<E>>,
}

impl<E: LogEntry> Clone for LogEngine<E> {
    fn clone(&self) -> Self {
        LogEngine {
            owner: Arc::clone(&self.owner),
        }
    }
}

impl<E: LogEntry> std::fmt::Debug for LogEngine<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogEngine")
            .field("options", &self.owner.options)
            .finish_non_exhaustive()
    }
}

struct Owner<E: LogEntry> {
    shared: Arc<Shared<E>>,
    options: LogOptions,
    writer: Mutex<Option<JoinHandle<()>>>,
    /// [`LogEngine::rewrite_all`] holds this lock while it runs.
    rewriting: Mutex<()>,
}

impl<E: LogEntry> LogEngine<E> {
    /// Opens the log in `options.dir`, recovers the durable state and starts the writer thread.
    ///
    /// # Errors
    /// `Locked` if another process has the log open. `Corrupt` if durable data is damaged; the
    /// error names the file and the offset.
    pub fn open(options: LogOptions) -> Result<Self, LogError> {
        options.validate()?;
        let recovered = recovery::recover(&options)?;
        let groups = recovered
            .groups
            .into_iter()
            .map(|(id, written)| (id, Group::recovered(id, written)));
        let groups: HashMap<GroupId, Arc<Group<E>>> = groups.collect();

        let shared = Arc::new(Shared {
            queue: Queue::new(options.queue_bytes_max),
            poison: Arc::new(Poison::new(Arc::clone(&options.on_fatal))),
            segments: SegmentSet::default(),
            counters: Counters::default(),
            groups: Mutex::new(groups.clone()),
        });

        let writer = Writer::new(Arc::clone(&shared), &options, recovered.files, groups)?;
        let writer = std::thread::Builder::new()
            .name("carillon-log".to_owned())
            .spawn(move || writer.run())
            .map_err(LogError::io("start the writer thread for", &options.dir))?;
        Ok(LogEngine {
            owner: Arc::new(Owner {
                shared,
                options,
                writer: Mutex::new(Some(writer)),
                rewriting: Mutex::new(()),
            }),
        })
    }

    /// Returns the log of group `id`, which is empty if the group is unknown.
    pub fn group(&self, id: GroupId) -> GroupLog<E> {
        let shared = &self.owner.shared;
        let mut groups = shared.groups.lock();
        let group = groups
            .entry(id)
            .or_insert_with(|| Group::recovered(id, WrittenState::default()));
        GroupLog {
            group: Arc::clone(group),
            shared: Arc::clone(shared),
        }
    }

    /// Returns the ids of all groups in ascending order.
    pub fn groups(&self) -> Vec<GroupId> {
        let mut ids: Vec<GroupId> = self.owner.shared.groups.lock().keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Removes a group with all of its state, and blocks until the removal is durable (a few
    /// milliseconds). All later calls on the group's handles fail. Must not be called from a
    /// completion.
    ///
    /// # Errors
    /// `Poisoned` or `Closed`. Removing an unknown group is not an error.
    pub fn remove_group(&self, id: GroupId) -> Result<(), LogError> {
        let shared = &self.owner.shared;
        shared.poison.check()?;
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        {
            let mut groups = shared.groups.lock();
            let Some(group) = groups.remove(&id) else {
                return Ok(());
            };
            // Keep the lock until the removal is queued, so that no request of this group follows it.
            let mut state = group.state.lock();
            state.remove(&shared.counters);
            let request = Request {
                group: Arc::clone(&group),
                operation: Operation::Remove,
                on_durable: Some(Box::new(move |result| _ = sender.send(result))),
                bytes: 0,
            };
            shared
                .queue
                .push(request)
                .map_err(|_| shared.closed_error())?;
        }
        receiver
            .recv()
            .unwrap_or_else(|_| Err(shared.closed_error()))
    }

    /// Moves all live entries to new files. Afterwards no file has an entry that was purged,
    /// truncated or removed before the call. Blocks, while writes continue; must not be called from
    /// a completion.
    ///
    /// # Errors
    /// `Poisoned` or `Closed`.
    pub fn rewrite_all(&self) -> Result<(), LogError> {
        let shared = &self.owner.shared;
        let _one_at_a_time = self.owner.rewriting.lock();
        // The erasure of a user calls this. The first step stops the reuse of files, which would
        // keep old bytes. The writer takes all earlier requests before the second step, so their
        // purges count.
        for step in [RewriteStep::Prepare, RewriteStep::Move] {
            let (done, receiver) = std::sync::mpsc::sync_channel(1);
            shared.queue.set_rewrite_step(step(done));
            receiver.recv().map_err(|_| shared.closed_error())?;
        }
        Ok(())
    }

    /// The number of the last durable batch, counted from 1 over the life of the log. It includes
    /// each request whose completion has run.
    pub fn durable_sequence(&self) -> u64 {
        let counters = &self.owner.shared.counters;
        counters.durable_sequence.load(Ordering::Acquire)
    }

    /// Starts a pass over all batches that are durable now. `None` if there are none.
    pub fn start_scrub(&self) -> Option<LogScrub> {
        LogScrub::new(self.durable_sequence())
    }

    /// Reads about `bytes_max` bytes of a pass, and checks them. Returns the rest of the pass.
    ///
    /// # Errors
    /// `Corrupt` or `Io`. The log stays usable.
    pub fn scrub(&self, scrub: LogScrub, bytes_max: u64) -> Result<Option<LogScrub>, LogError> {
        scrub.step(&self.owner.shared.segments, bytes_max)
    }

    /// Returns the current counters. Does not block while the disk hangs.
    pub fn stats(&self) -> LogStats {
        let shared = &self.owner.shared;
        let (queue_bytes, queue_requests) = shared.queue.depth();
        shared.counters.read(queue_bytes, queue_requests)
    }

    /// Writes all queued requests, syncs, marks the end of the log and stops the threads. Later
    /// calls fail with `Closed`. Blocks; must not be called from a completion.
    ///
    /// # Errors
    /// `Poisoned` if the log failed earlier or during the shutdown.
    pub fn shutdown(&self) -> Result<(), LogError> {
        self.owner.shutdown()
    }
}

impl<E: LogEntry> Owner<E> {
    fn shutdown(&self) -> Result<(), LogError> {
        self.shared.queue.close();
        let writer = self.writer.lock().take();
        // A completion may drop the last handle on the writer thread, which cannot join itself. An
        // error of the join is a panic of that thread.
        if let Some(writer) = writer
            && writer.thread().id() != std::thread::current().id()
            && writer.join().is_err()
        {
            self.shared.poison.set(&LogError::Closed);
        }
        self.shared.poison.check()
    }
}

impl<E: LogEntry> Drop for Owner<E> {
    fn drop(&mut self) {
        if let Err(error) = self.shutdown() {
            tracing::error!(%error, "Raft log did not shut down cleanly");
        }
    }
}
