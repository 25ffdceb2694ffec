//! Structured filters, and the conditions on declared attributes.
//!
//! A filter is a tree that a program builds, unlike the text that a user types. An *attribute* is a
//! named value of a message. If the configuration *declares* its type, the index has each value as
//! a *key*: bytes with the order of the values. So most comparisons become a range of keys, whose
//! end is excluded.

use std::ops::{Bound, Range};

use crate::attributes::{AFTER_CHARACTERS, Attribute, AttributeType, Attributes};
use crate::query::{Condition, QueryError};
use crate::stems::Forms;
use crate::words::typed_words;

/// Maximum number of characters of a name or a value in an error.
const SHOWN_CHARACTERS_MAX: usize = 64;

/// A condition that a program has built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// All of these conditions.
    AllOf(Vec<Filter>),
    /// At least one of these conditions.
    AnyOf(Vec<Filter>),
    /// None of these conditions.
    NoneOf(Vec<Filter>),
    /// A condition on the declared attribute with this name.
    Attribute(String, Comparison),
    /// A query as users type it.
    Query(String),
    /// The sender's id.
    Sender(String),
    /// The message was sent in this period, in milliseconds since 1970.
    Sent(Range<i64>),
}

/// A condition on the value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The keyword, number or time equals this value.
    Equals(String),
    /// The keyword starts with this text.
    Prefix(String),
    /// The keyword, number or time is between a lower and an upper bound.
    Range(Bound<String>, Bound<String>),
    /// The text has all of these words.
    Words(String),
    /// Whether the message has a value of the declared type.
    Exists(bool),
}

impl Filter {
    /// Returns the number of parts, and their nesting depth. The parser limits both.
    pub(crate) fn size(&self) -> (usize, usize) {
        let inner: &[Filter] = match self {
            Self::AllOf(inner) | Self::AnyOf(inner) | Self::NoneOf(inner) => inner,
            _ => &[],
        };
        let sizes = inner.iter().map(Self::size);
        sizes.fold((1, 1), |(parts, depth), inner| {
            (parts + inner.0, depth.max(1 + inner.1))
        })
    }

    /// Returns the number of characters that are split into words. The parser adds them to the
    /// length of the typed query, so a filter cannot bypass that limit.
    pub(crate) fn characters(&self) -> usize {
        match self {
            Self::AllOf(inner) | Self::AnyOf(inner) | Self::NoneOf(inner) => {
                inner.iter().map(Self::characters).sum()
            }
            Self::Query(text) | Self::Attribute(_, Comparison::Words(text)) => text.chars().count(),
            _ => 0,
        }
    }
}

/// Returns the start of a caller's text, for an error.
pub(crate) fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARACTERS_MAX).collect()
}

/// Returns the declared attribute with this name.
pub(crate) fn declared<'a>(
    attributes: &'a Attributes,
    name: &str,
) -> Result<&'a Attribute, QueryError> {
    let attribute = attributes.get(name);
    attribute.ok_or_else(|| QueryError::NotDeclared { name: shown(name) })
}

/// Returns the range of keys that has only this key. The next possible key has a further zero byte.
pub(crate) fn only(key: Vec<u8>) -> Range<Vec<u8>> {
    let next = [key.as_slice(), &[0]].concat();
    key..next
}

impl Comparison {
    /// Returns the condition for an attribute. `period` returns the keys of a value that stands for
    /// many, such as a day. Only times in typed text have periods. For all other values it returns
    /// `None`, and the value stands for its own key.
    pub(crate) fn condition(
        &self,
        attribute: &Attribute,
        period: &mut dyn FnMut(&str) -> Option<Range<Vec<u8>>>,
    ) -> Result<Condition, QueryError> {
        use AttributeType::{Keyword, Number, Text, Time};
        let name = &attribute.name;

        // The range of index keys that a typed value stands for: one key, or all keys of a period.
        let mut keys_of = |value: &str| {
            let keys = period(value).or_else(|| attribute.key(value).map(only));
            keys.ok_or_else(|| {
                let (value, expected) = (shown(value), attribute.kind.expected());
                QueryError::Invalid(format!(
                    "cannot compare the attribute {name} with {value:?}; write {expected}"
                ))
            })
        };
        let values = |keys| Condition::Values(attribute.clone(), keys);

        Ok(match (self, attribute.kind) {
            (Self::Exists(true), _) => values(attribute.keys()),
            (Self::Exists(false), _) => Condition::Not(Box::new(values(attribute.keys()))),

            // The index has the exact value of every attribute, declared or not. So this also finds
            // messages from before the declaration, which have no key yet.
            (Self::Equals(value), Keyword) => {
                // Only checks the value.
                keys_of(value)?;
                Condition::Attribute(name.clone(), value.clone())
            }
            (Self::Equals(value), Number | Time) => values(keys_of(value)?),

            (Self::Prefix(prefix), Keyword) => {
                let start = keys_of(prefix)?.start;
                // No character begins with this byte, so it is after all continuations of the
                // prefix.
                let end = [start.as_slice(), &[AFTER_CHARACTERS]].concat();
                values(start..end)
            }

            (Self::Range(lower, upper), Keyword | Number | Time) => {
                // A bound may be a period: `> 2026-03` begins after the month, and `>= 2026-03`
                // with it.
                let start = match lower {
                    Bound::Included(value) => keys_of(value)?.start,
                    Bound::Excluded(value) => keys_of(value)?.end,
                    Bound::Unbounded => attribute.keys().start,
                };
                let end = match upper {
                    Bound::Included(value) => keys_of(value)?.end,
                    Bound::Excluded(value) => keys_of(value)?.start,
                    Bound::Unbounded => attribute.keys().end,
                };
                values(start..end)
            }

            (Self::Words(text), Text) => {
                let words = typed_words(text).into_iter();
                let words = words.map(|word| {
                    let forms = Forms::of(text, &word);
                    Condition::AttributeWord(attribute.clone(), word.text, forms)
                });
                let words: Vec<Condition> = words.collect();
                if words.is_empty() {
                    return Err(QueryError::Invalid(format!(
                        "the condition on the attribute {name} has no words; write at least one"
                    )));
                }
                Condition::All(words)
            }

            (_, kind) => {
                let instead = match kind {
                    Keyword => "a whole value, a prefix or a range",
                    Text => "whole words",
                    Number | Time => "a whole value or a range",
                };
                return Err(QueryError::Invalid(format!(
                    "the condition does not suit the attribute {name}, which is a {}; search it \
                     for {instead}",
                    kind.name()
                )));
            }
        })
    }
}
