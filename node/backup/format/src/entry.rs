//! Log entries of shards in chunks. They have the same format as the state: the key identifies the
//! shard and the entry.
//!
//! The log archive stores Raft entries so. The key begins with the shard's first slot, because
//! every key of a chunk must begin with a slot. That slot also tells a standby which of its shards
//! gets the entry.

use carillon_core::Slot;
use carillon_core::ids::ShardId;

/// The first slot of the shard, the shard's id and the index, all big-endian.
const KEY_BYTES: usize = 2 + 4 + 8;

/// Returns the key of an entry. The keys of a shard are in the order of its log.
pub fn entry_key(first_slot: Slot, shard: ShardId, index: u64) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    key[..2].copy_from_slice(&first_slot.0.to_be_bytes());
    key[2..6].copy_from_slice(&shard.0.to_be_bytes());
    key[6..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Returns the shard and the index of an entry's key, or `None` if the key does not belong to an
/// entry.
pub fn entry_of(key: &[u8]) -> Option<(ShardId, u64)> {
    let key: &[u8; KEY_BYTES] = key.try_into().ok()?;
    let (_, rest) = key.split_first_chunk::<2>()?;
    let (shard, index) = rest.split_first_chunk::<4>()?;
    let index = index.try_into().ok()?;
    Some((
        ShardId(u32::from_be_bytes(*shard)),
        u64::from_be_bytes(index),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_entry_keys_are_ordered_and_decodable() {
        let key = |shard, index| entry_key(Slot(7), ShardId(shard), index);
        assert_eq!(entry_of(&key(3, 500)), Some((ShardId(3), 500)));
        assert!(key(3, 255) < key(3, 256) && key(3, u64::MAX) < key(4, 0));
        assert_eq!(entry_of(b"another"), None);
    }
}
