//! First messages, repeated requests and invitations, and the records of blocks. The model test has
//! the other rules of consent.

use carillon_core::command::{
    AddMembers, ChangeRelation, JoinGroup, SendMessage, SpendContactBudget, UpdateBlocker,
};
use carillon_core::consent::{Consent, INVITATIONS_MAX, Who};
use carillon_core::contacts::{BlockMode, RelationChange};
use carillon_core::records::BlockerRecord;
use carillon_core::settings::{JoinRule, SettingsChange};
use carillon_core::{CommandError, MessageId, Reply, UserId, read};

use crate::chat::{Chat, conversation, hello, rejected, user, users};

const BOTH: &str = "direct:al,bo";
const WEEK_MS: i64 = 7 * 24 * 60 * 60 * 1000;

fn send(chat: &mut Chat, sender: &str, id: &str, can_message: Option<Who>) -> Reply {
    let message = SendMessage {
        can_message,
        ..hello(BOTH, sender, id)
    };
    chat.apply(message).reply
}

fn relate(chat: &mut Chat, actor: &str, change: RelationChange) {
    chat.apply(ChangeRelation {
        conversation: conversation(BOTH),
        actor: user(actor),
        change,
    });
}

/// Lets `al` add users to `team` who allow only an invitation.
fn invite(chat: &mut Chat, members: Vec<UserId>) -> Reply {
    invite_as(chat, "team", "al", members)
}

pub fn invite_as(chat: &mut Chat, group: &str, actor: &str, members: Vec<UserId>) -> Reply {
    let command = AddMembers {
        conversation: conversation(group),
        actor: user(actor),
        consent: Some(Consent {
            invite: members.clone(),
            withhold: Vec::new(),
        }),
        members,
    };
    chat.apply(command).reply
}

/// The number of entries of a conversation that `bo` has got.
fn reached(chat: &mut Chat, of: &str) -> usize {
    chat.deliver_all(of);
    chat.delivered(of, "bo").len()
}

/// The inviter whom `bo` sees for `team`.
fn inviter(chat: &Chat) -> Option<UserId> {
    read::offer(&chat.view, &conversation("team"), &user("bo")).map(|offer| offer.inviter)
}

#[test]
fn only_first_message_needs_setting_of_recipient() {
    let mut chat = Chat::new();
    let unchecked = rejected(CommandError::FirstMessage);
    assert_eq!(send(&mut chat, "al", "1", None), unchecked);
    relate(&mut chat, "bo", RelationChange::Request(Default::default()));
    assert_eq!(send(&mut chat, "al", "1", None), unchecked);
    assert_eq!(
        send(&mut chat, "al", "1", Some(Who::Nobody)),
        rejected(CommandError::NotAContact)
    );
    for (sender, id, can_message) in [
        ("al", "1", Some(Who::Contacts)),
        ("al", "2", None),
        ("bo", "1", None),
    ] {
        let reply = send(&mut chat, sender, id, can_message);
        assert!(matches!(reply, Reply::Sent(_)), "{reply:?}");
    }
}

#[test]
fn withheld_first_message_is_checked_once_like_any_other() {
    let mut chat = Chat::new();
    relate(
        &mut chat,
        "bo",
        RelationChange::Block(Some(BlockMode::Shadow)),
    );
    assert_eq!(
        send(&mut chat, "al", "1", None),
        rejected(CommandError::FirstMessage)
    );
    send(&mut chat, "al", "1", Some(Who::Everyone));
    assert!(matches!(send(&mut chat, "al", "2", None), Reply::Sent(_)));
}

#[test]
fn answer_to_a_user_who_wrote_first_spends_no_budget() {
    let mut chat = Chat::new();
    chat.sent(BOTH, "bo", "1");
    chat.deliver_all(BOTH);
    let mut spend = |other| {
        let command = SpendContactBudget {
            user: user("al"),
            others: users(&[other]),
            new_contacts_per_day: 1,
        };
        chat.apply(command).reply == Reply::Done
    };
    assert_eq!(["bo", "cy", "di"].map(&mut spend), [true, true, false]);
}

