//! The JSON files of backups and of the log archive.
//!
//! A backup has one [`Manifest`], and a [`Part`] for each shard. A part lists the [`Chunk`]s with the shard's
//! keys and values, and the [`Segment`]s with its old messages. These files may be in the directory of an
//! earlier backup. The log archive has a [`Checkpoint`] for each time to which a cluster can be restored.
//!
//! A *slot* is one of 4,096 hash values of ids, and a shard has a range of slots. A *base* backup
//! is one after which a restore can replay the log archive. The *cluster version* selects the
//! formats that all nodes write. A field with `serde(default)` may be missing in the files of an
//! earlier release.
//!
//! The `hash` of a manifest or a checkpoint covers the JSON as it was written, with its fields
//! sorted by name. So a new field does not invalidate the hashes of older files.

use std::collections::{BTreeMap, BTreeSet};

use carillon_core::merge::{MergeId, MergeState};
use carillon_core::records::ShardClock;
use carillon_core::version::ClusterVersion;
use carillon_core::{SlotRange, TimestampMs};
use serde::{Deserialize, Serialize};

/// The version of these files, and of all files that they refer to.
pub const FORMAT: u32 = 2;

/// The description of a complete backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// [`FORMAT`].
    pub format: u32,
    /// The id of the cluster.
    pub cluster_id: String,
    /// The name of the cluster.
    pub cluster_name: String,
    /// The tenant separator of the cluster, on which its ids and its name index depend.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_separator: Option<char>,
    /// The cluster version, which determines the format of the state.
    pub cluster_version: u32,
    /// The release of the node that wrote this file.
    pub release: String,
    /// The time of the backup, in milliseconds since 1970. The backup has everything that was
    /// acknowledged before, and nothing that came later.
    pub at_ms: i64,
    /// The time at which the backup was completed, in milliseconds since 1970.
    pub done_ms: i64,
    /// The clock of the last message id.
    pub clock: Clock,
    /// The first and the last slot of each part, in order. Together they cover each slot exactly
    /// once.
    pub parts: Vec<(u16, u16)>,
    /// The number of keys in the state.
    pub keys: u64,
    /// Total size of the state's chunks, in bytes.
    pub state_bytes: u64,
    /// The number of cold tier segments.
    pub segments: u64,
    /// Total size of the segments, in bytes.
    pub segment_bytes: u64,
    /// Size of the data that no earlier backup has, in bytes.
    pub new_bytes: u64,
    /// Whether its parts have the shards' log positions, so that the log archive can continue from
    /// this backup.
    #[serde(default)]
    pub is_archive_base: bool,
    /// Whether the log archive created the backup. The archive then also deletes the backup when it is old.
    #[serde(default)]
    pub is_automatic: bool,
    /// The names of the segments that the state refers to, but that were lost.
    #[serde(default)]
    pub lost_segments: BTreeSet<String>,
    /// Whether the cluster had uploaded files. No backup has them.
    #[serde(default)]
    pub omits_uploads: bool,
    /// Backups take turns to store one range of slots, a stripe, without deltas. Modulo [`crate::STRIPES`],
    /// this is the last stripe that this backup has stored so.
    #[serde(default)]
    pub turn: u64,
    /// When the last erasure of users ended, in milliseconds since 1970; 0: never.
    #[serde(default)]
    pub erased_ms: i64,
    /// Whether the state's footprint index is complete, so that a restored cluster can erase users without
    /// a scan.
    #[serde(default)]
    pub has_footprint_index: bool,
    /// One more than the number of the previous backup in the store, so that a wrong clock does not
    /// change their order. 0 before cluster version 2.
    #[serde(default)]
    pub number: u64,
    /// The last numbered checkpoint that the store had when the backup began.
    #[serde(default)]
    pub checkpoint: Option<CheckpointLink>,
    /// The ledger of the cluster. None before cluster version 2. The ledger lists the erasures and
    /// bans that a restore must apply again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger: Option<LedgerLink>,
    /// The SHA-256 of the file of each of `parts`, in hexadecimal. Empty if release 0.4 wrote it.
    #[serde(default)]
    pub part_hashes: Vec<String>,
    /// The SHA-256 of all other fields, in hexadecimal. Empty if release 0.4 wrote it.
    #[serde(default)]
    pub hash: String,
}

