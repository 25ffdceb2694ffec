//! The sockets in the data directory, for programs on the same machine.
//!
//! Has no state. A process that may open a socket may read the node's data as well, so it needs no
//! further authentication.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tokio::net::UnixListener;

/// A socket in the data directory.
#[derive(Debug, Clone, Copy)]
pub enum Socket {
    /// The admin API.
    Admin,
    /// Liveness and readiness, over HTTP.
    Probe,
}

impl Socket {
    pub const fn file_name(self) -> &'static str {
        match self {
            Socket::Admin => "admin.sock",
            Socket::Probe => "probe.sock",
        }
    }

    pub fn path(self, data_dir: &Path) -> PathBuf {
        data_dir.join(self.file_name())
    }

    /// Binds the socket, with the umask of [`crate::permissions`]. The caller has locked the data
    /// directory, so an existing socket belongs to a dead node.
    pub fn bind(self, data_dir: &Path) -> anyhow::Result<UnixListener> {
        self.remove(data_dir);
        let bound = self.with_short_path(data_dir, |path| UnixListener::bind(path));
        bound.with_context(|| {
            let path = self.path(data_dir);
            format!(
                "cannot create the socket {}; put data_dir on a local file system",
                path.display()
            )
        })
    }

    /// Connects to the node that runs with this data directory.
    pub fn connect(self, data_dir: &Path) -> io::Result<UnixStream> {
        self.with_short_path(data_dir, |path| UnixStream::connect(path))
    }

    /// Deletes the socket, so that no client waits for an answer there.
    pub fn remove(self, data_dir: &Path) {
        if let Err(error) = std::fs::remove_file(self.path(data_dir))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::debug!(socket = self.file_name(), %error, "cannot delete the socket");
        }
    }

    /// Calls `open` with a path that fits into a socket address, which has about 100 bytes. A long
    /// directory is named by a file descriptor.
    fn with_short_path<T>(
        self,
        data_dir: &Path,
        open: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let path = self.path(data_dir);
        // Only Linux has `/proc/self/fd`. Elsewhere `open` reports a path that is too long.
        if SocketAddr::from_pathname(&path).is_ok() || cfg!(not(target_os = "linux")) {
            return open(&path);
        }
        // The descriptor must stay open until `open` returns.
        let directory = File::open(data_dir)?;
        let short = format!("/proc/self/fd/{}", directory.as_raw_fd());
        open(&self.path(Path::new(&short)))
    }
}
