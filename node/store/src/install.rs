//! Replaces a shard by a snapshot, in one atomic and durable step of the engine.
//!
//! A replica that is new, or too far behind the log, gets such a snapshot from another node. The
//! *engine* is RocksDB. A shard owns a range of *slots*, with which its keys begin. Its *applied
//! record* has its log position, slots and merge state. A shard is *prepared* for a merge when it
//! has stopped all changes; merge ids only grow.
//!
//! A snapshot may be from after a merge of the shard with its right neighbour. It then also
//! replaces the neighbour, if the neighbour is still here and prepared for this merge.
//!
//! The install first verifies the files and moves them into a staging directory. It adds two files:
//! a range tombstone over all slots of the shard (unless the shard is empty) and the new applied
//! record. One ingestion then adds, in this order, the tombstone, the state and the applied record.
//! The tombstone hides all older data, and the files after it override the tombstone.
//!
//! A single edit of the engine's manifest makes all files part of the state, or none. So after a
//! crash the shard is either unchanged or completely replaced, and concurrent readers never see a
//! partial install.
//!
//! The staging directory marks an install in progress. [`crate::Store::open`] deletes any that it
//! finds: its files were either never part of the state, or are part of it and no longer needed
//! there.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use carillon_codec::Record as _;
use carillon_core::ids::{ShardId, SlotRange};
use carillon_core::merge::MergeState;
use carillon_core::records::ShardClock;
use rocksdb::SstFileWriter;

use crate::engine::Engine;
use crate::error::StoreError;
use crate::open_shards::records;
use crate::options::StoreOptions;
use crate::record::{self, ShardRecord};
use crate::shard::ShardStore;
use crate::shared::{PendingWrites, Shared};
use crate::state_files::{SnapshotFile, file_crc};

const STAGED_PREFIX: &str = "install-";

/// Failpoints of an install, in order: the staging directory exists; it has the tombstone; the
/// files are part of the state; the staging directory will be deleted next.
mod point {
    pub(super) const MARKER: &str = "store.install.marker";
    pub(super) const CLEARED: &str = "store.install.cleared";
    pub(super) const INGESTED: &str = "store.install.ingested";
    pub(super) const BEFORE_CLEAR_MARKER: &str = "store.install.before_clear_marker";
}

impl ShardStore {
    /// Replaces the shard's state by the files of a snapshot, and its applied record by `applied`,
    /// `clock`, `slots` and `merges`. Atomic and durable: after a crash the shard is either
    /// unchanged or equal to the snapshot.
    ///
    /// The shard must have all slots of the snapshot. If the snapshot is from after a merge for
    /// which the right neighbour is prepared here, the neighbour may have some of them. The install
    /// then removes the neighbour, as [`crate::ShardBatch::commit_merge`] does, and returns its id.
    ///
    /// The files are consumed, even if the install fails after verifying them. The peer that wrote
    /// them is trusted to have written only keys of the shard's slots.
    ///
    /// # Errors
    /// [`StoreError::SnapshotFile`], [`StoreError::File`]: the shard is unchanged.
    /// [`StoreError::Poisoned`]: the process must stop.
    pub fn install(
        &mut self,
        files: &[SnapshotFile],
        applied: &[u8],
        clock: ShardClock,
        slots: SlotRange,
        merges: MergeState,
    ) -> Result<Option<ShardId>, StoreError> {
        let shared = Arc::clone(&self.shared);
        let engine = &shared.engine;
        engine.check()?;
        if shared.is_merged() {
            return Err(StoreError::Merged(shared.id));
        }
        let right = self.merged_neighbour(slots, merges)?;
        verify(files, slots)?;

        // Commits that are still in memory go to the engine first. Written after the ingestion,
        // they would overwrite the snapshot. Readers see them until the snapshot replaces them.
        shared.write_pending()?;
        let staging = Staging::create(engine, shared.id)?;
        engine.hit(point::MARKER);

        let right_slots = right.map(|(_, slots)| slots);
        let mut staged = Vec::new();
        let is_new = self.is_empty_range(right_slots)?;
        if !is_new {
            staged.push(self.stage_tombstone(&staging, right_slots)?);
        }
        engine.hit(point::CLEARED);
        for (index, file) in files.iter().enumerate() {
            let path = staging.dir.join(format!("{index:06}.sst"));
            move_or_copy(&file.path, &path)?;
            staged.push(path);
        }
        let record = ShardRecord::new(applied, clock, slots, merges);
        let right = right.map(|(id, _)| id);
        staged.push(self.stage_record(&staging, &record.encoded(), right)?);

        if !is_new {
            // The ingestion blocks all writers while it flushes overlapping memtables. This flush
            // before it keeps that time short.
            engine.flush()?;
        }
        self.ingest(staged, right)?;
        shared.set_slots(slots);
        // The ingestion has bypassed the shard's caches, so they still have the replaced state.
        shared.lock().clear_caches();
        self.record = Some(record);

        engine.hit(point::INGESTED);
        engine.hit(point::BEFORE_CLEAR_MARKER);
        drop(staging);
        Ok(right)
    }

