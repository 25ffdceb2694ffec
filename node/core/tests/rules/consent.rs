//! First messages, repeated requests and invitations, and the records of blocks. The model test has
//! the other rules of consent.

use carillon_core::command::{
    AddMembers, ChangeAccount, ChangeRelation, CountInvitations, DeclineInvitation, EndGrants,
    EraseConsentRecords, JoinGroup, SendMessage, SpendBudget, UpdateBlocker,
};
use carillon_core::contacts::consent::{
    Consent, INVITATIONS_MAX, RECENT_GROUPS_MAX, RECENT_INVITERS_MAX, Who,
};
use carillon_core::contacts::{BlockMode, RelationChange};
use carillon_core::groups::settings::{JoinRule, SettingsChange};
use carillon_core::records::{BlockerRecord, Side};
use carillon_core::users::AccountChange;
use carillon_core::users::budget::Expense;
use carillon_core::users::credential::Credential;
use carillon_core::{CommandError, MessageId, Reply, SlotRange, TimestampMs, UserId, read};

use crate::rules::chat::{Chat, START, conversation, hello, rejected, user, users};
use crate::rules::thread_ends::pass_days;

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
            ..Consent::default()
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

fn too_often(max: u32) -> Reply {
    rejected(CommandError::InvitedTooOften {
        user: user("bo"),
        max,
        until: TimestampMs(START.0 + WEEK_MS),
    })
}

fn join(chat: &mut Chat, group: &str, who: &str) {
    chat.apply(JoinGroup {
        conversation: conversation(group),
        user: user(who),
        message: Default::default(),
        invite_code: Default::default(),
    });
}

#[test]
fn only_first_message_needs_setting_of_recipient() {
    let mut chat = Chat::new();
    let unchecked = rejected(CommandError::NeedsLookup);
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
        rejected(CommandError::NeedsLookup)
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
        let command = SpendBudget {
            user: user("al"),
            expense: Expense::Contacts(users(&[other])),
            per_day: 1,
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
    join(&mut chat, "team", "bo");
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

#[test]
fn repeated_invitation_gets_same_error_when_user_blocks_inviter() {
    for withhold in [users(&[]), users(&["bo"])] {
        let mut chat = Chat::new();
        chat.create("team", "al", &[]);
        let command = AddMembers {
            conversation: conversation("team"),
            actor: user("al"),
            members: users(&["bo"]),
            consent: Some(Consent {
                invite: users(&["bo"]),
                withhold,
                ..Consent::default()
            }),
        };
        chat.apply(command.clone());
        chat.remove("team", "al", &["bo"]);
        assert_eq!(chat.apply(command).reply, too_often(1));
    }
}

#[test]
fn few_members_invite_one_user_in_a_week() {
    let mut chat = Chat::new();
    chat.create("team", "al", &[]);
    for number in 0..RECENT_INVITERS_MAX {
        let member = format!("u{number}");
        chat.add("team", "al", users(&[&member]));
        invite_as(&mut chat, "team", &member, users(&["bo"]));
        assert_eq!(inviter(&chat), Some(user(&member)));
        chat.remove("team", "bo", &["bo"]);
    }
    assert_eq!(
        invite(&mut chat, users(&["bo"])),
        too_often(RECENT_INVITERS_MAX)
    );
}

#[test]
fn user_invites_another_to_few_groups_in_a_week() {
    let mut chat = Chat::new();
    let count = |chat: &mut Chat, group: u32, invitees: &[&str]| {
        let command = CountInvitations {
            user: user("al"),
            group: conversation(&format!("g{group}")),
            invitees: users(invitees),
        };
        chat.apply(command).reply
    };
    for group in (0..RECENT_GROUPS_MAX).chain(0..RECENT_GROUPS_MAX) {
        assert_eq!(count(&mut chat, group, &["bo"]), Reply::Done);
    }
    let before = chat.view.clone();
    let (new, max) = (RECENT_GROUPS_MAX, RECENT_GROUPS_MAX);
    assert_eq!(count(&mut chat, new, &["ada", "bo"]), too_often(max));
    assert_eq!(chat.view, before);
    assert_eq!(count(&mut chat, new, &["ada"]), Reply::Done);
    chat.now.0 += WEEK_MS;
    assert_eq!(count(&mut chat, new, &["bo"]), Reply::Done);
}

#[test]
fn block_declines_only_pending_invitation_of_blocked_user() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["cy"]);
    let block = |chat: &mut Chat, blocked| {
        chat.apply(DeclineInvitation {
            conversation: conversation("team"),
            user: user("bo"),
            inviter: user(blocked),
        });
        inviter(chat)
    };
    invite(&mut chat, users(&["bo"]));
    assert_eq!(block(&mut chat, "cy"), Some(user("al")));
    assert_eq!(block(&mut chat, "al"), None);
    invite_as(&mut chat, "team", "cy", users(&["bo"]));
    join(&mut chat, "team", "bo");
    block(&mut chat, "cy");
    chat.sent("team", "bo", "still-a-member");
}

