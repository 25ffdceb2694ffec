//! The end of threads, of their memberships and of their rows.

use carillon_core::command::{ChangeGroup, HideMessages, UpdateConversationState};
use carillon_core::groups::settings::{GroupChange, SettingsChange};
use carillon_core::inbox::conversation_state::{ConversationStateChange, HideHistory};
use carillon_core::users::settings::{NotificationLevel, NotificationSetting};
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, user, users};
use crate::rules::threads::{
    DAY_MS, THREAD, badge, counts, join, may_read, members, mention, reply_count, settle, team,
};

pub fn pass_days(chat: &mut Chat, days: u32) {
    settle(chat);
    for _ in 0..days {
        chat.now.0 += DAY_MS;
        settle(chat);
    }
}

fn change_row(chat: &mut Chat, of: &str, change: ConversationStateChange) {
    let effects = chat.apply(UpdateConversationState {
        user: user(of),
        conversation: conversation(THREAD),
        change,
    });
    assert!(matches!(effects.reply, Reply::ConversationState(_)));
}

fn has_row(chat: &Chat, of: &str) -> bool {
    read::row(&chat.view, &user(of), &conversation(THREAD)).is_some()
}

/// A thread that has a record of most kinds, in a cluster whose inboxes expire.
fn busy_thread() -> Chat {
    let mut chat = team();
    chat.inbox_ttl_s = 7 * 24 * 3_600;
    chat.remove(THREAD, "al", &["al"]);
    let seq = mention(&mut chat, THREAD, "bo", &["cy"]);
    chat.react(THREAD, "di", seq, "+");
    join(&mut chat, THREAD, "di");
    let (seq, _) = chat.sent(THREAD, "bo", "edited");
    chat.edit(THREAD, "bo", seq, "better");
    settle(&mut chat);
    chat
}

#[track_caller]
fn assert_no_record_of_a_thread(chat: &Chat) {
    let names_thread = |bytes: &[u8]| bytes.windows(7).any(|part| part == b"thread:");
    let mut view = chat.view.clone();
    crate::footprints::run_passes(&mut view);
    let mut left = Vec::from_iter(view.iter());
    left.retain(|(key, value)| {
        let kind = keys::kind_of(key);
        let is_in_parent = matches!(kind, Some(keys::THREAD | keys::JOINED_THREAD));
        is_in_parent || names_thread(key) || names_thread(value)
    });
    let left = left.iter().map(|(key, _)| key.escape_ascii().to_string());
    assert_eq!(Vec::from_iter(left), [""; 0]);
}

#[test]
fn thread_outlives_its_trimmed_root_and_ends_with_its_last_reply() {
    let mut chat = busy_thread();
    let change = SettingsChange {
        retention_days: Some(10),
        ..SettingsChange::default()
    };
    chat.change_settings("team", change);
    pass_days(&mut chat, 5);
    chat.sent(THREAD, "bo", "last");
    pass_days(&mut chat, 7);
    assert!(read::unrestricted::message(&chat.view, &conversation("team"), Seq(2)).is_none());
    assert!(may_read(&chat, THREAD, "cy"));
    assert_eq!(counts(&chat, THREAD, "cy"), Some((1, 0)));
    pass_days(&mut chat, 5);
    assert!(!may_read(&chat, THREAD, "cy"));
    assert_eq!((counts(&chat, THREAD, "cy"), badge(&chat, "cy")), (None, 0));
    pass_days(&mut chat, 35);
    assert_no_record_of_a_thread(&chat);
    assert!(matches!(
        chat.send(THREAD, "bo", "late"),
        Reply::Rejected(_)
    ));
}

#[test]
fn threads_end_with_their_group() {
    let mut chat = busy_thread();
    chat.apply(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Delete,
    });
    assert!(!may_read(&chat, THREAD, "cy"));
    settle(&mut chat);
    assert_eq!((counts(&chat, THREAD, "cy"), badge(&chat, "cy")), (None, 0));
    pass_days(&mut chat, 35);
    assert_no_record_of_a_thread(&chat);
}

