//! Makes text safe for a terminal, measures it, and wraps it into rows.
//!
//! All widths are those of ratatui, so rows never exceed the screen. The exception is a row
//! with a single character that is wider than the screen.
//!
//! A *cell* is one column of the terminal. A wide character, as in Chinese or an emoji, takes two.

use ratatui::buffer::CellWidth;
use ratatui::style::Style;
use ratatui::text::{Line, Span};
use unicode_segmentation::UnicodeSegmentation;

use crate::format;

/// Maximum number of combining marks on one character, such as accents. More would overlap other
/// rows.
const COMBINING_MARKS_MAX: usize = 4;
/// Characters that must not begin a row in Chinese and Japanese.
const CLOSING_PUNCTUATION: &str = "、。，．！？：；）」』】〕》…";

/// Makes control characters harmless, and removes characters that terminals draw in different
/// widths: joined emoji are separated, and skin tones are removed.
pub fn safe(text: &str) -> String {
    // This replaces control characters, such as that of an escape sequence, with U+FFFD.
    let printable = format::printable(text);
    let mut safe = String::with_capacity(printable.len());
    let mut marks = 0;
    let mut characters = printable.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            // Separators of lines and paragraphs.
            '\u{2028}' | '\u{2029}' => safe.push(' '),
            // The soft hyphen, three invisible spaces and joiners, and the skin tones.
            '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}' | '\u{1f3fb}'..='\u{1f3ff}' => {}
            // A zero-width joiner before a symbol joins emoji. Symbols start at U+2190, and the
            // scripts that need joiners, such as Devanagari, are below it.
            '\u{200d}' if characters.peek().is_some_and(|next| *next >= '\u{2190}') => {}
            _ if character != '\n' && width_of(character) == 0 => {
                marks += 1;
                if marks <= COMBINING_MARKS_MAX {
                    safe.push(character);
                }
            }
            _ => {
                marks = 0;
                safe.push(character);
            }
        }
    }
    safe
}

fn width_of(character: char) -> u16 {
    if character.is_control() {
        0
    } else {
        character.encode_utf8(&mut [0; 4]).cell_width()
    }
}

/// Returns the visible characters, each with its combining marks and its width in cells.
fn graphemes(text: &str) -> impl Iterator<Item = (&str, usize)> {
    let graphemes = text.graphemes(true);
    // Control characters are not drawn, and have no width.
    let visible = graphemes.filter(|symbol| !symbol.contains(char::is_control));
    visible.map(|symbol| (symbol, symbol.cell_width().into()))
}

/// Returns the width of a one-line text in cells.
pub fn width(text: &str) -> usize {
    graphemes(text).map(|(_, cells)| cells).sum()
}

/// Returns the beginning of a text, on one line with at most this many cells.
pub fn shorten(text: &str, cells: usize) -> String {
    let line = text.replace('\n', " ");
    if width(&line) <= cells {
        return line;
    }
    let mut short = String::new();
    let mut used = 0;
    for (symbol, symbol_cells) in graphemes(&line) {
        used += symbol_cells;
        // The last cell is for the ellipsis.
        if used >= cells {
            break;
        }
        short.push_str(symbol);
    }
    if cells > 0 {
        short.push('…');
    }
    short
}

/// One visible character.
struct Glyph<'a> {
    symbol: &'a str,
    style: Style,
    cells: usize,
}

impl Glyph<'_> {
    fn is_blank(&self) -> bool {
        self.symbol == " "
    }

    /// Whether a row may break before this glyph without a space. Chinese and Japanese have no
    /// spaces, and break between their wide characters.
    fn may_begin_row(&self) -> bool {
        self.cells > 1 && !CLOSING_PUNCTUATION.contains(self.symbol)
    }
}

