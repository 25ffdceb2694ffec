//! gRPC message framing: a compression flag (u8, always 0 here), the length (u32, big-endian), the
//! message.
//!
//! A WebSocket's stream runs as a gRPC call within the node. So the web port adds this prefix to
//! the client's messages, and removes it from the node's.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use carillon_proto::codec::GRPC_PREFIX_BYTES;

/// Appends a message with its prefix.
pub(super) fn put(out: &mut BytesMut, message: &[u8]) {
    out.reserve(GRPC_PREFIX_BYTES + message.len());
    out.put_u8(0);
    // The size limits of messages are far below 4 GiB.
    out.put_u32(message.len() as u32);
    out.put_slice(message);
}

/// Frames a message.
pub(super) fn frame(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    put(&mut frame, message);
    frame.freeze()
}

/// The first message of the received bytes. `None` if it is incomplete.
pub(super) fn first(received: &[u8]) -> Option<&[u8]> {
    let (&[_, length @ ..], rest) = received.split_first_chunk::<GRPC_PREFIX_BYTES>()?;
    rest.get(..u32::from_be_bytes(length) as usize)
}

/// Removes the first complete message from the received bytes. Returns `None` if it is incomplete.
pub(super) fn next(received: &mut BytesMut) -> Option<Bytes> {
    let length = first(received)?.len();
    received.advance(GRPC_PREFIX_BYTES);
    Some(received.split_to(length).freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_read_from_partial_chunks() {
        let all = [frame(b"one"), frame(b""), frame(b"three")].concat();
        for piece in 1..all.len() {
            let (mut received, mut messages) = (BytesMut::new(), Vec::new());
            for part in all.chunks(piece) {
                received.extend_from_slice(part);
                while let Some(message) = next(&mut received) {
                    messages.push(message);
                }
            }
            assert_eq!(messages, [&b"one"[..], b"", b"three"], "{piece} at a time");
            assert!(received.is_empty());
        }
    }
}
