//! Replays log entries from the archive in a separate store, starting from a backup. The same
//! commands give the same state, ids and times as on any replica.
//!
//! A restore to a point in time uses this: [`Replay::begin`] for each shard of the backup,
//! [`Replay::apply`] for each file of the archive in order, and then [`Replay::end`]. Shards may
//! split and merge on the way.
//!
//! The files of one checkpoint come from several nodes, so only the entries of each shard are in
//! order. The entries of a new shard may thus come before the split that creates it.
//!
//! Owner of the state: the store in the caller's directory, which the caller deletes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use carillon_backup_format::{ChunkError, Content, Part, entry_of};
use carillon_config::unsupported_reason;
use carillon_core::SlotRange;
use carillon_core::apply::{ApplyContext, SideEffect, apply};
use carillon_core::command::{BatchReader, cluster_version_of};
use carillon_core::ids::ShardId;
use carillon_core::records::ShardClock;
use carillon_core::slots::Slot;
use carillon_store::{
    MergedShard, ShardSnapshot, ShardStore, SnapshotFile, SplitOff, Store, StoreError, StoreOptions,
};

/// Interval between checks whether compactions have caught up.
const WRITE_STALL_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Replays the log archive into a state store, starting from a backup.
pub struct Replay {
    store: Store,
    shards: BTreeMap<ShardId, Shard>,
    /// Entries of shards that a split will create later in the replay.
    waiting: BTreeMap<ShardId, Vec<(u64, Bytes)>>,
}

struct Shard {
    state: ShardStore,
    clock: ShardClock,
    /// The last applied log entry.
    index: u64,
}

/// How an entry changes the set of shards.
enum ShardChange {
    Split {
        new_shard: ShardId,
        slots: SlotRange,
    },
    Absorbed(ShardId),
}

impl Replay {
    /// Creates an empty replay. `directory` must exist and be empty.
    pub fn open(directory: &Path) -> Result<Self, StoreError> {
        let options = StoreOptions::new(directory.join("state"));
        Ok(Self {
            store: Store::open(&options)?,
            shards: BTreeMap::new(),
            waiting: BTreeMap::new(),
        })
    }

    /// Adds a shard with its state from a backup.
    pub fn begin(&mut self, part: &Part, files: &[SnapshotFile]) -> anyhow::Result<()> {
        let log = part
            .log
            .context("the backup has no log positions, so no entries can be replayed after it")?;
        let slots = SlotRange {
            first: Slot(part.first_slot),
            last: Slot(part.last_slot),
        };
        let shard = ShardId(log.shard);
        let mut state = self.store.shard(shard, slots)?;
        let clock = part.clock.into();
        state.install(files, &applied(log.index), clock, slots, log.merges.into())?;
        let index = log.index;
        let new = Shard {
            state,
            clock,
            index,
        };
        self.shards.insert(shard, new);
        Ok(())
    }

    /// Replays the entries of a chunk.
    pub fn apply(&mut self, entries: &Content) -> anyhow::Result<()> {
        let mut failed = None;
        let each = &mut |key: &[u8], payload: &[u8]| {
            let entry = entry_of(key).context("invalid key in a file of the log archive");
            let done = entry.and_then(|(shard, index)| {
                self.replay_entry(shard, index, Bytes::copy_from_slice(payload))
            });
            failed = done.err();
            match failed {
                None => Ok(()),
                // Any error ends the iteration. The real one is in `failed`.
                Some(_) => Err(ChunkError::NoChunk),
            }
        };
        let read = entries.each(SlotRange::ALL, each);
        match failed {
            Some(error) => return Err(error),
            None => read?,
        }

        // Nothing else slows the replay down, so it waits here until flushes and compactions have
        // caught up.
        while self.store.is_write_stalled() {
            // True: the flush was not enough, and only compactions can end the stall.
            if self.store.flush_to_relieve_stall()? {
                std::thread::sleep(WRITE_STALL_CHECK_INTERVAL);
            }
        }
        Ok(())
    }

