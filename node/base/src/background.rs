//! CPU priorities of threads: a low one for work that must not delay clients, and prompt wake-ups for
//! work that all clients wait for.

use std::ops::Deref;

use tokio::runtime::{Builder, Handle, Runtime};

/// Nice value of a [`BackgroundRuntime`]. Its threads take locks that clients wait for, so they keep
/// a thirtieth of a busy core. With a lower value, their short slices would be due before those of
/// threads that serve clients: Linux divides a slice by the thread's weight to get its deadline.
const RUNTIME_NICENESS: i32 = 15;
/// The shortest time slice that Linux allows, in nanoseconds.
#[cfg(target_os = "linux")]
const SLICE_NS: u64 = 100_000;
/// Maximum number of its threads that block.
const BLOCKING_THREADS_MAX: usize = 128;
/// Number of items after which [`yielding`] yields.
const ITEMS_PER_YIELD: usize = 8;

/// Iterates over items that each take little time, and lets waiting threads run between them. Without
/// this, Linux often takes the core of a background thread only at its next tick, after up to 4 ms.
pub fn yielding<T>(items: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    items.into_iter().enumerate().map(|(index, item)| {
        if index % ITEMS_PER_YIELD == 0 {
            std::thread::yield_now();
        }
        item
    })
}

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
    // The nice value only limits the thread's share. `SCHED_BATCH` keeps it from preempting others,
    // and short slices let them take its core soon. `SCHED_IDLE` would let it starve while it holds a
    // lock.
    #[cfg(target_os = "linux")]
    use_short_slices(libc::SCHED_BATCH, niceness);
}

/// Lets this thread take a core as soon as it wakes up, instead of after the slice of another thread.
/// Its share of the CPU stays the same. For a thread that works briefly between waits for the disk.
pub fn wake_promptly() {
    #[cfg(target_os = "linux")]
    {
        #[expect(unsafe_code, reason = "rustix has no function for the policy")]
        // SAFETY: the calls have no pointers.
        let (policy, niceness) = unsafe {
            let niceness = libc::getpriority(libc::PRIO_PROCESS, 0);
            (libc::sched_getscheduler(0), niceness)
        };
        use_short_slices(policy, niceness);
    }
}

/// Sets the policy and the nice value of this thread, and asks for the shortest slices. Linux grants
/// them since 6.12: see sched_setattr(2).
#[cfg(target_os = "linux")]
fn use_short_slices(policy: libc::c_int, niceness: i32) {
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: policy.cast_unsigned(),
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
        // Sandboxes may forbid it. That only costs latency.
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
    /// Starts as many workers as the current runtime has. Their tasks may read the store, because
    /// further threads for that would take turns on the cores, also while one holds a lock.
    ///
    /// # Errors
    /// The process has no free file descriptors.
    pub fn start(thread_name: &str) -> std::io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .thread_name(thread_name)
            .worker_threads(Handle::current().metrics().num_workers())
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
