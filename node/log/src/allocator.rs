//! Prepares the next segment file and disposes of freed ones in a thread of its own, so that
//! neither delays a write.
//!
//! A *segment* is one file of the Raft log. A *spare* is a freed file that is kept to become a
//! later segment, which is called *recycling*. That saves filling a new file with zeros.
//!
//! This module owns the spare files. Invariants:
//! - Segments are disposed of in the order of their numbers, each durably before the next. The
//!   files in use are therefore always contiguous.
//! - The rename of a recycled file is durable before its header is overwritten.
//!
//! The order comes from the writer, which frees only its oldest segment. Spares and incomplete
//! files have their own suffixes, and the next start of the log deletes them.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::format::SegmentNumber;
use crate::options::LogOptions;
use crate::poison::Poison;
use crate::segment::{self, SegmentFile};
use crate::{LogError, failpoint};

/// Maximum number of queued commands. The writer blocks while the queue is full.
const COMMANDS_MAX: usize = 64;
/// Pause after each MiB of a new file while the writer does not need the file yet. Filling a file
/// at full speed takes CPU time and disk bandwidth from the writes of all nodes that need their
/// next file at that time.
const FILL_PAUSE: Duration = Duration::from_millis(40);

type PreparedSegment = Result<SegmentFile, LogError>;

enum Command {
    Prepare(SegmentNumber, SyncSender<PreparedSegment>),
    Dispose(Arc<SegmentFile>),
    /// Whether freed files are reused. False also deletes the spares.
    Recycle(bool),
    /// Reports that all earlier commands are done.
    Confirm(SyncSender<()>),
}

/// Slows the filling of new files, unless the writer needs the file soon.
#[derive(Default)]
struct FillThrottle {
    urgent: Mutex<bool>,
    changed: Condvar,
}

impl FillThrottle {
    fn set(&self, urgent: bool) {
        *self.urgent.lock() = urgent;
        self.changed.notify_all();
    }

    /// Waits for [`FILL_PAUSE`], or not at all if the file is urgent.
    fn pause(&self) {
        let mut urgent = self.urgent.lock();
        if !*urgent {
            self.changed.wait_for(&mut urgent, FILL_PAUSE);
        }
    }
}

/// The writer's handle to the file thread.
pub(crate) struct Allocator {
    throttle: Arc<FillThrottle>,
    /// `None` after `stop`. Dropping the sender ends the thread.
    commands: Option<SyncSender<Command>>,
    thread: Option<JoinHandle<()>>,
    /// The segment in preparation, and the channel on which its file arrives.
    next: Option<(SegmentNumber, Receiver<PreparedSegment>)>,
    dir: PathBuf,
}

/// A segment file, and whether the writer had to wait for it.
pub(crate) struct AllocatedSegment {
    pub(crate) file: SegmentFile,
    pub(crate) stalled: bool,
}

impl Allocator {
    pub(crate) fn start(options: &LogOptions, poison: Arc<Poison>) -> Result<Self, LogError> {
        let (commands, receiver) = sync_channel(COMMANDS_MAX);
        let throttle = Arc::new(FillThrottle::default());
        let files = Files {
            throttle: Arc::clone(&throttle),
            dir: options.dir.clone(),
            segment_bytes: options.segment_bytes,
            spares_max: options.recycled_segments_max,
            recycles: true,
            spares: Vec::new(),
        };
        let thread = std::thread::Builder::new()
            .name("carillon-log-files".to_owned())
            .spawn(move || files.run(&receiver, &poison))
            .map_err(LogError::io("start the file thread for", &options.dir))?;
        Ok(Allocator {
            throttle,
            commands: Some(commands),
            thread: Some(thread),
            next: None,
            dir: options.dir.clone(),
        })
    }

    fn send(&self, command: Command) -> Result<(), LogError> {
        let commands = self.commands.as_ref().ok_or(LogError::Closed)?;
        let sent = match commands.try_send(command) {
            Err(TrySendError::Full(command)) => commands.send(command).is_ok(),
            sent => sent.is_ok(),
        };
        if sent {
            Ok(())
        } else {
            Err(self.stopped_error())
        }
    }

