//! The input box: editable text with several rows, and the history of sent lines.
//!
//! It wraps the `TextArea` widget for the full-screen chat. A *row* is a line on the screen, after
//! wrapping. The box grows with its text, so each change measures the rows again.

use std::collections::VecDeque;

use ratatui::buffer::Buffer;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::Rect;
use ratatui::style::Style;
use ratatui::widgets::Widget;
use ratatui_textarea::{CursorMove, TextArea, WrapMode};

/// Maximum number of rows of the box. Longer texts scroll.
pub const INPUT_ROWS_MAX: u16 = 6;
/// Maximum number of sent lines in the history.
const HISTORY_MAX: usize = 200;
/// Maximum length of a text in bytes, equal to the maximum size of a message's content.
pub const INPUT_BYTES_MAX: usize = carillon_proto::limits::CONTENT_BYTES_MAX;

/// The input box: the text that the user edits, and the history of sent lines.
#[derive(Debug)]
pub struct Input {
    area: TextArea<'static>,
    history: VecDeque<String>,
    /// While the user browses the history: the index of the shown line, and the text that was typed
    /// before.
    recalled: Option<(usize, String)>,
    width: u16,
    rows: u16,
}

impl Input {
    pub fn new() -> Self {
        Self {
            area: text_area(""),
            history: VecDeque::new(),
            recalled: None,
            width: 1,
            rows: 1,
        }
    }

    pub fn text(&self) -> String {
        self.area.lines().join("\n")
    }

    pub fn is_empty(&self) -> bool {
        self.area.is_empty()
    }

    /// Returns the number of rows that the text needs, at most `INPUT_ROWS_MAX`.
    pub fn rows(&self) -> u16 {
        self.rows
    }

    pub fn area(&self) -> &TextArea<'static> {
        &self.area
    }

    pub fn set_placeholder(&mut self, text: String) {
        self.area.set_placeholder_text(text);
    }

    pub fn set_text(&mut self, text: &str) {
        let placeholder = self.area.placeholder_text().to_owned();
        self.area = text_area(text);
        self.area.set_placeholder_text(placeholder);
        self.measure();
    }

    /// Returns the text, and adds it to the history.
    pub fn submit(&mut self) -> String {
        let text = self.text();
        self.recalled = None;
        if !text.trim().is_empty() && self.history.back() != Some(&text) {
            self.history.push_back(text.clone());
            if self.history.len() > HISTORY_MAX {
                self.history.pop_front();
            }
        }
        self.set_text("");
        text
    }

    /// Inserts text from the clipboard. Returns false if it does not fit.
    pub fn paste(&mut self, text: &str) -> bool {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let text: String = text
            .chars()
            .filter(|character| !character.is_control() || matches!(character, '\n' | '\t'))
            .collect();
        if self.text().len() + text.len() > INPUT_BYTES_MAX {
            return false;
        }
        self.area.insert_str(text);
        self.measure();
        true
    }

    /// Handles a key that is not a command of the chat.
    pub fn key(&mut self, key: KeyEvent) {
        // The limit is approximate here: a character of several bytes, or a key such as Tab, can
        // exceed it.
        let is_full = self.text().len() >= INPUT_BYTES_MAX;
        match (key.code, key.modifiers) {
            (KeyCode::Up, KeyModifiers::NONE) if self.cursor_row() == 0 => self.recall(-1),
            (KeyCode::Down, KeyModifiers::NONE) if self.is_on_last_row() => self.recall(1),
            // The chat takes a plain Enter to send, so only one with a modifier arrives here.
            (KeyCode::Enter, _) | (KeyCode::Char('j'), KeyModifiers::CONTROL) if !is_full => {
                self.area.insert_newline();
            }

            // As in a shell. The widget's own binding of Ctrl-U is undo, which moves to Ctrl-Z.
            (KeyCode::Char('u'), KeyModifiers::CONTROL) => {
                self.area.delete_line_by_head();
            }
            (KeyCode::Char('z'), KeyModifiers::CONTROL) => {
                self.area.undo();
            }
            (KeyCode::Char(_), KeyModifiers::NONE | KeyModifiers::SHIFT) if is_full => {}
            _ => {
                self.area.input(key);
            }
        }
        self.measure();
    }

    /// Sets the width of the box in cells, and counts the rows again.
    pub fn set_width(&mut self, width: u16) {
        if self.width != width {
            self.width = width;
            self.measure();
        }
    }

    fn cursor_row(&self) -> usize {
        self.area.screen_cursor().row
    }

    /// `screen_to_data` maps a row beyond the text to the last row. So a row is the last one if the
    /// next row starts at the same place in the text.
    fn is_on_last_row(&self) -> bool {
        self.area.screen_to_data(self.cursor_row() + 1, 0)
            == self.area.screen_to_data(self.cursor_row(), 0)
    }

    /// Shows an older (-1) or newer (1) line of the history.
    fn recall(&mut self, step: isize) {
        let (present, typed) = match &self.recalled {
            Some((index, typed)) => (*index, typed.clone()),
            None => (self.history.len(), self.text()),
        };
        let Some(index) = present.checked_add_signed(step) else {
            return;
        };
        if let Some(line) = self.history.get(index).cloned() {
            self.set_text(&line);
            self.recalled = Some((index, typed));
        } else if self.recalled.is_some() {
            // The step has passed the newest line of the history.
            self.set_text(&typed);
            self.recalled = None;
        }
    }

    /// Counts the rows. The widget wraps its text only when it is drawn, so this draws it into a
    /// scratch buffer. The end is found as in `is_on_last_row`.
    fn measure(&mut self) {
        let place = Rect::new(0, 0, self.width.max(1), INPUT_ROWS_MAX);
        (&self.area).render(place, &mut Buffer::empty(place));
        let starts = |row: u16| self.area.screen_to_data(row.into(), 0);
        self.rows = (1..INPUT_ROWS_MAX)
            .find(|row| starts(*row) == starts(row - 1))
            .unwrap_or(INPUT_ROWS_MAX);
        let (first_row, _) = self.area.scroll_offset();
        if first_row > 0 && self.rows < INPUT_ROWS_MAX {
            // The whole text fits again, so show it from its first row.
            let cursor = self.area.cursor();
            let to_top = i16::try_from(first_row).unwrap_or(i16::MAX);
            self.area.scroll((-to_top, 0));
            let column = |at: usize| u16::try_from(at).unwrap_or(u16::MAX);
            // Scrolling may have moved the cursor.
            let back = CursorMove::Jump(column(cursor.0), column(cursor.1));
            self.area.move_cursor(back);
        }
    }
}

