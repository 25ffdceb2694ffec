//! The exports of other chats are read completely and in order, and skipped items are counted.

use std::io::Cursor;

use carillon_import_export::{Format, Item, ItemSink, Kind, Omission, read, write};
use serde_json::{Value, json};

use crate::support::{Parsed, line, lines, zipped};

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
    let export = Parsed::new(&whole, Format::Telegram);
    let notes = "direct:user1,user1";
    assert_eq!(export.ids(), ["chat77", notes, "direct:user1,user2"]);
    let expected = [
        line("user2", 1_600_000_001_000, None, "hello"),
        line("user1", 1_600_000_002_000, Some("hello"), "look, this!"),
        line(
            "user1",
            1_600_000_003_000,
            None,
            "us [image photos/photo_1.jpg]",
        ),
        line("user1", 1_600_000_004_000, None, "[file not exported]"),
    ];
    assert_eq!(export.contents("direct:user1,user2"), expected);
    assert_eq!(export.contents("chat77").len(), 4);
    assert_eq!(export.contents(notes).len(), 4);
    assert_eq!(export.members(notes), ["user1"]);
    assert_eq!(export.members("chat77"), ["user3", "user1"]);
    assert_eq!(export.count(Omission::SystemMessage), 3);
    assert_eq!(export.count(Omission::FileNotExported), 3);
    let names = export.names();
    assert_eq!(
        names,
        [("user1", "Al Ey"), ("user2", "Bob"), ("user3", "Bob")]
    );

    let one = telegram_chat("\"Bob\"", "personal_chat", 2, 2);
    let export = Parsed::mapped(&one, Format::Telegram, "user1,alice\nuser2,bob");
    assert_eq!(export.ids(), ["direct:alice,bob"]);
    assert_eq!(export.contents("direct:alice,bob")[0].0, "bob");
    // Two accounts of one user: the conversation becomes the user's notes.
    let export = Parsed::mapped(&one, Format::Telegram, "user1,alice\nuser2,alice");
    assert_eq!(export.ids(), ["direct:alice,alice"]);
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
    let export = Parsed::mapped(&chat, Format::Telegram, "user2,bob");
    let messages = export.messages("chat7");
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
    let mut files = Vec::new();
    let mut add = |name, content: Value| files.push((name, content.to_string()));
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
    let export = Parsed::new(zipped(&files), Format::Slack);
    assert_eq!(export.ids(), ["C1", "direct:U1,U2"]);
    let expected = [
        line("U1", 1_600_000_000_000, None, "is @bob here?"),
        line(
            "U1",
            1_600_000_001_000,
            None,
            "two [image https://a] [file https://b]",
        ),
    ];
    assert_eq!(export.threads("C1"), [["is @bob here?", "yes"]]);
    assert_eq!(export.contents("C1"), expected);
    assert_eq!(export.members("C1"), ["U2", "U1"], "the owner first");
    assert_eq!(export.contents("direct:U1,U2").len(), 1);
    assert_eq!(export.count(Omission::UnnamedReactors), 1);
}

#[test]
fn slack_broadcast_is_one_reply_and_a_deleted_root_gets_a_placeholder() {
    let broadcast = json!({"type": "message", "subtype": "thread_broadcast", "user": "U2",
        "text": "to all", "ts": "3.000100", "thread_ts": "1.000100"});
    let day = json!([
        {"type": "message", "subtype": "tombstone", "user": "USLACKBOT", "ts": "1.000100",
         "thread_ts": "1.000100", "text": "This message was deleted."},
        {"type": "message", "user": "U1", "text": "other", "ts": "2.000100"},
        broadcast,
        broadcast,
        {"type": "message", "user": "U1", "text": "last", "ts": "4.000100", "thread_ts": "1.000100"},
    ]);
    let channels = json!([{"id": "C1", "name": "c", "members": ["U1"]}]);
    let files = [
        ("channels.json", channels.to_string()),
        ("c/1970-01-01.json", day.to_string()),
    ];
    let export = Parsed::new(zipped(&files), Format::Slack);
    let expected = [
        line("U2", 1_000, None, "[missing message]"),
        line("U1", 2_000, None, "other"),
    ];
    assert_eq!(export.contents("C1"), expected);
    assert_eq!(
        export.threads("C1"),
        [["[missing message]", "to all", "last"]]
    );
    assert_eq!(export.count(Omission::MissingRoot), 1);
}

