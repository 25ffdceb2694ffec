//! Edits and deletions of messages: permissions, change window, stored records and unread counts.

use std::time::Duration;

use bytes::Bytes;
use carillon_core::command::{ChangeGroup, ChangeMessage, EraseMessage};
use carillon_core::groups::settings::{GroupChange, HistoryVisibility, Role, SettingsChange};
use carillon_core::read;
use carillon_core::read::unrestricted::edit_records;
use carillon_core::records::EDITS_MAX;
use carillon_core::*;

use crate::rules::chat::{Chat, changed, conversation, rejected, unchanged, user, users};

const WINDOW: Duration = Duration::from_secs(3_600);

impl Chat {
    fn change_message(&mut self, of: &str, actor: &str, seq: u64, content: Option<&str>) -> Reply {
        let command = ChangeMessage {
            conversation: conversation(of),
            actor: user(actor),
            seq: Seq(seq),
            content: content.map(|content| Bytes::copy_from_slice(content.as_bytes())),
            window_ms: WINDOW.as_millis() as u64,
        };
        self.apply(command).reply
    }

    pub fn delete(&mut self, of: &str, actor: &str, seq: u64) -> Reply {
        self.change_message(of, actor, seq, None)
    }

    pub fn edit(&mut self, of: &str, actor: &str, seq: u64, content: &str) -> Reply {
        self.change_message(of, actor, seq, Some(content))
    }

    fn unread(&self, of: &str, user_id: &str) -> u32 {
        let row = read::row(&self.view, &user(user_id), &conversation(of));
        row.expect("the row exists").unread
    }

    fn says(&self, of: &str, seq: u64) -> Bytes {
        let message = read::unrestricted::message(&self.view, &conversation(of), Seq(seq));
        message.expect("the message is stored").content
    }

    fn make_admin(&mut self, of: &str, member: &str) {
        let command = ChangeGroup {
            conversation: conversation(of),
            actor: user("al"),
            change: GroupChange::Role {
                member: user(member),
                role: Role::Admin,
            },
        };
        assert!(matches!(self.apply(command).reply, Reply::GroupChanged(_)));
    }
}

/// Creates a group with the owner `al`, the members `bo`, `cy` and `di`, and a message of `bo` as
/// entry 2.
fn team() -> Chat {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo", "cy", "di"]);
    assert_eq!(chat.sent("team", "bo", "m"), (2, false));
    chat
}

#[test]
fn edit_records_are_retained_until_message_is_deleted() {
    let mut chat = team();
    let team = conversation("team");
    assert_eq!(chat.edit("team", "bo", 2, "hallo"), changed(1));
    assert_eq!(chat.edit("team", "bo", 2, "hallo"), unchanged(1));
    assert_eq!(chat.edit("team", "bo", 2, "hullo"), changed(2));
    assert_eq!(chat.says("team", 2), "hullo");
    let former = edit_records(&chat.view, &team, Seq(2)).into_iter();
    let former: Vec<Bytes> = former.map(|former| former.content).collect();
    assert_eq!(former, ["hello", "hallo"]);
    // A retry of the original send is still recognised.
    assert_eq!(chat.sent("team", "bo", "m"), (2, true));

    assert_eq!(chat.delete("team", "bo", 2), changed(3));
    assert_eq!(chat.delete("team", "bo", 2), unchanged(3));
    assert_eq!(chat.says("team", 2), "");
    assert_eq!(edit_records(&chat.view, &team, Seq(2)), []);
    let message =
        read::unrestricted::message(&chat.view, &team, Seq(2)).expect("the message is stored");
    let deleted = message
        .changes()
        .deleted
        .clone()
        .expect("the message is deleted");
    assert_eq!((deleted.by, deleted.at), (Some(user("bo")), chat.now));
    assert_eq!(
        chat.edit("team", "bo", 2, "again"),
        rejected(CommandError::MessageDeleted)
    );
}

