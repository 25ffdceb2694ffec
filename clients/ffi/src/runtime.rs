//! The threads on which all chats of the process use the network.
//!
//! Apps in Kotlin, Swift and Python have no tokio runtime, so the library starts one with its first
//! chat.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

/// The runtime only waits for the network: each chat has its own thread for the store.
const NETWORK_THREADS: usize = 1;

/// Keeps a failure to start, so that opening a chat returns an error instead of a panic.
pub(crate) static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    // A `current_thread` runtime would run its tasks only during a `block_on`.
    let mut builder = Builder::new_multi_thread();
    #[cfg(unix)]
    builder.on_thread_start(block_sigpipe);
    builder
        .worker_threads(NETWORK_THREADS)
        .thread_name("carillon-network")
        .enable_all()
        .build()
});

/// Makes a write to a broken connection fail, instead of killing the app with SIGPIPE. Programs in
/// Rust, Python and Java ignore the signal, but those in Swift do not. A library must leave the
/// app's handler alone, so this blocks the signal only in its own threads.
#[cfg(unix)]
#[expect(unsafe_code, reason = "the standard library has no signal masks")]
fn block_sigpipe() {
    let mut signals = std::mem::MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initializes the set before the other calls read it.
    unsafe {
        libc::sigemptyset(signals.as_mut_ptr());
        libc::sigaddset(signals.as_mut_ptr(), libc::SIGPIPE);
        libc::pthread_sigmask(libc::SIG_BLOCK, signals.as_ptr(), std::ptr::null_mut());
    }
}
