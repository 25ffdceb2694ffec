//! Brings texts and patterns into the form in which they are compared.
//!
//! The form is NFKC with case folding, without invisible characters, with decoded percent escapes,
//! and with one space for each run of blanks. The tables are those with which browsers map domains
//! (Unicode Technical Standard #46). ASCII may keep its case, because the automaton ignores it.
//!
//! A filter's word must also match when a user disguises it, with full-width letters or as
//! `sp%61m`. Folding changes lengths, so [`Folded`] keeps the way back: the matcher masks a match
//! in the source text.

use std::borrow::Cow;
use std::ops::Range;

use icu_normalizer::uts46::Uts46MapperBorrowed;
use icu_properties::props::{
    DefaultIgnorableCodePoint, GeneralCategory, GeneralCategoryGroup, LineBreak,
};
use icu_properties::{CodePointMapData, CodePointSetData};

/// Length of a percent escape such as `%41`, in bytes.
const ESCAPE_BYTES: usize = 3;
/// Ligatures of whole phrases. They stay, because folding would multiply a text by up to 18. Any
/// other character folds to at most six, as a test checks. That bounds the matcher's work.
const PHRASES: [char; 2] = ['\u{FDFA}', '\u{FDFB}'];

/// A text in the compared form, with the way back to its source.
pub(super) struct Folded<'a> {
    text: Cow<'a, str>,
    /// Empty if the text is its source.
    pieces: Vec<Piece>,
}

/// A character of the source, with the marks that follow it.
struct Piece {
    /// Its start in the folded text.
    at: usize,
    source: Range<usize>,
    /// False for a symbol. `™` folds to letters, but does not continue a word.
    is_alphanumeric: bool,
}

impl<'a> Folded<'a> {
    /// Folds a text. An ordinary line of ASCII needs no allocation.
    pub fn new(source: &'a str) -> Self {
        if is_folded(source) {
            let (text, pieces) = (Cow::Borrowed(source), Vec::new());
            return Self { text, pieces };
        }

        let (mut text, mut pieces) = (String::with_capacity(source.len()), Vec::new());
        let mut piece = String::new();
        // Decoding comes first, so that an escaped invisible character is dropped, too. It runs
        // once: `%2561` becomes `%61`.
        let visible =
            decoded(source).filter(|(_, one)| !is_invisible(*one) && !is_decoration(*one));
        let mut visible = visible.peekable();

        while let Some((mut range, first)) = visible.next() {
            let at = text.len();
            if !is_blank(first) {
                piece.clear();
                piece.push(first);
                while let Some((next, mark)) = visible.next_if(|(_, next)| is_attached(*next)) {
                    range.end = next.end;
                    piece.push(mark);
                }
                push_folded(&mut text, &piece);
            } else if text.ends_with(' ') {
                continue;
            } else {
                text.push(' ');
            }
            pieces.push(Piece {
                at,
                source: range,
                is_alphanumeric: first.is_alphanumeric(),
            });
        }
        let text = Cow::Owned(text);
        Self { text, pieces }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The bytes of the source from which a range of the folded text has come. `range` must not be
    /// empty. A match in a part of a piece covers the whole piece.
    pub fn source_of(&self, range: Range<usize>) -> Range<usize> {
        match (self.piece_at(range.start), self.piece_at(range.end - 1)) {
            (Some(first), Some(last)) => first.source.start..last.source.end,
            _ => range,
        }
    }

    /// Whether a word continues across an offset. In scripts without spaces none does.
    pub fn is_within_word(&self, at: usize) -> bool {
        self.has_letter_before(at) && self.has_letter_at(at)
    }

    /// Whether a letter of a script with spaces ends at an offset.
    pub fn has_letter_before(&self, at: usize) -> bool {
        let last = self.text[..at].char_indices().next_back();
        last.is_some_and(|(at, _)| self.has_letter_at(at))
    }

    /// Whether a letter of a script with spaces begins at an offset.
    pub fn has_letter_at(&self, at: usize) -> bool {
        self.text[at..].starts_with(is_spaced_letter)
            && self.piece_at(at).is_none_or(|piece| piece.is_alphanumeric)
    }

    /// The piece that has this offset of the folded text; `None` if the text is its source.
    fn piece_at(&self, at: usize) -> Option<&Piece> {
        let after = self.pieces.partition_point(|piece| piece.at <= at);
        self.pieces.get(after.checked_sub(1)?)
    }
}

/// Whether folding would change no more than the case of ASCII letters.
fn is_folded(text: &str) -> bool {
    let mut previous = 0;
    text.bytes().all(|byte| {
        let is_repeated = std::mem::replace(&mut previous, byte) == byte;
        match byte {
            b' ' => !is_repeated,
            b'%' => false,
            _ => byte.is_ascii_graphic(),
        }
    })
}

/// The characters of a text with their bytes. Browsers decode percent escapes in a domain, too.
fn decoded(text: &str) -> impl Iterator<Item = (Range<usize>, char)> + '_ {
    let mut end = 0;
    std::iter::from_fn(move || {
        let (start, rest) = (end, &text[end..]);
        let first = rest.chars().next()?;
        let (character, bytes) = match escaped(rest) {
            Some(character) => (character, character.len_utf8() * ESCAPE_BYTES),
            None => (first, first.len_utf8()),
        };
        end += bytes;
        Some((start..end, character))
    })
}

