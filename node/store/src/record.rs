//! The applied record of a shard. The store writes it with every batch, so that state and position
//! always match.
//!
//! Key: `FF FF ‖ shard id`. Value: a [`ShardRecord`].
//!
//! After a crash, the node replays the Raft log from this position. A shard owns a range of
//! *slots*, and each state key begins with its slot, which is at most 4,096. So `FF FF` collides
//! with no state key. The *meta group* is the Raft group with the shard map. It has the slot after
//! the 4,096 of the shards, which count from 0.

use bytes::Bytes;
use carillon_codec::{Decode, Encode, Record};
use carillon_core::ids::{ShardId, Slot, SlotRange};
use carillon_core::merge::MergeState;
use carillon_core::records::ShardClock;

use crate::error::StoreError;

/// Prefix of all keys that are not state of a shard. It is above every slot.
pub(crate) const RESERVED_PREFIX: [u8; 2] = [0xFF, 0xFF];
/// End of the range of applied records: above the key of the largest shard id.
pub(crate) const APPLIED_END: [u8; 7] = [0xFF; 7];

/// The position, clock, slots and merge state of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Decode, Encode)]
#[codec(check = ShardRecord::check)]
pub(crate) struct ShardRecord {
    /// The slots of the shard. Numbers, because the meta group has a slot after those of the
    /// shards, which an encoded [`SlotRange`] must not have.
    first_slot: u16,
    last_slot: u16,
    /// The position of the message id generator.
    pub(crate) clock: ShardClock,
    /// The merge state of the shard.
    pub(crate) merges: MergeState,
    /// The position that the Raft layer stores with the state: last log id and membership. Opaque
    /// to the store.
    pub(crate) applied: Bytes,
}

impl Record for ShardRecord {
    const NAME: &'static str = "applied record";
}

impl ShardRecord {
    pub(crate) fn new(
        applied: &[u8],
        clock: ShardClock,
        slots: SlotRange,
        merges: MergeState,
    ) -> Self {
        Self {
            first_slot: slots.first.0,
            last_slot: slots.last.0,
            clock,
            merges,
            applied: Bytes::copy_from_slice(applied),
        }
    }

    /// The slots of the shard.
    pub(crate) fn slots(&self) -> SlotRange {
        SlotRange {
            first: Slot(self.first_slot),
            last: Slot(self.last_slot),
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.first_slot <= self.last_slot {
            Ok(())
        } else {
            Err("its slots are reversed")
        }
    }
}

pub(crate) type AppliedKey = [u8; 6];

pub(crate) fn applied_key(shard: ShardId) -> AppliedKey {
    let [a, b, c, d] = shard.0.to_be_bytes();
    [RESERVED_PREFIX[0], RESERVED_PREFIX[1], a, b, c, d]
}

pub(crate) fn shard_of_applied_key(key: &[u8]) -> Result<ShardId, StoreError> {
    match key.strip_prefix(&RESERVED_PREFIX) {
        Some(&[a, b, c, d]) => Ok(ShardId(u32::from_be_bytes([a, b, c, d]))),
        _ => Err(corrupt("applied key", "it is not a prefix and a shard id")),
    }
}

pub(crate) fn decode(value: &Bytes) -> Result<ShardRecord, StoreError> {
    ShardRecord::decode(value).map_err(|error| corrupt(ShardRecord::NAME, error.why))
}

fn corrupt(what: &str, reason: impl ToString) -> StoreError {
    StoreError::Corrupt {
        what: what.to_owned(),
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::ids::SLOTS;
    use carillon_core::merge::MergeId;

    use super::*;

    fn record(slot: u16, merges: MergeState) -> ShardRecord {
        let slots = SlotRange {
            first: Slot(slot),
            last: Slot(slot),
        };
        ShardRecord::new(b"position", ShardClock::default(), slots, merges)
    }

    #[test]
    fn applied_record_round_trips() {
        let merging = MergeState {
            prepared_by: Some(MergeId(u64::MAX)),
            seen: MergeId(u64::MAX),
            absorbed: MergeId(300),
        };
        // The meta group has the slot after those of the shards.
        for slot in [0, 256, SLOTS] {
            for merges in [MergeState::default(), merging] {
                let record = record(slot, merges);
                assert_eq!(decode(&record.encoded()).unwrap(), record);
            }
        }
        assert_eq!(
            shard_of_applied_key(&applied_key(ShardId(7))).unwrap(),
            ShardId(7)
        );
    }

    #[test]
    fn invalid_applied_record_is_rejected() {
        let record = record(256, MergeState::default());
        let encoded = record.encoded();
        for cut in 0..encoded.len() {
            assert!(decode(&encoded.slice(..cut)).is_err(), "{cut} bytes");
        }
        let reversed = ShardRecord {
            last_slot: 255,
            ..record
        };
        assert!(decode(&reversed.encoded()).is_err());
        assert!(shard_of_applied_key(b"\xff\xff\x00").is_err());
    }
}
