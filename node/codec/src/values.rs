//! The binary forms of the types of the standard library, and of [`Bytes`].
//!
//! These forms are on disk, so they never change. Integers are varints, except `u128`, which has
//! 16 bytes. Lists and texts begin with their length, and arrays have none.
//!
//! Inside a derived struct, a `bool` or an `Option` uses a bit of the struct's flags instead of the
//! form here.
//!
//! Damaged bytes must not overflow the stack. So `Box` and `Vec`, through which a type can contain
//! itself, count the depth with `Reader::nested`. `Arc` does not, so no type may contain itself
//! only through an `Arc`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::{Decode, DecodeError, Encode, Reader, put_bytes, put_varint};

/// The maximum size of the memory that a list gets before its items are read. A longer list grows
/// with them.
const LIST_BYTES_MAX: usize = 64 << 10;

impl Encode for u64 {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        put_varint(out, *self);
    }
}

impl Decode for u64 {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.varint()
    }
}

impl Encode for i64 {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        // Zigzag encoding maps 0, -1, 1, -2 to 0, 1, 2, 3, so small negative numbers stay short.
        put_varint(out, ((*self << 1) ^ (*self >> 63)) as u64);
    }
}

impl Decode for i64 {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let value = reader.varint()?;
        Ok(((value >> 1) as i64) ^ -((value & 1) as i64))
    }
}

macro_rules! small_integers {
    ($wide:ty: $($integer:ty),*) => {$(
        impl Encode for $integer {
            #[inline]
            fn write(&self, out: &mut BytesMut) {
                (*self as $wide).write(out);
            }
        }

        impl Decode for $integer {
            #[inline]
            fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
                let value = <$wide>::read(reader)?;
                <$integer>::try_from(value).map_err(|_| reader.corrupt("a number is out of range"))
            }
        }
    )*};
}

small_integers!(u64: u8, u16, u32, usize);
small_integers!(i64: i16);

impl Encode for u128 {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        out.extend_from_slice(&self.to_be_bytes());
    }
}

impl Decode for u128 {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.array().map(u128::from_be_bytes)
    }
}

impl Encode for bool {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        out.extend_from_slice(&[u8::from(*self)]);
    }
}

impl Decode for bool {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match reader.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(reader.corrupt("a flag is neither 0 nor 1")),
        }
    }
}

impl Encode for Bytes {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        put_bytes(out, self);
    }
}

impl Decode for Bytes {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.content()
    }
}

impl Encode for String {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        put_bytes(out, self.as_bytes());
    }
}

impl Decode for String {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match std::str::from_utf8(reader.slice()?) {
            Ok(text) => Ok(text.to_owned()),
            Err(_) => Err(reader.corrupt("a text is not UTF-8")),
        }
    }
}

impl<T: Encode + ?Sized> Encode for &T {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        (**self).write(out);
    }
}

impl<T: Encode> Encode for Box<T> {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        (**self).write(out);
    }
}

impl<T: Decode> Decode for Box<T> {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.nested(T::read).map(Box::new)
    }
}

impl<T: Encode> Encode for Arc<T> {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        (**self).write(out);
    }
}

impl<T: Decode> Decode for Arc<T> {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        T::read(reader).map(Arc::new)
    }
}

impl<T: Encode> Encode for Option<T> {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }
}

impl<T: Decode> Decode for Option<T> {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if bool::read(reader)? {
            T::read(reader).map(Some)
        } else {
            Ok(None)
        }
    }
}

impl<A: Encode, B: Encode> Encode for (A, B) {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        self.0.write(out);
        self.1.write(out);
    }
}

impl<A: Decode, B: Decode> Decode for (A, B) {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok((A::read(reader)?, B::read(reader)?))
    }
}

impl<T: Encode, const COUNT: usize> Encode for [T; COUNT] {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        self.iter().for_each(|value| value.write(out));
    }
}

impl<T: Decode + Default, const COUNT: usize> Decode for [T; COUNT] {
    #[inline]
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut values = std::array::from_fn(|_| T::default());
        for value in &mut values {
            *value = T::read(reader)?;
        }
        Ok(values)
    }
}

fn write_list<T: Encode>(items: impl ExactSizeIterator<Item = T>, out: &mut BytesMut) {
    put_varint(out, items.len() as u64);
    items.for_each(|item| item.write(out));
}

impl<T: Encode> Encode for [T] {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        write_list(self.iter(), out);
    }
}

impl<T: Encode> Encode for Vec<T> {
    #[inline]
    fn write(&self, out: &mut BytesMut) {
        write_list(self.iter(), out);
    }
}

impl<T: Decode> Decode for Vec<T> {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        // Each item must have at least one byte, or `count` could reject a valid list.
        let count = reader.count()?;

        // `count` is at most the number of remaining bytes, but an item may be far larger in
        // memory.
        let capacity = count.min(LIST_BYTES_MAX / size_of::<T>().max(1));
        let mut items = Vec::with_capacity(capacity);
        reader.nested(|reader| {
            for _ in 0..count {
                items.push(T::read(reader)?);
            }
            Ok(items)
        })
    }
}

impl<T: Encode> Encode for VecDeque<T> {
    fn write(&self, out: &mut BytesMut) {
        write_list(self.iter(), out);
    }
}

impl<T: Decode> Decode for VecDeque<T> {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(<Vec<T>>::read(reader)?.into())
    }
}

impl<K: Encode, V: Encode> Encode for BTreeMap<K, V> {
    fn write(&self, out: &mut BytesMut) {
        write_list(self.iter(), out);
    }
}

impl<K: Decode + Ord, V: Decode> Decode for BTreeMap<K, V> {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(<Vec<(K, V)>>::read(reader)?.into_iter().collect())
    }
}
