//! The record of the first block that the engine could not read.
//!
//! The *engine* is RocksDB, and a *table* is one of its `.sst` files. A store with a bad block
//! stops its compactions, and the node counts as damaged. Both must survive a restart, so the
//! record is a file. A first read error may end the process, so it is stored, too.
//!
//! A block is bad if it does not match its checksum, or if the disk has failed to read its table
//! twice. One read error proves no damage: it may be temporary, and may hit all nodes at once.
//!
//! Owner of the state: two files beside the tables, with copies in memory. Nothing resets
//! them: they are deleted together with the database's directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

const FILE_NAME: &str = "BAD_BLOCK";
/// The file with a line for each table that has had one read error.
const READ_ERRORS_FILE_NAME: &str = "READ_ERRORS";
/// With this many such tables, the disk counts as faulty: the first error of another table is
/// damage, too. This also bounds the file.
const READ_ERRORS_MAX: usize = 16;
/// Errors of several threads within this time are one error. Otherwise one short failure would
/// count as damage whenever two threads read the table.
const SAME_ERROR_TIME: Duration = Duration::from_secs(5);
/// How the text of the engine's error begins if data is damaged.
pub(crate) const CORRUPTION: &str = "Corruption";
/// The errors of a medium or a file system: EIO, ENODATA, EBADMSG and EUCLEAN. Others, such as too many
/// open files, tell nothing of the data.
/// RocksDB passes on only the text of `strerror`, so these are texts and no numbers.
const MEDIUM_ERRORS: [&str; 4] = [
    "Input/output error",
    "No data available",
    "Bad message",
    "Structure needs cleaning",
];

/// The engine's error for the first bad block of the store in a directory, if it has had one.
#[must_use]
pub fn bad_block_in(directory: &Path) -> Option<String> {
    let text = fs::read(directory.join(FILE_NAME)).ok()?;
    Some(String::from_utf8_lossy(&text).into_owned())
}

pub(crate) struct BadBlock {
    directory: PathBuf,
    /// The engine's error for the first bad block.
    first: OnceLock<String>,
    /// The tables that have had a read error, with its time unless it was before the start.
    read_errors: Mutex<BTreeMap<String, Option<Instant>>>,
}

impl BadBlock {
    pub(crate) fn open(directory: &Path) -> Self {
        // The file is missing until the first read error. If it is unreadable, the count starts
        // again.
        let tables = fs::read_to_string(directory.join(READ_ERRORS_FILE_NAME)).unwrap_or_default();
        let read_errors = tables.lines().map(|table| (table.to_owned(), None));
        Self {
            directory: directory.to_owned(),
            first: bad_block_in(directory).map_or_else(OnceLock::new, OnceLock::from),
            read_errors: Mutex::new(read_errors.collect()),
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
        if let Err(error) = self.write(FILE_NAME, reason) {
            tracing::warn!(%error, "cannot record the bad block; a restart must find it again");
        }
    }

    /// Returns the text of an error of the engine, as a [`CORRUPTION`] if it repeats a read error.
    /// It records no bad block: the caller does that for a text with this prefix.
    pub(crate) fn classify(&self, reason: String) -> String {
        let Some(table) = unreadable_table(&reason) else {
            return reason;
        };
        let mut tables = self
            .read_errors
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let is_repeated = match tables.get(table) {
            // An error from before the start has no time, and always counts as a separate one.
            Some(first) => first.is_none_or(|at| at.elapsed() >= SAME_ERROR_TIME),
            None if tables.len() >= READ_ERRORS_MAX => true,
            None => {
                let names = tables.keys().map(String::as_str).chain([table]);
                // If this write fails too, the whole disk is unavailable. That says nothing about
                // this table, so the error is not counted.
                let written = self.write(READ_ERRORS_FILE_NAME, &Vec::from_iter(names).join("\n"));
                if written.is_ok() {
                    tables.insert(table.to_owned(), Some(Instant::now()));
                }
                false
            }
        };
        if is_repeated {
            return format!("{CORRUPTION}: the disk fails again to read a table: {reason}");
        }
        reason
    }

    /// Writes a file durably, because the process may end right after the error.
    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        carillon_log::may_block(|| {
            let mut file = File::create(self.directory.join(name))?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            carillon_log::directory::sync(&self.directory)
        })
    }
}

/// The table in an error such as `IO error: While pread offset 0 len 9: /a/12.sst: Input/output error`.
/// `None` unless a read has failed with one of [`MEDIUM_ERRORS`].
fn unreadable_table(reason: &str) -> Option<&str> {
    let (operation, rest) = reason.strip_prefix("IO error: ")?.split_once(':')?;
    let (path, cause) = rest.split_once(".sst")?;
    let is_of_medium = MEDIUM_ERRORS.iter().any(|error| cause.contains(error));
    let table = path.rsplit('/').next();
    table.filter(|_| operation.contains("read") && is_of_medium)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_second_read_error_of_one_table_is_damage() {
        let directory = tempfile::tempdir().unwrap();
        let pread = "While pread offset 4096 len 512";
        for (operation, table, cause, is_damage) in [
            (pread, 12, "Input/output error", false),
            (pread, 13, "Input/output error", false),
            (
                "While open a file for random read",
                12,
                "Too many open files",
                false,
            ),
            ("While appending to file", 12, "Input/output error", false),
            (pread, 12, "Input/output error", true),
        ] {
            // The first error ends the process.
            let restarted = BadBlock::open(directory.path());
            let reason = format!("IO error: {operation}: /thread/{table:06}.sst: {cause}");
            for _thread in 0..2 {
                let reason = restarted.classify(reason.clone());
                assert_eq!(reason.starts_with(CORRUPTION), is_damage, "{reason}");
            }
        }
    }
}