#[test]
fn invitation_beyond_limit_changes_nothing() {
    let mut chat = Chat::new();
    chat.create("team", "al", &[]);
    let all: Vec<UserId> = (0..INVITATIONS_MAX)
        .map(|number| user(&format!("u{number}")))
        .collect();
    for part in all.chunks(500) {
        assert!(matches!(
            invite(&mut chat, part.to_vec()),
            Reply::GroupChanged(_)
        ));
    }
    let before = read::conversation(&chat.view, &conversation("team"));
    let max = INVITATIONS_MAX;
    assert_eq!(
        invite(&mut chat, users(&["bo"])),
        rejected(CommandError::InvitationsLimit { max })
    );
    assert_eq!(
        read::conversation(&chat.view, &conversation("team")),
        before
    );
    chat.remove("team", "al", &["u0"]);
    assert!(matches!(
        invite(&mut chat, users(&["bo"])),
        Reply::GroupChanged(_)
    ));
}

#[test]
fn join_request_is_consent() {
    let mut chat = Chat::new();
    chat.create("team", "al", &[]);
    let change = SettingsChange {
        join_rule: Some(JoinRule::OnRequest),
        ..SettingsChange::default()
    };
    chat.change_settings("team", change);
    chat.apply(JoinGroup {
        conversation: conversation("team"),
        user: user("bo"),
        message: Default::default(),
        invite_code: Default::default(),
    });
    let Reply::GroupChanged(reply) = invite(&mut chat, users(&["bo", "cy"])) else {
        panic!("the owner may add members");
    };
    assert_eq!(
        (reply.changed, reply.invited),
        (users(&["bo"]), users(&["cy"]))
    );
}

#[test]
fn late_record_of_a_block_does_not_replace_a_newer_one() {
    let mut chat = Chat::new();
    for (blocker, version, is_blocking) in [("bo", 2, false), ("bo", 1, true), ("cy", 1, true)] {
        chat.apply(UpdateBlocker {
            user: user("al"),
            blocker: user(blocker),
            record: BlockerRecord {
                version: MessageId(version),
                is_blocking,
            },
        });
    }
    assert_eq!(
        read::blockers(&chat.view, &user("al"), 1),
        Some(users(&["cy"]))
    );
    assert_eq!(read::blockers(&chat.view, &user("al"), 0), None);
}

#[test]
fn unaccepted_contact_request_reaches_user_once_a_week() {
    for deleter in ["al", "bo"] {
        let mut chat = Chat::new();
        for (wait_ms, expected) in [(0, 1), (0, 1), (WEEK_MS - 1, 1), (1, 2), (0, 2)] {
            chat.now.0 += wait_ms;
            relate(&mut chat, "al", RelationChange::Request(Default::default()));
            assert_eq!(reached(&mut chat, BOTH), expected, "{deleter} deletes");
            relate(&mut chat, deleter, RelationChange::Delete);
        }
    }
}

#[test]
fn declined_or_withdrawn_invitation_reaches_user_once_a_week() {
    for ender in ["al", "bo"] {
        let mut chat = Chat::new();
        chat.create("team", "al", &[]);
        // Each invitation has two entries: its beginning and its end.
        for (wait_ms, expected) in [(0, 2), (0, 2), (WEEK_MS - 1, 2), (1, 4), (0, 4)] {
            chat.now.0 += wait_ms;
            invite(&mut chat, users(&["bo"]));
            chat.deliver_all("team");
            chat.remove("team", ender, &["bo"]);
            assert_eq!(reached(&mut chat, "team"), expected, "{ender} ends it");
        }
    }
}

#[test]
fn members_who_take_turns_reach_invited_user_once() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["cy"]);
    for actor in ["al", "cy", "al", "cy"] {
        invite_as(&mut chat, "team", actor, users(&["bo"]));
        assert_eq!(reached(&mut chat, "team"), 1);
        assert_eq!(inviter(&chat), Some(user("al")));
    }
}

#[test]
fn second_inviter_cannot_withdraw_invitation() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["cy", "di"]);
    for actor in ["cy", "di"] {
        invite_as(&mut chat, "team", actor, users(&["bo"]));
    }
    assert_eq!(
        chat.remove("team", "di", &["bo"]),
        rejected(CommandError::InsufficientRole)
    );
    assert_eq!(inviter(&chat), Some(user("cy")));
    chat.remove("team", "al", &["bo"]);
    assert_eq!(inviter(&chat), None, "the owner withdraws it");
}
