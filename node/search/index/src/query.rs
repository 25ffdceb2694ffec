//! Search queries.
//!
//! A message must have all words of the query. `"several words"` matches them in this order, and
//! `wor*` matches the start of a word. `OR`, `-word` or `NOT word`, and parentheses combine
//! conditions. The filters are `from:ann`, `in:team`, `has:image`, `attr:order=42`,
//! `attr:price>=10`, `before:2026-03-01`, `after:2026-03` and `on:today`. Any other text is searched
//! as words.
//!
//! This file has the parsed form of a query, its limits and its errors; `parse.rs` builds it. An
//! *attribute* is a named value of a message. If the configuration *declares* its type, the index
//! has each value as a *key*: bytes with the order of the values. The *forms* of a word have its
//! stem, as `invoices` for `invoice`.
//!
//! *Filter* has two meanings. A typed one, such as `from:ann`, is part of the text. The `FILTER_`
//! limits are for a [`Filter`](crate::filter::Filter): a tree that a program sends beside the text.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::attributes::Attribute;
use crate::stems::{Forms, Language, Stemmers};
use crate::words::Word;

/// Maximum length of a query in characters.
pub const QUERY_CHARACTERS_MAX: usize = 500;
/// Maximum number of words and filters in a query. In scripts without spaces, each character counts
/// as a word.
pub const QUERY_WORDS_MAX: usize = 64;
/// Maximum nesting depth of parentheses. Deeper ones are ignored.
pub const QUERY_DEPTH_MAX: usize = 8;
/// Maximum number of parts of a filter.
pub const FILTER_PARTS_MAX: usize = 64;
/// Maximum nesting depth of a filter.
pub const FILTER_DEPTH_MAX: usize = 8;
/// Minimum number of characters before a `*`. After fewer, the `*` is ignored.
pub const PREFIX_CHARACTERS_MIN: usize = 2;

/// A kind of content, as in `has:image`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ContentKind {
    /// A link.
    Link,
    /// A file that is none of the other kinds.
    File,
    /// An image.
    Image,
    /// A video.
    Video,
    /// An audio recording.
    Audio,
    /// A location.
    Location,
    /// A sticker.
    Sticker,
    /// A contact with name and number.
    Contact,
    /// A forwarded message.
    Forward,
}

impl ContentKind {
    /// All kinds with their names in queries.
    pub const ALL: [(ContentKind, &'static str); 9] = [
        (ContentKind::Link, "link"),
        (ContentKind::File, "file"),
        (ContentKind::Image, "image"),
        (ContentKind::Video, "video"),
        (ContentKind::Audio, "audio"),
        (ContentKind::Location, "location"),
        (ContentKind::Sticker, "sticker"),
        (ContentKind::Contact, "contact"),
        (ContentKind::Forward, "forward"),
    ];

    /// Returns the name after `has:`.
    pub fn name(self) -> &'static str {
        let names = Self::ALL.iter();
        let mut names = names.filter(|(has, _)| *has == self);
        names.next().map_or("", |(_, name)| name)
    }
}

/// A condition of a query.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Condition {
    /// All of these conditions.
    All(Vec<Condition>),
    /// At least one of these conditions.
    Any(Vec<Condition>),
    /// The opposite of this condition.
    Not(Box<Condition>),
    /// These words in this order.
    Words(Phrase),
    /// The same, but the last word is only a prefix.
    Prefix(Vec<Word>),
    /// The sender's id.
    From(String),
    /// The conversation's id.
    In(String),
    /// The message has this kind of content.
    Has(ContentKind),
    /// The message has this attribute with exactly this value.
    Attribute(String, String),
    /// The key of the attribute's value is in this range.
    Values(Attribute, Range<Vec<u8>>),
    /// The attribute is a text with this word, or with one of its other forms.
    AttributeWord(Attribute, String, Option<Forms>),
    /// The message was sent in this period, in milliseconds since 1970.
    Sent(Range<i64>),
}

/// Consecutive words.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Phrase {
    /// The words, at least one.
    pub words: Vec<Word>,
    /// Whole words in scripts without spaces. Messages that have them are more relevant.
    pub whole: Vec<Word>,
    /// The other forms that match, if it is one word outside of quotes.
    pub forms: Option<Forms>,
}

