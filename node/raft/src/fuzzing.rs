//! The private decoders of messages between replicas, for the targets of `tests/fuzz`.

use bytes::{Bytes, BytesMut};

use crate::codec;

/// Decodes the message with this name, and encodes it again. Returns `None` if it is rejected.
pub fn reencode(name: &str, mut body: Bytes) -> Option<Bytes> {
    let (body, mut buffer) = (&mut body, BytesMut::new());
    let out = &mut buffer;
    match name {
        "AppendRequest" => {
            let (sequence, request) = codec::get_append_request(body).ok()?;
            codec::put_append_request(out, sequence, &request);
        }
        "AppendResponse" => {
            codec::put_append_response(out, &codec::get_append_response(body).ok()?)
        }
        "VoteRequest" => codec::put_vote_request(out, &codec::get_vote_request(body).ok()?),
        "VoteResponse" => codec::put_vote_response(out, &codec::get_vote_response(body).ok()?),
        "TransferRequest" => {
            codec::put_transfer_request(out, &codec::get_transfer_request(body).ok()?);
        }
        _ => return None,
    }
    Some(buffer.freeze())
}
