//! An app keeps its users' data when it updates the SDK, and when it rolls the update back.
//!
//! Each release in `tests/baseline` has a chat's directory `sdk-rust`, the payload of a notification
//! for it in `sdk-rust.push`, and in `sdk-rust.txt` what that release showed of both.

mod write;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use carillon_sdk::proto::attachment::Kind;
use carillon_sdk::{Chat, Delivery, Error, TimelineItem, decrypt_notification, json};
use rusqlite::Connection;
use rusqlite::types::Value;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::{open, options, reason};

/// Tests run in the directory of their crate.
const RELEASES: &str = "../../tests/baseline";
/// Time limit for an event, on a busy machine.
const SOON: Duration = Duration::from_secs(60);
/// The text of the last incoming message.
const LAST_TEXT: &str = "See you";

/// Returns the baseline directories of all releases.
fn released_stores() -> Vec<PathBuf> {
    let releases = files_in(Path::new(RELEASES)).into_iter();
    let stores = releases.map(|release| release.join("sdk-rust"));
    let stores: Vec<_> = stores.filter(|store| store.is_dir()).collect();
    assert!(!stores.is_empty(), "{RELEASES} has no store of this SDK");
    stores
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("listed").path()).collect();
    paths.sort();
    paths
}

/// Returns the files below a directory by their relative paths, without the lock.
fn contents(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for path in files_in(directory) {
        let name = Path::new(path.file_name().expect("a name"));
        if path.is_dir() {
            let inner = contents(&path).into_iter();
            found.extend(inner.map(|(inner, bytes)| (name.join(inner), bytes)));
        } else if !path.ends_with("lock") {
            found.push((name.to_owned(), fs::read(&path).expect("read")));
        }
    }
    found
}

fn copy_of(store: &Path) -> TempDir {
    let copy = tempfile::tempdir().expect("a directory");
    for (name, bytes) in contents(store) {
        let path = copy.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, bytes).expect("written");
    }
    copy
}

fn database(store: &Path) -> Connection {
    Connection::open(store.join("chat.sqlite")).expect("opened")
}

fn select(store: &Path, sql: &str) -> Vec<Vec<Value>> {
    let database = database(store);
    let mut statement = database.prepare(sql).expect("valid");
    let columns = statement.column_count();
    let rows = statement.query_map([], |row| (0..columns).map(|at| row.get(at)).collect());
    rows.expect("run").map(|row| row.expect("read")).collect()
}

fn describe(item: &TimelineItem) -> String {
    let delivery = match &item.delivery {
        Delivery::Preparing { total_bytes, .. } => format!("{total_bytes} bytes to upload"),
        Delivery::Rejected { error } => format!("{} until {:?}", error.reason, error.until_ms),
        other => format!("{other:?}"),
    };
    let size = |path: &PathBuf| fs::read(path).expect("a copy in the outbox").len();
    let sizes: Vec<_> = item.local_paths.iter().map(size).collect();
    let (id, sender, message) = (&item.id, &item.sender.name, json::to_value(&item.message));
    format!("{id} of {sender}, {delivery}, files {sizes:?}: {message}")
}

/// Opens a copy of a store without a network, and returns all that an app finds in it.
async fn show(store: &Path) -> Vec<String> {
    let copy = copy_of(store);
    let chat = open(copy.path()).await;
    let unsent = chat.unsent().await.expect("counted");
    let mut lines = vec![
        format!("device {}, push {:?}", chat.device(), chat.push_status()),
        format!(
            "outbox: {} messages, {} rejected, {} changes",
            unsent.messages, unsent.rejected, unsent.changes
        ),
    ];
    let listed = chat.conversations().await.expect("opened");
    let archived = chat.archived_conversations().await.expect("opened");
    lines.push(format!("unread: {}", listed.state().unread_total));
    for row in [listed.rows(), archived.rows()].concat() {
        lines.push(format!("row {}", json::to_value(&row.summary)));
    }
    for id in ["@bob", "team", "@carol"] {
        let timeline = chat.timeline(id).await.expect("opened");
        let state = timeline.state();
        let (read_seq, draft) = (state.read_seq, state.draft);
        lines.push(format!("timeline {id}: read {read_seq}, draft {draft:?}"));
        for item in timeline.items() {
            lines.push(format!("  {}", describe(&item)));
            if let Some(url) = file_url(&item) {
                let cached = fs::read_to_string(chat.download(url).await.expect("cached"));
                lines.push(format!("  cached {:?}", cached.expect("read")));
            }
        }
    }
    for item in incoming(&chat).await {
        lines.push(format!("incoming {}", describe(&item)));
    }
    chat.close().await;

    let payload = fs::read(store.with_extension("push")).expect("read");
    let notification = decrypt_notification(copy.path(), &payload).expect("read");
    let notification = json::to_value(&notification.expect("decrypted"));
    lines.push(format!("notification {notification}"));
    // No view shows the cursors, nor the small version of a picture.
    for sql in [
        "SELECT inbox_cursor, change_token, history_generation FROM account",
        "SELECT conversation, seq FROM incoming_cursor ORDER BY 1",
    ] {
        lines.push(format!("cursors {:?}", select(copy.path(), sql)));
    }
    let copies = files_in(&copy.path().join("outbox")).len();
    lines.push(format!("files in the outbox: {copies}"));
    lines
}

