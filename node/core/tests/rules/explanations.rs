//! Explanations of deliveries, and the rows behind a badge.

use carillon_codec::{Encode as _, Reader};
use carillon_core::apply::EXPIRED_TOGETHER;
use carillon_core::command::{ChangeGroup, HideMessages};
use carillon_core::contacts::consent::Who;
use carillon_core::contacts::{BlockMode, RelationChange};
use carillon_core::explanation::explain;
use carillon_core::explanation::{
    Cause, Explanation, MessageKey, Outcome, Question, SendAttempt, Stage,
};
use carillon_core::groups::settings::GroupChange;
use carillon_core::records::ConversationKind;
use carillon_core::users::settings::NotificationLevel;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, user, users};
use crate::rules::notifications::team;

const BOTH: &str = "direct:al,bo";

fn explain(chat: &Chat, of: &str, who: &str, message: MessageKey) -> Explanation {
    let question = Question {
        conversation: conversation(of),
        user: user(who),
        message,
        now: chat.now,
    };
    let begun = explain::explain_in_conversation(&chat.view, &question);
    let mut sent = bytes::BytesMut::new();
    begun.write(&mut sent);
    let reader = Reader::borrowed("answer", &sent).checking_ids();
    let begun = reader.read_all().expect("it decodes");
    explain::explain_for_user(&chat.view, &question, &[], begun)
}

fn send(sender: &str, id: &str, can_message: Who) -> MessageKey {
    MessageKey::Send(SendAttempt {
        sender: user(sender),
        id: ClientMessageId::copied(id).expect("a valid id"),
        is_restricted: false,
        can_message: Some(can_message),
    })
}

/// The cause of the summary, and whether it follows from today's settings.
fn cause(chat: &Chat, of: &str, who: &str, message: MessageKey) -> (Option<Cause>, bool) {
    let explanation = explain(chat, of, who, message);
    let step = explanation.summary().expect("a step");
    (step.cause, step.from_current_settings)
}

fn outcome(explanation: &Explanation, stage: Stage) -> Option<Outcome> {
    let step = explanation.steps.iter().find(|step| step.stage == stage);
    step.map(|step| step.outcome)
}

#[test]
fn explanation_follows_a_message_from_the_outbox_to_the_read() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    let (seq, _) = chat.sent("team", "al", "m1");
    let of_bo = |chat: &Chat| cause(chat, "team", "bo", send("al", "m1", Who::Everyone));
    assert_eq!(of_bo(&chat), (Some(Cause::InOutbox), false));
    chat.deliver_all("team");
    assert_eq!(of_bo(&chat), (Some(Cause::Offline), false));
    chat.choose_level("team", "bo", Some(NotificationLevel::None));
    assert_eq!(of_bo(&chat), (Some(Cause::Muted), true));
    chat.read("team", "bo", seq, None).expect("it exists");
    assert_eq!(of_bo(&chat), (None, false));
}

#[test]
fn delivery_is_unknown_when_its_inbox_entry_has_expired() {
    let mut chat = Chat {
        inbox_ttl_s: 3_600,
        ..Chat::new()
    };
    for number in 0..=EXPIRED_TOGETHER {
        chat.sent(BOTH, "al", &format!("m{number}"));
    }
    chat.deliver_all(BOTH);
    let inbox = |chat: &Chat| {
        let explanation = explain(chat, BOTH, "bo", MessageKey::Seq(Seq(1)));
        outcome(&explanation, Stage::Inbox)
    };
    assert_eq!(inbox(&chat), Some(Outcome::Yes));
    chat.expire(3_600_000);
    assert_eq!(inbox(&chat), Some(Outcome::Unknown));
}

#[test]
fn inbox_proves_a_membership_that_the_conversation_has_forgotten() {
    let mut chat = Chat::new();
    chat.create("team", "al", &["bo"]);
    let (seq, _) = chat.sent("team", "al", "m1");
    let key = || MessageKey::Seq(Seq(seq));
    let outsider = (Some(Cause::NotAMember), true);
    assert_eq!(cause(&chat, "team", "cy", key()), outsider);
    chat.add("team", "al", users(&["cy"]));
    chat.remove("team", "al", &["bo"]);
    chat.deliver_all("team");
    let newcomer = (Some(Cause::JoinedLater), false);
    assert_eq!(cause(&chat, "team", "cy", key()), newcomer);
    let former = explain(&chat, "team", "bo", key());
    for stage in [Stage::Recipient, Stage::Inbox] {
        assert_eq!(outcome(&former, stage), Some(Outcome::Yes), "{former:?}");
    }
}

