//! Keeps the node's data from the other accounts of the machine: directories have mode 0700, and
//! files 0600.
//!
//! The umask covers new files. At each start, `create_private` also corrects existing ones, which a
//! copy or an earlier release may have left readable.
//!
//! Has no state. Invariant: the node changes the modes of its own files only, so a data directory
//! such as `/tmp` does no harm.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use carillon_routing::identity::files;
use rustix::fs::Mode;
use rustix::process::geteuid;

use crate::socket::Socket;

/// The permission bits of the group and of all others.
const OTHERS: u32 = 0o077;
/// The directories that a node creates in its data directory. An entry that no list here names
/// counts as another program's. The rebuild of a damaged node empties all of these but `log` and
/// `state`, so the others must have only derived data.
pub(crate) const OWN_DIRECTORIES: [&str; 7] = [
    "cold-cache",
    "log",
    "scrub",
    "search",
    "snapshots",
    "state",
    "token-keys",
];
/// The files that it creates there.
const OWN_FILES: [&str; 3] = [
    carillon_process::damage::FILE_NAME,
    Socket::Admin.file_name(),
    Socket::Probe.file_name(),
];
/// A new ext4 file system has this directory.
const LOST_AND_FOUND: &str = "lost+found";

/// Makes all files private that this process creates from now on.
pub fn set_umask() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Creates a directory of the node, or makes the node's files in it private. The directory itself
/// becomes private unless it has other entries.
pub(crate) fn create_private(directory: &Path) -> io::Result<()> {
    carillon_log::directory::create(directory)?;
    let (mut pending, mut is_shared) = (Vec::new(), false);
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        if OWN_DIRECTORIES
            .iter()
            .chain(&OWN_FILES)
            .chain(&files::NAMES)
            .any(|own| name == *own)
        {
            pending.push(directory.join(name));
        } else {
            is_shared |= name != LOST_AND_FOUND;
        }
    }

    let metadata = fs::metadata(directory)?;
    if !is_shared {
        restrict(directory, &metadata)?;
    } else if metadata.mode() & OTHERS != 0 {
        tracing::warn!(
            directory = %directory.display(),
            "other accounts have access to a directory that also has files of other programs; \
             run chmod 700 on it, or give the node its own"
        );
    }

    // Walk through the node's own entries. A link is not followed, because its target may belong to
    // another program.
    let mut files = 0_u64;
    while let Some(path) = pending.pop() {
        let metadata = fs::symlink_metadata(&path)?;
        files += u64::from(restrict(&path, &metadata)?);
        if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
    }
    if files > 0 {
        let directory = directory.display();
        tracing::info!(%directory, files, "made files private that other accounts could read");
    }
    Ok(())
}

/// Takes all permissions from other accounts. Returns false if they had none, or if the file is a
/// link or belongs to another account.
fn restrict(path: &Path, metadata: &Metadata) -> io::Result<bool> {
    let is_own = metadata.uid() == geteuid().as_raw() && !metadata.is_symlink();
    if !is_own || metadata.mode() & OTHERS == 0 {
        return Ok(false);
    }
    fs::set_permissions(path, Permissions::from_mode(metadata.mode() & !OTHERS))?;
    Ok(true)
}
