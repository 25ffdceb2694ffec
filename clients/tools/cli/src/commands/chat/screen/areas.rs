//! The layout of the screen. Areas that do not fit are omitted; the messages are the last to go.
//!
//! The list of conversations is on the left. The rest has, from the top: the title, the messages, a
//! note, and the input box. Drawing, scrolling and mouse clicks all use this one computation. Sizes
//! are in terminal cells.

use ratatui::layout::{Constraint, Layout, Margin, Position, Rect, Size};
use ratatui::text::Span;

use crate::commands::chat::screen::text::wrap;

/// Minimum width for the list of conversations on the left.
const WIDTH_FOR_LIST: u16 = 80;
const LIST_WIDTH_MIN: u16 = 18;
const LIST_WIDTH_MAX: u16 = 32;
/// Minimum height for the border of the input box and the title of the messages.
const HEIGHT_FOR_BORDER: u16 = 8;
const HEIGHT_FOR_TITLE: u16 = 10;
/// Maximum number of rows of a note above the input box.
const NOTE_ROWS_MAX: u16 = 3;
/// Number of columns on each side of the messages.
const MARGIN: u16 = 1;

/// The areas of the screen. An area that does not fit is an empty rectangle and is not drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Areas {
    pub conversations: Rect,
    pub title: Rect,
    pub messages: Rect,
    pub note: Rect,
    /// The input box, including its border if it has one.
    pub input: Rect,
    /// The text within the input box.
    pub input_text: Rect,
}

impl Areas {
    /// Divides the screen. `input_rows` is the number of rows that the typed text needs.
    pub fn new(size: Size, input_rows: u16, note: Option<&str>) -> Self {
        let screen = Rect::from((Position::ORIGIN, size));
        let list_width = if size.width >= WIDTH_FOR_LIST {
            (size.width / 4).clamp(LIST_WIDTH_MIN, LIST_WIDTH_MAX)
        } else {
            0
        };
        let columns = [Constraint::Length(list_width), Constraint::Fill(1)];
        let spacing = MARGIN * u16::from(list_width > 0);
        let columns = Layout::horizontal(columns).spacing(spacing);
        let [conversations, main] = columns.areas(screen);

        let has_border = size.height >= HEIGHT_FOR_BORDER;
        // The typed text gets at most half of the screen, so that messages stay visible.
        let input_rows = input_rows.min((size.height / 2).max(1));
        let note_width = usize::from(main.width.saturating_sub(2 * MARGIN));
        let note_rows = note.map_or(0, |text| wrap(&[Span::raw(text)], note_width).len());
        let note_rows_max = if has_border { NOTE_ROWS_MAX } else { 1 };
        let note_rows = u16::try_from(note_rows)
            .unwrap_or(u16::MAX)
            .min(note_rows_max);
        // The title has a row of text and a line below it. The border of the input box has two
        // rows.
        let [title, messages, note, input] = Layout::vertical([
            Constraint::Length(2 * u16::from(size.height >= HEIGHT_FOR_TITLE)),
            Constraint::Fill(1),
            Constraint::Length(note_rows),
            Constraint::Length(input_rows + 2 * u16::from(has_border)),
        ])
        .areas(main);

        let indented = |area: Rect| area.inner(Margin::new(MARGIN, 0));
        let input_text = if has_border {
            // Leave one column besides the border on both sides.
            input.inner(Margin::new(2, 1))
        } else {
            Rect {
                x: input.x + UNBOXED_PROMPT_CELLS,
                width: input.width.saturating_sub(UNBOXED_PROMPT_CELLS),
                ..input
            }
        };
        Self {
            conversations,
            title,
            messages: indented(messages),
            note: indented(note),
            input,
            input_text,
        }
    }

    pub fn has_border(&self) -> bool {
        self.input.height > self.input_text.height
    }

    /// Returns the rows of the list of conversations, without its heading and the line on its
    /// right.
    pub fn conversation_rows(&self) -> Rect {
        Rect {
            // The heading and an empty row come first.
            y: self.conversations.y + 2,
            width: self.conversations.width.saturating_sub(1),
            height: self.conversations.height.saturating_sub(2),
            ..self.conversations
        }
    }

    /// Returns the index of the conversation that is drawn at this position.
    /// The index is the row's number, so the caller must check it against the list's length.
    pub fn conversation_at(&self, position: Position) -> Option<usize> {
        let rows = self.conversation_rows();
        rows.contains(position)
            .then(|| usize::from(position.y - rows.y))
    }
}

/// Width of `> ` before the text of an input box without a border.
pub const UNBOXED_PROMPT_CELLS: u16 = 2;
