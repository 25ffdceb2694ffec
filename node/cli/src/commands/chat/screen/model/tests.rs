//! Tests of the model with keys, events and replies.

use ratatui::crossterm::event::{Event as TerminalEvent, KeyCode, KeyEvent, KeyModifiers};

use super::*;
use crate::commands::chat::screen::event::{
    Changes, OpenedConversation, Page, Reply, SessionEvent,
};
use crate::commands::chat::screen::message::{Delivery, Entry, Kind, Message};

const NOW_MS: i64 = 1_790_000_000_000;
const BOB: &str = "direct:alice,bob";

pub fn message(seq: u64, sender: &str, text: &str) -> Entry {
    Entry::New(Message {
        seq,
        client_message_id: String::new(),
        sender: sender.into(),
        sent_at_ms: NOW_MS,
        text: text.into(),
        kind: Kind::User,
        revision: 0,
        is_edited: false,
        is_pinned: false,
        reactions: Vec::new(),
        reply_to: 0,
        delivery: Delivery::Stored,
    })
}

fn conversation(id: &str, title: &str, unread: u32) -> Conversation {
    Conversation {
        id: id.into(),
        title: title.into(),
        unread,
        ..Default::default()
    }
}

fn page(entries: Vec<Entry>) -> Event {
    Event::Reply(Reply::Opened {
        conversation: BOB.into(),
        outcome: Ok(OpenedConversation {
            page: Page {
                entries,
                is_complete: true,
                ..Default::default()
            },
            ..Default::default()
        }),
    })
}

/// Alice's chat with Bob: connected, with two messages.
pub fn chat(size: Size) -> Model {
    let list = vec![
        conversation(BOB, "bob", 0),
        conversation("team", "Choir", 3),
    ];
    let mut model = Model::new("alice", size, list);
    let effects = model.start(NOW_MS, Some(BOB.into()));
    assert!(
        matches!(effects.as_slice(), [Effect::Open { .. }]),
        "{effects:?}"
    );
    let endpoint = "127.0.0.1:7401".to_owned();
    model.update(NOW_MS, Event::Session(SessionEvent::Connected { endpoint }));
    let entries = vec![message(1, "bob", "Hi Alice"), message(2, "alice", "Hi Bob")];
    let effects = model.update(NOW_MS, page(entries));
    let read = Effect::MarkRead {
        conversation: BOB.into(),
        seq: 2,
    };
    assert_eq!(effects, [read]);
    model
}

fn usual_chat() -> Model {
    chat(Size::new(100, 24))
}

pub fn press(model: &mut Model, code: KeyCode, modifiers: KeyModifiers) -> Vec<Effect> {
    let key = TerminalEvent::Key(KeyEvent::new(code, modifiers));
    model.update(NOW_MS, Event::Terminal(key))
}

pub fn enter(model: &mut Model, text: &str) -> Vec<Effect> {
    model.update(NOW_MS, Event::Terminal(TerminalEvent::Paste(text.into())));
    press(model, KeyCode::Enter, KeyModifiers::NONE)
}

fn arrives(model: &mut Model, conversation: &str, entry: Entry) -> Vec<Effect> {
    let entry = SessionEvent::Entry {
        conversation: conversation.into(),
        entry,
        unread: 0,
        new_name: None,
    };
    model.update(NOW_MS, Event::Session(entry))
}

fn open(model: &Model) -> &OpenConversation {
    model.open.as_ref().expect("a conversation must be open")
}

#[test]
fn sent_message_is_stored_before_the_chat_ends() {
    let mut model = usual_chat();
    let effects = enter(&mut model, "hello");
    let [
        Effect::Send {
            client_message_id,
            text,
            ..
        },
    ] = effects.as_slice()
    else {
        panic!("{effects:?}");
    };
    assert_eq!(text, "hello");
    assert!(model.input.is_empty());
    let client_message_id = client_message_id.clone();
    assert_eq!(
        press(&mut model, KeyCode::Char('c'), KeyModifiers::CONTROL),
        []
    );
    assert!(model.is_leaving());
    let stored = Reply::Sent {
        client_message_id,
        outcome: Ok((3, NOW_MS)),
    };
    let effects = model.update(NOW_MS, Event::Reply(stored));
    assert!(effects.contains(&Effect::Leave), "{effects:?}");
    assert_eq!(model.outgoing_count(), 0);
}

#[test]
fn leaving_has_a_time_limit() {
    let mut model = usual_chat();
    enter(&mut model, "hello");
    enter(&mut model, "/quit");
    let by_ms = model.next_timer_ms().expect("a timer is set");
    assert_eq!(model.update(by_ms - 1, Event::Timer), []);
    assert_eq!(model.update(by_ms, Event::Timer), [Effect::Leave]);
    assert_eq!(model.outgoing_count(), 1);
}

