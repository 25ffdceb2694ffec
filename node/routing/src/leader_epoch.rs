//! Leader epochs: periods in which one replica leads a shard and loses no accepted proposal.
//!
//! A leader epoch ends with its Raft term, and whenever the leader hands back a proposal. A leader
//! that loses its quorum rejects proposals, and may accept others in the same term later. Within a
//! term, a later leader has a larger replica id, as in openraft's leader ids. So the epochs of all
//! replicas are totally ordered.
//!
//! To *hand back* a proposal is to return it as rejected, or with an unknown outcome.
//!
//! Epochs keep the commands of a router in order. The router sends each operation with the epoch
//! that it knows, and the leader accepts it only in that epoch. If the leader hands back command 1,
//! then command 2 in flight names an ended epoch and fails, too. So it cannot overtake the
//! resent command 1.

use bytes::{Buf, BufMut};
use carillon_core::ids::ReplicaId;

/// A period in which one replica leads a shard without a gap. The derived order of epochs depends
/// on the order of the fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderEpoch {
    /// The Raft term.
    term: u64,
    /// The leader; 0 if unknown.
    replica: ReplicaId,
    /// Number of earlier epochs of this leader in the term.
    count: u32,
}

impl LeaderEpoch {
    /// Any epoch: for operations without an order, and for nodes that are only asked whether they
    /// lead.
    pub const ANY: LeaderEpoch = LeaderEpoch {
        term: 0,
        replica: ReplicaId(0),
        count: 0,
    };
    /// Later than all other epochs.
    /// A leader's queue takes it when it is drained, so that it admits no further command.
    pub const NEVER: LeaderEpoch = LeaderEpoch {
        term: u64::MAX,
        replica: ReplicaId(u64::MAX),
        count: u32::MAX,
    };
    /// Size of the encoding between nodes.
    pub const BYTES: usize = 20;

    /// The first epoch of a replica in a term. Without a replica, it precedes all epochs of the
    /// term.
    pub fn first(term: u64, replica: Option<ReplicaId>) -> Self {
        LeaderEpoch {
            term,
            replica: replica.unwrap_or_default(),
            count: 0,
        }
    }

    /// The next epoch of the same replica in the same term.
    pub fn next(self) -> Self {
        LeaderEpoch {
            count: self.count.saturating_add(1),
            ..self
        }
    }

    /// Whether both epochs have the same leader and Raft term.
    pub fn has_same_leader(self, other: LeaderEpoch) -> bool {
        (self.term, self.replica) == (other.term, other.replica)
    }

    /// The Raft term.
    pub fn term(self) -> u64 {
        self.term
    }

    /// Appends the little-endian encoding of [`LeaderEpoch::BYTES`].
    pub fn write(self, out: &mut impl BufMut) {
        out.put_u64_le(self.term);
        out.put_u64_le(self.replica.0);
        out.put_u32_le(self.count);
    }

    /// Decodes the encoding of [`LeaderEpoch::write`]; `None` if there are too few bytes.
    pub fn read(bytes: &mut impl Buf) -> Option<Self> {
        (bytes.remaining() >= Self::BYTES).then(|| LeaderEpoch {
            term: bytes.get_u64_le(),
            replica: ReplicaId(bytes.get_u64_le()),
            count: bytes.get_u32_le(),
        })
    }
}
