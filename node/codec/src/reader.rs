//! The reader of binary forms.
//!
//! Implementations of [`Decode`] read their parts with it. The bytes come from a disk or another
//! node, and may be damaged. So no method panics, lengths are checked before anything is allocated,
//! and the recursion is limited. A *varint* is a number in LEB128: seven bits in each byte, lowest
//! first, with the top bit set while more bytes follow.

use bytes::Bytes;
use thiserror::Error;

use crate::Decode;

/// The maximum length of an encoded `u64` varint, in bytes.
pub(crate) const VARINT_BYTES_MAX: usize = 10;
/// How many lists and boxes may contain each other.
/// The limit keeps damaged bytes from overflowing the stack. Lowering it could make stored values
/// unreadable.
const DEPTH_MAX: u8 = 16;

const END: &str = "unexpected end of data";

/// A log entry or a record that cannot be decoded: it is damaged, or a newer release wrote it. The
/// caller decides what follows: bytes from a client, such as a page token, cause this error, too.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "cannot decode {what}: {why} at byte {at}; the data is damaged, or a newer release wrote it"
)]
pub struct DecodeError {
    /// The kind of data that was decoded.
    pub what: &'static str,
    /// What is wrong with it.
    pub why: &'static str,
    /// The position in the buffer, in bytes.
    pub at: usize,
}

/// Reads values in sequence. Byte strings are slices of the shared buffer if there is one,
/// otherwise copies.
pub struct Reader<'a> {
    what: &'static str,
    data: &'a [u8],
    shared: Option<&'a Bytes>,
    skips_contents: bool,
    checks_ids: bool,
    /// See [`Reader::needed_version`].
    needed_version: u32,
    at: usize,
    depth: u8,
}

impl<'a> Reader<'a> {
    /// Creates a reader of a shared `buffer`. Byte strings become slices of it, without a copy.
    #[inline]
    pub fn shared(what: &'static str, buffer: &'a Bytes) -> Self {
        Reader {
            shared: Some(buffer),
            ..Reader::borrowed(what, buffer)
        }
    }

    /// Creates a reader of `data`. Byte strings are copied.
    #[inline]
    pub fn borrowed(what: &'static str, data: &'a [u8]) -> Self {
        Reader {
            what,
            data,
            shared: None,
            skips_contents: false,
            checks_ids: false,
            needed_version: 0,
            at: 0,
            depth: 0,
        }
    }

    /// Creates a reader of `data` that skips contents: all values of the type [`Bytes`] are empty.
    /// Ids and texts are copied. That saves the copy of a message's body for a caller that needs
    /// only its other fields.
    #[inline]
    pub fn without_contents(what: &'static str, data: &'a [u8]) -> Self {
        Reader {
            skips_contents: true,
            ..Reader::borrowed(what, data)
        }
    }

    /// The same reader for values from outside the state, such as queries and page tokens. Each id
    /// must then follow all rules of its type, while a stored id need only be ASCII of a valid
    /// length. Each id is also copied, so that it does not keep a shared buffer alive.
    #[must_use]
    pub fn checking_ids(self) -> Self {
        Reader {
            checks_ids: true,
            ..self
        }
    }

    /// Whether this reader is [`Reader::checking_ids`].
    #[inline]
    pub fn checks_ids(&self) -> bool {
        self.checks_ids
    }

    /// Notes that older cluster versions than this one do not know the value that was just read.
    #[inline]
    pub fn need_version(&mut self, version: u32) {
        self.needed_version = self.needed_version.max(version);
    }

    /// The newest cluster version that a value has needed so far; 0: none. The cluster version
    /// selects the formats that all nodes understand. So decoding a command also tells whether the
    /// cluster may use it yet.
    pub fn needed_version(&self) -> u32 {
        self.needed_version
    }

    /// A decode error at the current position.
    #[cold]
    pub fn corrupt(&self, why: &'static str) -> DecodeError {
        DecodeError {
            what: self.what,
            why,
            at: self.at,
        }
    }

