//! Reads JSON into an encoded message.
//!
//! Fields are encoded in the order of their numbers, so that equal contents have equal bytes.
//! `serde_json` limits the depth of the recursion.
//!
//! The visitors of serde append protobuf bytes directly, without a tree of values. They nest as
//! `Object` (a message), `Key` (a name), `Nullable` (all values of a field) and `Single` (one
//! value). JSON has its fields in any order. So each field's bytes are noted as a *span*, and a
//! message is sorted at its end.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use prost::encoding::{WireType, btree_map, encode_key, encode_varint, encoded_len_varint, string};
use prost_reflect::MessageDescriptor;
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor,
};

use super::{Field, Schema, Shape, Table, Type, UnknownNames};

const BASE64: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
const BASE64_STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, BASE64);
const BASE64_URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, BASE64);
/// Number of spans that a usual frame needs at once.
const USUAL_SPANS: usize = 16;

struct Reader<'a> {
    schema: &'a Schema,
    unknown: UnknownNames,
    encoded: Vec<u8>,
    /// The number and the place in `encoded` of each field of the current message, after those of
    /// the messages around it.
    spans: Vec<(u32, Range<usize>)>,
}

impl Schema {
    /// Converts JSON to an encoded message.
    ///
    /// # Errors
    /// When the JSON is not the form of such a message.
    pub fn read(
        &self,
        kind: &MessageDescriptor,
        json: &[u8],
        unknown: UnknownNames,
    ) -> serde_json::Result<Vec<u8>> {
        let mut reader = Reader {
            schema: self,
            unknown,
            encoded: Vec::with_capacity(json.len()),
            spans: Vec::with_capacity(USUAL_SPANS),
        };
        let mut json = serde_json::Deserializer::from_slice(json);
        json.deserialize_map(Object(&mut reader, self.table(kind)))?;
        json.end()?;
        Ok(reader.encoded)
    }
}

impl Reader<'_> {
    /// Appends a field whose length is known only after `fill` has appended its value.
    fn delimited<E>(
        &mut self,
        field: &Field,
        fill: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        encode_key(field.number, WireType::LengthDelimited, &mut self.encoded);
        let start = self.encoded.len();
        // Reserve one byte for the length, which is enough up to 127. A longer value is shifted.
        self.encoded.push(0);
        fill(self)?;
        let value = start + 1..self.encoded.len();
        let length = value.len() as u64;
        let length_bytes = encoded_len_varint(length);
        if length_bytes > 1 {
            self.encoded.resize(value.end + length_bytes - 1, 0);
            self.encoded.copy_within(value, start + length_bytes);
        }
        encode_varint(length, &mut &mut self.encoded[start..]);
        Ok(())
    }

    /// Sorts the fields of the spans from `first` on, and removes these spans. Of a field that
    /// repeats, the last value counts.
    fn sort_fields(&mut self, first: usize) {
        let spans = &mut self.spans[first..];
        if !spans.is_sorted_by(|a, b| a.0 < b.0) {
            let start = spans[0].1.start;
            let unsorted = self.encoded.split_off(start);
            // The sort is stable, so the last span of a number is the last value in the JSON.
            spans.sort_by_key(|(number, _)| *number);
            for same in spans.chunk_by(|a, b| a.0 == b.0) {
                let (_, last) = &same[same.len() - 1];
                let field = &unsorted[last.start - start..last.end - start];
                self.encoded.extend_from_slice(field);
            }
        }
        self.spans.truncate(first);
    }
}

/// Reads the fields of a message.
struct Object<'r, 'a>(&'r mut Reader<'a>, &'a Table);

impl<'de> Visitor<'de> for Object<'_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self(reader, table) = self;
        // `oneofs` has the bit of each `oneof` that is set. Neither `null` nor an ignored value
        // sets one.
        let (first, mut oneofs) = (reader.spans.len(), 0);
        while let Some(field) = map.next_key_seed(Key(table, reader.unknown))? {
            let Some(field) = field else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let start = reader.encoded.len();
            if !map.next_value_seed(Nullable(reader, field))? {
                continue;
            }
            // An `optional` field has a `oneof` of its own, so its repetition is an error, too.
            if oneofs & field.oneof_bit != 0 {
                let name = &field.oneof_name;
                let message = format!("multiple fields provided for oneof '{name}'");
                return Err(Error::custom(message));
            }
            oneofs |= field.oneof_bit;
            let span = start..reader.encoded.len();
            reader.spans.push((field.number, span));
        }
        reader.sort_fields(first);
        Ok(())
    }
}

