//! The merge state that each shard keeps. To merge two shards, the right one is first *prepared*:
//! it stops accepting changes. Then its left neighbour on the same nodes *commits* the merge and
//! gets all its data.
//!
//! A shard is a range of hash slots, and its right neighbour has the next range. The *meta group*,
//! the Raft group with the shard map, directs each merge. It may also *roll back* a merge that is
//! not committed: the right shard then accepts changes again.
//!
//! This module owns no state: each shard stores its [`MergeState`] in its applied record, in the
//! same write as the state. Invariants: merge ids only increase, so a late command of an old merge
//! has no effect; a prepared shard changes only by a rollback or by the commit.

use std::fmt;

use carillon_codec::{Decode, Encode};

/// The id of a merge. The meta group assigns it and never reuses it. 0 means no merge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct MergeId(pub u64);

impl fmt::Display for MergeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The merges that have affected a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct MergeState {
    /// The merge for which the shard is prepared. The shard accepts no changes until that merge is
    /// rolled back or committed.
    pub prepared_by: Option<MergeId>,
    /// The last merge that prepared the shard or was rolled back on it; 0: none.
    /// The shard ignores a request to prepare with this id or a lower one, which may arrive after
    /// its rollback.
    pub seen: MergeId,
    /// The last merge of its right neighbour into the shard; 0: none.
    /// It tells whether a replica or a snapshot is from before or after a merge.
    pub absorbed: MergeId,
}
