//! The methods and frames of `carillon.v1`, and their JSON encoding.

use std::collections::HashMap;
use std::sync::LazyLock;

use carillon_proto::json;
use carillon_proto::v1::{backend_server, chat_server, moderation_server};
use prost_reflect::MessageDescriptor;
use tonic::Status;

use crate::web::json::SCHEMA;
pub(crate) use crate::web::json::UnknownNames;
use carillon_base::error::{Failure, Reason};

/// The request and response types of a method.
pub(super) struct Call {
    pub request_type: MessageDescriptor,
    pub answers: MessageDescriptor,
}

/// The calls and frames of `carillon.v1` and their JSON form.
pub(super) struct Contract {
    /// The unary methods, by path.
    calls: HashMap<String, Call>,
    /// The frame types of the `Connect` stream.
    pub stream: Call,
}

impl Contract {
    pub fn load() -> Self {
        // At the start, so that no client waits for it.
        LazyLock::force(&SCHEMA);
        let (mut calls, mut stream) = (HashMap::new(), None);
        for name in [
            chat_server::SERVICE_NAME,
            backend_server::SERVICE_NAME,
            moderation_server::SERVICE_NAME,
        ] {
            let service = json::CONTRACT.get_service_by_name(name);
            for method in service.expect("a service of the contract").methods() {
                let call = Call {
                    request_type: method.input(),
                    answers: method.output(),
                };
                match (method.is_client_streaming(), method.is_server_streaming()) {
                    (true, _) => stream = Some(call),
                    (false, true) => {}
                    (false, false) => {
                        calls.insert(format!("/{name}/{}", method.name()), call);
                    }
                }
            }
        }
        Self {
            calls,
            stream: stream.expect("a stream of the contract"),
        }
    }

    pub fn call(&self, path: &str) -> Option<&Call> {
        self.calls.get(path)
    }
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
    from_json(kind, frame, UnknownNames::Reject).or_else(|_| {
        let known = from_json(kind, frame, UnknownNames::Ignore)?;
        let mut frame: serde_json::Value = serde_json::from_slice(frame).unwrap_or_default();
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
        let contract = Contract::load();
        let call = contract.call("/carillon.v1.Chat/ListMessages");
        let request_type = &call.expect("a call").request_type;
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
        assert!(contract.call("/carillon.v1.Chat/Connect").is_none());

        assert!(contract.call("/carillon.v1.Backend/BanUser").is_some());
    }
}
