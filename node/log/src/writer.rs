//! The writer thread: takes the waiting requests, writes them as one batch, syncs, and runs the
//! completions.
//!
//! The writer owns the files, the state on disk (`WrittenState` of each group) and the completions.
//! Invariants: at most one write is not durable yet. Completions run in the order of the requests.
//! After a failed write, the writer writes nothing else.
//!
//! The log is a series of *segment* files. The writer appends to the *active* one; the earlier ones
//! are *sealed*. Each new segment starts with a *checkpoint*, the state of all groups without their
//! entries. So the oldest segment can be deleted once it has no *live* entry, one that is not
//! purged or truncated. A *rewrite* copies its last live entries to the active segment.
//!
//! A *completion* is the callback of a request. A *committed value* is the id of a group's last
//! committed entry, which only joins other writes.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::mpsc::SyncSender;
use std::time::Instant;

use crate::allocator::Allocator;
use crate::format::{BatchBuffer, DATA_START, Position, Record, SegmentNumber, put_entry_prefix};
use crate::group::Group;
use crate::index::LiveBytes;
use crate::options::LogOptions;
use crate::queue::{CommittedValue, Operation, QueueState, Request, RewriteStep};
use crate::recovery::{DirLock, RecoveredFiles};
use crate::rewrite::{MovedEntry, Rewrite};
use crate::segment::SegmentFile;
use crate::shared::Shared;
use crate::watermark::WatermarkFile;
use crate::{GroupId, LogEntry, LogError, failpoint};

/// A segment is full if less than this fraction (1/16) of it is free. The last batch may exceed the
/// segment's size.
const ROTATE_FREE_FRACTION: u64 = 16;
/// Eviction frees memory down to this many eighths of the limit, so that it runs rarely.
const EVICT_TO_EIGHTHS: u64 = 7;

/// A full segment, and the end of its batches.
struct SealedSegment {
    file: Arc<SegmentFile>,
    end: u64,
}

pub(crate) struct Writer<E: LogEntry> {
    shared: Arc<Shared<E>>,
    allocator: Allocator,
    groups: BTreeMap<GroupId, Arc<Group<E>>>,
    /// Full segments, oldest first.
    sealed: VecDeque<SealedSegment>,
    active: Arc<SegmentFile>,
    /// Offset of the next batch in the active segment.
    offset: u64,
    /// Half of the active segment is used, and the allocator was told that the next one is needed
    /// soon.
    hurried: bool,
    /// End of the last durable batch.
    durable: Position,
    next_sequence: u64,
    /// Stores the number of the last durable batch, so that recovery notices a lost end of the log.
    watermark: WatermarkFile,
    live: LiveBytes,
    batch: BatchBuffer,
    /// The running rewrite of the oldest segment. Each write copies some of its entries.
    rewrite: Option<Rewrite<E>>,
    /// All segments before this one must be deleted, and then the channel gets a value.
    rewrite_before: Option<(SegmentNumber, SyncSender<()>)>,
    options: LogOptions,
    /// Dropped last, after both threads have stopped using the files.
    _lock: DirLock,
}

impl<E: LogEntry> Writer<E> {
    /// Continues with the recovered files, or starts the first segment.
    pub(crate) fn new(
        shared: Arc<Shared<E>>,
        options: &LogOptions,
        files: RecoveredFiles,
        groups: HashMap<GroupId, Arc<Group<E>>>,
    ) -> Result<Self, LogError> {
        let mut allocator = Allocator::start(options, Arc::clone(&shared.poison))?;
        let mut segments = files.segments;
        if segments.is_empty() {
            segments.push((
                Arc::new(allocator.allocate(SegmentNumber(1))?.file),
                DATA_START,
            ));
        }
        segments
            .iter()
            .for_each(|(file, _)| shared.segments.insert(Arc::clone(file)));
        let (active, offset) = segments.pop().expect("at least one segment");
        allocator.prepare(active.number().next())?;

        let writer = Writer {
            shared,
            allocator,
            groups: groups.into_iter().collect(),
            sealed: segments
                .into_iter()
                .map(|(file, end)| SealedSegment { file, end })
                .collect(),
            offset,
            hurried: false,
            durable: Position {
                segment: active.number(),
                offset,
            },
            active,
            next_sequence: files.next_sequence,
            watermark: files.watermark,
            live: files.live,
            batch: BatchBuffer::new(),
            rewrite: None,
            rewrite_before: None,
            options: options.clone(),
            _lock: files.lock,
        };
        writer.count_segments();
        let durable_sequence = &writer.shared.counters.durable_sequence;
        durable_sequence.store(writer.next_sequence - 1, Release);
        Ok(writer)
    }

