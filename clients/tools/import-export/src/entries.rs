//! Splits files into entries, so that a bad entry does not affect the others, and reads the fields
//! of entries without relying on their types.
//!
//! A JSON parser cannot continue after an error. So [`Scanner`] only finds the ends of the elements
//! of a list, and each element is parsed separately.
//!
//! The readers of all import formats use it. An *entry* is a line or a list element, such as one
//! message. What cannot be read is counted as an `Omission`, with its location, and the import
//! continues.

use std::io::{self, BufRead, Read as _, Seek, SeekFrom};

use serde_json::Value;

use crate::{ItemSink, Omission, repair};

/// Maximum size of an entry, in bytes. In Mattermost's format a whole thread is one entry.
const ENTRY_BYTES_MAX: usize = 64 << 20;
/// Maximum number of values in an entry. It bounds the memory: a value of a few bytes can need 600
/// bytes when it is parsed.
const ENTRY_VALUES_MAX: usize = 1_000_000;
/// The byte order mark of UTF-8.
pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// An entry of a file: counts what is left out of it.
pub(crate) struct Entry<'a> {
    pub location: String,
    pub sink: &'a mut dyn ItemSink,
}

impl Entry<'_> {
    pub fn omit(&mut self, what: Omission) {
        self.sink.omit(what, &self.location);
    }

    /// Counts the whole entry as left out.
    pub fn skip(&mut self, what: Omission) -> io::Result<()> {
        self.omit(what);
        Ok(())
    }

    /// Counts a named part of the entry as left out.
    pub fn omit_part(&mut self, what: Omission, part: &str) {
        self.sink.omit(what, &format!("{}: {part}", self.location));
    }

    /// Returns the reaction for the name of an emoji. Counts a name that has no emoji.
    pub fn reaction(&mut self, name: &str) -> String {
        if crate::emoji::named(name).is_none() {
            self.omit_part(Omission::UnknownEmoji, name);
        }
        crate::emoji::reaction(name)
    }

    /// Counts a reaction whose `count` exceeds the number of users that the file names.
    pub fn omit_reactors(&mut self, reaction: &str, count: &Value, named: usize) {
        // A reaction without a count has at least one user.
        let unnamed = integer(count).unwrap_or(1_usize).saturating_sub(named);
        if unnamed > 0 {
            self.omit_part(
                Omission::UnnamedReactors,
                &format!("{unnamed} × {reaction}"),
            );
        }
    }

    /// Returns a field that should be a list. Counts any other value.
    pub fn list<'v>(&mut self, object: &'v Value, field: &str) -> &'v [Value] {
        match &object[field] {
            Value::Array(list) => list,
            Value::Null => &[],
            _ => {
                self.omit_part(Omission::UnreadablePart, field);
                &[]
            }
        }
    }

    /// Returns a field that should be a text. Counts any other value.
    pub fn text(&mut self, object: &Value, field: &str) -> String {
        let value = &object[field];
        if matches!(value, Value::Array(_) | Value::Object(_) | Value::Bool(_)) {
            self.omit_part(Omission::UnreadablePart, field);
        }
        text(value).unwrap_or_default()
    }

    /// Returns the elements of a field that should be a list of ids. Counts any other value.
    pub fn ids(&mut self, object: &Value, field: &str) -> Vec<String> {
        let list = self.list(object, field);
        let ids: Vec<String> = list.iter().filter_map(text).collect();
        for _ in ids.len()..list.len() {
            self.omit_part(Omission::UnreadablePart, field);
        }
        ids
    }

    /// Parses the bytes of the entry. Counts the entry unless it is a JSON object.
    fn parse(&mut self, bytes: &[u8]) -> Option<Value> {
        if is_huge(bytes) {
            self.omit(Omission::HugeEntry);
            return None;
        }
        match serde_json::from_slice(bytes) {
            Ok(value @ Value::Object(_)) => return Some(value),
            Ok(_) => self.omit_part(Omission::UnreadableEntry, "not a JSON object"),
            Err(error) => match repair::parse(bytes).filter(Value::is_object) {
                Some(value) => {
                    self.omit(Omission::Repaired);
                    return Some(value);
                }
                None => self.omit_part(Omission::UnreadableEntry, &error.to_string()),
            },
        }
        None
    }
}

/// Whether an entry is too large to parse. Commas and brackets within strings count as values, too,
/// because a repair may change where strings end.
fn is_huge(entry: &[u8]) -> bool {
    // An entry has at most one value for each byte, so only a long one needs counting.
    let values = entry
        .iter()
        .filter(|byte| matches!(byte, b',' | b'[' | b'{'));
    entry.len() > ENTRY_BYTES_MAX
        || (entry.len() > ENTRY_VALUES_MAX && values.count() > ENTRY_VALUES_MAX)
}

