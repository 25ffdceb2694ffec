//! Errors of the state store.
//!
//! The *engine* is RocksDB. A shard owns a range of *slots*, with which its keys begin. A shard is
//! *prepared* for a merge when it has stopped all changes, so that its left neighbour can take its
//! slots.
//!
//! There are two classes of errors.
//! - After [`StoreError::Poisoned`], [`StoreError::Corrupt`] and [`StoreError::NotPrepared`] the
//!   process must stop. The engine has rejected a write or returned bytes that do not decode, or
//!   continuing would leave a gap in the state.
//! - All other errors leave the store unchanged.

use std::path::{Path, PathBuf};

use carillon_core::ids::{ShardId, SlotRange};
use carillon_core::merge::MergeId;

/// An error of the state store.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The database cannot be opened.
    #[error(
        "cannot open state store {}: {reason}; check that the disk is healthy and has free space, \
         and that no other process uses the store",
        path.display()
    )]
    Open {
        /// Directory of the database.
        path: PathBuf,
        /// The engine's error.
        reason: String,
    },
    /// The engine failed a read or a write. The process can no longer trust its state: it must stop
    /// and recover from the durable state.
    #[error(
        "state store failed during {operation}: {reason}; the process must restart and recover \
         from the durable state"
    )]
    Poisoned {
        /// The failed operation.
        operation: &'static str,
        /// The engine's error.
        reason: String,
    },
    /// A block does not match its checksum. The store stays usable.
    #[error("cannot read a block of the state: {reason}")]
    BadBlock {
        /// The engine's error.
        reason: String,
    },
    /// One of the store's own records does not decode.
    #[error("{what} is corrupt: {reason}; restore this node from its peers")]
    Corrupt {
        /// The corrupt record.
        what: String,
        /// Why it does not decode.
        reason: String,
    },
    /// The shard, or another open shard that has some of its slots, is already open.
    #[error(
        "cannot open shard {requested}: shard {open} is open and has some of its slots; close \
         shard {open} first"
    )]
    InUse {
        /// The shard that the caller tried to open.
        requested: ShardId,
        /// The shard that is open.
        open: ShardId,
    },
    /// Another shard has some of the slots on this disk, whether it is open or not.
    #[error("cannot open shard {requested}: shard {owner} has some of its slots on this disk")]
    SlotsOwned {
        /// The shard that the caller tried to open.
        requested: ShardId,
        /// The shard that has the slots.
        owner: ShardId,
    },
    /// The shard to merge is missing in this store, or is not prepared for this merge.
    #[error(
        "shard {shard} is not prepared for merge {merge_id} in this store; restore this node from its \
         peers"
    )]
    NotPrepared {
        /// The shard.
        shard: ShardId,
        /// The merge.
        merge_id: MergeId,
    },
    /// The shard was merged into its left neighbour. The state is unchanged.
    #[error("shard {0} was merged into its neighbour")]
    Merged(ShardId),
    /// A snapshot file does not match its description. The state is unchanged.
    #[error("snapshot file {} is invalid: {reason}; fetch it again", path.display())]
    SnapshotFile {
        /// The file.
        path: PathBuf,
        /// What does not match.
        reason: String,
    },
    /// A snapshot has slots that the shard does not have. The state is unchanged.
    #[error(
        "cannot install a snapshot of slots {snapshot_slots} in shard {shard}, which has slots \
         {slots}"
    )]
    SnapshotSlots {
        /// The shard.
        shard: ShardId,
        /// The slots of the shard.
        slots: SlotRange,
        /// The slots of the snapshot.
        snapshot_slots: SlotRange,
    },
    /// A file outside the database cannot be read or written. The state is unchanged.
    #[error("cannot {operation} {}: {reason}", path.display())]
    File {
        /// The failed operation, such as `create`.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        reason: String,
    },
    /// The progress callback cancelled the operation. The files written so far are deleted.
    #[error("writing the snapshot of shard {0} was cancelled")]
    Cancelled(ShardId),
}

impl StoreError {
    /// Whether the process must stop, because the state in memory may differ from the state on
    /// disk.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        matches!(
            self,
            Self::Poisoned { .. } | Self::Corrupt { .. } | Self::NotPrepared { .. }
        )
    }

    /// Whether a file of the database is missing or has wrong bytes, so that no restart helps.
    /// This covers only what the engine detects, so [`Self::Corrupt`] is fatal but no damage. It is
    /// independent of [`Self::is_fatal`]: a [`Self::BadBlock`] is damage, but not fatal.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        // RocksDB's bindings derive the kind of an error from its text in the same way.
        match self {
            Self::Open { reason, .. } | Self::Poisoned { reason, .. } => {
                reason.starts_with(crate::bad_block::CORRUPTION) || is_missing_file(reason)
            }
            other => matches!(other, Self::BadBlock { .. }),
        }
    }

    pub(crate) fn file(operation: &'static str, path: &Path, reason: impl ToString) -> Self {
        Self::File {
            operation,
            path: path.to_path_buf(),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn snapshot_file(path: &Path, reason: impl ToString) -> Self {
        Self::SnapshotFile {
            path: path.to_path_buf(),
            reason: reason.to_string(),
        }
    }
}

/// RocksDB reports a missing manifest as an I/O error.
fn is_missing_file(reason: &str) -> bool {
    reason.contains("No such file or directory") && reason.contains("MANIFEST")
}
