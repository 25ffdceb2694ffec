//! Checks the size of a request before it is decoded.
//!
//! Decoding costs time and memory for each field, and a field may have only two bytes. So the
//! bytes alone say little: this module counts the fields without building them, and stops at the
//! first limit.
//!
//! A malformed request is rejected here, because prost may decode much more of it than was counted:
//! it reads a field beyond the end of its message, and a map whatever its wire type is.
//!
//! The dispatcher of calls uses [`read_message`], then [`count_fields`], and charges the caller for
//! the count. Only then does a handler decode the request.

use bytes::{Bytes, BytesMut};
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{CONTENT_BYTES_MAX, REQUEST_BYTES_MAX};
use carillon_proto::codec::GRPC_PREFIX_BYTES;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::intake::content;
use crate::intake::gzip::Inflater;

/// Maximum number of fields and list items in a request. No valid one has as many.
const REQUEST_FIELDS_MAX: usize = 65_536;
/// Size up to which a request is cheap, whatever its fields are.
const UNCOUNTED_BYTES_MAX: usize = 1 << 10;
/// The number of a request's fields at which the first pass of [`count_fields`] stops. Ordinary
/// requests have fewer.
const FEW_FIELDS_MAX: usize = 4_096;
/// Maximum depth that is counted. prost rejects deeper messages.
const DEPTH_MAX: u32 = 100;
/// Number of fields that a nested message counts as: it takes much more memory than a number.
const FIELDS_PER_MESSAGE: usize = 2;

/// Checks that the headers of a gRPC call announce no compression. A unary call may use gzip: its
/// caller ignores this error if it has an [`Inflater`].
pub(crate) fn check_uncompressed(headers: &HeaderMap) -> Result<(), Status> {
    if headers
        .get("grpc-encoding")
        .is_none_or(|name| name == "identity")
    {
        return Ok(());
    }
    let message = "this compression is not supported; use identity, or gzip for a unary call";
    let mut status = Failure::new(Reason::NotSupported, message).into_status();
    let identity = MetadataValue::from_static("identity");
    status
        .metadata_mut()
        .insert("grpc-accept-encoding", identity);
    Err(status)
}

/// Checks the size of an encoded request.
pub(crate) fn check_bytes(bytes: usize) -> Result<(), Failure> {
    if bytes > REQUEST_BYTES_MAX {
        let max = REQUEST_BYTES_MAX as u64;
        return Err(Failure::argument_limit(
            "request_bytes_max",
            max,
            bytes as u64,
        ));
    }
    Ok(())
}

/// Reads the message of a unary gRPC call. tonic's decoder would reserve the announced size before
/// the caller's budget is charged for it.
///
/// # Errors
/// When the body fails, announces too many bytes, or is not exactly one message. A compressed one
/// needs `inflater`.
pub(crate) async fn read_message(
    mut body: Body,
    inflater: Option<Inflater>,
) -> Result<Bytes, Status> {
    let invalid = |message: &str| Failure::new(Reason::InvalidRequest, message).into_status();
    let mut is_valid_message = false;
    let (mut first, mut all) = (Bytes::new(), BytesMut::new());
    while let Some(frame) = body.frame().await {
        // tonic reports a client that violates HTTP/2 as an error of the server.
        let frame = frame.map_err(|status| match status.code() {
            Code::Internal => invalid(status.message()),
            _ => status,
        })?;
        let Ok(data) = frame.into_data() else {
            continue;
        };

        // Most bodies have a single part, which needs no copy.
        let received: &[u8] = if first.is_empty() && all.is_empty() {
            first = data;
            &first
        } else {
            all.extend_from_slice(&std::mem::take(&mut first));
            all.extend_from_slice(&data);
            &all
        };

        // The prefix of gRPC: a flag that is 1 for a compressed message, and the message's length.
        let Some((&[flag, length @ ..], message)) =
            received.split_first_chunk::<GRPC_PREFIX_BYTES>()
        else {
            continue;
        };
        let length = u32::from_be_bytes(length) as usize;
        check_bytes(length)?;
        if message.len() > length {
            return Err(invalid(
                "the body has more than one message; a unary call takes one",
            ));
        }

        // The flag may be 0, or 1 if the message can be inflated.
        is_valid_message = flag <= u8::from(inflater.is_some()) && message.len() == length;
    }

    if !is_valid_message {
        return Err(invalid(
            "the message of the call is missing, incomplete or compressed",
        ));
    }

    let whole = if all.is_empty() { first } else { all.freeze() };
    let message = whole.slice(GRPC_PREFIX_BYTES..);
    match inflater.filter(|_| whole.starts_with(&[1])) {
        // Boxed: otherwise each call would hold the memory of a decoder.
        Some(inflater) => Ok(Box::pin(inflater.inflate(message, REQUEST_BYTES_MAX)).await?),
        None => Ok(message),
    }
}