/// Wraps text into rows of at most `cells`. Rows end after a space or around a wide character.
/// Longer words are cut. A newline in the text starts a new row.
pub fn wrap(spans: &[Span<'_>], cells: usize) -> Vec<Line<'static>> {
    let mut rows = Vec::new();
    let mut line: Vec<Glyph<'_>> = Vec::new();
    for span in spans {
        for (index, part) in span.content.split('\n').enumerate() {
            if index > 0 {
                wrap_line(&line, cells, &mut rows);
                line.clear();
            }
            let glyphs = graphemes(part).map(|(symbol, cells)| Glyph {
                symbol,
                style: span.style,
                cells,
            });
            line.extend(glyphs);
        }
    }
    wrap_line(&line, cells, &mut rows);
    rows
}

/// Wraps a line without newlines. The current row is `line[start..next]`, and has `used` cells.
/// Each row takes at least one glyph, so the loop ends even if no glyph fits.
fn wrap_line(line: &[Glyph<'_>], cells: usize, rows: &mut Vec<Line<'static>>) {
    let (mut start, mut used, mut next) = (0, 0, 0);
    // The last position at which the row can end without cutting a word.
    let mut row_end = None;
    while let Some(glyph) = line.get(next) {
        if next > start && glyph.may_begin_row() {
            row_end = Some(next);
        }
        if next > start && used + glyph.cells > cells {
            // A space at the end of a row is not visible.
            let end = if glyph.is_blank() {
                next
            } else {
                row_end.unwrap_or(next)
            };
            rows.push(row(&line[start..end]));
            start = if glyph.is_blank() { next + 1 } else { end };
            // The glyphs after the break move to the new row, so they are measured again.
            (used, next, row_end) = (0, start, None);
            continue;
        }
        used += glyph.cells;
        next += 1;
        // A row may end after a space, or between a wide character and a word.
        if glyph.is_blank() || (glyph.may_begin_row() && starts_word(line.get(next))) {
            row_end = Some(next);
        }
    }
    rows.push(row(&line[start.min(line.len())..]));
}

fn starts_word(glyph: Option<&Glyph<'_>>) -> bool {
    glyph.is_some_and(|glyph| glyph.symbol.chars().all(char::is_alphanumeric))
}

/// Joins the glyphs into one span for each run of the same style.
fn row(glyphs: &[Glyph<'_>]) -> Line<'static> {
    let mut spans: Vec<Span<'static>> = Vec::new();
    for glyph in glyphs {
        match spans.last_mut() {
            Some(last) if last.style == glyph.style => last.content.to_mut().push_str(glyph.symbol),
            _ => spans.push(Span::styled(glyph.symbol.to_owned(), glyph.style)),
        }
    }
    Line::from(spans)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(text: &str, cells: usize) -> Vec<String> {
        let rows = wrap(&[Span::raw(text)], cells);
        rows.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn text_wraps_between_words_and_around_wide_characters() {
        let table: [(&str, usize, &[&str]); 8] = [
            ("", 10, &[""]),
            ("one two three", 8, &["one two ", "three"]),
            ("one two", 7, &["one two"]),
            ("exactly ten", 7, &["exactly", "ten"]),
            ("abcdefgh", 3, &["abc", "def", "gh"]),
            ("a\n\nb", 5, &["a", "", "b"]),
            ("漢字漢。", 6, &["漢字", "漢。"]),
            ("漢", 1, &["漢"]),
        ];
        for (text, cells, expected) in table {
            assert_eq!(rows(text, cells), expected, "{text:?} in {cells}");
        }
    }

    #[test]
    fn rows_are_never_wider_than_the_terminal() {
        let text = safe(
            "héllo wörld 👍🏽 👩‍💻👩‍💻👩‍💻 漢字かな交じり文 e\u{301}\u{301} https://example.org/a/long/path",
        );
        for cells in 2..60 {
            for row in rows(&text, cells) {
                assert!(width(&row) <= cells, "{row:?} in {cells}");
            }
        }
    }

    #[test]
    fn safe_text_has_no_control_characters_and_fixed_widths() {
        assert_eq!(safe("a\x1b[2Jb"), "a\u{fffd}[2Jb");
        assert_eq!(safe("👍🏽 👩‍💻"), "👍 👩💻");
        assert_eq!(
            safe(&format!("a{}b", "\u{301}".repeat(50))),
            "a\u{301}\u{301}\u{301}\u{301}b"
        );
        // Some languages need joiners.
        assert_eq!(safe("क्\u{200d}ष"), "क्\u{200d}ष");
    }

    #[test]
    fn shortened_text_fits() {
        assert_eq!(shorten("hello\nworld", 20), "hello world");
        assert_eq!(shorten("hello world", 6), "hello…");
        assert_eq!(shorten("漢字漢字", 5), "漢字…");
        assert_eq!(shorten("漢字", 0), "");
    }
}