/// The character that the percent escapes at the start of a text encode.
fn escaped(text: &str) -> Option<char> {
    // A character has up to four bytes, each with its own escape. They are added until they are
    // valid UTF-8. Anything else is no escape, and stays as it is.
    let mut utf8 = [0_u8; 4];
    let digit = |digit: &u8| char::from(*digit).to_digit(16);
    for (index, escape) in text.as_bytes().chunks(ESCAPE_BYTES).enumerate() {
        let [b'%', high, low] = escape else {
            return None;
        };
        *utf8.get_mut(index)? = u8::try_from(digit(high)? * 16 + digit(low)?).ok()?;
        if let Ok(character) = std::str::from_utf8(&utf8[..=index]) {
            return character.chars().next();
        }
    }
    None
}

/// Appends the folded form of one character with its marks.
fn push_folded(text: &mut String, piece: &str) {
    if piece.is_ascii() || piece.starts_with(PHRASES) {
        return text.push_str(piece);
    }
    let mapper = Uts46MapperBorrowed::new();
    for character in mapper.map_normalize(piece.chars()) {
        // Domains keep these two letters, but case folding does not.
        match character {
            'ß' => text.push_str("ss"),
            'ς' => text.push('σ'),
            _ => text.push(character),
        }
    }
}

/// White space, and the fillers of Korean, which look like it.
fn is_blank(character: char) -> bool {
    character.is_whitespace()
        || matches!(character, '\u{115F}' | '\u{1160}' | '\u{3164}' | '\u{FFA0}')
}

fn is_invisible(character: char) -> bool {
    let ignorable = CodePointSetData::new::<DefaultIgnorableCodePoint>();
    let is_hidden =
        character.is_control() || (!character.is_ascii() && ignorable.contains(character));
    is_hidden && !is_blank(character)
}

/// The marks that strike through, underline or frame a letter. They leave its word readable.
fn is_decoration(character: char) -> bool {
    matches!(
        character,
        '\u{305}' | '\u{332}'..='\u{338}' | '\u{489}' | '\u{20DD}'..='\u{20E0}'
    )
}

fn is_mark(character: char) -> bool {
    let category = CodePointMapData::<GeneralCategory>::new().get(character);
    GeneralCategoryGroup::Mark.contains(category)
}

/// Whether NFKC may compose a character with the previous one.
fn is_attached(character: char) -> bool {
    match character {
        '\0'..='\x7F' => false,
        // Vowels and final consonants of Korean, and the half-width marks of kana.
        '\u{1161}'..='\u{11FF}' | '\u{314F}'..='\u{3163}' | '\u{FF9E}' | '\u{FF9F}' => true,
        _ => is_mark(character),
    }
}

/// Whether a folded character is part of a word, in a script with spaces between words.
fn is_spaced_letter(character: char) -> bool {
    // The line-break classes of scripts such as Thai, Chinese and Japanese. A filter matches
    // anywhere in them, because their words have no visible ends.
    const WITHOUT_SPACES: [LineBreak; 4] = [
        LineBreak::ComplexContext,
        LineBreak::ConditionalJapaneseStarter,
        LineBreak::Ideographic,
        LineBreak::Nonstarter,
    ];
    if character.is_ascii() {
        return character.is_ascii_alphanumeric();
    }
    let line_break = CodePointMapData::<LineBreak>::new().get(character);
    (character.is_alphanumeric() || is_mark(character)) && !WITHOUT_SPACES.contains(&line_break)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_character_folds_to_more_than_six() {
        for character in '\0'..='\u{1FFFF}' {
            let length = Folded::new(&character.to_string()).as_str().chars().count();
            assert!(length <= 6, "{character:?} folds to {length}");
        }
    }

    #[test]
    fn line_of_ascii_is_not_copied() {
        let folded = Folded::new("See you at 5, OK?");
        assert!(matches!(folded.text, Cow::Borrowed(_)));
        assert_eq!(folded.pieces.capacity(), 0);
    }
}