/// Counts the fields of an encoded request; 0 for a small one.
///
/// # Errors
/// INVALID_ARGUMENT when it is malformed or has too many, or its content is too large, or large and
/// invalid.
pub(crate) fn count_fields(kind: &MessageDescriptor, encoded: &[u8]) -> Result<usize, Failure> {
    if encoded.len() <= UNCOUNTED_BYTES_MAX {
        return Ok(0);
    }
    let count = Count::of(kind, encoded, FEW_FIELDS_MAX);
    if count.fields <= FEW_FIELDS_MAX {
        return checked(&count);
    }
    // The request has unusually many fields. If they are in its content, the content's own check
    // stops at the first list that is too long. That is cheaper than counting on, and names the
    // list. It is only a shortcut: the intake checks each content again, also one that the first
    // pass has not reached. Other requests with many fields may be valid, and get the second pass.
    count.content.map(content::check).transpose()?;
    checked(&Count::of(kind, encoded, REQUEST_FIELDS_MAX))
}

/// Returns the number of fields, if the request is within all limits and well-formed.
fn checked(count: &Count<'_>) -> Result<usize, Failure> {
    if count.content_bytes > CONTENT_BYTES_MAX {
        let (max, actual) = (CONTENT_BYTES_MAX as u64, count.content_bytes as u64);
        return Err(Failure::argument_limit("content_bytes_max", max, actual));
    }
    let fields = within_limit(count.fields)?;
    if !count.is_complete {
        let message = "request is not a valid protobuf message: a field is malformed";
        return Err(Failure::new(Reason::InvalidRequest, message));
    }
    Ok(fields)
}

/// Counts the values of a request in JSON, which need not be valid. Each value follows a comma or
/// an opening bracket, so it counts those outside of strings.
///
/// # Errors
/// INVALID_ARGUMENT when it has too many.
pub(crate) fn count_json_values(json: &[u8]) -> Result<usize, Failure> {
    let (mut values, mut is_in_text, mut is_escaped) = (0, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_in_text,
            b'"' => is_in_text = !is_in_text,
            b',' | b'[' | b'{' if !is_in_text => values += 1,
            _ => {}
        }
        if values > REQUEST_FIELDS_MAX {
            break;
        }
    }
    within_limit(values)
}

fn within_limit(fields: usize) -> Result<usize, Failure> {
    let (max, actual) = (REQUEST_FIELDS_MAX as u64, fields as u64);
    if actual <= max {
        Ok(fields)
    } else {
        Err(Failure::argument_limit("request_fields_max", max, actual))
    }
}

/// The result of counting the fields of a request, up to `fields_max`.
#[derive(Default)]
struct Count<'a> {
    fields: usize,
    fields_max: usize,
    /// The request's content, if the count has reached it.
    content: Option<&'a [u8]>,
    /// Size of the request's content. A decoder merges the occurrences of a field.
    content_bytes: usize,
    /// Whether the count has reached the end of the request.
    is_complete: bool,
}

impl<'a> Count<'a> {
    fn of(kind: &MessageDescriptor, encoded: &'a [u8], fields_max: usize) -> Self {
        let mut count = Self {
            fields_max,
            ..Self::default()
        };
        count.is_complete = count.walk(kind, encoded, 0).is_some();
        count
    }

