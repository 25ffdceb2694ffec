//! Drafts, blocked uploads, changed names and `resume`.

use carillon_client::ClientError;
use carillon_proto::v1;
use carillon_proto::v1::message::Body;

use super::Run;
use super::device::TIMELINE;
use crate::error::Error;
use crate::files::{FileKind, Files};
use crate::model::{Delivery, NewFile};
use crate::store::Action;

#[test]
fn draft_that_the_cluster_does_not_take_stays_until_the_next_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::new(0, directory.path());
    run.settle();
    for text in ["字".repeat(1_400), "forbidden".to_owned(), String::new()] {
        let draft = Action::Draft { text: text.clone() };
        let set = run.device().turn(|engine| engine.change(TIMELINE, draft));
        set.expect("accepted");
        run.settle();
        run.restart();
        run.settle();
        let device = run.device();
        assert_eq!((&device.state.draft, &device.state.error), (&text, &None));
        assert_eq!(device.engine.unsent().expect("counted").changes, 0);
    }
}

#[test]
fn change_that_an_earlier_attempt_has_applied_leaves_the_outbox() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::new(0, directory.path());
    run.settle();
    let text = "repeated".to_owned();
    let draft = Action::Draft { text };
    let set = run.device().turn(|engine| engine.change(TIMELINE, draft));
    set.expect("accepted");
    run.settle();
    let device = run.device();
    assert_eq!(device.state.error, None);
    assert!(device.engine.outbox.is_empty());
}

#[test]
fn blocked_upload_is_rejected_and_later_text_is_sent() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::new(0, directory.path());
    let source = directory.path().join("notes.txt");
    std::fs::write(&source, "notes").expect("written");
    let files = Files::open(directory.path(), 1, &[]).expect("opened");
    let copied = files.copy(NewFile::new(source, "text/plain"), FileKind::File);
    let copy = copied.expect("copied");
    let sent = run.device().turn(|engine| {
        engine.send(TIMELINE, "".into(), vec![copy])?;
        engine.send(TIMELINE, "later".into(), Vec::new())
    });
    sent.expect("accepted");
    run.settle();
    let items = &run.device().items;
    assert_eq!((items[0].text.as_str(), items[0].seq), ("later", Some(1)));
    assert!(
        matches!(&items[1].delivery, Delivery::Rejected { error } if error.reason == Error::UPLOAD_FAILED)
    );
    assert!(items[1].local_paths[0].exists());
}

#[test]
fn changed_name_shows_when_its_user_writes() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::new(0, directory.path());
    for name in ["Bob", "Robert"] {
        run.cluster.name = name.to_owned();
        let content = run.content("text");
        run.cluster.append("bob", "m", Body::Content(content));
        run.settle();
        assert_eq!(run.device().items[0].sender.name, name);
    }
}

#[test]
fn resume_retries_at_once_unless_a_node_has_turned_the_chat_away() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::new(0, directory.path());
    run.settle();
    let overloaded = v1::RequestError {
        reason: "OVERLOADED".to_owned(),
        retry_delay_ms: Some(0),
        ..Default::default()
    };
    let turned_away = ClientError::Rejected(Box::new(overloaded.into()));

    let device = run.device();
    let session = device.session_id();
    for (error, keeps_session) in [(turned_away, true), (ClientError::Closed, false)] {
        device.disconnect(error);
        device.turn(|engine| engine.resume()).expect("resumed");
        assert_eq!(device.session_id() == session, keeps_session);
    }
}
