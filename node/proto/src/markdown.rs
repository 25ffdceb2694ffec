//! The text of a content for places that cannot render Markdown: notifications and previews.

use pulldown_cmark::{Event, Options, Parser, TagEnd};

use crate::v1::Content;

/// Maximum length of the Markdown that a preview reads, in bytes.
const PARSED_BYTES_MAX: usize = 4_096;

impl Content {
    /// The text. Of Markdown, only the words of its beginning, in one line.
    pub fn preview_text(&self) -> String {
        if !self.markdown {
            return self.text.clone();
        }
        let start = &self.text[..self.text.floor_char_boundary(PARSED_BYTES_MAX)];
        let options = Options::ENABLE_TABLES | Options::ENABLE_TASKLISTS;
        let mut words = String::new();
        for event in Parser::new_ext(start, options) {
            match event {
                // Removes the marks of strikethrough here. The parser's option for it would also
                // take single tildes, which mean "about".
                Event::Text(text) => words.extend(text.split("~~")),
                Event::Code(text) | Event::Html(text) | Event::InlineHtml(text) => {
                    words.push_str(&text);
                }
                // Inline tags may lie within a word, so they add nothing. All other events separate
                // words.
                Event::Start(tag) if is_inline(tag.to_end()) => {}
                Event::End(tag) if is_inline(tag) => {}
                _ => words.push(' '),
            }
        }
        Vec::from_iter(words.split_whitespace()).join(" ")
    }
}

fn is_inline(tag: TagEnd) -> bool {
    matches!(tag, TagEnd::Emphasis | TagEnd::Strong | TagEnd::Link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preview_of_markdown_has_only_its_words() {
        let text =
            "# Menu\n- **Soup**, `a*b`\n  - [more](https://example.com)\n\n|x|y|\n|-|-|\n|1|2|";
        let mut content = Content::plain(text);
        assert_eq!(content.preview_text(), text);
        content.markdown = true;
        assert_eq!(content.preview_text(), "Menu Soup, a*b more x y 1 2");
        content.text = "~~old~~ (~$50) (~$45)".to_owned();
        assert_eq!(content.preview_text(), "old (~$50) (~$45)");
        content.text = "東".repeat(PARSED_BYTES_MAX);
        assert_eq!(content.preview_text(), "東".repeat(PARSED_BYTES_MAX / 3));
    }
}
