//! The emoji for the names that Slack and Mattermost write, such as `+1`.
//!
//! Their exports have names in reactions and texts, while Carillon stores the emoji itself. A name
//! may end with skin tones: `clap::skin-tone-3` in Slack, `clap_light_skin_tone` in Mattermost. An
//! emoji with two people can have two tones.

use std::collections::HashMap;
use std::sync::LazyLock;

use emojis::Emoji;

/// The skin tones, from light to dark. Slack numbers them from 2.
const TONES: [char; 5] = [
    '\u{1F3FB}',
    '\u{1F3FC}',
    '\u{1F3FD}',
    '\u{1F3FE}',
    '\u{1F3FF}',
];
/// Mattermost's suffixes for skin tones. Those that end with another one come first.
const TONE_SUFFIXES: [(&str, char); 5] = [
    ("_medium_light_skin_tone", TONES[1]),
    ("_medium_dark_skin_tone", TONES[3]),
    ("_light_skin_tone", TONES[0]),
    ("_medium_skin_tone", TONES[2]),
    ("_dark_skin_tone", TONES[4]),
];
/// Separates a name from its skin tones in Slack.
pub(crate) const TONE_SEPARATOR: &str = "::skin-tone-";

/// Common names of Slack that GitHub and Unicode lack, or have for another emoji.
const ALIASES: [(&str, &str); 16] = [
    ("simple_smile", "🙂"),
    ("hugging_face", "🤗"),
    ("robot_face", "🤖"),
    ("unicorn_face", "🦄"),
    ("face_palm", "🤦"),
    ("face_with_cowboy_hat", "🤠"),
    ("smiling_face_with_3_hearts", "🥰"),
    ("white_frowning_face", "☹\u{FE0F}"),
    ("the_horns", "🤘"),
    ("spock-hand", "🖖"),
    ("i_love_you_hand_sign", "🤟"),
    ("large_green_circle", "🟢"),
    ("large_yellow_circle", "🟡"),
    ("large_orange_circle", "🟠"),
    ("satellite", "🛰\u{FE0F}"),
    ("ladybug", "🐞"),
];

/// The emoji by their names in Unicode, in lower case and with underscores between the words.
static BY_NAME: LazyLock<HashMap<String, &'static Emoji>> = LazyLock::new(|| {
    let key = |emoji: &Emoji| {
        let words = emoji.name().split(|letter: char| !letter.is_alphanumeric());
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        words.join("_").to_lowercase()
    };
    emojis::iter().map(|emoji| (key(emoji), emoji)).collect()
});

/// Returns the emoji with this name, or `None` for a custom or unknown one.
pub(crate) fn named(name: &str) -> Option<&'static str> {
    let (name, mut tones) = split_tones(name);
    // Unicode writes two equal tones as one in some emoji, so both sides are compared without
    // repetitions.
    tones.dedup();
    let plain = without_tone(name)?;
    // If the emoji has no form with these tones, try the first tone alone, and then none.
    let toned = with_tones(plain, &tones).or_else(|| with_tones(plain, tones.get(..1)?));
    Some(toned.unwrap_or(plain).as_str())
}

/// Looks a name up: in `ALIASES`, in GitHub's short codes, in Unicode's names, and as a flag.
fn without_tone(name: &str) -> Option<&'static Emoji> {
    if let Some((_, emoji)) = ALIASES.iter().find(|(alias, _)| *alias == name) {
        return emojis::get(emoji);
    }
    let key = name.replace('-', "_");
    emojis::get_by_shortcode(name)
        .or_else(|| emojis::get_by_shortcode(&key))
        .or_else(|| BY_NAME.get(&key).copied())
        .or_else(|| flag(key.strip_prefix("flag_")?))
}

/// A flag consists of the regional indicators for the letters of a country's code.
fn flag(country: &str) -> Option<&'static Emoji> {
    let indicator = |letter: char| {
        ('\u{1F1E6}'..='\u{1F1FF}').nth(('a'..='z').position(|other| other == letter)?)
    };
    let indicators: Option<String> = country.chars().map(indicator).collect();
    emojis::get(&indicators?)
}

fn with_tones(plain: &'static Emoji, tones: &[char]) -> Option<&'static Emoji> {
    plain.skin_tones()?.find(|form| {
        let letters = form.as_str().chars();
        let mut own: Vec<char> = letters.filter(|letter| TONES.contains(letter)).collect();
        own.dedup();
        own == tones
    })
}

/// Returns the reaction for a name: its emoji, or `:name:` if it has none.
pub(crate) fn reaction(name: &str) -> String {
    named(name).map_or_else(|| format!(":{name}:"), str::to_owned)
}

/// Separates a name from its skin tones, at most two. Invalid tones are dropped.
fn split_tones(name: &str) -> (&str, Vec<char>) {
    if let Some((name, numbers)) = name.split_once(TONE_SEPARATOR) {
        let tone = |number: &str| TONES.get(number.parse::<usize>().ok()?.checked_sub(2)?);
        let tones = numbers.split('-').take(2).filter_map(tone);
        return (name, tones.copied().collect());
    }
    let (mut name, mut tones) = (name, Vec::new());
    while tones.len() < 2
        && let Some((suffix, tone)) = TONE_SUFFIXES.iter().find(|(end, _)| name.ends_with(end))
    {
        name = &name[..name.len() - suffix.len()];
        tones.insert(0, *tone);
    }
    (name, tones)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_emoji_with_their_skin_tones() {
        for (name, expected) in [
            ("+1", "👍"),
            ("thinking_face", "🤔"),
            ("-1", "👎"),
            ("star-struck", "🤩"),
            ("the_horns::skin-tone-2", "🤘🏻"),
            ("flag-de", "🇩🇪"),
            ("flag-zz", ":flag-zz:"),
            ("clap::skin-tone-3", "👏🏼"),
            ("+1_medium_dark_skin_tone", "👍🏾"),
            ("man-shrugging::skin-tone-6", "🤷🏿\u{200D}♂\u{FE0F}"),
            ("handshake::skin-tone-3-2", "🫱🏼\u{200D}🫲🏻"),
            ("tada::skin-tone-2", "🎉"),
            ("clap::skin-tone-1", "👏"),
            ("party_parrot", ":party_parrot:"),
        ] {
            assert_eq!(reaction(name), expected, "{name}");
        }
        for (alias, _) in ALIASES {
            assert!(named(alias).is_some(), "{alias}");
        }
    }
}