/// Reads the name of a field. Gives `None` for a name that is ignored.
struct Key<'a>(&'a Table, UnknownNames);

impl<'de, 'a> DeserializeSeed<'de> for Key<'a> {
    type Value = Option<&'a Field>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_str(self)
    }
}

impl<'a> Visitor<'_> for Key<'a> {
    type Value = Option<&'a Field>;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a string")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        let mut fields = self.0.iter().flatten();
        let field = fields.find(|field| field.name == name || field.json_name == name);
        if field.is_none() && self.1 == UnknownNames::Reject {
            return Err(E::custom(format!("unrecognized field name '{name}'")));
        }
        Ok(field)
    }
}

/// Reads all that follows the name of a field. Gives whether this sets the field.
struct Nullable<'r, 'a>(&'r mut Reader<'a>, &'a Field);

impl<'de> DeserializeSeed<'de> for Nullable<'_, '_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Nullable<'_, '_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let is_map = self.1.shape == Shape::Map;
        formatter.write_str(if is_map { "a map" } else { "a list" })
    }

    fn visit_none<E: Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        match self.1.shape {
            Shape::Implicit | Shape::Explicit => Single(self.0, self.1).deserialize(json),
            Shape::List | Shape::PackedList => json.deserialize_seq(self),
            Shape::Map => json.deserialize_map(self),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        let Self(reader, field) = self;
        let mut has_items = false;
        let mut fill = |reader: &mut Reader<'_>| {
            while let Some(is_set) = list.next_element_seed(Single(reader, field))? {
                has_items |= is_set;
            }
            Ok::<_, A::Error>(())
        };
        if field.shape == Shape::PackedList {
            let start = reader.encoded.len();
            reader.delimited(field, fill)?;
            // Protobuf omits an empty packed list, so remove its key and length again.
            if !has_items {
                reader.encoded.truncate(start);
            }
        } else {
            fill(reader)?;
        }
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        // The entries are sorted by key, so that equal maps have equal bytes.
        // `Schema` accepts only maps from strings to strings.
        let mut entries = BTreeMap::<String, String>::new();
        while let Some((key, value)) = map.next_entry()? {
            entries.insert(key, value);
        }
        btree_map::encode(
            string::encode,
            string::encoded_len,
            string::encode,
            string::encoded_len,
            self.1.number,
            &entries,
            &mut self.0.encoded,
        );
        Ok(true)
    }
}

/// Reads one value of a field. Gives `false` for the name of an enum value that is ignored.
struct Single<'r, 'a>(&'r mut Reader<'a>, &'r Field);

impl<'de> DeserializeSeed<'de> for Single<'_, '_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let Type::Message(table) = self.1.value_type else {
            return json.deserialize_any(self);
        };
        let table = &self.0.schema.tables[table];
        self.0
            .delimited(self.1, |reader| json.deserialize_map(Object(reader, table)))?;
        Ok(true)
    }
}

impl Single<'_, '_> {
    /// Appends the key of a value. Returns the buffer for the value, unless it is omitted.
    fn begin(&mut self, is_default: bool) -> Option<&mut Vec<u8>> {
        let (encoded, field) = (&mut self.0.encoded, self.1);
        match field.shape {
            Shape::Implicit if is_default => return None,
            // The list as a whole has the key.
            Shape::PackedList => {}
            _ => encode_key(field.number, field.value_type.wire_type(), encoded),
        }
        Some(encoded)
    }

    fn varint(mut self, bits: u64) -> bool {
        if let Some(encoded) = self.begin(bits == 0) {
            encode_varint(bits, encoded);
        }
        true
    }

    fn double(mut self, value: f64) -> bool {
        if let Some(encoded) = self.begin(value == 0.0) {
            encoded.extend_from_slice(&value.to_le_bytes());
        }
        true
    }

