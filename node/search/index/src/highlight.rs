//! Excerpts of messages with highlighted matches.
//!
//! The index stores no texts, so the caller reads the message of each hit. This module splits that
//! text into words as the index does, and finds the query's words in it again. Two words are
//! *forms* of each other if they have the same stem, such as `invoice` and `invoices`.
//!
//! A word's `start` and `end` are byte offsets in the text, and its `position` counts words.

use std::ops::Range;

use crate::query::{Condition, Query};
use crate::stems::{Forms, Stemmers};
use crate::words::{Word, words};

/// An excerpt of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snippet {
    /// The text of the excerpt.
    pub text: String,
    /// The matches as byte ranges in `text`, in order and without overlaps.
    pub ranges: Vec<Range<usize>>,
    /// Whether the message has text before the excerpt.
    pub is_cut_before: bool,
    /// Whether the message has text after the excerpt.
    pub is_cut_after: bool,
}

/// The fraction of an excerpt (one quarter) that precedes the first match, if there is enough text.
const BEFORE_PART: usize = 4;

/// Maximum number of words at one position: `tag` and `#tag`.
/// Despite the name, this has no relation to forms with the same stem.
const FORMS_MAX: usize = 2;

/// A match, and the condition that it fulfils.
struct Match {
    range: Range<usize>,
    condition: usize,
}

impl Query {
    /// Returns the excerpt of a text with the most matches, with at most `characters_max`
    /// characters. Returns the start of the text if it has no matches: a filter found the message,
    /// or it was changed since.
    pub fn highlight(&self, text: &str, characters_max: usize) -> Snippet {
        let matches = self.matches(text);
        let passage = passage(text, &matches, characters_max.max(1));
        let is_inside =
            |range: &Range<usize>| passage.start <= range.start && range.end <= passage.end;
        let mut ranges: Vec<Range<usize>> = Vec::new();
        for Match { range, .. } in &matches {
            // `range` counts from the start of the text, and `ranges` from that of the passage. A
            // match that overlaps the previous one extends it. Any other must be completely in the
            // passage.
            match ranges.last_mut() {
                Some(last) if range.start < last.end + passage.start => {
                    last.end = last.end.max(range.end.min(passage.end) - passage.start);
                }
                _ if is_inside(range) => {
                    ranges.push(range.start - passage.start..range.end - passage.start);
                }
                _ => {}
            }
        }
        Snippet {
            text: text[passage.clone()].to_owned(),
            ranges,
            is_cut_before: passage.start > 0,
            is_cut_after: passage.end < text.len(),
        }
    }

    /// Returns all matches in order.
    fn matches(&self, text: &str) -> Vec<Match> {
        let mut searched = Vec::new();
        searched_words(&self.0, &mut searched);
        let words = words(text);
        let mut matches = Vec::new();
        // All words of a query have the same languages.
        let forms = searched.iter().find_map(|(_, _, forms)| *forms);
        // The stems of each word of the text. It is empty if no searched word has forms, and is
        // then not read.
        let stems: Vec<Vec<String>> = forms.map_or_else(Vec::new, |forms| {
            let stemmers = Stemmers::new(&forms.languages);
            let stems = |word: &Word| stemmers.stems_of(text, word);
            words.iter().map(stems).collect()
        });
        for (condition, (phrase, is_prefix, forms)) in searched.into_iter().enumerate() {
            for at in 0..words.len() {
                let has_stem = |stem: &String| stems[at].contains(stem);
                let is_form = forms.is_some_and(|forms| forms.stems.iter().any(has_stem));
                // Only a search for a single word has forms, so such a match ends with this word.
                let form_end = is_form.then_some(words[at].end);
                if let Some(end) = form_end.or_else(|| matches_at(&words, at, phrase, is_prefix)) {
                    let range = words[at].start..end;
                    matches.push(Match { range, condition });
                }
            }
        }
        matches.sort_by_key(|found| (found.range.start, found.range.end));
        matches
    }
}

