//! Repairs the invalid JSON that exporters are known to write.
//!
//! Versions of Telegram Desktop wrote `\x0C` for control characters, file names without quotes, and
//! quotes without a backslash. Texts that were cut by length end in half a character.
//!
//! The readers call [`parse`] only for an entry that the JSON parser has rejected, and count each
//! repair in the report. The result is a best guess, which is better than a lost message.

use std::fmt::Write as _;

use serde::de::IgnoredAny;
use serde_json::Value;

/// Parses an entry that is not valid JSON. Returns `None` if no repair makes it valid.
pub(crate) fn parse(entry: &[u8]) -> Option<Value> {
    let text = valid_escapes(&String::from_utf8_lossy(entry));
    // `escaped_controls` finds strings by their quotes, so it runs after the quotes are repaired.
    let parse = |text: &str| serde_json::from_str(&escaped_controls(text)).ok();
    // Quoting values is the last resort. It assumes one field on each line, as Telegram writes.
    parse(&text).or_else(|| {
        let lines = text.lines();
        let lines = lines.map(|line| quoted_value(line).unwrap_or_else(|| line.to_owned()));
        parse(&lines.collect::<Vec<_>>().join("\n"))
    })
}

/// Returns the number after a prefix such as `\u`.
fn escaped_number(text: &str, prefix: &str, digits: usize) -> Option<u16> {
    let digits = text.strip_prefix(prefix)?.get(..digits)?;
    let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    // `from_str_radix` alone would accept a leading `+`.
    u16::from_str_radix(digits, 16).ok().filter(|_| is_hex)
}

/// Replaces the escapes that JSON does not have, and halves of surrogate pairs.
fn valid_escapes(mut rest: &str) -> String {
    let mut out = String::with_capacity(rest.len());
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        let unit = |at: usize| escaped_number(rest.get(at..)?, "\\u", 4);
        // `length` is the number of bytes to consume, and without a `replacement` they stay. An
        // escape `\uXXXX` has 6 bytes, so the second half of a pair would start at byte 6.
        let (length, replacement) = match (unit(0), unit(6)) {
            // A whole surrogate pair, then half of one, then any other character.
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => (12, None),
            (Some(0xd800..=0xdfff), _) => (6, Some("\u{fffd}".to_owned())),
            (Some(_), _) => (6, None),
            (None, _) => match escaped_number(rest, "\\x", 2) {
                Some(code) => (4, Some(format!("\\u{code:04x}"))),
                None if rest[1..].starts_with(['"', '\\', '/', 'b', 'f', 'n', 'r', 't']) => {
                    (2, None)
                }
                // A backslash that starts no escape is part of the text.
                None => (1, Some("\\\\".to_owned())),
            },
        };
        out.push_str(replacement.as_deref().unwrap_or(&rest[..length]));
        rest = &rest[length..];
    }
    out + rest
}

/// Escapes the control characters within strings.
fn escaped_controls(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let (mut is_in_string, mut is_escaped) = (false, false);
    for letter in text.chars() {
        if is_in_string && letter < ' ' {
            write!(out, "\\u{:04x}", u32::from(letter)).expect("a string takes any text");
        } else {
            out.push(letter);
        }
        is_in_string ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
    }
    out
}

/// Makes a string of the value in a line `"key": value`. Returns `None` if the line needs no
/// repair.
fn quoted_value(line: &str) -> Option<String> {
    let (key, value) = line.split_once("\": ")?;
    let value = value.trim();
    let (value, comma) = value
        .strip_suffix(',')
        .map_or((value, ""), |rest| (rest, ","));
    // An object or a list continues on later lines, so this line alone cannot be parsed.
    if value.starts_with(['{', '[']) || serde_json::from_str::<IgnoredAny>(value).is_ok() {
        return None;
    }
    let inner = value.strip_prefix('"').unwrap_or(value);
    let inner = inner.strip_suffix('"').unwrap_or(inner);
    // Unescape first, so that a quote that has its backslash does not get a second one.
    let inner = inner.replace("\\\"", "\"").replace('"', "\\\"");
    Some(format!("{key}\": \"{inner}\"{comma}"))
}
