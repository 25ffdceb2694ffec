//! System calls that std does not have. All `unsafe` code of this crate is here.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// A signal that tests send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// Kills the process at once (SIGKILL).
    Kill,
    /// Asks the process to stop gracefully (SIGTERM).
    Term,
    /// Pauses the process (SIGSTOP).
    Stop,
    /// Resumes the process (SIGCONT).
    Continue,
}

impl Signal {
    fn number(self) -> libc::c_int {
        match self {
            Self::Kill => libc::SIGKILL,
            Self::Term => libc::SIGTERM,
            Self::Stop => libc::SIGSTOP,
            Self::Continue => libc::SIGCONT,
        }
    }
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

fn c_path(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes()).map_err(io::Error::other)
}

/// Sends a signal to a process. The caller must make sure that the process is not reaped.
pub fn signal(pid: u32, signal: Signal) -> io::Result<()> {
    let pid = libc::pid_t::try_from(pid).map_err(io::Error::other)?;
    assert!(pid > 1, "a test signals only processes that it started");
    #[expect(unsafe_code, reason = "kill has no safe wrapper in std")]
    // SAFETY: kill takes no pointers.
    let result = unsafe { libc::kill(pid, signal.number()) };
    check(result)
}

/// Lets this thread run only on a core that no other thread needs. It then stands for another machine.
pub fn run_when_idle() -> io::Result<()> {
    let parameters = libc::sched_param { sched_priority: 0 };
    #[expect(unsafe_code, reason = "sched_setscheduler has no safe wrapper in std")]
    // SAFETY: the call only reads `parameters`.
    let result = unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const parameters) };
    check(result)
}

/// Makes the child process exit when the thread that starts it ends.
pub fn die_with_parent(command: &mut Command) {
    let hook = || {
        #[expect(unsafe_code, reason = "prctl has no safe wrapper in std")]
        // SAFETY: PR_SET_PDEATHSIG takes no pointers and is async-signal-safe.
        let result = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
        check(result)
    };
    #[expect(unsafe_code, reason = "pre_exec runs between fork and exec")]
    // SAFETY: the hook makes one system call and touches no memory of the parent.
    unsafe {
        command.pre_exec(hook);
    }
}

/// Blocks until a child process has exited, without reaping it.
pub fn wait_without_reaping(pid: u32) -> io::Result<()> {
    loop {
        #[expect(unsafe_code, reason = "siginfo_t is plain data")]
        // SAFETY: all zeros is a valid siginfo_t.
        let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
        #[expect(unsafe_code, reason = "waitid has no safe wrapper in std")]
        // SAFETY: `info` lives through the call.
        let result =
            unsafe { libc::waitid(libc::P_PID, pid, &mut info, libc::WEXITED | libc::WNOWAIT) };
        match check(result) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Mounts a file system in memory with a size limit in bytes. Needs root.
pub fn mount_tmpfs(at: &Path, size_bytes: u64) -> io::Result<()> {
    tmpfs(at, size_bytes, 0)
}

/// Changes the size of a file system from [`mount_tmpfs`], and keeps its files.
pub fn resize_tmpfs(at: &Path, size_bytes: u64) -> io::Result<()> {
    tmpfs(at, size_bytes, libc::MS_REMOUNT)
}

fn tmpfs(at: &Path, size_bytes: u64, flags: libc::c_ulong) -> io::Result<()> {
    let at = c_path(at)?;
    let options = CString::new(format!("size={size_bytes},mode=0755")).map_err(io::Error::other)?;
    #[expect(unsafe_code, reason = "mount has no safe wrapper in std")]
    // SAFETY: all pointers are NUL-terminated strings that live through the call.
    let result = unsafe {
        libc::mount(
            c"tmpfs".as_ptr(),
            at.as_ptr(),
            c"tmpfs".as_ptr(),
            flags,
            options.as_ptr().cast(),
        )
    };
    check(result)
}

/// Unmounts a file system from [`mount_tmpfs`]. It exists until all open files are closed.
pub fn unmount(at: &Path) -> io::Result<()> {
    let at = c_path(at)?;
    #[expect(unsafe_code, reason = "umount2 has no safe wrapper in std")]
    // SAFETY: the path is a NUL-terminated string that lives through the call.
    let result = unsafe { libc::umount2(at.as_ptr(), libc::MNT_DETACH) };
    check(result)
}

/// Moves the calling thread, and all threads and child processes that it starts later, into a new
/// network namespace. Needs `CAP_SYS_ADMIN`.
pub fn unshare_network() -> io::Result<()> {
    #[expect(unsafe_code, reason = "unshare has no safe wrapper in std")]
    // SAFETY: unshare takes no pointers, and CLONE_NEWNET concerns only this thread.
    let result = unsafe { libc::unshare(libc::CLONE_NEWNET) };
    check(result)
}

/// Moves the calling thread into an existing network namespace, like [`unshare_network`].
pub fn enter_network(namespace: &File) -> io::Result<()> {
    #[expect(unsafe_code, reason = "setns has no safe wrapper in std")]
    // SAFETY: the descriptor is open through the call; CLONE_NEWNET concerns only this thread.
    let result = unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) };
    check(result)
}

