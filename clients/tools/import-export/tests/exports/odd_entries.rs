//! What real exports contain besides ordinary messages: it is imported, or counted and named.

use carillon_import_export::{
    ExportSorter, Format, Item, ItemSink as _, Message, Omission, Omissions, ReadError, UserMap,
};
use carillon_proto::v1;
use serde_json::{Value, json};

use crate::support::{Parsed, line, lines, zipped};

/// Returns a Telegram group. Its fields are sorted, so the messages precede the type.
fn telegram_group(messages: Value) -> Value {
    json!({"name": "Choir", "type": "private_group", "id": 7, "messages": messages})
}

fn telegram_message(id: u32, text: impl Into<Value>) -> Value {
    json!({"id": id, "type": "message", "date_unixtime": id.to_string(), "from": "Ida",
        "from_id": "user1", "text": text.into()})
}

fn with(mut object: Value, fields: Value) -> Value {
    for (name, value) in fields.as_object().expect("fields") {
        object[name] = value.clone();
    }
    object
}

#[test]
fn telegram_user_stays_one_user_when_only_the_chat_has_the_old_id() {
    let from = |id, user: i64| with(telegram_message(id, "hi"), json!({"from_id": user}));
    let chat = json!({"type": "personal_chat", "id": (1_i64 << 32) + 6,
        "messages": [from(1, 6), from(2, 5)]});
    let export = Parsed::new(chat.to_string(), Format::Telegram);
    assert_eq!(export.ids(), ["direct:user5,user6"]);
}

#[test]
fn telegram_user_who_joins_is_a_member_until_removed() {
    let joins = |id: u32, name| {
        json!({"id": id, "type": "service", "action": "join_group_by_link",
            "actor": name, "actor_id": format!("user{id}")})
    };
    let removal =
        json!({"id": 4, "type": "service", "action": "remove_members", "members": ["Kim"]});
    let messages = vec![
        telegram_message(1, "hi"),
        joins(2, "Jon"),
        joins(3, "Kim"),
        removal,
    ];
    let export = Parsed::new(
        telegram_group(messages.into()).to_string(),
        Format::Telegram,
    );
    assert_eq!(export.members("chat7"), ["user1", "user2"]);
}

#[test]
fn telegram_polls_lists_and_places_are_imported_in_any_form() {
    let poll = json!({"question": ["Which ", {"type": "bold", "text": "song"}, "?"],
        "answers": [{"text": "Ave"}, {"text": [{"type": "custom_emoji", "text": "🎄"}, " Noël"]}]});
    let extras = [
        json!({"poll": poll}),
        json!({"todo_list": {"title": "Bring", "answers": [{"text": "notes"}]}}),
        json!({"file": "(File not included.)", "sticker_emoji": "👋"}),
        json!({"file": "voice_messages/1.ogg", "mime_type": "audio/ogg", "width": -1}),
        json!({"text": "here", "location_information": {"latitude": 91, "longitude": 0}}),
        json!({"text": "re", "reply_to_message_id": 99, "reactions": [{"emoji": "👍"}]}),
        json!({"invoice_information": "{}"}),
    ];
    let messages = (1..).zip(extras);
    let messages = messages.map(|(id, extra)| with(telegram_message(id, ""), extra));
    let export = Parsed::new(
        telegram_group(messages.collect()).to_string(),
        Format::Telegram,
    );
    let expected = [
        "Which song?\n- Ave\n- 🎄 Noël",
        "Bring\n- notes",
        "👋",
        " [audio voice_messages/1.ogg]",
        "here",
        "re",
    ];
    assert_eq!(export.texts("chat7"), expected);
    for (what, location) in [
        (Omission::FileNotExported, "chat7, message 3"),
        (Omission::LongContent, "chat7, message 5"),
        (Omission::ReplyTarget, "chat7, message 6"),
        (Omission::UnnamedReactors, "chat7, message 6: 1 × 👍"),
        (
            Omission::UnsupportedPart,
            "chat7, message 7: invoice_information",
        ),
        (Omission::NoText, "chat7, message 7"),
    ] {
        assert_eq!(export.omitted[&what].examples, [location]);
    }
}

