//! The state of all shards of one node, in one RocksDB.
//!
//! A *slot* is one of 4,096 hash values of ids, and a shard owns a range of them. The *engine* is
//! RocksDB. A commit is *pending* while it is only in the shard's own buffer, and *flushed* once it
//! is durable. A *bad block* is a part of a table file that cannot be read. A shard is *prepared*
//! for a merge when it has stopped all changes.
//!
//! The Raft log is the write-ahead log of the state. The store writes batches without a log of its
//! own, and the node replays lost batches from the Raft log after a crash. Each batch atomically
//! writes the changes of a shard and its *applied record*: the position that the Raft layer has
//! applied, and the shard's clock. So after a crash each shard has a prefix of the applied batches,
//! and its state and applied record always match.
//!
//! ```text
//! Store ──shard()──▶ ShardStore ──begin()──▶ ShardBatch (core `View`) ──commit()──▶ pending ──▶ engine
//!   │                   │  └─ reader() ──▶ ShardReader (core `ReadView`, any thread)
//!   │                   └─ snapshot() ──▶ ShardSnapshot ──write_files()──▶ files
//!   ├─ flush(): makes all commits durable, returns the durable positions
//!   └─ meta_get / meta_put: the node's own records, durable when the call returns
//! ```
//!
//! Invariants
//! - For every shard, flushed ≤ engine ≤ committed, and each is a whole number of batches.
//! - A shard has one writer ([`ShardStore`], exclusive for its slots); readers see only
//!   committed batches.
//! - The record cache of a shard equals the engine's content, except for keys with a pending write.
//!   Of a value that grows by appends, it has only the last byte.
//! - A read that memory cannot answer, and a wait for an open batch, run in
//!   [`carillon_log::may_block`]. So they delay only their own task.
//! - A bad block fails only the work that reads it, if that runs in [`contain`]. The store then
//!   stops its compactions, because one that reads the block would fail all later writes.
//! - A split is one write: after a crash there are both shards, or only the original one.
//! - A merge is one write, too: after a crash the left shard has all slots, or the right shard
//!   still exists and is prepared for the merge. An open writer of the right shard writes nothing
//!   after the merge.
//! - An installed snapshot replaces a shard's slot range and applied record in one atomic step of
//!   the engine. After a crash the install is complete or has not happened.
//!
//! State keys begin with their slot (big-endian u16, below 4096). Applied records are in the same
//! column family under the prefix `FF FF`, which no slot reaches, so one ingestion can replace
//! both. RocksDB types never leave this crate.

mod bad_block;
mod batch;
mod cache;
mod cache_budget;
mod contain;
mod counting;
mod engine;
mod error;
mod install;
mod memoizing;
mod metrics;
mod open_shards;
mod options;
mod overlay;
mod owner_filter;
mod prefetch;
mod reader;
mod record;
mod scan;
mod shard;
mod shared;
mod snapshot;
mod state_files;
mod store;

pub use bad_block::bad_block_in;
pub use batch::{MergedShard, ShardBatch, SplitOff};
pub use cache::CacheStats;
pub use contain::{Interruption, contain, is_contained, unless_bad_block};
pub use counting::CountingView;
pub use error::StoreError;
pub use memoizing::MemoizingView;
pub use metrics::{StoreMetrics, slow_reads};
pub use options::{Failpoint, FatalHook, StoreOptions, WarmTier};
pub use prefetch::Prefetch;
pub use reader::ShardReader;
pub use shard::ShardStore;
pub use snapshot::{Checksum, ScanCallback, ShardSnapshot, SnapshotProgress};
pub use state_files::{SnapshotFile, StateFiles};
pub use store::{Store, StoreStats};
