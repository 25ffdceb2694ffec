//! Partial messages of bob, and the messages that finish them.

use carillon_proto::v1;
use carillon_proto::v1::ephemeral_event::Kind;
use carillon_proto::v1::message::Body;
use rand::RngExt as _;

use super::Run;
use super::cluster::TEAM;
use super::device::TIMELINE;
use crate::engine::REFRESH_INTERVAL_MS;
use crate::model::{PartialState, TimelineItem};

/// The inbox, as a source of `Device::advance_stream`.
const INBOX: u8 = 0;

impl Run {
    fn receive_piece(&mut self, id: &str, offset: usize, text: &str) {
        let event = v1::EphemeralEvent {
            conversation_id: TEAM.to_owned(),
            sender_id: "bob".to_owned(),
            kind: Some(Kind::Partial(v1::PartialMessage {
                client_message_id: id.to_owned(),
                offset: offset as u32,
                text: text.to_owned(),
                ..Default::default()
            })),
        };
        self.device()
            .turn(|engine| engine.apply_ephemeral_event(event));
        self.device().wait(REFRESH_INTERVAL_MS);
    }

    /// Adds a message of bob, and delivers its live copy or its inbox entry.
    fn receive_finished(&mut self, id: &str, text: &str, is_live: bool) {
        self.cluster
            .append("bob", id, Body::Content(v1::Content::plain(text)));
        let device = self.device.as_mut().expect("running");
        if is_live {
            device.receive_live(self.cluster.entries.last().expect("appended").clone());
        } else {
            assert!(device.advance_stream(&self.cluster, INBOX));
            device.wait(REFRESH_INTERVAL_MS);
        }
    }

    fn last_item(&mut self) -> TimelineItem {
        self.device().items.last().expect("an item").clone()
    }

    fn partial_state(&mut self) -> Option<PartialState> {
        self.last_item().partial.map(|partial| partial.state)
    }
}

#[test]
fn partial_item_is_a_growing_prefix_when_pieces_are_lost_or_repeated() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    run.receive_piece("a", 3, "after a gap");
    assert_eq!(run.shown(), ["one"]);
    run.receive_piece("a", 0, "");
    let (mut text, mut pieces, mut before) = (String::new(), Vec::new(), String::new());
    for number in 1..=200_usize {
        let word = format!("🙂{number}");
        pieces.push((text.encode_utf16().count(), word.clone()));
        text += &word;
        if number.is_multiple_of(20) {
            run.receive_piece("a", 0, &text);
        }
        let index = run.random.random_range(number.saturating_sub(2)..number);
        run.receive_piece("a", pieces[index].0, &pieces[index].1);
        let shown = run.last_item().text;
        assert!(text.starts_with(&shown) && shown.starts_with(&before));
        before = shown;
    }
    assert_eq!(before, text);
}

#[test]
fn message_replaces_its_partial_item_under_the_same_id() {
    for is_live in [false, true] {
        let directory = tempfile::tempdir().expect("a directory");
        let mut run = Run::with_one_message(directory.path());
        run.receive_piece("a", 0, "🙂");
        run.receive_piece("a", 2, " At");
        let id = run.last_item().id;
        run.receive_finished("other", "two", is_live);
        assert_eq!(run.shown(), ["one", "two", "🙂 At"]);
        run.receive_finished("a", "At noon", is_live);
        assert_eq!(run.shown(), ["one", "two", "At noon"]);
        assert_eq!((run.last_item().id, run.partial_state()), (id, None));
        let before = run.device().items.clone();
        run.receive_piece("a", 0, "late");
        run.receive_piece("other", 0, "late");
        assert_eq!(run.device().items, before);
    }
}

#[test]
fn partial_item_is_interrupted_until_its_sender_returns() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    for _ in 0..300 {
        run.receive_piece("a", 0, "Let me look");
        run.device().wait(2_000);
        assert_eq!(run.partial_state(), Some(PartialState::Streaming));
    }
    run.device().wait(30_000);
    assert_eq!(run.partial_state(), Some(PartialState::Interrupted));
    run.receive_piece("a", 0, "Again");
    assert_eq!(run.shown(), ["one", "Again"]);
    assert_eq!(run.partial_state(), Some(PartialState::Streaming));
    run.device().wait(30_000);
    run.receive_finished("new-id", "At noon", true);
    assert_eq!(run.shown(), ["one", "At noon"]);
}

#[test]
fn stop_is_repeated_until_the_pieces_end() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    run.receive_piece("a", 0, "At");
    let id = run.last_item().id;
    let stopped = run
        .device()
        .turn(|engine| engine.stop_partial(TIMELINE, &id));
    stopped.expect("an open timeline");
    for wait_ms in [0, 1_000, 0] {
        run.device().wait(wait_ms);
        run.receive_piece("a", 0, "At");
    }
    assert_eq!(run.partial_state(), Some(PartialState::Stopping));
    run.receive_finished("a", "At", true);
    run.device().wait(1_000);
    run.receive_piece("a", 0, "At");
    let stop = Kind::StopClientMessageId("a".to_owned());
    assert_eq!(run.device().sent_events, [stop.clone(), stop]);
}
