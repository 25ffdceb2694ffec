//! Runs a test and its unchanged node processes one thread at a time, in virtual time.
//!
//! `tests/run-test.sh` preloads this library. It replaces the functions of libc that wait, read a
//! clock, return random bytes, use TCP or sync a file. A seed decides all that they return, so the
//! same seed repeats a run of the same build.
//!
//! | module | owns |
//! |---|---|
//! | `memory` | the heap that all processes share |
//! | `scheduler` | the turn: which thread runs, and the time |
//! | `threads`, `processes` | locks, starts, exits and signals |
//! | `clock`, `random` | the clocks of each host, and random bytes |
//! | `network`, `sockets` | TCP with cut and slow links, and its functions in libc |
//! | `disk`, `files` | what a power cut loses, and the functions that change it |
//! | `faults` | the commands of the test harness |
//!
//! # Safety
//! Only the thread with the `Turn` touches the `World` or allocates. Each replaced function trusts
//! its pointers as libc does. The `World` has no pointers to code, whose addresses differ by process.
//!
//! # Limits
//! Code takes almost no virtual time. Threads switch only in replaced functions. TCP is IPv4 and
//! non-blocking. Children of `posix_spawn` and system calls without libc are not simulated.
//! A power cut closes connections as a kill does; cut the links, too, for a silent machine.
#![cfg(all(target_os = "linux", target_env = "gnu"))]
#![expect(
    unsafe_code,
    unsafe_op_in_unsafe_fn,
    reason = "the crate implements functions of libc"
)]
#![expect(
    invalid_runtime_symbol_definitions,
    reason = "Linux passes the variadic mode of `open` like a fixed argument"
)]

/// Replaces functions of libc. A body has the turn, and returns `None` to call libc's function.
/// Calls from within a body, and from threads outside of the simulation, always go to libc.
macro_rules! replace {
    ($(fn $name:ident($turn:pat $(, $argument:ident: $type:ty)*) -> $result:ty $body:block)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};
            type Function = unsafe extern "C" fn($($type),*) -> $result;
            static ORIGINAL: AtomicPtr<libc::c_void> = AtomicPtr::new(std::ptr::null_mut());

            let simulate = |$turn: &mut $crate::scheduler::Turn| -> Option<$result> { $body };
            if let Some(result) = $crate::scheduler::Turn::take().as_mut().and_then(simulate) {
                return result;
            }
            if ORIGINAL.load(Relaxed).is_null() {
                let name = concat!(stringify!($name), "\0");
                ORIGINAL.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()), Relaxed);
            }
            std::mem::transmute::<*mut libc::c_void, Function>(ORIGINAL.load(Relaxed))($($argument),*)
        }
    )*};
}

mod clock;
mod disk;
mod faults;
mod files;
mod memory;
mod network;
mod processes;
mod random;
mod scheduler;
mod sockets;
mod threads;

use std::collections::BTreeMap;

/// The state of the simulation, for all of its processes.
#[derive(Default)]
struct World {
    now_ns: u64,
    random: random::Random,
    /// Equal in two runs if the same threads ran at the same times.
    schedule_hash: u64,
    threads: Vec<scheduler::Thread>,
    /// The first one is the test. Those that have exited stay.
    processes: Vec<processes::Process>,
    /// What the kernel must finish before the next thread runs.
    exit: Option<processes::Exit>,
    hosts: BTreeMap<HostId, Host>,
    network: network::Network,
    disk: disk::Disk,
    reads: files::Reads,
}

/// An index into `World::processes`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ProcessId(usize);

/// A machine. The test is on host 0, and `CARILLON_SIMULATION_HOST` names that of a node.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct HostId(u64);

/// The faults of a machine. They outlast its processes.
#[derive(Default)]
struct Host {
    clock: clock::ClockFault,
    sync_delay_ns: u64,
    syncs_fail: bool,
}

/// The result of a system call; the error is a value of `errno`.
type Result<T> = std::result::Result<T, libc::c_int>;

/// Converts a result to that of libc: an error sets `errno`, and becomes -1.
fn to_libc<T: From<i8>>(result: Result<T>) -> Option<T> {
    Some(result.unwrap_or_else(|error| {
        // SAFETY: each thread has an `errno`.
        unsafe { *libc::__errno_location() = error };
        T::from(-1)
    }))
}
