//! Members: access, the member limit, ownership, leaving and rejoining.

use carillon_core::apply::{EARLIER_PERIODS_MAX, MEMBERS_CHANGED_MAX};
use carillon_core::command::CreateGroup;
use carillon_core::read::{self, members_all};
use carillon_core::records::ConversationKind;
use carillon_core::reply::GroupCreated;
use carillon_core::*;

use crate::rules::chat::{ChangingView, Chat, conversation, rejected, user, users};

#[test]
fn rejects_unknown_conversations_and_non_members() {
    let mut chat = Chat::new();
    assert!(matches!(
        chat.create("team", "al", &["bo", "cy"]),
        Reply::GroupCreated(_)
    ));
    assert_eq!(chat.sent("direct:al,bo", "al", "m"), (1, false));
    let unknown = || rejected(CommandError::ConversationNotFound);
    let not_a_member = || rejected(CommandError::NotAMember);
    assert_eq!(chat.send("nowhere", "al", "m"), unknown());
    assert_eq!(chat.send("team", "zed", "m"), not_a_member());
    assert_eq!(chat.send("direct:al,bo", "zed", "m"), not_a_member());
    assert_eq!(chat.send("direct:al,cy", "zed", "m"), not_a_member());
    assert_eq!(
        chat.create("direct:al,bo", "al", &[]),
        rejected(CommandError::NotAGroup)
    );
    assert_eq!(
        chat.create("team", "bo", &[]),
        rejected(CommandError::ConversationExists)
    );
    assert_eq!(chat.add("nowhere", "al", users(&["zed"])), unknown());
    assert_eq!(chat.add("team", "zed", users(&["zed"])), not_a_member());
    let fixed = || rejected(CommandError::NotAGroup);
    assert_eq!(chat.add("direct:al,bo", "al", users(&["zed"])), fixed());
    assert_eq!(chat.remove("direct:al,bo", "al", &["al"]), fixed());
    assert_eq!(
        chat.add("direct:al,bo", "zed", users(&["zed"])),
        not_a_member()
    );
    assert_eq!(
        chat.remove("team", "bo", &["cy"]),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(
        chat.remove("team", "bo", &["bo", "cy"]),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(chat.remove("team", "zed", &["zed"]), not_a_member());
    assert_eq!(
        chat.read("team", "al", 1, None),
        Err(CommandError::ConversationNotFound),
        "not delivered yet"
    );
    chat.deliver_all("team");
    assert_eq!(
        chat.read("team", "al", 2, None),
        Err(CommandError::SeqBeyondEnd { end: Seq(1) })
    );
    assert_eq!(
        chat.read("team", "al", 9, Some(8)),
        Err(CommandError::SeqBeyondEnd { end: Seq(1) })
    );
    assert_eq!(
        chat.read("team", "zed", 1, Some(1)),
        Err(CommandError::ConversationNotFound)
    );
}

#[test]
fn command_errors_say_what_to_do() {
    let errors = [
        CommandError::ConversationNotFound,
        CommandError::NotAMember,
        CommandError::ConversationExists,
        CommandError::InsufficientRole,
        CommandError::MembersLimit { max: 1, actual: 2 },
        CommandError::NotAGroup,
        CommandError::SeqBeyondEnd { end: Seq(1) },
        CommandError::NotDeliveredYet,
        CommandError::AttributesLimit { max: 1, actual: 2 },
        CommandError::Muted {
            until: TimestampMs(1),
        },
        CommandError::UserNotAMember,
        CommandError::OwnerRequired,
        CommandError::MessageNotFound,
        CommandError::NotSender,
        CommandError::MessageDeleted,
        CommandError::ChangeWindowExpired,
        CommandError::EditsLimit { max: 1 },
    ];
    for error in errors {
        let text = error.to_string();
        assert!(text.contains(';') && !text.ends_with('.'), "{text}");
    }
}

#[test]
fn retried_group_creation_returns_the_existing_group() {
    let mut chat = Chat::new();
    let first = chat.create("team", "al", &["bo", "bo", "al"]);
    let Reply::GroupCreated(GroupCreated {
        summary,
        existed: false,
        ..
    }) = first
    else {
        panic!("the group was not created: {first:?}");
    };
    assert_eq!((summary.member_count, summary.last_seq), (2, Seq(1)));
    let before = chat.view.clone();
    let existed = true;
    assert_eq!(
        chat.create("team", "al", &["bo", "cy"]),
        Reply::GroupCreated(GroupCreated {
            summary,
            existed,
            invited: Vec::new()
        })
    );
    assert_eq!(chat.view, before);
}

#[test]
fn group_creation_respects_the_member_limit() {
    let mut chat = Chat::new();
    let many = |count: u32| -> Vec<UserId> {
        (0..count).map(|index| user(&format!("u{index}"))).collect()
    };
    let command = |members| CreateGroup {
        conversation: conversation("big"),
        name: ConversationName::default(),
        creator: user("al"),
        members,
        request_id: RequestId::copied("request").expect("a valid id"),
        kind: ConversationKind::Group,
        settings: Box::default(),
        consent: None,
    };
    let max = MEMBERS_CHANGED_MAX;
    let limit = |actual| rejected(CommandError::MembersLimit { max, actual });
    let too_many = chat.apply(command(many(max)));
    assert_eq!(too_many.reply, limit(max + 1));
    assert!(chat.view.is_empty());
    let full = chat.apply(command(many(max - 1)));
    assert!(matches!(full.reply, Reply::GroupCreated(_)));
}

#[test]
fn oldest_member_becomes_owner_when_owner_leaves() {
    let mut chat = Chat::new();
    chat.create("team", "zed", &["cy", "bo"]);
    chat.add("team", "bo", users(&["al"]));
    chat.remove("team", "zed", &["zed"]);
    let owner = |chat: &Chat| -> Vec<String> {
        let members = read::members_page(&chat.view, &conversation("team"), None, 10).items;
        let owners = members
            .into_iter()
            .filter(|(_, member)| member.role == groups::settings::Role::Owner);
        owners.map(|(user, _)| user.to_string()).collect()
    };
    assert_eq!(
        owner(&chat),
        ["bo"],
        "bo and cy joined together, and bo has the smaller id"
    );
    chat.remove("team", "bo", &["bo", "cy"]);
    assert_eq!(owner(&chat), ["al"], "al is the last member");
    chat.remove("team", "al", &["al"]);
    assert_eq!(owner(&chat), [""; 0]);
    chat.deliver_all("team");
    assert_eq!(chat.delivered("team", "zed"), [1, 2, 3]);
    assert_eq!(chat.delivered("team", "al"), [2, 3, 4, 5]);
}

#[test]
fn rejoined_member_gets_exactly_the_entries_of_both_periods() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    chat.sent("team", "al", "two");
    chat.remove("team", "al", &["bo"]); // 3
    chat.sent("team", "al", "four");
    chat.add("team", "al", users(&["bo"])); // 5
    chat.sent("team", "al", "six");
    chat.deliver_all("team");
    assert_eq!(chat.delivered("team", "bo"), [1, 2, 3, 5, 6]);
    let row = read::row(&chat.view, &user("bo"), &conversation("team")).expect("the row exists");
    assert_eq!(
        (row.unread, row.left),
        (1, false),
        "only messages after the rejoin are unread"
    );
}

#[test]
fn departed_member_record_is_deleted_after_delivery() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo", "cy"]);
    chat.remove("team", "al", &["bo"]);
    let known = |chat: &Chat| members_all(&chat.view, &conversation("team")).len();
    assert_eq!(known(&chat), 3);
    chat.add("team", "al", users(&["dan"]));
    assert_eq!(
        known(&chat),
        4,
        "the record of bo stays until the removal is delivered"
    );
    chat.deliver_all("team");
    chat.add("team", "al", users(&["eve"]));
    assert_eq!(known(&chat), 4, "the record of bo is deleted");
    assert_eq!(
        chat.send("team", "bo", "m"),
        rejected(CommandError::NotAMember)
    );
}

