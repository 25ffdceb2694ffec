//! A low CPU priority for threads whose work no client waits for.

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
}
