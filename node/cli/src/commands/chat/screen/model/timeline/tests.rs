//! Tests that visible messages do not move, and that each message exists once.

use super::*;
use crate::commands::chat::screen::message::Message;

const VIEW: Viewport = Viewport {
    width: 60,
    height: 10,
    now_ms: 1_790_000_000_000,
};

fn message(seq: u64, sender: &str, text: &str) -> Message {
    Message {
        seq,
        client_message_id: String::new(),
        sender: sender.into(),
        sent_at_ms: VIEW.now_ms,
        text: text.into(),
        kind: Kind::User,
        revision: 0,
        is_edited: false,
        is_pinned: false,
        reactions: Vec::new(),
        reply_to: 0,
        delivery: Delivery::Stored,
    }
}

fn timeline(seqs: std::ops::RangeInclusive<u64>) -> Timeline {
    let mut timeline = Timeline::new("alice");
    for seq in seqs {
        timeline.insert(message(seq, "bob", &format!("number {seq}")));
    }
    timeline
}

fn shown(timeline: &Timeline) -> Vec<String> {
    let rows = timeline.visible(VIEW);
    rows.iter()
        .map(|row| row.to_string().trim_end().to_owned())
        .collect()
}

fn count(timeline: &Timeline, text: &str) -> usize {
    let view = Viewport {
        height: 10_000,
        ..VIEW
    };
    let rows = timeline.visible(view);
    rows.iter()
        .filter(|row| row.to_string().contains(text))
        .count()
}

#[test]
fn message_is_shown_once_for_any_order_of_arrival() {
    let mut timeline = timeline(1..=3);
    timeline.send("id-1", "hello", VIEW.now_ms);
    assert_eq!(
        count(&timeline, "hello …"),
        0,
        "the space before the delivery mark does not wrap"
    );
    assert_eq!(count(&timeline, "hello"), 1);
    // The message's own copy arrives before the reply, and the other way around.
    let copy = Message {
        client_message_id: "id-1".into(),
        ..message(4, "alice", "hello")
    };
    timeline.insert(copy.clone());
    timeline.acknowledge("id-1", 4, VIEW.now_ms);
    timeline.insert(copy);
    assert_eq!(count(&timeline, "hello"), 1);
    timeline.send("id-2", "again", VIEW.now_ms);
    timeline.acknowledge("id-2", 5, VIEW.now_ms);
    timeline.insert(Message {
        client_message_id: "id-2".into(),
        ..message(5, "alice", "again")
    });
    assert_eq!(count(&timeline, "again"), 1);
    assert_eq!(timeline.newest_seq(), 5);
}

#[test]
fn edit_replaces_the_text_in_place() {
    let mut timeline = timeline(1..=5);
    let before = shown(&timeline);
    timeline.replace(Message {
        is_edited: true,
        ..message(3, "bob", "changed")
    });
    let after = shown(&timeline);
    assert_eq!(before.len(), after.len());
    let changed: Vec<&String> = after.iter().filter(|row| !before.contains(row)).collect();
    assert_eq!(changed.len(), 1, "{after:#?}");
    assert!(changed[0].ends_with("changed (edited)"), "{after:#?}");
    timeline.replace(message(99, "bob", "not loaded"));
    assert_eq!(count(&timeline, "not loaded"), 0);
}

#[test]
fn newest_copy_of_a_message_is_shown_for_any_order_of_arrival() {
    let copy = |revision, text| Message {
        revision,
        ..message(2, "bob", text)
    };
    let mut timeline = timeline(1..=1);
    timeline.replace(copy(2, "second"));
    timeline.replace(copy(1, "first"));
    timeline.insert(copy(0, "original"));
    assert_eq!(timeline.get(2), Some(&copy(2, "second")));
    timeline.insert(copy(0, "original"));
    timeline.replace(copy(1, "first"));
    assert_eq!(timeline.get(2), Some(&copy(2, "second")));
}

#[test]
fn visible_messages_do_not_move_when_others_arrive() {
    let mut timeline = timeline(50..=100);
    timeline.scroll(-15, VIEW);
    let before = shown(&timeline);
    assert!(before[0].ends_with("number 76"), "{before:#?}");
    for seq in 101..=120 {
        timeline.insert(message(seq, "bob", "new"));
    }
    for seq in (1..50).rev() {
        timeline.insert(message(seq, "bob", &format!("number {seq}")));
    }
    assert_eq!(shown(&timeline), before);
    assert_eq!((timeline.newer(), timeline.is_latest()), (20, false));
    assert_eq!(
        timeline.seen_seq(),
        None,
        "a message is unread until it is visible"
    );
    timeline.scroll(1_000, VIEW);
    assert!(timeline.is_latest());
    assert_eq!((timeline.newer(), timeline.seen_seq()), (0, Some(120)));
}

#[test]
fn scrolling_stops_at_both_ends() {
    let mut timeline = timeline(1..=30);
    let latest = shown(&timeline);
    timeline.scroll(-1_000, VIEW);
    let first = shown(&timeline);
    assert!(first[0].contains("Today"), "{first:#?}");
    assert!(first[1].ends_with("number 1"), "{first:#?}");
    timeline.scroll(3, VIEW);
    timeline.scroll(-3, VIEW);
    assert_eq!(shown(&timeline), first);
    for _ in 0..21 {
        timeline.scroll(1, VIEW);
    }
    assert_eq!(shown(&timeline), latest);
    assert!(timeline.is_latest());
}

#[test]
fn long_conversation_respects_the_message_limit() {
    let limit = MESSAGES_MAX as u64;
    let mut timeline = timeline(1..=limit + 500);
    assert_eq!(timeline.messages.len(), MESSAGES_MAX);
    assert_eq!(timeline.oldest_seq(), 501);
    // After a long way up, the newest messages are dropped. They are loaded again later.
    timeline.scroll(-10_000, VIEW);
    for seq in (1..=500).rev() {
        timeline.insert(message(seq, "bob", "old"));
    }
    assert_eq!(timeline.messages.len(), MESSAGES_MAX);
    assert!(!timeline.wants_newest());
    timeline.insert(message(limit + 501, "bob", "new"));
    assert_eq!(
        (timeline.messages.len(), timeline.newer()),
        (MESSAGES_MAX, 1)
    );
    timeline.show_latest();
    assert!(timeline.wants_newest());
    timeline.clear_stored();
    assert!(timeline.is_empty() && !timeline.wants_newest());
}

#[test]
fn unread_messages_have_a_divider() {
    let mut timeline = timeline(1..=30);
    timeline.mark_unread_after(28);
    timeline.show_first_unread(VIEW);
    assert!(timeline.is_latest(), "all unread messages are visible");
    let rows = shown(&timeline);
    let line = rows
        .iter()
        .position(|row| row.contains(" new "))
        .expect("divider exists");
    assert!(rows[line + 1].ends_with("number 29"), "{rows:#?}");

    timeline.mark_unread_after(10);
    timeline.show_first_unread(VIEW);
    let rows = shown(&timeline);
    assert!(
        rows[0].contains(" new ") && rows[1].ends_with("number 11"),
        "{rows:#?}"
    );
    assert_eq!(timeline.newer(), 20);
}
