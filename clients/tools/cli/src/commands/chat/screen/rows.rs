//! Formats a message as rows: time, name, and text with a hanging indent.
//!
//! The full-screen chat uses these rows both to draw and to count how far it scrolls. Widths are in
//! terminal cells. Text from users passes through `safe`, so that it cannot control the terminal.

use carillon_sdk::{Delivery, ItemKind, TimelineItem};
use ratatui::style::{Color, Modifier, Style, Stylize};
use ratatui::text::{Line, Span};

use crate::commands::chat::screen::text::{self, safe, shorten, wrap};
use crate::format;

/// Minimum width of a row that shows the time of its message. A narrower one omits the time.
const WIDTH_FOR_TIME: usize = 32;
/// Minimum width of the text beside an indent.
const TEXT_CELLS_MIN: usize = 8;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Everything besides the message itself that affects its rows.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    pub user: &'a str,
    pub previous: Option<&'a TimelineItem>,
    /// The message that this one replies to, if it is loaded.
    pub answered: Option<&'a TimelineItem>,
    pub is_first_unread: bool,
    /// Whether the other user has read the message.
    pub is_read: bool,
    /// Width of the column of names.
    pub name_cells: usize,
    pub width: usize,
    pub now_ms: i64,
}

#[derive(Debug)]
pub struct MessageRows {
    /// The day and the divider before unread messages, if needed.
    above: Vec<Line<'static>>,
    message: Vec<Line<'static>>,
}

impl MessageRows {
    pub fn len(&self) -> usize {
        self.above.len() + self.message.len()
    }

    /// Number of rows before the message itself.
    pub fn above_count(&self) -> isize {
        isize::try_from(self.above.len()).unwrap_or(0)
    }

    pub fn into_lines(self) -> impl Iterator<Item = Line<'static>> {
        self.above.into_iter().chain(self.message)
    }
}

/// Returns the colour of a name. The same name always gets the same colour.
/// The name of `user`, who runs this chat, is only bold.
pub fn name_style(name: &str, user: &str) -> Style {
    const COLOURS: [Color; 6] = [
        Color::Cyan,
        Color::Magenta,
        Color::Yellow,
        Color::Green,
        Color::LightBlue,
        Color::LightRed,
    ];
    if name == user {
        return Style::new().bold();
    }
    let sum: usize = name.bytes().map(usize::from).sum();
    Style::new().fg(COLOURS[sum % COLOURS.len()]).bold()
}

pub fn message_rows(message: &TimelineItem, context: &Context<'_>) -> MessageRows {
    let width = context.width;
    let mut above = Vec::new();
    let day = format::day(message.sent_at_ms);
    let day_above = context.previous.map(|it| format::day(it.sent_at_ms));
    if day_above.as_ref() != Some(&day) {
        above.push(divider(
            &day_name(&day, context.now_ms),
            width,
            Style::new().dim(),
        ));
    }
    if context.is_first_unread {
        above.push(divider("new", width, Style::new().fg(Color::Red)));
    }
    MessageRows {
        above,
        message: body(message, context),
    }
}

