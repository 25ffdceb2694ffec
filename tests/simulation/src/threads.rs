//! Threads, and all that they wait for in their own process.

use std::sync::OnceLock;

use libc::{c_int, c_long, c_void, pthread_attr_t, pthread_t, timespec};
use libc::{pthread_cond_t as Condition, pthread_mutex_t as Mutex, pthread_rwlock_t as RwLock};

use crate::clock::nanos;
use crate::processes::Exit;
use crate::scheduler::{Event, NEVER, ThreadId, Turn};
use crate::{Result, to_libc};

/// After one of this many wake-ups, the woken thread may overtake the running one.
const OVERTAKE_ONE_OF: u64 = 8;
/// libc calls the destructors of a thread's values in this many rounds.
const DESTRUCTOR_ROUNDS: usize = 4;

type Main = unsafe extern "C" fn(*mut c_void) -> *mut c_void;

fn exit_key() -> libc::pthread_key_t {
    static KEY: OnceLock<libc::pthread_key_t> = OnceLock::new();
    *KEY.get_or_init(|| {
        let mut key = 0;
        // SAFETY: `key` outlives the call.
        unsafe { libc::pthread_key_create(&raw mut key, Some(end)) };
        key
    })
}

extern "C" fn start(boxed: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` made the box for this thread.
    unsafe {
        let boxed = boxed.cast::<(ThreadId, Main, *mut c_void)>();
        let turn = Turn::join((*boxed).0);
        let (_, main, argument) = *Box::from_raw(boxed);
        libc::pthread_setspecific(exit_key(), std::ptr::without_provenance(1));
        drop(turn);
        main(argument)
    }
}

/// Leaves the simulation in the last round, because other destructors may take locks.
unsafe extern "C" fn end(round: *mut c_void) {
    if round.addr() < DESTRUCTOR_ROUNDS {
        libc::pthread_setspecific(exit_key(), round.wrapping_byte_add(1));
    } else if let Some(mut turn) = Turn::take() {
        let id = turn.thread.0;
        turn.exit = Some(Exit::Thread(libc::getpid(), libc::gettid()));
        turn.threads[id].process = None;
        turn.wake_all(Event::Exit);
        turn.pass();
        std::mem::forget(turn);
    }
}

impl Turn {
    fn event_at<T>(&self, address: *mut T) -> Event {
        Event::Address(self.process_id(), address.addr())
    }

    fn notify<T>(&mut self, address: *mut T, count: usize) -> usize {
        let event = self.event_at(address);
        self.wake(event, count)
    }

    unsafe fn lock<T>(
        &mut self,
        lock: *mut T,
        try_lock: unsafe extern "C" fn(*mut T) -> c_int,
    ) -> c_int {
        loop {
            let result = try_lock(lock);
            if result != libc::EBUSY {
                return result;
            }
            self.process().lock_waiters += 1;
            self.wait(Some(self.event_at(lock)), NEVER);
            self.process().lock_waiters -= 1;
        }
    }

    fn before_unlock<T>(&mut self, lock: *mut T) {
        if self.process().lock_waiters > 0 {
            self.notify(lock, usize::MAX);
        }
    }

    unsafe fn wait_on(
        &mut self,
        condition: *mut Condition,
        mutex: *mut Mutex,
        deadline_ns: u64,
    ) -> c_int {
        self.before_unlock(mutex);
        libc::pthread_mutex_unlock(mutex);
        let is_woken = self.wait(Some(self.event_at(condition)), deadline_ns);
        self.lock(mutex, libc::pthread_mutex_trylock);
        if is_woken { 0 } else { libc::ETIMEDOUT }
    }

    unsafe fn futex(
        &mut self,
        word: *mut u32,
        operation: c_int,
        value: u32,
        timeout: *const timespec,
    ) -> Result<c_long> {
        let deadline_ns = match (operation & libc::FUTEX_CMD_MASK, timeout) {
            (libc::FUTEX_WAKE, _) => {
                let woken = self.notify(word, value as usize);
                if woken > 0 && self.random.one_of(OVERTAKE_ONE_OF) {
                    self.wait(None, 0);
                }
                return Ok(woken as c_long);
            }
            _ if *word != value => return Err(libc::EAGAIN),
            (_, timeout) if timeout.is_null() => NEVER,
            (libc::FUTEX_WAIT, timeout) => self.now_ns.saturating_add(nanos(&*timeout)),
            (_, time) if operation & libc::FUTEX_CLOCK_REALTIME == 0 => nanos(&*time),
            (_, time) => self.deadline_ns(libc::CLOCK_REALTIME, &*time),
        };
        let is_woken = self.wait(Some(self.event_at(word)), deadline_ns);
        is_woken.then_some(0).ok_or(libc::ETIMEDOUT)
    }
}

replace! {
    fn pthread_create(
        turn, handle: *mut pthread_t, options: *const pthread_attr_t, main: Main, argument: *mut c_void
    ) -> c_int {
        let process = turn.process_id();
        let thread = turn.add_thread(process);
        let boxed = Box::into_raw(Box::new((thread, main, argument)));
        let error = libc::pthread_create(handle, options, start, boxed.cast());
        assert_eq!(error, 0, "cannot start a thread");
        turn.threads[thread.0].handle = Some(*handle);
        Some(0)
    }

    fn pthread_join(turn, handle: pthread_t, result: *mut *mut c_void) -> c_int {
        let process = turn.process_id();
        while turn.threads_of(process).any(|thread| thread.handle == Some(handle)) {
            turn.wait(Some(Event::Exit), NEVER);
        }
        None
    }

    fn sched_yield(turn) -> c_int {
        turn.wait(None, 0);
        Some(0)
    }

    fn pthread_mutex_lock(turn, mutex: *mut Mutex) -> c_int {
        Some(turn.lock(mutex, libc::pthread_mutex_trylock))
    }

    fn pthread_mutex_unlock(turn, mutex: *mut Mutex) -> c_int {
        turn.before_unlock(mutex);
        None
    }

    fn pthread_rwlock_rdlock(turn, lock: *mut RwLock) -> c_int {
        Some(turn.lock(lock, libc::pthread_rwlock_tryrdlock))
    }

    fn pthread_rwlock_wrlock(turn, lock: *mut RwLock) -> c_int {
        Some(turn.lock(lock, libc::pthread_rwlock_trywrlock))
    }

    fn pthread_rwlock_unlock(turn, lock: *mut RwLock) -> c_int {
        turn.before_unlock(lock);
        None
    }

    fn pthread_cond_wait(turn, condition: *mut Condition, mutex: *mut Mutex) -> c_int {
        Some(turn.wait_on(condition, mutex, NEVER))
    }

    fn pthread_cond_timedwait(
        turn, condition: *mut Condition, mutex: *mut Mutex, time: *const timespec
    ) -> c_int {
        let deadline_ns = turn.deadline_ns(libc::CLOCK_REALTIME, &*time);
        Some(turn.wait_on(condition, mutex, deadline_ns))
    }

    fn pthread_cond_clockwait(
        turn, condition: *mut Condition, mutex: *mut Mutex, clock: c_int, time: *const timespec
    ) -> c_int {
        let deadline_ns = turn.deadline_ns(clock, &*time);
        Some(turn.wait_on(condition, mutex, deadline_ns))
    }

    fn pthread_cond_signal(turn, condition: *mut Condition) -> c_int {
        turn.notify(condition, 1);
        Some(0)
    }

    fn pthread_cond_broadcast(turn, condition: *mut Condition) -> c_int {
        turn.notify(condition, usize::MAX);
        Some(0)
    }

    // Rust's std and parking_lot wait through this function.
    fn syscall(
        turn, number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize
    ) -> c_long {
        match number {
            libc::SYS_futex => to_libc(turn.futex(a as _, b as _, c as _, d as _)),
            libc::SYS_getrandom => Some(turn.random.fill(a as _, b) as c_long),
            _ => None,
        }
    }
}
