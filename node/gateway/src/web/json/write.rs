//! Writes an encoded message as JSON.
//!
//! Nodes store a content as its sender encoded it, so fields may come in any order. For a field
//! that repeats, the rules of protobuf apply: the last value counts, and messages merge.
//!
//! Each message therefore takes two steps. `scan` lists its encoded values as *items*, and `object`
//! sorts them by field and writes them. Nested messages use the end of the same list, which saves
//! allocations. Each value is followed by a comma, and `close` removes the last one.
//!
//! A `Table` has the fields of a message type, each at the index of its number. The fields of a
//! `oneof` share one `oneof_bit`, which is 0 for all others. The schema admits only maps from
//! strings to strings, and only the types in `Type`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use carillon_proto::json::JAVASCRIPT_INTEGER_MAX;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::MessageDescriptor;
use serde_json::ser::{CompactFormatter, Formatter as _};

use super::{Field, Schema, Shape, Table, Type};

/// Maximum depth of nested messages, as in prost.
const DEPTH_MAX: u32 = 100;
/// Number of items that a usual frame needs at once.
const USUAL_ITEMS: usize = 24;
/// Size of the names in a usual frame.
const USUAL_NAMES_BYTES: usize = 192;

/// A value of a field, as it is encoded.
#[derive(Clone, Copy)]
struct Item<'a> {
    field: &'a Field,
    /// The bits of a number, or the length of `bytes`.
    bits: u64,
    bytes: &'a [u8],
}

struct Writer<'a> {
    schema: &'a Schema,
    json: Vec<u8>,
    /// The items of the current message, after those of the messages around it.
    items: Vec<Item<'a>>,
}

impl Schema {
    /// Converts an encoded message to JSON. Omits unknown fields.
    ///
    /// # Errors
    /// When the message is malformed.
    pub fn write(&self, kind: &MessageDescriptor, encoded: &[u8]) -> Result<String> {
        let mut writer = Writer {
            schema: self,
            json: Vec::with_capacity(encoded.len() + USUAL_NAMES_BYTES),
            items: Vec::with_capacity(USUAL_ITEMS),
        };
        writer.scan(self.table(kind), encoded)?;
        writer.object(0, 0)?;
        // This also checks the strings that were copied.
        Ok(String::from_utf8(writer.json)?)
    }
}

