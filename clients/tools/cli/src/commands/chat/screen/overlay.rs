//! Overlays over the messages: help, long results, and the list of conversations.
//!
//! An overlay is a box in the middle of the full-screen chat. This file builds its content, and has
//! the sizes that scrolling and drawing must agree on. Text from users passes through `safe`, so
//! that it cannot control the terminal.

use carillon_sdk::proto as v1;
use ratatui::layout::Size;
use ratatui::style::{Color, Stylize};
use ratatui::text::{Line, Span};

use crate::commands::chat::screen::rows::name_style;
use crate::commands::chat::screen::text::{self, safe};
use crate::commands::chat::slash;
use crate::commands::group::role;
use crate::format;

/// Maximum width of an overlay in terminal cells, with its border and padding.
const WIDTH_MAX: u16 = 86;
/// Total width of border and padding.
pub const FRAME_WIDTH: u16 = 4;
/// Total height of the border.
pub const FRAME_HEIGHT: u16 = 2;

/// Column of the explanations.
const HELP_COLUMN: usize = 19;

/// Keys and their actions, and the marks after messages.
const KEYS: [(&str, &str); 10] = [
    ("Enter", "send; Alt-Enter or Ctrl-J begins a new line"),
    ("Up, Down", "recall earlier lines"),
    ("Ctrl-U, Ctrl-Z", "delete the text before the cursor; undo"),
    ("Ctrl-N, Ctrl-P", "go to the next or previous conversation"),
    ("PgUp, PgDn", "scroll; so does the mouse wheel"),
    ("Esc", "go to the newest message"),
    ("F1", "show this help"),
    ("Ctrl-C", "leave"),
    ("Shift + mouse", "select text to copy"),
    (
        "…, ✓, ✓✓",
        "your message is being sent, stored, read by the other user",
    ),
];

#[derive(Debug)]
pub enum Overlay {
    Text {
        title: String,
        lines: Vec<Line<'static>>,
        /// The first visible line.
        top: usize,
    },
    /// The list of conversations. The selection is an ID, because new messages change the order.
    Conversations { selected: String },
}

pub fn help() -> Overlay {
    let row = |(what, meaning): &(&str, &str)| {
        let pad = " ".repeat(HELP_COLUMN.saturating_sub(text::width(what)));
        Line::from(vec![
            Span::raw(format!("{what}{pad}")).fg(Color::Cyan),
            Span::raw((*meaning).to_owned()),
        ])
    };
    let mut lines: Vec<Line<'static>> = KEYS.iter().map(row).collect();
    lines.push(Line::default());
    lines.extend(slash::COMMANDS.iter().map(row));
    Overlay::Text {
        title: "Help".to_owned(),
        lines,
        top: 0,
    }
}

pub fn members(members: &[v1::Member], user: &str) -> Overlay {
    let line = |member: &v1::Member| {
        let name = safe(&member.user_id);
        let style = name_style(&name, user);
        let mut spans = vec![Span::styled(name, style)];
        if member.role() != v1::MemberRole::Member {
            spans.push(Span::raw(format!("  {}", role(member.role()))).dim());
        }
        Line::from(spans)
    };
    Overlay::Text {
        title: "Members".to_owned(),
        lines: members.iter().map(line).collect(),
        top: 0,
    }
}

/// The overlay with search results. `older` is a note about older results, and goes above them.
pub fn search_results(query: &str, hits: &[v1::SearchHit], older: Option<String>) -> Overlay {
    let note = older.map(|text| Line::from(text).dim());
    Overlay::Text {
        title: format!("Search: {}", safe(query)),
        lines: note
            .into_iter()
            .chain(hits.iter().map(result_line))
            .collect(),
        top: 0,
    }
}

/// Formats a search result with time and sender, and highlights the words that match.
fn result_line(hit: &v1::SearchHit) -> Line<'static> {
    let message = hit.message.clone().unwrap_or_default();
    let at_ms = message.sent_at_ms;
    let time = format!("{} {}  ", format::day(at_ms), format::clock(at_ms));
    let sender = safe(&message.sender_id);
    // Without an own user, each sender gets a colour.
    let style = name_style(&sender, "");
    let mut spans = vec![
        Span::raw(time).dim(),
        Span::styled(sender, style),
        "  ".into(),
    ];
    let mut at = 0;
    for range in &hit.ranges {
        let (start, end) = (range.start as usize, range.end as usize);
        // Ranges are byte offsets in ascending order. An invalid one ends the highlighting, and the
        // rest is shown plain.
        let parts = hit.snippet.get(at..start).zip(hit.snippet.get(start..end));
        let Some((before, words)) = parts else {
            break;
        };
        spans.push(Span::raw(safe(before)));
        spans.push(Span::raw(safe(words)).bold().yellow());
        at = end;
    }
    spans.push(Span::raw(safe(hit.snippet.get(at..).unwrap_or_default())));
    Line::from(spans)
}

/// Number of cells in a row of text, within the border and the padding.
pub fn inner_width(size: Size) -> u16 {
    size.width.min(WIDTH_MAX).saturating_sub(FRAME_WIDTH).max(1)
}

/// Number of text rows that an overlay shows at a time.
pub fn page_rows(size: Size) -> usize {
    size.height.saturating_sub(FRAME_HEIGHT).max(1).into()
}

/// Returns the lines as they wrap on this screen.
pub fn text_rows(lines: &[Line<'static>], size: Size) -> Vec<Line<'static>> {
    let width = inner_width(size).into();
    lines
        .iter()
        .flat_map(|line| text::wrap(&line.spans, width))
        .collect()
}
