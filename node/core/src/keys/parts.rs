//! The parts of keys: how each type is written and parsed.
//!
//! The store sorts keys by their bytes, so numbers are big-endian. Ids vary in length and contain
//! no zero byte, so a zero ends one that other parts follow. For example, `(user, seq)` is the id,
//! a zero, and 8 bytes. These forms are stored, and never change.

use bytes::Bytes;

use super::RawKey;
use crate::files::MediaId;
use crate::ids::{
    ClientMessageId, ConversationId, DeviceId, InboxSeq, MessageId, NotificationId, Seq,
    TimestampMs, UserId,
};
use crate::notifications::push::TokenHash;
use crate::tiers::SegmentId;
use crate::timeline::annotations::{Reaction, Revision};

/// A value in a key. The bytes sort like the values.
pub trait Part {
    /// The length, in bytes; none if it varies. The value then contains no zero byte, or ends the
    /// key.
    const BYTES: Option<usize> = None;

    /// Appends the value to a key.
    fn write(&self, key: &mut RawKey);

    /// Appends the value so that other parts can follow: a zero ends a value of varying length.
    #[inline]
    fn write_inner(&self, key: &mut RawKey) {
        self.write(key);
        if Self::BYTES.is_none() {
            key.push(&[0]);
        }
    }
}

/// A [`Part`] that scans read back.
pub trait ParsePart: Part + Sized {
    /// The value that consists of exactly these bytes; none if they are invalid.
    fn parse(bytes: &[u8]) -> Option<Self>;
}

impl RawKey {
    /// Appends the last part.
    #[inline]
    pub(super) fn with(mut self, part: &impl Part) -> RawKey {
        part.write(&mut self);
        self
    }

    /// Appends a part that others follow.
    #[inline]
    #[must_use]
    pub fn with_inner(mut self, part: &impl Part) -> RawKey {
        part.write_inner(&mut self);
        self
    }
}

/// Each row has a type, the integer that it is stored as, and the conversions to and from that.
macro_rules! numbers {
    ($($type:ty: $integer:ty, $to_integer:expr, $from_integer:expr;)*) => {$(
        impl Part for $type {
            const BYTES: Option<usize> = Some(size_of::<$integer>());

            #[inline]
            fn write(&self, key: &mut RawKey) {
                let to_integer: fn($type) -> $integer = $to_integer;
                key.push(&to_integer(*self).to_be_bytes());
            }
        }

        impl ParsePart for $type {
            #[inline]
            fn parse(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(<$integer>::from_be_bytes).map($from_integer)
            }
        }
    )*};
}

numbers! {
    u8: u8, u8::from, u8::from;
    u32: u32, u32::from, u32::from;
    u64: u64, u64::from, u64::from;
    u128: u128, u128::from, u128::from;
    Seq: u64, Seq::get, Seq;
    InboxSeq: u64, InboxSeq::get, InboxSeq;
    Revision: u64, |revision| revision.0, Revision;
    MessageId: u64, MessageId::get, MessageId;
    TokenHash: u128, |hash| hash.0, TokenHash;
    SegmentId: u128, |segment| segment.0, SegmentId;
    MediaId: u128, |file| file.0, MediaId;
    // A negative time would sort last, so it is stored as 0.
    TimestampMs: i64, |at| at.0.max(0), TimestampMs;
}

macro_rules! ids {
    ($($type:ty),*) => {$(
        impl Part for $type {
            #[inline]
            fn write(&self, key: &mut RawKey) {
                key.push(self.as_bytes());
            }
        }

        impl ParsePart for $type {
            fn parse(bytes: &[u8]) -> Option<Self> {
                Self::from_stored(Bytes::copy_from_slice(bytes))
            }
        }
    )*};
}

ids!(
    ClientMessageId,
    ConversationId,
    DeviceId,
    NotificationId,
    UserId
);

impl Part for Reaction {
    fn write(&self, key: &mut RawKey) {
        key.push(self.as_str().as_bytes());
    }
}

/// Nothing checks these bytes for zeros. Bytes that may contain one must be the last part of a key.
impl Part for [u8] {
    #[inline]
    fn write(&self, key: &mut RawKey) {
        key.push(self);
    }
}

impl<P: Part + ?Sized> Part for &P {
    const BYTES: Option<usize> = P::BYTES;

    #[inline]
    fn write(&self, key: &mut RawKey) {
        P::write(self, key);
    }
}

/// None is the empty id.
impl Part for Option<&UserId> {
    fn write(&self, key: &mut RawKey) {
        key.push(self.map_or(b"", UserId::as_bytes));
    }
}

/// The end of a key: `(id, ())` is the id and its zero.
impl Part for () {
    fn write(&self, _: &mut RawKey) {}
}

impl ParsePart for () {
    fn parse(bytes: &[u8]) -> Option<()> {
        bytes.is_empty().then_some(())
    }
}

/// Two parts at the end of a key. Only the second one may be a pair itself. A pair may contain
/// zeros and has no fixed length, so `parse` could not find its end.
impl<A: Part, B: Part> Part for (A, B) {
    #[inline]
    fn write(&self, key: &mut RawKey) {
        self.0.write_inner(key);
        self.1.write(key);
    }
}

impl<A: ParsePart, B: ParsePart> ParsePart for (A, B) {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (first, second) = match A::BYTES {
            Some(length) => bytes.split_at_checked(length)?,
            None => {
                let zero = bytes.iter().position(|byte| *byte == 0)?;
                (&bytes[..zero], &bytes[zero + 1..])
            }
        };
        Some((A::parse(first)?, B::parse(second)?))
    }
}
