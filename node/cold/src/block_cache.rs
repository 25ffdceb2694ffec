//! A disk cache for blocks from the object store. Users who read old messages again do not wait for
//! the store, even after a restart of the node.
//!
//! A *block* is a compressed piece of a *segment*, a file with old messages. Segments never change,
//! so a cached file is never outdated. Each file has the consecutive blocks of one read, and is
//! named `SEGMENT-OFFSET-COUNT`. The in-memory cache holds only the sizes, and decides which files
//! to evict. Files are not synced, because the reader verifies the checksum of each block.
//!
//! Owner of the state: the files of one directory. They can be lost: missing or damaged blocks are
//! read from the store again. Invariant: apart from files that are being written, they use at most
//! the configured size.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use carillon_core::tiers::SegmentId;
use parking_lot::RwLock;
use quick_cache::sync::Cache;
use quick_cache::{DefaultHashBuilder, Lifecycle, Weighter};

use crate::BlocksKey;

/// Initial capacity, in files.
const FILES_EXPECTED: usize = 1_000;

fn name((segment, at, count): &BlocksKey) -> String {
    format!("{segment}-{at}-{count}")
}

/// The blocks that a file contains, from its name; `None` for other files.
fn key(name: &str) -> Option<BlocksKey> {
    let mut parts = name.split('-');
    let segment = SegmentId::parse(parts.next()?)?;
    let key = (
        segment,
        parts.next()?.parse().ok()?,
        parts.next()?.parse().ok()?,
    );
    parts.next().is_none().then_some(key)
}

/// Weighs an entry by the size of its file. The minimum is 1, because an entry without weight is
/// never evicted.
#[derive(Clone)]
struct Sizes;

impl Weighter<BlocksKey, u64> for Sizes {
    fn weight(&self, _: &BlocksKey, bytes: &u64) -> u64 {
        (*bytes).max(1)
    }
}

/// Deletes the file of an evicted entry.
#[derive(Clone)]
struct Deletes(PathBuf);

impl Lifecycle<BlocksKey, u64> for Deletes {
    type RequestState = ();

    fn on_evict(&self, (): &mut (), key: BlocksKey, _: u64) {
        // If this fails, the next start finds the file again.
        _ = std::fs::remove_file(self.0.join(name(&key)));
    }
}

/// A cache on disk for blocks of the cold tier.
pub struct DiskBlockCache {
    directory: PathBuf,
    files: Cache<BlocksKey, u64, Sizes, DefaultHashBuilder, Deletes>,
    generation: AtomicU64,
    /// Each write of a file holds a shared lock, so that [`Self::clear`] can wait for all of them.
    writes: RwLock<()>,
}

impl DiskBlockCache {
    /// Opens the cache with the files in a directory. Creates the directory if it does not exist.
    /// The cache owns the directory, so it deletes all files with other names.
    pub fn open(directory: &Path, bytes_max: u64) -> io::Result<Arc<Self>> {
        std::fs::create_dir_all(directory)?;
        let directory = directory.to_owned();
        let hasher = DefaultHashBuilder::default();
        let deletes = Deletes(directory.clone());
        let files = Cache::with(FILES_EXPECTED, bytes_max, Sizes, hasher, deletes);
        for file in std::fs::read_dir(&directory)? {
            let file = file?;
            match file.file_name().to_str().and_then(key) {
                Some(key) => files.insert(key, file.metadata()?.len()),
                None => std::fs::remove_file(file.path())?,
            }
        }
        Ok(Arc::new(Self {
            directory,
            files,
            generation: AtomicU64::new(0),
            writes: RwLock::new(()),
        }))
    }

    /// The cached bytes of blocks, if there are any. They are not verified.
    pub async fn read(&self, key: &BlocksKey) -> Option<Bytes> {
        self.files.get(key)?;
        let read = tokio::fs::read(self.directory.join(name(key))).await;
        read.ok().map(Bytes::from)
    }

