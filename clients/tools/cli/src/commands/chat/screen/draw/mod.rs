//! Draws the model. Pure except for the frame that it draws on.
//!
//! The *model* is the whole state of the full-screen chat. Each frame is drawn from it alone. Text
//! from users passes through `safe`, which removes what could control the terminal. The model has
//! already applied it to `title()` and to the note, the sentence about the last command.

mod overlay;

use carillon_sdk::proto as v1;
use ratatui::Frame;
use ratatui::layout::{Alignment, Position, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, BorderType, Borders, Paragraph};

use crate::commands::chat::screen::areas::Areas;
use crate::commands::chat::screen::model::Model;
use crate::commands::chat::screen::text::{safe, shorten, width, wrap};
use crate::commands::chat::snapshot::{Connection, unread};
use crate::format;

pub fn draw(model: &Model, frame: &mut Frame<'_>) {
    let areas = model.areas();
    draw_conversations(model, &areas, frame);
    draw_title(model, areas.title, frame);
    draw_messages(model, areas.messages, frame);
    if let Some(note) = &model.note {
        let colour = if note.is_error {
            Color::Red
        } else {
            Color::Cyan
        };
        let text = Span::raw(note.text.as_str()).fg(colour);
        let rows = wrap(&[text], areas.note.width.into());
        frame.render_widget(Paragraph::new(rows), areas.note);
    }
    draw_input(model, &areas, frame);
    if let Some(overlay) = &model.overlay {
        overlay::draw(model, overlay, frame);
    }
}

fn draw_conversations(model: &Model, areas: &Areas, frame: &mut Frame<'_>) {
    if areas.conversations.is_empty() {
        return;
    }
    let block = Block::new()
        .borders(Borders::RIGHT)
        .border_style(Style::new().dim());
    frame.render_widget(block, areas.conversations);
    let rows = areas.conversation_rows();
    let heading = Rect {
        y: areas.conversations.y,
        height: 1,
        ..rows
    };
    frame.render_widget(Line::from(" Conversations").dim(), heading);

    let list = model.snapshot.conversations.iter();
    let lines: Vec<Line<'_>> = list
        .take(rows.height.into())
        .map(|conversation| {
            // This is the open conversation; the name does not refer to presence.
            let is_present = model.open_id() == Some(&conversation.conversation_id);
            let mark = if is_present { "▌" } else { " " };
            // The mark and a space on the right take two cells. A list that is shown is always
            // wider than that.
            let mut line = conversation_line(model, conversation, usize::from(rows.width) - 2);
            line.spans.insert(0, Span::raw(mark).fg(Color::Cyan));
            if is_present { line.bold() } else { line }
        })
        .collect();
    frame.render_widget(Paragraph::new(lines), rows);
}

/// Formats a conversation in the list: the title, and the number of unread messages on the right.
fn conversation_line(
    model: &Model,
    summary: &v1::ConversationSummary,
    cells: usize,
) -> Line<'static> {
    let count = unread(summary);
    let unread = match count {
        0 if model.drafts.contains_key(&summary.conversation_id) => "✎".to_owned(),
        0 => String::new(),
        1..=999 => count.to_string(),
        _ => "999+".to_owned(),
    };
    let title = safe(&format::summary_title(summary, &model.snapshot.user));
    let title = shorten(&title, cells.saturating_sub(width(&unread) + 1));
    let pad = cells.saturating_sub(width(&title) + width(&unread));
    let style = match (count, model.is_muted(summary)) {
        (0, _) => Style::new(),
        (_, true) => Style::new().dim(),
        (_, false) => Style::new().fg(Color::Yellow).bold(),
    };
    Line::from(vec![
        Span::styled(title, style),
        Span::raw(" ".repeat(pad)),
        Span::styled(unread, style),
    ])
}

fn draw_title(model: &Model, area: Rect, frame: &mut Frame<'_>) {
    let block = Block::new()
        .borders(Borders::BOTTOM)
        .border_style(Style::new().dim());
    let inner = block.inner(area);
    frame.render_widget(block, area);
    let (Some(open), Some(title)) = (model.open(), model.title()) else {
        return;
    };
    let mut spans = vec![Span::raw(format!(" {title}")).bold()];
    match open.is_peer_online {
        Some(true) => spans.push(Span::raw("  ● online").fg(Color::Green)),
        Some(false) => spans.push(Span::raw("  ○ offline").dim()),
        // Groups have no presence, and show their members instead.
        None => spans.push(Span::raw(format!("  {}", safe(&model.details.members))).dim()),
    }

    let others = model.snapshot.conversations.iter();
    let others = others.filter(|other| other.conversation_id != open.id && !model.is_muted(other));
    let elsewhere = others.map(unread).fold(0, u32::saturating_add);
    frame.render_widget(Line::from(spans), inner);
    // Without the list, this is the only notice about them.
    if elsewhere > 0 && model.areas().conversations.is_empty() {
        let text = format!("{elsewhere} unread elsewhere ");
        let line = Line::from(text).fg(Color::Yellow);
        frame.render_widget(line.alignment(Alignment::Right), inner);
    }
}

