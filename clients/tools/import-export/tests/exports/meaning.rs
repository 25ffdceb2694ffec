//! What a file says besides the words of its messages: access, reactions, pins, edits and accounts.

use carillon_import_export::{Format, Message, Omission};
use carillon_proto::json::to_value;
use carillon_proto::v1::{self, HistoryVisibility};
use serde_json::{Value, json};

use crate::support::{Parsed, lines, zipped};

/// Whether all users can join a group, and whether they then read its history.
fn access(export: &Parsed, id: &str) -> (bool, bool) {
    let group = &export.get(id).conversation;
    let history = group.settings.as_ref().map(|all| all.history_visibility());
    (
        group.is_public(),
        history == Some(HistoryVisibility::FromStart),
    )
}

/// Each reaction with its users and times.
fn reactions(message: &Message) -> Value {
    let all = message.reactions.iter();
    all.map(|one| json!([one.reaction, one.user_ids, one.reacted_at_ms]))
        .collect()
}

fn slack(files: &[(&str, Value)]) -> Parsed {
    let files = files
        .iter()
        .map(|(name, content)| (*name, content.to_string()));
    Parsed::new(zipped(&files.collect::<Vec<_>>()), Format::Slack)
}

#[test]
fn slack_channels_keep_their_access_roles_and_archive() {
    let both = ["U1", "U2"];
    let mut export = slack(&[
        (
            "users.json",
            json!([
                {"id": "U1", "name": "ida", "deleted": true},
                {"id": "U2", "name": "jon", "profile": {"display_name": "J", "image_192": "https://j",
                    "status_emoji": ":palm_tree:", "status_text": "away", "email": "j@a.example"}},
                {"id": "U3", "name": "kim", "is_admin": true},
                {"id": "U4", "name": "guest", "is_restricted": true},
            ]),
        ),
        (
            "channels.json",
            json!([
                {"id": "C1", "name": "general", "creator": "U1", "members": ["U1", "U2", "U3"]},
                {"id": "C2", "name": "404", "creator": "U2", "members": [], "is_archived": true},
                {"id": "C3", "name": "board", "members": both, "is_private": true},
            ]),
        ),
        (
            "groups.json",
            json!([{"id": "G1", "name": "hr", "members": both}]),
        ),
        (
            "mpims.json",
            json!([{"id": "G2", "name": "mpdm", "members": both}]),
        ),
    ]);
    for (id, expected) in [
        ("C1", (true, true)),
        ("C2", (true, true)),
        ("C3", (false, true)),
        ("G1", (false, true)),
        ("G2", (false, false)),
    ] {
        assert_eq!(access(&export, id), expected, "{id}");
    }
    assert_eq!(export.members("C1"), ["U2", "U1", "U3"], "an active owner");
    assert_eq!(export.get("C1").conversation.admins, ["U3"]);
    assert_eq!(export.get("C2").states["U2"].archived, Some(true));
    assert!(export.sorted.is_deactivated("U1") && !export.sorted.is_deactivated("U2"));
    let jon = export.sorted.users().nth(1).expect("a user");
    let expected = json!({"avatar_url": "https://j", "status": {"text": "🌴 away"},
        "attributes": {"username": "jon", "nickname": "J"}});
    assert_eq!(
        to_value(jon.profile.as_deref().expect("a profile")),
        expected
    );
    for what in [Omission::AccessLimit, Omission::Account] {
        assert_eq!(export.count(what), 1, "{what:?}");
    }
    export.sorted.make_invite_only();
    assert_eq!(access(&export, "C1"), (false, true));
}

