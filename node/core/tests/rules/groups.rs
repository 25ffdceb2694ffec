//! Roles, settings, mutes and deletion of groups.

use carillon_core::command::ChangeGroup;
use carillon_core::groups::settings::{
    ATTRIBUTES_BYTES_MAX, GroupChange, GroupPermission, HistoryVisibility, Role, SettingsChange,
};
use carillon_core::read;
use carillon_core::reply::GroupChanged;
use carillon_core::text::Text;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, rejected, user, users};

fn team() -> Chat {
    let mut chat = Chat::new();
    let created = chat.create("team", "al", &["bo", "cy", "di"]);
    assert!(matches!(created, Reply::GroupCreated(_)));
    chat
}

fn text<const MAX: usize>(text: &str) -> Text<MAX> {
    Text::parse(text.to_owned()).expect("a valid text")
}

fn role(member: &str, role: Role) -> GroupChange {
    GroupChange::Role {
        member: user(member),
        role,
    }
}

fn mute(member: &str, until: impl Into<Option<TimestampMs>>) -> GroupChange {
    GroupChange::Mute {
        member: user(member),
        until: until.into(),
    }
}

impl Chat {
    fn change(&mut self, actor: &str, change: GroupChange) -> Reply {
        let command = ChangeGroup {
            conversation: conversation("team"),
            actor: user(actor),
            change,
        };
        self.apply(command).reply
    }

    /// Applies a change that must succeed. Returns the last seq after it.
    fn changed(&mut self, actor: &str, change: GroupChange) -> u64 {
        match self.change(actor, change) {
            Reply::GroupChanged(GroupChanged { summary, .. }) => summary.last_seq.0,
            other => panic!("the group was not changed: {other:?}"),
        }
    }

    fn role_of(&self, member: &str) -> Option<Role> {
        let access = crate::reader(&self.view, &conversation("team"), &user(member)).access();
        access.ok().map(|access| access.member.role)
    }
}

