//! Threads with a low CPU priority, for work that must not delay clients.

use std::ops::Deref;

use tokio::runtime::{Builder, Handle, Runtime};

/// Nice value of a [`BackgroundRuntime`]. Its threads take locks that clients wait for, so they keep
/// a tenth of a busy core.
const RUNTIME_NICENESS: i32 = 10;
/// Time slice of a thread with a low priority, in nanoseconds: the shortest that Linux allows.
#[cfg(target_os = "linux")]
const SLICE_NS: u64 = 100_000;
/// Maximum number of its threads that block.
const BLOCKING_THREADS_MAX: usize = 128;

/// Sets the nice value of this thread and its later child threads. 19 is the lowest priority.
pub fn lower_priority(niceness: i32) {
    #[expect(
        unsafe_code,
        reason = "rustix bypasses libc, where the simulation answers this call"
    )]
    // SAFETY: the call has no pointers.
    if unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, niceness) } != 0 {
        let (error, thread) = (std::io::Error::last_os_error(), std::thread::current());
        tracing::warn!(%error, thread = thread.name(), "cannot lower the priority of a thread");
    }
    #[cfg(target_os = "linux")]
    yield_to_other_threads(niceness);
}

/// Lets other threads take the core of this one soon after they wake up. The nice value only limits
/// its share. `SCHED_BATCH` keeps it from preempting them, and since Linux 6.12 it can ask for short
/// slices: see sched_setattr(2). `SCHED_IDLE` would let it starve while it holds a lock.
#[cfg(target_os = "linux")]
fn yield_to_other_threads(niceness: i32) {
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_BATCH.cast_unsigned(),
        sched_flags: 0,
        sched_nice: niceness,
        sched_priority: 0,
        sched_runtime: SLICE_NS,
        sched_deadline: 0,
        sched_period: 0,
    };
    #[expect(unsafe_code, reason = "libc has no function for this call")]
    // SAFETY: the kernel only reads `attributes`, which has the size that it states.
    if unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } != 0 {
        // Sandboxes may forbid it. The nice value still applies.
        let error = std::io::Error::last_os_error();
        tracing::debug!(%error, "cannot set the scheduling policy of a thread");
    }
}

/// A second async runtime, whose threads have a low priority. Dropping it ends its tasks.
pub struct BackgroundRuntime {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl BackgroundRuntime {
    /// Starts half as many workers as the current runtime has.
    ///
    /// # Errors
    /// The process has no free file descriptors.
    pub fn start(thread_name: &str) -> std::io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .thread_name(thread_name)
            .worker_threads(Handle::current().metrics().num_workers().div_ceil(2))
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .on_thread_start(|| lower_priority(RUNTIME_NICENESS))
            .enable_all()
            .build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }
}

impl Deref for BackgroundRuntime {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        // An ordinary drop waits for the threads, and panics in a task.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
