//! Errors of the log, and what an operator can do about them.
//!
//! All Raft groups of a node share one log, whose files are called *segments*. So an error of a
//! file affects all groups.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::GroupId;

/// Errors of the log. After any error except the caller's own mistakes (`NotContiguous`,
/// `TooLarge`, `GroupRemoved`, `InvalidOptions`) this node must stop using the log.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// An operation on a file failed.
    #[error("cannot {action} {path}: {source}", path = path.display())]
    Io {
        /// The failed operation, as a verb phrase.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Durable data differs from what was written. The log stays closed, because continuing could
    /// lose acknowledged entries or a vote.
    #[error("{path} is corrupt at byte {offset}: {detail}", path = path.display())]
    Corrupt {
        /// The segment file.
        path: PathBuf,
        /// Offset of the first wrong byte in the file.
        offset: u64,
        /// What was expected at this offset.
        detail: String,
    },
    /// A segment has a different version of the file format.
    #[error(
        "{path} has log format {found}, but this release reads format {supported}; run the release \
         that wrote it",
        path = path.display()
    )]
    UnsupportedVersion {
        /// The segment file.
        path: PathBuf,
        /// The version in the file.
        found: u32,
        /// The version that this release reads and writes.
        supported: u32,
    },
    /// Another process has the directory open.
    #[error(
        "log directory {dir} is in use by another process; stop that process first",
        dir = dir.display()
    )]
    Locked {
        /// The log's directory.
        dir: PathBuf,
    },
    /// An option is outside its allowed range.
    #[error("log option {name} is {value}, but must be {allowed}")]
    InvalidOptions {
        /// The name of the field in `LogOptions`.
        name: &'static str,
        /// Its value.
        value: u64,
        /// The allowed range, human-readable.
        allowed: &'static str,
    },
    /// The entries do not continue the group's log.
    #[error("cannot append to Raft group {group}: found index {found}, expected {expected}")]
    NotContiguous {
        /// The group.
        group: GroupId,
        /// The index that would have continued the log.
        expected: u64,
        /// The index of the entry that does not fit.
        found: u64,
    },
    /// The data of one call exceeds the limit.
    #[error(
        "a call to Raft group {group} has {bytes} bytes, the limit is {bytes_max}; split it into \
         smaller calls"
    )]
    TooLarge {
        /// The group.
        group: GroupId,
        /// The size of the call's data.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
    },
    /// The checksum of an entry is correct, but the entry type cannot decode it.
    #[error("cannot decode entry {index} of Raft group {group}: {source}")]
    Decode {
        /// The group.
        group: GroupId,
        /// The entry's index.
        index: u64,
        /// The decoder's error.
        source: EntryDecodeError,
    },
    /// The group was removed. Its handles are no longer usable.
    #[error("Raft group {group} was removed from the log")]
    GroupRemoved {
        /// The group.
        group: GroupId,
    },
    /// The engine was shut down.
    #[error("the log is shut down")]
    Closed,
    /// An earlier write failed, and it is unknown which part of it is on disk. The process must
    /// restart and recover from the durable state.
    #[error("the log rejects all requests after a failed write; restart the process: {reason}")]
    Poisoned {
        /// The first failure.
        reason: Arc<str>,
    },
}

impl LogError {
    /// Returns a function for `map_err` that makes a [`LogError::Io`].
    pub(crate) fn io(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> LogError {
        let path = path.into();
        move |source| LogError::Io {
            action,
            path,
            source,
        }
    }

    /// Whether the disk or the quota is full. The allocator then prepares a segment once more,
    /// before the error reaches a caller.
    pub(crate) fn is_storage_full(&self) -> bool {
        matches!(self, LogError::Io { source, .. }
            if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }
}

/// An entry's bytes cannot be decoded.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{detail}")]
pub struct EntryDecodeError {
    detail: String,
}

impl EntryDecodeError {
    /// Creates an error from a description of what is wrong.
    pub fn new(detail: impl Into<String>) -> Self {
        EntryDecodeError {
            detail: detail.into(),
        }
    }
}
