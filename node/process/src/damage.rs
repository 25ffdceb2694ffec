//! Damage of a node's data: it is missing, corrupt, or older than what the node has confirmed to
//! others. Such a node must not vote.
//!
//! A start does not find all damage again. So a file in the data directory keeps the reason, until
//! the node has replaced its data.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// The name of the file with the reason.
pub const FILE_NAME: &str = "damaged";

/// What is wrong with a node's data, human-readable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Damage(pub String);

impl Damage {
    /// The damage that is recorded in a data directory.
    ///
    /// # Errors
    /// When the file exists and cannot be read.
    pub fn read(data_dir: &Path) -> io::Result<Option<Self>> {
        match fs::read(data_dir.join(FILE_NAME)) {
            Ok(reason) => Ok(Some(Self(String::from_utf8_lossy(&reason).into_owned()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Records the damage in a data directory, durably.
    ///
    /// # Errors
    /// When the operating system reports an error.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        let mut file = File::create(data_dir.join(FILE_NAME))?;

        // The file marks the damage even if it is empty. So its name becomes durable first, in case
        // the disk cannot take the text.
        File::open(data_dir)?.sync_all()?;
        file.write_all(self.0.as_bytes())?;
        file.sync_all()
    }

    /// Deletes the record, durably.
    ///
    /// # Errors
    /// When there is none, or the operating system reports another error.
    pub fn clear(data_dir: &Path) -> io::Result<()> {
        fs::remove_file(data_dir.join(FILE_NAME))?;
        File::open(data_dir)?.sync_all()
    }
}
