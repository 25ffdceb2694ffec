//! Opens the index, and rebuilds it if it is unusable.
//!
//! The index is derived from the messages, so deleting it loses nothing. But indexing all messages
//! again takes long. So only an error about the content deletes it, and a failure of the disk or
//! the system does not.

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use tantivy::directory::MmapDirectory;
use tantivy::directory::error::{LockError, OpenReadError};
use tantivy::error::DataCorruption;
use tantivy::indexer::IndexWriterOptions;
use tantivy::{Directory, ReloadPolicy, TantivyError};

use crate::directory::{Files, InUseMarker};
use crate::fields::Fields;
use crate::segment::Segments;
use crate::writer::{configure, watermark};
use crate::{Definition, Index, SearchError, Writer};

/// The content and the resource limits of the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Memory of each thread for uncommitted messages, in bytes. When it is full, the thread writes
    /// them to disk early, which requires more merging later. From [`Options::MEMORY_BYTES_MIN`] to
    /// 4 GB.
    pub memory_bytes: usize,
    /// Number of threads that split texts into words. One thread can process far more messages than
    /// a node receives.
    pub threads: usize,
    /// What the index stores of the messages that are put.
    pub definition: Definition,
}

impl Options {
    /// The smallest value that Tantivy accepts.
    pub const MEMORY_BYTES_MIN: usize = 15_000_000;
    /// Tantivy rejects values near 4 GiB.
    const MEMORY_BYTES_MAX: usize = 4_000_000_000;
}

impl Default for Options {
    fn default() -> Self {
        Self {
            memory_bytes: 64 << 20,
            threads: 1,
            definition: Definition::default(),
        }
    }
}

/// An open index.
pub struct OpenIndex {
    /// The writer, which changes the index.
    pub writer: Writer,
    /// The index for searches.
    pub index: Index,
    /// Why the previous index was deleted, or `None` if it was not. The caller must then index all
    /// messages again, as with an empty directory.
    pub rebuild_reason: Option<String>,
}

/// Opens the index in a directory that must contain nothing else. A damaged index, or one in
/// another format, is deleted and created again. After a crash this reads the whole index to check
/// it.
///
/// # Errors
/// [`SearchError`] if the index is already open or the disk fails.
pub fn open(directory: &Path, options: &Options) -> Result<OpenIndex, SearchError> {
    std::fs::create_dir_all(directory)?;
    let damage = match open_as_is(directory, options) {
        Ok((writer, index)) => {
            return Ok(OpenIndex {
                writer,
                index,
                rebuild_reason: None,
            });
        }
        Err(SearchError::Failed(error)) if is_damage(&error) => error,
        Err(error) => return Err(error),
    };
    empty(directory)?;
    let (writer, index) = open_as_is(directory, options)?;
    Ok(OpenIndex {
        writer,
        index,
        rebuild_reason: Some(damage.to_string()),
    })
}

/// Deletes the content of a directory, but not the directory itself, because it may be a mount
/// point.
fn empty(directory: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?
        } else {
            std::fs::remove_file(entry.path())?
        }
    }
    Ok(())
}

/// Opens and checks the index, or creates it in an empty directory. Repairs nothing.
fn open_as_is(directory: &Path, options: &Options) -> Result<(Writer, Index), SearchError> {
    let (schema, fields) = Fields::new();
    let files = MmapDirectory::open(directory).map_err(TantivyError::from)?;
    let (files, closes) = Files::new(files);
    let index = tantivy::Index::builder()
        .schema(schema)
        .settings(Fields::settings())
        .tokenizers(Fields::tokenizers())
        .open_or_create(files)?;

    let memory = options.memory_bytes;
    let memory = memory.clamp(Options::MEMORY_BYTES_MIN, Options::MEMORY_BYTES_MAX);
    let threads = IndexWriterOptions::builder()
        .memory_budget_per_thread(memory)
        .num_worker_threads(options.threads.max(1))
        .num_merge_threads(1)
        .build();
    let writer = index.writer_with_options(threads).map_err(busy)?;

    // The marker is a file that exists while the index is open, so an existing one shows a crash.
    // This follows the writer, whose lock proves that no other process has the index open.
    // If the check fails, the file stays, so that the next start verifies the checksums too.
    check(&index, InUseMarker::exists(directory))?;
    let in_use = InUseMarker::create(directory)?;
    configure(&writer)?;

    // The writer reloads the reader after each commit.
    let reader = index.reader_builder();
    let reader = reader.reload_policy(ReloadPolicy::Manual).try_into()?;
    let writer = Writer {
        closes,
        writer,
        reader,
        segments: Arc::new(Segments::default()),
        fields,
        definition: options.definition.clone(),
        _in_use: in_use,
    };
    writer.reload()?;
    let index = Index {
        reader: writer.reader.clone(),
        segments: writer.segments.clone(),
        fields,
    };
    Ok((writer, index))
}

