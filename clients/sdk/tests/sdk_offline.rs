//! What a chat promises without a cluster. `clients/conformance` tests the rest.

mod stores;

use std::path::Path;
use std::time::Duration;

use carillon_sdk::{
    Chat, Delivery, Error, NewFile, Options, PushStatus, PushTarget, PushTransport, Status,
    TokenSource,
};

fn options(user: &str, directory: &Path) -> Options {
    // No node listens on this port.
    Options::new(["http://127.0.0.1:1"], user, directory)
}

async fn open(directory: &Path) -> Chat {
    Chat::open(options("alice", directory))
        .await
        .expect("opened")
}

fn reason<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    result.expect_err("rejected").reason
}

#[tokio::test]
async fn outbox_draft_and_device_survive_reopening() {
    let directory = tempfile::tempdir().expect("a directory");
    let source = directory.path().join("notes.txt");
    std::fs::write(&source, "notes").expect("written");
    let chat = open(directory.path()).await;
    let timeline = chat.timeline("@bob").await.expect("opened");
    timeline.send("one").await.expect("queued");
    timeline
        .send_file(NewFile::new(&source, "text/plain"), "")
        .await
        .expect("queued");
    timeline.set_draft("thr").await.expect("queued");
    std::fs::remove_file(source).expect("deleted");
    let before = timeline.items();
    chat.close().await;
    assert_eq!(chat.status(), Status::Closed { error: None });
    assert_eq!(reason(timeline.send("late").await), Error::CLOSED);

    let again = open(directory.path()).await;
    let timeline = again.timeline("direct:alice,bob").await.expect("opened");
    assert_eq!(
        (again.device(), timeline.items()),
        (chat.device(), before.clone())
    );
    assert_eq!(
        (&before[0].delivery, timeline.state().draft.as_str()),
        (&Delivery::Queued, "thr")
    );
    let copy = &before[1].local_paths[0];
    assert_eq!(std::fs::read_to_string(copy).expect("read"), "notes");
    timeline.discard(&before[1].id).await.expect("discarded");
    assert!(!copy.exists());
}

#[tokio::test]
async fn options_replace_the_generated_device() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut options = options("alice", directory.path());
    options.device = Some("desk".to_owned());
    assert_eq!(Chat::open(options).await.expect("opened").device(), "desk");
}

#[tokio::test]
async fn unsent_counts_all_conversations_but_no_draft_without_a_row() {
    let directory = tempfile::tempdir().expect("a directory");
    let chat = open(directory.path()).await;
    for conversation in ["@bob", "team"] {
        let timeline = chat.timeline(conversation).await.expect("opened");
        timeline.send("hello").await.expect("queued");
        timeline.react(1, "👍").await.expect("queued");
        timeline.set_draft("and").await.expect("queued");
    }
    let unsent = chat.unsent().await.expect("counted");
    assert_eq!(
        (unsent.messages, unsent.changes, unsent.rejected),
        (2, 2, 0)
    );
}

#[tokio::test]
async fn suspended_chat_releases_its_directory_and_sees_later_writes() {
    let directory = tempfile::tempdir().expect("a directory");
    let first = open(directory.path()).await;
    let timeline = first.timeline("@bob").await.expect("opened");
    assert_eq!(
        reason(Chat::open(options("alice", directory.path())).await),
        Error::STORE_LOCKED
    );
    first.suspend().await.expect("suspended");
    timeline.send("one").await.expect("queued while suspended");

    let second = open(directory.path()).await;
    second
        .timeline("@bob")
        .await
        .expect("opened")
        .send("two")
        .await
        .expect("queued");
    assert_eq!(reason(first.resume().await), Error::STORE_LOCKED);
    assert_eq!(first.status(), Status::Suspended);
    second.close().await;
    first.resume().await.expect("resumed");
    let texts: Vec<_> = timeline
        .items()
        .iter()
        .map(|item| item.text.clone())
        .collect();
    assert_eq!(texts, ["one", "two"]);
}