/// Tells a restore where the later entries of the ledger are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerLink {
    /// The id of the ledger.
    pub id: String,
    /// The URL of its store; none if that is the store of the backup, or if the cluster had none.
    pub store: Option<String>,
    /// The name of its last object when the backup began; none if the store did not answer.
    pub last_object: Option<String>,
}

/// Identifies a numbered checkpoint, and with it all checkpoints before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointLink {
    /// See [`Checkpoint::number`].
    pub number: u64,
    /// See [`Checkpoint::hash`].
    pub hash: String,
}

/// The content of a slot range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// [`FORMAT`].
    pub format: u32,
    /// The first slot.
    pub first_slot: u16,
    /// The last slot.
    pub last_slot: u16,
    /// The shard's log position. `None` in a backup of a time in the past.
    #[serde(default)]
    pub log: Option<ShardLogPosition>,
    /// The shard's clock.
    pub clock: Clock,
    /// The state, in key order.
    pub chunks: Vec<Chunk>,
    /// The cold tier segments to which the state refers.
    pub segments: Vec<Segment>,
    /// The names of further segments to which it refers, and which were lost.
    #[serde(default)]
    pub lost_segments: Vec<String>,
}

/// The location of a chunk: a file, and the deltas that later backups have added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// The file's name: the SHA-256 of its content, in hexadecimal.
    pub name: String,
    /// The backup of the same cluster that has the file.
    pub backup: String,
    /// The slot of its first key.
    pub first_slot: u16,
    /// The slot of its last key.
    pub last_slot: u16,
    /// The number of keys, with all deltas applied.
    pub keys: u64,
    /// The SHA-256 of the content with all deltas applied, in hexadecimal; empty if unknown.
    #[serde(default)]
    pub hash: String,
    /// The stored size of the file in bytes.
    pub bytes: u64,
    /// The first key in hexadecimal. The next backup begins a chunk there.
    #[serde(default)]
    pub first_key: String,
    /// The deltas, oldest first.
    #[serde(default)]
    pub deltas: Vec<Delta>,
}

/// The location of a delta.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    /// The SHA-256 of its content, in hexadecimal.
    pub name: String,
    /// The backup of the same cluster that has the delta.
    pub backup: String,
    /// The stored size in bytes.
    pub bytes: u64,
}

impl Chunk {
    /// The backup, the name and the size of each file, oldest first.
    pub fn files(&self) -> impl Iterator<Item = (&str, &str, u64)> {
        let deltas = self.deltas.iter();
        let deltas = deltas.map(|delta| (&*delta.backup, &*delta.name, delta.bytes));
        std::iter::once((&*self.backup, &*self.name, self.bytes)).chain(deltas)
    }

    /// The size of all files in bytes.
    pub fn total_bytes(&self) -> u64 {
        self.files().map(|(.., bytes)| bytes).sum()
    }
}

/// The location of a cold tier segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The segment's name.
    pub name: String,
    /// The backup of the same cluster that has the segment.
    pub backup: String,
    /// The size in bytes.
    pub bytes: u64,
    /// The SHA-256 of the file, in hexadecimal; empty if unknown.
    #[serde(default)]
    pub hash: String,
}

/// The position of a shard in its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardLogPosition {
    /// The shard.
    pub shard: u32,
    /// The index of the last applied entry.
    pub index: u64,
    /// The shard's merge state.
    pub merges: Merges,
}

/// The merge state of a shard ([`MergeState`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merges {
    /// The merge for which the shard is prepared.
    pub prepared_by: Option<u64>,
    /// The last merge that prepared the shard or was rolled back.
    pub seen: u64,
    /// The last merge in which the shard absorbed its neighbour.
    pub absorbed: u64,
}