/// Bob's first message at a later revision.
fn revised(revision: u64, text: &str, reactions: &[&str]) -> Message {
    let Entry::New(message) = message(1, "bob", text) else {
        panic!("expected a message");
    };
    Message {
        revision,
        reactions: reactions.iter().map(|it| (*it).to_owned()).collect(),
        ..message
    }
}

fn changes(after_revision: u64, message: Message) -> Changes {
    Changes {
        after_revision,
        revision: message.revision,
        entries: vec![Entry::New(message)],
    }
}

fn updated(model: &mut Model, changes: Changes) -> Vec<Effect> {
    let conversation = BOB.into();
    let event = SessionEvent::Updated {
        conversation,
        changes,
    };
    model.update(NOW_MS, Event::Session(event))
}

fn changes_loaded(model: &mut Model, outcome: Result<Option<Changes>, String>) -> Vec<Effect> {
    let conversation = BOB.into();
    model.update(
        NOW_MS,
        Event::Reply(Reply::Changes {
            conversation,
            outcome,
        }),
    )
}

#[test]
fn changed_messages_are_updated_in_place_without_calls() {
    let mut model = usual_chat();
    let reacted = revised(1, "Hi Alice", &["👍"]);
    assert_eq!(updated(&mut model, changes(0, reacted.clone())), []);
    assert_eq!(open(&model).timeline.get(1), Some(&reacted));
    let edit = Entry::Change {
        seq: 3,
        message: Some(revised(2, "Hello", &["👍"])),
    };
    let effects = arrives(&mut model, BOB, edit);
    assert!(
        matches!(effects.as_slice(), [Effect::MarkRead { seq: 3, .. }]),
        "{effects:?}"
    );
    let edited = revised(2, "Hello", &["👍"]);
    assert_eq!(open(&model).timeline.get(1), Some(&edited));
    assert_eq!(open(&model).timeline.get(3), None);
}

#[test]
fn missed_changes_are_loaded_after_the_stored_revision() {
    let mut model = usual_chat();
    let load = |after_revision| Effect::LoadChanges {
        conversation: BOB.into(),
        after_revision,
    };
    let subscribed = Changes {
        after_revision: 3,
        revision: 3,
        entries: Vec::new(),
    };
    assert!(updated(&mut model, subscribed).contains(&load(0)));
    assert_eq!(
        changes_loaded(&mut model, Err("no node answers".into())),
        []
    );
    let newest = revised(4, "fourth", &[]);
    assert_eq!(updated(&mut model, changes(3, newest.clone())), [load(0)]);
    let older = changes(0, revised(3, "third", &[]));
    assert_eq!(changes_loaded(&mut model, Ok(Some(older))), [load(3)]);
    assert_eq!(open(&model).timeline.get(1), Some(&newest));
    assert_eq!(changes_loaded(&mut model, Ok(Some(changes(3, newest)))), []);
}

#[test]
fn messages_are_loaded_again_when_the_changes_are_not_known() {
    let mut model = usual_chat();
    updated(&mut model, changes(20_000, revised(20_001, "late", &[])));
    let effects = changes_loaded(&mut model, Ok(None));
    assert!(
        matches!(effects.as_slice(), [Effect::Open { .. }]),
        "{effects:?}"
    );
    assert!(open(&model).timeline.is_empty());
}

#[test]
fn system_messages_and_unlisted_entries_do_not_move_a_conversation() {
    let mut model = usual_chat();
    let left = Message {
        kind: Kind::System,
        ..revised(0, "bob left", &[])
    };
    assert_eq!(arrives(&mut model, "team", Entry::New(left)), []);
    assert_eq!(arrives(&mut model, "team", Entry::Unlisted { seq: 2 }), []);
    assert_eq!(model.conversations.list()[0].id, BOB);
}

#[test]
fn messages_elsewhere_are_counted_and_move_their_conversation_up() {
    let mut model = usual_chat();
    arrives(&mut model, "team", message(9, "carol", "anybody?"));
    let first = &model.conversations.list()[0];
    assert_eq!((first.id.as_str(), first.unread), ("team", 4));
    let effects = arrives(&mut model, BOB, message(3, "bob", "here"));
    assert!(
        matches!(effects.as_slice(), [Effect::MarkRead { seq: 3, .. }]),
        "{effects:?}"
    );
    assert_eq!(model.conversations.get(BOB).map(|it| it.unread), Some(0));
}

