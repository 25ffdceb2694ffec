//! Fills a store with each kind of record, as an app does. Needs the node of `clients/with-cluster.py`.

use std::fs;
use std::path::Path;

use carillon_sdk::{
    Chat, Keyed, NewFile, NewMessage, Options, PushTarget, PushTransport, Updates,
    decrypt_notification, proto,
};
use image::codecs::png::PngEncoder;
use image::{ExtendedColorType, ImageEncoder as _};
use rusqlite::types::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{LAST_TEXT, SOON, file_url, incoming, select};
use crate::open;

pub(super) async fn store(store: &Path) {
    if store.exists() {
        fs::remove_dir_all(store).expect("deleted");
    }
    let endpoint = std::env::var("CARILLON_ENDPOINT").expect("run within clients/with-cluster.py");
    let scratch = tempfile::tempdir().expect("a directory");
    let bob = Options::new([&endpoint], "bob", scratch.path().join("bob"));
    let bob = Chat::open(bob).await.expect("opened");
    let alice = Options::new([&endpoint], "alice", store);
    let alice = Chat::open(alice).await.expect("opened");
    fill_cache(&alice, &bob, scratch.path()).await;
    let payload = timeout(SOON, close_and_notify(&alice, &bob)).await;
    let payload = payload.expect("notified in time");
    decrypt_notification(store, &payload).expect("read");
    fs::write(store.with_extension("push"), payload).expect("written");
    bob.close().await;

    let alice = open(store).await;
    fill_outbox(&alice, scratch.path()).await;
    let target = web_push("https://push.example.com/alice".to_owned());
    alice.set_push_target(target).await.expect("stored");
    alice.close().await;
    fs::remove_file(store.join("lock")).expect("deleted");
    let tables = "SELECT name FROM sqlite_schema WHERE type = 'table'";
    for name in select(store, tables).concat() {
        if let Value::Text(table) = name {
            let rows = select(store, &format!("SELECT 1 FROM {table}"));
            assert!(!rows.is_empty(), "fill the table {table}, too");
        }
    }
}

async fn fill_cache(alice: &Chat, bob: &Chat, scratch: &Path) {
    call(bob, "UpdateProfile", r#"{"update": {"name": "Bob"}}"#).await;
    let group = r#"{"request_id": "1", "conversation_id": "team", "name": "Team",
        "member_ids": ["alice"], "update": {"slow_mode_s": 3600}}"#;
    call(bob, "CreateConversation", group).await;
    let written = bob.timeline("@alice").await.expect("opened");
    for text in ["Hello", "Hidden"] {
        written.send(text).await.expect("queued");
    }
    let notes = file(scratch, "notes.txt", "text/plain", b"The notes of Bob");
    written.send_file(notes, "Notes").await.expect("queued");
    bob.flush(SOON).await.expect("sent");

    let first = timeout(SOON, alice.incoming().next()).await;
    let first = first.expect("in time").expect("read").expect("open");
    first.ack().await.expect("stored");
    let direct = alice.timeline("@bob").await.expect("opened");
    let team = alice.timeline("team").await.expect("opened");
    // Slow mode rejects the second message to the group.
    for text in ["One", "Two"] {
        direct.send(text).await.expect("queued");
        team.send(text).await.expect("queued");
    }
    direct.react(1, "👍").await.expect("queued");
    team.set_draft("A synchronized draft")
        .await
        .expect("queued");
    assert_eq!(alice.flush(SOON).await.expect("answered").rejected, 1);
    written.send(LAST_TEXT).await.expect("queued");
    incoming(alice).await;
    let hide = r#"{"conversation_id": "direct:alice,bob", "seqs": [2]}"#;
    call(alice, "HideMessages", hide).await;
    let archive = r#"{"conversation_id": "team", "archived": true}"#;
    call(alice, "UpdateConversationState", archive).await;

    let archived = alice.archived_conversations().await.expect("opened");
    until(archived.updates(), || !archived.rows().is_empty()).await;
    until(team.updates(), || {
        team.items()
            .iter()
            .any(|item| item.is_own && item.seq.is_some())
    })
    .await;
    until(direct.updates(), || {
        let items = direct.items();
        let seqs = items.iter().filter_map(|item| item.seq);
        seqs.eq([1, 3, 4, 5, 6]) && items[0].sender.name == "Bob"
    })
    .await;
    let items = direct.items();
    let url = file_url(&items[1]).expect("a file");
    alice.download(url).await.expect("downloaded");
}

