//! Messages of the contract in which all fields are set. So new fields get seeds automatically.

use std::collections::BTreeSet;

use prost::Message as _;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};

/// More than the number of choices in any `oneof`.
const CHOICES_MAX: usize = 64;
/// Depth from which a `oneof` gets its first choice that is no message, or else its first. This ends
/// the recursion of forwarded contents and of filters.
const CHOOSING_DEPTH_MAX: usize = 4;

/// Returns encoded messages of a type: one for each choice of its `oneof`s.
pub fn samples(kind: &MessageDescriptor) -> BTreeSet<Vec<u8>> {
    let mut all = BTreeSet::new();
    let is_new = |choice: &usize| all.insert(message(kind, *choice, 0).encode_to_vec());
    (0..CHOICES_MAX).take_while(is_new).for_each(drop);
    all
}

fn message(kind: &MessageDescriptor, choice: usize, depth: usize) -> DynamicMessage {
    let is_chosen = |field: &FieldDescriptor| {
        field.containing_oneof().is_none_or(|oneof| {
            let index = if depth < CHOOSING_DEPTH_MAX {
                choice.min(oneof.fields().len() - 1)
            } else {
                let is_scalar = |field: FieldDescriptor| field.kind().as_message().is_none();
                oneof.fields().position(is_scalar).unwrap_or(0)
            };
            oneof.fields().nth(index).as_ref() == Some(field)
        })
    };
    let mut message = DynamicMessage::new(kind.clone());
    for field in kind.fields().filter(is_chosen) {
        let value = |field: &FieldDescriptor| value(field.kind(), choice, depth + 1);
        let value = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = value(&entry.map_entry_key_field()).into_map_key();
                let pair = (key.expect("a key"), value(&entry.map_entry_value_field()));
                Value::Map([pair].into())
            }
            _ if field.is_list() => Value::List(vec![value(&field)]),
            _ => value(&field),
        };
        message.set_field(&field, value);
    }
    message
}

fn value(kind: Kind, choice: usize, depth: usize) -> Value {
    match kind {
        Kind::Message(kind) => Value::Message(message(&kind, choice, depth)),
        Kind::Enum(_) => Value::EnumNumber(1),
        Kind::String => Value::String("ann".to_owned()),
        // As long as a hash.
        Kind::Bytes => Value::Bytes(vec![b'x'; 32].into()),
        Kind::Bool => Value::Bool(true),
        Kind::Double => Value::F64(1.5),
        Kind::Float => Value::F32(1.5),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(1),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(1),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(1),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(1),
    }
}
