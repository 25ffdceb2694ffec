//! The files of an index. After the index was closed, they can no longer be changed.
//!
//! An index consists of immutable *segments*, and of one list that names the current ones.
//! Threads that merge segments can outlive the writer that started them. At the end of a merge,
//! such a thread would overwrite the list of segments and delete files of an index that was opened
//! again in the meantime. Invariant: dropping [`CloseGuard`] waits for changes in progress and
//! prevents all further ones.
//!
//! [`Files`] wraps the directory of tantivy, the search library. Each change holds a read lock of
//! `is_closed`, and closing takes the write lock. A file that is already open can still be written.
//! That is harmless, because no list of segments can name it afterwards.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use tantivy::Directory;
use tantivy::directory::error::{DeleteError, LockError, OpenReadError, OpenWriteError};
use tantivy::directory::{
    DirectoryLock, FileHandle, Lock, MmapDirectory, WatchCallback, WatchHandle, WritePtr,
};

/// The directory of an index. Rejects changes after the index was closed.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    files: MmapDirectory,
    is_closed: Arc<RwLock<bool>>,
}

/// Closes the directory when it is dropped.
pub(crate) struct CloseGuard(Arc<RwLock<bool>>);

impl Drop for CloseGuard {
    fn drop(&mut self) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = true;
    }
}

impl Files {
    pub fn new(files: MmapDirectory) -> (Self, CloseGuard) {
        let is_closed = Arc::new(RwLock::new(false));
        let closes = CloseGuard(is_closed.clone());
        (Self { files, is_closed }, closes)
    }

    /// Starts a change. The directory cannot be closed before the returned guard is dropped.
    fn change(&self) -> io::Result<RwLockReadGuard<'_, bool>> {
        let is_closed = self.is_closed.read();
        // A panic cannot leave the flag half changed, so a poisoned lock is usable.
        let is_closed = is_closed.unwrap_or_else(PoisonError::into_inner);
        if *is_closed {
            Err(io::Error::other("the index was closed"))
        } else {
            Ok(is_closed)
        }
    }
}

impl Directory for Files {
    fn get_file_handle(&self, path: &Path) -> Result<Arc<dyn FileHandle>, OpenReadError> {
        self.files.get_file_handle(path)
    }

    fn delete(&self, path: &Path) -> Result<(), DeleteError> {
        let _changes = self.change().map_err(|error| DeleteError::IoError {
            io_error: Arc::new(error),
            filepath: path.to_path_buf(),
        })?;
        self.files.delete(path)
    }

    fn exists(&self, path: &Path) -> Result<bool, OpenReadError> {
        self.files.exists(path)
    }

    fn open_write(&self, path: &Path) -> Result<WritePtr, OpenWriteError> {
        let changes = self.change();
        let wrap = |error| OpenWriteError::wrap_io_error(error, path.to_path_buf());
        let _changes = changes.map_err(wrap)?;
        self.files.open_write(path)
    }

    fn atomic_read(&self, path: &Path) -> Result<Vec<u8>, OpenReadError> {
        self.files.atomic_read(path)
    }

    fn atomic_write(&self, path: &Path, data: &[u8]) -> io::Result<()> {
        let _changes = self.change()?;
        self.files.atomic_write(path, data)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.files.sync_directory()
    }

    fn acquire_lock(&self, lock: &Lock) -> Result<DirectoryLock, LockError> {
        self.files.acquire_lock(lock)
    }

    fn watch(&self, callback: WatchCallback) -> tantivy::Result<WatchHandle> {
        self.files.watch(callback)
    }
}

/// A file that exists while the index is open. If it exists at the start, there was a crash,
/// possibly because of the index. The index is then checked with its checksums, so that it cannot
/// cause crashes repeatedly.
const IN_USE: &str = "in-use";

/// The file [`IN_USE`]. Deletes it when dropped, which must happen after everything else is closed.
pub(crate) struct InUseMarker(PathBuf);

impl InUseMarker {
    pub fn exists(directory: &Path) -> bool {
        directory.join(IN_USE).exists()
    }

    pub fn create(directory: &Path) -> io::Result<Self> {
        let path = directory.join(IN_USE);
        File::create(&path)?;
        Ok(Self(path))
    }
}

impl Drop for InUseMarker {
    fn drop(&mut self) {
        // If the file remains, the next start only takes longer.
        _ = std::fs::remove_file(&self.0);
    }
}
