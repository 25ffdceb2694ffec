//! What a power cut loses. Programs change real files, and this module records how to undo each
//! change until it is synced. A killed process loses nothing, as on a real machine.
//!
//! - Each overwritten sector is old or new, and appended data ends anywhere.
//! - A directory keeps a prefix of its changes. A sync of a file does not sync its name.
//! - Truncations and the removal of whole directories are durable at once.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use crate::random::Random;

/// A disk writes this many bytes completely or not at all.
const SECTOR_BYTES: u64 = 512;

/// The device and the inode. Runs differ in them, so nothing may depend on their order.
type FileId = (u64, u64);

fn file_id(file: &Metadata) -> FileId {
    (file.dev(), file.ino())
}

struct UnsyncedData {
    last_change: u64,
    synced_bytes: u64,
    /// The synced content of overwritten sectors, by offset, with the number of their first change.
    sectors: BTreeMap<u64, (u64, Vec<u8>)>,
}

/// A change of a name in a directory.
pub enum NameChange {
    Creation,
    /// The file had this path before.
    Rename(PathBuf),
    /// The deleted file has a second link at this path.
    Deletion(PathBuf),
}

#[derive(Default)]
pub struct Disk {
    data: BTreeMap<FileId, UnsyncedData>,
    /// The unsynced changes, oldest first, with their numbers. Those of one inner list are atomic.
    names: Vec<(PathBuf, u64, Vec<NameChange>)>,
    /// The number of the last change. A sync covers only the changes before its start.
    pub last_change: u64,
    deletions: u64,
}

impl Disk {
    /// Records the content that a write is about to replace. `path` opens the file for reading.
    pub fn before_write(
        &mut self,
        path: &str,
        file: &Metadata,
        offset: u64,
        new: &[u8],
    ) -> io::Result<()> {
        self.last_change += 1;
        let data = self.data.entry(file_id(file)).or_insert(UnsyncedData {
            last_change: 0,
            synced_bytes: file.len(),
            sectors: BTreeMap::new(),
        });
        data.last_change = self.last_change;
        data.synced_bytes = data.synced_bytes.min(file.len());
        if offset >= data.synced_bytes {
            return Ok(());
        }
        let start = offset - offset % SECTOR_BYTES;
        let end = (offset + new.len() as u64).next_multiple_of(SECTOR_BYTES);
        let mut old = vec![0; (end.min(data.synced_bytes) - start) as usize];
        File::open(path)?.read_exact_at(&mut old, start)?;
        if start != offset || old != new {
            let offsets = (start..).step_by(SECTOR_BYTES as usize);
            for (at, sector) in offsets.zip(old.chunks(SECTOR_BYTES as usize)) {
                data.sectors
                    .entry(at)
                    .or_insert_with(|| (self.last_change, sector.to_vec()));
            }
        }
        Ok(())
    }

    /// `file` and `through` are of the start of the sync.
    pub fn sync_data(&mut self, file: &Metadata, through: u64) {
        if let Some(data) = self.data.get_mut(&file_id(file)) {
            data.synced_bytes = file.len();
            data.sectors.retain(|_, (change, _)| *change > through);
            if data.last_change <= through {
                self.reset_file(file);
            }
        }
    }

    pub fn reset_file(&mut self, file: &Metadata) {
        self.data.remove(&file_id(file));
    }

    /// Keeps a file that is about to be deleted or replaced. On a mounted small disk this fails, and
    /// the deletion frees its space at once.
    pub fn before_deletion(&mut self, path: &Path) -> Option<NameChange> {
        self.deletions += 1;
        let link = std::env::temp_dir().join(format!("deleted-{}", self.deletions));
        let linked = fs::hard_link(path, &link);
        linked.ok().map(|()| NameChange::Deletion(link))
    }

    pub fn change_name(&mut self, path: &Path, changes: Vec<NameChange>) {
        self.last_change += 1;
        self.names
            .push((path.to_owned(), self.last_change, changes));
    }

    pub fn sync_directory(&mut self, directory: &Path, through: u64) {
        let synced = self.names.extract_if(.., |(path, change, _)| {
            *change <= through && path.parent() == Some(directory)
        });
        for change in synced.flat_map(|(.., changes)| changes) {
            if let NameChange::Deletion(link) = change {
                // The runner deletes what remains.
                let _ = fs::remove_file(link);
            }
        }
    }

    /// Loses unsynced changes in a directory and below: all of them, or a random part.
    pub fn cut_power(&mut self, root: &Path, random: &mut Random) -> io::Result<()> {
        let loses_all = random.one_of(2);
        let mut is_lost = BTreeMap::new();
        let mut lost = Vec::new();
        for (path, _, changes) in self
            .names
            .extract_if(.., |(path, ..)| path.starts_with(root))
        {
            let is_lost = is_lost
                .entry(path.parent().map(Path::to_owned))
                .or_insert(loses_all);
            *is_lost |= random.one_of(2);
            lost.extend(is_lost.then_some((path, changes)));
        }
        for (path, changes) in lost.iter().rev() {
            for change in changes.iter().rev() {
                // This fails if a durable change has removed the file or its directory since.
                let _ = match change {
                    NameChange::Creation if path.is_dir() => fs::remove_dir_all(path),
                    NameChange::Creation => fs::remove_file(path),
                    NameChange::Rename(old) => fs::rename(path, old),
                    NameChange::Deletion(link) => fs::hard_link(link, path),
                };
            }
        }
        self.lose_data(root, loses_all, random)
    }

    fn lose_data(&mut self, path: &Path, loses_all: bool, random: &mut Random) -> io::Result<()> {
        let metadata = fs::symlink_metadata(path)?;
        if metadata.is_dir() {
            let entries = fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
            let mut paths = entries.collect::<io::Result<Vec<_>>>()?;
            paths.sort();
            return paths
                .iter()
                .try_for_each(|path| self.lose_data(path, loses_all, random));
        }
        let Some(data) = self
            .data
            .remove(&file_id(&metadata))
            .filter(|_| metadata.is_file())
        else {
            return Ok(());
        };
        let file = File::options().write(true).open(path)?;
        for (offset, (_, sector)) in data.sectors {
            if loses_all || random.one_of(2) {
                file.write_all_at(&sector, offset)?;
            }
        }
        let synced_bytes = data.synced_bytes.min(metadata.len());
        let torn_bytes = random.within(synced_bytes..metadata.len() + 1);
        file.set_len(if loses_all { synced_bytes } else { torn_bytes })?;
        file.set_modified(metadata.modified()?)
    }
}