#[test]
fn slack_messages_keep_reactions_pins_edits_previews_and_files() {
    let pins = json!([{"id": "1.000100", "user": "U2", "created": "9"}, {"id": "F9"}]);
    let post = json!({"type": "message", "subtype": "thread_broadcast", "user": "U1",
        "text": "hi", "ts": "1.000100", "edited": {"ts": "5.000000"},
        "reactions": [{"name": "clap::skin-tone-3", "users": ["U1", "U9"], "count": 2},
            {"name": "party_parrot", "users": ["U2"], "count": 60}],
        "files": [{"id": "F1", "name": "a.txt", "url_private": "https://a"}],
        "attachments": [{"from_url": "https://b", "title": "B &amp; C"}]});
    let export = slack(&[
        (
            "channels.json",
            json!([{"id": "C1", "name": "c", "members": ["U1"], "pins": pins}]),
        ),
        ("c/1970-01-01.json", json!([post])),
        ("FC:F2:Plan/1970-01-01.json", json!([post])),
        ("__uploads/F1/a.txt", json!(1234)),
    ]);
    let message = &export.messages("C1")[0];
    let expected = json!([
        ["👏🏼", ["U1", "U9"], [0, 0]],
        [":party_parrot:", ["U2"], [0]]
    ]);
    assert_eq!(
        (reactions(message), message.edited_at_ms),
        (expected, 5_000)
    );
    let [pin] = &export.get("C1").pins[..] else {
        panic!("{:?}", export.get("C1").pins);
    };
    assert_eq!(
        (&*pin.message, &*pin.user, pin.at_ms),
        ("1.000100", "U2", 9_000)
    );
    let attachments = &to_value(&message.content)["attachments"];
    assert_eq!(attachments[1]["link"]["title"], "B & C");
    let url = attachments[0]["file"]["media"]["url"].as_str();
    let file = export
        .sorted
        .file(url.expect("an address"))
        .expect("a disk");
    assert_eq!(file.expect("the file").bytes, 0..4);
    let kinds: Vec<Omission> = export.omitted.keys().copied().collect();
    assert_eq!(
        kinds,
        [
            Omission::OtherData,
            Omission::UnnamedReactors,
            Omission::UnknownEmoji,
            Omission::Pin
        ]
    );
}

#[test]
fn mattermost_keeps_access_choices_mentions_and_the_reactions_of_replies() {
    let channel = |name, kind| json!({"type": "channel", "channel": {"team": "t", "name": name, "type": kind}});
    let memberships = json!([{"name": "open", "favorite": true, "last_viewed_at": 5},
        {"name": "closed", "notify_props": {"mark_unread": "mention", "mobile": "all"}}]);
    let reply = json!({"user": "ida", "message": "yes", "create_at": "1970-01-01T00:00:02Z",
        "reactions": [{"user": "jon", "emoji_name": "+1_dark_skin_tone", "create_at": 3_000}]});
    let file = lines(&[
        channel("open", "O"),
        channel("closed", "P"),
        json!({"type": "user", "user": {"username": "ida", "teams": [{"name": "t", "channels": memberships}]}}),
        json!({"type": "bot", "bot": {"username": "jon", "delete_at": 7}}),
        json!({"type": "post", "post": {"team": "t", "channel": "open", "user": "jon",
            "message": "@ida?", "create_at": 1_000, "edit_at": 1_500, "replies": [reply]}}),
    ]);
    let export = Parsed::mapped(file, Format::Mattermost, "ida,ida2");
    assert_eq!(access(&export, "t.open"), (true, true));
    assert_eq!(access(&export, "t.closed"), (false, true));
    assert_eq!(export.get("t.open").states["ida2"].pinned, Some(true));
    let muted = export.get("t.closed").states["ida2"].notifications.as_ref();
    assert_eq!(
        muted.map(v1::NotificationSetting::level),
        Some(v1::NotificationLevel::None)
    );
    assert!(export.sorted.is_deactivated("jon"));
    let messages = export.messages("t.open");
    assert_eq!(messages[0].content.mentioned_user_ids, ["ida2"]);
    assert_eq!(
        (messages[0].edited_at_ms, messages[1].sent_at_ms),
        (1_500, 2_000)
    );
    assert_eq!(reactions(&messages[1]), json!([["👍🏿", ["jon"], [3_000]]]));
    let marked = export.get("t.open").states["ida2"].marked_unread;
    assert_eq!(marked, None, "the newest message is her own");
}

