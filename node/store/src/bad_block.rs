//! The record of the first block that the engine could not read.
//!
//! Owner of the state: a file beside the tables, with a copy in memory. It ends with these tables.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const FILE_NAME: &str = "BAD_BLOCK";

/// The engine's error for the first bad block of the store in a directory, if it has had one.
#[must_use]
pub fn bad_block_in(directory: &Path) -> Option<String> {
    let text = fs::read(directory.join(FILE_NAME)).ok()?;
    Some(String::from_utf8_lossy(&text).into_owned())
}

pub(crate) struct BadBlock {
    directory: PathBuf,
    first: OnceLock<String>,
}

impl BadBlock {
    pub(crate) fn open(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            first: bad_block_in(directory).map_or_else(OnceLock::new, OnceLock::from),
        }
    }

    pub(crate) fn get(&self) -> Option<&str> {
        self.first.get().map(String::as_str)
    }

    /// Records a bad block, unless one is known.
    pub(crate) fn record(&self, reason: &str) {
        if self.first.set(reason.to_owned()).is_err() {
            return;
        }
        tracing::error!(reason, "found a bad block in the state");
        let write = || -> io::Result<()> {
            let mut file = File::create(self.directory.join(FILE_NAME))?;
            file.write_all(reason.as_bytes())?;
            file.sync_all()?;
            carillon_log::directory::sync(&self.directory)
        };
        if let Err(error) = carillon_log::may_block(write) {
            tracing::warn!(%error, "cannot record the bad block; a restart must find it again");
        }
    }
}