    /// Applies an entry to its shard. If the shard does not exist yet, keeps the entry until a split
    /// creates it.
    fn replay_entry(&mut self, shard: ShardId, index: u64, payload: Bytes) -> anyhow::Result<()> {
        let Some(own) = self.shards.get_mut(&shard) else {
            self.waiting
                .entry(shard)
                .or_default()
                .push((index, payload));
            return Ok(());
        };

        // The first checkpoint after the backup may have entries that the backup already includes.
        if index <= own.index {
            return Ok(());
        }

        let (new_shard, slots) = match own.apply(shard, index, payload)? {
            Some(ShardChange::Split { new_shard, slots }) => (new_shard, slots),
            Some(ShardChange::Absorbed(right)) => {
                self.shards.remove(&right);
                return Ok(());
            }
            None => return Ok(()),
        };

        // The split has written the state of the new shard. Its log begins after index 0.
        let state = self.store.shard(new_shard, slots)?;
        let new = Shard {
            clock: state.clock(),
            state,
            index: 0,
        };
        self.shards.insert(new_shard, new);
        let waiting = self.waiting.remove(&new_shard).unwrap_or_default();
        let mut waiting = waiting.into_iter();
        waiting.try_for_each(|(index, payload)| self.replay_entry(new_shard, index, payload))
    }

    /// Ends the replay, and returns snapshots of all shards.
    pub fn end(self) -> anyhow::Result<Vec<ShardSnapshot>> {
        if let Some(shard) = self.waiting.keys().next() {
            bail!(
                "the log archive has entries of shard {}, but not the split that created it",
                shard.0
            );
        }
        let shards = self.shards.values();
        let snapshots: Result<_, StoreError> = shards.map(|shard| shard.state.snapshot()).collect();
        Ok(snapshots?)
    }
}

/// The bytes that the store keeps as the log position of a shard. No Raft group reads them here, so
/// the index suffices.
fn applied(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

impl Shard {
    /// Applies the commands of one log entry, and commits them together.
    fn apply(
        &mut self,
        shard: ShardId,
        index: u64,
        payload: Bytes,
    ) -> anyhow::Result<Option<ShardChange>> {
        let damaged = || {
            format!(
                "cannot decode entry {index} of shard {} in the log archive",
                shard.0
            )
        };
        if let Some(why) = cluster_version_of(&payload).and_then(unsupported_reason) {
            bail!("cannot replay entry {index} of shard {shard} in the log archive: {why}");
        }
        let commands = BatchReader::new(payload).with_context(damaged)?;

        let (slots, merges) = (self.state.slots(), self.state.merges());
        // No device is connected here, so deliveries are left out. The state does not depend on
        // them.
        let mut context = ApplyContext::new(shard, slots, commands.at(), &mut self.clock)
            .with_merge_state(merges)
            .with_batch_context(commands.batch_context())
            .without_deliveries();

        let mut batch = self.state.begin();
        let (mut split, mut merged) = (None, None);
        for command in commands {
            let command = command.with_context(damaged)?;
            match apply(&mut batch, &mut context, command).side_effect {
                Some(SideEffect::Split { new_shard, at, .. }) => split = Some((new_shard, at)),
                Some(SideEffect::CommitMerge {
                    shard: id, slots, ..
                }) => {
                    merged = Some(MergedShard { id, slots });
                }
                _ => {}
            }
        }

        let merges = context.merge_state();
        self.index = index;
        // This shard absorbs its right neighbour, which has replayed all its entries by now. A
        // cluster commits a merge only after a checkpoint has the last entry of that neighbour.
        if let Some(right) = merged {
            self.clock = batch.commit_merge(&applied(index), self.clock, merges, &right)?;
            return Ok(Some(ShardChange::Absorbed(right.id)));
        }

        let Some((new_shard, at)) = split else {
            batch.commit_with_merge_state(&applied(index), self.clock, merges)?;
            return Ok(None);
        };
        let new = SplitOff {
            id: new_shard,
            at,
            applied: &applied(0),
        };
        batch.commit_split(&applied(index), self.clock, &new)?;
        let (_, after) = slots.split(at).context("invalid split")?;
        Ok(Some(ShardChange::Split {
            new_shard,
            slots: after,
        }))
    }
}
