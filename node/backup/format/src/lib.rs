//! The format of backups: files in an object store, each written once.
//!
//! The *state* is the keys and values of all shards. Each key begins with its *slot*, one of 4,096
//! hash values. A *segment* is a file with old messages in the cold tier. A *standby* is a cluster
//! that replays the log archive of another one. This crate only encodes and decodes;
//! `carillon-backup` reads and writes the store.
//!
//! ```text
//! CLUSTER/NAME/manifest.json        the content; written last, without it the backup is incomplete
//! CLUSTER/NAME/making.json          marks a backup in progress, or an interrupted one
//! CLUSTER/NAME/slots/AT/0-255.json  a Part: the chunks and segments of these slots
//! CLUSTER/NAME/state/3f0a…          a chunk: keys and values of the state, in order; or a delta
//! CLUSTER/NAME/segments/0191…       a copy of a cold tier segment
//! ```
//!
//! Between backups, the log archive stores the changes of the shards:
//!
//! ```text
//! CLUSTER/_log/chain/G/N/checkpoint.json  a Checkpoint: the shards' positions, and the log files
//! CLUSTER/_log/chain/G/N/77b2…            a chunk: log entries since the previous checkpoint
//! CLUSTER/_log/DAY/AT/…                   the same before cluster version 2
//! CLUSTER/_log/segments/0191…             a cold tier segment that was created since
//! CLUSTER/_claims/ID.json                 the cluster that continues after a final checkpoint
//! CLUSTER/_claims/primary.json            the promoted standby that has replaced the cluster
//! CLUSTER/_claims/standby.json            the first standby of the cluster
//! ```
//!
//! The ledger belongs to a cluster and to all that begin from its backups:
//!
//! ```text
//! _ledger/ID/G/N-5c1d…       a LedgerObject, with the hash of its bytes
//! _ledger/ID/G/N-5c1d….lost  an operator has accepted the loss of that object
//! ```
//!
//! `N` is the number of a checkpoint or an object, and `G` groups a thousand of them.
//!
//! A later backup refers to unchanged chunks and segments of earlier backups. For a changed chunk
//! it adds a delta. Each backup stores some stripes of slots without deltas, in turn, so a chunk
//! has fewer than [`STRIPES`] deltas.
//!
//! Invariant: damaged bytes cause an error, never a wrong state.

mod catalog;
mod chunk;
mod delta;
mod entry;
mod ledger;
mod stripes;

pub use self::catalog::{
    Checkpoint, CheckpointLink, Chunk as ChunkLocation, Clock, Delta, FORMAT, LedgerLink, Manifest,
    Part, Segment, ShardCheckpoint, ShardLogPosition, cover_all_slots,
};
pub use self::chunk::{Chunk, ChunkError, ChunkName, Content, Cutter, ScanCallback, hash_of};
pub use self::entry::{entry_key, entry_of};
pub use self::ledger::{LedgerObject, LedgerObjectName};
pub use self::stripes::{STRIPES, StateCutter};
