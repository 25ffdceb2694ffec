//! Builds and splits inputs.
//!
//! If a target has several parsers, an input begins with the name of one and a space. Unlike a
//! number, a name keeps its meaning when parsers are added.

use std::fs;
use std::path::PathBuf;

/// Returns an input for the parser with this name.
pub fn named(name: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    [name.as_bytes(), b" ", body.as_ref()].concat()
}

/// Returns the name of an input's parser, and the bytes for it.
pub fn split_name(input: &[u8]) -> (&str, &[u8]) {
    let (name, body) = split_at_byte(input, b' ');
    (str::from_utf8(name).unwrap_or_default(), body)
}

/// Returns the bytes before and after the first separator. Without one, all bytes are before it.
pub fn split_at_byte(input: &[u8], separator: u8) -> (&[u8], &[u8]) {
    match input.iter().position(|byte| *byte == separator) {
        Some(at) => (&input[..at], &input[at + 1..]),
        None => (input, &[]),
    }
}

pub fn from_hex(digits: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal digits");
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// Returns a zstd frame with this content.
pub fn compressed(content: &[u8]) -> Vec<u8> {
    let mut frame = vec![0; zstd_safe::compress_bound(content.len())];
    let length = zstd_safe::compress(&mut frame[..], content, 1).expect("enough space");
    frame.truncate(length);
    frame
}

/// The directory of this crate. The binary may have been compiled in another clone.
pub fn crate_directory() -> PathBuf {
    let directory = std::env::var_os("CARGO_MANIFEST_DIR");
    directory
        .expect("cargo and scripts/test/fuzz.py set CARGO_MANIFEST_DIR")
        .into()
}

/// Reads a file by its path from the root of the repository.
pub fn repository_file(path: &str) -> String {
    let root = crate_directory().join("../..");
    fs::read_to_string(root.join(path)).expect(path)
}
