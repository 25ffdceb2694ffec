//! One form for each emoji, because keyboards and systems write the same one differently.
//!
//! Reactions are compared by their bytes. Without one form, a heart with and without U+FE0F would
//! be two reactions with separate counts. A reaction may also be a name, such as `+1`, which stays
//! as it is.

use carillon_api::error::{Failure, Reason};
use carillon_core::timeline::annotations::Reaction;
use icu_properties::CodePointSetData;
use icu_properties::props::{Emoji, EmojiComponent, EmojiModifier, EmojiPresentation};

/// Shows the character before it as text.
const TEXT_SELECTOR: char = '\u{FE0E}';
/// Shows the character before it as an emoji.
const EMOJI_SELECTOR: char = '\u{FE0F}';
/// Makes a keycap of the digit before it.
const KEYCAP: char = '\u{20E3}';

/// Parses a reaction. All calls use this function, so that they agree on the form of an emoji.
pub fn reaction(text: &str) -> Result<Reaction, Failure> {
    Reaction::parse(fully_qualified(text))
        .map_err(|error| Failure::new(Reason::InvalidReaction, error.to_string()))
}

/// Returns emoji in their fully qualified form, and any other text unchanged.
///
/// In this form, the emoji selector follows each character that is text by default, unless a skin
/// tone follows it (Unicode Technical Standard #51, ED-18a).
fn fully_qualified(text: &str) -> String {
    let emoji = CodePointSetData::new::<Emoji>();
    let components = CodePointSetData::new::<EmojiComponent>();
    let skin_tones = CodePointSetData::new::<EmojiModifier>();
    let emoji_by_default = CodePointSetData::new::<EmojiPresentation>();

    // All selectors are removed, and the loop adds those that belong. One character that is no part
    // of an emoji leaves the whole text unchanged.
    let characters = text.chars();
    let characters = characters.filter(|letter| ![TEXT_SELECTOR, EMOJI_SELECTOR].contains(letter));
    let mut characters = characters.peekable();
    let mut qualified = String::new();
    while let Some(character) = characters.next() {
        let next = characters.peek().copied();
        // Digits are parts of emoji, too, but `100` is a name.
        let is_name = character.is_ascii() && next != Some(KEYCAP);
        let is_emoji = emoji.contains(character);
        if is_name || !(is_emoji || components.contains(character)) {
            return text.to_owned();
        }
        qualified.push(character);
        let has_skin_tone = next.is_some_and(|next| skin_tones.contains(next));
        if is_emoji && !emoji_by_default.contains(character) && !has_skin_tone {
            qualified.push(EMOJI_SELECTOR);
        }
    }
    qualified
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_make_no_difference() {
        let rows = [
            // A heart.
            ("\u{2764}", "\u{2764}\u{FE0F}"),
            ("\u{2764}\u{FE0E}", "\u{2764}\u{FE0F}"),
            // A thumb, which is an emoji by default.
            ("\u{1F44D}\u{FE0F}", "\u{1F44D}"),
            // A finger with a skin tone.
            ("\u{261D}\u{FE0F}\u{1F3FD}", "\u{261D}\u{1F3FD}"),
            // A keycap.
            ("1\u{20E3}", "1\u{FE0F}\u{20E3}"),
            // A rainbow flag, an eye in a speech bubble, and a flag of a country.
            (
                "\u{1F3F3}\u{200D}\u{1F308}",
                "\u{1F3F3}\u{FE0F}\u{200D}\u{1F308}",
            ),
            (
                "\u{1F441}\u{FE0F}\u{200D}\u{1F5E8}",
                "\u{1F441}\u{FE0F}\u{200D}\u{1F5E8}\u{FE0F}",
            ),
            ("\u{1F1E9}\u{1F1EA}", "\u{1F1E9}\u{1F1EA}"),
        ];
        for (typed, expected) in rows {
            assert_eq!(fully_qualified(typed), expected, "{typed}");
            assert_eq!(fully_qualified(expected), expected, "{expected}");
        }
    }

    #[test]
    fn skin_tones_and_names_stay() {
        for text in [
            "\u{1F44D}",
            "\u{1F44D}\u{1F3FB}",
            "\u{1F44D}\u{1F3FF}",
            "+1",
            "100",
            "#",
            "<3",
            "acme.wave",
            "I \u{2764} it",
        ] {
            assert_eq!(fully_qualified(text), text);
        }
    }
}