    fn bytes(mut self, bytes: &[u8]) -> bool {
        if let Some(encoded) = self.begin(bytes.is_empty()) {
            encode_varint(bytes.len() as u64, encoded);
            encoded.extend_from_slice(bytes);
        }
        true
    }

    /// Checks the range of an integer. Protobuf extends the sign of a negative one to 64 bits, as
    /// the casts do.
    fn integer<E: Error>(self, value: i128, found: Unexpected<'_>) -> Result<bool, E> {
        let bits = match self.1.value_type {
            Type::Int32 | Type::Enum(_) => i32::try_from(value).map(|value| value as u64),
            Type::Int64 => i64::try_from(value).map(|value| value as u64),
            Type::Uint32 => u32::try_from(value).map(u64::from),
            Type::Uint64 => u64::try_from(value),
            Type::Double => return Ok(self.double(value as f64)),
            _ => return Err(E::invalid_type(found, &self)),
        };
        Ok(self.varint(bits.map_err(E::custom)?))
    }
}

impl Visitor<'_> for Single<'_, '_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(match self.1.value_type {
            Type::Bool => "a boolean",
            Type::Int32 => "a 32-bit signed integer",
            Type::Int64 => "a 64-bit signed integer or decimal string",
            Type::Uint32 => "a 32-bit unsigned integer or decimal string",
            Type::Uint64 => "a 64-bit unsigned integer or decimal string",
            Type::Double => "a 64-bit floating point value",
            Type::String => "a string",
            Type::Bytes => "a base64-encoded string",
            Type::Enum(_) => "a string or integer",
            Type::Message(_) => "a map",
        })
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<bool, E> {
        match self.1.value_type {
            Type::Bool => Ok(self.varint(value.into())),
            _ => Err(E::invalid_type(Unexpected::Bool(value), &self)),
        }
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<bool, E> {
        self.integer(value.into(), Unexpected::Unsigned(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<bool, E> {
        self.integer(value.into(), Unexpected::Signed(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<bool, E> {
        // An integer may be written as a float, such as `1e3`, if it has no fraction.
        let (range, bits) = match self.1.value_type {
            Type::Int32 => (i32::MIN.into()..=i32::MAX.into(), value as i64 as u64),
            Type::Int64 => (i64::MIN as f64..=i64::MAX as f64, value as i64 as u64),
            Type::Uint32 => (0.0..=u32::MAX.into(), value as u64),
            Type::Uint64 => (0.0..=u64::MAX as f64, value as u64),
            Type::Double => return Ok(self.double(value)),
            _ => return Err(E::invalid_type(Unexpected::Float(value), &self)),
        };
        if value.fract() != 0.0 {
            return Err(E::custom("expected integer value"));
        }
        if !range.contains(&value) {
            return Err(E::custom("float value out of range"));
        }
        Ok(self.varint(bits))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        let bits = match &self.1.value_type {
            Type::String => return Ok(self.bytes(text.as_bytes())),
            Type::Bytes => return Ok(self.bytes(&decode_base64::<E>(text)?)),
            Type::Double => return Ok(self.double(text.parse().map_err(E::custom)?)),
            Type::Int32 => text.parse::<i32>().map(|value| value as u64),
            Type::Int64 => text.parse::<i64>().map(|value| value as u64),
            Type::Uint32 => text.parse::<u32>().map(u64::from),
            Type::Uint64 => text.parse(),
            Type::Enum(values) => match values.iter().find(|(_, name)| name == text) {
                Some((number, _)) => Ok(*number as u64),
                None if self.0.unknown == UnknownNames::Ignore => return Ok(false),
                None => return Err(E::custom(format!("unrecognized enum value '{text}'"))),
            },
            _ => return Err(E::invalid_type(Unexpected::Str(text), &self)),
        };
        Ok(self.varint(bits.map_err(E::custom)?))
    }
}

/// Decodes Base64 of either alphabet, with or without padding.
fn decode_base64<E: Error>(text: &str) -> Result<Vec<u8>, E> {
    let bytes = match BASE64_STANDARD.decode(text) {
        Err(base64::DecodeError::InvalidByte(_, b'-' | b'_')) => BASE64_URL_SAFE.decode(text),
        bytes => bytes,
    };
    bytes.map_err(|error| E::custom(format!("invalid base64: {error}")))
}
