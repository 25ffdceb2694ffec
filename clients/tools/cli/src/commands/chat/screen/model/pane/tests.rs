//! Tests that visible messages do not move, and that the pane asks for the messages that it needs.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::*;
use crate::commands::chat::snapshot::tests::{NOW_MS, item};

const VIEW: Viewport = Viewport {
    width: 60,
    height: 10,
    now_ms: NOW_MS,
};

/// Shows a window of Bob's messages.
fn show(pane: &mut Pane, seqs: RangeInclusive<u64>) -> Option<Effect> {
    let mut open = OpenConversation::default();
    open.state.has_older = *seqs.start() > 1;
    let message = |seq| Arc::new(item(seq, "bob", &format!("number {seq}")));
    open.items = seqs.map(message).collect();
    pane.show(open);
    pane.settle(VIEW)
}

fn pane(seqs: RangeInclusive<u64>, unread_after_seq: Option<u64>) -> Pane {
    let mut pane = Pane::new("alice", unread_after_seq);
    show(&mut pane, seqs);
    pane
}

fn scroll(pane: &mut Pane, rows: isize) -> Option<Effect> {
    pane.scroll(rows, VIEW);
    pane.settle(VIEW)
}

fn shown(pane: &Pane) -> Vec<String> {
    let rows = pane.visible(VIEW);
    rows.iter()
        .map(|row| row.to_string().trim_end().to_owned())
        .collect()
}

#[test]
fn visible_messages_do_not_move_when_others_arrive() {
    let mut pane = pane(50..=100, None);
    scroll(&mut pane, -15);
    let before = shown(&pane);
    assert!(before[0].ends_with("number 76"), "{before:#?}");
    let effect = show(&mut pane, 1..=120);
    assert_eq!(effect, None, "a message is unread until it is visible");
    assert_eq!(shown(&pane), before);
    assert_eq!((pane.newer(), pane.is_latest()), (20, false));
    assert_eq!(scroll(&mut pane, 1_000), Some(Effect::MarkRead));
    assert_eq!((pane.newer(), pane.is_latest()), (0, true));
}

#[test]
fn scrolling_stops_at_both_ends() {
    let mut pane = pane(1..=30, None);
    let latest = shown(&pane);
    scroll(&mut pane, -1_000);
    let first = shown(&pane);
    assert!(first[0].contains("Today"), "{first:#?}");
    assert!(first[1].ends_with("number 1"), "{first:#?}");
    scroll(&mut pane, 3);
    scroll(&mut pane, -3);
    assert_eq!(shown(&pane), first);
    for _ in 0..21 {
        scroll(&mut pane, 1);
    }
    assert_eq!(shown(&pane), latest);
    assert!(pane.is_latest());
}

#[test]
fn each_move_of_the_window_is_requested_once() {
    let mut pane = pane(101..=150, None);
    assert_eq!(scroll(&mut pane, -1_000), Some(Effect::LoadOlder));
    assert_eq!(scroll(&mut pane, -1), None);
    show(&mut pane, 51..=120);
    pane.open.state.has_newer = true;
    assert_eq!(scroll(&mut pane, 1_000), Some(Effect::JumpToNewest));
    assert_eq!(pane.settle(VIEW), None);
}

#[test]
fn unread_messages_have_a_divider() {
    let few = pane(1..=30, Some(28));
    assert!(few.is_latest(), "all unread messages are visible");
    let rows = shown(&few);
    let line = rows.iter().position(|row| row.contains(" new "));
    let below = &rows[line.expect("divider exists") + 1];
    assert!(below.ends_with("number 29"), "{rows:#?}");

    let mut many = Pane::new("alice", Some(10));
    assert_eq!(show(&mut many, 21..=30), Some(Effect::LoadOlder));
    show(&mut many, 1..=30);
    let rows = shown(&many);
    assert!(
        rows[0].contains(" new ") && rows[1].ends_with("number 11"),
        "{rows:#?}"
    );
    assert_eq!(many.newer(), 20);
}
