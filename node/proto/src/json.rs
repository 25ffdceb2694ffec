//! The JSON encoding of messages, for the web port, webhooks, exported messages and the output of
//! the command line.
//!
//! This is the [JSON mapping of protobuf](https://protobuf.dev/programming-guides/json/) with the
//! field names of the `.proto` files, and with numbers for 64-bit integers, too. Only integers that
//! JavaScript would round are strings. Parsers accept both forms. Enum values
//! are names, and `bytes` are Base64. Fields with their default value are omitted.
//!
//! The web port has a quicker converter for this form. Its tests compare it with this module.
//!
//! The *contract* is the set of `.proto` files that this crate is built from.

use std::io;
use std::sync::LazyLock;

use prost::Name;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, SerializeOptions};
use serde::de::Error as _;
use serde_json::Value;
use serde_json::ser::{CompactFormatter, Formatter, Serializer};

use crate::FILE_DESCRIPTOR_SET;

const OPTIONS: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .stringify_64_bit_integers(false);
/// The largest integer that JavaScript distinguishes from all others: `Number.MAX_SAFE_INTEGER`.
pub const JAVASCRIPT_INTEGER_MAX: u64 = (1 << 53) - 1;

/// Descriptors of all types of the contract.
pub static CONTRACT: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET);
    pool.expect("the contract that this was built with")
});

/// The descriptor of a message type of `carillon.v1`.
///
/// # Panics
/// If there is no type with this name.
pub fn descriptor(name: &str) -> MessageDescriptor {
    let message = CONTRACT.get_message_by_name(&format!("carillon.v1.{name}"));
    message.expect("a message of the contract")
}

/// Encodes a message as JSON.
///
/// # Errors
/// When the message has no JSON form, for example because a time is out of range.
pub fn write(message: &DynamicMessage) -> serde_json::Result<Vec<u8>> {
    let mut json = Serializer::with_formatter(Vec::new(), IntegerFormatter);
    message.serialize_with_options(&mut json, &OPTIONS)?;
    Ok(json.into_inner())
}

/// Writes integers above [`JAVASCRIPT_INTEGER_MAX`] as strings.
struct IntegerFormatter;

impl Formatter for IntegerFormatter {
    fn write_i64<W>(&mut self, writer: &mut W, value: i64) -> io::Result<()>
    where
        W: ?Sized + io::Write,
    {
        if value.unsigned_abs() > JAVASCRIPT_INTEGER_MAX {
            write!(writer, "\"{value}\"")
        } else {
            CompactFormatter.write_i64(writer, value)
        }
    }

    fn write_u64<W>(&mut self, writer: &mut W, value: u64) -> io::Result<()>
    where
        W: ?Sized + io::Write,
    {
        if value > JAVASCRIPT_INTEGER_MAX {
            write!(writer, "\"{value}\"")
        } else {
            CompactFormatter.write_u64(writer, value)
        }
    }
}

/// Converts a message of any package of the contract to a JSON object.
///
/// # Panics
/// If the type does not belong to the contract, or the message has no JSON form. Use [`write()`] to
/// get an error for the latter.
pub fn to_value<M: Name>(message: &M) -> Value {
    let mut dynamic = DynamicMessage::new(descriptor_of::<M>());
    let copied = dynamic.transcode_from(message);
    copied.expect("the descriptor belongs to the type");
    let json = write(&dynamic).expect("the contract has only types with a JSON form");
    serde_json::from_slice(&json).expect("valid JSON")
}

/// Converts a JSON object to a message of any package of the contract.
///
/// # Errors
/// When the value is not the JSON form of such a message, for example because a field is unknown.
///
/// # Panics
/// If the type does not belong to the contract.
pub fn from_value<M: Name + Default>(value: Value) -> serde_json::Result<M> {
    let dynamic = DynamicMessage::deserialize(descriptor_of::<M>(), value)?;
    dynamic.transcode_to().map_err(serde_json::Error::custom)
}

fn descriptor_of<M: Name>() -> MessageDescriptor {
    let message = CONTRACT.get_message_by_name(&M::full_name());
    message.expect("a message of the contract")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{admin, v1};
    use admin::replica_status::Role;

    #[test]
    fn messages_have_proto_names_and_plain_numbers() {
        let shards = admin::ListShardsResponse {
            shards: vec![admin::ShardStatus {
                shard_id: 7,
                leader_node_id: 2,
                replicas: vec![admin::ReplicaStatus {
                    node_id: 2,
                    role: Role::Leader.into(),
                    ..Default::default()
                }],
                ..Default::default()
            }],
        };
        let expected = json!({"shards": [{
            "shard_id": 7,
            "leader_node_id": 2,
            "replicas": [{"node_id": 2, "role": "LEADER"}],
        }]});
        assert_eq!(to_value(&shards), expected);
        assert_eq!(to_value(&admin::ListShardsResponse::default()), json!({}));
        let parsed: admin::ListShardsResponse = from_value(expected).expect("a response");
        assert_eq!(parsed, shards);
        let unknown = from_value::<admin::ListShardsResponse>(json!({"nodes": []}));
        assert!(unknown.is_err(), "{unknown:?}");
    }

    #[test]
    fn integers_that_javascript_would_round_are_strings() {
        let exact = v1::Message {
            seq: JAVASCRIPT_INTEGER_MAX,
            annotations: Some(Box::new(v1::Annotations {
                revision: JAVASCRIPT_INTEGER_MAX + 1,
                ..Default::default()
            })),
            sent_at_ms: -1,
            expires_at_ms: i64::MIN,
            ..Default::default()
        };
        let expected = json!({
            "seq": 9_007_199_254_740_991_u64,
            "annotations": {"revision": "9007199254740992"},
            "sent_at_ms": -1,
            "expires_at_ms": "-9223372036854775808",
        });
        assert_eq!(to_value(&exact), expected);
        assert_eq!(from_value::<v1::Message>(expected).expect("valid"), exact);
        let strings = json!({"seq": "7", "sent_at_ms": "8"});
        let parsed: v1::Message = from_value(strings).expect("strings are valid, too");
        assert_eq!((parsed.seq, parsed.sent_at_ms), (7, 8));
    }
}
