//! Chunks: keys and values of the state in order. A chunk's name is the hash of its content.
//!
//! The keys themselves decide where a chunk ends, as in content-defined chunking. So an inserted key changes
//! one chunk, and does not shift the ends of all later ones.
//!
//! So most chunks keep their names from one backup to the next. A *delta* stores a changed chunk as
//! its differences from an earlier one. A *slot* is the hash value of an id, and begins each key.
//!
//! Stored format: [`MAGIC`], the length of the content (u32, little-endian), and the content,
//! compressed with zstd. The content is a sequence of keys and values, each preceded by its length
//! (varint).

use std::fmt;

use aws_lc_rs::digest;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use carillon_codec::{DecodeError, Reader, put_bytes};
use carillon_core::{Slot, SlotRange};
use xxhash_rust::xxh3::xxh3_64;

/// The first bytes of a chunk. The last of them is the version of the format.
const MAGIC: [u8; 8] = *b"CRLNBAK\x01";
const HEADER_BYTES: usize = MAGIC.len() + 4;
/// Minimum content of a chunk, in bytes.
const CONTENT_BYTES_MIN: usize = 1 << 20;
/// Average number of bytes between this minimum and the end of the chunk.
const CONTENT_BYTES_MORE: u64 = 3 << 20;
/// Content in bytes at which a chunk always ends.
const CONTENT_BYTES_END: usize = 16 << 20;
/// Maximum content of a chunk, in bytes. The last value may exceed [`CONTENT_BYTES_END`].
/// Only readers check this. [`Cutter`] relies on each key with its value being below 16 MiB.
pub(crate) const CONTENT_BYTES_MAX: usize = CONTENT_BYTES_END + (16 << 20);
/// zstd level: the fastest that still halves the size.
const COMPRESSION_LEVEL: i32 = 3;
pub(crate) const WHAT: &str = "chunk of a backup";

/// The SHA-256 of a chunk's content.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ChunkName(pub(crate) [u8; 32]);

impl ChunkName {
    pub(crate) fn of(content: &[u8]) -> Self {
        let digest = digest::digest(&digest::SHA256, content);
        let bytes = digest.as_ref().try_into();
        Self(bytes.expect("SHA-256 has 32 bytes"))
    }

    /// Parses the output of [`fmt::Display`].
    pub fn parse(text: &str) -> Option<Self> {
        parse_hex(text)?.try_into().ok().map(Self)
    }
}

/// The SHA-256 of any bytes, in hexadecimal.
pub fn hash_of(bytes: &[u8]) -> String {
    ChunkName::of(bytes).to_string()
}

pub(crate) fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}

impl fmt::Display for ChunkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ChunkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Why stored bytes are not the expected chunk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// The file is no chunk, or a newer release wrote it.
    #[error("the file does not begin with the header of a version 1 chunk")]
    NoChunk,
    /// The chunk does not decompress.
    #[error("the chunk does not decompress")]
    Compression,
    /// The content does not match the chunk's name.
    #[error("the content of the chunk does not match its name")]
    Name,
    /// A delta belongs to another chunk.
    #[error("a delta does not match the chunk before it")]
    Delta,
    /// The name is correct but the content is invalid.
    #[error(transparent)]
    Content(#[from] DecodeError),
}

/// A chunk of the state.
#[derive(Clone, Debug)]
pub struct Chunk {
    /// The chunk's name.
    pub name: ChunkName,
    /// The range from the slot of the first key to that of the last key.
    pub slots: SlotRange,
    /// The number of keys.
    pub keys: u64,
    pub(crate) content: Bytes,
}

impl Chunk {
    /// The keys and values, not compressed.
    pub fn content(&self) -> &[u8] {
        &self.content
    }

    /// The first key, in hexadecimal.
    pub fn first_key(&self) -> String {
        let (key, _) = pairs(&self.content).next().unwrap_or_default();
        key.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Returns the bytes to store.
    pub fn stored(&self) -> Bytes {
        let bound = zstd_safe::compress_bound(self.content.len());
        let mut stored = vec![0; HEADER_BYTES + bound];
        let length = u32::try_from(self.content.len()).expect("chunks are short");
        let (mut header, body) = stored.split_at_mut(HEADER_BYTES);
        header.put_slice(&MAGIC);
        header.put_u32_le(length);
        let length = zstd_safe::compress(body, &self.content, COMPRESSION_LEVEL)
            .expect("the buffer has the maximum compressed size");
        stored.truncate(HEADER_BYTES + length);
        stored.into()
    }
}

/// Divides a state into chunks.
#[derive(Default)]
pub struct Cutter {
    content: BytesMut,
    slots: Option<SlotRange>,
    keys: u64,
    /// The caller ends the chunks, except those that grow too long. It does so to cut where the
    /// previous backup did, so that a chunk can be stored as a delta of the earlier one.
    pub(crate) has_given_ends: bool,
}

impl Cutter {
    /// Adds a key, which must be greater than all previous keys. Returns the chunk if this key
    /// completes it.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Option<Chunk> {
        let slot = slot_of(key);
        let first = self.slots.map_or(slot, |slots| slots.first);
        self.slots = Some(SlotRange { first, last: slot });
        self.keys += 1;
        put_bytes(&mut self.content, key);
        put_bytes(&mut self.content, value);
        let is_due = match self.content.len() {
            ..CONTENT_BYTES_MIN => false,
            CONTENT_BYTES_END.. => true,
            _ => !self.has_given_ends && ends_chunk(key, value),
        };
        is_due.then(|| self.end()).flatten()
    }