    /// The number of unread bytes.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.data.len() - self.at
    }

    /// Reads a value.
    ///
    /// # Errors
    /// [`DecodeError`] when the next bytes are not such a value.
    #[inline]
    pub fn read<T: Decode>(&mut self) -> Result<T, DecodeError> {
        T::read(self)
    }

    /// Reads a value that uses all bytes.
    ///
    /// # Errors
    /// [`DecodeError`] when the bytes are not such a value, or more bytes follow.
    #[inline]
    pub fn read_all<T: Decode>(mut self) -> Result<T, DecodeError> {
        let value = T::read(&mut self)?;
        self.finish()?;
        Ok(value)
    }

    /// The next byte, which stays unread; none at the end.
    #[inline]
    pub fn peek(&self) -> Option<u8> {
        self.data.get(self.at).copied()
    }

    /// Reads one byte.
    #[inline]
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        let Some(&byte) = self.data.get(self.at) else {
            return Err(self.corrupt(END));
        };
        self.at += 1;
        Ok(byte)
    }

    /// Reads an unsigned varint.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0u64;
        for index in 0..VARINT_BYTES_MAX {
            let byte = self.u8()?;
            let bits = u64::from(byte & 0x7f);

            // Nine bytes have 63 bits, so the tenth may add only one.
            if index == VARINT_BYTES_MAX - 1 && byte > 1 {
                return Err(self.corrupt("a number exceeds 64 bits"));
            }
            value |= bits << (7 * index);
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.corrupt("a number exceeds 10 bytes"))
    }

    /// Reads the flags of a struct.
    /// Its `bool` and `Option` fields share one varint, with one bit each. `COUNT` must be below
    /// 64, or the shift overflows.
    #[doc(hidden)]
    #[inline]
    pub fn flags<const COUNT: usize>(&mut self) -> Result<[bool; COUNT], DecodeError> {
        let bits = self.varint()?;

        // An unknown flag may announce a field of unknown length, so it cannot be ignored.
        if bits >> COUNT != 0 {
            return Err(self.corrupt("unknown flag"));
        }
        Ok(std::array::from_fn(|index| bits >> index & 1 != 0))
    }

    /// Reads `length` bytes as a borrowed slice.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        if length > self.remaining() {
            return Err(self.corrupt(END));
        }
        let taken = &self.data[self.at..self.at + length];
        self.at += length;
        Ok(taken)
    }

    /// Reads a fixed number of bytes.
    #[inline]
    pub fn array<const LENGTH: usize>(&mut self) -> Result<[u8; LENGTH], DecodeError> {
        let Some(array) = self.data[self.at..].first_chunk::<LENGTH>() else {
            return Err(self.corrupt(END));
        };
        self.at += LENGTH;
        Ok(*array)
    }

    /// Reads a length-prefixed byte string as a borrowed slice.
    #[inline]
    pub fn slice(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.varint()?;
        match usize::try_from(length) {
            Ok(length) => self.take(length),
            Err(_) => Err(self.corrupt(END)),
        }
    }

    /// Reads a length-prefixed byte string. It shares the buffer if possible.
    #[inline]
    pub fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let slice = self.slice()?;
        Ok(match self.shared {
            Some(buffer) => buffer.slice(self.at - slice.len()..self.at),
            None => Bytes::copy_from_slice(slice),
        })
    }

    /// Reads a value of the type [`Bytes`].
    #[inline]
    pub(crate) fn content(&mut self) -> Result<Bytes, DecodeError> {
        if self.skips_contents {
            self.slice().map(|_| Bytes::new())
        } else {
            self.bytes()
        }
    }

    /// Reads the number of items that follow. Each item has at least one byte, so a count larger
    /// than the remaining bytes is rejected before anything is allocated.
    #[inline]
    pub fn count(&mut self) -> Result<usize, DecodeError> {
        let count = self.varint()?;
        match usize::try_from(count) {
            Ok(count) if count <= self.remaining() => Ok(count),
            _ => Err(self.corrupt("a list is longer than the remaining data")),
        }
    }

    /// Reads a part that may contain values of the type that contains it. Limits the recursion.
    #[inline]
    pub(crate) fn nested<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        if self.depth == DEPTH_MAX {
            return Err(self.corrupt("too many values contain each other"));
        }
        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }

    /// Returns an error unless all bytes were read.
    #[inline]
    pub fn finish(&self) -> Result<(), DecodeError> {
        if self.remaining() == 0 {
            Ok(())
        } else {
            Err(self.corrupt("unexpected bytes at the end"))
        }
    }
}