    fn stopped_error(&self) -> LogError {
        let source = std::io::Error::other("the file thread stopped");
        LogError::Io {
            action: "allocate segments in",
            path: self.dir.clone(),
            source,
        }
    }

    /// Starts preparing segment `number`. The new file replaces one that was prepared earlier.
    pub(crate) fn prepare(&mut self, number: SegmentNumber) -> Result<(), LogError> {
        let (sender, receiver) = sync_channel(1);
        self.throttle.set(false);
        self.send(Command::Prepare(number, sender))?;
        self.next = Some((number, receiver));
        Ok(())
    }

    /// Tells the file thread that the writer needs the prepared file soon.
    pub(crate) fn hurry(&self) {
        self.throttle.set(true);
    }

    /// Returns the file of segment `number`. If preparing it early failed because the disk was
    /// full, tries again now.
    pub(crate) fn allocate(&mut self, number: SegmentNumber) -> Result<AllocatedSegment, LogError> {
        if self.next.as_ref().is_none_or(|(next, _)| *next != number) {
            self.prepare(number)?;
        }
        let (_, prepared) = self.next.take().ok_or_else(|| self.stopped_error())?;
        // Usually the file is ready. Otherwise the writer stalls until the thread has filled it.
        let first = match prepared.try_recv() {
            Ok(Ok(file)) => {
                return Ok(AllocatedSegment {
                    file,
                    stalled: false,
                });
            }
            Ok(failed) => failed,
            Err(_) => {
                self.hurry();
                prepared.recv().map_err(|_| self.stopped_error())?
            }
        };
        let file = match first {
            // The first attempt may be long ago, and space may have been freed since.
            Err(error) if error.is_storage_full() => {
                self.prepare(number)?;
                self.hurry();
                let (_, prepared) = self.next.take().ok_or_else(|| self.stopped_error())?;
                prepared.recv().map_err(|_| self.stopped_error())?
            }
            prepared => prepared,
        };
        Ok(AllocatedSegment {
            file: file?,
            stalled: true,
        })
    }

    /// Recycles or deletes a segment that is no longer in use.
    pub(crate) fn dispose(&self, file: Arc<SegmentFile>) -> Result<(), LogError> {
        self.send(Command::Dispose(file))
    }

    /// Allows or stops the reuse of files. A reused file keeps its old bytes until they are
    /// overwritten. So the writer stops the reuse during `rewrite_all`, which must remove them.
    pub(crate) fn set_recycling(&self, recycles: bool) -> Result<(), LogError> {
        self.send(Command::Recycle(recycles))
    }

    /// Sends to `done` once all earlier commands are complete.
    pub(crate) fn confirm(&self, done: SyncSender<()>) -> Result<(), LogError> {
        self.send(Command::Confirm(done))
    }

    /// Stops the thread after it has completed all queued commands.
    pub(crate) fn stop(&mut self) {
        self.commands = None;
        self.next = None;
        // Otherwise the join would wait for all pauses of a file that is being filled.
        self.hurry();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("Raft log file thread panicked");
        }
    }
}

impl Drop for Allocator {
    fn drop(&mut self) {
        self.stop();
    }
}

/// State of the file thread.
struct Files {
    throttle: Arc<FillThrottle>,
    dir: PathBuf,
    segment_bytes: u64,
    spares_max: usize,
    recycles: bool,
    spares: Vec<(File, PathBuf)>,
}

impl Files {
    fn run(mut self, commands: &Receiver<Command>, poison: &Poison) {
        while let Ok(command) = commands.recv() {
            let done = match command {
                Command::Prepare(number, reply) => {
                    let prepared = self.prepare(number);
                    if let Err(error) = &prepared {
                        tracing::warn!(%error, segment = number.0, "cannot prepare the next Raft log segment");
                    }
                    // The writer drops its end when the log closes, or when it asks for a new file.
                    _ = reply.send(prepared);
                    Ok(())
                }
                Command::Dispose(file) => self.dispose(file),
                Command::Recycle(recycles) => self.set_recycling(recycles),
                Command::Confirm(done) => {
                    _ = done.send(());
                    Ok(())
                }
            };
            // A file that was not disposed of would leave a gap after the next deletion. So the log
            // fails permanently. A failed preparation is left to the writer, which may try again.
            if let Err(error) = done {
                poison.set(&error);
                return;
            }
        }
    }

