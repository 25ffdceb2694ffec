//! A styled text as readers see it. Users type marks around a styled part, as in `**bold**`, and the
//! components hide them (`withoutMarks` in the TypeScript SDK).
//!
//! The word filters need this form, too: `b**a**d` has no forbidden word, but readers see `bad`. A
//! style covers only the part between its marks, counted in UTF-16 code units.

use carillon_proto::v1::text_style::Style;
use carillon_proto::v1::{Emphasis, TextStyle};

const FENCE: &str = "```";

/// The marks that may stand before a style, and those that may stand after it, longest first.
/// `None` if the style has none that matter.
fn marks(style: &Style) -> Option<[Vec<String>; 2]> {
    let mark = match style {
        Style::CodeLanguage(language) => {
            let lines = [format!("{FENCE}{language}\n"), format!("\n{FENCE}")];
            return Some(lines.map(|line| vec![line, FENCE.to_owned()]));
        }
        Style::Emphasis(emphasis) => match Emphasis::try_from(*emphasis).ok()? {
            Emphasis::Bold => "**",
            Emphasis::Italic => {
                return Some([(); 2].map(|()| vec!["_".to_owned(), "*".to_owned()]));
            }
            Emphasis::Strikethrough => "~~",
            Emphasis::Spoiler => "||",
            Emphasis::Code => "`",
            // The marks of a quotation start their lines, so they divide no word.
            Emphasis::Unspecified | Emphasis::Underline | Emphasis::Quote => return None,
        },
        Style::LinkUrl(_) | Style::UserId(_) | Style::GroupId(_) => return None,
    };
    Some([vec![mark.to_owned()], vec![mark.to_owned()]])
}

/// Returns the text without the marks of its styles; `None` if it has none.
pub(super) fn without_marks(text: &str, styles: &[TextStyle]) -> Option<String> {
    let to_units = |text: &str| Vec::from_iter(text.encode_utf16());
    let units = to_units(text);

    // The ranges of a style's opening and closing mark. Nothing is hidden unless it has both.
    let ranges_of = |style: &TextStyle| {
        let (start, end) = (
            style.start as usize,
            style.start as usize + style.length as usize,
        );
        // A style that reaches beyond the text hides nothing.
        let (before, after) = (units.get(..start)?, units.get(end..)?);
        let [openings, closings] = marks(style.style.as_ref()?)?;
        let opening = openings
            .iter()
            .map(|mark| to_units(mark))
            .find(|mark| before.ends_with(mark))?;
        let closing = closings
            .iter()
            .map(|mark| to_units(mark))
            .find(|mark| after.starts_with(mark))?;
        Some([start - opening.len()..start, end..end + closing.len()])
    };

    // Marks are blanked first and removed afterwards, so that the offsets of all styles stay valid.
    let mut shown = Vec::from_iter(units.iter().copied().map(Some));
    for range in styles.iter().filter_map(ranges_of).flatten() {
        shown[range].fill(None);
    }
    let shown = Vec::from_iter(shown.into_iter().flatten());
    (shown.len() < units.len()).then(|| String::from_utf16_lossy(&shown))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str, start: usize, style: Style) -> Option<String> {
        without_marks(
            text,
            &[TextStyle {
                start: start as u32,
                length: 1,
                style: Some(style),
            }],
        )
    }

    #[test]
    fn marks_are_those_that_the_components_hide() {
        let source = include_str!("../../../../clients/typescript/src/react/components/markup.ts");
        let rows = source
            .lines()
            .filter_map(|line| line.trim().strip_suffix("\"],")?.split_once(": [\""))
            .flat_map(|(name, marks)| marks.split("\", \"").map(move |mark| (name, mark)));
        let rows = Vec::from_iter(
            rows.filter_map(|(name, mark)| Some((Emphasis::from_str_name(name)?, mark))),
        );
        assert!(!rows.is_empty());
        for (emphasis, mark) in rows {
            let (style, start) = (Style::Emphasis(emphasis.into()), 2 + mark.len());
            assert_eq!(
                shown(&format!("🙂{mark}a{mark}b"), start, style.clone()).as_deref(),
                Some("🙂ab")
            );
            assert_eq!(shown(&format!("🙂{mark}ab"), start, style), None);
        }
    }

    #[test]
    fn fence_hides_its_language_and_line_breaks() {
        let code = || Style::CodeLanguage("c".to_owned());
        assert_eq!(shown("a```c\nb\n```d", 6, code()).as_deref(), Some("abd"));
        assert_eq!(shown("a```b```d", 4, code()).as_deref(), Some("abd"));
        assert_eq!(shown("a", 9, code()), None);
    }
}