fn draw_messages(model: &Model, area: Rect, frame: &mut Frame<'_>) {
    let (Some(pane), Some(title)) = (&model.pane, model.title()) else {
        let lines = vec![
            Line::from("No conversations yet.").bold(),
            Line::default(),
            Line::from("Start one with /with USER, or see /help."),
        ];
        draw_centered(lines, area, frame);
        return;
    };
    let open = pane.conversation();
    if open.items.is_empty() {
        let text = if open.state.is_loading {
            "Loading…".to_owned()
        } else if open.state.error.is_some() || !is_connected(model) {
            format!("{title} is not available.")
        } else {
            format!("No messages yet. Say hello to {title}.")
        };
        draw_centered(vec![Line::from(text).dim()], area, frame);
        return;
    }

    let rows = pane.visible(model.viewport());
    // The newest message is next to the input box, even if there are few messages.
    let height = u16::try_from(rows.len())
        .unwrap_or(area.height)
        .min(area.height);
    let area = Rect {
        y: area.bottom() - height,
        height,
        ..area
    };
    frame.render_widget(Paragraph::new(rows), area);
}

fn draw_centered(lines: Vec<Line<'_>>, area: Rect, frame: &mut Frame<'_>) {
    let height = u16::try_from(lines.len())
        .unwrap_or(area.height)
        .min(area.height);
    let area = Rect {
        y: area.y + (area.height - height) / 2,
        height,
        ..area
    };
    let text = Paragraph::new(lines).alignment(Alignment::Center);
    frame.render_widget(text, area);
}

fn draw_input(model: &Model, areas: &Areas, frame: &mut Frame<'_>) {
    if areas.has_border() {
        draw_border(model, areas.input, frame);
    } else {
        let style = match &model.snapshot.connection {
            Connection::Connected { .. } => Style::new().fg(Color::Cyan),
            _ => Style::new().fg(Color::Red),
        };
        frame.render_widget(Line::styled("> ", style), areas.input);
    }

    let text = areas.input_text;
    let input = model.input.area();
    frame.render_widget(input, text);
    // The terminal's own cursor marks the position. The widget counts rows from the start of the
    // text, so the rows that have scrolled out are subtracted.
    let cursor = input.screen_cursor();
    let (first_row, _) = input.scroll_offset();
    let column = u16::try_from(cursor.col).unwrap_or(u16::MAX);
    let row = u16::try_from(cursor.row).unwrap_or(u16::MAX);
    let position = Position {
        x: text.x + column.min(text.width.saturating_sub(1)),
        y: text.y
            + row
                .saturating_sub(first_row)
                .min(text.height.saturating_sub(1)),
    };
    if model.overlay.is_none() {
        frame.set_cursor_position(position);
    }
}

/// Draws the border, with the sender and recipient, typing users, and the state of the connection.
fn draw_border(model: &Model, area: Rect, frame: &mut Frame<'_>) {
    let cells = usize::from(area.width);
    let user = &model.snapshot.user;
    let title = match model.title() {
        Some(title) => format!(" {user} → {title} "),
        None => format!(" {user} "),
    };
    let state = connection(&model.snapshot.connection);
    let is_connected = is_connected(model);
    let colour = if is_connected {
        Color::Cyan
    } else {
        Color::Yellow
    };
    let activity = activity(model);
    // Each label leaves 4 cells for the corners and the line beside them.
    let state = shorten(&state, cells.saturating_sub(width(&activity) + 4));
    let state_colour = if is_connected {
        Color::Green
    } else {
        Color::Yellow
    };

    let mut block = Block::bordered()
        .border_type(BorderType::Rounded)
        .border_style(Style::new().fg(colour))
        .title(Line::from(shorten(&title, cells.saturating_sub(4))).bold())
        .title_bottom(Line::from(activity).dim())
        .title_bottom(Line::from(state).fg(state_colour).right_aligned());
    if let Some(pane) = model.pane.as_ref().filter(|pane| !pane.is_latest()) {
        let text = match pane.newer() {
            0 => " ↓ Esc: newest ".to_owned(),
            count => format!(" ↓ {count} new · Esc "),
        };
        block = block.title(Line::from(text).fg(Color::Yellow).bold().right_aligned());
    }
    frame.render_widget(block, area);
}

fn is_connected(model: &Model) -> bool {
    matches!(model.snapshot.connection, Connection::Connected { .. })
}

fn connection(connection: &Connection) -> String {
    match connection {
        Connection::Connected { endpoint } => format!(" ● {endpoint} "),
        // After a restore of the cluster, the SDK reads everything again.
        Connection::Reconnecting { .. } | Connection::Restored => " ○ reconnecting… ".to_owned(),
        Connection::Ended { .. } => " ✗ session ended ".to_owned(),
    }
}

/// Returns the typing users, or a hint to the help if there are none.
fn activity(model: &Model) -> String {
    let typing = model.open().into_iter().flat_map(|open| &open.state.typing);
    let typing: Vec<String> = typing.map(|user| safe(&user.id)).collect();
    match typing.as_slice() {
        [] => " F1 help ".to_owned(),
        [user] => format!(" {user} is typing… "),
        [first, second] => format!(" {first} and {second} are typing… "),
        several => format!(" {} people are typing… ", several.len()),
    }
}

#[cfg(test)]
mod tests;
