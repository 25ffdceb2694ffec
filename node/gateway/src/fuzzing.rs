//! The private parsers of the gateway, for the targets of `tests/fuzz`. `None` means rejected.

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::MessageDescriptor;

use crate::intake::content;
use crate::intake::request_size;
use crate::session::frames;
pub use crate::unary::page_token::fuzzing::{page_token, reencode_page_token};
use crate::web::contract::{self, UnknownNames};

/// Decodes a frame of a client's stream, and encodes it again.
pub fn reencode_frame(frame: Bytes) -> Option<Vec<u8>> {
    Some(frames::ClientFrame::decode(frame).ok()?.encode_to_vec())
}

/// Whether a client may send this encoded `Content`.
pub fn is_valid_content(encoded: &[u8]) -> bool {
    content::check(encoded).is_ok()
}

/// Counts the fields of an encoded request; 0 for a small one.
pub fn count_fields(kind: &MessageDescriptor, encoded: &[u8]) -> Option<usize> {
    request_size::count_fields(kind, encoded).ok()
}

/// Converts the JSON of a request or a frame to protobuf.
pub fn from_json(kind: &MessageDescriptor, json: &[u8]) -> Option<Vec<u8>> {
    request_size::count_json_values(json).ok()?;
    match kind.name() {
        "ClientFrame" => contract::frame_from_json(kind, json).ok(),
        _ => contract::from_json(kind, json, UnknownNames::Reject).ok(),
    }
}

/// Converts a protobuf message to JSON.
pub fn to_json(kind: &MessageDescriptor, encoded: &[u8]) -> Option<String> {
    contract::to_json(kind, encoded).ok()
}
