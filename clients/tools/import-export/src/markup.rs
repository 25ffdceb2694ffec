//! Turns Slack's markup and Mattermost's Markdown into a text with styles and mentions.
//!
//! Both chats show what they cannot parse as it was typed, and so does this module. Lists, tables
//! and headings have no style in Carillon, and stay as they were typed.
//!
//! An import calls it for each message. At each character, the converter tries the element that may
//! start there, and else copies the character. Markers vanish, and a *style* records the range:
//! `a *b*` in Slack becomes the text `a b`, with bold at 2 for a length of 1. Ranges count UTF-16
//! code units.

use std::collections::{HashMap, HashSet};

use carillon_proto::limits::CONTENT_BYTES_MAX;
use carillon_proto::v1::text_style::Style;
use carillon_proto::v1::{self, Emphasis};

use crate::content::style_length;
use crate::emoji;

/// Size of a text at which the conversion ends, in bytes. Mentions expand to names, so a short
/// input can grow. No message keeps this much: a later step cuts the text, and reports the loss.
const TEXT_BYTES_MAX: usize = 2 * CONTENT_BYTES_MAX;
/// Maximum size of an emphasized part, in bytes. It bounds the search for the closing marker.
const EMPHASIS_BYTES_MAX: usize = 4_096;
const FENCE: &str = "```";
/// `&amp;` must be last: `unescaped` replaces in this order, and `&amp;lt;` must become `&lt;`.
const ENTITIES: [(&str, &str); 3] = [("&lt;", "<"), ("&gt;", ">"), ("&amp;", "&")];

/// A markup, with the names that its references need.
#[derive(Clone, Copy)]
pub(crate) enum Markup<'a> {
    /// The names of users and channels, by id.
    Slack {
        users: &'a HashMap<String, String>,
        channels: &'a HashMap<String, String>,
    },
    /// The users whom `@name` can mention.
    Markdown(&'a HashSet<String>),
}

impl Markup<'_> {
    /// Converts a text.
    pub fn content(self, marked: &str) -> v1::Content {
        let mut converter = Converter {
            markup: self,
            content: v1::Content::default(),
            length: 0,
        };
        // The text begins a line, so it can begin with a quote.
        converter.convert(marked, '\n');
        let mut content = converter.content;
        content.mentioned_user_ids.sort_unstable();
        content.mentioned_user_ids.dedup();
        content
    }

    fn is_slack(self) -> bool {
        matches!(self, Self::Slack { .. })
    }
}

/// Replaces the three HTML entities that Slack uses.
pub(crate) fn unescaped(words: &str) -> String {
    let replace = |words: String, &(entity, letter): &(&str, &str)| words.replace(entity, letter);
    ENTITIES.iter().fold(words.to_owned(), replace)
}

/// The methods for elements convert the one at the start of `rest`, and return its size in bytes.
/// They return `None`, and change nothing, if it is not there.
struct Converter<'a> {
    markup: Markup<'a>,
    content: v1::Content,
    /// The length of the text, in the unit of styles.
    length: u32,
}