impl From<MergeState> for Merges {
    fn from(state: MergeState) -> Self {
        Self {
            prepared_by: state.prepared_by.map(|id| id.0),
            seen: state.seen.0,
            absorbed: state.absorbed.0,
        }
    }
}

impl From<Merges> for MergeState {
    fn from(merges: Merges) -> Self {
        Self {
            prepared_by: merges.prepared_by.map(MergeId),
            seen: MergeId(merges.seen),
            absorbed: MergeId(merges.absorbed),
        }
    }
}

/// A checkpoint of the log archive: a time to which a cluster can be restored, and the changes of
/// its shards since the previous checkpoint.
///
/// From cluster version 2 on, checkpoints are *numbered*, and form a chain of hashes. Earlier ones are
/// *dated*: their times name and order them, and they may lack the fields after `bytes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// [`FORMAT`].
    pub format: u32,
    /// The time of the checkpoint, in milliseconds since 1970. It includes everything that was
    /// acknowledged before, and nothing that came later.
    pub at_ms: i64,
    /// The time of the oldest checkpoint from which the archive has no gap up to this one, in
    /// milliseconds since 1970.
    pub complete_since_ms: i64,
    /// The time of the checkpoint after which its files begin, in milliseconds since 1970.
    #[serde(default)]
    pub previous_ms: i64,
    /// The cluster's history generation. It changes with each event that can rewind the data, such
    /// as a recovery with loss.
    #[serde(default)]
    pub history_generation: String,
    /// For a final checkpoint: the demotion that has stopped all writes.
    #[serde(default)]
    pub demotion: Option<u64>,
    /// The cluster version.
    pub cluster_version: u32,
    /// All shards, in the order of their slots.
    pub shards: Vec<ShardCheckpoint>,
    /// The chunks with the log entries since the previous checkpoint. The entries of each shard are
    /// in order.
    pub files: Vec<String>,
    /// Total size of the chunks, in bytes.
    pub bytes: u64,
    /// The cold tier segments to which the entries refer, except those that were lost.
    #[serde(default)]
    pub segments: Vec<Segment>,
    /// Counts from 1 without a gap. 0 for a dated checkpoint.
    #[serde(default)]
    pub number: u64,
    /// The oldest checkpoint from which the archive has no known gap up to this one. Its own number
    /// if its files do not continue the previous one. 0 if `complete_since_ms` tells that.
    #[serde(default)]
    pub complete_since_number: u64,
    /// The last checkpoint that was not later than its previous one, because the clock was set back.
    #[serde(default)]
    /// From it on the times only rise, so a search for a time can stop at the first later one.
    pub rising_since_number: u64,
    /// Set if attempts were missed, or the clock has jumped ahead: the last time at which the previous
    /// checkpoint was current, in milliseconds since 1970.
    #[serde(default)]
    pub stalled_since_ms: Option<i64>,
    /// How often an operator had chosen the writer over a copy of it.
    #[serde(default)]
    pub ownership_generation: u64,
    /// The `hash` of the previous checkpoint.
    #[serde(default)]
    pub previous_hash: String,
    /// The SHA-256 of all other fields, in hexadecimal. It covers the files, because their names are
    /// their hashes.
    #[serde(default)]
    pub hash: String,
}

impl Checkpoint {
    /// The link to this checkpoint, if it is numbered.
    pub fn link(&self) -> Option<CheckpointLink> {
        (self.number > 0).then(|| CheckpointLink {
            number: self.number,
            hash: self.hash.clone(),
        })
    }

    /// Whether the archive has no known gap between a backup and this checkpoint. A backup that
    /// names a numbered checkpoint needs that one within the gapless end of the chain. For any
    /// other backup only the times tell, and no gap may lie among the numbered checkpoints.
    pub fn continues(&self, backup: &Manifest) -> bool {
        backup.is_archive_base
            && match &backup.checkpoint {
                Some(link) => (self.complete_since_number..=self.number).contains(&link.number),
                None => self.complete_since_number == 0 && backup.at_ms >= self.complete_since_ms,
            }
    }
}