#[test]
fn jsonl_reply_has_a_root_when_the_file_names_none_that_can_be_one() {
    let said = |id: &str, at_ms: u32, root: Option<&str>| {
        json!({"message": {"conversation_id": "posts:ann", "id": id, "sent_at_ms": at_ms, "root": root,
            "sender_id": root.map_or("ann", |_| "bob"), "content": {"text": id}}})
    };
    let file = [
        said("nested", 4, Some("comment")),
        said("comment", 2, Some("post")),
        said("post", 1, None),
        said("orphan", 6, Some("gone")),
    ];
    let export = Parsed::new(lines(&file), Format::Jsonl);
    let expected = [
        ["post", "comment"],
        ["[missing message]", "nested"],
        ["[missing message]", "orphan"],
    ];
    assert_eq!(export.threads("posts:ann"), expected);
    assert!(
        export
            .contents("posts:ann")
            .iter()
            .all(|post| post.0 == "ann")
    );
}

#[test]
fn mattermost_teams_and_direct_channels_are_read() {
    let file = [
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
    let export = Parsed::new(lines(&file), Format::Mattermost);
    let expected = [
        line("al", 1_000, None, "who?"),
        line("al", 2_000, None, "anybody"),
    ];
    assert_eq!(export.threads("acme.town"), [["who?", "me"]]);
    assert_eq!(export.contents("acme.town"), expected);
    assert_eq!(export.members("acme.town"), ["al"]);
    assert_eq!(export.contents("direct:al,bob").len(), 1);
    let groups = export
        .sorted
        .conversations()
        .iter()
        .map(|entry| &entry.conversation);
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
    let text = r#"{"user":{"user_id":"al","name":"Al"}}
{"conversation":{"conversation_id":"team","kind":"group","name":"The team","member_ids":["al","bob"]}}
{"message":{"conversation_id":"team","id":"7","sender_id":"al","sent_at_ms":5,"content":{"text":"hi","styles":[{"length":2,"emphasis":"EMPHASIS_BOLD"}],"attributes":{"a":"b"}}}}
{"message":{"conversation_id":"team","id":"8","sender_id":"bob","sent_at_ms":6,"reply_to":"7","content":{"attachments":[{"fallback":"here","location":{"latitude":1.5,"longitude":2.0}}]}}}
{"user":{"user_id":"bob","name":"Bob","profile":{"attributes":{"plan":"pro"}}}}
{"conversation":{"conversation_id":"news","kind":"channel","name":"","member_ids":["al","bob"],"admin_ids":["bob"],"muted_until_ms":{"bob":9},"settings":{"retention_days":0,"reply_permission":"GROUP_PERMISSION_EVERYONE"}}}
{"message":{"conversation_id":"news","id":"2","sender_id":"al","sent_at_ms":7,"content":{"text":"!"},"pinned":true,"reactions":[{"reaction":"👍","user_ids":["bob"]}]}}
{"message":{"conversation_id":"news","id":"2.1","sender_id":"bob","sent_at_ms":8,"root":"2","content":{"text":"?"}}}
{"user":{"user_id":"cy","name":"","deactivated":true}}
{"state":{"conversation_id":"news","user_id":"bob","state":{"pinned":true}}}
{"message":{"conversation_id":"news","id":"3","sender_id":"al","sent_at_ms":8,"content":{"text":"b"},"pinned":true,"pinned_by_id":"bob","pinned_at_ms":9,"reactions":[{"reaction":"👍","user_ids":["bob"],"reacted_at_ms":[9]}],"edited_at_ms":9,"edits":[{"content":{"text":"a"}}],"expires_at_ms":10}}
{"file":{"url":"media:0","offset":0,"data":"aGk=","last":true}}
"#;
    struct Lines(Vec<u8>);
    impl ItemSink for Lines {
        fn push(&mut self, item: Item) -> std::io::Result<()> {
            write(&mut self.0, &item)
        }
        fn omit(&mut self, what: Omission, location: &str) {
            panic!("{what:?}: {location}")
        }
    }
    let mut lines = Lines(Vec::new());
    read(Cursor::new(text), Format::Jsonl, &mut lines).expect("a good file");
    let written = String::from_utf8(lines.0).expect("text");
    let values = |text: &str| -> Vec<Value> {
        let lines = text.lines();
        lines
            .map(|line| serde_json::from_str(line).expect("JSON"))
            .collect()
    };
    assert_eq!(values(&written), values(text));
}
