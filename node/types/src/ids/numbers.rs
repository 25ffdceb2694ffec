//! The ids that are numbers, and the positions and times.

use std::fmt;

use carillon_codec::{Decode, Encode};

use super::MESSAGE_ID_EPOCH_MS;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $inner:ty) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode,
        )]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl $name {
            /// The number itself.
            #[inline]
            pub const fn get(self) -> $inner {
                self.0
            }
        }
    };
}

number!(
    /// A position in a conversation's timeline: 1, 2, 3 … without gaps; 0 is before the first
    /// entry.
    Seq,
    u64
);
number!(
    /// A position in a user's inbox: 1, 2, 3 … without gaps; 0 is before the first entry.
    InboxSeq,
    u64
);
number!(
    /// A message's global id: 42 bits of milliseconds since 2025-01-01 UTC, 12 bits of shard id, 10
    /// bits of counter. Within a shard, ids grow with time.
    MessageId,
    u64
);
number!(
    /// A shard: a contiguous range of slots, replicated by one Raft group.
    ShardId,
    u32
);
number!(
    /// A node of the cluster.
    NodeId,
    u64
);
number!(
    /// A replica of a shard. Ids of removed replicas are never reused.
    ReplicaId,
    u64
);
number!(
    /// The version of the shard map. Each change increases it.
    Epoch,
    u64
);
number!(
    /// Milliseconds since the Unix epoch.
    TimestampMs,
    i64
);

/// A replica of a shard on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Replica {
    /// The replica id. Never reused.
    pub replica_id: ReplicaId,
    /// The node that holds the replica.
    pub node_id: NodeId,
}

/// The position of an entry in a shard's Raft log. It also identifies a configuration of the
/// shard's replicas: two configurations never have the same position, even when they list the same
/// replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct LogPosition {
    /// The term of the leader that wrote the entry.
    pub term: u64,
    /// The leader's replica id. It is part of the position because a term may have had several
    /// leaders: the nodes use the mode `leader_id_adv` of openraft, which orders them by id.
    pub leader: ReplicaId,
    /// The index of the entry; the first one is 0.
    pub index: u64,
}

impl Seq {
    /// The next position.
    #[inline]
    #[must_use]
    pub const fn next(self) -> Seq {
        Seq(self.0 + 1)
    }

    /// The previous position; 0 stays 0.
    #[inline]
    #[must_use]
    pub const fn previous(self) -> Seq {
        Seq(self.0.saturating_sub(1))
    }
}

impl TimestampMs {
    /// The time this number of milliseconds later.
    #[must_use]
    pub const fn later(self, ms: i64) -> TimestampMs {
        TimestampMs(self.0.saturating_add(ms))
    }
}

impl InboxSeq {
    /// The next position.
    #[inline]
    #[must_use]
    pub const fn next(self) -> InboxSeq {
        InboxSeq(self.0 + 1)
    }
}

impl ShardId {
    /// The meta group, which stores the shard map and has no slots.
    pub const META: ShardId = ShardId(0);
}

impl MessageId {
    /// The largest counter value within one millisecond and shard.
    pub const COUNTER_MAX: u16 = (1 << Self::COUNTER_BITS) - 1;
    /// The largest shard id that fits into a message id. Only the low 12 bits of larger ones are
    /// kept. The shard map limits the number of shards to this value.
    pub const SHARD_MAX: u32 = (1 << Self::SHARD_BITS) - 1;
    const COUNTER_BITS: u32 = 10;
    const SHARD_BITS: u32 = 12;
    const TIME_BITS: u32 = 42;

    /// Builds an id from its parts. Times before 2025 count as the start of 2025.
    pub fn new(at: TimestampMs, shard: ShardId, counter: u16) -> MessageId {
        assert!(counter <= Self::COUNTER_MAX, "message counter {counter}");
        let since = at.0.saturating_sub(MESSAGE_ID_EPOCH_MS).max(0) as u64;
        let time = since & ((1 << Self::TIME_BITS) - 1);
        let shard = u64::from(shard.0 & Self::SHARD_MAX);
        MessageId(
            time << (Self::SHARD_BITS + Self::COUNTER_BITS)
                | shard << Self::COUNTER_BITS
                | u64::from(counter),
        )
    }

    /// When the message was accepted.
    pub fn at(self) -> TimestampMs {
        let since = self.0 >> (Self::SHARD_BITS + Self::COUNTER_BITS);
        TimestampMs(MESSAGE_ID_EPOCH_MS + since as i64)
    }
}
