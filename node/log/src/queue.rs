//! The queue from the groups to the writer thread: one FIFO of requests, bounded in bytes.
//!
//! Callers and the writer share the state under one lock. Invariants:
//! - The order of one group's requests is the order in which its visible state changed.
//! - The writer receives a committed value only together with everything that was queued before it.
//!   So the value never reaches the disk before its entry.
//!
//! A *committed value* is the id of a group's last committed entry. It need not be durable, so only
//! the newest one of each group is kept, and it joins the next write.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, OnceLock};
use std::thread::ThreadId;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use crate::group::Group;
use crate::{GroupId, LogError};

/// Fixed weight of a request in addition to its data. With it, the limit in bytes also limits the
/// number of requests.
const REQUEST_BYTES: u64 = 128;

/// A completion. Runs on the writer thread.
pub(crate) type Callback = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// A change to a group that must become durable. `generation` is the group's number of truncations
/// at the time when the change became visible. After the write, it tells whether a later truncation
/// has given these indexes to other entries, which must not count as durable.
pub(crate) enum Operation<E> {
    Append {
        entries: Vec<E>,
        generation: u64,
    },
    Vote(Bytes),
    Truncate {
        /// The last index that stays. `None` removes all entries.
        after: Option<u64>,
        /// The end of the log after the truncation: the index of the next entry.
        next: u64,
        generation: u64,
    },
    Purge {
        through: u64,
        /// Raft's encoded id of the entry `through`, which outlives that entry.
        log_id: Bytes,
    },
    Remove,
}

pub(crate) struct Request<E> {
    pub(crate) group: Arc<Group<E>>,
    pub(crate) operation: Operation<E>,
    pub(crate) on_durable: Option<Callback>,
    /// Bytes of the operation's data.
    pub(crate) bytes: u64,
}

impl<E> Request<E> {
    fn queue_bytes(&self) -> u64 {
        self.bytes + REQUEST_BYTES
    }

    pub(crate) fn complete(&mut self, result: Result<(), LogError>) {
        if let Some(on_durable) = self.on_durable.take() {
            on_durable(result);
        }
    }
}

/// A committed value that is written with the next batch.
pub(crate) type CommittedValue<E> = (Arc<Group<E>>, Bytes);

/// A step of [`crate::LogEngine::rewrite_all`]. Its channel gets a value when it is done.
pub(crate) enum RewriteStep {
    /// Stops the reuse of files, and prepares the next segment in a new one.
    Prepare(SyncSender<()>),
    /// Starts that segment, moves the live entries there, and deletes all earlier segments.
    Move(SyncSender<()>),
}

struct PendingRequests<E> {
    rewrite_step: Option<RewriteStep>,
    requests: VecDeque<Request<E>>,
    committed: HashMap<GroupId, CommittedValue<E>>,
    /// The writer sleeps on `work`. Only the first push wakes it, which saves system calls.
    writer_waiting: bool,
    /// The number of callers that sleep on `space`.
    callers_waiting: usize,
    closed: bool,
}

pub(crate) struct Queue<E> {
    waiting: Mutex<PendingRequests<E>>,
    work: Condvar,
    space: Condvar,
    /// The weight of the waiting requests. It changes under the lock, but is also read without it.
    bytes: AtomicU64,
    bytes_max: u64,
    writer: OnceLock<ThreadId>,
}

/// Whether more requests can follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueueState {
    /// More requests can follow. Without waiting, the writer may have received none.
    Open,
    /// The queue is closed. The writer has received the last requests.
    Closed,
}

impl<E> Queue<E> {
    pub(crate) fn new(bytes_max: u64) -> Self {
        let waiting = PendingRequests {
            rewrite_step: None,
            requests: VecDeque::new(),
            committed: HashMap::new(),
            writer_waiting: false,
            callers_waiting: 0,
            closed: false,
        };
        Queue {
            waiting: Mutex::new(waiting),
            work: Condvar::new(),
            space: Condvar::new(),
            bytes: AtomicU64::new(0),
            bytes_max,
            writer: OnceLock::new(),
        }
    }

    /// Registers the calling thread as the writer, which never waits for space. A completion may
    /// queue a request on that thread, and would otherwise wait for itself.
    pub(crate) fn register_writer(&self) {
        self.writer.get_or_init(|| std::thread::current().id());
    }