#[test]
fn repeated_rejoining_waits_for_deliveries() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    for _ in 0..EARLIER_PERIODS_MAX {
        chat.remove("team", "bo", &["bo"]);
        assert!(matches!(
            chat.add("team", "al", users(&["bo"])),
            Reply::GroupChanged(_)
        ));
    }
    chat.remove("team", "bo", &["bo"]);
    assert_eq!(
        chat.add("team", "al", users(&["bo"])),
        rejected(CommandError::NotDeliveredYet)
    );
    chat.deliver_all("team");
    assert!(matches!(
        chat.add("team", "al", users(&["bo"])),
        Reply::GroupChanged(_)
    ));
    chat.deliver_all("team");
    let end = 2 * EARLIER_PERIODS_MAX as u64 + 3;
    assert_eq!(chat.delivered("team", "bo"), (1..=end).collect::<Vec<_>>());
}

/// A query reads several keys while commands are applied. It must never report an initial member
/// of a new conversation as a non-member.
#[test]
fn membership_is_correct_while_conversation_is_created() {
    let before = Chat::new();
    let mut begun = Chat::new();
    begun.sent("direct:alice,bob", "alice", "m1");
    begun.create("group", "alice", &["bob"]);
    for id in ["direct:alice,bob", "group"] {
        for reads in 0..5 {
            let view = ChangingView {
                before: &before.view,
                after: &begun.view,
                reads_left: reads.into(),
            };
            let seen = crate::reader(&view, &conversation(id), &user("bob")).access();
            assert_ne!(
                seen.err(),
                Some(CommandError::NotAMember),
                "{id}, after {reads} reads"
            );
        }
        let seen = crate::reader(&begun.view, &conversation(id), &user("carol")).access();
        assert_eq!(seen.err(), Some(CommandError::NotAMember), "{id}");
    }
}
