//! Decides which thread runs. When all threads wait, the time jumps to the next deadline.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use crate::memory::{self, THREADS_MAX, handover};
use crate::{Host, ProcessId, World, random};

/// The deadline of a wait without a timeout.
pub const NEVER: u64 = u64::MAX;
/// The virtual time that a turn takes. Without it, busy threads would stop the time.
const TURN_NS: u64 = 2_000;

/// An index into `World::threads`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ThreadId(pub usize);

/// What ends a wait before its deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A futex, a lock or a condition variable at an address of a process.
    Address(ProcessId, usize),
    /// A descriptor of the process may be ready.
    Readiness(ProcessId),
    /// Any thread or process has exited.
    Exit,
    /// The test has changed a fault.
    Fault,
}

pub struct Thread {
    /// `None` after its exit: a new thread may take its place.
    pub process: Option<ProcessId>,
    /// `None` for the first thread of a process.
    pub handle: Option<libc::pthread_t>,
    pub tid: libc::pid_t,
    pub is_paused: bool,
    /// The signal that the thread raises at its next turn.
    pub signal: Option<libc::c_int>,
    /// The thread can run from this time on.
    pub deadline_ns: u64,
    event: Option<Event>,
}

impl Thread {
    fn due_ns(&self) -> u64 {
        let can_run = self.process.is_some() && !self.is_paused;
        if can_run { self.deadline_ns } else { NEVER }
    }
}

impl World {
    pub fn add_thread(&mut self, process: ProcessId) -> ThreadId {
        let thread = Thread {
            process: Some(process),
            handle: None,
            tid: 0,
            is_paused: false,
            signal: None,
            deadline_ns: 0,
            event: None,
        };
        if let Some(free) = self
            .threads
            .iter()
            .position(|thread| thread.process.is_none())
        {
            self.threads[free] = thread;
            return ThreadId(free);
        }
        assert!(self.threads.len() < THREADS_MAX, "too many threads");
        self.threads.push(thread);
        ThreadId(self.threads.len() - 1)
    }

    pub fn threads_of(&mut self, process: ProcessId) -> impl Iterator<Item = &mut Thread> {
        let threads = self.threads.iter_mut();
        threads.filter(move |thread| thread.process == Some(process))
    }

    /// Wakes up to `count` threads that wait for an event, and returns their number.
    pub fn wake(&mut self, event: Event, count: usize) -> usize {
        let waiting = self
            .threads
            .iter_mut()
            .filter(|thread| thread.event == Some(event));
        let mut woken = 0;
        for thread in waiting.take(count) {
            (thread.event, thread.deadline_ns) = (None, 0);
            woken += 1;
        }
        woken
    }

    pub fn is_awaited(&self, event: Event) -> bool {
        self.threads
            .iter()
            .any(|thread| thread.event == Some(event))
    }

    pub fn wake_all(&mut self, event: Event) {
        self.wake(event, THREADS_MAX);
    }

    fn choose(&mut self) -> ThreadId {
        self.now_ns += TURN_NS;
        loop {
            self.deliver_packets();
            let (mut chosen, mut due, mut next_ns) = (None, 0, self.network.next_arrival_ns());
            for (id, thread) in self.threads.iter().enumerate() {
                next_ns = next_ns.min(thread.due_ns());
                if thread.due_ns() <= self.now_ns {
                    due += 1;
                    chosen = self.random.one_of(due).then_some(id).or(chosen);
                }
            }
            if let Some(id) = chosen {
                self.schedule_hash = random::mix(self.schedule_hash ^ self.now_ns) ^ id as u64;
                return ThreadId(id);
            }
            assert!(
                next_ns != NEVER,
                "deadlock: all threads wait without a timeout"
            );
            self.now_ns = next_ns;
        }
    }
}

thread_local! {
    /// Empty outside of the simulation, and while this library runs.
    static CURRENT: Cell<Option<ThreadId>> = const { Cell::new(None) };
}

/// The access of the running thread to the `World`. No borrow of it outlives a wait.
pub(crate) struct Turn {
    pub thread: ThreadId,
}

impl Turn {
    pub fn take() -> Option<Self> {
        CURRENT.take().map(|thread| Self { thread })
    }

    /// Makes the calling thread a part of the simulation, and waits for its first turn.
    pub unsafe fn join(thread: ThreadId) -> Self {
        let mut turn = Self { thread };
        turn.receive();
        turn.threads[thread.0].tid = libc::gettid();
        handover().running_tid.store(libc::gettid(), Relaxed);
        turn
    }

    pub fn process_id(&self) -> ProcessId {
        let process = self.threads[self.thread.0].process;
        process.expect("a running thread has a process")
    }

    pub fn host(&mut self) -> &mut Host {
        let id = self.process().host;
        self.hosts.entry(id).or_default()
    }

    /// Lets other threads run. Returns true after the event or a signal, and false after a timeout.
    pub unsafe fn wait(&mut self, event: Option<Event>, deadline_ns: u64) -> bool {
        let id = self.thread.0;
        self.threads[id].event = event;
        self.threads[id].deadline_ns = deadline_ns.max(1);
        self.pass();
        self.receive();
        self.threads[id].event = None;
        self.threads[id].deadline_ns == 0
    }

    /// Gives the turn to the next thread. The caller must not touch the `World` afterwards.
    pub unsafe fn pass(&mut self) {
        let next = self.choose();
        let handover = handover();
        handover.switches.fetch_add(1, Relaxed);
        handover
            .running_tid
            .store(self.threads[next.0].tid, Relaxed);
        handover.turns[next.0].store(1, Release);
        if next != self.thread {
            libc::syscall(
                libc::SYS_futex,
                &handover.turns[next.0],
                libc::FUTEX_WAKE,
                1,
            );
        }
    }

    unsafe fn receive(&mut self) {
        let id = self.thread.0;
        let (word, errno) = (&handover().turns[id], *libc::__errno_location());
        while word.swap(0, Acquire) == 0 {
            libc::syscall(libc::SYS_futex, word, libc::FUTEX_WAIT, 0, 0_usize);
        }
        if let Some(exit) = self.exit.take() {
            exit.wait();
        }
        if let Some(signal) = self.threads[id].signal.take() {
            self.raise(signal);
        }
        *libc::__errno_location() = errno;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        CURRENT.set(Some(self.thread));
    }
}

impl Deref for Turn {
    type Target = World;

    fn deref(&self) -> &World {
        // SAFETY: no other thread runs.
        unsafe { &*memory::world() }
    }
}

impl DerefMut for Turn {
    fn deref_mut(&mut self) -> &mut World {
        // SAFETY: no other thread runs, and this one has one `Turn`.
        unsafe { &mut *memory::world() }
    }
}
