//! Records: values with a version.
//!
//! A record is a whole value of the state, or a whole message between nodes. Its first byte lets an
//! older release report a newer format instead of misreading it. Decoding fails unless it uses all
//! bytes.

use bytes::{BufMut, Bytes, BytesMut};

use crate::{Decode, DecodeError, Encode, Reader};

/// The version of all records.
const VERSION: u8 = 1;

/// A value that is stored or sent on its own: a version, one byte, and then its binary form.
pub trait Record: Encode + Decode {
    /// The name of the record in error messages.
    const NAME: &'static str;

    /// Appends the record to `out`.
    #[inline]
    fn encode(&self, out: &mut BytesMut) {
        out.put_u8(VERSION);
        self.write(out);
    }

    /// Encodes the record into a new buffer.
    fn encoded(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.encode(&mut out);
        out.freeze()
    }

    /// Decodes a record. Its strings share the memory of `bytes`.
    ///
    /// # Errors
    /// [`DecodeError`] when the bytes are not such a record.
    #[inline]
    fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        read_record(Reader::shared(Self::NAME, bytes))
    }

    /// Decodes a record and copies its strings.
    ///
    /// # Errors
    /// [`DecodeError`] when the bytes are not such a record.
    #[inline]
    fn decode_slice(bytes: &[u8]) -> Result<Self, DecodeError> {
        read_record(Reader::borrowed(Self::NAME, bytes))
    }

    /// Decodes a record without its contents: all values of the type [`Bytes`] are empty.
    ///
    /// # Errors
    /// [`DecodeError`] when the bytes are not such a record.
    #[inline]
    fn decode_without_contents(bytes: &[u8]) -> Result<Self, DecodeError> {
        read_record(Reader::without_contents(Self::NAME, bytes))
    }
}

#[inline]
fn read_record<R: Record>(mut reader: Reader<'_>) -> Result<R, DecodeError> {
    match reader.u8()? {
        VERSION => reader.read_all(),
        0 => Err(reader.corrupt("version 0 does not exist")),
        _ => Err(reader.corrupt(
            "a newer release wrote it; install the release that the cluster's other nodes run",
        )),
    }
}