fn body(message: &TimelineItem, context: &Context<'_>) -> Vec<Line<'static>> {
    let mut first = Vec::new();
    if context.width >= WIDTH_FOR_TIME {
        let clock = format::clock(message.sent_at_ms);
        first.push(Span::raw(format!("{clock}  ")).dim());
    }
    if message.kind != ItemKind::System {
        // A name gets at most a third of the row.
        let cells = context.name_cells.min(context.width / 3);
        let name = shorten(&safe(&message.sender.id), cells);
        // `shorten` returns at most `cells`. Two more cells separate the name from the text.
        let pad = " ".repeat(cells - text::width(&name) + 2);
        first.push(Span::styled(
            name,
            name_style(&message.sender.id, context.user),
        ));
        first.push(Span::raw(pad));
    }

    let mut indent: usize = first.iter().map(|span| text::width(&span.content)).sum();
    let mut rows = Vec::new();
    if indent + TEXT_CELLS_MIN > context.width {
        // The name gets its own row.
        rows.push(Line::from(std::mem::take(&mut first)));
        indent = 0;
    }

    let cells = (context.width - indent).max(1);
    if reply_to_seq(message).is_some() {
        let line = Line::from(answered(context.answered, cells)).dim();
        push_indented(&mut rows, &mut first, indent, line);
    }
    for line in wrap(&content(message, context), cells) {
        push_indented(&mut rows, &mut first, indent, line);
    }
    rows
}

/// Adds a row. The first one starts with the time and the name in `first`; later ones are indented.
fn push_indented(
    rows: &mut Vec<Line<'static>>,
    first: &mut Vec<Span<'static>>,
    indent: usize,
    line: Line<'static>,
) {
    let mut spans = std::mem::take(first);
    if spans.is_empty() && indent > 0 {
        spans.push(Span::raw(" ".repeat(indent)));
    }
    let style = line.style;
    spans.extend(line.spans.into_iter().map(|span| span.patch_style(style)));
    rows.push(Line::from(spans));
}

/// Returns the position of the message that this one replies to.
pub fn reply_to_seq(item: &TimelineItem) -> Option<u64> {
    Some(item.message.content()?.reply_to_seq).filter(|seq| *seq > 0)
}

/// Returns the text of a message, without its marks and the message that it replies to.
fn words(item: &TimelineItem) -> String {
    match item.message.content() {
        Some(content) => safe(&format::words(content)),
        // `format::content` marks a system message with `* `. Here its style marks it.
        None => safe(format::content(&item.message).trim_start_matches("* ")),
    }
}

/// Quotes the message to which another one replies.
fn answered(message: Option<&TimelineItem>, cells: usize) -> String {
    let text = match message {
        Some(message) => format!("↪ {}: {}", safe(&message.sender.id), words(message)),
        None => "↪ an earlier message".to_owned(),
    };
    shorten(&text, cells)
}

/// Returns the text, followed by the delivery state.
fn content(message: &TimelineItem, context: &Context<'_>) -> Vec<Span<'static>> {
    let dim = Style::new().dim();
    let style = match message.kind {
        // A message without a position is not stored yet.
        ItemKind::Content if message.seq.is_none() => dim,
        ItemKind::Content => Style::new(),
        ItemKind::System => dim,
        ItemKind::Deleted => dim.add_modifier(Modifier::ITALIC),
    };
    let mut spans = vec![Span::styled(words(message), style)];
    if message.edited {
        spans.push(Span::styled(" (edited)", dim));
    }

    if message.kind != ItemKind::Content {
        return spans;
    }
    if format::is_pinned(&message.message) {
        spans.push(Span::styled(" (pinned)", dim));
    }
    for reaction in &message.reactions {
        spans.push(Span::raw("  "));
        let text = match reaction.count {
            0 | 1 => safe(&reaction.reaction),
            count => format!("{}\u{a0}{count}", safe(&reaction.reaction)),
        };
        spans.push(Span::raw(text).fg(Color::Yellow));
    }
    if let Some(text) = format::reply_count(&message.message) {
        spans.push(Span::raw(text).fg(Color::Cyan));
    }

    if message.is_own {
        // A non-breaking space keeps the mark on the row of the last word.
        spans.push(Span::raw("\u{a0}"));
        spans.push(match &message.delivery {
            Delivery::Sent if context.is_read => Span::raw("✓✓").fg(Color::Green),
            Delivery::Sent => Span::styled("✓", dim),
            Delivery::Rejected { error } => {
                Span::raw(format!("✗ not sent: {}", safe(&error.message))).fg(Color::Red)
            }
            _ => Span::styled("…", dim),
        });
    }
    spans
}

/// Returns a line across the messages with a word in its middle.
fn divider(word: &str, width: usize, style: Style) -> Line<'static> {
    let word = format!(" {} ", shorten(word, width.saturating_sub(4)));
    let rest = width.saturating_sub(text::width(&word));
    let (left, right) = ("─".repeat(rest / 2), "─".repeat(rest - rest / 2));
    Line::from(Span::styled(format!("{left}{word}{right}"), style))
}

fn day_name(day: &str, now_ms: i64) -> String {
    if day == format::day(now_ms) {
        "Today".to_owned()
    } else if day == format::day(now_ms - DAY_MS) {
        "Yesterday".to_owned()
    } else {
        day.to_owned()
    }
}