/// Creates a TUN interface in the calling thread's network namespace. Each read of the file returns
/// an IP packet that was routed to the interface, and each write makes one arrive from it.
pub fn create_tun(name: &str) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .write(true)
        .open("/dev/net/tun")?;
    #[expect(unsafe_code, reason = "ifreq is plain data")]
    // SAFETY: all zeros is a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    assert!(name.len() < request.ifr_name.len(), "{name} is too long");
    for (to, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = byte as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    #[expect(unsafe_code, reason = "ioctl has no safe wrapper in std")]
    // SAFETY: the request reads and writes one ifreq, which lives through the call.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    check(result).map(|()| file)
}

/// Waits until a read of the file does not block, at most for `limit`. Returns whether that is so.
pub fn wait_readable(file: &File, limit: Duration) -> io::Result<bool> {
    let mut request = libc::pollfd {
        fd: file.as_raw_fd(),
        events: libc::POLLIN,
        revents: 0,
    };
    let limit_ms = limit.as_micros().div_ceil(1_000);
    let limit_ms = libc::c_int::try_from(limit_ms).map_err(io::Error::other)?;
    #[expect(unsafe_code, reason = "poll has no safe wrapper in std")]
    // SAFETY: the call reads and writes one pollfd, which lives through it.
    let ready = unsafe { libc::poll(&raw mut request, 1, limit_ms) };
    match check(ready.min(0)) {
        Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
        _ => Ok(ready > 0),
    }
}

/// Registers a function to run when the process exits normally.
pub fn at_exit(function: extern "C" fn()) -> io::Result<()> {
    #[expect(unsafe_code, reason = "atexit has no safe wrapper in std")]
    // SAFETY: the function lives as long as the program.
    let result = unsafe { libc::atexit(function) };
    check(result)
}

/// Stops an ext4 or XFS file system at once, without writing its cache or its journal.
pub fn shut_down_file_system(root: &File) -> io::Result<()> {
    const FS_IOC_SHUTDOWN: libc::Ioctl = 0x8004_587d;
    const NO_LOG_FLUSH: u32 = 2;
    #[expect(unsafe_code, reason = "ioctl has no safe wrapper in std")]
    // SAFETY: the request reads one u32.
    let result = unsafe { libc::ioctl(root.as_raw_fd(), FS_IOC_SHUTDOWN, &NO_LOG_FLUSH) };
    check(result)
}

/// Returns the function that injects faults, if the library of the simulation is loaded.
#[expect(unsafe_code, reason = "the library is preloaded, not linked")]
pub fn simulation() -> Option<impl Fn(&CString) -> u64> {
    // SAFETY: the symbol is null, or a function of this type.
    let inject: Option<unsafe extern "C" fn(*const libc::c_char) -> u64> = unsafe {
        std::mem::transmute(libc::dlsym(
            libc::RTLD_DEFAULT,
            c"carillon_simulation_inject".as_ptr(),
        ))
    };
    // SAFETY: the command lives through the call.
    inject.map(|inject| move |command: &CString| unsafe { inject(command.as_ptr()) })
}

/// Returns the number of bytes that a pipe holds.
pub fn pipe_capacity(pipe: &io::PipeWriter) -> io::Result<usize> {
    #[expect(unsafe_code, reason = "fcntl has no safe wrapper in std")]
    // SAFETY: the descriptor is open, and the command has no argument.
    let capacity = unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_GETPIPE_SZ) };
    usize::try_from(capacity).map_err(|_| io::Error::last_os_error())
}
