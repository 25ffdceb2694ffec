//! The export files of other chats and of Carillon, and maps of users.

use std::io::{Cursor, Write as _};

use carillon_core::{ClientMessageId, ConversationId, UserId};
use carillon_import_export::{
    ExportSorter, Format, Omissions, ReadError, SortedExport, UserMap, fit, read,
};
use serde_json::{Value, json};

use crate::input::{named, split_name};

/// The files in the zip file of the input `Slack`, whose lines are their contents.
const SLACK_FILES: [&str; 4] = [
    "channels.json",
    "c/2020-09-13.json",
    "users.json",
    "dms.json",
];

/// Only a wrong format stops an import, and the cluster gets only valid ids and sizes.
pub fn run(input: &[u8]) -> bool {
    let imported = match split_name(input) {
        ("Jsonl", file) => import(file, Format::Jsonl, b""),
        ("Telegram", file) => import(file, Format::Telegram, b""),
        ("Mattermost", file) => import(file, Format::Mattermost, b""),
        ("Slack", files) => import(&zipped(files), Format::Slack, b""),
        ("Zip", file) => import(file, Format::Slack, b""),
        ("UserMap", map) => import(jsonl().as_bytes(), Format::Jsonl, map),
        _ => return false,
    };
    match imported {
        Ok(export) => check(&export) > 0,
        Err(ReadError::WrongFormat { .. }) => false,
        Err(error) => panic!("{error}"),
    }
}

fn import(file: &[u8], format: Format, users: &[u8]) -> Result<SortedExport, ReadError> {
    let omissions = Omissions::default();
    let mut sorter = ExportSorter::new(UserMap::parse(users, &omissions), &omissions)?;
    read(Cursor::new(file), format, &mut sorter)?;
    Ok(sorter.finish()?)
}

/// Returns the number of messages.
fn check(export: &SortedExport) -> u64 {
    let check_user = |id: &String| _ = UserId::copied(id).expect(id);
    export.users().for_each(|user| check_user(&user.id));
    for exported in export.conversations() {
        let conversation = &exported.conversation;
        ConversationId::copied(&conversation.id).expect(&conversation.id);
        conversation.members.iter().for_each(check_user);
        for index in 0..exported.messages {
            let mut message = export.message(exported, index).expect("a message");
            ClientMessageId::copied(&message.id).expect(&message.id);
            check_user(&message.sender);
            message
                .content
                .mentioned_user_ids
                .iter()
                .for_each(check_user);
            assert!(!fit(&mut message.content), "{message:?}");
        }
    }
    export
        .conversations()
        .iter()
        .map(|exported| exported.messages)
        .sum()
}

fn zipped(files: &[u8]) -> Vec<u8> {
    let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
    let options = zip::write::SimpleFileOptions::default();
    let options = options.compression_method(zip::CompressionMethod::Stored);
    let contents = files.splitn(SLACK_FILES.len(), |byte| *byte == b'\n');
    for (name, content) in SLACK_FILES.into_iter().zip(contents) {
        zip.start_file(name, options).expect("a file");
        zip.write_all(content).expect("a file");
    }
    zip.finish().expect("a zip file").into_inner()
}

fn lines(values: &[Value]) -> String {
    values.iter().map(|value| format!("{value}\n")).collect()
}

fn jsonl() -> String {
    lines(&[
        json!({"user": {"user_id": "ida", "name": "Ida", "profile": {}}}),
        json!({"conversation": {"conversation_id": "c", "kind": "group", "name": "C",
            "member_ids": ["ida", "jon"], "admin_ids": ["jon"], "muted_until_ms": {"jon": 7},
            "settings": {}}}),
        json!({"message": {"conversation_id": "c", "id": "2", "sender_id": "ida",
            "sent_at_ms": 1_600_000_000_000_u64, "reply_to": "1", "pinned": true,
            "reactions": [{"reaction": "👍", "user_ids": ["jon"]}],
            "content": {"text": "hi", "styles": [{"length": 1, "user_id": "jon"}],
                "mentioned_user_ids": ["jon"], "attributes": {"a": "b"},
                "attachments": [{"file": {"media": {"url": "u"}}}]}}}),
        json!({"file": {"url": "u", "offset": 0, "data": "aGk=", "last": true}}),
    ])
}

fn telegram() -> String {
    let message = json!({"id": 2, "type": "message", "date": "2020-09-13T12:00:00",
        "date_unixtime": "1600000000", "from": "Ida", "from_id": "user1",
        "text": ["hi", {"type": "text_link", "text": "🎵", "href": "https://a.example"},
            {"type": "mention_name", "text": "Jon", "user_id": 2}],
        "poll": {"question": "?", "answers": [{"text": "!"}]}, "forwarded_from": "Kim",
        "file": "files/a.mp4", "mime_type": "video/mp4", "file_size": 1, "width": 1,
        "duration_seconds": 1, "location_information": {"latitude": 1.5, "longitude": 2},
        "reply_to_message_id": 1, "reactions": [{"emoji": "👍"}]});
    let chat = json!({"id": 7, "name": "C", "type": "private_group", "messages": [message]});
    json!({"personal_information": {"user_id": 1}, "chats": {"list": [chat]}}).to_string()
}

fn mattermost() -> String {
    let reply = json!({"user": "jon", "message": "ho", "create_at": 1_600_000_001_000_u64});
    lines(&[
        json!({"type": "channel", "channel": {"team": "t", "name": "c", "header": "h"}}),
        json!({"type": "user", "user": {"username": "ida", "first_name": "Ida",
            "teams": [{"name": "t", "channels": [{"name": "c", "roles": "channel_admin"}]}]}}),
        json!({"type": "post", "post": {"team": "t", "channel": "c", "user": "ida",
            "message": "hi", "create_at": 1_600_000_000_000_u64, "edit_at": 1, "is_pinned": true,
            "attachments": [{"path": "a/b.png"}], "props": {"attachments": [{"text": "t"}]},
            "reactions": [{"user": "jon"}], "replies": [reply]}}),
        json!({"type": "direct_post", "direct_post": {"channel_members": ["ida", "jon"],
            "user": "ida", "message": "hi", "create_at": 1_600_000_000_000_u64}}),
    ])
}

fn slack() -> String {
    lines(&[
        json!([{"id": "C1", "name": "c", "creator": "U1", "members": ["U1"], "topic": {"value": "t"}}]),
        json!([{"type": "message", "subtype": "file_share", "user": "U1",
            "text": "*hi* <@U2> <#C1|c> <https://a.example|a> <!here> &amp;",
            "ts": "1600000000.000100", "thread_ts": "1.0",
            "files": [{"name": "a", "url_private": "https://a.example", "size": 1}],
            "attachments": [{"title": "t", "fields": [{"title": "a", "value": "b"}]}],
            "blocks": [{"type": "section", "text": {"type": "mrkdwn", "text": "b"}}],
            "user_profile": {"real_name": "Ida"}, "reactions": [{"name": "+1"}]}]),
        json!([{"id": "U2", "name": "jon", "profile": {"real_name": "Jon"}}]),
        json!([{"id": "D1", "members": ["U1", "U2"]}]),
    ])
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![
        named("Jsonl", jsonl()),
        named("Telegram", telegram()),
        named("Mattermost", mattermost()),
        named("Slack", slack()),
        named("Zip", zipped(slack().as_bytes())),
        named("UserMap", "sep=;\r\n\"ida\";ann\r\njon,bob\n"),
        named("UserMap", b"\xff\xfei\0d\0a\0\t\0a\0"),
    ]
}
