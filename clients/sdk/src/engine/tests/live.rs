//! Live messages, and the inbox entries that follow them.

use carillon_proto::v1;
use carillon_proto::v1::message::Body;

use super::Run;
use super::cluster::TEAM;
use super::device::TIMELINE;
use crate::engine::REFRESH_INTERVAL_MS;
use crate::engine::messages::Source;
use crate::model::Delivery;
use crate::options::Limits;

/// The sources of `Device::advance_stream`.
const INBOX: u8 = 0;
const CHANGES: u8 = 2;

impl Run {
    /// Returns an idle device that shows the message "one" of a small group.
    pub(super) fn with_one_message(directory: &std::path::Path) -> Self {
        let mut run = Self::new(0, directory);
        run.cluster.is_large = false;
        run.options.limits = Limits::default();
        run.device = None;
        let device = super::Device::start(&run.options, run.cluster.now_ms, &mut run.random);
        run.device = Some(device);
        run.say("one");
        run.settle();
        run
    }

    /// Adds a message of bob, and returns its live copy.
    fn say(&mut self, text: &str) -> v1::Message {
        let body = Body::Content(v1::Content::plain(text));
        self.cluster.append("bob", "m", body);
        self.cluster.entries.last().expect("appended").clone()
    }

    /// Delivers the next event of a source, and waits until the views have it.
    fn receive(&mut self, source: u8) {
        let device = self.device.as_mut().expect("running");
        assert!(device.advance_stream(&self.cluster, source));
        device.wait(REFRESH_INTERVAL_MS);
        self.check();
    }

    /// Moves a call one step.
    fn advance_call(&mut self) {
        let device = self.device.as_mut().expect("running");
        assert!(device.advance_call(&mut self.cluster, false, &mut self.random));
    }

    pub(super) fn shown(&mut self) -> Vec<String> {
        let items = self.device().items.iter();
        items.map(|item| item.text.clone()).collect()
    }

    fn unread(&mut self) -> u32 {
        self.device().list.borrow().values[0].unread
    }
}

#[test]
fn live_message_shows_at_once_and_counts_only_with_its_entry() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    let two = run.say("two");
    run.device().receive_live(two);
    assert_eq!(run.shown(), ["one", "two"]);
    assert_eq!(run.unread(), 1);
    assert_eq!(run.device().engine.account.inbox_cursor, Some(1));
    run.receive(INBOX);
    assert_eq!(run.shown(), ["one", "two"]);
    assert_eq!(run.unread(), 2);
    run.check_outcome();
}

#[test]
fn live_message_waits_without_a_fetch_when_its_predecessor_is_missing() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    run.say("two");
    let three = run.say("three");
    run.device().receive_live(three);
    assert_eq!(run.shown(), ["one"]);
    assert!(!run.device().has_calls());
    run.check_outcome();
}

#[test]
fn late_live_message_undoes_no_edit_and_no_hiding() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    let (two, three) = (run.say("two"), run.say("three"));
    run.cluster.hide(3);
    run.cluster.edit(2, v1::Content::plain("second"));
    run.receive(CHANGES);
    run.device().receive_live(two);
    assert_eq!(run.shown(), ["one", "second"]);
    (0..3).for_each(|_| run.receive(INBOX));
    run.device().receive_live(three);
    assert_eq!(run.shown(), ["one", "second"]);
    run.check_outcome();
}

#[test]
fn live_message_replaces_unsent_item() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    let content = v1::Content::plain("mine");
    let sent = run
        .device()
        .turn(|engine| engine.send(TIMELINE, content.into(), Vec::new()));
    let id = sent.expect("accepted");
    while run.cluster.last_seq() < 2 {
        run.advance_call();
    }
    let mine = run.cluster.entries[1].clone();
    run.device().receive_live(mine);
    assert_eq!(run.shown(), ["one", "mine"]);
    let item = &run.device().items[1];
    assert_eq!((&item.id, item.seq), (&id, Some(2)));
    run.written.push((id, true));
    run.check_outcome();
}

#[test]
fn entry_counts_nothing_when_its_live_message_is_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    let two = run.say("two");
    run.device().receive_live(two);
    let marked = run.device().turn(|engine| engine.mark_read(TIMELINE));
    marked.expect("accepted");
    run.advance_call();
    run.advance_call();
    assert_eq!(run.cluster.read_seq, 2);
    run.receive(INBOX);
    assert_eq!(run.unread(), 0);
    run.check_outcome();
}

#[test]
fn send_does_not_wait_for_unanswered_read_mark() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    let marked = run.device().turn(|engine| engine.mark_read(TIMELINE));
    marked.expect("accepted");
    let content = v1::Content::plain("mine");
    let sent = run
        .device()
        .turn(|engine| engine.send(TIMELINE, content.into(), Vec::new()));
    sent.expect("accepted");
    run.device().wait(REFRESH_INTERVAL_MS);
    assert!(matches!(run.device().items[1].delivery, Delivery::Sending));
}

#[test]
fn placeholder_replaces_only_a_changed_message_until_the_repair() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    let mut lost = run.cluster.entries[0].clone();
    lost.body = Some(Body::Deletion(v1::Deletion {
        reason: v1::deletion::Reason::Unavailable.into(),
        ..Default::default()
    }));
    for source in [Source::Page, Source::Entry, Source::Change] {
        let device = run.device();
        let stored = device.turn(|engine| engine.merge_message(TEAM, lost.clone(), source));
        stored.expect("stored");
        device.wait(REFRESH_INTERVAL_MS);
        assert_eq!(device.items[0].text == "one", source != Source::Change);
    }
    run.restart();
    run.settle();
    assert_eq!(run.shown(), ["one"]);
}

#[test]
fn timeline_reads_only_the_items_that_have_changed() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::with_one_message(directory.path());
    let opened = run
        .device()
        .turn(|engine| engine.open_timeline(9, TEAM.to_owned(), None));
    let timeline = opened.expect("opened");
    run.settle();
    run.device().wait(REFRESH_INTERVAL_MS);
    let before = timeline.borrow().values[0].clone();
    run.say("two");
    run.receive(INBOX);
    assert_eq!(timeline.borrow().values.len(), 2);
    assert!(std::sync::Arc::ptr_eq(
        &before,
        &timeline.borrow().values[0]
    ));

    let profile = v1::Profile {
        user_id: "bob".to_owned(),
        name: "Robert".to_owned(),
        changed_at_ms: 5,
        ..Default::default()
    };
    run.device()
        .turn(|engine| engine.save_profile(profile))
        .expect("saved");
    run.device().wait(REFRESH_INTERVAL_MS);
    assert_eq!(timeline.borrow().values[0].sender.name, "Robert");
}