#[tokio::test]
async fn invalid_input_changes_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let chat = open(directory.path()).await;
    let timeline = chat.timeline("@bob").await.expect("opened");
    for id in ["a b", "@", "team!", "a:b", "direct:bob,alice"] {
        assert_eq!(reason(chat.timeline(id).await), "INVALID_ID", "{id}");
    }
    assert_eq!(
        reason(chat.presence(vec!["a,b".to_owned()]).await),
        "INVALID_ID"
    );
    assert_eq!(reason(timeline.send("").await), "INVALID_CONTENT");
    assert_eq!(reason(timeline.send("x".repeat(70_000)).await), "TOO_LARGE");
    assert_eq!(
        reason(timeline.react(u64::MAX, "👍").await),
        Error::INVALID_ARGUMENT
    );
    assert_eq!(reason(timeline.edit(1, "text").await), "MESSAGE_NOT_FOUND");
    assert_eq!(reason(timeline.retry("none").await), Error::ITEM_NOT_FOUND);
    let missing = NewFile::new(directory.path().join("missing"), "image/png");
    assert_eq!(
        reason(timeline.send_image(missing, "").await),
        Error::FILE_FAILED
    );
    assert_eq!(
        reason(chat.call_json("Unknown", "{}").await),
        Error::INVALID_ARGUMENT
    );
    assert!(timeline.items().is_empty());
    chat.close().await;
    assert_eq!(
        reason(Chat::open(options("bob", directory.path())).await),
        Error::INVALID_ARGUMENT
    );
}

#[tokio::test]
async fn failed_token_callback_makes_chat_offline() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut options = options("alice", directory.path());
    options.token = Some(TokenSource::new(|| async { Err("signed out".to_owned()) }));
    let chat = Chat::open(options.clone()).await.expect("opened");
    let mut statuses = chat.status_updates();
    while !matches!(
        statuses.next().await.expect("not closed"),
        Status::Offline { error } if error.reason == Error::TOKEN_UNAVAILABLE
    ) {}
    chat.close().await;
    options.endpoints = vec!["http://chat.example.com:7400".to_owned()];
    assert_eq!(reason(Chat::open(options).await), Error::INVALID_ARGUMENT);
}

#[tokio::test]
async fn token_that_cannot_be_sent_does_not_close_the_chat() {
    for token in ["", "<html>\n</html>"] {
        let directory = tempfile::tempdir().expect("a directory");
        let mut options = options("alice", directory.path());
        options.token = Some(TokenSource::new(move || {
            std::future::ready(Ok(token.to_owned()))
        }));
        let chat = Chat::open(options).await.expect("opened");
        assert_eq!(offline(&chat).await.reason, Error::TOKEN_UNAVAILABLE);
    }
}

/// Waits until a chat is offline, and returns why.
async fn offline(chat: &Chat) -> Error {
    let mut statuses = chat.status_updates();
    loop {
        if let Status::Offline { error } = statuses.next().await.expect("not closed") {
            return error;
        }
    }
}

#[tokio::test]
async fn flush_and_close_say_what_is_unsent_and_why() {
    let directory = tempfile::tempdir().expect("a directory");
    let chat = open(directory.path()).await;
    chat.flush(Duration::MAX).await.expect("nothing waits");
    let timeline = chat.timeline("@bob").await.expect("opened");
    timeline.send("one").await.expect("queued");
    while !offline(&chat).await.message.contains("connection refused") {
        tokio::task::yield_now().await;
    }
    let error = chat.flush(Duration::ZERO).await.expect_err("unsent");
    assert_eq!(error.reason, Error::UNSENT);
    for part in ["messages: 1", "127.0.0.1:1", "connection refused"] {
        assert!(error.message.contains(part), "{error}");
    }
    assert_eq!(chat.close().await.messages, 1);
    assert_eq!(chat.unsent().await.expect("counted").messages, 1);
}

#[tokio::test]
async fn push_target_survives_reopening_and_sign_out_deletes_everything() {
    let parent = tempfile::tempdir().expect("a directory");
    let directory = parent.path().join("alice");
    let target = |address: &str| PushTarget {
        transport: PushTransport::Apns,
        address: address.to_owned(),
        app_id: "com.example.chat".to_owned(),
        unencrypted: false,
    };
    let chat = open(&directory).await;
    let invalid = chat.set_push_target(target("32 bytes")).await;
    assert_eq!(reason(invalid), "INVALID_PUSH_TARGET");
    assert_eq!(chat.push_status(), PushStatus::Absent);
    chat.set_push_target(target("00ff")).await.expect("stored");
    chat.close().await;

    let chat = open(&directory).await;
    assert_eq!(chat.push_status(), PushStatus::Pending);
    let timeline = chat.timeline("@bob").await.expect("opened");
    timeline.send("secret").await.expect("queued");
    // No node will respond, so the wait for one need not take real time.
    tokio::time::pause();
    assert!(!chat.sign_out().await.expect("signed out"));
    assert_eq!(chat.status(), Status::Closed { error: None });
    assert!(!directory.exists());
}
