//! What clients send to the gateway.

use bytes::Bytes;
use carillon_core::timeline::delivery::Mentions;
use carillon_gateway::fuzzing as gateway;
use carillon_proto::json::{self, CONTRACT, descriptor};
use carillon_proto::v1;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, Value};

use crate::input::{named, split_name};
use crate::samples::samples;

/// Size above which the gateway counts the fields of a request.
const UNCOUNTED_BYTES_MAX: usize = 1 << 10;

/// The gateway's own decoder reads each valid frame as the generated one does.
pub fn frame(input: &[u8]) -> bool {
    let reencoded = gateway::reencode_frame(Bytes::copy_from_slice(input));
    let Some(expected) = without_content(input) else {
        return false;
    };
    let reencoded = reencoded.expect("the gateway decodes a valid frame");
    assert_eq!(without_content(&reencoded), Some(expected));
    true
}

/// Decodes a frame. Of two contents the gateway checks and stores the last, where prost merges them.
fn without_content(frame: &[u8]) -> Option<v1::ClientFrame> {
    let mut frame = v1::ClientFrame::decode(frame).ok()?;
    if let Some(v1::client_frame::Frame::Send(send)) = &mut frame.frame {
        send.content = None;
    }
    Some(frame)
}

pub fn frame_seeds() -> Vec<Vec<u8>> {
    samples(&descriptor("ClientFrame")).into_iter().collect()
}

/// The check before decoding counts at least as many values as the decoder then builds.
pub fn request(input: &[u8]) -> bool {
    let Some((kind, body)) = typed(input).filter(|(_, body)| !body.is_empty()) else {
        return false;
    };
    let request = body.repeat(UNCOUNTED_BYTES_MAX / body.len() + 1);
    let Some(counted) = gateway::count_fields(&kind, &request) else {
        return false;
    };
    // What the decoder builds before an error counts, too.
    let mut decoded = DynamicMessage::new(kind);
    let is_valid = decoded.merge(&request[..]).is_ok();
    let built = values_in(&Value::Message(decoded)) - 1;
    assert!(built <= counted, "{counted} counted, {built} built");
    is_valid
}

fn values_in(value: &Value) -> usize {
    match value {
        Value::Message(message) => {
            let fields = message.fields().map(|(_, value)| values_in(value));
            1 + fields.sum::<usize>()
        }
        Value::List(items) => items.iter().map(values_in).sum(),
        Value::Map(entries) => entries.values().map(values_in).sum(),
        _ => 1,
    }
}

pub fn request_seeds() -> Vec<Vec<u8>> {
    let requests = requests().into_iter();
    let requests = requests.filter(|(_, request)| !request.is_empty());
    requests
        .map(|(kind, request)| named(kind.name(), request))
        .collect()
}

/// The gateway reads JSON as prost-reflect does. Accepted JSON becomes valid protobuf, whose JSON is
/// accepted again.
pub fn json(input: &[u8]) -> bool {
    let Some((kind, body)) = typed(input) else {
        return false;
    };
    let expected = read_by_reflection(&kind, body);
    let Some(encoded) = gateway::from_json(&kind, body) else {
        // Only a large body can have too many values.
        assert!(expected.is_none() || body.len() > UNCOUNTED_BYTES_MAX);
        return false;
    };
    let written = gateway::to_json(&kind, &encoded).expect("the message has a JSON form");
    match expected {
        Some(expected) => assert_json_of(&expected, &written),
        None => assert_eq!(kind.name(), "ClientFrame", "only frames ignore names"),
    }
    let again = gateway::from_json(&kind, written.as_bytes());
    assert_eq!(
        again.map(|again| again.len()),
        Some(encoded.len()),
        "{written}"
    );
    true
}

fn read_by_reflection(kind: &MessageDescriptor, json: &[u8]) -> Option<DynamicMessage> {
    let mut json = serde_json::Deserializer::from_slice(json);
    let message = DynamicMessage::deserialize(kind.clone(), &mut json).ok()?;
    json.end().ok().map(|()| message)
}

/// Compares values, because prost-reflect writes the keys of a map in random order.
fn assert_json_of(message: &DynamicMessage, written: &str) {
    let parse = |json: &[u8]| serde_json::from_slice::<serde_json::Value>(json).expect("JSON");
    let expected = json::write(message).expect("a JSON form");
    assert_eq!(parse(written.as_bytes()), parse(&expected));
}

pub fn json_seeds() -> Vec<Vec<u8>> {
    let seed = |(kind, request): (MessageDescriptor, Vec<u8>)| {
        named(
            kind.name(),
            gateway::to_json(&kind, &request).expect("JSON"),
        )
    };
    requests().into_iter().map(seed).collect()
}

fn typed(input: &[u8]) -> Option<(MessageDescriptor, &[u8])> {
    let (name, body) = split_name(input);
    let kind = CONTRACT.get_message_by_name(&format!("carillon.v1.{name}"))?;
    Some((kind, body))
}

/// Samples of the frames and of the requests of all methods.
fn requests() -> Vec<(MessageDescriptor, Vec<u8>)> {
    let mut requests = Vec::new();
    for service in CONTRACT
        .services()
        .filter(|service| service.package_name() == "carillon.v1")
    {
        for kind in service.methods().map(|method| method.input()) {
            requests.extend(
                samples(&kind)
                    .into_iter()
                    .map(|sample| (kind.clone(), sample)),
            );
        }
    }
    requests
}

/// Every reader can decode an accepted content, as protobuf and as JSON, and can send it again.
pub fn content(input: &[u8]) -> bool {
    if !gateway::is_valid_content(input) {
        return false;
    }
    let content = v1::Content::decode(input).expect("readers decode it");
    json::from_value::<v1::Content>(json::to_value(&content)).expect("web clients decode it");
    let kind = descriptor("Content");
    let written = gateway::to_json(&kind, input).expect("the content has a JSON form");
    let expected = DynamicMessage::decode(kind, input).expect("readers decode it");
    assert_json_of(&expected, &written);
    assert!(
        gateway::is_valid_content(&content.encode_to_vec()),
        "{content:?}"
    );
    // The shards read the mentions with a parser of their own.
    let mentions = Mentions::of(input);
    for user in &content.mentioned_user_ids {
        assert!(
            mentions.include(&user.parse().expect("a valid id")),
            "{user}"
        );
    }
    true
}

pub fn content_seeds() -> Vec<Vec<u8>> {
    let mut seeds = samples(&descriptor("Content"));
    seeds.insert(v1::Content::plain("hello 🎵").encode_to_vec());
    seeds.into_iter().collect()
}

/// At most one list accepts a token, and the token survives a round trip. The input is the token's
/// kind and position.
pub fn page_token(input: &[u8]) -> bool {
    gateway::reencode_page_token(&String::from_utf8_lossy(input));
    let Some((kind, position)) = input.split_first() else {
        return false;
    };
    let accepted = gateway::reencode_page_token(&gateway::page_token(*kind, position));
    assert!(accepted.len() <= 1, "several lists accept the kind {kind}");
    for token in &accepted {
        assert_eq!(gateway::reencode_page_token(token), accepted);
    }
    !accepted.is_empty()
}

pub fn page_token_seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 5] = [
        b"\x01\0\x07\x04team",
        b"\x05\x03ann",
        b"\x0c\x08the team\x04team",
        b"\x0d\x07\x01\x04team\x07",
        b"\x18\0\0\0\0\0\0\0\x07abcde",
    ];
    seeds.map(Vec::from).into()
}