/// The position of a shard at a checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardCheckpoint {
    /// The id of the shard.
    pub shard: u32,
    /// Its first slot.
    pub first_slot: u16,
    /// The last slot.
    pub last_slot: u16,
    /// The index of the last applied entry.
    pub index: u64,
    /// Whether the shard is prepared for a merge. Its neighbour may then absorb it without a gap.
    #[serde(default)]
    pub is_prepared: bool,
}

/// A shard's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    /// The time of the last message id, in milliseconds since 1970.
    pub last_ms: i64,
    /// The number of earlier ids in the same millisecond.
    pub counter: u16,
    /// The newest cluster version among the applied batches.
    pub cluster_version: u32,
}

impl From<ShardClock> for Clock {
    fn from(clock: ShardClock) -> Self {
        Self {
            last_ms: clock.last_ms.0,
            counter: clock.counter,
            cluster_version: clock.cluster_version.0,
        }
    }
}

impl From<Clock> for ShardClock {
    fn from(clock: Clock) -> Self {
        Self {
            last_ms: TimestampMs(clock.last_ms),
            counter: clock.counter,
            cluster_version: ClusterVersion(clock.cluster_version),
        }
    }
}

impl Manifest {
    /// Fills in the totals over all parts of the backup `name`.
    pub fn summarize(&mut self, name: &str, parts: &[Part]) {
        let of = |part: &Part| (part.first_slot, part.last_slot);
        self.parts = parts.iter().map(of).collect();
        self.parts.sort_unstable();
        let clocks = parts.iter().map(|part| ShardClock::from(part.clock));
        self.clock = clocks.fold(ShardClock::default(), ShardClock::after).into();

        let chunks = parts.iter().flat_map(|part| &part.chunks);
        // The parts of two former halves of one shard may share segments.
        let segments = parts.iter().flat_map(|part| &part.segments);
        let segments: BTreeMap<&str, &Segment> = segments
            .map(|segment| (segment.name.as_str(), segment))
            .collect();

        self.keys = chunks.clone().map(|chunk| chunk.keys).sum();

        // After a split, two chunks may share files. The set counts each file once.
        let files: BTreeSet<_> = chunks.flat_map(Chunk::files).collect();
        self.state_bytes = files.iter().map(|(.., bytes)| bytes).sum();
        self.segments = segments.len() as u64;
        let lost = parts.iter().flat_map(|part| &part.lost_segments);
        self.lost_segments = lost.cloned().collect();
        self.segment_bytes = segments.values().map(|segment| segment.bytes).sum();

        // A file is new if it is in the directory of this backup.
        let new_chunks = files.iter().filter(|(backup, ..)| *backup == name);
        let new_segments = segments.values().filter(|segment| segment.backup == name);
        self.new_bytes = new_chunks.map(|(.., bytes)| bytes).sum::<u64>()
            + new_segments.map(|segment| segment.bytes).sum::<u64>();
    }

    /// The key that orders the backups of a cluster, oldest first.
    pub fn order(&self) -> (u64, i64) {
        (self.number, self.at_ms)
    }

    /// Whether the backup has every slot exactly once.
    pub fn is_complete(&self) -> bool {
        cover_all(self.parts.iter().copied())
    }
}

/// Whether the shards, which must be in order, have every slot exactly once.
pub fn cover_all_slots(shards: &[ShardCheckpoint]) -> bool {
    cover_all(
        shards
            .iter()
            .map(|shard| (shard.first_slot, shard.last_slot)),
    )
}

/// Like [`cover_all_slots`], for pairs of first and last slots.
fn cover_all(mut parts: impl Iterator<Item = (u16, u16)>) -> bool {
    let mut next = SlotRange::ALL.first.0;
    let follows = |(first, last): (u16, u16)| {
        let follows = first == next && first <= last;
        next = last.saturating_add(1);
        follows
    };
    parts.all(follows) && next == SlotRange::ALL.last.0 + 1
}