#[test]
fn names_and_titles_are_cut_at_whole_characters() {
    let family = "👨‍👩‍👧";
    let message = with(telegram_message(1, "hi"), json!({"from": "語".repeat(100)}));
    let group = with(
        telegram_group(json!([message])),
        json!({"name": family.repeat(20)}),
    );
    let export = Parsed::new(group.to_string(), Format::Telegram);
    assert_eq!(export.names(), [("user1", &*"語".repeat(85))]);
    assert_eq!(export.get("chat7").conversation.name, family.repeat(14));
    assert_eq!(export.count(Omission::LongName), 2);
}

#[test]
fn telegram_export_is_read_when_it_has_numeric_ids_and_local_times() {
    let said = |id: u32, time: &str, from: i64| {
        json!({"id": id, "type": "message", "date": format!("2019-10-27T{time}"), "from": "X",
            "from_id": from, "edited": "1970-01-01T01:00:00", "text": id.to_string()})
    };
    let (me, other) = ((1 << 32) + 5, (1 << 32) + 6);
    // The clocks went back between the two.
    let messages = json!([said(1, "02:50:00", other), said(2, "02:10:00", me)]);
    let chat = json!({"type": "personal_chat", "id": other, "messages": messages});
    let file = json!({"personal_information": {"user_id": 5}, "chats": {"list": [chat]}});
    let export = Parsed::new(file.to_string(), Format::Telegram);
    let contents = export.contents("direct:user4294967302,user5");
    let senders: Vec<&str> = contents.iter().map(|line| line.0.as_str()).collect();
    assert_eq!(senders, ["user4294967302", "user5"]);
    // The time zone is that of this machine.
    assert!((contents[0].1 - 1_572_144_600_000).abs() <= 14 * 3_600_000);
    assert!(export.omitted.is_empty(), "{:?}", export.omitted);
}

#[test]
fn telegram_exporter_is_a_member_when_they_never_wrote() {
    let messages = json!([telegram_message(1, "hi")]);
    let own = with(telegram_message(2, "hello?"), json!({"from_id": "user9"}));
    let file = json!({
        "personal_information": {"user_id": 9, "first_name": "Rea", "last_name": "Der"},
        "chats": {"list": [
            telegram_group(messages.clone()),
            {"name": "Mute Max", "type": "personal_chat", "id": 3, "messages": [own]},
            {"name": "Secret", "type": "private_channel", "id": 8, "messages": []},
            {"name": "Never", "type": "personal_chat", "id": 4, "messages": []},
        ]},
        "left_chats": {"list": [with(telegram_group(messages), json!({"id": 6}))]},
    });
    let export = Parsed::new(file.to_string(), Format::Telegram);
    assert_eq!(export.members("chat7"), ["user1", "user9"]);
    assert_eq!(export.members("chat6"), ["user1"]);
    assert!(export.names().contains(&("user3", "Mute Max")));
    assert!(export.names().contains(&("user9", "Rea Der")));
    let settings = export.get("chat8").conversation.settings.clone();
    assert_eq!(settings.expect("rules").join_rule(), v1::JoinRule::Invite);
    assert_eq!(export.count(Omission::EmptyConversation), 1);
}

