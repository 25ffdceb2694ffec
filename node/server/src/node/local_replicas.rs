//! The record of the replicas on this disk. After a crash, the meta group's state on this node may
//! be older than the changes that were made to its replicas.
//!
//! The *meta group* is the Raft group with the *map*, which says which nodes have replicas of each
//! shard. The node compares this record with the map to decide which replicas it starts and
//! deletes. The map's *epoch* grows with each change.
//!
//! Owner of the state: one record in the state store, with a copy in memory.
//!
//! Invariants: a replica's record is durable before the replica starts, so its data cannot be
//! mistaken for another replica's. A replica whose deletion has begun never starts again, because
//! its votes are lost. The same holds for older replicas of its shard, and for one that is being
//! rebuilt as a newer one. Replica ids grow, so the last replica of each shard is enough.

use std::collections::BTreeMap;
use std::sync::Arc;

use carillon_codec::{Decode, DecodeError, Encode, Record};
use carillon_core::ids::{Epoch, ReplicaId, ShardId, SlotRange};
use carillon_routing::watermarks::Watermarks;
use carillon_store::{Store, StoreError};
use parking_lot::Mutex;

const RECORD_KEY: &[u8] = b"replicas";

/// The state of the last replica of a shard on this disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Decode, Encode)]
pub enum LocalReplicaState {
    /// The replica exists.
    Live = 1,
    /// The replica is being deleted.
    Leaving = 2,
    /// The replica was deleted.
    Gone = 3,
    /// The replica is being created from the previous replica's state and log.
    Rebuilding = 4,
}

/// The last replica of a shard on this disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Decode, Encode)]
pub struct LocalReplica {
    /// The replica's id.
    pub replica_id: ReplicaId,
    /// The slots whose keys the replica has.
    pub slots: SlotRange,
    /// The map's epoch when the replica started. Only a later map can order its deletion: an older
    /// one lacks the replica because it did not exist yet.
    pub since: Epoch,
    /// Whether the replica exists, is being created, or was deleted.
    pub state: LocalReplicaState,
}

/// The last replica of each shard on this disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Decode, Encode)]
pub struct ReplicaRecord {
    /// The number of changes. The Raft log stores it too, so that a start detects an older record.
    /// That would take the log of a replica for that of its predecessor.
    pub version: u64,
    replicas: BTreeMap<ShardId, LocalReplica>,
}

impl Record for ReplicaRecord {
    const NAME: &'static str = "record of replicas";
}

/// Why the record of replicas cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// The state store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The record is damaged.
    #[error("the data directory's record of replicas is damaged; replace this node by a new one")]
    Damaged(#[from] DecodeError),
}

/// Reads the record.
///
/// # Errors
/// [`LocalError`].
pub fn read(store: &Store) -> Result<ReplicaRecord, LocalError> {
    Ok(match store.meta_get(RECORD_KEY)? {
        Some(record) => ReplicaRecord::decode(&record)?,
        None => ReplicaRecord::default(),
    })
}

/// The replicas on this node's disk and their states.
pub struct LocalReplicas {
    store: Store,
    /// Saves the record's version in the Raft log, with the log's next batch.
    watermarks: Arc<Watermarks>,
    record: Mutex<ReplicaRecord>,
}

impl LocalReplicas {
    /// Continues with the record in this store.
    pub fn new(store: Store, watermarks: Arc<Watermarks>, record: ReplicaRecord) -> Self {
        Self {
            store,
            watermarks,
            record: Mutex::new(record),
        }
    }

    /// All recorded replicas.
    pub fn all(&self) -> BTreeMap<ShardId, LocalReplica> {
        self.record.lock().replicas.clone()
    }

    /// Adds or replaces these replicas. Durable when this returns; blocks while the disk is
    /// flushed.
    ///
    /// # Errors
    /// [`StoreError`]: the process must stop.
    pub fn put(
        &self,
        replicas: impl IntoIterator<Item = (ShardId, LocalReplica)>,
    ) -> Result<(), StoreError> {
        let mut record = self.record.lock();
        let mut next = record.clone();
        next.replicas.extend(replicas);
        if next != *record {
            next.version += 1;
            // The store comes first. A crash must not leave a log that demands a version which the
            // store lacks.
            self.store.meta_put(RECORD_KEY, &next.encoded())?;
            self.watermarks.set_state_version(next.version);
            *record = next;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::ids::Slot;

    use super::*;

    fn replica(id: u64, state: LocalReplicaState) -> LocalReplica {
        LocalReplica {
            replica_id: ReplicaId(id),
            slots: SlotRange {
                first: Slot(256),
                last: Slot(511),
            },
            since: Epoch(7),
            state,
        }
    }

    #[test]
    fn replica_record_round_trips_and_rejects_damage() {
        let record = ReplicaRecord {
            version: 3,
            replicas: [
                (ShardId(1), replica(11, LocalReplicaState::Live)),
                (ShardId(2), replica(12, LocalReplicaState::Leaving)),
                (ShardId(3), replica(13, LocalReplicaState::Rebuilding)),
                (ShardId(4095), replica(u64::MAX, LocalReplicaState::Gone)),
            ]
            .into(),
        };
        let encoded = record.encoded();
        assert_eq!(ReplicaRecord::decode(&encoded), Ok(record));
        for cut in 0..encoded.len() {
            let cut_off = ReplicaRecord::decode(&encoded.slice(..cut));
            assert!(cut_off.is_err(), "{cut} bytes");
        }
        let mut unknown = encoded.to_vec();
        *unknown.last_mut().expect("not empty") = 9;
        assert!(ReplicaRecord::decode_slice(&unknown).is_err());
    }
}