impl Converter<'_> {
    fn push(&mut self, words: &str) {
        self.content.text.push_str(words);
        self.length = self.length.saturating_add(style_length(words));
    }

    /// Gives a style to the text from `start` on.
    fn style_from(&mut self, start: u32, style: Style) {
        if self.length > start {
            self.content.styles.push(v1::TextStyle {
                start,
                length: self.length - start,
                style: Some(style),
            });
        }
    }

    /// Converts a text that follows the character `previous`.
    fn convert(&mut self, marked: &str, previous: char) {
        self.each_element(marked, previous, Self::element);
    }

    /// Copies `rest`, and lets `element` convert what it recognises. After an element, `previous`
    /// is a space: another element may follow at once, but no quote.
    fn each_element(
        &mut self,
        mut rest: &str,
        mut previous: char,
        element: fn(&mut Self, &str, char) -> Option<usize>,
    ) {
        while let Some(letter) = rest.chars().next()
            && self.content.text.len() < TEXT_BYTES_MAX
        {
            if let Some(bytes) = element(self, rest, previous) {
                (rest, previous) = (&rest[bytes..], ' ');
            } else {
                self.push(&rest[..letter.len_utf8()]);
                (rest, previous) = (&rest[letter.len_utf8()..], letter);
            }
        }
    }

    fn element(&mut self, rest: &str, previous: char) -> Option<usize> {
        let (is_slack, starts_word) = (self.markup.is_slack(), !previous.is_alphanumeric());
        let quote = if is_slack { "&gt;" } else { ">" };
        match rest.as_bytes()[0] {
            b'&' | b'>' if previous == '\n' && rest.starts_with(quote) => self.quote(rest, quote),
            b'&' | b'<' if is_slack => self.reference(rest),
            b'`' => self.code(rest),
            // Not within a word, as in `snake_case`, and not within a run of markers that has
            // failed.
            b'*' | b'_' | b'~' if starts_word && !rest.starts_with(previous) => self.emphasis(rest),
            // Not in `std::thread::spawn`.
            b':' if starts_word && previous != ':' => self.emoji(rest),
            b'h' if starts_word => self.address(rest),
            // `![…](…)` is an image, and stays as typed.
            b'[' if !is_slack && previous != '!' => self.link(rest),
            b'@' if starts_word => self.mention(rest),
            b'\\' if !is_slack && rest.as_bytes().get(1)?.is_ascii_punctuation() => {
                self.push(&rest[1..2]);
                Some(2)
            }
            _ => None,
        }
    }

    fn quote(&mut self, rest: &str, marker: &str) -> Option<usize> {
        let line = rest.split('\n').next()?;
        let (quoted, start) = (line[marker.len()..].trim_start(), self.length);
        if quoted.is_empty() {
            // A marker alone is no quote. In Slack it is still an entity.
            return self.reference(rest);
        }

        // With a space as `previous`, a further marker starts no quote. So a line of markers
        // cannot cause a deep recursion.
        self.convert(quoted, ' ');
        self.style_from(start, Style::Emphasis(Emphasis::Quote.into()));
        Some(line.len())
    }

    fn code(&mut self, rest: &str) -> Option<usize> {
        let marker = if rest.starts_with(FENCE) { FENCE } else { "`" };
        let (inner, _) = rest[marker.len()..].split_once(marker)?;
        // In Markdown, a single word after the opening fence names the language. Inline code must
        // end in its line.
        let is_language = |line: &str| !line.contains(' ') && !self.markup.is_slack();
        let (code, style) = match inner.split_once('\n') {
            Some(_) if marker != FENCE => return None,
            None if marker != FENCE => (inner, Style::Emphasis(Emphasis::Code.into())),
            Some((line, code)) if is_language(line) => {
                (code, Style::CodeLanguage(line.trim().to_owned()))
            }
            _ => (inner, Style::CodeLanguage(String::new())),
        };
        let (code, start) = (code.trim_matches('\n'), self.length);
        if code.is_empty() {
            return None;
        }
        // Code has no styles, but Slack escapes characters and wraps links there, too.
        self.each_element(code, ' ', |this, rest, _| this.reference(rest));
        self.style_from(start, style);
        Some(inner.len() + 2 * marker.len())
    }

    fn emphasis(&mut self, rest: &str) -> Option<usize> {
        let letter = rest.chars().next()?;
        let (marker, after) = rest.split_at(rest.len() - rest.trim_start_matches(letter).len());
        let emphases: &[Emphasis] = match (self.markup.is_slack(), marker) {
            (true, "*") | (false, "**" | "__") => &[Emphasis::Bold],
            (_, "_") | (false, "*") => &[Emphasis::Italic],
            (true, "~") | (false, "~~") => &[Emphasis::Strikethrough],
            (false, "***" | "___") => &[Emphasis::Bold, Emphasis::Italic],
            _ => return None,
        };
        let near = &after[..after.floor_char_boundary(EMPHASIS_BYTES_MAX)];
        let line = near.split('\n').next()?;
        // A closing marker follows no space, is not part of a longer run, and ends a word.
        let closes = |end: &usize| {
            let (inner, next) = (&line[..*end], &after[end + marker.len()..]);
            !inner.ends_with(|last: char| last == letter || last.is_whitespace())
                && !next.starts_with(|first: char| first == letter || first.is_alphanumeric())
        };
        if line.starts_with(char::is_whitespace) {
            return None;
        }
        let end = line.match_indices(marker).map(|(at, _)| at).find(closes)?;
        let start = self.length;
        self.convert(&line[..end], ' ');
        for emphasis in emphases {
            self.style_from(start, Style::Emphasis((*emphasis).into()));
        }
        Some(end + 2 * marker.len())
    }

    /// `:name:`. The name of a custom emoji stays.
    fn emoji(&mut self, rest: &str) -> Option<usize> {
        let name_end = |start: usize| {
            let is_other =
                |letter: char| !letter.is_ascii_alphanumeric() && !"_+-".contains(letter);
            let end = start + rest[start..].find(is_other)?;
            (end > start && rest[end..].starts_with(':')).then_some(end)
        };
        let mut end = name_end(1)?;
        if rest[end..].starts_with(emoji::TONE_SEPARATOR) {
            end = name_end(end + emoji::TONE_SEPARATOR.len()).unwrap_or(end);
        }
        self.push(&emoji::reaction(&rest[1..end]));
        Some(end + 1)
    }

    /// An address without markup. Its underscores and colons mean nothing.
    fn address(&mut self, rest: &str) -> Option<usize> {
        if !rest.starts_with("http://") && !rest.starts_with("https://") {
            return None;
        }
        let is_end = |letter: char| letter.is_whitespace() || letter == '<';
        let address = rest.split(is_end).next()?;
        self.each_element(address, ' ', |this, rest, _| this.reference(rest));
        Some(address.len())
    }

    /// Markdown's `[label](address)`.
    fn link(&mut self, rest: &str) -> Option<usize> {
        let label = rest[1..].split(['[', ']']).next()?;
        let after = rest[1 + label.len()..].strip_prefix("](")?;
        let address = after.split(['(', ')', ' ', '\n']).next()?;
        if label.is_empty() || address.is_empty() || !after[address.len()..].starts_with(')') {
            return None;
        }
        let start = self.length;
        self.convert(label, ' ');
        self.style_from(start, Style::LinkUrl(address.to_owned()));
        Some(label.len() + address.len() + "[]()".len())
    }

    /// Markdown's `@name`.
    fn mention(&mut self, rest: &str) -> Option<usize> {
        const PUNCTUATION: [char; 3] = ['.', '-', '_'];
        let Markup::Markdown(users) = self.markup else {
            return None;
        };
        let is_other =
            |letter: char| !letter.is_ascii_alphanumeric() && !PUNCTUATION.contains(&letter);
        let mut name = rest[1..].split(is_other).next()?.to_ascii_lowercase();
        // A name may end with punctuation, but so may the sentence, as in `@ida.`.
        if !users.contains(&name) {
            name.truncate(name.trim_end_matches(PUNCTUATION).len());
        }
        let (bytes, start) = (1 + name.len(), self.length);
        if matches!(name.as_str(), "all" | "channel" | "here") {
            self.content.mentions_all = true;
            self.push(&rest[..bytes]);
        } else {
            let user = users.get(&name)?;
            self.push(&rest[..bytes]);
            self.mention_from(start, user);
        }
        Some(bytes)
    }

    fn mention_from(&mut self, start: u32, user: &str) {
        self.content.mentioned_user_ids.push(user.to_owned());
        self.style_from(start, Style::UserId(user.to_owned()));
    }

    /// Slack's `&amp;`, `<@U1>`, `<#C1|general>`, `<!channel>` and `<https://…|here>`.
    fn reference(&mut self, rest: &str) -> Option<usize> {
        let Markup::Slack { users, channels } = self.markup else {
            return None;
        };
        if let Some((entity, letter)) = ENTITIES.iter().find(|(name, _)| rest.starts_with(name)) {
            self.push(letter);
            return Some(entity.len());
        }
        let mark = rest.strip_prefix('<')?.split(['<', '>']).next()?;
        rest[1 + mark.len()..].strip_prefix('>')?;
        let (target, label) = mark.split_once('|').unwrap_or((mark, ""));
        let label_or = |other: &str| unescaped(if label.is_empty() { other } else { label });
        let start = self.length;
        match target.split_at_checked(1)? {
            (_, "") => return None,
            ("@", user) => {
                let name = users.get(user).cloned().unwrap_or_else(|| label_or(user));
                self.push(&format!("@{name}"));
                self.mention_from(start, user);
            }
            ("#", channel) => {
                let name = channels.get(channel).map_or(channel, String::as_str);
                self.push(&format!("#{}", label_or(name)));
            }
            // A date has its readable form as the label.
            ("!", date) if date.starts_with("date^") => self.push(&label_or(date)),
            ("!", mention) => {
                self.content.mentions_all |= matches!(mention, "channel" | "here" | "everyone");
                self.push(&format!("@{}", label_or(mention).trim_start_matches('@')));
            }
            _ if target.contains(':') && !target.contains(' ') => {
                self.push(&label_or(target));
                self.style_from(start, Style::LinkUrl(unescaped(target)));
            }
            _ => return None,
        }
        Some(mark.len() + "<>".len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the text, and each style with the words that have it.
    fn described(content: &v1::Content) -> String {
        let units: Vec<u16> = content.text.encode_utf16().collect();
        let mut described = content.text.clone();
        for style in &content.styles {
            let words = &units[style.start as usize..][..style.length as usize];
            let name = match style.style.clone().expect("a style") {
                Style::Emphasis(number) => {
                    format!("{:?}", Emphasis::try_from(number).expect("an emphasis"))
                }
                Style::LinkUrl(url) => url,
                Style::UserId(id) | Style::GroupId(id) => id,
                Style::CodeLanguage(language) => format!("block{language}"),
            };
            described += &format!(" | {name}={}", String::from_utf16_lossy(words));
        }
        described
    }

    fn slack(marked: &str, name: &str) -> v1::Content {
        let users = &HashMap::from([("U1".to_owned(), name.to_owned())]);
        let channels = &HashMap::new();
        Markup::Slack { users, channels }.content(marked)
    }

    #[test]
    fn slack_markup_becomes_styles() {
        for (marked, expected) in [
            (
                ":tada: *a _b_* ~c~",
                "🎉 a b c | Italic=b | Bold=a b | Strikethrough=c",
            ),
            (
                "<@U1> <#C1|general> &amp; 1 &lt; 2 <",
                "@Ann #general & 1 < 2 < | U1=@Ann",
            ),
            (
                "<https://a.example?a&amp;b|see>",
                "see | https://a.example?a&b=see",
            ),
            ("&gt; so\n`*a* &lt;`", "so\n*a* < | Quote=so | Code=*a* <"),
            ("```a\nb```", "a\nb | block=a\nb"),
            (":clap::skin-tone-3::mine::+1:", "👏🏼:mine:👍"),
        ] {
            assert_eq!(described(&slack(marked, "Ann")), expected);
        }
        for same in [
            "2*3*4 * 5",
            "snake_case_name __init__",
            "std::thread::spawn 1:100:2",
        ] {
            assert_eq!(described(&slack(same, "Ann")), same);
        }
        let content = slack("<@U1> <@U1> <!here>", "Ann");
        assert_eq!(content.mentioned_user_ids, ["U1"]);
        assert!(content.mentions_all);
    }

    #[test]
    fn markdown_becomes_styles() {
        let users = HashSet::from(["ida".to_owned()]);
        for (marked, expected) in [
            (
                "**a** *b* ~~c~~ \\*d\\*",
                "a b c *d* | Bold=a | Italic=b | Strikethrough=c",
            ),
            ("@Ida. @max a@ida", "@Ida. @max a@ida | ida=@Ida"),
            (
                "[see](https://a) https://b/_c_/",
                "see https://b/_c_/ | https://a=see",
            ),
            ("```rust\nlet _a_;\n```", "let _a_; | blockrust=let _a_;"),
        ] {
            let content = Markup::Markdown(&users).content(marked);
            assert_eq!(described(&content), expected);
        }
    }

    #[test]
    fn mentions_do_not_multiply_a_long_name() {
        let content = slack(&"<@U1>".repeat(100), &"n".repeat(100_000));
        assert!(content.text.len() < 2 * TEXT_BYTES_MAX);
    }
}