    /// The thread's main function. Returns when the queue is closed and empty, or when a write
    /// fails.
    pub(crate) fn run(mut self) {
        self.shared.queue.register_writer();
        let mut backlog = VecDeque::new();
        let mut writing = Vec::new();
        let outcome = catch_unwind(AssertUnwindSafe(|| self.serve(&mut backlog, &mut writing)));
        let outcome = outcome.unwrap_or_else(|_| {
            let source = std::io::Error::other("the writer thread panicked");
            Err(LogError::Io {
                action: "write to",
                path: self.options.dir.clone(),
                source,
            })
        });

        // After a failure, all waiting requests get the error.
        if let Err(error) = outcome {
            self.shared.poison.set(&error);
            self.shared.queue.close();
            self.shared
                .queue
                .dequeue(&mut backlog, &mut Vec::new(), false);
            writing.extend(backlog);
            writing
                .iter_mut()
                .for_each(|request| request.complete(Err(self.shared.closed_error())));
        }
        self.shared.counters.writer_idle();
        self.allocator.stop();
    }

    /// Writes batches until the queue is closed. `backlog` and `writing` belong to the caller, which
    /// fails their requests after an error or a panic.
    fn serve(
        &mut self,
        backlog: &mut VecDeque<Request<E>>,
        writing: &mut Vec<Request<E>>,
    ) -> Result<(), LogError> {
        let mut committed = Vec::new();
        loop {
            self.shared.counters.writer_idle();
            // During a rewrite, do not wait for requests: an idle log must finish it, too.
            let queue_state =
                self.shared
                    .queue
                    .dequeue(backlog, &mut committed, self.rewrite.is_none());
            // The allocator's thread may have failed meanwhile.
            self.shared.poison.check()?;

            while !backlog.is_empty() {
                writing.extend(backlog.drain(..self.batch_len(backlog)));
                // Committed values join the last batch, so they never reach the disk before their
                // entries.
                let values = if backlog.is_empty() {
                    std::mem::take(&mut committed)
                } else {
                    Vec::new()
                };
                self.write(writing, values)?;
            }
            if queue_state == QueueState::Closed {
                return self.close(writing, committed);
            }
            debug_assert!(
                committed.is_empty(),
                "committed values are written with the requests that were queued before them"
            );

            if let Some(step) = self.shared.queue.take_rewrite_step() {
                self.run_rewrite_step(step)?;
            }
            if self.rewrite.is_some() {
                self.write(writing, Vec::new())?;
            }
        }
    }

    /// Runs a step of `rewrite_all`, which removes all old bytes from the files. It stops the reuse
    /// of files, because a reused file keeps such bytes.
    fn run_rewrite_step(&mut self, step: RewriteStep) -> Result<(), LogError> {
        match step {
            RewriteStep::Prepare(done) => {
                self.allocator.set_recycling(false)?;
                // The file that is prepared may be a reused one. The new one replaces it.
                self.allocator.prepare(self.active.number().next())?;
                self.hurried = false;
                self.allocator.confirm(done)
            }
            RewriteStep::Move(done) => {
                self.shared.counters.write_started();
                self.rotate()?;
                self.rewrite_before = Some((self.active.number(), done));
                self.reclaim()
            }
        }
    }

