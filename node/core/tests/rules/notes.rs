//! Notes to oneself: a direct conversation with only one member.

use carillon_core::command::{ChangeRelation, SendMessage};
use carillon_core::contacts::consent::Who;
use carillon_core::contacts::{BlockMode, RelationChange};
use carillon_core::jobs::timers::Expiry;
use carillon_core::records::Expires;
use carillon_core::*;

use crate::rules::chat::{Chat, conversation, hello, rejected, user};

const NOTES: &str = "direct:al,al";

#[test]
fn notes_are_delivered_once_and_never_unread() {
    let mut chat = Chat::new();
    assert_eq!(chat.sent(NOTES, "al", "m1"), (1, false));
    assert_eq!(chat.sent(NOTES, "al", "m2"), (2, false));
    assert_eq!(chat.sent(NOTES, "al", "m1"), (1, true));
    chat.deliver_all(NOTES);
    assert_eq!(chat.delivered(NOTES, "al"), [1, 2]);
    let list = chat.list("al", None, 9);
    assert_eq!((list.rows.len(), list.unread_total), (1, 0));
    assert_eq!(list.rows[0].1.row.active_seq, Seq(2));
    assert_eq!(chat.read(NOTES, "al", 2, None), Ok((2, 0)));
    let summary = read::conversation(&chat.view, &conversation(NOTES));
    assert_eq!(summary.expect("it exists").member_count, 1);
    let members = read::members_all(&chat.view, &conversation(NOTES));
    assert_eq!(members.len(), 1);
    let not_a_member = rejected(CommandError::NotAMember);
    assert_eq!(chat.send(NOTES, "bo", "m"), not_a_member);
}

#[test]
fn notes_need_no_consent_and_no_reader() {
    let mut chat = Chat::new();
    let sent = chat.apply(SendMessage {
        can_message: Some(Who::Contacts),
        expiry: Some(Expiry {
            after_s: 5,
            starts_on_read: true,
        }),
        ..hello(NOTES, "al", "m1")
    });
    assert!(matches!(sent.reply, Reply::Sent(_)), "{sent:?}");
    let message = read::unrestricted::message(&chat.view, &conversation(NOTES), Seq(1));
    let message = message.expect("the message is stored");
    let at = TimestampMs(message.at.0 + 5_000);
    assert_eq!(message.expires, Some(Expires::At(at)));
}

#[test]
fn users_cannot_block_themselves() {
    let mut chat = Chat::new();
    let blocked = chat.apply(ChangeRelation {
        conversation: conversation(NOTES),
        actor: user("al"),
        change: RelationChange::Block(Some(BlockMode::Reject)),
    });
    assert_eq!(blocked.reply, rejected(CommandError::UserNotAContact));
    assert_eq!(chat.sent(NOTES, "al", "m1"), (1, false));
}