/// Returns the address of an item's plain file, once that is uploaded.
fn file_url(item: &TimelineItem) -> Option<&str> {
    let Kind::File(file) = item.message.content()?.attachments.first()?.kind.as_ref()? else {
        return None;
    };
    Some(file.media.as_ref()?.url.as_str()).filter(|url| !url.is_empty())
}

/// Returns the unacknowledged messages through the last one.
async fn incoming(chat: &Chat) -> Vec<TimelineItem> {
    let (mut queue, mut items) = (chat.incoming(), Vec::<TimelineItem>::new());
    while items.last().is_none_or(|item| item.text != LAST_TEXT) {
        let next = timeout(SOON, queue.next())
            .await
            .expect("a further message");
        items.push(next.expect("read").expect("open").message);
    }
    items
}

#[tokio::test]
async fn baseline_store_shows_what_its_release_showed() {
    if let Some(release) = std::env::var_os("CARILLON_WRITE_BASELINE") {
        let store = Path::new(&release).join("sdk-rust");
        write::store(&store).await;
        let shown = show(&store).await.join("\n") + "\n";
        fs::write(store.with_extension("txt"), shown).expect("written");
        return;
    }
    for store in released_stores() {
        let expected = fs::read_to_string(store.with_extension("txt")).expect("read");
        let (shown, name) = (show(&store).await, store.display());
        for (line, expected) in shown.iter().zip(expected.lines()) {
            assert_eq!(line, expected, "{name} needs a migration in schema.rs");
        }
        assert_eq!(shown.len(), expected.lines().count(), "{name}");
    }
}

#[tokio::test]
async fn migrated_store_has_the_schema_of_a_new_one() {
    let schema = async |store: &Path| {
        open(store).await.close().await;
        let sql = "SELECT part.type, part.name, field.* FROM sqlite_schema AS part
            LEFT JOIN pragma_table_info(part.name) AS field ORDER BY part.name, field.cid";
        select(store, sql)
    };
    let new = tempfile::tempdir().expect("a directory");
    let expected = schema(new.path()).await;
    for store in released_stores() {
        let migrated = schema(copy_of(&store).path()).await;
        assert_eq!(migrated, expected, "add a migration to schema.rs");
    }
}

#[tokio::test]
async fn unreadable_store_is_rejected_and_stays_unchanged() {
    let store = released_stores().remove(0);
    let assert_rejected = async |copy: &Path, expected: &str| {
        let before = contents(copy);
        let opened = Chat::open(options("alice", copy)).await;
        assert_eq!(reason(opened), expected);
        assert!(contents(copy) == before, "the store has changed");
    };
    for (change, expected) in [
        ("PRAGMA user_version = 1000", Error::STORE_TOO_NEW),
        ("PRAGMA user_version = 3", Error::STORE_FAILED),
        ("PRAGMA user_version = 0", Error::STORE_FAILED),
    ] {
        let copy = copy_of(&store);
        database(copy.path()).execute_batch(change).expect("run");
        assert_rejected(copy.path(), expected).await;
    }
    for change in ["kind = 'unknown'", "body = x'ff'"] {
        let copy = copy_of(&store);
        // A migration would change the files.
        open(copy.path()).await.close().await;
        let sql = format!("UPDATE outbox SET {change}");
        database(copy.path()).execute_batch(&sql).expect("run");
        assert_rejected(copy.path(), Error::STORE_FAILED).await;
    }
    let copy = copy_of(&store);
    fs::write(copy.path().join("chat.sqlite"), [7; 4_096]).expect("written");
    assert_rejected(copy.path(), Error::STORE_FAILED).await;
}
