//! Large groups: their messages are in no inbox, but all members see them and count them exactly.

use carillon_core::apply::MEMBERS_CHANGED_MAX;
use carillon_core::command::{
    ChangeGroup, ChangeMessage, HideMessages, NotifyHidden, UpdateConversationState,
};
use carillon_core::groups::settings::{GroupChange, LARGE_GROUP_THRESHOLD, Role, SettingsChange};
use carillon_core::inbox::conversation_state::{ConversationStateChange, HideHistory};
use carillon_core::read::{self, LargeGroupSummary, recipients};
use carillon_core::reply::GroupChanged;
use carillon_core::users::settings::{NotificationLevel, NotificationSetting};
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, rejected, user, users};

/// Creates a group of four members with this threshold.
fn team(large_group_threshold: u32) -> Chat {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo", "cy", "di"]);
    chat.size("team", large_group_threshold);
    chat.deliver_all("team");
    chat
}

impl Chat {
    fn size(&mut self, of: &str, large_group_threshold: u32) {
        let change = GroupChange::Settings(SettingsChange {
            large_group_threshold: Some(large_group_threshold),
            ..SettingsChange::default()
        });
        let command = ChangeGroup {
            conversation: conversation(of),
            actor: user("al"),
            change,
        };
        assert!(matches!(self.apply(command).reply, Reply::GroupChanged(_)));
    }

    fn summary(&self, of: &str, read_seq: u64) -> LargeGroupSummary {
        let large_group_summary =
            read::large_group_summary(&self.view, &conversation("team"), &user(of), Seq(read_seq));
        large_group_summary.expect("the user is a member")
    }

    fn unread_in_list(&self, of: &str) -> (u32, u32) {
        let page = self.list(of, None, 10);
        let (_, state) = page.rows.first().expect("the group is in the list");
        (state.row.unread, state.row.mentions)
    }

    fn delete_message(&mut self, actor: &str, seq: u64) {
        let command = ChangeMessage {
            conversation: conversation("team"),
            actor: user(actor),
            seq: Seq(seq),
            content: None,
            window_ms: u64::MAX,
        };
        let reply = self.apply(command).reply;
        assert!(matches!(reply, Reply::MessageChanged(_)), "{reply:?}");
    }
}

#[test]
fn group_size_changes_keep_unread_counts_exact() {
    let mut chat = team(LARGE_GROUP_THRESHOLD - 1);
    chat.sent("team", "al", "before");
    // Message 3 is delivered to all inboxes. Entry 4 makes the group large.
    chat.size("team", 3);
    chat.sent("team", "al", "one");
    chat.sent("team", "bo", "two");
    chat.deliver_all("team");
    assert_eq!(
        chat.delivered("team", "bo"),
        [1, 2, 3, 4],
        "messages 5 and 6 are in no inbox"
    );
    assert_eq!(
        chat.unread_in_list("bo"),
        (2, 0),
        "own messages are not unread"
    );
    assert_eq!(chat.unread_in_list("cy"), (3, 0));
    assert_eq!(chat.summary("cy", 5).unread, 1);
    let page = chat.list("cy", None, 10);
    assert_eq!(page.unread_total, 3);
    assert_eq!(page.rows[0].1.row.active_seq, Seq(6));

    chat.size("team", 4);
    chat.sent("team", "al", "after");
    chat.deliver_all("team");
    assert_eq!(chat.delivered("team", "bo"), [1, 2, 3, 4, 7, 8]);
    assert_eq!(chat.unread_in_list("cy"), (4, 0));
    assert!(!chat.summary("cy", 0).is_large);
}

#[test]
fn deleted_message_is_not_unread_in_inbox_or_timeline() {
    let mut chat = team(LARGE_GROUP_THRESHOLD - 1);
    chat.sent("team", "al", "inside");
    chat.size("team", 0);
    chat.sent("team", "al", "outside");
    chat.deliver_all("team");
    assert_eq!(chat.unread_in_list("bo"), (2, 0));
    chat.delete_message("al", 5);
    chat.deliver_all("team");
    assert_eq!(chat.unread_in_list("bo"), (1, 0));
    chat.delete_message("al", 3);
    assert_eq!(
        recipients(&chat.view, &conversation("team"), Seq(7)).len(),
        4,
        "all members who have the deleted message"
    );
    chat.deliver_all("team");
    assert_eq!(chat.unread_in_list("bo"), (0, 0));
}

