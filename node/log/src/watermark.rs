//! The number of the last durable batch, in a file beside the segments. Without it, a log that has
//! lost its end would look like one whose last write was interrupted. The idea is that of the
//! persist records in "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018), 3.3.
//!
//! The writer updates the file after each sync and before the completions, but does not sync it. So
//! it is exact after the end of a process, may be too low after a power cut, and is never too high.
//!
//! Layout, little-endian: the number (u64), and its CRC-32.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::LogError;

const FILE_NAME: &str = "watermark";

/// The open file.
pub(crate) struct WatermarkFile {
    file: File,
    path: PathBuf,
}

impl WatermarkFile {
    /// Creates or overwrites the file. It has its disk space when this returns, so later updates do
    /// not fail on a full disk.
    pub(crate) fn create(dir: &Path, sequence: u64) -> Result<Self, LogError> {
        let path = dir.join(FILE_NAME);
        let mut options = File::options();
        let file = options.create(true).truncate(false).write(true).open(&path);
        let file = file.map_err(LogError::io("create", &path))?;
        let created = Self { file, path };
        created.set(sequence)?;
        let synced = created.file.sync_data();
        synced.map_err(LogError::io("sync", &created.path))?;
        Ok(created)
    }

    pub(crate) fn set(&self, sequence: u64) -> Result<(), LogError> {
        let written = self.file.write_all_at(&encode(sequence), 0);
        written.map_err(|error| LogError::io("write to", &self.path)(error))
    }
}

fn encode(sequence: u64) -> [u8; 12] {
    let mut bytes = [0; 12];
    let (number, crc) = bytes.split_at_mut(8);
    number.copy_from_slice(&sequence.to_le_bytes());
    crc.copy_from_slice(&crc32fast::hash(number).to_le_bytes());
    bytes
}

/// Returns the number of a batch that was durable. A missing or damaged file counts as 0.
/// That only disables the check for a lost end. A power cut may damage this unsynced file, and must
/// not prevent the start.
pub(crate) fn read(dir: &Path) -> Result<u64, LogError> {
    let path = dir.join(FILE_NAME);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        read => read.map_err(LogError::io("read", path))?,
    };
    let sequence = bytes.first_chunk().copied().map_or(0, u64::from_le_bytes);
    let is_intact = bytes.starts_with(&encode(sequence));
    Ok(if is_intact { sequence } else { 0 })
}