#[test]
fn header_of_a_mattermost_group_becomes_its_announcement() {
    let between = |members: &[&str]| json!({"type": "direct_channel", "direct_channel": {"members": members, "header": "Plans"}});
    let file = lines(&[between(&["a", "b", "c"]), between(&["a", "b"])]);
    let export = Parsed::new(file, Format::Mattermost);
    let group = &export.sorted.conversations()[0].conversation;
    let settings = group.settings.as_deref().expect("settings");
    assert_eq!(to_value(settings), json!({"announcement": "Plans"}));
    assert_eq!(export.count(Omission::UnsupportedPart), 1);
}

#[test]
fn slack_apps_and_the_telegram_exporter_keep_their_profiles() {
    let profile = |export: &Parsed| {
        let user = export.sorted.users().next().expect("a user");
        to_value(user.profile.as_deref().expect("a profile"))
    };
    let post = json!({"type": "message", "bot_id": "B1", "username": "Builds", "text": "green",
        "ts": "1.000100", "bot_profile": {"name": "CI", "icons": {"image_72": "https://ci"}}});
    let export = slack(&[
        ("channels.json", json!([{"id": "C1", "name": "c"}])),
        ("c/1970-01-01.json", json!([post])),
    ]);
    assert_eq!(profile(&export), json!({"avatar_url": "https://ci"}));
    assert_eq!(
        export.messages("C1")[0].content.attributes["author"],
        "Builds"
    );

    let file = json!({"chats": {"list": []}, "personal_information":
        {"user_id": 1, "first_name": "Ida", "username": "@ida", "bio": "Sails"}});
    let export = Parsed::new(file.to_string(), Format::Telegram);
    let expected = json!({"attributes": {"username": "ida", "description": "Sails"}});
    assert_eq!(profile(&export), expected);
}

#[test]
fn telegram_keeps_access_creator_reactions_pins_and_edits() {
    let recent = json!([{"from": "Jon", "from_id": "user2", "date": "1970-01-03T00:00:00Z"}]);
    let messages = json!([
        {"id": 1, "type": "service", "action": "create_group", "actor_id": "user3"},
        {"id": 2, "type": "message", "date_unixtime": "100000", "from_id": "user1", "text": "hi",
            "edited_unixtime": "100001", "reactions": [
                {"type": "emoji", "emoji": "❤", "count": 4, "recent": recent},
                {"type": "custom_emoji", "document_id": "stickers/cat.webp", "count": 1, "recent": recent}]},
        {"id": 3, "type": "service", "action": "pin_message", "message_id": 2, "actor_id": "user3"},
    ]);
    let read = |kind| {
        let chat = json!({"id": 7, "type": kind, "messages": messages});
        Parsed::new(chat.to_string(), Format::Telegram)
    };
    assert_eq!(access(&read("private_supergroup"), "chat7"), (false, false));
    assert_eq!(access(&read("public_channel"), "chat7"), (true, true));
    let export = read("public_supergroup");
    assert_eq!(access(&export, "chat7"), (true, true));
    assert_eq!(export.members("chat7"), ["user3", "user1"]);
    assert_eq!(export.get("chat7").pins[0].user, "user3");
    let message = &export.messages("chat7")[0];
    let expected = json!([
        ["❤", ["user2"], [172_800_000]],
        [":cat:", ["user2"], [172_800_000]]
    ]);
    assert_eq!(
        (reactions(message), message.edited_at_ms),
        (expected, 100_001_000)
    );
    let unnamed = &export.omitted[&Omission::UnnamedReactors].examples;
    assert_eq!(*unnamed, ["chat7, message 2: 3 × ❤"]);
}