    /// Returns the last chunk, unless it is empty.
    pub fn end(&mut self) -> Option<Chunk> {
        let slots = self.slots.take()?;
        let content = self.content.split().freeze();
        Some(Chunk {
            name: ChunkName::of(&content),
            slots,
            keys: std::mem::take(&mut self.keys),
            content,
        })
    }
}

/// Whether a key ends its chunk. The longer key and value are, the more likely this is. The result
/// depends only on the key and the length of the value, so it is the same in every backup.
fn ends_chunk(key: &[u8], value: &[u8]) -> bool {
    let bytes = (key.len() + value.len()) as u64;

    // The hash is uniform, so this holds with the probability `bytes / CONTENT_BYTES_MORE`. On
    // average, a chunk thus ends that many bytes after its minimum. No key is empty.
    xxh3_64(key) / bytes < u64::MAX / CONTENT_BYTES_MORE
}

/// Each key of a content, with the offsets of its pair, of its value, and of the next pair. Ends
/// without an error at bytes that do not decode: the callers pass contents that were just built or
/// checked against their hash.
pub(crate) fn pairs(content: &[u8]) -> impl Iterator<Item = (&[u8], [usize; 3])> {
    let mut reader = Reader::borrowed(WHAT, content);
    std::iter::from_fn(move || {
        let start = content.len() - reader.remaining();
        let (key, value) = (reader.slice().ok()?, reader.slice().ok()?);
        let end = content.len() - reader.remaining();
        Some((key, [start, end - value.len(), end]))
    })
}

/// Returns the slot of a key: its first two bytes.
pub(crate) fn slot_of(key: &[u8]) -> Slot {
    let slot = key.first_chunk().copied().unwrap_or_default();
    Slot(u16::from_be_bytes(slot))
}

/// A callback that receives each key with its value.
pub type ScanCallback<'a, E> = dyn FnMut(&[u8], &[u8]) -> Result<(), E> + 'a;

/// The decompressed content of a chunk.
#[derive(Clone, Debug)]
pub struct Content(pub(crate) Bytes);

impl AsRef<[u8]> for Content {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Content {
    /// The name of a chunk with this content.
    pub fn name(&self) -> ChunkName {
        ChunkName::of(&self.0)
    }

    /// Decompresses a chunk and checks that its content matches `name`.
    ///
    /// # Errors
    /// [`ChunkError`].
    pub fn read(name: &ChunkName, mut stored: &[u8]) -> Result<Self, ChunkError> {
        if stored.len() < HEADER_BYTES || !stored.starts_with(&MAGIC) {
            return Err(ChunkError::NoChunk);
        }
        stored.advance(MAGIC.len());
        let length = stored.get_u32_le() as usize;

        // The length is not verified yet, so limit it before the allocation.
        if length > CONTENT_BYTES_MAX {
            return Err(ChunkError::Compression);
        }
        let mut content = vec![0; length];
        if zstd_safe::decompress(&mut content[..], stored) != Ok(length) {
            return Err(ChunkError::Compression);
        }
        if ChunkName::of(&content) == *name {
            Ok(Self(content.into()))
        } else {
            Err(ChunkError::Name)
        }
    }

    /// Calls `visit` for each key of the given slots with its value, in order, until `visit` fails.
    ///
    /// # Errors
    /// [`ChunkError::Content`], or the error of `visit`.
    pub fn each<E: From<ChunkError>>(
        &self,
        slots: SlotRange,
        visit: &mut ScanCallback<'_, E>,
    ) -> Result<(), E> {
        let mut reader = Reader::shared(WHAT, &self.0);
        while reader.remaining() > 0 {
            let mut part = || reader.bytes().map_err(ChunkError::from);
            let (key, value) = (part()?, part()?);
            if slots.contains(slot_of(&key)) {
                visit(&key, &value)?;
            }
        }
        Ok(())
    }
}