fn text_area(text: &str) -> TextArea<'static> {
    let mut area: TextArea<'static> = text.split('\n').collect();
    area.set_wrap_mode(WrapMode::WordOrGlyph);
    area.set_cursor_line_style(Style::new());
    // Use the terminal's own cursor, because input methods need its position.
    area.set_cursor_style(Style::new());
    area.set_placeholder_style(Style::new().dim());
    area.move_cursor(CursorMove::Bottom);
    area.move_cursor(CursorMove::End);
    area
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input() -> Input {
        let mut input = Input::new();
        input.set_width(20);
        input
    }

    fn press(input: &mut Input, code: KeyCode) {
        input.key(KeyEvent::new(code, KeyModifiers::NONE));
    }

    #[test]
    fn box_grows_with_its_text_and_shrinks_again() {
        let mut input = input();
        assert_eq!(input.rows(), 1);
        input.paste("one\r\ntwo\rthree");
        assert_eq!(
            (input.text().as_str(), input.rows()),
            ("one\ntwo\nthree", 3)
        );
        input.paste(&" and more".repeat(20));
        assert_eq!(input.rows(), INPUT_ROWS_MAX);
        for _ in 0..180 {
            press(&mut input, KeyCode::Backspace);
        }
        assert_eq!((input.rows(), input.area().scroll_offset()), (3, (0, 0)));
        input.submit();
        assert_eq!((input.rows(), input.is_empty()), (1, true));
    }

    #[test]
    fn arrow_keys_recall_sent_lines() {
        let mut input = input();
        for line in ["first", "second"] {
            input.paste(line);
            input.submit();
        }
        input.paste("dra");
        press(&mut input, KeyCode::Up);
        assert_eq!(input.text(), "second");
        press(&mut input, KeyCode::Up);
        press(&mut input, KeyCode::Up);
        assert_eq!(input.text(), "first");
        press(&mut input, KeyCode::Down);
        press(&mut input, KeyCode::Down);
        assert_eq!(input.text(), "dra");
        press(&mut input, KeyCode::Down);
        assert_eq!(input.text(), "dra");
    }

    #[test]
    fn pasted_text_is_sanitized_and_limited() {
        let mut input = input();
        assert!(input.paste("a\x1b[2Jb"));
        assert_eq!(input.text(), "a[2Jb");
        assert!(!input.paste(&"x".repeat(INPUT_BYTES_MAX)));
        assert_eq!(input.text(), "a[2Jb");
    }
}
