//! Finds whole words in scripts without spaces with a dictionary.
//!
//! Whole words affect only the relevance of hits, not which messages are found, because
//! dictionaries lack many words. For example, 大学 (university) also occurs in 北大学生, where it is not
//! a word.
//!
//! In these scripts, the index has each character as a word. [`WordSegmenter::join`] gets the words
//! of a text in order, and collects them until they reach the dictionary's next boundary. Messages
//! and queries both use it, so their whole words are the same terms.
//!
//! Whole words are stored in the index. So a change of these rules needs a new `FORMAT` in
//! `writer.rs`, which rebuilds the index.

use std::sync::LazyLock;

use icu_segmenter::iterators::WordBreakIterator;
use icu_segmenter::options::WordBreakInvariantOptions;
use icu_segmenter::scaffold::Utf8;
use icu_segmenter::{WordSegmenter as IcuWordSegmenter, WordSegmenterBorrowed};

use crate::words::{WORD_BYTES_MAX, Word};

/// Prefix of whole words in the index. Users cannot type this character.
const WHOLE_WORD_PREFIX: char = '\u{1}';

static DICTIONARY: LazyLock<WordSegmenterBorrowed<'static>> =
    LazyLock::new(|| IcuWordSegmenter::new_dictionary(WordBreakInvariantOptions::default()));

/// Joins the characters of a text to whole words.
pub(crate) struct WordSegmenter<'a> {
    text: &'a str,
    /// The offset of the first character of such a script, and the dictionary's boundaries relative
    /// to it. `None` before that character, so other texts never use the dictionary.
    ends: Option<(usize, WordBreakIterator<'static, 'a, Utf8>)>,
    /// The end of the current whole word.
    end: usize,
    /// The number of characters in `whole` so far. One alone is a word of the index already.
    characters: usize,
    whole: Word,
}

impl<'a> WordSegmenter<'a> {
    pub fn new(text: &'a str) -> Self {
        Self {
            text,
            ends: None,
            end: 0,
            characters: 0,
            whole: Word::default(),
        }
    }

    /// Reads the next word of the text. Returns whether it completes a whole word of several
    /// characters.
    pub fn join(&mut self, next: &Word) -> bool {
        // Skip open words, which are those of scripts with spaces, and emoji and hashtags.
        if next.is_open || !next.text.starts_with(char::is_alphanumeric) {
            return false;
        }
        let (first, ends) = self.ends.get_or_insert_with(|| {
            let from_here = &self.text[next.start..];
            (next.start, DICTIONARY.segment_str(from_here))
        });
        // The character is after the current whole word: begin the one that has it.
        while self.end <= next.start {
            let Some(end) = ends.next() else {
                return false;
            };
            self.end = *first + end;
            self.characters = 0;
            self.whole.text.clear();
            self.whole.text.push(WHOLE_WORD_PREFIX);
        }
        self.characters += 1;
        // A long word is cut off, in messages and in queries alike.
        if self.whole.text.len() + next.text.len() <= WORD_BYTES_MAX {
            self.whole.text.push_str(&next.text);
        }

        // A whole word has the position of its last character.
        self.whole.position = next.position;
        self.characters > 1 && next.end >= self.end
    }

    /// The last completed whole word.
    pub fn last(&self) -> &Word {
        &self.whole
    }
}

/// Returns the whole words of a text. `words` are the words of the same text.
pub(crate) fn whole_words(text: &str, words: &[Word]) -> Vec<Word> {
    let mut segmenter = WordSegmenter::new(text);
    let mut found = Vec::new();
    for word in words {
        if segmenter.join(word) {
            found.push(segmenter.last().clone());
        }
    }
    found
}