#[test]
fn owner_appoints_admins_and_transfers_ownership() {
    let mut chat = team();
    assert_eq!(
        chat.change("bo", role("cy", Role::Admin)),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(
        chat.change("al", role("zed", Role::Admin)),
        rejected(CommandError::UserNotAMember)
    );
    assert_eq!(
        chat.change("al", role("al", Role::Member)),
        rejected(CommandError::OwnerRequired)
    );
    assert_eq!(chat.changed("al", role("bo", Role::Admin)), 2);
    assert_eq!(
        chat.changed("al", role("bo", Role::Admin)),
        2,
        "an unchanged value has no system message"
    );
    assert_eq!(
        chat.remove("team", "bo", &["al"]),
        rejected(CommandError::InsufficientRole),
        "an admin cannot remove the owner"
    );
    assert!(matches!(
        chat.remove("team", "bo", &["cy"]),
        Reply::GroupChanged(_)
    ));
    assert_eq!(chat.changed("al", role("bo", Role::Owner)), 4);
    assert_eq!(
        chat.changed("al", role("bo", Role::Owner)),
        4,
        "the previous owner may retry the transfer"
    );
    assert_eq!(
        (chat.role_of("al"), chat.role_of("bo")),
        (Some(Role::Admin), Some(Role::Owner))
    );
    // When the owner leaves, an admin becomes the owner, even if members joined earlier.
    assert_eq!(chat.changed("bo", role("di", Role::Admin)), 5);
    assert_eq!(chat.changed("bo", role("al", Role::Member)), 6);
    chat.remove("team", "bo", &["bo"]);
    assert_eq!(chat.role_of("di"), Some(Role::Owner));
}

#[test]
fn muted_member_may_write_after_the_mute_expires() {
    let mut chat = team();
    chat.changed("al", role("bo", Role::Admin));
    let until = TimestampMs(chat.now.0 + 1_000);
    assert_eq!(
        chat.change("cy", mute("di", until)),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(
        chat.change("bo", mute("al", until)),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(chat.changed("bo", mute("cy", until)), 3);
    assert_eq!(
        chat.changed("bo", mute("cy", until)),
        3,
        "an unchanged value has no system message"
    );
    assert_eq!(
        chat.send("team", "cy", "m"),
        rejected(CommandError::Muted { until })
    );
    assert_eq!(chat.sent("team", "di", "m"), (4, false));
    chat.now = until;
    assert_eq!(chat.sent("team", "cy", "m"), (5, false));
    assert_eq!(
        chat.changed("bo", mute("cy", None)),
        5,
        "the member is not muted"
    );
    chat.changed("bo", mute("cy", TimestampMs(i64::MAX)));
    assert!(matches!(
        chat.send("team", "cy", "m2"),
        Reply::Rejected(CommandError::Muted { .. })
    ));
    assert_eq!(chat.changed("bo", mute("cy", None)), 7);
    assert_eq!(chat.sent("team", "cy", "m2"), (8, false));
}

#[test]
fn settings_change_updates_only_given_fields() {
    let mut chat = team();
    let settings = |change| GroupChange::Settings(change);
    let first = SettingsChange {
        announcement: Some(text("Rehearsal at 8")),
        attributes: [(text("room"), text("2")), (text("gone"), text(""))].into(),
        send_permission: Some(GroupPermission::Admins),
        ..SettingsChange::default()
    };
    assert_eq!(
        chat.change("bo", settings(first.clone())),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(chat.changed("al", settings(first.clone())), 2);
    assert_eq!(
        chat.changed("al", settings(first)),
        2,
        "unchanged settings have no system message"
    );
    assert_eq!(
        chat.send("team", "bo", "m"),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(chat.sent("team", "al", "m"), (3, false));

    let second = SettingsChange {
        name: Some(ConversationName::parse("Choir").expect("a valid name")),
        attributes: [(text("room"), text(""))].into(),
        add_members_permission: Some(GroupPermission::Admins),
        ..SettingsChange::default()
    };
    assert_eq!(chat.changed("al", settings(second)), 4);
    assert_eq!(
        chat.add("team", "bo", users(&["ed"])),
        rejected(CommandError::InsufficientRole)
    );
    let summary =
        read::conversation(&chat.view, &conversation("team")).expect("the conversation exists");
    assert_eq!(summary.name.as_str(), "Choir");
    assert_eq!(summary.profile.announcement, text("Rehearsal at 8"));
    assert!(summary.profile.attributes.is_empty());
    assert_eq!(summary.rules.send_permission, GroupPermission::Admins);

    let half = "x".repeat(ATTRIBUTES_BYTES_MAX / 2);
    let large = |name: &str| {
        settings(SettingsChange {
            attributes: [(text(name), text(&half))].into(),
            ..SettingsChange::default()
        })
    };
    chat.changed("al", large("a"));
    let before = chat.view.clone();
    let over = CommandError::AttributesLimit {
        max: ATTRIBUTES_BYTES_MAX as u32,
        actual: ATTRIBUTES_BYTES_MAX as u32 + 2,
    };
    assert_eq!(chat.change("al", large("b")), rejected(over));
    assert_eq!(chat.view, before);
}

#[test]
fn history_visibility_is_respected() {
    let mut chat = team();
    chat.sent("team", "al", "m");
    chat.add("team", "al", users(&["ed"]));
    let team = conversation("team");
    let seen = |chat: &Chat| {
        crate::reader(&chat.view, &team, &user("ed"))
            .access()
            .expect("ed is a member")
            .first_seq()
    };
    assert_eq!(seen(&chat), Seq(3));
    let change = SettingsChange {
        history_visibility: Some(HistoryVisibility::FromStart),
        ..SettingsChange::default()
    };
    chat.changed("al", GroupChange::Settings(change));
    assert_eq!(seen(&chat), Seq(1));
}

#[test]
fn deleted_group_has_no_members() {
    let mut chat = team();
    assert_eq!(
        chat.change("bo", GroupChange::Delete),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(chat.changed("al", GroupChange::Delete), 2);
    assert_eq!(
        chat.changed("al", GroupChange::Delete),
        2,
        "the group is already deleted"
    );
    let not_a_member = || rejected(CommandError::NotAMember);
    assert_eq!(chat.change("bo", GroupChange::Delete), not_a_member());
    chat.deliver_all("team");
    for member in ["al", "bo", "cy", "di"] {
        assert_eq!(chat.delivered("team", member), [1, 2], "{member}");
        assert_eq!(
            chat.send("team", member, "m"),
            rejected(CommandError::NotAMember)
        );
        let list = chat.list(member, None, 10);
        assert_eq!(list.rows, []);
    }
    assert_eq!(
        chat.add("team", "al", users(&["al"])),
        rejected(CommandError::NotAMember)
    );
    assert_eq!(
        chat.create("team", "bo", &[]),
        rejected(CommandError::ConversationExists)
    );
}

#[test]
fn rejects_settings_of_direct_conversations() {
    let mut chat = Chat::new();
    chat.sent("direct:al,bo", "al", "m");
    let command = ChangeGroup {
        conversation: conversation("direct:al,bo"),
        actor: user("al"),
        change: GroupChange::Delete,
    };
    assert_eq!(chat.apply(command).reply, rejected(CommandError::NotAGroup));
}
