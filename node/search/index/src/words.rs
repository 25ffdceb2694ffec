//! Splits texts into words, in the same way for messages, queries and highlights.
//!
//! Words keep their form; [`crate::stems`] adds their stems. In scripts without spaces, and in
//! Korean, each character is a word. Dictionaries split a word in a sentence differently from the
//! same word alone: of 100 words they missed 7 in Chinese, 8 in Japanese and 25 in Thai. The index
//! contains the words that a dictionary finds in addition ([`crate::word_segmenter`]). A text that
//! results in several words (`don't`, `report_2026.pdf`, `ann@example.com`, 東京) is searched as a
//! phrase.
//!
//! Each character becomes up to four *letters*, in lower case and without accents. A letter's kind
//! says whether it continues a word, is a word alone, attaches to the previous letter, or separates
//! words. A *mark* is `#` or `@` before a word. A message with `#tag` has `tag` and `#tag`, so both
//! queries find it. The query `#tag` has only `#tag`, so it does not find the plain word.

use std::str::CharIndices;

use crate::letters::{LetterKind, Letters};

/// Maximum length of a word in bytes, in the index and in queries. The rest is cut off.
/// That keeps long tokens out of the index; words with the same beginning then match each other.
pub const WORD_BYTES_MAX: usize = 48;
/// Length in bytes from which a `#tag` of several words is cut off.
const TAG_BYTES_MAX: usize = 192;

/// A word of a text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Word {
    /// The word as in the index, with the prefix `#` or `@` if the text has one.
    pub text: String,
    /// The start of the word in the text, in bytes.
    pub start: usize,
    /// The end of the word in the text, in bytes.
    pub end: usize,
    /// The position of the word among the words. `#tag` results in `tag` and `#tag` at the same
    /// position. Punctuation between two characters that are words of their own takes a position, too.
    pub position: usize,
    /// Whether further letters would extend the word. This is false in scripts without spaces.
    pub is_open: bool,
}

/// Returns the words of a message.
pub fn words(text: &str) -> Vec<Word> {
    let mut words = Words::new(text, true);
    let mut found = Vec::new();
    while words.advance() {
        found.push(words.word.clone());
    }
    found
}

/// Returns the words of a query. `#tag` results only in `#tag`.
pub(crate) fn typed_words(text: &str) -> Vec<Word> {
    let mut words = Words::new(text, false);
    let mut found = Vec::new();
    while words.advance() {
        found.push(words.word.clone());
    }
    found
}

/// Reads the words of a text one after another.
pub(crate) struct Words<'a> {
    text: &'a str,
    characters: CharIndices<'a>,
    /// Letters that were read but not used yet, the next one last. Each has its kind, and the start
    /// and end of its character in the text.
    rest: Vec<(char, LetterKind, usize, usize)>,
    /// The current word.
    pub word: Word,
    /// The prefix of the current word, which must also be returned with this prefix.
    marked: Option<char>,
    /// Whether a word with a prefix is also returned without it.
    gives_both: bool,
    next_position: usize,
}

impl<'a> Words<'a> {
    /// With `gives_both`, `#tag` results in `tag` and `#tag`.
    pub fn new(text: &'a str, gives_both: bool) -> Self {
        Self {
            text,
            characters: text.char_indices(),
            rest: Vec::new(),
            word: Word::default(),
            marked: None,
            gives_both,
            next_position: 0,
        }
    }