#[test]
fn trimmed_replies_leave_the_summary_and_the_unread_count() {
    let mut chat = team();
    for number in 0..5 {
        chat.sent(THREAD, "bo", &format!("m{number}"));
    }
    let change = SettingsChange {
        retention_entries: Some(2),
        ..SettingsChange::default()
    };
    chat.change_settings("team", change);
    pass_days(&mut chat, 2);
    assert_eq!(reply_count(&chat, THREAD), Some(2));
    assert_eq!(counts(&chat, THREAD, "al"), Some((2, 0)));
}

#[test]
fn user_who_hides_the_root_or_the_parent_leaves_the_thread() {
    for (seqs, through) in [(vec![Seq(2)], Seq(0)), (Vec::new(), Seq(2))] {
        let mut chat = busy_thread();
        chat.apply(HideMessages {
            conversation: conversation("team"),
            user: user("cy"),
            seqs,
            through,
        });
        assert!(!may_read(&chat, THREAD, "cy"));
        settle(&mut chat);
        assert_eq!(members(&chat, THREAD), users(&["bo", "di"]));
        assert_eq!(badge(&chat, "cy"), 0);
    }
}

#[test]
fn removed_user_leaves_more_threads_than_one_timer_reads() {
    let mut chat = team();
    for number in 0..300 {
        let (root, _) = chat.sent("team", "al", &format!("m{number}"));
        mention(&mut chat, &format!("thread:{root},team"), "al", &["bo"]);
    }
    settle(&mut chat);
    assert_eq!(badge(&chat, "bo"), 600);
    chat.remove("team", "al", &["bo"]);
    settle(&mut chat);
    assert_eq!(badge(&chat, "bo"), 0);
    assert_eq!(chat.keys_of(keys::JOINED_THREAD), 300, "those of al");
}

#[test]
fn read_row_leaves_the_list_is_deleted_and_returns_with_a_reply() {
    let mut chat = team();
    mention(&mut chat, THREAD, "al", &["bo", "cy", "di"]);
    settle(&mut chat);
    for reader in ["bo", "cy"] {
        chat.read(THREAD, reader, 1, None).expect("a member");
    }
    let pin = ConversationStateChange {
        pinned: Some(true),
        ..ConversationStateChange::default()
    };
    change_row(&mut chat, "cy", pin);
    let listed = |chat: &Chat| ["bo", "cy", "di"].map(|of| counts(chat, THREAD, of).is_some());
    pass_days(&mut chat, 29);
    assert_eq!(listed(&chat), [true, true, true]);
    pass_days(&mut chat, 30);
    assert_eq!(listed(&chat), [false, true, true]);
    assert!(has_row(&chat, "bo"));
    pass_days(&mut chat, 1);
    assert!(!has_row(&chat, "bo"));
    chat.read(THREAD, "di", 1, None).expect("a member");
    pass_days(&mut chat, 1);
    assert_eq!(listed(&chat), [false, true, false]);
    chat.sent(THREAD, "al", "again");
    settle(&mut chat);
    for of in ["bo", "cy", "di"] {
        assert_eq!(counts(&chat, THREAD, of), Some((1, 0)), "{of}");
    }
}

#[test]
fn hidden_row_stays_for_offline_devices_and_while_it_has_a_level() {
    let mut chat = team();
    mention(&mut chat, THREAD, "al", &["bo", "cy"]);
    pass_days(&mut chat, 29);
    let hide = ConversationStateChange {
        hidden: Some(HideHistory {
            through: Seq(1),
            hides_conversation: true,
        }),
        ..ConversationStateChange::default()
    };
    change_row(&mut chat, "bo", hide.clone());
    let notifications = Some(Some(NotificationSetting {
        level: NotificationLevel::None,
        until: Some(chat.now.later(40 * DAY_MS)),
    }));
    let mute = ConversationStateChange {
        notifications,
        ..hide
    };
    change_row(&mut chat, "cy", mute);
    for (days, expected) in [(29, [true, true]), (10, [false, true]), (1, [false, false])] {
        pass_days(&mut chat, days);
        assert_eq!(["bo", "cy"].map(|of| has_row(&chat, of)), expected);
    }
}