#[test]
fn unread_count_is_read_again_after_a_change() {
    let mut model = usual_chat();
    let deleted = Entry::Change {
        seq: 10,
        message: None,
    };
    let effects = arrives(&mut model, "team", deleted);
    assert_eq!(effects, [Effect::ListConversations]);
}

#[test]
fn members_are_read_again_after_a_change() {
    let mut model = usual_chat();
    enter(&mut model, "/switch team");
    let Entry::New(mut added) = message(4, "bob", "bob added dave") else {
        panic!("expected a message");
    };
    added.kind = Kind::System;
    let load = Effect::LoadDetails {
        conversation: "team".into(),
    };
    let effects = arrives(&mut model, "team", Entry::New(added));
    assert!(effects.contains(&load), "{effects:?}");
    let details = Reply::Details {
        conversation: "team".into(),
        details: Some("alice, bob, dave".into()),
    };
    assert_eq!(model.update(NOW_MS, Event::Reply(details)), []);
    assert_eq!(open(&model).details, "alice, bob, dave");
}

#[test]
fn unknown_conversation_returns_to_the_previous_one() {
    let mut model = usual_chat();
    enter(&mut model, "/switch nowhere");
    let failed = Reply::Opened {
        conversation: "nowhere".into(),
        outcome: Err("no such conversation".into()),
    };
    model.update(NOW_MS, Event::Reply(failed));
    assert_eq!(open(&model).id, BOB);
    assert!(model.note.as_ref().is_some_and(|note| note.is_error));
}

#[test]
fn drafts_belong_to_their_conversation() {
    let mut model = usual_chat();
    model.update(
        NOW_MS,
        Event::Terminal(TerminalEvent::Paste("half a".into())),
    );
    press(&mut model, KeyCode::Char('n'), KeyModifiers::CONTROL);
    assert_eq!(
        (open(&model).id.as_str(), model.input.text().as_str()),
        ("team", "")
    );
    press(&mut model, KeyCode::Char('p'), KeyModifiers::CONTROL);
    assert_eq!(model.input.text(), "half a");
}

#[test]
fn invalid_commands_stay_in_the_input() {
    let mut model = usual_chat();
    assert_eq!(enter(&mut model, "/usr/bin/env"), []);
    assert_eq!(model.input.text(), "/usr/bin/env");
    assert!(model.note.as_ref().is_some_and(|note| note.is_error));
}

#[test]
fn edit_and_delete_affect_the_last_own_message() {
    let mut model = usual_chat();
    arrives(&mut model, BOB, message(3, "bob", "later"));
    let effects = enter(&mut model, "/edit Hello Bob");
    assert!(
        matches!(effects.as_slice(), [Effect::Edit { seq: 2, .. }]),
        "{effects:?}"
    );
    let effects = enter(&mut model, "/delete");
    assert!(
        matches!(effects.as_slice(), [Effect::Delete { seq: 2, .. }]),
        "{effects:?}"
    );
    let effects = enter(&mut model, "/react 👍");
    assert!(
        matches!(effects.as_slice(), [Effect::React { seq: 3, .. }]),
        "{effects:?}"
    );
}

#[test]
fn typing_notices_are_rate_limited_and_expire() {
    let mut model = usual_chat();
    let tells = |effects: Vec<Effect>| {
        effects
            .iter()
            .any(|it| matches!(it, Effect::SendTyping { .. }))
    };
    assert!(tells(press(
        &mut model,
        KeyCode::Char('h'),
        KeyModifiers::NONE
    )));
    assert!(!tells(press(
        &mut model,
        KeyCode::Char('i'),
        KeyModifiers::NONE
    )));
    let typing = SessionEvent::Typing {
        conversation: BOB.into(),
        user: "bob".into(),
        has_stopped: false,
    };
    model.update(NOW_MS, Event::Session(typing));
    assert_eq!(open(&model).typing().collect::<Vec<_>>(), ["bob"]);
    let until = model.next_timer_ms().expect("a timer is set");
    model.update(until, Event::Timer);
    assert_eq!(
        (open(&model).typing().count(), model.next_timer_ms()),
        (0, None)
    );
}

#[test]
fn failed_loads_wait_for_a_new_connection() {
    let mut model = usual_chat();
    press(&mut model, KeyCode::Char('n'), KeyModifiers::CONTROL);
    let failed = Reply::Opened {
        conversation: "team".into(),
        outcome: Err("no node answers".into()),
    };
    assert_eq!(model.update(NOW_MS, Event::Reply(failed)), []);
    let endpoint = "127.0.0.1:7402".to_owned();
    let effects = model.update(NOW_MS, Event::Session(SessionEvent::Connected { endpoint }));
    assert!(
        matches!(effects.as_slice(), [Effect::Open { .. }]),
        "{effects:?}"
    );
}
