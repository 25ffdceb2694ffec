//! The files that transport the state of a shard to another node. Each is a sorted table for a part
//! of the slot range, and contains only state keys.
//!
//! A snapshot of a shard and the restore of a backup write them. They are RocksDB tables, so the
//! receiver adds them to its database without rewriting any key. It first checks them against their
//! [`SnapshotFile`] descriptions.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use bytes::Bytes;
use rocksdb::SstFileWriter;

use crate::error::StoreError;
use crate::options::StoreOptions;

/// Buffer size for reading a file to compute its checksum.
const READ_BYTES: usize = 256 * 1024;

/// One file of a shard's snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFile {
    /// The path of the file.
    pub path: PathBuf,
    /// Its size in bytes.
    pub size_bytes: u64,
    /// CRC-32 (IEEE) of its content.
    pub crc32: u32,
    /// Its first key, inclusive.
    pub first_key: Bytes,
    /// Its last key, inclusive.
    pub last_key: Bytes,
}

/// Writes state keys into files from which a shard can be installed. Dropping it before `finish`
/// deletes the written files.
pub struct StateFiles {
    dir: PathBuf,
    file_bytes_max: u64,
    pub(crate) written: Vec<SnapshotFile>,
    open: Option<OpenFile>,
}

impl StateFiles {
    /// Starts in `dir`, which is created if it does not exist. Each file has about `file_bytes_max`
    /// bytes. The files are numbered from 0, so two writers must not share a directory.
    ///
    /// # Errors
    /// [`StoreError::File`].
    pub fn create(dir: &Path, file_bytes_max: u64) -> Result<Self, StoreError> {
        fs::create_dir_all(dir).map_err(|error| StoreError::file("create", dir, error))?;
        Ok(Self {
            dir: dir.to_owned(),
            file_bytes_max,
            written: Vec::new(),
            open: None,
        })
    }

    /// Adds a key, which must be greater than all previous keys.
    ///
    /// # Errors
    /// [`StoreError::File`], also if the key is out of order.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let open = self.open.as_ref();
        if open.is_some_and(|file| file.writer.file_size() >= self.file_bytes_max) {
            self.end_file()?;
        }
        let file = match &mut self.open {
            Some(file) => file,
            None => {
                let path = self.dir.join(format!("{:06}.sst", self.written.len()));
                self.open.insert(OpenFile::create(path, key)?)
            }
        };
        file.put(key, value)
    }

    /// Completes the current file, if there is one.
    pub(crate) fn end_file(&mut self) -> Result<(), StoreError> {
        if let Some(file) = self.open.take() {
            self.written.push(file.finish()?);
        }
        Ok(())
    }

    /// Completes the last file and returns all files in key order. There are no files if there are
    /// no keys.
    ///
    /// # Errors
    /// [`StoreError::File`].
    pub fn finish(mut self) -> Result<Vec<SnapshotFile>, StoreError> {
        self.end_file()?;
        // Taking the list leaves nothing for `drop` to delete.
        Ok(std::mem::take(&mut self.written))
    }
}

impl Drop for StateFiles {
    fn drop(&mut self) {
        for file in &self.written {
            remove_quietly(&file.path);
        }
    }
}

/// Options of all state files.
static FILE_OPTIONS: LazyLock<rocksdb::Options> = LazyLock::new(StoreOptions::snapshot_file);

/// The file that is being written. Dropping it before `finish` succeeds deletes the file.
struct OpenFile {
    path: PathBuf,
    writer: SstFileWriter<'static>,
    first_key: Bytes,
    last_key: Vec<u8>,
    finished: bool,
}

impl OpenFile {
    fn create(path: PathBuf, first_key: &[u8]) -> Result<Self, StoreError> {
        let writer = SstFileWriter::create(&FILE_OPTIONS);
        writer
            .open(&path)
            .map_err(|error| StoreError::file("create", &path, error))?;
        Ok(Self {
            path,
            writer,
            first_key: Bytes::copy_from_slice(first_key),
            last_key: Vec::new(),
            finished: false,
        })
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.writer
            .put(key, value)
            .map_err(|error| StoreError::file("write", &self.path, error))
    }

    fn finish(mut self) -> Result<SnapshotFile, StoreError> {
        self.writer
            .finish()
            .map_err(|error| StoreError::file("finish", &self.path, error))?;
        let (size_bytes, crc32) = file_crc(&self.path)?;
        self.finished = true;
        Ok(SnapshotFile {
            path: self.path.clone(),
            size_bytes,
            crc32,
            first_key: self.first_key.clone(),
            last_key: Bytes::copy_from_slice(&self.last_key),
        })
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if !self.finished {
            remove_quietly(&self.path);
        }
    }
}

/// Size and CRC-32 of a file's content.
pub(crate) fn file_crc(path: &Path) -> Result<(u64, u32), StoreError> {
    let failed = |error: std::io::Error| StoreError::file("read", path, error);
    let mut file = File::open(path).map_err(failed)?;
    let mut crc = crc32fast::Hasher::new();
    let mut size = 0;
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let read = file.read(&mut buffer).map_err(failed)?;
        if read == 0 {
            return Ok((size, crc.finalize()));
        }
        crc.update(&buffer[..read]);
        size += read as u64;
    }
}

fn remove_quietly(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::warn!(path = %path.display(), %error, "cannot delete unfinished snapshot file");
    }
}
