//! The start and the end of processes, and their signals.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;

use libc::{c_int, c_void, pid_t};

use crate::clock::{SECOND_NS, START_NS};
use crate::memory::{self, handover};
use crate::random::{Random, mix};
use crate::scheduler::{Event, NEVER, ThreadId, Turn};
use crate::sockets::Descriptors;
use crate::{HostId, ProcessId, World};

/// The pid that each process sees as its own. It is above all real ones.
const OWN_PID: pid_t = 1 << 23;
/// A thread that keeps the turn for this long in real time fails the test.
const TURN_SECONDS_MAX: u32 = 60;

/// The process of the test.
pub const TEST: ProcessId = ProcessId(0);

#[derive(Default)]
pub struct Process {
    /// `None` after its exit.
    pid: Option<pid_t>,
    pub host: HostId,
    /// Number of threads that wait for a lock of libc.
    pub lock_waiters: usize,
    pub descriptors: Descriptors,
    /// The descriptors of files that get a new date when they are closed.
    pub written: BTreeSet<c_int>,
    /// How often it has polled its sockets.
    pub polls: u64,
    /// The directory that loses its power when the process exits: `CARILLON_SIMULATION_VOLUME`.
    volume: Option<PathBuf>,
}

/// An exit that the kernel is about to complete. Until then its stack or its file locks are in use.
pub enum Exit {
    Thread(pid_t, pid_t),
    Process(pid_t),
}

impl Exit {
    pub unsafe fn wait(self) {
        match self {
            Self::Thread(pid, tid) => {
                while libc::syscall(libc::SYS_tgkill, pid, tid, 0) == 0 {
                    libc::sched_yield();
                }
            }
            Self::Process(pid) => {
                let fd = open_process(pid);
                let mut exit = libc::pollfd {
                    fd,
                    events: libc::POLLIN,
                    revents: 0,
                };
                while libc::poll(&raw mut exit, 1, -1) < 0 {}
                libc::close(fd);
            }
        }
    }
}

unsafe fn open_process(pid: pid_t) -> c_int {
    let descriptor = libc::syscall(libc::SYS_pidfd_open, pid, 0) as c_int;
    assert!(descriptor >= 0, "pidfd_open failed; it needs Linux 5.3");
    descriptor
}

impl World {
    fn add_process(&mut self) -> (ProcessId, ThreadId) {
        let id = ProcessId(self.processes.len());
        self.processes.push(Process::default());
        (id, self.add_thread(id))
    }

    fn find_process(&self, pid: pid_t) -> Option<ProcessId> {
        let mut processes = self.processes.iter();
        processes
            .position(|process| process.pid == Some(pid))
            .map(ProcessId)
    }

    fn remove_process(&mut self, id: ProcessId) {
        self.close_sockets(id);
        self.processes[id.0].pid = None;
        self.threads_of(id).for_each(|thread| thread.process = None);
        if let Some(volume) = self.processes[id.0].volume.take() {
            self.cut_power(&volume);
        }
        self.wake_all(Event::Exit);
    }
}

impl Turn {
    pub fn process(&mut self) -> &mut Process {
        let id = self.process_id();
        &mut self.processes[id.0]
    }

    unsafe fn wait_for_exit(&mut self, pid: pid_t, options: c_int) {
        while options & libc::WNOHANG == 0 && self.find_process(pid).is_some() {
            self.wait(Some(Event::Exit), NEVER);
        }
    }

    /// The process must exit right after this call.
    unsafe fn leave(&mut self) {
        let id = self.process_id();
        if id == TEST {
            let seconds = (self.now_ns - START_NS) as f64 / SECOND_NS as f64;
            eprintln!(
                "simulated {seconds:.3} s; schedule {:016x}",
                self.schedule_hash
            );
            return;
        }
        self.remove_process(id);
        self.exit = Some(Exit::Process(libc::getpid()));
        self.pass();
    }

    /// Raises a signal that ends the process unless it has a handler.
    pub unsafe fn raise(&mut self, signal: c_int) {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &raw mut action);
        if action.sa_sigaction == libc::SIG_DFL {
            self.leave();
        }
        libc::raise(signal);
        // The handler of tokio has written to a socket.
        let event = Event::Readiness(self.process_id());
        self.wake_all(event);
    }
}

#[used]
#[unsafe(link_section = ".init_array")]
static START: unsafe extern "C" fn() = start;

