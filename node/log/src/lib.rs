//! One Raft log for all Raft groups (shards) of a node.
//!
//! A single writer thread takes the requests of all groups, writes them as one batch and makes them
//! durable with one `fdatasync`. Then it runs the completions in order. Entries are readable from
//! memory as soon as [`GroupLog::append`] returns. The newest entries stay in memory, in a tail
//! that is bounded in bytes over all groups. Older entries are read from the segment files.
//!
//! Code map: `queue` (requests, back-pressure) → `writer` (batches, durability, completions) →
//! `segment` and `allocator` (files), with the layout of `format`. `rewrite` moves the live entries
//! of the oldest segment forward. `recovery` rebuilds the state from the files, and checks their
//! end against `watermark`. `group_log` is the interface for a Raft group, `group` its state, and
//! `index` the part of that state on disk. `scrub` checks the files of an open log.
//!
//! Invariants:
//! - For each group, `purged < first ≤ tail_first ≤ next`.
//! - An entry leaves memory only after it is durable.
//! - A write starts only after the previous write is durable.
//! - A segment is deleted only when it has no live data and the checkpoint of the next segment is
//!   durable.

mod allocator;
mod blocking;
pub mod directory;
mod engine;
mod error;
pub mod failpoint;
mod format;
mod group;
mod group_log;
pub mod histogram;
mod index;
mod options;
mod poison;
mod queue;
mod read;
mod recovery;
mod rewrite;
mod scrub;
mod segment;
mod shared;
mod stats;
mod watermark;
mod writer;

use bytes::{Bytes, BytesMut};

pub use blocking::may_block;
pub use engine::LogEngine;
pub use error::{EntryDecodeError, LogError};
pub use group_log::GroupLog;
pub use options::{FatalHook, LogOptions};
pub use scrub::LogScrub;
pub use stats::LogStats;

/// The id of a Raft group, unique on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u32);

impl std::fmt::Display for GroupId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// An entry that the log can store: it knows its index and its encoding.
///
/// Clones must be cheap, because the tail in memory and the write queue each hold one.
pub trait LogEntry: Clone + Send + Sync + 'static {
    /// The entry's index in its group. The indexes of a group are contiguous.
    fn index(&self) -> u64;

    /// Appends the encoded entry to `buffer`. Must not change the existing content of `buffer`.
    fn encode(&self, buffer: &mut BytesMut);

    /// Decodes the output of [`LogEntry::encode`]. `buffer` holds exactly one entry.
    fn decode(buffer: &mut Bytes) -> Result<Self, EntryDecodeError>;

    /// Memory that the entry uses, in bytes. Must not change during the entry's life, and should be
    /// close to the encoded length, because it limits queues, batches and the tail.
    fn weight_bytes(&self) -> usize;
}
