//! Normalization of characters: the letters by which the index represents a character, and whether
//! they form words.
//!
//! The letters of a character do not depend on its neighbours. So a search finds a text whether it
//! is composed or decomposed. macOS, for example, decomposes file names.
//!
//! Messages and queries both pass through this, so `É`, `é` and `e` find each other, and `ß` finds
//! `ss`. The code that splits words decides by the [`LetterKind`] where a word ends.
//!
//! Stored indexes contain these letters. So a change of any result needs a new `FORMAT` of the
//! index, which makes nodes rebuild it. Otherwise queries would miss older messages.

use std::sync::LazyLock;

use icu_normalizer::DecomposingNormalizerBorrowed;
use icu_properties::props::{ExtendedPictographic, GeneralCategory, GeneralCategoryGroup};
use icu_properties::{CodePointMapData, CodePointSetData};

/// The role of a letter in a word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LetterKind {
    /// One of several letters of a word.
    Word,
    /// A word of its own: a letter of a script without spaces between words, or an emoji.
    Alone,
    /// Part of the previous letter.
    Attached,
    /// The end of a word.
    #[default]
    Between,
}

/// The letters of one character. Empty for a character that users do not type.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Letters {
    letters: [(char, LetterKind); LETTERS_MAX],
    length: u8,
}

/// Maximum number of letters of one character; further ones are dropped. ﷺ would have 18, but users
/// never type them in full.
const LETTERS_MAX: usize = 4;

/// Characters below this one have a precomputed table. It covers the common alphabets and kana, and
/// ends before Chinese characters and Korean syllables. The value affects only speed and memory.
const TABLE_END: u32 = 0x3100;

static LETTERS: LazyLock<Vec<Letters>> = LazyLock::new(|| {
    let letters = |number| char::from_u32(number).map_or_else(Letters::default, Letters::find);
    (0..TABLE_END).map(letters).collect()
});

impl Letters {
    /// Returns the letters of a character.
    pub fn of(character: char) -> Self {
        match u32::from(character) {
            number if number < TABLE_END => LETTERS[number as usize],
            // Chinese characters stay unchanged.
            0x4E00..=0x9FFF => Self::default().with(character, LetterKind::Alone),
            syllable @ 0xAC00..=0xD7A3 => Self::korean(syllable - 0xAC00),
            _ => Self::find(character),
        }
    }

    /// Returns the letters of a Korean syllable by its number, equal to the result of
    /// [`Self::find`].
    fn korean(syllable: u32) -> Self {
        // Unicode numbers the syllables by 19 first consonants, 21 vowels and 28 endings, of which
        // 0 is none. So `vowel` still includes the consonant. The constants are the bases of the
        // three kinds of letters.
        let (vowel, end) = (syllable / 28, syllable % 28);
        let parts = [
            (0x1100 + vowel / 21, LetterKind::Alone),
            (0x1161 + vowel % 21, LetterKind::Attached),
            (0x11A7 + end, LetterKind::Attached),
        ];
        let count = if end == 0 { 2 } else { 3 };
        let letters = parts.into_iter().take(count);
        let letters = letters.filter_map(|(letter, kind)| Some((char::from_u32(letter)?, kind)));
        letters.fold(Self::default(), |letters, (letter, kind)| {
            letters.with(letter, kind)
        })
    }

    /// Returns the letters in order.
    pub fn iter(&self) -> impl Iterator<Item = (char, LetterKind)> + '_ {
        self.letters[..usize::from(self.length)].iter().copied()
    }

    /// Appends a letter, unless there are [`LETTERS_MAX`] already.
    fn with(mut self, letter: char, kind: LetterKind) -> Self {
        if let Some(entry) = self.letters.get_mut(usize::from(self.length)) {
            *entry = (letter, kind);
            self.length += 1;
        }
        self
    }

    /// Computes the letters: decomposed, in lower case, without accents. [`Self::of`] has shortcuts
    /// for it.
    fn find(character: char) -> Self {
        // Single Korean letters, as in ㅋㅋㅋ, are not parts of syllables.
        if ('\u{3131}'..='\u{318E}').contains(&character) {
            return Self::default().with(character, LetterKind::Alone);
        }
        let normalizer = const { DecomposingNormalizerBorrowed::new_nfkd() };
        normalizer
            .normalize_iter(std::iter::once(character))
            .flat_map(char::to_lowercase)
            // Decomposes again, because the lower-case letter may have an accent.
            .flat_map(|letter| normalizer.normalize_iter(std::iter::once(letter)))
            .filter(|letter| !is_ignored(*letter))
            .fold(Self::default(), |letters, letter| {
                let plain = plain(letter);
                if plain.is_empty() {
                    return letters.with(letter, kind_of(letter));
                }
                let add = |letters: Self, letter| letters.with(letter, LetterKind::Word);
                plain.chars().fold(letters, add)
            })
    }
}

