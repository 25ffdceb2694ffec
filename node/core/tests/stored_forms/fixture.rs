//! Compares the binary forms of values with the lines of `forms.txt`.

use std::any::type_name;
use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};

use carillon_codec::{Decode, DecodeError, Encode, Reader};

/// If this variable is set, the test writes the file.
const WRITE: &str = "CARILLON_WRITE_FORMS";
/// Relative to the crate, where cargo runs tests. The binary may be from another clone.
const PATH: &str = "tests/stored_forms/forms.txt";
const HEAD: &str = "\
# The binary forms of the values that nodes store and send to each other, in hexadecimal.
#
# No line may change since 0.4.0. A changed value needs a new variant with a new tag, which nodes
# write only in a new cluster version: see node/types/src/version.rs. Add the lines of new values with:
#   CARILLON_WRITE_FORMS=1 make test-all TESTS=binary_form

";

/// A value with a binary form.
pub trait Value: Encode + Decode + PartialEq + Debug {}

impl<T: Encode + Decode + PartialEq + Debug> Value for T {}

/// The binary forms of values, one line each.
#[derive(Default)]
pub struct Forms {
    lines: String,
}

impl Forms {
    /// Adds a value and returns its first byte.
    pub fn add<T: Value>(&mut self, value: &T) -> Option<u8> {
        let mut form = Default::default();
        value.write(&mut form);
        assert_eq!(decode::<T>(&form).as_ref(), Ok(value));
        let text = format!("{value:?}");
        let mut words = text.split(|character: char| !character.is_alphanumeric());
        let name = match (name_of::<T>(), words.next().unwrap_or_default()) {
            (name, first) if name == first => name.to_owned(),
            (name, variant) => format!("{name}::{variant}"),
        };
        writeln!(self.lines, "{name} {form:x}").expect("writing to a string cannot fail");
        form.first().copied()
    }

    /// Adds the values of an enum, at least one for each variant.
    pub fn add_variants<T: Value>(&mut self, values: &[T]) {
        let added: BTreeSet<u8> = values.iter().filter_map(|value| self.add(value)).collect();
        let unknown = format!("unknown variant of {}", name_of::<T>());
        let is_tag = |tag: &u8| match decode::<T>(&[*tag]) {
            Ok(_) => true,
            Err(error) => error.why != unknown,
        };
        let tags: BTreeSet<u8> = (0..=u8::MAX).filter(is_tag).collect();
        assert_eq!(
            added,
            tags,
            "add a value for each tag of {}",
            name_of::<T>()
        );
    }

    /// Compares the forms with the file, or adds new ones to it.
    pub fn compare(self) {
        let forms = HEAD.to_owned() + &self.lines;
        let stored = std::fs::read_to_string(PATH).expect("a file of this repository");
        let (stored, current) = (lines(&stored), lines(&forms));
        if std::env::var_os(WRITE).is_some() && stored.is_subset(&current) {
            std::fs::write(PATH, &forms).expect("forms.txt can be written");
            return;
        }
        let removed = stored
            .difference(&current)
            .map(|line| format!("- {line}\n"));
        let added = current
            .difference(&stored)
            .map(|line| format!("+ {line}\n"));
        let changes: String = removed.chain(added).collect();
        assert!(
            changes.is_empty(),
            "binary forms have changed; the head of {PATH} says what to do:\n{changes}"
        );
    }
}

fn decode<T: Decode>(form: &[u8]) -> Result<T, DecodeError> {
    Reader::borrowed("value", form).read_all()
}

/// The name of a type without its module.
fn name_of<T>() -> &'static str {
    let name = type_name::<T>();
    name.rsplit("::").next().unwrap_or(name)
}

fn lines(text: &str) -> BTreeSet<&str> {
    text.lines().filter(|line| !line.starts_with('#')).collect()
}
