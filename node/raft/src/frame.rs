//! The frame format of a link: `u32 length, u8 kind, u32 shard, u64 correlation, body`,
//! little-endian.
//!
//! A *link* is one stream between two nodes, which the Raft groups of all their shards share. So
//! each frame names its shard.
//!
//! The length does not include the length field. A *packet* is one message of the transport stream.
//! It consists of one or more whole frames. The bytes come from the network, so the parser checks
//! every length and never panics.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use carillon_types::ids::ShardId;

/// Bytes of the length field.
pub(crate) const LENGTH_BYTES: usize = 4;
/// Bytes between the length field and the body.
pub(crate) const HEADER_BYTES: usize = 13;

/// Maximum size of a frame with its header, in bytes. Larger frames are neither sent nor accepted.
pub const FRAME_BYTES_MAX: usize = 32 << 20;
/// Size in bytes above which no further frame is added to a packet.
pub const PACKET_BYTES_TARGET: usize = 1 << 20;
/// Maximum size of a packet in bytes. The transport must accept packets of this size.
pub const PACKET_BYTES_MAX: usize = PACKET_BYTES_TARGET + FRAME_BYTES_MAX;

/// The kind of a frame's content. This crate uses the kinds below 64, its users the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FrameKind(pub u8);

impl FrameKind {
    /// The response to the peer's frame with the same correlation.
    pub const RESPONSE: FrameKind = FrameKind(0);
    pub(crate) const APPEND: FrameKind = FrameKind(1);
    pub(crate) const VOTE: FrameKind = FrameKind(2);
    pub(crate) const PRE_VOTE: FrameKind = FrameKind(3);
    pub(crate) const TRANSFER: FrameKind = FrameKind(4);
    /// The first kind that users of [`crate::Link`] may define.
    pub const USER_FIRST: u8 = 64;
}

/// One frame of a packet. The body is a slice of the packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The kind of the body.
    pub kind: FrameKind,
    /// The shard that the frame is about.
    pub shard: ShardId,
    /// Connects a response with its request. Unique for each link and sender.
    pub correlation: u64,
    /// The content of the frame.
    pub body: Bytes,
}

/// A packet does not consist of whole frames. The link must be closed, because the start of the
/// next frame is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The remaining bytes are shorter than a frame header.
    #[error("packet ends inside a frame header: {have} bytes left")]
    HeaderCut {
        /// The bytes left in the packet.
        have: usize,
    },
    /// The length field is outside the allowed range.
    #[error("frame length {length} is outside {HEADER_BYTES} to {FRAME_BYTES_MAX}")]
    Length {
        /// The length field.
        length: usize,
    },
    /// The frame is longer than the rest of the packet.
    #[error("packet ends inside a frame: the frame has {length} bytes, {have} are left")]
    BodyCut {
        /// The length field.
        length: usize,
        /// The bytes left in the packet.
        have: usize,
    },
}

