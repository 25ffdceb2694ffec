//! The list of filters: its checks, its changes and its stored form.
//!
//! A filter is a word or a domain, with an action for texts that have it: reject, mask or report.
//! The list is keyed by the normalized pattern, so `Spam` replaces `spam`. It is stored as an
//! encoded `GetFiltersResponse`, in the order of the keys. So equal lists have equal bytes, by
//! which the caller sees that a change has changed nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{FILTER_BYTES_MAX, FILTERS_BYTES_MAX, FILTERS_MAX};
use carillon_proto::v1;
use carillon_proto::v1::filter::{Action, Pattern};
use prost::Message as _;

use super::fold::Folded;

/// What a filter matches. Filters with the same key are one filter.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// A folded word: without case, invisible characters and other variants of Unicode.
    Word(String),
    /// A domain in ASCII.
    Domain(String),
}

impl Key {
    fn of(filter: &v1::Filter) -> Result<Self, Failure> {
        match &filter.pattern {
            None => Err(invalid("a filter has no pattern; set word or domain")),
            Some(Pattern::Word(text) | Pattern::Domain(text)) if text.len() > FILTER_BYTES_MAX => {
                let (max, actual) = (FILTER_BYTES_MAX as u64, text.len() as u64);
                Err(Failure::argument_limit("filter_bytes_max", max, actual))
            }
            Some(Pattern::Word(word)) => {
                // Folding may keep the case of ASCII, which the matcher ignores. A key must not.
                let folded = Folded::new(word).as_str().trim().to_ascii_lowercase();
                // All unassigned characters fold to the replacement character, so a word with one
                // would match all others, too.
                if folded.is_empty() || folded.contains(char::REPLACEMENT_CHARACTER) {
                    return Err(invalid(format!(
                        "the word {word:?} is invisible or has unknown characters; remove it"
                    )));
                }
                Ok(Self::Word(folded))
            }
            Some(Pattern::Domain(domain)) => match idna::domain_to_ascii_strict(domain) {
                Ok(ascii) if ascii.contains('.') => Ok(Self::Domain(ascii)),
                _ => Err(invalid(format!(
                    "{domain:?} is not a domain; give one such as example.com, without a scheme, \
                     a path or '*'"
                ))),
            },
        }
    }
}

/// Checked filters.
#[derive(Default)]
pub(super) struct FilterList(pub BTreeMap<Key, v1::Filter>);

impl FilterList {
    /// Decodes a stored list. Skips a filter that the Unicode tables of this release reject.
    /// So one such filter does not disable all others. The next change stores the list without it.
    pub fn decode(list: Bytes) -> Result<Self, Failure> {
        let filters = decode(list)?.into_iter();
        let keyed = filters.filter_map(|filter| Some((Key::of(&filter).ok()?, filter)));
        Ok(Self(keyed.collect()))
    }

    /// Applies a change, and returns the stored form of the result, with its number of filters.
    /// Deletions come first, so a filter in both lists of the change stays.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a filter; RESOURCE_EXHAUSTED when the result is too large.
    pub fn changed(mut self, change: &v1::UpdateFiltersRequest) -> Result<(Bytes, usize), Failure> {
        if change.replace_all {
            self.0.clear();
        }
        for filter in &change.deleted_filters {
            self.0.remove(&Key::of(filter)?);
        }
        for filter in &change.filters {
            let key = Key::of(filter)?;
            if filter.action() == Action::Unspecified {
                let (Key::Word(pattern) | Key::Domain(pattern)) = key;
                return Err(invalid(format!(
                    "the filter {pattern:?} has no action; set REJECT, MASK or REPORT"
                )));
            }
            self.0.insert(key, filter.clone());
        }

        let (count, filters) = (self.0.len(), self.0.into_values().collect());
        let list = v1::GetFiltersResponse { filters }.encode_to_vec();
        for (limit, max, actual) in [
            ("filters_max", FILTERS_MAX, count),
            ("filters_bytes_max", FILTERS_BYTES_MAX, list.len()),
        ] {
            if actual > max {
                return Err(Failure::quota_reached(limit, max as u64, actual as u64));
            }
        }
        Ok((list.into(), count))
    }
}

/// The filters of a stored list, in their order.
pub(super) fn decode(list: Bytes) -> Result<Vec<v1::Filter>, Failure> {
    match v1::GetFiltersResponse::decode(list) {
        Ok(list) => Ok(list.filters),
        Err(error) => Err(Failure::internal(format!(
            "cannot decode the stored filters: {error}"
        ))),
    }
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(Reason::InvalidRequest, message)
}