    /// Returns the number of waiting requests that fit into one batch. The last one may exceed the
    /// limit, so that a request of any size is written.
    fn batch_len(&self, backlog: &VecDeque<Request<E>>) -> usize {
        let mut bytes = 0;
        let fits = backlog.iter().take_while(|request| {
            let fits = bytes < self.options.batch_bytes_max;
            bytes += request.bytes;
            fits
        });
        fits.count()
    }

    /// Writes the requests and makes them durable. `requests` is empty afterwards.
    fn write(
        &mut self,
        requests: &mut Vec<Request<E>>,
        committed: Vec<CommittedValue<E>>,
    ) -> Result<(), LogError> {
        self.shared.counters.write_started();
        if self.is_full() {
            self.rotate()?;
        } else if !self.hurried && self.offset >= self.options.segment_bytes / 2 {
            self.hurried = true;
            self.allocator.hurry();
        }

        self.batch.start(self.active.epoch(), self.offset);
        requests.iter().for_each(|request| self.encode(request));
        committed
            .into_iter()
            .for_each(|(group, value)| self.encode_committed(&group, value));
        let moved = match &mut self.rewrite {
            Some(rewrite) => {
                rewrite.add_to(&mut self.batch, self.options.rewrite_batch_bytes_max)?
            }
            None => Vec::new(),
        };
        if !self.batch.is_empty() {
            self.write_batch()?;
        }
        self.count_segments();
        self.shared
            .counters
            .requests
            .fetch_add(requests.len() as u64, Relaxed);

        // The batch is durable now.
        for request in requests.iter_mut() {
            self.publish(request);
            request.complete(Ok(()));
        }
        requests.clear();

        // The copies of a rewrite are durable, too. Only now may their old segment lose its live
        // entries, and be deleted by `reclaim`.
        self.finish_moves(moved);
        self.evict();
        self.reclaim()
    }

    fn is_full(&self) -> bool {
        let segment_bytes = self.options.segment_bytes;
        self.offset >= segment_bytes - segment_bytes / ROTATE_FREE_FRACTION
    }

    /// Adds a request to the batch and to the group's state on disk.
    fn encode(&mut self, request: &Request<E>) {
        let (id, batch, live) = (request.group.id, &mut self.batch, &mut self.live);
        let mut state = request.group.state.lock();
        let written = &mut state.written;
        // The writer learns of a group from its first request, and needs it for checkpoints. An id
        // may be used again after a removal, so compare the instances.
        let known = self
            .groups
            .get(&id)
            .is_some_and(|group| Arc::ptr_eq(group, &request.group));
        if !known {
            self.groups.insert(id, Arc::clone(&request.group));
        }
        let mut put = |record: Record| _ = batch.record(|buffer| record.put(buffer, id));

        match &request.operation {
            Operation::Append { entries, .. } => {
                for entry in entries {
                    let location = batch.record(|buffer| {
                        put_entry_prefix(buffer, id, entry.index(), false);
                        entry.encode(buffer);
                    });
                    let contiguous = written.append(entry.index(), location, live);
                    assert!(
                        contiguous,
                        "entry {} of group {id} was queued out of order",
                        entry.index()
                    );
                }
            }
            Operation::Vote(vote) => {
                put(Record::Vote(vote.clone()));
                written.vote = Some(vote.clone());
            }
            Operation::Truncate { after, .. } => {
                put(Record::TruncateAfter(*after));
                written.truncate_after(*after, live);
            }
            Operation::Purge { through, log_id } => {
                put(Record::Purge {
                    through: *through,
                    log_id: log_id.clone(),
                });
                written.purge(*through, log_id.clone(), live);
            }
            Operation::Remove => {
                put(Record::Remove);
                written.clear(live);
                self.groups.remove(&id);
            }
        }
    }

    fn encode_committed(&mut self, group: &Arc<Group<E>>, value: bytes::Bytes) {
        let mut state = group.state.lock();
        // A value after the record of the removal would create the group again in recovery.
        if state.is_removed() {
            return;
        }
        self.groups
            .entry(group.id)
            .or_insert_with(|| Arc::clone(group));
        self.batch
            .record(|buffer| Record::Committed(value.clone()).put(buffer, group.id));
        state.written.committed = Some(value);
    }