#[test]
fn send_that_was_never_stored_gets_the_rule_that_rejects_it() {
    let mut chat = Chat::new();
    let of = |chat: &Chat, id: &str, who: Who| cause(chat, BOTH, "bo", send("al", id, who));
    let (lost, rejected) = (Some(Cause::NotStored), Some(Cause::Rejected));
    assert_eq!(of(&chat, "m0", Who::Everyone), (lost, false));
    assert_eq!(of(&chat, "m0", Who::Contacts), (rejected, true));
    chat.sent(BOTH, "al", "m1");
    assert_eq!(of(&chat, "m0", Who::Contacts), (lost, false));
    chat.relate("bo", RelationChange::Block(Some(BlockMode::Reject)));
    assert_eq!(of(&chat, "m2", Who::Everyone), (Some(Cause::Blocked), true));

    // A withheld message is a stored fact, which outlasts the block.
    chat.relate("bo", RelationChange::Block(Some(BlockMode::Shadow)));
    chat.sent(BOTH, "al", "m3");
    chat.relate("bo", RelationChange::Block(None));
    assert_eq!(
        of(&chat, "m3", Who::Everyone),
        (Some(Cause::Blocked), false)
    );
}

#[test]
fn large_group_skips_the_inbox_and_notifies_of_mentions_only() {
    let chat = team(ConversationKind::Group, 1);
    let plain = explain(&chat, "team", "bo", send("al", "m1", Who::Everyone));
    assert_eq!(outcome(&plain, Stage::Inbox), Some(Outcome::Skipped));
    let of = |id: &str| cause(&chat, "team", "bo", send("al", id, Who::Everyone)).0;
    assert_eq!(of("m1"), Some(Cause::Muted));
    assert_eq!(of("m3"), Some(Cause::TimelineOnly));
}

#[test]
fn deleted_and_hidden_messages_neither_notify_nor_are_unread() {
    let mut chat = team(ConversationKind::Group, 100);
    chat.delete("team", "al", 2);
    chat.deliver_all("team");
    chat.apply(HideMessages {
        conversation: conversation("team"),
        user: user("bo"),
        seqs: vec![Seq(3)],
        through: Seq(0),
    });
    for (seq, expected) in [(2, Cause::Deleted), (3, Cause::Hidden)] {
        let key = || MessageKey::Seq(Seq(seq));
        assert_eq!(cause(&chat, "team", "bo", key()), (Some(expected), false));
        let gone = explain(&chat, "team", "bo", key());
        assert_eq!(outcome(&gone, Stage::Inbox), Some(Outcome::Yes));
        for stage in [Stage::Notified, Stage::Read] {
            assert_eq!(outcome(&gone, stage), None, "{gone:?}");
        }
    }
}

#[test]
fn own_and_system_messages_neither_notify_nor_are_unread() {
    let chat = team(ConversationKind::Group, 100);
    for (who, seq) in [("al", 2), ("bo", 1)] {
        let found = explain(&chat, "team", who, MessageKey::Seq(Seq(seq)));
        for stage in [Stage::Notified, Stage::Read] {
            assert_eq!(outcome(&found, stage), Some(Outcome::Skipped), "{found:?}");
        }
    }
}

#[test]
fn room_knows_no_readers_and_tells_a_ban_from_its_deletion() {
    let mut chat = team(ConversationKind::Room, 100);
    let key = || send("al", "m1", Who::Everyone);
    let text = |chat: &Chat, who: &str| {
        let explanation = explain(chat, "team", who, key());
        explanation.summary().expect("a step").text.clone()
    };
    let visit = explain(&chat, "team", "cy", key());
    assert_eq!(outcome(&visit, Stage::Inbox), Some(Outcome::Skipped));
    assert_eq!(outcome(&visit, Stage::Read), Some(Outcome::Unknown));
    chat.remove("team", "al", &["cy"]);
    assert!(text(&chat, "cy").contains("banned"));
    chat.apply(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Delete,
    });
    assert!(text(&chat, "di").contains("deleted"));
}

#[test]
fn broadcasts_and_posts_reach_only_their_audience() {
    let mut chat = Chat::new();
    for (of, who, expected) in [
        ("broadcast:everyone", "bo", Cause::TimelineOnly),
        ("broadcast:beta", "bo", Cause::NotAMember),
        ("posts:al", "bo", Cause::NotAMember),
    ] {
        chat.sent(of, "al", "m1");
        let found = cause(&chat, of, who, send("al", "m1", Who::Everyone));
        assert_eq!(found.0, Some(expected), "{of}");
    }
}

#[test]
fn unknown_messages_are_not_stored_and_point_to_the_recent_errors() {
    let chat = team(ConversationKind::Group, 100);
    for (of, seq) in [("team", u64::MAX), ("other", 1)] {
        let found = cause(&chat, of, "bo", MessageKey::Seq(Seq(seq)));
        assert_eq!(found, (Some(Cause::NotStored), false));
    }
    let lost = explain(&chat, "team", "bo", send("al", "m9", Who::Everyone));
    let text = &lost.summary().expect("a step").text;
    assert!(text.contains("carillon errors --user al"), "{text}");
}

#[test]
fn badge_rows_add_up_to_the_badge() {
    for (threshold, expected) in [(1, 2), (100, 4)] {
        let mut chat = team(ConversationKind::Group, threshold);
        chat.sent(BOTH, "al", "m1");
        chat.deliver_all(BOTH);
        let summaries = chat.large_group_summaries(&user("bo"));
        let rows = read::badge_rows(&chat.view, &user("bo"), &summaries, chat.now);
        let sum: u64 = rows.iter().map(|row| u64::from(row.badge)).sum();
        assert_eq!((sum, chat.list("bo", None, 10).badge), (expected, expected));
    }
}