    /// Reads the next word. Returns false at the end of the text.
    pub fn advance(&mut self) -> bool {
        // The previous call has read a word after `#` or `@`. Return it now with that prefix.
        if let Some(mark) = self.marked.take() {
            self.word.text.insert(0, mark);
            if mark == '#' {
                self.complete_tag();
            }
            return true;
        }

        let follows_character = self.next_position > 0 && !self.word.is_open;
        let mut has_punctuation = false;
        self.word.text.clear();
        // The kind of the word, once its first letter is read.
        let mut kind = None;
        let mut mark = None;
        while let Some((letter, part, start, end)) = self.next_letter() {
            match (part, kind) {
                (LetterKind::Between, Some(_)) => {
                    // This character may be the prefix of the next word.
                    self.rest.push((letter, part, start, end));
                    break;
                }
                (LetterKind::Between, None) => {
                    has_punctuation |= !letter.is_whitespace();
                    mark = self.mark(letter, start);
                }
                (LetterKind::Attached, Some(_)) | (LetterKind::Word, Some(LetterKind::Word)) => {
                    self.push(letter);
                    self.word.end = end;
                }
                // The letter begins the next word.
                (_, Some(_)) => {
                    self.rest.push((letter, part, start, end));
                    break;
                }
                (_, None) => {
                    // The first letter. One that has nothing to attach to is a word of its own.
                    kind = Some(match part {
                        LetterKind::Word => LetterKind::Word,
                        _ => LetterKind::Alone,
                    });
                    self.push(letter);
                    (self.word.start, self.word.end) = (start, end);
                }
            }
        }
        if kind.is_none() {
            return false;
        }

        self.word.is_open = kind == Some(LetterKind::Word);
        // Characters in a row form a phrase, so a free position keeps 南京 out of 河南，京东.
        if follows_character && has_punctuation && !self.word.is_open {
            self.next_position += 1;
        }
        self.word.position = self.next_position;
        self.next_position += 1;

        // A character that is a word of its own takes only `#`, and only if it is a letter: `#東`
        // but not `#😀`.
        let may_be_tag = mark == Some('#') && self.word.text.starts_with(char::is_alphabetic);
        self.marked = mark.filter(|_| self.word.is_open || may_be_tag);
        if self.gives_both {
            true
        } else {
            // Skip the plain word: the next call returns it with its mark.
            self.marked.is_none() || self.advance()
        }
    }

    /// Extends the first word of a tag to the whole tag, so that `#東京` differs from `#東京タワー`,
    /// and `#new` from `#new_york`. The further words still follow on their own.
    fn complete_tag(&mut self) {
        let (start, word) = (self.word.end, &mut self.word);
        let is_in_tag = |(letter, kind): (char, LetterKind)| match kind {
            LetterKind::Word | LetterKind::Attached => true,
            LetterKind::Alone => letter.is_alphanumeric(),
            LetterKind::Between => letter == '_',
        };
        for (at, character) in self.text[start..].char_indices() {
            let letters = Letters::of(character);
            if word.text.len() >= TAG_BYTES_MAX || !letters.iter().all(is_in_tag) {
                break;
            }
            word.text.extend(letters.iter().map(|(letter, _)| letter));
            // Underscores at the end do not belong to the tag.
            if character != '_' {
                word.end = start + at + character.len_utf8();
            }
        }
        word.text.truncate(word.text.trim_end_matches('_').len());
    }

    /// Appends a letter to the current word, unless it would exceed [`WORD_BYTES_MAX`].
    fn push(&mut self, letter: char) {
        if self.word.text.len() + letter.len_utf8() <= WORD_BYTES_MAX {
            self.word.text.push(letter);
        }
    }

    /// Returns the letter if it is a prefix of the next word. In `ann@example.com` it is not.
    fn mark(&self, letter: char, start: usize) -> Option<char> {
        let before = self.text[..start].chars().next_back();
        let is_in_word = before.is_some_and(|before| {
            Letters::of(before)
                .iter()
                .any(|(_, part)| part == LetterKind::Word)
        });
        Some(letter).filter(|letter| matches!(letter, '#' | '@') && !is_in_word)
    }

    /// Returns the next letter, as in `rest`. Skips characters without letters, such as accents.
    fn next_letter(&mut self) -> Option<(char, LetterKind, usize, usize)> {
        loop {
            if let Some(letter) = self.rest.pop() {
                return Some(letter);
            }
            let (start, character) = self.characters.next()?;
            let end = start + character.len_utf8();
            // A shortcut for the most common characters. It must agree with `Letters::of`.
            if character.is_ascii() {
                let part = if character.is_ascii_alphanumeric() {
                    LetterKind::Word
                } else {
                    LetterKind::Between
                };
                return Some((character.to_ascii_lowercase(), part, start, end));
            }
            let letters = Letters::of(character);
            let found = letters
                .iter()
                .map(|(letter, part)| (letter, part, start, end));
            self.rest.extend(found);
            // `rest` was empty above, so this reverses only the letters of this character.
            self.rest.reverse();
            if self.rest.is_empty() && self.word.end == start && !self.word.text.is_empty() {
                // An accent after its letter. The word's range includes it, so a highlight does not
                // cut it off.
                self.word.end = end;
            }
        }
    }
}