    fn set_recycling(&mut self, recycles: bool) -> Result<(), LogError> {
        self.recycles = recycles;
        if !recycles {
            for (_, path) in self.spares.drain(..) {
                std::fs::remove_file(&path).map_err(LogError::io("delete", &path))?;
            }
        }
        Ok(())
    }

    fn prepare(&mut self, number: SegmentNumber) -> PreparedSegment {
        let created = SegmentFile::create(
            &self.dir,
            number,
            self.segment_bytes,
            self.spares.pop(),
            || self.throttle.pause(),
        );
        if created.is_err() {
            // Frees the space of an incomplete file. The first error is the one to report.
            _ = std::fs::remove_file(segment::path(&self.dir, number, segment::PREPARING_SUFFIX));
        }
        created
    }

    fn dispose(&mut self, file: Arc<SegmentFile>) -> Result<(), LogError> {
        let path = file.path().to_owned();
        failpoint::hit_io("log.delete_segment").map_err(LogError::io("dispose of", &path))?;
        let number = file.number();
        // Only a file without other owners may be recycled: a reader would see it overwritten.
        match Arc::try_unwrap(file) {
            Ok(file) if self.recycles && self.spares.len() < self.spares_max => {
                let (file, _) = file.into_parts();
                let spare = segment::path(&self.dir, number, segment::SPARE_SUFFIX);
                std::fs::rename(&path, &spare).map_err(LogError::io("rename", &path))?;
                // The last batch may have made the file longer. `SegmentFile::create` does not
                // resize it.
                file.set_len(self.segment_bytes)
                    .map_err(LogError::io("resize", &spare))?;
                self.spares.push((file, spare));
            }
            // A reader still uses the file, or there are enough spares.
            _ => std::fs::remove_file(&path).map_err(LogError::io("delete", &path))?,
        }
        segment::sync_dir(&self.dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn urgent_segment_file_is_filled_without_pauses() {
        const PAUSES: u32 = 100;
        let throttle = FillThrottle::default();
        throttle.set(true);
        let begun = Instant::now();
        (0..PAUSES).for_each(|_| throttle.pause());
        assert!(begun.elapsed() < FILL_PAUSE * PAUSES / 2);
    }

    #[test]
    fn fill_pauses_end_when_segment_file_becomes_urgent() {
        const PAUSES: u32 = 250;
        let throttle = Arc::new(FillThrottle::default());
        let begun = Instant::now();
        let filling = {
            let throttle = Arc::clone(&throttle);
            std::thread::spawn(move || (0..PAUSES).for_each(|_| throttle.pause()))
        };
        throttle.set(true);
        assert!(filling.join().is_ok());
        assert!(begun.elapsed() < FILL_PAUSE * PAUSES / 2);
    }

    #[test]
    fn segment_is_prepared_again_when_disk_was_full() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut options = LogOptions::new(dir.path());
        options.segment_bytes = 1 << 20;
        let poison = Arc::new(Poison::new(options.on_fatal.clone()));
        let mut allocator = Allocator::start(&options, poison).expect("a file thread");

        let (reply, prepared) = sync_channel(1);
        let full = LogError::io("fill", dir.path())(std::io::ErrorKind::StorageFull.into());
        assert!(reply.send(Err(full)).is_ok());
        drop(reply);
        let number = SegmentNumber(1);
        allocator.next = Some((number, prepared));

        let allocated = allocator.allocate(number).expect("a second attempt");
        assert_eq!(allocated.file.number(), number);
        assert!(allocated.stalled);
    }
}