#[test]
fn events_need_a_message_or_a_request_of_their_recipient() {
    let mut chat = Chat::new();
    let pass = |chat: &Chat| {
        let relation = read::relation(&chat.view, &conversation(BOTH)).expect("a relation");
        [Side::First, Side::Second].map(|side| relation.passes_events_of(side))
    };
    relate(&mut chat, "al", RelationChange::Request(Default::default()));
    assert_eq!(pass(&chat), [false, true]);
    relate(&mut chat, "bo", RelationChange::Request(Default::default()));
    assert_eq!(pass(&chat), [true, true]);
    relate(&mut chat, "bo", RelationChange::Delete);
    assert_eq!(pass(&chat), [false, false]);
    chat.sent(BOTH, "bo", "1");
    assert_eq!(pass(&chat), [true, true]);
    relate(
        &mut chat,
        "bo",
        RelationChange::Block(Some(BlockMode::Shadow)),
    );
    assert_eq!(pass(&chat), [false, false]);
}

#[test]
fn erased_user_leaves_consent_records_of_others() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["ed"]);
    invite_as(&mut chat, "team", "al", users(&["bo"]));
    invite_as(&mut chat, "team", "ed", users(&["bo", "cy"]));
    chat.create("club", "al", &[]);
    invite_as(&mut chat, "club", "al", users(&["ed"]));
    chat.create("asked", "al", &[]);
    let change = SettingsChange {
        join_rule: Some(JoinRule::OnRequest),
        ..SettingsChange::default()
    };
    chat.change_settings("asked", change);
    join(&mut chat, "asked", "ed");
    chat.apply(SpendBudget {
        user: user("al"),
        expense: Expense::Contacts(users(&["ed"])),
        per_day: 1,
    });
    for (blocked, blocker) in [("bo", "ed"), ("bo", "cy"), ("ed", "cy")] {
        chat.apply(UpdateBlocker {
            user: user(blocked),
            blocker: user(blocker),
            record: BlockerRecord {
                version: MessageId(1),
                is_blocking: true,
            },
        });
    }
    let owners = |chat: &Chat| -> Vec<_> {
        let of_slot =
            |slot| read::record_owners(&chat.view, slot, &[user("absent"), user("ed")], usize::MAX);
        SlotRange::ALL.slots().flat_map(of_slot).collect()
    };
    // Three invitations with their departure records, a join request, a contact and a block.
    assert_eq!(owners(&chat).len(), 9);

    chat.apply(ChangeAccount {
        user: user("ed"),
        change: AccountChange::Erase,
    });
    for (user, owner) in owners(&chat) {
        assert_eq!(
            chat.apply(EraseConsentRecords { owner, user }).reply,
            Reply::Done
        );
    }
    assert_eq!(owners(&chat), []);
    let blockers = |of| read::blockers(&chat.view, &user(of), 9);
    assert_eq!(
        ["bo", "ed"].map(blockers),
        [Some(users(&["cy"])), Some(Vec::new())]
    );
    let invited = |group| {
        let page = read::invitations(&chat.view, &conversation(group), None, 9).items;
        let pairs = page
            .into_iter()
            .map(|(user, record)| (user, record.last().user.clone()));
        pairs.collect::<Vec<_>>()
    };
    assert_eq!(invited("team"), [(user("bo"), user("al"))]);
    assert_eq!(invited("club"), []);
}

#[test]
fn repeated_invitation_has_the_newer_credential() {
    let (mut chat, team) = (Chat::new(), conversation("team"));
    chat.create("team", "al", &[]);
    for credential in [1, 2].map(Credential::ApiKey) {
        chat.apply(AddMembers {
            conversation: team.clone(),
            actor: user("al"),
            members: users(&["bo"]),
            consent: Some(Consent {
                invite: users(&["bo"]),
                credential,
                ..Consent::default()
            }),
        });
        let invitations = read::invitations(&chat.view, &team, None, 1).items;
        assert_eq!(invitations[0].1.last().credential, credential);
    }
}

#[test]
fn invitation_that_ended_with_its_credential_can_be_repeated_at_once() {
    let mut chat = Chat::new();
    chat.create("team", "al", &[]);
    invite(&mut chat, users(&["bo"]));
    chat.apply(EndGrants {
        conversation: conversation("team"),
        grantor: user("al"),
        invitee: Some(user("bo")),
    });
    assert_eq!(inviter(&chat), None);
    invite(&mut chat, users(&["bo"]));
    assert_eq!(inviter(&chat), Some(user("al")));
}

#[test]
fn invitation_ends_30_days_after_its_last_inviter() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["cy"]);
    invite(&mut chat, users(&["bo"]));
    pass_days(&mut chat, 10);
    invite_as(&mut chat, "team", "cy", users(&["bo"]));
    pass_days(&mut chat, 29);
    assert_eq!(
        (inviter(&chat), reached(&mut chat, "team")),
        (Some(user("al")), 1)
    );
    pass_days(&mut chat, 1);
    assert_eq!((inviter(&chat), reached(&mut chat, "team")), (None, 2));

    // She has not declined, so she can be invited again.
    invite(&mut chat, users(&["bo"]));
    assert_eq!(inviter(&chat), Some(user("al")));
}