#[test]
fn invalid_json_costs_at_most_its_own_entry() {
    let messages = json!([1, 2, 3].map(|id| telegram_message(id, format!("text {id}"))));
    let pretty = format!("\u{feff}{:#}", telegram_group(messages));
    for (written, expected) in [
        (&br#""a\x0Cb""#[..], Some("a\u{c}b")),
        (b"\"a\tb\nc\"", Some("a\tb\nc")),
        (br#""half \ud83d""#, Some("half \u{fffd}")),
        (b"\"caf\xe9\"", Some("caf\u{fffd}")),
        (br#""C:\users""#, Some("C:\\users")),
        (br#""say "hi", then go""#, Some("say \"hi\", then go")),
        (br#""5" of rain""#, Some("5\" of rain")),
        (
            b"[{\n\"text\": \"x\",\n\"document_id\": files/a (2).webm\n}]",
            Some("x"),
        ),
        (b"\"a\"\n\"b\"", None),
    ] {
        let (before, after) = pretty.split_once("\"text 2\"").expect("the text");
        let file = [before.as_bytes(), written, after.as_bytes()].concat();
        let export = Parsed::new(file, Format::Telegram);
        let texts = [Some("text 1"), expected, Some("text 3")];
        let texts: Vec<&str> = texts.into_iter().flatten().collect();
        assert_eq!(export.texts("chat7"), texts);
        let what = expected.map_or(Omission::UnreadableEntry, |_| Omission::Repaired);
        assert_eq!(export.omitted.keys().collect::<Vec<_>>(), [&what]);
    }
    let export = Parsed::new(pretty.replacen("},", ",", 1), Format::Telegram);
    assert_eq!(export.texts("chat7"), ["text 2", "text 3"]);
}

#[test]
fn truncated_file_keeps_its_whole_messages() {
    let [first, second] = [1, 2].map(|id| telegram_message(id, "hi").to_string());
    let half = &second[..40];
    let file = format!(r#"{{"type":"private_group","id":7,"messages":[{first},{half}"#);
    let export = Parsed::new(file, Format::Telegram);
    assert_eq!(export.texts("chat7"), ["hi"]);
    assert_eq!(export.count(Omission::DamagedRest), 1);
}

fn slack_post(second: u32, text: impl Into<Value>) -> Value {
    json!({"type": "message", "user": "U1", "text": text.into(), "ts": format!("{second}.000100")})
}

/// Returns a workspace with the channel C1, named `bühne`, and further files.
fn slack_workspace(prefix: &str, more: &[(&str, String)]) -> Vec<u8> {
    let channels = json!([{"id": "C1", "name": "bühne", "members": ["U1", "U2"]}]);
    let users = json!([{"id": "U1", "name": "ida"}, {"id": "U2", "name": "jon"}]);
    let lists = [
        ("users.json", users.to_string()),
        ("channels.json", channels.to_string()),
    ];
    let files = lists.iter().chain(more);
    let files = files.map(|(name, content)| (format!("{prefix}{name}"), content));
    zipped(&files.collect::<Vec<_>>())
}

#[test]
fn slack_export_is_found_when_it_was_packed_again() {
    let day = json!([slack_post(1, "hi")]).to_string();
    for (prefix, path) in [
        ("", "bühne/2021-03-04.json"),
        ("Export 2021/", "bühne/2021-03-04.json"),
        ("org/teams/one/", "C1/2021-03-04.json"),
        ("Export\\", "bühne\\2021-03-04.json"),
        ("macOS/", "bu\u{308}hne/2021-03-04.json"),
    ] {
        let file = slack_workspace(prefix, &[(path, day.clone())]);
        let export = Parsed::new(file, Format::Slack);
        assert_eq!(export.texts("C1"), ["hi"], "{prefix}");
        assert_eq!(export.names().len(), 2);
        assert!(export.omitted.is_empty(), "{:?}", export.omitted);
    }
}

#[test]
fn slack_files_without_messages_are_counted_and_named() {
    let day = |second| json!([slack_post(second, format!("day {second}"))]).to_string();
    let files = [
        ("bühne/2021-03-01.json", day(1)),
        ("bühne/2021-03-02.json", "<html>".to_owned()),
        ("bühne/2021-03-03.json", day(3)),
        (
            "bühne/canvas.json",
            json!([{"id": "F1", "title": "Plan"}]).to_string(),
        ),
        ("bühne/list.json", json!({"columns": []}).to_string()),
        ("__MACOSX/bühne/._2021-03-01.json", "\0".to_owned()),
        ("gone/2021-03-01.json", day(1)),
    ];
    let export = Parsed::new(slack_workspace("", &files), Format::Slack);
    assert_eq!(export.texts("C1"), ["day 1", "day 3"]);
    for (what, locations) in [
        (Omission::DamagedRest, &["bühne/2021-03-02.json"][..]),
        (
            Omission::NoMessage,
            &["bühne/canvas.json, entry 1", "bühne/list.json"],
        ),
        (Omission::OtherData, &["__MACOSX/bühne/._2021-03-01.json"]),
        (Omission::UnlistedFolder, &["gone/2021-03-01.json, entry 1"]),
    ] {
        assert_eq!(export.omitted[&what].examples, locations);
    }
}

#[test]
fn slack_messages_of_apps_and_old_versions_are_imported() {
    let blocks = json!([{"type": "rich_text", "elements": [{"type": "rich_text_section",
        "elements": [{"type": "text", "text": "a<b "}, {"type": "user", "user_id": "U2"}]}]}]);
    let day = json!([
        slack_post(1, Value::Null),
        {"type": "message", "subtype": "bot_message", "bot_id": "B1", "username": "Builds",
            "ts": 2.5, "attachments": [{"title": "Build 7", "text": "failed"}]},
        with(slack_post(3, ""), json!({"blocks": blocks})),
        {"type": "message", "subtype": "file_comment", "ts": "4",
            "comment": {"user": "U2", "comment": "nice"}},
        with(slack_post(5, "old"), json!({"file": {"url_private": "https://a"}})),
        with(slack_post(6, "later"), json!({"ts": "6.000003", "files": [{"mode": "tombstone"}]})),
        with(slack_post(6, "earlier"), json!({"ts": "6.000002", "subtype": "brand_new"})),
        slack_post(7, "<@U2> ".repeat(150)),
        slack_post(7, "again"),
        17,
    ]);
    let file = slack_workspace("", &[("bühne/2021-03-01.json", day.to_string())]);
    let export = Parsed::new(file, Format::Slack);
    let expected = [
        line("B1", 2_500, None, "Build 7\nfailed"),
        line("U1", 3_000, None, "a<b @jon"),
        line("U2", 4_000, None, "nice"),
        line("U1", 5_000, None, "old [file https://a]"),
        line("U1", 6_000, None, "earlier"),
        line("U1", 6_000, None, "later"),
        line("U1", 7_000, None, &"@jon ".repeat(150)),
    ];
    assert_eq!(export.contents("C1"), expected);
    assert_eq!(export.messages("C1")[6].content.mentioned_user_ids, ["U2"]);
    assert!(export.names().contains(&("B1", "Builds")));
    for what in [
        Omission::NoText,
        Omission::FileDeleted,
        Omission::Duplicate,
        Omission::UnreadableEntry,
    ] {
        assert_eq!(export.count(what), 1, "{what:?}");
    }
}

#[test]
fn slack_blocks_of_apps_are_imported_beside_their_summary() {
    let section = |text| json!({"type": "section", "text": {"type": "mrkdwn", "text": text}});
    let buttons = json!({"type": "actions", "elements": [{"type": "button", "text": "Mute"}]});
    let rich = json!({"type": "rich_text", "elements": [{"type": "text", "text": "hi"}]});
    let day = json!([
        with(
            slack_post(1, "Alert"),
            json!({"blocks": [section("Disk full"), buttons]})
        ),
        with(
            slack_post(2, "Done"),
            json!({"blocks": [section("Done"), section("in 3 s")]})
        ),
        with(slack_post(3, "*hi*"), json!({"blocks": [rich]})),
    ]);
    let file = slack_workspace("", &[("bühne/2021-03-01.json", day.to_string())]);
    let export = Parsed::new(file, Format::Slack);
    assert_eq!(
        export.texts("C1"),
        ["Alert\nDisk full", "Done\nin 3 s", "hi"]
    );
    assert_eq!(export.count(Omission::UnsupportedPart), 1);
}

#[test]
fn rejects_a_slack_export_with_a_password_or_an_unknown_compression() {
    // The flags and the compression method in the archive's directory.
    for (offset, bits) in [(8, 1), (10, 12)] {
        let mut file = zipped(&[("channels.json", "[]")]);
        let directory = file.windows(4).position(|bytes| bytes == b"PK\x01\x02");
        file[directory.expect("a directory") + offset] |= bits;
        let error = Parsed::attempt(&file, Format::Slack, b"").err();
        let error = error.expect("an error").to_string();
        assert!(error.contains("pack it again"), "{error}");
    }
}

#[test]
fn entry_with_a_million_values_is_counted_and_not_parsed() {
    let [first, bomb, last] = [1, 2, 3].map(|second| slack_post(second, "hi").to_string());
    let bomb = bomb.replacen('{', &format!("{{\"x\":[{}0],", "0,".repeat(1_000_000)), 1);
    let day = format!("[{first},{bomb},{last}]");
    let file = slack_workspace("", &[("bühne/2021-03-01.json", day)]);
    let export = Parsed::new(file, Format::Slack);
    assert_eq!(export.texts("C1"), ["hi", "hi"]);
    assert_eq!(export.count(Omission::HugeEntry), 1);
}

#[test]
fn telegram_rich_messages_keep_their_words() {
    let plain = |text| json!({"type": "plain", "text": text});
    let bold = json!({"type": "bold", "text": plain("nine")});
    let blocks = json!([
        {"type": "heading", "level": 1, "text": plain("Saturday")},
        {"type": "paragraph", "text": {"type": "concat", "text": [plain("At "), bold]}},
        {"type": "list", "kind": "bullet", "items": [{"content": "text", "text": plain("water")}]},
        {"type": "table", "rows": [{"cells": [{"text": plain("a")}, {"text": plain("b")}]}]},
        {"type": "new", "id": "x", "title": "Map", "panels": [{"caption": plain("north")}]},
    ]);
    let rich = json!({"rich_message": {"rtl": false, "blocks": blocks}});
    let file = telegram_group(json!([with(telegram_message(1, Value::Null), rich)]));
    let export = Parsed::new(file.to_string(), Format::Telegram);
    assert_eq!(
        export.texts("chat7"),
        ["Saturday\nAt nine\n- water\na | b\nMap\nnorth"]
    );
    let style = &export.messages("chat7")[0].content.styles[0];
    assert_eq!((style.start, style.length), (12, 4));
}

#[test]
fn tables_and_unknown_blocks_keep_their_words() {
    let cell = |text| json!({"type": "raw_text", "text": text});
    let rich = json!({"type": "rich_text", "elements": [{"type": "text", "text": "d"}]});
    let blocks = json!([
        {"type": "table", "rows": [[cell("a"), cell("b")], [cell("c"), rich]]},
        {"type": "new", "block_id": "x", "title": "Plan", "tasks": [{"title": "pack"}]},
        {"type": "call", "call_id": "R1"},
    ]);
    let expected = "a | b\nc | d\nPlan\npack";
    let day = json!([
        with(slack_post(1, ""), json!({"blocks": blocks})),
        with(
            slack_post(2, ""),
            json!({"attachments": [{"blocks": blocks}]})
        ),
    ]);
    let file = slack_workspace("", &[("bühne/2021-03-01.json", day.to_string())]);
    let export = Parsed::new(file, Format::Slack);
    assert_eq!(export.texts("C1"), [expected; 2]);
    assert_eq!(export.count(Omission::UnsupportedPart), 1);

    let post = json!({"team": "t", "channel": "c", "user": "ida", "create_at": 1,
        "props": {"blocks": blocks}});
    let file = lines(&[
        json!({"type": "version", "version": 1}),
        json!({"type": "post", "post": post}),
    ]);
    let export = Parsed::new(file, Format::Mattermost);
    assert_eq!(export.texts(export.ids()[0]), [expected]);
}

#[test]
fn telegram_votes_are_counted() {
    let poll = json!({"poll": {"question": "When?", "total_voters": 3}});
    let file = telegram_group(json!([with(telegram_message(1, ""), poll)]));
    let export = Parsed::new(file.to_string(), Format::Telegram);
    let counted = &export.omitted[&Omission::UnsupportedPart].examples;
    assert_eq!(*counted, ["chat7, message 1: votes"]);
}

#[test]
fn mattermost_replies_are_imported_when_their_post_is_not() {
    let post = |fields| json!({"type": "post", "post": with(json!({"team": "t", "channel": "c"}), fields)});
    let file = lines(&[
        json!({"type": "version", "version": 1}),
        json!({"type": "emoji", "emoji": {"name": "party"}}),
        json!({"type": "user", "user": {"username": "jon", "first_name": null, "nickname": "J",
            "teams": [{"name": "t", "channels": [{"name": "c"}]}]}}),
        json!({"type": "user", "user": {"username": "ida", "teams": [{"name": "t",
            "channels": [{"name": "c", "roles": "channel_user channel_admin"}]}]}}),
        post(
            json!({"user": "ida", "message": null, "create_at": 1, "type": null,
            "replies": [{"user": "jon", "message": "yes", "create_at": 2}, {"message": "?"}]}),
        ),
        post(json!({"user": "ida", "create_at": 3, "attachments": [{"path": "a/1.png"}]})),
        post(json!({"user": "ida", "create_at": 3, "attachments": [{"path": "a/2.png"}]})),
        json!({"type": "direct_channel", "direct_channel": {"participants":
            [{"username": "ida"}, {"username": "jon"}, {"username": "kim"}]}}),
    ]);
    let export = Parsed::new(
        format!("\u{feff}{file}\r\n{{\"type\":\n"),
        Format::Mattermost,
    );
    assert_eq!(
        export.texts("t.c"),
        ["yes", " [image a/1.png]", " [image a/2.png]"]
    );
    assert_eq!(export.threads("t.c"), [["[missing message]", "yes"]]);
    assert_eq!(export.members("t.c"), ["ida", "jon"]);
    assert_eq!(export.members(export.ids()[0]), ["ida", "jon", "kim"]);
    assert!(export.names().contains(&("jon", "J")));
    for (what, location) in [
        (Omission::CustomEmoji, "line 2: emoji"),
        (Omission::NoText, "line 5"),
        (Omission::NoSender, "line 5, reply 2"),
    ] {
        assert_eq!(export.omitted[&what].examples, [location]);
    }
    assert_eq!(export.count(Omission::UnreadableEntry), 1);
}

fn own_message(conversation: &str, id: &str, sender: &str, text: &str) -> Value {
    json!({"message": {"conversation_id": conversation, "id": id, "sender_id": sender,
        "sent_at_ms": 5, "content": {"text": text}}})
}

#[test]
fn merged_accounts_keep_the_messages_of_both() {
    let file = lines(&[
        own_message("direct:new,zoe", "1", "new", "from the new account"),
        own_message("direct:old,zoe", "1", "old", "from the old account"),
        json!({"user": {}}),
    ]);
    let export = Parsed::mapped(file, Format::Jsonl, "old,new");
    assert_eq!(export.texts("direct:new,zoe").len(), 2);
    let unreadable = &export.omitted[&Omission::UnreadableEntry].examples;
    assert!(unreadable[0].starts_with("line 3: "), "{unreadable:?}");
}

#[test]
fn user_map_is_read_as_spreadsheets_save_it() {
    let file = lines(&[own_message("direct:U1,U2", "1", "U1", "hi")]);
    let utf16 = "\u{feff}U1\tida\r\nU2\tjon\r\n".encode_utf16();
    for users in [
        "\u{feff}U1,ida\r\nU2,jon\r\n".as_bytes(),
        b"sep=;\nU1;ida\n;\nU2;jon",
        b"\"U1\",\"ida\",\"Ida, the first\"\rU2 , jon",
        &utf16.flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
    ] {
        let export = Parsed::mapped(&file, Format::Jsonl, users);
        assert_eq!(export.ids(), ["direct:ida,jon"]);
        assert!(export.omitted.is_empty(), "{:?}", export.omitted);
    }
    let export = Parsed::mapped(&file, Format::Jsonl, "U1,ida\nU1,jon\nU2,J K\nU3\nU4,kim");
    assert_eq!(export.ids(), ["direct:U2,ida"]);
    assert_eq!(export.count(Omission::InvalidRow), 3);
    assert_eq!(export.omitted[&Omission::UnusedRow].examples, ["row 5: U4"]);
}

#[test]
fn rejects_a_file_of_another_format() {
    let files = [
        (
            Format::Telegram,
            telegram_group(json!([])).to_string().into_bytes(),
        ),
        (Format::Slack, slack_workspace("", &[])),
        (
            Format::Mattermost,
            br#"{"type":"version","version":1}"#.to_vec(),
        ),
        (Format::Jsonl, br#"{"user":{"user_id":"ida"}}"#.to_vec()),
    ];
    for (format, _) in &files {
        for (written_as, file) in &files {
            let error = Parsed::attempt(file, *format, b"").err();
            let is_rejected = matches!(error, Some(ReadError::WrongFormat { .. }));
            assert_eq!(
                is_rejected,
                format != written_as,
                "{written_as:?} as {format:?}"
            );
        }
    }
    let photos = zipped(&[("photo.jpg", "")]);
    assert!(Parsed::attempt(&photos, Format::Slack, b"").is_err());
}

#[test]
fn messages_are_sorted_and_found_when_they_exceed_the_memory_for_sorting() {
    const MESSAGES: u64 = 70_001;
    let omissions = Omissions::default();
    let mut sorter = ExportSorter::new(UserMap::default(), &omissions).expect("files");
    // Each number once, in a scattered order, and the first one again.
    for number in (0..=MESSAGES).map(|number| number * 7_919 % MESSAGES) {
        let message = Message {
            conversation: "long".to_owned(),
            id: number.to_string(),
            sender: "ida".to_owned(),
            sent_at_ms: number as i64,
            content: v1::Content::plain("hi"),
            ..Message::default()
        };
        sorter.push(Item::Message(message.into())).expect("space");
    }
    let sorted = sorter.finish().expect("space");
    let long = &sorted.conversations()[0];
    assert_eq!(long.messages, MESSAGES);
    assert_eq!(omissions.tallies()[&Omission::Duplicate].count, 1);
    for index in (0..MESSAGES).step_by(35) {
        let message = sorted.message(long, index).expect("a message");
        assert_eq!(message.id, index.to_string());
        assert_eq!(
            sorted.flat(long).index_of(&message.id).expect("an index"),
            Some(index)
        );
    }
}