/// Tells a lock that another writer holds from other failures.
fn busy(error: TantivyError) -> SearchError {
    match error {
        TantivyError::LockFailure(LockError::LockBusy, _) => SearchError::Busy,
        error => SearchError::Failed(error),
    }
}

/// Checks that every file is complete and in the current format. After a crash, also verifies the
/// checksums.
fn check(index: &tantivy::Index, has_crashed: bool) -> Result<(), SearchError> {
    let metas = index.load_metas()?;
    // Each commit has a payload that begins with the format's number. A new index has no commit.
    // `watermark` parses the payload, and returns `None` for another format.
    let payload = metas.payload.as_deref();
    if payload.is_some_and(|payload| watermark(payload).is_none()) {
        let older = "another version wrote it".to_owned();
        return Err(TantivyError::SchemaError(older).into());
    }
    for file in metas.list_segment_files() {
        let kind = file.extension().and_then(|kind| kind.to_str());
        match index.directory().open_read(&file) {
            // These files do not exist if no message was removed or nothing is being written.
            Err(OpenReadError::FileDoesNotExist(_)) if matches!(kind, Some("del" | "temp")) => {}
            opened => drop(opened.map_err(TantivyError::from)?),
        }
    }
    let damaged = if has_crashed {
        index.validate_checksum()?
    } else {
        HashSet::new()
    };
    match damaged.into_iter().next() {
        Some(file) => {
            let wrong = "its checksum is wrong".to_owned();
            Err(TantivyError::DataCorruption(DataCorruption::new(file, wrong)).into())
        }
        None => Ok(()),
    }
}

/// Whether the error is about the content of the index, so that a retry would fail again.
fn is_damage(error: &TantivyError) -> bool {
    // Tantivy also reports undecodable data as an I/O error. That has no error code of the system.
    let is_content = |error: &io::Error| {
        use io::ErrorKind::{InvalidData, InvalidInput, NotFound, Other, UnexpectedEof};
        let kinds = [InvalidData, InvalidInput, NotFound, Other, UnexpectedEof];
        kinds.contains(&error.kind()) && error.raw_os_error().is_none()
    };
    match error {
        TantivyError::OpenReadError(OpenReadError::IoError { io_error, .. })
        | TantivyError::IoError(io_error) => is_content(io_error),
        TantivyError::LockFailure(..)
        | TantivyError::OpenDirectoryError(_)
        | TantivyError::OpenWriteError(_)
        | TantivyError::SystemError(_)
        | TantivyError::Poisoned => false,
        // For example a missing file, a wrong checksum or another schema.
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_marker_stays_when_the_check_fails() {
        let directory = tempfile::tempdir().expect("a directory");
        let (path, options) = (directory.path(), Options::default());
        drop(open_as_is(path, &options).expect("a new index"));
        std::mem::forget(InUseMarker::create(path).expect("a marker"));
        // A payload of another version fails the check.
        let meta = path.join("meta.json");
        let text = std::fs::read_to_string(&meta).expect("read");
        std::fs::write(&meta, text.replacen('{', r#"{"payload":"x","#, 1)).expect("written");

        assert!(open_as_is(path, &options).is_err());
        assert!(InUseMarker::exists(path));
    }
}