    /// Blocks while the queue is full. Must be called before locking a group, because the writer
    /// needs these locks to continue.
    pub(crate) fn wait_for_space(&self) {
        if self.bytes.load(Relaxed) < self.bytes_max
            || self.writer.get() == Some(&std::thread::current().id())
        {
            return;
        }
        let mut waiting = self.waiting.lock();
        waiting.callers_waiting += 1;
        while self.bytes.load(Relaxed) >= self.bytes_max && !waiting.closed {
            self.space.wait(&mut waiting);
        }
        waiting.callers_waiting -= 1;
    }

    /// Queues a request and wakes the writer. Returns the request if the queue is closed.
    /// It never blocks, so concurrent callers may exceed the limit by one request each.
    /// The caller holds the group's lock, which keeps the order of the group's requests.
    pub(crate) fn push(&self, request: Request<E>) -> Result<(), Request<E>> {
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Err(request);
        }
        self.bytes.fetch_add(request.queue_bytes(), Relaxed);
        waiting.requests.push_back(request);
        if std::mem::take(&mut waiting.writer_waiting) {
            drop(waiting);
            self.work.notify_one();
        }
        Ok(())
    }

    /// Queues a step and wakes the writer. Drops it if the queue is closed, which ends its caller's
    /// wait. The engine runs one step at a time, so none is replaced.
    pub(crate) fn set_rewrite_step(&self, step: RewriteStep) {
        let mut waiting = self.waiting.lock();
        if !waiting.closed {
            waiting.rewrite_step = Some(step);
        }
        drop(waiting);
        self.work.notify_one();
    }

    pub(crate) fn take_rewrite_step(&self) -> Option<RewriteStep> {
        self.waiting.lock().rewrite_step.take()
    }

    /// Stores a committed value for the next write and replaces an older value of the group. Does
    /// not wake the writer. Returns false if the queue is closed.
    pub(crate) fn set_committed(&self, id: GroupId, group: Arc<Group<E>>, value: Bytes) -> bool {
        let mut waiting = self.waiting.lock();
        if !waiting.closed {
            waiting.committed.insert(id, (group, value));
        }
        !waiting.closed
    }

    /// Moves all waiting requests and committed values to the writer. With `wait`, returns only
    /// when there are requests or a rewrite step, or the queue is closed. Committed values alone do
    /// not cause a write.
    pub(crate) fn dequeue(
        &self,
        requests: &mut VecDeque<Request<E>>,
        committed: &mut Vec<CommittedValue<E>>,
        wait: bool,
    ) -> QueueState {
        let mut waiting = self.waiting.lock();
        while wait
            && waiting.requests.is_empty()
            && waiting.rewrite_step.is_none()
            && !waiting.closed
        {
            waiting.writer_waiting = true;
            self.work.wait(&mut waiting);
        }
        waiting.writer_waiting = false;

        let dequeued_bytes: u64 = waiting.requests.iter().map(Request::queue_bytes).sum();
        debug_assert_eq!(
            self.bytes.load(Relaxed),
            dequeued_bytes,
            "`bytes` counts the waiting requests"
        );
        self.bytes.fetch_sub(dequeued_bytes, Relaxed);
        if requests.is_empty() {
            std::mem::swap(requests, &mut waiting.requests);
        } else {
            requests.append(&mut waiting.requests);
        }
        // Committed values are taken only if a write follows: for requests, or the last one at
        // shutdown.
        if !requests.is_empty() || waiting.closed {
            committed.extend(waiting.committed.drain().map(|(_, committed)| committed));
        }

        if waiting.callers_waiting > 0 {
            self.space.notify_all();
        }
        if waiting.closed {
            QueueState::Closed
        } else {
            QueueState::Open
        }
    }

    /// Closes the queue for new requests. The writer can still take the waiting ones.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        waiting.rewrite_step = None;
        waiting.writer_waiting = false;
        drop(waiting);
        self.work.notify_all();
        self.space.notify_all();
    }

    /// Returns the bytes and the number of waiting requests.
    pub(crate) fn depth(&self) -> (u64, u64) {
        (
            self.bytes.load(Relaxed),
            self.waiting.lock().requests.len() as u64,
        )
    }
}