#[test]
fn hiding_waits_until_the_return_to_small_is_delivered() {
    let mut chat = team(0);
    chat.size("team", 4);
    assert_eq!(chat.sent("team", "al", "m"), (4, false));
    let hide = HideMessages {
        conversation: conversation("team"),
        user: user("bo"),
        seqs: vec![Seq(4)],
        through: Seq(0),
    };
    assert_eq!(
        chat.apply(hide.clone()).reply,
        rejected(CommandError::NotDeliveredYet)
    );
    chat.deliver_all("team");
    assert!(matches!(chat.apply(hide).reply, Reply::MessagesHidden(_)));
    chat.apply(NotifyHidden {
        user: user("bo"),
        conversation: conversation("team"),
        seqs: vec![Seq(4)],
    });
    assert_eq!(chat.unread_in_list("bo"), (0, 0));
}

#[test]
fn large_group_delivers_changes_to_affected_users_only() {
    let mut chat = team(0);
    let get = |chat: &Chat, seq| recipients(&chat.view, &conversation("team"), Seq(seq));
    assert_eq!(chat.sent("team", "al", "m"), (3, false));
    chat.add("team", "al", users(&["ed", "flo"]));
    chat.remove("team", "al", &["cy"]);
    chat.deliver_all("team");
    assert_eq!(get(&chat, 3), []);
    assert_eq!(get(&chat, 4), [(user("ed"), false), (user("flo"), false)]);
    assert_eq!(get(&chat, 5), [(user("cy"), true)]);
    assert_eq!(
        chat.unread_in_list("ed"),
        (0, 0),
        "messages before the join are not unread"
    );
    assert!(chat.list("cy", None, 10).rows.is_empty());
    chat.sent("team", "al", "m2");
    assert_eq!(chat.unread_in_list("ed"), (1, 0));

    assert_eq!(
        chat.remove("team", "al", &["al"]),
        rejected(CommandError::OwnerRequired),
        "a large group does not choose a new owner automatically"
    );
    let delete = |actor| ChangeGroup {
        conversation: conversation("team"),
        actor: user(actor),
        change: GroupChange::Delete,
    };
    let Reply::GroupChanged(GroupChanged { summary, .. }) = chat.apply(delete("al")).reply else {
        panic!("the group was not deleted");
    };
    assert_eq!((summary.member_count, summary.last_seq), (0, Seq(7)));
    let again = chat.apply(delete("al"));
    assert!(matches!(again.reply, Reply::GroupChanged(_)) && again.side_effect.is_none());
    assert_eq!(
        chat.send("team", "bo", "late"),
        rejected(CommandError::NotAMember)
    );
    let membership = crate::reader(&chat.view, &conversation("team"), &user("bo")).access();
    assert_eq!(membership.err(), Some(CommandError::NotAMember));
    chat.deliver_all("team");
    for member in ["al", "bo", "di", "ed", "flo"] {
        assert!(chat.list(member, None, 10).rows.is_empty(), "{member}");
    }
}

#[test]
fn group_grows_over_several_calls() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    for part in 0..3 {
        let ids = (0..MEMBERS_CHANGED_MAX).map(|index| user(&format!("u{part}-{index}")));
        let added = chat.add("team", "bo", ids.collect());
        let Reply::GroupChanged(GroupChanged { summary, .. }) = added else {
            panic!("the members were not added: {added:?}");
        };
        assert!(summary.is_large);
        assert_eq!(summary.member_count, 2 + (part + 1) * MEMBERS_CHANGED_MAX);
    }
    chat.deliver_all("team");
    assert_eq!(
        chat.delivered("team", "al"),
        [1, 2],
        "entries about later members are in no other inbox"
    );
    assert_eq!(chat.delivered("team", "u0-7"), [2]);
    assert_eq!(chat.delivered("team", "u2-7"), [4]);
    let membership = crate::reader(&chat.view, &conversation("team"), &user("al")).access();
    assert!(matches!(membership, Ok(access) if access.member.role == Role::Owner));
}

#[test]
fn hidden_large_group_counts_in_the_badge_of_notifications_after_a_new_message() {
    let (mut chat, bo) = (team(3), user("bo"));
    let through = Seq(chat.sent("team", "al", "m1").0);
    chat.apply(UpdateConversationState {
        user: bo.clone(),
        conversation: conversation("team"),
        change: ConversationStateChange {
            hidden: Some(HideHistory {
                through,
                hides_conversation: true,
            }),
            marked_unread: Some(true),
            notifications: Some(Some(NotificationSetting {
                level: NotificationLevel::All,
                until: None,
            })),
            ..ConversationStateChange::default()
        },
    });
    let badges = |chat: &Chat| {
        let rows = read::UnreadRows::read(&chat.view, &bo, 10).expect("few rows");
        let notified = rows.badge(&chat.large_group_summaries(&bo), chat.now);
        (notified, chat.list("bo", None, 10).badge)
    };
    assert_eq!(badges(&chat), (0, 0));
    chat.sent("team", "al", "m2");
    assert_eq!(badges(&chat), (1, 1));
}
