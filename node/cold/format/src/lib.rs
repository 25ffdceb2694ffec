//! Segments: files in an object store with messages of the cold tier.
//!
//! The *cold tier* has the old messages that nodes have moved off their disks. A *seq* is the
//! number of a message in its conversation. The layout is [`MAGIC`], the blocks, the index, and a
//! [`Trailer`] that locates the index.
//!
//! A segment is written once, in the order of conversations and seqs, and never changed. Its
//! messages are in compressed blocks, each with a checksum. An index tells which block has which
//! messages, so a page of history needs one read of one range. `docs/internals/segment-format.md`
//! specifies the format.
//!
//! [`Writer`] creates the bytes, [`Index`] tells which ranges are needed, and [`Block`] decodes
//! them. Invariant: damaged bytes cause an error, never a wrong message.

mod block;
mod index;
mod writer;

pub use self::block::{Block, Entry, Part};
pub use self::index::{BlockLocation, ConversationRange, Index, Trailer};
pub use self::writer::{AppendError, Writer};

use carillon_codec::DecodeError;

/// The first and the last bytes of a segment. The last byte is the version of the format.
pub const MAGIC: [u8; 8] = *b"CRLNSEG\x01";
/// Uncompressed size at which a block ends, in bytes.
pub const BLOCK_BYTES: usize = 64 << 10;
/// Maximum length of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Maximum uncompressed size of a block, in bytes. The last value may exceed [`BLOCK_BYTES`]. The
/// last 1,024 bytes allow for the conversation's id and the numbers before that value.
const BLOCK_BYTES_MAX: usize = BLOCK_BYTES + VALUE_BYTES_MAX + 1_024;

/// Why a segment cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SegmentError {
    /// The file is no segment, or a newer release wrote it.
    #[error("the file does not end with the trailer of a version 1 segment")]
    NoSegment,
    /// A part of the segment is damaged or incomplete.
    #[error("the checksum of the segment's {0} is wrong")]
    Checksum(&'static str),
    /// A block does not decompress to the size in the index.
    #[error("a block of the segment does not decompress")]
    Compression,
    /// The checksum is correct but the content is invalid, so the writer has a bug.
    #[error(transparent)]
    Content(#[from] DecodeError),
}

/// Verifies a whole segment and returns its index.
///
/// # Errors
/// [`SegmentError`].
pub fn check(segment: &[u8]) -> Result<Index, SegmentError> {
    // The slices below cannot panic: `Trailer::read` checks that the index begins before the
    // trailer, and `Index::read` that the blocks end there.
    let trailer = Trailer::read(segment, segment.len() as u64)?;
    let end = segment.len() - Trailer::BYTES;
    let place = |at: u64| usize::try_from(at).map_err(|_| SegmentError::NoSegment);
    let index = Index::read(&segment[place(trailer.index_at)?..end], &trailer)?;
    for block in index.blocks() {
        let at = place(block.at)?;
        Block::read(&segment[at..at + block.size.bytes as usize], &block.size)?;
    }
    Ok(index)
}

/// CRC-32C, the checksum of iSCSI (RFC 3720).
fn checksum(bytes: &[u8]) -> u32 {
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes);
    u32::try_from(crc).expect("it has 32 bits")
}
