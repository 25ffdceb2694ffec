//! The bytes of a key, mostly without an allocation.
//!
//! Each read and write of the state builds a key, so an allocation for each would be costly. A key
//! begins with its slot (2 bytes), the hash that selects its shard, and its kind (1 byte).

use std::ops::Deref;

use crate::ids::{CONVERSATION_ID_BYTES_MAX, Slot, USER_ID_BYTES_MAX};
use crate::timeline::annotations::REACTION_BYTES_MAX;

/// The maximum length of a key, in bytes: that of a reaction. It has the slot, the kind, the
/// conversation and a zero, the position, the reaction and a zero, and the user.
pub const KEY_BYTES_MAX: usize =
    2 + 1 + CONVERSATION_ID_BYTES_MAX + 1 + 8 + REACTION_BYTES_MAX + 1 + USER_ID_BYTES_MAX;

/// The maximum length of a key that needs no allocation, in bytes: the dedup record of a direct
/// conversation needs it when all ids are UUIDs. Only keys with several longer ids are longer. Room
/// for the longest key would make each key slower, because the room is zeroed and copied.
const INLINE_BYTES_MAX: usize = 158;
// The other two bytes are the length and the tag of the enum. The length must fit into a `u8`.
const _: () = assert!(size_of::<RawKey>() == 160);

/// The bytes of a key, or of its beginning.
#[derive(Clone)]
pub struct RawKey(KeyBytes);

#[derive(Clone)]
enum KeyBytes {
    Inline {
        length: u8,
        bytes: [u8; INLINE_BYTES_MAX],
    },
    Allocated(Vec<u8>),
}

impl RawKey {
    /// The beginning of all keys of a kind in a slot.
    #[inline]
    pub fn new(slot: Slot, kind: u8) -> RawKey {
        let mut bytes = [0; INLINE_BYTES_MAX];
        bytes[..2].copy_from_slice(&slot.0.to_be_bytes());
        bytes[2] = kind;
        RawKey(KeyBytes::Inline { length: 3, bytes })
    }

    #[inline]
    pub(super) fn push(&mut self, part: &[u8]) {
        match &mut self.0 {
            KeyBytes::Inline { length, bytes } => {
                let start = usize::from(*length);
                let end = start + part.len();
                if end <= INLINE_BYTES_MAX {
                    bytes[start..end].copy_from_slice(part);
                    *length = end as u8;
                } else {
                    self.0 = allocated(&bytes[..start], part);
                }
            }
            KeyBytes::Allocated(bytes) => bytes.extend_from_slice(part),
        }
    }

    /// The end of the range of all keys that begin with this one: the key plus 1, as a big-endian
    /// number. The carry cannot pass the first byte, because slots are below 4,096.
    pub(super) fn after_prefix(mut self) -> RawKey {
        let bytes = match &mut self.0 {
            KeyBytes::Inline { length, bytes } => &mut bytes[..usize::from(*length)],
            KeyBytes::Allocated(bytes) => &mut bytes[..],
        };
        // A prefix that ends with a number may need a carry.
        for byte in bytes.iter_mut().rev() {
            *byte = byte.wrapping_add(1);
            if *byte != 0 {
                break;
            }
        }
        self
    }

    /// The smallest key after this one.
    pub(super) fn successor(mut self) -> RawKey {
        self.push(&[0]);
        self
    }
}

impl Deref for RawKey {
    type Target = [u8];
    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            KeyBytes::Inline { length, bytes } => &bytes[..usize::from(*length)],
            KeyBytes::Allocated(bytes) => bytes,
        }
    }
}

/// Joins the two parts of a key that is too long for [`KeyBytes::Inline`].
#[cold]
fn allocated(start: &[u8], rest: &[u8]) -> KeyBytes {
    // One more byte is for the zero of `successor`.
    let mut bytes = Vec::with_capacity(KEY_BYTES_MAX + 1);
    bytes.extend_from_slice(start);
    bytes.extend_from_slice(rest);
    KeyBytes::Allocated(bytes)
}