#[test]
fn message_changes_respect_role_and_window() {
    let mut chat = team();
    let insufficient_role = || rejected(CommandError::InsufficientRole);
    assert_eq!(
        chat.edit("team", "al", 2, "x"),
        rejected(CommandError::NotSender),
        "not even the owner may edit messages of others"
    );
    assert_eq!(chat.delete("team", "cy", 2), insufficient_role());
    assert_eq!(
        chat.delete("team", "zed", 2),
        rejected(CommandError::NotAMember)
    );
    let nothing = || rejected(CommandError::MessageNotFound);
    assert_eq!(
        chat.delete("team", "al", 1),
        nothing(),
        "system messages cannot be deleted"
    );
    assert_eq!(chat.delete("team", "al", 3), nothing());
    assert_eq!(chat.delete("team", "al", 0), nothing());

    chat.now.0 += WINDOW.as_millis() as i64;
    assert_eq!(chat.edit("team", "bo", 2, "in time"), changed(1));
    chat.now.0 += 1;
    let change_window_expired = || rejected(CommandError::ChangeWindowExpired);
    assert_eq!(chat.edit("team", "bo", 2, "x"), change_window_expired());
    assert_eq!(chat.delete("team", "bo", 2), change_window_expired());
    chat.make_admin("team", "cy");
    assert_eq!(chat.delete("team", "cy", 2), changed(2));

    // Admins may delete messages of members, and their own messages, at any time.
    assert_eq!(chat.sent("team", "al", "m"), (6, false));
    assert_eq!(chat.sent("team", "cy", "m"), (7, false));
    chat.now.0 += 2 * WINDOW.as_millis() as i64;
    assert_eq!(chat.delete("team", "cy", 6), insufficient_role());
    assert_eq!(chat.delete("team", "cy", 7), changed(3));

    assert_eq!(chat.sent("direct:al,bo", "al", "m"), (1, false));
    assert_eq!(chat.delete("direct:al,bo", "bo", 1), insufficient_role());
    assert_eq!(chat.delete("direct:al,bo", "al", 1), changed(1));
}

#[test]
fn erase_finds_all_messages_of_a_sender() {
    let mut chat = team();
    chat.edit("team", "bo", 2, "hallo");
    chat.sent("team", "al", "other");
    chat.remove("team", "al", &["bo"]);
    let bo = user("bo");
    let team = conversation("team");
    let found = |chat: &Chat| {
        let page = read::unrestricted::messages_by_sender(
            &chat.view,
            team.slot(),
            std::slice::from_ref(&bo),
            None,
        );
        assert_eq!(page.next, None);
        let found = page.messages.into_iter();
        found.map(|(_, (_, seq))| seq.0).collect::<Vec<_>>()
    };
    assert_eq!(found(&chat), [2], "messages of former members are found");
    let erase = |seq, sender: &str| EraseMessage {
        conversation: team.clone(),
        sender: user(sender),
        seq: Seq(seq),
    };
    for (seq, sender) in [(1, "al"), (2, "al"), (4, "bo"), (99, "bo")] {
        let effects = chat.apply(erase(seq, sender));
        assert_eq!((effects.reply, effects.side_effect), (Reply::Done, None));
    }
    assert_eq!(found(&chat), [2]);
    let effects = chat.apply(erase(2, "bo"));
    let is_reported = matches!(&effects.side_effect, Some(SideEffect::Stored { message, .. }) if message.deletes == Some(Seq(2)));
    assert!(is_reported, "{effects:?}");
    assert_eq!(found(&chat), []);
    assert_eq!(chat.says("team", 2), "");
    assert_eq!(edit_records(&chat.view, &team, Seq(2)), []);
}

#[test]
fn messages_by_sender_are_paged() {
    let mut chat = Chat::new();
    let bo = user("bo");
    // Find three groups in the same slot.
    let slot = conversation("group0").slot();
    let ids = (0u32..).map(|number| format!("group{number}"));
    let ids: Vec<String> = ids
        .filter(|id| conversation(id).slot() == slot)
        .take(3)
        .collect();
    for id in &ids {
        chat.create(id, "al", &["bo"]);
        for message in 0..600 {
            chat.sent(id, ["al", "bo"][message % 2], &message.to_string());
        }
    }
    let (mut from, mut found, mut entries, mut pages) = (None, Vec::new(), 0, 0);
    loop {
        let page = read::unrestricted::messages_by_sender(
            &chat.view,
            slot,
            std::slice::from_ref(&bo),
            from.as_ref(),
        );
        let messages = page.messages.into_iter();
        found.extend(messages.map(|(_, (of, seq))| (of.as_str().to_owned(), seq.0)));
        entries += page.entries;
        pages += 1;
        match page.next {
            Some(next) => from = Some(next),
            None => break,
        }
    }
    assert!(pages > 1);
    assert_eq!(entries, 3 * 601);
    let all = ids
        .iter()
        .flat_map(|id| (1..=300).map(|turn| (id.clone(), 2 * turn + 1)));
    let mut all: Vec<_> = all.collect();
    all.sort();
    assert_eq!(found, all);
}

