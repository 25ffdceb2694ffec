//! The exports of other chats are read completely and in order, and skipped items are counted.

use std::collections::HashMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use carillon_import_export::{Format, Item, Kind, Message, SortedExport, read, write};
use carillon_proto::v1::attachment::Kind as AttachmentKind;
use serde_json::{Value, json};
use tempfile::TempDir;

struct Files(TempDir);

impl Files {
    fn new() -> Self {
        Self(TempDir::new().expect("a directory"))
    }

    fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::write(&path, content).expect("a file");
        path
    }
}

fn export(file: &Path, format: Format) -> SortedExport {
    export_named(file, format, &[])
}

fn export_named(file: &Path, format: Format, names: &[(&str, &str)]) -> SortedExport {
    let names = names
        .iter()
        .map(|(there, here)| ((*there).to_owned(), (*here).to_owned()));
    let mut export = SortedExport::new(names.collect()).expect("a directory");
    read(file, format, &mut export).expect("a good export");
    export
}

fn ids(export: &SortedExport) -> Vec<&str> {
    export.conversations().map(|(id, _)| id).collect()
}

/// Returns the text of a message, followed by its attachments.
fn words(message: &Message) -> String {
    let mut words = message.content.text.clone();
    for attachment in &message.content.attachments {
        let (kind, media) = match &attachment.kind {
            Some(AttachmentKind::Image(image)) => ("image", &image.media),
            Some(AttachmentKind::File(file)) => ("file", &file.media),
            other => panic!("{other:?}"),
        };
        words += &format!(" [{kind} {}]", media.as_ref().expect("a file").url);
    }
    words
}

/// Returns the sender, the time, the text of the replied message and the text of each message.
fn contents(
    export: &mut SortedExport,
    conversation: &str,
) -> Vec<(String, i64, Option<String>, String)> {
    let messages = export.messages(conversation).expect("a good archive");
    let line = |message: &Message| {
        let reply_to = message.reply_to.clone();
        let reply_to = reply_to.and_then(|id| {
            let answered = messages.iter().find(|message| message.id == id);
            answered.map(words)
        });
        (
            message.sender.clone(),
            message.sent_at_ms,
            reply_to,
            words(message),
        )
    };
    messages.iter().map(line).collect()
}

fn line(
    sender: &str,
    at: i64,
    reply_to: Option<&str>,
    words: &str,
) -> (String, i64, Option<String>, String) {
    (
        sender.to_owned(),
        at,
        reply_to.map(str::to_owned),
        words.to_owned(),
    )
}

fn telegram_messages(other: i64) -> Value {
    json!([
        {"id": 1, "type": "service", "date_unixtime": "1600000000", "action": "join_group_by_link"},
        {"id": 2, "type": "message", "date_unixtime": "1600000001", "from": "Bob",
         "from_id": format!("user{other}"), "text": "hello"},
        {"id": 3, "type": "message", "date_unixtime": "1600000002", "from": "Al", "from_id": "user1",
         "reply_to_message_id": 2, "text": ["look, ", {"type": "bold", "text": "this"}, "!"]},
        {"id": 4, "type": "message", "date_unixtime": "1600000003", "from": "Al", "from_id": "user1",
         "photo": "photos/photo_1.jpg", "width": 800, "height": 600, "text": "us"},
        {"id": 5, "type": "message", "date_unixtime": "1600000004", "from": "Al", "from_id": "user1",
         "file": "(File not included. Change data exporting settings to download.)", "text": ""},
    ])
}

