//! Finds the stems of words, so that `invoice` finds `invoices`.
//!
//! The language of a message is unknown, so each word gets a stem in each configured language. Two
//! words are forms of each other if one language gives them the same stem.
//!
//! The index stores each stem as a term such as `english:invoic`, and a query searches for those of
//! its own words. The language in the term keeps the stem of one language from matching that of
//! another.

use std::fmt;

use frostem::{Algorithm, Stemmer};
use icu_normalizer::ComposingNormalizerBorrowed;

use crate::letters::Letters;
use crate::words::{WORD_BYTES_MAX, Word, Words};

/// The date of the stemmers' rules: the minor version of `frostem`. It is in the name of each
/// language's [`Part`](crate::Part), so a change indexes old messages again.
/// Change it by hand with each such update of `frostem`. Otherwise old stems may miss new queries.
const RULES: u32 = 20_261_223;

/// A language whose word forms the index knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Language(&'static str);

impl Language {
    /// Returns the language with this English name or ISO 639 code, if it has a stemmer.
    pub fn named(name: &str) -> Option<Self> {
        let algorithm = Algorithm::from_name(name).ok()?;
        Some(Self(algorithm.name()))
    }

    /// Returns all languages.
    pub fn all() -> impl Iterator<Item = Self> {
        Algorithm::all().iter().map(|known| Self(known.name()))
    }
}

impl fmt::Display for Language {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "word forms in {} ({RULES})", self.0)
    }
}

/// The stemmers of some languages.
pub(crate) struct Stemmers(Vec<(&'static str, Stemmer)>);

impl Stemmers {
    pub fn new(languages: &[Language]) -> Self {
        // A `Language` always has the name of a stemmer, so none is left out.
        let stemmer = |Language(name): &Language| Some((*name, Stemmer::try_from_name(name).ok()?));
        Self(languages.iter().filter_map(stemmer).collect())
    }

    /// Returns the stems of a word, each after the name of its language.
    pub fn stems(&self, spelling: &str) -> Vec<String> {
        let stem = |(language, stemmer): &(&str, Stemmer)| {
            let stem = stemmer.stem(spelling);
            let mut term = format!("{language}:");
            // Accents matter to the stemmer, but not to the search.
            for character in stem.chars() {
                term.extend(Letters::of(character).iter().map(|(letter, _)| letter));
            }
            // Some stemmers leave nothing of a word that looks like an ending.
            (!stem.is_empty()).then_some(term)
        };
        self.0.iter().filter_map(stem).collect()
    }

    /// Returns the stems of a word of a text.
    pub fn stems_of(&self, text: &str, word: &Word) -> Vec<String> {
        spelling(text, word).map_or_else(Vec::new, |spelling| self.stems(&spelling))
    }

    /// Passes the stems of all words of a text to `visit`.
    pub fn for_each(&self, text: &str, mut visit: impl FnMut(&str)) {
        // With `true`, `#tag` also gives the plain word `tag`, which has stems.
        let mut words = Words::new(text, true);
        while !self.0.is_empty() && words.advance() {
            for stem in self.stems_of(text, &words.word) {
                visit(&stem);
            }
        }
    }
}

/// Returns a word of a text as stemmers expect it: in lower case, with its accents. Numbers, `#tag`,
/// `@name`, very long words, and characters that are words of their own have no forms.
fn spelling(text: &str, word: &Word) -> Option<String> {
    let is_other = |letter: char| letter.is_ascii_digit() || "#@".contains(letter);
    // A word is not open in scripts without spaces. Its length here is that in the original text,
    // where accents take further bytes, so the limit is twice that of the index.
    if !word.is_open || word.text.contains(is_other) || word.end - word.start > 2 * WORD_BYTES_MAX {
        return None;
    }
    // `word.text` has lost its accents, so read the original text.
    let written = text[word.start..word.end].to_lowercase();
    if written.is_ascii() {
        return Some(written);
    }
    let normalizer = const { ComposingNormalizerBorrowed::new_nfkc() };
    Some(normalizer.normalize_iter(written.chars()).collect())
}

/// The other forms of a word of a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Forms {
    /// The word as [`spelling`] returns it.
    pub spelling: String,
    /// The languages. There are none before [`crate::Query::with_word_forms`].
    pub languages: Vec<Language>,
    /// Its stems in these languages.
    pub stems: Vec<String>,
}

impl Forms {
    /// Returns those of a word of a typed text, still without languages.
    pub fn of(text: &str, word: &Word) -> Option<Self> {
        Some(Self {
            spelling: spelling(text, word)?,
            ..Self::default()
        })
    }
}