unsafe extern "C" {
    fn on_exit(handler: unsafe extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
}

fn number_in(variable: &str) -> u64 {
    let number = std::env::var(variable).map_or(Ok(0), |text| text.parse());
    number.unwrap_or_else(|_| panic!("{variable} is not a number"))
}

unsafe extern "C" fn start() {
    let pid = libc::getpid();
    let mut turn = if memory::attach() {
        libc::close(open_process(pid));
        let world = &mut *memory::world();
        world.now_ns = START_NS;
        world.random = Random(mix(number_in("CARILLON_TEST_SEED")));
        let (_, thread) = world.add_process();
        libc::pthread_create(&mut 0, std::ptr::null(), watch, std::ptr::null_mut());
        handover().turns[thread.0].store(1, Relaxed);
        Turn::join(thread)
    } else {
        let mut new_pids = handover().new_pids.iter();
        let own = new_pids.position(|new| new.compare_exchange(pid, 0, Relaxed, Relaxed).is_ok());
        let Some(thread) = own else { return };
        Turn::join(ThreadId(thread))
    };
    turn.process().pid = Some(pid);
    turn.process().host = HostId(number_in("CARILLON_SIMULATION_HOST"));
    turn.process().volume = std::env::var_os("CARILLON_SIMULATION_VOLUME").map(PathBuf::from);
    // This early handler runs last, after RocksDB has joined its threads.
    on_exit(end, std::ptr::null_mut());
}

unsafe extern "C" fn end(code: c_int, _: *mut c_void) {
    libc::fflush(std::ptr::null_mut());
    _exit(code);
}

/// Fails the test if a thread has crashed, or waits where the simulation does not see it.
extern "C" fn watch(_: *mut c_void) -> *mut c_void {
    loop {
        let switches = handover().switches.load(Relaxed);
        // SAFETY: the call has no pointers.
        unsafe { libc::sleep(TURN_SECONDS_MAX) };
        if switches == handover().switches.load(Relaxed) {
            let tid = handover().running_tid.load(Relaxed);
            let read = |file| std::fs::read_to_string(format!("/proc/{tid}/{file}"));
            let (name, place) = (read("comm"), read("wchan"));
            panic!("the thread {name:?} has kept the turn for {TURN_SECONDS_MAX} s, in {place:?}");
        }
    }
}

/// Not in `replace!`: the child must not return to the simulation before its `exec`.
#[unsafe(no_mangle)]
unsafe extern "C" fn fork() -> pid_t {
    unsafe extern "C" {
        fn __fork() -> pid_t;
    }
    let Some(mut turn) = Turn::take() else {
        return __fork();
    };
    let (process, thread) = turn.add_process();
    let pid = __fork();
    assert!(pid >= 0, "cannot start a process");
    if pid == 0 {
        handover().new_pids[thread.0].store(libc::getpid(), Relaxed);
        std::mem::forget(turn);
    } else {
        turn.processes[process.0].pid = Some(pid);
    }
    pid
}

replace! {
    fn getpid(_) -> pid_t {
        Some(OWN_PID)
    }

    fn _exit(turn, code: c_int) -> () {
        turn.leave();
        None
    }

    fn abort(turn) -> () {
        turn.leave();
        None
    }

    fn kill(turn, pid: pid_t, signal: c_int) -> c_int {
        if pid == OWN_PID {
            turn.raise(signal);
            return Some(0);
        }
        let id = turn.find_process(pid)?;
        match signal {
            0 => {}
            libc::SIGKILL => {
                libc::kill(pid, signal);
                Exit::Process(pid).wait();
                turn.remove_process(id);
            }
            libc::SIGSTOP | libc::SIGCONT => {
                turn.threads_of(id).for_each(|thread| thread.is_paused = signal == libc::SIGSTOP);
            }
            _ => {
                let first = turn.threads_of(id).find(|thread| thread.handle.is_none())?;
                (first.signal, first.deadline_ns) = (Some(signal), 0);
            }
        }
        Some(0)
    }

    fn waitpid(turn, pid: pid_t, status: *mut c_int, options: c_int) -> pid_t {
        turn.wait_for_exit(pid, options);
        None
    }

    fn waitid(turn, kind: libc::idtype_t, pid: pid_t, info: *mut c_void, options: c_int) -> c_int {
        if kind == libc::P_PID {
            turn.wait_for_exit(pid, options);
        }
        None
    }
}