/// Returns a string that is not empty, or a number as a string.
pub(crate) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Returns the first of some fields that has a text.
pub(crate) fn first_text<'a>(values: impl IntoIterator<Item = &'a Value>) -> Option<String> {
    values.into_iter().find_map(text)
}

/// Joins the fields that have a text.
pub(crate) fn joined(object: &Value, fields: &[&str], separator: &str) -> String {
    let texts = fields.iter().filter_map(|field| text(&object[*field]));
    texts.collect::<Vec<_>>().join(separator)
}

/// Returns the whole part of a number, which may be in a string. `None` if it does not fit.
pub(crate) fn integer<T: TryFrom<i64>>(value: &Value) -> Option<T> {
    let text = text(value)?;
    let whole = text.split_once('.').map_or(&*text, |(whole, _)| whole);
    // With an exponent, as in `1.5e3`, the digits before the point are not the whole part.
    let is_plain = !text.contains(['e', 'E']);
    let number = whole.trim().parse::<i64>().ok().filter(|_| is_plain)?;
    number.try_into().ok()
}

/// Calls `on_entry` for each line that is a JSON object, and counts the others. Returns the number
/// of lines that are not empty.
pub(crate) fn each_line(
    mut input: impl BufRead,
    sink: &mut dyn ItemSink,
    mut on_entry: impl FnMut(Value, &mut Entry<'_>) -> io::Result<()>,
) -> io::Result<u64> {
    let (mut line, mut lines) = (Vec::new(), 0);
    for number in 1_u64.. {
        line.clear();
        // One more byte than the limit lets `parse` reject the line. Its rest is skipped unread.
        let mut limited = input.by_ref().take(ENTRY_BYTES_MAX as u64 + 1);
        if limited.read_until(b'\n', &mut line)? == 0 {
            break;
        }
        if !line.ends_with(b"\n") {
            input.skip_until(b'\n')?;
        }
        let bytes = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&line);
        if bytes.trim_ascii().is_empty() {
            continue;
        }
        lines += 1;
        let location = format!("line {number}");
        let mut entry = Entry { location, sink };
        if let Some(value) = entry.parse(bytes) {
            on_entry(value, &mut entry)?;
        }
    }
    Ok(lines)
}

/// Walks through the lists and objects of a JSON file. An error of the input counts as its end.
pub(crate) struct Scanner<R> {
    input: R,
    /// The number of bytes before the next one.
    offset: u64,
    /// Whether the input ended within a list or an object.
    is_truncated: bool,
    error: Option<io::Error>,
    /// The last value, or its first bytes if it is too large.
    bytes: Vec<u8>,
}

impl<R: BufRead> Scanner<R> {
    pub fn new(input: R) -> Self {
        Self {
            input,
            offset: 0,
            is_truncated: false,
            error: None,
            bytes: Vec::new(),
        }
    }

    /// Returns the position of the next byte.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Whether the input ended within a list or an object.
    pub fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Returns the error that ended the input.
    pub fn check(&mut self) -> io::Result<()> {
        self.error.take().map_or(Ok(()), Err)
    }

    /// Offers the input to `scan`, one buffer at a time. `None` consumes the whole buffer and
    /// continues. `Some(n)` consumes `n` bytes of it and ends.
    fn consume(&mut self, mut scan: impl FnMut(&[u8]) -> Option<usize>) {
        while self.error.is_none() {
            let (offered, end) = match self.input.fill_buf() {
                Ok([]) => return,
                Ok(bytes) => (bytes.len(), scan(bytes)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return self.error = Some(error),
            };
            self.advance(end.unwrap_or(offered));
            if end.is_some() {
                return;
            }
        }
    }

    fn advance(&mut self, bytes: usize) {
        self.input.consume(bytes);
        self.offset += bytes as u64;
    }

    /// Skips separators, and returns the next byte without consuming it. Commas and colons count as
    /// white space, so a missing or extra one does no harm.
    pub fn peek(&mut self) -> Option<u8> {
        // The bytes of a byte order mark are skipped one by one, so a buffer may end inside it. No
        // JSON value begins with one of them.
        let is_separator = |byte: &u8| {
            matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b',' | b':')
                || BYTE_ORDER_MARK.contains(byte)
        };
        let mut next = None;
        self.consume(|bytes| {
            let at = bytes.iter().position(|byte| !is_separator(byte))?;
            next = Some(bytes[at]);
            Some(at)
        });
        next
    }

    /// Consumes the start of a list or an object, if it comes next.
    pub fn enter(&mut self, bracket: u8) -> bool {
        let is_next = self.peek() == Some(bracket);
        self.advance(is_next.into());
        is_next
    }