/// Creates a chat as Telegram writes it, with the messages last.
fn telegram_chat(name: &str, kind: &str, id: i64, other: i64) -> String {
    let messages = telegram_messages(other);
    format!(r#"{{"name":{name},"type":"{kind}","id":{id},"messages":{messages}}}"#)
}

#[test]
fn telegram_full_and_single_chat_exports_are_read() {
    let files = Files::new();
    let chats = [
        telegram_chat("\"Bob\"", "personal_chat", 2, 2),
        telegram_chat("\"Team\"", "private_supergroup", 77, 3),
        telegram_chat("null", "saved_messages", 1, 1),
    ];
    let me = json!({"user_id": 1, "first_name": "Al", "last_name": "Ey", "bio": null});
    let whole = format!(
        r#"{{"about":"…","personal_information":{me},"contacts":{{"list":[{{"user_id":2}}]}},"chats":{{"about":"…","list":[{}]}}}}"#,
        chats.join(",")
    );
    let whole = files.write("result.json", &whole);
    let mut export = export(&whole, Format::Telegram);
    let notes = "direct:user1,user1";
    assert_eq!(ids(&export), ["chat77", notes, "direct:user1,user2"]);
    let expected = [
        line("user2", 1_600_000_001_000, None, "hello"),
        line("user1", 1_600_000_002_000, Some("hello"), "look, this!"),
        line(
            "user1",
            1_600_000_003_000,
            None,
            "us [image photos/photo_1.jpg]",
        ),
    ];
    assert_eq!(contents(&mut export, "direct:user1,user2"), expected);
    assert_eq!(contents(&mut export, "chat77").len(), 3);
    assert_eq!(contents(&mut export, notes).len(), 3);
    assert_eq!(export.members(notes), ["user1"]);
    assert_eq!(export.members("chat77"), ["user3", "user1"]);
    let skipped: HashMap<_, _> = export
        .skipped()
        .iter()
        .map(|(why, count)| (*why, *count))
        .collect();
    assert_eq!(skipped["system messages, such as joins"], 3);
    assert_eq!(skipped["files that were not exported"], 3);
    let names: Vec<_> = export
        .users()
        .map(|user| (&*user.id, &*user.name))
        .collect();
    assert_eq!(
        names,
        [("user1", "Al Ey"), ("user2", "Bob"), ("user3", "Bob")]
    );

    let one = telegram_chat("\"Bob\"", "personal_chat", 2, 2);
    let one = files.write("one.json", &one);
    let names = [("user1", "alice"), ("user2", "bob")];
    let mut export = export_named(&one, Format::Telegram, &names);
    assert_eq!(ids(&export), ["direct:alice,bob"]);
    assert_eq!(contents(&mut export, "direct:alice,bob")[0].0, "bob");
    // Two accounts of one user: the conversation becomes the user's notes.
    let names = [("user1", "alice"), ("user2", "alice")];
    let export = export_named(&one, Format::Telegram, &names);
    assert_eq!(ids(&export), ["direct:alice,alice"]);
    assert_eq!(export.members("direct:alice,alice"), ["alice"]);
}

#[test]
fn telegram_entities_become_styles_that_count_utf16_units() {
    let messages = json!([
        {"id": 1, "type": "message", "date_unixtime": "1", "from_id": "user1", "text": [
            "🎉 ", {"type": "bold", "text": "für"}, {"type": "italic", "text": ""},
            {"type": "hashtag", "text": " #a "}, {"type": "mention_name", "text": "Bob", "user_id": 2},
            {"type": "text_link", "text": "!", "href": "https://a.example"},
        ]},
    ]);
    let chat = format!(r#"{{"name":"T","type":"private_group","id":7,"messages":{messages}}}"#);
    let files = Files::new();
    let file = files.write("result.json", &chat);
    let mut export = export_named(&file, Format::Telegram, &[("user2", "bob")]);
    let messages = export.messages("chat7").expect("a good archive");
    let expected = json!({
        "text": "🎉 für #a Bob!",
        "styles": [
            {"start": 3, "length": 3, "emphasis": "EMPHASIS_BOLD"},
            {"start": 10, "length": 3, "user_id": "bob"},
            {"start": 13, "length": 1, "link_url": "https://a.example"},
        ],
        "mentioned_user_ids": ["bob"],
    });
    assert_eq!(
        carillon_proto::json::to_value(&messages[0].content),
        expected
    );
}

#[test]
fn slack_threads_files_and_private_conversations_are_read() {
    let files = Files::new();
    let path = files.0.path().join("export.zip");
    let mut zip = zip::ZipWriter::new(File::create(&path).expect("a file"));
    let mut add = |name: &str, content: Value| {
        let options = zip::write::SimpleFileOptions::default();
        zip.start_file(name, options).expect("a part");
        zip.write_all(content.to_string().as_bytes())
            .expect("a part");
    };
    add(
        "users.json",
        json!([
            {"id": "U1", "name": "al", "profile": {"real_name": "Al Ey"}}, {"id": "U2", "name": "bob"},
        ]),
    );
    add(
        "channels.json",
        json!([
            {"id": "C1", "name": "general", "creator": "U2", "members": ["U1", "U2"]},
        ]),
    );
    add("dms.json", json!([{"id": "D1", "members": ["U2", "U1"]}]));
    // Deliberately not sorted by time.
    add(
        "general/2020-01-02.json",
        json!([
            {"type": "message", "user": "U2", "text": "yes", "ts": "1600000100.000100",
             "thread_ts": "1600000000.000100"},
            {"type": "message", "subtype": "channel_join", "user": "U2", "text": "joined",
             "ts": "1600000101.000100"},
        ]),
    );
    add(
        "general/2020-01-01.json",
        json!([
            {"type": "message", "user": "U1", "text": "is <@U2> here?", "ts": "1600000000.000100",
             "thread_ts": "1600000000.000100", "reactions": [{"name": "+1", "count": 1}]},
            {"type": "message", "user": "U1", "text": "two", "ts": "1600000001.000100", "files": [
                {"id": "F1", "name": "a.png", "mimetype": "image/png", "url_private": "https://a"},
                {"id": "F2", "name": "b.pdf", "mimetype": "application/pdf", "url_private": "https://b"},
            ]},
        ]),
    );
    add(
        "D1/2020-01-01.json",
        json!([
            {"type": "message", "user": "U1", "text": "psst", "ts": "1600000002.000100"},
        ]),
    );
    zip.finish().expect("a zip file");
    let mut export = export(&path, Format::Slack);
    assert_eq!(ids(&export), ["C1", "direct:U1,U2"]);
    let expected = [
        line("U1", 1_600_000_000_000, None, "is @bob here?"),
        line(
            "U1",
            1_600_000_001_000,
            None,
            "two [image https://a] [file https://b]",
        ),
        line("U2", 1_600_000_100_000, Some("is @bob here?"), "yes"),
    ];
    assert_eq!(contents(&mut export, "C1"), expected);
    assert_eq!(export.members("C1"), ["U2", "U1"], "the owner first");
    assert_eq!(contents(&mut export, "direct:U1,U2").len(), 1);
    assert_eq!(export.skipped()["reactions"], 1);
}

#[test]
fn mattermost_teams_and_direct_channels_are_read() {
    let files = Files::new();
    let lines = [
        json!({"type": "version", "version": 1}),
        json!({"type": "channel", "channel": {"team": "acme", "name": "town", "display_name": "Town Square"}}),
        json!({"type": "user", "user": {"username": "al", "first_name": "Al", "last_name": "",
            "teams": [{"name": "acme", "channels": [{"name": "town"}]}]}}),
        json!({"type": "user", "user": {"username": "bob", "teams": null}}),
        json!({"type": "post", "post": {"team": "acme", "channel": "town", "user": "al", "message": "who?",
            "create_at": 1000, "replies": [{"user": "bob", "message": "me", "create_at": 3000}]}}),
        json!({"type": "post", "post": {"team": "acme", "channel": "town", "user": "al", "message": "anybody",
            "create_at": 2000}}),
        json!({"type": "direct_channel", "direct_channel": {"members": ["bob", "al"]}}),
        json!({"type": "direct_post", "direct_post": {"channel_members": ["al", "bob"], "user": "al",
            "message": "hi", "create_at": 5}}),
        json!({"type": "direct_post", "direct_post": {"channel_members": ["al", "bob", "cy"], "user": "cy",
            "message": "all", "create_at": 6}}),
    ];
    let lines: Vec<String> = lines.iter().map(Value::to_string).collect();
    let file = files.write("import.jsonl", &lines.join("\n"));
    let mut export = export(&file, Format::Mattermost);
    let expected = [
        line("al", 1_000, None, "who?"),
        line("al", 2_000, None, "anybody"),
        line("bob", 3_000, Some("who?"), "me"),
    ];
    assert_eq!(contents(&mut export, "acme.town"), expected);
    assert_eq!(export.members("acme.town"), ["al"]);
    assert_eq!(contents(&mut export, "direct:al,bob").len(), 1);
    let groups = export
        .conversations()
        .filter_map(|(_, found)| found.conversation.as_ref());
    let named: Vec<_> = groups.map(|group| (group.kind, &*group.name)).collect();
    assert_eq!(
        named,
        [
            (Kind::Group, "Town Square"),
            (Kind::Direct, ""),
            (Kind::Group, "al, bob, cy")
        ]
    );
}

#[test]
fn jsonl_export_round_trips() {
    let files = Files::new();
    let text = r#"{"user":{"user_id":"al","name":"Al"}}
{"conversation":{"conversation_id":"team","kind":"group","name":"The team","member_ids":["al","bob"]}}
{"message":{"conversation_id":"team","id":"7","sender_id":"al","sent_at_ms":5,"content":{"text":"hi","styles":[{"length":2,"emphasis":"EMPHASIS_BOLD"}],"attributes":{"a":"b"}}}}
{"message":{"conversation_id":"team","id":"8","sender_id":"bob","sent_at_ms":6,"reply_to":"7","content":{"attachments":[{"fallback":"here","location":{"latitude":1.5,"longitude":2.0}}]}}}
"#;
    let file = files.write("own.jsonl", text);
    struct Lines(Vec<u8>);
    impl carillon_import_export::ItemSink for Lines {
        fn push(&mut self, item: Item) -> std::io::Result<()> {
            write(&mut self.0, &item)
        }
        fn skip(&mut self, why: &'static str) {
            panic!("{why}")
        }
    }
    let mut lines = Lines(Vec::new());
    read(&file, Format::Jsonl, &mut lines).expect("a good file");
    let written = String::from_utf8(lines.0).expect("text");
    let values = |text: &str| -> Vec<Value> {
        let lines = text.lines();
        lines
            .map(|line| serde_json::from_str(line).expect("JSON"))
            .collect()
    };
    assert_eq!(values(&written), values(text));
    let bad = files.write(
        "bad.jsonl",
        "{\"user\":{\"user_id\":\"al\"}}\n{\"user\":{}}\n",
    );
    let error =
        read(&bad, Format::Jsonl, &mut Lines(Vec::new())).expect_err("a user without an id");
    assert!(error.to_string().starts_with("line 2: "), "{error}");
}
