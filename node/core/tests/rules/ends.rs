//! The end of the records of groups without members, and of trimmed messages.

use bytes::Bytes;
use carillon_core::command::{ChangeGroup, ChangeMessage, HideMessages, ModerateMessage};
use carillon_core::groups::settings::{GroupChange, SettingsChange};
use carillon_core::jobs::timers::Expiry;
use carillon_core::keys::ConversationKeys;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, user};

const DAY_S: u32 = 24 * 3_600;

fn pass_days(chat: &mut Chat, days: u32) {
    for _ in 0..days {
        chat.now.0 += i64::from(DAY_S) * 1_000;
        while chat.run_timers() > 0 {}
    }
}

/// A deleted group with more members than one timer deletes.
fn deleted_group(inbox_days: u32) -> Chat {
    let mut chat = Chat::new();
    chat.inbox_ttl_s = inbox_days * DAY_S;
    chat.create("team", "al", &["bo"]);
    let (seq, _) = chat.sent("team", "al", "m1");
    chat.react("team", "bo", seq, "+");
    for part in 0..3 {
        let members = (0..400).map(|number| user(&format!("u{part}-{number}")));
        chat.add("team", "al", members.collect());
    }
    chat.apply(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Delete,
    });
    chat
}

fn kinds(chat: &Chat) -> Vec<u8> {
    let all = ConversationKeys::KINDS.iter().map(|kind| kind.number);
    all.filter(|kind| chat.keys_of(*kind) > 0).collect()
}

const DESCRIPTION: [u8; 3] = [
    keys::CONVERSATION_INFO,
    keys::CONVERSATION_HEAD,
    keys::OWNER,
];

#[test]
fn deleted_group_keeps_only_its_description_after_inboxes_expire() {
    for (inbox_days, kept_days) in [(7, 30), (40, 40), (0, 50)] {
        let mut chat = deleted_group(inbox_days);
        chat.deliver_all("team");
        pass_days(&mut chat, kept_days - 1);
        assert_eq!(chat.keys_of(keys::MESSAGE), 6);
        pass_days(&mut chat, 3);
        assert_eq!(
            kinds(&chat) == DESCRIPTION,
            inbox_days > 0,
            "{:?}",
            kinds(&chat)
        );
    }
}

#[test]
fn deleted_group_keeps_its_members_until_its_entries_are_delivered() {
    let mut chat = deleted_group(30);
    pass_days(&mut chat, 40);
    assert_eq!(chat.keys_of(keys::MEMBER), 1_202);
    chat.deliver_all("team");
    pass_days(&mut chat, 3);
    assert_eq!(kinds(&chat), DESCRIPTION);
}

#[test]
fn revisions_and_bitmaps_of_trimmed_messages_do_not_accumulate() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    let change = SettingsChange {
        retention_days: Some(1),
        ..SettingsChange::default()
    };
    chat.change_settings("team", change);
    for round in 0..4 {
        let mut seq = 0;
        for number in 0..1_024 {
            (seq, _) = chat.sent("team", "al", &format!("m{round}-{number}"));
        }
        chat.react("team", "bo", seq, "+");
        chat.apply(HideMessages {
            conversation: conversation("team"),
            user: user("bo"),
            seqs: vec![Seq(seq)],
            through: Seq(0),
        });
        assert_eq!(chat.keys_of(keys::REVISION), 1);
        chat.deliver_all("team");
        pass_days(&mut chat, 2);
    }
    assert_eq!(chat.keys_of(keys::HIDDEN), 2);
}

#[test]
fn moderator_deletes_a_message_of_a_deleted_group_without_a_new_entry() {
    let (mut chat, team) = (deleted_group(30), conversation("team"));
    let end = read::timeline_end(&chat.view, &team);
    chat.apply(ModerateMessage {
        conversation: team.clone(),
        seq: Seq(2),
        reactor: None,
    });
    let message = read::unrestricted::message(&chat.view, &team, Seq(2)).expect("the message");
    assert!(message.content.is_empty());
    assert_eq!(read::timeline_end(&chat.view, &team), end);
}

#[test]
fn trimmed_message_leaves_no_former_content_and_awaits_no_reader() {
    let (mut chat, team) = (Chat::new(), conversation("team"));
    chat.create("team", "al", &["bo"]);
    let expiry = Expiry {
        after_s: 60,
        starts_on_read: true,
    };
    chat.send_for("team", "m1", expiry);
    chat.apply(ChangeMessage {
        conversation: team.clone(),
        actor: user("al"),
        seq: Seq(2),
        content: Some(Bytes::from_static(b"hallo")),
        window_ms: u64::MAX,
    });
    let change = SettingsChange {
        retention_days: Some(1),
        ..SettingsChange::default()
    };
    chat.change_settings("team", change);
    chat.deliver_all("team");
    let keys = ConversationKeys::new(&team);
    let records = |chat: &Chat| {
        let edits = keys.edit_records().all().count(&chat.view);
        (edits, keys.awaiting_readers().all().count(&chat.view))
    };
    assert_eq!(records(&chat), (1, 1));
    pass_days(&mut chat, 2);
    assert_eq!(records(&chat), (0, 0));
}
