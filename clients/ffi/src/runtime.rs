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

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    #[expect(unsafe_code, reason = "the standard library has no signals")]
    fn broken_connection_does_not_kill_an_app_with_the_default_handler() {
        let runtime = RUNTIME.as_ref().expect("a runtime");
        // SAFETY: the calls take no pointers, and this program has no other use for the signal.
        let write = runtime.spawn(async {
            unsafe {
                libc::signal(libc::SIGPIPE, libc::SIG_DFL);
                libc::raise(libc::SIGPIPE)
            }
        });
        assert_eq!(runtime.block_on(write).expect("no panic"), 0);
    }
}
