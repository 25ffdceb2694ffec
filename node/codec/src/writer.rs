//! Functions that write the parts of a binary form.
//!
//! Implementations of `Encode` and the derived code call them. A *varint* is a number in LEB128:
//! seven bits in each byte, lowest first, with the top bit set while more bytes follow. The *flags*
//! of a struct are one bit for each `bool`, optional or defaulted field.

use bytes::{BufMut, BytesMut};

use crate::reader::VARINT_BYTES_MAX;

/// Writes an unsigned varint.
#[inline]
pub fn put_varint(out: &mut BytesMut, mut value: u64) {
    if value < 0x80 {
        out.put_u8(value as u8);
        return;
    }
    let mut buffer = [0u8; VARINT_BYTES_MAX];
    let mut length = 0;
    while value >= 0x80 {
        buffer[length] = (value as u8) | 0x80;
        value >>= 7;
        length += 1;
    }
    buffer[length] = value as u8;
    out.put_slice(&buffer[..=length]);
}

/// The length of a value as a varint, in bytes.
#[inline]
pub fn varint_length(value: u64) -> usize {
    // `| 1` gives the value 0 one significant bit, and so one byte.
    (64 - (value | 1).leading_zeros() as usize).div_ceil(7)
}

/// Writes a byte string with a length prefix.
#[inline]
pub fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

/// Writes the flags of a struct as a varint. The first one is the lowest bit.
#[inline]
pub fn put_flags<const COUNT: usize>(out: &mut BytesMut, flags: [bool; COUNT]) {
    const { assert!(COUNT < 64, "a struct can have 63 flags") }
    let bits = flags.iter().rev();
    put_varint(out, bits.fold(0, |bits, flag| bits << 1 | u64::from(*flag)));
}

/// Whether a value is the default one, so that only its flag is written.
#[inline]
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Panics if two variants have the same tag. The derived code calls it at compile time.
pub const fn check_tags(tags: &[u8]) {
    let mut index = 0;
    while index < tags.len() {
        let mut other = index + 1;
        while other < tags.len() {
            assert!(tags[index] != tags[other], "two variants have the same tag");
            other += 1;
        }
        index += 1;
    }
}