#[test]
fn rejects_changes_of_invisible_messages() {
    let mut chat = team();
    chat.add("team", "al", users(&["ed"]));
    chat.make_admin("team", "ed");
    assert_eq!(
        chat.delete("team", "ed", 2),
        rejected(CommandError::MessageNotFound)
    );
    let change = GroupChange::Settings(SettingsChange {
        history_visibility: Some(HistoryVisibility::FromStart),
        ..SettingsChange::default()
    });
    chat.apply(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change,
    });
    assert_eq!(chat.delete("team", "ed", 2), changed(1));
}

#[test]
fn edit_is_delivered_to_members_who_see_the_message() {
    let mut chat = team();
    chat.remove("team", "di", &["di"]); // 3
    chat.add("team", "al", users(&["di", "ed"])); // 4
    chat.edit("team", "bo", 2, "hallo"); // 5
    chat.change_settings(
        "team",
        SettingsChange {
            history_visibility: Some(HistoryVisibility::FromStart),
            ..SettingsChange::default()
        },
    ); // 6
    chat.edit("team", "bo", 2, "hullo"); // 7
    chat.deliver_all("team");
    assert_eq!(chat.delivered("team", "cy"), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(chat.delivered("team", "di"), [1, 2, 3, 4, 6, 7]);
    assert_eq!(chat.delivered("team", "ed"), [4, 6, 7]);
}

#[test]
fn edits_max_is_respected() {
    let mut chat = team();
    for edit in 1..=EDITS_MAX {
        assert_eq!(
            chat.edit("team", "bo", 2, &edit.to_string()),
            changed(edit.into())
        );
    }
    assert_eq!(
        chat.edit("team", "bo", 2, "once more"),
        rejected(CommandError::EditsLimit { max: EDITS_MAX })
    );
}

#[test]
fn deleted_message_is_not_unread() {
    let mut chat = team();
    for message in 0..4 {
        chat.sent("team", "bo", &format!("m{message}"));
    }
    chat.sent("team", "cy", "m");
    chat.deliver_all("team");
    // Messages 2 to 6 are by bo, message 7 is by cy.
    assert_eq!(
        (chat.unread("team", "al"), chat.unread("team", "cy")),
        (6, 5)
    );
    for seq in [3, 5, 7] {
        let sender = if seq == 7 { "cy" } else { "bo" };
        assert!(matches!(
            chat.delete("team", sender, seq),
            Reply::MessageChanged(_)
        ));
    }
    chat.deliver_all("team");
    assert_eq!(
        (chat.unread("team", "al"), chat.unread("team", "cy")),
        (3, 3)
    );
    assert_eq!(chat.unread("team", "bo"), 0);
    // Of the messages 4 to 7, only 4 and 6 remain.
    assert_eq!(chat.read("team", "al", 3, None), Ok((3, 2)));
    assert_eq!(chat.read("team", "al", 4, None), Ok((4, 1)));
    // Deleting a message that was already read does not lower the unread count.
    chat.delete("team", "bo", 4);
    chat.deliver_all("team");
    assert_eq!(chat.unread("team", "al"), 1);
    assert_eq!(chat.unread("team", "cy"), 2);
}

/// The bitmap of deleted messages has blocks of 1,024 seqs. This test crosses block boundaries.
#[test]
fn unread_count_is_exact_after_many_deletions() {
    let mut chat = Chat::new();
    for message in 0..2_500 {
        chat.sent("direct:al,bo", "al", &format!("m{message}"));
    }
    chat.deliver_all("direct:al,bo");
    let deleted: Vec<u64> = (1..=2_500).filter(|seq| seq % 7 < 3).collect();
    for seq in &deleted {
        chat.delete("direct:al,bo", "al", *seq);
    }
    chat.deliver_all("direct:al,bo");
    let left = |after: u64| {
        let gone = deleted.iter().filter(|seq| **seq > after).count() as u64;
        (2_500 - after - gone) as u32
    };
    assert_eq!(chat.unread("direct:al,bo", "bo"), left(0));
    for after in [1, 1_022, 1_023, 1_024, 1_025, 2_047, 2_048, 2_499, 2_500] {
        let read = chat.read("direct:al,bo", "bo", after, None);
        assert_eq!(read, Ok((after, left(after))));
    }
}
