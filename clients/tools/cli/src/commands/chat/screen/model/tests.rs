//! Tests of the model with keys and snapshots.

use std::sync::Arc;

use carillon_sdk::{Error, TimelineItem};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::*;
use crate::commands::chat::snapshot::tests::{BOB, NOW_MS, item, snapshot};

/// Alice's chat with Bob: connected, with two messages.
pub fn chat(size: Size) -> Model {
    let mut model = Model::new(snapshot(), size);
    let effects = model.update(NOW_MS, Event::Changed(Box::new(snapshot())));
    assert_eq!(effects, [Effect::MarkRead]);
    model
}

fn usual_chat() -> Model {
    chat(Size::new(100, 24))
}

pub fn press(model: &mut Model, code: KeyCode, modifiers: KeyModifiers) -> Vec<Effect> {
    let key = TerminalEvent::Key(KeyEvent::new(code, modifiers));
    model.update(NOW_MS, Event::Terminal(key))
}

fn paste(model: &mut Model, text: &str) -> Vec<Effect> {
    model.update(NOW_MS, Event::Terminal(TerminalEvent::Paste(text.into())))
}

pub fn enter(model: &mut Model, text: &str) -> Vec<Effect> {
    paste(model, text);
    press(model, KeyCode::Enter, KeyModifiers::NONE)
}

/// Gives the model a changed copy of its snapshot.
pub fn change(model: &mut Model, change: impl FnOnce(&mut Snapshot)) -> Vec<Effect> {
    let mut snapshot = Snapshot {
        open: model.open().cloned(),
        ..model.snapshot.clone()
    };
    change(&mut snapshot);
    model.update(NOW_MS, Event::Changed(Box::new(snapshot)))
}

pub fn push(model: &mut Model, item: TimelineItem) -> Vec<Effect> {
    change(model, |snapshot| {
        let open = snapshot.open.as_mut().expect("open");
        open.items.push(Arc::new(item));
    })
}

/// Shows an empty conversation.
fn open(model: &mut Model, id: &str, error: Option<Error>) -> Vec<Effect> {
    let mut open = OpenConversation {
        id: id.into(),
        ..Default::default()
    };
    open.state.error = error;
    change(model, |snapshot| snapshot.open = Some(open))
}

#[test]
fn typed_text_is_announced_and_sent_but_a_command_is_not() {
    let mut model = usual_chat();
    assert_eq!(paste(&mut model, "hel"), [Effect::Typing]);
    assert_eq!(enter(&mut model, "lo"), [Effect::Send("hello".into())]);
    assert!(model.input.is_empty());
    assert_eq!(paste(&mut model, "/del"), []);
    assert_eq!(enter(&mut model, "ete"), [Effect::Call(Call::Delete)]);
}

#[test]
fn visible_message_is_marked_as_read_once() {
    let mut model = usual_chat();
    assert_eq!(push(&mut model, item(3, "bob", "here")), [Effect::MarkRead]);
    assert_eq!(change(&mut model, |_| {}), []);
}

#[test]
fn members_are_read_again_after_a_system_message() {
    let mut model = usual_chat();
    assert_eq!(open(&mut model, "team", None), [Effect::LoadDetails]);
    let added = TimelineItem {
        kind: ItemKind::System,
        ..item(4, "bob", "")
    };
    assert!(!push(&mut model, added).contains(&Effect::LoadDetails));
    let loaded = Event::Details {
        id: "team".into(),
        details: Some(Details::default()),
    };
    assert_eq!(model.update(NOW_MS, loaded), [Effect::LoadDetails]);
}

#[test]
fn unknown_conversation_returns_to_the_previous_one() {
    let mut model = usual_chat();
    let effects = enter(&mut model, "/switch nowhere");
    assert_eq!(effects, [Effect::Open("nowhere".into())]);
    let error = Error {
        reason: "CONVERSATION_NOT_FOUND".into(),
        message: "no such conversation".into(),
        is_transient: false,
        until_ms: None,
        request_id: None,
    };
    let effects = open(&mut model, "nowhere", Some(error));
    assert!(effects.contains(&Effect::Open(BOB.into())), "{effects:?}");
    open(&mut model, BOB, None);
    assert!(model.note.as_ref().is_some_and(|note| note.is_error));
}

#[test]
fn drafts_belong_to_their_conversation() {
    let mut model = usual_chat();
    paste(&mut model, "half a");
    let effects = press(&mut model, KeyCode::Char('p'), KeyModifiers::CONTROL);
    assert_eq!(effects, [Effect::Open("team".into())]);
    open(&mut model, "team", None);
    assert_eq!(model.input.text(), "");
    let effects = press(&mut model, KeyCode::Char('n'), KeyModifiers::CONTROL);
    assert_eq!(effects, [Effect::Open(BOB.into())]);
    open(&mut model, BOB, None);
    assert_eq!(model.input.text(), "half a");
}

#[test]
fn invalid_commands_stay_in_the_input() {
    let mut model = usual_chat();
    assert_eq!(enter(&mut model, "/usr/bin/env"), []);
    assert_eq!(model.input.text(), "/usr/bin/env");
    assert!(model.note.as_ref().is_some_and(|note| note.is_error));
}
