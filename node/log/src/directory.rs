//! Directories that survive a power cut. A synced file is lost with a directory that is not synced.

use std::fs::{self, File};
use std::io;
use std::path::{self, Path};

/// Makes renames, creations and deletions in a directory durable.
///
/// # Errors
/// When the operating system reports an error.
pub fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Creates a directory and its missing parents, and makes each new one durable.
///
/// # Errors
/// When the operating system reports an error.
pub fn create(directory: &Path) -> io::Result<()> {
    let directory = path::absolute(directory)?;
    let missing = directory
        .ancestors()
        .take_while(|ancestor| !ancestor.exists());
    let parents: Vec<&Path> = missing.filter_map(Path::parent).collect();
    fs::create_dir_all(&directory)?;
    parents.into_iter().try_for_each(sync)
}