/// A parsed query, and the attribute by which its hits can be sorted.
#[derive(Clone, Debug, PartialEq)]
pub struct Query(pub(crate) Condition, pub(crate) Option<Attribute>);

impl Query {
    /// Lets each word outside of quotes also match its other forms in these languages. The
    /// [`Definition`](crate::Definition) of the index must have them.
    #[must_use]
    pub fn with_word_forms(mut self, languages: &[Language]) -> Self {
        add_forms(&mut self.0, languages);
        self
    }

    /// Returns the declarations with which the messages must have been indexed.
    pub fn attributes(&self) -> BTreeSet<&Attribute> {
        let (mut found, mut rest) = (BTreeSet::new(), vec![&self.0]);
        while let Some(condition) = rest.pop() {
            match condition {
                Condition::All(several) | Condition::Any(several) => rest.extend(several),
                Condition::Not(one) => rest.push(one),
                Condition::Values(attribute, _) | Condition::AttributeWord(attribute, ..) => {
                    found.insert(attribute);
                }
                _ => {}
            }
        }
        found
    }

    /// Whether a message with these attributes still has the [`value`](crate::Hit::value) by which
    /// its hit was sorted. It does not if the index has not read its last edit yet. Always true if
    /// the query sorts by no attribute.
    pub fn is_in_order(&self, value: i128, attributes: &BTreeMap<String, String>) -> bool {
        self.1.as_ref().is_none_or(|by| {
            let present = attributes.get(&by.name);
            present.and_then(|present| by.kind.ordinal(present)) == Some(value)
        })
    }
}

/// Fills in the stems. The parser has set `forms` to `None` for words that must match exactly.
fn add_forms(condition: &mut Condition, languages: &[Language]) {
    match condition {
        Condition::All(several) | Condition::Any(several) => {
            for condition in several {
                add_forms(condition, languages);
            }
        }
        Condition::Not(one) => add_forms(one, languages),
        Condition::Words(Phrase {
            forms: Some(forms), ..
        })
        | Condition::AttributeWord(_, _, Some(forms)) => {
            forms.stems = Stemmers::new(languages).stems(&forms.spelling);
            forms.languages = languages.to_vec();
        }
        _ => {}
    }
}

/// Whether the character is a quote. Phones insert typographic ones.
pub(crate) fn is_quote(letter: char) -> bool {
    "\"“”„".contains(letter)
}

/// Returns the text between quotes, and its length in bytes with them.
pub(crate) fn quoted(text: &str) -> Option<(&str, usize)> {
    let inner = text.strip_prefix(is_quote)?;
    let begin = text.len() - inner.len();
    let mut letters = inner.char_indices();
    let (length, end) = letters.find(|(_, letter)| is_quote(*letter))?;
    Some((&inner[..length], begin + length + end.len_utf8()))
}

/// Why a query is rejected. The text tells the caller what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// The query is too large.
    #[error(transparent)]
    Limit(#[from] QueryLimitError),
    /// A condition or the order needs the type of an attribute.
    #[error(
        "the attribute {name:?} is not declared; declare it in search.attributes of the cluster, or \
         search for a whole value with the query attr:NAME=\"VALUE\""
    )]
    NotDeclared {
        /// The start of its name.
        name: String,
    },
    /// A condition on an attribute is malformed, or does not suit its type.
    #[error("{0}")]
    Invalid(String),
}

/// The limit that a query exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryLimitError {
    /// The query has more than [`QUERY_CHARACTERS_MAX`] characters.
    #[error("the query has {actual} characters; type at most {QUERY_CHARACTERS_MAX}")]
    Characters {
        /// The number of characters.
        actual: usize,
    },
    /// The query has more than [`QUERY_WORDS_MAX`] words and filters.
    #[error("the query has {actual} words; type at most {QUERY_WORDS_MAX}")]
    Words {
        /// The number of words and filters.
        actual: usize,
    },
    /// The filter has more than [`FILTER_PARTS_MAX`] parts.
    #[error("the filter has {actual} parts; use at most {FILTER_PARTS_MAX}")]
    FilterParts {
        /// The number of parts.
        actual: usize,
    },
    /// The filter is nested deeper than [`FILTER_DEPTH_MAX`].
    #[error("the filter is nested {actual} deep; use at most {FILTER_DEPTH_MAX} levels")]
    FilterDepth {
        /// The number of levels.
        actual: usize,
    },
}