    /// Returns the right neighbour that a snapshot of these slots replaces, because the snapshot is
    /// from after their merge.
    /// Fails if the shard may not take the snapshot's slots.
    fn merged_neighbour(
        &self,
        slots: SlotRange,
        merges: MergeState,
    ) -> Result<Option<(ShardId, SlotRange)>, StoreError> {
        let (shared, had) = (&self.shared, self.shared.slots());
        // `absorbed` is the id of the last merge into a shard: here, and in the snapshot.
        let before = self.merges().absorbed;
        let others = records(&shared.engine, &self.claims)?;
        let others = others.into_iter().filter(|(id, _)| *id != shared.id);
        let others: Vec<_> = others
            .map(|(id, record)| (id, record.slots(), record.merges.prepared_by))
            .collect();

        // The neighbour is replaced if the merge for which it is prepared is one that this shard
        // has not applied, and the snapshot has.
        let right = others.iter().find(|(_, slots, prepared_by)| {
            had.joined(*slots).is_some()
                && prepared_by.is_some_and(|by| before < by && by <= merges.absorbed)
        });
        let right = right.map(|(id, slots, _)| (*id, *slots));
        let has = right.and_then(|(_, slots)| had.joined(slots));
        let has = has.unwrap_or(had);
        // After a split, the snapshot has fewer slots than the shard and its neighbour have here.
        let is_within = has.first <= slots.first && slots.last <= has.last;
        // Whether a third shard, with the slots `of`, has a slot of the snapshot.
        let is_others = |id: &ShardId, of: &SlotRange| {
            right.is_none_or(|(right, _)| right != *id) && of.overlaps(slots)
        };

        // A merge may bring slots that no shard has here: the neighbour was never on this node, or
        // was removed. The open shards (`claims`) are checked, too, because a new one has no
        // applied record yet.
        let is_free = before < merges.absorbed
            && !others.iter().any(|(id, of, _)| is_others(id, of))
            && !self
                .claims
                .lock()
                .iter()
                .any(|(id, claim)| *id != shared.id && is_others(id, &claim.shared.slots()));
        if is_within || is_free {
            return Ok(right);
        }
        Err(StoreError::SnapshotSlots {
            shard: shared.id,
            slots: has,
            snapshot_slots: slots,
        })
    }

    /// Ingests the files. If they replace a neighbour, its writer can no longer write.
    fn ingest(&self, staged: Vec<PathBuf>, right: Option<ShardId>) -> Result<(), StoreError> {
        let engine = &self.shared.engine;
        let Some(right) = right else {
            return engine.ingest(staged);
        };
        // While this lock is held, no other caller can open the neighbour. A writer that has it
        // open writes before the install or never.
        let claims = self.claims.lock();
        let open: Option<Arc<Shared>> = claims.get(&right).map(|claim| Arc::clone(&claim.shared));
        let mut pending = open.as_ref().map(|open| open.lock());
        if let (Some(open), Some(pending)) = (&open, &mut pending) {
            open.write_pending_locked(pending)?;
        }
        engine.ingest(staged)?;
        if let (Some(open), Some(pending)) = (&open, &mut pending) {
            let pending: &mut PendingWrites = pending;
            open.set_merged(pending);
        }
        Ok(())
    }

    /// The slots that the tombstone clears: those of the shard and of a replaced neighbour. They
    /// include slots that the snapshot lacks because of a later split. This node has not applied
    /// that split, so no other shard here has them.
    fn slots_had(&self, right: Option<SlotRange>) -> SlotRange {
        let had = self.shared.slots();
        right.and_then(|right| had.joined(right)).unwrap_or(had)
    }

    /// Whether the engine has no data of the shard, as for a new replica. The ingested files then
    /// overlap with nothing, so the engine puts them into a level where they need no compaction.
    fn is_empty_range(&self, right: Option<SlotRange>) -> Result<bool, StoreError> {
        if self.record.is_some() || right.is_some() {
            return Ok(false);
        }
        let (engine, slots) = (&self.shared.engine, self.slots_had(None));
        // `None`: no snapshot, so it reads the present state. `false`: it does not fill the cache.
        let mut keys = engine.iterate(&slots.key_start(), &slots.key_end(), None, false);
        keys.seek_to_first();
        let status = keys.status();
        // To *poison* the engine is to fail it permanently: the process must then stop.
        status.map_err(|error| engine.poison("a check for existing shard data", error))?;
        Ok(keys.item().is_none())
    }

