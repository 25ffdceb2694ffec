//! The threads on which all chats of the process use the network.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

/// The runtime only waits for the network: each chat has its own thread for the store.
const NETWORK_THREADS: usize = 1;

pub(crate) static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    #[cfg(unix)]
    builder.on_thread_start(block_sigpipe);
    builder
        .worker_threads(NETWORK_THREADS)
        .thread_name("carillon-network")
        .enable_all()
        .build()
});

/// Makes a write to a broken connection fail, instead of killing the app. Programs in Rust, Python
/// and Java ignore the signal, but those in Swift do not. A library must leave the app's handler
/// alone.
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
