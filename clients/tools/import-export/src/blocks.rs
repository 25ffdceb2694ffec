//! Finds the words in the blocks of a message. Other chats keep adding types of blocks, so it looks
//! at the fields and not at the type.
//!
//! A *block* is a JSON object with rich content in an export of Slack or Telegram, such as a table.
//! Their readers call `parts` recursively, and keep only the words.

use serde_json::Value;

/// The fields in which a string is words, in the order of reading. Other strings are ids, types and
/// addresses.
const WORD_FIELDS: [&str; 21] = [
    "title",
    "subtitle",
    "header",
    "label",
    "summary",
    "text",
    "markdown",
    "body",
    "description",
    "details",
    "expression",
    "source",
    "fields",
    "elements",
    "blocks",
    "items",
    "rows",
    "cells",
    "caption",
    "credit",
    "footer",
];

/// The names and values of the fields of a block that may have words, in the order of reading.
/// An unknown field counts if it contains an object, which may have known fields. It comes last.
pub(crate) fn parts(block: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let position = |name: &str| WORD_FIELDS.iter().position(|known| *known == name);
    let fields = block.as_object().into_iter().flatten();
    let mut parts = Vec::from_iter(fields.map(|(name, value)| (name.as_str(), value)));
    parts.retain(|(name, value)| position(name).is_some() || has_object(value));
    parts.sort_by_key(|(name, _)| position(name).unwrap_or(usize::MAX));
    parts.into_iter()
}

/// Whether a value is an object, or a list with one. The JSON parser limits the depth of this
/// recursion.
fn has_object(value: &Value) -> bool {
    match value {
        Value::Array(values) => values.iter().any(has_object),
        _ => value.is_object(),
    }
}
