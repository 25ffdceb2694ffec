//! Finds the matches of all filters in one pass over a text, and decides what the text gets.
//!
//! A filter is a word or a domain. Both patterns and texts are *folded*: normalized, so that case
//! and invisible characters hide no word. Only whole words match: `ass` does not match `class`. A
//! text is prose, which may be masked with `*`, or a label or a link, whose exact value programs
//! need.

use std::borrow::Cow;
use std::ops::Range;

use aho_corasick::AhoCorasick;
use carillon_api::error::Failure;
use carillon_api::limits::FILTER_MATCHES_MAX;
use carillon_proto::v1;
use carillon_proto::v1::filter::{Action, Pattern};

use super::fold::Folded;
use super::list::{FilterList, Key};
use crate::intake::visible_text::TextClass;

/// Maximum length of a quote before its match, in bytes.
const QUOTE_LEAD_BYTES_MAX: usize = 256;

/// Compiled filters.
pub(crate) struct Matcher {
    automaton: AhoCorasick,
    /// The filter of each pattern of the automaton.
    filters: Vec<v1::Filter>,
}

/// What the filters do with a text.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Verdict<'a> {
    pub is_rejected: bool,
    /// The text that replaces it.
    pub masked: Option<String>,
    /// The first filter that reports it.
    pub reported_by: Option<&'a v1::Filter>,
}

impl Matcher {
    pub(super) fn new(list: FilterList) -> Result<Self, Failure> {
        let (mut patterns, mut filters) = (Vec::new(), Vec::new());
        for (key, filter) in list.0 {
            // Users write a domain such as `bücher.example` in both of its forms.
            if let Key::Domain(ascii) = &key
                && let (unicode, Ok(())) = idna::domain_to_unicode(ascii)
                && unicode != *ascii
            {
                patterns.push(Folded::new(&unicode).as_str().to_owned());
                filters.push(filter.clone());
            }
            let (Key::Word(pattern) | Key::Domain(pattern)) = key;
            patterns.push(pattern);
            filters.push(filter);
        }
        // Folding returns plain ASCII unchanged to save a copy, so the automaton ignores its case.
        let automaton = AhoCorasick::builder()
            .ascii_case_insensitive(true)
            .build(patterns)
            .map_err(|error| Failure::internal(format!("cannot compile the filters: {error}")))?;
        Ok(Self { automaton, filters })
    }

    pub fn is_empty(&self) -> bool {
        self.filters.is_empty()
    }

    /// Whether any filter matches the text of a message.
    pub fn is_match(&self, text: &str) -> bool {
        self.matches(&Folded::new(text)).next().is_some()
    }

    /// Decides whether the filters reject, mask or report a text. A mask would break a label or a
    /// link, so it rejects those.
    pub fn judge(&self, text: &str, class: TextClass) -> Verdict<'_> {
        // Browsers ignore these characters in a URL, so they must not hide a domain.
        const SKIPPED_IN_URLS: [char; 3] = ['\t', '\n', '\r'];
        let text = if class == TextClass::Link && text.contains(SKIPPED_IN_URLS) {
            Cow::Owned(text.replace(SKIPPED_IN_URLS, ""))
        } else {
            Cow::Borrowed(text)
        };

        // `is_masked` has a flag for each byte of the text. It stays empty until the first mask.
        let (mut verdict, mut is_masked) = (Verdict::default(), Vec::new());
        let folded = Folded::new(&text);
        for (index, range) in self.matches(&folded) {
            let filter = &self.filters[index];

            // In a link only domains count, not the words of its path.
            if class == TextClass::Link && !is_domain(filter) {
                continue;
            }
            match filter.action() {
                Action::Report => verdict.reported_by = verdict.reported_by.or(Some(filter)),
                Action::Mask if class == TextClass::Prose => {
                    is_masked.resize(text.len(), false);
                    is_masked[range].fill(true);
                }
                // An unspecified action is one that this release does not know. Rejecting is the
                // safe side.
                Action::Mask | Action::Reject | Action::Unspecified => {
                    verdict.is_rejected = true;
                    return verdict;
                }
            }
        }

        verdict.masked = (!is_masked.is_empty()).then(|| masked(&text, &is_masked));
        verdict
    }

    /// A text from shortly before the first match of a filter. A report keeps only the start of a
    /// quote, so padding would otherwise hide the match.
    pub fn quote(&self, text: &str, filter: &v1::Filter) -> String {
        let folded = Folded::new(text);
        let found = self
            .matches(&folded)
            .find(|(index, _)| self.filters[*index] == *filter);
        let at = found.map_or(0, |(_, range)| range.start);
        match text.floor_char_boundary(at.saturating_sub(QUOTE_LEAD_BYTES_MAX)) {
            0 => text.to_owned(),
            start => format!("…{}", &text[start..]),
        }
    }

    /// Answers `TestFilters`, with which a moderator tries a text. Positions count UTF-16 units,
    /// like the styles of a message.
    pub fn test(&self, text: String) -> v1::TestFiltersResponse {
        let units = |part: &str| part.encode_utf16().count() as u32;
        let describe = |(index, range): (usize, Range<usize>)| v1::FilterMatch {
            filter: Some(self.filters[index].clone()),
            start: units(&text[..range.start]),
            length: units(&text[range]),
        };
        let folded = Folded::new(&text);
        let matches = self.matches(&folded).take(FILTER_MATCHES_MAX);
        let matches = matches.map(describe).collect();
        let verdict = self.judge(&text, TextClass::Prose);
        v1::TestFiltersResponse {
            matches,
            rejected: verdict.is_rejected,
            text: match verdict.masked {
                _ if verdict.is_rejected => String::new(),
                Some(masked) => masked,
                None => text.clone(),
            },
        }
    }

    /// Each match: the index of its filter, and its bytes in the source.
    fn matches<'a>(
        &'a self,
        text: &'a Folded<'a>,
    ) -> impl Iterator<Item = (usize, Range<usize>)> + 'a {
        // The search has overlaps, because a match that is dropped below must not hide another one.
        let found = self.automaton.find_overlapping_iter(text.as_str());
        found.filter_map(move |found| {
            let (index, range) = (found.pattern().as_usize(), found.range());
            let is_part = text.is_within_word(range.start)
                || text.is_within_word(range.end)
                || (is_domain(&self.filters[index]) && is_in_other_domain(text, &range));
            (!is_part).then(|| (index, text.source_of(range)))
        })
    }
}

fn is_domain(filter: &v1::Filter) -> bool {
    matches!(filter.pattern, Some(Pattern::Domain(_)))
}

/// Whether a match is only part of a domain such as `my-example.com` or `example.com.au`. A
/// subdomain such as `www.example.com` does match.
fn is_in_other_domain(text: &Folded<'_>, range: &Range<usize>) -> bool {
    let (before, after) = (&text.as_str()[..range.start], &text.as_str()[range.end..]);
    (before.ends_with('-') && text.has_letter_before(range.start - 1))
        || (after.starts_with(['.', '-']) && text.has_letter_at(range.end + 1))
}

/// Replaces the masked characters with `*`. Keeps the length in UTF-16, so that the styles of a
/// text stay in their places.
fn masked(text: &str, is_masked: &[bool]) -> String {
    let mut masked = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        if is_masked[at] {
            masked.extend(std::iter::repeat_n('*', character.len_utf16()));
        } else {
            masked.push(character);
        }
    }
    masked
}