/// The words of a phrase, whether the last one is a prefix, and the other forms of a single word.
type Searched<'a> = (&'a [Word], bool, Option<&'a Forms>);

/// Collects the phrases that a message may contain.
fn searched_words<'a>(condition: &'a Condition, found: &mut Vec<Searched<'a>>) {
    match condition {
        Condition::All(several) | Condition::Any(several) => {
            several
                .iter()
                .for_each(|condition| searched_words(condition, found));
        }
        Condition::Words(phrase) => {
            let forms = phrase.forms.as_ref();
            let forms = forms.filter(|forms| !forms.stems.is_empty());
            found.push((&phrase.words, false, forms));
        }
        Condition::Prefix(words) => found.push((words, true, None)),
        // Excluded words and filters have nothing to highlight.
        _ => {}
    }
}

/// Returns the end of a phrase that starts at the word `at`, or `None` if the phrase does not match
/// there.
fn matches_at(words: &[Word], at: usize, phrase: &[Word], is_prefix: bool) -> Option<usize> {
    let (mut end, mut next) = (words[at].end, at);
    for (number, searched) in phrase.iter().enumerate() {
        // The phrase's word must be as far from its first word as it is in the query.
        let position = words[at].position + searched.position - phrase[0].position;
        while words.get(next)?.position < position {
            next += 1;
        }
        let is_it = |word: &&Word| {
            let is_begun = is_prefix && number + 1 == phrase.len();
            word.position == position
                && if is_begun {
                    word.text.starts_with(&searched.text)
                } else {
                    word.text == searched.text
                }
        };
        // `#tag` is two words at one position: `tag` and `#tag`. Either may match. For the first
        // word of the phrase, the caller tries each of them as `at`.
        let forms = if number == 0 { 1 } else { FORMS_MAX };
        end = words[next..].iter().take(forms).find(is_it)?.end;
    }
    Some(end)
}

/// Returns the range of the text to show: the one in which most conditions match, then the one with
/// most matches, then the first.
fn passage(text: &str, matches: &[Match], characters_max: usize) -> Range<usize> {
    // A short text is shown whole. Otherwise the default is its start, up to the byte `all`.
    let Some((all, _)) = text.char_indices().nth(characters_max) else {
        return 0..text.len();
    };
    // The number of matching conditions, the number of matches, and the passage.
    let mut best = (0, 0, 0..all);
    let mut last_start = None;
    for (number, first) in matches.iter().enumerate() {
        let start = begin(text, first.range.start, characters_max / BEFORE_PART);
        // The previous match had the same passage.
        if last_start.replace(start) == Some(start) {
            continue;
        }
        let length = text[start..].char_indices().nth(characters_max);
        let end = length.map_or(text.len(), |(length, _)| start + length);
        // The matches are sorted by their start, and the passage is rated from this one on.
        let inside = matches[number..].iter();
        let inside = inside.take_while(|found| found.range.start < end);
        let (mut conditions, mut count) = (0_u64, 0);
        for found in inside.filter(|found| found.range.end <= end) {
            // One bit for each condition. A query has at most `QUERY_WORDS_MAX`, 64, words.
            conditions |= 1 << (found.condition % 64);
            count += 1;
        }
        if (conditions.count_ones(), count) > (best.0, best.1) {
            best = (conditions.count_ones(), count, start..end);
        }
    }
    best.2
}

/// Returns a position up to `characters` characters before `position`, at the start of a word. A
/// text without spaces is cut at any character.
fn begin(text: &str, position: usize, characters: usize) -> usize {
    let mut before = text[..position].char_indices().rev().take(characters + 1);
    let Some((start, _)) = before.nth(characters) else {
        return 0;
    };
    let space = text[start..position].find(char::is_whitespace);
    space.map_or(start, |space| {
        let rest = &text[start + space..position];
        position - rest.trim_start().len()
    })
}