    /// How often the cache was cleared.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Caches the bytes of blocks in the background, unless the cache was cleared since their read
    /// began. `generation` is the [`Self::generation`] before that read.
    pub fn insert(self: &Arc<Self>, key: BlocksKey, bytes: Bytes, generation: u64) {
        let me = self.clone();
        tokio::task::spawn_blocking(move || {
            let _writing = me.writes.read();
            if me.generation() != generation {
                return;
            }
            let path = me.directory.join(name(&key));
            match std::fs::write(&path, &bytes) {
                Ok(()) => me.files.insert(key, bytes.len() as u64),
                Err(error) => {
                    tracing::debug!(%error, "cannot write to the disk cache of the cold tier");
                    _ = std::fs::remove_file(path);
                }
            }
        });
    }

    /// Deletes all blocks. Blocks the thread. An erasure of users calls this, because the blocks
    /// may have their messages.
    pub fn clear(&self) -> io::Result<()> {
        // The lock waits for the running writes, so the loop below finds their files. Later writes
        // see the new generation, and store nothing that was read before it.
        let no_writes = self.writes.write();
        self.generation.fetch_add(1, Ordering::Release);
        drop(no_writes);

        self.files.clear();
        for file in std::fs::read_dir(&self.directory)? {
            match std::fs::remove_file(file?.path()) {
                // An eviction or `remove` may delete a file at the same time.
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes damaged blocks.
    pub fn remove(&self, key: &BlocksKey) {
        self.files.remove(key);
        _ = std::fs::remove_file(self.directory.join(name(key)));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn blocks(at: u64) -> BlocksKey {
        (SegmentId(7), at, 2)
    }

    async fn cache(cache: &Arc<DiskBlockCache>, at: u64, bytes: &'static [u8]) {
        cache.insert(blocks(at), Bytes::from_static(bytes), cache.generation());
        while cache.read(&blocks(at)).await.is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[tokio::test]
    async fn cached_blocks_survive_restart_until_removed() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let first = DiskBlockCache::open(directory.path(), 1 << 20)?;
        cache(&first, 0, b"one").await;
        cache(&first, 64, b"two").await;
        drop(first);
        std::fs::write(directory.path().join("else"), "else")?;
        let second = DiskBlockCache::open(directory.path(), 1 << 20)?;
        assert_eq!(second.read(&blocks(64)).await.as_deref(), Some(&b"two"[..]));
        second.remove(&blocks(64));
        assert_eq!(second.read(&blocks(64)).await, None);
        assert_eq!(std::fs::read_dir(directory.path())?.count(), 1);
        Ok(())
    }

    #[tokio::test]
    async fn disk_cache_respects_size_limit() -> io::Result<()> {
        const BYTES_MAX: u64 = 1 << 20;
        static BLOCK: [u8; 64 << 10] = [1; 64 << 10];
        let directory = tempfile::tempdir()?;
        let all = DiskBlockCache::open(directory.path(), BYTES_MAX)?;
        for at in 0..100 {
            all.insert(blocks(at), Bytes::from_static(&BLOCK), all.generation());
        }
        // All files are written when no task uses the cache any longer.
        while Arc::strong_count(&all) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let mut bytes = 0;
        for file in std::fs::read_dir(directory.path())? {
            bytes += file?.metadata()?.len();
        }
        assert!((1..=BYTES_MAX).contains(&bytes), "{bytes}");
        Ok(())
    }

    #[tokio::test]
    async fn blocks_read_before_clear_are_not_cached() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let all = DiskBlockCache::open(directory.path(), 1 << 20)?;
        let before = all.generation();
        all.insert(blocks(0), Bytes::from_static(b"one"), before);
        all.clear()?;
        all.insert(blocks(64), Bytes::from_static(b"two"), before);
        while Arc::strong_count(&all) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(std::fs::read_dir(directory.path())?.count(), 0);
        Ok(())
    }
}