/// Returns what users type instead of a letter. Empty for most letters.
fn plain(letter: char) -> &'static str {
    match letter {
        'ß' => "ss",
        'æ' => "ae",
        'œ' => "oe",
        'ø' => "o",
        'đ' | 'ð' => "d",
        'þ' => "th",
        'ł' => "l",
        'ħ' => "h",
        'ŧ' => "t",
        'ı' => "i",
        'ς' => "σ",
        // Letters of Arabic and Persian that keyboards confuse.
        'ى' | 'ی' => "ي",
        'ک' => "ك",
        'ة' => "ه",
        digit => DIGITS[usize::from(digit_value(digit))],
    }
}

/// The ASCII digit for each result of [`digit_value`]. The empty text is for all other characters.
const DIGITS: [&str; 11] = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9", ""];

/// The zeros of Arabic, Persian, N'Ko, Devanagari, Bengali, Thai, Lao, Burmese and Khmer.
/// The other nine digits follow each of them.
const ZEROS: [char; 9] = [
    '\u{0660}', '\u{06F0}', '\u{07C0}', '\u{0966}', '\u{09E6}', '\u{0E50}', '\u{0ED0}', '\u{1040}',
    '\u{17E0}',
];

/// Returns the value of a non-ASCII digit, or 10 for any other character.
fn digit_value(letter: char) -> u8 {
    let value = |zero: &char| u32::from(letter).checked_sub(u32::from(*zero));
    let mut values = ZEROS.iter().filter_map(value);
    let found = values.find(|value| *value < 10).unwrap_or(10);
    u8::try_from(found).unwrap_or(10)
}

/// Accents, points and signs that users often do not type or that are invisible.
fn is_ignored(letter: char) -> bool {
    matches!(letter,
        // Accents of Latin, Greek and Cyrillic.
        '\u{0300}'..='\u{036F}' | '\u{0483}'..='\u{0489}' | '\u{1AB0}'..='\u{1AFF}'
        | '\u{1DC0}'..='\u{1DFF}' | '\u{20D0}'..='\u{20FF}' | '\u{FE20}'..='\u{FE2F}'
        // Vowel points of Hebrew and Arabic, and the character that stretches Arabic words.
        | '\u{0591}'..='\u{05BD}' | '\u{05BF}'..='\u{05C7}' | '\u{0610}'..='\u{061A}'
        | '\u{0640}' | '\u{064B}'..='\u{065F}' | '\u{0670}' | '\u{06D6}'..='\u{06ED}'
        // Line breaks, text directions, joiners, and variants of emoji.
        | '\u{00AD}' | '\u{200B}'..='\u{200F}' | '\u{202A}'..='\u{202E}'
        | '\u{2060}'..='\u{2069}' | '\u{FEFF}' | '\u{FE00}'..='\u{FE0F}'
        | '\u{1F3FB}'..='\u{1F3FF}' | '\u{E0000}'..='\u{E01EF}')
}

/// Returns the role of a letter that is already normalized.
fn kind_of(letter: char) -> LetterKind {
    let category = CodePointMapData::<GeneralCategory>::new().get(letter);
    match letter {
        // The vowels and the final consonants of Korean syllables, and the marks of kana, some of
        // them half-width.
        '\u{1160}'..='\u{11FF}' | '\u{3099}' | '\u{309A}' => LetterKind::Attached,
        _ if GeneralCategoryGroup::Mark.contains(category) => LetterKind::Attached,
        _ if !letter.is_alphanumeric() => {
            // The second range has the letters that form flags.
            let is_emoji = CodePointSetData::new::<ExtendedPictographic>().contains(letter)
                || ('\u{1F1E6}'..='\u{1F1FF}').contains(&letter);
            if is_emoji {
                LetterKind::Alone
            } else {
                LetterKind::Between
            }
        }
        // Thai and Lao; Burmese; Korean syllables; Khmer.
        '\u{0E00}'..='\u{0EFF}'
        | '\u{1000}'..='\u{109F}'
        | '\u{1100}'..='\u{115F}'
        | '\u{1780}'..='\u{17FF}'
        // Chinese and Japanese.
        | '\u{3005}'..='\u{3007}'
        | '\u{3040}'..='\u{31FF}'
        | '\u{3400}'..='\u{4DBF}'
        | '\u{4E00}'..='\u{9FFF}'
        | '\u{F900}'..='\u{FAFF}'
        | '\u{20000}'..='\u{3FFFF}' => LetterKind::Alone,
        _ => LetterKind::Word,
    }
}