    /// Returns `None` at the first limit or malformed field.
    fn walk(&mut self, kind: &MessageDescriptor, mut rest: &'a [u8], depth: u32) -> Option<()> {
        // The items of a list have the same number, and need one lookup.
        let (mut known_number, mut known_kind) = (0, None);
        while !rest.is_empty() {
            self.fields += 1;
            if self.fields > self.fields_max || depth > DEPTH_MAX {
                return None;
            }

            let (number, wire_type) = decode_key(&mut rest).ok()?;
            if number != known_number {
                known_number = number;
                known_kind = kind.get_field(number).map(|field| field.kind());
            }
            if wire_type != WireType::LengthDelimited {
                // A message or a map must have a length. prost would decode such a map anyway, with
                // fields that were not counted.
                if matches!(known_kind, Some(Kind::Message(_))) {
                    return None;
                }
                skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
                continue;
            }

            let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
            let value = rest.split_off(..length)?;
            match &known_kind {
                Some(Kind::Message(inner)) => {
                    // Only the request's own content is summed. An import has many deeper ones,
                    // which the intake limits one by one.
                    if depth == 0 && inner.name() == "Content" {
                        self.content_bytes += length;
                        self.content = Some(value);
                    }
                    if self.content_bytes > CONTENT_BYTES_MAX {
                        return None;
                    }
                    // The loop has counted this field once already.
                    self.fields += FIELDS_PER_MESSAGE - 1;
                    self.walk(inner, value, depth + 1)?;
                }
                None | Some(Kind::String | Kind::Bytes) => {}
                // A packed list of numbers. Each has at least one byte, so this is an upper bound.
                Some(_) => self.fields += length,
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use carillon_proto::{json, v1};
    use prost::Message as _;

    use super::*;

    fn count(name: &str, encoded: &[u8]) -> Result<usize, String> {
        let kind = json::CONTRACT.get_message_by_name(&format!("carillon.v1.{name}"));
        let counted = count_fields(&kind.expect("a message"), encoded);
        counted.map_err(|failure| failure.metadata[0].1.clone())
    }

    #[tokio::test]
    async fn body_must_be_one_complete_uncompressed_message() {
        for part_bytes in [1, 100] {
            let read = async |body: &'static [u8]| {
                let parts = body.chunks(part_bytes).map(Ok::<_, Status>);
                let body = axum::body::Body::from_stream(futures_util::stream::iter(parts));
                let message = read_message(Body::new(body), None).await;
                message.map_err(|status| carillon_api::error::reason(&status))
            };
            assert_eq!(read(b"\0\0\0\0\x02ab").await, Ok("ab".into()));
            assert_eq!(read(b"\0\0\0\0\0").await, Ok(Bytes::new()));
            assert_eq!(read(b"\0\x01\0\0\0").await, Err("TOO_LARGE".into()));
            for body in ["", "\0\0", "\0\0\0\0\x02a", "\0\0\0\0\0a", "\x01\0\0\0\0"] {
                assert_eq!(read(body.as_bytes()).await, Err("INVALID_REQUEST".into()));
            }
        }
    }

    #[test]
    fn rejection_of_compression_names_the_accepted_encoding() {
        let mut headers = HeaderMap::new();
        assert!(check_uncompressed(&headers).is_ok());
        headers.insert("grpc-encoding", "gzip".parse().expect("a value"));
        let status = check_uncompressed(&headers).expect_err("compressed");
        assert_eq!(status.code(), Code::Unimplemented);
        assert!(status.metadata().contains_key("grpc-accept-encoding"));
    }

    #[test]
    fn content_is_limited_also_when_sent_in_parts() {
        let part = v1::SendMessageRequest {
            content: Some(v1::Content::plain("x".repeat(40_000))),
            ..Default::default()
        };
        let part = part.encode_to_vec();
        assert_eq!(count("SendMessageRequest", &part), Ok(3));
        let twice = count("SendMessageRequest", &part.repeat(2));
        assert_eq!(twice, Err("content_bytes_max".to_owned()));
    }

    #[test]
    fn empty_list_items_are_counted() {
        let request = |members| v1::CreateConversationRequest {
            member_ids: vec![String::new(); members],
            ..Default::default()
        };
        let count = |members| {
            count(
                "CreateConversationRequest",
                &request(members).encode_to_vec(),
            )
        };
        assert_eq!(count(5_000), Ok(5_000));
        assert_eq!(count(500_000), Err("request_fields_max".to_owned()));
    }

    #[test]
    fn malformed_fields_cannot_hide_others_from_the_count() {
        let mentions = b"\x2a\x00".repeat(1_000);
        let map_as_number = [b"\x1a\xd2\x0f\x38\x00", &mentions[..]].concat();
        let longer_than_its_message = [b"\x1a\x03\x1a\xd0\x0f", &mentions[..]].concat();
        for request in [map_as_number, longer_than_its_message] {
            let counted = count_fields(&json::descriptor("SendMessageRequest"), &request);
            assert_eq!(
                counted.expect_err("malformed").reason,
                Reason::InvalidRequest
            );
        }
    }

    #[test]
    fn json_values_are_counted_outside_of_texts() {
        let json = br#"{"text": "a, \"b\", [c\\", "seqs": [1, 2]}"#;
        assert_eq!(count_json_values(json), Ok(4));
        assert!(count_json_values(&b"{},".repeat(40_000)).is_err());
    }
}