/// Appends a frame whose body `write` appends, and returns its size in bytes. If the frame is
/// larger than [`FRAME_BYTES_MAX`], removes it again and returns `None`.
pub fn put_frame(
    buffer: &mut BytesMut,
    kind: FrameKind,
    shard: ShardId,
    correlation: u64,
    write: impl FnOnce(&mut BytesMut),
) -> Option<usize> {
    let start = buffer.len();

    // A placeholder: the length is known only after `write`.
    buffer.put_u32_le(0);
    buffer.put_u8(kind.0);
    buffer.put_u32_le(shard.0);
    buffer.put_u64_le(correlation);
    write(buffer);
    let size = buffer.len() - start;
    match u32::try_from(size - LENGTH_BYTES) {
        Ok(length) if size <= FRAME_BYTES_MAX => {
            buffer[start..start + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
            Some(size)
        }
        _ => {
            buffer.truncate(start);
            None
        }
    }
}

/// Removes the next frame from the packet and returns it, or `None` at the end of the packet.
pub fn next_frame(packet: &mut Bytes) -> Result<Option<Frame>, FrameError> {
    if packet.is_empty() {
        return Ok(None);
    }
    if packet.len() < LENGTH_BYTES + HEADER_BYTES {
        return Err(FrameError::HeaderCut { have: packet.len() });
    }
    let length = packet.get_u32_le() as usize;
    if !(HEADER_BYTES..=FRAME_BYTES_MAX - LENGTH_BYTES).contains(&length) {
        return Err(FrameError::Length { length });
    }
    if length > packet.len() {
        return Err(FrameError::BodyCut {
            length,
            have: packet.len(),
        });
    }
    let mut body = packet.split_to(length);
    let kind = FrameKind(body.get_u8());
    let shard = ShardId(body.get_u32_le());
    let correlation = body.get_u64_le();
    Ok(Some(Frame {
        kind,
        shard,
        correlation,
        body,
    }))
}

/// Returns the number of bytes at the start of `buffer` that form the next packet: whole frames, at
/// least one.
pub(crate) fn packet_length(buffer: &[u8]) -> usize {
    if buffer.len() <= PACKET_BYTES_TARGET {
        return buffer.len();
    }
    let mut end = 0;
    while end < PACKET_BYTES_TARGET {
        let length = buffer
            .get(end..end + LENGTH_BYTES)
            .and_then(|field| field.try_into().ok());
        // Only `put_frame` writes the buffer, so a length that does not fit is a bug in this crate.
        let Some(length) = length.map(u32::from_le_bytes) else {
            break;
        };
        end += LENGTH_BYTES + length as usize;
    }
    end.min(buffer.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frame(kind: u8, shard: u32, correlation: u64, body: &'static [u8]) -> Frame {
        Frame {
            kind: FrameKind(kind),
            shard: ShardId(shard),
            correlation,
            body: Bytes::from_static(body),
        }
    }

    fn put(buffer: &mut BytesMut, frame: &Frame) {
        put_frame(buffer, frame.kind, frame.shard, frame.correlation, |out| {
            out.put_slice(&frame.body)
        })
        .unwrap();
    }

    #[test]
    fn packet_frames_are_parsed_in_order() {
        let frames = [
            frame(1, 7, 1, b"abc"),
            frame(64, 0, u64::MAX, b""),
            frame(0, 9, 3, b"x"),
        ];
        let mut buffer = BytesMut::new();
        frames.iter().for_each(|f| put(&mut buffer, f));
        let mut packet = buffer.freeze();
        for expected in &frames {
            assert_eq!(next_frame(&mut packet).unwrap().as_ref(), Some(expected));
        }
        assert_eq!(next_frame(&mut packet), Ok(None));
    }

    #[test]
    fn frame_over_limit_is_removed_from_buffer() {
        let mut buffer = BytesMut::new();
        put(&mut buffer, &frame(1, 1, 1, b"kept"));
        let before = buffer.clone();
        let rejected = put_frame(&mut buffer, FrameKind(1), ShardId(1), 2, |out| {
            out.put_bytes(0, FRAME_BYTES_MAX)
        });
        assert_eq!(rejected, None);
        assert_eq!(buffer, before);
    }

    #[test]
    fn packets_contain_whole_frames() {
        let mut buffer = BytesMut::new();
        for i in 0..40u64 {
            put_frame(&mut buffer, FrameKind(1), ShardId(1), i, |out| {
                out.put_bytes(7, 100_000)
            })
            .unwrap();
        }
        let mut seen = 0;
        while !buffer.is_empty() {
            let length = packet_length(&buffer);
            assert!(length <= PACKET_BYTES_MAX);
            let mut packet = buffer.split_to(length).freeze();
            while let Some(frame) = next_frame(&mut packet).unwrap() {
                assert_eq!(frame.correlation, seen);
                seen += 1;
            }
        }
        assert_eq!(seen, 40);
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut packet = Bytes::from(bytes);
            while let Ok(Some(_)) = next_frame(&mut packet) {}
        }
    }
}
