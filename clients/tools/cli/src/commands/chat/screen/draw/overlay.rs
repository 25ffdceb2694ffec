//! Draws overlays.
//!
//! An overlay is a box in the middle of the full-screen chat: a text such as the help, or the list
//! of conversations. Each kind yields its title, all its rows, and `top`, the first visible row.

use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, BorderType, Clear, Padding, Paragraph};

use super::conversation_line;
use crate::commands::chat::screen::model::Model;
use crate::commands::chat::screen::overlay::{
    FRAME_HEIGHT, FRAME_WIDTH, Overlay, inner_width, page_rows, text_rows,
};
use crate::commands::chat::screen::text;
use crate::format;

/// Widths of the columns before the previews in the list of conversations.
const NUMBER_CELLS: usize = 5;
const TITLE_CELLS: usize = 30;

pub fn draw(model: &Model, overlay: &Overlay, frame: &mut Frame<'_>) {
    let size = model.size;
    let (title, rows, top) = match overlay {
        Overlay::Text { title, lines, top } => (title.as_str(), text_rows(lines, size), *top),
        Overlay::Conversations { selected } => {
            let width = usize::from(inner_width(size)).saturating_sub(NUMBER_CELLS);
            let title_cells = width.min(TITLE_CELLS);
            let list = model.snapshot.conversations.iter().enumerate();
            let rows = list.map(|(index, conversation)| {
                let number = Span::raw(format!("{:>3}  ", index + 1)).dim();
                let mut line = conversation_line(model, conversation, title_cells);
                line.spans.insert(0, number);
                let preview = format!("  {}", text::safe(&format::preview_text(conversation)));
                let preview = text::shorten(&preview, width - title_cells);
                // Padding makes the highlight of the selection span the whole row.
                let pad = (width - title_cells).saturating_sub(text::width(&preview));
                line.push_span(Span::raw(preview + &" ".repeat(pad)).dim());
                if conversation.conversation_id == *selected {
                    line.reversed()
                } else {
                    line
                }
            });
            // Scroll so that the selected conversation is visible.
            let index = model.snapshot.position(selected).unwrap_or(0);
            let top = (index + 1).saturating_sub(page_rows(size));
            ("Conversations · Enter opens one", rows.collect(), top)
        }
    };

    // The box is as large as its content, within the screen. The title has a space on each side.
    let width = rows
        .iter()
        .map(Line::width)
        .max()
        .unwrap_or(0)
        .max(text::width(title) + 2);
    let width = u16::try_from(width)
        .unwrap_or(u16::MAX)
        .min(inner_width(size));
    let height = u16::try_from(rows.len()).unwrap_or(u16::MAX);
    let area = Rect::new(0, 0, size.width, size.height).centered(
        ratatui::layout::Constraint::Length(width + FRAME_WIDTH),
        ratatui::layout::Constraint::Length(height.saturating_add(FRAME_HEIGHT).min(size.height)),
    );

    // The number of rows below the visible ones.
    let rest = rows
        .len()
        .saturating_sub(top + usize::from(area.height - FRAME_HEIGHT.min(area.height)));
    let hint = match rest {
        0 => " Esc closes ".to_owned(),
        _ => " ↓ more · Esc closes ".to_owned(),
    };
    let block = Block::bordered()
        .border_type(BorderType::Rounded)
        .border_style(Style::new().fg(Color::Cyan))
        .padding(Padding::horizontal(1))
        .title(Line::from(format!(" {title} ")).bold())
        .title_bottom(Line::from(hint).dim().right_aligned());

    let visible: Vec<Line<'static>> = rows.into_iter().skip(top).collect();
    frame.render_widget(Clear, area);
    frame.render_widget(Paragraph::new(visible).block(block), area);
}
