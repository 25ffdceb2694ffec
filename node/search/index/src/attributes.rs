//! Declared attributes: their types, and the keys under which the index has their values.
//!
//! Invariant: the keys of an attribute have the order of its values, and those of two attributes or
//! types do not interleave. So each condition on a value is a range of keys.
//!
//! An *attribute* is a name and a text value that an application adds to a message. If the
//! configuration *declares* its type, searches can compare and sort by it. A key is `name, 0, type,
//! 0, value`. The value of a number or a time is its *ordinal*: an integer with the same order, in
//! 16 bytes.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use jiff::Timestamp;

/// Maximum length of a keyword, in bytes.
pub const KEYWORD_BYTES_MAX: usize = 256;
/// Maximum number of digits before the point of a number. That includes all 64-bit integers.
const WHOLE_DIGITS_MAX: u32 = 20;
/// Maximum number of digits after the point. With the others, they fit into an `i128`.
const FRACTION_DIGITS_MAX: u32 = 18;
/// Maximum length of a number or a time as text, in bytes.
const NUMBER_BYTES_MAX: usize = 64;
/// Nanoseconds in a millisecond.
pub(crate) const NS_PER_MS: i128 = 1_000_000;
/// A byte that is greater than the first byte of every character.
pub(crate) const AFTER_CHARACTERS: u8 = 0xFF;

/// The type of an attribute's values. Stored keys have its discriminant, so the order must stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AttributeType {
    /// A short text that is compared byte by byte.
    Keyword,
    /// A text that is searched by its words.
    Text,
    /// A decimal number that is compared exactly.
    Number,
    /// An RFC 3339 time, or milliseconds since 1970.
    Time,
}

impl AttributeType {
    /// Returns the type with this [`name`](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        let all = [Self::Keyword, Self::Text, Self::Number, Self::Time];
        all.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns the name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Keyword => "keyword",
            Self::Text => "text",
            Self::Number => "number",
            Self::Time => "time",
        }
    }

    /// Describes the valid values, for errors.
    pub fn expected(self) -> &'static str {
        match self {
            Self::Keyword => "a keyword of at most 256 bytes",
            Self::Text => "a text",
            Self::Number => {
                "a number such as -12.5, with at most 20 digits before the point and 18 after it"
            }
            Self::Time => "a time such as 2026-03-01T09:30:00Z, or milliseconds since 1970",
        }
    }

    /// Whether a value has this type.
    pub fn accepts(self, value: &str) -> bool {
        match self {
            Self::Keyword => value.len() <= KEYWORD_BYTES_MAX,
            Self::Text => true,
            Self::Number | Self::Time => self.ordinal(value).is_some(),
        }
    }

    /// Returns an integer with the order of a number or a time: the number times 10^18, or
    /// nanoseconds since 1970. `None` for other types and invalid values.
    pub(crate) fn ordinal(self, value: &str) -> Option<i128> {
        match self {
            _ if value.len() > NUMBER_BYTES_MAX => None,
            Self::Keyword | Self::Text => None,
            Self::Number => number(value),
            Self::Time => match value.parse::<i64>() {
                Ok(ms) => Some(i128::from(ms) * NS_PER_MS),
                Err(_) => Some(value.parse::<Timestamp>().ok()?.as_nanosecond()),
            },
        }
    }
}

/// Parses a decimal, with an optional exponent, into units of its last allowed digit. Returns `None`
/// instead of rounding.
fn number(text: &str) -> Option<i128> {
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i16>().ok()?),
        None => (text, 0),
    };
    let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) {
        return None;
    }
    // For `1.250e1`, `significant` is 125 and `decimals` is 1. So 17 zeros follow, to make 18
    // decimals. More than 18 decimals make `zeros` negative, which returns `None`.
    let digits = format!("{whole}{fraction}");
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some(0);
    }
    let decimals = significant.len() as i64 - whole.len() as i64 - i64::from(exponent);
    let zeros = u32::try_from(i64::from(FRACTION_DIGITS_MAX) - decimals).ok()?;
    let units: i128 = significant.parse().ok()?;
    let units = units.checked_mul(10_i128.checked_pow(zeros)?)?;
    let sign = if mantissa.starts_with('-') { -1 } else { 1 };
    (units < 10_i128.pow(WHOLE_DIGITS_MAX + FRACTION_DIGITS_MAX)).then_some(sign * units)
}

/// Returns bytes with the order of the integer. Flipping the sign bit puts negative ones first.
pub(crate) fn ordered_bytes(ordinal: i128) -> [u8; 16] {
    (ordinal ^ i128::MIN).to_be_bytes()
}

/// A declared attribute.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attribute {
    /// Its name, which has no zero byte: the configuration allows only letters, digits and `_-.`.
    pub name: String,
    /// The type of its values.
    pub kind: AttributeType,
}

impl fmt::Display for Attribute {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "attribute {} as {}", self.name, self.kind.name())
    }
}

impl Attribute {
    /// Returns the key of a value, or `None` if it has another type. All texts have the same key.
    /// It only shows that the message has the attribute: their words are indexed elsewhere.
    pub(crate) fn key(&self, value: &str) -> Option<Vec<u8>> {
        match self.kind {
            AttributeType::Keyword => {
                let key = || self.key_of_bytes(value.as_bytes());
                self.kind.accepts(value).then(key)
            }
            AttributeType::Text => Some(self.key_of_bytes(&[])),
            AttributeType::Number | AttributeType::Time => {
                Some(self.key_of_ordinal(self.kind.ordinal(value)?))
            }
        }
    }

    pub(crate) fn key_of_ordinal(&self, ordinal: i128) -> Vec<u8> {
        self.key_of_bytes(&ordered_bytes(ordinal))
    }

    /// The inverse of [`Attribute::key_of_ordinal`].
    pub(crate) fn ordinal_of_key(key: &[u8]) -> Option<i128> {
        Some(i128::from_be_bytes(*key.last_chunk()?) ^ i128::MIN)
    }

    /// Returns a range with the keys of all values. Its end has a 1 where all keys have their
    /// second 0.
    pub(crate) fn keys(&self) -> Range<Vec<u8>> {
        self.key_of_bytes(&[])..[self.name.as_bytes(), &[0, self.kind as u8, 1]].concat()
    }

    fn key_of_bytes(&self, value: &[u8]) -> Vec<u8> {
        [self.name.as_bytes(), &[0, self.kind as u8, 0], value].concat()
    }
}

/// The declared attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes(BTreeMap<String, Attribute>);

impl FromIterator<(String, AttributeType)> for Attributes {
    fn from_iter<T: IntoIterator<Item = (String, AttributeType)>>(declared: T) -> Self {
        let entry =
            |(name, kind): (String, AttributeType)| (name.clone(), Attribute { name, kind });
        Self(declared.into_iter().map(entry).collect())
    }
}

impl Attributes {
    /// Returns the attribute with this name.
    pub fn get(&self, name: &str) -> Option<&Attribute> {
        self.0.get(name)
    }

    /// Returns all attributes, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Attribute> {
        self.0.values()
    }

    /// Whether no attribute is declared.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
