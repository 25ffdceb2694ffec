//! Exclusive locks of files, which end when the file is closed.
//!
//! The locks of the standard library fail on Android, so all Unix systems call `flock` directly.
//!
//! The store uses one to keep a second chat out of its directory. The decryption of notifications
//! uses one to serialize processes.

use std::fs::File;
use std::io;

/// What to do if another handle has the lock.
#[derive(Debug, Clone, Copy)]
pub(crate) enum IfLocked {
    Wait,
    /// Fails with [`io::ErrorKind::WouldBlock`].
    Fail,
}

#[cfg(unix)]
#[expect(unsafe_code, reason = "the standard library has no flock on Android")]
pub(crate) fn lock_file(file: &File, if_locked: IfLocked) -> io::Result<()> {
    let descriptor = std::os::fd::AsRawFd::as_raw_fd(file);
    let operation = match if_locked {
        IfLocked::Wait => libc::LOCK_EX,
        IfLocked::Fail => libc::LOCK_EX | libc::LOCK_NB,
    };
    // SAFETY: the call takes no pointer, and `file` keeps the descriptor open.
    while unsafe { libc::flock(descriptor, operation) } != 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    Ok(())
}

#[cfg(not(unix))]
pub(crate) fn lock_file(file: &File, if_locked: IfLocked) -> io::Result<()> {
    match if_locked {
        IfLocked::Wait => file.lock(),
        IfLocked::Fail => Ok(file.try_lock()?),
    }
}
