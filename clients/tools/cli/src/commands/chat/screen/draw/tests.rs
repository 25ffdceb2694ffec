//! Tests of the screen in common sizes.

use carillon_sdk::{Delivery, Reaction, TimelineItem};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::{Event as TerminalEvent, KeyCode, KeyModifiers};
use ratatui::layout::Size;

use super::*;
use crate::commands::chat::screen::model::Event;
use crate::commands::chat::screen::model::tests::{change, chat, enter, press, push};
use crate::commands::chat::snapshot::tests::item;

fn screen(model: &Model) -> Vec<String> {
    let backend = TestBackend::new(model.size.width, model.size.height);
    let mut terminal = Terminal::new(backend).expect("test terminal");
    terminal.draw(|frame| draw(model, frame)).expect("drawn");
    let buffer = terminal.backend().buffer().clone();
    let width = usize::from(buffer.area.width).max(1);
    let mut rows = Vec::new();
    for cells in buffer.content.chunks(width) {
        let mut row = String::new();
        let mut skipped = 0;
        for cell in cells {
            if skipped == 0 {
                row.push_str(cell.symbol());
                skipped = crate::commands::chat::screen::text::width(cell.symbol());
            }
            skipped = skipped.saturating_sub(1);
        }
        rows.push(row);
    }
    rows
}

fn arrives(model: &mut Model, seq: u64, text: &str) {
    push(model, item(seq, "bob", text));
}

#[test]
fn screen_shows_sender_recipient_and_connection() {
    let mut model = chat(Size::new(100, 24));
    let unsent = TimelineItem {
        seq: None,
        delivery: Delivery::Sending,
        ..item(0, "alice", "How are you?")
    };
    push(&mut model, unsent);
    let rows = screen(&model);
    let text = rows.join("\n");
    for expected in [
        "▌bob",
        "Choir",
        "bob    Hi Alice",
        "alice  Hi Bob\u{a0}✓",
        "alice  How are you?\u{a0}…",
        " alice → bob ",
        "Message bob",
        "● 127.0.0.1:7401",
        "── Today ──",
    ] {
        assert!(
            text.contains(expected),
            "{expected:?} is missing in\n{text}"
        );
    }
}

#[test]
fn edits_pins_and_reactions_are_shown_in_the_message() {
    let mut model = chat(Size::new(100, 24));
    let mut changed = TimelineItem {
        edited: true,
        reactions: vec![Reaction {
            reaction: "👍".into(),
            count: 2,
            own: false,
        }],
        ..item(3, "bob", "hi")
    };
    changed.message.annotations = Some(Box::new(v1::Annotations {
        pinned: true,
        ..Default::default()
    }));
    push(&mut model, changed);
    let text = screen(&model).join("\n");
    assert!(text.contains("hi (edited) (pinned)  👍\u{a0}2"), "{text}");
}

#[test]
fn list_of_conversations_shows_previews() {
    let mut model = chat(Size::new(100, 24));
    change(&mut model, |snapshot| {
        snapshot.conversations[0].last_message = Some(item(3, "bob", "See you\nat noon").message);
    });
    enter(&mut model, "/list");
    let text = screen(&model).join("\n");
    assert!(text.contains("bob: See you at noon"), "{text}");
}

#[test]
fn last_message_and_input_are_visible_in_every_size() {
    let sizes = [(120, 35), (80, 24), (40, 12), (20, 5), (10, 3)];
    for (width, height) in sizes {
        let mut model = chat(Size::new(width, height));
        arrives(&mut model, 3, "last");
        model.update(0, Event::Terminal(TerminalEvent::Paste("typed".into())));
        let text = screen(&model).join("\n");
        assert!(text.contains("last"), "{width}x{height}:\n{text}");
        assert!(text.contains("typed"), "{width}x{height}:\n{text}");
        press(&mut model, KeyCode::F(1), KeyModifiers::NONE);
        screen(&model);
    }
    for (width, height) in [(1, 1), (2, 2), (0, 0), (200, 1), (1, 200)] {
        let mut model = chat(Size::new(width, height));
        screen(&model);
        press(&mut model, KeyCode::F(1), KeyModifiers::NONE);
        screen(&model);
    }
}

#[test]
fn wide_and_unusual_characters_keep_the_layout() {
    let mut model = chat(Size::new(44, 14));
    let texts = [
        "漢字かな交じり文がとても長く続いていくとどうなるのでしょうか",
        "👩‍💻👍🏽❤️ e\u{301}\u{301} \u{202e}txt.exe \x1b[2J\x1b]0;title\x07",
    ];
    for (seq, text) in (3..).zip(texts) {
        arrives(&mut model, seq, text);
    }
    for row in screen(&model) {
        assert_eq!(
            crate::commands::chat::screen::text::width(&row),
            44,
            "{row:?}"
        );
        assert!(!row.contains(char::is_control), "{row:?}");
    }
}

#[test]
fn new_messages_are_announced_while_reading_old_ones() {
    let mut model = chat(Size::new(80, 16));
    for seq in 3..40 {
        arrives(&mut model, seq, &format!("number {seq}"));
    }
    press(&mut model, KeyCode::PageUp, KeyModifiers::NONE);
    arrives(&mut model, 40, "new");
    assert!(screen(&model).join("\n").contains("↓ 1 new · Esc"));
    press(&mut model, KeyCode::Esc, KeyModifiers::NONE);
    let text = screen(&model).join("\n");
    assert!(text.contains("bob    new") && !text.contains("↓"), "{text}");
}
