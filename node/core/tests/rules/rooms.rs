//! Rooms: all users may visit them without a record. Their members are those who moderate them.

use carillon_core::apply::{BANS_MAX, MEMBERS_CHANGED_MAX};
use carillon_core::command::{ChangeGroup, CreateGroup, HideMessages, JoinGroup};
use carillon_core::groups::settings::{
    GroupChange, GroupPermission, JoinRule, Role, SettingsChange,
};
use carillon_core::read;
use carillon_core::records::ConversationKind;
use carillon_core::reply::{GroupChanged, GroupCreated, MessagesHidden};
use carillon_core::text::Text;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, rejected, user, users};
use crate::rules::consent::invite_as;

const ROOM: &str = "stream";

fn room(settings: SettingsChange) -> Chat {
    let mut chat = Chat::new();
    let created = chat.apply(CreateGroup {
        consent: None,
        conversation: conversation(ROOM),
        name: ConversationName::parse("Live").expect("a valid name"),
        creator: user("al"),
        members: users(&["bo"]),
        request_id: RequestId::copied("r").expect("a valid id"),
        kind: ConversationKind::Room,
        settings: Box::new(SettingsChange {
            add_members_permission: Some(GroupPermission::Admins),
            ..settings
        }),
    });
    let Reply::GroupCreated(GroupCreated { summary, .. }) = created.reply else {
        panic!("the room was not created: {:?}", created.reply);
    };
    assert_eq!(summary.kind, ConversationKind::Room);
    assert!(summary.is_large, "a room is large from its first entry on");
    chat.deliver_all(ROOM);
    chat
}

impl Chat {
    fn finds(&self, who: &str) -> Option<Role> {
        let access = crate::reader(&self.view, &conversation(ROOM), &user(who)).access();
        access.ok().map(|access| access.member.role)
    }

    fn mute_in_room(&mut self, who: &str, seconds: i64) -> Reply {
        let until = (seconds > 0).then(|| TimestampMs(self.now.0 + seconds * 1_000));
        self.apply(ChangeGroup {
            conversation: conversation(ROOM),
            actor: user("al"),
            change: GroupChange::Mute {
                member: user(who),
                until,
            },
        })
        .reply
    }

    fn members(&self) -> (u32, usize) {
        let of = conversation(ROOM);
        let summary = read::conversation(&self.view, &of).expect("the conversation exists");
        let page = read::members_page(&self.view, &of, None, 10);
        (summary.member_count, page.items.len())
    }

    fn inbox(&self, who: &str) -> usize {
        let page = read::inbox_page(&self.view, &user(who), InboxSeq(0), 100);
        page.entries.len()
    }
}

fn changed(reply: &Reply) -> usize {
    match reply {
        Reply::GroupChanged(GroupChanged { changed, .. }) => changed.len(),
        other => panic!("the members were not changed: {other:?}"),
    }
}