/// Returns the payload of the notification that the node sends to Alice's closed app.
async fn close_and_notify(alice: &Chat, bob: &Chat) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
    let url = format!("http://{}/push", listener.local_addr().expect("bound"));
    alice.set_active(false);
    alice.set_push_target(web_push(url)).await.expect("set");
    alice.close().await;
    let written = bob.timeline("@alice").await.expect("opened");
    written.send("Are you there?").await.expect("queued");
    let mut request = BufReader::new(listener.accept().await.expect("accepted").0);
    let (mut line, mut payload) = (String::new(), Vec::new());
    while request.read_line(&mut line).await.expect("read") > "\r\n".len() {
        if let Some(size) = line.to_lowercase().strip_prefix("content-length:") {
            payload.resize(size.trim().parse().expect("a number"), 0_u8);
        }
        line.clear();
    }
    request.read_exact(&mut payload).await.expect("read");
    payload
}

async fn fill_outbox(alice: &Chat, scratch: &Path) {
    let direct = alice.timeline("@bob").await.expect("opened");
    let reply = NewMessage {
        content: proto::Content {
            reply_to_seq: 1,
            mentioned_user_ids: vec!["bob".to_owned()],
            ..proto::Content::plain("An unsent reply")
        },
        expiry: Some(proto::Expiry {
            after_seconds: 3_600,
            starts_on_read: true,
        }),
    };
    direct.send(reply).await.expect("queued");
    // Only a wide picture that compresses badly gets a small version.
    let noise: Vec<u8> = (0..1_600 * 2 * 3).map(|_| rand::random()).collect();
    let mut picture = Vec::new();
    let encoder = PngEncoder::new(&mut picture);
    let encoded = encoder.write_image(&noise, 1_600, 2, ExtendedColorType::Rgb8);
    encoded.expect("encoded");
    let files = vec![
        file(scratch, "noise.png", "image/png", &picture),
        file(scratch, "clip.webm", "video/webm", b"A video"),
        file(scratch, "voice.ogg", "audio/ogg", b"A long sound"),
        file(scratch, "plan.txt", "text/plain", b"The plan of Alice"),
    ];
    let sent = direct.send_files(files, "Unsent files", false).await;
    sent.expect("queued");
    direct.edit(4, "An unsent edit").await.expect("queued");
    direct.delete(5).await.expect("queued");
    direct.unreact(1, "👍").await.expect("queued");
    direct.react(3, "🎉").await.expect("queued");
    direct.mark_read().await.expect("queued");
    direct.set_draft("An unsent draft").await.expect("queued");
    let new = alice.timeline("@carol").await.expect("opened");
    new.send("An unsent first message").await.expect("queued");
    new.set_draft("A draft without a row")
        .await
        .expect("queued");
}

async fn call(chat: &Chat, method: &str, request: &str) {
    chat.call_json(method, request).await.expect(method);
}

async fn until<T: Keyed, S: Clone + PartialEq>(
    mut updates: Updates<T, S>,
    holds: impl Fn() -> bool,
) {
    // The first update comes at once.
    while timeout(SOON, updates.next())
        .await
        .expect("in time")
        .is_some()
        && !holds()
    {}
}

fn file(directory: &Path, name: &str, mime_type: &str, bytes: &[u8]) -> NewFile {
    let path = directory.join(name);
    fs::write(&path, bytes).expect("written");
    NewFile::new(path, mime_type)
}

fn web_push(address: String) -> PushTarget {
    PushTarget {
        transport: PushTransport::WebPush,
        address,
        app_id: String::new(),
        unencrypted: false,
    }
}
