//! Standard error, for the log. The reader of a pipe may stop reading or exit, and neither must
//! stop the node. So a thread writes the lines, and those that do not fit its queue are dropped.
//!
//! A regular file gets its lines at once, so that it has all of them when the process is killed.
//! `tracing-appender` does not fit: it cannot flush before `_exit`, and reports to standard output.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::sync::LazyLock;
use std::time::Duration;

use carillon_metrics::{Counter, Registry};
use parking_lot::{Condvar, Mutex};

/// Number of waiting bytes from which lines are dropped.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Maximum time that [`flush`] waits for the reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    lines: Vec::new(),
    is_writing: false,
});
/// Wakes the thread when lines arrive, and [`flush`] when they are written. Both wait here, so each
/// change must notify all.
static CHANGED: Condvar = Condvar::new();
static DROPPED: LazyLock<Counter> = LazyLock::new(Counter::default);
/// Whether the thread runs. It starts with the first line.
/// False for a regular file, and if the thread cannot start: then each caller writes its own lines.
static HAS_THREAD: LazyLock<bool> = LazyLock::new(|| {
    let file = io::stderr().as_fd().try_clone_to_owned().map(File::from);
    let is_file = file.and_then(|file| file.metadata());
    let thread = std::thread::Builder::new().name("carillon-stderr".to_owned());
    !is_file.is_ok_and(|file| file.is_file()) && thread.spawn(write_queue).is_ok()
});

struct Queue {
    lines: Vec<u8>,
    /// The thread has taken lines and not yet written them, so [`flush`] must still wait.
    is_writing: bool,
}

/// A writer that never fails, and never waits for a reader. Each write must be whole lines,
/// because it is queued or dropped as a whole.
#[derive(Debug, Clone, Copy, Default)]
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        if !*HAS_THREAD {
            write_now(lines);
            return Ok(lines.len());
        }
        let mut queue = QUEUE.lock();
        if queue.lines.len() < QUEUE_BYTES_MAX {
            queue.lines.extend_from_slice(lines);
            CHANGED.notify_all();
        } else {
            count_dropped(lines);
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a line, like `eprintln!`.
pub fn print(line: impl Display) {
    let _ = Stderr.write(format!("{line}\n").as_bytes());
}

/// Waits for a second at most until all lines are written. Call it before the process ends.
pub fn flush() {
    let is_busy = |queue: &mut Queue| queue.is_writing || !queue.lines.is_empty();
    CHANGED.wait_while_for(&mut QUEUE.lock(), is_busy, FLUSH_TIMEOUT);
}

/// Registers the counter of dropped lines.
pub fn register(registry: &mut Registry) {
    registry.register(
        "stderr_lines_dropped",
        "Log lines that were dropped because standard error was full or closed",
        DROPPED.clone(),
    );
}

fn write_queue() {
    loop {
        let mut queue = QUEUE.lock();
        queue.is_writing = false;
        CHANGED.notify_all();
        CHANGED.wait_while(&mut queue, |queue| queue.lines.is_empty());
        queue.is_writing = true;
        let lines = std::mem::take(&mut queue.lines);
        drop(queue);
        write_now(&lines);
    }
}

fn write_now(lines: &[u8]) {
    if io::stderr().write_all(lines).is_err() {
        count_dropped(lines);
    }
}

fn count_dropped(lines: &[u8]) {
    DROPPED.inc_by(lines.iter().filter(|byte| **byte == b'\n').count() as u64);
}