#[test]
fn room_visitors_read_and_write_without_records() {
    let mut chat = room(SettingsChange::default());
    let keys = chat.view.len();
    assert_eq!(chat.finds("cy"), Some(Role::Member));
    chat.sent(ROOM, "cy", "1");
    // The new keys are the message, its footprint, its deduplication record with a timer, and the outbox marker.
    assert_eq!(chat.view.len(), keys + 5);
    chat.deliver_all(ROOM);
    assert_eq!((chat.inbox("cy"), chat.members()), (0, (2, 2)));
    let large_group_summaries = chat.large_group_summaries(&user("al"));
    assert_eq!(large_group_summaries[&conversation(ROOM)].unread, 0);
    assert_eq!(
        chat.add(ROOM, "cy", users(&["di"])),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(
        chat.remove(ROOM, "cy", &["di"]),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(
        changed(&chat.remove(ROOM, "cy", &["cy"])),
        0,
        "a visitor leaves without a change"
    );
}

#[test]
fn visitors_may_not_write_in_admin_only_room() {
    let mut chat = room(SettingsChange {
        send_permission: Some(GroupPermission::Admins),
        ..SettingsChange::default()
    });
    assert_eq!(
        chat.send(ROOM, "cy", "1"),
        rejected(CommandError::InsufficientRole)
    );
    chat.sent(ROOM, "al", "1");
}

#[test]
fn removed_visitor_is_banned_until_added() {
    let mut chat = room(SettingsChange::default());
    assert_eq!(changed(&chat.remove(ROOM, "al", &["bo", "cy"])), 2);
    assert_eq!(chat.members(), (1, 1));
    for who in ["bo", "cy"] {
        assert_eq!(chat.finds(who), None);
        assert_eq!(
            chat.send(ROOM, who, "1"),
            rejected(CommandError::NotAMember)
        );
        assert_eq!(
            chat.mute_in_room(who, 60),
            rejected(CommandError::UserNotAMember)
        );
    }
    assert_eq!(
        changed(&chat.remove(ROOM, "al", &["cy"])),
        0,
        "cy is already banned"
    );
    // Only the former member gets the ban: it would let strangers reach any user.
    chat.deliver_all(ROOM);
    assert_eq!((chat.inbox("bo"), chat.inbox("cy")), (2, 0));
    assert_eq!(
        read::row(&chat.view, &user("cy"), &conversation(ROOM)),
        None
    );
    assert_eq!(changed(&chat.mute_in_room("cy", 0)), 1);
    assert_eq!(changed(&chat.add(ROOM, "al", users(&["bo"]))), 1);
    assert_eq!(chat.members(), (2, 2));
    for who in ["bo", "cy"] {
        chat.sent(ROOM, who, "2");
    }
    // A member who leaves may return as a visitor.
    assert_eq!(changed(&chat.remove(ROOM, "bo", &["bo"])), 1);
    chat.deliver_all(ROOM);
    assert_eq!(
        (chat.finds("bo"), chat.members()),
        (Some(Role::Member), (1, 1))
    );
}

#[test]
fn muted_visitor_has_no_conversation_row() {
    let mut chat = room(SettingsChange::default());
    assert_eq!(changed(&chat.mute_in_room("cy", 60)), 1);
    assert_eq!(
        changed(&chat.mute_in_room("cy", 60)),
        0,
        "the mute is unchanged"
    );
    chat.deliver_all(ROOM);
    assert_eq!((chat.inbox("cy"), chat.members()), (0, (2, 2)));
    let until = TimestampMs(chat.now.0 + 60_000);
    assert_eq!(
        chat.send(ROOM, "cy", "1"),
        rejected(CommandError::Muted { until })
    );
    assert_eq!(
        chat.finds("cy"),
        Some(Role::Member),
        "a muted visitor may read"
    );
    chat.now = until;
    chat.sent(ROOM, "cy", "1");
    assert_eq!(changed(&chat.mute_in_room("cy", 60)), 1);
    assert_eq!(changed(&chat.mute_in_room("cy", 0)), 1);
    chat.sent(ROOM, "cy", "2");
}

#[test]
fn visitor_sees_only_retained_entries() {
    let mut chat = room(SettingsChange {
        retention_entries: Some(3),
        ..SettingsChange::default()
    });
    for message in 0..5 {
        chat.sent(ROOM, "cy", &message.to_string());
    }
    let of = conversation(ROOM);
    let end = read::conversation(&chat.view, &of)
        .expect("the conversation exists")
        .last_seq;
    let first = crate::reader(&chat.view, &of, &user("di"))
        .access()
        .expect("di may visit")
        .first_seq();
    assert_eq!(first, Seq(end.0 - 2));
}

#[test]
fn deleted_room_is_closed_to_all() {
    let mut chat = room(SettingsChange::default());
    let deletion = chat.apply(ChangeGroup {
        conversation: conversation(ROOM),
        actor: user("al"),
        change: GroupChange::Delete,
    });
    assert!(matches!(deletion.reply, Reply::GroupChanged(_)));
    assert_eq!((chat.finds("cy"), chat.finds("al")), (None, None));
    assert_eq!(
        chat.send(ROOM, "cy", "1"),
        rejected(CommandError::NotAMember)
    );
}

#[test]
fn room_bans_and_mutes_cannot_be_bypassed() {
    let mut chat = room(SettingsChange {
        join_rule: Some(JoinRule::Public),
        ..SettingsChange::default()
    });
    chat.mute_in_room("bo", 60);
    assert_eq!(changed(&chat.remove(ROOM, "bo", &["bo"])), 1);
    let until = TimestampMs(chat.now.0 + 60_000);
    assert_eq!(
        chat.send(ROOM, "bo", "1"),
        rejected(CommandError::Muted { until })
    );
    chat.remove(ROOM, "al", &["cy"]);
    let joined = chat.apply(JoinGroup {
        conversation: conversation(ROOM),
        user: user("cy"),
        message: Text::default(),
        invite_code: Default::default(),
    });
    assert_eq!(joined.reply, rejected(CommandError::NotAMember));
    assert_eq!(chat.finds("cy"), None);
}

#[test]
fn removed_visitor_is_banned_also_when_invited() {
    let mut chat = room(SettingsChange::default());
    invite_as(&mut chat, ROOM, "al", users(&["cy"]));
    assert_eq!(changed(&chat.remove(ROOM, "al", &["cy"])), 1);
    assert_eq!(chat.finds("cy"), None);
    let offer = read::offer(&chat.view, &conversation(ROOM), &user("cy"));
    assert_eq!(offer, None);
}

#[test]
fn visitors_may_not_hide_messages() {
    let mut chat = room(SettingsChange::default());
    chat.sent(ROOM, "cy", "1");
    let keys = chat.view.len();
    let mut hide = |who| {
        let command = HideMessages {
            conversation: conversation(ROOM),
            user: user(who),
            seqs: vec![Seq(2)],
            through: Seq(0),
        };
        chat.apply(command).reply
    };
    assert_eq!(hide("cy"), rejected(CommandError::NotAMember));
    assert_eq!(
        hide("bo"),
        Reply::MessagesHidden(MessagesHidden { through: Seq(2) })
    );
    assert!(chat.view.len() > keys);
}

#[test]
fn room_bans_a_limited_number_of_visitors() {
    let mut chat = room(SettingsChange::default());
    let visitors: Vec<_> = (0..BANS_MAX).map(|number| format!("v{number}")).collect();
    let visitors: Vec<_> = visitors.iter().map(String::as_str).collect();
    for some in visitors.chunks(MEMBERS_CHANGED_MAX as usize) {
        assert_eq!(changed(&chat.remove(ROOM, "al", some)), some.len());
    }
    let full = rejected(CommandError::BansLimit { max: BANS_MAX });
    assert_eq!(chat.remove(ROOM, "al", &["cy"]), full);
    assert_eq!(changed(&chat.remove(ROOM, "al", &["v0"])), 0);
    // Each way to lift a ban allows another.
    chat.mute_in_room("v0", 0);
    chat.add(ROOM, "al", users(&["v1"]));
    assert_eq!(changed(&chat.remove(ROOM, "al", &["cy", "di"])), 2);
    assert_eq!(chat.remove(ROOM, "al", &["ed"]), full);
    assert_eq!(changed(&chat.remove(ROOM, "al", &["bo"])), 1, "a member");
}

#[test]
fn visitor_lifts_neither_ban_nor_mute_by_adding_the_user() {
    let mut chat = room(SettingsChange::default());
    let change = SettingsChange {
        add_members_permission: Some(GroupPermission::Everyone),
        ..SettingsChange::default()
    };
    chat.change_settings(ROOM, change);
    chat.remove(ROOM, "al", &["cy"]);
    assert_eq!(
        chat.add(ROOM, "ed", users(&["cy"])),
        rejected(CommandError::UserRemoved { user: user("cy") })
    );
    chat.mute_in_room("di", 60);
    assert_eq!(changed(&chat.add(ROOM, "ed", users(&["di"]))), 1);
    let until = TimestampMs(chat.now.0 + 60_000);
    assert_eq!(
        chat.send(ROOM, "di", "1"),
        rejected(CommandError::Muted { until })
    );
}

#[test]
fn slow_mode_covers_visitors() {
    let mut chat = room(SettingsChange {
        slow_mode_s: Some(5),
        ..SettingsChange::default()
    });
    chat.sent(ROOM, "cy", "1");
    let until = TimestampMs(chat.now.0 + 5_000);
    assert_eq!(
        chat.send(ROOM, "cy", "2"),
        rejected(CommandError::SlowMode { until })
    );
    chat.now = until;
    chat.sent(ROOM, "cy", "2");
}