    /// Makes the durable changes of a request visible to readers.
    /// `generation` tells the group whether a later truncation has given the same indexes to new
    /// entries. Those are not durable yet, so the group then ignores the report.
    fn publish(&self, request: &Request<E>) {
        match &request.operation {
            Operation::Append {
                entries,
                generation,
            } => {
                self.shared
                    .counters
                    .entries
                    .fetch_add(entries.len() as u64, Relaxed);
                if let Some(last) = entries.last() {
                    request
                        .group
                        .state
                        .lock()
                        .mark_durable(*generation, last.index() + 1);
                }
            }
            Operation::Truncate {
                next, generation, ..
            } => {
                request.group.state.lock().mark_durable(*generation, *next);
            }
            Operation::Vote(vote) => request.group.state.lock().publish_vote(vote.clone()),
            Operation::Purge { .. } | Operation::Remove => {}
        }
    }

    /// Writes the batch to the end of the active segment and syncs the segment.
    fn write_batch(&mut self) -> Result<(), LogError> {
        debug_assert!(
            if self.durable.segment == self.active.number() {
                self.durable.offset == self.offset
            } else {
                self.durable.segment.next() == self.active.number() && self.offset == DATA_START
            },
            "a write starts where the previous, durable one has ended"
        );
        let data = self.batch.finish(self.next_sequence, self.durable);
        let file = &self.active;
        let point = |name| failpoint::hit_io(name).map_err(LogError::io("write to", file.path()));

        point("log.before_write")?;
        if let Some(action) = failpoint::due("log.after_partial_write") {
            file.write_at(&data[..data.len() / 2], self.offset)?;
            action
                .perform("log.after_partial_write")
                .map_err(LogError::io("write to", file.path()))?;
        }
        file.write_at(data, self.offset)?;
        point("log.after_write")?;
        point("log.before_sync")?;

        let begun = Instant::now();
        file.sync()?;
        self.shared.counters.syncs.observe(begun.elapsed(), 1);
        point("log.after_sync")?;
        self.shared
            .counters
            .bytes
            .fetch_add(data.len() as u64, Relaxed);

        // After the sync, so that it is never too high. Before the completions, so that it covers
        // all that the node has promised.
        self.watermark.set(self.next_sequence)?;
        let durable_sequence = &self.shared.counters.durable_sequence;
        durable_sequence.store(self.next_sequence, Release);
        self.next_sequence += 1;
        self.offset += data.len() as u64;
        self.durable = Position {
            segment: file.number(),
            offset: self.offset,
        };
        Ok(())
    }

    /// Starts a new segment. Its first batch holds a checkpoint of all groups.
    fn rotate(&mut self) -> Result<(), LogError> {
        failpoint::hit_io("log.rotate").map_err(LogError::io("rotate", self.active.path()))?;
        let number = self.active.number().next();
        let allocated = self.allocator.allocate(number)?;
        let file = Arc::new(allocated.file);
        self.batch.start(file.epoch(), DATA_START);
        for (id, group) in &self.groups {
            let checkpoint = group.state.lock().written.checkpoint();
            self.batch
                .record(|buffer| Record::Checkpoint(checkpoint).put(buffer, *id));
        }

        self.shared.segments.insert(Arc::clone(&file));
        let full = std::mem::replace(&mut self.active, file);
        self.sealed.push_back(SealedSegment {
            file: full,
            end: self.offset,
        });
        self.offset = DATA_START;
        self.hurried = false;
        self.write_batch()?;

        self.shared.counters.rotations.fetch_add(1, Relaxed);
        self.shared
            .counters
            .rotation_stalls
            .fetch_add(u64::from(allocated.stalled), Relaxed);
        self.allocator.prepare(number.next())
    }

