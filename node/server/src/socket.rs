//! The admin socket in the data directory, for programs on the same machine.
//!
//! Has no state. A process that may open the socket may read the node's data as well, so it needs
//! no further authentication.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixStream};

/// Its file name in the data directory.
pub const SOCKET: &str = "admin.sock";

/// A path of the socket that fits into a socket address, which has about 100 bytes.
struct ShortPath {
    path: PathBuf,
    /// The data directory, if the path names it by its file descriptor.
    _directory: Option<File>,
}

impl ShortPath {
    fn of(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(SOCKET);
        if SocketAddr::from_pathname(&path).is_ok() || cfg!(not(target_os = "linux")) {
            return Ok(Self {
                path,
                _directory: None,
            });
        }
        let directory = File::open(data_dir)?;
        Ok(Self {
            path: format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()).into(),
            _directory: Some(directory),
        })
    }
}

/// Deletes the socket when the node stops, so that no client waits for an answer there.
pub fn remove(data_dir: &Path) {
    if let Err(error) = remove_if_present(data_dir) {
        tracing::debug!(%error, "cannot delete the admin socket");
    }
}

fn remove_if_present(data_dir: &Path) -> io::Result<()> {
    match std::fs::remove_file(data_dir.join(SOCKET)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Binds the socket, with the umask of [`crate::permissions`]. The caller has locked the data
/// directory, so an existing socket belongs to a dead node.
///
/// # Errors
/// When the file system does not allow it.
pub fn bind(data_dir: &Path) -> io::Result<UnixListener> {
    remove_if_present(data_dir)?;
    let short = ShortPath::of(data_dir)?;
    UnixListener::bind(&short.path)
}

/// Connects to the node that runs with this data directory.
///
/// # Errors
/// When there is none.
pub async fn connect(data_dir: &Path) -> io::Result<UnixStream> {
    let short = ShortPath::of(data_dir)?;
    UnixStream::connect(&short.path).await
}