    /// Whether the current list or object has another element. If not, consumes its `end`. It skips
    /// a stray closing bracket of the other kind.
    pub fn has_element(&mut self, end: u8) -> bool {
        while let Some(next) = self.peek() {
            if !matches!(next, b']' | b'}') {
                return true;
            }
            self.advance(1);
            if next == end {
                return false;
            }
        }
        self.is_truncated = true;
        false
    }

    /// Consumes the next value without keeping it.
    pub fn skip(&mut self) {
        self.scan_value(0);
    }

    /// Consumes the next value. Returns null if it is unreadable.
    pub fn value(&mut self) -> Value {
        self.scan_value(ENTRY_BYTES_MAX + 1);
        if is_huge(&self.bytes) {
            return Value::Null;
        }
        let parsed = serde_json::from_slice(&self.bytes).ok();
        let parsed = parsed.or_else(|| repair::parse(&self.bytes));
        parsed.unwrap_or_default()
    }

    /// Consumes the next value, and keeps its beginning in `bytes`. Callers keep one byte more than
    /// the limit, so that `is_huge` notices a cut.
    fn scan_value(&mut self, kept_bytes_max: usize) {
        self.bytes.clear();
        let Some(first) = self.peek().filter(|next| !matches!(next, b']' | b'}')) else {
            return;
        };
        let (mut value, mut kept) = (ValueScan::new(first), std::mem::take(&mut self.bytes));
        self.consume(|bytes| {
            let end = value.end_in(bytes);
            let length = end.unwrap_or(bytes.len()).min(kept_bytes_max - kept.len());
            kept.extend_from_slice(&bytes[..length]);
            end
        });
        self.bytes = kept;
    }

    /// Consumes the rest of a list. Calls `on_entry` for each element that is an object, and counts
    /// the others.
    pub fn each_element(
        &mut self,
        list: &str,
        sink: &mut dyn ItemSink,
        mut on_entry: impl FnMut(Value, &mut Entry<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut number = 0_u64;
        while self.has_element(b']') {
            number += 1;
            self.scan_value(ENTRY_BYTES_MAX + 1);
            let location = format!("{list}, entry {number}");
            let mut entry = Entry { location, sink };
            if let Some(value) = entry.parse(&self.bytes) {
                on_entry(value, &mut entry)?;
            }
        }
        Ok(())
    }
}

impl<R: BufRead + Seek> Scanner<R> {
    /// Continues at an earlier [`Scanner::offset`].
    pub fn seek(&mut self, offset: u64) -> io::Result<()> {
        self.offset = self.input.seek(SeekFrom::Start(offset))?;
        Ok(())
    }
}

/// Finds the end of a value, also of one with missing quotes or brackets.
struct ValueScan {
    /// The first byte, which tells the type of the value.
    first: u8,
    /// The number of open lists and objects.
    depth: u64,
    is_in_string: bool,
    /// The last byte was a backslash that escapes the next one.
    is_escaped: bool,
    /// The string so far has only commas and spaces.
    is_blank: bool,
    /// The last byte outside of strings, apart from white space.
    previous: u8,
}

impl ValueScan {
    fn new(first: u8) -> Self {
        Self {
            first,
            depth: 0,
            is_in_string: false,
            is_escaped: false,
            is_blank: false,
            previous: 0,
        }
    }

    /// Returns how many of the next bytes belong to the value, if it ends within them.
    fn end_in(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, &byte) in bytes.iter().enumerate() {
            if self.is_in_string {
                match byte {
                    _ if self.is_escaped => self.is_escaped = false,
                    b'"' if self.first == b'"' => return Some(at + 1),
                    b'"' => self.is_in_string = false,
                    // Only commas and spaces follow the quote in this line, as in `"a "b",`. So the
                    // line has an odd number of quotes, and this one was the end of a string.
                    b'\n' if self.is_blank => self.is_in_string = false,
                    b',' | b' ' | b'\r' => {}
                    _ => (self.is_escaped, self.is_blank) = (byte == b'\\', false),
                }
                continue;
            }
            let is_in_outer_object = self.depth == 1 && self.first == b'{';
            match byte {
                // The end of a value without brackets or quotes, such as a number.
                b',' | b']' | b'}' | b'\n' if self.depth == 0 => return Some(at),
                b' ' | b'\t' | b'\r' | b'\n' => continue,
                b'"' => (self.is_in_string, self.is_blank) = (true, true),
                // The object lacks its end: the next element, or the end of the list, follows.
                b'{' if is_in_outer_object && self.previous == b',' => return Some(at),
                b']' if is_in_outer_object => return Some(at),
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth == 1 => return Some(at + 1),
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
            self.previous = byte;
        }
        None
    }
}
