//! Converts between encoded messages of `carillon.v1` and JSON, without decoding them into values.
//!
//! [`carillon_proto::json`] defines the JSON form, and converts by reflection. That is too slow for
//! the frames of all devices. Invariant: both give the same results, and reject the same JSON.
//!
//! This file builds a table of fields for each message type, once, from the descriptors. `read`
//! converts JSON to protobuf with these tables, and `write` converts back.

mod read;
#[cfg(test)]
mod tests;
mod write;

use std::sync::LazyLock;

use carillon_proto::json::CONTRACT;
use hashbrown::HashMap;
use prost::encoding::WireType;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

/// The tables of all message types of `carillon.v1`.
pub(super) static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::load);

/// What happens to unknown names of fields and enum values in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownNames {
    /// For calls: with a misspelled field, a call would do something that the caller did not mean.
    Reject,
    /// For frames: a newer client must be able to open and keep its stream.
    Ignore,
}

/// What the conversions need from the descriptors, in a form that is quick to read.
pub(super) struct Schema {
    tables: Vec<Table>,
    /// The index in `tables` for the full name of each type.
    indexes: HashMap<String, usize>,
}

/// The fields of a message type, each at the index of its number. Unused numbers are `None`, so a
/// large field number makes a large table.
type Table = Vec<Option<Field>>;

struct Field {
    number: u32,
    name: String,
    /// The name in lower camel case, which parsers accept, too.
    json_name: String,
    /// The name as it is written: `"name":`.
    key: String,
    shape: Shape,
    /// The type of the value, of the items of a list, or of the entries of a map.
    value_type: Type,
    /// One bit that the fields of a `oneof` share, or 0. An `optional` field has its own `oneof`.
    oneof_bit: u64,
    oneof_name: String,
}

/// How a field holds its values. `Implicit` and `Explicit` are protobuf's kinds of field presence:
/// only an explicit field can tell "unset" from its default.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// One value, which is omitted if it is the default.
    Implicit,
    /// One value, which is also written if it is the default.
    Explicit,
    List,
    /// A list of numbers, which are encoded without keys in one field.
    PackedList,
    /// A map from strings to strings.
    Map,
}

enum Type {
    Bool,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Double,
    String,
    Bytes,
    /// The numbers and names of the values.
    Enum(Vec<(i32, String)>),
    /// The index of the type's table.
    Message(usize),
}

impl Type {
    fn wire_type(&self) -> WireType {
        match self {
            Self::String | Self::Bytes | Self::Message(_) => WireType::LengthDelimited,
            Self::Double => WireType::SixtyFourBit,
            _ => WireType::Varint,
        }
    }
}

impl Schema {
    /// # Panics
    /// If the contract has a field of a type that this module cannot convert.
    fn load() -> Self {
        let kinds = CONTRACT.all_messages();
        let kinds: Vec<_> = kinds
            .filter(|kind| kind.package_name() == "carillon.v1")
            .collect();
        let names = kinds.iter().map(|kind| kind.full_name().to_owned());
        let indexes = names.zip(0..).collect();
        let table = |kind: &MessageDescriptor| {
            let last = kind.fields().map(|field| field.number()).max();
            (0..=last.unwrap_or(0))
                .map(|number| Some(Field::new(&kind.get_field(number)?, &indexes)))
                .collect()
        };
        let tables = kinds.iter().map(table).collect();
        Self { tables, indexes }
    }

    /// # Panics
    /// If the type does not belong to `carillon.v1`.
    fn table(&self, kind: &MessageDescriptor) -> &Table {
        &self.tables[self.indexes[kind.full_name()]]
    }
}

impl Field {
    fn new(field: &FieldDescriptor, indexes: &HashMap<String, usize>) -> Self {
        // A nested type must have a table, and a map must be from strings to strings.
        let is_convertible = |kind: &MessageDescriptor| {
            indexes.contains_key(kind.full_name())
                && (!kind.is_map_entry() || kind.fields().all(|part| part.kind() == Kind::String))
        };
        let value_type = match field.kind() {
            Kind::Bool => Type::Bool,
            Kind::Int32 => Type::Int32,
            Kind::Int64 => Type::Int64,
            Kind::Uint32 => Type::Uint32,
            Kind::Uint64 => Type::Uint64,
            Kind::Double => Type::Double,
            Kind::String => Type::String,
            Kind::Bytes => Type::Bytes,
            Kind::Enum(kind) => {
                let values = kind.values();
                let values = values.map(|value| (value.number(), value.name().to_owned()));
                Type::Enum(values.collect())
            }
            Kind::Message(kind) if is_convertible(&kind) => {
                Type::Message(indexes[kind.full_name()])
            }
            other => panic!(
                "cannot convert {} to JSON; add its type {other:?} to web/json",
                field.full_name()
            ),
        };

        let shape = match field {
            _ if field.is_map() => Shape::Map,
            _ if field.is_list() && field.is_packed() => Shape::PackedList,
            _ if field.is_list() => Shape::List,
            _ if field.supports_presence() => Shape::Explicit,
            _ => Shape::Implicit,
        };

        // The bit is the position of the `oneof` in its message, which may therefore have 64 of
        // them.
        let oneof = field.containing_oneof();
        let mut oneofs = field.parent_message().oneofs();
        let index = oneofs.position(|other| Some(&other) == oneof.as_ref());
        Self {
            number: field.number(),
            name: field.name().to_owned(),
            json_name: field.json_name().to_owned(),
            key: format!("\"{}\":", field.name()),
            shape,
            value_type,
            oneof_bit: index.map_or(0, |index| 1 << index),
            oneof_name: oneof.map_or_else(String::new, |oneof| oneof.name().to_owned()),
        }
    }
}