    /// Points readers to the new locations of moved entries.
    fn finish_moves(&mut self, moved: Vec<MovedEntry<E>>) {
        for MovedEntry {
            group,
            index,
            location,
        } in moved
        {
            let relocated = group
                .state
                .lock()
                .written
                .relocate(index, location, &mut self.live);
            assert!(
                relocated,
                "entry {index} of group {} left the log while it was moved",
                group.id
            );
            self.shared
                .counters
                .rewritten_bytes
                .fetch_add(location.record_bytes(), Relaxed);
        }
    }

    /// Evicts entries from memory if they exceed the limit. Each group contributes in proportion to
    /// its size.
    fn evict(&self) {
        let counters = &self.shared.counters;
        let bytes = counters.memory_tail_bytes.load(Relaxed);
        let bytes_max = self.options.memory_tail_bytes_max;
        if bytes <= bytes_max {
            return;
        }
        let excess = bytes - bytes_max / 8 * EVICT_TO_EIGHTHS;
        let evictable: Vec<_> = self
            .groups
            .values()
            .map(|group| (group, group.state.lock().evictable_bytes()))
            .collect();
        let total: u64 = evictable.iter().map(|(_, bytes)| bytes).sum();
        for (group, bytes) in evictable.into_iter().filter(|(_, bytes)| *bytes > 0) {
            let share = u128::from(bytes) * u128::from(excess.min(total)) / u128::from(total);
            // Round up, so that the shares together reach the excess.
            group.state.lock().evict(share as u64 + 1, counters);
        }
    }

    /// Disposes of the oldest segments that have no live data. Then starts to empty the oldest
    /// remaining segment if the full segments have too much dead data.
    fn reclaim(&mut self) -> Result<(), LogError> {
        if self.rewrite.as_ref().is_some_and(Rewrite::is_done) {
            self.rewrite = None;
        }

        // A running rewrite still reads the oldest segment. Only the oldest may go, because
        // recovery needs the segments without gaps.
        while self.rewrite.is_none()
            && let Some(oldest) = self
                .sealed
                .pop_front_if(|oldest| self.live.of(oldest.file.number()) == 0)
        {
            debug_assert!(
                self.durable.segment == self.active.number() && self.durable.offset > DATA_START,
                "a segment is deleted only after a later checkpoint is durable"
            );
            self.shared.segments.remove(oldest.file.number());
            self.allocator.dispose(oldest.file)?;
        }

        // A requested rewrite of the whole log is done when no segment from before it is left.
        let first = self
            .sealed
            .front()
            .map_or(&self.active, |oldest| &oldest.file)
            .number();
        if let Some((_, done)) = self.rewrite_before.take_if(|(end, _)| end.0 <= first.0) {
            self.allocator.set_recycling(true)?;
            self.allocator.confirm(done)?;
        }

        if self.rewrite.is_none()
            && let Some(oldest) = self.sealed.front()
        {
            let used: u64 = self.sealed.iter().map(|sealed| sealed.end).sum();
            let live: u64 = self
                .sealed
                .iter()
                .map(|sealed| self.live.of(sealed.file.number()))
                .sum();
            let dead = used.saturating_sub(live);
            // With more dead than live bytes, copying frees more than it writes.
            let is_wasteful = dead > self.options.garbage_bytes_max && dead > live;
            if is_wasteful || self.rewrite_before.is_some() {
                self.rewrite = Some(Rewrite::new(Arc::clone(&oldest.file), &self.groups));
            }
        }
        self.count_segments();
        Ok(())
    }

    fn count_segments(&self) {
        self.shared
            .counters
            .live_bytes
            .store(self.live.total(), Relaxed);
        self.shared
            .counters
            .segments
            .store(self.shared.segments.len() as u64, Relaxed);
    }

    /// Writes the remaining requests and then an empty batch, which records that everything before
    /// it was durable.
    fn close(
        &mut self,
        writing: &mut Vec<Request<E>>,
        committed: Vec<CommittedValue<E>>,
    ) -> Result<(), LogError> {
        self.rewrite = None;
        self.write(writing, committed)?;
        self.batch.start(self.active.epoch(), self.offset);
        self.write_batch()
    }
}
