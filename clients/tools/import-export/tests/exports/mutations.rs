//! Random damage to export files. `CARILLON_TEST_SEED` repeats a run.

use carillon_core::{ClientMessageId, ConversationId, UserId};
use carillon_import_export::{Format, Message, Omission, ReadError, fit};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::support::{Parsed, lines, zipped};

const FORMATS: [Format; 4] = [
    Format::Telegram,
    Format::Slack,
    Format::Mattermost,
    Format::Jsonl,
];
/// Number of files of each format that a test reads.
const ROUNDS: usize = 400;
/// The omissions that stand for a whole message.
const WHOLE: [Omission; 11] = [
    Omission::HugeEntry,
    Omission::UnreadableEntry,
    Omission::OtherData,
    Omission::NoMessage,
    Omission::SystemMessage,
    Omission::UnsupportedMessage,
    Omission::NoConversation,
    Omission::NoSender,
    Omission::NoTime,
    Omission::NoText,
    Omission::Duplicate,
];

fn seeded() -> StdRng {
    let seed = std::env::var("CARILLON_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    eprintln!("CARILLON_TEST_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

/// Returns a message with many of the fields of its format.
fn entry(format: Format, number: u64, text: &str) -> Value {
    let at_s = 1_600_000_000 + number;
    match format {
        Format::Telegram => json!({"id": number, "type": "message", "date": "2020-09-13T12:00:00",
            "date_unixtime": at_s.to_string(), "from": "Ida", "from_id": "user1",
            "text": [text, {"type": "text_link", "text": "🎵", "href": "https://a.example"},
                {"type": "mention_name", "text": "Jon", "user_id": 2}],
            "poll": {"question": "?", "answers": [{"text": "!"}]}, "forwarded_from": "Kim",
            "file": "files/a.mp4", "mime_type": "video/mp4", "file_size": 1, "width": 1,
            "duration_seconds": 1, "location_information": {"latitude": 1.5, "longitude": 2},
            "reply_to_message_id": 1, "reactions": [{"emoji": "👍"}]}),
        Format::Slack => json!({"type": "message", "subtype": "file_share", "user": "U1",
            "text": format!("{text} <@U2>"), "ts": format!("{at_s}.000100"), "thread_ts": "1.0",
            "files": [{"name": "a", "url_private": "https://a.example", "size": 1}],
            "attachments": [{"title": "t", "fields": [{"title": "a", "value": "b"}]}],
            "blocks": [{"type": "section", "text": {"type": "mrkdwn", "text": "b"}}],
            "user_profile": {"real_name": "Ida"}, "reactions": [{"name": "+1"}]}),
        Format::Mattermost => json!({"type": "post", "post": {"team": "t", "channel": "c",
            "user": "ida", "message": text, "create_at": at_s * 1_000, "type": "", "edit_at": 0,
            "attachments": [{"path": "a/b.png"}], "props": {"attachments": [{"text": "t"}]},
            "is_pinned": true, "reactions": [{"user": "jon"}]}}),
        Format::Jsonl => json!({"message": {"conversation_id": "c", "id": number.to_string(),
            "sender_id": "ida", "sent_at_ms": at_s * 1_000, "reply_to": "1", "pinned": true,
            "reactions": [{"reaction": "👍", "user_ids": ["jon"]}],
            "content": {"text": text, "styles": [{"length": 1, "user_id": "jon"}],
                "attributes": {"a": "b"}, "attachments": [{"file": {"media": {"url": "u"}}}]}}}),
    }
}

/// Returns the text of a file with `middle` between two good messages.
fn around(format: Format, middle: Value) -> String {
    let entries = [entry(format, 1, "first"), middle, entry(format, 3, "last")];
    match format {
        Format::Telegram => {
            let chat = json!({"id": 7, "type": "private_group", "messages": entries});
            let me = json!({"user_id": 1});
            format!(
                "{:#}",
                json!({"personal_information": me, "chats": {"list": [chat]}})
            )
        }
        Format::Slack => json!(entries).to_string(),
        Format::Mattermost | Format::Jsonl => lines(&entries),
    }
}

/// Puts the messages of a Slack export into their archive.
fn packed(format: Format, file: Vec<u8>) -> Vec<u8> {
    let channels = br#"[{"id":"C1","name":"c","members":["U1"]}]"#.to_vec();
    match format {
        Format::Slack => zipped(&[("channels.json", channels), ("c/2020-09-13.json", file)]),
        _ => file,
    }
}

/// Replaces or removes a random part of a value.
fn mutate(value: &mut Value, random: &mut StdRng) {
    let goes_deeper = random.random_bool(0.85);
    match value {
        Value::Array(list) if goes_deeper && !list.is_empty() => {
            let index = random.random_range(0..list.len());
            mutate(&mut list[index], random);
        }
        Value::Object(fields) if goes_deeper && !fields.is_empty() => {
            let index = random.random_range(0..fields.len());
            let name = fields.keys().nth(index).expect("a field").clone();
            if random.random_bool(0.15) {
                _ = fields.remove(&name);
            } else {
                mutate(&mut fields[&name], random)
            }
        }
        _ => {
            *value = match random.random_range(0..40) {
                0 => "🎵é".repeat(12_000).into(),
                1 => vec![value.clone(); 120].into(),
                2..6 => json!([value]),
                6..10 => json!({ "text": value }),
                _ => {
                    let odd = json!([
                        null,
                        true,
                        0,
                        -1,
                        1e300,
                        i64::MIN,
                        i64::MAX,
                        u64::MAX,
                        "",
                        " ",
                        "a,b/c",
                        "NaN",
                        "<@",
                        "\u{0}",
                        "broadcast:x",
                        "ü".repeat(300),
                        [],
                        {},
                        [null]
                    ]);
                    let odd = odd.as_array().expect("a list").choose(random);
                    odd.expect("a value").clone()
                }
            };
        }
    }
}

/// Returns all messages, and checks that their ids and sizes are valid.
fn valid_messages(export: &Parsed) -> Vec<Message> {
    assert!(export.sorted.users().all(|user| user.name.len() <= 256));
    let mut messages = Vec::new();
    for id in export.ids() {
        ConversationId::copied(id).expect("a valid conversation");
        assert!(
            export
                .members(id)
                .iter()
                .all(|id| UserId::copied(id).is_ok())
        );
        messages.extend(export.messages(id));
    }
    for message in &messages {
        ClientMessageId::copied(&message.id).expect("a valid id");
        let mut users = message
            .content
            .mentioned_user_ids
            .iter()
            .chain([&message.sender]);
        assert!(users.all(|id| UserId::copied(id).is_ok()));
        assert!(!fit(&mut message.content.clone()), "{}", message.location());
    }
    messages
}

#[test]
fn odd_message_is_imported_or_counted_and_leaves_the_others_alone() {
    let mut random = seeded();
    for format in FORMATS {
        let read = |middle| Parsed::new(packed(format, around(format, middle).into()), format);
        let intact = valid_messages(&read(entry(format, 2, "odd")));
        for _ in 0..ROUNDS {
            let mut odd = entry(format, 2, "odd");
            for _ in 0..random.random_range(1..=3) {
                mutate(&mut odd, &mut random);
            }
            let export = read(odd.clone());
            let messages = valid_messages(&export);
            let counted: u64 = WHOLE.iter().map(|what| export.count(*what)).sum();
            let context = || {
                format!(
                    "{format:?}: {:.2000}: {:?}",
                    odd.to_string(),
                    export.omitted
                )
            };
            assert_eq!(messages.len() as u64 + counted, 3, "{}", context());
            let are_intact = messages.contains(&intact[0]) && messages.contains(&intact[2]);
            assert!(are_intact, "{}", context());
        }
    }
}

fn damage(bytes: &mut Vec<u8>, random: &mut StdRng) {
    for _ in 0..random.random_range(1..=4) {
        let at = random.random_range(0..=bytes.len());
        let end = bytes.len().min(at + random.random_range(0..20));
        let byte = *b"{}[]\",:\\\n\0\xffu0".choose(random).expect("a byte");
        match random.random_range(0..10) {
            0 => bytes.truncate(at),
            1..3 => _ = bytes.drain(at..end),
            3 => _ = bytes.splice(at..at, vec![byte; 300]),
            4..7 => bytes.insert(at, byte),
            _ => bytes[at..end]
                .iter_mut()
                .take(1)
                .for_each(|byte| *byte = random.random()),
        }
    }
}

#[test]
fn readers_return_only_valid_items_when_bytes_are_damaged() {
    let mut random = seeded();
    for format in FORMATS {
        let intact = around(format, entry(format, 2, "second"));
        for round in 0..ROUNDS {
            let (mut file, mut users) = (intact.clone().into_bytes(), b"\"U1\",ida\r\n".to_vec());
            damage(&mut file, &mut random);
            damage(&mut users, &mut random);
            let mut file = packed(format, file);
            if format == Format::Slack && round % 2 == 0 {
                damage(&mut file, &mut random);
            }
            match Parsed::attempt(&file, format, &users) {
                Ok(export) => _ = valid_messages(&export),
                Err(ReadError::WrongFormat { .. }) => {}
                Err(error) => panic!("{format:?}: {error}"),
            }
        }
    }
}
