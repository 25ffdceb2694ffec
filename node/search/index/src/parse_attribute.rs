//! Parses what follows `attr:` in a query. No user types that by chance, so an invalid condition
//! is an error, and is not searched as words.
//!
//! An *attribute* is a named value of a message. The forms are `city=Bonn`, `city="New York"`,
//! `city=Bo*`, `city=*` (any value), `price=10..20` and `price>=10`. All but an exact value need an
//! attribute whose type the configuration *declares*.

use std::ops::{Bound, Range};

use crate::attributes::{AttributeType, Attributes, NS_PER_MS};
use crate::filter::{Comparison, declared, shown};
use crate::query::{Condition, QueryError, is_quote, quoted};

/// The operators. Each is before those that it starts with.
const OPERATORS: [&str; 5] = [">=", "<=", ">", "<", "="];
/// Characters that start an operator, a list or a range in other query languages. `a==1` and `a!=1`
/// are errors, because a search for such a value or name would silently find nothing.
const FOREIGN: [char; 8] = ['=', '<', '>', '!', '~', '[', '{', '('];

/// Reads a condition at the start of the text. Returns it with its length in bytes.
/// `period` turns a date such as `today` into its range of milliseconds since 1970.
pub(crate) fn attribute_condition(
    text: &str,
    attributes: &Attributes,
    period: &mut dyn FnMut(&str) -> Option<Range<i64>>,
) -> Result<(Condition, usize), QueryError> {
    let (name, comparison, length) = comparison(text).ok_or_else(|| invalid(text))?;
    let comparison = match (comparison, attributes.get(name).map(|known| known.kind)) {
        // The index has the exact value of every attribute.
        (Comparison::Equals(value), None) => {
            return Ok((Condition::Attribute(name.to_owned(), value), length));
        }
        // A text is indexed by its words, so `=` asks for all of these words.
        (Comparison::Equals(words), Some(AttributeType::Text)) => Comparison::Words(words),
        (comparison, _) => comparison,
    };
    let attribute = declared(attributes, name)?;
    // For a time, a value such as `2026-03` or `today` stands for the index keys of that whole
    // period.
    let mut keys_of_period = |value: &str| {
        if attribute.kind != AttributeType::Time {
            return None;
        }
        let key = |ms: i64| attribute.key_of_ordinal(i128::from(ms) * NS_PER_MS);
        period(value).map(|period| key(period.start)..key(period.end))
    };
    let mut condition = comparison.condition(attribute, &mut keys_of_period)?;
    // Words in quotes match only as they are written, not in other forms such as the plural.
    if text[..length].contains(is_quote)
        && let Condition::All(words) = &mut condition
    {
        for word in words {
            if let Condition::AttributeWord(_, _, forms) = word {
                *forms = None;
            }
        }
    }
    Ok((condition, length))
}

fn invalid(text: &str) -> QueryError {
    let typed = shown(text.split_whitespace().next().unwrap_or_default());
    QueryError::Invalid(format!(
        "attr:{typed} is no valid condition; write attr:NAME=VALUE, attr:NAME=\"EXACT VALUE\", \
         attr:NAME=PREFIX*, attr:NAME=LOW..HIGH or attr:NAME>=LOW, and -attr: to exclude messages"
    ))
}

/// Whether the character ends a condition outside of quotes.
fn is_end(letter: char) -> bool {
    letter.is_whitespace() || letter == ')'
}

/// Returns the name, the comparison and their length in bytes.
fn comparison(text: &str) -> Option<(&str, Comparison, usize)> {
    // The form `"NAME=VALUE"`, which allows spaces and operators in the name.
    if let Some((both, length)) = quoted(text) {
        let (name, value) = both.split_once('=').filter(|(name, _)| !name.is_empty())?;
        return Some((name, Comparison::Equals(value.to_owned()), length));
    }

    let ends_name = |letter: char| is_end(letter) || is_quote(letter) || FOREIGN.contains(&letter);
    let (name, rest) = text.split_at(text.find(ends_name).filter(|end| *end > 0)?);
    let operator = OPERATORS.into_iter().find(|one| rest.starts_with(*one))?;
    let rest = &rest[operator.len()..];

    // `marks` is what follows the value: `*` for a prefix, or `..HIGH` for a range. Only `=` allows them.
    let (value, after) = match quoted(rest) {
        Some((value, length)) => (value, &rest[length..]),
        None => {
            let run = &rest[..rest.find(is_end).unwrap_or(rest.len())];
            if run.is_empty() || run.starts_with(FOREIGN) || run.contains(is_quote) {
                return None;
            }
            let marks = run.find("..").or_else(|| run.find('*'));
            rest.split_at(marks.unwrap_or(run.len()))
        }
    };
    let (marks, unread) = after.split_at(after.find(is_end).unwrap_or(after.len()));

    let owned = value.to_owned();
    let comparison = match (operator, marks) {
        ("=", "") => Comparison::Equals(owned),
        (">", "") => Comparison::Range(Bound::Excluded(owned), Bound::Unbounded),
        (">=", "") => Comparison::Range(Bound::Included(owned), Bound::Unbounded),
        ("<", "") => Comparison::Range(Bound::Unbounded, Bound::Excluded(owned)),
        ("<=", "") => Comparison::Range(Bound::Unbounded, Bound::Included(owned)),
        ("=", "*") if value.is_empty() => Comparison::Exists(true),
        ("=", "*") => Comparison::Prefix(owned),
        ("=", _) => {
            let upper = marks.strip_prefix("..")?;
            // Quotes around the upper bound are not supported, and `1...2` is a typing error.
            if upper.contains(is_quote) || upper.starts_with('.') {
                return None;
            }
            let bound = |value: &str| match value {
                "" | "*" => Bound::Unbounded,
                value => Bound::Included(value.to_owned()),
            };
            Comparison::Range(bound(value), bound(upper))
        }
        _ => return None,
    };
    Some((name, comparison, text.len() - unread.len()))
}