#[test]
fn telegram_keeps_bare_links_and_stickers() {
    let part = |kind, text| json!({"type": kind, "text": text});
    let extras = [
        json!({"text": [part("link", "a.example/?to=http://b"), part("link", "http://b.example"),
            part("email", "c@a.example"), part("phone", "+1 555 0100")]}),
        json!({"file": "stickers/s.webp", "media_type": "sticker", "sticker_emoji": "👋"}),
        json!({"file": "stickers/s.tgs", "media_type": "sticker", "sticker_emoji": "🎉"}),
    ];
    let messages = (1..).zip(extras).map(|(id, mut message)| {
        (message["id"], message["date_unixtime"]) = (json!(id), json!(id));
        message["from_id"] = json!("user1");
        message
    });
    let chat = json!({"id": 7, "type": "private_group", "messages": messages.collect::<Value>()});
    let messages = Parsed::new(chat.to_string(), Format::Telegram).messages("chat7");
    let content = |index: usize| to_value(&messages[index].content);
    let urls = [
        "https://a.example/?to=http://b",
        "http://b.example",
        "mailto:c@a.example",
        "tel:+15550100",
    ];
    for (index, url) in urls.into_iter().enumerate() {
        assert_eq!(content(0)["styles"][index]["link_url"], url);
    }
    let [still, animated] = [1, 2].map(|index| content(index)["attachments"][0].clone());
    assert_eq!(still["sticker"]["url"], "stickers/s.webp");
    assert_eq!(still["fallback"], "👋");
    assert_eq!(animated["file"]["media"]["url"], "stickers/s.tgs");
    assert_eq!(animated["fallback"], "🎉");
}

#[test]
fn mattermost_level_of_mentions_spares_direct_messages() {
    let channels = json!([{"name": "a", "notify_props": {"mobile": "default"}},
        {"name": "b", "notify_props": {"mobile": "all"}}]);
    let file = lines(&[
        json!({"type": "user", "user": {"username": "ida", "teams": [{"name": "t", "channels": channels}],
            "notify_props": {"mobile": "none", "desktop": "mention"}}}),
        json!({"type": "direct_post", "direct_post": {"channel_members": ["ida", "jon"],
            "user": "jon", "message": "hi", "create_at": 1}}),
    ]);
    let export = Parsed::new(file, Format::Mattermost);
    let level = |id| to_value(&export.get(id).states["ida"])["notifications"]["level"].clone();
    assert_eq!(level("t.a"), "NOTIFICATION_LEVEL_MENTIONS");
    assert_eq!(level("t.b"), "NOTIFICATION_LEVEL_ALL");
    assert!(export.get("direct:ida,jon").states.is_empty());
    assert!(export.sorted.users().all(|user| user.settings.is_none()));
}

#[test]
fn telegram_dates_are_read_in_all_their_forms() {
    let dates = json!([
        "2020-09-13T12:26:40Z",
        "2020-09-13T12:26:40.000Z",
        "2020-09-13T15:26:40+03:00",
        "2020-09-13 12:26:40+00:00",
        "2020-09-13 12:26:40 UTC",
        "13.09.2020 15:26:40 UTC+03:00",
        "1600000000",
        1_600_000_000,
        1_600_000_000_000_u64,
    ]);
    for date in dates.as_array().expect("a list") {
        let message = json!({"id": 1, "date": date, "from_id": "user1", "text": "hi"});
        let chat = json!({"id": 7, "type": "private_group", "messages": [message]});
        let export = Parsed::new(chat.to_string(), Format::Telegram);
        assert!(export.omitted.is_empty(), "{date}: {:?}", export.omitted);
        assert_eq!(
            export.messages("chat7")[0].sent_at_ms,
            1_600_000_000_000,
            "{date}"
        );
    }
}

#[test]
fn own_message_loses_only_its_oldest_edits_and_stays_expired() {
    let message = |id: &str, field: &str, value: Value| {
        let mut line = json!({"message": {"conversation_id": "c", "id": id, "sender_id": "ida",
            "sent_at_ms": 1, "content": {"text": id}}});
        line["message"][field] = value;
        line
    };
    let edit = |at_ms: u32| json!({"content": {"text": "old"}, "replaced_at_ms": at_ms});
    let file = lines(&[
        message("edited", "edits", (1..=33).map(edit).collect()),
        message("gone", "expires_at_ms", 2.into()),
    ]);
    let export = Parsed::new(file, Format::Jsonl);
    assert_eq!(export.texts("c"), ["edited"]);
    let message = &export.messages("c")[0];
    assert_eq!(
        (message.edits[0].replaced_at_ms, message.edited_at_ms),
        (2, 33)
    );
    for what in [Omission::Edit, Omission::ExpiredMessage] {
        assert_eq!(export.count(what), 1, "{what:?}");
    }
}
