//! The tokenizer of the index: splits messages into words.
//!
//! Tantivy calls it for each text that it indexes. In scripts without spaces each character is a
//! word, so that a search finds any part. A dictionary also finds *whole words* of several
//! characters, which make a hit more relevant. A whole word follows its last character, at the same
//! position, so it does not disturb phrases. For example, 大学 gives 大 at 0, 学 at 1, and the whole
//! word 大学 at 1.

use tantivy::tokenizer::{Token, TokenStream, Tokenizer};

use crate::word_segmenter::WordSegmenter;
use crate::words::Words;

/// Splits messages for the index: into [`crate::words()`] and whole words.
#[derive(Clone)]
pub(crate) struct MessageTokenizer;

/// The words that [`MessageTokenizer`] returns.
pub(crate) struct MessageTokens<'a> {
    words: Words<'a>,
    segmenter: WordSegmenter<'a>,
    /// Whether the next word to return is a whole word.
    has_whole: bool,
    token: Token,
}

impl Tokenizer for MessageTokenizer {
    type TokenStream<'a> = MessageTokens<'a>;

    fn token_stream<'a>(&'a mut self, text: &'a str) -> MessageTokens<'a> {
        MessageTokens {
            // With `true`, `#tag` gives both `tag` and `#tag`.
            words: Words::new(text, true),
            segmenter: WordSegmenter::new(text),
            has_whole: false,
            token: Token::default(),
        }
    }
}

impl TokenStream for MessageTokens<'_> {
    fn advance(&mut self) -> bool {
        let word = if std::mem::take(&mut self.has_whole) {
            self.segmenter.last()
        } else if self.words.advance() {
            self.has_whole = self.segmenter.join(&self.words.word);
            &self.words.word
        } else {
            return false;
        };
        self.token.text.clear();
        self.token.text.push_str(&word.text);
        (self.token.offset_from, self.token.offset_to) = (word.start, word.end);
        self.token.position = word.position;
        true
    }

    fn token(&self) -> &Token {
        &self.token
    }

    fn token_mut(&mut self) -> &mut Token {
        &mut self.token
    }
}
