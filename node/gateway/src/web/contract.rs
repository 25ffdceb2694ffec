//! The methods and frames of `carillon.v1`, and their JSON encoding.
//!
//! The web port passes only protobuf to the gateway, so it converts JSON at its edge with these
//! functions. A *frame* is one message of a client's stream.

use std::sync::LazyLock;

use carillon_api::error::{Failure, Reason};
use carillon_proto::json;
use carillon_proto::methods::{ADMIN, Method};
use prost_reflect::MessageDescriptor;
use tonic::Status;

use crate::web::json::SCHEMA;
pub(crate) use crate::web::json::UnknownNames;

/// The type of the frames that a client sends.
pub(super) static CLIENT_FRAME: LazyLock<MessageDescriptor> =
    LazyLock::new(|| json::descriptor("ClientFrame"));
/// The type of the frames that a client gets.
pub(super) static SERVER_FRAME: LazyLock<MessageDescriptor> =
    LazyLock::new(|| json::descriptor("ServerFrame"));

/// The unary method of `carillon.v1` at a path.
/// The web port does not serve the admin API.
pub(super) fn unary_method(path: &str) -> Option<&'static Method> {
    Method::at(path)
        .filter(|method| !method.is_of(ADMIN) && !method.descriptor().is_server_streaming())
}

/// The encoding of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Json,
    /// Binary protobuf.
    Proto,
}

/// Converts JSON to a protobuf message.
pub(crate) fn from_json(
    kind: &MessageDescriptor,
    json: &[u8],
    unknown: UnknownNames,
) -> Result<Vec<u8>, Status> {
    SCHEMA.read(kind, json, unknown).map_err(|error| {
        let message = format!("the JSON is not a valid {}: {error}", kind.name());
        Failure::new(Reason::InvalidRequest, message).into()
    })
}

/// Converts a protobuf message to JSON.
pub(crate) fn to_json(kind: &MessageDescriptor, message: &[u8]) -> Result<String, Status> {
    SCHEMA.write(kind, message).map_err(|error| {
        Failure::internal(format!("cannot encode the response as JSON: {error}")).into()
    })
}

/// Converts a JSON frame. Ignores the unknown names of newer clients, except in the content of a
/// message: without them, readers would get another message than the one that was sent.
pub(crate) fn frame_from_json(kind: &MessageDescriptor, frame: &[u8]) -> Result<Vec<u8>, Status> {
    // Most frames pass the strict conversion. Otherwise convert leniently, and then check only the
    // content strictly.
    from_json(kind, frame, UnknownNames::Reject).or_else(|_| {
        let known = from_json(kind, frame, UnknownNames::Ignore)?;
        // The lenient conversion has just accepted these bytes as JSON.
        let mut frame: serde_json::Value = serde_json::from_slice(frame).unwrap_or_default();
        // Only a `send` frame has this path. Any other frame passes with its known fields.
        let content = frame
            .pointer_mut("/send/content")
            .map(serde_json::Value::take);
        if let Some(Err(error)) = content.map(json::from_value::<carillon_proto::v1::Content>) {
            let message = format!("the content is invalid: {error}");
            return Err(Failure::new(Reason::InvalidContent, message).into());
        }
        Ok(known)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_uses_proto_names_and_ignores_or_rejects_unknown_ones() {
        let call = unary_method("/carillon.v1.Chat/ListMessages");
        let request_type = &call.expect("a call").descriptor().input();
        for seq in ["7", "\"7\""] {
            let json = format!(
                r#"{{"conversation_id": "team", "min_seq": {seq}, "newer_than_this": {{"a": 1}}}}"#
            );
            let message =
                from_json(request_type, json.as_bytes(), UnknownNames::Ignore).expect("a request");
            let json = to_json(request_type, &message).expect("JSON");
            assert_eq!(json, r#"{"conversation_id":"team","min_seq":7}"#);
        }
        for wrong in [
            "",
            "{",
            "[]",
            "{} {}",
            r#"{"min_seq": "x"}"#,
            r#"{"from": 1}"#,
            r#"{"before_seq": 1, "after_seq": 1}"#,
        ] {
            let error =
                from_json(request_type, wrong.as_bytes(), UnknownNames::Reject).expect_err(wrong);
            assert!(error.message().contains("ListMessagesRequest"), "{error}");
        }
        assert!(unary_method("/carillon.v1.Chat/Connect").is_none());
        assert!(unary_method("/carillon.admin.v1.Admin/ListNodes").is_none());
        assert!(unary_method("/carillon.v1.Backend/BanUser").is_some());
    }
}