impl<'a> Writer<'a> {
    /// Appends the items of a message.
    fn scan(&mut self, table: &'a Table, mut rest: &'a [u8]) -> Result<()> {
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(&mut rest)?;
            let Some(Some(field)) = table.get(number as usize) else {
                skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
                continue;
            };
            if wire_type == field.value_type.wire_type() {
                self.items.push(Item::take(field, &mut rest)?);
                continue;
            }
            ensure!(
                field.shape == Shape::PackedList && wire_type == WireType::LengthDelimited,
                "the field {} has the wrong wire type",
                field.name
            );
            let mut packed = take_delimited(&mut rest)?;
            while !packed.is_empty() {
                self.items.push(Item::take(field, &mut packed)?);
            }
        }
        Ok(())
    }

    /// Writes the items from `start` on as an object, and removes them.
    fn object(&mut self, start: usize, depth: u32) -> Result<()> {
        ensure!(depth <= DEPTH_MAX, "the message is nested too deeply");
        self.drop_replaced_choices(start);
        // The sort must be stable: the order of a field's items decides its last value, and is the
        // order of a list.
        self.items[start..].sort_by_key(|item| item.field.number);
        self.json.push(b'{');
        let mut next = start;
        while let Some(&Item { field, .. }) = self.items.get(next) {
            let same = self.items[next..].iter();
            let same = same.take_while(|item| item.field.number == field.number);
            let items = next..next + same.count();
            next = items.end;
            // A field without presence is omitted if its last value is the default.
            if field.shape != Shape::Implicit || !self.items[next - 1].is_default() {
                self.json.extend_from_slice(field.key.as_bytes());
                self.field(field, items, depth)?;
                self.json.push(b',');
            }
        }
        self.close(b'}');
        self.items.truncate(start);
        Ok(())
    }

    /// Keeps only the last choice of each `oneof` among the items from `start` on, as a protobuf
    /// decoder would.
    fn drop_replaced_choices(&mut self, start: usize) {
        let (mut seen, mut repeated) = (0, 0);
        for item in &self.items[start..] {
            repeated |= seen & item.field.oneof_bit;
            seen |= item.field.oneof_bit;
        }
        if repeated == 0 {
            return;
        }
        // From the end, keep the items of each `oneof` until another of its fields comes: that
        // field has reset all earlier ones. Of the fields a, b, a, a, only the last two stay.
        // `chosen` becomes `None` at b.
        let mut chosen = BTreeMap::new();
        let mut items = self.items.split_off(start);
        items.reverse();
        items.retain(|Item { field, .. }| {
            let chosen = chosen.entry(field.oneof_bit).or_insert(Some(field.number));
            *chosen = chosen.filter(|number| *number == field.number);
            field.oneof_bit == 0 || chosen.is_some()
        });
        self.items.extend(items.into_iter().rev());
    }

    fn field(&mut self, field: &Field, items: Range<usize>, depth: u32) -> Result<()> {
        match field.shape {
            Shape::Implicit | Shape::Explicit => self.value(items, depth)?,
            Shape::List | Shape::PackedList => {
                self.json.push(b'[');
                for index in items {
                    self.value(index..index + 1, depth)?;
                    self.json.push(b',');
                }
                self.close(b']');
            }
            Shape::Map => {
                let mut entries = BTreeMap::new();
                for index in items {
                    let start = self.scan_nested(index..index + 1)?;
                    // An entry is a message with the key as field 1 and the value as field 2.
                    let mut entry: [&[u8]; 2] = [b"", b""];
                    for part in self.items.drain(start..) {
                        entry[usize::from(part.field.number != 1)] = part.bytes;
                    }
                    entries.insert(entry[0], entry[1]);
                }
                self.json.push(b'{');
                for (key, value) in entries {
                    self.string(key)?;
                    self.json.push(b':');
                    self.string(value)?;
                    self.json.push(b',');
                }
                self.close(b'}');
            }
        }
        Ok(())
    }

    /// Appends the items within those of `items` that are messages. Returns the index of the first.
    fn scan_nested(&mut self, items: Range<usize>) -> Result<usize> {
        let start = self.items.len();
        for index in items {
            let Item { field, bytes, .. } = self.items[index];
            if let Type::Message(table) = field.value_type {
                self.scan(&self.schema.tables[table], bytes)?;
            }
        }
        Ok(start)
    }

    /// Writes the one value that these items of a field result in.
    fn value(&mut self, items: Range<usize>, depth: u32) -> Result<()> {
        let Item { field, bits, bytes } = self.items[items.end - 1];
        let json = &mut self.json;
        match &field.value_type {
            Type::Bool => CompactFormatter.write_bool(json, bits != 0)?,
            Type::Int32 => CompactFormatter.write_i32(json, bits as i32)?,
            Type::Uint32 => CompactFormatter.write_u32(json, bits as u32)?,
            // JavaScript would round a larger number, so it is written as a string.
            Type::Int64 if (bits as i64).unsigned_abs() > JAVASCRIPT_INTEGER_MAX => {
                write!(json, "\"{}\"", bits as i64)?;
            }
            Type::Int64 => CompactFormatter.write_i64(json, bits as i64)?,
            Type::Uint64 if bits > JAVASCRIPT_INTEGER_MAX => write!(json, "\"{bits}\"")?,
            Type::Uint64 => CompactFormatter.write_u64(json, bits)?,
            Type::Double => match f64::from_bits(bits) {
                value if value.is_finite() => CompactFormatter.write_f64(json, value)?,
                f64::INFINITY => self.string(b"Infinity")?,
                f64::NEG_INFINITY => self.string(b"-Infinity")?,
                _ => self.string(b"NaN")?,
            },
            Type::String => self.string(bytes)?,
            Type::Bytes => write!(json, "\"{}\"", Base64Display::new(bytes, &BASE64_STANDARD))?,
            Type::Enum(values) => match values.iter().find(|(number, _)| *number == bits as i32) {
                Some((_, name)) => self.string(name.as_bytes())?,
                // A value of a newer release has no name here.
                None => CompactFormatter.write_i32(json, bits as i32)?,
            },
            Type::Message(_) => {
                let start = self.scan_nested(items)?;
                self.object(start, depth + 1)?;
            }
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        // Without an early exit, the compiler checks many bytes at once.
        let needs_escapes = text.iter().fold(false, |found, &byte| {
            found | (byte < b' ') | (byte == b'"') | (byte == b'\\')
        });
        if needs_escapes {
            serde_json::to_writer(&mut self.json, str::from_utf8(text)?)?;
        } else {
            self.json.push(b'"');
            self.json.extend_from_slice(text);
            self.json.push(b'"');
        }
        Ok(())
    }

    /// Ends an object or a list, in place of the comma after its last value.
    fn close(&mut self, bracket: u8) {
        self.json.pop_if(|last| *last == b',');
        self.json.push(bracket);
    }
}

impl<'a> Item<'a> {
    /// Removes a value from the start of `rest`.
    fn take(field: &'a Field, rest: &mut &'a [u8]) -> Result<Self> {
        let (bits, bytes) = match field.value_type.wire_type() {
            WireType::LengthDelimited => {
                let bytes = take_delimited(rest)?;
                (bytes.len() as u64, bytes)
            }
            WireType::SixtyFourBit => {
                let bytes = rest.split_off(..8).context("a number is incomplete")?;
                (u64::from_le_bytes(bytes.try_into()?), bytes)
            }
            _ => (decode_varint(rest)?, &[][..]),
        };
        Ok(Self { field, bits, bytes })
    }

    fn is_default(&self) -> bool {
        match self.field.value_type {
            // A decoder ignores the upper bits of these types.
            Type::Int32 | Type::Uint32 | Type::Enum(_) => self.bits as u32 == 0,
            Type::Double => f64::from_bits(self.bits) == 0.0,
            _ => self.bits == 0,
        }
    }
}

fn take_delimited<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length = usize::try_from(decode_varint(rest)?)?;
    rest.split_off(..length).context("a field is incomplete")
}