    fn stage_tombstone(
        &self,
        staging: &Staging,
        right: Option<SlotRange>,
    ) -> Result<PathBuf, StoreError> {
        staging.table("clear.sst", |writer| {
            let slots = self.slots_had(right);
            writer.delete_range(slots.key_start(), slots.key_end())
        })
    }

    /// Writes the table that sets the shard's applied record, and deletes that of `right`.
    fn stage_record(
        &self,
        staging: &Staging,
        record: &[u8],
        right: Option<ShardId>,
    ) -> Result<PathBuf, StoreError> {
        let (key, right) = (self.shared.applied_key, right.map(record::applied_key));
        staging.table("applied.sst", |writer| {
            // A table needs its keys in order.
            let (first, then) = match right {
                Some(right) if right < key => (Some(right), None),
                right => (None, right),
            };
            if let Some(right) = first {
                writer.delete(right)?;
            }
            writer.put(key, record)?;
            then.map_or(Ok(()), |right| writer.delete(right))
        })
    }
}

/// Checks the files against their descriptions: content, slots and order.
fn verify(files: &[SnapshotFile], slots: SlotRange) -> Result<(), StoreError> {
    let within = |key: &[u8]| &slots.key_start()[..] <= key && key < &slots.key_end()[..];
    let mut previous: Option<&Bytes> = None;
    for file in files {
        let invalid = |reason: &str| Err(StoreError::snapshot_file(&file.path, reason));
        if file.first_key > file.last_key {
            return invalid("its first key is after its last");
        }
        if !within(&file.first_key) || !within(&file.last_key) {
            return invalid("it has keys outside the slots of the shard");
        }
        if previous.is_some_and(|previous| *previous >= file.first_key) {
            return invalid("it overlaps with the previous file");
        }
        previous = Some(&file.last_key);
        let (size_bytes, crc32) = file_crc(&file.path)?;
        if size_bytes != file.size_bytes {
            return Err(StoreError::snapshot_file(
                &file.path,
                format_args!("it has {size_bytes} bytes, not {}", file.size_bytes),
            ));
        }
        if crc32 != file.crc32 {
            return invalid("its CRC-32 does not match its description");
        }
    }
    Ok(())
}

/// The directory of an install in progress. Deleted when dropped.
struct Staging {
    dir: PathBuf,
}

impl Staging {
    fn create(engine: &Engine, shard: ShardId) -> Result<Self, StoreError> {
        let dir = engine.staging().join(format!("{STAGED_PREFIX}{}", shard.0));
        remove_dir(&dir)?;
        fs::create_dir_all(&dir).map_err(|error| StoreError::file("create", &dir, error))?;
        Ok(Self { dir })
    }

    /// Writes a table file into the directory, and returns its path.
    fn table(
        &self,
        name: &str,
        write: impl FnOnce(&mut SstFileWriter<'_>) -> Result<(), rocksdb::Error>,
    ) -> Result<PathBuf, StoreError> {
        let path = self.dir.join(name);
        let options = StoreOptions::snapshot_file();
        let mut writer = SstFileWriter::create(&options);
        writer
            .open(&path)
            .and_then(|()| write(&mut writer))
            .and_then(|()| writer.finish())
            .map_err(|error| StoreError::file("write", &path, error))?;
        Ok(path)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = remove_dir(&self.dir) {
            tracing::warn!(%error, "cannot delete the snapshot staging directory");
        }
    }
}

/// Deletes the staging directories of installs that a crash interrupted, and returns their shards.
pub(crate) fn remove_interrupted(engine: &Engine) -> Result<Vec<ShardId>, StoreError> {
    let staging = engine.staging();
    let entries = match fs::read_dir(&staging) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(StoreError::file("list", &staging, error)),
    };
    let mut shards = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|error| StoreError::file("list", &staging, error))?;
        let name = entry.file_name();
        let shard = name
            .to_str()
            .and_then(|name| name.strip_prefix(STAGED_PREFIX))
            .and_then(|id| id.parse().ok());
        if let Some(shard) = shard {
            shards.push(ShardId(shard));
        }
    }
    remove_dir(&staging)?;
    shards.sort_unstable();
    Ok(shards)
}

/// Moves a file, or copies it if the target is on another file system. The old name must not exist
/// when the file becomes part of the database: a later write to that name would change the
/// database.
fn move_or_copy(from: &Path, to: &Path) -> Result<(), StoreError> {
    match fs::rename(from, to) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            fs::copy(from, to).map_err(|error| StoreError::file("copy", from, error))?;
            fs::remove_file(from).map_err(|error| StoreError::file("remove", from, error))
        }
        Err(error) => Err(StoreError::file("move", from, error)),
    }
}

fn remove_dir(dir: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::file("remove", dir, error))
        }
        _ => Ok(()),
    }
}
